//! `GET /v1/export`: all matches of a search as one stream of JSON Lines or CSV.
//!
//! Each line is an *entry*: a stored event with its metadata, from one of the ledger's *records*
//! (numbered batches). The *backend* that finds them is a node's store or, in a *gateway*, the
//! nodes behind it. A large event is stored in *parts*.
//!
//! *Fields* such as the actor are derived from an event by *rules* (a JSON path for one topic) and
//! *profiles* (the rules for one log format). An event is *unevaluated* if that exceeded a
//! profile's work limit or a *bound* of decoding (its length or depth), so that it is uncertain
//! whether the event matches.
//!
//! An export runs in these stages:
//!
//! 1. `admit` takes one of the server's limited slots for streams, and reserves memory.
//! 2. The first page of matches is read. It decides the status and the warnings in the headers.
//! 3. `Export` writes the lines of the current page in *chunks*, while `Prefetch` reads the next
//!    page. The line of an event in parts is streamed by a `LargeLine`.
//!
//! A client may request *frames* instead of plain chunks: runs of whole lines, each after a JSON
//! header with the cursor that follows them. A framed stream may end after any frame, and the
//! client then continues from that cursor with `GET /v1/entries`.
//!
//! Invariant: an export that lacks a match does not end like a complete one. A plain response is
//! aborted, and a framed one ends without the last frame, which has no cursor. Load never aborts a
//! response: an export reserves its memory before the response begins.

use crate::{
    backend::{
        context::{Api, SharedState, caller_of},
        extensions::AccessCheck,
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, period, sequence},
        streams::StreamSlot,
    },
    http::{cancel::end_with_caller, error::ApiError},
    query::{
        advice::{FirstPage, lacking_advice, omissions},
        filter::{Filter, MAX_COLUMNS, bad, check_names},
        large_line::LargeLine,
        matches::{Described, OLDER_WARNING},
        search::{MAX_LIMIT, Period, is_descending, retry_from_first},
        timeline::{Position, SortedPage},
    },
};
use axum::{
    Extension,
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::Problem;
use cretoai_entry::{EntryDetails, ExportFrame};
use cretoai_intake::FieldRule;
use cretoai_search::{Fields, ListedEntry, Mapping, Search, Table, TableFormat, ViewBuffer};
use cretoai_serve::{Caller, Charge};
use futures::{StreamExt, TryStreamExt, future::join, stream};
use std::{collections::VecDeque, io, iter, sync::Arc, time::Duration};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The memory that an export reserves for a chunk, which may end with a large part of a line.
const RESERVED_BYTES: usize = 1 << 20;
/// A chunk is sent once it has this size, so that it stays in the CPU's cache until it is written.
const CHUNK_BYTES: usize = 120 << 10;
/// The capacity for a chunk and its last line, which then needs no reallocation.
const BUFFER_BYTES: usize = 128 << 10;
/// The most memory that is reserved for a large event. Reserving its full size could fail for ever,
/// because the largest event exceeds one caller's share of the server's limit.
const LARGE_EVENT_BYTES: usize = 4 * RESERVED_BYTES;
/// How often a page is requested again while the ledger is unavailable.
const RETRIES: usize = 5;
const BACKOFF: Duration = Duration::from_secs(1);

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(export_entries))
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
struct Layout {
    /// `asc` for the oldest first, the default; `desc` for the newest first.
    #[param(pattern = "^(asc|desc)$")]
    order: Option<String>,
    /// `recordTime`, the default, or `eventTime`, with the events that name no time at the end.
    #[param(pattern = "^(recordTime|eventTime)$")]
    sort: Option<String>,
    /// `jsonl`, the default; `csv`, which escapes formulas; `csv-excel`, which also cuts long cells;
    /// or `csv-exact`.
    #[param(pattern = "^(jsonl|csv|csv-excel|csv-exact)$")]
    format: Option<String>,
    /// A field, `id`, `cursor` or `event`. Repeat it for up to 64 columns.
    #[param(value_type = Option<String>, min_length = 1, max_length = 512)]
    column: Vec<String>,
}

