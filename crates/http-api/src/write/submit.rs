//! `POST /v1/payloads`: submits a payload, and waits for its outcome. The batch route shares this
//! logic.
//!
//! A *payload* is the bytes that a client submits, with an optional label, its *topic*. The nodes
//! *order* it by a *decision*, which is stored as a numbered *record*. Each submission is a *copy*
//! of the payload, and an ordered copy has one of these outcomes:
//!
//! - `Executed`: it has joined the ledger (200).
//! - `Duplicate`: an earlier copy has executed (200).
//! - `Expired`: it was ordered after its `Valid-Until` (410, unless another copy has executed).
//! - `Early`: it was ordered before its validity began, 60 s before its `Valid-Until` (503, unless
//!   another copy has executed).
//! - `Crowded`: the node that accepted it has used up its share of the ids that the ledger
//!   remembers to detect duplicates. It may be ordered again (202).
//!
//! A payload that is not ordered yet is *pending* (202). An outcome is *final* if it cannot change.
//! A [`Place`] is the position and the outcome of an ordered payload. To *settle* a payload is to
//! submit it and turn its state at the end of the client's wait into a result.
//!
//! A payload's id covers its `Idempotency-Key` and `Valid-Until` (together a [`Naming`]), and an id
//! executes at most once. A retry therefore gets the outcome of the first attempt, even after its
//! validity has ended. Such an *expired* submission is not handed to the ledger as a new one:
//! `resolve_expired` finds out what became of its earlier attempts.

mod head;

