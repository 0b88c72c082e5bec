//! Scans, page by page: the route that a gateway asks, and the loops that fill a client's response.
//!
//! Each page of a scan has a budget, so that nodes end it alike. The loops size the budgets by the
//! time that the previous page took.

use crate::{
    ApiError, TopicGrant,
    cancel::end_with_caller,
    counts::{GroupingParameters, grouping},
    filter::{Filter, bad},
    matches::unevaluated_error,
    openapi::Refusal,
    parameters::{LARGEST, number, sequence},
    request::{Api, Shared},
    search::{MAX_LIMIT, boolean, is_descending},
};
use axum::{
    Extension,
    http::{HeaderMap, Uri},
    response::Response,
};
use cretoai_entry::{Counts, EntryView, Lacking};
use cretoai_search::{Found, Goal, Grouping, Scan, Scanned, Search, footprint};
use cretoai_serve::Caller;
use cretoai_types::Sequence;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::{router::OpenApiRouter, routes};

const FIRST_BUDGET: u64 = 1 << 15;
const MIN_BUDGET: u64 = 1 << 12;
const MAX_BUDGET: u64 = 1 << 19;
/// An own profile may make each entry far more costly, so its first and its least budget are so
/// many times smaller.
const PROFILE_COST: u64 = 32;
/// The time that a page should take, and the most by which its budget grows.
const PAGE_TIME: Duration = Duration::from_millis(300);
const MAX_GROWTH: f64 = 4.0;
/// A search starts no further page after this time, or after the shorter one if it has a match.
const SEARCH_TIME: Duration = Duration::from_secs(1);
const MATCH_TIME: Duration = Duration::from_millis(400);
/// Nor does it with so many bytes of events.
const SEARCH_BYTES: usize = 2 << 20;
/// A search then abandons a later page. Released clients wait 4 s.
const SEARCH_DEADLINE: Duration = Duration::from_secs(3);
/// A count starts no further page after this time, or with so many intervals or bytes of values.
const COUNT_TIME: Duration = Duration::from_millis(2_500);
const MAX_INTERVALS: usize = 10_000;
const MAX_VALUE_BYTES: usize = 12 << 20;
/// The values of a field that a count keeps between its pages.
const KEPT_VALUES: usize = 2 * Counts::MAX_TOP;
/// The newest entries by which a topic is said to lack a field, and the time to examine them.
const SAMPLE_BUDGET: u64 = 1 << 16;
const SAMPLE_TIME: Duration = Duration::from_secs(2);
/// The most topics that are named for one field.
const MAX_LACKING: usize = 1_000;

pub(crate) fn documented() -> OpenApiRouter<Arc<Shared>> {
    OpenApiRouter::new().routes(routes!(scan_page))
}

/// One page of a scan.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScanPage {
    /// The matches without derived fields, and the events in parts that `skipParts` left unchecked.
    entries: Vec<EntryView>,
    /// The numbers of a count, and the page's `from`, `to`, `complete` and `next`.
    counts: Counts,
    /// For each topic, the filtered fields that one of its entries has.
    fields: BTreeMap<String, BTreeSet<String>>,
}

impl ScanPage {
    /// The result of the scan.
    ///
    /// # Errors
    /// The page does not cover its whole range, or its cursor is malformed.
    pub fn into_scanned(mut self) -> Result<Scanned, &'static str> {
        if !self.counts.complete {
            return Err("the page of a scan covers only a part of its range");
        }
        let next = self.counts.next.take().as_deref().map(str::parse).transpose()?;
        let Self { entries, counts, fields } = self;
        Ok(Scanned { entries, counts, fields, next, unreadable: None })
    }
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
struct Paging {
    /// The last sequence. The server must have it.
    #[param(value_type = Option<u64>, minimum = 1)]
    to: Option<String>,
    /// `asc` or `desc`.
    #[param(pattern = "^(asc|desc)$")]
    order: Option<String>,
    /// The most entries in the page.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 1000)]
    limit: Option<String>,
    /// Returns events in parts without a test of their content.
    #[param(value_type = Option<bool>)]
    skip_parts: Option<String>,
    /// What the page holds. The default is `entries`.
    #[param(pattern = "^(entries|counts|fields)$")]
    goal: Option<String>,
    /// A node's page ends with the record that brings it to so many entries, matching or not. An
    /// entry counts once more for each KiB of its event.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 524_288)]
    budget: Option<String>,
}

