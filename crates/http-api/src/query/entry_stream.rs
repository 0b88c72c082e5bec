//! `GET /v1/stream/entries`: server-sent events for new entries, by a search that repeats as the
//! ledger grows.
//!
//! An *entry* is a stored event with its metadata. The ledger (the *chain*) grows by *records*,
//! which are batches numbered by *sequence*; each holds *payloads*, the byte strings that carry
//! entries. A cursor is a sequence and an index in that record. *Pruned* records are old ones that
//! this server has deleted.
//!
//! The stream's position advances only past matches that were sent, so a client that resumes from
//! the last id gets every entry once.
//!
//! A stream goes through these stages:
//!
//! 1. It sends its starting position as an id, and any notices about the query as comments.
//! 2. Whenever the ledger has records after the position, it searches them and sends the matches.
//!    If there is none for `HEARTBEAT`, it sends the position alone.
//! 3. It sends the event `end` with a reason and the position, from which the client can resume.

use crate::{
    backend::{
        context::{Api, SharedState, caller_of},
        extensions::AccessCheck,
        grant::TopicGrant,
        openapi::ErrorResponse,
        streams::StreamSlot,
    },
    http::{error::ApiError, history::ends_stream, notices::joined},
    query::{
        advice::{forbidden_topics, query_advice},
        filter::{Filter, cursor},
        matches::{Matches, OLDER_WARNING},
    },
};
use axum::{
    Extension,
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_entry::Cursor;
use cretoai_search::Search;
use cretoai_serve::Caller;
use cretoai_types::Sequence;
use futures::{StreamExt, stream};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use utoipa_axum::{router::OpenApiRouter, routes};

/// The server closes every connection at a certain age. A stream ends itself before that, so that
/// it can still send the event `end`.
const MAX_AGE: Duration = Duration::from_secs(540);
/// How often an idle stream sends its position. It checks the reader's permissions at least as
/// often.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// The pause before a search that may find little, so that a busy chain causes few searches.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(follow_entries))
}

/// Follows entries: server-sent events, one for each entry, in order.
///
/// An event `entry` has an `EntryView` as its data and a cursor as its id, so a client that
/// reconnects with `Last-Event-ID` gets every entry once. Without `from` or a cursor, the stream
/// begins with the next decision. An event `end` gives the reason why the server ends the stream.
/// An event `unevaluated` has the `count` of events that exceeded a profile's budget or a bound.
#[utoipa::path(
    get,
    path = "/v1/stream/entries",
    tag = "entries",
    params(
        Filter,
        ("Last-Event-ID" = Option<String>, Header, description = "Takes the place of `cursor`"),
    ),
    responses(
        (status = 200, description = "The stream",
            body = String, content_type = "text/event-stream"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<503>,
    )
)]
async fn follow_entries(
    api: Api,
    uri: Uri,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
    access: Option<Extension<AccessCheck>>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let filter = Filter::parse(&uri, &mut [])?;
    // `echo` is the response header that names the syntax in which `q` was read.
    let echo = filter.echo()?;
    // `topics` are those that the caller may read, and the search is narrowed to them.
    let mut search = filter.search(topics.as_deref(), &api.rules())?;
    if let Some(last) = headers.get("last-event-id") {
        search.cursor = Some(cursor("Last-Event-ID", &String::from_utf8_lossy(last.as_bytes()))?);
    }

    let newest = api.ledger.newest()?;
    let executed = newest.borrow().ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
    // A `from` of 0 means that the request names no first record. Without a cursor either, the
    // stream starts after the newest record.
    let mut position = match (search.cursor, search.from) {
        (None, 0) => end_of(executed.0),
        (None, from) => end_of(from - 1),
        (Some(cursor), from) => cursor.max(end_of(from.saturating_sub(1))),
    };
    let first = api.ledger.first()?;
    if position < end_of(first.0.saturating_sub(1)) {
        return Err(api.ledger.pruned_error("from", first));
    }
    // Sequence 0 stands for the chain's definition and has no entries, so the search starts at 1.
    position = position.max(end_of(0));

    let slot = api.streams.acquire(caller_of(caller));
    let slot =
        slot.ok_or_else(|| ApiError::overloaded("this server has reached its limit of streams"))?;
    let access = access.map(|Extension(access)| access);
    let deadline = Instant::now() + MAX_AGE;

    // The stream opens with its position, and with any notices as SSE comments.
    let mut start = format!("id: {position}\n\n");
    let warning = forbidden_topics(&search, topics.as_deref());
    for text in [warning.as_slice(), query_advice(&search)].into_iter().filter_map(joined) {
        start += &format!(": {}\n\n", text.replace(['\r', '\n'], " "));
    }

    // The body outlives the request, so `detached` gives it backends that are not tied to it.
    let follower = Follower {
        api: api.detached(),
        search,
        position,
        newest,
        access,
        slot,
        deadline,
        has_warned: false,
    };
    // The state becomes `None` with the event `end`, and the next poll then ends the body.
    let events = stream::unfold(Some(follower), |follower| async move {
        let mut follower = follower?;
        Some(match follower.next().await {
            Ok(events) => (events, Some(follower)),
            Err(reason) => {
                let cursor = follower.position.to_string();
                let data = serde_json::json!({ "reason": reason, "cursor": cursor });
                (format!("event: end\ndata: {data}\n\n").into(), None)
            }
        })
    });

    let events = stream::iter([Bytes::from(start)]).chain(events);
    // `x-accel-buffering` tells nginx to pass each event on at once.
    let response_headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok((response_headers, echo, Body::from_stream(events.map(Ok::<_, Infallible>))).into_response())
}

