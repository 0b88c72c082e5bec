//! Lookups by id: at the nodes first, and in the archive only if it may have the payload.

use super::{TieredBackend, backend::has_code, client::unavailable};
use crate::quorum::backend::{NEXT, Proved};
use cretoai_client::{Answer, api::PayloadStatus};
use cretoai_http_api::{ApiError, Lookup, ReadBackend};
use cretoai_types::{Hash, Outcome, Receipt, Sequence, VALIDITY_WINDOW_MS};
use futures::future::{Either, TryFutureExt, select};
use std::time::Duration;
use tokio::time::timeout;

/// Returns the result of `live`, or that of `archived` if the nodes take longer than `delay` or fail
/// to agree. Both happen if one node holds an old record, one is down, and the rest have pruned it.
///
/// `archived` must return only an execution. Nothing else is final, because the payload may have
/// executed after the archive's end.
async fn hedged<T>(
    live: impl Future<Output = Result<T, ApiError>>,
    delay: Duration,
    archived: impl Future<Output = Option<T>>,
) -> Result<T, ApiError> {
    let (mut live, mut archived) = (Box::pin(live), Box::pin(archived));
    let result = match timeout(delay, &mut live).await {
        Ok(result) => result,
        Err(_) => match select(live, &mut archived).await {
            Either::Left((result, _)) => result,
            Either::Right((Some(found), _)) => return Ok(found),
            Either::Right((None, live)) => return live.await,
        },
    };
    match result {
        Err(failure) if failure.code() == "no_agreement" => archived.await.ok_or(failure),
        result => result,
    }
}

impl TieredBackend {
    pub(super) async fn find_payload(
        &self,
        id: Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Lookup>, ApiError> {
        let (path, chain) = (format!("/v1/payloads/{id}"), &self.live.chain);
        // A retry needs only the position.
        let masked =
            async |found| if valid_until_ms.is_some() { Ok(found) } else { self.mask(found).await };
        let archived = async {
            let found = parse_lookup(self.history.get_within(&path, valid_until_ms).await.ok()?);
            let found = found.ok()?;
            let place = found.execution()?;
            if let Lookup::Final { payload, .. } = &found {
                chain.check_id(payload, id, place.sequence)?;
            }
            masked(found).await.ok().map(Ok)
        };
        let live = self.live.find_payload(id, valid_until_ms).map_ok(|it| it.found.ok_or(it.since));
        // Writers look their retries up by the thousand, just when the nodes are slow.
        let delay = if valid_until_ms.is_some() { Duration::MAX } else { NEXT };
        let searched = match hedged(live, delay, archived).await? {
            Ok(found) => return Ok(Some(found)),
            Err(since) => since,
        };
        match self.archived_payload(&path, searched, valid_until_ms).await? {
            Some(response) => masked(parse_lookup(response)?).await.map(Some),
            None => Ok(None),
        }
    }

    pub(super) async fn find_receipt(&self, id: Hash) -> Result<Box<Receipt>, ApiError> {
        let path = format!("/v1/receipts/{id}?form=short");
        let archived = async {
            let receipt = parse_receipt(self.history.get(&path).await.ok()?).ok()?;
            let is_own = (receipt.leaf.payload, receipt.leaf.outcome) == (id, Outcome::Executed);
            is_own.then_some(Proved::Receipt(receipt))
        };
        let searched = match hedged(self.live.proof(id), NEXT, archived).await? {
            Proved::Receipt(receipt) => return Ok(receipt),
            Proved::Absent { since } => since,
        };
        let response = self.archived_payload(&path, searched, None).await?;
        parse_receipt(response.ok_or_else(|| self.absent(&id))?)
    }

    /// Asks the reader for a payload that the nodes do not know, unless they have all records in
    /// which it can have executed. Their lookup covered the records from `searched` on.
    async fn archived_payload(
        &self,
        path: &str,
        searched: Sequence,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Answer>, ApiError> {
        if searched > self.live.first()? {
            self.live.chain.learn_first().await;
        }
        let first = searched.max(self.live.first()?);
        if first <= Sequence(1) {
            return Ok(None);
        }
        if let Some(end) = valid_until_ms
            && let Ok(start) =
                self.live.first_since(first, end.saturating_sub(VALIDITY_WINDOW_MS)).await
            && start > first.max(self.live.first()?)
        {
            return Ok(None);
        }
        let response = self.history.get_within(path, valid_until_ms).await?;
        Ok(Some(response).filter(|it| !has_code(it, "unknown_payload")))
    }
}

fn parse_lookup(response: Answer) -> Result<Lookup, ApiError> {
    if let Some(place) = response.place().filter(|_| !response.status.is_success()) {
        return Ok(Lookup::Void(place));
    }
    let status: PayloadStatus = response.json().map_err(unavailable)?;
    let place = status.place().ok_or_else(|| unavailable("it named no position"))?;
    Ok(status.payload().map_or(Lookup::Void(place), |payload| Lookup::Final { place, payload }))
}

fn parse_receipt(response: Answer) -> Result<Box<Receipt>, ApiError> {
    Receipt::decode(&response.octets().map_err(unavailable)?).map(Box::new).map_err(unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::StatusCode;
    use tokio::time::{Instant, sleep};

    /// Returns the result or the error's code, and the seconds that it took.
    async fn race(
        live: (u64, Result<&'static str, &'static str>),
        archived: (u64, Option<&'static str>),
    ) -> (String, u64) {
        let started = Instant::now();
        let live = async {
            sleep(Duration::from_secs(live.0)).await;
            live.1.map_err(|code| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, ""))
        };
        let archived = async {
            sleep(Duration::from_secs(archived.0)).await;
            archived.1
        };
        let result = hedged(live, Duration::from_secs(2), archived).await;
        (result.map_or_else(|error| error.code().into(), String::from), started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn reader_stands_in_only_for_nodes_that_are_slow_or_disagree() {
        for (live, archived, result, seconds) in [
            ((1, Ok("nodes")), (0, Some("reader")), "nodes", 1),
            ((9, Ok("nodes")), (1, Some("reader")), "reader", 3),
            ((9, Ok("nodes")), (1, None), "nodes", 9),
            ((3, Ok("nodes")), (9, Some("reader")), "nodes", 3),
            ((1, Err("no_agreement")), (1, Some("reader")), "reader", 2),
            ((3, Err("no_agreement")), (5, Some("reader")), "reader", 7),
            ((9, Err("no_agreement")), (1, None), "no_agreement", 9),
            ((1, Err("not_ready")), (0, Some("reader")), "not_ready", 1),
        ] {
            assert_eq!(race(live, archived).await, (result.into(), seconds), "{live:?}");
        }
    }
}
