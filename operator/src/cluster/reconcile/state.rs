//! Memories of a cluster between passes.
//!
//! The rule that it keeps: it paces writes, retries and log lines, and nothing is decided from it.
//! An operator that forgot all of it does the same, only less evenly.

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

/// A cluster that no pass looked at for this long is gone.
const FORGET: Duration = Duration::from_secs(600);
/// After its first failure a step is tried again this much later, then twice as late each time.
const FIRST_RETRY: Duration = Duration::from_secs(2);
/// But never later than this, since its cause may be gone.
const LAST_RETRY: Duration = Duration::from_secs(60);
/// A conflict with another operator is over after this long without a reverted write.
const CONFLICT_WINDOW: Duration = Duration::from_secs(120);
/// A step that has failed for so long hardly succeeds by itself.
const LASTING: Duration = Duration::from_secs(60);

/// The memories of all clusters, by UID.
#[derive(Debug, Default)]
pub struct ClusterStates(Mutex<HashMap<String, ClusterState>>);

impl ClusterStates {
    /// Looks at the memory of the cluster `uid`.
    pub(super) fn of<T>(&self, uid: &str, look: impl FnOnce(&mut ClusterState) -> T) -> T {
        let mut states = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !states.contains_key(uid) {
            states.retain(|_, state| state.touched.elapsed() < FORGET);
        }
        let state = states.entry(uid.to_string()).or_insert_with(ClusterState::new);
        state.touched = Instant::now();
        look(state)
    }

    /// The newest proven epoch of the cluster `uid`.
    pub(crate) fn epoch(&self, uid: &str) -> Arc<KnownEpoch> {
        self.of(uid, |state| Arc::clone(&state.epoch))
    }

    /// Counts the clusters with which the operator cannot go on by itself.
    pub(crate) fn count(&self, metrics: &Metrics) {
        let states = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = states.values().filter(|state| state.touched.elapsed() < FORGET);
        metrics.hibernated.reset();
        for names in known.clone().filter_map(|state| state.hibernating.as_ref()) {
            metrics.hibernated.with_label_values(&[&names.namespace, &names.cluster]).set(1);
        }
        let stuck = known.filter(|state| state.derived.as_ref().is_some_and(status::is_stuck));
        metrics.clusters_stuck.set(i64::try_from(stuck.count()).unwrap_or(i64::MAX));
    }

    /// Forgets the cluster `uid`.
    pub(super) fn forget(&self, uid: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(uid);
    }
}

/// The memory of one cluster.
#[derive(Debug)]
pub(super) struct ClusterState {
    touched: Instant,
    /// When the status was written last.
    written: Option<Instant>,
    /// The newest status, written or not, for the times in it.
    derived: Option<CretoClusterStatus>,
    /// Whether the newest status could not be written.
    unwritten: bool,
    epoch: Arc<KnownEpoch>,
    /// The observations of the newest complete pass, if it found nothing to do.
    pub(super) idle: Option<Arc<IdlePeriod>>,
    /// The cluster's names while it hibernates, for the metric that silences its alerts.
    pub(super) hibernating: Option<Names>,

    /// When another operator's write was last reverted, and the Event's note if that was a repeat.
    conflict: Option<(Instant, Option<String>)>,
    /// Generation of the spec that the failures are about.
    generation: i64,
    /// Steps that failed, by what they are about.
    failures: BTreeMap<String, Failure>,
}

#[derive(Debug)]
struct Failure {
    error: Arc<StepError>,
    /// When the step failed first, since it was done last.
    since: Instant,
    pause: Duration,
    next: Instant,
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
    /// operator to another namespace.
    pub(super) fn record_conflict(&mut self, note: &str) {
        let is_repeat =
            self.conflict.as_ref().is_some_and(|(at, _)| at.elapsed() < CONFLICT_WINDOW);
        self.conflict = Some((Instant::now(), is_repeat.then(|| note.to_owned())));
    }

    /// Describes a conflict with another operator, while it lasts.
    pub(super) fn conflict(&self) -> Option<String> {
        self.conflict.clone().filter(|(at, _)| at.elapsed() < CONFLICT_WINDOW)?.1
    }

    /// A new spec is tried at once.
    pub(super) fn generation(&mut self, generation: i64) {
        if self.generation != generation {
            self.generation = generation;
            self.failures.clear();
        }
    }

    /// Why the step about `subject` is not tried now.
    pub(super) fn waits(&self, subject: &str, now: Instant) -> Option<Arc<StepError>> {
        let failure = self.failures.get(subject).filter(|failure| now < failure.next);
        failure.map(|failure| Arc::clone(&failure.error))
    }

    /// Whether the step about `subject` has failed for long.
    pub(super) fn has_failed_for_long(&self, subject: &str, now: Instant) -> bool {
        let failure = self.failures.get(subject);
        failure.is_some_and(|failure| now.duration_since(failure.since) >= LASTING)
    }

    /// Whether an order failed, so that none is in force, and is given again later. An operator that
    /// forgot this gives it at once, and replaces pods from the next pass on.
    pub(super) fn reconfiguration_failed(&self, now: Instant) -> bool {
        let mut waiting = self.failures.values().filter(|failure| now < failure.next);
        waiting.any(|failure| is_of_order(&failure.error))
    }

