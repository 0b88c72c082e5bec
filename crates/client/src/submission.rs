//! A payload as a client submits it.

use crate::{
    OCTETS,
    server::{Error, request},
};
use bytes::Bytes;
use cretoai_types::Payload;
use hyper::{
    Method, Request,
    header::{CONTENT_TYPE, HeaderName},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const VALID_UNTIL: HeaderName = HeaderName::from_static("valid-until");

/// This host's time in Unix milliseconds.
pub(crate) fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// The name of a payload, and the time until which it may execute. Both are part of its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The idempotency key.
    pub key: [u8; 16],
    /// Unix milliseconds.
    pub valid_until_ms: u64,
}

impl Naming {
    /// The name and time of a payload.
    #[must_use]
    pub const fn of(payload: &Payload) -> Self {
        Self { key: payload.key, valid_until_ms: payload.valid_until_ms }
    }

    /// A new random name, for a payload that may execute within this time.
    #[must_use]
    pub fn valid_for(time: Duration) -> Self {
        let until = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + time;
        let valid_until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        Self { key: rand::random(), valid_until_ms }
    }

    /// From now until the payload can no longer execute.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        Duration::from_millis(self.valid_until_ms.saturating_sub(unix_ms()))
    }
}

/// A payload as it is sent, the same in every try.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The bytes.
    pub data: Bytes,
    /// The topic under which it is filed.
    pub topic: Option<String>,
    /// Its name and time.
    pub naming: Naming,
}

impl Submission {
    /// The request that submits it and waits for its outcome at most `wait`.
    ///
    /// # Errors
    /// There is none: every text has a form in a query.
    pub fn request(&self, wait: Duration) -> Result<Request<Bytes>, Error> {
        let mut path = format!("/v1/payloads?wait={}", wait.as_millis());
        if let Some(topic) = &self.topic {
            path += &format!("&topic={}", encoded(topic));
        }
        let (key, until) = (hex::encode(self.naming.key), self.naming.valid_until_ms.to_string());
        let headers = [
            (CONTENT_TYPE, OCTETS),
            (IDEMPOTENCY_KEY, key.as_str()),
            (VALID_UNTIL, until.as_str()),
        ];
        request(Method::POST, &path, &headers, self.data.clone())
    }
}

/// Text as a path or a query carries it.
pub fn encoded(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Repeats the topic of a path in its query, if the topic has a slash. A proxy may decode the
/// slash in the path, and the server then needs the parameter.
///
/// ```
/// # use cretoai_client::with_topic_parameter;
/// let path = with_topic_parameter("/v1/intake/a%2Fb?ids=true", "a/b");
/// assert_eq!(path, "/v1/intake/a%2Fb?ids=true&topic=a%2Fb");
/// ```
#[must_use]
pub fn with_topic_parameter(path: &str, topic: &str) -> String {
    if !topic.contains('/') {
        return path.to_owned();
    }
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}topic={}", encoded(topic))
}
