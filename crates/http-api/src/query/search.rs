//! `GET /v1/entries`: searches *entries*, the stored events with their metadata.
//!
//! Entries have a *topic* (a label), and lie in *records*, the ledger's batches, which are numbered
//! by *sequence*. *Retention* deletes the oldest records. The *backend* is a node's store or, in a
//! *gateway*, the nodes behind it.
//!
//! The route resolves a query to a fixed range of sequences. A backend searches all of that range
//! or fails, so honest nodes return equal pages and a gateway can compare them.
//!
//! A request takes these steps:
//!
//! 1. `Filter` parses the parameters into a `Search`, within the topics that the caller may read.
//! 2. `Api::resolve` turns the period into sequences.
//! 3. `Api::locate_sorted` finds one page of matches.
//! 4. `Api::describe_with_columns` derives *fields*, such as the actor, from their events.
//! 5. The page gets *warnings*, which say that entries may be missing, and *advice*, which says
//!    that the query may not ask what was meant.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, number, period, sequence},
    },
    http::{cancel::end_with_caller, error::ApiError, notices::NoticeMembers},
    query::{
        advice::{FirstPage, omissions},
        filter::{Filter, MAX_COLUMNS, bad, boolean, check_names},
        matches::{Described, Matches},
        timeline::Position,
    },
};
use axum::{
    Extension,
    http::Uri,
    response::{IntoResponse, Response},
};
use cretoai_entry::{EntryPage, Lacking};
use cretoai_intake::Rules;
use cretoai_search::Search;
use cretoai_serve::Caller;
use cretoai_types::Sequence;
use cretoai_verify::time::parse_at;
use futures::future::join;
use serde::Serialize;
use std::{num::NonZeroU64, sync::Arc};
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The largest value of the parameter `limit`.
pub(crate) const MAX_LIMIT: u64 = 1_000;

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(search_entries))
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Period {
    /// Only entries from this time on: a date, a time (UTC unless it names a zone), an age such as
    /// `1h`, `yesterday`, or Unix milliseconds.
    #[param(example = "2026-01-01T00:00:00Z")]
    pub(crate) since: Option<String>,
    /// Only entries before this time.
    #[param(example = "2126-01-01T00:00:00Z")]
    pub(crate) until: Option<String>,
    /// The last sequence.
    #[param(value_type = Option<u64>, minimum = 1)]
    pub(crate) to: Option<String>,
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
struct Paging {
    /// `asc` for the oldest first, the default; `desc` for the newest first.
    #[param(pattern = "^(asc|desc)$")]
    order: Option<String>,
    /// `recordTime`, the default, or `eventTime`, with the events that name no time at the end.
    #[param(pattern = "^(recordTime|eventTime)$")]
    sort: Option<String>,
    /// The most entries in the page. The default is 100.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 1000)]
    limit: Option<String>,
    /// Lets events in parts pass `field` and `contains` unread, for the caller to check.
    #[param(rename = "skipParts", value_type = Option<bool>)]
    skip_parts: Option<String>,
    /// A field whose values each entry gets in `columns`, or `*` for the members of its event. May
    /// be repeated.
    #[param(value_type = Option<String>, min_length = 1)]
    column: Vec<String>,
}

/// An [`EntryPage`] whose entries have all their derived fields.
#[derive(Serialize)]
struct Page {
    entries: Vec<Described>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    from: u64,
    to: u64,
    /// False if the period may begin in deleted records, or a damaged record was skipped.
    complete: bool,
    #[serde(flatten)]
    notices: NoticeMembers,
    /// The filtered fields that some of the searched topics do not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lacking: Vec<Lacking>,
    /// The number of events that were too costly to read in full, and so may be missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    unevaluated: Option<NonZeroU64>,
}

/// Parses the parameter `order`. The default is ascending.
pub(crate) fn is_descending(order: Option<&str>) -> Result<bool, ApiError> {
    match order {
        None | Some("asc") => Ok(false),
        Some("desc") => Ok(true),
        Some(other) => Err(bad("order", other, "is not an order", "send asc or desc")),
    }
}

impl Api {
    /// Returns the server's configuration for incoming events, such as how fields are derived. A
    /// server that only reads the archive takes no writes, and has an empty one.
    pub(crate) fn rules(&self) -> Rules {
        self.writes.as_ref().and_then(|writes| writes.intake_rules()).unwrap_or_default()
    }

    /// Returns the first sequence from `first` on whose record is not older than `time_ms`.
    async fn first_at(&self, first: Sequence, time_ms: u64) -> Result<u64, ApiError> {
        match self.ledger.first_since(first, time_ms).await {
            // A gateway's nodes refuse a time before their oldest record. Those that refused may
            // hold fewer records than others, so the refusal alone proves nothing. The gateway
            // therefore reads the time of its own first record, from that record's `proposal`. If
            // `time_ms` is not after it, the first record is the result.
            Err(error) if error.is_before_first() => {
                let first = self.ledger.first()?;
                match self.ledger.proposal(first).await? {
                    Some(oldest) if time_ms <= oldest.time_ms => Ok(first.0),
                    _ => Err(error),
                }
            }
            found => Ok(found?.0),
        }
    }

    /// Narrows `search.from` and `search.to` to the records of a period that the server holds.
    /// Returns false if the period may begin in records that retention has deleted (*pruned*).
    ///
    /// It fails if the search names a first record that retention has deleted.
    pub(crate) async fn resolve(
        &self,
        search: &mut Search,
        [since, until]: [Option<u64>; 2],
    ) -> Result<bool, ApiError> {
        let newest = *self.ledger.newest()?.borrow();
        let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
        let oldest_held = self.ledger.first()?;

        search.to = search.to.min(newest.0);
        if let Some(until) = until {
            let end = self.first_at(oldest_held, until).await?;
            search.to = search.to.min(end.saturating_sub(1));
        }
        // From here on, `since` is a sequence: the first of the period, or 0 if that has no start.
        let since = match since {
            Some(since) => self.first_at(oldest_held, since).await?,
            None => 0,
        };

        // Retention may have advanced meanwhile.
        let first = self.ledger.first()?.0;
        // A `from` of 0 means that the request names no first record.
        if (1..first).contains(&search.from) {
            return Err(self.ledger.pruned_error("from", Sequence(first)));
        }

        // An ascending search no longer needs the records before its cursor.
        let resumed = match search.cursor {
            Some(cursor) if !search.descending => cursor.sequence,
            _ => 0,
        };
        let is_nothing_pruned = first <= 1;
        let starts_at_held_record = search.from.max(resumed) >= first;
        // With `since == first`, the period may also include pruned records.
        let holds_record_before_period = since > first;
        let has_start = is_nothing_pruned || starts_at_held_record || holds_record_before_period;
        search.from = search.from.max(since).max(resumed).max(first);
        Ok(has_start)
    }

    /// Builds one page of the response, with its warnings and advice.
    async fn page(
        &self,
        mut search: Search,
        period: [Option<u64>; 2],
        position: &Position,
        grant: Option<&TopicGrant>,
        columns: &[String],
    ) -> Result<Page, ApiError> {
        let started = Instant::now();
        // A reader that names its first record (`from` is not 0) relies on getting every later one,
        // so only other readers may skip a damaged record.
        let may_skip = search.from == 0;
        let has_start = self.resolve(&mut search, period).await?;

        // Two checks for advice run concurrently with the search, for the first page only.
        // `unrecognized` looks for entries in a log format from which a filtered field cannot be
        // derived, and `lacking` for topics that do not have such a field.
        let is_first = may_skip && position.is_start();
        let unrecognized = self.unrecognized_advice(&search, &[], is_first);
        let checks = join(self.lacking(&search, is_first), unrecognized);
        let (matches, (lacking, unrecognized)) =
            join(self.locate_sorted(&search, position.clone()), checks).await;
        let (Matches { found, is_other_version }, next) = matches?;
        if let Some(sequence) = found.unreadable
            && !may_skip
        {
            return Err(self.ledger.unreadable_error(sequence));
        }

        let mut notices = omissions(found.unreadable, found.unevaluated, is_other_version);
        notices.warnings.extend(self.stale_warning());
        notices.advice.extend(self.expiry_advice(has_start));
        let entries = self.describe_with_columns(&search, found.entries, columns).await?;
        if position.is_start() {
            let first = FirstPage {
                grant,
                lacking: lacking.as_deref(),
                unrecognized,
                started,
                since_ms: period[0],
                has_from: !may_skip,
                has_whole_period: has_start,
                is_empty: entries.is_empty(),
                is_listing: true,
                is_count: false,
            };
            self.explain(&search, first, &mut notices).await;
        }

        Ok(Page {
            entries,
            next: next.map(|position| position.to_string()),
            from: search.from,
            to: search.to,
            complete: has_start && found.unreadable.is_none(),
            notices: notices.members(),
            lacking: lacking.unwrap_or_default(),
            unevaluated: NonZeroU64::new(found.unevaluated),
        })
    }
}

/// Searches entries, and raw payloads that have a topic.
///
/// Repeat the request with `next` as `cursor` until a page has none. A server whose index does not
/// cover the range yet responds with 503.
#[utoipa::path(
    get,
    path = "/v1/entries",
    tag = "entries",
    params(Filter, Period, Paging),
    responses(
        (status = 200, description = "A page of entries", body = EntryPage),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn search_entries(
    mut api: Api,
    uri: Uri,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();

    // `Filter` parses the parameters that all searches share, and stores this route's own in the
    // variables that are listed here.
    let Period { mut since, mut until, mut to } = Period::default();
    let Paging { mut order, mut sort, mut limit, mut skip_parts, mut column } = Paging::default();
    let mut paging = [
        ("since", &mut since),
        ("until", &mut until),
        ("to", &mut to),
        ("order", &mut order),
        ("sort", &mut sort),
        ("limit", &mut limit),
        ("skipParts", &mut skip_parts),
    ];
    let mut filter = Filter::parse_with(&uri, &mut paging, &mut [("column", &mut column)])?;
    check_names("column", &column, MAX_COLUMNS)?;

    // `position` is both the order, by record or by event time, and the place to start in it.
    let position = filter.position(sort.as_deref())?;
    let now_ms = filter.now_ms()?;
    // `echo` is the response header that names the syntax in which `q` was read.
    let echo = filter.echo()?;
    let grant = access.as_deref();
    let mut search = filter.search(grant, &api.rules())?;
    search.to = sequence("to", to.as_deref())?.map_or(MAX_INTEGER, |to| to.0);
    // A *paced* search ends its page when its time is up. A gateway compares the pages of its
    // nodes, so a node must not do that for a gateway. Only a gateway's own backend prefers scans.
    // Any other server recognizes a gateway's request by `to`, which gateways always send.
    api.is_unpaced = to.is_some() && !api.ledger.prefers_scans();
    search.descending = is_descending(order.as_deref())?;
    search.skip_parts = boolean("skipParts", skip_parts.as_deref())?;
    if let Some(limit) = limit {
        search.limit = number("limit", &limit, 1..=MAX_LIMIT)? as usize;
    }
    let period = period([("since", since.as_deref()), ("until", until.as_deref())], now_ms)?;

    let page =
        retry_from_first(|| api.page(search.clone(), period, &position, grant, &column)).await?;
    // `with_chain` adds the id of the chain (the history) to which the cursor belongs, because a
    // restore from a backup reuses sequences.
    let response = api.json(caller, &api.with_chain(page))?;
    Ok((echo, with_resolved_times(response, &search, period)).into_response())
}

/// Repeats a read once if it asked for a record that has been deleted. The oldest record may have
/// advanced during the read, by retention or because a gateway's nodes hold less than they claim.
/// `read` has to look up the oldest record anew on each call.
pub(crate) async fn retry_from_first<T, F: Future<Output = Result<T, ApiError>>>(
    read: impl Fn() -> F,
) -> Result<T, ApiError> {
    match read().await {
        Err(error) if error.is_before_first() => read().await,
        result => result,
    }
}

/// Adds the header `X-Creto-Times`, with the absolute times that the search has used.
pub(crate) fn with_resolved_times(
    mut response: Response,
    Search { event, .. }: &Search,
    [since, until]: [Option<u64>; 2],
) -> Response {
    let now = event.query.as_ref().and_then(|query| query.clock_ms());
    let resolved = resolved_times([since, until, event.since_ms, event.until_ms, now]);
    if !resolved.is_empty()
        && let Ok(value) = resolved.parse()
    {
        response.headers_mut().insert("x-creto-times", value);
    }
    response
}

/// Formats the times of a search as query parameters, so that a relative one stays fixed across
/// pages.
fn resolved_times(times: [Option<u64>; 5]) -> String {
    let named = ["since", "until", "eventSince", "eventUntil", "now"].into_iter().zip(times);
    let pairs = named.filter_map(|(name, ms)| {
        // The client sends the number back, so a time that the parser would reject, such as one in
        // 1970, is left out. The clock of 0 has no effect on an absolute time.
        Some(format!("{name}={}", parse_at(&ms?.to_string(), 0).ok()?))
    });
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolved_times_are_those_that_parse() {
        let times = [Some(800_000_000_000), Some(5_000_000_000_000), Some(86_400_000), None, None];
        assert_eq!(resolved_times(times), "since=800000000000&until=5000000000000");
    }
}
