//! The operator's in-memory state of each cluster, kept between reconciles.
//!
//! Invariant: this state only paces status writes, retries and log lines. An operator that loses
//! all of it does the same things, only less evenly.
//!
//! Failures are tracked by the subject of a step, which is a key for what the step acts on. A step
//! is one write of a reconcile's plan.
//!
//! The status exists in two versions. The derived one is what the last reconcile computed, and the
//! written one is what the API server stores. They differ if a write failed or was not worth
//! making, as when only these timestamps have advanced: `agreed_at`, when the nodes last agreed on
//! the state of the ledger, and each member's `last_seen`.

use super::idle::IdlePeriod;
use crate::{
    cluster::{apply::StepError, observe::KnownEpoch, status},
    metrics::Metrics,
    names::Names,
};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The state of a cluster is dropped after this long without a reconcile, as the cluster is gone.
const EXPIRY: Duration = Duration::from_secs(600);
/// The backoff after the first failure of a step. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
/// The maximum backoff. Retries go on, because the cause of the failure may be gone.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A conflict with another operator is over after this long without a reverted write.
const CONFLICT_WINDOW: Duration = Duration::from_secs(120);
/// A step that has failed for this long is unlikely to succeed without help.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The states of all clusters, by UID.
#[derive(Debug, Default)]
pub struct ClusterStates(Mutex<HashMap<String, ClusterState>>);

impl ClusterStates {
    /// Calls `access` with the state of the cluster `uid`, under the lock. Creates the state if
    /// needed, and drops expired ones on that occasion.
    pub(super) fn of<T>(&self, uid: &str, access: impl FnOnce(&mut ClusterState) -> T) -> T {
        let mut states = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !states.contains_key(uid) {
            states.retain(|_, state| state.touched.elapsed() < EXPIRY);
        }

        let state = states.entry(uid.to_string()).or_insert_with(ClusterState::new);
        state.touched = Instant::now();
        access(state)
    }

    /// Returns the newest proven epoch of the cluster `uid`. An epoch is the period in which one
    /// set of validators runs the chain.
    pub(crate) fn epoch(&self, uid: &str) -> Arc<KnownEpoch> {
        self.of(uid, |state| Arc::clone(&state.epoch))
    }

    /// Sets the metrics of hibernated clusters, and of those that are stuck until a person acts.
    pub(crate) fn count(&self, metrics: &Metrics) {
        let states = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let live = states.values().filter(|state| state.touched.elapsed() < EXPIRY);

        metrics.hibernated.reset();
        for names in live.clone().filter_map(|state| state.hibernating.as_ref()) {
            metrics.hibernated.with_label_values(&[&names.namespace, &names.cluster]).set(1);
        }

        let stuck = live.filter(|state| state.derived.as_ref().is_some_and(status::is_stuck));
        metrics.clusters_stuck.set(i64::try_from(stuck.count()).unwrap_or(i64::MAX));
    }

    /// Forgets the cluster `uid`.
    pub(super) fn forget(&self, uid: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(uid);
    }
}

/// The in-memory state of one cluster.
#[derive(Debug)]
pub(super) struct ClusterState {
    /// When the state was last accessed, for its expiry.
    touched: Instant,
    /// When the status was last written.
    written: Option<Instant>,
    /// The newest status, whether or not it was written. It has the newest timestamps.
    derived: Option<CretoClusterStatus>,
    /// Whether the newest status could not be written.
    unwritten: bool,
    /// The newest epoch whose signatures are verified, so that no proof is fetched twice.
    epoch: Arc<KnownEpoch>,
    /// The idle period that the last full reconcile began, if it found nothing to do. Reconciles
    /// are skipped while it lasts.
    pub(super) idle: Option<Arc<IdlePeriod>>,
    /// The cluster's names while it hibernates (has all its pods stopped on purpose), for the
    /// metric that silences its alerts.
    pub(super) hibernating: Option<Names>,

    /// When another operator's write was last reverted, and the Event's note if that was a repeat.
    conflict: Option<(Instant, Option<String>)>,
    /// The generation of the spec under which `failures` occurred.
    generation: i64,
    /// The steps that have failed, by subject.
    failures: BTreeMap<String, Failure>,
}

/// The last failure of a step, and its backoff.
#[derive(Debug)]
struct Failure {
    error: Arc<StepError>,
    /// When the current series of failures began.
    since: Instant,
    backoff: Duration,
    /// When the step may be retried.
    retry_at: Instant,
}

impl ClusterState {
    fn new() -> Self {
        Self {
            touched: Instant::now(),
            written: None,
            derived: None,
            unwritten: false,
            epoch: Arc::default(),
            idle: None,
            hibernating: None,

            conflict: None,
            generation: 0,
            failures: BTreeMap::new(),
        }
    }