/// Streams all entries that match, as JSON Lines or CSV.
///
/// A failure after the first page aborts the response. Continue with the `cursor` of the last line.
#[utoipa::path(
    get,
    path = "/v1/export",
    tag = "entries",
    params(Filter, Period, Layout),
    responses(
        (status = 200, description = "The lines",
            content((String = "application/x-ndjson"), (String = "text/csv")),
            headers(("X-Creto-Complete" = bool,
                description = "False if records of the period are pruned"),
                ("X-Creto-Warning" = Option<String>,
                description = "Why entries may be missing, percent-encoded"),
                ("X-Creto-Warning-Codes" = Option<String>,
                description = "The codes of that warning, separated by commas"),
                ("X-Creto-Advice" = Option<String>,
                description = "Why the query may not ask what was meant, percent-encoded"),
                ("X-Creto-Advice-Codes" = Option<String>,
                description = "The codes of that advice, separated by commas"))),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn export_entries(
    mut api: Api,
    uri: Uri,
    headers: HeaderMap,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
    access: Option<Extension<AccessCheck>>,
) -> Result<Response, ApiError> {
    // The work stops soon after the client has left.
    end_with_caller();
    // A *paced* search makes several small requests to the backend, and ends its page when its time
    // is up. A node reads whole pages instead, because splitting them would only repeat work. A
    // gateway waits for each page from its nodes, and so stays paced. Only a gateway's backend
    // `prefers_scans`.
    api.is_unpaced = !api.ledger.prefers_scans();

    // `Filter` parses the parameters that all searches share, and stores this route's own in the
    // variables that are listed here.
    let mut range = Period::default();
    let mut layout = Layout::default();
    let mut single = [
        ("since", &mut range.since),
        ("until", &mut range.until),
        ("to", &mut range.to),
        ("order", &mut layout.order),
        ("sort", &mut layout.sort),
        ("format", &mut layout.format),
    ];
    let mut filter = Filter::parse_with(&uri, &mut single, &mut [("column", &mut layout.column)])?;

    let started = Instant::now();
    // `position` is both the order, by record or by event time, and the place to start in it.
    let position = filter.position(layout.sort.as_deref())?;
    let now_ms = filter.now_ms()?;
    // `echo` is the response header that names the syntax in which `q` was read.
    let echo = filter.echo()?;
    let mut search = filter.search(topics.as_deref(), &api.rules())?;
    search.to = sequence("to", range.to.as_deref())?.map_or(MAX_INTEGER, |to| to.0);
    search.descending = is_descending(layout.order.as_deref())?;
    search.limit = MAX_LIMIT as usize;

    check_names("column", &layout.column, MAX_COLUMNS)?;
    let name = layout.format.as_deref().unwrap_or("jsonl");
    let format = name.parse().map_err(|fix| bad("format", name, "is unknown", fix))?;
    let (rules, profiles) = api.mapping(&search);
    let table = Arc::new(Table::new(format, &layout.column).with_profiles(profiles));
    // `listing` says how much of each entry the backend returns. If the index has all columns, the
    // backend lists only their values instead of the events. That does not work in the order of
    // event times, which needs the event at the cursor.
    let is_in_record_order = matches!(position, Position::Recorded(_));
    let of_values =
        if is_in_record_order { table.listing_of_values(&search, &rules) } else { None };
    search.listing = of_values.unwrap_or_else(|| table.listing());
    let is_framed =
        headers.get(header::ACCEPT).is_some_and(|accept| accept == ExportFrame::MEDIA_TYPE);
    let ends = [("since", range.since.as_deref()), ("until", range.until.as_deref())];
    let period = period(ends, now_ms)?;

    let (slot, reserved) = admit(&api, caller)?;

    // The first page is read before the response begins, because it decides the headers. The read
    // is repeated once if retention deletes the oldest records meanwhile.
    //
    // `resolve` turns the period into a range of records, and `has_start` is false if the period
    // may begin in deleted ones. Two checks for advice run beside the search: `unrecognized` looks
    // for entries in an unknown log format, and `lacking` for topics without a filtered field.
    let (mut first, (lacking, unrecognized), mut search, has_start) = retry_from_first(|| async {
        let mut search = search.clone();
        let has_start = api.resolve(&mut search, period).await?;
        let is_first = position.is_start() && search.cursor.is_none();
        let unrecognized = api.unrecognized_advice(&search, &[], is_first);
        let lacking = join(api.lacking(&search, is_first), unrecognized);
        let (first, lacking) = join(api.locate_sorted(&search, position.clone()), lacking).await;
        Ok((first?, lacking, search, has_start))
    })
    .await?;

    // An event is unevaluated for one of two causes. A bound of decoding must only give a warning,
    // because any sender can write such an event. A profile's work limit must fail the export. To
    // tell them apart, the page is read again with the bounds ignored, and `load_page` fails if
    // events are still unevaluated.
    let unevaluated = first.0.found.unevaluated;
    // `is_revised` is true if the filters read the content or the fields of events. Only such a
    // search gets `ignores_bounds`, which must not make any other search read events.
    let filters_on_events = search.event.is_revised();
    // A reader of frames falls back on pages of `/v1/entries`, which count each unevaluated event.
    let may_ignore_bounds = filters_on_events && !is_framed;
    if unevaluated > 0 {
        search.event.ignores_bounds = may_ignore_bounds;
        first = api.locate_sorted(&search, position.clone()).await?;
    }

    // `has_whole_period` is true, which suppresses the warning about deleted (pruned) records,
    // because the header `X-Creto-Complete` reports them instead.
    let since_ms = period[0];
    let is_empty = first.0.found.entries.is_empty();
    let page = FirstPage {
        grant: topics.as_deref(),
        lacking: lacking.as_deref(),
        unrecognized,
        started,
        since_ms,
        has_from: false,
        has_whole_period: true,
        is_empty,
        is_listing: false,
        is_count: false,
    };
    // No damaged record is reported here (`None`), because one fails the export in `load_page`.
    let mut notices = omissions(None, unevaluated, first.0.is_other_version);
    notices.warnings.extend(api.stale_warning());
    notices.advice.extend(api.expiry_advice(has_start));
    if position.is_start() {
        api.explain(&search, page, &mut notices).await;
        notices.advice.extend(lacking.iter().flatten().filter_map(lacking_advice));
    }

    let header = Bytes::from(table.header());
    let access = access.map(|Extension(access)| access);
    // The body outlives the request, so `detached` gives it backends that are not tied to it.
    let api = api.detached();
    let mut export = Export {
        api,
        search,
        table,
        access,
        slot,
        _reserved: reserved,
        has_responded: false,
        has_version_warning: first.0.is_other_version,
        may_ignore_bounds,
        has_unannounced_gap: false,
        pending: VecDeque::new(),
        column: 0,
        rules: None,
        views: ViewBuffer::default(),
        page_end: None,
        large: None,
        next: None,
    };
    export.load_page(first).await?;

    let body = export.into_body(header, is_framed).await?;
    let (content_type, disposition) = content_headers(format, is_framed);
    let head = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_DISPOSITION, disposition),
        (HeaderName::from_static("x-accel-buffering"), "no"),
        (HeaderName::from_static("x-creto-complete"), if has_start { "true" } else { "false" }),
    ];
    Ok((head, echo, notices.headers(), body).into_response())
}

