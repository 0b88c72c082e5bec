//! Parses JSON request bodies, and the Base64 field that holds a payload (the bytes that a client
//! submits to the ledger). An error names the cause, and echoes a bounded part of the input.

use crate::http::error::ApiError;
use axum::http::StatusCode;
use cretoai_control::api::decode_base64;
use cretoai_types::MAX_PAYLOAD_DATA;
use serde::de::DeserializeOwned;

/// The bytes kept at each end of a parser's message, which quotes its input in the middle.
const EXCERPT_BYTES: usize = 100;

/// Parses a JSON object, after a UTF-8 byte order mark if there is one.
pub(crate) fn object<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    // UTF-16 shows in its byte order mark, or in the zero byte beside the opening brace.
    if matches!(body, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, b'{', ..] | [b'{', 0, ..]) {
        return Err("it is UTF-16, and JSON must be UTF-8".to_owned());
    }

    let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    // serde would accept an array, and read its elements as the struct's fields in order.
    if body.trim_ascii_start().starts_with(b"[") {
        return Err("it is an array, not an object".to_owned());
    }
    serde_json::from_slice(body).map_err(|error| abridged(&error.to_string()))
}

/// Returns a message without its middle if it is long, so that an error echoes little input.
pub(crate) fn abridged(message: &str) -> String {
    if message.len() <= 2 * EXCERPT_BYTES {
        return message.to_owned();
    }
    let (head, _) = message.split_at(message.floor_char_boundary(EXCERPT_BYTES));
    let (_, tail) = message.split_at(message.ceil_char_boundary(message.len() - EXCERPT_BYTES));
    format!("{head}…{tail}")
}

/// Decodes the Base64 of the field `data`. The error says which of the common mistakes was made.
pub(crate) fn data(text: &str) -> Result<Vec<u8>, ApiError> {
    let padded_fix = "encode the payload's bytes in standard Base64 with padding";
    let (cause, fix) = match decode_base64(text) {
        Some(data) if data.len() > MAX_PAYLOAD_DATA => {
            let detail = format!("data has {} bytes; the limit is {MAX_PAYLOAD_DATA}", data.len());
            let error = ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail);
            return Err(error.field("data").fix("split the payload, or submit its hash"));
        }
        Some(data) if data.is_empty() => ("is empty", "send at least 1 byte"),
        Some(data) => return Ok(data),
        // `None` means that decoding has failed. The remaining arms only find the likely cause.
        None if text.contains(['\n', '\r']) => {
            ("has a line break", "send Base64 on one line, as `base64 -w0` writes it")
        }
        None if !text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/-_=".contains(&byte)) =>
        {
            ("is not Base64", padded_fix)
        }
        None if text.contains(['-', '_']) => {
            ("has - or _, as URL-safe Base64 does", "use the standard alphabet, with + and /")
        }
        None if !text.len().is_multiple_of(4) => {
            ("is not Base64, or lacks its = padding", padded_fix)
        }
        None => ("is not Base64", padded_fix),
    };

    let error = ApiError::new(StatusCode::BAD_REQUEST, "bad_data", format!("data {cause}"));
    Err(error.field("data").fix(fix))
}
