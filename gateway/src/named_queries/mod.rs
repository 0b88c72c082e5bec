//! Named queries: Prometheus metrics of the entries that match.
//!
//! Each gateway counts the whole ledger, not what it has received, so any one of them suffices. The
//! matches of the last window follow from the ledger alone, so an alert on them survives a restart
//! that loses all state. With a state directory, counting also resumes at its last record.

mod advice;
mod counter;
mod file;
mod groups;
mod pages;
mod window;

pub(crate) use advice::watch;
pub(crate) use file::parse;

use crate::{kept::Kept, metrics::Metrics};
use anyhow::{Context, Result};
use axum::extract::Request;
use counter::Counter;
use cretoai_http_api::{ApiError, Backends, NamedQueryAdvice, TopicGrant, unix_ms};
use file::NamedQuery;
use groups::{Groups, Step};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch::Sender, task::spawn_blocking, time::sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The counts of values that all queries hold together, and that one holds. Each takes at most
/// about 100 bytes.
const MAX_COUNTS: usize = 1_000_000;
const MAX_COUNTS_OF_QUERY: usize = 250_000;

#[derive(Clone)]
enum Definitions {
    File(Arc<Kept<Vec<NamedQuery>>>),
    Fixed(Arc<Vec<NamedQuery>>),
}

/// The current queries, and what the tasks that count and check them have found.
#[derive(Clone)]
pub(crate) struct Source {
    definitions: Definitions,
    /// The queries none of whose matches has had a value of `by`.
    without_values: Sender<BTreeSet<String>>,
    /// The advice for each query, as its readers get it.
    advice: Sender<BTreeMap<String, Vec<NamedQueryAdvice>>>,
}

impl Source {
    fn new(definitions: Definitions) -> Self {
        Self { definitions, without_values: Sender::default(), advice: Sender::default() }
    }

    pub(crate) fn file(file: Arc<Kept<Vec<NamedQuery>>>) -> Self {
        Self::new(Definitions::File(file))
    }

    /// Leaves out invalid queries, so that a typo in a cluster's spec cannot stop its intake.
    /// Also returns the first error.
    pub(crate) fn inline(text: &str, metrics: &Metrics) -> (Self, Option<String>) {
        let (queries, errors) = file::parse_each(text);
        let first = errors.first().map(|(_, error)| format!("{error:#}"));
        for (label, error) in errors {
            tracing::error!(error = format!("{error:#}"), "ignoring a part of --queries-toml");
            metrics.query_up.with_label_values(&[label]).set(0);
        }
        (Self::new(Definitions::Fixed(Arc::new(queries))), first)
    }

    /// Adds the queries to a request for their list.
    pub(crate) fn attach(&self, mut request: Request) -> Request {
        if request.uri().path() == cretoai_http_api::NamedQueries::PATH {
            let queries = self.get();
            let is_confined = matches!(request.extensions().get(), Some(TopicGrant::Only { .. }));
            let listed = queries.iter().map(|named| {
                let mut advice = self.advice.borrow().get(&named.name).cloned().unwrap_or_default();
                // The check reads all topics, so even a code would tell of the others' entries.
                let from_text = named.query.advice();
                advice.retain(|listed| {
                    !is_confined || from_text.iter().any(|notice| notice.message == listed.message)
                });
                (named.view(advice), Arc::clone(&named.query))
            });
            request.extensions_mut().insert(cretoai_http_api::NamedQueries(listed.collect()));
        }
        request
    }

    fn get(&self) -> Arc<Vec<NamedQuery>> {
        match &self.definitions {
            Definitions::File(file) => file.get(),
            Definitions::Fixed(queries) => Arc::clone(queries),
        }
    }
}

pub(crate) struct NamedQueries {
    queries: Source,
    counters: BTreeMap<String, Counter>,
    /// The counts by a field, for the queries that have one.
    groups: BTreeMap<String, Groups>,
    /// The queries and the values that have a series in the metrics.
    labels: BTreeSet<[String; 2]>,
    state_file: Option<PathBuf>,
    /// The content of that file.
    saved: Vec<u8>,
}

fn load(path: &Path) -> Result<BTreeMap<String, Counter>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        bytes => serde_json::from_slice(&bytes.with_context(|| path.display().to_string())?)
            .with_context(|| format!("{} is damaged; remove it to recount", path.display())),
    }
}

impl NamedQueries {
    pub(crate) fn open(queries: Source, state_file: Option<PathBuf>) -> Result<Self> {
        let counters = state_file.as_deref().map(load).transpose()?.unwrap_or_default();
        let (groups, labels, saved) = Default::default();
        Ok(Self { queries, counters, groups, labels, state_file, saved })
    }

