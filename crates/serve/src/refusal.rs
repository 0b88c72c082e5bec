//! Refusals in place of a service's answer, as problem documents (RFC 9457).
//!
//! hyper answers a request that it cannot parse by itself, with an empty body; its head is replaced
//! here on its way out.

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER},
};

/// `field` names the wrong part of the request, if one is.
fn document(
    status: u16,
    reason: &str,
    code: &str,
    field: Option<&str>,
    detail: &str,
    fix: &str,
) -> String {
    let field = field.map_or_else(String::new, |field| format!("\"field\":\"{field}\","));
    format!(
        "{{\"type\":\"urn:cretoai:problem:{code}\",\"title\":\"{reason}\",\"status\":{status},\
         \"detail\":\"{detail}\",\"code\":\"{code}\",{field}\"fix\":\"{fix}\"}}"
    )
}

/// A whole HTTP/1.1 response with a problem document.
fn answer(
    status: u16,
    reason: &str,
    code: &str,
    field: Option<&str>,
    detail: &str,
    fix: &str,
    head: &str,
) -> Bytes {
    let body = document(status, reason, code, field, detail, fix);
    Bytes::from(format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: application/problem+json\r\n\
         Content-Length: {}\r\nCache-Control: no-store\r\nConnection: close\r\n{head}\r\n{body}",
        body.len()
    ))
}

/// The document that replaces a head that hyper wrote by itself, or nothing if `head` is not such a
/// head.
pub(crate) fn of_parser(head: &[u8]) -> Option<Bytes> {
    let status = head.strip_prefix(b"HTTP/1.1 ").or_else(|| head.strip_prefix(b"HTTP/1.0 "))?;
    let (status, reason, code, field, detail, fix) = match status.get(..3)? {
        b"400" => (
            400,
            "Bad Request",
            "malformed",
            "head",
            "the head of the request is not HTTP/1.1",
            "send a request line, header lines and an empty line, each ended by CR LF",
        ),
        b"414" => (
            414,
            "URI Too Long",
            "uri_too_long",
            "path",
            "the path and query of the request are too long",
            "use one of the paths in /openapi.json",
        ),
        b"431" => (
            431,
            "Request Header Fields Too Large",
            "head_too_large",
            "headers",
            "the headers of the request are too large or too many",
            "send fewer and shorter headers",
        ),
        _ => return None,
    };
    Some(answer(status, reason, code, Some(field), detail, fix, ""))
}

/// The refusal of a connection beyond the share of its address, on a full port.
pub(crate) fn of_share() -> Bytes {
    answer(
        503,
        "Service Unavailable",
        "too_many_connections",
        None,
        "this server has no free connection slot, and this address holds its share of them",
        "use fewer connections, or try again after Retry-After",
        "Retry-After: 1\r\n",
    )
}

/// The refusal of a request that is shed, or has no connection slot.
pub(crate) fn of_request() -> Response<Bytes> {
    let (status, code) = (StatusCode::SERVICE_UNAVAILABLE, "too_many_connections");
    let detail = "this address or this server has reached its limit of concurrent requests";
    let fix = "use fewer concurrent requests or send batches, and try again after Retry-After";
    let body = document(status.as_u16(), "Service Unavailable", code, None, detail, fix);
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = status;
    let headers = [
        (CONTENT_TYPE, "application/problem+json"),
        (CACHE_CONTROL, "no-store"),
        (RETRY_AFTER, "1"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}

/// The refusal of plain HTTP at a port that speaks TLS alone, by the first byte of the request.
///
/// A shipper drops its events after a 4xx response. A POST, PUT or PATCH therefore gets 503, so
/// that the events wait until somebody has corrected the shipper's address.
pub(crate) fn of_plain(first_byte: u8) -> Bytes {
    let (status, reason, headers) = match first_byte {
        b'P' => (503, "Service Unavailable", "Retry-After: 1\r\n"),
        _ => (426, "Upgrade Required", "Upgrade: TLS/1.3, HTTP/1.1\r\nConnection: upgrade\r\n"),
    };
    let detail = "this port speaks TLS alone";
    let fix = "use an address that begins with https://";
    answer(status, reason, "tls_required", Some("scheme"), detail, fix, headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_write_at_a_tls_port_may_be_retried_and_a_read_may_not() {
        assert!(of_plain(b'P').starts_with(b"HTTP/1.1 503 "));
        assert!(of_plain(b'G').starts_with(b"HTTP/1.1 426 "));
    }

    #[test]
    fn only_a_parsers_own_refusals_are_replaced() {
        for status in ["400 Bad Request", "414 URI Too Long", "431 Too Large"] {
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            let text = of_parser(head.as_bytes()).unwrap_or_default();
            let text = String::from_utf8_lossy(&text).into_owned();
            assert!(text.starts_with(&format!("HTTP/1.1 {}", &status[..3])), "{text}");
            let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
            assert!(head.contains(&format!("Content-Length: {}", body.len())), "{text}");
            assert!(body.contains(",\"field\":\"") && body.contains(",\"fix\":\""), "{text}");
        }
        assert_eq!(of_parser(b"HTTP/1.1 100 Continue\r\n\r\n"), None);
        assert_eq!(of_parser(b"HTTP/1.1 200 OK\r\n\r\n"), None);
    }
}
