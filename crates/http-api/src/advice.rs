//! Warnings about a search that is valid, but may not ask what its author meant.

use crate::{
    cancel_on_drop,
    filter::hidden_topic,
    request::{Api, unix_ms},
    scan_loop::{FIRST_BUDGET, scaled},
};
use cretoai_entry::EntryView;
use cretoai_search::{Goal, Listing, Scan, Search, Selection};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

pub(crate) const FUTURE_WARNING: &str = "the period starts in the future";
/// A request of this age stops looking for near misses. Released clients wait 4 s.
const DEADLINE: Duration = Duration::from_secs(3);

/// What is known about the first response to a search.
pub(crate) struct FirstPage {
    pub(crate) started: Instant,
    pub(crate) since_ms: Option<u64>,
    /// Whether the request names its first record, as gateways and followers do.
    pub(crate) has_from: bool,
    /// Whether this server holds all records of the period.
    pub(crate) is_held: bool,
    pub(crate) is_empty: bool,
}

/// One text of several warnings.
pub(crate) fn joined(warnings: impl IntoIterator<Item = String>) -> Option<String> {
    warnings.into_iter().reduce(|text, next| format!("{text}; also, {next}"))
}

/// The warnings that the text of a search's query has.
pub(crate) fn query_warnings(search: &Search) -> impl Iterator<Item = String> {
    search.event.query.iter().flat_map(|query| query.warnings()).cloned()
}

impl Api {
    /// Describes a recent near miss. It is advice, so a failure only leaves it out.
    async fn near_miss(&self, search: &Search, is_thorough: bool) -> Option<String> {
        let mut probe = Search { descending: true, skip_parts: false, limit: 1, ..search.clone() };
        probe.listing = Listing::Plain;
        probe.event.selection = Some(Selection::NearMisses);
        let mut entries = if is_thorough {
            self.scan_entries(&probe).await.ok()?.found.entries
        } else {
            let budget = scaled(FIRST_BUDGET, search);
            self.scan(&Scan { search: probe, goal: Goal::Entries, budget }).await.ok()?.entries
        };
        let (entry, mut search) = (EntryView::from(entries.pop()?), search.clone());
        let event = if entry.parts.is_some() { self.assemble(&entry).await } else { entry.event() };
        let _cancel = cancel_on_drop(&mut search);
        self.evaluate(move || search.explain_near_miss(&entry, event.as_deref())).await.ok()?
    }

    /// Why the first response to a search may have other matches than its caller expects.
    pub(crate) async fn advice(&self, search: &Search, page: FirstPage) -> Option<String> {
        if search.cursor.is_some() {
            return None;
        }
        if page.is_empty && page.since_ms.max(search.event.since_ms) > Some(unix_ms()) {
            return Some(FUTURE_WARNING.into());
        }
        let hidden = hidden_topic(search, &self.rules()).map(|topic| {
            format!("topic {topic:?} stores digests only; search it by the HMAC of a subject")
        });
        let mut near_miss = None;
        if !page.has_from && self.has_scans() && search.may_have_near_misses() {
            let probe = self.near_miss(search, page.is_empty);
            near_miss = timeout_at(page.started + DEADLINE, probe).await.ok().flatten();
        }
        let erased = self.hidden_warning(search).await;
        let text = joined(
            erased.into_iter().chain(hidden).chain(query_warnings(search)).chain(near_miss),
        )?;
        // Clients show a warning instead of their own about pruned records.
        Some(if page.is_held {
            text
        } else {
            format!("the server holds no records before {}, and {text}", search.from)
        })
    }
}
