//! The condition Progressing, and Reconciling and Stalled, which repeat it for kstatus.

use super::{
    admission,
    conditions::find,
    ready::awaiting_expansion,
    reason::{Finding, Reason, condition, condition_status},
    spec, time,
};
use crate::{
    chain_identity::TerminalReason,
    cluster::{
        apply::ApplyResult,
        plan::{Assessment, Restore, Stage},
    },
    resources::GatewayNotReady,
    spec::Cluster,
};
use cretoai_crds::CretoClusterStatus;
use cretoai_roster::budget::Denial;
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};

/// A change that waits for nothing but larger volumes stalls after this time: some providers never
/// let them grow.
const VOLUMES_GROW: SignedDuration = SignedDuration::from_hours(1);

/// Nodes that are not all attested so long after the newest pod was made hardly will be by
/// themselves. A Deployment gives its pods as much time.
const BOOTSTRAP_DEADLINE: SignedDuration = SignedDuration::from_mins(10);

/// Whether something has been so since a time that is so long ago.
fn lasts(since: &Time, limit: SignedDuration, now: Timestamp) -> bool {
    now.duration_since(since.0) >= limit
}

/// Whether a birth has waited for its nodes for too long. It waits anew for the next generation of
/// the spec, and for new pods, which a corrected template or a raised quota brings.
fn is_birth_late(cluster: &Cluster, assessment: &Assessment, now: Timestamp) -> bool {
    // A restore that runs may take days, and so may the other owners.
    if matches!(assessment.restore, Some(Restore::Starting | Restore::Running))
        || cluster.spec.owners().is_some()
    {
        return false;
    }
    let pods = assessment
        .participation
        .members
        .iter()
        .filter_map(|member| member.pod.as_ref()?.created_ms);
    let newest = pods.max().and_then(time);
    let before = find(&cluster.status.conditions, condition::PROGRESSING).filter(|before| {
        before.reason == Reason::Attesting.as_str()
            && before.observed_generation == Some(cluster.generation)
    });
    let was_late = before.is_some_and(|before| {
        before.status == "False" || lasts(&before.last_transition_time, BOOTSTRAP_DEADLINE, now)
    });
    was_late && newest.is_none_or(|newest| lasts(&newest, BOOTSTRAP_DEADLINE, now))
}

/// The condition Progressing in the words of kstatus.
pub(super) fn for_tools(progressing: &Finding) -> [Finding; 2] {
    let at_work = progressing.status == "True";
    let fine = matches!(
        progressing.reason,
        Reason::Settled
            | Reason::ProtocolPending
            | Reason::PausedBySpec
            | Reason::WaitingForWindow
            | Reason::Standby
    );
    [(condition::RECONCILING, at_work), (condition::STALLED, !at_work && !fine)].map(
        |(kind, holds)| Finding {
            kind,
            status: condition_status(holds),
            reason: progressing.reason,
            message: progressing.message.clone(),
        },
    )
}

/// The condition Progressing. `after` is the new status without its conditions.
pub(super) fn progressing(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    after: &CretoClusterStatus,
    now: Timestamp,
) -> Finding {
    let progressing = current_change(cluster, assessment, applied);
    let stalls = match progressing.reason {
        Reason::VolumesTooSmall => {
            after.ungrown_since.as_ref().is_some_and(|since| lasts(since, VOLUMES_GROW, now))
        }
        Reason::Attesting => is_birth_late(cluster, assessment, now),
        _ => false,
    };
    if stalls { Finding { status: "False", ..progressing } } else { progressing }
}

