//! `GET /v1/scan`: the route by which a gateway reads one page of a scan from a node.
//!
//! A *gateway* is the server in front of the ledger's nodes, and compares their responses. A *scan*
//! examines *entries* (stored events) in a range of *records* (batches numbered by *sequence*)
//! until its *budget*, a number of entries, is spent. No clock ends a page, so honest nodes return
//! equal pages. The parameter `goal` selects the output: the matching entries, their counts, the
//! derived fields that they have, or their sort keys by event time.
//!
//! A page is JSON, unless the header `Accept` names a `ScanForm`: a compact binary encoding, or
//! only the hash of that encoding. A gateway can thus get the page from one node, and have others
//! confirm it by its hash.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, number, sequence},
    },
    http::{cancel::end_with_caller, error::ApiError},
    query::{
        counts::{GroupingParameters, grouping},
        filter::{Filter, bad, boolean},
        page_budget::{FIRST_BUDGET, MAX_BUDGET, MAX_LARGE_BUDGET},
        scan_form::ScanForm,
        search::{MAX_LIMIT, is_descending},
    },
};
use axum::{
    Extension,
    body::Bytes,
    http::{HeaderMap, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use cretoai_entry::{Counts, EntryView};
use cretoai_search::{Goal, ListedEntry, Listing, Scan, Scanned};
use cretoai_serve::Caller;
use cretoai_types::{Hash, Sequence};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    str::FromStr,
    sync::Arc,
};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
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
    /// The first matches by event time, each as `TIME-SEQUENCE-INDEX`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    keys: Vec<String>,
}

impl ScanPage {
    /// Converts the page into the result of the scan.
    ///
    /// # Errors
    /// The page does not cover its whole range, or its cursor is malformed.
    pub fn into_scanned(mut self) -> Result<Scanned, &'static str> {
        // `complete` is false if the node has deleted the first records of the range. It does not
        // say that the scan has ended; the absence of `next` does.
        if !self.counts.complete {
            return Err("the page of a scan covers only a part of its range");
        }

