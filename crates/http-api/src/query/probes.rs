//! Runs small extra searches (*probes*) for signs that a query does not mean what its author meant.
//!
//! An *entry* is a stored event with its metadata, a *topic* is its label, and a *record* is a
//! numbered batch of entries. A *scan* examines entries until its *budget*, a number of entries, is
//! spent. A *field* is a value such as the actor, derived from an event; a *member* is a key of the
//! event's JSON. KQL is Kibana's query syntax, which reads some queries unlike the default.
//!
//! There are three kinds of check:
//!
//! - `probe` looks for a recent entry that another reading of the query would judge differently.
//! - `untimed_advice` counts the events that a filter on the event time omits because they name no
//!   time.
//! - `lacking` takes a *sample*, one scan of the newest entries, to find the topics that do not
//!   have a filtered field.
//!
//! A probe yields advice, so its failure only leaves that out, and errors are dropped with `ok()?`.
//! The exception is the sample: without it a misspelt field looks like "nothing happened", so its
//! callers report a failure.

use crate::{
    backend::{context::Api, grant::TopicGrant},
    http::{cancel::cancel_on_drop, error::ApiError},
    query::{
        count_loop::{untimed_events, untimed_scan},
        page_budget::{FIRST_BUDGET, scaled},
        unrecognized::INDEXED_BUDGET,
    },
};
use cretoai_entry::{EntryView, FILE_ENTRY_MEMBERS, IMPORT_ACTION, Lacking};
use cretoai_search::{
    EventFilter, Field, Goal, Grouping, Listing, Notice, Query, Scan, Scanned, Search, Selection,
    Syntax,
};
use cretoai_verify::time::parse_at;
use futures::future::{OptionFuture, join3};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, timeout, timeout_at};

/// A topic is said to lack a field if it has none among this many of the newest entries.
const SAMPLE_BUDGET: u64 = 1 << 16;
/// The timeout for examining that sample.
const SAMPLE_TIME: Duration = Duration::from_secs(2);
/// The most topics that are named for one field.
const MAX_LACKING: usize = 1_000;
/// The most words of a query that are tried as the names of members.
const MAX_WORDS: usize = 3;

/// Returns a search with another query, in the same topics and records.
///
/// The probes' queries have no relative time, so they are parsed with a clock of 0.
fn with_query(search: &Search, text: &str) -> Option<Search> {
    let mut search = search.clone();
    search.event.query =
        Some(Query::parse_as(text, Some(Syntax::Lucene), 0, parse_at).ok()?.into());
    Some(search)
}

impl Api {
    /// Returns the newest match within one page of a scan, or within a second if `is_thorough`.
    ///
    /// A `selection` changes what counts as a match, for example to the entries that nearly match.
    pub(crate) async fn recent_match(
        &self,
        search: &Search,
        selection: Option<Selection>,
        is_thorough: bool,
    ) -> Result<Option<EntryView>, ApiError> {
        // A large event is stored in parts. Without `skip_parts` it is tested like any other, and
        // `Plain` asks for whole entries.
        let mut probe = Search { descending: true, skip_parts: false, limit: 1, ..search.clone() };
        probe.listing = Listing::Plain;
        probe.event.selection = selection;

        let mut entries = if is_thorough {
            self.scan_entries(&probe).await?.found.entries
        } else {
            let budget = scaled(FIRST_BUDGET, search);
            self.scan(&Scan { search: probe, goal: Goal::Entries, budget }).await?.entries
        };
        Ok(entries.pop().map(EntryView::from))
    }

    /// Returns advice on how many events a filter on the event time omits because they name no
    /// time.
    ///
    /// Only searches and exports need it: the response to a count has a member for that number.
    pub(crate) async fn untimed_advice(
        &self,
        search: &Search,
        deadline: Instant,
    ) -> Option<Notice> {
        // `missing_event_time` is the search for those events, or `None` without such a filter.
        let search = Search { descending: false, ..search.missing_event_time()? };
        let scan = untimed_scan(search.clone(), scaled(SAMPLE_BUDGET, &search));
        let page = timeout_at(deadline, self.scan(&scan)).await.ok()?.ok()?;

        let count = Some(untimed_events(&page.counts)).filter(|count| *count > 0)?;
        let bound = if page.next.is_some() { "at least " } else { "" };
        let events = if count == 1 { "event" } else { "events" };
        let message = format!("the period omits {bound}{count} {events} without an event time");
        Some(Notice::new("missing_event_time", message))
    }

    /// Reads the whole event of `entry`, and runs `describe` on it on a blocking thread.
    async fn describe_entry<F>(
        &self,
        search: &Search,
        entry: EntryView,
        describe: F,
    ) -> Option<Notice>
    where
        F: FnOnce(&Search, &EntryView, Option<&[u8]>) -> Option<Notice> + Send + 'static,
    {
        let event = if entry.parts.is_some() { self.assemble(&entry).await } else { entry.event() };
        let mut search = search.clone();
        // The guard stops the thread's work if the probe times out, or the client leaves.
        let _cancel = cancel_on_drop(&mut search);
        self.evaluate(move || describe(&search, &entry, event.as_deref())).await.ok()?
    }

