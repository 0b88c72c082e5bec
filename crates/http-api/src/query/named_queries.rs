//! Lists and checks *named queries*: saved searches whose matches a gateway counts for its metrics.
//!
//! A *gateway* is the server in front of the ledger's nodes. A search matches *entries* (stored
//! events) by their *topic* (a label) and by *fields*, such as the actor, that are derived from the
//! event. Nobody reads the results of a named query, so a mistake in it would go unnoticed.
//! `diagnose` therefore collects the *advice* that an interactive search would get from *probes*,
//! which are small extra searches among the newest entries.
//!
//! The gateway calls `diagnose` in the background, and passes its named queries with that advice to
//! `GET /v1/queries` in the extensions of the request.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::MAX_INTEGER,
        traits::Backends,
    },
    http::error::ApiError,
    query::{advice::query_advice, unrecognized::optional_fields},
};
use axum::{Extension, http::Extensions, response::Response};
use cretoai_entry::EntryView;
use cretoai_search::{EventFilter, Field, Notice, Query, Search};
use cretoai_serve::Caller;
use cretoai_types::Topic;
use serde::Serialize;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use utoipa::ToSchema;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The timeout for each of the two groups of probes in `diagnose`. No client waits for them, so it
/// exceeds that of a search.
const PROBE_TIME: Duration = Duration::from_secs(30);

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_queries))
}

/// A query that a gateway counts for its metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamedQueryView {
    /// The value of the label `query` in the metrics.
    pub name: String,
    /// The text of the query.
    pub q: String,
    /// `kql` or `lucene`, if the query names its syntax.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub syntax: Option<String>,
    /// The length of its window.
    pub window_seconds: u64,
    /// The field by whose values it is also counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The number of matches within the window from which on a value of `by` is reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threshold: Option<u32>,
    /// The fields that a ledger may lack without a note.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub optional_fields: Vec<String>,
    /// Why the query may not ask what was meant, by the gateway's last check.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub advice: Vec<NamedQueryAdvice>,
}

/// A gateway's advice for a named query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct NamedQueryAdvice {
    /// The value of the label `code` in the metrics.
    pub code: String,
    /// The advice, for people.
    pub message: String,
}

/// The named queries of a server. A layer before the router adds them to the extensions of a
/// request for [`Self::PATH`]. Without them, a server has none.
#[derive(Clone, Default)]
pub struct NamedQueries(pub Vec<(NamedQueryView, Arc<Query>)>);

impl NamedQueries {
    /// The route that lists them.
    pub const PATH: &str = "/v1/queries";
}

/// The named queries that a caller can run.
#[derive(Serialize, ToSchema)]
struct NamedQueryList {
    /// In the order of their file.
    queries: Vec<NamedQueryView>,
}

/// Lists the named queries that can match a topic which the caller may read.
///
/// Only a gateway has any. Pass `q` and `syntax` to `/v1/entries` or `/v1/counts` to run one.
#[utoipa::path(
    get,
    path = "/v1/queries",
    tag = "entries",
    responses(
        (status = 200, description = "The queries", body = NamedQueryList),
        ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_queries(
    api: Api,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
    queries: Option<Extension<NamedQueries>>,
) -> Result<Response, ApiError> {
    let Extension(NamedQueries(mut all)) = queries.unwrap_or_default();
    // `access` is the set of topics that the caller may read. Without one, it may read all.
    all.retain(|(_, query)| access.as_ref().is_none_or(|grant| grant.may_match(query)));
    api.json(caller, &NamedQueryList { queries: all.into_iter().map(|(view, _)| view).collect() })
}

/// What the newest entries show to be wrong with a query that runs unattended.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// The advice that a search for the query gets, and a note on each of its topics that has no
    /// entry.
    pub advice: Vec<Notice>,
    /// The query's fields that none of its topics has. It is empty while those have no entries.
    pub absent_fields: Vec<Field>,
}

