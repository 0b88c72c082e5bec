//! `GET /v1/extracts/{topic}`: serves an *extract*, the file that proves all payloads of a topic in
//! a period.
//!
//! The ledger (the *chain*) stores clients' *payloads*, each with an optional *topic* (a label), in
//! *records*: hash-linked batches, numbered by *sequence*. An extract holds a run of consecutive
//! records:
//!
//! ```text
//! first record | records of the period | closing record | records of the margin
//!            since                   until                            until + margin
//! ```
//!
//! The records on both sides prove that nothing of the period is cut off. The period is *closed* if
//! the run reaches `until`; otherwise the extract only claims to be complete up to its last record.
//! The *receipt* (signed proof) of a payload in the last record vouches for the whole run, so that
//! record must have *executed* (accepted) a payload.
//!
//! The *closing record* is the first one at or after `until` that executed a payload. The *margin*
//! is an optional time by which the run goes on, so that it includes a record whose hash an auditor
//! has noted independently.
//!
//! A record has receipts only once a quorum of nodes has signed a *checkpoint*, the state of the
//! chain at or after that record. Until then the backend responds with `receipt_not_ready`.
//!
//! Names that end in `_ms` are times. Positions in the chain have the type `Sequence`.
//!
//! The first page is the file's header: it fixes the first and the last record, and has the
//! receipt. The other pages hold the records, encoded as *frames*. The cursor names the next frame
//! and the last record. The server keeps no state between pages, so any server can continue.

use crate::{
    backend::{
        context::{Api, SharedState, own_genesis, unix_ms},
        grant::TopicGrant,
        openapi::{Binary, ErrorResponse},
        parameters::{MAX_INTEGER, bad, bad_path, bad_query, number, period, readable_topic},
    },
    chain::receipts::Form,
    http::{
        cancel::end_with_caller,
        error::ApiError,
        history::HistoryFault,
        notices::Notices,
        spelling::{EXTRACT, check_spelling},
    },
};
use axum::{
    Extension,
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{StatusCode, Uri, header},
    response::{AppendHeaders, IntoResponse, Response},
};
use cretoai_client::api::{OutcomeWord, RecordView};
use cretoai_search::Notice;
use cretoai_serve::Caller;
use cretoai_types::{Genesis, Hash, Receipt, Sequence, Topic};
use cretoai_verify::extract::{Bounds, Cursor, Page, Position, Scope, write_header_with};
use serde::Deserialize;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The largest margin, a week.
const MAX_MARGIN_MS: u64 = 604_800_000;
/// The default margin of a server that an auditor's monitor polls for *anchors* (record hashes that
/// it notes as evidence). It is long enough to include an anchor: the 15 minutes that an auditor by
/// default allows until one covers an entry, 5 between two polls, and 1 of clock skew.
const MONITORED_MARGIN_MS: u64 = (15 + 5 + 1) * 60_000;
/// A record has receipts once a quorum of nodes has certified it, normally within a second. A
/// record that has none at this age may never get any.
const STALLED_AFTER_MS: u64 = 5_000;
/// The most records that a chain decides after its last signed checkpoint, with the default
/// settings. At most this many of the newest records can lack receipts.
const MAX_UNCERTIFIED: u64 = 256;
/// How long the search for a provable record waits for one receipt. A backend would wait 1.5 s for
/// a missing certificate, and clients give up after 4 s.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(extract))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ExtractQuery {
    /// The start of the period, inclusive, in any form that a search takes. The default is the start
    /// of the chain.
    #[param(value_type = Option<u64>, minimum = 0)]
    since: Option<String>,
    /// Its end, exclusive. Without one, the extract ends with the newest payload that the server
    /// can prove.
    #[param(value_type = Option<u64>, minimum = 0)]
    until: Option<String>,
    /// Milliseconds by which the records reach past `until`, so that they include an anchor.
    #[param(value_type = Option<u64>, minimum = 0, maximum = 604_800_000)]
    margin: Option<String>,
    /// `short` leaves out the epoch chain. The default is `long`.
    #[param(pattern = "^(long|short)$")]
    form: Option<String>,
    /// `X-Creto-Cursor` of the previous page. The other parameters must stay the same.
    #[param(pattern = "^[0-9]+[.][0-9]+[.][0-9]+(@[0-9]+)?$")]
    cursor: Option<String>,
}