/// Takes one of the server's stream slots, and reserves the export's memory. Both happen before the
/// response begins, so that overload gives a status instead of an aborted body.
fn admit(api: &Api, caller: Option<Extension<Caller>>) -> Result<(StreamSlot, Charge), ApiError> {
    let slot = api.streams.acquire(caller_of(caller));
    let slot =
        slot.ok_or_else(|| ApiError::overloaded("this server has reached its limit of streams"))?;

    let mut reserved = api.exporting.charge(slot.caller);
    if !reserved.grow(RESERVED_BYTES) {
        return Err(ApiError::overloaded("this server has reached its limit of exports"));
    }
    Ok((slot, reserved))
}

/// Returns the `Content-Type` and the `Content-Disposition` of an export.
const fn content_headers(format: TableFormat, is_framed: bool) -> (&'static str, &'static str) {
    match format {
        _ if is_framed => (ExportFrame::MEDIA_TYPE, "attachment"),
        TableFormat::JsonLines => ("application/x-ndjson", "attachment; filename=entries.jsonl"),
        _ => ("text/csv; charset=utf-8", "attachment; filename=entries.csv"),
    }
}

/// The request for the next page, which ends when the client leaves.
struct Prefetch {
    /// Where the page starts, so that `turn_page` can request it again.
    position: Position,
    task: JoinHandle<Result<SortedPage, ApiError>>,
}

