//! Turns events into entries, and waits until they are final.
//!
//! An envelope names its request and its position, so equal events are separate entries. The id of
//! a request is random, unless its caller names it to make retries idempotent. Each payload of an
//! unnamed request has its own random key, so that one payload does not help to confirm a guess of
//! another from its id. A named request gets the same from [`Keys::Derived`].
//!
//! Payloads go to the ledger one window at a time, which bounds memory and keeps their order. The
//! timeout applies to each window: a timeout for the whole request would fail a large one forever,
//! and store its first events once for every retry.

use crate::{ApiError, Lookup, Progress, ReadBackend, Submitted, WriteBackend};
use axum::http::StatusCode;
use cretoai_client::Naming;
use cretoai_entry::Metadata;
use cretoai_intake::Event;
use cretoai_search::{Fields, Mapping};
use cretoai_types::{Hash, Outcome, Payload, TaggedHasher, Topic, encode};
use futures::future::try_join_all;
use std::{fmt::Write, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

pub(crate) const WINDOW_PAYLOADS: usize = 1_024;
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

/// [`WriteBackend::commit`] in terms of [`WriteBackend::submit_all`].
pub(crate) async fn resubmit_until_final<B: WriteBackend + ?Sized>(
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

pub(crate) fn chain_id(ledger: &dyn ReadBackend) -> Result<Hash, ApiError> {
    let chain_id: Option<Hash> = ledger.status().chain_id.and_then(|id| id.parse().ok());
    chain_id.ok_or_else(|| ApiError::internal("the chain id is missing"))
}

/// The ids of payloads whose validity is over, if an earlier attempt stored all of them.
async fn executed_earlier(
    ledger: &dyn ReadBackend,
    payloads: &[Payload],
    valid_until_ms: u64,
) -> Result<Vec<Hash>, ApiError> {
    let ids = Payload::ids(payloads, chain_id(ledger)?);
    for group in ids.chunks(4) {
        let lookups = group.iter().map(|id| ledger.lookup(*id, Some(valid_until_ms)));
        for found in try_join_all(lookups).await? {
            match found.found() {
                Some(found) if found.execution().is_some() => {}
                Some(Lookup::Pending) => return Err(not_final()),
                _ => {
                    let detail = "Valid-Until has passed, and not all events are known to be final";
                    return Err(ApiError::new(StatusCode::GONE, "expired", detail)
                        .field("Valid-Until")
                        .fix("send a later Valid-Until; some events may then be stored twice"));
                }
            }
        }
    }
    Ok(ids)
}

/// The keys of a request's payloads.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    Random,
    /// The caller's key, which each payload then reveals.
    Shared([u8; 16]),
    /// Hashes of the caller's key, which is not stored.
    Derived([u8; 16]),
}

impl Keys {
    /// An envelope names its position, so no two are equal. Retries depend on this derivation.
    fn of(self, envelope: &[u8]) -> [u8; 16] {
        match self {
            Self::Random => rand::random(),
            Self::Shared(key) => key,
            Self::Derived(secret) => {
                let hash =
                    TaggedHasher::new("creto event key v1").with(&(secret, envelope)).finish();
                std::array::from_fn(|index| hash.0[index])
            }
        }
    }
}

/// Payloads that wait to be submitted together.
struct Window<'a> {
    ledger: &'a dyn ReadBackend,
    live: &'a dyn WriteBackend,
    topic: &'a Topic,
    keys: Keys,
    /// The end of the validity, if the caller chose it.
    valid_until_ms: Option<u64>,
    /// If present, it collects the payloads of an expired request, and none is submitted.
    expired: Option<Vec<Payload>>,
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
        let now_ms = self.live.time_ms()?;
        let valid_until_ms = self.valid_until_ms.unwrap_or(now_ms + VALIDITY_MS);
        let topic = Some(self.topic.clone());
        let payload = |data: Vec<u8>| Payload {
            key: self.keys.of(&data),
            valid_until_ms,
            topic: topic.clone(),
            data,
        };
        let payloads: Vec<Payload> = self.data.drain(..).map(payload).collect();
        self.bytes = 0;
        if let Some(expired) = &mut self.expired {
            let ids = Payload::ids(&payloads, chain_id(self.ledger)?);
            expired.extend(payloads);
            return Ok(ids);
        }
        if valid_until_ms <= now_ms {
            return executed_earlier(self.ledger, &payloads, valid_until_ms).await;
        }
        self.live.commit(&payloads, TIMEOUT).await
    }
}