/// Returns one page of an extract: the file that proves all payloads of a topic in a period.
///
/// Repeat the request with `cursor` while the response has `X-Creto-Cursor`, and concatenate the
/// bodies. The file shows the ids and topic names of other payloads, so a gateway requires the role
/// `extract`.
#[utoipa::path(
    get,
    path = "/v1/extracts/{topic}",
    tag = "entries",
    params(
        ("topic" = String, Path, min_length = 1, max_length = 64, example = "audit",
            description = "The topic. If it has a slash, repeat it as `?topic=`."),
        ExtractQuery,
    ),
    responses(
        (status = 200, description = "The next bytes of the file",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(
                ("X-Creto-Cursor" = String),
                ("X-Creto-Warning" = Option<String>,
                    description = "Names the final records that cannot be proved, percent-encoded"),
                ("X-Creto-Warning-Codes" = Option<String>, description = "`unproved_records`, `stale`"),
            )),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn extract(
    api: Api,
    uri: Uri,
    topic: Result<Path<String>, PathRejection>,
    query: Result<Query<ExtractQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();

    let Path(name) = topic.map_err(bad_path)?;
    let Query(query) = query.map_err(bad_query)?;
    // Unknown parameters are ignored, but this rejects one that looks like a misspelt known one.
    check_spelling(&uri, EXTRACT)?;
    let topic = readable_topic(Some(&name), topics.as_deref())?;
    let topic = topic.ok_or_else(|| bad("topic", &name, "a topic"))?;

    // All pages need the same period, but a relative one moves with the clock. Its cursor therefore
    // ends in `@` and the time at which the first page resolved it.
    let pinned = query.cursor.as_deref().and_then(|text| text.split_once('@'));
    let now_ms =
        pinned.map_or_else(|| Ok(unix_ms()), |(_, ms)| number("cursor", ms, 0..=MAX_INTEGER))?;
    let ends = [("since", query.since.as_deref()), ("until", query.until.as_deref())];
    let [since, until_ms] = period(ends, now_ms)?;
    // A period is relative, as in `since=1h`, if another clock gives other ends.
    let is_relative = period(ends, 0) != Ok([since, until_ms]);
    let clock = if is_relative { format!("@{now_ms}") } else { String::new() };

    // The long form of the receipt includes all changes of the voting nodes, and the short form
    // leaves them out.
    let form = Form::parse(query.form.as_deref())?;
    let margin = match query.margin.as_deref() {
        Some(text) => number("margin", text, 0..=MAX_MARGIN_MS)?,
        None if api.is_monitored.load(Ordering::Relaxed) => MONITORED_MARGIN_MS,
        None => 0,
    };

    let mut notices = api.stale_notices();
    // A server that is behind the cluster cannot know that something does not exist. `absence` is a
    // function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
    let absence = api.absence()?;
    // A request with a cursor gets frames, and one without gets the header. `Bounds::passed` drops
    // an end that is in the future, as `first_page` does.
    let page = match pinned.map(|(cursor, _)| cursor).or(query.cursor.as_deref()) {
        Some(text) => {
            let cursor = text.parse().map_err(|_| bad("cursor", text, "an X-Creto-Cursor"))?;
            let scope = Scope {
                topic,
                since_ms: since.unwrap_or(0),
                until_ms: Bounds::passed(until_ms, unix_ms()),
            };
            api.ledger.extract_page(scope, cursor).await
        }
        None => first_page(&api, topic, since, until_ms, margin, form, &mut notices).await,
    };
    let page = page.map_err(absence)?;

    let cursor = AppendHeaders(page.next.map(|next| (Cursor::HEADER, format!("{next}{clock}"))));
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content_type, cursor, notices.headers(), api.charged_body(caller, page.bytes)?)
        .into_response())
}

