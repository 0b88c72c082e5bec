//! `GET /v1/counts`: the number of matching entries, in total, by field values and as a histogram.
//!
//! An *entry* is a stored event with its metadata. It lies in a *record*, one of the ledger's
//! numbered batches. *Fields* such as the actor are derived from the event, and a *group* is a
//! combination of their values. The backend counts in *scans*, each of which examines a bounded
//! number of entries. A response that runs out of time has a cursor, and the client adds up the
//! responses.
//!
//! An entry has two times: that of its record, at which it was stored, and the *event time*, which
//! the event itself may name. A response also has *warnings*, which say that entries may be
//! missing, and *advice*, which says that the query may not ask what was meant.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, number, period_in, sequence},
    },
    http::{cancel::end_with_caller, error::ApiError},
    query::{
        advice::{FirstPage, omissions},
        calendar::Calendar,
        count_loop::scan_counts,
        filter::{self, Filter, bad, check_names},
        search::{Period, is_descending, retry_from_first, with_resolved_times},
    },
};
use axum::{
    Extension,
    http::Uri,
    response::{IntoResponse, Response},
};
use cretoai_entry::{Counts, Groups};
use cretoai_search::{Field, Grouping, Notice, Search};
use cretoai_serve::Caller;
use futures::future::join;
use std::{num::NonZeroU64, sync::Arc};
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

const MAX_FIELDS: usize = 8;
const DEFAULT_TOP: u64 = 10;

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(count_entries))
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
pub(crate) struct GroupingParameters {
    /// Counts the values of this field. Repeat it for up to 8 fields.
    #[param(value_type = Option<String>, min_length = 1, max_length = 512)]
    pub(crate) by: Vec<String>,
    /// Counts the combinations of values in these fields as `groups`. Repeat it for up to 4 fields.
    #[param(value_type = Option<String>, min_length = 1, max_length = 512)]
    pub(crate) group_by: Vec<String>,
    /// Adds a histogram with intervals of this many milliseconds.
    #[param(value_type = Option<u64>, minimum = 1000)]
    pub(crate) interval: Option<String>,
    /// The clock of the histogram and of the groups' times: `record`, the default, or `event`.
    #[param(pattern = "^(record|event)$")]
    pub(crate) time: Option<String>,
}

/// Validates the parameters that say by which fields and intervals to count.
pub(crate) fn grouping(parameters: GroupingParameters) -> Result<Grouping, ApiError> {
    let GroupingParameters { by, group_by, interval, time } = parameters;
    check_names("by", &by, MAX_FIELDS)?;
    check_names("groupBy", &group_by, Groups::MAX_FIELDS)?;
    let interval =
        interval.map(|text| number("interval", &text, 1_000..=MAX_INTEGER)).transpose()?;
    // Only a histogram and groups have times, so without those the choice of clock is dropped.
    let is_by_event_time = match time.as_deref() {
        None | Some("record") => false,
        Some("event") => interval.is_some() || !group_by.is_empty(),
        Some(other) => return Err(bad("time", other, "is no clock", "send record or event")),
    };

    let [by, group_by] =
        [by, group_by].map(|names| names.iter().map(|name| Field::named(name)).collect());
    Ok(Grouping { by, group_by, interval_ms: interval.and_then(NonZeroU64::new), is_by_event_time })
}

/// Computes the counts of one response, with its warnings and advice.
///
/// `period` is the start and the end of the record times. With `calendar`, the histogram has the
/// days of a time zone. `grant` is the set of topics that the caller may read, if it is restricted.
async fn count(
    api: &Api,
    mut search: Search,
    period: [Option<u64>; 2],
    grouping: &Grouping,
    calendar: Option<&Calendar>,
    grant: Option<&TopicGrant>,
) -> Result<Counts, ApiError> {
    let started = Instant::now();
    // A caller that names its first record (`from` is not 0) relies on getting every later one, so
    // only other callers may skip a damaged record.
    let may_skip = search.from == 0;
    let is_first = may_skip && search.cursor.is_none();
    // `resolve` turns the period into a range of records in `search`. It returns false if the
    // period may begin in records that retention has deleted.
    let has_start = api.resolve(&mut search, period).await?;

    // Two checks for advice run concurrently with the count, for the first response only.
    // `unrecognized` looks for entries in a log format from which a needed field cannot be derived,
    // and `lacking` for topics that do not have a filtered field.
    let counted = [&grouping.by[..], &grouping.group_by[..]].concat();
    let unrecognized = api.unrecognized_advice(&search, &counted, is_first);
    let checks = join(api.lacking(&search, is_first), unrecognized);
    // If the search filters on the event time, this is the search for the events that it omits
    // because they name no time.
    let untimed = search.missing_event_time();
    let fetch_page = |scan| async move { api.scan(&scan).await };
    let fetch = |scan| async move {
        match calendar {
            Some(calendar) => calendar.count(scan, fetch_page).await,
            None => fetch_page(scan).await,
        }
    };
    let counting = scan_counts(&fetch, &search, grouping, untimed.as_ref());
    let (scanned, (lacking, unrecognized)) = join(counting, checks).await;

    let (scanned, unchecked) = match scanned {
        // A filter on the event time needs a second scan, for the events that name no time. That
        // scan may need records that cannot be read, so this retries without it.
        Err(_) if untimed.is_some() => {
            let message = "the server could not count the events that name no event time";
            let unchecked = Notice::new("fields_unchecked", message);
            (scan_counts(&fetch, &search, grouping, None).await?, Some(unchecked))
        }
        scanned => (scanned?, None),
    };
    let mut counts = scanned.counts;
    if let Some(sequence) = scanned.unreadable
        && !may_skip
    {
        return Err(api.ledger.unreadable_error(sequence));
    }

    let mut notices = omissions(scanned.unreadable, counts.unevaluated, scanned.is_other_revision);
    notices.advice.extend(unchecked);
    notices.warnings.extend(api.stale_warning());
    notices.advice.extend(api.expiry_advice(has_start));
    // `explain` adds the notices that only the first response gets. It does nothing if the search
    // has a cursor.
    let first = FirstPage {
        grant,
        lacking: lacking.as_deref(),
        unrecognized,
        started,
        since_ms: period[0],
        has_from: !may_skip,
        has_whole_period: has_start,
        is_empty: counts.total == 0,
        is_listing: false,
        is_count: true,
    };
    api.explain(&search, first, &mut notices).await;
    notices.assign_to(&mut counts);

    counts.from = search.from;
    counts.to = search.to;
    counts.lacking = lacking.unwrap_or_default();
    counts.complete = has_start && scanned.unreadable.is_none();
    counts.next = scanned.next.map(|cursor| cursor.to_string());
    Ok(counts)
}

