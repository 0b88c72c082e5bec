//! Reads the compression and the format of a log shipper's request from its headers.
//!
//! A shipper speaks plain HTTP, OTLP, or Splunk's HTTP Event Collector (HEC). A plain request with
//! `ce-*` headers is one CloudEvent in *binary mode*: the headers are its attributes, and the body
//! is its data.

use crate::{
    http::{error::ApiError, json::abridged},
    write::shipper::Protocol,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use cretoai_intake::{Encoding, Format};
use percent_encoding::percent_decode;
use std::collections::BTreeMap;

/// The limits of a CloudEvent's attributes and of its content type, which are stored with the event
/// as metadata. They keep the metadata of the largest event within the ledger's size limit for one
/// payload, its unit of storage.
const MAX_ATTRIBUTE_BYTES: usize = 8 << 10;
const MAX_CONTENT_TYPE_BYTES: usize = 256;

/// Returns a header's value as text, which is empty if the header is missing.
pub(super) fn text(headers: &HeaderMap, name: HeaderName) -> String {
    let value = headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
    String::from_utf8_lossy(value).into_owned()
}

fn unsupported(field: &'static str, value: &str, fix: &str) -> ApiError {
    let detail = format!("{field} {:?} is not accepted", abridged(value));
    ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", detail).field(field).fix(fix)
}

/// Parses `Content-Encoding`, and fails with 415 for an unknown compression.
pub(super) fn encoding(headers: &HeaderMap) -> Result<Encoding, ApiError> {
    let value = text(headers, header::CONTENT_ENCODING);
    Encoding::parse(&value).ok_or_else(|| {
        unsupported("Content-Encoding", &value, "use gzip, deflate, zstd or no compression")
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip, deflate, zstd"))
    })
}

/// Returns the format of a request, and the attributes if it is a CloudEvent in binary mode.
pub(super) fn format(
    headers: &HeaderMap,
    protocol: Protocol,
) -> Result<(Format, BTreeMap<String, String>), ApiError> {
    // `is_otlp` is needed only to tell OTLP's JSON from other JSON. The content type alone
    // identifies its Protobuf.
    let is_otlp = match protocol {
        // HEC clients send any content type.
        Protocol::HecEvents => return Ok((Format::Json, BTreeMap::new())),
        Protocol::HecRaw => return Ok((Format::Lines, BTreeMap::new())),
        other => other == Protocol::OtlpJson,
    };

    let content_type = text(headers, header::CONTENT_TYPE);
    let format = Format::of(&content_type, is_otlp);

    // OTLP has no CloudEvents, and the content type of CloudEvents means *structured mode*, in
    // which the attributes are in the body. Both ignore `ce-*` headers.
    let has_ce_headers = ce_headers(headers).next().is_some();
    let is_binary_mode = has_ce_headers && !is_otlp && format != Some(Format::CloudEvents);
    if !is_binary_mode {
        let fix = if is_otlp {
            "send OTLP logs as application/x-protobuf or application/json"
        } else {
            "send application/json, application/x-ndjson, text/plain, \
             application/cloudevents+json, or application/octet-stream for one event"
        };
        let format = format.ok_or_else(|| unsupported("Content-Type", &content_type, fix))?;
        return Ok((format, BTreeMap::new()));
    }

    binary_cloud_event(headers, content_type)
}

/// Returns the `ce-*` headers, each under its name without that prefix.
fn ce_headers(headers: &HeaderMap) -> impl Iterator<Item = (&str, &HeaderValue)> {
    headers.iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix("ce-")?, value)))
}

/// Validates a CloudEvent in binary mode, and returns its format and its attributes. The whole body
/// is one event, of any content type.
fn binary_cloud_event(
    headers: &HeaderMap,
    content_type: String,
) -> Result<(Format, BTreeMap<String, String>), ApiError> {
    let bad = |detail: String, fix: &str| {
        Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_header", detail).field("ce-*").fix(fix))
    };
    let mut attributes = BTreeMap::new();
    for (name, value) in ce_headers(headers) {
        let Some(value) = attribute(value.as_bytes()) else {
            return bad(format!("ce-{} is not UTF-8", abridged(name)), "percent-encode UTF-8");
        };
        attributes.insert(name.to_owned(), value);
    }

    let required = ["specversion", "id", "source", "type"];
    if let Some(name) = required.iter().find(|name| !attributes.contains_key(**name)) {
        return bad(format!("the CloudEvent lacks ce-{name}"), "send all required attributes");
    }
    let bytes: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > MAX_ATTRIBUTE_BYTES || content_type.len() > MAX_CONTENT_TYPE_BYTES {
        let detail = format!(
            "the ce-* headers may have {MAX_ATTRIBUTE_BYTES} bytes, and Content-Type \
             {MAX_CONTENT_TYPE_BYTES}"
        );
        return bad(detail, "send the CloudEvent in structured mode");
    }

    let content_type =
        if content_type.is_empty() { cretoai_client::OCTETS.into() } else { content_type };
    Ok((Format::Whole(content_type), attributes))
}

/// Decodes the value of a `ce-*` header: unquotes it, then percent-decodes it.
fn attribute(value: &[u8]) -> Option<String> {
    let mut text = value.to_vec();
    if let [b'"', quoted @ .., b'"'] = value {
        let mut bytes = quoted.iter().copied();
        let unescaped = || {
            bytes.next().map(|byte| if byte == b'\\' { bytes.next().unwrap_or(byte) } else { byte })
        };
        text = std::iter::from_fn(unescaped).collect();
    }
    String::from_utf8(percent_decode(&text).collect()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_is_unquoted_and_must_be_utf8() {
        assert_eq!(attribute(br#""a \"b\" %C3%A4""#).as_deref(), Some("a \"b\" ä"));
        assert_eq!(attribute(b"a%C0%A0b"), None);
    }
}
