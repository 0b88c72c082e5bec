//! Searches and counts. The index is locked for one part at a time, never while records are read.

use super::{
    SearchIndex, changes::Changes, index::is_damage, lock, read_ahead::read_ahead, source::Source,
};
use axum::http::StatusCode;
use cretoai_entry::{EntryView, SourceList};
use cretoai_erasure::Masks;
use cretoai_http_api::ApiError;
use cretoai_ledger::{Candidates, Coverage, EntryIndex, count_sources};
use cretoai_search::{Builder, Found, Part, Search};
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
/// The most changed records that are read between two looks at the deadline.
const CHANGED_RECORDS: u64 = 64;
/// How often a query runs while erasure orders keep arriving.
const ATTEMPTS: usize = 3;

/// The index together with the records that it was derived from.
pub(super) struct Indexed<'a, S> {
    pub(super) index: &'a SearchIndex,
    pub(super) source: &'a S,
    /// The masks that the result must follow.
    pub(super) masks: Arc<Masks>,
    /// The search whose topics alone matter. The budget of a scan counts the entries of all topics.
    pub(super) scope: Option<&'a Search>,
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
        let (started, mut changes) = (Instant::now(), Vec::new());
        while !left.is_empty() {
            if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(refreshing());
            }
            let (coverage, result) = self.visit(&mut left, descending, &mut changes, &query)?;
            // Only a scan has a budget for the records that it reads whole.
            let is_long_run = coverage.holes.len() as u64 >= CHANGED_RECORDS;
            if is_long_run && self.scope.is_some() && started.elapsed() >= MAX_SCAN {
                return Err(applying());
            }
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

impl<S> Indexed<'_, S> {
    /// Reads the part at one end of `left`, and takes its records off. Where orders have changed a
    /// part, it yields the unchanged and the changed records in turns, the latter as holes.
    /// `changes` caches those for the masks of each part.
    fn visit<T>(
        &self,
        left: &mut RangeInclusive<u64>,
        descending: bool,
        changes: &mut Vec<(Arc<Masks>, Changes)>,
        read: impl FnOnce(&dyn Part, &RangeInclusive<u64>) -> io::Result<T>,
    ) -> Result<(Coverage, T), ApiError> {
        let (from, to) = left.clone().into_inner();
        let next = if descending { to } else { from };
        let visited = self.index.read(|index| {
            let mut part = index.part(next)?;
            let (start, own) = (part.extent().start, index.masks_of(part));
            let (mut first, mut last) = (from.max(start), to.min(part.extent().end - 1));
            let holes;
            if *own != self.masks {
                let known = changes.iter().position(|(masks, _)| Arc::ptr_eq(masks, own));
                let position = known.unwrap_or_else(|| {
                    let matters = |topic: &str| self.scope.is_none_or(|it| it.has_topic(topic));
                    changes.push((Arc::clone(own), Changes::between(own, &self.masks, matters)));
                    changes.len() - 1
                });
                let (run, is_changed) = changes.get(position)?.1.run_around(next);
                (first, last) = (first.max(*run.start()), last.min(*run.end()));
                if is_changed {
                    first = first.max(next.saturating_sub(CHANGED_RECORDS - 1));
                    last = last.min(next.saturating_add(CHANGED_RECORDS - 1));
                    holes = unindexed(first..=last);
                    part = &holes;
                }
            }
            let records = first..=last;
            *left = if descending { from..=first - 1 } else { last + 1..=to };
            let result = read(part, &records);
            if let Err(error) = &result
                && is_damage(error)
                && lock(&self.index.damaged).insert(start)
            {
                tracing::warn!(%error, first = start, "a file of the search index is rebuilt");
            }
            let holes = part.extent().holes.range(records.clone()).copied().collect();
            Some(result.map(|result| (Coverage { records, holes }, result)))
        });
        let visited = visited.ok().flatten().ok_or_else(|| self.index.behind())?;
        visited.map_err(|error| match error.kind() {
            io::ErrorKind::Unsupported => refreshing(),
            _ => ApiError::not_ready(&format!("the search index cannot be read: {error}")),
        })
    }
}

/// A part in which every record is a hole, so that a query reads it whole.
fn unindexed(records: RangeInclusive<u64>) -> Builder {
    let mut builder = Builder::new(*records.start(), [0; 32]);
    records.for_each(|sequence| builder.push(sequence, None, builder.record()));
    builder
}

fn applying() -> ApiError {
    indexing("the search index is applying an erasure order")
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
            self.masked(source, |masks| {
                let scope = Some(search);
                let indexed = Indexed { index: self, source, masks, scope, deadline, threads: 2 };
                cretoai_ledger::search(&indexed, search)
            })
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
        let counted = self.masked(source, |masks| {
            let scope = Some(search);
            let indexed = Indexed { index: self, source, masks, scope, deadline: None, threads: 2 };
            count_sources(&indexed, search, interval_ms)
        });
        check_held(source, search).and(counted)
    }

    /// Runs a query with the source's masks, and again if an order arrives meanwhile.
    pub(super) fn masked<T>(
        &self,
        source: &impl Source,
        query: impl Fn(Arc<Masks>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        self.read(|_| ()).map_err(|_| self.behind())?;
        let mut masks = source.current_masks()?;
        for _ in 0..ATTEMPTS {
            let result = query(Arc::clone(&masks));
            if std::mem::replace(&mut masks, source.current_masks()?) == masks {
                return result;
            }
        }
        Err(applying())
    }

    pub(super) fn behind(&self) -> ApiError {
        if self.is_disk_full.load(std::sync::atomic::Ordering::Relaxed) {
            return indexing("the node has deleted its search index, because its disk is full")
                .fix("enlarge the volume (docs/runbooks/StorageReserveReached.md)");
        }
        let detail = match *self.coverage.borrow() {
            Range { start, end } if start < end => {
                format!("the search index covers only records {start} to {} so far", end - 1)
            }
            _ => "the search index covers no records yet".to_owned(),
        };
        indexing(detail)
    }
}
