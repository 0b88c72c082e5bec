//! The loop that fills a client's page of a search by postings, in steps.
//!
//! A backend ends such a page by its matches, so that nodes end it alike. But each match may cost
//! the decompression of a block, and a thousand of them take seconds on a slow host. So the loop
//! asks for a few matches at a time, and ends the page when its time is up. A slow host then gives
//! more pages instead of a timeout. The history reader watches its time itself, and gets one step.

use crate::{
    backend::context::Api,
    http::error::ApiError,
    query::{
        matches::Matches,
        page_budget::{MAX_GROWTH, SEARCH_DEADLINE},
        scan_loop::{SEARCH_BYTES, SEARCH_TIME},
    },
};
use cretoai_search::{ListedEntry, Pager, Search};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The matches of the first step, and the fewest of a later one.
const FIRST_STEP: usize = 128;
const MIN_STEP: usize = 16;
/// The time that a step should take. After 250 ms a gateway would also ask another node.
const STEP_TIME: Duration = Duration::from_millis(150);
/// About as many entries of a record share a block.
const BLOCK_ENTRIES: u32 = 256;
/// A page ends by time only once its matches lie in this many blocks. Fewer are no work worth a
/// page, so a small result comes whole however busy the host is.
const MIN_BLOCKS: usize = 64;

/// An estimate of the number of blocks that hold some entries.
fn blocks_of(entries: &[ListedEntry]) -> usize {
    let block = |entry: &ListedEntry| {
        let at = entry.cursor();
        (at.sequence, at.index / BLOCK_ENTRIES)
    };
    entries.chunk_by(|one, next| block(one) == block(next)).count()
}

/// Whether the next record of a search is before `boundary`, and so comes from a bucket.
pub(crate) fn is_archived(search: &Search, boundary: u64) -> bool {
    let (first, last) = Pager::new(search).records().into_inner();
    (if search.descending { last } else { first }) < boundary
}

impl Api {
    /// Searches until a page is full, or for about a second.
    pub(crate) async fn search_in_steps(&self, search: &Search) -> Result<Matches, ApiError> {
        let (mut step, started) = (search.clone(), Instant::now());
        let boundary = self.ledger.archived_before();
        if !is_archived(search, boundary) {
            step.limit = step.limit.min(FIRST_STEP);
        } else if !search.descending {
            step.to = step.to.min(boundary - 1);
        }
        let mut page = self.search_once(&step).await?;
        let (mut listed, mut elapsed) = (page.found.entries.len(), started.elapsed());
        if page.found.next.is_none() && step.to < search.to {
            // The nodes continue, in steps.
            page.found.next = Some(step.end_of(step.to));
            (step.limit, listed, elapsed) = (FIRST_STEP, FIRST_STEP, STEP_TIME);
        }
        step.to = search.to;
        loop {
            let found = &mut page.found;
            let bytes: usize = found.entries.iter().map(ListedEntry::data_len).sum();
            let left = search.limit.saturating_sub(found.entries.len());
            // A step with fewer matches has met another limit of the backend.
            let is_full = left == 0 || listed < step.limit || bytes >= SEARCH_BYTES;
            let is_worth_a_page = blocks_of(&found.entries) >= MIN_BLOCKS;
            if found.next.is_none()
                || is_full
                || (is_worth_a_page && started.elapsed() >= SEARCH_TIME)
            {
                return Ok(page);
            }
            let factor = STEP_TIME.div_duration_f64(elapsed).min(MAX_GROWTH);
            step.limit = ((step.limit as f64 * factor) as usize).max(MIN_STEP).min(left);
            step.cursor = found.next;
            if search.descending && is_archived(&step, boundary) {
                step.limit = left;
            }
            let step_started = Instant::now();
            // Matches come before a failure, which the next request reports.
            let Ok(Ok(next)) = timeout_at(started + SEARCH_DEADLINE, self.search_once(&step)).await
            else {
                return Ok(page);
            };
            (listed, elapsed) = (next.found.entries.len(), step_started.elapsed());
            found.entries.extend(next.found.entries);
            found.unevaluated += next.found.unevaluated;
            (found.next, found.unreadable) =
                (next.found.next, found.unreadable.or(next.found.unreadable));
            page.is_other_version |= next.is_other_version;
        }
    }
}
