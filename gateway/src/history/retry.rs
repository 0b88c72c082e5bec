//! Repeats a read that began at a record which the gateway then found to be gone.

use super::TieredBackend;
use axum::{
    body::Body,
    extract::Request,
    http::{Method, StatusCode},
    response::Response,
};
use cretoai_http_api::{Layered, ReadBackend};

impl TieredBackend {
    /// Passes a request on, and repeats a refused read once if the first record advanced meanwhile.
    ///
    /// A read that names no start begins at the first record. The gateway knows that one only from
    /// the claims of the nodes and the reader's last response, and the read itself may correct both.
    pub(crate) async fn retry_from_first(self, api: Layered, request: Request) -> Response {
        if request.method() != Method::GET {
            return api.answer(request).await;
        }
        let (first, (head, body)) = (self.first().ok(), request.into_parts());
        let response = api.answer(Request::from_parts(head.clone(), body)).await;
        let is_refused = matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::GONE);
        if is_refused && self.first().ok() > first {
            return api.answer(Request::from_parts(head, Body::empty())).await;
        }
        response
    }
}