    /// Counts until the task is dropped.
    pub(crate) async fn run(mut self, open: impl Fn() -> Backends, metrics: Arc<Metrics>) {
        let (mut previous, mut has_failed) = (self.queries.get(), false);
        loop {
            let queries = self.queries.get();
            self.forget_changed(&previous, &queries, &metrics);
            let grouped = queries.iter().filter(|query| query.by.is_some()).count();
            let capacity = MAX_COUNTS_OF_QUERY.min(MAX_COUNTS / grouped.max(1));
            let (mut is_behind, mut failure) = (false, None);
            for query in queries.iter() {
                self.publish_health(&queries, &open(), &metrics);
                match self.advance(query, &open(), capacity).await {
                    Ok(is_current) => is_behind |= !is_current,
                    Err(error) => failure = Some(format!("{}: {}", query.name, error.code())),
                }
            }
            // Saving first keeps a counter from going back in a restart.
            if let Err(error) = self.save().await {
                failure = Some(format!("writing to --state-dir: {error}"));
            }
            self.publish_counts(&metrics);
            self.publish_groups(&metrics);
            self.publish_health(&queries, &open(), &metrics);
            if let Some(error) = failure.as_ref().filter(|_| !has_failed) {
                tracing::warn!(error, "counting named queries failed; retrying");
            }
            (previous, has_failed) = (queries, failure.is_some());
            if !is_behind {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Drops the counts and the series of the queries that have changed or are gone.
    fn forget_changed(
        &mut self,
        previous: &[NamedQuery],
        queries: &[NamedQuery],
        metrics: &Metrics,
    ) {
        let current = |name: &str| queries.iter().find(|query| query.name == name);
        self.counters.retain(|name, counter| current(name).is_some_and(|it| counter.is_for(it)));
        for NamedQuery { name, by, .. } in previous {
            let is_kept = self.counters.contains_key(name);
            if !is_kept || current(name).is_none_or(|query| query.by != *by) {
                self.groups.remove(name);
                drop(metrics.query_groups.remove_label_values(&[name]));
                drop(metrics.query_missing.remove_label_values(&[name]));
                drop(metrics.query_overflow.remove_label_values(&[name]));
            }
            if !is_kept {
                drop(metrics.query_matches.remove_label_values(&[name]));
                drop(metrics.query_recent.remove_label_values(&[name]));
            }
            if current(name).is_none() {
                drop(metrics.query_up.remove_label_values(&[name]));
            }
        }
    }

    async fn advance(
        &mut self,
        query: &NamedQuery,
        backends: &Backends,
        capacity: usize,
    ) -> Result<bool, ApiError> {
        let (ledger, now_ms) = (&*backends.reads, unix_ms());
        let newest = (*ledger.newest()?.borrow()).filter(|_| ledger.status().ready);
        let newest = newest.ok_or_else(|| ApiError::not_ready("it does not follow the chain"))?.0;
        let counter = match self.counters.entry(query.name.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Counter::start(query, ledger, newest, now_ms).await?)
            }
        };
        let rules = backends.writes.intake_rules().unwrap_or_default();
        let start = counter.start;
        let is_current = counter.advance(query, ledger, &rules, newest, now_ms).await;
        // An erasure order has started a recount.
        if counter.start != start {
            self.groups.remove(&query.name);
        }
        let is_current = is_current?;
        let Some(by) = &query.by else {
            counter.groups_next = None;
            return Ok(is_current);
        };
        let step = Step { query, ledger, rules: &rules, newest, now_ms, capacity };
        let groups = match self.groups.entry(query.name.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Groups::start(step, by, counter.groups_next).await?)
            }
        };
        let are_groups_current = groups.advance(step, by).await?;
        counter.groups_next = Some(groups.next.max(groups.first_unreported));
        Ok(is_current && are_groups_current)
    }

    async fn save(&mut self) -> io::Result<()> {
        let bytes = serde_json::to_vec(&self.counters)?;
        if let Some(path) = self.state_file.clone().filter(|_| bytes != self.saved) {
            let write = move || {
                path.parent().map(fs::create_dir_all).transpose()?;
                cretoai_control::files::replace(&path, &bytes).map(|()| bytes)
            };
            self.saved = spawn_blocking(write).await??;
        }
        Ok(())
    }

    fn publish_counts(&self, metrics: &Metrics) {
        for (name, counter) in &self.counters {
            let total = metrics.query_matches.with_label_values(&[name]);
            total.inc_by(counter.total.saturating_sub(total.get()));
            let recent = counter.recent(unix_ms()).cast_signed();
            metrics.query_recent.with_label_values(&[name]).set(recent);
        }
    }

    fn publish_groups(&mut self, metrics: &Metrics) {
        let mut labels = BTreeSet::new();
        for (name, groups) in &self.groups {
            metrics.query_groups.with_label_values(&[name]).set(groups.window.reached() as i64);
            let missing = groups.missing(unix_ms()).cast_signed();
            metrics.query_missing.with_label_values(&[name]).set(missing);
            let has_overflow = groups.has_overflow(unix_ms());
            metrics.query_overflow.with_label_values(&[name]).set(has_overflow.into());
            for (value, count) in groups.window.labels() {
                let series = [name.clone(), value.clone()];
                metrics.query_group_matches.with_label_values(&series).set(count.cast_signed());
                labels.insert(series);
            }
        }
        for series in self.labels.difference(&labels) {
            drop(metrics.query_group_matches.remove_label_values(series));
        }
        self.labels = labels;
        let without = self.groups.iter().filter(|(_, groups)| {
            groups.has_values == Some(false) && groups.missing(unix_ms()) > 0
        });
        self.queries.without_values.send_replace(without.map(|(name, _)| name.clone()).collect());
    }

    fn publish_health(&self, queries: &[NamedQuery], backends: &Backends, metrics: &Metrics) {
        let now_ms = unix_ms();
        // A gateway that is catching up has counted all that it has, which may not be all.
        let is_current = matches!(backends.reads.is_catching_up(), Ok(false));
        for NamedQuery { name, by, .. } in queries {
            let is_up = is_current
                && self.counters.get(name).is_some_and(|counter| counter.is_up(now_ms))
                && (by.is_none() || self.groups.get(name).is_some_and(|it| it.is_up(now_ms)));
            metrics.query_up.with_label_values(&[name]).set(is_up.into());
        }
    }
}
