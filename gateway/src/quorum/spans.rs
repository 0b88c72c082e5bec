//! Splits a search of a long range into requests that a node answers within the timeout.
//!
//! A node reads every index file of the range that it is asked for, even if nothing matches. It
//! cannot stop by time, because its page must equal those of the other nodes. So the gateway asks
//! for one span of sequences after the other, and sizes each by the time that the last one took.

use cretoai_entry::{EntryView, SourceList};
use cretoai_http_api::ApiError;
use cretoai_search::{Census, Found, Pager, Search};
use std::{num::NonZeroU64, ops::RangeInclusive, time::Duration};
use tokio::time::{Instant, timeout};

/// The records of the first span, and the fewest of a later one.
const MIN_SPAN: u64 = 4_096;
const MAX_GROWTH: f64 = 4.0;
/// The time that a span should take beyond the fastest one.
const SPAN_TIME: Duration = Duration::from_millis(200);
/// A grown span is abandoned if it takes this much longer. It may have reached a busy period.
const SPAN_TIMEOUT: Duration = Duration::from_secs(1);
/// A page starts no further span after this time, or with this many bytes of events.
const PAGE_TIME: Duration = Duration::from_secs(1);
const PAGE_BYTES: usize = 2 << 20;

/// The records that are left of a search.
struct Spans {
    left: RangeInclusive<u64>,
    size: u64,
    /// The time of the fastest span. Distance or load cost that much whatever the size.
    overhead: Duration,
}

impl Spans {
    fn of(search: &Search) -> Self {
        Self { left: Pager::new(search).records(), size: MIN_SPAN, overhead: Duration::MAX }
    }

    fn is_single(&self) -> bool {
        self.left.end().saturating_sub(*self.left.start()) < self.size
    }

    /// Reads the next span. Returns its result, and the record that it has reached.
    async fn read_next<T, F: Future<Output = Result<T, ApiError>>>(
        &mut self,
        search: &Search,
        read: &impl Fn(Search) -> F,
    ) -> Result<(T, u64), ApiError> {
        let (first, last) = self.left.clone().into_inner();
        loop {
            let (from, to) = if search.descending {
                (first.max(last.saturating_sub(self.size - 1)), last)
            } else {
                (first, last.min(first.saturating_add(self.size - 1)))
            };
            let started = Instant::now();
            let limit =
                if self.size > MIN_SPAN { SPAN_TIMEOUT + self.overhead } else { Duration::MAX };
            let Ok(result) = timeout(limit, read(Search { from, to, ..search.clone() })).await
            else {
                self.size = MIN_SPAN;
                continue;
            };
            let elapsed = started.elapsed();
            self.overhead = self.overhead.min(elapsed);
            let factor = SPAN_TIME.div_duration_f64(elapsed - self.overhead).min(MAX_GROWTH);
            self.size = MIN_SPAN.max((self.size as f64 * factor) as u64);
            // Sequences start at 1.
            self.left = if search.descending {
                first.max(1)..=from.saturating_sub(1)
            } else {
                to + 1..=last
            };
            return Ok((result?, search.last_of(&(from..=to))));
        }
    }
}

/// Fills one page of a search. It may end by time before its first match.
pub(super) async fn search<F: Future<Output = Result<Found, ApiError>>>(
    mut search: Search,
    read: impl Fn(Search) -> F,
) -> Result<Found, ApiError> {
    let (started, mut spans, mut page) = (Instant::now(), Spans::of(&search), Found::default());
    if spans.is_single() {
        return read(search).await;
    }
    while page.next.is_none() && !spans.left.is_empty() {
        let (found, reached) = spans.read_next(&search, &read).await?;
        (search.cursor, search.limit) = (None, search.limit.saturating_sub(found.entries.len()));
        page.entries.extend(found.entries);
        page.unevaluated += found.unevaluated;
        page.unreadable = page.unreadable.or(found.unreadable);
        let events = page.entries.iter().filter_map(|entry: &EntryView| entry.data.as_ref());
        let is_full = search.limit == 0 || events.map(String::len).sum::<usize>() >= PAGE_BYTES;
        let ends_early = (is_full || started.elapsed() >= PAGE_TIME) && !spans.left.is_empty();
        page.next = found.next.or(ends_early.then(|| search.end_of(reached)));
    }
    Ok(page)
}

