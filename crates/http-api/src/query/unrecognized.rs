//! Advises a caller that a filter on a derived field cannot see some entries.
//!
//! An *entry* is a stored event, under a *topic* (a label), in a *record* (a numbered batch).
//! *Fields* such as the actor are derived from it by *profiles*, the rules for one log format. An
//! entry is *unrecognized* if no profile finds the field in it. Without this advice, a log in an
//! unknown format looks like "nothing happened".
//!
//! Each *scan* here has a fixed *budget* (the number of entries that it examines), so the cost does
//! not grow with the period. Each keeps the topics of the caller's search, so the advice reveals
//! nothing about others.
//!
//! For each field that a search needs, the check takes these steps:
//!
//! 1. It looks for the newest unrecognized entry. The index can find one among millions, but knows
//!    only the profiles that ship with Creto. Where it cannot tell, the newest events are read
//!    first.
//! 2. If there is one, it counts such entries backwards from there, for the text of the advice.
//!
//! A *custom* profile comes from the server's configuration or from the request.

use crate::{
    backend::context::Api,
    http::error::ApiError,
    query::{page_budget::scaled, search_loop::is_archived},
};
use cretoai_entry::EntryView;
use cretoai_search::{
    EventFilter, Field, Goal, Grouping, Listing, Notice, Scan, Scanned, Search, Selection,
};
use cretoai_types::quoted;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The code of the advice.
pub const UNRECOGNIZED_ENTRIES: &str = "unrecognized_entries";
/// The budget of a scan that may have to read each event.
const SAMPLE_BUDGET: u64 = 1 << 16;
/// The budget of a scan in which the index names the candidates, so that few events are read.
pub(crate) const INDEXED_BUDGET: u64 = 1 << 22;
/// The timeout for the checks of all fields together. The caller's search runs meanwhile.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// The most senders whose names fit into a request.
const MAX_BUSY_SENDERS: usize = 32;

/// The entries that lack some fields which they should have.
#[derive(PartialEq)]
struct Unrecognized {
    entries: u64,
    /// Whether the search has older records, which were not examined.
    is_partial: bool,
    /// The newest of them, which the advice names as an example.
    newest: EntryView,
}

impl Unrecognized {
    /// Words the advice. It identifies the example entry without quoting it, because advice ends up
    /// in logs.
    fn notice(&self, fields: &[Field]) -> Notice {
        let Self { entries, is_partial, newest } = self;
        let names: Vec<_> = fields.iter().map(Field::name).collect();
        let noun = if names.len() == 1 { "field" } else { "fields" };
        let (subject, verb) = if *entries == 1 { ("entry", "lacks") } else { ("entries", "lack") };
        let (bound, extent) =
            if *is_partial { ("at least ", " (only the newest were examined)") } else { ("", "") };
        let sender = newest.sender.as_deref().map(quoted);
        let sender = sender.map_or("without a sender".into(), |name| format!("by sender {name}"));

        let message = format!(
            "{bound}{entries} {subject} {verb} the {noun} {}{extent}, \
             such as entry {} {sender} in topic {}, with the id {}; add a profile for that source, \
             or extend the one that it has",
            names.join(", "),
            newest.cursor(),
            quoted(&newest.topic),
            newest.id
        );
        Notice::new(UNRECOGNIZED_ENTRIES, message)
    }
}

fn deadline_error() -> ApiError {
    ApiError::overloaded("the newest entries could not be examined in time")
}

impl Api {
    /// Fetches one page of a scan with a fixed budget.
    async fn sample(
        &self,
        search: &Search,
        output: Goal,
        budget: u64,
    ) -> Result<Scanned, ApiError> {
        self.scan(&Scan { search: search.clone(), goal: output, budget }).await
    }

    /// Returns the senders (authenticated clients) that have too many entries to run a custom
    /// profile on each. The limit is the budget of a sample, which `scaled` lowers by the cost of
    /// the search's profiles and query.
    async fn busy_senders(&self, search: &Search) -> Result<Vec<String>, ApiError> {
        let all = Search { event: EventFilter::default(), ..search.clone() };
        let by_sender = Goal::Counts(Grouping { by: vec![Field::Sender], ..Grouping::default() });
        let mut counts = self.sample(&all, by_sender, INDEXED_BUDGET).await?.counts;
        counts.keep_top(MAX_BUSY_SENDERS);

        let senders = counts.fields.into_iter().flat_map(|field| field.values);
        let busy = senders.filter(|sender| sender.count > scaled(SAMPLE_BUDGET, search));
        Ok(busy.map(|sender| sender.value).collect())
    }

    /// Finds the newest unrecognized entry through the index, among many entries of which only few
    /// can be read.
    ///
    /// In a topic with a custom profile, the index cannot tell, and each candidate has to be read.
    /// The entries of busy senders are therefore left out there.
    async fn indexed_match(
        &self,
        mut search: Search,
        field: &Field,
    ) -> Result<Option<EntryView>, ApiError> {
        if !search.event.profiles.is_empty() {
            let busy_senders = self.busy_senders(&search).await?;
            search.event.selection =
                Some(Selection::Unrecognized { field: field.clone(), busy_senders });
        }

        let mut page = self.sample(&search, Goal::Entries, INDEXED_BUDGET).await?;
        // Records before `boundary` are only in the archive, and a scan that starts in the nodes'
        // records ends at that boundary. Without a second scan, a source that only the archive has
        // would go unnoticed, however few entries the nodes hold.
        let boundary = self.ledger.archived_before();
        let is_at_boundary = page.next.is_some_and(|next| next.sequence <= boundary);
        if page.entries.is_empty() && is_at_boundary && !is_archived(&search, boundary) {
            search.cursor = page.next;
            page = self.sample(&search, Goal::Entries, INDEXED_BUDGET).await?;
        }
        Ok(page.entries.pop().map(EntryView::from))
    }

