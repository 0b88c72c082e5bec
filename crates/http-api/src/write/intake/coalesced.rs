//! `POST /v1/intake:batch`: several intake requests in one HTTP request, as the client libraries
//! send concurrent `log` calls.
//!
//! An *intake request* stores log events as *entries* of the ledger, under a *topic* (label). Each
//! one here is *named*: it has its own idempotency key and expiry time. Its events are *final* once
//! they are stored for good.
//!
//! Invariant: each has the same effect and result as a request of its own. So its sender may retry
//! it alone or in another batch, and adds no copy. To ensure that, the handler builds a real HTTP
//! request for each, and passes them concurrently to the code of `POST /v1/intake/{topic}`.

use super::ingest;
use crate::{
    backend::{
        body::{BATCH, check_content_type, read_body},
        context::caller_of,
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{bad_query, permitted_topic},
    },
    http::{error::ApiError, json},
    write::{
        authorization::check_reserved,
        context::{WriteApi, WriteRouterState},
        shipper::Shipper,
    },
};
use axum::{
    Extension, Json,
    body::{Body, to_bytes},
    extract::{Query, Request, rejection::QueryRejection},
    http::{
        Extensions, StatusCode,
        header::{CONTENT_LENGTH, CONTENT_TYPE},
    },
};
use cretoai_client::{api::Problem, encoded};
use cretoai_control::api::decode_base64;
use cretoai_entry::IntakeResult;
use cretoai_serve::Caller;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::{router::OpenApiRouter, routes};

const MAX_REQUESTS: usize = 256;

pub(super) fn router() -> OpenApiRouter<Arc<WriteRouterState>> {
    OpenApiRouter::new().routes(routes!(intake_requests))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct TopicQuery {
    /// The topic of the entries.
    #[param(min_length = 1, max_length = 64, example = "audit")]
    topic: String,
}

/// Several named requests to the intake of one topic.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct IntakeBatch {
    /// 1 to 256 requests.
    requests: Vec<IntakeRequest>,
}

/// One named request with a single event.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct IntakeRequest {
    /// Its body in Base64.
    data: String,
    /// `application/json` or `application/octet-stream`.
    content_type: String,
    /// The subject, which overrides the event's own.
    subject: Option<String>,
    /// The same as the header `Idempotency-Key`.
    idempotency_key: String,
    /// The same as the header `Valid-Until`.
    valid_until: u64,
}

/// The results of several intake requests.
#[derive(Debug, Serialize, ToSchema)]
struct IntakeAnswers {
    /// One for each request, in their order.
    answers: Vec<IntakeAnswer>,
}

/// The response that one intake request would have got alone.
#[derive(Debug, Serialize, ToSchema)]
struct IntakeAnswer {
    /// Its status code.
    status: u16,
    /// Its result with the ids, if all its events are final.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<IntakeResult>,
    /// The reason, if they are not.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
}

fn bad_batch(detail: String) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "bad_batch", detail)
        .field("requests")
        .fix("send {\"requests\": [...]} with 1 to 256 of them, as /openapi.json says")
}

impl IntakeRequest {
    /// Returns the HTTP request that this one stands for. The extensions name its caller.
    fn into_http(self, topic: &str, extensions: &Extensions) -> Result<Request, ApiError> {
        if !matches!(&*self.content_type, "application/json" | cretoai_client::OCTETS) {
            return Err(bad_batch("a contentType is neither JSON nor an octet stream".into()));
        }
        let body =
            decode_base64(&self.data).ok_or_else(|| bad_batch("data is not Base64".into()))?;

        let mut target = format!("/v1/intake/{}?ids=true", encoded(topic));
        if let Some(subject) = self.subject {
            target += &format!("&subject={}&overrideSubject=true", encoded(&subject));
        }
        let mut request = Request::post(target)
            .header(CONTENT_TYPE, self.content_type)
            .header(CONTENT_LENGTH, body.len())
            .header("idempotency-key", self.idempotency_key.as_bytes())
            .header("valid-until", self.valid_until)
            .body(Body::from(body))
            .map_err(|error| bad_batch(format!("a key or a subject is unusable: {error}")))?;
        request.extensions_mut().clone_from(extensions);
        Ok(request)
    }
}

/// Runs one request through the intake's normal handler, and converts its response into a result.
async fn ingest_one(api: &WriteApi, request: Request) -> IntakeAnswer {
    let shipper = Shipper::of(&request);
    let stored = async {
        let body = ingest(api, &shipper, request).await?.into_body();
        // The server has built this body itself, so it needs no limit.
        let body = to_bytes(body, usize::MAX)
            .await
            .map_err(|error| ApiError::internal(error.to_string()))?;
        serde_json::from_slice(&body).map_err(|error| ApiError::internal(error.to_string()))
    };

    match stored.await {
        Ok(result) => {
            IntakeAnswer { status: StatusCode::OK.as_u16(), result: Some(result), problem: None }
        }
        Err(error) => {
            super::count_rejection(api, &shipper, &error);
            // A temporary failure becomes 503, as it does for a request of its own.
            let problem = Problem::from(&error.retryable());
            IntakeAnswer { status: problem.status, result: None, problem: Some(problem) }
        }
    }
}

/// Serves 1 to 256 named intake requests, and waits for their results.
///
/// Each has its own result, in order: the response of `POST /v1/intake/{topic}?ids=true`. Some may
/// be stored although others fail, so read the status of each.
#[utoipa::path(
    post,
    path = "/v1/intake:batch",
    tag = "entries",
    params(TopicQuery),
    request_body(content = IntakeBatch, content_type = "application/json", description = "At most 4 MiB"),
    responses(
        (status = 200, description = "A result for each request", body = IntakeAnswers),
        ErrorResponse<400>, ErrorResponse<408>, ErrorResponse<413>, ErrorResponse<415>, ErrorResponse<503>,
    )
)]
async fn intake_requests(
    api: WriteApi,
    query: Result<Query<TopicQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    request: Request,
) -> Result<Json<IntakeAnswers>, ApiError> {
    let Query(TopicQuery { topic }) = query.map_err(bad_query)?;
    let (parts, body) = request.into_parts();
    let permitted = permitted_topic(Some(&topic), parts.extensions.get::<TopicGrant>())?;
    // Some topics are written only by the server or by the admins.
    check_reserved(parts.extensions.get(), permitted.as_ref())?;
    // A server that is not ready says so before it reads the body.
    api.live.time_ms()?;

    check_content_type(&parts.headers, &BATCH)?;
    let mut charge = api.receiving.charge(caller_of(caller));
    let body = read_body(&BATCH, &parts.headers, body, &mut charge).await?;
    let IntakeBatch { requests } = json::object(&body)
        .map_err(|reason| bad_batch(format!("the body is not a batch: {reason}")))?;
    if !(1..=MAX_REQUESTS).contains(&requests.len()) {
        return Err(bad_batch(format!("the batch has {} requests", requests.len())));
    }

    // A malformed batch stores nothing, so that its sender can repeat each request alone.
    let requests = requests.into_iter().map(|request| request.into_http(&topic, &parts.extensions));
    let requests = requests.collect::<Result<Vec<_>, _>>()?;

    // From here on, each request has its own charge of memory, and counts in the rate limit by
    // itself.
    drop((body, charge));
    let results = join_all(requests.into_iter().map(|request| ingest_one(&api, request))).await;
    Ok(Json(IntakeAnswers { answers: results }))
}