fn current_change(cluster: &Cluster, assessment: &Assessment, applied: &ApplyResult) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::PROGRESSING, status, reason, message };
    if cluster.spec.paused {
        return finding(
            "False",
            Reason::PausedBySpec,
            "spec.paused is true; set it to false to resume".to_string(),
        );
    }
    if let Some(failures) = applied.failures() {
        let message = format!("retrying: {failures}");
        return finding(condition_status(applied.retries), Reason::ReconcileFailed, message);
    }
    if let Some(rejection) = admission::of_pods(assessment) {
        return finding("False", Reason::PodsRefused, rejection.message);
    }
    match &assessment.stage {
        Stage::Refused(refusal) => {
            finding("False", Reason::Refused(refusal.reason), refusal.message.clone())
        }
        Stage::Terminating(what) => finding("True", Reason::WaitingForDeletion, what.clone()),
        Stage::Bootstrapping(waits) if assessment.image_held.as_ref() == Some(waits) => {
            finding("False", Reason::ImageTooOld, waits.clone())
        }
        Stage::Bootstrapping(waits) if assessment.is_standby_ready => {
            finding("False", Reason::Standby, waits.clone())
        }
        Stage::Bootstrapping(waits) => {
            let earlier = cluster.earlier_ledger().filter(|found| found.status == "True");
            if let Some(found) =
                earlier.filter(|_| cluster.awaits_destination() && !cluster.is_standby())
            {
                return finding("False", Reason::WaitingForRestore, found.message.clone());
            }
            match restore_failure(cluster, assessment, waits) {
                Some(why) => finding("False", Reason::RestoreFailed, why),
                None if assessment.bootstrap_rejection.is_some() => {
                    finding("False", Reason::ReconcileFailed, waits.clone())
                }
                None => finding("True", Reason::Attesting, waits.clone()),
            }
        }
        Stage::Bootstrapped => {
            if let Some(advice) = &assessment.unbound_claim {
                return finding("False", Reason::VolumeUnbound, advice.clone());
            }
            let (status, reason, message) =
                changes(assessment, applied).unwrap_or_else(|| rollout(assessment, applied));
            let is_idle = matches!(reason, Reason::Settled | Reason::WaitingForWindow);
            // A rollout goes on beside a bad affinity, but must not hide it.
            let fault = cluster.placement_fault.clone().filter(|_| is_idle || status == "True");
            let fault = fault.or_else(|| spec::schedule_fault(cluster).filter(|_| is_idle));
            if let Some(fault) = fault {
                return finding("False", Reason::Refused(TerminalReason::InvalidSpec), fault);
            }
            match (&assessment.membership.signature_request, &assessment.membership.protocol) {
                (Some(asked), _) if is_idle => {
                    finding("True", Reason::SignatureAsked, asked.clone())
                }
                (None, Some(offer)) if reason == Reason::Settled => {
                    finding("False", Reason::ProtocolPending, offer.clone())
                }
                _ => finding(status, reason, message),
            }
        }
    }
}

/// Why the restore failed. A failure stands while the Job is retried, until a node has records or
/// the spec changes.
fn restore_failure(cluster: &Cluster, assessment: &Assessment, waits: &str) -> Option<String> {
    match assessment.restore? {
        Restore::Failed => Some(format!("{waits}; check spec.bootstrap.recovery")),
        Restore::Running => None,
        Restore::Starting | Restore::Blocked => {
            let before = find(&cluster.status.conditions, condition::PROGRESSING)?;
            let stands = before.reason == Reason::RestoreFailed.as_str()
                && before.observed_generation == Some(cluster.generation);
            stands.then(|| before.message.clone())
        }
    }
}

/// The progress of a change of the validators and of a rollout, if there is one.
pub(super) fn changes(
    assessment: &Assessment,
    applied: &ApplyResult,
) -> Option<(&'static str, Reason, String)> {
    let told = &assessment.membership.progress;
    if told.is_empty() {
        return None;
    }
    let pods = match rollout(assessment, applied) {
        (_, Reason::Settled, _) => String::new(),
        (_, _, pods) => format!("; {pods}"),
    };
    let (status, reason) = if assessment.membership.blocked {
        ("False", Reason::ValidatorsBlocked)
    } else {
        ("True", Reason::ValidatorsChanging)
    };
    Some((status, reason, format!("{told}{pods}")))
}

