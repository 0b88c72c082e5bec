//! Content negotiation, conditional requests, and the response headers for caches and browsers.
//!
//! A *payload* is the bytes that a client has stored in the ledger, and its *receipt* is the proof
//! of that. A client may cache the receipt of a stored payload for ever. It must revalidate any
//! other response that has an ETag, because the admins may hide a payload from all reads later, and
//! the server's address may serve another ledger tomorrow. Responses without an ETag are not
//! stored.

use crate::http::layer::Layered;
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::Response,
};
use cretoai_types::Hash;

/// The `Cache-Control` of responses that never change. It does not say `public`: a shared cache
/// would then hand the response for one bearer token to callers without a token.
pub(crate) const IMMUTABLE: HeaderValue = HeaderValue::from_static("max-age=31536000, immutable");
/// The `Cache-Control` of responses that a client may keep while the server confirms their ETag.
pub(crate) const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

/// The beginning of the content type of pages.
const HTML: &[u8] = b"text/html";
/// The content security policy that keeps a page out of the frames of other pages.
const UNFRAMED: HeaderValue = HeaderValue::from_static("frame-ancestors 'none'");

/// Returns the `ETag` and the `Cache-Control` for a response with this content.
pub(crate) fn etag_headers(content: &[u8]) -> HeaderMap {
    // Quoted hexadecimal digits are always a valid header value.
    let tag = HeaderValue::from_str(&format!("\"{}\"", Hash::of_bytes(content))).ok();
    let tag = tag.map(|tag| (header::ETAG, tag));
    tag.into_iter().chain([(header::CACHE_CONTROL, REVALIDATE)]).collect()
}

/// Adds the headers that every response has.
pub(crate) fn add_defaults(headers: &mut HeaderMap) {
    headers.entry(header::CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
}

/// Middleware that adds the caching and security headers, and handles `If-None-Match`.
///
/// It turns a 200 into a 304 if the client has the body already, and marks a response without
/// `Cache-Control` as not to be stored. It forbids browsers to guess a content type, because
/// untrusted clients choose the bytes of payloads, which come from the same origin as the pages. It
/// also forbids other sites to show a page in a frame, which would allow clickjacking.
pub(crate) async fn with_response_headers(router: Layered, request: Request) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let tags = request.headers().get_all(header::IF_NONE_MATCH).iter();
    let client_tags: Vec<HeaderValue> = if is_read { tags.cloned().collect() } else { Vec::new() };

    let mut response = router.handle(request).await;
    let headers = response.headers_mut();
    add_defaults(headers);
    if headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(HTML)) {
        // Browsers enforce it beside a policy that the page has of its own.
        headers.append(header::CONTENT_SECURITY_POLICY, UNFRAMED);
    }

    let is_cached = headers.get(header::ETAG).is_some_and(|tag| matches_any_tag(&client_tags, tag));
    if is_cached && response.status() == StatusCode::OK {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(header::CONTENT_TYPE);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// Returns the weight that `Accept` gives to the media type `main/sub`, in thousandths. The most
/// specific range counts.
fn weight(accept: &[&str], main: &str, sub: &str) -> u32 {
    let mut best_specificity = 0;
    let mut best_weight = 0;
    for range in accept.iter().flat_map(|value| value.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let specificity = match kind.split_once('/') {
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

        if specificity > best_specificity {
            best_specificity = specificity;
            best_weight = (q * 1000.0) as u32;
        }
    }
    best_weight
}

/// Returns true if the client prefers JSON to raw bytes, which are the default and win a tie.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    let accept: Vec<&str> =
        headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    weight(&accept, "application", "json") > weight(&accept, "application", "octet-stream")
}

/// Returns true if one of these values of `If-None-Match` matches `tag`, also as a weak tag or `*`.
fn matches_any_tag(client_tags: &[HeaderValue], tag: &HeaderValue) -> bool {
    client_tags
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|candidate| {
            candidate == "*" || candidate.strip_prefix("W/").unwrap_or(candidate) == tag
        })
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
            matches_any_tag(&values, &HeaderValue::from_static("\"a\""))
        };
        assert!(known(&["\"a\""]) && known(&["\"b\", W/\"a\""]) && known(&["*"]));
        assert!(!known(&[]) && !known(&["\"b\""]) && !known(&["a"]));
    }
}
