//! Finds records through the summaries: by payload id, topic, vertex and time.

use super::{
    ArchivedRecord, ReadError,
    catalog::Span,
    scan::Scan,
    summary::{payload_key, topic_key, vertex_key},
};
use cretoai_client::api::RecordPage;
use cretoai_entry::Cursor;
use cretoai_ledger::{OrderedVertex, RecordPager, decided, ordered_vertex};
use cretoai_search::records_with_key;
use cretoai_types::{Hash, Height, NodeId, Outcome, Sequence, Topic, VALIDITY_WINDOW_MS};
use std::ops::RangeInclusive;

/// The recently used objects in which a lookup starts: most follow a search or another lookup.
const RECENT: usize = 7;

impl<'a> Scan<'a> {
    /// Returns a page of at most `limit` records. With a topic, other records are not downloaded.
    ///
    /// # Errors
    /// An object or summary cannot be read.
    pub fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<&Topic>,
    ) -> Result<RecordPage, ReadError> {
        let (last, mut pager) = (self.catalog.range.last, RecordPager::new(from, limit));
        // Adds all matches up to `through`, and returns whether the page has ended.
        let mut add = |sequences: Vec<u64>, through: u64| {
            for sequence in sequences {
                pager.push(decided(&self.read(sequence)?, topic)?);
                if pager.wanted().is_none() || self.is_over_budget() {
                    return Ok(true);
                }
            }
            pager.skip_through(Sequence(through));
            Ok::<_, ReadError>(self.is_over_budget())
        };
        if let Some(key) = topic.map(topic_key) {
            self.find_map(
                self.catalog.overlapping(from.0, last),
                |summary| records_with_key(summary, &key, &(from.0..=last)),
                |span, sequences| Ok(add(sequences, span.segment.last)?.then_some(())),
            )?;
        } else {
            add((from.0..=last).take(limit).collect(), last)?;
        }
        Ok(pager.finish())
    }

    /// The first result of `check` among those `records` that may have a key.
    fn find_key<R>(
        &self,
        key: &[u8],
        records: RangeInclusive<u64>,
        mut check: impl FnMut(ArchivedRecord) -> Result<Option<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        let recent: Vec<u64> =
            self.archive.objects.recent(RECENT).iter().map(|it| it.span.first).collect();
        let mut spans: Vec<&'a Span> =
            self.catalog.overlapping(*records.start(), *records.end()).iter().rev().collect();
        spans.sort_by_key(|span| recent.iter().position(|it| *it == span.first).unwrap_or(RECENT));
        self.find_map(
            spans,
            |summary| records_with_key(summary, key, &records),
            |_, sequences| {
                let mut results = sequences.into_iter().map(|sequence| check(self.read(sequence)?));
                results.find_map(Result::transpose).transpose()
            },
        )
    }

    /// Finds the position at which a payload executed, or else that of its newest outcome.
    pub(super) fn find_payload(&self, id: Hash) -> Result<Option<Cursor>, ReadError> {
        let mut records = 1..=u64::MAX;
        if let Some(end) = self.valid_until_ms {
            let Some(first) = self.span_since(end.saturating_sub(VALIDITY_WINDOW_MS))? else {
                return Ok(None);
            };
            let last = self.span_since(end.saturating_add(1))?;
            records = first.first..=last.map_or(u64::MAX, |span| span.segment.last);
        }
        let mut newest = None;
        let executed = self.find_key(&payload_key(id), records, |record| {
            let mut copies =
                decided(&record, None)?.outcomes.into_iter().filter(|leaf| leaf.payload == id);
            Ok(copies.find_map(|leaf| {
                let at = Some(Cursor { sequence: record.sequence(), index: leaf.index });
                newest = newest.max(at);
                at.filter(|_| leaf.outcome == Outcome::Executed)
            }))
        })?;
        Ok(executed.or(newest))
    }

    /// A vertex of the newest chain. Older chains have other lanes.
    ///
    /// # Errors
    /// An object or summary cannot be read.
    pub fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, ReadError> {
        let opening = self.catalog.lineage.0.last().map_or(0, |it| it.genesis.genesis.opening().0);
        self.find_key(&vertex_key(lane, height), opening + 1..=u64::MAX, |record| {
            ordered_vertex(&record, lane, height)
        })
    }

    /// The first span that does not end before a time.
    fn span_since(&self, time_ms: u64) -> Result<Option<&'a Span>, ReadError> {
        let spans = &self.catalog.spans;
        let (mut low, mut high) = (0, spans.len());
        while low < high {
            let middle = low.midpoint(high);
            let end = self.find_map(
                [&spans[middle]],
                |it| it.storage.last_time_ms(),
                |_, end| Ok(Some(end)),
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
    ///
    /// # Errors
    /// An object or summary cannot be read.
    pub fn first_since(&self, time_ms: u64) -> Result<Sequence, ReadError> {
        let Some(span) = self.span_since(time_ms)? else {
            return Ok(Sequence(self.catalog.range.last + 1));
        };
        let earlier = self.object(span.first)?.times.partition_point(|time| *time < time_ms);
        Ok(Sequence(self.read(span.first + earlier as u64)?.sequence()))
    }
}