/// How far the pods of a living chain are.
pub(super) fn rollout(
    assessment: &Assessment,
    applied: &ApplyResult,
) -> (&'static str, Reason, String) {
    if let Some(waits) = &assessment.control_key_waits {
        return ("True", Reason::WaitingForDeletion, waits.clone());
    }
    if let Some(name_conflict) = &assessment.name_conflict {
        return ("False", Reason::Refused(name_conflict.reason), name_conflict.message.clone());
    }
    if let Some(held) = &assessment.image_held {
        return ("False", Reason::ImageTooOld, held.clone());
    }
    if assessment.stateful_set_pending {
        let message = "waiting until the StatefulSet controller has seen the newest template";
        return ("True", Reason::RollingOut, message.to_string());
    }
    let older = || format!("{} still run an older template", assessment.outdated.join(", "));
    let waits = assessment.rollout_waits.as_ref();
    match waits {
        Some(denial) if denial.stalls() => {
            return ("False", Reason::RolloutStalled, format!("{}; {denial}", older()));
        }
        Some(denial @ Denial::VolumeGoes(_)) => {
            return ("False", Reason::VolumeDeleted, format!("{}; {denial}", older()));
        }
        Some(denial) if denial.blocks() => {
            return ("False", Reason::RolloutBlocked, format!("{}; {denial}", older()));
        }
        _ => {}
    }
    if !assessment.outdated.is_empty() && assessment.window_waits.is_none() {
        let denial = waits.map(ToString::to_string).or_else(|| applied.eviction_waits.clone());
        let waits = denial.map(|denial| format!("; {denial}")).unwrap_or_default();
        return ("True", Reason::RollingOut, format!("{}{waits}", older()));
    }
    if !assessment.returning.is_empty() {
        let names = assessment.returning.join(", ");
        let seconds = assessment.min_ready_ms / 1000;
        let mut message =
            format!("the rollout ends with {names} participating for at least {seconds} s");
        if assessment.returning_restarted {
            let minutes = cretoai_roster::budget::LEAST_AFTER_RESTART_MS / 60_000;
            message += &format!(", or {minutes} min after a restart of the container");
        }
        return ("True", Reason::RollingOut, message);
    }
    if !assessment.behind.is_empty() {
        let message = format!(
            "{} still run older settings; nodes reload a change within two minutes, and their logs \
            say why if they do not",
            assessment.behind.join(", ")
        );
        return ("True", Reason::RollingOut, message);
    }
    let (service, gateway) = (assessment.service_waits.as_deref(), assessment.unready.as_ref());
    let waits = [service, gateway.map(|gateway| gateway.message.as_str())];
    let waits: Vec<&str> = waits.into_iter().flatten().collect();
    if !waits.is_empty() {
        let (status, reason) = match gateway {
            Some(GatewayNotReady { stalls: true, .. }) => ("False", Reason::GatewayNotReady),
            _ => ("True", Reason::RollingOut),
        };
        return (status, reason, waits.join("; "));
    }
    if !assessment.terminating_objects.is_empty() {
        let message = format!(
            "waiting until {} is deleted, to recreate it; if it stays, whoever set its finalizers \
            has to remove them",
            assessment.terminating_objects.join(", ")
        );
        return ("True", Reason::WaitingForDeletion, message);
    }
    if let Some(waits) = awaiting_expansion(assessment) {
        return ("True", Reason::VolumesTooSmall, waits);
    }
    if let Some(window) = &assessment.window_waits {
        return ("False", Reason::WaitingForWindow, format!("{}; {window}", older()));
    }
    if let Some(window) = &assessment.gateway_window_waits {
        let message = format!("the gateway still runs an earlier default image; {window}");
        return ("False", Reason::WaitingForWindow, message);
    }
    let absent = assessment.participation.absent();
    let message = if absent.is_empty() {
        "all pods run the newest template and are participating".to_string()
    } else {
        format!("all pods run the newest template; missing: {}", absent.join(", "))
    };
    ("False", Reason::Settled, message)
}
