//! `GET /v1/sources`: who writes to which topic, how much, and when last.
//!
//! A *source* is a *topic* (a label) with a *sender* (an authenticated client). The route counts
//! its *entries* (stored events) in a range of *records*, the ledger's batches, which are numbered
//! by *sequence*. An *expected* sender is configured with an interval, and is *silent* if it has
//! written nothing for longer than that.
//!
//! The response has up to three lists:
//!
//! 1. the sources that have entries in the period;
//! 2. the expected senders, each with its last entry at any time;
//! 3. at a *gateway* (the proxy that authenticates clients), the configured clients that may write,
//!    including those that have never succeeded.

use crate::{
    backend::{
        context::{Api, SharedState, unix_ms},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, number, period, sequence},
        traits::ReadBackend,
    },
    http::{
        cancel::end_with_caller,
        error::ApiError,
        notices::{NoticeMembers, Notices},
    },
    query::{
        advice::future_period,
        filter::{Filter, bad},
        search::retry_from_first,
        writing_clients::WritingClients,
    },
};
use axum::{Extension, http::Uri, response::Response};
use cretoai_entry::{ExpectedSender, SourceList};
use cretoai_search::{Census, Notice, Search};
use cretoai_serve::Caller;
use serde::Serialize;
use std::{num::NonZeroU64, sync::Arc};
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_sources))
}

/// Returns when `sender` last wrote, and whether that is more than `interval_ms` ago.
///
/// It reads the ledger, so all gateways agree, also after a restart. Only the topics in `access`
/// count, if that is given. A sender without any entry is silent.
///
/// # Errors
/// The server is stopping, or the search fails.
pub async fn sender_state(
    ledger: &dyn ReadBackend,
    now_ms: u64,
    sender: &str,
    interval_ms: u64,
    access: Option<&TopicGrant>,
) -> Result<ExpectedSender, ApiError> {
    let newest = *ledger.newest()?.borrow();
    let mut search = Search {
        sender: Some(sender.into()),
        to: newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?.0,
        descending: true,
        limit: 1,
        ..Search::default()
    };
    if let Some(grant) = access {
        grant.restrict(&mut search);
    }

    // The search is repeated once if retention deletes the oldest records while it runs.
    let last = retry_from_first(|| async {
        let mut search = Search { from: ledger.first()?.0, ..search.clone() };
        while !search.is_empty() {
            // A page may end by time before its first match.
            let mut page = ledger.search(search.clone()).await?;
            if page.next.is_none() || !page.entries.is_empty() {
                return Ok(page.entries.pop());
            }
            search.cursor = page.next;
        }
        Ok(None)
    })
    .await?;

    let last_ms = last.map(|entry| entry.time_ms);
    let silent = last_ms.is_none_or(|last_ms| now_ms.saturating_sub(last_ms) > interval_ms);
    Ok(ExpectedSender { sender: sender.into(), interval_ms, last_ms, silent })
}

/// A [`SourceList`] with the codes of its warning.
#[derive(Serialize)]
struct Sources {
    #[serde(flatten)]
    list: SourceList,
    #[serde(flatten)]
    notices: NoticeMembers,
}

/// Counts the sources within `period`, and adds the warnings and advice.
async fn count(
    api: &Api,
    mut search: Search,
    period: [Option<u64>; 2],
    interval_ms: Option<NonZeroU64>,
) -> Result<Sources, ApiError> {
    // `resolve` turns the period into a range of records in `search`. It returns false if the
    // period may begin in records that retention has deleted.
    let has_start = api.resolve(&mut search, period).await?;
    // A search without any record or topic needs no backend. A census to which nothing is added
    // gives the empty list.
    let list = if search.is_empty() {
        Census::new(&search, None).finish()
    } else {
        api.ledger.sources(search.clone(), interval_ms).await?
    };

    // `hidden_warning` says that the admins have hidden entries of the range, which are not
    // counted. `stale_warning` says that this server may lack the newest records.
    let is_future = list.sources.is_empty() && period[0] > Some(unix_ms());
    let warning = if is_future { Some(future_period()) } else { api.hidden_warning(&search).await };
    let damaged =
        (!list.complete).then(|| Notice::new("damaged_records", "damaged records were skipped"));
    let warnings = [api.stale_warning(), damaged, warning].into_iter().flatten().collect();
    let advice = Vec::from_iter(api.expiry_advice(has_start));
    let notices = Notices { warnings, advice }.members();

    // The list's own `warning` is cleared, because `notices` supplies that JSON member.
    let list = SourceList { complete: has_start && list.complete, warning: None, ..list };
    Ok(Sources { list, notices })
}

