//! `GET /v1/entries/{id}`: returns the event of an entry, as it was sent.
//!
//! The ledger stores *payloads*: byte strings of limited size, identified by their hash. A payload
//! has *executed* once the ledger has accepted it for good, and is *erased* if the admins have
//! hidden it. An *entry* is a payload that wraps an event, such as a log line. It holds the event
//! itself, only its digest, or the ids of further payloads that hold its *parts*.
//!
//! Each payload may have a *topic*, a label on which read permissions depend. *Retention* deletes
//! the oldest payloads. Parts are written before their entry, so an entry can outlive them.
//!
//! A large event is streamed part by part. Its last part is sent only if the whole event matches
//! the entry's digest, so a complete response is always the right one.

use crate::{
    backend::{
        context::{Api, SharedState, caller_of},
        grant::{ResolvedTopic, TopicGrant, allowed_by_id},
        openapi::{Binary, ErrorResponse},
        outcomes::erased,
        parameters::{bad_path, payload_id},
        parts::is_gone,
        traits::Lookup,
    },
    chain::lookup::recorded_topic,
    http::error::ApiError,
};
use aws_lc_rs::digest::{Context, SHA256};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{Path, rejection::PathRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_client::OCTETS;
use cretoai_entry::{Content, Stored, read};
use cretoai_serve::Caller;
use cretoai_types::{Hash, MAX_PAYLOAD_DATA, Outcome, Topic};
use futures::{StreamExt, future::ready, stream};
use std::{io, sync::Arc};
use utoipa_axum::{router::OpenApiRouter, routes};

/// The number of parts of one event that are read concurrently.
const PART_READS: usize = 4;

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(get_entry))
}

fn not_found(code: &'static str, id: Hash, reason: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, code, format!("payload {id} {reason}"))
        .field("id")
        .fix(format!("GET /v1/payloads/{id} returns the payload as it is stored"))
}

/// Returns the content of an executed payload, or `None` if it is neither an entry nor a part.
///
/// A payload whose topic is not in `access` gives the same error as an unknown one. `allowed_by_id`
/// checks that, and also stores the topic in `resolved` for a gateway's log of requests.
async fn read_stored(
    api: &Api,
    id: Hash,
    access: Option<&TopicGrant>,
    resolved: Option<&ResolvedTopic>,
) -> Result<Option<Stored>, ApiError> {
    match api.ledger.lookup(id, None).await?.required()? {
        Lookup::Final { place: position, payload }
            if position.outcome == Outcome::Executed
                && allowed_by_id(access, resolved, payload.topic.as_ref().map(Topic::as_str)) =>
        {
            Ok(read(&payload.data))
        }
        // An executed payload without bytes has been erased. Only a caller that may read its topic
        // learns that, so the topic is read from the ledger's record of the payload.
        Lookup::Void(position)
            if position.outcome == Outcome::Executed
                && allowed_by_id(
                    access,
                    resolved,
                    recorded_topic(api, &id, &position).await?.as_deref(),
                ) =>
        {
            Err(erased(&id, &position))
        }
        // The payload is pending, has not executed, or is forbidden. Despite its name,
        // `hidden_payload` is the 404 for an unknown id, and has nothing to do with erasure.
        _ => Err(api.ledger.hidden_payload(id).await),
    }
}

/// Reads the part `id` of the event of `entry`.
async fn part(
    api: Api,
    entry: Hash,
    id: Hash,
    access: Option<TopicGrant>,
) -> Result<Vec<u8>, ApiError> {
    // `resolved` is `None`, because it is for the payload that the request names. A part that is
    // unknown, deleted or no part at all counts as missing, and any other error is passed on.
    match read_stored(&api, id, access.as_ref(), None).await {
        Ok(Some(Stored::Part(part))) => Ok(part.data),
        Err(error) if error.status() != StatusCode::NOT_FOUND && !is_gone(&error) => Err(error),
        _ => {
            // A node that is still copying older records may yet get the part, and responds with
            // 503.
            api.check_backfill()?;
            let detail = format!("entry {entry} is incomplete: its part {id} is not here");
            Err(ApiError::new(StatusCode::NOT_FOUND, "missing_part", detail)
                .field("id")
                .fix("ask a server that keeps older records"))
        }
    }
}

/// Returns the event of an entry as it was sent, reassembled if it is stored in parts.
#[utoipa::path(
    get,
    path = "/v1/entries/{id}",
    tag = "entries",
    params(
        ("id" = String, Path, pattern = "^[0-9a-f]{64}$", description = "The id of the entry"),
    ),
    responses(
        (status = 200, description = "The event", body = inline(Binary),
            content_type = "application/octet-stream"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn get_entry(
    api: Api,
    id: Result<Path<String>, PathRejection>,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
    resolved: Option<Extension<ResolvedTopic>>,
) -> Result<Response, ApiError> {
    let id = payload_id(&id.map_err(bad_path)?.0)?;
    let access = access.map(|Extension(access)| access);
    let Some(Stored::Entry(entry)) =
        read_stored(&api, id, access.as_ref(), resolved.as_deref()).await?
    else {
        return Err(not_found("not_an_entry", id, "is not an entry"));
    };

    let content_type = [(header::CONTENT_TYPE, OCTETS)];
    let (size, ids) = match entry.content {
        Content::Inline(event) => {
            return Ok((content_type, api.charged_body(caller, event)?).into_response());
        }
        // The entry's topic is configured to store no events, only their digests.
        Content::Withheld => return Err(not_found("digest_only", id, "has only a salted digest")),
        Content::Parts { size, ids } => (size, ids),
    };

    // The parts in flight count against the server's memory limit: those that are being read, and
    // one that is being sent.
    let mut charge = api.responding.charge(caller_of(caller));
    if !charge.grow((PART_READS + 1) * MAX_PAYLOAD_DATA) {
        return Err(ApiError::overloaded("this server holds too many unread responses"));
    }
    let reads =
        stream::iter(ids).map(move |part_id| part(api.clone(), id, part_id, access.clone()));
    let mut parts = reads.buffered(PART_READS).boxed();
    // The first part is read before the response begins. It is the one that retention deletes
    // first, and its absence can then still be reported with a status. A later failure can only
    // abort the body.
    let first = parts.next().await.transpose()?.unwrap_or_default();

    let digest = entry.digest;
    let mut hasher = Context::new(&SHA256);
    let mut sent = 0;
    let verify_part = move |part: Result<Vec<u8>, ApiError>| {
        // The closure owns the reservation, so that it lasts as long as the body.
        let _held = &charge;
        let part = part.map_err(|_| io::Error::other("a part of the event cannot be read"))?;
        hasher.update(&part);
        sent += part.len();
        let is_too_long = sent > size;
        let ends_with_wrong_digest = sent == size && hex::encode(hasher.clone().finish()) != digest;
        if is_too_long || ends_with_wrong_digest {
            return Err(io::Error::other("the parts do not match the digest of the entry"));
        }
        Ok(Bytes::from(part))
    };
    let body = Body::from_stream(stream::once(ready(Ok(first))).chain(parts).map(verify_part));
    Ok((content_type, [(header::CONTENT_LENGTH, size.to_string())], body).into_response())
}
