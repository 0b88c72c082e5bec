//! Downloads the next object of a scan while the current one is searched.

use super::{Archive, catalog::Span};
use crate::{BackupError, content::Content};
use cretoai_types::Hash;
use std::{
    cell::Cell,
    sync::{Mutex, MutexGuard, PoisonError, atomic::Ordering},
};
use tokio::{runtime::Handle, task::JoinHandle};

/// A download that ends when it is dropped.
struct Download {
    span: Hash,
    task: JoinHandle<Result<Content, BackupError>>,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The last download that a request has started and not used. A page that runs out of time leaves
/// one, and the next page starts with that object. One slot for all requests bounds the memory.
#[derive(Default)]
pub(super) struct UnusedDownload(Mutex<Option<Download>>);

impl UnusedDownload {
    fn lock(&self) -> MutexGuard<'_, Option<Download>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request fetches at most one object ahead, and only after it has needed two neighbours in a
/// row. A search for a rare word thus downloads nothing that it does not read.
pub(super) struct Prefetch<'a> {
    archive: &'a Archive,
    previous_position: Cell<Option<usize>>,
    ahead: Cell<Option<Download>>,
}

impl<'a> Prefetch<'a> {
    pub(super) const fn new(archive: &'a Archive) -> Self {
        Self { archive, previous_position: Cell::new(None), ahead: Cell::new(None) }
    }

    /// Returns the content of the span at a position. Blocks. `next` returns the span at the following
    /// position, if the request may need it.
    pub(super) fn download<'s>(
        &self,
        runtime: &Handle,
        (position, span): (usize, &Span),
        next: impl FnOnce(usize) -> Option<&'s Span>,
    ) -> Result<Content, BackupError> {
        let own = self.ahead.take().filter(|download| download.span == span.id());
        let is_own = own.is_some();
        let started = own.or_else(|| {
            self.archive.unused_download.lock().take_if(|download| download.span == span.id())
        });
        let previous = self.previous_position.replace(Some(position));
        if let Some(previous) = previous.filter(|previous| previous.abs_diff(position) == 1)
            && let Some(next) = (2 * position).checked_sub(previous).and_then(next).cloned()
        {
            self.archive.downloads.fetch_add(1, Ordering::Relaxed);
            let (span, task) = (next.id(), runtime.spawn(async move { next.download().await }));
            self.ahead.set(Some(Download { span, task }));
        }
        // The error of another request may be old, for example from an outage that has ended.
        if let Some(mut download) = started
            && let Ok(content) = runtime.block_on(&mut download.task)
            && (is_own || content.is_ok())
        {
            return content;
        }
        self.archive.downloads.fetch_add(1, Ordering::Relaxed);
        runtime.block_on(span.download())
    }
}

impl Drop for Prefetch<'_> {
    fn drop(&mut self) {
        if let Some(download) = self.ahead.take() {
            *self.archive.unused_download.lock() = Some(download);
        }
    }
}
