//! Searches and counts. The index is locked for one part at a time, never while records are read.

use super::{SearchIndex, index::is_damage, lock, read_ahead::read_ahead, source::Source};
use axum::http::StatusCode;
use cretoai_entry::{Cursor, EntryView, SourceList};
use cretoai_http_api::ApiError;
use cretoai_search::{Census, Found, Pager, Part, Search};
use cretoai_types::Sequence;
use std::{
    io,
    num::NonZeroU64,
    ops::{ControlFlow, Range, RangeInclusive},
};

/// The most entries that are read at a time.
const READ_GROUP: usize = 64;

/// Some or all entries of a record, unless it is damaged.
fn entries(source: &impl Source, sequence: u64, wanted: Option<&[u32]>) -> Option<Vec<EntryView>> {
    let mut entries = Vec::new();
    source.read(sequence, wanted, &mut |entry| entries.push(entry)).ok()??;
    wanted.is_none_or(|wanted| wanted.len() == entries.len()).then_some(entries)
}

/// Retention may have deleted records or summaries during a search.
fn check_held(source: &impl Source, search: &Search) -> Result<(), ApiError> {
    match source.held() {
        Some((first, _)) if search.from < first => Err(ApiError::pruned("from", Sequence(first))),
        Some(_) => Ok(()),
        None => Err(ApiError::not_ready("this node is stopping")),
    }
}

impl SearchIndex {
    /// Runs a search. Blocks.
    pub(crate) fn search(&self, source: &impl Source, search: &Search) -> Result<Found, ApiError> {
        let found = self.find(source, search);
        check_held(source, search).and(found)
    }

    /// Counts the entries of a search's topics and sender. Blocks.
    pub(crate) fn sources(
        &self,
        source: &impl Source,
        search: &Search,
        interval_ms: Option<NonZeroU64>,
    ) -> Result<SourceList, ApiError> {
        let mut census = Census::new(search, interval_ms);
        let (mut left, mut complete) = (search.from..=search.to, true);
        while !left.is_empty() {
            let counted =
                self.visit(&mut left, false, |part, records| part.count(records, &mut census));
            let ((), holes) = check_held(source, search).and(counted)?;
            for entries in holes.into_iter().map(|hole| entries(source, hole, None)) {
                complete &= entries.is_some();
                entries.into_iter().flatten().for_each(|entry| census.add_entry(entry));
            }
        }
        Ok(SourceList { complete, ..census.finish() })
    }

    fn find(&self, source: &impl Source, search: &Search) -> Result<Found, ApiError> {
        if search.to >= self.coverage.borrow().end {
            return Err(self.behind());
        }
        let mut pager = Pager::new(search);
        let mut left = pager.records();
        while !left.is_empty() {
            let (positions, holes) =
                self.visit(&mut left, search.descending, |part, records| {
                    pager.candidates(part, records)
                })?;
            let mut reads: Vec<_> = positions
                .chunk_by(|a, b| a.sequence == b.sequence)
                .flat_map(|record| record.chunks(READ_GROUP))
                .map(|group| (group[0].sequence, Some(group)))
                .chain(holes.into_iter().map(|hole| (hole, None)))
                .collect();
            reads.sort_by_key(|(sequence, _)| *sequence);
            if search.descending {
                reads.reverse();
            }
            let read = |&(sequence, group): &(u64, Option<&[Cursor]>)| {
                let wanted: Option<Vec<u32>> =
                    group.map(|it| it.iter().map(|at| at.index).collect());
                entries(source, sequence, wanted.as_deref())
            };
            let flow = read_ahead(&reads, read, |&(sequence, _), entries| {
                let Some(mut entries) = entries else {
                    pager.found.unreadable.get_or_insert(sequence);
                    return ControlFlow::Continue(());
                };
                if search.descending {
                    entries.reverse();
                }
                for entry in entries {
                    pager.offer_with(entry, |id| source.payload(id));
                }
                pager.found.next.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            });
            if flow.is_break() {
                break;
            }
        }
        Ok(pager.found)
    }

    /// Reads the part at one end of `left`, and takes its records off. Also returns their holes.
    fn visit<T>(
        &self,
        left: &mut RangeInclusive<u64>,
        descending: bool,
        read: impl FnOnce(&dyn Part, &RangeInclusive<u64>) -> io::Result<T>,
    ) -> Result<(T, Vec<u64>), ApiError> {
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
            Some(result.map(|result| (result, extent.holes.range(records).copied().collect())))
        });
        let visited = visited.ok().flatten().ok_or_else(|| self.behind())?;
        visited.map_err(|error| {
            ApiError::not_ready(&format!("the search index cannot be read: {error}"))
        })
    }

    fn behind(&self) -> ApiError {
        let detail = match *self.coverage.borrow() {
            Range { start, end } if start < end => {
                format!("the search index covers only records {start} to {} so far", end - 1)
            }
            _ => "the search index covers no records yet".to_owned(),
        };
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "indexing", detail)
            .fix("retry after Retry-After, or narrow the search with since or from")
            .retry_after_ms(1_000)
    }
}
