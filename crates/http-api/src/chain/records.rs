//! Serves the chain in order: a page of records, one record, and a stream of server-sent events.
//!
//! The *chain* is the ledger's history. A *record* is one batch of it that the nodes agreed on,
//! numbered by *sequence*. It lists *payloads* (clients' byte strings), each with an optional
//! *topic* (a label, on which read permissions depend). *Retention* deletes (*prunes*) the oldest
//! records, and may do so in the middle of a request.
//!
//! Invariant: a stream holds at most one page of records, and reads the next only when its reader
//! has consumed that. A slow reader is therefore slowed down and misses nothing. A reader that was
//! away continues from any sequence that is still stored. The stream of a reader that consumes
//! nothing for half a minute ends, and its last event names the sequence.
//!
//! The server may be a node, or a *gateway*, the proxy that compares the responses of several
//! nodes. Every stream that the server ends closes with the event `end`, which has the reason and
//! the sequence to resume from.

use crate::{
    backend::{
        binary_record::StreamForm,
        context::{Api, SharedState, caller_of},
        extensions::AccessCheck,
        grant::{TopicGrant, allowed},
        openapi::ErrorResponse,
        parameters::{
            MAX_INTEGER, bad_path, bad_query, number, readable_topic, sequence, time, vertex,
        },
        streams::StreamSlot,
    },
    http::{
        caching::etag_headers,
        error::ApiError,
        history::ends_stream,
        spelling::{RECORDS, STREAM, check_spelling},
    },
};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::{RecordPage, RecordView};
use cretoai_serve::Caller;
use cretoai_types::{Sequence, Topic};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::{
    convert::Infallible,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The most records in one page.
const PAGE_RECORDS: u64 = 256;
/// The server closes every connection at a certain age. A stream ends itself before that, so that
/// it can still send the event `end`.
const MAX_STREAM_AGE: Duration = Duration::from_secs(540);
/// An idle stream sends a comment after this time.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a reader may take for one piece of an event before its stream ends.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes in one piece. A large event has up to 35 MiB, and its reader may be slow.
const PIECE_BYTES: usize = 64 << 10;
/// How often a stream checks that its reader may still read.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stream waits when the server cannot read or hold its next record.
const RETRY_DELAY: Duration = Duration::from_millis(100);

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Tells nginx to pass each event on. It would otherwise wait until the events fill a buffer.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(follow)).routes(routes!(one_record))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ListQuery {
    /// The first sequence. The default is 1, the oldest.
    #[param(value_type = Option<u64>, minimum = 1)]
    from: Option<String>,
    /// Leaves out the records before this time, Unix milliseconds. RFC 3339 is accepted too.
    #[param(value_type = Option<u64>, minimum = 0)]
    time: Option<String>,
    /// Leaves out the records before this vertex: its validator's id and its height, such as 2/77.
    #[param(pattern = "^[0-9]{1,9}/[1-9][0-9]{0,17}$")]
    vertex: Option<String>,
    /// Lists only records with payloads of this topic, and of their payloads only these.
    #[param(min_length = 1, max_length = 64)]
    topic: Option<String>,
    /// The most records in the page. The default is 256.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 256)]
    limit: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct FollowQuery {
    /// The first sequence. The default is the next decision.
    #[param(value_type = Option<u64>, minimum = 1)]
    from: Option<String>,
    /// Shows only payloads of this topic.
    #[param(min_length = 1, max_length = 64)]
    topic: Option<String>,
}

/// Removes the payloads that the caller may not read, or that are not in the `requested` topic.
fn filter_payloads(page: &mut RecordPage, topics: Option<&TopicGrant>, requested: Option<&Topic>) {
    for record in &mut page.records {
        record.payloads.retain(|payload| {
            let topic = payload.topic.as_deref();
            allowed(topics, topic)
                && requested.is_none_or(|requested| topic == Some(requested.as_str()))
        });
    }

    // The history reader finds records by a hash of the topic, so it may list some without it.
    page.records.retain(|record| requested.is_none() || !record.payloads.is_empty());
}

/// Fails if the record `from` is pruned here. The response would otherwise omit it silently.
/// `field` is the parameter that the error blames.
///
/// A caller that also reads `ledger.first()` must do so before this call. In the other order,
/// retention could advance after the check, and the caller would skip records unnoticed.
pub(crate) fn is_kept(
    api: &Api,
    field: &'static str,
    from: Option<Sequence>,
) -> Result<(), ApiError> {
    match (api.ledger.pruned()?, from) {
        (Some(first), Some(from)) if from < first => Err(api.ledger.pruned_error(field, first)),
        _ => Ok(()),
    }
}

/// Returns the first record of a list: the latest of those that the parameters `from`, `time` and
/// `vertex` name, and at least `first`, the oldest one here.
///
/// It fails if `time` or `vertex` may name a pruned record. The caller has checked `from`.
async fn page_start(
    api: &Api,
    from: Option<Sequence>,
    first: Sequence,
    time_text: Option<&str>,
    vertex_text: Option<&str>,
) -> Result<Sequence, ApiError> {
    let from = from.unwrap_or(Sequence(1));
    let mut start = from.max(first);

    if let Some(text) = time_text {
        let time_ms = time("time", text)?;
        start = api.ledger.first_since(start, time_ms).await?;
        // If the search for the time ends at the oldest record here, pruned records may be at or
        // after that time too. The list is then complete only if `from`, which defaults to 1,
        // excludes all pruned ones.
        let may_reach_pruned = start <= api.ledger.first()?;
        let must_be_kept = if may_reach_pruned { Some(from) } else { None };
        is_kept(api, "time", must_be_kept)?;
    }

    // A vertex is a block of payloads from one node, addressed by that node (its lane) and a
    // height. `ordered` is the record that includes it.
    if let Some(text) = vertex_text {
        let (lane, height) = vertex(text)?;
        let ordered = api.ledger.ordered(lane, height).await?;
        is_kept(api, "vertex", Some(ordered))?;
        start = start.max(ordered);
    }
    Ok(start)
}

/// Returns the record after the one that the header `Last-Event-ID` names, if there is that header.
fn resume_sequence(headers: &HeaderMap) -> Result<Option<Sequence>, ApiError> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let last = number("Last-Event-ID", &text, 0..=MAX_INTEGER)?;
    Ok(Some(Sequence(last).next()))
}

