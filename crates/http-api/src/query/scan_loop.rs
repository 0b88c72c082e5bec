//! Fills one response to a search with the matches of as many scan pages as time allows.
//!
//! A *scan* examines *entries* (stored events) in the order of the ledger's *records* (numbered
//! batches) until its *budget*, a number of entries, is spent. A page may thus have no match and
//! still have a cursor. The pages come from a node's store or, in a gateway, from several nodes
//! that must agree. A *revision* numbers the corrections to query matching, and differs between
//! nodes during an upgrade.

use crate::{
    backend::context::Api,
    http::error::ApiError,
    query::{
        matches::Matches,
        page_budget::{FIRST_BUDGET, PageSizer, SEARCH_DEADLINE, scaled},
    },
};
use cretoai_search::{EventFilter, Found, Goal, ListedEntry, Scan, Scanned, Search};
use std::time::Duration;
use tokio::time::timeout_at;

/// The first budget of a search for an actor or a subject (what an event is about). It is large
/// because the index names the candidates, even if a custom rule defines the field, so that few
/// entries are read. A request with a cursor starts with `FIRST_BUDGET` instead, in case the index
/// is being rebuilt and such a page is slow.
const KEYED_BUDGET: u64 = 1 << 22;
/// A search starts no further page after this time.
pub(crate) const SEARCH_TIME: Duration = Duration::from_secs(1);
/// A search that has a match starts no further page after this time.
const MATCH_TIME: Duration = Duration::from_millis(400);
/// A search starts no further page once it has this many bytes of events.
pub(crate) const SEARCH_BYTES: usize = 2 << 20;

impl Api {
    /// Fetches one page of a scan.
    ///
    /// A scan that reads events (`is_revised`) demands this server's revision from the nodes. If
    /// too few have it, the error is `older_nodes`, and the scan is repeated without that demand.
    pub(crate) async fn scan(&self, scan: &Scan) -> Result<Scanned, ApiError> {
        if scan.search.is_empty() {
            return Ok(Scanned::default());
        }

        let revision_error = match self.ledger.scan(scan.clone()).await {
            Err(error) if error.code() == "older_nodes" && scan.is_revised() => error,
            page => return page,
        };

        // A query that worked before an upgrade keeps working during it, with a warning.
        let mut scan = scan.clone();
        scan.search.event.accepts_any_revision = true;
        match self.ledger.scan(scan).await {
            Ok(page) => Ok(Scanned { is_other_revision: true, ..page }),
            // The nodes gave no common response, because the older ones cannot parse the query. The
            // first error names the real cause.
            Err(error) if error.code() == "no_agreement" => Err(revision_error),
            Err(error) => Err(error),
        }
    }

    /// Scans one page, and returns it if it makes a whole response. Returns `None` if the budget
    /// ran out first: matches are then rare (not *dense*), and the index finds them faster.
    pub(crate) async fn scan_dense(&self, search: &Search) -> Result<Option<Matches>, ApiError> {
        let scan = Scan {
            search: search.clone(),
            goal: Goal::Entries,
            budget: scaled(FIRST_BUDGET, search),
        };
        let Scanned { entries, next, unreadable, counts, is_other_revision, .. } =
            self.scan(&scan).await?;

        let ends_range = next.is_none();
        // The pages of an export may hold more entries than the limit.
        let exceeds_limit = entries.len() > search.limit;
        // A page that is full of matches ends at the last of them.
        let ends_at_match = next == entries.last().map(ListedEntry::cursor);
        if !(ends_range || exceeds_limit || ends_at_match) {
            return Ok(None);
        }

        let found = Found { entries, next, unreadable, unevaluated: counts.unevaluated };
        Ok(Some(Matches { found, is_other_version: is_other_revision }))
    }

    /// Scans until a response is full, or for about a second.
    pub(crate) async fn scan_entries(&self, search: &Search) -> Result<Matches, ApiError> {
        scan_entries(&|scan| async move { self.scan(&scan).await }, search).await
    }
}