/// Counts the sources in the whole range of a search.
pub(super) async fn sources<F: Future<Output = Result<SourceList, ApiError>>>(
    search: Search,
    interval_ms: Option<NonZeroU64>,
    read: impl Fn(Search) -> F,
) -> Result<SourceList, ApiError> {
    let (mut spans, mut census) = (Spans::of(&search), Census::new(&search, interval_ms));
    while !spans.left.is_empty() {
        census.merge(spans.read_next(&search, &read).await?.0);
    }
    Ok(census.finish())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::quorum::backend::READ;
    use cretoai_entry::Source;

    /// The first half of the chain is quiet. The second has an index file for every 20 records.
    const RECORDS: u64 = 2_000_000;
    const MATCHES: [u64; 6] = [1, MIN_SPAN, MIN_SPAN + 1, 1_500_000, RECORDS - MIN_SPAN, RECORDS];

    /// Takes a millisecond for each of the 50,000 files, as a cold disk may.
    async fn read_index(span: &Search) -> Result<(), ApiError> {
        let (from, to) = Pager::new(span).records().into_inner();
        let files = to.saturating_sub(from.max(RECORDS / 2)) / 20;
        let read = timeout(READ, tokio::time::sleep(Duration::from_millis(1 + files))).await;
        read.map_err(|_| ApiError::not_ready("the nodes timed out"))
    }

    async fn find(span: Search) -> Result<Found, ApiError> {
        read_index(&span).await?;
        let entries = MATCHES.map(|sequence| EntryView { sequence, ..EntryView::default() });
        let mut entries = entries.to_vec();
        entries.retain(|entry| {
            let is_ahead =
                |at| if span.descending { entry.cursor() < at } else { entry.cursor() > at };
            (span.from..=span.to).contains(&entry.sequence) && span.cursor.is_none_or(is_ahead)
        });
        if span.descending {
            entries.reverse();
        }
        let next = (entries.len() > span.limit).then(|| entries[span.limit - 1].cursor());
        entries.truncate(span.limit);
        Ok(Found { entries, next, ..Found::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn pages_among_50_000_index_files_are_in_time_and_miss_nothing() {
        for (descending, limit) in [(false, 1), (true, 1), (false, 100), (true, 100)] {
            let mut all = Search { from: 1, to: RECORDS, descending, limit, ..Search::default() };
            assert!(find(all.clone()).await.is_err(), "one request is too slow");
            let mut found = Vec::new();
            loop {
                let page = timeout(READ, search(all.clone(), find)).await.unwrap().unwrap();
                assert!(page.entries.len() <= limit);
                found.extend(page.entries.iter().map(|entry| entry.sequence));
                all.cursor = page.next;
                if all.cursor.is_none() {
                    break;
                }
            }
            if descending {
                found.reverse();
            }
            assert_eq!(found, MATCHES);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn spans_grow_although_every_request_is_slow() {
        let count = |span: Search| async move {
            tokio::time::sleep(Duration::from_millis(400)).await;
            Ok(Census::new(&span, None).finish())
        };
        let all = Search { from: 1, to: 10_000_000, ..Search::default() };
        timeout(READ, sources(all, None, count)).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn sources_among_50_000_index_files_count_each_record_once() {
        let count = |span: Search| async move {
            read_index(&span).await?;
            let (topic, entries) = ("audit".to_owned(), span.to + 1 - span.from);
            let source =
                Source { topic, sender: None, entries, bytes: None, first_ms: 0, last_ms: span.to };
            Ok(SourceList { sources: vec![source], ..Census::new(&span, None).finish() })
        };
        let all = Search { from: 1, to: RECORDS, ..Search::default() };
        let list = sources(all, None, count).await.unwrap();
        assert_eq!((list.sources[0].entries, list.from, list.to), (RECORDS, 1, RECORDS));
    }
}