/// Returns the position after every payload of a record.
const fn end_of(sequence: u64) -> Cursor {
    Cursor { sequence, index: u32::MAX }
}

/// The state of one stream.
struct Follower {
    api: Api,
    search: Search,
    /// Every match up to here has been sent.
    position: Cursor,
    /// The newest record of the ledger, or `None` once the server is stopping.
    newest: watch::Receiver<Option<Sequence>>,
    /// Tells whether the reader still has the permissions with which the stream began. It is `None`
    /// if the server does not authenticate its callers.
    access: Option<AccessCheck>,
    /// The stream's share of the server's limit on streams, which another client can take over.
    slot: StreamSlot,
    /// When the stream reaches `MAX_AGE`.
    deadline: Instant,
    /// Whether the stream has said that older nodes may match other entries.
    has_warned: bool,
}

impl Follower {
    /// Waits for the next events or a heartbeat. An error is the reason to end the stream.
    async fn next(&mut self) -> Result<Bytes, &'static str> {
        const STOPPING: &str = "this server is stopping";
        if Instant::now() >= self.deadline {
            return Err("a stream ends after nine minutes");
        }
        if self.slot.is_revoked() {
            return Err("another client needs the place of this stream");
        }

        let heartbeat = Instant::now() + HEARTBEAT;
        while let Some(remaining) = heartbeat.checked_duration_since(Instant::now()) {
            let newest = self.newest.borrow_and_update().ok_or(STOPPING)?;
            if self.access.as_ref().is_some_and(|AccessCheck(is_allowed)| !is_allowed()) {
                return Err("the reader's rights have ended or changed");
            }
            // A server that has fallen behind the cluster ends the stream. The client can then go
            // on at another server, instead of waiting here in silence.
            if self.api.ledger.is_catching_up() == Ok(true) {
                return Err("this server is behind");
            }

            if self.position < end_of(newest.0) {
                match self.read(newest).await {
                    // The page had no match, but the position has advanced.
                    Ok(events) if events.is_empty() => {}
                    Ok(events) => return Ok(events),
                    // The records are gone for good, or the archive that holds them has a fault
                    // that waiting does not cure.
                    Err(error) if ends_stream(&error) => return Err(error.code()),
                    // Overload passes. The position is unchanged, so the next round reads the same
                    // page.
                    Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {}
                    Err(error) if error.code() == "pruned" => {
                        return Err("the next record is pruned here");
                    }
                    Err(_) => return Err("this server cannot read the ledger"),
                }
            } else if let Ok(Err(_)) = timeout(remaining, self.newest.changed()).await {
                return Err(STOPPING);
            }
            sleep(PAUSE).await;
        }
        Ok(format!("id: {}\n\n", self.position).into())
    }

    /// Searches one page up to `newest`, formats its events, and advances the position.
    async fn read(&mut self, newest: Sequence) -> Result<Bytes, ApiError> {
        let Cursor { sequence, index } = self.position;
        // `end_of` marks a record that has been sent in full.
        let is_record_done = index == u32::MAX;
        self.search.from = if is_record_done { sequence + 1 } else { sequence };
        self.search.to = newest.0;
        self.search.cursor = Some(self.position);
        let Matches { found, is_other_version } = self.api.locate(&self.search).await?;
        // A search skips a damaged record, but a stream promises every entry, and so fails.
        if let Some(sequence) = found.unreadable {
            return Err(self.api.ledger.unreadable_error(sequence));
        }

        let mut events = String::new();
        if is_other_version && !self.has_warned {
            self.has_warned = true;
            events += &format!(": {OLDER_WARNING}\n");
        }
        // These events were too costly to read in full, so some matches may be missing.
        if found.unevaluated > 0 {
            let data = serde_json::json!({ "count": found.unevaluated });
            events += &format!("event: unevaluated\ndata: {data}\n\n");
        }
        // `describe` adds the fields that are derived from each event, such as the actor.
        for described in &self.api.describe(&self.search, found.entries).await? {
            let data = serde_json::to_string(described)
                .map_err(|error| ApiError::internal(error.to_string()))?;
            events += &format!("id: {}\nevent: entry\ndata: {data}\n\n", described.entry.cursor());
        }

        // The events count against the server's memory limit until the client has read them.
        let mut charge = self.api.responding.charge(self.slot.caller);
        if !charge.grow(events.len()) {
            return Err(ApiError::overloaded("this server holds too many unread responses"));
        }
        // A page without a cursor has reached the end of its range.
        self.position = found.next.unwrap_or(end_of(newest.0));
        Ok(charge.hold(events))
    }
}