    /// Records that another operator's write was reverted. One such write follows each move of the
    /// operator to another namespace, so only a repeat counts as a conflict and keeps its `note`.
    pub(super) fn record_conflict(&mut self, note: &str) {
        let is_repeat =
            self.conflict.as_ref().is_some_and(|(at, _)| at.elapsed() < CONFLICT_WINDOW);
        self.conflict = Some((Instant::now(), is_repeat.then(|| note.to_owned())));
    }

    /// Describes a conflict with another operator, while it lasts.
    pub(super) fn conflict(&self) -> Option<String> {
        let (reverted_at, note) = self.conflict.as_ref()?;
        if reverted_at.elapsed() < CONFLICT_WINDOW { note.clone() } else { None }
    }

    /// Records the generation of the spec. A new one clears all backoffs, so it is tried at once.
    pub(super) fn set_generation(&mut self, generation: i64) {
        if self.generation != generation {
            self.generation = generation;
            self.failures.clear();
        }
    }

    /// Returns the last error of the step for `subject`, while its backoff lasts.
    pub(super) fn backoff_error(&self, subject: &str, now: Instant) -> Option<Arc<StepError>> {
        let failure = self.failures.get(subject).filter(|failure| now < failure.retry_at);
        failure.map(|failure| Arc::clone(&failure.error))
    }

    /// Returns true if the step for `subject` has been failing for at least a minute.
    pub(super) fn has_failed_for_long(&self, subject: &str, now: Instant) -> bool {
        let failure = self.failures.get(subject);
        failure.is_some_and(|failure| now.duration_since(failure.since) >= STUCK_AFTER)
    }

    /// Returns true if a reconfiguration (a change of the validators or admins) has failed and
    /// waits for its retry, so that none is in flight.
    ///
    /// The plan replaces no pod while it submits a reconfiguration, unless this is true. An
    /// operator that has lost this state submits the reconfiguration again at once. If it fails
    /// again, pods are replaced from the next reconcile on.
    pub(super) fn reconfiguration_failed(&self, now: Instant) -> bool {
        let mut waiting = self.failures.values().filter(|failure| now < failure.retry_at);
        waiting.any(|failure| is_reconfiguration_error(&failure.error))
    }

    /// Records a failure of the step for `subject`, and starts its backoff. Returns true if the
    /// error differs from the previous one.
    pub(super) fn record_failure(
        &mut self,
        subject: &str,
        error: Arc<StepError>,
        now: Instant,
    ) -> bool {
        // The backoff resets if the step was not retried for a while.
        let before = self.failures.get(subject);
        let before = before.filter(|failure| now < failure.retry_at + MAX_BACKOFF);
        let is_new_error =
            before.is_none_or(|failure| failure.error.to_string() != error.to_string());

        // A new error resets the backoff, except for a reconfiguration: a node that rejects one
        // names the sequence (number) of its newest record, so the message differs each time. No
        // pod is replaced after a reconfiguration in the same reconcile, so a retry in every one
        // would block all rollouts.
        let is_repeat = !is_new_error || is_reconfiguration_error(&error);
        let backoff = match before {
            Some(failure) if is_repeat => (failure.backoff * 2).min(MAX_BACKOFF),
            _ => MIN_BACKOFF,
        };

        let since = before.map_or(now, |failure| failure.since);
        let failure = Failure { error, since, backoff, retry_at: now + backoff };
        self.failures.insert(subject.to_string(), failure);
        is_new_error
    }

    /// Clears the failure of the step for `subject`.
    pub(super) fn record_success(&mut self, subject: &str) {
        self.failures.remove(subject);
    }

    /// Records that the status is about to be written. Returns false if the last write failed.
    ///
    /// The status counts as unwritten from here on, until `finish_status_write` is called. So a
    /// write that fails or is cancelled needs no further call.
    pub(super) const fn begin_status_write(&mut self) -> bool {
        !std::mem::replace(&mut self.unwritten, true)
    }

    /// Records that the status was written.
    pub(super) fn finish_status_write(&mut self) {
        self.written = Some(Instant::now());
        self.unwritten = false;
    }

    /// Returns the newest status whose changes were published as Events. That is `written`, unless
    /// the last write failed. Events are published before the write, so comparing with the stored
    /// status would then publish them again.
    pub(super) fn last_published(&self, written: &CretoClusterStatus) -> CretoClusterStatus {
        match &self.derived {
            Some(derived) if self.unwritten => derived.clone(),
            _ => written.clone(),
        }
    }

    /// Returns true if this process has not written the status within `interval`.
    pub(super) fn is_status_older_than(&self, interval: Duration) -> bool {
        self.written.is_none_or(|written| written.elapsed() >= interval)
    }

