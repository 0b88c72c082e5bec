//! Adds up the backend's pages of a count into one response of `GET /v1/counts`.
//!
//! A count covers *entries* (stored events) in a range of *records*, the ledger's batches, which
//! are numbered by *sequence*. Each page is a *scan*: it examines entries until its *budget*, a
//! number of entries, is spent, and returns a cursor. An *untimed* event names no time of its own,
//! so a filter on the event time omits it; such events are counted separately. The *backend* that
//! computes the pages is a node's store or, in a gateway, the nodes behind it.
//!
//! Besides its total, a count may have a histogram, the number of entries for each value of some
//! fields, and *groups*, the numbers for combinations of such values. A response ends with a cursor
//! if it runs out of time or one of those grows too large. The client then requests the rest, and
//! adds the responses up.

use crate::{
    http::error::ApiError,
    query::page_budget::{FIRST_BUDGET, PageSizer, scaled},
};
use cretoai_entry::{Counts, Groups, IMPORT_ACTION};
use cretoai_search::{Field, Goal, Grouping, Scan, Scanned, Search, footprint};
use std::time::Duration;

/// A count starts no further page after this time.
const COUNT_TIME: Duration = Duration::from_millis(2_500);
/// A count starts no further page once its histogram has this many intervals.
const MAX_INTERVALS: usize = 10_000;
/// A count starts no further page once its distinct values take this many bytes.
const MAX_VALUE_BYTES: usize = 12 << 20;
/// A response ends at this many groups, well before `Groups::MAX_ROWS`, beyond which the rarest
/// would be dropped. The rare ones matter most to somebody who looks for dormant accounts.
const ENDING_GROUPS: usize = Groups::MAX_ROWS / 4;

/// Makes `sequence` the last record that a search reaches, in the search's order.
const fn end_at(search: &mut Search, sequence: u64) {
    *(if search.descending { &mut search.from } else { &mut search.to }) = sequence;
}

/// Returns the scan whose counts [`untimed_events`] reads. It counts by action only so that the
/// entries of imported files can be subtracted.
pub(crate) fn untimed_scan(search: Search, budget: u64) -> Scan {
    let by_action = Grouping { by: vec![Field::Action], ..Grouping::default() };
    Scan { search, goal: Goal::Counts(by_action), budget }
}

/// Returns the number of untimed events in the counts of an [`untimed_scan`].
///
/// An import of a log file writes one extra entry, with the action `IMPORT_ACTION`, that describes
/// the file. It names no time either, but it is no event of the log, and is not counted.
pub(crate) fn untimed_events(counts: &Counts) -> u64 {
    let mut actions = counts.fields.iter().flat_map(|field| &field.values);
    let files =
        actions.find(|action| action.value == IMPORT_ACTION).map_or(0, |action| action.count);
    counts.total.saturating_sub(files)
}

/// Counts one page of `scan`, and the untimed events in exactly the same records.
///
/// `untimed` is the search for the events that `scan` leaves out because they name no time. Both
/// counts must end at the same record, because the response has one cursor.
async fn scan_with_untimed<F: Future<Output = Result<Scanned, ApiError>>>(
    fetch: &impl Fn(Scan) -> F,
    scan: &Scan,
    untimed: &Search,
) -> Result<Scanned, ApiError> {
    let mut scan = scan.clone();
    let mut left_out =
        untimed_scan(Search { cursor: scan.search.cursor, ..untimed.clone() }, scan.budget);

    // The two pages may end at different records, so each round does this:
    //
    // 1. It counts the untimed events, and cuts the range of `scan` where that page ended.
    // 2. It counts `scan`. If that page reaches the end of the cut range, the two agree.
    // 3. Otherwise it cuts the range of `left_out` where `scan` ended, and starts over.
    //
    // Each round shortens the range, so the loop ends. `next` is the cursor at the latest cut, or
    // `None` if both pages reached the end of the original range.
    let mut next = None;
    let (mut page, left_out) = loop {
        let untimed_page = fetch(left_out.clone()).await?;
        next = untimed_page.next.or(next);
        if let Some(cursor) = next {
            end_at(&mut scan.search, cursor.sequence);
        }

        let page = fetch(scan.clone()).await?;
        match page.next.filter(|cursor| cursor.sequence != scan.search.last()) {
            Some(cursor) => {
                next = Some(cursor);
                end_at(&mut left_out.search, cursor.sequence);
            }
            None => break (page, untimed_page.counts),
        }
    };

    page.counts.missing_event_time = untimed_events(&left_out);
    Ok(Scanned { next, ..page })
}

fn group_rows(counts: &Counts) -> usize {
    counts.groups.as_ref().map_or(0, |groups| groups.rows.len())
}

/// Returns whether a response should end, because another page could make its histogram, its values
/// or its groups outgrow their limits.
fn is_full(counts: &Counts) -> bool {
    let has_many_intervals = counts.histogram.len() >= MAX_INTERVALS;
    let has_many_groups = group_rows(counts) >= ENDING_GROUPS;
    let has_many_values = counts.fields.iter().any(|field| field.values.len() >= Counts::MAX_TOP);
    if has_many_intervals || has_many_groups || has_many_values {
        return true;
    }

    let values = counts.fields.iter().flat_map(|field| &field.values);
    let groups = counts.groups.as_ref().map_or(&[][..], |groups| &groups.rows);
    let group_values = groups.iter().flat_map(|group| group.values.iter().flatten());
    let texts = values.map(|counted| &counted.value).chain(group_values);
    texts.map(|text| footprint(text)).sum::<usize>() >= MAX_VALUE_BYTES
}