        let next = self.counts.next.take().as_deref().map(str::parse).transpose()?;
        let Self { entries, counts, fields, keys } = self;
        let keys = keys.iter().map(|key| key.parse()).collect::<Result<_, _>>()?;
        let entries = entries.into_iter().map(ListedEntry::from).collect();
        Ok(Scanned { entries, counts, fields, keys, next, ..Scanned::default() })
    }

    /// Encodes the page and `entries` in [`ScanForm::Binary`]: a line of JSON, followed by the
    /// entries. The page's own `entries` must be empty.
    fn encode(&self, entries: &[ListedEntry]) -> io::Result<Vec<u8>> {
        let mut body = serde_json::to_vec(self)?;
        body.push(b'\n');
        ListedEntry::encode_all(entries, &mut body)?;
        Ok(body)
    }

    /// Decodes the result of a scan from a page in [`ScanForm::Binary`].
    ///
    /// # Errors
    /// The page is malformed, or does not cover its whole range.
    pub fn decode(body: &Bytes) -> Result<Scanned, &'static str> {
        let parse = || {
            let end = body.iter().position(|byte| *byte == b'\n')?;
            let page: Self = serde_json::from_slice(&body[..end]).ok()?;
            Some((page, ListedEntry::decode_all(&body.slice(end + 1..))?))
        };
        let (page, entries) = parse().ok_or("the binary page of a scan is malformed")?;
        Ok(Scanned { entries, ..page.into_scanned()? })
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
    #[param(pattern = "^(entries|counts|fields|keys)$")]
    goal: Option<String>,
    /// With `goal=keys`, the key after which they start.
    #[param(pattern = "^[0-9]{1,18}-[0-9]{1,18}-[0-9]{1,9}$")]
    after: Option<String>,
    /// `near` for near misses instead of matches, `kql` for the entries that KQL judges otherwise;
    /// or only the matches that are `untimed`, have the event times `START..END`, or are at
    /// positions that each end with `_`. `untimed-any-period` also ignores the period that `q` sets
    /// for the event time. `unrecognized:FIELD` is for the entries of unknown sources without it.
    #[param(
        pattern = "^(near|kql|untimed|untimed-any-period|unrecognized:[^:]+|[0-9]+[.][.][0-9]+|([0-9]+-[0-9]+_)*)$"
    )]
    select: Option<String>,
    /// A node's page ends with the record that brings it to so many entries, matching or not. An
    /// entry counts once more for each KiB of its event. Only entries and counts may exceed 524,288.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 33_554_432)]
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
        ErrorResponse<400>, ErrorResponse<403>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn scan_page(
    api: Api,
    uri: Uri,
    headers: HeaderMap,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();

    // `Filter` parses the parameters that all searches share, and stores this route's own in the
    // variables that are listed here.
    let mut paging = Paging::default();
    let mut counted = GroupingParameters::default();
    let mut single = [
        ("to", &mut paging.to),
        ("order", &mut paging.order),
        ("limit", &mut paging.limit),
        ("skipParts", &mut paging.skip_parts),
        ("goal", &mut paging.goal),
        ("after", &mut paging.after),
        ("select", &mut paging.select),
        ("budget", &mut paging.budget),
        ("interval", &mut counted.interval),
        ("time", &mut counted.time),
    ];
    let mut repeated = [("by", &mut counted.by), ("groupBy", &mut counted.group_by)];
    let filter = Filter::parse_with(&uri, &mut single, &mut repeated)?;

    // The rules say how fields such as the actor are derived from events. A scan keeps all of them,
    // and covers only the topics that the caller may read (`access`).
    let rules = api.rules();
    let mut search = filter.for_scan().search(access.as_deref(), &rules)?;
    let to = sequence("to", paging.to.as_deref())?;
    search.to = to.map_or(MAX_INTEGER, |to| to.0);
    search.descending = is_descending(paging.order.as_deref())?;
    search.skip_parts = boolean("skipParts", paging.skip_parts.as_deref())?;
    if let Some(limit) = paging.limit {
        search.limit = number("limit", &limit, 1..=MAX_LIMIT)? as usize;
    }

    // Only pages of entries and counts may have a budget beyond what a node can surely read in
    // time. A gateway repeats such a page with a smaller budget if it is too slow.
    let may_be_large = matches!(paging.goal.as_deref(), None | Some("entries" | "counts"));
    let limit = if may_be_large { MAX_LARGE_BUDGET } else { MAX_BUDGET };
    let budget = paging.budget.map(|text| number("budget", &text, 1..=limit)).transpose()?;
    let grouping = grouping(counted)?;
    search.event.selection = parse_optional("select", paging.select)?;
    let after = parse_optional("after", paging.after)?;
    let output = match paging.goal.as_deref() {
        None | Some("entries") => Goal::Entries,
        Some("counts") => Goal::Counts(grouping),
        Some("keys") => Goal::Keys(after),
        Some("fields") => Goal::Fields,
        Some(other) => {
            return Err(bad("goal", other, "is unknown", "send entries, counts, fields or keys"));
        }
    };

    // `Accept` also names a *listing*, which says how much of each entry the page holds. A gateway
    // may ask for column values instead of events. This server's own rules could change those
    // values, so if it has any, it ignores that request and responds in JSON with the events.
    let has_own_rules = !rules.fields.is_empty() || !rules.profiles.is_empty();
    let requested = ScanForm::requested(&headers);
    let is_possible = |listing: &Listing| !(has_own_rules && matches!(listing, Listing::Values(_)));
    let (form, listing) = requested.filter(|(_, listing)| is_possible(listing)).unzip();
    search.listing = listing.unwrap_or_default();

    // A page must cover the requested range. `resolve` cuts `search.to` down to the node's newest
    // record, so a smaller `search.to` means that the node lacks record `to`, and the request
    // fails. If the node is behind the cluster, `absence` turns that 404 into a 503.
    let absence = api.absence()?;
    let unbounded_period = [None; 2];
    let complete = api.resolve(&mut search, unbounded_period).await?;
    if let Some(Sequence(to)) = to.filter(|to| search.to < to.0) {
        return Err(absence(ApiError::unknown_record(Sequence(to)).field("to")));
    }

    let scan = Scan { search, goal: output, budget: budget.unwrap_or(FIRST_BUDGET) };
    let Scanned { entries, mut counts, fields, keys, next, unreadable, .. } =
        api.scan(&scan).await?;
    // The scan has skipped a damaged record, so this page would differ from those of other nodes.
    if let Some(sequence) = unreadable {
        return Err(api.ledger.unreadable_error(sequence));
    }

    counts.from = scan.search.from;
    counts.to = scan.search.to;
    counts.complete = complete;
    counts.next = next.map(|cursor| cursor.to_string());
    let keys = keys.iter().map(ToString::to_string).collect();
    let mut page = ScanPage { entries: Vec::new(), counts, fields, keys };
    let Some(form) = form else {
        page.entries.extend(entries.into_iter().map(EntryView::from));
        return api.json(caller, &page);
    };

    let mut body = page.encode(&entries).map_err(|error| ApiError::internal(error.to_string()))?;
    if form == ScanForm::Hash {
        body = Hash::of_bytes(&body).0.into();
    }
    let content_type = [(CONTENT_TYPE, form.media_type(&scan.search.listing))];
    Ok((content_type, api.charged_body(caller, body)?).into_response())
}

/// Parses the optional parameter `name`.
fn parse_optional<T: FromStr<Err = &'static str>>(
    name: &'static str,
    text: Option<String>,
) -> Result<Option<T>, ApiError> {
    let parse =
        |text: String| text.parse().map_err(|reason| bad(name, &text, reason, "leave it out"));
    text.map(parse).transpose()
}
