//! `POST /v1/payloads:batch`: several payloads in one request, each with its own result.
//!
//! A *payload* is the bytes that a client submits. It has *executed* once the ledger has stored it
//! for good, and it is *final* once its outcome cannot change. Its *key* (`Idempotency-Key`) and
//! its `Valid-Until`, together a [`Naming`], make a retry safe. A *gateway*, the proxy in front of
//! the ledger's nodes, *relays* its clients' writes to a node through this route.
//!
//! Invariant: a batch has the same effect as one request for each of its payloads, and counts as
//! that many. Each payload becomes final, or is rejected, by itself. A sender that names no key may
//! read only the status, so its batch succeeds only if every payload has executed.

use crate::{
    backend::{
        body::{BATCH, BINARY_BATCH, PAYLOAD_LIST, check_content_type, has_type_of, read_body},
        context::caller_of,
        extensions::RequestCounter,
        openapi::ErrorResponse,
        outcomes::{not_final_yet, retry_instructions, with_retry_key},
        parameters::bad_query,
    },
    http::{
        error::ApiError,
        json,
        spelling::{SUBMIT, check_spelling},
    },
    write::{
        authorization::WritePermissions,
        context::{WriteApi, WriteRouterState},
        idempotency::BatchDefaults,
        relay::{self, ACCEPT_POST},
        submit::SubmitResult,
    },
};
use axum::{
    Extension, Json,
    extract::{Query, Request, rejection::QueryRejection},
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Response},
    routing::post,
};
use cretoai_client::{
    Naming,
    api::{Batch, BatchAnswer, BatchAnswers, Problem},
};
use cretoai_serve::Caller;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The most payloads in one batch.
const MAX_PAYLOADS: usize = 256;
/// The route's path with its colon percent-encoded, as generated clients may write it.
const ENCODED_PATHS: [&str; 2] = ["/v1/payloads%3Abatch", "/v1/payloads%3abatch"];

/// Marks the error response to a batch of which some payloads have executed, or may still. A
/// gateway's middleware reads it, so that it does not treat the request as one that stored nothing.
#[derive(Clone, Copy, Debug)]
pub struct PartlyAccepted;