/// Stores each event as an entry. `shared` has what they have in common, and the default subject.
///
/// Returns the ids of the entries. With `lists_absent`, the entries of an expired request are not
/// submitted but returned too, and the caller must check that they executed.
pub(crate) async fn store(
    (ledger, live): (&dyn ReadBackend, &dyn WriteBackend),
    topic: &Topic,
    shared: Metadata,
    salt: Option<&[u8]>,
    events: Vec<Event>,
    (naming, keys): (Option<Naming>, Keys),
    lists_absent: bool,
) -> Result<(Vec<Hash>, Vec<Payload>), ApiError> {
    let key = naming.map_or_else(rand::random, |naming| naming.key);
    let valid_until_ms = naming.map(|naming| naming.valid_until_ms);
    // Retries depend on this derivation, also across an upgrade.
    let request = Hash::of_bytes(&encode(&(&shared.sender, topic.as_str(), key, valid_until_ms)));
    let request = hex::encode(&request.0[..12]);
    let now_ms = live.time_ms()?;
    let expired = valid_until_ms.filter(|end| lists_absent && *end <= now_ms).map(|_| Vec::new());
    let mut window =
        Window { ledger, live, topic, keys, valid_until_ms, expired, data: Vec::new(), bytes: 0 };
    let (mut metadata, mut entries) = (shared.clone(), Vec::with_capacity(events.len()));
    for (position, event) in events.into_iter().enumerate() {
        let data = event.data();
        metadata.id.clear();
        // Writing to memory cannot fail.
        write!(metadata.id, "{request}-{position}").unwrap_or_default();
        metadata.subject = event.subject.map(String::from).or_else(|| shared.subject.clone());
        let entry = match salt {
            Some(salt) => Some(metadata.withheld(&data, salt)),
            None => metadata.inline(&data),
        };
        let entry = match entry {
            Some(entry) => entry,
            None => {
                entries.extend(window.flush().await?);
                let (mut ids, parts) = (Vec::new(), metadata.parts(&data));
                for part in parts {
                    ids.extend(window.push(part).await?);
                }
                ids.extend(window.flush().await?);
                // An entry is stored only after its parts, so it alone is checked.
                window.expired.iter_mut().for_each(|all| all.truncate(position));
                let rules = live.intake_rules().unwrap_or_default();
                // A retry must derive the same year.
                let recorded_ms = valid_until_ms.unwrap_or(now_ms);
                let (topic, mut metadata) = (topic.clone(), metadata.clone());
                let entry = spawn_blocking(move || {
                    let mapping = Mapping { rules: &rules.fields, profiles: &rules.profiles };
                    let (topic, content_type) = (topic.as_str(), &metadata.content_type);
                    let of = |mapping| {
                        Fields::of_event(topic, content_type, &data, recorded_ms, mapping)
                    };
                    let mut fields = of(mapping);
                    if fields.is_unevaluated {
                        fields = of(Mapping { profiles: &[], ..mapping });
                    }
                    metadata.attributes.extend(fields.into_attributes());
                    metadata.in_parts(&data, &ids)
                });
                entry.await.map_err(|error| ApiError::internal(error.to_string()))?
            }
        };
        entries.extend(window.push(entry).await?);
    }
    entries.extend(window.flush().await?);
    Ok((entries, window.expired.unwrap_or_default()))
}
