//! Parses and validates `Idempotency-Key` and `Valid-Until`, for one payload and for a batch.
//!
//! A *payload* is the bytes that a client submits. The ledger *executes* (stores) each payload id
//! at most once, and only until its `Valid-Until`. A [`Naming`] is the pair of key and time.
//!
//! Both are part of a payload's id, so a key needs its time: a time chosen by the server would give
//! each retry another id. A client that sends neither is given both. A payload with a key may be a
//! retry, so it passes even if its time is over: the ledger knows whether an earlier submission was
//! in time.

use crate::{
    backend::{
        parameters::timestamp,
        validity::{MAX_AHEAD_MS, MIN_AHEAD_MS},
    },
    http::error::ApiError,
};
use axum::http::{HeaderMap, StatusCode};
use cretoai_client::{Naming, api::BatchedPayload, idempotency_key};
use cretoai_entry::Delivery;
use cretoai_types::Hash;
use std::{borrow::Cow, collections::HashMap};

/// The validity that the API gives to a payload without `Valid-Until`.
const DEFAULT_AHEAD_MS: u64 = 30_000;

const KEY: &str = "Idempotency-Key";
const VALID_UNTIL: &str = "Valid-Until";

/// Returns the 400 for a header with an invalid value.
fn bad_header(field: &'static str, text: &str, reason: &str) -> ApiError {
    let detail = format!("{field}: {text:.80} {reason}");
    ApiError::new(StatusCode::BAD_REQUEST, "bad_header", detail).field(field)
}

/// Returns the value of a header, and fails if it is repeated.
fn header<'a>(
    headers: &'a HeaderMap,
    field: &'static str,
) -> Result<Option<Cow<'a, str>>, ApiError> {
    let values = headers.get_all(field).iter();
    let mut values = values.map(|value| String::from_utf8_lossy(value.as_bytes()));
    match (values.next(), values.next()) {
        (Some(one), Some(other)) => {
            Err(bad_header(field, &format!("{one}, {other}"), "is not one value")
                .fix("send it once"))
        }
        (value, _) => Ok(value),
    }
}

/// Parses the two headers. `now_ms` is the time against which the validity is checked.
pub(crate) fn parse_idempotency(headers: &HeaderMap, now_ms: u64) -> Result<Naming, ApiError> {
    validate_idempotency(
        header(headers, KEY)?.as_deref(),
        header(headers, VALID_UNTIL)?.as_deref(),
        now_ms,
    )
}

/// Parses the two headers of a log shipper's request. Returns the pair of key and time if the
/// request has a time, and the delivery guarantee if it has a key:
///
/// - A key with a time gives exactly-once delivery.
/// - A key without a time is accepted as at-least-once: webhooks send that, and would drop their
///   events if it were rejected.
/// - A time without a key only limits the validity. The key of the pair is then random.
pub(crate) fn intake_idempotency(
    headers: &HeaderMap,
    now_ms: u64,
) -> Result<(Option<Naming>, Option<Delivery>), ApiError> {
    let idempotency = if headers.contains_key(VALID_UNTIL) {
        Some(parse_idempotency(headers, now_ms)?)
    } else {
        None
    };
    if !headers.contains_key(KEY) {
        return Ok((idempotency, None));
    }

    let delivery =
        if idempotency.is_some() { Delivery::ExactlyOnce } else { Delivery::AtLeastOnce };
    Ok((idempotency, Some(delivery)))
}

/// Returns the values of `Idempotency-Key` as they were sent, for the hash by which the server
/// recognizes a retry. Two deliveries of a webhook may differ in nothing else.
pub(crate) fn idempotency_keys(headers: &HeaderMap) -> Vec<&[u8]> {
    headers.get_all(KEY).iter().map(|value| value.as_bytes()).collect()
}

/// Returns true if a request has the header `Idempotency-Key`.
pub(crate) fn has_key(headers: &HeaderMap) -> bool {
    headers.contains_key(KEY)
}

/// Returns the name of one of the two headers, if the request has either.
pub(crate) fn idempotency_header(headers: &HeaderMap) -> Option<&'static str> {
    [KEY, VALID_UNTIL].into_iter().find(|field| headers.contains_key(*field))
}

/// Converts the text of a key into the 16 bytes that a payload holds.
fn parse_key(text: &str) -> Result<[u8; 16], ApiError> {
    idempotency_key(text).ok_or_else(|| {
        bad_header(KEY, text, "is not 1 to 255 bytes of UTF-8 without control characters")
            .fix("send a UUID, or another short string that identifies this submission")
    })
}