/// Collects the matches of the pages that `fetch` returns, until a limit of size or time is met.
async fn scan_entries<F: Future<Output = Result<Scanned, ApiError>>>(
    fetch: &impl Fn(Scan) -> F,
    search: &Search,
) -> Result<Matches, ApiError> {
    // A keyed search is one for an actor, a subject or a digest. A `selection` changes which
    // entries match, for example to the near misses, so such a scan gets the ordinary budget.
    let EventFilter { selection, .. } = &search.event;
    let is_indexed = search.is_keyed() && selection.is_none();
    let budget = if is_indexed && search.cursor.is_none() { KEYED_BUDGET } else { FIRST_BUDGET };
    let mut scan =
        Scan { search: search.clone(), goal: Goal::Entries, budget: scaled(budget, search) };
    // After each page, `sizer` writes a new budget into `scan`, by the time that the page took.
    let mut sizer = PageSizer::new(search);
    let mut matches = Matches::default();
    let started = sizer.started;
    let found = &mut matches.found;
    let is_late = |found: &Found<ListedEntry>| {
        started.elapsed() >= if found.entries.is_empty() { SEARCH_TIME } else { MATCH_TIME }
    };

    loop {
        let fetching = sizer.fetch(&mut scan, fetch);
        let has_matches = !found.entries.is_empty();
        // The first page is not subject to `SEARCH_DEADLINE`, because a response needs its cursor.
        // The loop ends at a page without a cursor, so `next` is `None` only before the first.
        let is_first_page = found.next.is_none();
        let page = if is_first_page {
            fetching.await?
        } else {
            // A timeout ends the response at the last cursor. So does an error or a damaged record
            // (`unreadable`) if there are matches to return; the client's next request then meets
            // that failure itself.
            match timeout_at(started + SEARCH_DEADLINE, fetching).await {
                Err(_) => break,
                Ok(Err(_) | Ok(Some(Scanned { unreadable: Some(_), .. }))) if has_matches => break,
                Ok(page) => page?,
            }
        };
        let Some(page) = page else {
            // A page with a very large budget failed or timed out, and `sizer` has lowered the
            // budget. The page is repeated if there is time, and the first page in any case.
            if !is_first_page && is_late(found) {
                break;
            }
            continue;
        };

        // A page that is full of matches ends at the last of them.
        let is_full = page.next == page.entries.last().map(ListedEntry::cursor);
        matches.is_other_version |= page.is_other_revision;
        found.entries.extend(page.entries);
        found.unevaluated += page.counts.unevaluated;
        let bytes: usize = found.entries.iter().map(ListedEntry::data_len).sum();
        found.next = page.next;
        found.unreadable = found.unreadable.or(page.unreadable);

        scan.search.limit = search.limit.saturating_sub(found.entries.len());
        let is_over = is_full || scan.search.limit == 0 || is_late(found);
        if found.next.is_none() || is_over || bytes >= SEARCH_BYTES {
            break;
        }
        scan.search.cursor = found.next;
    }
    Ok(matches)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::query::page_budget::{MAX_BUDGET, MAX_LARGE_BUDGET, simulated::Node};
    use std::cell::Cell;
    use tokio::time::Instant;

    /// Follows a search without a match to its end, as a client does. Returns the number of pages.
    async fn pages(node: &Node, actor: Option<&str>) -> usize {
        let mut search = Search { from: 1, to: node.records, limit: 100, ..Search::default() };
        search.event.actor = actor.map(Into::into);
        let pages = Cell::new(0);
        let entries = &Cell::new(0);
        let fetch = |scan| {
            pages.update(|pages| pages + 1);
            async move {
                let page = node.page(scan).await?;
                entries.update(|entries| entries + page.counts.total);
                Ok(page)
            }
        };
        loop {
            let started = Instant::now();
            search.cursor = scan_entries(&fetch, &search).await.unwrap().found.next;
            assert!(started.elapsed() < Duration::from_secs(4), "released clients give up");
            if search.cursor.is_none() {
                assert_eq!(entries.get(), node.entries(), "each entry is in one page");
                return pages.get();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn search_that_the_index_decides_takes_few_pages() {
        let node = Node { records: 10_000, ..Node::YEAR };
        assert_eq!([pages(&node, None).await, pages(&node, Some("ada")).await], [5, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_first_page_of_the_history_reader_is_not_thrown_away() {
        let mut search = Search { from: 1, to: 10, limit: 100, ..Search::default() };
        search.event.actor = Some("ada".into());
        let started = Instant::now();
        let delay = Duration::from_millis(2_500);
        let fetch = |_| async move {
            tokio::time::sleep(delay).await;
            Ok(Scanned::default())
        };
        scan_entries(&fetch, &search).await.unwrap();
        assert!(started.elapsed() < Duration::from_secs(4), "released clients give up");
    }

    #[tokio::test(start_paused = true)]
    async fn large_page_that_is_refused_or_slow_is_repeated_with_a_smaller_budget() {
        let slow: fn(u64) -> u64 = |_| 5_000;
        let later_slow: fn(u64) -> u64 = |sequence| if sequence < 3_000 { 10 } else { 2_000 };
        for (max_budget, nanoseconds) in [
            (MAX_BUDGET, Node::YEAR.nanoseconds),
            (MAX_LARGE_BUDGET, slow),
            (MAX_LARGE_BUDGET, later_slow),
        ] {
            let node = Node { records: 10_000, max_budget, nanoseconds, ..Node::YEAR };
            let without_actor = pages(&node, None).await;
            let with_actor = pages(&node, Some("ada")).await;
            assert!(with_actor < without_actor + 10, "{with_actor} against {without_actor} pages");
        }
    }
}
