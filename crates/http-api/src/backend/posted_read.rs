//! Searches, counts and exports whose parameters are in the body of a POST.
//!
//! Proxies log URLs, so a search for a password would copy it into another log. Such a request is
//! rewritten into the equivalent GET before anything else examines it. Authorization, the access
//! log and the routes therefore cannot tell the two forms apart. For example, `POST
//! /v1/counts?topic=a` with the body `q=ada` becomes `GET /v1/counts?topic=a&q=ada`.

use crate::{
    backend::{
        body::{PARAMETERS, check_content_type, content_length, read_body_with_length},
        context::caller_of,
    },
    http::{error::ApiError, layer::Layered},
};
use axum::{
    Extension,
    body::{Body, HttpBody},
    extract::Request,
    http::{Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_serve::{Budget, Caller};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use std::sync::{Arc, LazyLock};

/// The routes on which a POST is a read.
pub(crate) const ROUTES: [&str; 3] = ["/v1/entries", "/v1/counts", "/v1/export"];
/// The bytes that a form may have unescaped, as `curl --data` sends them, but a URI may not.
const NOT_IN_URI: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');
/// The memory budget for all forms that are being received. A gateway (the proxy in front of the
/// nodes) reads a form before it checks the token. Forms therefore do not share the budget of
/// writes, which callers without a token could otherwise use up.
static RECEIVING: LazyLock<Arc<Budget>> = LazyLock::new(|| Budget::new(16 << 20));

/// Marks a request that arrived as a POST, and that [`rewrite_posted_read`] has turned into a GET.
#[derive(Clone, Copy, Debug)]
pub struct PostedRead;

/// Returns true if a request is a read that has its parameters in its body.
#[must_use]
pub fn is_posted_read(method: &Method, path: &str) -> bool {
    method == Method::POST && ROUTES.contains(&path)
}

/// Turns a request for which [`is_posted_read`] holds into the equivalent GET. A layer that reads
/// the method or the query string calls this first.
///
/// # Errors
/// The body is not a form, is too large, or does not arrive. The request is then a GET without the
/// parameters of its body, and must be refused with this error.
pub async fn rewrite_posted_read(request: &mut Request) -> Result<(), ApiError> {
    *request.method_mut() = Method::GET;
    request.extensions_mut().insert(PostedRead);

    let body = std::mem::replace(request.body_mut(), Body::empty());
    let length = content_length(request.headers());
    if body.is_end_stream() || length == Some(0) {
        return Ok(());
    }

    check_content_type(request.headers(), &PARAMETERS)?;
    let caller = caller_of(request.extensions().get::<Caller>().copied().map(Extension));
    let form = match read_body_with_length(&PARAMETERS, length, body, &mut RECEIVING.charge(caller))
        .await
    {
        // A body of unknown length has turned out to be empty, so it adds no parameters.
        Err(error) if error.code() == "empty" => return Ok(()),
        form => form?,
    };

    let uri = with_parameters(request.uri(), &form).ok_or_else(|| {
        let detail = "the parameters are too long once they are percent-encoded";
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
            .field("body")
            .fix("send a shorter query")
    })?;
    *request.uri_mut() = uri;
    request.headers_mut().remove(header::CONTENT_LENGTH);
    Ok(())
}

/// Appends the parameters of a form to those of a URI. Returns `None` if that gets too long.
fn with_parameters(uri: &Uri, form: &[u8]) -> Option<Uri> {
    // A form that comes from a file usually ends in a line break, which belongs to no value.
    let end = form.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    let form = percent_encode(&form[..end], NOT_IN_URI);
    let target = match uri.query().filter(|query| !query.is_empty()) {
        Some(query) => format!("{}?{query}&{form}", uri.path()),
        None => format!("{}?{form}", uri.path()),
    };

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Passes a posted read to the router as a GET.
pub(crate) async fn serve(router: Layered, mut request: Request) -> Response {
    match rewrite_posted_read(&mut request).await {
        Ok(()) => router.handle(request).await,
        Err(error) => error.into_response(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use axum::extract::Query;

    #[test]
    fn unescaped_characters_of_a_form_keep_their_values() {
        let characters = ('\0'..='\u{ff}').filter(|character| !"%&+".contains(*character));
        let value: String = characters.collect();
        let form = format!("q={value}&contains=a%26b+c\r\n");
        let uri = with_parameters(&Uri::from_static("/v1/counts?topic=a"), form.as_bytes());
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&uri.unwrap()).unwrap();
        let expected = [("topic", "a"), ("q", &value), ("contains", "a&b c")];
        assert_eq!(pairs, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}
