//! Searches and counts. The index is locked for one part at a time, never while records are read.

use super::{SearchIndex, index::is_damage, lock, read_ahead::read_ahead, source::Source};
use axum::http::StatusCode;
use cretoai_entry::{EntryView, SourceList};
use cretoai_http_api::ApiError;
use cretoai_ledger::{Candidates, Coverage, EntryIndex, count_sources};
use cretoai_search::{Found, Part, Search};
use cretoai_types::{Hash, Payload, Sequence};
use std::{
    io,
    num::NonZeroU64,
    ops::{ControlFlow, Range, RangeInclusive},
    sync::Arc,
    time::{Duration, Instant},
};

/// How long a search may scan for want of current summaries. Nodes must end their pages alike, so
/// it then fails.
const MAX_SCAN: Duration = Duration::from_secs(5);

/// The index together with the records that it was derived from.
pub(super) struct Indexed<'a, S> {
    pub(super) index: &'a SearchIndex,
    pub(super) source: &'a S,
    /// When a search that has to scan gives up.
    pub(super) deadline: Option<Instant>,
    /// The number of threads that read records.
    pub(super) threads: usize,
}

impl<S: Source> EntryIndex for Indexed<'_, S> {
    type Error = ApiError;

    /// A damaged record heals from the other validators, and must not stop all searches meanwhile.
    const SKIPS_UNREADABLE: bool = true;

    fn summaries<T: Send>(
        &self,
        mut left: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        mut visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, ApiError>,
    ) -> Result<(), ApiError> {
        while !left.is_empty() {
            if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(refreshing());
            }
            let (coverage, result) = self.index.visit(&mut left, descending, &query)?;
            if visit(coverage, result)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn entries(&self, candidates: &Candidates) -> Result<Vec<EntryView>, ApiError> {
        let (sequence, wanted) = (candidates.sequence, candidates.indexes.as_deref());
        let mut entries = Vec::new();
        let is_held =
            self.source.read(sequence, wanted, &mut |entry| entries.push(entry))?.is_some();
        if !is_held || wanted.is_some_and(|wanted| wanted.len() != entries.len()) {
            return Err(ApiError::internal(format!("entries of record {sequence} are missing")));
        }
        Ok(entries)
    }

    fn read_all(
        &self,
        groups: &[Candidates],
        consume: impl FnMut(&Candidates, Result<Vec<EntryView>, ApiError>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        read_ahead(groups, self.threads, |group| self.entries(group), consume)
    }

    fn payload(&self, id: Hash) -> Result<Option<Payload>, ApiError> {
        Ok(self.source.payload(id)?)
    }
}

fn indexing(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "indexing", detail)
        .fix("retry after Retry-After, or narrow the search with since or from")
        .retry_after_ms(1_000)
}

fn refreshing() -> ApiError {
    indexing("the search index is being rebuilt for the source profiles of this release")
}

/// Retention may have deleted records or summaries during a search.
pub(super) fn check_held(source: &impl Source, search: &Search) -> Result<(), ApiError> {
    match source.held() {
        Some((first, _)) if search.from < first => Err(ApiError::pruned("from", Sequence(first))),
        Some(_) => Ok(()),
        None => Err(ApiError::not_ready("this node is stopping")),
    }
}

impl SearchIndex {
    /// Runs a search. Blocks.
    pub(crate) fn search(&self, source: &impl Source, search: &Search) -> Result<Found, ApiError> {
        let is_covered = search.to < self.coverage.borrow().end;
        let found = if is_covered {
            let scans = search.event.reads_fields()
                && self.outdated().is_some_and(|(_, end)| search.from < end);
            let deadline = scans.then(|| Instant::now() + MAX_SCAN);
            let indexed = Indexed { index: self, source, deadline, threads: 2 };
            self.masked(source, || cretoai_ledger::search(&indexed, search))
        } else {
            Err(self.behind())
        };
        check_held(source, search).and(found)
    }

    /// Counts the entries of a search's topics and sender. Blocks.
    pub(crate) fn sources(
        &self,
        source: &impl Source,
        search: &Search,
        interval_ms: Option<NonZeroU64>,
    ) -> Result<SourceList, ApiError> {
        let indexed = Indexed { index: self, source, deadline: None, threads: 2 };
        let counted = self.masked(source, || count_sources(&indexed, search, interval_ms));
        check_held(source, search).and(counted)
    }

    /// Runs a query, and discards its result unless the index had the source's masks throughout.
    pub(super) fn masked<T>(
        &self,
        source: &impl Source,
        query: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let used = self.read(|index| Arc::clone(&index.masks)).map_err(|_| self.behind())?;
        let result = query();
        if used == source.current_masks()? {
            return result;
        }
        self.wanted.notify_one();
        Err(indexing("the search index is applying an erasure order"))
    }

    /// Reads the part at one end of `left`, and takes its records off.
    fn visit<T>(
        &self,
        left: &mut RangeInclusive<u64>,
        descending: bool,
        read: impl FnOnce(&dyn Part, &RangeInclusive<u64>) -> io::Result<T>,
    ) -> Result<(Coverage, T), ApiError> {
        let (from, to) = left.clone().into_inner();
        let visited = self.read(|index| {
            let part = index.part(if descending { to } else { from })?;
            let extent = part.extent();
            let records = from.max(extent.start)..=to.min(extent.end - 1);
            *left = if descending { from..=extent.start - 1 } else { extent.end..=to };
            let result = read(part, &records);
            if result.as_ref().is_err_and(is_damage) {
                lock(&self.damaged).insert(extent.start);
            }
            let holes = extent.holes.range(records.clone()).copied().collect();
            Some(result.map(|result| (Coverage { records, holes }, result)))
        });
        let visited = visited.ok().flatten().ok_or_else(|| self.behind())?;
        visited.map_err(|error| match error.kind() {
            io::ErrorKind::Unsupported => refreshing(),
            _ => ApiError::not_ready(&format!("the search index cannot be read: {error}")),
        })
    }

    pub(super) fn behind(&self) -> ApiError {
        let detail = match *self.coverage.borrow() {
            Range { start, end } if start < end => {
                format!("the search index covers only records {start} to {} so far", end - 1)
            }
            _ => "the search index covers no records yet".to_owned(),
        };
        indexing(detail)
    }
}
