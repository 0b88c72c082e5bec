//! Looks for a chain that has taken the place of the archived one.
//!
//! After a failover, the old region may return and accept events that the restored ledger will
//! never have. The archiver has the bucket and its key, so it is the one that can notice. The
//! operator and the gateway's fence read its report.

use super::Archiver;
use cretoai_bucket::{
    commands::rollback::{Relatives, Successor},
    format::manifest::owner,
};
use cretoai_control::archiver::{FoundSuccessor, SuccessorReport};
use std::{
    sync::{MutexGuard, PoisonError},
    time::Duration,
};
use tracing::warn;

/// The longest interval between two searches.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The first backoff after a failure. It is short, because a starting gateway waits for a result.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The result of the last search.
#[derive(Default)]
pub(super) struct Search {
    /// The chains that have taken this one's place, once the bucket was searched.
    successors: Option<Vec<Successor>>,
    /// The reason why the last search has failed.
    error: Option<String>,
}

impl Archiver {
    fn search(&self) -> MutexGuard<'_, Search> {
        self.search.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Searches the bucket for successors of the same cluster, until it is dropped. The last result
    /// stands while the bucket fails.
    pub async fn run_successor_search(&self) {
        let mut relatives = Relatives::new(&self.context.repository, self.context.chain_id, &[]);
        let first_backoff = RETRY_INTERVAL.min(self.context.max_lag);
        let mut backoff = first_backoff;
        loop {
            let interval = match relatives.successors(owner(&self.context.cluster)).await {
                Ok(successors) => {
                    let previous =
                        self.search().successors.replace(successors.clone()).unwrap_or_default();
                    let new = successors.iter().filter(|successor| !previous.contains(successor));
                    for Successor { chain_id, is_authentic, .. } in new {
                        warn!(%chain_id, is_authentic, "a restored chain may continue this one");
                    }

                    self.search().error = None;
                    backoff = first_backoff;
                    MAX_INTERVAL.min(self.context.max_lag)
                }
                Err(error) => {
                    if self.search().error.replace(error.to_string()).is_none() {
                        warn!(%error, "cannot search the bucket for a successor");
                    }

                    let doubled = MAX_INTERVAL.min(backoff * 2);
                    std::mem::replace(&mut backoff, doubled)
                }
            };
            tokio::time::sleep(interval).await;
        }
    }

    /// Returns the result of the last search, for the operator and the gateway.
    pub(super) fn successor_report(&self) -> SuccessorReport {
        let describe = |next: Successor| FoundSuccessor {
            chain_id: next.chain_id.to_string(),
            authentic: next.is_authentic,
        };
        let found = self.search().successors.clone();
        let successors = found.map(|found| Vec::from_iter(found.into_iter().map(describe)));
        let error = self.search().error.clone();
        SuccessorReport { chain_id: self.context.chain_id.to_string(), successors, error }
    }

    /// Returns the metric in the text format of Prometheus, once a search has succeeded.
    pub(super) fn successor_metric(&self) -> String {
        let count = self.search().successors.as_ref().map(Vec::len);
        count.map_or_else(String::new, |count| {
            format!("# TYPE creto_archiver_successors gauge\ncreto_archiver_successors {count}\n")
        })
    }
}
