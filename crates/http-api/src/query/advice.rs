//! Decides which warnings and which advice a search gets.
//!
//! A *warning* says that *entries* (stored events) may be missing from the result. *Advice* says
//! that a complete result may not be what the caller meant. See [`crate::http::notices`].
//!
//! Entries have a *topic* (a label), and lie in *records*, the ledger's numbered batches. Old
//! records are *pruned* (deleted) from the nodes, and later *expire* from the archive, their copy
//! in an object store. A *gateway* is the proxy in front of the nodes.
//!
//! *Fields* such as the actor are derived from an event. An entry is *unrecognized* if no rule
//! finds such a field in it, and *unevaluated* if reading it was too costly. A *probe* is a small
//! extra search that only yields advice.

use crate::{
    backend::{
        context::{Api, unix_ms},
        grant::TopicGrant,
    },
    http::notices::Notices,
    query::{
        filter::hidden_topic,
        matches::{OLDER_WARNING, UNEVALUATED_WARNING},
    },
};
use cretoai_entry::Lacking;
use cretoai_search::{Field, Notice, Search, Syntax};
use std::time::Duration;
use tokio::time::Instant;

/// A request of this age stops its probes, because clients time out after 4 s.
const DEADLINE: Duration = Duration::from_secs(3);

/// What is known about the first response to a search.
pub(crate) struct FirstPage<'a> {
    /// The topics that the caller may read, if it is restricted.
    pub(crate) grant: Option<&'a TopicGrant>,
    /// The filtered fields that topics lack, or `None` if that could not be examined.
    pub(crate) lacking: Option<&'a [Lacking]>,
    /// The advice on unrecognized entries, or `None` if they could not be examined.
    pub(crate) unrecognized: Option<Vec<Notice>>,
    /// When the work on the response began. `DEADLINE` counts from then.
    pub(crate) started: Instant,
    /// The start of the requested period.
    pub(crate) since_ms: Option<u64>,
    /// Whether the request names its first record, as a gateway does, or a client that polls for
    /// new entries. Such a request gets no probes.
    pub(crate) has_from: bool,
    /// Whether this server holds all records of the period.
    pub(crate) has_whole_period: bool,
    /// Whether the response has no match.
    pub(crate) is_empty: bool,
    /// Whether the response is a page of `/v1/entries`. Every release reports a future period as a
    /// warning there, and programs rely on that. In a count or an export it is advice.
    pub(crate) is_listing: bool,
    /// Whether the response is a count. A count has a JSON member for the events that name no time
    /// of their own, so it needs no advice on them.
    pub(crate) is_count: bool,
}

/// Returns the notice for a period that has not begun.
pub(crate) fn future_period() -> Notice {
    Notice::new("future_period", "the period starts in the future")
}

/// Returns the warnings about entries that the backend has left out of one page.
///
/// `unreadable` is the first damaged record, and `is_other_release` says that servers of another
/// release evaluated the filters.
pub(crate) fn omissions(
    unreadable: Option<u64>,
    unevaluated: u64,
    is_other_release: bool,
) -> Notices {
    let damaged = unreadable.map(|sequence| {
        Notice::new("damaged_records", format!("damaged records were skipped, first {sequence}"))
    });
    let unevaluated = (unevaluated > 0).then(|| Notice::new("unevaluated", UNEVALUATED_WARNING));
    let other_release = is_other_release.then(|| Notice::new("other_release", OLDER_WARNING));

    let warnings = [damaged, unevaluated, other_release].into_iter().flatten().collect();
    Notices { warnings, advice: Vec::new() }
}

/// Returns the advice that follows from the text of the query alone.
pub(crate) fn query_advice(search: &Search) -> &[Notice] {
    search.event.query.as_ref().map_or(&[], |query| query.advice())
}

/// Returns a warning if the query names, among others, topics that its caller may not read.
pub(crate) fn forbidden_topics(search: &Search, grant: Option<&TopicGrant>) -> Option<Notice> {
    // `check` gives `Ok(None)` if no named topic is forbidden, and `Err` if the query can match
    // only forbidden ones. In the latter case the request has already failed with 403.
    let names = grant?.check(search.event.query.as_ref()?).ok()??;
    Some(Notice::new("forbidden_topic", format!("this token may not read {names}")))
}

