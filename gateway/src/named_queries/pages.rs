//! Reads the pages of a named query's count.
//!
//! A node has ten seconds for a page. With a fixed budget, a slow node would fail the same page for
//! ever, so the budget follows the time that the previous page took.

use super::file::NamedQuery;
use cretoai_http_api::{ApiError, ReadBackend};
use cretoai_intake::Rules;
use cretoai_search::{EventFilter, Field, Goal, Grouping, Scan, Scanned, Search};
use std::{num::NonZeroU64, ops::RangeInclusive, time::Duration};
use tokio::time::Instant;

/// The budgets of a page, in entries.
const MIN_BUDGET: u64 = 1 << 6;
const FIRST_BUDGET: u64 = 1 << 11;
const MAX_BUDGET: u64 = 1 << 16;
/// The time that a page should take, and the most by which its budget changes after a fast page or
/// a failure.
const PAGE_TIME: Duration = Duration::from_secs(1);
const STEP: f64 = 4.0;

pub(super) struct Pages {
    budget: u64,
}

impl Default for Pages {
    fn default() -> Self {
        Self { budget: FIRST_BUDGET }
    }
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
            ..EventFilter::default()
        };
        let ((from, to), by) = (records.into_inner(), Vec::from_iter(by.cloned()));
        let interval_ms = NonZeroU64::new(query.interval_ms());
        let scan = Scan {
            budget: self.budget,
            search: Search { event, from, to, limit: 1, ..Search::default() },
            goal: Goal::Counts(Grouping { by, interval_ms, ..Grouping::default() }),
        };
        let started = Instant::now();
        let page = ledger.scan(scan).await;
        self.adapt(page.as_ref().ok(), started.elapsed());
        page
    }

    fn adapt(&mut self, page: Option<&Scanned>, elapsed: Duration) {
        let factor = match page {
            None => 1.0 / STEP,
            // A page that has not used up its budget says nothing about a larger one.
            Some(Scanned { next: None, .. }) => PAGE_TIME.div_duration_f64(elapsed).min(1.0),
            Some(_) => PAGE_TIME.div_duration_f64(elapsed).min(STEP),
        };
        self.budget = ((self.budget as f64 * factor) as u64).clamp(MIN_BUDGET, MAX_BUDGET);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_grows_only_after_a_full_and_fast_page_and_shrinks_after_a_failure() {
        let full = Scanned { next: Some(Search::default().end_of(1)), ..Scanned::default() };
        let after = |page, ms| {
            let mut pages = Pages { budget: 1_000 };
            pages.adapt(page, Duration::from_millis(ms));
            pages.budget
        };
        let last = Scanned::default();
        assert_eq!([after(Some(&full), 0), after(Some(&full), 2_000)], [4_000, 500]);
        assert_eq!([after(Some(&last), 0), after(None, 0)], [1_000, 250]);
    }
}