    /// Records the newest status. `as_written` says that the stored status already matches it.
    pub(super) fn record_derived(&mut self, status: &CretoClusterStatus, as_written: bool) {
        self.derived = Some(status.clone());
        if as_written {
            self.unwritten = false;
        }
    }

    /// Records that all members have responded with an unchanged status, in a skipped reconcile.
    pub(super) fn record_contact(&mut self, now: Timestamp) {
        let Some(derived) = &mut self.derived else { return };
        derived.agreed_at = Some(Time(now));
        derived.members.iter_mut().for_each(|member| member.last_seen = Some(Time(now)));
    }

    /// Copies into the stored `status` the newer timestamps that were not worth a write.
    pub(super) fn refresh_times(&self, status: &mut CretoClusterStatus) {
        let Some(derived) =
            self.derived.as_ref().filter(|derived| derived.chain_id == status.chain_id)
        else {
            return;
        };

        if derived.agreed_at > status.agreed_at {
            status.agreed_at.clone_from(&derived.agreed_at);
        }
        for member in &mut status.members {
            let newer = derived.members.iter().find(|newer| newer.name == member.name);
            if let Some(newer) = newer.filter(|newer| newer.last_seen > member.last_seen) {
                member.last_seen.clone_from(&newer.last_seen);
            }
        }
    }
}

/// Returns true if `error` means that a reconfiguration failed, so that none is in flight.
///
/// If several organizations (owners) share the chain, a reconfiguration that they have signed may
/// still take effect. That is accepted, because owners replace pods during each other's
/// reconfigurations anyway.
const fn is_reconfiguration_error(error: &StepError) -> bool {
    matches!(
        error,
        StepError::Signer { .. }
            | StepError::FormerAdmin { .. }
            | StepError::ReconfigurationRejected { .. }
            | StepError::NotExecuted(_)
    )
}

/// Returns `status` without the timestamps that advance even when nothing happens.
pub(super) fn without_times(status: &CretoClusterStatus) -> CretoClusterStatus {
    let mut status = status.clone();
    status.agreed_at = None;
    for member in &mut status.members {
        member.last_seen = None;
    }
    status
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_step_that_fails_is_tried_ever_later_until_the_spec_changes() {
        let error = |message: &str| Arc::new(StepError::NotExecuted(message.to_string()));
        let mut state = ClusterState::new();
        let start = Instant::now();
        let mut now = start;
        let mut backoffs = Vec::new();

        for count in 0..8 {
            assert!(state.backoff_error("volume", now).is_none(), "{count}");
            assert_eq!(
                state.has_failed_for_long("volume", now),
                count > 4,
                "{count}: after a minute"
            );
            assert_eq!(
                state.record_failure("volume", error("forbidden"), now),
                count == 0,
                "told once"
            );
            let message = state.backoff_error("volume", now).unwrap().to_string();
            assert!(message.contains("forbidden"), "{message}");
            assert!(state.backoff_error("service", now).is_none(), "others go on");
            let before = now;
            while state.backoff_error("volume", now).is_some() {
                now += Duration::from_secs(1);
            }
            backoffs.push((now - before).as_secs());
        }

        assert_eq!(backoffs, [2, 4, 8, 16, 32, 60, 60, 60]);
        assert!(state.record_failure("volume", error("another"), now), "another reason is news");

        state.set_generation(7);
        assert!(state.backoff_error("volume", now).is_none());
        state.record_failure("volume", error("forbidden"), now);
        state.record_success("volume");
        assert!(state.backoff_error("volume", now).is_none());
    }

    #[test]
    fn an_order_that_is_refused_at_every_sequence_leaves_time_for_a_rollout() {
        let mut state = ClusterState::new();
        let now = Instant::now();
        for sequence in 0..3 {
            let error = StepError::NotExecuted(format!("at sequence {sequence}: void"));
            assert!(state.record_failure("order", Arc::new(error), now));
        }
        assert!(
            state.reconfiguration_failed(now + MIN_BACKOFF * 2),
            "the next pass comes after `FIRST_RETRY`"
        );
    }

    #[test]
    fn clusters_that_are_gone_are_forgotten() {
        let states = ClusterStates::default();
        states.of("a", ClusterState::finish_status_write);
        if let Some(past) = Instant::now().checked_sub(EXPIRY) {
            states.0.lock().unwrap().get_mut("a").unwrap().touched = past;
        }

        states.of("b", ClusterState::finish_status_write);
        assert!(!states.0.lock().unwrap().contains_key("a"));

        states.forget("b");
        assert!(states.0.lock().unwrap().is_empty());
    }
}