    /// Finds the newest entry that lacks a field, and counts backwards from there. Only the search
    /// in the index has to end by `index_deadline`.
    async fn unrecognized(
        &self,
        search: &Search,
        field: &Field,
        index_deadline: Instant,
    ) -> Result<Option<Unrecognized>, ApiError> {
        // The selection makes the scans return, instead of the search's matches, the entries that
        // lack the field and could match if they had it.
        let mut search = Search { descending: true, skip_parts: false, limit: 1, ..search.clone() };
        let selection = Selection::Unrecognized { field: field.clone(), busy_senders: Vec::new() };
        search.listing = Listing::Plain;
        search.event.selection = Some(selection);
        let budget = scaled(SAMPLE_BUDGET, &search);

        // The index does not hold the field `message`, and does not know what a custom profile
        // recognizes. In those cases a sample of the newest events is read first. The index then
        // searches the `rest`: the older records, or all if there was no sample.
        let is_indexed = *field != Field::Message;
        let mut newest = None;
        let mut rest = Some(search.clone());
        if !is_indexed || !search.event.profiles.is_empty() {
            let mut page = self.sample(&search, Goal::Entries, budget).await?;
            newest = page.entries.pop().map(EntryView::from);
            rest = page.next.map(|next| Search { cursor: Some(next), ..search.clone() });
        }
        if let Some(rest) = rest
            && newest.is_none()
            && is_indexed
        {
            let older = self.indexed_match(rest, field);
            newest = timeout_at(index_deadline, older).await.map_err(|_| deadline_error())??;
        }

        let Some(newest) = newest else { return Ok(None) };
        search.to = newest.sequence;
        let page = self.sample(&search, Goal::Counts(Grouping::default()), budget).await?;
        let is_partial = page.next.is_some() || page.unreadable.is_some();
        // The count may spend its budget before it reaches `newest`, but that entry is known to
        // exist.
        Ok(Some(Unrecognized { entries: page.counts.total.max(1), is_partial, newest }))
    }

    /// Returns the advice for the derived fields that a search filters or is `counted` by, except
    /// for its optional ones. Those are the fields that the caller has declared that entries may
    /// lack.
    ///
    /// # Errors
    /// Some entries could not be examined by the deadline, and the others gave no advice.
    pub(crate) async fn examine_sources(
        &self,
        search: &Search,
        counted: &[Field],
        deadline: Instant,
    ) -> Result<Vec<Notice>, ApiError> {
        let mut fields = search.asked_fields();
        for field in counted {
            if field.needs_profile() && !fields.contains(field) {
                fields.push(field.clone());
            }
        }
        fields.retain(|field| !search.is_empty() && !search.event.optional_fields.contains(field));

        // Fields that are missing from the same entries are grouped, and share one notice.
        let mut groups = Vec::<(Unrecognized, Vec<Field>)>::new();
        let mut failure = None;
        let last = fields.last().cloned();
        for field in fields {
            // An index that is being rebuilt makes its scan slow. That scan may take half of the
            // time, so that each further field still gets some.
            let halfway = Instant::now() + (deadline - Instant::now()) / 2;
            let index_deadline = if last.as_ref() == Some(&field) { deadline } else { halfway };
            let found = self.unrecognized(search, &field, index_deadline);
            let found = timeout_at(deadline, found).await;
            let found = found.unwrap_or_else(|_| Err(deadline_error())).unwrap_or_else(|error| {
                failure = Some(error);
                None
            });

            let Some(found) = found else { continue };
            match groups.iter_mut().find(|(other, _)| *other == found) {
                Some((_, fields)) => fields.push(field),
                None => groups.push((found, vec![field])),
            }
        }

        match failure {
            Some(error) if groups.is_empty() => Err(error),
            _ => Ok(groups.iter().map(|(found, fields)| found.notice(fields)).collect()),
        }
    }

    /// Returns the advice for the first response to a search, or `None` if the entries could not be
    /// examined. Without `is_enabled`, nothing is examined and the list is empty.
    pub(crate) async fn unrecognized_advice(
        &self,
        search: &Search,
        counted: &[Field],
        is_enabled: bool,
    ) -> Option<Vec<Notice>> {
        if !is_enabled {
            return Some(Vec::new());
        }
        self.examine_sources(search, counted, Instant::now() + SEARCH_TIME).await.ok()
    }
}

/// Returns the derived fields among the names of optional fields. A name may have the prefix
/// `creto.`, as in KQL, Kibana's query syntax.
pub(crate) fn optional_fields(names: &[String]) -> Vec<Field> {
    let field = |name: &String| {
        Field::prefixed(name).unwrap_or_else(|| Field::named(name.trim_start_matches('/')))
    };
    names.iter().map(field).filter(Field::needs_profile).collect()
}
