//! Tells a sender which events of an expired request were not stored, so that it can send exactly
//! those again.
//!
//! Each event becomes an *entry*, a *payload* (the ledger's unit of storage) with a fixed ID and a
//! validity that ends at `Valid-Until`. It is stored if it has *executed* in one of the ledger's
//! *records*, the blocks that are numbered by *sequence*. An entry counts as *absent* only if it
//! has not executed and never can. While that is open, the request gets a 503.
//!
//! A request is *expired* once that time has passed. It is then the retry of an attempt whose
//! response was lost, and its entries were rebuilt with the same IDs. `check_expired` tries two
//! methods:
//!
//! 1. `scan` reads the topic's records from the 60 s in which the entries were valid.
//! 2. If that is impossible, `is_absent` looks up each entry by itself.

use crate::{
    backend::submission::not_final,
    http::error::ApiError,
    write::{commit::chain_id, context::WriteApi},
};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use cretoai_client::{Naming, api::OutcomeWord};
use cretoai_types::{Payload, Sequence, VALIDITY_WINDOW_MS};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;

/// The header of a 410 that lists the positions of the absent events.
const ABSENT: HeaderName = HeaderName::from_static("x-creto-absent");
const CONCURRENT_CHECKS: usize = 16;
/// Beyond this many pages of records, a lookup of each entry is cheaper.
const MAX_PAGES: usize = 64;
const PAGE_RECORDS: usize = 256;

/// Formats sorted positions as ranges, such as `0-17,40`.
fn ranges(positions: &[usize]) -> String {
    let runs = positions.chunk_by(|previous, next| previous + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

impl WriteApi {
    /// Returns true if an expired payload did not execute and never will.
    async fn is_absent(&self, payload: Payload, now_ms: u64) -> Result<bool, ApiError> {
        let idempotency = Naming::of(&payload);
        // `resolve_expired` returns what `POST /v1/payloads` would: 200 if the payload has
        // executed, and 202 if it still may. The code `expired` means that it was ordered, but too
        // late.
        match self.resolve_expired(payload, idempotency, now_ms).await {
            Ok((StatusCode::OK, _)) => Ok(false),
            Ok(_) => Err(not_final()),

            // `bad_header` is the code for a payload that was never ordered before its time passed.
            Err(error) if matches!(error.code(), "bad_header" | "expired") => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Returns the sequence after the last record in which a payload of this validity can have
    /// executed, or `None` if such a record may still be decided.
    async fn end_of_validity(&self, valid_until_ms: u64) -> Result<Option<Sequence>, ApiError> {
        let newest = *self.ledger.newest()?.borrow();
        let end = self.ledger.first_since(self.ledger.first()?, valid_until_ms + 1).await?;

        // Only an existing record that is later than the validity proves that no more can come.
        let is_decided = newest.is_some_and(|newest| end <= newest);
        Ok(if is_decided { Some(end) } else { None })
    }

    /// Reads the records of the entries' common validity, and returns for each entry whether it is
    /// absent. `None` means that those records are deleted, from before a restore from a backup, or
    /// too many.
    async fn scan(&self, entries: &[Payload], now_ms: u64) -> Result<Option<Vec<bool>>, ApiError> {
        // All entries have the same topic and validity, so the last one stands for all.
        let Some(last) = entries.last() else { return Ok(None) };
        let first = self.ledger.first()?;
        let valid_until_ms = last.valid_until_ms;
        let earliest_ms = valid_until_ms.saturating_sub(VALIDITY_WINDOW_MS);
        let mut from = self.ledger.first_since(first, earliest_ms).await?;

        // If the validity reaches back to the oldest record here, and older ones existed, an entry
        // may be in one of those. An `older_id` means that it was valid only before a restore.
        let may_be_deleted = from <= first && first > Sequence(1);
        if may_be_deleted || self.live.older_id(last).await?.is_some() {
            return Ok(None);
        }

        let end = self.end_of_validity(valid_until_ms).await?;
        let ids = Payload::ids(entries, chain_id(&*self.ledger)?);
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        // Every entry starts as absent, and is removed when a record shows that it executed.
        let mut absent: HashSet<&str> = ids.iter().map(String::as_str).collect();
        for _ in 0..MAX_PAGES {
            let has_read_whole_validity = end.is_some_and(|end| end <= from);
            if absent.is_empty() || has_read_whole_validity {
                return Ok(Some(ids.iter().map(|id| absent.contains(id.as_str())).collect()));
            }

            let page = self.ledger.records(from, PAGE_RECORDS, last.topic.clone()).await?;
            let payloads = page.records.iter().flat_map(|record| &record.payloads);
            for executed in payloads.filter(|payload| payload.outcome == OutcomeWord::Executed) {
                absent.remove(executed.id.as_str());
            }

            let is_past_newest_record = page.next <= from.0;
            if is_past_newest_record && !absent.is_empty() {
                // No record is later than the validity yet, so the missing entries may still
                // execute. The ledger's time stands still while it is idle. `is_absent` is called
                // because it advances that time, so that the sender's retry can succeed.
                let missing = entries.iter().zip(&ids).find(|(_, id)| absent.contains(id.as_str()));
                if let Some((entry, _)) = missing {
                    self.is_absent(entry.clone(), now_ms).await?;
                }
                return Err(not_final());
            }
            from = Sequence(page.next);
        }
        Ok(None)
    }

    /// Succeeds if all of a request's expired entries executed. Otherwise its 410 lists the others.
    pub(crate) async fn check_expired(&self, entries: Vec<Payload>) -> Result<(), ApiError> {
        let now_ms = self.live.time_ms()?;
        let is_absent: Vec<bool> = match self.scan(&entries, now_ms).await {
            Ok(Some(is_absent)) => is_absent,
            // Any error fails the request, except the one for records that are deleted.
            Err(error) if !error.is_before_first() => return Err(error),

            // The records cannot be scanned, so each entry is looked up.
            _ => {
                let checks = stream::iter(entries).map(|entry| self.is_absent(entry, now_ms));
                checks.buffered(CONCURRENT_CHECKS).boxed().try_collect().await?
            }
        };

        let absent: Vec<usize> =
            (0..is_absent.len()).filter(|position| is_absent[*position]).collect();
        if absent.is_empty() {
            return Ok(());
        }

        let detail = format!(
            "Valid-Until has passed, and {} of {} events were not stored; by the validators' \
             clocks it is {}",
            absent.len(),
            is_absent.len(),
            self.live.time_ms()?
        );
        let list = HeaderValue::try_from(ranges(&absent));
        Err(ApiError::new(StatusCode::GONE, "expired", detail)
            .field("Valid-Until")
            .fix("send the events in X-Creto-Absent again, with a new key and a later Valid-Until")
            .header(ABSENT, list.map_err(|error| ApiError::internal(error.to_string()))?))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn consecutive_positions_form_a_range() {
        assert_eq!(super::ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
    }
}
