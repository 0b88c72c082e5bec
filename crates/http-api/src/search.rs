//! Searching entries.
//!
//! The route resolves a query to a fixed range of sequences. A backend searches all of that range
//! or fails, so honest nodes return equal pages and a gateway can compare them.

use crate::{
    ApiError, Topics,
    json::abridged,
    openapi::Refusal,
    parameters::{LARGEST, bad_query, number, readable_topic, sequence, timestamp},
    request::Api,
};
use axum::{
    Extension,
    extract::{Query, State},
    http::{StatusCode, Uri},
    response::Response,
};
use cretoai_client::encoded;
use cretoai_entry::{Cursor, EntryPage, EntryView, clip_subject};
use cretoai_serve::Caller;
use cretoai_types::Sequence;
use std::{collections::BTreeSet, sync::Arc};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: u64 = 1_000;

/// A search in a fixed range of records. An entry must match all filters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// Any of these topics; `None` is every topic.
    pub topics: Option<BTreeSet<String>>,
    /// The subject.
    pub subject: Option<String>,
    /// The sender.
    pub sender: Option<String>,
    /// The digest, in lowercase hexadecimal.
    pub sha256: Option<String>,
    /// The first sequence.
    pub from: u64,
    /// The last sequence.
    pub to: u64,
    /// The position after which the results continue, in the order of the search.
    pub cursor: Option<Cursor>,
    /// Whether the newest entry comes first.
    pub descending: bool,
    /// The most entries.
    pub limit: usize,
}

impl Search {
    /// The request for this search at another server.
    #[must_use]
    pub fn path(&self) -> String {
        let Self { from, to, limit, .. } = self;
        let order = if self.descending { "desc" } else { "asc" };
        let mut path = format!("/v1/entries?from={from}&to={to}&limit={limit}&order={order}");
        let cursor = self.cursor.map(|cursor| cursor.to_string());
        let topics = self.topics.iter().flatten().map(|topic| ("topic", Some(topic)));
        let filters = [
            ("subject", self.subject.as_ref()),
            ("sender", self.sender.as_ref()),
            ("sha256", self.sha256.as_ref()),
            ("cursor", cursor.as_ref()),
        ];
        for (name, value) in topics.chain(filters) {
            path.extend(value.map(|value| format!("&{name}={}", encoded(value))));
        }
        path
    }
}

/// The result of a [`Search`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The entries, in the order of the search.
    pub entries: Vec<EntryView>,
    /// The cursor from which the search continues, unless it has reached the end of its range.
    pub next: Option<Cursor>,
}

pub(crate) fn documented() -> OpenApiRouter<Arc<Api>> {
    OpenApiRouter::new().routes(routes!(search_entries))
}

/// The parameters that a search and a stream share.
#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Filter {
    /// Only this topic. Repeat it for several. The default is every topic that the caller may read.
    #[param(value_type = Option<String>, min_length = 1, max_length = 64)]
    topic: Vec<String>,
    /// Only this subject.
    subject: Option<String>,
    /// Only this sender.
    sender: Option<String>,
    /// Only events with this SHA-256, or with this HMAC in a topic that stores digests only.
    #[param(pattern = "^[0-9a-fA-F]{64}$")]
    sha256: Option<String>,
    /// The first sequence.
    #[param(value_type = Option<u64>, minimum = 1)]
    from: Option<String>,
    /// Continues after this position: the `next` of a page, or `SEQUENCE-INDEX` of an entry.
    #[param(pattern = "^[0-9]{1,18}-[0-9]{1,10}$")]
    cursor: Option<String>,
}

#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
struct Paging {
    /// Only entries from this time on: RFC 3339, or Unix milliseconds.
    #[param(example = "2026-01-01T00:00:00Z")]
    since: Option<String>,
    /// Only entries before this time: RFC 3339, or Unix milliseconds.
    #[param(example = "2126-01-01T00:00:00Z")]
    until: Option<String>,
    /// The last sequence.
    #[param(value_type = Option<u64>, minimum = 1)]
    to: Option<String>,
    /// `asc` for the oldest first, the default; `desc` for the newest first.
    #[param(pattern = "^(asc|desc)$")]
    order: Option<String>,
    /// The most entries in the page. The default is 100.
    #[param(value_type = Option<u64>, minimum = 1, maximum = 1000)]
    limit: Option<String>,
}

fn bad(field: &'static str, value: &str, why: &str, fix: &str) -> ApiError {
    let detail = format!("{field}={:?} {why}", abridged(value));
    ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail).field(field).fix(fix)
}

pub(crate) fn cursor(field: &'static str, text: &str) -> Result<Cursor, ApiError> {
    let fix = "send the cursor as the server returned it";
    let cursor: Cursor = text.parse().map_err(|why| bad(field, text, why, fix))?;
    if cursor.sequence > LARGEST { Err(bad(field, text, "is too large", fix)) } else { Ok(cursor) }
}

