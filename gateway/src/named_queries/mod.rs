//! Named queries: Prometheus metrics of the entries that match.
//!
//! Each gateway counts the whole ledger, not what it has received, so any one of them suffices. The
//! matches of the last window follow from the ledger alone, so an alert on them survives a restart
//! that loses all state. With a state directory, counting also resumes at its last record.

mod counter;
mod file;

pub(crate) use file::parse;

use crate::{kept::Kept, metrics::Metrics};
use anyhow::{Context, Result};
use counter::Counter;
use cretoai_http_api::{ApiError, Backends, unix_ms};
use file::NamedQuery;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) enum Source {
    File(Arc<Kept<Vec<NamedQuery>>>),
    Fixed(Arc<Vec<NamedQuery>>),
}

impl Source {
    /// Leaves out invalid queries, so that a typo in a cluster's spec cannot stop its intake.
    pub(crate) fn inline(text: &str, metrics: &Metrics) -> Self {
        let (queries, errors) = file::parse_each(text);
        for (label, error) in errors {
            tracing::error!(error = format!("{error:#}"), "ignoring a part of --queries-toml");
            metrics.query_up.with_label_values(&[label]).set(0);
        }
        Self::Fixed(Arc::new(queries))
    }

    fn get(&self) -> Arc<Vec<NamedQuery>> {
        match self {
            Self::File(file) => file.get(),
            Self::Fixed(queries) => Arc::clone(queries),
        }
    }
}

pub(crate) struct NamedQueries {
    queries: Source,
    counters: BTreeMap<String, Counter>,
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
        Ok(Self { queries, counters, state_file, saved: Vec::new() })
    }

    /// Counts until the task is dropped.
    pub(crate) async fn run(mut self, open: impl Fn() -> Backends, metrics: Arc<Metrics>) {
        let (mut previous, mut has_failed) = (self.queries.get(), false);
        loop {
            let queries = self.queries.get();
            let is_current = |name: &str, text: &str, window_ms: u64| {
                queries.iter().any(|query| {
                    query.name == name && query.text == text && query.window_ms == window_ms
                })
            };
            self.counters
                .retain(|name, counter| is_current(name, &counter.text, counter.window_ms));
            for query in previous
                .iter()
                .filter(|query| !is_current(&query.name, &query.text, query.window_ms))
            {
                drop(metrics.query_matches.remove_label_values(&[&query.name]));
                drop(metrics.query_recent.remove_label_values(&[&query.name]));
                drop(metrics.query_up.remove_label_values(&[&query.name]));
            }
            let (mut is_behind, mut failure) = (false, None);
            for query in queries.iter() {
                self.publish_health(&queries, &metrics);
                match self.advance(query, &open()).await {
                    Ok(is_current) => is_behind |= !is_current,
                    Err(error) => failure = Some(format!("{}: {}", query.name, error.code())),
                }
            }
            // Saving first keeps a counter from going back in a restart.
            if let Err(error) = self.save().await {
                failure = Some(format!("writing to --state-dir: {error}"));
            }
            self.publish_counts(&metrics);
            self.publish_health(&queries, &metrics);
            if let Some(error) = failure.as_ref().filter(|_| !has_failed) {
                tracing::warn!(error, "counting named queries failed; retrying");
            }
            (previous, has_failed) = (queries, failure.is_some());
            if !is_behind {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn advance(&mut self, query: &NamedQuery, backends: &Backends) -> Result<bool, ApiError> {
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
        counter.advance(query, ledger, &rules, newest, now_ms).await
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

    fn publish_health(&self, queries: &[NamedQuery], metrics: &Metrics) {
        for NamedQuery { name, .. } in queries {
            let is_up = self.counters.get(name).is_some_and(|counter| counter.is_up(unix_ms()));
            metrics.query_up.with_label_values(&[name]).set(is_up.into());
        }
    }
}
