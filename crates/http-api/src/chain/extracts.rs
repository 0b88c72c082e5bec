//! `GET /v1/extracts/{topic}`: serves an *extract*, the file that proves all payloads of a topic in
//! a period.
//!
//! A *payload* is a client's bytes, and its *topic* is a label. The *chain* stores payloads in
//! *records*: hash-linked batches, numbered by *sequence*. An extract holds a run of records, as
//! *frames*, from before the period to after it. It also holds the *receipt* (signed proof) of a
//! payload that *executed* (took effect) in the last record, which vouches for the whole run.
//!
//! A record is *final* once decided, but has a receipt only after a *quorum* of nodes has certified
//! a *checkpoint* of it. The *margin* extends the run past the period, to include an *anchor*: a
//! record hash that an auditor's *monitor* has noted. A restore starts a new chain, with a new
//! *genesis* file, that continues the old one.
//!
//! The first page fixes the records and has their receipt; the others hold frames. The server keeps
//! no state between them, so any server can continue.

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
/// The default margin of a server that a monitor polls: the default maximum delay, a poll every
/// five minutes, and the tolerated skew.
const MONITORED_MARGIN_MS: u64 = 21 * 60_000;
/// A chain with a quorum certifies a record within a second, so one of this age may never be.
const STALLED_AFTER_MS: u64 = 5_000;
/// The most records that a chain decides after its stable checkpoint, with the default window.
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
    end_with_caller();
    let Path(name) = topic.map_err(bad_path)?;
    let Query(query) = query.map_err(bad_query)?;
    check_spelling(&uri, EXTRACT)?;
    let topic = readable_topic(Some(&name), topics.as_deref())?;
    let topic = topic.ok_or_else(|| bad("topic", &name, "a topic"))?;

    // All pages need one period, so the cursor of a relative one carries the first page's clock.
    let pinned = query.cursor.as_deref().and_then(|text| text.split_once('@'));
    let now_ms =
        pinned.map_or_else(|| Ok(unix_ms()), |(_, ms)| number("cursor", ms, 0..=MAX_INTEGER))?;
    let ends = [("since", query.since.as_deref()), ("until", query.until.as_deref())];
    let [since, until_ms] = period(ends, now_ms)?;
    let is_relative = period(ends, 0) != Ok([since, until_ms]);
    let clock = if is_relative { format!("@{now_ms}") } else { String::new() };

    let form = Form::parse(query.form.as_deref())?;
    let margin = match query.margin.as_deref() {
        Some(text) => number("margin", text, 0..=MAX_MARGIN_MS)?,
        None if api.is_monitored.load(Ordering::Relaxed) => MONITORED_MARGIN_MS,
        None => 0,
    };

    let mut notices = api.stale_notices();
    let absence = api.absence()?;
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
/// as the server has them.
async fn lineage(api: &Api) -> Result<Vec<Genesis>, ApiError> {
    let mut chains = vec![own_genesis(api)?];
    while let Some(id) =
        chains.last().and_then(|genesis| genesis.origin.as_ref()).map(|origin| origin.chain_id)
    {
        match api.ledger.older_genesis(id).await {
            Ok(Some(older)) => chains.push(older.genesis),
            Ok(None) => break,
            // An extract of recent records needs neither this genesis nor the history reader.
            Err(error) if HistoryFault::of(error.code()).is_some() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(chains)
}

/// Chooses the first and last record of the extract, and returns the file's header with the cursor
/// of its first frame.
async fn first_page(
    api: &Api,
    topic: Topic,
    since: Option<u64>,
    until: Option<u64>,
    margin_ms: u64,
    form: Form,
    notices: &mut Notices,
) -> Result<Page, ApiError> {
    let chains = lineage(api).await?;
    let oldest_held = api.ledger.first()?;

    // Only the first record of a chain proves by itself that no earlier one is in the period.
    let opened = chains.iter().find(|genesis| genesis.opening().next() == oldest_held);
    let earliest = opened.map(|genesis| {
        genesis.origin.as_ref().map_or(0, |origin| origin.time_ms.saturating_add(1))
    });
    let since_ms = since.or(earliest).unwrap_or(0);
    if let Some(until) = until.filter(|until| *until <= since_ms) {
        return Err(bad("until", &until.to_string(), &format!("a time after {since_ms}")));
    }

    // Find the first record. It precedes the period, to prove that nothing is cut off.
    let until = Bounds::passed(until, unix_ms());
    let bounds = Bounds::new(since_ms, until, margin_ms);
    let start = if since_ms == 0 {
        oldest_held
    } else {
        api.ledger.first_since(oldest_held, since_ms).await?
    };
    if start <= oldest_held && earliest.is_none_or(|earliest| since_ms < earliest) {
        return Err(api.ledger.pruned_error("since", oldest_held).fix(
            "an extract needs its period and the record before it; choose a later start, or make \
             it from a backup",
        ));
    }
    let mut first = Sequence(start.0.saturating_sub(1)).max(oldest_held);
    if first < start {
        let opening = chains.iter().map(Genesis::opening).find(|opening| *opening < first);
        let lowest = opening.map_or(oldest_held, |last| last.next().max(oldest_held));
        first = find_start_record(api, bounds, first, lowest).await?;
    }

    // Find the last record, and a receipt from it.
    let newest = *api.ledger.newest()?.borrow();
    let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
    let end = match until {
        Some(until) => api.ledger.first_since(start, until).await?,
        None => newest.next(),
    };
    let (record, id) = last_record(api, start, end).await?;
    let target = record.sequence;
    let is_old = unix_ms().saturating_sub(record.time_ms) > STALLED_AFTER_MS;
    let (record, mut receipt) = if target < end.0 && is_old {
        newest_provable(api, start, record, id).await?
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
    if receipt.sequence.0 != record.sequence
        || chains.iter().all(|genesis| genesis.opening() >= first)
    {
        return Err(ApiError::not_ready("this server cannot prove all records of the period yet"));
    }

    // If the period is closed, extend the records into the margin.
    let until_ms = bounds.closed_by(record.time_ms);
    if until_ms.is_some() && margin_ms > 0 {
        let later = receipt_in_margin(api, bounds, &chains, &record).await?;
        receipt = later.unwrap_or(receipt);
    }

    let receipt = form.apply(api, receipt).await?;
    let older = chains.iter().skip_while(|genesis| genesis.chain_id() != receipt.chain_id).skip(1);
    let scope = Scope { topic, since_ms, until_ms };
    let mut bytes = Vec::new();
    let has_erased = api.has_hidden(&scope.topic, start..end.min(receipt.sequence.next())).await?;
    write_header_with(&mut bytes, &scope, &receipt, &older.collect::<Vec<_>>(), has_erased)
        .map_err(|error| ApiError::internal(format!("the extract: {error}")))?;
    Ok(Page { bytes, next: Some(Cursor { sequence: first, frames: 0, last: receipt.sequence }) })
}

/// Returns whether a record can start or end the extract, given that it does not open its chain.
fn position(bounds: Bounds, record: &RecordView, end_ms: Option<u64>) -> Position {
    bounds.position(record.time_ms, executed_in(record).is_some(), false, end_ms)
}

/// Searches backwards from `from` for a record that can start the extract. Returns `lowest` if it
/// gets there, and `from` if it gives up earlier.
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
    let restores =
        chains.iter().map(|genesis| genesis.opening().next()).filter(|first| *first > last);
    let margin = last.next().0..restores.fold(end, Sequence::min).0;

    for sequence in margin.rev().take(Bounds::MAX_SEARCHED) {
        let mut page = api.ledger.records(Sequence(sequence), 1, None).await?;
        let Some(record) = page.records.pop() else { continue };
        let can_end = position(bounds, &record, Some(closing.time_ms)) == Position::End;
        let Some(id) = executed_in(&record).filter(|_| can_end) else { continue };

        match await_receipt(api, id).await {
            Ok(receipt) if receipt.sequence.0 == sequence => return Ok(Some(receipt)),
            // A payload that was executed twice has the receipt of its first record.
            Ok(_) => {}
            Err(error) if error.code() == "receipt_not_ready" => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns `newest` with the receipt of its payload `id`, or else the last record from `start` on
/// that has a receipt.
async fn newest_provable(
    api: &Api,
    start: Sequence,
    newest: RecordView,
    id: Hash,
) -> Result<(RecordView, Receipt), ApiError> {
    let earlier = async {
        // A chain with a quorum responds before the search starts.
        tokio::time::sleep(PROBE_TIMEOUT).await;
        let prove = |last: u64| async move {
            let (record, id) = first_with_payload(api, (start.0..=last).rev()).await.ok()??;
            Some((record, *api.ledger.receipt(id).await.ok()?))
        };

        // Binary search for the last record with a receipt. A timeout means that it has none yet.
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

    // The newest record's receipt is preferred, even if the search finishes first.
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