/// Returns the route with its OpenAPI description.
pub(crate) fn router() -> OpenApiRouter<Arc<WriteRouterState>> {
    let router = OpenApiRouter::new().routes(routes!(submit_batch));
    ENCODED_PATHS.into_iter().fold(router, |router, path| router.route(path, post(submit_batch)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct BatchQuery {
    /// How long to wait for the outcomes, in milliseconds. With 0 the response comes at once.
    #[param(value_type = Option<u64>, maximum = 60_000)]
    wait: Option<String>,
    /// The topic of the payloads that have none of their own.
    #[param(min_length = 1, max_length = 64)]
    topic: Option<String>,
}

/// Submits 1 to 256 payloads, and waits for their outcomes.
///
/// Each payload has its own result, in the order of the request: the response that
/// `POST /v1/payloads` would have given. Some payloads may execute although others are rejected. A
/// server that accepts none now responds with 503 to the whole request. So that no loss goes
/// unnoticed, a batch without any key and without `wait=0` gets 200 only if all of it executed.
/// Otherwise the problem has the results as `answers`, and the key and time for a retry.
#[utoipa::path(
    post,
    path = "/v1/payloads:batch",
    tag = "payloads",
    params(
        BatchQuery,
        ("Idempotency-Key" = Option<String>, Header, min_length = 1, max_length = 255,
            description = "A UUID or any other short string, for the payloads that have no key of \
                their own. Send it with Valid-Until. A retry of the batch executes nothing twice, \
                and equal payloads within it stay separate."),
        ("Valid-Until" = Option<u64>, Header,
            description = "The end of validity of the payloads that have none of their own, Unix \
                milliseconds, 1 to 45 s ahead. Send the same in every retry."),
    ),
    request_body(content = Batch, content_type = "application/json", description = "At most 4 MiB"),
    responses(
        (status = 200, description = "A result for each payload", body = BatchAnswers),
        ErrorResponse<400>, ErrorResponse<408>, ErrorResponse<410>, ErrorResponse<413>, ErrorResponse<415>, ErrorResponse<503>,
    )
)]
async fn submit_batch(
    api: WriteApi,
    query: Result<Query<BatchQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    permissions: WritePermissions,
    request_counter: Option<Extension<RequestCounter>>,
    request: Request,
) -> Result<Response, ApiError> {
    let caller = caller_of(caller);
    // Only a gateway may send the binary form, which has its own handler and response.
    if permissions.is_relay() && has_type_of(request.headers(), &BINARY_BATCH) {
        let status = relay::submit(&api, caller, &permissions, request).await;
        return Ok(status.inspect_err(|_| api.live.count_rejection())?.into_response());
    }

    // An error of this block rejects the whole batch. Otherwise it yields the result of each
    // payload, and the error to send instead of a 200 if the batch had to execute whole and did
    // not.
    let submit = async {
        let Query(query) = query.map_err(bad_query)?;
        check_spelling(request.uri(), SUBMIT)?;
        // A server that is not ready says so before it reads the body.
        let now_ms = api.live.time_ms()?;
        let wait = api.wait(query.wait.as_deref())?;
        let mut defaults = BatchDefaults::read(query.topic, request.headers(), now_ms)?;

        let mut batch = read_batch(&api, caller, request).await?;
        if let Some(Extension(RequestCounter(count))) = request_counter {
            // Each payload counts as a request, and the first was counted with the request itself.
            count(batch.payloads.len() - 1);
        }

        // Reading the body may have taken seconds.
        let now_ms = api.live.time_ms()?;

        // A sender that does not wait, and a gateway, expect results that are not final. For any
        // other sender without a key the server generates one. `generated` thus also says that the
        // batch must execute whole, or else fail with that key for the retry.
        let reads_outcomes = wait.is_zero() || permissions.is_relay();
        let generated =
            if reads_outcomes { None } else { defaults.generate_key(&batch.payloads, now_ms) };
        defaults.apply(&mut batch.payloads, now_ms)?;

        // With a key that was just generated, no payload can be a retry. `settle_all` submits the
        // payloads and waits for their outcomes.
        let is_new = generated.is_some();
        let settled =
            api.settle_all(caller, batch.payloads, is_new, &permissions, now_ms, wait).await;
        let failure = generated.and_then(|idempotency| batch_failure(&settled, idempotency));
        let results = settled.into_iter().map(|settled| batch_item(&api, settled)).collect();
        Ok::<_, ApiError>((BatchAnswers { answers: results }, failure))
    };
    let (results, failure) = submit.await.inspect_err(|_| api.live.count_rejection())?;

    let results = unless_not_ready(results)?;
    if let Some(failure) = failure {
        // A result has `payload` if it has executed or still may, and otherwise `problem`.
        let is_accepted = |result: &BatchAnswer| result.payload.is_some();
        let is_partly_accepted = results.answers.iter().any(is_accepted);
        let mark = if is_partly_accepted { Some(Extension(PartlyAccepted)) } else { None };
        let failure = failure.member("answers", serde_json::json!(results.answers));
        return Ok((mark, failure).into_response());
    }

    // This tells a gateway that it may send its next batches in the binary form.
    let offer = if permissions.is_relay() { Some([(ACCEPT_POST, PAYLOAD_LIST)]) } else { None };
    Ok((offer, Json(results)).into_response())
}

/// Returns the error for a batch of which some payloads have not executed. It is 503 while a retry
/// can help any of them, and otherwise the error of the first rejected payload. Returns `None` if
/// all have executed.
fn batch_failure(settled: &[SubmitResult], idempotency: Naming) -> Option<ApiError> {
    let is_temporary = |result: &&SubmitResult| match result {
        Ok((status, _)) => *status != StatusCode::OK,
        Err(error) => {
            error.status().is_server_error() || error.status() == StatusCode::TOO_MANY_REQUESTS
        }
    };
    let undecided = settled.iter().filter(is_temporary).count();

    let error = if undecided > 0 {
        not_final_yet(&format!("{undecided} of {} payloads are", settled.len()), idempotency).fix(
            format!(
                "{}; repeat until each of `answers` has the status 200",
                retry_instructions(idempotency)
            ),
        )
    } else {
        let mut results = settled.iter().enumerate();
        let (index, error) =
            results.find_map(|(index, result)| Some((index, result.as_ref().err()?)))?;
        let detail = format!("payload {index} of the batch: {}", Problem::from(error).detail);
        let fix = format!("correct what `answers` names, and {}", retry_instructions(idempotency));
        ApiError::new(error.status(), error.code(), detail).fix(fix)
    };
    Some(with_retry_key(error, idempotency))
}

/// Fails the whole batch if the server was not ready for any of its payloads. Clients and proxies
/// turn to another server only if the status of the response says so.
fn unless_not_ready(results: BatchAnswers) -> Result<BatchAnswers, ApiError> {
    let is_not_ready = |result: &BatchAnswer| {
        result.problem.as_ref().is_some_and(|problem| problem.code == "not_ready")
    };
    match results.answers.first().and_then(|result| result.problem.as_ref()) {
        Some(problem) if results.answers.iter().all(is_not_ready) => {
            Err(ApiError::not_ready(&problem.detail))
        }
        _ => Ok(results),
    }
}

/// Reads and parses the JSON body, which must have 1 to [`MAX_PAYLOADS`] payloads.
async fn read_batch(api: &WriteApi, caller: Caller, request: Request) -> Result<Batch, ApiError> {
    let (Parts { headers, .. }, body) = request.into_parts();
    check_content_type(&headers, &BATCH)?;
    let mut charge = api.receiving.charge(caller);
    let bytes = read_body(&BATCH, &headers, body, &mut charge).await?;

    let bad = |detail: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_batch", detail).field("payloads").fix(
            "send {\"payloads\": [{\"data\": \"BASE64\"}]} with 1 to 256 of them, as /openapi.json \
             says",
        )
    };
    let batch: Batch =
        json::object(&bytes).map_err(|reason| bad(format!("the body is not a batch: {reason}")))?;
    match batch.payloads.len() {
        1..=MAX_PAYLOADS => Ok(batch),
        count => Err(bad(format!("the batch has {count} payloads"))),
    }
}

/// Converts the result of one payload into its item of the response, and counts a rejection.
fn batch_item(api: &WriteApi, settled: SubmitResult) -> BatchAnswer {
    match settled {
        Ok((code, payload)) => {
            BatchAnswer { status: code.as_u16(), payload: Some(payload), problem: None }
        }
        Err(error) => {
            api.live.count_rejection();
            let problem = Problem::from(&error);
            BatchAnswer { status: problem.status, payload: None, problem: Some(problem) }
        }
    }
}