/// Lists records in order.
///
/// A page holds only records that the server has executed. They are equal on all nodes. A page that
/// is shorter than its limit need not be the last one: continue from `next`.
#[utoipa::path(
    get,
    path = "/v1/records",
    tag = "records",
    params(ListQuery),
    responses(
        (status = 200, description = "At most 256 records, and the next sequence",
            body = RecordPage, headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list(
    api: Api,
    uri: Uri,
    query: Result<Query<ListQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(bad_query)?;
    // Unknown parameters are ignored, but this rejects one that looks like a misspelt known one.
    check_spelling(&uri, RECORDS)?;
    let from = sequence("from", query.from.as_deref())?;
    // `topics` are those that the caller may read, and requesting another one fails with 403.
    let topic = readable_topic(query.topic.as_deref(), topics.as_deref())?;
    let first = api.ledger.first()?;
    is_kept(&api, "from", from)?;
    let limit =
        query.limit.map_or(Ok(PAGE_RECORDS), |text| number("limit", &text, 1..=PAGE_RECORDS))?;

    let start =
        page_start(&api, from, first, query.time.as_deref(), query.vertex.as_deref()).await?;
    let read = |start| api.ledger.records(start, limit as usize, topic.clone());
    let mut page = read(start).await;
    // Retention may delete the oldest records during the read. A caller that named no beginning
    // then gets the oldest ones that are left.
    let names_no_start = from.is_none() && query.time.is_none() && query.vertex.is_none();
    if names_no_start && page.is_err() && api.ledger.first()? > start {
        page = read(api.ledger.first()?).await;
    }
    let mut page = page?;
    filter_payloads(&mut page, topics.as_deref(), topic.as_ref());

    // If the start is beyond the chain's end, the page says where that end is. This server may be
    // behind, or the caller's position may be from before a restore from a backup, which starts a
    // new chain. `with_chain` adds the id of this one.
    let newest = *api.ledger.newest()?.borrow();
    page.newest = newest.filter(|newest| newest.next() < start).map(|newest| newest.0);
    json_with_etag(&api, caller, &api.with_chain(page))
}

/// Returns a JSON response with an `ETag`, so that a client can revalidate it.
pub(crate) fn json_with_etag(
    api: &Api,
    caller: Option<Extension<Caller>>,
    value: &impl Serialize,
) -> Result<Response, ApiError> {
    let json = serde_json::to_vec(value)
        .map_err(|error| ApiError::internal(format!("the response: {error}")))?;
    let content_type = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    Ok((content_type, etag_headers(&json), api.charged_body(caller, json)?).into_response())
}

/// Parses the sequence in the path of a record.
pub(crate) fn path_sequence(
    text: Result<Path<String>, PathRejection>,
) -> Result<Sequence, ApiError> {
    let Path(text) = text.map_err(bad_path)?;
    number("sequence", &text, 1..=MAX_INTEGER).map(Sequence)
}

/// Fails if `sequence` is before the first record of this server. It is the check of `is_kept` for
/// a sequence in the path.
pub(crate) fn check_retained(api: &Api, sequence: Sequence) -> Result<(), ApiError> {
    let first = api.ledger.first()?;
    if sequence < first { Err(api.ledger.pruned_error("sequence", first)) } else { Ok(()) }
}

/// Returns one record, once it is decided.
#[utoipa::path(
    get,
    path = "/v1/records/{sequence}",
    tag = "records",
    params(
        ("sequence" = String, Path, pattern = "^[1-9][0-9]{0,17}$", example = "1",
            description = "The sequence of the decision, from 1"),
    ),
    responses(
        (status = 200, description = "The record", body = RecordView, headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn one_record(
    api: Api,
    text: Result<Path<String>, PathRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    let requested = path_sequence(text)?;
    check_retained(&api, requested)?;

    // A server that is behind the cluster cannot know that something does not exist. `absence` is a
    // function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
    let absence = api.absence()?;
    let mut page = api.ledger.records(requested, 1, None).await?;
    filter_payloads(&mut page, topics.as_deref(), None);
    match page.records.first() {
        Some(record) => json_with_etag(&api, caller, record),
        None => {
            let detail = format!("record {requested} is not decided yet");
            Err(absence(
                ApiError::new(StatusCode::NOT_FOUND, "unknown_record", detail)
                    .field("sequence")
                    .fix("GET /v1/status shows the newest sequence"),
            ))
        }
    }
}

/// Follows the chain: server-sent events, one for each record, in order.
///
/// Each event `record` has the sequence as its id. A client that reconnects with `Last-Event-ID`
/// therefore continues where it stopped, and gets every record once. A stream that begins with the
/// next decision first gives the id of the last one alone. With `topic`, records without such a
/// payload are passed over. At the end of the chain, the id of the last one comes alone. An event
/// `end` is the last one of a stream that the server ends. Its data give the reason, and the
/// sequence from which to resume, here or at another server. A slow reader is slowed. The stream of
/// a reader that takes nothing for 30 s ends, and after 60 s its connection is closed.
#[utoipa::path(
    get,
    path = "/v1/stream",
    tag = "records",
    params(
        FollowQuery,
        ("Last-Event-ID" = Option<u64>, Header,
            description = "The sequence of the client's last event. The stream begins after it."),
    ),
    responses(
        (status = 200, description = "The stream",
            body = String, content_type = "text/event-stream"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<503>,
    )
)]
async fn follow(
    api: Api,
    uri: Uri,
    query: Result<Query<FollowQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
    access: Option<Extension<AccessCheck>>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(bad_query)?;
    check_spelling(&uri, STREAM)?;

    // A client that reconnects repeats its first `from`, so the header takes precedence.
    let resume_at = resume_sequence(&headers)?;
    let from = resume_at.or(sequence("from", query.from.as_deref())?);
    let starts_with_next_record = from.is_none();
    let first = api.ledger.first()?;
    is_kept(&api, if resume_at.is_some() { "Last-Event-ID" } else { "from" }, from)?;
    let topic = readable_topic(query.topic.as_deref(), topics.as_deref())?;

    let newest = api.ledger.newest()?;
    let executed = *newest.borrow();
    let from = from.or(executed.map(Sequence::next));
    let from = from.ok_or_else(|| ApiError::overloaded("this server is stopping"))?.max(first);

    let slot = api.streams.acquire(caller_of(caller)).ok_or_else(|| {
        ApiError::overloaded(
            "this server has reached its limit of streams, for this address or in total",
        )
    })?;

    // A gateway may ask in `Accept` for a binary encoding of the records, or for its hash. Those
    // forms have all payloads of a record, so a stream that is filtered by topic uses JSON.
    let is_filtered = topic.is_some() || topics.is_some();
    let form = if is_filtered { None } else { StreamForm::requested(&headers) };
    // The body outlives the request, so `detached` gives it backends that are not tied to it.
    let follower = Follower {
        form,
        api: api.detached(),
        next: from,
        batch_size: 1,
        topic,
        topics: topics.map(|Extension(topics)| topics),
        access: access.map(|Extension(access)| access),
        access_checked_at: Instant::now(),
        newest,
        deadline: Instant::now() + MAX_STREAM_AGE,
        unsent: Bytes::new(),
        last_piece_at: Instant::now(),
        stalled: false,
        slot,
        ended: false,
    };

    // A stream without a starting point first sends the id of the newest record. Without that id, a
    // reader whose stream breaks before the first record would reconnect at a later one, and miss
    // some.
    let begin = starts_with_next_record.then(|| Ok(Bytes::from(format!("id: {}\n\n", from.0 - 1))));
    let events = stream::iter(begin).chain(stream::unfold(follower, |mut follower| async move {
        let piece = follower.piece().await?;
        Some((Ok::<Bytes, Infallible>(piece), follower))
    }));

    let response_headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (BUFFERING, HeaderValue::from_static("no")),
    ];
    Ok((response_headers, Body::from_stream(events)).into_response())
}

/// The state of one stream. It encodes a batch of records as server-sent events, and hands those to
/// the connection in *pieces* of at most [`PIECE_BYTES`].
struct Follower {
    /// The encoding of the events, unless that is JSON.
    form: Option<StreamForm>,
    api: Api,
    /// The next record to send.
    next: Sequence,
    /// The most records of the next read: as many as fill a piece, by the size of the last ones.
    batch_size: usize,
    /// The topic that the reader has requested.
    topic: Option<Topic>,
    /// The topics that the reader may read.
    topics: Option<TopicGrant>,
    /// Tells whether the reader still has the permissions with which the stream began.
    access: Option<AccessCheck>,
    /// When the stream last ran `access`.
    access_checked_at: Instant,
    /// The ledger's newest record, or `None` once the server is stopping.
    newest: watch::Receiver<Option<Sequence>>,
    /// When the stream reaches `MAX_STREAM_AGE`.
    deadline: Instant,
    /// The part of the last events that is still to be sent.
    unsent: Bytes,
    /// When the last piece was returned. The server polls for the next once the connection has
    /// accepted it.
    last_piece_at: Instant,
    /// Whether the reader once consumed nothing for [`STALL_TIMEOUT`].
    stalled: bool,
    /// The stream's share of the server's limit on streams, which another client can take over.
    slot: StreamSlot,
    /// Whether the event `end` has been produced.
    ended: bool,
}

/// Formats an event for each record of a page. If a filter by topic skipped records at the page's
/// end, the id of the last one follows alone, so that a reader that reconnects resumes after them.
fn events_of(page: &RecordPage) -> io::Result<Vec<u8>> {
    let mut events = Vec::new();
    for record in &page.records {
        write!(events, "id: {}\nevent: record\ndata: ", record.sequence)?;
        serde_json::to_writer(&mut events, record)?;
        events.extend_from_slice(b"\n\n");
    }

    let last = page.next.saturating_sub(1);
    if page.records.last().is_none_or(|record| record.sequence < last) {
        write!(events, "id: {last}\n\n")?;
    }
    Ok(events)
}

impl Follower {
    /// Waits for the next piece of the events. Returns `None` after the last.
    async fn piece(&mut self) -> Option<Bytes> {
        // A stall is noticed only when the reader resumes. The rest of the current events is still
        // sent, so that none is cut in half, and `events` then ends the stream.
        self.stalled |= self.last_piece_at.elapsed() >= STALL_TIMEOUT;
        if self.unsent.is_empty() {
            self.unsent = self.events().await?;
        }

        let piece = self.unsent.split_to(PIECE_BYTES.min(self.unsent.len()));
        self.last_piece_at = Instant::now();
        Some(piece)
    }

    /// Waits for the next events or a keep-alive comment. Returns `None` after the event `end`.
    async fn events(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        if self.stalled {
            return Some(self.end("the reader took nothing for 30 s"));
        }

        let started = Instant::now();
        loop {
            let remaining = self.deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Some(self.end("a stream ends after nine minutes"));
            }
            if !self.may_read() {
                return Some(self.end("the reader's rights have ended or changed"));
            }
            if self.slot.is_revoked() {
                return Some(self.end("another client needs the place of this stream"));
            }

            let newest = *self.newest.borrow_and_update();
            let Some(newest) = newest else {
                return Some(self.end("this server is stopping"));
            };
            if self.next <= newest {
                match self.records(newest).await {
                    Ok(events) => return Some(events),
                    // The record is gone for good, or the archive that holds it has a fault that
                    // waiting does not cure.
                    Err(error) if ends_stream(&error) => return Some(self.end(error.code())),
                    // The server reads or holds too much for others at the moment. The stream waits
                    // and leaves nothing out.
                    Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
                        if started.elapsed() >= KEEP_ALIVE_INTERVAL {
                            return Some(Bytes::from_static(b": the next record comes later\n\n"));
                        }
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                    Err(error) if error.status() == StatusCode::NOT_FOUND => {
                        return Some(self.end("the next record is pruned here"));
                    }
                    Err(_) => return Some(self.end("this server cannot read the ledger")),
                }
            }

            // Wait for a new record. The timeout counts from `started`, because records before
            // `self.next` also wake this loop, and must not delay the keep-alive comment.
            let idle_timeout = KEEP_ALIVE_INTERVAL.saturating_sub(started.elapsed()).min(remaining);
            let changed = tokio::select! {
                changed = tokio::time::timeout(idle_timeout, self.newest.changed()) => changed,
                () = self.slot.revoked() => continue,
            };
            // The cases are: the newest record has changed, the channel is closed, and the timeout
            // has passed.
            match changed {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Some(self.end("this server is stopping")),
                Err(_) => return Some(format!(": the newest record is {newest}\n\n").into()),
            }
        }
    }

    /// Returns whether the reader has the same permissions as at the beginning. It checks that only
    /// every few seconds.
    fn may_read(&mut self) -> bool {
        if self.access_checked_at.elapsed() < ACCESS_CHECK_INTERVAL {
            return true;
        }
        self.access_checked_at = Instant::now();
        self.access.as_ref().is_none_or(|AccessCheck(is_allowed)| is_allowed())
    }

    /// Reads a batch of the next records, up to `newest`, and returns their events.
    ///
    /// Records are batched, because a read and a write for each small record would cost several
    /// times as much as the record itself.
    async fn records(&mut self, newest: Sequence) -> Result<Bytes, ApiError> {
        let from = self.next;
        let behind = usize::try_from(newest.0 - from.0).unwrap_or(usize::MAX);
        // The batch size drops to 1 until this read succeeds, so that a server that lacks the
        // memory for the events tries fewer.
        let limit = std::mem::replace(&mut self.batch_size, 1).min(behind.saturating_add(1));
        let (events, records, next) = self.read(from, limit).await?;
        if next <= from {
            return Err(ApiError::internal(format!("record {from} is missing")));
        }

        // The events count against the server's memory limit until the client has read them.
        let mut charge = self.api.responding.charge(self.slot.caller);
        if !charge.grow(events.len()) {
            return Err(ApiError::overloaded("too much is held for readers"));
        }

        self.next = next;
        // The next batch should fill one piece. It at most doubles, because a few small records
        // say little about the size of the next ones.
        let fill = PIECE_BYTES * records / events.len();
        self.batch_size = fill.min(2 * limit).clamp(1, PAGE_RECORDS as usize);
        Ok(charge.hold(events))
    }

    /// Returns the events of some records, their number, and the sequence after them.
    async fn read(
        &self,
        from: Sequence,
        limit: usize,
    ) -> Result<(Vec<u8>, usize, Sequence), ApiError> {
        let failed = |error: io::Error| ApiError::internal(format!("the record: {error}"));
        let Some(form) = self.form else {
            let mut page = self.api.ledger.records(from, limit, self.topic.clone()).await?;
            filter_payloads(&mut page, self.topics.as_ref(), self.topic.as_ref());
            return Ok((
                events_of(&page).map_err(failed)?,
                page.records.len(),
                Sequence(page.next),
            ));
        };

        let records = self.api.ledger.binary_records(from, limit).await?;
        let mut events = Vec::new();
        for record in &records {
            form.write_event(record, &mut events).map_err(failed)?;
        }
        Ok((events, records.len(), Sequence(from.0 + records.len() as u64)))
    }

    /// Ends the stream, and returns its last event. That has no id, because it is no record.
    fn end(&mut self, reason: &str) -> Bytes {
        self.ended = true;
        let data = serde_json::json!({ "reason": reason, "from": self.next.0 });
        Bytes::from(format!("event: end\ndata: {data}\n\n"))
    }
}
