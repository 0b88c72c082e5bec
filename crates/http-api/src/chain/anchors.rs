//! Serves record proofs to auditors, and closes periods. Neither reveals a payload, id or topic.
//!
//! A *record* is one of the ledger's batches of *payloads* (clients' bytes), numbered by
//! *sequence*. An auditor's *monitor* polls for *anchors*: a record's time and its *chain hash*,
//! which covers all history up to it. The proof is the record's header with the *receipt* (signed
//! proof) of a payload that *executed* (took effect) in it. The receipt carries the nodes'
//! signatures, and the header ties the chain hash to the time.
//!
//! An *extract*, the proof of all payloads of a *topic* (a label) in a period, needs an executed
//! payload after that period. A quiet ledger may have none, so `POST /v1/periods:close` *closes*
//! the period:
//!
//! 1. If a payload has executed at or after the period's end, nothing is left to do.
//! 2. Otherwise the server submits a payload without content, the *marker*, and waits until it has
//!    executed.
//! 3. It checks again, and repeats this a few times if necessary.

use crate::{
    backend::{
        context::{Api, LiveApi, SharedState, unix_ms},
        openapi::{Binary, ErrorResponse},
        parameters::{bad, bad_query, period, time},
        traits::resubmit_until_final,
    },
    chain::{
        extracts::{await_receipt, executed_in, last_record},
        records::{check_retained, path_sequence},
    },
    http::error::ApiError,
};
use axum::{
    Extension,
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_serve::Caller;
use cretoai_types::{OutcomeLeaf, Payload, Sequence, Topic, decode_first, merkle_root};
use cretoai_verify::{
    anchor::{RecordHeader, RecordProof},
    extract::{Content, Cursor, RecordHead, Scope},
    time::parse_at,
};
use serde::Deserialize;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The least time between two markers of one server. A caller may close periods without the
/// permission to write (the role `submit`), so it must not be able to flood the ledger.
const MARKER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request waits for one marker to execute.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a marker expires unless it has executed.
const MARKER_VALIDITY_MS: u64 = 10_000;
/// The most markers that one request submits.
const MARKER_ATTEMPTS: usize = 3;

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(anchor)).routes(routes!(close_period))
}

fn marker_topic() -> Result<Topic, ApiError> {
    Topic::new("creto.close").map_err(|error| ApiError::internal(error.to_string()))
}

/// Returns the sequence of the server's newest record.
fn newest(api: &Api) -> Result<Sequence, ApiError> {
    let newest = *api.ledger.newest()?.borrow();
    newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))
}

/// Returns the proof of a record's chain hash and time, without its payloads.
///
/// A record that executed no payload comes without a certificate.
#[utoipa::path(
    get,
    path = "/v1/anchors/{sequence}",
    tag = "records",
    params(
        ("sequence" = String, Path, pattern = "^(latest|[1-9][0-9]{0,17})$", example = "latest",
            description = "A sequence, or `latest` for the newest record that executed a payload"),
    ),
    responses(
        (status = 200, description = "The record proof",
            body = inline(Binary), content_type = "application/octet-stream"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn anchor(
    api: Api,
    text: Result<Path<String>, PathRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let (sequence, payload) = if text.as_ref().is_ok_and(|Path(text)| text == "latest") {
        // Monitors poll for `latest`. From now on, this server's extracts by default reach far
        // enough past their period (the *margin*) to include a record that a monitor has seen.
        api.is_monitored.store(true, Ordering::Relaxed);
        // A server that is behind the cluster cannot know that something does not exist. `absence`
        // is a function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
        let absence = api.absence()?;
        // No record follows the newest, so `last_record` searches backwards from there for one that
        // executed a payload.
        let (record, id) =
            last_record(&api, api.ledger.first()?, newest(&api)?.next()).await.map_err(absence)?;
        (Sequence(record.sequence), Some(id))
    } else {
        let sequence = path_sequence(text)?;
        check_retained(&api, sequence)?;
        let absence = api.absence()?;
        let record = api.ledger.records(sequence, 1, None).await?.records.pop();
        let record = record.filter(|record| record.sequence == sequence.0);
        let record = record.ok_or_else(|| absence(ApiError::unknown_record(sequence)))?;
        (sequence, executed_in(&record))
    };

    // Receipts are looked up by payload id. If the payload also executed in an earlier record, the
    // receipt is from that record, proves nothing about this one, and is dropped.
    let receipt = match payload {
        Some(id) => {
            Some(await_receipt(&api, id).await?).filter(|receipt| receipt.sequence == sequence)
        }
        None => None,
    };

    let proof = RecordProof::new(record_header(&api, sequence).await?, receipt);
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content_type, api.charged_body(caller, proof.encode())?).into_response())
}