    /// The step about `subject` failed. Says whether that is news.
    pub(super) fn failed(&mut self, subject: &str, error: Arc<StepError>, now: Instant) -> bool {
        // One that was not due for a while begins anew.
        let before = self.failures.get(subject);
        let before = before.filter(|failure| now < failure.next + LAST_RETRY);
        let news = before.is_none_or(|failure| failure.error.to_string() != error.to_string());
        // A node that refuses an order names its newest sequence, which is another one each time. If
        // each pass gave the order again, none would replace a pod.
        let again = before.filter(|_| !news || is_of_order(&error));
        let pause = again.map_or(FIRST_RETRY, |failure| (failure.pause * 2).min(LAST_RETRY));
        let since = before.map_or(now, |failure| failure.since);
        let failure = Failure { error, since, pause, next: now + pause };
        self.failures.insert(subject.to_string(), failure);
        news
    }

    /// The step about `subject` was done.
    pub(super) fn succeeded(&mut self, subject: &str) {
        self.failures.remove(subject);
    }

    /// The status is about to be written. Says whether the last write did not fail.
    pub(super) const fn writes(&mut self) -> bool {
        !std::mem::replace(&mut self.unwritten, true)
    }

    /// The status was written.
    pub(super) fn wrote(&mut self) {
        self.written = Some(Instant::now());
        self.unwritten = false;
    }

    /// The newest status whose changes were told in Events: the one that is written, unless the last
    /// write failed.
    pub(super) fn last_published(&self, written: &CretoClusterStatus) -> CretoClusterStatus {
        self.derived.as_ref().filter(|_| self.unwritten).unwrap_or(written).clone()
    }

    /// Whether the status was written longer than `pace` ago.
    pub(super) fn is_status_older_than(&self, pace: Duration) -> bool {
        self.written.is_none_or(|written| written.elapsed() >= pace)
    }

    /// This is the status now, whether or not it is written. It may be `as_written` already.
    pub(super) fn derived(&mut self, status: &CretoClusterStatus, as_written: bool) {
        self.derived = Some(status.clone());
        self.unwritten &= !as_written;
    }

    /// All members were heard, as they were before.
    pub(super) fn record_contact(&mut self, now: Timestamp) {
        let Some(derived) = &mut self.derived else { return };
        derived.agreed_at = Some(Time(now));
        derived.members.iter_mut().for_each(|member| member.last_seen = Some(Time(now)));
    }

    /// Brings the times in `status`, as it was written, up to date.
    pub(super) fn refresh_times(&self, status: &mut CretoClusterStatus) {
        let Some(derived) = self.derived.as_ref().filter(|one| one.chain_id == status.chain_id)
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

/// Whether an order failed, so that none is in force. One that several owners signed may still be
/// carried out. They replace pods beside each other's orders anyway.
const fn is_of_order(error: &StepError) -> bool {
    matches!(
        error,
        StepError::Signer { .. }
            | StepError::FormerAdmin { .. }
            | StepError::ReconfigurationRejected { .. }
            | StepError::NotCarriedOut(_)
    )
}

/// A status without the times that move although nothing happens.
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
        let error = |why: &str| Arc::new(StepError::NotCarriedOut(why.to_string()));
        let (mut state, start) = (ClusterState::new(), Instant::now());
        let mut now = start;
        let mut pauses = Vec::new();
        for count in 0..8 {
            assert!(state.waits("volume", now).is_none(), "{count}");
            assert_eq!(
                state.has_failed_for_long("volume", now),
                count > 4,
                "{count}: after a minute"
            );
            assert_eq!(state.failed("volume", error("forbidden"), now), count == 0, "told once");
            let told = state.waits("volume", now).unwrap().to_string();
            assert!(told.contains("forbidden"), "{told}");
            assert!(state.waits("service", now).is_none(), "others go on");
            let before = now;
            while state.waits("volume", now).is_some() {
                now += Duration::from_secs(1);
            }
            pauses.push((now - before).as_secs());
        }
        assert_eq!(pauses, [2, 4, 8, 16, 32, 60, 60, 60]);
        assert!(state.failed("volume", error("another"), now), "another reason is news");
        state.generation(7);
        assert!(state.waits("volume", now).is_none());
        state.failed("volume", error("forbidden"), now);
        state.succeeded("volume");
        assert!(state.waits("volume", now).is_none());
    }

    #[test]
    fn an_order_that_is_refused_at_every_sequence_leaves_time_for_a_rollout() {
        let (mut state, now) = (ClusterState::new(), Instant::now());
        for sequence in 0..3 {
            let error = StepError::NotCarriedOut(format!("at sequence {sequence}: void"));
            assert!(state.failed("order", Arc::new(error), now));
        }
        assert!(
            state.reconfiguration_failed(now + FIRST_RETRY * 2),
            "the next pass comes after `FIRST_RETRY`"
        );
    }

    #[test]
    fn clusters_that_are_gone_are_forgotten() {
        let states = ClusterStates::default();
        states.of("a", ClusterState::wrote);
        if let Some(past) = Instant::now().checked_sub(FORGET) {
            states.0.lock().unwrap().get_mut("a").unwrap().touched = past;
        }
        states.of("b", ClusterState::wrote);
        assert!(!states.0.lock().unwrap().contains_key("a"));
        states.forget("b");
        assert!(states.0.lock().unwrap().is_empty());
    }
}