    /// Returns advice if a looser reading of a query term would change whether a recent entry
    /// matches.
    ///
    /// For example, `actor:ada` misses an entry that has `ada` in another member. If the search
    /// found nothing (`is_empty`), the probe is thorough.
    async fn near_miss(&self, search: &Search, is_empty: bool) -> Option<Notice> {
        let entry =
            self.recent_match(search, Some(Selection::NearMisses), is_empty).await.ok()??;
        self.describe_entry(search, entry, Search::explain_near_miss).await
    }

    /// Returns advice if reading the query as KQL would change whether a recent entry matches.
    async fn kql_difference(&self, search: &Search, is_empty: bool) -> Option<Notice> {
        let query = search.event.query.as_ref().filter(|query| query.may_differ_in_kql())?;
        let describe = |search: &Search, entry: &EntryView, event: Option<&[u8]>| {
            search.differs_in_kql(entry, event).then(|| search.explain_kql_difference(entry, event))
        };

        // A search for a rare word without a field has just read the whole period, and a thorough
        // probe would do so again. With `has_matches` false, `possible_names` lists all such words.
        let has_matches = false;
        let has_bare_word = query.possible_names(has_matches).next().is_some();
        let is_thorough = is_empty && !has_bare_word;
        let probe = self.recent_match(search, Some(Selection::KqlDifferences), is_thorough);
        self.describe_entry(search, probe.await.ok()??, describe).await
    }

