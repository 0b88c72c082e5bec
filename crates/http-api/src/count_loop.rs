//! The loop that adds up the pages of a count for one response.

use crate::{
    ApiError,
    scan_loop::{FIRST_BUDGET, MAX_BUDGET, SEARCH_DEADLINE, next_budget_up_to, scaled},
};
use cretoai_entry::{Counts, IMPORT_ACTION};
use cretoai_search::{Field, Goal, Grouping, Scan, Scanned, Search, footprint};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A count from columns is so cheap that its pages may grow further. Such a page may run into
/// records without columns, and servers up to 0.7 refuse it. So if it fails or exceeds the timeout,
/// the count repeats it with [`MAX_BUDGET`].
pub(crate) const MAX_COUNT_BUDGET: u64 = 1 << 25;
/// This outlasts a page of the history reader, and the delay after which a gateway asks another node.
const LARGE_PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// A count starts no further page after this time, or with so many intervals or bytes of values.
const COUNT_TIME: Duration = Duration::from_millis(2_500);
const MAX_INTERVALS: usize = 10_000;
const MAX_VALUE_BYTES: usize = 12 << 20;
/// The values of a field that a count keeps between its pages.
const KEPT_VALUES: usize = 2 * Counts::MAX_TOP;

/// Makes a record the last one that a search reaches, in its order.
const fn end_at(search: &mut Search, sequence: u64) {
    *(if search.descending { &mut search.from } else { &mut search.to }) = sequence;
}

/// The scan whose counts [`untimed_events`] reads.
pub(crate) fn untimed_scan(search: Search, budget: u64) -> Scan {
    let goal = Goal::Counts(Grouping { by: vec![Field::Action], ..Grouping::default() });
    Scan { search, goal, budget }
}

/// The entry of an imported file names no time either, but it is no event of the log.
pub(crate) fn untimed_events(counts: &Counts) -> u64 {
    let mut actions = counts.fields.iter().flat_map(|field| &field.values);
    let files = actions.find(|one| one.value == IMPORT_ACTION).map_or(0, |one| one.count);
    counts.total.saturating_sub(files)
}

/// Counts one page, and the matches of `untimed` in exactly the same records.
async fn scan_with_untimed<F: Future<Output = Result<Scanned, ApiError>>>(
    fetch: &impl Fn(Scan) -> F,
    scan: &Scan,
    untimed: &Search,
) -> Result<Scanned, ApiError> {
    let mut scan = scan.clone();
    let mut left_out =
        untimed_scan(Search { cursor: scan.search.cursor, ..untimed.clone() }, scan.budget);
    // The budget may end the two pages at different records. The longer is then counted again.
    let mut next = None;
    let (mut page, left_out) = loop {
        let other = fetch(left_out.clone()).await?;
        next = other.next.or(next);
        if let Some(cursor) = next {
            end_at(&mut scan.search, cursor.sequence);
        }
        let page = fetch(scan.clone()).await?;
        match page.next.filter(|cursor| cursor.sequence != scan.search.last()) {
            Some(cursor) => {
                next = Some(cursor);
                end_at(&mut left_out.search, cursor.sequence);
            }
            None => break (page, other.counts),
        }
    };
    page.counts.missing_event_time = untimed_events(&left_out);
    Ok(Scanned { next, ..page })
}