/// Counts the entries that match: in all, by the values of fields, and by time.
///
/// A response with `next` is partial. Repeat the request with that `cursor` and with the response's
/// `to`, and add the results.
#[utoipa::path(
    get,
    path = "/v1/counts",
    tag = "entries",
    params(
        Filter, Period, GroupingParameters,
        ("top" = Option<u64>, Query, minimum = 1, maximum = 10_000,
            description = "The most values of each field. The default is 10. With 10000, each \
                response to a partial count lists all its values."),
        ("maxGroups" = Option<u64>, Query, minimum = 1, maximum = 100_000,
            description = "The most groups. The default is `top`."),
        ("timeZone" = Option<String>, Query, min_length = 1, max_length = 64,
            description = "The zone of the dates that name none. \
                With an `interval` of whole days, each starts at midnight in this zone, \
                and one of whole weeks on a Monday. It is a name such as Europe/Berlin, or an \
                offset such as +05:30."),
        ("order" = Option<String>, Query, pattern = "^(asc|desc)$",
            description = "With `desc`, a partial count covers the newest records."),
    ),
    responses(
        (status = 200, description = "The counts", body = Counts),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn count_entries(
    api: Api,
    uri: Uri,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();

    // `Filter` parses the parameters that all searches share, and stores this route's own in the
    // variables that are listed here.
    let mut range = Period::default();
    let mut counted = GroupingParameters::default();
    let mut top = None;
    let mut order = None;
    let mut max_groups = None;
    let mut time_zone = None;
    let mut single = [
        ("since", &mut range.since),
        ("until", &mut range.until),
        ("to", &mut range.to),
        ("top", &mut top),
        ("maxGroups", &mut max_groups),
        ("timeZone", &mut time_zone),
        ("order", &mut order),
        ("interval", &mut counted.interval),
        ("time", &mut counted.time),
    ];
    let mut repeated = [("by", &mut counted.by), ("groupBy", &mut counted.group_by)];
    let mut filter = Filter::parse_with(&uri, &mut single, &mut repeated)?;

    // `timeZone` has two uses: it sets the days of the histogram (`zone`), and it is the zone of
    // dates that name none (`date_zone`).
    let zone = time_zone.as_ref().map(|name| filter::time_zone("timeZone", name)).transpose()?;
    filter.date_zone = time_zone.or(filter.date_zone);
    let date_zone = filter.zone()?;
    let now_ms = filter.now_ms()?;
    // `echo` is the response header that names the syntax in which `q` was read.
    let echo = filter.echo()?;
    let grant = access.as_deref();
    // A count may group by any field, so `for_scan` keeps all rules that derive fields, and not
    // only those for the filtered ones.
    let mut search = filter.for_scan().search(grant, &api.rules())?;
    search.to = sequence("to", range.to.as_deref())?.map_or(MAX_INTEGER, |to| to.0);
    search.descending = is_descending(order.as_deref())?;

    let top = top.map(|text| number("top", &text, 1..=Counts::MAX_TOP as u64)).transpose()?;
    let ends = [("since", range.since.as_deref()), ("until", range.until.as_deref())];
    let max_groups = max_groups.map(|text| number("maxGroups", &text, 1..=Groups::MAX_ROWS as u64));
    let top = top.unwrap_or(DEFAULT_TOP);
    let max_groups = max_groups.transpose()?.unwrap_or(top);
    let period = period_in(ends, now_ms, &date_zone)?;
    let mut grouping = grouping(counted)?;
    let calendar = zone.and_then(|zone| Calendar::new(&zone, &mut grouping));

    // The count is repeated once if retention deleted the oldest records while it ran.
    let count = || count(&api, search.clone(), period, &grouping, calendar.as_ref(), grant);
    let mut counts = retry_from_first(count).await?;

    // The sum of several responses is exact only if each lists all its values. A client asks for
    // that with the largest `top`.
    let is_part = counts.next.is_some() || search.cursor.is_some();
    let lists_all = is_part && top == Counts::MAX_TOP as u64;
    counts.keep_top(if lists_all { usize::MAX } else { top as usize });
    counts.groups.iter_mut().for_each(|groups| groups.keep_top(max_groups as usize));

    // The client needs two things to continue: the id of the chain (the history) to which the
    // cursor belongs, and the absolute values of relative times such as `1h`.
    let response = api.json(caller, &api.with_chain(counts))?;
    Ok((echo, with_resolved_times(response, &search, period)).into_response())
}
