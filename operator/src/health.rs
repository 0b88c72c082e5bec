//! The state behind the operator's liveness and readiness probes.
//!
//! `/health` fails if the leader finishes no reconcile although CretoClusters exist, because a
//! restart helps then. `/ready` fails while a watch fails, which a person should see and which a
//! restart does not repair.
//!
//! Several operator pods may run. The leader is the one that holds the Lease, and only it
//! reconciles.

use crate::metrics::Metrics;
use k8s_openapi::jiff::Timestamp;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The longest time for which a healthy leader with CretoClusters finishes no reconcile.
///
/// Each cluster is requeued at least once a minute, and no reconcile takes longer than
/// [`crate::cluster::context::RECONCILE_TIMEOUT`].
pub const LONGEST_SILENCE: Duration = Duration::from_secs(300);
/// How long a watch error fails the readiness probe. A failed watch is retried within half a
/// minute, so an older error means that it has recovered.
const WATCH_ERROR_TTL: Duration = Duration::from_secs(60);

/// The reason why a probe fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    /// The API server has not responded yet, or lacks the CretoCluster CRD.
    #[error("waiting for the API server and the CretoCluster definition")]
    NotStarted,
    /// The leader has finished no reconcile for too long.
    #[error(
        "{clusters} CretoClusters exist, but no reconcile has finished for {seconds} s; {}",
        .watch.as_deref().unwrap_or("no watch failed")
    )]
    NoReconcile {
        /// The number of CretoClusters.
        clusters: usize,
        /// The time since the last reconcile ended.
        seconds: u64,
        /// The newest error of a watch.
        watch: Option<String>,
    },
    /// A watch fails.
    #[error("a watch fails: {0}")]
    Watch(String),
}

/// How a reconcile ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconcileOutcome {
    /// All steps succeeded.
    Ok,
    /// Some steps failed.
    Incomplete,
    /// The reconcile failed as a whole.
    Error,
}

impl ReconcileOutcome {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Incomplete => "incomplete",
            Self::Error => "error",
        }
    }
}

#[derive(Debug)]
struct State {
    /// Whether the API server has responded and has the CretoCluster CRD.
    started: bool,
    /// When this process began to lead, if it leads.
    leads_since: Option<Instant>,
    /// The number of CretoClusters in the API server.
    clusters: usize,
    /// When the last reconcile ended, with any outcome.
    last_reconcile: Option<Instant>,
    /// The newest error of a watch.
    watch_error: Option<(Instant, String)>,
}

/// The state that the probes read. Clones share it.
#[derive(Clone, Debug)]
pub struct Health {
    state: Arc<Mutex<State>>,
    metrics: Metrics,
}

impl Health {
    /// Creates the state of a process that has not started yet.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        let state = State {
            started: false,
            leads_since: None,
            clusters: 0,
            last_reconcile: None,
            watch_error: None,
        };
        Self { state: Arc::new(Mutex::new(state)), metrics }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Records that the API server has responded and has the CRD.
    pub fn started(&self) {
        self.change(|state| state.started = true);
    }

    /// Records that this process has become the leader, or has ceased to be.
    pub fn leads(&self, leads: bool) {
        self.metrics.leader.set(i64::from(leads));
        self.change(|state| state.leads_since = leads.then(Instant::now));
    }

    /// Records the number of CretoClusters in the API server.
    pub fn clusters(&self, count: usize) {
        self.metrics.clusters.set(i64::try_from(count).unwrap_or(i64::MAX));
        self.change(|state| state.clusters = count);
    }

    /// Records that a reconcile ended at `now`.
    pub fn reconcile_ended(&self, outcome: ReconcileOutcome, now: Timestamp) {
        self.metrics.passes.with_label_values(&[outcome.as_str()]).inc();
        if outcome == ReconcileOutcome::Ok {
            self.metrics.last_success.set(now.as_second());
        }
        self.change(|state| state.last_reconcile = Some(Instant::now()));
    }

    /// Records the error of a watch.
    pub fn watch_failed(&self, error: String) {
        self.metrics.watch_errors.inc();
        self.change(|state| state.watch_error = Some((Instant::now(), error)));
    }

    /// Evaluates the liveness probe. A process that does not lead always passes it, and so does a
    /// leader without clusters.
    ///
    /// # Errors
    /// If the leader has finished no reconcile for [`LONGEST_SILENCE`].
    pub fn healthy(&self, now: Instant) -> Result<(), HealthError> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(leads_since) = state.leads_since else { return Ok(()) };
        if state.clusters == 0 {
            return Ok(());
        }

        // A new leader gets the full time, counted from when it began to lead.
        let last = state.last_reconcile.map_or(leads_since, |ended| ended.max(leads_since));
        let silence = now.saturating_duration_since(last);
        if silence < LONGEST_SILENCE {
            return Ok(());
        }

        Err(HealthError::NoReconcile {
            clusters: state.clusters,
            seconds: silence.as_secs(),
            watch: state.watch_error.as_ref().map(|(_, error)| error.clone()),
        })
    }

    /// Evaluates the readiness probe.
    ///
    /// # Errors
    /// If the operator has not started yet, or a watch has failed recently.
    pub fn ready(&self, now: Instant) -> Result<(), HealthError> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.started {
            return Err(HealthError::NotStarted);
        }

        match &state.watch_error {
            Some((when, error)) if now.saturating_duration_since(*when) < WATCH_ERROR_TTL => {
                Err(HealthError::Watch(error.clone()))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn leader(clusters: usize) -> Health {
        let health = Health::new(Metrics::new().unwrap());
        health.started();
        health.leads(true);
        health.clusters(clusters);
        health
    }

    fn later() -> Instant {
        Instant::now() + LONGEST_SILENCE
    }

    #[test]
    fn a_leader_that_ends_no_pass_is_not_healthy() {
        let health = leader(3);
        assert_eq!(health.healthy(Instant::now()), Ok(()));
        health.watch_failed("invalid value: integer `3000000000`".into());
        let message = health.healthy(later()).unwrap_err().to_string();
        assert!(message.contains("3 CretoClusters") && message.contains("3000000000"), "{message}");

        // A failed reconcile counts too, because a restart does not repair the API server.
        health.reconcile_ended(ReconcileOutcome::Error, Timestamp::UNIX_EPOCH);
        assert_eq!(health.healthy(Instant::now()), Ok(()));
        assert!(health.healthy(later()).is_err());
    }

    #[test]
    fn last_success_has_the_time_of_the_injected_clock() {
        let health = leader(1);
        health.reconcile_ended(ReconcileOutcome::Ok, Timestamp::constant(1000, 0));
        health.reconcile_ended(ReconcileOutcome::Error, Timestamp::constant(2000, 0));
        assert_eq!(health.metrics.last_success.get(), 1000);
    }

    #[test]
    fn a_standby_and_a_leader_without_clusters_are_healthy() {
        assert_eq!(leader(0).healthy(later()), Ok(()));
        let standby = leader(3);
        standby.leads(false);
        assert_eq!(standby.healthy(later()), Ok(()));
    }

    #[test]
    fn a_watch_that_fails_is_said() {
        let health = Health::new(Metrics::new().unwrap());
        assert_eq!(health.ready(Instant::now()), Err(HealthError::NotStarted));
        health.started();
        assert_eq!(health.ready(Instant::now()), Ok(()));

        health.watch_failed("pods is forbidden".into());
        assert_eq!(
            health.ready(Instant::now()),
            Err(HealthError::Watch("pods is forbidden".into()))
        );
        assert_eq!(health.ready(Instant::now() + WATCH_ERROR_TTL), Ok(()), "it came back");
    }
}
