//! Finds records through the summaries: by payload id, topic, vertex and time.

use crate::{
    ArchivedRecord, ReadError,
    catalog::Span,
    scan::Scan,
    summary::{payload_key, topic_key, vertex_key},
};
use cretoai_client::api::RecordPage;
use cretoai_entry::Cursor;
use cretoai_ledger::{OrderedVertex, RecordPager, decided, ordered_vertex};
use cretoai_search::records_with_key;
use cretoai_types::{Hash, Height, NodeId, Outcome, Sequence, Topic, VALIDITY_WINDOW_MS, encode};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// The number of recently used objects in which a lookup starts. Most lookups follow a search or
/// another lookup.
const RECENT_OBJECTS: usize = 7;

/// The result of checking one record for a key.
enum Lookup<R> {
    /// The record does not have the key: its summary gave a false positive.
    Absent,
    /// The record has the key, but the search goes on.
    Seen,
    Found(R),
}

impl Scan<'_> {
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
        let last = self.catalog.range.last;
        let mut pager = RecordPager::new(from, limit);

        // Adds all matches up to `through`, and returns whether the page has ended.
        let mut add = |sequences: Vec<u64>, through: u64| {
            for sequence in sequences {
                pager.push(decided(&self.read(sequence)?, topic)?);
                let is_last = self.catalog.starts_hole(sequence + 1);
                if pager.wanted().is_none() || self.is_over_budget() || is_last {
                    return Ok(true);
                }
            }
            pager.skip_through(Sequence(through));
            Ok::<_, ReadError>(self.is_over_budget() || self.catalog.starts_hole(through + 1))
        };

        if let Some(key) = topic.map(topic_key) {
            self.find_map(
                self.overlapping(from.0, last)?,
                |summary| records_with_key(summary, &key, &(from.0..=last)),
                |span, sequences| Ok(add(sequences, span.last)?.then_some(())),
            )?;
        } else {
            add((from.0..=last).take(limit).collect(), last)?;
        }
        Ok(pager.finish())
    }

    /// Returns the first result of `check` among those `records` that may have `key`.
    ///
    /// An unreadable object or page fails the lookup only if no other has a result. The records
    /// without the key are remembered, so that a client's retries add up to one pass.
    fn find_key<R>(
        &self,
        key: &[u8],
        records: RangeInclusive<u64>,
        mut check: impl FnMut(ArchivedRecord) -> Result<Lookup<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        let overlapping = self.at_least(*records.start(), *records.end())?;
        let Some(newest) = overlapping.clone().next_back() else { return Ok(None) };
        let newest = self.span_or_page(newest)?;

        let progress_key =
            Hash::of_bytes(&encode(&(key, records.start(), records.end(), newest.id())));
        // All records from this one on are known not to have the key.
        let mut searched = self.archive.searched.get(&progress_key).unwrap_or(newest.last + 1);
        let remaining = overlapping.start..self.at_least(0, searched - 1)?.end;

        // The recently used spans are searched first, and then the others from the newest on.
        let mut recent = Vec::<usize>::new();
        for first in self.archive.recent.recent(RECENT_OBJECTS) {
            if let Some(position) = self.at_least(first, first)?.next()
                && remaining.contains(&position)
                && !recent.contains(&position)
            {
                recent.push(position);
            }
        }
        let others = remaining.rev().filter(|position| !recent.contains(position));

        let mut failure = None;
        let mut without_key = BTreeMap::new();
        let found = self.pass(
            recent.iter().copied().chain(others),
            None,
            |summary| records_with_key(summary, key, &records),
            |span, sequences| {
                let lookup = sequences.and_then(|sequences| {
                    let mut lookup = Lookup::Absent;
                    for sequence in sequences {
                        match check(self.read(sequence)?)? {
                            Lookup::Absent => {}
                            Lookup::Seen => lookup = Lookup::Seen,
                            found => return Ok(found),
                        }
                    }
                    Ok(lookup)
                });

                match lookup {
                    Ok(Lookup::Found(result)) => return Ok(Some(result)),
                    Ok(Lookup::Seen) => {}
                    Ok(Lookup::Absent) => drop(without_key.insert(span.last, span.first)),
                    Err(ReadError::Lost { .. }) => {}
                    Err(error) if error.is_local() => drop(failure.get_or_insert(error)),
                    Err(error) => return Err(error),
                }

                // The progress advances only over adjacent spans that lack the key.
                while let Some(first) = without_key.remove(&(searched - 1)) {
                    searched = first;
                }
                Ok(None)
            },
        );

        self.archive.searched.insert(progress_key, searched, 0);
        match found? {
            None => failure.map_or(Ok(None), Err),
            found => Ok(found),
        }
    }

    /// Finds the position at which a payload executed, or else that of its newest outcome.
    pub(crate) fn find_payload(&self, id: Hash) -> Result<Option<Cursor>, ReadError> {
        let mut records = 1..=u64::MAX;
        if let Some(end) = self.valid_until_ms {
            let (first, _) =
                self.spans_around(end.saturating_sub(VALIDITY_WINDOW_MS))?.into_inner();
            let (_, last) = self.spans_around(end.saturating_add(1))?.into_inner();
            let span = |position| {
                (position < self.catalog.spans.len()).then(|| self.span_or_page(position))
            };
            let Some(first) = span(first).transpose()? else { return Ok(None) };
            let last = span(last).transpose()?;
            records = first.first..=last.map_or(u64::MAX, |span| span.last);
        }

        let mut newest = None;
        let executed = self.find_key(&payload_key(id), records, |record| {
            let mut lookup = Lookup::Absent;
            for leaf in decided(&record, None)?.outcomes.iter().filter(|leaf| leaf.payload == id) {
                let position = Cursor { sequence: record.sequence(), index: leaf.index };
                if leaf.outcome == Outcome::Executed {
                    return Ok(Lookup::Found(position));
                }
                newest = newest.max(Some(position));
                lookup = Lookup::Seen;
            }
            Ok(lookup)
        })?;
        Ok(executed.or(newest))
    }

    /// Finds a vertex of the newest chain. Older chains have other lanes.
    ///
    /// # Errors
    /// An object or summary cannot be read.
    pub fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, ReadError> {
        let opening =
            self.catalog.lineage.0.last().map_or(0, |chain| chain.genesis.genesis.opening().0);
        self.find_key(&vertex_key(lane, height), opening + 1..=u64::MAX, |record| {
            Ok(ordered_vertex(&record, lane, height)?.map_or(Lookup::Absent, Lookup::Found))
        })
    }

    /// Searches for the first span that does not end before `time_ms`, and returns the positions
    /// that it can have. All but the last of them are of unreadable spans, and the last may be the
    /// one after all spans.
    fn spans_around(&self, time_ms: u64) -> Result<RangeInclusive<usize>, ReadError> {
        let spans = &self.catalog.spans;
        let mut low = 0;
        let mut high = spans.len();
        let mut known = spans.len();
        while low < high {
            let middle = low.midpoint(high);
            let readable = self.pass(
                middle..high,
                None,
                |summary| summary.last_time_ms(),
                |span, end| match end {
                    Err(error) if error.is_local() => Ok(None),
                    end => Ok(Some((self.overlapping(span.first, span.first)?.start, end?))),
                },
            )?;

            match readable {
                Some((position, end)) if end < time_ms => low = position + 1,
                Some((position, _)) => (high, known) = (middle, position),
                None => high = middle,
            }
        }
        Ok(low..=known)
    }

    /// Returns how many records of a span are before a time.
    fn count_before(&self, span: &Span, time_ms: u64) -> Result<usize, ReadError> {
        let block = self.with_table(span.first, |table| table.records_at(span.first, time_ms))?;
        for sequence in block.flatten().into_iter().flatten() {
            if self.read_entries(sequence, Some(&[]))?.0.record.proposal.time_ms >= time_ms {
                return Ok((sequence - span.first) as usize);
            }
        }

        Ok(self.object(span.first)?.times.partition_point(|time| *time < time_ms))
    }

    /// Returns the first record that is not before `time_ms`, or else the sequence after the last.
    ///
    /// # Errors
    /// An object or summary cannot be read.
    pub fn first_since(&self, time_ms: u64) -> Result<Sequence, ReadError> {
        let (first, last) = self.spans_around(time_ms)?.into_inner();
        let next = self.span_unless_end(last)?;
        let earlier = match next {
            Some(span) => self.count_before(span, time_ms)?,
            None => 0,
        };

        if earlier == 0 && first < last {
            // The time may lie in the unreadable span, whose error names it.
            let unreadable = self.span(last - 1)?;
            self.object(unreadable.last)?;
            return Err(ReadError::Internal(format!("{unreadable} has no readable summary")));
        }

        Ok(Sequence(match next {
            Some(span) => self.read(span.first + earlier as u64)?.sequence(),
            None => self.catalog.range.last + 1,
        }))
    }
}
