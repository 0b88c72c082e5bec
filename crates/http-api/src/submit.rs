//! Submitting a payload, and waiting for its outcome.

use crate::{
    ApiError, Lookup, Progress, Submitted, json,
    naming::{named, naming, naming_header},
    openapi::{Binary, Refusal},
    outcomes::{early, expired, late, maybe_pruned, not_kept, undecided},
    parameters::{bad_query, permitted_topic},
    payloads::{JSON, PAYLOAD, check_content_type, has_type_of, read_body},
    request::{Api, of},
    spelling::{SUBMIT, check_spelling},
    writer::Writer,
};
use axum::{
    Extension, Json,
    body::Body,
    extract::{Query, Request, State, rejection::QueryRejection},
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use cretoai_client::{
    Naming,
    api::{BatchedPayload, PayloadStatus, Place},
};
use cretoai_serve::{Caller, Charge};
use cretoai_types::{Hash, Outcome, Payload, Sequence, Topic, VALIDITY_WINDOW_MS};
use futures::future::join_all;
use serde::Deserialize;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The status of a payload with its code, or its refusal.
pub(crate) type Settled = Result<(StatusCode, PayloadStatus), ApiError>;

/// The path with its document.
pub(crate) fn documented() -> OpenApiRouter<Arc<Api>> {
    OpenApiRouter::new().routes(routes!(submit))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SubmitQuery {
    /// How long to wait for the outcome, in milliseconds. With 0 the response comes at once.
    #[param(value_type = Option<u64>, maximum = 60_000)]
    wait: Option<String>,
    /// The topic of the payload. It is part of the payload's id, so send the same in every retry.
    #[param(min_length = 1, max_length = 64)]
    topic: Option<String>,
}

impl Api {
    async fn take_in(
        &self,
        query: &SubmitQuery,
        caller: Caller,
        writer: &Writer,
        request: Request,
    ) -> Settled {
        let now_ms = self.ledger.time_ms()?;
        let (Parts { headers, .. }, body) = request.into_parts();
        if has_type_of(&headers, &JSON) {
            return self.take_in_json(query, caller, writer, headers, body).await;
        }
        check_content_type(&headers, &PAYLOAD)?;
        let wait = self.wait(query.wait.as_deref())?;
        let topic = permitted_topic(query.topic.as_deref(), writer.topics.as_ref())?;
        let naming = naming(&headers, now_ms)?;
        let mut charge = self.receiving.charge(caller);
        let data = read_body(&PAYLOAD, &headers, body, &mut charge).await?;
        // The headers are part of the buffer that the connection read them into. The next request,
        // of whichever client, gets it while this client waits.
        drop((charge, headers));
        writer.check(topic.as_ref(), &data)?;
        // The body may have taken seconds.
        let now_ms = self.ledger.time_ms()?;
        self.settle(caller, topic, naming, data.into(), now_ms, wait).await
    }

    /// Takes in a payload as JSON, which also has its topic, key and time.
    async fn take_in_json(
        &self,
        query: &SubmitQuery,
        caller: Caller,
        writer: &Writer,
        headers: HeaderMap,
        body: Body,
    ) -> Settled {
        check_content_type(&headers, &JSON)?;
        let wait = self.wait(query.wait.as_deref())?;
        let bad = |field, detail: String| {
            ApiError::new(StatusCode::BAD_REQUEST, "bad_payload", detail).field(field).fix(
                "send {\"data\": \"BASE64\"}, with topic, idempotencyKey and validUntil beside it",
            )
        };
        let topic = query.topic.as_ref().map(|_| "topic");
        if let Some(field) = topic.or_else(|| naming_header(&headers)) {
            return Err(bad(field, format!("{field} must be inside the JSON body")));
        }
        let mut charge = self.receiving.charge(caller);
        let text = read_body(&JSON, &headers, body, &mut charge).await?;
        let one = json::object(&text);
        let one = one.map_err(|why| bad("data", format!("the body is not a payload: {why}")))?;
        drop((charge, headers, text));
        let now_ms = self.ledger.time_ms()?;
        let (topic, naming, data) = unpacked(one, writer, now_ms)?;
        self.settle(caller, topic, naming, data, now_ms, wait).await
    }

    /// Settles the payloads of a batch that came at `now_ms`. The ledger gets them together.
    pub(crate) async fn settle_all(
        &self,
        caller: Caller,
        batch: Vec<BatchedPayload>,
        writer: &Writer,
        now_ms: u64,
        wait: Duration,
    ) -> Vec<Settled> {
        let arrived = Instant::now();
        let (mut charge, overhead) = (self.waiting.charge(caller), self.ledger.overhead());
        let mut in_time = Vec::with_capacity(batch.len());
        // The ledger gets the payloads that may be in time, and only their names stay here.
        let take = |one: BatchedPayload| -> Result<(Naming, Option<Payload>), ApiError> {
            let (topic, naming, data) = unpacked(one, writer, now_ms)?;
            let payload = held(&mut charge, overhead, topic, naming, data)?;
            if naming.valid_until_ms <= now_ms {
                return Ok((naming, Some(payload)));
            }
            in_time.push(payload);
            Ok((naming, None))
        };
        let taken: Vec<_> = batch.into_iter().map(take).collect();
        let mut answers = self.ledger.submit_all(in_time, wait).into_iter();
        let settle = |taken: Result<(Naming, Option<Payload>), ApiError>| {
            let answer = if matches!(taken, Ok((_, None))) { answers.next() } else { None };
            async move {
                match (taken?, answer) {
                    ((naming, _), Some(answer)) => {
                        self.conclude(arrived, naming, answer.await?).await
                    }
                    ((naming, Some(late)), None) => {
                        Box::pin(self.earlier(late, naming, now_ms)).await
                    }
                    ((_, None), None) => Err(ApiError::internal("a payload got no result")),
                }
            }
        };
        join_all(taken.into_iter().map(settle)).await
    }

    /// Hands a payload that came at `now_ms` to the ledger, and returns its state at the end of its
    /// client's wait.
    async fn settle(
        &self,
        caller: Caller,
        topic: Option<Topic>,
        naming: Naming,
        data: Vec<u8>,
        now_ms: u64,
        wait: Duration,
    ) -> Settled {
        let arrived = Instant::now();
        let mut charge = self.waiting.charge(caller);
        let payload = held(&mut charge, self.ledger.overhead(), topic, naming, data)?;
        if naming.valid_until_ms <= now_ms {
            // This is rare, and would take most of the room of each submission.
            return Box::pin(self.earlier(payload, naming, now_ms)).await;
        }
        let submitted = self.ledger.submit(payload, wait).await?;
        self.conclude(arrived, naming, submitted).await
    }

    /// The answer about a payload that the ledger took in.
    async fn conclude(
        &self,
        arrived: Instant,
        naming: Naming,
        Submitted { id, progress }: Submitted,
    ) -> Settled {
        let named = |status: PayloadStatus| status.named(naming.key, naming.valid_until_ms);
        let told = match progress {
            Progress::Pending => {
                return Ok((StatusCode::ACCEPTED, named(PayloadStatus::pending(&id))));
            }
            Progress::Ordered(place) => Some(place),
            Progress::GivenUp => None,
        };
        let place = match told.map(|place| place.outcome) {
            Some(Outcome::Executed | Outcome::Crowded) => told,
            // Another copy of the payload may have executed. The first outcome counts.
            Some(Outcome::Expired | Outcome::Duplicate { .. } | Outcome::Early) | None => {
                // The client may not know the name of its payload, and needs it to ask again.
                let Ok(first) = self.first(id).await else { return Err(not_kept(&id, naming)) };
                first.or(told)
            }
        };
        let Some(place) = place else { return Err(not_kept(&id, naming)) };
        let status = named(PayloadStatus::ordered(&id, &place));
        match place.outcome {
            Outcome::Expired => Err(expired(&id, &place)),
            Outcome::Early => Err(early(&id, naming)),
            Outcome::Crowded => Ok((StatusCode::ACCEPTED, status)),
            _ => Ok((StatusCode::OK, status.after(arrived.elapsed()))),
        }
    }

    /// The place where a payload executed, for a client that submitted it once more.
    async fn first(&self, id: Hash) -> Result<Option<Place>, ApiError> {
        Ok(match self.ledger.lookup(id).await? {
            Some(Lookup::Final { place, .. }) if place.outcome == Outcome::Executed => {
                Some(repeated(place))
            }
            _ => None,
        })
    }

    /// The state of a payload whose time is over. A client whose connection broke does not know
    /// whether its first submission was in time. Without an answer it would submit the bytes under
    /// a new name, and they would execute twice.
    async fn earlier(&self, payload: Payload, naming: Naming, now_ms: u64) -> Settled {
        let status = self.ledger.status();
        let chain_id: Option<Hash> = status.chain_id.and_then(|id| id.parse().ok());
        let chain_id = chain_id.ok_or_else(|| ApiError::internal("the chain id is missing"))?;
        let older_id = self.ledger.older_id(&payload).await?;
        let id = older_id.unwrap_or_else(|| payload.id(chain_id));
        let late = late(&id, naming, now_ms, status.sequence);
        let named = |status: PayloadStatus| status.named(naming.key, naming.valid_until_ms);
        let executed = |place: Place| (StatusCode::OK, named(PayloadStatus::ordered(&id, &place)));
        // Such a payload needs no decision that tells whether it is too late.
        if let Some(place) = self.first(id).await? {
            return Ok(executed(place));
        }
        // A payload that executes after this question is found by the lookup.
        let is_too_late = self.ledger.is_too_late(payload).await?;
        let place = match self.ledger.lookup(id).await? {
            Some(Lookup::Pending) => {
                return Ok((StatusCode::ACCEPTED, named(PayloadStatus::pending(&id))));
            }
            Some(Lookup::Final { place, .. } | Lookup::Void(place)) => Some(place),
            None => None,
        };
        match place.map(|place| (place.outcome, place)) {
            Some((Outcome::Executed, place)) => Ok(executed(repeated(place))),
            Some((Outcome::Expired, place)) => Err(expired(&id, &place)),
            _ if !is_too_late => Err(undecided(&id, naming)),
            Some(_) => Err(late),
            None => Err(self.late_and_unknown(&id, naming, late, older_id.is_some()).await?),
        }
    }

    /// The refusal of a payload whose time is over and that is not here. It came too late, unless it
    /// executed in a record that was deleted. A node that joined a restored chain later has no
    /// records from `before_restore` either.
    async fn late_and_unknown(
        &self,
        id: &Hash,
        naming: Naming,
        late: ApiError,
        before_restore: bool,
    ) -> Result<ApiError, ApiError> {
        let first =
            if before_restore { Some(self.ledger.first()?) } else { self.ledger.pruned()? };
        let Some(first) = first.filter(|first| *first > Sequence(1)) else { return Ok(late) };
        let earliest_ms = naming.valid_until_ms.saturating_sub(VALIDITY_WINDOW_MS);
        let since = match self.ledger.first_since(first, earliest_ms).await {
            // The nodes behind a gateway refuse to say it if older records may be meant.
            Err(error) if error.status() == StatusCode::NOT_FOUND => first,
            since => since?,
        };
        // More records may have been deleted meanwhile.
        let first = self.ledger.first()?;
        Ok(if since > first { late } else { maybe_pruned(id, naming, first) })
    }
}

/// Reads a payload that came as JSON: its topic, its name and its bytes.
fn unpacked(
    one: BatchedPayload,
    writer: &Writer,
    now_ms: u64,
) -> Result<(Option<Topic>, Naming, Vec<u8>), ApiError> {
    let topic = permitted_topic(one.topic.as_deref(), writer.topics.as_ref())?;
    let until = one.valid_until.map(|ms| ms.to_string());
    let naming = named(one.idempotency_key.as_deref(), until.as_deref(), now_ms)?;
    let data = json::data(&one.data)?;
    writer.check(topic.as_ref(), &data)?;
    Ok((topic, naming, data))
}

/// The payload of a client that waits for its outcome, if there is room for one more. It takes
/// `overhead` beside its bytes.
fn held(
    charge: &mut Charge,
    overhead: usize,
    topic: Option<Topic>,
    naming: Naming,
    data: Vec<u8>,
) -> Result<Payload, ApiError> {
    if !charge.grow(overhead + data.len()) {
        return Err(ApiError::full("too many payloads wait for their outcome here", 1_000));
    }
    Ok(Payload { key: naming.key, valid_until_ms: naming.valid_until_ms, topic, data })
}

/// The place of an executed payload, as the outcome of a repeated submission.
fn repeated(place: Place) -> Place {
    Place { outcome: Outcome::Duplicate { executed_at: place.sequence }, ..place }
}

/// The path prefix that a reverse proxy removed. Anything that could name another host is ignored.
fn forwarded_prefix(headers: &HeaderMap) -> String {
    let is_path = |prefix: &&str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%".contains(&byte);
        prefix.starts_with('/') && !prefix.starts_with("//") && prefix.bytes().all(is_plain)
    };
    let prefix = headers.get("x-forwarded-prefix").and_then(|value| value.to_str().ok());
    let prefix = prefix.filter(|prefix| prefix.len() <= 256).filter(is_path);
    prefix.unwrap_or_default().trim_end_matches('/').to_owned()
}

/// Submits a payload, and waits for its outcome.
///
/// 200 says that the payload executed, by this or an earlier submission (`duplicate`). 202 says
/// that the server accepted it and that it may still execute until its `validUntil`. A node that
/// stops gives up payloads that it has not sealed yet. Send the same bytes with the same key and
/// time again until the status is 200 or 410: they execute at most once.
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
        Refusal<400>, Refusal<408>, Refusal<410>, Refusal<413>,
        Refusal<415>, Refusal<429>, Refusal<500>, Refusal<503>, Refusal<507>,
    )
)]
async fn submit(
    State(api): State<Arc<Api>>,
    query: Result<Query<SubmitQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    writer: Writer,
    request: Request,
) -> Result<Response, ApiError> {
    let answer = async {
        let Query(query) = query.map_err(bad_query)?;
        check_spelling(request.uri(), SUBMIT)?;
        let prefix = forwarded_prefix(request.headers());
        let taken = api.take_in(&query, of(caller), &writer, request);
        let (code, status) = taken.await?;
        if code != StatusCode::ACCEPTED {
            return Ok((code, Json(status)).into_response());
        }
        let location = HeaderValue::from_str(&format!("{prefix}/v1/payloads/{}", status.id));
        let location = location.map_err(|e| ApiError::internal(e.to_string()))?;
        Ok((code, [(header::LOCATION, location)], Json(status)).into_response())
    };
    let answer = answer.await;
    if answer.is_err() {
        api.ledger.count_refusal();
    }
    answer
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
        let naming = Naming { key: [0; 16], valid_until_ms: 0 };
        let take = |_: &u8| held(&mut charge, 499, None, naming, vec![1]).is_ok();
        assert_eq!((0..9).take_while(take).count(), 2, "a caller has a quarter");
    }
}
