//! The loops that fill a client's response with the pages of a scan.
//!
//! Each page has a budget, so that nodes end it alike. The loops size the budgets by the time that
//! the previous page took.

use crate::{ApiError, matches::Matches, request::Api};
use cretoai_search::{Found, Goal, ListedEntry, Scan, Scanned, Search};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

pub(crate) const FIRST_BUDGET: u64 = 1 << 15;
const MIN_BUDGET: u64 = 1 << 12;
/// A node ends a page with this budget in time, even if it has to read every event.
pub(crate) const MAX_BUDGET: u64 = 1 << 19;
/// An own profile may make each entry far more costly, so its first and its least budget are so
/// many times smaller.
const PROFILE_COST: u64 = 32;
/// The time that a page should take, and the most by which its budget grows.
const PAGE_TIME: Duration = Duration::from_millis(300);
pub(crate) const MAX_GROWTH: f64 = 4.0;
/// A search starts no further page after this time, or after the shorter one if it has a match.
pub(crate) const SEARCH_TIME: Duration = Duration::from_secs(1);
const MATCH_TIME: Duration = Duration::from_millis(400);
/// Nor does it with so many bytes of events.
pub(crate) const SEARCH_BYTES: usize = 2 << 20;
/// A search then abandons a later page. Released clients wait 4 s.
pub(crate) const SEARCH_DEADLINE: Duration = Duration::from_secs(3);

/// A budget for ordinary entries, as one for those of a search.
pub(crate) fn scaled(budget: u64, search: &Search) -> u64 {
    let budget = budget / search.event.query.as_ref().map_or(1, |query| query.cost());
    if search.event.profiles.is_empty() { budget } else { budget / PROFILE_COST }
}

/// The budget of a scan's next page, after one that took some time.
#[must_use]
pub fn next_budget(scan: &Scan, elapsed: Duration) -> u64 {
    next_budget_up_to(MAX_BUDGET, scan, elapsed)
}

pub(crate) fn next_budget_up_to(
    limit: u64,
    Scan { search, budget, .. }: &Scan,
    elapsed: Duration,
) -> u64 {
    let factor = PAGE_TIME.div_duration_f64(elapsed).min(MAX_GROWTH);
    ((*budget as f64 * factor) as u64).clamp(scaled(MIN_BUDGET, search), limit)
}

impl Api {
    pub(crate) async fn scan(&self, scan: &Scan) -> Result<Scanned, ApiError> {
        if scan.search.is_empty() {
            return Ok(Scanned::default());
        }
        let refusal = match self.ledger.scan(scan.clone()).await {
            Err(error) if error.code() == "older_nodes" && scan.is_revised() => error,
            page => return page,
        };
        // A query that worked before an upgrade keeps working during it, with a warning.
        let mut scan = scan.clone();
        scan.search.event.accepts_any_revision = true;
        match self.ledger.scan(scan).await {
            Ok(page) => Ok(Scanned { is_other_revision: true, ..page }),
            // The nodes do not know its syntax.
            Err(error) if error.code() == "no_agreement" => Err(refusal),
            Err(error) => Err(error),
        }
    }

    /// The first page of a listing, if its matches are dense enough to fill it.
    pub(crate) async fn scan_dense(&self, search: &Search) -> Result<Option<Matches>, ApiError> {
        let scan = Scan {
            search: search.clone(),
            goal: Goal::Entries,
            budget: scaled(FIRST_BUDGET, search),
        };
        let Scanned { entries, next, unreadable, counts, is_other_revision, .. } =
            self.scan(&scan).await?;
        let is_full = next.is_none()
            || entries.len() > search.limit
            || next == entries.last().map(ListedEntry::cursor);
        let found = Found { entries, next, unreadable, unevaluated: counts.unevaluated };
        Ok(is_full.then_some(Matches { found, is_other_version: is_other_revision }))
    }

    /// Scans until a page is full, or for about a second.
    pub(crate) async fn scan_entries(&self, search: &Search) -> Result<Matches, ApiError> {
        let mut scan = Scan {
            search: search.clone(),
            goal: Goal::Entries,
            budget: scaled(FIRST_BUDGET, search),
        };
        let (started, mut found, mut is_other_version) =
            (Instant::now(), Found::<ListedEntry>::default(), false);
        loop {
            let (page_started, has_matches) = (Instant::now(), !found.entries.is_empty());
            let page = if found.next.is_none() {
                self.scan(&scan).await?
            } else {
                // Matches come before a failure, which the next request reports.
                match timeout_at(started + SEARCH_DEADLINE, self.scan(&scan)).await {
                    Err(_) => return Ok(Matches { found, is_other_version }),
                    Ok(Err(_) | Ok(Scanned { unreadable: Some(_), .. })) if has_matches => {
                        return Ok(Matches { found, is_other_version });
                    }
                    Ok(page) => page?,
                }
            };
            let is_full = page.next == page.entries.last().map(ListedEntry::cursor);
            is_other_version |= page.is_other_revision;
            found.entries.extend(page.entries);
            found.unevaluated += page.counts.unevaluated;
            let bytes: usize = found.entries.iter().map(ListedEntry::data_len).sum();
            (found.next, found.unreadable) = (page.next, found.unreadable.or(page.unreadable));
            scan.search.limit = search.limit.saturating_sub(found.entries.len());
            let time = if found.entries.is_empty() { SEARCH_TIME } else { MATCH_TIME };
            let is_over = is_full || scan.search.limit == 0 || started.elapsed() >= time;
            if found.next.is_none() || is_over || bytes >= SEARCH_BYTES {
                return Ok(Matches { found, is_other_version });
            }
            scan.search.cursor = found.next;
            scan.budget = next_budget(&scan, page_started.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_follows_the_time_of_the_last_page_within_bounds() {
        let scan = |budget| Scan { search: Search::default(), goal: Goal::Entries, budget };
        let after = |budget, ms| next_budget(&scan(budget), Duration::from_millis(ms));
        assert_eq!([after(10_000, 0), after(10_000, 150)], [40_000, 20_000]);
        assert_eq!([after(MAX_BUDGET, 1), after(10_000, 60_000)], [MAX_BUDGET, MIN_BUDGET]);
    }
}