/// Returns one page of a scan, which all nodes end at the same record.
///
/// Gateways compare these pages. Other clients use `/v1/entries` and `/v1/counts`.
#[utoipa::path(
    get,
    path = "/v1/scan",
    tag = "entries",
    params(Filter, Paging, GroupingParameters),
    responses(
        (status = 200, description = "The page", body = ScanPage),
        Refusal<400>, Refusal<404>, Refusal<410>, Refusal<500>, Refusal<503>,
    )
)]
async fn scan_page(
    api: Api,
    uri: Uri,
    headers: HeaderMap,
    caller: Option<Extension<Caller>>,
    rights: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    end_with_caller();
    let (mut paging, mut counted) = (Paging::default(), GroupingParameters::default());
    let mut single = [
        ("to", &mut paging.to),
        ("order", &mut paging.order),
        ("limit", &mut paging.limit),
        ("skipParts", &mut paging.skip_parts),
        ("goal", &mut paging.goal),
        ("budget", &mut paging.budget),
        ("interval", &mut counted.interval),
        ("time", &mut counted.time),
    ];
    let filter = Filter::parse_with(&uri, &mut single, Some(("by", &mut counted.by)))?;
    let hides_unevaluated = filter.hides_unevaluated(&headers);
    let mut search = filter.for_scan().search(rights.as_deref(), &api.rules())?;
    let to = sequence("to", paging.to.as_deref())?;
    search.to = to.map_or(LARGEST, |to| to.0);
    search.descending = is_descending(paging.order.as_deref())?;
    search.skip_parts = boolean("skipParts", paging.skip_parts.as_deref())?;
    if let Some(limit) = paging.limit {
        search.limit = number("limit", &limit, 1..=MAX_LIMIT)? as usize;
    }
    let budget = paging.budget.map(|text| number("budget", &text, 1..=MAX_BUDGET)).transpose()?;
    let grouping = grouping(counted)?;
    let goal = match paging.goal.as_deref() {
        None | Some("entries") => Goal::Entries,
        Some("counts") => Goal::Counts(grouping),
        Some("fields") => Goal::Fields,
        Some(other) => {
            return Err(bad("goal", other, "is unknown", "send entries, counts or fields"));
        }
    };
    let complete = api.resolve(&mut search, [None; 2]).await?;
    if let Some(Sequence(to)) = to.filter(|to| search.to < to.0) {
        return Err(ApiError::unknown_record(Sequence(to)).field("to"));
    }
    let scan = Scan { search, goal, budget: budget.unwrap_or(FIRST_BUDGET) };
    let Scanned { entries, mut counts, fields, next, unreadable } = api.scan(&scan).await?;
    if let Some(sequence) = unreadable {
        return Err(api.ledger.unreadable_error(sequence));
    }
    if hides_unevaluated && counts.unevaluated > 0 {
        return Err(unevaluated_error(counts.unevaluated));
    }
    (counts.from, counts.to, counts.complete) = (scan.search.from, scan.search.to, complete);
    counts.next = next.map(|cursor| cursor.to_string());
    api.json(caller, &ScanPage { entries, counts, fields })
}

/// A budget for ordinary entries, as one for those of a search.
const fn scaled(budget: u64, search: &Search) -> u64 {
    if search.event.profiles.is_empty() { budget } else { budget / PROFILE_COST }
}

/// The budget after a page that took some time.
fn next_budget(Scan { search, budget, .. }: &Scan, elapsed: Duration) -> u64 {
    let factor = PAGE_TIME.div_duration_f64(elapsed).min(MAX_GROWTH);
    ((*budget as f64 * factor) as u64).clamp(scaled(MIN_BUDGET, search), MAX_BUDGET)
}

impl Api {
    async fn scan(&self, scan: &Scan) -> Result<Scanned, ApiError> {
        if scan.search.is_empty() {
            return Ok(Scanned::default());
        }
        self.ledger.scan(scan.clone()).await
    }

    /// The first page of a listing, if its matches are dense enough to fill it.
    pub(crate) async fn scan_dense(&self, search: &Search) -> Result<Option<Found>, ApiError> {
        let scan = Scan {
            search: search.clone(),
            goal: Goal::Entries,
            budget: scaled(FIRST_BUDGET, search),
        };
        let Scanned { entries, next, unreadable, counts, .. } = self.scan(&scan).await?;
        let is_full = next.is_none() || next == entries.last().map(EntryView::cursor);
        Ok(is_full.then_some(Found { entries, next, unreadable, unevaluated: counts.unevaluated }))
    }