/// Counts to the end of the range, or for a few seconds. `fetch` gets one page from the backend.
///
/// `untimed` is the search for untimed events, if `search` filters on the event time. Its matches
/// become [`Counts::missing_event_time`].
pub(crate) async fn scan_counts<F: Future<Output = Result<Scanned, ApiError>>>(
    fetch: &impl Fn(Scan) -> F,
    search: &Search,
    grouping: &Grouping,
    untimed: Option<&Search>,
) -> Result<Scanned, ApiError> {
    // `scaled` lowers the budget for a costly query. After each page, `sizer` writes a new budget
    // into `scan`, by the time that the page took.
    let mut scan = Scan {
        search: search.clone(),
        goal: Goal::Counts(grouping.clone()),
        budget: scaled(FIRST_BUDGET, search),
    };
    let mut sizer = PageSizer::new(search);
    let mut sum = Scanned { counts: grouping.zero(), ..Scanned::default() };
    let started = sizer.started;
    let count = |scan| async move {
        match untimed {
            Some(untimed) => scan_with_untimed(fetch, &scan, untimed).await,
            None => fetch(scan).await,
        }
    };

    loop {
        let Some(page) = sizer.fetch(&mut scan, count).await? else {
            // A page with a very large budget failed or timed out, and `sizer` has lowered the
            // budget. The page is repeated if there is time. The first budget is small, so `sum`
            // has a page and a cursor by now.
            if started.elapsed() >= COUNT_TIME {
                return Ok(sum);
            }
            continue;
        };

        // If the sum would drop groups, this page is left to the client's next request.
        let rows = group_rows(&sum.counts) + group_rows(&page.counts);
        let has_earlier_page = sum.next.is_some();
        if has_earlier_page && rows > Groups::MAX_ROWS {
            return Ok(sum);
        }

        // These two lead to warnings: nodes of another release may have counted the page, and
        // `unreadable` is the first damaged record that was skipped.
        sum.is_other_revision |= page.is_other_revision;
        sum.counts.add(page.counts);
        sum.next = page.next;
        sum.unreadable = sum.unreadable.or(page.unreadable);

        if sum.next.is_none() || started.elapsed() >= COUNT_TIME || is_full(&sum.counts) {
            return Ok(sum);
        }
        scan.search.cursor = sum.next;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::query::page_budget::{MAX_BUDGET, simulated::Node};
    use cretoai_entry::{Cursor, FieldCounts, ValueCount};
    use std::cell::Cell;
    use tokio::time::Instant;

    impl Node {
        /// Counts all records as a client does. Returns the counts and the number of pages.
        async fn count(&self, descending: bool, has_period: bool) -> (Counts, usize) {
            let mut search = Search { from: 1, to: self.records, descending, ..Search::default() };
            let mut sum = Counts::default();
            let pages = Cell::new(0);
            let fetch = |scan| {
                pages.update(|pages| pages + 1);
                self.page(scan)
            };
            loop {
                let started = Instant::now();
                let untimed = has_period.then_some(&search);
                let part =
                    scan_counts(&fetch, &search, &Grouping::default(), untimed).await.unwrap();
                assert!(started.elapsed() < Duration::from_secs(4), "released clients give up");
                sum.add(part.counts);
                search.cursor = part.next;
                if part.next.is_none() {
                    assert_eq!(sum.total, self.entries());
                    return (sum, pages.get());
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn response_ends_instead_of_dropping_values() {
        // Each record has 4,000 actors of its own, and fills a page.
        let fetch = async |scan: Scan| {
            let sequence = scan.search.cursor.map_or(1, |cursor| cursor.sequence + 1);
            let actor = |index| ValueCount { value: format!("{sequence}-{index}"), count: 1 };
            let mut field = FieldCounts::default();
            field.values = (0..4_000).map(actor).collect();
            let mut page = Scanned::default();
            page.counts.total = 4_000;
            page.counts.fields = vec![field];
            page.next = (sequence < 6).then_some(Cursor { sequence, index: 3_999 });
            Ok(page)
        };
        let search = Search { from: 1, to: 6, ..Search::default() };
        let grouping = Grouping { by: vec![Field::Actor], ..Grouping::default() };

        let part = scan_counts(&fetch, &search, &grouping, None).await.unwrap();

        assert_eq!(part.counts.fields[0].values.len(), 12_000);
        assert_eq!(part.next.map(|cursor| cursor.sequence), Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn year_in_columns_takes_few_pages() {
        let (_, pages) = Node::YEAR.count(true, false).await;
        assert!(pages < 200, "{pages} pages");
    }

    #[tokio::test(start_paused = true)]
    async fn large_page_that_is_refused_or_slow_is_repeated_with_a_smaller_budget() {
        Node { records: 50_000, max_budget: MAX_BUDGET, ..Node::YEAR }.count(false, false).await;
        let nanoseconds = |sequence| if sequence < 20_000 { 2_000 } else { 10 };
        Node { records: 100_000, nanoseconds, ..Node::YEAR }.count(true, false).await;
    }

    #[tokio::test(start_paused = true)]
    async fn untimed_events_are_counted_in_the_same_records_in_either_order() {
        for descending in [false, true] {
            let node = Node { records: 1_000, max_records: 70, ..Node::YEAR };
            let (counts, _) = node.count(descending, true).await;
            assert_eq!(counts.missing_event_time, counts.total);
        }
    }
}
