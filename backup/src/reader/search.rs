//! Queries that go through the summaries: searches, counts and lookups.

use super::{
    catalog::Span,
    record::FullRecord,
    scan::Scan,
    summary::{payload_key, vertex_key},
};
use cretoai_client::api::VertexView;
use cretoai_entry::{Cursor, SourceList};
use cretoai_http_api::ApiError;
use cretoai_search::{Census, Found, Pager, Part, Search, records_with_key};
use cretoai_types::{Hash, Height, NodeId, Outcome, Payload, Sequence, VALIDITY_WINDOW_MS};
use std::{num::NonZeroU64, ops::RangeInclusive, rc::Rc};

/// The recently used objects in which a lookup starts: most follow a search or another lookup.
const RECENT: usize = 7;

impl<'a> Scan<'a> {
    pub(super) fn search(&mut self, search: &Search) -> Result<Found, ApiError> {
        let (planner, mut pager) = (Pager::new(search), Pager::new(search));
        let records = planner.records();
        let mut spans: Vec<&Span> =
            self.catalog.overlapping(*records.start(), *records.end()).iter().collect();
        if search.descending {
            spans.reverse();
        }
        let last = spans.last().map(|span| span.first);
        let next = self.find_map(
            spans,
            |summary| planner.candidates(summary, &records),
            |scan, span, mut candidates| {
                let mut end = Cursor { sequence: span.segment.last, index: u32::MAX };
                if search.descending {
                    candidates.reverse();
                    end = Cursor { sequence: span.first, index: 0 };
                }
                for at in candidates {
                    let Some(entry) = scan.record(at.sequence)?.entry(at.index) else { continue };
                    pager.try_offer(entry, |id| scan.executed(id))?;
                    if pager.found.next.is_some() {
                        return Ok(pager.found.next);
                    }
                }
                let has_advanced = search.cursor != Some(end);
                Ok((scan.is_exhausted() && has_advanced && last != Some(span.first)).then_some(end))
            },
        )?;
        Ok(Found { next, ..pager.found })
    }

    pub(super) fn sources(
        &mut self,
        search: &Search,
        interval_ms: Option<NonZeroU64>,
    ) -> Result<SourceList, ApiError> {
        let mut total = Census::new(search, interval_ms);
        self.find_map(
            self.catalog.overlapping(search.from, search.to),
            |summary| {
                let mut census = Census::new(search, interval_ms);
                summary.count(&(search.from..=search.to), &mut census)?;
                Ok(census.finish())
            },
            |_, _, counted| {
                total.merge(counted);
                Ok(None::<()>)
            },
        )?;
        Ok(total.finish())
    }

    /// The first result of `check` among those `records` that may have a key.
    fn find_key<R>(
        &mut self,
        key: &[u8],
        records: RangeInclusive<u64>,
        mut check: impl FnMut(Rc<FullRecord>) -> Option<R>,
    ) -> Result<Option<R>, ApiError> {
        let recent: Vec<u64> =
            self.reader.objects.recent(RECENT).iter().map(|it| it.span.first).collect();
        let mut spans: Vec<&'a Span> =
            self.catalog.overlapping(*records.start(), *records.end()).iter().rev().collect();
        spans.sort_by_key(|span| recent.iter().position(|it| *it == span.first).unwrap_or(RECENT));
        self.find_map(
            spans,
            |summary| records_with_key(summary, key, &records),
            |scan, _, sequences| {
                let mut results = sequences.into_iter().map(|it| scan.record(it).map(&mut check));
                results.find_map(Result::transpose).transpose()
            },
        )
    }

    fn executed(&mut self, id: Hash) -> Result<Option<Payload>, ApiError> {
        Ok(self.locate(id, None)?.and_then(|(record, index)| {
            let (leaf, payload) = &record.payloads[index];
            (leaf.outcome == Outcome::Executed).then(|| payload.clone())
        }))
    }

    /// The record and index at which a payload executed, or else those of its newest outcome.
    /// With `valid_until_ms`, only the objects of its validity window are searched.
    pub(super) fn locate(
        &mut self,
        id: Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<(Rc<FullRecord>, usize)>, ApiError> {
        let mut records = 1..=u64::MAX;
        if let Some(end) = valid_until_ms {
            let Some(first) = self.span_since(end.saturating_sub(VALIDITY_WINDOW_MS))? else {
                return Ok(None);
            };
            let last = self.span_since(end.saturating_add(1))?;
            records = first.first..=last.map_or(u64::MAX, |span| span.segment.last);
        }
        let mut newest = None;
        let executed = self.find_key(&payload_key(id), records, |record| {
            let mut copies = record.leaves().filter(|leaf| leaf.payload == id);
            copies.find_map(|leaf| {
                let at = Some((record.sequence(), leaf.index as usize));
                newest = newest.max(at);
                at.filter(|_| leaf.outcome == Outcome::Executed)
            })
        })?;
        executed.or(newest).map(|(sequence, index)| Ok((self.record(sequence)?, index))).transpose()
    }

    /// A vertex of the newest chain. Older chains have other lanes.
    pub(super) fn vertex(
        &mut self,
        lane: NodeId,
        height: Height,
    ) -> Result<Option<VertexView>, ApiError> {
        let opening = self.catalog.lineage.0.last().map_or(0, |it| it.genesis.genesis.opening().0);
        self.find_key(&vertex_key(lane, height), opening + 1..=u64::MAX, |record| {
            record.vertex(lane, height)
        })
    }

    /// The first span that does not end before a time.
    fn span_since(&mut self, time_ms: u64) -> Result<Option<&'a Span>, ApiError> {
        let spans = &self.catalog.spans;
        let (mut low, mut high) = (0, spans.len());
        while low < high {
            let middle = low.midpoint(high);
            let end = self.find_map(
                [&spans[middle]],
                |it| it.storage.last_time_ms(),
                |_, _, end| Ok(Some(end)),
            )?;
            if end < Some(time_ms) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(spans.get(low))
    }

    /// The first record that is not before a time, or the one after the last.
    pub(super) fn first_since(&mut self, time_ms: u64) -> Result<Sequence, ApiError> {
        let Some(span) = self.span_since(time_ms)? else {
            return Ok(Sequence(self.catalog.range.last + 1));
        };
        let earlier = self.object(span.first)?.times.partition_point(|time| *time < time_ms);
        Ok(self.record(span.first + earlier as u64)?.record.proposal.sequence)
    }
}
