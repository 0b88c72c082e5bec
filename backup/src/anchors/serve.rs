//! The archiver's routes for the anchor log.

use super::{Anchorer, Query};
use bytes::Bytes;
use cretoai_verify::extract::Cursor;
use http::{HeaderValue, Response, StatusCode, Uri, header::CONTENT_TYPE};
use http_body_util::Full;
use tokio::sync::Semaphore;

/// Bounds the packs in memory, so that readers cannot starve archiving.
static READERS: Semaphore = Semaphore::const_new(2);

fn response(status: StatusCode, media_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

impl Anchorer {
    /// The response, if the path is one of the log's.
    pub(crate) async fn respond(&self, uri: &Uri) -> Option<Response<Full<Bytes>>> {
        match (uri.path(), Query::parse(uri.query().unwrap_or_default())) {
            ("/status/anchors", _) => {
                let status = serde_json::json!(*self.status()).to_string();
                Some(response(StatusCode::OK, "application/json", status))
            }
            ("/v1/anchors", Some(query)) => Some(self.respond_with_page(query).await),
            ("/v1/anchors", None) => {
                let help = "the parameters are since, until and cursor, all numbers\n";
                Some(response(StatusCode::BAD_REQUEST, "text/plain", help.into()))
            }
            _ => None,
        }
    }

    async fn respond_with_page(&self, query: Query) -> Response<Full<Bytes>> {
        let _permit = READERS.acquire().await;
        match self.page(query).await {
            Ok((text, next)) => {
                let mut page = response(StatusCode::OK, "application/octet-stream", text);
                if let Some(next) = next {
                    page.headers_mut().insert(Cursor::HEADER, next.into());
                }
                page
            }
            Err(error) => {
                response(StatusCode::SERVICE_UNAVAILABLE, "text/plain", error.to_string())
            }
        }
    }

    /// Lines for `/metrics`.
    pub(crate) fn metrics(&self) -> String {
        let name = "creto_archiver_witnessed_timestamp_seconds";
        format!("# TYPE {name} gauge\n{name} {}\n", self.status().witnessed_at.unwrap_or(0))
    }
}
