//! Parses and validates the parameters in a request's path and query.
//!
//! A *sequence* is the number of a record, a block of the ledger. A *topic* is the label of a
//! *payload*, the bytes that a client submits. A *vertex* is one node's block of payloads,
//! addressed by that node's ID (its *lane*) and a *height*.
//!
//! Invariant: an error names the parameter, shows a bounded part of its value, and says what to
//! send instead.

use crate::{
    backend::grant::{TopicGrant, allowed},
    http::{error::ApiError, json::abridged},
};
use axum::{
    extract::rejection::{PathRejection, QueryRejection},
    http::StatusCode,
};
use cretoai_control::clock::unix_ms;
use cretoai_types::{Hash, Height, NodeId, Sequence, Topic};
use cretoai_verify::time::parse_in;
use jiff::tz::TimeZone;
use std::ops::RangeInclusive;

/// The largest number that a client may name: the largest of the format `int64` in
/// `docs/openapi.json`.
pub(crate) const MAX_INTEGER: u64 = i64::MAX.unsigned_abs();

/// Returns true if a route takes a position in the ledger, such as `from` or `cursor`. A middleware
/// checks on these routes that the position has survived any restore from a backup.
pub(crate) fn takes_position(path: &str) -> bool {
    let routes = [
        "/v1/counts",
        "/v1/entries",
        "/v1/erasures",
        "/v1/export",
        "/v1/records",
        "/v1/scan",
        "/v1/sources",
        "/v1/stream",
        "/v1/stream/entries",
    ];
    routes.contains(&path) || path.starts_with("/v1/extracts")
}

/// Converts axum's rejection of a query string into a 400.
pub(crate) fn bad_query(rejection: QueryRejection) -> ApiError {
    let detail = format!("the query cannot be read: {}", abridged(&rejection.body_text()));
    ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail)
        .field("query")
        .fix("send each parameter of /openapi.json at most once, percent-encoded")
}

/// Converts axum's rejection of a path parameter into a 400.
pub(crate) fn bad_path(rejection: PathRejection) -> ApiError {
    let detail = format!("the path cannot be read: {}", abridged(&rejection.body_text()));
    ApiError::new(StatusCode::BAD_REQUEST, "bad_path", detail)
        .field("path")
        .fix("percent-encode UTF-8 in the path")
}

/// Returns the 400 for a parameter whose value `text` is not what `expected` describes.
pub(crate) fn bad(field: &'static str, text: &str, expected: &str) -> ApiError {
    let shown: String = text.chars().take(80).collect();
    let detail = format!("{field}={shown:?} is not {expected}");
    ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
        .field(field)
        .fix(format!("send {expected}, or leave it out"))
}

/// Parses a whole number that must lie within `range`.
pub(crate) fn number(
    field: &'static str,
    text: &str,
    range: RangeInclusive<u64>,
) -> Result<u64, ApiError> {
    text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        let first = range.start();
        let last = range.end();
        let expected = if *last == MAX_INTEGER {
            format!("a whole number of at least {first}")
        } else {
            format!("a whole number from {first} to {last}")
        };
        bad(field, text, &expected)
    })
}

/// Parses Unix milliseconds or an RFC 3339 time into Unix milliseconds. The error completes a
/// sentence whose subject is the text.
pub(crate) fn timestamp(text: &str) -> Result<u64, &'static str> {
    // As milliseconds these are in early 1970; as seconds they are the years 2001 to 2286.
    const SECONDS: std::ops::Range<u64> = 1_000_000_000..10_000_000_000;
    match text.parse() {
        Ok(number) if SECONDS.contains(&number) => Err("looks like seconds, not milliseconds"),
        Ok(number) if number <= MAX_INTEGER => Ok(number),
        // A query turns the unescaped plus sign of an offset into a space.
        _ => (text.parse().or_else(|_| text.replace(' ', "+").parse()).ok())
            .and_then(|time: jiff::Timestamp| u64::try_from(time.as_millisecond()).ok())
            .ok_or("is neither Unix milliseconds nor an RFC 3339 time with a zone"),
    }
}