impl Filter {
    /// Reads a query. An unknown parameter is an error: a dropped filter changes the result.
    pub(crate) fn parse(
        uri: &Uri,
        others: &mut [(&str, &mut Option<String>)],
    ) -> Result<Self, ApiError> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(bad_query)?;
        let mut filter = Self::default();
        for (name, value) in pairs {
            let slot = match name.as_str() {
                "topic" => {
                    filter.topic.push(value);
                    continue;
                }
                "subject" => Some(&mut filter.subject),
                "sender" => Some(&mut filter.sender),
                "sha256" => Some(&mut filter.sha256),
                "from" => Some(&mut filter.from),
                "cursor" => Some(&mut filter.cursor),
                _ => others.iter_mut().find(|(other, _)| *other == name).map(|(_, it)| &mut **it),
            };
            if slot.is_none_or(|slot| slot.replace(value).is_some()) {
                let others: String = others.iter().map(|(name, _)| format!(", {name}")).collect();
                let detail = format!("parameter {:?} is unknown or repeated", abridged(&name));
                return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail)
                    .field("query")
                    .fix(format!("use topic, subject, sender, sha256, from, cursor{others}")));
            }
        }
        Ok(filter)
    }

    /// The search within a caller's topics. Its `from` is 0 if the query names none.
    pub(crate) fn search(self, rights: Option<&Topics>) -> Result<Search, ApiError> {
        for topic in &self.topic {
            readable_topic(Some(topic), rights)?;
        }
        let topics = if self.topic.is_empty() {
            rights.map(|Topics(topics)| BTreeSet::clone(topics))
        } else {
            Some(self.topic.into_iter().collect())
        };
        let is_digest = |text: &&str| text.len() == 64 && hex::decode(text).is_ok();
        if let Some(text) = self.sha256.as_deref().filter(|text| !is_digest(text)) {
            return Err(bad("sha256", text, "is not a digest", "send 64 hexadecimal digits"));
        }
        Ok(Search {
            topics,
            subject: self.subject.as_deref().map(|subject| clip_subject(subject).to_owned()),
            sender: self.sender,
            sha256: self.sha256.map(|digest| digest.to_ascii_lowercase()),
            from: sequence("from", self.from.as_deref())?.map_or(0, |from| from.0),
            to: LARGEST,
            cursor: self.cursor.map(|text| cursor("cursor", &text)).transpose()?,
            descending: false,
            limit: DEFAULT_LIMIT,
        })
    }
}

fn time(field: &'static str, text: Option<&str>) -> Result<Option<u64>, ApiError> {
    let fix = "send a time such as 2026-01-01T00:00:00Z, or Unix milliseconds";
    text.map(|text| timestamp(text).map_err(|why| bad(field, text, why, fix))).transpose()
}

impl Api {
    pub(crate) async fn find(&self, search: &Search) -> Result<Found, ApiError> {
        if search.from > search.to || search.topics.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(Found::default());
        }
        self.ledger.search(search.clone()).await
    }

    /// The first sequence that is held here and not before a time.
    async fn first_at(&self, first: Sequence, time_ms: u64) -> Result<u64, ApiError> {
        match self.ledger.first_since(first, time_ms).await {
            // A gateway's nodes refuse a time before their oldest record.
            Err(error) if error.code() == "pruned" => Ok(self.ledger.first()?.0),
            found => Ok(found?.0),
        }
    }

    async fn page(
        &self,
        mut search: Search,
        [since, until]: [Option<u64>; 2],
    ) -> Result<EntryPage, ApiError> {
        let newest = *self.ledger.newest()?.borrow();
        let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
        let held = self.ledger.first()?;
        search.to = search.to.min(newest.0);
        if let Some(until) = until {
            search.to = search.to.min(self.first_at(held, until).await?.saturating_sub(1));
        }
        let since = match since {
            Some(since) => self.first_at(held, since).await?,
            None => 0,
        };
        // Retention may have advanced meanwhile.
        let first = self.ledger.first()?.0;
        if (1..first).contains(&search.from) {
            return Err(ApiError::pruned("from", Sequence(first)));
        }
        let resumed = search.cursor.filter(|_| !search.descending).map_or(0, |at| at.sequence);
        let complete = first <= 1 || search.from.max(resumed) >= first || since > first;
        search.from = search.from.max(since).max(resumed).max(first);
        let Found { entries, next } = self.find(&search).await?;
        let next = next.map(|cursor| cursor.to_string());
        Ok(EntryPage { entries, next, from: search.from, to: search.to, complete })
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
    params(Filter, Paging),
    responses(
        (status = 200, description = "A page of entries", body = EntryPage),
        Refusal<400>, Refusal<404>, Refusal<500>, Refusal<503>,
    )
)]
async fn search_entries(
    State(api): State<Arc<Api>>,
    uri: Uri,
    caller: Option<Extension<Caller>>,
    rights: Option<Extension<Topics>>,
) -> Result<Response, ApiError> {
    let Paging { mut since, mut until, mut to, mut order, mut limit } = Paging::default();
    let mut paging = [
        ("since", &mut since),
        ("until", &mut until),
        ("to", &mut to),
        ("order", &mut order),
        ("limit", &mut limit),
    ];
    let mut search = Filter::parse(&uri, &mut paging)?.search(rights.as_deref())?;
    search.to = sequence("to", to.as_deref())?.map_or(LARGEST, |to| to.0);
    search.descending = match order.as_deref() {
        None | Some("asc") => false,
        Some("desc") => true,
        Some(other) => return Err(bad("order", other, "is not an order", "send asc or desc")),
    };
    if let Some(limit) = limit {
        search.limit = number("limit", &limit, 1..=MAX_LIMIT)? as usize;
    }
    let period = [time("since", since.as_deref())?, time("until", until.as_deref())?];
    let page = match api.page(search.clone(), period).await {
        // Retention advanced during the search.
        Err(error) if error.code() == "pruned" => api.page(search, period).await,
        page => page,
    };
    api.json(caller, &page?)
}
