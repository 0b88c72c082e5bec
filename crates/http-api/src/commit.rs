//! Turns events into entries, and waits until they are final.
//!
//! Every payload gets a random key, so equal events are separate entries. Payloads go to the ledger
//! one window at a time, which bounds memory and keeps their order. The timeout applies to each
//! window: a timeout for the whole request would fail a large one forever, and store its first
//! events once for every retry.

use crate::{ApiBackend, ApiError, Progress, Submitted};
use axum::http::StatusCode;
use cretoai_entry::Metadata;
use cretoai_intake::Event;
use cretoai_types::{Hash, Outcome, Payload, Topic};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WINDOW_PAYLOADS: usize = 1_024;
pub(crate) const WINDOW_BYTES: usize = 2 << 20;
/// How long a window may take. OpenTelemetry exporters, the least patient shippers, wait 10 s.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Short, so that the payloads of a failed request expire instead of adding copies later.
const VALIDITY_MS: u64 = 10_000;
const BACKOFF: Duration = Duration::from_millis(50);

/// The error for entries that did not execute in time.
#[must_use]
pub fn not_final() -> ApiError {
    let detail = format!("the events did not become final within {} s", TIMEOUT.as_secs());
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_final", detail)
        .fix("send the request again after Retry-After; some events may then be stored twice")
        .retry_after_ms(1_000)
}

/// [`ApiBackend::commit`] in terms of [`ApiBackend::submit_all`].
pub(crate) async fn resubmit_until_final<B: ApiBackend + ?Sized>(
    ledger: &B,
    payloads: &[Payload],
    timeout: Duration,
) -> Result<Vec<Hash>, ApiError> {
    let deadline = Instant::now() + timeout;
    let mut ids: Vec<Option<Hash>> = vec![None; payloads.len()];
    loop {
        let pending = payloads.iter().zip(&ids).filter(|(_, id)| id.is_none());
        let pending: Vec<Payload> = pending.map(|(payload, _)| payload.clone()).collect();
        let wait = deadline.saturating_duration_since(Instant::now());
        let results = ledger.submit_all(pending, wait).await;
        for (slot, result) in ids.iter_mut().filter(|id| id.is_none()).zip(results) {
            match result {
                Ok(Submitted { id, progress: Progress::Ordered(place) })
                    if matches!(place.outcome, Outcome::Executed | Outcome::Duplicate { .. }) =>
                {
                    *slot = Some(id);
                }
                Err(error) if error.status() != StatusCode::TOO_MANY_REQUESTS => return Err(error),
                _ => {}
            }
        }
        if let Some(all) = ids.iter().copied().collect() {
            return Ok(all);
        }
        if Instant::now() + BACKOFF >= deadline {
            return Err(not_final());
        }
        sleep(BACKOFF).await;
    }
}

/// Payloads that wait to be submitted together.
struct Window<'a> {
    ledger: &'a dyn ApiBackend,
    topic: &'a Topic,
    data: Vec<Vec<u8>>,
    bytes: usize,
}

impl Window<'_> {
    /// Adds a payload. Returns the ids of the window if that filled it.
    async fn push(&mut self, data: Vec<u8>) -> Result<Vec<Hash>, ApiError> {
        self.bytes += data.len();
        self.data.push(data);
        if self.data.len() < WINDOW_PAYLOADS && self.bytes < WINDOW_BYTES {
            return Ok(Vec::new());
        }
        self.flush().await
    }

    async fn flush(&mut self) -> Result<Vec<Hash>, ApiError> {
        if self.data.is_empty() {
            return Ok(Vec::new());
        }
        let valid_until_ms = self.ledger.time_ms()? + VALIDITY_MS;
        let topic = Some(self.topic.clone());
        let payload =
            |data| Payload { key: rand::random(), valid_until_ms, topic: topic.clone(), data };
        let payloads: Vec<Payload> = self.data.drain(..).map(payload).collect();
        self.bytes = 0;
        self.ledger.commit(&payloads, TIMEOUT).await
    }
}

/// Stores each event as an entry. `shared` has what they have in common, and the default subject.
pub(crate) async fn store(
    ledger: &dyn ApiBackend,
    topic: &Topic,
    shared: Metadata,
    salt: Option<&[u8]>,
    events: Vec<Event>,
) -> Result<(), ApiError> {
    let request = hex::encode(rand::random::<[u8; 12]>());
    let mut window = Window { ledger, topic, data: Vec::new(), bytes: 0 };
    let mut metadata = shared.clone();
    for (position, Event { data, subject }) in events.into_iter().enumerate() {
        metadata.id = format!("{request}-{position}");
        metadata.subject = subject.map(String::from).or_else(|| shared.subject.clone());
        let entry = match salt {
            Some(salt) => Some(metadata.withheld(&data, salt)),
            None => metadata.inline(&data),
        };
        let entry = match entry {
            Some(entry) => entry,
            None => {
                window.flush().await?;
                let (mut ids, parts) = (Vec::new(), metadata.parts(&data));
                for part in parts {
                    ids.extend(window.push(part).await?);
                }
                ids.extend(window.flush().await?);
                metadata.in_parts(&data, &ids)
            }
        };
        window.push(entry).await?;
    }
    window.flush().await.map(drop)
}