    /// Scans until a page is full, or for about a second.
    pub(crate) async fn scan_entries(&self, search: &Search) -> Result<Found, ApiError> {
        let mut scan = Scan {
            search: search.clone(),
            goal: Goal::Entries,
            budget: scaled(FIRST_BUDGET, search),
        };
        let (started, mut found) = (Instant::now(), Found::default());
        loop {
            let (page_started, has_matches) = (Instant::now(), !found.entries.is_empty());
            let page = if found.next.is_none() {
                self.scan(&scan).await?
            } else {
                // Matches come before a failure, which the next request reports.
                match timeout_at(started + SEARCH_DEADLINE, self.scan(&scan)).await {
                    Err(_) => return Ok(found),
                    Ok(Err(_) | Ok(Scanned { unreadable: Some(_), .. })) if has_matches => {
                        return Ok(found);
                    }
                    Ok(page) => page?,
                }
            };
            let is_full = page.next == page.entries.last().map(EntryView::cursor);
            found.entries.extend(page.entries);
            found.unevaluated += page.counts.unevaluated;
            let bytes: usize = found.entries.iter().flat_map(|it| &it.data).map(String::len).sum();
            (found.next, found.unreadable) = (page.next, found.unreadable.or(page.unreadable));
            scan.search.limit = search.limit.saturating_sub(found.entries.len());
            let time = if found.entries.is_empty() { SEARCH_TIME } else { MATCH_TIME };
            let is_over = is_full || scan.search.limit == 0 || started.elapsed() >= time;
            if found.next.is_none() || is_over || bytes >= SEARCH_BYTES {
                return Ok(found);
            }
            scan.search.cursor = found.next;
            scan.budget = next_budget(&scan, page_started.elapsed());
        }
    }

    /// Counts to the end of the range, or for a few seconds.
    pub(crate) async fn scan_counts(
        &self,
        search: &Search,
        grouping: &Grouping,
    ) -> Result<Scanned, ApiError> {
        let goal = Goal::Counts(grouping.clone());
        let mut scan = Scan { search: search.clone(), goal, budget: scaled(FIRST_BUDGET, search) };
        let (started, mut sum) = (Instant::now(), Scanned::default());
        sum.counts = grouping.zero();
        loop {
            let page_started = Instant::now();
            let page = self.scan(&scan).await?;
            sum.counts.add(page.counts);
            (sum.next, sum.unreadable) = (page.next, sum.unreadable.or(page.unreadable));
            let is_over = sum.counts.histogram.len() >= MAX_INTERVALS;
            if sum.next.is_none() || is_over || started.elapsed() >= COUNT_TIME {
                return Ok(sum);
            }
            sum.counts.keep_top(KEPT_VALUES);
            let values = sum.counts.fields.iter().flat_map(|field| &field.values);
            if values.map(|one| footprint(&one.value)).sum::<usize>() >= MAX_VALUE_BYTES {
                return Ok(sum);
            }
            scan.search.cursor = sum.next;
            scan.budget = next_budget(&scan, page_started.elapsed());
        }
    }

    /// The topics that lack a filtered field. It is advice, so a failure only leaves it out.
    pub(crate) async fn lacking(&self, search: &Search) -> Vec<Lacking> {
        let fields = search.filtered_fields();
        if fields.is_empty() || !self.has_scans() {
            return Vec::new();
        }
        let search = Search { descending: true, skip_parts: false, ..search.clone() };
        let scan = Scan { search, goal: Goal::Fields, budget: SAMPLE_BUDGET };
        let page = match timeout(SAMPLE_TIME, self.scan(&scan)).await {
            Ok(Ok(page)) => page,
            Ok(Err(error)) => {
                self.note_scan_failure(&error);
                return Vec::new();
            }
            Err(_) => return Vec::new(),
        };
        let of_field = |field: &cretoai_search::Field| {
            let without = page.fields.iter().filter(|(_, names)| !names.contains(field.name()));
            let mut lacking = Lacking::default();
            lacking.field = field.to_string();
            lacking.topics.extend(without.take(MAX_LACKING).map(|(topic, _)| topic.clone()));
            lacking.sampled = page.next.is_some() || page.unreadable.is_some();
            Some(lacking).filter(|lacking| !lacking.topics.is_empty())
        };
        fields.iter().filter_map(of_field).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_follows_the_time_of_the_last_page_within_bounds() {
        let scan = |budget| Scan { search: Search::default(), goal: Goal::Entries, budget };
        let after = |budget, ms| next_budget(&scan(budget), Duration::from_millis(ms));
        assert_eq!([after(10_000, 0), after(10_000, 150)], [40_000, 20_000]);
        assert_eq!([after(MAX_BUDGET, 1), after(10_000, 60_000)], [MAX_BUDGET, MIN_BUDGET]);
    }
}