/// Returns `lacking` as advice, for a response that has no JSON member for it. Topics differ in
/// their fields, so `needs_note` is true only if all searched topics lack the field, or if the
/// field is the event time.
pub(crate) fn lacking_advice(lacking: &Lacking) -> Option<Notice> {
    let Lacking { field, topics, .. } = lacking;
    let message = format!("the newest entries of {} lack the field {field}", topics.join(", "));
    lacking.needs_note().then(|| Notice::new("lacking_field", message))
}

/// Advises the prefix `creto.` if a query in KQL (Kibana's syntax) names a field without it.
///
/// In KQL, `actor` is a member of the event. If no event has one, the derived field is probably
/// meant.
fn prefix_advice(search: &Search, lacking: &[Lacking]) -> Option<Notice> {
    if search.event.query.as_ref()?.syntax() != Syntax::Kql {
        return None;
    }

    // `elsewhere` says that another searched topic has the field. A member of the event is written
    // as a path with a leading slash. If the name without that slash is no `Path`, it is the name
    // of one of Creto's own fields.
    let absent = lacking.iter().filter(|missing| !missing.elsewhere);
    let mut names = absent.filter_map(|missing| missing.field.strip_prefix('/'));
    let name = names.find(|name| !matches!(Field::named(name), Field::Path(..)))?;
    let message = format!("in KQL, {name} is a member of the event; Creto's field is creto.{name}");
    Some(Notice::new("field_needs_prefix", message))
}

impl Api {
    /// Returns advice if the start of a period is missing because its records have expired as
    /// planned, and are not lost. `has_start` says that the server holds that start.
    pub(crate) fn expiry_advice(&self, has_start: bool) -> Option<Notice> {
        let first = self.ledger.first().ok()?;
        if has_start {
            return None;
        }

        // The error is built only for its code, by which the backend tells why the records before
        // `first` are missing.
        let has_expired = self.ledger.pruned_error("from", first).code() == "records_expired";
        let message = format!("the records before {first} have expired as planned");
        has_expired.then(|| Notice::new("records_expired", message))
    }

    /// Adds the reasons why the first response to a search may have other matches than its caller
    /// expects. Later pages get none.
    pub(crate) async fn explain(
        &self,
        search: &Search,
        page: FirstPage<'_>,
        notices: &mut Notices,
    ) {
        if search.cursor.is_some() {
            return;
        }

        let Notices { warnings, advice } = notices;
        warnings.extend(forbidden_topics(search, page.grant));
        // A period in the future explains an empty result, so no other advice is needed. A search
        // has one period for the time of storage and one for the time that the event names, and
        // either may start in the future.
        let latest_start_ms = page.since_ms.max(search.event.since_ms);
        if page.is_empty && latest_start_ms > Some(unix_ms()) {
            let list = if page.is_listing { warnings } else { advice };
            list.push(future_period());
            return;
        }

        advice.extend_from_slice(query_advice(search));
        advice.extend(page.lacking.and_then(|lacking| prefix_advice(search, lacking)));
        if page.lacking.is_none() || page.unrecognized.is_none() {
            advice.push(Notice::new(
                "fields_unchecked",
                "the server could not tell from the newest entries whether the topics have the \
                 filtered fields, so a misspelt one or an unread source goes unnoticed",
            ));
        }
        advice.extend(page.unrecognized.into_iter().flatten());

        if !page.has_from {
            let deadline = page.started + DEADLINE;
            advice.extend(self.probe(search, page.is_empty, deadline).await);
            if !page.is_count {
                advice.extend(self.untimed_advice(search, deadline).await);
            }
        }

        // The first warning is about entries that the admins have hidden from all reads. The second
        // is about a topic that stores only salted digests of events, which the filters cannot
        // match.
        warnings.extend(self.hidden_warning(search).await);
        warnings.extend(hidden_topic(search, &self.rules()).map(|topic| {
            let message =
                format!("topic {topic:?} stores digests only; search it by the HMAC of a subject");
            Notice::new("digests_only", message)
        }));

        // A client shows the server's warnings instead of its own note on pruned records. So if
        // there is any warning, one of them has to mention those records.
        if !page.has_whole_period && !warnings.is_empty() {
            let message = format!("the server holds no records before {}", search.from);
            warnings.insert(0, Notice::new("pruned", message));
        }
    }
}