    /// Returns advice if a word of the query occurs in recent events as a member's name, but in no
    /// value. A word matches only values, so its author probably meant `NAME:*`.
    async fn member_name(&self, search: &Search, is_empty: bool) -> Option<Notice> {
        let names = search.event.query.as_ref()?.possible_names(!is_empty);
        let words: Vec<String> = names.take(MAX_WORDS).map(String::from).collect();
        let is_thorough = false;
        for word in words {
            // This searches for the text `"word":`, because only a phrase with a quote and a colon
            // matches names.
            let as_name = with_query(search, &format!(r#""\"{word}\":""#))?;
            let Some(entry) = self.recent_match(&as_name, None, is_thorough).await.ok()? else {
                continue;
            };

            let as_value = with_query(search, &format!("\"{word}\""))?;
            if self.recent_match(&as_value, None, is_thorough).await.ok()?.is_none() {
                let describe = move |search: &Search, entry: &EntryView, event: Option<&[u8]>| {
                    Some(search.explain_member_name(&word, entry, event))
                };
                return self.describe_entry(search, entry, describe).await;
            }
        }
        None
    }

    /// Returns the advice that recent entries give rise to. `is_empty` says that the search has
    /// found nothing.
    pub(crate) async fn probe(
        &self,
        search: &Search,
        is_empty: bool,
        deadline: Instant,
    ) -> Vec<Notice> {
        let near_miss = search.may_have_near_misses().then(|| self.near_miss(search, is_empty));
        let (near_miss, difference, name) = join3(
            timeout_at(deadline, OptionFuture::from(near_miss)),
            timeout_at(deadline, self.kql_difference(search, is_empty)),
            timeout_at(deadline, self.member_name(search, is_empty)),
        )
        .await;

        // The first `flatten` drops the probes that timed out, and the second those that found
        // nothing.
        let found = [near_miss.map(Option::flatten), difference, name];
        found.into_iter().flatten().flatten().collect()
    }

    /// Returns the topics in which a query has a match, or `None` if one page cannot tell.
    async fn topics_with(
        &self,
        scope: &Search,
        query: &str,
    ) -> Result<Option<BTreeSet<String>>, ApiError> {
        let Some(search) = with_query(scope, query) else { return Ok(None) };
        let by_topic = Grouping { by: vec![Field::Topic], ..Grouping::default() };
        // The scope may have one record more than the sample, so the budget is larger.
        let scan = Scan { search, goal: Goal::Counts(by_topic), budget: 2 * SAMPLE_BUDGET };
        let page = self.scan(&scan).await?;

        let is_whole =
            page.next.is_none() && page.unreadable.is_none() && page.counts.unevaluated == 0;
        let topics = page.counts.fields.into_iter().flat_map(|field| field.values);
        Ok(is_whole.then(|| topics.map(|topic| topic.value).collect()))
    }

    /// Removes from a sample the fields that a topic has only in file entries.
    ///
    /// An import writes one file entry that describes the imported file. That entry has an action,
    /// for example, even if no event of the imported log has one.
    async fn ignore_file_entries(
        &self,
        search: &Search,
        sample: &mut Scanned,
    ) -> Result<(), ApiError> {
        // `sample.fields` maps each topic to the filtered fields that it has. Only those that a
        // file entry has can be in doubt.
        let is_member = |name: &&String| FILE_ENTRY_MEMBERS.contains(&name.trim_start_matches('/'));
        let names: BTreeSet<_> =
            sample.fields.values().flatten().filter(is_member).cloned().collect();
        // Whoever names that action, as in `NOT action:creto.import`, means the file entries.
        let names_action = |(_, value): &(&str, String)| value.contains(IMPORT_ACTION);
        if names.is_empty() || search.parameters().iter().any(names_action) {
            return Ok(());
        }

        // `scope` has the topics and records of the sample, without any filter. The sample ran
        // backwards from `search.to`, so its cursor marks its oldest record.
        let rules = search.event.rules.clone();
        let profiles = search.event.profiles.clone();
        let scope = Search {
            topics: search.topics.clone(),
            topic_prefixes: search.topic_prefixes.clone(),
            excluded_topics: search.excluded_topics.clone(),
            event: EventFilter { rules, profiles, ..EventFilter::default() },
            from: sample.next.map_or(search.from, |next| next.sequence.max(search.from)),
            to: search.to,
            limit: search.limit,
            ..Search::default()
        };

        let file_entries = format!("action:{IMPORT_ACTION}");
        let imported = self.topics_with(&scope, &file_entries).await?;
        let Some(imported) = imported.filter(|topics| !topics.is_empty()) else { return Ok(()) };

        // A topic with a file entry loses the field unless one of its other entries has it too. If
        // one page cannot tell, the field stays.
        for name in names {
            let query = format!("{name}:* AND NOT {file_entries}");
            let Some(with_events) = self.topics_with(&scope, &query).await? else { continue };
            for topic in imported.difference(&with_events) {
                if let Some(fields) = sample.fields.get_mut(topic) {
                    fields.remove(&name);
                }
            }
        }
        Ok(())
    }

    /// Returns which of the filtered fields each topic has in its newest events.
    pub(crate) async fn sample_fields(&self, search: &Search) -> Result<Scanned, ApiError> {
        let search = Search { descending: true, skip_parts: false, ..search.clone() };
        let scan = Scan { search, goal: Goal::Fields, budget: SAMPLE_BUDGET };
        let mut sample = self.scan(&scan).await?;
        self.ignore_file_entries(&scan.search, &mut sample).await?;
        Ok(sample)
    }

    /// Samples the fields of the searched topics. If other topics fill the first sample, a second
    /// one starts at the newest entry of the searched topics.
    async fn sample_own_fields(&self, search: &Search) -> Result<Scanned, ApiError> {
        let sample = self.sample_fields(search).await?;
        if !sample.fields.is_empty() || sample.next.is_none() {
            return Ok(sample);
        }

        let mut in_topics = Search {
            topics: search.topics.clone(),
            topic_prefixes: search.topic_prefixes.clone(),
            excluded_topics: search.excluded_topics.clone(),
            from: search.from,
            to: search.to,
            cursor: sample.next,
            descending: true,
            limit: 1,
            ..Search::default()
        };
        // The query may limit the topics too, as in `topic:audit`. `TopicGrant`, otherwise a
        // caller's permissions, serves here only to intersect those topics with the search's.
        if let Some((names, prefixes)) =
            search.event.query.as_ref().and_then(|query| query.topic_bounds())
        {
            TopicGrant::Only { names: names.into(), prefixes: prefixes.into() }
                .restrict(&mut in_topics);
        }

        let scan = Scan { search: in_topics, goal: Goal::Entries, budget: INDEXED_BUDGET };
        let page = self.scan(&scan).await?;
        match page.entries.first().map(|newest| newest.cursor().sequence) {
            Some(to) => self.sample_fields(&Search { to, ..search.clone() }).await,
            // No entry of those topics was found. This page has no fields, and its cursor tells
            // `lacking` whether the whole range was examined.
            None => Ok(page),
        }
    }

    /// Returns the topics that lack a filtered field, or `None` if they could not be examined.
    ///
    /// Without `is_enabled`, nothing is examined and the list is empty.
    pub(crate) async fn lacking(&self, search: &Search, is_enabled: bool) -> Option<Vec<Lacking>> {
        let fields = if is_enabled { search.filtered_fields() } else { Vec::new() };
        if fields.is_empty() {
            return Some(Vec::new());
        }

        let page = timeout(SAMPLE_TIME, self.sample_own_fields(search)).await.ok()?.ok()?;
        // Other topics have filled the sample.
        if page.fields.is_empty() && page.next.is_some() {
            return None;
        }

        // `elsewhere` says that another topic has the field, so its name is not misspelt. `sampled`
        // says that only a part of the range was examined.
        let topics_lacking = |field: &Field| {
            let without = page.fields.iter().filter(|(_, names)| !names.contains(field.name()));
            let mut lacking = Lacking::default();
            lacking.field = field.to_string();
            lacking.topics.extend(without.take(MAX_LACKING).map(|(topic, _)| topic.clone()));
            lacking.elsewhere = page.fields.values().any(|names| names.contains(field.name()));
            lacking.sampled = page.next.is_some() || page.unreadable.is_some();
            Some(lacking).filter(|lacking| !lacking.topics.is_empty())
        };
        Some(fields.iter().filter_map(topics_lacking).collect())
    }
}
