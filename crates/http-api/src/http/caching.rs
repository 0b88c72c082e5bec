//! Content negotiation, conditional requests, and the headers of port 8080 for caches and browsers.
//!
//! A client may keep the receipt of an executed payload for ever. It must revalidate any other
//! response that has an ETag, because an order may hide a payload, and the address may serve another
//! chain tomorrow. Responses without an ETag are not stored.

use crate::http::layer::Layered;
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::Response,
};
use cretoai_types::Hash;

/// The caching header of answers that never change. It does not say `public`: a cache that several
/// callers share would then hand the answer for one bearer token to callers without a token.
pub(crate) const IMMUTABLE: HeaderValue = HeaderValue::from_static("max-age=31536000, immutable");
/// The caching header of answers that a client may keep while the server confirms their tag.
pub(crate) const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

/// The beginning of the content type of pages.
const HTML: &[u8] = b"text/html";
/// Keeps a page out of the frames of others.
const UNFRAMED: HeaderValue = HeaderValue::from_static("frame-ancestors 'none'");

/// The caching headers of an answer with this content.
pub(crate) fn etag_headers(content: &[u8]) -> HeaderMap {
    // Quoted hexadecimal digits are always a header.
    let tag = HeaderValue::from_str(&format!("\"{}\"", Hash::of_bytes(content))).ok();
    let tag = tag.map(|tag| (header::ETAG, tag));
    tag.into_iter().chain([(header::CACHE_CONTROL, REVALIDATE)]).collect()
}

/// Adds the headers that every response has.
pub(crate) fn add_defaults(headers: &mut HeaderMap) {
    headers.entry(header::CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
}

/// Leaves out the body if the client already has it. Marks every answer without a caching header as
/// not to be stored. Forbids browsers to guess the type of an answer, because strangers choose the
/// bytes of payloads, which come from the same origin as the pages. Forbids other pages to show one
/// of these in a frame, where its reader would not know what a click does.
pub(crate) async fn with_response_headers(router: Layered, request: Request) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let tags = request.headers().get_all(header::IF_NONE_MATCH).iter();
    let known: Vec<HeaderValue> = tags.filter(|_| reads).cloned().collect();
    let mut response = router.handle(request).await;
    let headers = response.headers_mut();
    add_defaults(headers);
    if headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(HTML)) {
        // Browsers enforce it beside a policy that the page has of its own.
        headers.append(header::CONTENT_SECURITY_POLICY, UNFRAMED);
    }
    let has_it = headers.get(header::ETAG).is_some_and(|tag| is_known(&known, tag));
    if has_it && response.status() == StatusCode::OK {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(header::CONTENT_TYPE);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// The weight that `Accept` gives to a media type, in thousandths; the most specific range counts.
fn weight(accept: &[&str], main: &str, sub: &str) -> u32 {
    let mut best = (0, 0);
    for range in accept.iter().flat_map(|value| value.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let specific = match kind.split_once('/') {
            Some((m, s)) if m == main && s == sub => 3,
            Some((m, "*")) if m == main => 2,
            Some(("*", "*")) => 1,
            _ => continue,
        };
        let q = parts
            .find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")))
            .and_then(|q| q.parse::<f32>().ok())
            .filter(|q| (0.0..=1.0).contains(q))
            .unwrap_or(1.0);
        if specific > best.0 {
            best = (specific, (q * 1000.0) as u32);
        }
    }
    best.1
}

/// Whether JSON is wanted rather than bytes. Bytes are the default.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    let accept: Vec<&str> =
        headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    weight(&accept, "application", "json") > weight(&accept, "application", "octet-stream")
}

/// Whether one of these values of `If-None-Match` is the tag.
fn is_known(known: &[HeaderValue], tag: &HeaderValue) -> bool {
    known
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|known| known == "*" || known.strip_prefix("W/").unwrap_or(known) == tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_given_only_to_a_client_that_prefers_it() {
        let wants = |values: &[&'static str]| {
            let accept = |value: &&'static str| (header::ACCEPT, HeaderValue::from_static(value));
            wants_json(&values.iter().map(accept).collect())
        };
        assert!(wants(&["application/json"]));
        assert!(wants(&["text/html, application/json;q=0.5"]));
        assert!(wants(&["application/octet-stream;q=0.1", "application/json; q=0.2"]));
        assert!(wants(&["*/*;q=0.1, application/json"]));
        assert!(!wants(&[]));
        assert!(!wants(&["*/*"]));
        assert!(!wants(&["application/*"]));
        assert!(!wants(&["application/json;q=0"]));
        assert!(!wants(&["application/json, application/octet-stream"]));
        assert!(!wants(&["application/jsonx"]));
    }

    #[test]
    fn a_tag_is_known_in_any_of_its_forms() {
        let known = |values: &[&'static str]| {
            let values: Vec<_> = values.iter().copied().map(HeaderValue::from_static).collect();
            is_known(&values, &HeaderValue::from_static("\"a\""))
        };
        assert!(known(&["\"a\""]) && known(&["\"b\", W/\"a\""]) && known(&["*"]));
        assert!(!known(&[]) && !known(&["\"b\""]) && !known(&["a"]));
    }
}
