//! Reads the pages of a named query's count.
//!
//! A node has ten seconds for a page. With a fixed budget, a slow node would fail the same page for
//! ever, so the budget follows the time that the previous page took.

use super::file::NamedQuery;
use cretoai_http_api::{ApiError, ReadBackend, next_budget};
use cretoai_intake::Rules;
use cretoai_search::{EventFilter, Field, Goal, Grouping, Scan, Scanned, Search};
use std::{num::NonZeroU64, ops::RangeInclusive, time::Duration};
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Pages {
    /// The budget of the next page, unless that is the least.
    budget: Option<u64>,
}

impl Pages {
    /// Counts the first page of some records, by time and by the values of a field.
    pub(super) async fn count(
        &mut self,
        query: &NamedQuery,
        ledger: &dyn ReadBackend,
        rules: &Rules,
        records: RangeInclusive<u64>,
        by: Option<&Field>,
    ) -> Result<Scanned, ApiError> {
        let event = EventFilter {
            query: Some(query.query.clone()),
            rules: rules.fields.to_vec(),
            profiles: rules.profiles.to_vec(),
            // Otherwise any sender could take the query down with one deeply wrapped event.
            ignores_bounds: true,
            ..EventFilter::default()
        };
        let ((from, to), by) = (records.into_inner(), Vec::from_iter(by.cloned()));
        let interval_ms = NonZeroU64::new(query.interval_ms());
        let mut scan = Scan {
            budget: 0,
            search: Search { event, from, to, limit: 1, ..Search::default() },
            goal: Goal::Counts(Grouping { by, interval_ms, ..Grouping::default() }),
        };
        scan.budget = self.budget.unwrap_or_else(|| next_budget(&scan, Duration::MAX));
        let started = Instant::now();
        let mut page = ledger.scan(scan.clone()).await;
        // Alerts must go on while the nodes still have the profiles of the previous release.
        if page.as_ref().is_err_and(|error| error.code() == "older_nodes") {
            scan.search.event.accepts_any_revision = true;
            page = ledger.scan(scan.clone()).await;
        }
        self.budget = page.as_ref().ok().map(|page| budget_after(&scan, page, started.elapsed()));
        page
    }
}

/// A page that has not used up its budget says nothing about a larger one.
fn budget_after(scan: &Scan, page: &Scanned, elapsed: Duration) -> u64 {
    let budget = next_budget(scan, elapsed);
    if page.next.is_some() { budget } else { budget.min(scan.budget) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_grows_only_after_a_full_and_fast_page() {
        let scan = Scan { search: Search::default(), goal: Goal::Entries, budget: 10_000 };
        let full = Scanned { next: Some(scan.search.end_of(1)), ..Scanned::default() };
        let after = |page| [0, 600].map(|ms| budget_after(&scan, page, Duration::from_millis(ms)));
        assert_eq!(after(&full), [40_000, 5_000]);
        assert_eq!(after(&Scanned::default()), [10_000, 5_000]);
    }
}