use crate::{
    backend::{
        body::{JSON, PAYLOAD, read_body_with_length},
        openapi::{Binary, ErrorResponse},
        outcomes::{
            early, expired, late, maybe_pruned, not_final_yet, not_kept, undecided, with_retry_key,
        },
        parameters::permitted_topic,
        traits::{Lookup, Progress, Submitted},
    },
    http::{caching::add_defaults, error::ApiError, json},
    write::{
        authorization::WritePermissions,
        context::{WriteApi, WriteRouterState},
        idempotency::validate_idempotency,
    },
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_client::{
    Naming,
    api::{BatchedPayload, PayloadStatus, Place},
};
use cretoai_serve::{Caller, Charge};
use cretoai_types::{Hash, Outcome, Payload, Sequence, Topic, VALIDITY_WINDOW_MS};
use futures::future::{join, join_all};
use head::{Head, SubmitQuery, bad_payload};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use utoipa_axum::{router::OpenApiRouter, routes};

/// The buffer size that fits the JSON of any status.
const RESPONSE_BYTES: usize = 512;

/// The HTTP status and the response body for one payload, or its error.
pub(crate) type SubmitResult = Result<(StatusCode, PayloadStatus), ApiError>;

/// Returns the route with its OpenAPI description.
pub(crate) fn router() -> OpenApiRouter<Arc<WriteRouterState>> {
    OpenApiRouter::new().routes(routes!(submit))
}

impl WriteApi {
    /// Reads the body of a submission, submits the payload, and builds the response.
    async fn respond(&self, head: Head) -> Result<Response, ApiError> {
        let Head { caller, permissions, wait, prefix, form, mut has_key, content_length, body } =
            head;
        let mut charge = self.receiving.charge(caller);
        let is_binary = form.is_some();
        let limits = if is_binary { &PAYLOAD } else { &JSON };
        let data = read_body_with_length(limits, content_length, body, &mut charge).await?;
        drop(charge);

        // The time is read again, because the body may have taken seconds.
        // `form` has the topic, key and validity of a binary body. A JSON body holds its own.
        let (now_ms, topic, idempotency, data) = match form {
            Some((topic, idempotency)) => {
                permissions.check(topic.as_ref(), &data)?;
                (self.live.time_ms()?, topic, idempotency, data)
            }
            None => {
                let parsed = json::object::<BatchedPayload>(&data);
                drop(data);
                let bad =
                    |reason| bad_payload("data", format!("the body is not a payload: {reason}"));
                let item = parsed.map_err(bad)?;
                let now_ms = self.live.time_ms()?;
                has_key = item.idempotency_key.is_some();
                let (topic, idempotency, data) = unpack(item, &permissions, now_ms)?;
                (now_ms, topic, idempotency, data)
            }
        };

        let settled = self.settle(caller, topic, idempotency, data, now_ms, wait).await;

        // A sender without a key may read only the status, and would mistake a 202 for success.
        // Only three kinds of sender expect a 202: one that chose a key and so can retry, one that
        // asked not to wait, and a gateway (the proxy in front of the nodes, which *relays* its
        // clients' writes), because it learns outcomes by following the ledger.
        let reads_outcome = has_key || wait.is_zero() || permissions.is_relay();
        let (code, status) =
            if reads_outcome { settled? } else { require_final(settled, idempotency)? };

        status_response(code, &status, &prefix)
    }

    /// Submits the payloads of a batch that came at `now_ms` together, and returns their results in
    /// order. `is_new` says that the server has chosen their keys, so that none of them is a retry.
    ///
    /// It takes three steps: it classifies each payload as rejected, in time or expired, it submits
    /// those in time while it looks up the expired ones, and it merges the results.
    pub(crate) async fn settle_all(
        &self,
        caller: Caller,
        batch: Vec<BatchedPayload>,
        is_new: bool,
        permissions: &WritePermissions,
        now_ms: u64,
        wait: Duration,
    ) -> Vec<SubmitResult> {
        let arrived = Instant::now();
        let mut charge = self.waiting.charge(caller);
        let overhead = self.live.overhead();
        let mut in_time = Vec::with_capacity(batch.len());
        let mut late = Vec::new();
        // An error means that the backend accepts no new payloads from this caller now.
        let admission = self.live.admit_payloads();

        // A payload that is still valid goes into `in_time`, and its class is `Some` of its key and
        // validity. The lookup of an expired one goes into `late`, and its class is `None`.
        let classify = |item: BatchedPayload| -> Result<Option<Naming>, ApiError> {
            // A backend that admits no new payloads must still see a possible retry: only the id
            // shows whether its first attempt can still execute.
            let may_be_retry = !is_new && item.idempotency_key.is_some();
            if !may_be_retry {
                admission.clone()?;
            }
            let (topic, idempotency, data) = unpack(item, permissions, now_ms)?;
            let payload = charged_payload(&mut charge, overhead, topic, idempotency, data)?;
            if idempotency.valid_until_ms <= now_ms {
                late.push(self.resolve_expired(payload, idempotency, now_ms));
                return Ok(None);
            }
            in_time.push(payload);
            Ok(Some(idempotency))
        };

        let classified: Vec<_> = batch.into_iter().map(classify).collect();
        let (submitted, late) = join(self.live.submit_all(in_time, wait), join_all(late)).await;

        // Skips the rejected (`Err`) and the expired (`None`), which leaves one for each `in_time`.
        let idempotency_keys = classified.iter().flatten().flatten().copied();
        let conclude = |(idempotency, submitted): (Naming, Result<Submitted, ApiError>)| async move {
            self.conclude(arrived, idempotency, submitted?).await
        };
        let concluded = join_all(idempotency_keys.zip(submitted).map(conclude).collect::<Vec<_>>());

        // Merges the two kinds of results back into the order of the batch.
        let mut concluded = concluded.await.into_iter();
        let mut late = late.into_iter();
        let result = |class: Result<Option<Naming>, ApiError>| {
            let was_in_time = class?.is_some();
            let result = if was_in_time { concluded.next() } else { late.next() };
            result.unwrap_or_else(|| Err(ApiError::internal("a payload got no result")))
        };
        classified.into_iter().map(result).collect()
    }

    /// Hands a payload that came at `now_ms` to the ledger, and returns its state at the end of its
    /// client's wait.
    async fn settle(
        &self,
        caller: Caller,
        topic: Option<Topic>,
        idempotency: Naming,
        data: Vec<u8>,
        now_ms: u64,
        wait: Duration,
    ) -> SubmitResult {
        let arrived = Instant::now();
        let mut charge = self.waiting.charge(caller);
        let payload = charged_payload(&mut charge, self.live.overhead(), topic, idempotency, data)?;
        if idempotency.valid_until_ms <= now_ms {
            // Boxed, because this rare future would make up most of the size of every submission's.
            return Box::pin(self.resolve_expired(payload, idempotency, now_ms)).await;
        }
        let submitted = self.live.submit(payload, wait).await?;
        self.conclude(arrived, idempotency, submitted).await
    }

    /// Converts the progress that the backend reports for a payload into the result for its client.
    async fn conclude(
        &self,
        arrived: Instant,
        idempotency: Naming,
        Submitted { id, progress }: Submitted,
    ) -> SubmitResult {
        let with_key =
            |status: PayloadStatus| status.named(idempotency.key, idempotency.valid_until_ms);
        let reported = match progress {
            Progress::Pending => {
                return Ok((StatusCode::ACCEPTED, with_key(PayloadStatus::pending(&id))));
            }
            Progress::Ordered(position) => Some(position),
            // The backend gave the payload up, and knows no position.
            Progress::Abandoned => None,
        };

        let position = match reported.map(|position| position.outcome) {
            Some(Outcome::Executed | Outcome::Crowded) => reported,
            // This copy did not execute, but another one may have. That execution is the outcome.
            Some(Outcome::Expired | Outcome::Duplicate { .. } | Outcome::Early) | None => {
                // If the lookup fails, `not_kept` replaces its error, because that names the key.
                // The client may not know the key of its payload, and needs it for a retry.
                let Ok(first) = self.first_execution(id, idempotency).await else {
                    return Err(not_kept(&id, idempotency));
                };
                first.or(reported)
            }
        };

        let Some(position) = position else { return Err(not_kept(&id, idempotency)) };
        let status = with_key(PayloadStatus::ordered(&id, &position));
        match position.outcome {
            Outcome::Expired => Err(expired(&id, &position)),
            Outcome::Early => Err(early(&id, idempotency)),
            // A payload that was crowded out may be ordered again, so it is not final.
            Outcome::Crowded => Ok((StatusCode::ACCEPTED, status)),
            _ => Ok((StatusCode::OK, status.after(arrived.elapsed()))),
        }
    }

    /// Returns the position at which a payload executed, if it did, marked as a duplicate for the
    /// client that has submitted it again.
    async fn first_execution(
        &self,
        id: Hash,
        idempotency: Naming,
    ) -> Result<Option<Place>, ApiError> {
        let found = self.ledger.lookup(id, Some(idempotency.valid_until_ms)).await?.found();
        Ok(found.and_then(|found| found.execution()).map(as_duplicate))
    }

    /// Returns the outcome of a payload whose validity has ended.
    ///
    /// A client whose connection broke does not know whether its first submission was in time.
    /// Without this result it would submit the bytes under a new key, and they would execute twice.
    pub(crate) async fn resolve_expired(
        &self,
        payload: Payload,
        idempotency: Naming,
        now_ms: u64,
    ) -> SubmitResult {
        let status = self.ledger.status();
        let chain_id: Option<Hash> = status.chain_id.and_then(|id| id.parse().ok());
        let chain_id = chain_id.ok_or_else(|| ApiError::internal("the chain id is missing"))?;
        // A restore from a backup starts a chain with a new id, which every payload id covers. A
        // payload that was valid only before the restore has its id from the older chain.
        let older_id = self.live.older_id(&payload).await?;
        let id = older_id.unwrap_or_else(|| payload.id(chain_id));

        // The error for a payload that certainly came too late. Two cases below return it.
        let late = late(&id, idempotency, now_ms, status.sequence);
        let with_key =
            |status: PayloadStatus| status.named(idempotency.key, idempotency.valid_until_ms);
        let executed =
            |position: Place| (StatusCode::OK, with_key(PayloadStatus::ordered(&id, &position)));

        // A payload that has executed needs no decision that tells whether it is too late.
        if let Some(position) = self.first_execution(id, idempotency).await? {
            return Ok(executed(position));
        }

        // `is_too_late` says that no later decision can execute the payload. It comes before the
        // second lookup, which thus finds a payload that executes during the check.
        let is_too_late = self.live.is_too_late(payload).await?;
        let position = match self.ledger.lookup(id, Some(idempotency.valid_until_ms)).await?.found()
        {
            Some(Lookup::Pending) => {
                return Ok((StatusCode::ACCEPTED, with_key(PayloadStatus::pending(&id))));
            }
            // Both mean that it was ordered. `Void` lacks its bytes, which are not needed here.
            Some(Lookup::Final { place: position, .. } | Lookup::Void(position)) => Some(position),
            None => None,
        };

        match position.map(|position| (position.outcome, position)) {
            Some((Outcome::Executed, position)) => Ok(executed(as_duplicate(position))),
            Some((Outcome::Expired, position)) => Err(expired(&id, &position)),
            // It has not executed, but a decision that was proposed in time may still execute it.
            _ if !is_too_late => Err(undecided(&id, idempotency)),
            // It was ordered without executing, and now never will execute.
            Some(_) => Err(late),
            None => Err(self.late_and_unknown(&id, idempotency, late, older_id.is_some()).await?),
        }
    }

    /// Returns the error for an expired payload that is in none of this server's records. That is
    /// `late`, unless the payload may have executed in a record that the server lacks.
    ///
    /// A server lacks the records that it has *pruned* (deleted for their age). `before_restore`
    /// says that the payload was valid only before a restore from a backup. A node that joined
    /// after that restore never had the records of that time, although it has pruned nothing.
    ///
    /// The outer `Err` means that the check itself has failed.
    async fn late_and_unknown(
        &self,
        id: &Hash,
        idempotency: Naming,
        late: ApiError,
        before_restore: bool,
    ) -> Result<ApiError, ApiError> {
        let first =
            if before_restore { Some(self.ledger.first()?) } else { self.ledger.pruned()? };
        // `first` is the oldest record here. If none precedes it, the lookup has missed nothing.
        let Some(first) = first.filter(|first| *first > Sequence(1)) else { return Ok(late) };

        // `since` is the first record here from the time at which the payload became valid.
        let earliest_ms = idempotency.valid_until_ms.saturating_sub(VALIDITY_WINDOW_MS);
        let since = match self.ledger.first_since(first, earliest_ms).await {
            // The nodes behind a gateway return this error if that time may lie before `first`.
            Err(error) if error.is_before_first() => first,
            since => since?,
        };

        // More records may have been deleted meanwhile, so `first` is read again. If it is older
        // than `since`, the server has every record in which the payload could have executed.
        let first = self.ledger.first()?;
        let has_whole_validity = since > first;
        Ok(if has_whole_validity { late } else { maybe_pruned(id, idempotency, first) })
    }
}

/// Renders a payload's status as JSON. A 202 also gets the `Location` at which the outcome will
/// appear, after the `prefix` that a reverse proxy has removed.
fn status_response(
    code: StatusCode,
    status: &PayloadStatus,
    prefix: &str,
) -> Result<Response, ApiError> {
    let mut body = Vec::with_capacity(RESPONSE_BYTES);
    serde_json::to_writer(&mut body, status).map_err(|e| ApiError::internal(e.to_string()))?;
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    if code == StatusCode::ACCEPTED {
        let location = HeaderValue::try_from(format!("{prefix}/v1/payloads/{}", status.id));
        let location = location.map_err(|e| ApiError::internal(e.to_string()))?;
        headers.insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Lets only a final payload succeed, for a sender such as `curl --fail` that reads just the
/// status. The sender has chosen no key, so a temporary error tells it the one for a retry.
fn require_final(settled: SubmitResult, idempotency: Naming) -> SubmitResult {
    let error = match settled {
        Ok((StatusCode::ACCEPTED, status)) => {
            not_final_yet(&format!("payload {} is", status.id), idempotency)
                .member("id", status.id.into())
        }
        Err(error) if error.status().is_server_error() => error,
        settled => return settled,
    };
    Err(with_retry_key(error, idempotency))
}

/// Validates a payload that came as JSON, and returns its topic, its key and validity, and its
/// bytes.
fn unpack(
    item: BatchedPayload,
    permissions: &WritePermissions,
    now_ms: u64,
) -> Result<(Option<Topic>, Naming, Vec<u8>), ApiError> {
    let topic = permitted_topic(item.topic.as_deref(), permissions.topics.as_ref())?;
    let until = item.valid_until.map(|ms| ms.to_string());
    let idempotency =
        validate_idempotency(item.idempotency_key.as_deref(), until.as_deref(), now_ms)?;
    let data = json::data(&item.data)?;
    permissions.check(topic.as_ref(), &data)?;
    Ok((topic, idempotency, data))
}

/// Builds a payload, and charges its bytes and `overhead` to its client for the wait. Fails with
/// 429 if the client's share of the memory is used up.
fn charged_payload(
    charge: &mut Charge,
    overhead: usize,
    topic: Option<Topic>,
    idempotency: Naming,
    data: Vec<u8>,
) -> Result<Payload, ApiError> {
    if !charge.grow(overhead + data.len()) {
        let retry_after_ms = 1_000;
        return Err(ApiError::full(
            "too many payloads wait for their outcome here",
            retry_after_ms,
        ));
    }
    Ok(Payload { key: idempotency.key, valid_until_ms: idempotency.valid_until_ms, topic, data })
}

/// Marks the position of an executed payload as the outcome of a repeated submission.
fn as_duplicate(position: Place) -> Place {
    Place { outcome: Outcome::Duplicate { executed_at: position.sequence }, ..position }
}

/// Submits a payload, and waits for its outcome.
///
/// 200 says that the payload executed, by this or an earlier submission (`duplicate`). A payload
/// that is still undecided gets 503 with the `Idempotency-Key` and `Valid-Until` for a retry, or 202
/// if the request has a key or `wait=0`. It may then still execute until its `validUntil`. Send the
/// same bytes with the same key and time again until the status is 200 or 410: they execute at most
/// once.
#[utoipa::path(
    post,
    path = "/v1/payloads",
    tag = "payloads",
    params(
        SubmitQuery,
        ("Idempotency-Key" = Option<String>, Header, min_length = 1, max_length = 255,
            description = "A UUID or any other short string, a part of the payload's id. Send it \
                with Valid-Until, and both unchanged in every retry."),
        ("Valid-Until" = Option<u64>, Header,
            description = "The end of the payload's validity, Unix milliseconds, 1 to 45 s ahead. \
                It is a part of the payload's id, so send the same in every retry."),
    ),
    request_body(
        content(
            (inline(Binary) = "application/octet-stream"),
            (BatchedPayload = "application/json"),
        ),
        description = "1 to 131072 bytes, or JSON with them, the topic, the key and the time",
    ),
    responses(
        (status = 200, description = "The payload executed", body = PayloadStatus),
        (status = 202, description = "The payload was accepted and may still execute",
            body = PayloadStatus,
            headers(("Location" = String, description = "The path that shows its outcome, \
                after the request's X-Forwarded-Prefix"))),
        ErrorResponse<400>, ErrorResponse<408>, ErrorResponse<410>, ErrorResponse<413>,
        ErrorResponse<415>, ErrorResponse<429>, ErrorResponse<500>, ErrorResponse<503>, ErrorResponse<507>,
    )
)]
pub(crate) fn submit(api: WriteApi, request: Request) -> impl Future<Output = Response> {
    // An `async fn` would hold a copy of the request for as long as its client waits.
    let head = Head::read(&api, request);
    async move {
        let response = match head {
            Ok(head) => api.respond(head).await,
            Err(error) => Err(error),
        };
        let mut response = response.unwrap_or_else(|error| {
            api.live.count_rejection();
            error.into_response()
        });

        // This route bypasses the middleware that adds the caching and security headers.
        add_defaults(response.headers_mut());
        response
    }
}

/// Returns true if [`submit`] is the handler of this request.
pub(crate) fn is_submission(request: &Request) -> bool {
    request.method() == Method::POST && request.uri().path() == "/v1/payloads"
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_serve::Budget;
    use std::net::{IpAddr, Ipv4Addr};

    #[test]
    fn a_payload_of_one_byte_counts_with_all_the_memory_that_it_takes() {
        let budget = Budget::new(4_000);
        let mut charge = budget.charge(Caller::from(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        let idempotency = Naming { key: [0; 16], valid_until_ms: 0 };
        let take = |_: &u8| charged_payload(&mut charge, 499, None, idempotency, vec![1]).is_ok();
        assert_eq!((0..9).take_while(take).count(), 2, "a caller has a quarter");
    }
}
