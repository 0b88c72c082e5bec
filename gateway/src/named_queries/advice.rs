//! Gives each named query the advice of a search. Nobody reads the responses of a query that runs
//! unattended, so one with a misspelt field would count nothing for ever and look healthy.

use super::{POLL_INTERVAL, Source, file::NamedQuery};
use crate::metrics::Metrics;
use cretoai_http_api::{ApiError, Backends, Diagnosis, diagnose};
use cretoai_search::{Field, Notice};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause between two checks starts short, because a new ledger gets its first entries soon.
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The code of a query whose check has failed so many times in a row.
const UNCHECKED: &str = "fields_unchecked";
const TOLERATED_FAILURES: u32 = 3;

struct Checked {
    query: NamedQuery,
    advice: Vec<Notice>,
    failures: u32,
    /// The newest record at the last successful check. Without a further one, none is due.
    sequence: Option<u64>,
    due: Instant,
    pause: Duration,
}

async fn advice_for(named: &NamedQuery, backends: &Backends) -> Result<Vec<Notice>, ApiError> {
    let by = named.by.as_ref().map(|by| &by.field);
    let Diagnosis { mut advice, absent_fields: absent, lacks_groups } =
        diagnose(backends.clone(), Arc::clone(&named.query), by).await?;
    let is_required = |field: &&Field| {
        let is_same = |name: &String| {
            name.trim_start_matches('/') == field.name().trim_start_matches('/')
                || Field::prefixed(name).as_ref() == Some(*field)
        };
        !named.optional_fields.iter().any(is_same)
    };
    let names: Vec<&str> = absent.iter().filter(is_required).map(Field::name).collect();
    if !names.is_empty() {
        let names = names.join(", ");
        let message =
            format!("no recent entry has {names}; correct it, or add it to optional_fields");
        advice.push(Notice::new("lacking_field", message));
    }
    if let Some(by) = by.filter(|by| lacks_groups && is_required(by)) {
        let message = format!(
            "no recent match has a text or a number as its {by}, so no threshold is reached; by \
             names Creto's field first, and /NAME the event's member"
        );
        advice.push(Notice::new("lacking_field", message));
    }
    Ok(advice)
}

impl Checked {
    fn new(query: &NamedQuery) -> Self {
        let (query, due, pause) = (query.clone(), Instant::now(), FIRST_PAUSE);
        Self { query, advice: Vec::new(), failures: 0, sequence: None, due, pause }
    }

    /// Replaces the advice in the metrics, and logs what is new.
    fn publish(&mut self, mut advice: Vec<Notice>, metrics: &Metrics) {
        let query = self.query.name.as_str();
        advice.retain(|notice| !self.query.ignore_advice.iter().any(|code| code == notice.code));
        for gone in self.advice.iter().filter(|old| advice.iter().all(|new| new.code != old.code)) {
            drop(metrics.query_advice.remove_label_values(&[query, gone.code]));
        }
        for notice in advice.iter().filter(|notice| !self.advice.contains(notice)) {
            let (code, warning) = (notice.code, &notice.message);
            tracing::warn!(query, code, warning, "a named query may not mean what is expected");
            metrics.query_advice.with_label_values(&[query, code]).set(1);
        }
        self.advice = advice;
    }

    async fn check_if_due(&mut self, backends: Backends, metrics: &Metrics) {
        let newest = backends.reads.newest().ok().and_then(|newest| *newest.borrow());
        let newest = newest.filter(|_| backends.reads.status().ready).map(|sequence| sequence.0);
        if newest.is_none() || newest == self.sequence || Instant::now() < self.due {
            return;
        }
        match advice_for(&self.query, &backends).await {
            Ok(advice) => {
                (self.failures, self.sequence) = (0, newest);
                self.publish(advice, metrics);
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures == TOLERATED_FAILURES {
                    let message = format!("it cannot be checked: {}", error.code());
                    let advice = [&self.advice[..], &[Notice::new(UNCHECKED, message)]].concat();
                    self.publish(advice, metrics);
                }
            }
        }
        (self.due, self.pause) = (Instant::now() + self.pause, MAX_PAUSE.min(2 * self.pause));
    }
}

/// Checks the queries until the task is dropped.
pub(crate) async fn watch(source: Source, open: impl Fn() -> Backends, metrics: Arc<Metrics>) {
    let mut all = BTreeMap::<String, Checked>::new();
    loop {
        let queries = source.get();
        all.retain(|_, checked| {
            let is_current = queries.contains(&checked.query);
            if !is_current {
                checked.publish(Vec::new(), &metrics);
            }
            is_current
        });
        for query in queries.iter() {
            let checked = all.entry(query.name.clone()).or_insert_with(|| {
                let mut checked = Checked::new(query);
                checked.publish(query.query.advice().to_vec(), &metrics);
                checked
            });
            let backends = open();
            checked.check_if_due(backends, &metrics).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}