impl Prefetch {
    /// Spawns the request for the page at `position`, with retries while the ledger is unavailable.
    fn start(api: &Api, search: &Search, position: Position) -> Self {
        let api = api.clone();
        let search = search.clone();
        let start = position.clone();
        let task = tokio::spawn(async move {
            for _ in 0..RETRIES {
                match api.locate_sorted(&search, start.clone()).await {
                    Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
                        sleep(BACKOFF).await;
                    }
                    page => return page,
                }
            }
            api.locate_sorted(&search, start).await
        });
        Self { position, task }
    }

    async fn page(&mut self) -> Result<SortedPage, ApiError> {
        (&mut self.task).await.map_err(|error| ApiError::internal(error.to_string()))?
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of one export's response body.
struct Export {
    api: Api,
    search: Search,
    /// Formats the lines, by the requested format and columns.
    table: Arc<Table>,
    /// Tells whether the caller still has the permissions with which the export began.
    access: Option<AccessCheck>,
    /// The export's share of the server's limit on streams, which another client can take over.
    slot: StreamSlot,
    /// The memory reservation, which is released when the export is dropped.
    _reserved: Charge,
    /// Whether the status is decided, so that a failure can only abort the body.
    has_responded: bool,
    /// Whether the headers warn that nodes of another release evaluated the filters, as happens
    /// during an upgrade.
    has_version_warning: bool,
    /// Whether an event that exceeds a bound of decoding may be evaluated by what was read of it.
    may_ignore_bounds: bool,
    /// Whether such an event came too late for a warning in the headers.
    has_unannounced_gap: bool,
    /// The entries of the current page that have no line yet.
    pending: VecDeque<(ListedEntry, EntryDetails)>,
    /// The rules with which `write_part` derives the fields of those entries. It is `None` if the
    /// lines need no fields, or `load_page` has derived them already.
    rules: Option<Arc<[FieldRule]>>,
    /// The memory into which each pending entry is unpacked for its line.
    views: ViewBuffer,
    /// The cursor after the current page.
    page_end: Option<String>,
    /// The column with which the line of the first pending entry continues. Each column may repeat
    /// a long event, so a line can take several calls of `write_part`.
    column: usize,
    /// The line of a large event that is being streamed.
    large: Option<LargeLine>,
    /// The request for the page after the current one, or `None` if that is the last.
    next: Option<Prefetch>,
}

impl Export {
    /// Returns the response body: frames, or else the table's `header` and chunks of lines.
    ///
    /// It assumes that the first page is loaded. The first chunk is written here, so that a failure
    /// in it still gets a status.
    async fn into_body(mut self, header: Bytes, is_framed: bool) -> Result<Body, ApiError> {
        let start = if is_framed {
            [None, self.frame().await?]
        } else {
            [Some(header), if self.pending.is_empty() { None } else { self.chunk().await? }]
        };
        self.has_responded = true;

        let start = stream::iter(start.into_iter().flatten().map(Ok));
        let chunks = stream::try_unfold(self, move |mut export| async move {
            let chunk = if is_framed { export.next_frame().await } else { export.chunk().await };
            Ok(chunk?.map(|chunk| (chunk, export)))
        });
        let chunks = chunks.map_err(|error: ApiError| {
            tracing::warn!(?error, "an export was aborted");
            io::Error::other(Problem::from(&error).detail)
        });
        Ok(Body::from_stream(start.chain(chunks)))
    }

    /// Makes a page the current one, and requests the next while this one is written.
    ///
    /// It fails if the page may lack matches in a way that the export cannot report: it skipped a
    /// damaged record, nodes of another release made it and the headers do not say so, or it has
    /// unevaluated events.
    async fn load_page(&mut self, (page, next): SortedPage) -> Result<(), ApiError> {
        if let Some(sequence) = page.found.unreadable {
            return Err(self.api.ledger.unreadable_error(sequence));
        }
        if page.is_other_version && !self.has_version_warning {
            return Err(ApiError::not_ready(OLDER_WARNING));
        }
        if page.found.unevaluated > 0 {
            let count = page.found.unevaluated;
            let detail = format!("a source profile exceeded its budget on {count} events");
            return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
                .field("profile")
                .fix(
                    "simplify the profile, or use GET /v1/entries, which leaves such events out",
                ));
        }

        self.page_end = next.as_ref().map(Position::to_string);
        self.next = next.map(|position| Prefetch::start(&self.api, &self.search, position));
        // The runtime would otherwise start that task only after this thread's work.
        tokio::task::yield_now().await;

        let entries = page.found.entries;
        let (rules, profiles) = self.api.mapping(&self.search);
        let needs_fields = self.table.has_derived_fields();
        let is_costly = !profiles.is_empty() || entries.iter().any(ListedEntry::is_in_parts);

        // Costly fields are derived now, off the runtime's threads. Cheap ones wait for their line.
        self.rules = if needs_fields && !is_costly { Some(rules) } else { None };
        if needs_fields && is_costly {
            // `describe` derives the fields. It limits the bytes of large events per call, and a
            // page may have more than `search.limit` entries, so each call gets at most that many.
            // Entries that are listed by their values need no call. The two kinds are taken in
            // alternating runs, which keeps their order.
            let mut entries = entries.into_iter().peekable();
            while entries.len() > 0 {
                let with_values =
                    iter::from_fn(|| entries.next_if(|entry| entry.values().is_some()));
                self.pending.extend(with_values.map(|entry| (entry, EntryDetails::default())));

                let with_events =
                    iter::from_fn(|| entries.next_if(|entry| entry.values().is_none()));
                let batch = with_events.take(self.search.limit).collect();
                let described = self.api.describe(&self.search, batch).await?;
                self.pending
                    .extend(described.into_iter().map(|item| (item.entry.into(), item.details)));
            }
        } else {
            self.pending.extend(entries.into_iter().map(|entry| (entry, EntryDetails::default())));
        }
        Ok(())
    }

    /// Waits for the next page. Returns false after the last.
    async fn turn_page(&mut self) -> Result<bool, ApiError> {
        let Some(mut next) = self.next.take() else { return Ok(false) };
        let mut page = next.page().await?;

        // At the first unevaluated event, the page is read again with the bounds of decoding
        // ignored. Failing here would let any sender keep the later matches from a reader.
        let has_unevaluated = page.0.found.unevaluated > 0;
        if has_unevaluated && self.may_ignore_bounds && !self.search.event.ignores_bounds {
            self.search.event.ignores_bounds = true;
            self.has_unannounced_gap = true;
            page = Prefetch::start(&self.api, &self.search, next.position.clone()).page().await?;
        }
        self.load_page(page).await.map(|()| true)
    }

    /// Fails after the last line if the export may lack matches of which its headers say nothing.
    async fn check_complete(has_unannounced_gap: bool) -> Result<(), ApiError> {
        if !has_unannounced_gap {
            return Ok(());
        }
        // The connection sends the lines in its buffer only while the body has none ready. Without
        // this yield, the error would discard the last lines.
        tokio::task::yield_now().await;
        Err(ApiError::internal("events that may match were too costly to evaluate in full"))
    }

    /// Fails if the export has lost its stream slot, or the caller's permissions have changed.
    fn check_admitted(&mut self) -> Result<(), ApiError> {
        if self.slot.is_revoked()
            || self.access.as_ref().is_some_and(|AccessCheck(is_allowed)| !is_allowed())
        {
            return Err(ApiError::not_ready("the export has lost its place or its rights"));
        }
        Ok(())
    }

    /// Appends the next part of an entry's line. Returns whether that ends the line.
    async fn write_part(
        &mut self,
        lines: &mut Vec<u8>,
        entry: &ListedEntry,
        details: &mut EntryDetails,
    ) -> Result<bool, ApiError> {
        // Columns may read much and write little, so filling a chunk can take long. This lets other
        // tasks run meanwhile.
        tokio::task::consume_budget().await;
        if let Some(values) = entry.values() {
            let written = self.table.write_values(lines, values);
            return written.map(|()| true).map_err(|error| ApiError::internal(error.to_string()));
        }

        let (view, event) = self.views.load(entry, self.table.has_entry());
        if let Some(rules) = &self.rules {
            let mapping = Mapping { rules, profiles: &[] };
            *details = Fields::of_entry(view, event.as_deref(), mapping).assign_to(view);
        }

        // A custom profile can take long, so `evaluate` runs it on a blocking thread. Either way,
        // `next` is the column with which the line continues, or `None` if it is complete.
        let next = if self.table.runs_profiles(&view.topic) {
            let table = Arc::clone(&self.table);
            let column = self.column;
            let view = view.clone();
            let details = details.clone();
            let event = event.map(Vec::from);
            let write = move || {
                let mut part = Vec::new();
                (table.write_part(&mut part, &view, &details, event.as_deref(), column), part)
            };
            let (next, part) = self.api.evaluate(write).await?;
            lines.extend(part);
            next
        } else {
            self.table.write_part(lines, view, details, event.as_deref(), self.column)
        };

        let next = next.map_err(|error| ApiError::internal(error.to_string()))?;
        self.column = next.unwrap_or(0);
        Ok(next.is_none())
    }

    /// Returns whether the line of an entry needs an event that is stored in parts.
    fn is_large(&self, entry: &ListedEntry) -> bool {
        entry.is_in_parts() && self.table.reads_event()
    }

    /// Begins the line of an event in parts, once the server has the memory for it. An event that
    /// has lost a part gets a line without it.
    async fn begin_large(&self, mut described: Described) -> Result<LargeLine, ApiError> {
        let entry = &described.entry;
        let size = entry.size.unwrap_or(0);
        let mut charge = self.api.responding.charge(self.slot.caller);
        // Before the response has begun, overload can still be reported with a status. Afterwards
        // the export waits for the memory, because load must not abort it.
        while !charge.grow(LARGE_EVENT_BYTES.min(size as usize)) {
            if !self.has_responded {
                return Err(ApiError::overloaded("this server holds too many unread responses"));
            }
            sleep(BACKOFF).await;
        }

        let event = self.api.read_parts(entry).await.map_err(|error| {
            let cause = Problem::from(&error).detail;
            ApiError::not_ready(&format!("a part of entry {} cannot be read: {cause}", entry.id))
        })?;
        described.details.incomplete = event.is_none();
        Ok(LargeLine::start(Arc::clone(&self.table), described, event, charge))
    }

    /// Returns the next lines, or `None` after the last.
    async fn chunk(&mut self) -> Result<Option<Bytes>, ApiError> {
        // Finish the line of a large event first, and then turn pages until one has entries.
        loop {
            self.check_admitted()?;
            if let Some(large) = &mut self.large {
                match large.next().await? {
                    None => self.large = None,
                    piece => return Ok(piece),
                }
            }
            if !self.pending.is_empty() {
                break;
            }
            if !self.turn_page().await? {
                return Self::check_complete(self.has_unannounced_gap).await.map(|()| None);
            }
        }

        let mut lines = Vec::with_capacity(BUFFER_BYTES);
        while lines.len() < CHUNK_BYTES
            && let Some((entry, mut details)) = self.pending.pop_front()
        {
            if self.is_large(&entry) {
                let described = Described { entry: entry.into(), details, columns: None };
                self.large = Some(self.begin_large(described).await?);
                break;
            }
            if !self.write_part(&mut lines, &entry, &mut details).await? {
                self.pending.push_front((entry, details));
            }
        }
        Ok(Some(lines.into()))
    }

    /// Returns the next frame, or `None` after the last. An empty page has a frame too, which shows
    /// the progress.
    async fn next_frame(&mut self) -> Result<Option<Bytes>, ApiError> {
        if self.pending.is_empty() && !self.turn_page().await? {
            return Ok(None);
        }
        self.frame().await
    }

    /// Returns a frame with the next lines of the current page.
    ///
    /// A frame holds only whole lines. At a line that needs several writes, or whose event is in
    /// parts, the frame is therefore cut short and the stream ends. The client continues from the
    /// last cursor that it got.
    async fn frame(&mut self) -> Result<Option<Bytes>, ApiError> {
        self.check_admitted()?;

        let mut frame = ExportFrame::default();
        let mut lines = Vec::with_capacity(BUFFER_BYTES);
        let mut last = None;
        let mut is_cut_short = false;
        while lines.len() < CHUNK_BYTES
            && let Some((entry, mut details)) = self.pending.pop_front()
        {
            if self.is_large(&entry) || !self.write_part(&mut lines, &entry, &mut details).await? {
                self.pending = VecDeque::new();
                self.next = None;
                is_cut_short = true;
                break;
            }
            frame.bytes = lines.len();
            last = Some(entry.cursor());
            frame.entries += 1;
            frame.without_fields += u64::from(details.unevaluated);
        }

        // A frame that finishes its page carries the page's cursor, which is `None` after the last
        // page. Any other carries that of its last line. If it has no line, it is not sent.
        frame.next = match last {
            _ if self.pending.is_empty() && !is_cut_short => self.page_end.take(),
            Some(last) => Some(last.to_string()),
            None => return Ok(None),
        };
        let head =
            serde_json::to_vec(&frame).map_err(|error| ApiError::internal(error.to_string()))?;
        // `frame.bytes` leaves out the beginning of a line that was cut short.
        Ok(Some([&head[..], b"\n", &lines[..frame.bytes]].concat().into()))
    }
}
