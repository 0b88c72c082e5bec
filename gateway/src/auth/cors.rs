//! Cross-origin resource sharing (CORS) for browser applications.
//!
//! Without configured origins no CORS header is sent. Credentials mode is never allowed, so another
//! origin cannot use a browser's client certificate; it has to send a bearer token.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_http_api::ApiError;

const METHODS: &str = "GET, HEAD, POST";
const ALLOWED_HEADERS: &str = "Accept, Authorization, Cache-Control, Content-Type, \
    Idempotency-Key, If-None-Match, Last-Event-ID, Valid-Until, traceparent, tracestate";
const EXPOSED_HEADERS: &str = "Content-Disposition, Date, ETag, Location, Retry-After, \
    WWW-Authenticate, X-Creto-Chain-Hash, X-Creto-Cursor, X-Creto-Index, X-Creto-Outcome, \
    X-Creto-Times, X-Creto-Sequence, X-Creto-Time-Ms, X-Creto-Warning, X-Creto-Warning-Codes, \
    X-Creto-Advice, X-Creto-Advice-Codes, X-Creto-Syntax, X-Creto-Chain, X-Creto-Complete, \
    X-Creto-Stale-Since, Idempotency-Key, Valid-Until";
/// How long a browser may cache a preflight response, in seconds.
const MAX_AGE: &str = "600";

/// The allowed origins as browsers serialize them, or `*`. Never empty.
#[derive(Debug)]
pub(crate) struct Cors(Vec<String>);

/// Lower case, without a trailing slash or a default port.
fn serialize(origin: &str) -> Option<String> {
    if origin == "*" {
        return Some(origin.to_owned());
    }
    let lower = origin.to_ascii_lowercase();
    let uri: Uri = lower.parse().ok()?;
    let (scheme, authority) = (uri.scheme_str()?, uri.authority()?.as_str());
    let authority = match scheme {
        "http" => authority.trim_end_matches(":80"),
        "https" => authority.trim_end_matches(":443"),
        _ => authority,
    };
    let is_bare = uri.path() == "/" && !lower.contains(['*', '@', '?', '#']);
    is_bare.then(|| format!("{scheme}://{authority}"))
}

impl Cors {
    /// Returns `None` if no origin is given. Blank entries, as of an empty variable, are skipped.
    pub(crate) fn new(origins: &[String]) -> anyhow::Result<Option<Self>> {
        let origins = origins.iter().map(|origin| origin.trim()).filter(|text| !text.is_empty());
        let origins = origins.map(|origin| {
            serialize(origin).ok_or_else(|| {
                anyhow::anyhow!(
                    "{origin:?} is not an origin; write SCHEME://HOST[:PORT] without a path or \
                     wildcard, such as https://app.example.com, or * for every origin"
                )
            })
        });
        let origins: Vec<String> = origins.collect::<anyhow::Result<_>>()?;
        Ok((!origins.is_empty()).then_some(Self(origins)))
    }

    /// The value of `Access-Control-Allow-Origin` for a request, if its origin is allowed.
    pub(crate) fn allowed_origin(&self, request: &Request) -> Option<HeaderValue> {
        let origin = request.headers().get(header::ORIGIN)?;
        if self.0.iter().any(|allowed| allowed == "*") {
            return Some(HeaderValue::from_static("*"));
        }
        self.0.iter().any(|allowed| origin == allowed).then(|| origin.clone())
    }

    /// The response to a preflight request, which browsers send without credentials.
    pub(crate) fn preflight(&self, request: &Request) -> Option<Response> {
        let has = |name| request.headers().contains_key(name);
        if request.method() != Method::OPTIONS
            || !has(header::ORIGIN)
            || !has(header::ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        if self.allowed_origin(request).is_none() {
            let detail = "this origin is not allowed to make cross-origin requests";
            let error = ApiError::new(StatusCode::FORBIDDEN, "forbidden_origin", detail);
            let fix = "add it to --cors-origin, or to spec.api.cors.allowedOrigins";
            return Some(error.field("Origin").fix(fix).into_response());
        }
        let headers = [
            (header::ACCESS_CONTROL_ALLOW_METHODS, METHODS),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, ALLOWED_HEADERS),
            (header::ACCESS_CONTROL_MAX_AGE, MAX_AGE),
        ];
        Some((StatusCode::NO_CONTENT, headers).into_response())
    }

    /// Adds the CORS headers to a response. Errors need them too, or the page cannot read them.
    pub(crate) fn decorate(headers: &mut HeaderMap, allowed_origin: Option<HeaderValue>) {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = allowed_origin {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            let exposed = HeaderValue::from_static(EXPOSED_HEADERS);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn origins_are_serialized_as_browsers_send_them() {
        for (typed, expected) in [
            (" https://App.Example.com/ ", "https://app.example.com"),
            ("https://app.example.com:443", "https://app.example.com"),
            ("http://localhost:8080", "http://localhost:8080"),
            ("http://[::1]:80", "http://[::1]"),
            ("capacitor://localhost", "capacitor://localhost"),
            ("*", "*"),
        ] {
            assert_eq!(Cors::new(&[typed.to_owned()]).unwrap().unwrap().0, [expected]);
        }
        assert!(Cors::new(&[String::new()]).unwrap().is_none());
    }

    #[test]
    fn value_that_no_browser_would_send_is_an_error() {
        for typed in ["app.example.com", "https://a.example/app", "https://*.example.com", "null"] {
            assert!(Cors::new(&[typed.to_owned()]).unwrap_err().to_string().contains(typed));
        }
    }
}
