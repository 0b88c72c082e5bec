//! Gives each named query the advice of a search. Nobody reads the responses of a query that runs
//! unattended, so one with a misspelt field would count nothing for ever and look healthy.

use super::{POLL_INTERVAL, Source, file::NamedQuery};
use crate::metrics::Metrics;
use cretoai_http_api::{
    ApiError, Backends, Diagnosis, NamedQueryAdvice, UNRECOGNIZED_ENTRIES, diagnose,
};
use cretoai_search::{Field, Notice};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause between two checks starts short, because a new ledger gets its first entries soon.
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The code of a query whose check has failed so many times in a row.
const UNCHECKED: &str = "fields_unchecked";
const LACKING: &str = "lacking_field";
const TOLERATED_FAILURES: u32 = 3;

struct Checked {
    query: NamedQuery,
    /// The result of the last check.
    found: Vec<Notice>,
    /// What the metrics have.
    advice: Vec<Notice>,
    failures: u32,
    /// The newest record at the last successful check. Without a further one, none is due.
    sequence: Option<u64>,
    due: Instant,
    pause: Duration,
}

async fn advice_for(named: &NamedQuery, backends: &Backends) -> Result<Vec<Notice>, ApiError> {
    let counted: Vec<Field> = named.by.iter().map(|by| by.field.clone()).collect();
    let query = Arc::clone(&named.query);
    let Diagnosis { mut advice, absent_fields, .. } =
        diagnose(backends.clone(), query, &counted, &named.optional_fields).await?;
    for notice in advice.iter_mut().filter(|notice| notice.code == UNRECOGNIZED_ENTRIES) {
        notice.message += ", or list what it lacks in optional_fields";
    }
    let required = absent_fields.iter().filter(|field| !named.is_optional(field));
    let names: Vec<&str> = required.map(Field::name).collect();
    if !names.is_empty() {
        let names = names.join(", ");
        let message =
            format!("no recent entry has {names}; correct it, or add it to optional_fields");
        advice.push(Notice::new(LACKING, message));
    }
    Ok(advice)
}

/// The advice for a query none of whose matches has had a value of `by`.
fn by_advice(named: &NamedQuery) -> Option<Notice> {
    let by = &named.by.as_ref()?.field;
    let message = format!(
        "no match has a text or a number as its {by}, so no threshold is reached; by names \
         Creto's field first, and /NAME the event's member"
    );
    (!named.is_optional(by)).then(|| Notice::new(LACKING, message))
}

impl Checked {
    fn new(query: &NamedQuery) -> Self {
        let (query, due, pause) = (query.clone(), Instant::now(), FIRST_PAUSE);
        let found = query.query.advice().to_vec();
        Self { query, found, advice: Vec::new(), failures: 0, sequence: None, due, pause }
    }

    /// The advice for the list of queries. A message that describes an entry is replaced, because
    /// the check reads all topics and the caller may not. That on unrecognized entries stays: it
    /// ignores the ledger's own topics, and a caller that is limited to some others never gets it.
    fn listed(&self) -> Vec<NamedQueryAdvice> {
        let view = |notice: &Notice| {
            let is_about_query = [LACKING, UNCHECKED, UNRECOGNIZED_ENTRIES, "empty_topic"]
                .contains(&notice.code)
                || self.query.query.advice().contains(notice);
            let message = if is_about_query {
                notice.message.clone()
            } else {
                format!(
                    "it may miss events ({}); its search or the gateway's log says why",
                    notice.code
                )
            };
            NamedQueryAdvice { code: notice.code.into(), message }
        };
        self.advice.iter().map(view).collect()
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

    async fn check_if_due(&mut self, backends: Backends) {
        let newest = backends.reads.newest().ok().and_then(|newest| *newest.borrow());
        let newest = newest.filter(|_| backends.reads.status().ready).map(|sequence| sequence.0);
        if newest.is_none() || newest == self.sequence || Instant::now() < self.due {
            return;
        }
        match advice_for(&self.query, &backends).await {
            Ok(advice) => (self.found, self.failures, self.sequence) = (advice, 0, newest),
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures == TOLERATED_FAILURES {
                    let message = format!("it cannot be checked: {}", error.code());
                    self.found.push(Notice::new(UNCHECKED, message));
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
            let checked = all.entry(query.name.clone()).or_insert_with(|| Checked::new(query));
            let backends = open();
            checked.check_if_due(backends).await;
            let mut advice = checked.found.clone();
            if source.without_values.borrow().contains(&query.name) {
                advice.extend(by_advice(query));
            }
            checked.publish(advice, &metrics);
        }
        let listed = all.iter().map(|(name, checked)| (name.clone(), checked.listed()));
        source.advice.send_replace(listed.collect());
        sleep(POLL_INTERVAL).await;
    }
}
