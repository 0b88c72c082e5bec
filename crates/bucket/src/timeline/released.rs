//! The timeline of earlier releases, which has a [`Manifest`] in the place of a view. No other code
//! of the product uses it. Each method calls that of [`TimelineView`].

use super::{BUFFERED, Retained, TimelineView};
use crate::{
    BackupError,
    content::Content,
    increment::IncrementName,
    manifest::{Manifest, Position, Segment},
    readahead::read_ahead,
    repository::{Paging, Repository},
};
use cretoai_archive::{Increment, Lineage};
use futures::Stream;
use jiff::Timestamp;
use std::sync::Arc;

/// A [`TimelineView`] whose parts are the segments of a manifest.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The backup.
    pub id: String,
    /// Its manifest, with one more segment for each increment.
    pub manifest: Manifest,
    /// The certificates up to the end of the last increment.
    pub lineage: Lineage,
    /// The increments, in order.
    pub increments: Vec<IncrementName>,
    /// An increment with later records that is damaged, or follows a missing one.
    pub unreachable: Option<IncrementName>,
    /// Whether the backup is verified, and was not found damaged since.
    pub is_verified: bool,
    /// Has the fields that are not public.
    rest: Box<TimelineView>,
}

impl Timeline {
    pub(crate) fn of(mut view: TimelineView) -> Self {
        let manifest = view.manifest.with_placeholders();
        view.manifest.parts = Vec::new();
        Self {
            id: view.id.clone(),
            manifest,
            lineage: view.lineage.clone(),
            increments: std::mem::take(&mut view.increments),
            unreachable: view.unreachable,
            is_verified: view.is_verified,
            rest: Box::new(view),
        }
    }

    pub(crate) fn to_view(&self) -> TimelineView {
        TimelineView {
            id: self.id.clone(),
            manifest: self.manifest.to_view(),
            lineage: self.lineage.clone(),
            increments: self.increments.clone(),
            unreachable: self.unreachable,
            is_verified: self.is_verified,
            ..(*self.rest).clone()
        }
    }

    /// As [`TimelineView::load`], with all pages loaded and the oldest increments in memory.
    pub async fn open(repository: &Repository, id: &str) -> Result<Self, BackupError> {
        Self::open_buffered(repository, id, BUFFERED).await
    }

    /// As [`Self::open`], and keeps at most `capacity` bytes of increments in memory.
    pub async fn open_buffered(
        repository: &Repository,
        id: &str,
        capacity: usize,
    ) -> Result<Self, BackupError> {
        TimelineView::load_with(repository, id, capacity, false, Paging::Eager).await.map(Self::of)
    }

    /// As [`TimelineView::load`], with a placeholder for each intact page of a large backup.
    #[deprecated(note = "placeholders pose as segments; use `TimelineView::load`")]
    pub async fn open_sparse(repository: &Repository, id: &str) -> Result<Self, BackupError> {
        TimelineView::load(repository, id, Paging::Sparse).await.map(Self::of)
    }

    /// As [`TimelineView::load_across_gaps`], with a placeholder for each gap.
    #[deprecated(note = "placeholders pose as segments; use `TimelineView::load_across_gaps`")]
    pub async fn open_across_gaps(repository: &Repository, id: &str) -> Result<Self, BackupError> {
        TimelineView::load_across_gaps(repository, id, Paging::Eager).await.map(Self::of)
    }

    /// As [`TimelineView::verify`].
    pub fn verify(
        &self,
        repository: &Repository,
        source: &str,
        increment: &Increment,
    ) -> Result<Option<(Lineage, Position)>, BackupError> {
        self.to_view().verify(repository, source, increment)
    }

    /// As [`TimelineView::opening`].
    pub fn opening(&self) -> u64 {
        self.to_view().opening()
    }

    /// As [`TimelineView::push`].
    pub fn push(&mut self, name: IncrementName, time: Timestamp, extension: (Lineage, Position)) {
        let mut view = self.to_view();
        view.push(name, time, extension);
        *self = Self::of(view);
    }

    /// As [`TimelineView::unverified_notice`].
    pub async fn unverified_notice(
        &self,
        repository: &Repository,
    ) -> Result<Option<String>, BackupError> {
        self.to_view().unverified_notice(repository).await
    }

    /// As [`TimelineView::check_complete`].
    pub fn check_complete(&self) -> Result<(), BackupError> {
        self.to_view().check_complete()
    }

    /// As [`TimelineView::retain`].
    pub async fn retain(
        &mut self,
        repository: &Repository,
        retained: Retained,
        end: u64,
    ) -> Result<(), BackupError> {
        let mut view = self.to_view();
        view.retain(repository, retained, end).await?;
        *self = Self::of(view);
        Ok(())
    }

    /// As [`TimelineView::count_before`].
    pub async fn count_before(
        &self,
        repository: &Repository,
        time_ms: u64,
    ) -> Result<usize, BackupError> {
        self.to_view().count_before(repository, time_ms).await
    }

    /// As [`TimelineView::end_time`].
    pub async fn end_time(&self, repository: &Repository) -> Result<Timestamp, BackupError> {
        self.to_view().end_time(repository).await
    }

    /// As [`TimelineView::contents`].
    pub fn contents<'a>(
        &'a self,
        repository: &'a Repository,
        index: usize,
    ) -> impl Stream<Item = Result<(Segment, Content), BackupError>> + 'a {
        let view = Arc::new(self.to_view());
        let contents = (index..view.manifest.parts.len()).map(move |index| {
            let view = Arc::clone(&view);
            async move { view.content(repository, index, &view.manifest.parts[index]).await }
        });
        read_ahead(contents, |read| read.as_ref().is_err_and(BackupError::is_unreadable))
    }
}