/// Returns the geneses of the server's chain and of those that it continues, newest first, as far
/// as the server has them. A *genesis* is the file that defines a chain. A restore from a backup
/// starts a new chain, whose sequences continue those of the old one.
async fn lineage(api: &Api) -> Result<Vec<Genesis>, ApiError> {
    let mut chains = vec![own_genesis(api)?];
    while let Some(id) =
        chains.last().and_then(|genesis| genesis.origin.as_ref()).map(|origin| origin.chain_id)
    {
        match api.ledger.older_genesis(id).await {
            Ok(Some(older)) => chains.push(older.genesis),
            Ok(None) => break,
            // An extract of recent records needs neither this genesis nor the history reader,
            // the service that reads it from the archive.
            Err(error) if HistoryFault::of(error.code()).is_some() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(chains)
}

/// Chooses the first and last record of the extract, and returns the file's header with the cursor
/// of the first record.
async fn first_page(
    api: &Api,
    topic: Topic,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    margin_ms: u64,
    form: Form,
    notices: &mut Notices,
) -> Result<Page, ApiError> {
    let chains = lineage(api).await?;
    let oldest_held = api.ledger.first()?;

    // Without `since`, the period starts with the oldest chain here. If that start has been
    // deleted, it starts at 0, and `find_period_start` fails.
    let chain_start_ms = chain_start_ms(&chains, oldest_held);
    let since_ms = since_ms.or(chain_start_ms).unwrap_or(0);
    if let Some(until_ms) = until_ms
        && until_ms <= since_ms
    {
        return Err(bad("until", &until_ms.to_string(), &format!("a time after {since_ms}")));
    }
    // An end in the future counts as none, because entries before it may still arrive.
    let until_ms = Bounds::passed(until_ms, unix_ms());
    let bounds = Bounds::new(since_ms, until_ms, margin_ms);

    // The records of the period are `period_start..period_end`.
    let period_start = find_period_start(api, since_ms, oldest_held, chain_start_ms).await?;
    let first_record = choose_first_record(api, bounds, &chains, period_start, oldest_held).await?;
    let newest = *api.ledger.newest()?.borrow();
    let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
    let period_end = match until_ms {
        Some(until_ms) => api.ledger.first_since(period_start, until_ms).await?,
        None => newest.next(),
    };

    let (closing, mut receipt) = prove_last_record(api, period_start, period_end, notices).await?;
    // Receipts are looked up by payload id. If the payload also executed in an earlier record, the
    // receipt is from that record, and does not vouch for this one.
    let is_receipt_of_other_record = receipt.sequence.0 != closing.sequence;
    // The header needs the genesis of each chain that the run touches.
    let has_first_genesis = chains.iter().any(|genesis| first_sequence(genesis) <= first_record);
    if is_receipt_of_other_record || !has_first_genesis {
        return Err(ApiError::not_ready("this server cannot prove all records of the period yet"));
    }

    // If the period is closed, a later receipt extends the run into the margin.
    let closed_until_ms = bounds.closed_by(closing.time_ms);
    if closed_until_ms.is_some() && margin_ms > 0 {
        let later = receipt_in_margin(api, bounds, &chains, &closing).await?;
        receipt = later.unwrap_or(receipt);
    }

    let receipt = form.apply(api, receipt).await?;
    // The header has the geneses of the chains before the receipt's own.
    let older = chains.iter().skip_while(|genesis| genesis.chain_id() != receipt.chain_id).skip(1);
    let scope = Scope { topic, since_ms, until_ms: closed_until_ms };
    // The header says whether an *erasure order*, by which the admins withhold content from all
    // reads, hides a payload of the period.
    let proved_records = period_start..period_end.min(receipt.sequence.next());
    let has_hidden = api.has_hidden(&scope.topic, proved_records).await?;

    let mut bytes = Vec::new();
    write_header_with(&mut bytes, &scope, &receipt, &older.collect::<Vec<_>>(), has_hidden)
        .map_err(|error| ApiError::internal(format!("the extract: {error}")))?;
    let cursor = Cursor { sequence: first_record, frames: 0, last: receipt.sequence };
    Ok(Page { bytes, next: Some(cursor) })
}

/// Returns the sequence of a chain's first record: 1, or the one after the last record of the chain
/// that it was restored from.
fn first_sequence(genesis: &Genesis) -> Sequence {
    genesis.opening().next()
}

/// Returns the time at which a chain began, if `oldest_held` is that chain's first record.
///
/// A period from that time on needs no record before it, because the genesis proves that there is
/// none. `None` means that no known chain begins there, so older records have been deleted.
fn chain_start_ms(chains: &[Genesis], oldest_held: Sequence) -> Option<u64> {
    let genesis = chains.iter().find(|genesis| first_sequence(genesis) == oldest_held)?;
    // `origin` is the point at which a restored chain continues the old one. A chain without one is
    // the first, and covers all time from 0.
    Some(genesis.origin.as_ref().map_or(0, |origin| origin.time_ms.saturating_add(1)))
}

/// Returns the first record of the period. Fails if the server cannot prove that no earlier record
/// belongs to the period too.
async fn find_period_start(
    api: &Api,
    since_ms: u64,
    oldest_held: Sequence,
    chain_start_ms: Option<u64>,
) -> Result<Sequence, ApiError> {
    let period_start = if since_ms == 0 {
        oldest_held
    } else {
        api.ledger.first_since(oldest_held, since_ms).await?
    };

    let holds_earlier_record = period_start > oldest_held;
    let needs_no_earlier_record = chain_start_ms.is_some_and(|start_ms| start_ms <= since_ms);
    if holds_earlier_record || needs_no_earlier_record {
        return Ok(period_start);
    }
    Err(api.ledger.pruned_error("since", oldest_held).fix(
        "an extract needs its period and the record before it; choose a later start, or make it \
         from a backup",
    ))
}

/// Returns the extract's first record.
///
/// That is the last record before the period that executed a payload. The search for it stops at
/// the first record of a chain, which can also start an extract, and at the oldest record here.
async fn choose_first_record(
    api: &Api,
    bounds: Bounds,
    chains: &[Genesis],
    period_start: Sequence,
    oldest_held: Sequence,
) -> Result<Sequence, ApiError> {
    if period_start <= oldest_held {
        return Ok(oldest_held);
    }

    let before_period = Sequence(period_start.0 - 1);
    // `chains` is newest first, so this finds the chain that `before_period` belongs to.
    let chain_first = chains.iter().map(first_sequence).find(|first| *first <= before_period);
    let lowest = chain_first.map_or(oldest_held, |first| first.max(oldest_held));
    find_start_record(api, bounds, before_period, lowest).await
}

/// Returns the record that ends the extract unless a margin follows, with a receipt for it.
///
/// If the chain has lost its quorum within the period (it has *stalled*), its newest records get no
/// receipts. The extract then ends earlier, and `notices` gets a warning.
async fn prove_last_record(
    api: &Api,
    period_start: Sequence,
    period_end: Sequence,
    notices: &mut Notices,
) -> Result<(RecordView, Receipt), ApiError> {
    let (record, id) = last_record(api, period_start, period_end).await?;
    let target = record.sequence;

    // A stall is assumed only if no payload follows the period, and the newest one in it is old
    // enough to have its receipt by now.
    let is_in_period = target < period_end.0;
    let may_have_stalled = unix_ms().saturating_sub(record.time_ms) > STALLED_AFTER_MS;
    let (record, receipt) = if is_in_period && may_have_stalled {
        newest_provable(api, period_start, record, id).await?
    } else {
        (record, await_receipt(api, id).await?)
    };

    if record.sequence < target {
        let message = format!(
            "the extract ends with record {}; the records up to {target} are final too, but have \
             no proof while the chain lacks a quorum",
            record.sequence
        );
        notices.warnings.push(Notice::new("unproved_records", message));
    }
    Ok((record, receipt))
}

/// Returns `Start` if a record can start the extract (it precedes the period), and `End` if it can
/// end it (it is not past the margin). Either needs an executed payload, and the callers skip any
/// other result. `closing_ms` is the closing record's time.
///
/// It assumes that the record is not the first of its chain; the callers handle that case.
fn position(bounds: Bounds, record: &RecordView, closing_ms: Option<u64>) -> Position {
    let has_executed = executed_in(record).is_some();
    let opens_chain = false;
    bounds.position(record.time_ms, has_executed, opens_chain, closing_ms)
}

/// Searches backwards from `from` for a record that can start the extract. Returns `lowest` if it
/// gets there, and `from` if it gives up earlier. It gives up after `Bounds::MAX_SEARCHED` records;
/// `from` precedes the period too.
async fn find_start_record(
    api: &Api,
    bounds: Bounds,
    from: Sequence,
    lowest: Sequence,
) -> Result<Sequence, ApiError> {
    for sequence in (lowest.0..=from.0).rev().take(Bounds::MAX_SEARCHED).map(Sequence) {
        if sequence == lowest {
            return Ok(lowest);
        }
        let page = api.ledger.records(sequence, 1, None).await?;
        if page
            .records
            .first()
            .is_some_and(|record| position(bounds, record, None) == Position::Start)
        {
            return Ok(sequence);
        }
    }
    Ok(from)
}

/// Returns a receipt from the last record after `closing` that can end the extract. There is none
/// if that record has no certificate yet, which lasts for as long as the chain lacks a quorum.
async fn receipt_in_margin(
    api: &Api,
    bounds: Bounds,
    chains: &[Genesis],
    closing: &RecordView,
) -> Result<Option<Receipt>, ApiError> {
    let last = Sequence(closing.sequence);
    let end = api.ledger.first_since(last, bounds.limit_ms()).await?;
    // The margin stops before the first record of a restored chain.
    let restores = chains.iter().map(first_sequence).filter(|first| *first > last);
    let margin = last.next().0..restores.fold(end, Sequence::min).0;

    for sequence in margin.rev().take(Bounds::MAX_SEARCHED) {
        let mut page = api.ledger.records(Sequence(sequence), 1, None).await?;
        let Some(record) = page.records.pop() else { continue };
        let can_end = position(bounds, &record, Some(closing.time_ms)) == Position::End;
        if !can_end {
            continue;
        }
        let Some(id) = executed_in(&record) else { continue };

        match await_receipt(api, id).await {
            Ok(receipt) if receipt.sequence.0 == sequence => return Ok(Some(receipt)),
            // The payload also executed in an earlier record, whose receipt this is. The search
            // goes on with the previous record.
            Ok(_) => {}
            Err(error) if error.code() == "receipt_not_ready" => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns `newest` with the receipt of its payload `id`, or else the last record from `start` on
/// that has a receipt.
///
/// The request for the newest receipt and the search for an earlier one run concurrently. The
/// result of the search is used only if that request fails with `receipt_not_ready`.
async fn newest_provable(
    api: &Api,
    start: Sequence,
    newest: RecordView,
    id: Hash,
) -> Result<(RecordView, Receipt), ApiError> {
    let earlier = async {
        // With a quorum, the newest receipt arrives during this sleep, and no search is needed.
        tokio::time::sleep(PROBE_TIMEOUT).await;
        // Proves the newest record up to `last` that executed a payload. Any error gives `None`.
        let prove = |last: u64| async move {
            let (record, id) = first_with_payload(api, (start.0..=last).rev()).await.ok()??;
            Some((record, *api.ledger.receipt(id).await.ok()?))
        };

        // Binary search for the last record with a receipt. The backend waits for a missing
        // receipt, so a timeout means that `middle` has none yet. Any timely result, even `None`,
        // moves the search to newer records.
        let mut low = newest.sequence.saturating_sub(MAX_UNCERTIFIED).max(start.0);
        let mut high = newest.sequence;
        let mut found = None;
        while low + 1 < high {
            let middle = low.midpoint(high);
            match tokio::time::timeout(PROBE_TIMEOUT, prove(middle)).await {
                Ok(proved) => {
                    low = middle;
                    found = proved.or(found);
                }
                Err(_) => high = middle,
            }
        }
        if found.is_none() { prove(low).await } else { found }
    };

    // The newest record's receipt is preferred, even if the search finishes first. `found` is
    // `None` while the search is unfinished, and `Some(None)` if it has found nothing.
    let mut newest_receipt = api.ledger.receipt(id);
    let mut earlier = Box::pin(earlier);
    let (receipt, found) = tokio::select! {
        receipt = &mut newest_receipt => (receipt, None),
        found = &mut earlier => (newest_receipt.await, Some(found)),
    };
    match (receipt, found) {
        (Ok(receipt), _) => Ok((newest.clone(), *receipt)),
        (Err(error), _) if error.code() != "receipt_not_ready" => Err(error),
        (Err(error), Some(found)) => found.ok_or(error),
        (Err(error), None) => earlier.await.ok_or(error),
    }
}

/// Returns the receipt of payload `id`, and retries until its record has a certificate, for a
/// bounded time.
///
/// The server waits because a client's retry would only find a newer record without one.
pub(crate) async fn await_receipt(api: &Api, id: Hash) -> Result<Receipt, ApiError> {
    for backoff_ms in [20, 80, 200, 300, 400, 500] {
        match api.ledger.receipt(id).await {
            Err(error) if error.code() == "receipt_not_ready" => {}
            result => return Ok(*result?),
        }
        tokio::time::sleep(Duration::from_millis(backoff_ms)).await;
    }
    Ok(*api.ledger.receipt(id).await?)
}

/// Returns the id of the first payload that a record executed.
pub(crate) fn executed_in(record: &RecordView) -> Option<Hash> {
    record.payloads.iter().find(|payload| payload.outcome == OutcomeWord::Executed)?.id.parse().ok()
}

/// Returns the first of these records that executed a payload, and the ID of that payload.
async fn first_with_payload(
    api: &Api,
    sequences: impl Iterator<Item = u64>,
) -> Result<Option<(RecordView, Hash)>, ApiError> {
    for sequence in sequences.take(Bounds::MAX_SEARCHED) {
        let mut page = api.ledger.records(Sequence(sequence), 1, None).await?;
        let Some(record) = page.records.pop() else { break };
        if let Some(id) = executed_in(&record) {
            return Ok(Some((record, id)));
        }
    }
    Ok(None)
}

/// Returns the record that ends the extract, and a payload whose receipt is from it.
///
/// That is the first record from `end` on that executed a payload or, on a quiet chain, the newest
/// one from `start` on.
pub(crate) async fn last_record(
    api: &Api,
    start: Sequence,
    end: Sequence,
) -> Result<(RecordView, Hash), ApiError> {
    if let Some(later) = first_with_payload(api, end.0..).await? {
        return Ok(later);
    }
    if let Some(earlier) = first_with_payload(api, (start.0..end.0).rev()).await? {
        return Ok(earlier);
    }

    let detail = "the chain has no payload in or after the period, so nothing proves it yet";
    Err(ApiError::new(StatusCode::NOT_FOUND, "period_not_reached", detail)
        .field("since")
        .fix("send POST /v1/periods:close?until=TIME once the period is over, and repeat"))
}
