//! Lookups by id: at the nodes first, and in the archive only if it may have the payload.

use super::{TieredBackend, backend::has_code, client::unavailable};
use cretoai_client::{Answer, api::PayloadStatus};
use cretoai_http_api::{ApiError, Lookup, ReadBackend};
use cretoai_types::{Hash, Sequence, VALIDITY_WINDOW_MS};

impl TieredBackend {
    pub(super) async fn find_payload(
        &self,
        id: Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Lookup>, ApiError> {
        let searched = self.live.find_payload(id).await?;
        if searched.found.is_some() {
            return Ok(searched.found);
        }
        let path = format!("/v1/payloads/{id}");
        let Some(response) = self.archived_payload(&path, searched.since, valid_until_ms).await?
        else {
            return Ok(None);
        };
        if let Some(place) = response.place().filter(|_| !response.status.is_success()) {
            return Ok(Some(Lookup::Void(place)));
        }
        let status: PayloadStatus = response.json().map_err(unavailable)?;
        let place = status.place().ok_or_else(|| unavailable("it named no position"))?;
        Ok(Some(
            status
                .payload()
                .map_or(Lookup::Void(place), |payload| Lookup::Final { place, payload }),
        ))
    }

    /// Asks the reader for a payload that the nodes do not know, unless they have all records in
    /// which it can have executed. Their lookup covered the records from `searched` on.
    pub(super) async fn archived_payload(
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
