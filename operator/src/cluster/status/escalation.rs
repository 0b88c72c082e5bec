//! Repeats specific conditions in Ready, Degraded and ConfigWarning, which people and tools watch.
//!
//! A reconcile does this after it has derived the status of both the chain and the components, such
//! as backups. The severity of each problem, which decides where it is repeated, is in
//! [`cretoai_crds::conditions::RULES`].
//!
//! These three are the general conditions. For example, BackupHealthy turns False, its rule gives
//! that the severity Degraded, and so Degraded becomes True with the same reason and message. A
//! rule may have a deadline: a time after the condition's last transition in which a problem is
//! expected to pass, and is not repeated.

use super::{
    Reason, condition,
    conditions::{MAX_MESSAGE, sentence},
    find, since,
};
use crate::spec::Cluster;
use cretoai_crds::{
    CretoClusterStatus,
    conditions::{Severity, problems, rule},
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};

/// The conditions of a change that cannot proceed, with their status.
const STALL: [(&str, &str); 3] = [
    (condition::PROGRESSING, "False"),
    (condition::RECONCILING, "False"),
    (condition::STALLED, "True"),
];

/// Returns true if the gateways, the pods that serve clients, have yet to confirm that they have
/// loaded the current tokens.
#[must_use]
pub fn awaits_credentials(status: &CretoClusterStatus) -> bool {
    find(&status.conditions, condition::CREDENTIALS).is_some_and(|found| found.status != "True")
}

/// Returns the general conditions that a problem of this severity sets, with their status.
const fn effects(severity: Severity) -> &'static [(&'static str, &'static str)] {
    match severity {
        Severity::Outage => &[(condition::READY, "False"), (condition::DEGRADED, "True")],
        Severity::Degraded => &[(condition::DEGRADED, "True")],
        Severity::Warning => &[(condition::CONFIG_WARNING, "True")],
        Severity::Progress | Severity::Notice | Severity::Info => &[],
    }
}

fn has_reason(condition: &Condition, reasons: &[Reason]) -> bool {
    reasons.iter().any(|reason| reason.as_str() == condition.reason)
}

/// Returns true if `cause` should replace `general`, which reports only a symptom of it, or
/// something less urgent.
fn yields_to(general: &Condition, cause: &Condition) -> bool {
    // Absent validators and an unready gateway are what a lost Kubernetes Node causes.
    let is_symptom = has_reason(general, &[Reason::MembersAbsent, Reason::GatewayNotReady]);
    let is_lost_host = cause.type_ == condition::HOSTS;
    // These two reasons only ask for a decision in the spec: about settings that an upgrade has
    // left off, and about a chain without a gateway. Any other condition's problem matters more.
    let is_reminder = has_reason(general, &[Reason::Undecided, Reason::OpenAccess]);
    let is_another_condition = cause.type_ != general.type_;

    (is_symptom && is_lost_host) || (is_reminder && is_another_condition)
}

/// Starts the deadline of a condition that had the same status for a harmless reason until now,
/// such as hibernation, which stops all pods on purpose.
///
/// Its transition time would otherwise be as old as the hibernation, and a cluster that resumes
/// would be Degraded at once. `is_timed` is true for a problem to which a deadline applies.
fn restart_deadlines(status: &mut CretoClusterStatus, before: &[Condition], now: Timestamp) {
    for condition in &mut status.conditions {
        let earlier = rule(&condition.type_).zip(find(before, &condition.type_));
        if earlier
            .is_some_and(|(rule, earlier)| rule.is_timed(condition) && !rule.is_timed(earlier))
        {
            condition.last_transition_time = Time(now);
        }
    }
}

/// Sets Stalled because the API server has rejected a component's request, so that the spec cannot
/// be applied. A cluster that is paused or already stalled is left as it is.
pub(super) fn stall(
    cluster: &Cluster,
    status: &mut CretoClusterStatus,
    message: &str,
    now: Timestamp,
) {
    if cluster.spec.paused || super::has(&status.conditions, condition::STALLED, "True") {
        return;
    }

    for general in &mut status.conditions {
        if let Some((kind, value)) = STALL.iter().find(|(kind, _)| *kind == general.type_) {
            general.status = (*value).into();
            general.message = super::cut(message, MAX_MESSAGE);
            general.reason = Reason::ReconcileFailed.as_str().into();
            general.last_transition_time = since(&cluster.status.conditions, kind, value, now);
        }
    }
}

/// Repeats the problems of `status` in its general conditions, and updates the summary.
///
/// A general condition that already reports a problem keeps it, unless that is a mere symptom or
/// less urgent.
pub fn escalate(status: &mut CretoClusterStatus, before: &CretoClusterStatus, now: Timestamp) {
    restart_deadlines(status, &before.conditions, now);

    // The loop changes the conditions, so it reads a copy. `problems` returns the most serious one
    // first, so that one sets a general condition, and later ones find it taken.
    let causes = status.conditions.clone();
    let is_rolling = find(&causes, condition::PROGRESSING)
        .is_some_and(|progressing| has_reason(progressing, &[Reason::RollingOut]));
    for problem in problems(&causes, now) {
        let cause = problem.condition;
        let mut effects = effects(problem.severity).to_vec();
        if is_rolling && cause.type_ == condition::HOSTS {
            // No rollout ends while its pods are on a lost Node.
            effects.extend(STALL);
        }

        for (kind, value) in effects {
            let general = status.conditions.iter_mut().find(|general| general.type_ == kind);
            if let Some(general) = general
                && (general.status != value || yields_to(general, cause))
            {
                *general = Condition {
                    type_: kind.into(),
                    status: value.into(),
                    observed_generation: general.observed_generation,
                    last_transition_time: since(&before.conditions, kind, value, now),
                    ..cause.clone()
                };
            }
        }
    }

    if let Some(summary) = &mut status.summary {
        summary.status = sentence(&status.conditions);
    }
}