/// Checks a query against the newest entries of all topics.
///
/// One kind of advice is about *unrecognized* entries, in whose log format a needed field cannot be
/// found. It covers the fields that the query filters by and those by which its matches are
/// `counted`, and leaves out the `optional` ones.
///
/// # Errors
/// The ledger cannot be read.
pub async fn diagnose(
    backends: Backends,
    query: Arc<Query>,
    counted: &[Field],
    optional: &[String],
) -> Result<Diagnosis, ApiError> {
    // No request is behind this check, so it builds an `Api` of its own. The 0 is the default time
    // to wait for a write, and this check writes nothing.
    let Backends { reads, writes } = backends;
    let open = move |_: &Extensions| (Arc::clone(&reads), Some(Arc::clone(&writes)));
    let api = Api::open(&Arc::new(SharedState::new(Box::new(open), 0)), &Extensions::new());

    let mut everything =
        Search { to: MAX_INTEGER, descending: true, limit: 1, ..Search::default() };
    // `resolve` narrows the range to the records (the ledger's numbered batches) that the server
    // holds. Its result, whether older ones were deleted, does not matter here.
    let unbounded_period = [None; 2];
    api.resolve(&mut everything, unbounded_period).await?;

    // Rules and profiles say how fields are derived. The search has to carry them to the nodes.
    let rules = api.rules().fields.to_vec();
    let profiles = api.rules().profiles.to_vec();
    let event = EventFilter { query: Some(query.clone()), rules, profiles, ..Default::default() };
    let event = EventFilter { optional_fields: optional_fields(optional), ..event };
    let search = Search { event, ..everything.clone() };

    let mut advice = query_advice(&search).to_vec();
    // The ledger has no record yet, so there is nothing to probe.
    if search.is_empty() {
        return Ok(Diagnosis { advice, ..Diagnosis::default() });
    }

    // The probes look harder if the query has no match. One bounded page of the newest entries is
    // enough to tell whether it has recent ones.
    let is_thorough = false;
    let is_empty = api.recent_match(&search, None, is_thorough).await?.is_none();
    advice.extend(api.probe(&search, is_empty, Instant::now() + PROBE_TIME).await);
    // This is the check for unrecognized entries.
    advice.extend(api.examine_sources(&search, counted, Instant::now() + PROBE_TIME).await?);

    let newest_sequence = check_named_topics(&api, &query, &everything, &mut advice).await?;
    let absent_fields = absent_fields(&api, &search, newest_sequence).await?;
    Ok(Diagnosis { advice, absent_fields })
}

/// Adds advice for each topic that `query` names and that has no entry. Returns the sequence
/// (position in the ledger) of the newest entry in the other named topics.
///
/// `everything` must be a search for the newest entry of the whole ledger.
async fn check_named_topics(
    api: &Api,
    query: &Query,
    everything: &Search,
    advice: &mut Vec<Notice>,
) -> Result<Option<u64>, ApiError> {
    let mut newest = None;
    for topic in query.wanted_topics() {
        // For a pattern, `start` is only the beginning of the names that it matches.
        let is_topic_name = topic.is_exact && Topic::new(topic.start).is_ok();
        if !is_topic_name {
            continue;
        }

        let topics = Some([topic.start.to_owned()].into());
        let in_topic = Search { topics, ..everything.clone() };
        let found = api.locate(&in_topic).await?.found;
        // An empty page proves nothing if it ended early.
        let is_exhausted = found.next.is_none();
        if found.entries.is_empty() && is_exhausted {
            advice.push(Notice::new("empty_topic", format!("topic {topic} has no entry")));
        }

        let sequences = found.entries.into_iter().map(|entry| EntryView::from(entry).sequence);
        newest = sequences.chain(newest).max();
    }
    Ok(newest)
}

/// Returns the fields that `search` filters by and that no topic has in a sample of the newest
/// entries. If the sample has no entry of the searched topics, it returns none.
async fn absent_fields(
    api: &Api,
    search: &Search,
    newest_sequence: Option<u64>,
) -> Result<Vec<Field>, ApiError> {
    let mut fields_by_topic = api.sample_fields(search).await?.fields;
    // Busier topics can fill the sample, so a second one starts at the query's own newest entry.
    if fields_by_topic.is_empty()
        && let Some(to) = newest_sequence
    {
        fields_by_topic = api.sample_fields(&Search { to, ..search.clone() }).await?.fields;
    }
    if fields_by_topic.is_empty() {
        return Ok(Vec::new());
    }

    let mut absent = search.filtered_fields();
    absent.retain(|field| fields_by_topic.values().all(|names| !names.contains(field.name())));
    Ok(absent)
}
