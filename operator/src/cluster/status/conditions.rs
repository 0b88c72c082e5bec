//! Reads and updates the list of conditions in a status, and picks the summary sentence from it.
//!
//! As Kubernetes expects, `lastTransitionTime` changes only when the status of a condition does.
//!
//! A finding is a condition that a reconcile has derived, still without its time and generation.
//! The summary sentence is the column STATUS of `kubectl get -o wide`.

use super::{
    cut,
    reason::{Finding, Reason, condition},
};
use cretoai_crds::conditions::rule;
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};

/// Longer messages are truncated, so that `kubectl describe` stays readable.
pub(super) const MAX_MESSAGE: usize = 2000;
/// The summary sentence is truncated to this many characters.
pub(super) const MAX_SENTENCE: usize = 300;

/// Turns `findings` into conditions, and appends those of `before`, the previous conditions, that
/// no finding replaces.
pub(super) fn conditions(
    before: &[Condition],
    findings: Vec<Finding>,
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = findings
        .into_iter()
        .map(|finding| Condition {
            type_: finding.kind.to_string(),
            status: finding.status.to_string(),
            reason: finding.reason.as_str().to_string(),
            message: cut(&finding.message, MAX_MESSAGE),
            observed_generation: Some(generation),
            last_transition_time: since(before, finding.kind, finding.status, now),
        })
        .collect();

    // Drop the types that have no rule in the table of conditions. This operator does not know
    // them, so nothing would ever update them.
    let is_known = |old: &&Condition| rule(&old.type_).is_some();
    let kept: Vec<Condition> = before
        .iter()
        .filter(is_known)
        .filter(|old| conditions.iter().all(|new| new.type_ != old.type_))
        .cloned()
        .collect();
    conditions.extend(kept);
    conditions
}

/// Returns the transition time of the condition `kind` with this status, which is `now` if it had
/// another status before.
#[must_use]
pub fn since(before: &[Condition], kind: &str, status: &str, now: Timestamp) -> Time {
    let old = find(before, kind).filter(|old| old.status == status);
    old.map_or(Time(now), |old| old.last_transition_time.clone())
}

/// Returns true if the condition `kind` is present with this status.
#[must_use]
pub fn has(conditions: &[Condition], kind: &str, status: &str) -> bool {
    find(conditions, kind).is_some_and(|condition| condition.status == status)
}

/// Returns the condition of type `kind`.
#[must_use]
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// Returns the summary that people read first: what is wrong, else what is under way, else that all
/// is well.
pub(super) fn sentence(conditions: &[Condition]) -> String {
    let is = |kind: &str, status: &str| {
        find(conditions, kind).filter(|condition| condition.status == status)
    };
    // A standby waits without a chain for a restore. It has no condition Ready, so Progressing
    // describes it.
    let is_standby = |found: &&Condition| found.reason == Reason::Standby.as_str();
    let paused = is(condition::PAUSED, "True");
    let unready = is(condition::READY, "False").or_else(|| is(condition::READY, "Unknown"));

    // A pause must not hide a lost quorum, and it explains why nothing is repaired.
    if let (Some(paused), Some(unready)) = (paused, unready) {
        return cut(&format!("{}; {}", paused.message, unready.message), MAX_SENTENCE);
    }

    let most_important = paused
        .or(unready)
        .or_else(|| is(condition::HIBERNATED, "True"))
        .or_else(|| is(condition::KEYS, "False"))
        .or_else(|| is(condition::DEGRADED, "True"))
        .or_else(|| is(condition::PROGRESSING, "True"))
        .or_else(|| is(condition::CONFIG_WARNING, "True"))
        .or_else(|| find(conditions, condition::READY))
        .or_else(|| find(conditions, condition::PROGRESSING).filter(is_standby));
    most_important.map(|condition| cut(&condition.message, MAX_SENTENCE)).unwrap_or_default()
}