/// Parses `Valid-Until`, and checks that it is 1 to 45 s ahead. A possible retry may be earlier.
fn valid_until(text: &str, may_be_a_retry: bool, now_ms: u64) -> Result<u64, ApiError> {
    let invalid = |reason: &str| {
        let example = now_ms + DEFAULT_AHEAD_MS;
        bad_header(VALID_UNTIL, text, reason).fix(format!(
            "send Unix milliseconds, 1 to 45 s ahead, such as {example}; by the validators' \
             clocks it is {now_ms}, so correct your clock if it shows another time"
        ))
    };

    let ms = timestamp(text).map_err(invalid)?;
    if ms <= now_ms && !may_be_a_retry {
        return Err(invalid("has passed, so the payload could never execute"));
    }
    if ms < now_ms + MIN_AHEAD_MS && !may_be_a_retry {
        return Err(invalid("is less than 1 s ahead, too soon to be ordered in time"));
    }
    if ms > now_ms + MAX_AHEAD_MS {
        return Err(invalid("is more than 45 s ahead"));
    }
    Ok(ms)
}

/// Returns the 400 for a key that comes without `Valid-Until`.
fn key_without_time(now_ms: u64) -> ApiError {
    let detail = "Idempotency-Key needs Valid-Until: both are part of the payload's id, so a retry \
                  without the same Valid-Until would execute again";
    ApiError::new(StatusCode::BAD_REQUEST, "bad_header", detail).field(VALID_UNTIL).fix(format!(
        "send Valid-Until: {}, and the same value with every retry",
        now_ms + DEFAULT_AHEAD_MS
    ))
}

/// Checks the key and the time that a client gave, and supplies those that it may leave out.
pub(crate) fn validate_idempotency(
    key: Option<&str>,
    until: Option<&str>,
    now_ms: u64,
) -> Result<Naming, ApiError> {
    let key = key.map(parse_key).transpose()?;
    let valid_until_ms = match until {
        Some(text) => valid_until(text, key.is_some(), now_ms)?,
        None if key.is_some() => return Err(key_without_time(now_ms)),
        None => now_ms + DEFAULT_AHEAD_MS,
    };
    Ok(Naming { key: key.unwrap_or_else(rand::random), valid_until_ms })
}

/// What a batch's query and headers set for the payloads that lack their own values.
pub(crate) struct BatchDefaults {
    topic: Option<String>,
    key: Option<[u8; 16]>,
    valid_until_ms: Option<u64>,
}

impl BatchDefaults {
    /// Validates the topic (the payloads' label) of the query, and parses the two headers.
    pub(crate) fn read(
        topic: Option<String>,
        headers: &HeaderMap,
        now_ms: u64,
    ) -> Result<Self, ApiError> {
        crate::backend::parameters::topic(topic.as_deref())?;
        let key = header(headers, KEY)?.as_deref().map(parse_key).transpose()?;
        // Any payload may have a key of its own, and so be a retry.
        let may_be_a_retry = true;
        let until =
            header(headers, VALID_UNTIL)?.map(|text| valid_until(&text, may_be_a_retry, now_ms));
        Ok(Self { topic, key, valid_until_ms: until.transpose()? })
    }

    /// Chooses a key and a validity for a batch that names no key, and returns them. If the client
    /// sends them as the headers of a retry, its payloads get the same ids again.
    pub(crate) fn generate_key(
        &mut self,
        payloads: &[BatchedPayload],
        now_ms: u64,
    ) -> Option<Naming> {
        if self.key.is_some() || payloads.iter().any(|payload| payload.idempotency_key.is_some()) {
            return None;
        }
        let key = *self.key.insert(rand::random());
        let valid_until_ms = *self.valid_until_ms.get_or_insert(now_ms + DEFAULT_AHEAD_MS);
        Some(Naming { key, valid_until_ms })
    }

    /// Fills in the missing values.
    ///
    /// Equal payloads under the batch's key would have one id, and only one of them would execute.
    /// So each further one gets a key that is derived from the batch's. That key depends on how
    /// many equal payloads precede it and not on its position, so a retry in another order has the
    /// same ids.
    pub(crate) fn apply(
        self,
        payloads: &mut [BatchedPayload],
        now_ms: u64,
    ) -> Result<(), ApiError> {
        // Counts the payloads so far by their data, their topic and their `Valid-Until`.
        let mut seen: HashMap<(&str, Option<&str>, u64), u32> = HashMap::new();
        for BatchedPayload { data, topic, idempotency_key, valid_until } in payloads {
            if topic.is_none() {
                topic.clone_from(&self.topic);
            }
            *valid_until = valid_until.or(self.valid_until_ms);

            if let (None, Some(key)) = (&idempotency_key, self.key) {
                let until = valid_until.ok_or_else(|| key_without_time(now_ms))?;
                let equal = seen.entry((data.as_str(), topic.as_deref(), until)).or_default();
                *idempotency_key = Some(key_of_copy(key, *equal));
                *equal += 1;
            }
        }
        Ok(())
    }
}

/// Returns the key of a payload that follows `preceding` equal ones in its batch. Stored ids depend
/// on this derivation.
fn key_of_copy(key: [u8; 16], preceding: u32) -> String {
    if preceding == 0 {
        return hex::encode(key);
    }
    let hash = Hash::of_bytes(&[&key[..], &preceding.to_le_bytes()].concat());
    hex::encode(hash.0.split_at(key.len()).0)
}