/// Builds a record's header from the frames of an extract, which every backend serves.
///
/// An extract encodes a record as one frame with its `RecordHead`, followed by one frame for the
/// outcome of each payload. Each frame starts with its length, the `u32`. The head lacks only the
/// Merkle root of those outcomes, which is computed here.
async fn record_header(api: &Api, sequence: Sequence) -> Result<RecordHeader, ApiError> {
    // An extract has the outcomes of all topics, and the content of one. The content is not needed,
    // so this names the markers' topic, which has almost none.
    let scope = Scope { topic: marker_topic()?, since_ms: 0, until_ms: None };
    let damaged = || ApiError::internal(format!("record {sequence} has a malformed frame"));
    let mut cursor = Some(Cursor { sequence, frames: 0, last: sequence });
    let mut head = None;
    let mut hashes = Vec::new();

    // A large record takes several pages, of which only the first has the head.
    while let Some(position) = cursor {
        let page = api.ledger.extract_page(scope.clone(), position).await?;
        let mut frames = page.bytes.as_slice();
        if head.is_none() {
            head = Some(decode_first::<(u32, RecordHead)>(&mut frames).map_err(|_| damaged())?.1);
        }
        while !frames.is_empty() {
            let frame = decode_first::<(u32, OutcomeLeaf, Option<Content>)>(&mut frames);
            hashes.push(frame.map_err(|_| damaged())?.1.hash());
        }
        cursor = page.next;
    }

    let RecordHead { epoch, proposal, vertices, .. } = head.ok_or_else(damaged)?;
    Ok(RecordHeader::new(epoch, proposal, vertices, merkle_root(&hashes)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct CloseQuery {
    /// The end of the period, which must have passed, in any form that a search takes.
    #[param(value_type = u64, minimum = 0)]
    until: String,
    /// The start of the period. A relative one is resolved at the same instant as `until`.
    since: Option<String>,
}

/// Closes a period on a quiet chain, so that an extract can prove its end.
///
/// Unless a payload has executed since then, the server submits a marker to the topic
/// `creto.close`. A gateway requires the role `extract`. `X-Creto-Times` has the times to
/// request the extract with.
#[utoipa::path(
    post,
    path = "/v1/periods:close",
    tag = "entries",
    params(CloseQuery),
    responses(
        (status = 204, description = "A payload has executed at or after that time",
            headers(("X-Creto-Times" = String))),
        ErrorResponse<400>, ErrorResponse<500>, ErrorResponse<503>, ErrorResponse<507>,
    )
)]
async fn close_period(
    api: LiveApi,
    query: Result<Query<CloseQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(CloseQuery { until, since }) = query.map_err(bad_query)?;
    let now_ms = unix_ms();
    // `parse_at` rounds a fraction of a millisecond up, as in an extract, which is why the check
    // below allows 1 ms. `time` is the fallback, and words the error.
    let until_ms = parse_at(&until, now_ms).or_else(|_| time("until", &until))?;
    let since_at = |now_ms| period([("since", since.as_deref()), ("until", None)], now_ms);
    let [since_ms, _] = since_at(now_ms)?;
    // Only a relative start, such as `1h`, is returned to the caller. It is recognized by the
    // different time that it gives with another clock, here 0.
    let is_since_relative = since_at(0) != since_at(now_ms);
    let since_ms = if is_since_relative { since_ms } else { None };
    if until_ms > now_ms + 1 {
        return Err(bad("until", &until, "a time that has passed"));
    }

    // The response has the absolute times. A request for an extract with `until=1h` would resolve
    // that anew, to a later time that is not closed.
    let mut times = format!("until={until_ms}");
    times.extend(since_ms.map(|ms| format!("&since={ms}")));
    let closed = (StatusCode::NO_CONTENT, [("x-creto-times", times)]);

    // The mutex holds the earliest time for the next marker. It stays locked until the request
    // ends, so concurrent requests wait and can then be closed by the same marker.
    let mut next_marker = api.next_marker.lock().await;
    // One marker may not suffice: the node that stamps its record may have a slower clock than this
    // server, and a gateway learns of that record late.
    for _ in 0..MARKER_ATTEMPTS {
        if is_closed(&api, until_ms).await? {
            return Ok(closed.into_response());
        }
        sleep_until(*next_marker).await;
        if is_closed(&api, until_ms).await? {
            return Ok(closed.into_response());
        }

        *next_marker = Instant::now() + MARKER_INTERVAL;
        // The random key gives each marker its own id, so that none counts as a duplicate.
        let marker = Payload {
            key: rand::random(),
            valid_until_ms: api.live.time_ms()? + MARKER_VALIDITY_MS,
            topic: Some(marker_topic()?),
            data: b"{}".to_vec(),
        };
        resubmit_until_final(&*api.live, &[marker], MARKER_TIMEOUT).await?;
    }
    Err(ApiError::not_ready("chain time has not reached the end of the period"))
}

/// Returns whether a payload has executed at or after `until_ms`.
async fn is_closed(api: &Api, until_ms: u64) -> Result<bool, ApiError> {
    // `end` is the first record at or after that time. With equal bounds, `last_record` searches
    // only from there on, and fails with `period_not_reached` if it finds no executed payload.
    let end = api.ledger.first_since(api.ledger.first()?, until_ms).await?;
    match last_record(api, end, end).await {
        Err(error) if error.code() == "period_not_reached" => Ok(false),
        result => result.map(|_| true),
    }
}
