//! Checks the query and the headers of `POST /v1/payloads`, before its body is read.
//!
//! That route submits one *payload*: bytes for the ledger, with an optional label (its *topic*), an
//! idempotency key and the end of its validity. A binary body gets these from the query and the
//! headers. A JSON body has its own, and the head must not name any.

use crate::{
    backend::{
        body::{JSON, PAYLOAD, check_content_type, content_length, has_type_of},
        context::caller_of,
        parameters::{bad_query, permitted_topic},
    },
    http::{
        error::ApiError,
        spelling::{SUBMIT, check_spelling},
    },
    write::{
        authorization::WritePermissions,
        context::WriteApi,
        idempotency::{has_key, idempotency_header, parse_idempotency},
    },
};
use axum::{
    Extension,
    body::Body,
    extract::{Query, Request},
    http::{HeaderMap, HeaderName, StatusCode, Uri},
};
use cretoai_client::Naming;
use cretoai_serve::Caller;
use cretoai_types::Topic;
use serde::Deserialize;
use std::time::Duration;
use utoipa::IntoParams;

const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
/// A longer `X-Forwarded-Prefix` is ignored.
const MAX_PREFIX_BYTES: usize = 256;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SubmitQuery {
    /// How long to wait for the outcome, in milliseconds. With 0 the response comes at once.
    #[param(value_type = Option<u64>, maximum = 60_000)]
    wait: Option<String>,
    /// The topic of the payload. It is part of the payload's id, so send the same in every retry.
    #[param(min_length = 1, max_length = 64)]
    topic: Option<String>,
}

/// What a submission's query and headers say. It refers to none of their bytes, so the connection's
/// read buffer is free while the client waits.
pub(super) struct Head {
    pub(super) caller: Caller,
    pub(super) permissions: WritePermissions,
    /// How long the client waits for the outcome.
    pub(super) wait: Duration,
    /// The path prefix that a reverse proxy removed, for the `Location` of a 202.
    pub(super) prefix: String,
    /// The topic, key and validity of a binary body. `None` means that the body is JSON, which has
    /// its own.
    pub(super) form: Option<(Option<Topic>, Naming)>,
    /// Whether a header names the key.
    pub(super) has_key: bool,
    /// The length that the request announces.
    pub(super) content_length: Option<u64>,
    pub(super) body: Body,
}

impl Head {
    /// Validates the head of a request, and keeps its body unread.
    pub(super) fn read(api: &WriteApi, request: Request) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();

        let headers = &parts.headers;
        // Nearly all queries take the fast path. `query` is declared outside the `match`, because
        // `wait` and `topic` borrow from it.
        let parsed = plain_query(&parts.uri);
        let query: SubmitQuery;
        let (wait, topic) = match parsed {
            Some(parsed) => parsed,
            None => {
                Query(query) = Query::try_from_uri(&parts.uri).map_err(bad_query)?;
                check_spelling(&parts.uri, SUBMIT)?;
                (query.wait.as_deref(), query.topic.as_deref())
            }
        };

        // This also fails if the server is not ready, before any of the body is read.
        let now_ms = api.live.time_ms()?;
        let is_json = has_type_of(headers, &JSON);
        check_content_type(headers, if is_json { &JSON } else { &PAYLOAD })?;
        let wait = api.wait(wait)?;

        let permissions = WritePermissions::of(&parts, api);
        let form = if is_json {
            let misplaced =
                if topic.is_some() { Some("topic") } else { idempotency_header(headers) };
            if let Some(field) = misplaced {
                return Err(bad_payload(field, format!("{field} must be inside the JSON body")));
            }
            None
        } else {
            Some((
                permitted_topic(topic, permissions.topics.as_ref())?,
                parse_idempotency(headers, now_ms)?,
            ))
        };

        let caller = caller_of(parts.extensions.get::<Caller>().copied().map(Extension));
        let prefix = forwarded_prefix(headers);
        let content_length = content_length(headers);
        let has_key = has_key(headers);
        Ok(Self { caller, permissions, wait, prefix, form, has_key, content_length, body })
    }
}

/// Returns `wait` and `topic` without allocating. Returns `None` if the query needs the full
/// parser: it has another parameter, a repeated one, or something to decode.
fn plain_query(uri: &Uri) -> Option<(Option<&str>, Option<&str>)> {
    let mut wait = None;
    let mut topic = None;
    for pair in uri.query().into_iter().flat_map(|query| query.split('&')) {
        let (name, value) = pair.split_once('=')?;
        let slot = match name {
            "wait" => &mut wait,
            "topic" => &mut topic,
            _ => return None,
        };
        if value.contains(['%', '+']) || slot.replace(value).is_some() {
            return None;
        }
    }
    Some((wait, topic))
}

/// Returns the 400 for a malformed JSON submission.
pub(super) fn bad_payload(field: &'static str, detail: String) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "bad_payload", detail)
        .field(field)
        .fix("send {\"data\": \"BASE64\"}, with topic, idempotencyKey and validUntil beside it")
}

/// Returns the path prefix that a reverse proxy removed. Anything that could name another host is
/// ignored.
fn forwarded_prefix(headers: &HeaderMap) -> String {
    let is_path = |prefix: &&str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%".contains(&byte);
        prefix.starts_with('/') && !prefix.starts_with("//") && prefix.bytes().all(is_plain)
    };
    let prefix = headers.get(FORWARDED_PREFIX).and_then(|value| value.to_str().ok());
    let prefix = prefix.filter(|prefix| prefix.len() <= MAX_PREFIX_BYTES).filter(is_path);
    prefix.unwrap_or_default().trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn plain_query_agrees_with_the_full_parser() {
        let pairs =
            ["wait=5", "wait=", "wait", "topic=a=b", "topic=a+b", "topic=%41", "topics=a", ""];
        let mut plain = 0;
        for (first, second) in pairs.iter().flat_map(|first| pairs.map(|second| (first, second))) {
            for query in [format!("/?{first}"), format!("/?{first}&{second}")] {
                let uri: Uri = query.parse().unwrap();
                let Some(parsed) = plain_query(&uri) else { continue };
                let Query(full) = Query::<SubmitQuery>::try_from_uri(&uri).unwrap();
                assert_eq!(parsed, (full.wait.as_deref(), full.topic.as_deref()), "{query}");
                assert!(check_spelling(&uri, SUBMIT).is_ok(), "{query}");
                plain += 1;
            }
        }
        assert!(plain > 0);
    }
}
