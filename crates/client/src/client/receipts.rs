//! Reads payloads and receipts, and waits for a server that does not have them yet.

use super::Client;
use crate::{
    server::{Answer, Error},
    submission::encoded,
};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a server may lag behind the one that executed a payload.
const LAG: Duration = Duration::from_secs(2);
/// How long a receipt may take to exist.
const RECEIPT_WAIT: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

impl Client {
    /// The receipt of a payload, unverified. It verifies against the genesis alone.
    ///
    /// # Errors
    /// [`Error::Refused`] if there is none, or as [`Self::get`].
    pub async fn receipt(&self, id: &str) -> Result<Bytes, Error> {
        self.get_when_known(&format!("/v1/receipts/{}", encoded(id)), false).await?.octets()
    }

    /// The receipt without its epochs, unverified. It verifies against a trust file.
    ///
    /// # Errors
    /// As [`Self::receipt`].
    pub async fn short_receipt(&self, id: &str) -> Result<Bytes, Error> {
        let path = format!("/v1/receipts/{}?form=short", encoded(id));
        self.get_when_known(&path, false).await?.octets()
    }

    /// As [`Self::get`], or [`Self::get_json`] with `json`, but retries for some seconds while the
    /// server lacks the payload, record or receipt that the path is about.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn get_when_known(&self, path: &str, json: bool) -> Result<Answer, Error> {
        let start = Instant::now();
        loop {
            let response = if json { self.get_json(path).await? } else { self.get(path).await? };
            let limit = match response.problem().map(|problem| problem.code).as_deref() {
                Some("unknown_payload") => LAG,
                Some("receipt_not_ready" | "unknown_record") => RECEIPT_WAIT,
                _ => Duration::ZERO,
            };
            if start.elapsed() >= limit {
                return Ok(response);
            }
            self.prefer_next_server();
            sleep((start.elapsed() / 2).min(MAX_BACKOFF)).await;
        }
    }
}