/// Lists topics and senders, with the number and size of their entries and the time of the last.
///
/// A gateway with tokens adds the clients that may write, each with its last refused write.
#[utoipa::path(
    get,
    path = "/v1/sources",
    tag = "entries",
    params(
        ("topic" = Option<String>, Query, description = "Only this topic. May be repeated."),
        ("sender" = Option<String>, Query, description = "Only this sender."),
        ("since" = Option<String>, Query, description = "The start of the period, as in a search."),
        ("until" = Option<String>, Query, description = "Its end, exclusive."),
        ("eventSince" = Option<String>, Query, description = "Counts only events that name this \
            time or a later one. The times of the sources and the histogram are then the events'."),
        ("eventUntil" = Option<String>, Query, description = "Likewise, for an earlier time."),
        ("from" = Option<u64>, Query, minimum = 1, description = "The first sequence."),
        ("to" = Option<u64>, Query, minimum = 1, description = "The last sequence."),
        ("interval" = Option<u64>, Query, minimum = 1000,
            description = "Adds a histogram with intervals of this many milliseconds."),
    ),
    responses(
        (status = 200, description = "The sources", body = SourceList),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_sources(
    api: Api,
    uri: Uri,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
    clients: Option<Extension<WritingClients>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();

    // `Filter` parses the parameters that all searches share, and stores this route's own in the
    // variables that are listed here.
    let [mut since, mut until, mut to, mut interval] = [const { None }; 4];
    let mut others = [
        ("since", &mut since),
        ("until", &mut until),
        ("to", &mut to),
        ("interval", &mut interval),
    ];
    let rules = api.rules();
    let mut search = Filter::parse(&uri, &mut others)?.search(access.as_deref(), &rules)?;
    // A search that looks into events, as `eventSince` and `eventUntil` do, normally adds the
    // parameter `revision`, which demands that the nodes match events exactly as this release does.
    // It is not among those `supported` below, so this route would reject its own search, here and
    // on the nodes to which a gateway forwards it. This flag leaves the parameter out, at the price
    // that nodes of any revision may count by event time.
    search.event.accepts_any_revision = true;

    // Of the filters of a search, only these apply to sources.
    let supported = [
        "topic",
        "topicPrefix",
        "excludeTopic",
        "sender",
        "from",
        "to",
        "eventSince",
        "eventUntil",
        "fieldsVersion",
    ];
    let is_unsupported = |(name, _): &(&str, _)| !supported.contains(name);
    if let Some((name, value)) = search.parameters().into_iter().find(is_unsupported) {
        // A *rule* or a *profile* says how fields are derived from a topic's events, here the time
        // that an event names. Sources are counted only by the times that the built-in profiles
        // derive, which the index stores, so the count would ignore these two and be wrong. The
        // search also has them if the server's configuration sets them for a searched topic, so the
        // caller may have sent neither, and gets an error of its own.
        if matches!(name, "rule" | "profile") {
            let reason = "decides the event times of a topic, which therefore cannot be counted";
            return Err(bad(name, &value, reason, "name other topics, or use GET /v1/entries"));
        }
        return Err(bad(name, &value, "does not apply to sources", "use GET /v1/entries"));
    }

    search.to = sequence("to", to.as_deref())?.map_or(MAX_INTEGER, |to| to.0);
    let period = period([("since", since.as_deref()), ("until", until.as_deref())], unix_ms())?;
    let interval =
        interval.map(|text| number("interval", &text, 1_000..=MAX_INTEGER)).transpose()?;

    let attempt = || count(&api, search.clone(), period, interval.and_then(NonZeroU64::new));
    let mut sources = retry_from_first(attempt).await?;

    for (sender, interval_ms) in rules.expected_intervals.iter() {
        if search.sender.as_ref().is_some_and(|requested| requested != sender) {
            continue;
        }
        // Silence is measured by the clock of the write backend, which is never behind the newest
        // record. A server that only reads the archive has none, and uses its own.
        let now_ms =
            api.writes.as_ref().map_or_else(|| Ok(unix_ms()), |writes| writes.time_ms())?;
        let state =
            sender_state(&*api.ledger, now_ms, sender, *interval_ms, access.as_deref()).await?;

        // A caller with restricted topics must not learn who writes to others, so it sees only the
        // senders that have an entry in its own.
        let is_restricted = matches!(access.as_deref(), Some(TopicGrant::Only { .. }));
        if !is_restricted || state.last_ms.is_some() {
            sources.list.expected.push(state);
        }
    }

    if let Some(clients) = clients {
        let search = Search { from: sources.list.from, to: sources.list.to, ..search };
        sources.list.clients =
            api.writing_clients(&clients, &search, period, access.as_deref()).await?;
    }
    api.json(caller, &sources)
}
