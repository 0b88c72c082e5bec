//! Fills one page of a search by *postings* (index lists), in several small backend requests.
//!
//! A search finds *entries* (stored events), which lie in compressed blocks within *records*, the
//! ledger's numbered batches. The *backend* is a node's store or, in a *gateway*, the nodes behind
//! it. Old records come from an object store bucket, through the *history reader*.
//!
//! A backend ends a page by its number of matches, so that all nodes end it alike. But each match
//! may cost the decompression of a block, and a thousand of them take seconds on a slow host. So
//! the loop requests a few matches at a time, in *steps*, and ends the page when its time is up. A
//! slow host then gives more pages instead of a timeout. The history reader limits its own time, so
//! a step in the bucket requests all the matches that the page still needs.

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

/// The number of matches that the first step requests.
const FIRST_STEP: usize = 128;
/// The fewest matches that a later step requests.
const MIN_STEP: usize = 16;
/// The time that a step should take. After 250 ms a gateway would also ask another node.
const STEP_TIME: Duration = Duration::from_millis(150);
/// About this many entries of a record share a block.
const BLOCK_ENTRIES: u32 = 256;
/// A page ends by time only once its matches lie in this many blocks. Fewer blocks are little work,
/// so a small result comes in one page however busy the host is.
const MIN_BLOCKS: usize = 64;

/// Estimates the number of blocks that hold `entries`.
fn estimate_blocks(entries: &[ListedEntry]) -> usize {
    let block = |entry: &ListedEntry| {
        let cursor = entry.cursor();
        (cursor.sequence, cursor.index / BLOCK_ENTRIES)
    };
    entries.chunk_by(|entry, next| block(entry) == block(next)).count()
}

/// Returns whether the next record of a search is before `boundary`, the first record that the
/// nodes hold, and so comes from the bucket.
pub(crate) fn is_archived(search: &Search, boundary: u64) -> bool {
    // These are the records of the range that remain after the search's cursor.
    let (first, last) = Pager::new(search).records().into_inner();
    (if search.descending { last } else { first }) < boundary
}

impl Api {
    /// Searches until a page is full, or for about a second.
    pub(crate) async fn search_in_steps(&self, search: &Search) -> Result<Matches, ApiError> {
        let mut step = search.clone();
        let started = Instant::now();
        let boundary = self.ledger.archived_before();
        // A step in the bucket keeps the whole limit. In ascending order it must therefore stop at
        // the boundary, or it would run on into the nodes' records with that limit.
        if !is_archived(search, boundary) {
            step.limit = step.limit.min(FIRST_STEP);
        } else if !search.descending {
            step.to = step.to.min(boundary - 1);
        }

        let mut page = self.search_once(&step).await?;
        // `listed` and `elapsed` describe the latest step: its number of matches, and its duration.
        let mut listed = page.found.entries.len();
        let mut elapsed = started.elapsed();
        if page.found.next.is_none() && step.to < search.to {
            // The step was cut at the boundary and has reached it, so the nodes continue from
            // there. The loop sizes each step by the previous one, whose real figures come from the
            // bucket. They are replaced with those of a full step of `FIRST_STEP` matches that took
            // exactly `STEP_TIME`, so that the loop goes on and requests `FIRST_STEP` matches.
            page.found.next = Some(step.end_of(step.to));
            step.limit = FIRST_STEP;
            listed = FIRST_STEP;
            elapsed = STEP_TIME;
        }
        step.to = search.to;

        loop {
            let found = &mut page.found;
            let bytes: usize = found.entries.iter().map(ListedEntry::data_len).sum();
            let remaining = search.limit.saturating_sub(found.entries.len());
            // A step that listed fewer matches than requested has met another limit of the backend.
            let is_full = remaining == 0 || listed < step.limit || bytes >= SEARCH_BYTES;
            let is_worth_a_page = estimate_blocks(&found.entries) >= MIN_BLOCKS;
            let is_out_of_time = is_worth_a_page && started.elapsed() >= SEARCH_TIME;
            if found.next.is_none() || is_full || is_out_of_time {
                return Ok(page);
            }

            // Scale the next step so that it takes about `STEP_TIME`.
            let factor = STEP_TIME.div_duration_f64(elapsed).min(MAX_GROWTH);
            step.limit = ((step.limit as f64 * factor) as usize).max(MIN_STEP).min(remaining);
            step.cursor = found.next;
            // A descending search has reached the bucket.
            if search.descending && is_archived(&step, boundary) {
                step.limit = remaining;
            }

            let step_started = Instant::now();
            // After an error or at `SEARCH_DEADLINE`, the matches so far are returned with their
            // cursor. If the failure persists, the first step of the client's next request reports
            // it.
            let Ok(Ok(next)) = timeout_at(started + SEARCH_DEADLINE, self.search_once(&step)).await
            else {
                return Ok(page);
            };

            listed = next.found.entries.len();
            elapsed = step_started.elapsed();
            found.entries.extend(next.found.entries);
            found.unevaluated += next.found.unevaluated;
            found.next = next.found.next;
            found.unreadable = found.unreadable.or(next.found.unreadable);
            page.is_other_version |= next.is_other_version;
        }
    }
}