/// Parses the start and the exclusive end of a period, each given with its parameter's name. A date
/// without a zone is in UTC.
pub(crate) fn period(
    ends: [(&'static str, Option<&str>); 2],
    now_ms: u64,
) -> Result<[Option<u64>; 2], ApiError> {
    period_in(ends, now_ms, &TimeZone::UTC)
}

/// Parses a period that must not be empty. A date without a zone is in `zone`.
pub(crate) fn period_in(
    ends: [(&'static str, Option<&str>); 2],
    now_ms: u64,
    zone: &TimeZone,
) -> Result<[Option<u64>; 2], ApiError> {
    match plausible_times(ends, now_ms, zone)? {
        [Some(since), Some(until)] if until <= since => Err(bad_time(
            ends[1],
            "is not after the start, so the period is empty",
            "the end is exclusive: for one day, name the next day",
        )),
        period => Ok(period),
    }
}

/// Parses a period whose two ends may be equal. A date without a zone is in UTC.
pub(crate) fn period_or_instant(
    ends: [(&'static str, Option<&str>); 2],
    now_ms: u64,
) -> Result<[Option<u64>; 2], ApiError> {
    match plausible_times(ends, now_ms, &TimeZone::UTC)? {
        [Some(since), Some(until)] if until < since => {
            Err(bad_time(ends[1], "is before the start", "send the earlier time as the start"))
        }
        period => Ok(period),
    }
}

fn bad_time((field, text): (&'static str, Option<&str>), reason: &str, fix: &str) -> ApiError {
    let detail = format!("{field}={:?} {reason}", abridged(text.unwrap_or_default()));
    ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail).field(field).fix(fix)
}

/// Parses both ends of a period, and rejects a start after the year 9999 or an end before 2000.
fn plausible_times(
    ends: [(&'static str, Option<&str>); 2],
    now_ms: u64,
    zone: &TimeZone,
) -> Result<[Option<u64>; 2], ApiError> {
    /// The years 2000 and 10000.
    const PLAUSIBLE: std::ops::Range<u64> = 946_684_800_000..253_402_300_800_000;
    let [since, until] = ends.map(|end| {
        end.1
            .map(|text| parse_human_time(text, now_ms, zone))
            .transpose()
            .map_err(|fix| bad_time(end, "is not a time", &fix))
    });

    let fix = "send a date such as 2026-03-01; a number means Unix milliseconds";
    match [since?, until?] {
        [Some(since), _] if since >= PLAUSIBLE.end => {
            Err(bad_time(ends[0], "is after the year 9999", fix))
        }
        [_, Some(until)] if until < PLAUSIBLE.start => {
            Err(bad_time(ends[1], "is before the year 2000", fix))
        }
        period => Ok(period),
    }
}

/// Parses a time as people type it, such as a date, `yesterday` or `1h`. The error is the fix.
fn parse_human_time(text: &str, now_ms: u64, zone: &TimeZone) -> Result<u64, String> {
    // A query turns the unescaped plus sign of an offset into a space.
    parse_in(text, now_ms, zone).or_else(|fix| {
        let restored = text.rsplit_once(' ').filter(|(time, _)| time.contains(':'));
        restored
            .and_then(|(time, offset)| parse_in(&format!("{time}+{offset}"), now_ms, zone).ok())
            .ok_or(fix)
    })
}

/// Parses a parameter that names a point in time into Unix milliseconds.
pub(crate) fn time(field: &'static str, text: &str) -> Result<u64, ApiError> {
    timestamp(text)
        .or_else(|reason| parse_human_time(text, unix_ms(), &TimeZone::UTC).map_err(|_| reason))
        .map_err(|reason| {
            let shown: String = text.chars().take(80).collect();
            ApiError::new(
                StatusCode::BAD_REQUEST,
                "bad_parameter",
                format!("{field}={shown:?} {reason}"),
            )
            .field(field)
            .fix("send Unix milliseconds, or a time such as 2026-01-01T00:00:00Z, yesterday or 1h")
        })
}

/// Parses an optional sequence. It starts at 1, because 0 stands for the file that defines the
/// ledger (its genesis), which is no record.
pub(crate) fn sequence(
    field: &'static str,
    text: Option<&str>,
) -> Result<Option<Sequence>, ApiError> {
    text.map(|text| number(field, text, 1..=MAX_INTEGER).map(Sequence)).transpose()
}

/// Parses the address of a vertex, `LANE/HEIGHT`.
pub(crate) fn vertex(text: &str) -> Result<(NodeId, Height), ApiError> {
    // Any number of so many digits fits a `u32`, and `MAX_INTEGER`, respectively.
    const LANE_DIGITS: usize = 9;
    const HEIGHT_DIGITS: usize = 18;

    let is_number = |text: &str, max_digits| {
        text.len() <= max_digits && text.bytes().all(|byte| byte.is_ascii_digit())
    };
    let read = |(lane, height): (&str, &str)| {
        let fits = is_number(lane, LANE_DIGITS)
            && is_number(height, HEIGHT_DIGITS)
            && !height.starts_with('0');
        if !fits {
            return None;
        }
        Some((NodeId(lane.parse().ok()?), Height(height.parse().ok()?)))
    };

    text.split_once('/').and_then(read).ok_or_else(|| {
        bad("vertex", text, "the id of a validator and a height from 1 on, such as 2/77")
    })
}

/// Parses an optional topic.
pub(crate) fn topic(text: Option<&str>) -> Result<Option<Topic>, ApiError> {
    let read = |text: &str| {
        let max_bytes = Topic::MAX_BYTES;
        let expected =
            format!("a topic: 1 to {max_bytes} bytes of UTF-8 without control characters");
        // Decoding the query has put the replacement character in place of bytes that are not
        // UTF-8. It is rejected, because different topics in another encoding would all become the
        // same one.
        let is_whole = !text.contains(char::REPLACEMENT_CHARACTER);
        match Topic::new(text) {
            Ok(topic) if is_whole => Ok(topic),
            _ => Err(bad("topic", text, &expected)),
        }
    };
    text.map(read).transpose()
}

/// Parses the topic of a submission, and fails with 403 unless the caller may write to it. `topics`
/// is what the caller's token grants, and `None` grants all.
pub(crate) fn permitted_topic(
    text: Option<&str>,
    topics: Option<&TopicGrant>,
) -> Result<Option<Topic>, ApiError> {
    let topic = topic(text)?;
    if allowed(topics, topic.as_ref().map(Topic::as_str)) {
        return Ok(topic);
    }

    let detail = match topic {
        Some(topic) => format!("this token may not submit under topic={:?}", topic.as_str()),
        None => {
            "this token may submit only under its topics, but the request names none".to_owned()
        }
    };
    Err(forbidden_topic(detail))
}

/// Parses the optional topic of a read, and fails with 403 unless the caller may read it. Even a
/// list without payloads would reveal when the topic is used.
pub(crate) fn readable_topic(
    text: Option<&str>,
    topics: Option<&TopicGrant>,
) -> Result<Option<Topic>, ApiError> {
    let topic = topic(text)?;
    if let Some(topic) = topic.as_ref().map(Topic::as_str)
        && !allowed(topics, Some(topic))
    {
        return Err(forbidden_topic(format!("this token may not read topic={topic:?}")));
    }
    Ok(topic)
}

fn forbidden_topic(detail: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "forbidden_topic", detail)
        .field("topic")
        .fix("name one of the topics that the token was given, as ?topic=")
}

/// Parses the ID of a payload.
pub(crate) fn payload_id(text: &str) -> Result<Hash, ApiError> {
    text.parse().map_err(|e| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_id", abridged(&format!("{e}")))
            .field("id")
            .fix("use the id from the response to the submission: 64 hexadecimal digits")
    })
}