/// Counts to the end of the range, or for a few seconds. The matches of `untimed` become
/// [`Counts::missing_event_time`].
pub(crate) async fn scan_counts<F: Future<Output = Result<Scanned, ApiError>>>(
    fetch: &impl Fn(Scan) -> F,
    search: &Search,
    grouping: &Grouping,
    untimed: Option<&Search>,
) -> Result<Scanned, ApiError> {
    let goal = Goal::Counts(grouping.clone());
    let mut scan = Scan { search: search.clone(), goal, budget: scaled(FIRST_BUDGET, search) };
    let (started, mut sum) = (Instant::now(), Scanned::default());
    sum.counts = grouping.zero();
    let mut budget_limit = MAX_COUNT_BUDGET;
    loop {
        let page_started = Instant::now();
        let counting = async {
            match untimed {
                Some(untimed) => scan_with_untimed(fetch, &scan, untimed).await,
                None => fetch(scan.clone()).await,
            }
        };
        let page = if scan.budget <= MAX_BUDGET {
            Some(counting.await?)
        } else {
            let deadline = (page_started + LARGE_PAGE_TIMEOUT).min(started + SEARCH_DEADLINE);
            timeout_at(deadline, counting).await.ok().and_then(Result::ok)
        };
        let Some(page) = page else {
            // If the failure was not due to the size, the smaller page reports it.
            (scan.budget, budget_limit) = (MAX_BUDGET, MAX_BUDGET);
            if started.elapsed() >= COUNT_TIME {
                return Ok(sum);
            }
            continue;
        };
        if page.is_other_revision {
            budget_limit = MAX_BUDGET;
        }
        sum.is_other_revision |= page.is_other_revision;
        sum.counts.add(page.counts);
        (sum.next, sum.unreadable) = (page.next, sum.unreadable.or(page.unreadable));
        let is_over = sum.counts.histogram.len() >= MAX_INTERVALS;
        if sum.next.is_none() || is_over || started.elapsed() >= COUNT_TIME {
            return Ok(sum);
        }
        sum.counts.keep_top(KEPT_VALUES);
        let values = sum.counts.fields.iter().flat_map(|field| &field.values);
        if values.map(|one| footprint(&one.value)).sum::<usize>() >= MAX_VALUE_BYTES {
            return Ok(sum);
        }
        scan.search.cursor = sum.next;
        scan.budget = next_budget_up_to(budget_limit, &scan, page_started.elapsed());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::cell::Cell;

    const ENTRIES_PER_RECORD: u64 = 1_000;

    /// A node that spends `nanoseconds(sequence)` on each entry, and refuses a larger budget.
    struct Node {
        records: u64,
        max_budget: u64,
        nanoseconds: fn(u64) -> u64,
        /// A page of the count ends early after this many records, as one with many values does.
        max_records: u64,
    }

    impl Node {
        async fn page(&self, Scan { search, budget, goal }: Scan) -> Result<Scanned, ApiError> {
            if budget > self.max_budget {
                return Err(ApiError::internal("the budget is too large"));
            }
            let is_untimed = goal != Goal::Counts(Grouping::default());
            let limit = if is_untimed { u64::MAX } else { self.max_records };
            let (length, Search { from, to, .. }) =
                (limit.min(budget / ENTRIES_PER_RECORD), &search);
            let records = if search.descending {
                let last = search.cursor.map_or(*to, |cursor| cursor.sequence - 1);
                (last + 1).saturating_sub(length).max(*from)..=last
            } else {
                let first = search.cursor.map_or(*from, |cursor| cursor.sequence + 1);
                first..=(first + length - 1).min(*to)
            };
            let (last, mut page) = (search.last_of(&records), Scanned::default());
            page.next = (last != search.last()).then(|| search.end_of(last));
            page.counts.total = ENTRIES_PER_RECORD * records.clone().count() as u64;
            let nanoseconds = ENTRIES_PER_RECORD * records.map(self.nanoseconds).sum::<u64>();
            tokio::time::sleep(Duration::from_nanos(nanoseconds)).await;
            Ok(page)
        }

        /// Counts all records as a client does. Returns the counts and the number of pages.
        async fn count(&self, descending: bool, has_period: bool) -> (Counts, usize) {
            let mut search = Search { from: 1, to: self.records, descending, ..Search::default() };
            let (mut sum, pages) = (Counts::default(), Cell::new(0));
            let fetch = |scan| {
                pages.update(|pages| pages + 1);
                self.page(scan)
            };
            loop {
                let (started, untimed) = (Instant::now(), has_period.then_some(&search));
                let part =
                    scan_counts(&fetch, &search, &Grouping::default(), untimed).await.unwrap();
                assert!(started.elapsed() < Duration::from_secs(4), "released clients give up");
                sum.add(part.counts);
                search.cursor = part.next;
                if part.next.is_none() {
                    assert_eq!(sum.total, self.records * ENTRIES_PER_RECORD);
                    return (sum, pages.get());
                }
            }
        }
    }

    const YEAR: Node = Node {
        records: 3_200_000,
        max_budget: MAX_COUNT_BUDGET,
        nanoseconds: |_| 10,
        max_records: u64::MAX,
    };

    #[tokio::test(start_paused = true)]
    async fn year_in_columns_takes_few_pages() {
        let (_, pages) = YEAR.count(true, false).await;
        assert!(pages < 200, "{pages} pages");
    }

    #[tokio::test(start_paused = true)]
    async fn large_page_that_is_refused_or_slow_is_repeated_with_a_smaller_budget() {
        Node { records: 50_000, max_budget: MAX_BUDGET, ..YEAR }.count(false, false).await;
        let nanoseconds = |sequence| if sequence < 20_000 { 2_000 } else { 10 };
        Node { records: 100_000, nanoseconds, ..YEAR }.count(true, false).await;
    }

    #[tokio::test(start_paused = true)]
    async fn untimed_events_are_counted_in_the_same_records_in_either_order() {
        for descending in [false, true] {
            let node = Node { records: 1_000, max_records: 70, ..YEAR };
            let (counts, _) = node.count(descending, true).await;
            assert_eq!(counts.missing_event_time, counts.total);
        }
    }
}
