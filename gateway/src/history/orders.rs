//! Holds the history reader to the erasure orders that the gateway knows.
//!
//! The reader learns of an order from the bucket, so it is late for as long as the archiver is. Its
//! response therefore counts only if it has applied each recent order that concerns the request.
//! A lookup is masked here instead. A search or count cannot be, because hidden entries would still
//! show in its totals and page boundaries, so it fails until the reader has the order.

use super::{TieredBackend, client::unavailable};
use cretoai_client::Answer;
use cretoai_erasure::Masks;
use cretoai_http_api::{ApiError, Lookup, ReadBackend};
use cretoai_types::Sequence;
use std::{ops::RangeInclusive, sync::Arc};

impl TieredBackend {
    /// Returns masks with all orders after the archive's last record.
    async fn recent_orders(&self) -> Result<Arc<Masks>, ApiError> {
        let range = self.history.range().ok_or_else(|| unavailable("it named no range"))?;
        self.live.masks(Sequence(range.last + 1)).await
    }

    /// Gets a response from the reader that has content of some records and topics.
    pub(super) async fn archived_content(
        &self,
        path: &str,
        records: RangeInclusive<u64>,
        includes_topic: impl Fn(&str) -> bool,
    ) -> Result<Answer, ApiError> {
        let response = self.history.get(path).await?;
        let hides_any = |masks: &Masks| masks.topics(records.clone()).any(&includes_topic);
        let recent = self.recent_orders().await?;
        if !hides_any(&recent) {
            return Ok(response);
        }

        let applied = self.history.masks_of(&response).await?;
        let missing = recent
            .orders()
            .iter()
            .filter(|recorded| applied.orders().iter().all(|known| known.order != recorded.order));
        if hides_any(&missing.cloned().collect()) {
            return Err(unavailable("it lacks an erasure order that hides some of these records")
                .fix(
                    "retry once the order is in the bucket; if that takes long, check the archiver",
                )
                .retry_after_ms(1_000));
        }
        Ok(response)
    }

    /// Removes the content from the reader's response to a lookup, if a recent order hides it.
    pub(super) async fn mask(&self, found: Lookup) -> Result<Lookup, ApiError> {
        let Lookup::Final { place, payload } = &found else { return Ok(found) };
        let Some(topic) = &payload.topic else { return Ok(found) };

        let mask = self.recent_orders().await?.get(topic.as_str(), (place.sequence.0, place.index));
        Ok(if mask.is_some() { Lookup::Void(*place) } else { found })
    }
}
