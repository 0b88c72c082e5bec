//! Chooses how much work each page of a scan may do.
//!
//! A *scan* examines *entries* (stored events) in the ledger's *records* (numbered batches). A
//! *gateway* compares the pages of several nodes, so a page cannot end by time. It ends when its
//! *budget*, a number of entries, is spent, so that nodes end it alike. The budget is sized by the
//! time that the previous page took.
//!
//! Within one response, the budget develops as follows:
//!
//! 1. The caller sets the first one, usually `FIRST_BUDGET`.
//! 2. After each page, it is scaled so that the next page takes about `PAGE_TIME`.
//! 3. It may thus exceed `MAX_BUDGET`, which makes the page *large*. Such a page has a timeout.
//! 4. If a large page fails or times out, it is repeated with an ordinary budget, and no later page
//!    of that response is large.
//!
//! A *profile* is a set of rules that derives fields from events. The *history reader* serves old
//! records from an object store.

use crate::http::error::ApiError;
use cretoai_search::{Scan, Scanned, Search};
use std::{pin::pin, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The budget of a first page, when nothing is known about the speed.
pub(crate) const FIRST_BUDGET: u64 = 1 << 15;
/// The smallest budget, however slow the last page was.
const MIN_BUDGET: u64 = 1 << 12;
/// A node ends a page with this budget in time, even if it has to read every event.
pub(crate) const MAX_BUDGET: u64 = 1 << 19;
/// The limit for a *large* page, one whose budget exceeds [`MAX_BUDGET`]. It is cheap as long as
/// the index decides the matches. But it may run into records that have to be read. So if it
/// fails or times out, it is repeated with a smaller budget.
pub(crate) const MAX_LARGE_BUDGET: u64 = 1 << 25;
/// The timeout of a large page. It is longer than a page of the history reader normally takes, and
/// than the delay after which a gateway tries another node.
const LARGE_PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// A custom profile may make each entry far more costly, so it divides the first and the smallest
/// budget by this.
const PROFILE_COST: u64 = 32;
/// The time that a page should take.
const PAGE_TIME: Duration = Duration::from_millis(300);
/// The largest factor by which a budget grows from one page to the next.
pub(crate) const MAX_GROWTH: f64 = 4.0;
/// A response abandons a later page after this time, because clients time out after 4 s.
pub(crate) const SEARCH_DEADLINE: Duration = Duration::from_secs(3);

/// Reduces a budget for ordinary entries by the extra cost of the search's query and profiles.
pub(crate) fn scaled(budget: u64, search: &Search) -> u64 {
    let budget = budget / search.event.query.as_ref().map_or(1, |query| query.cost());
    if search.event.profiles.is_empty() { budget } else { budget / PROFILE_COST }
}

/// Returns the budget of a scan's next page, given that the last one took `elapsed`.
#[must_use]
pub fn next_budget(scan: &Scan, elapsed: Duration) -> u64 {
    next_budget_up_to(MAX_BUDGET, scan, elapsed)
}

/// Scales the budget so that a page takes about [`PAGE_TIME`], without exceeding `limit`.
fn next_budget_up_to(limit: u64, Scan { search, budget, .. }: &Scan, elapsed: Duration) -> u64 {
    let factor = PAGE_TIME.div_duration_f64(elapsed).min(MAX_GROWTH);
    ((*budget as f64 * factor) as u64).clamp(scaled(MIN_BUDGET, search), limit)
}

/// Sizes the pages of one response.
pub(crate) struct PageSizer {
    /// When the work on the response began. `SEARCH_DEADLINE` counts from then.
    pub(crate) started: Instant,
    /// The largest budget. It drops to [`MAX_BUDGET`] once a large page has failed.
    limit: u64,
    /// The budget with which a large page is repeated.
    fallback: u64,
    /// Whether the response has a page already.
    has_page: bool,
}

impl PageSizer {
    pub(crate) fn new(search: &Search) -> Self {
        let fallback = scaled(FIRST_BUDGET, search);
        Self { started: Instant::now(), limit: MAX_LARGE_BUDGET, fallback, has_page: false }
    }

    /// Fetches a page with `fetch`, and sets the scan's budget for the next one.
    ///
    /// Returns `None` if a large page failed or timed out. The scan then has a smaller budget, and
    /// the caller may call this again for the same page.
    pub(crate) async fn fetch<F: Future<Output = Result<Scanned, ApiError>>>(
        &mut self,
        scan: &mut Scan,
        fetch: impl Fn(Scan) -> F,
    ) -> Result<Option<Scanned>, ApiError> {
        let page_started = Instant::now();
        let mut fetching = pin!(fetch(scan.clone()));
        let page = if scan.budget <= MAX_BUDGET {
            fetching.await?
        } else {
            let deadline = (page_started + LARGE_PAGE_TIMEOUT).min(self.started + SEARCH_DEADLINE);
            let result = timeout_at(deadline, &mut fetching).await;
            if !matches!(result, Ok(Ok(_))) {
                scan.budget = self.fallback;
                self.limit = MAX_BUDGET;
            }
            match result {
                Ok(Ok(page)) => page,
                // The timeout has passed, and the response has no page yet. It needs one, and the
                // history reader takes as long for a small page as for a large one. So the late
                // request keeps running beside its repetition, and the first page to arrive wins.
                Err(_) if !self.has_page => tokio::select! {
                    Ok(page) = fetching => page,
                    page = fetch(scan.clone()) => page?,
                },
                // If the failure was not due to the size, the smaller page reports it.
                _ => return Ok(None),
            }
        };

        self.has_page = true;
        scan.budget = next_budget_up_to(self.limit, scan, page_started.elapsed());
        self.fallback = scan.budget.min(MAX_BUDGET);
        Ok(Some(page))
    }
}

#[cfg(test)]
pub(crate) mod simulated {
    use super::{ApiError, Duration, MAX_LARGE_BUDGET, Scan, Scanned, Search};
    use cretoai_search::{Goal, Grouping};

    const ENTRIES_PER_RECORD: u64 = 1_000;

    /// A node that spends `nanoseconds(sequence)` on each entry, and refuses a larger budget.
    pub(crate) struct Node {
        pub(crate) records: u64,
        pub(crate) max_budget: u64,
        pub(crate) nanoseconds: fn(u64) -> u64,
        /// A page of the count ends early after this many records, as one with many values does.
        pub(crate) max_records: u64,
    }

    impl Node {
        pub(crate) const YEAR: Self = Self {
            records: 3_200_000,
            max_budget: MAX_LARGE_BUDGET,
            nanoseconds: |_| 10,
            max_records: u64::MAX,
        };

        pub(crate) const fn entries(&self) -> u64 {
            self.records * ENTRIES_PER_RECORD
        }

        pub(crate) async fn page(
            &self,
            Scan { search, budget, goal: output }: Scan,
        ) -> Result<Scanned, ApiError> {
            if budget > self.max_budget {
                return Err(ApiError::internal("the budget is too large"));
            }

            let is_untimed = output != Goal::Counts(Grouping::default());
            let limit = if is_untimed { u64::MAX } else { self.max_records };
            let length = limit.min(budget / ENTRIES_PER_RECORD);
            let Search { from, to, .. } = &search;
            let records = if search.descending {
                let last = search.cursor.map_or(*to, |cursor| cursor.sequence - 1);
                (last + 1).saturating_sub(length).max(*from)..=last
            } else {
                let first = search.cursor.map_or(*from, |cursor| cursor.sequence + 1);
                first..=(first + length - 1).min(*to)
            };

            let last = search.last_of(&records);
            let next = (last != search.last()).then(|| search.end_of(last));
            let mut page = Scanned { next, ..Scanned::default() };
            page.counts.total = ENTRIES_PER_RECORD * records.clone().count() as u64;
            let nanoseconds = ENTRIES_PER_RECORD * records.map(self.nanoseconds).sum::<u64>();
            tokio::time::sleep(Duration::from_nanos(nanoseconds)).await;
            Ok(page)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_search::Goal;

    #[test]
    fn budget_follows_the_time_of_the_last_page_within_bounds() {
        let scan = |budget| Scan { search: Search::default(), goal: Goal::Entries, budget };
        let after = |budget, ms| next_budget(&scan(budget), Duration::from_millis(ms));
        assert_eq!([after(10_000, 0), after(10_000, 150)], [40_000, 20_000]);
        assert_eq!([after(MAX_BUDGET, 1), after(10_000, 60_000)], [MAX_BUDGET, MIN_BUDGET]);
    }
}
