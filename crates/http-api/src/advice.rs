//! Decides which warnings and which advice a search gets. See [`crate::notices`] for the difference.

use crate::{
    cancel_on_drop,
    filter::hidden_topic,
    matches::{OLDER_WARNING, UNEVALUATED_WARNING},
    notices::Notices,
    request::{Api, unix_ms},
    scan_loop::{FIRST_BUDGET, scaled},
};
use cretoai_entry::EntryView;
use cretoai_search::{Goal, Listing, Notice, Scan, Search, Selection};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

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
    /// Whether it is a page of `/v1/entries`. Every release reports a future period as a warning
    /// there, and programs rely on it. In a count or an export it is advice.
    pub(crate) is_listing: bool,
}

pub(crate) fn future_period() -> Notice {
    Notice::new("future_period", "the period starts in the future")
}

/// The warnings about entries that the backend has left out of one page.
pub(crate) fn omissions(unreadable: Option<u64>, unevaluated: u64, is_other: bool) -> Notices {
    let damaged = unreadable.map(|sequence| {
        Notice::new("damaged_records", format!("damaged records were skipped, first {sequence}"))
    });
    let unevaluated = (unevaluated > 0).then(|| Notice::new("unevaluated", UNEVALUATED_WARNING));
    let other_release = is_other.then(|| Notice::new("other_release", OLDER_WARNING));
    let warnings = [damaged, unevaluated, other_release].into_iter().flatten().collect();
    Notices { warnings, advice: Vec::new() }
}

/// The advice that follows from the text of a search's query.
pub(crate) fn query_advice(search: &Search) -> &[Notice] {
    search.event.query.as_ref().map_or(&[], |query| query.advice())
}

impl Api {
    /// Describes a recent near miss. It is advice, so a failure only leaves it out.
    async fn near_miss(&self, search: &Search, is_thorough: bool) -> Option<Notice> {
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

    /// Adds why the first response to a search may have other matches than its caller expects.
    pub(crate) async fn explain(&self, search: &Search, page: FirstPage, notices: &mut Notices) {
        if search.cursor.is_some() {
            return;
        }
        let Notices { warnings, advice } = notices;
        if page.is_empty && page.since_ms.max(search.event.since_ms) > Some(unix_ms()) {
            let list = if page.is_listing { warnings } else { advice };
            list.push(future_period());
            return;
        }
        advice.extend_from_slice(query_advice(search));
        if !page.has_from && self.has_scans() && search.may_have_near_misses() {
            let probe = self.near_miss(search, page.is_empty);
            advice.extend(timeout_at(page.started + DEADLINE, probe).await.ok().flatten());
        }
        warnings.extend(self.hidden_warning(search).await);
        warnings.extend(hidden_topic(search, &self.rules()).map(|topic| {
            let message =
                format!("topic {topic:?} stores digests only; search it by the HMAC of a subject");
            Notice::new("digests_only", message)
        }));
        // Clients show a warning instead of their own about pruned records.
        if !page.is_held && !warnings.is_empty() {
            let message = format!("the server holds no records before {}", search.from);
            warnings.insert(0, Notice::new("pruned", message));
        }
    }
}
