//! Derives the condition Progressing: which change the operator is working on, or why it cannot.
//!
//! This runs at the end of a reconcile, on the plan's [`Assessment`] and the result of its steps.
//! True means that a change is under way and needs no help. False means that nothing is to be done,
//! that the change is postponed on purpose, or that it is stalled; the reason tells these apart.
//! Reconciling and Stalled repeat the condition for kstatus, the convention by which Helm and Flux
//! decide whether a resource is finished.
//!
//! Several causes can hold at once, but a condition has one reason. Each function therefore tests
//! its causes in order of precedence, and returns the first that holds.
//!
//! A cluster is bootstrapped once it has a genesis, the signed file with the keys of its first
//! validators. Before that, its nodes are attested: each proves which key it holds.
//!
//! Validators are the nodes that vote, and one participates if it follows the newest records. The
//! operator replaces their pods itself, one at a time, so that enough of them (a quorum) stay. The
//! gateway is the Deployment that serves clients.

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

/// The status, reason and message of Progressing.
pub(super) type Progress = (&'static str, Reason, String);

/// A change that waits only for larger volumes is stalled after this time, because some providers
/// never expand them.
const VOLUME_EXPANSION_DEADLINE: SignedDuration = SignedDuration::from_hours(1);

/// Nodes that are not all attested this long after the newest pod was created are unlikely to
/// recover without help. A Deployment has the same default progress deadline.
const BOOTSTRAP_DEADLINE: SignedDuration = SignedDuration::from_mins(10);

/// Returns true if at least `limit` has passed between `since` and `now`.
fn has_elapsed(since: &Time, limit: SignedDuration, now: Timestamp) -> bool {
    now.duration_since(since.0) >= limit
}

/// Returns true if the bootstrap has waited too long for its nodes to be attested.
///
/// The deadline restarts with each generation of the spec, and with each new pod, such as one that
/// a corrected template or a raised quota brings.
fn is_bootstrap_overdue(cluster: &Cluster, assessment: &Assessment, now: Timestamp) -> bool {
    // A running restore may take days, and so may the other organizations that share a chain.
    if matches!(assessment.restore, Some(Restore::Starting | Restore::Running))
        || cluster.spec.owners().is_some()
    {
        return false;
    }

    let pod_creation_times = assessment
        .participation
        .members
        .iter()
        .filter_map(|member| member.pod.as_ref()?.created_ms);
    let newest_pod_created = pod_creation_times.max().and_then(time);

    // The previous condition records since when this generation has waited. If it is False, the
    // deadline has passed already, and its transition time is that of the stall.
    let previous = find(&cluster.status.conditions, condition::PROGRESSING).filter(|previous| {
        previous.reason == Reason::Attesting.as_str()
            && previous.observed_generation == Some(cluster.generation)
    });
    let has_waited_too_long = previous.is_some_and(|previous| {
        previous.status == "False"
            || has_elapsed(&previous.last_transition_time, BOOTSTRAP_DEADLINE, now)
    });

    has_waited_too_long
        && newest_pod_created.is_none_or(|created| has_elapsed(&created, BOOTSTRAP_DEADLINE, now))
}

/// Translates Progressing into the kstatus conditions Reconciling and Stalled, in that order.
///
/// A cluster that is not progressing is stalled, unless its reason says that it is idle on purpose.
pub(super) fn kstatus_conditions(progressing: &Finding) -> [Finding; 2] {
    let is_reconciling = progressing.status == "True";
    let is_idle_on_purpose = matches!(
        progressing.reason,
        Reason::Settled
            | Reason::ProtocolPending
            | Reason::PausedBySpec
            | Reason::WaitingForWindow
            | Reason::Standby
    );
    let is_stalled = !is_reconciling && !is_idle_on_purpose;

    [(condition::RECONCILING, is_reconciling), (condition::STALLED, is_stalled)].map(
        |(kind, holds)| Finding {
            kind,
            status: condition_status(holds),
            reason: progressing.reason,
            message: progressing.message.clone(),
        },
    )
}

/// Returns the condition Progressing. `after` is the new status without its conditions.
///
/// Two waits may never end, for larger volumes and for attestation. They turn False at their
/// deadlines, so that tools do not wait for ever.
pub(super) fn progressing(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    after: &CretoClusterStatus,
    now: Timestamp,
) -> Finding {
    let progressing = current_change(cluster, assessment, applied);

    let is_overdue = match progressing.reason {
        Reason::VolumesTooSmall => after
            .ungrown_since
            .as_ref()
            .is_some_and(|since| has_elapsed(since, VOLUME_EXPANSION_DEADLINE, now)),
        Reason::Attesting => is_bootstrap_overdue(cluster, assessment, now),
        _ => false,
    };

    if is_overdue { Finding { status: "False", ..progressing } } else { progressing }
}

/// Returns Progressing as it is before any deadline is applied.
fn current_change(cluster: &Cluster, assessment: &Assessment, applied: &ApplyResult) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::PROGRESSING, status, reason, message };

    // These causes apply at any stage of the cluster.
    if cluster.spec.paused {
        return finding(
            "False",
            Reason::PausedBySpec,
            "spec.paused is true; set it to false to resume".to_string(),
        );
    }
    // `retries` is true while the steps have begun to fail only recently. After that the change
    // counts as stalled.
    if let Some(failures) = applied.failures() {
        let message = format!("retrying: {failures}");
        return finding(condition_status(applied.retries), Reason::ReconcileFailed, message);
    }
    if let Some(rejection) = admission::of_pods(assessment) {
        return finding("False", Reason::PodsRefused, rejection.message);
    }

    // `Refused` is an error that no retry fixes. `Terminating` waits for the objects of an earlier
    // CretoCluster to be deleted.
    match &assessment.stage {
        Stage::Refused(error) => {
            finding("False", Reason::Refused(error.reason), error.message.clone())
        }
        Stage::Terminating(message) => finding("True", Reason::WaitingForDeletion, message.clone()),
        Stage::Bootstrapping(waiting_for) => {
            let (status, reason, message) = bootstrap_progress(cluster, assessment, waiting_for);
            finding(status, reason, message)
        }
        Stage::Bootstrapped => {
            let (status, reason, message) = running_chain_progress(cluster, assessment, applied);
            finding(status, reason, message)
        }
    }
}

/// Returns the progress of a cluster that has no genesis yet. `waiting_for` is the plan's
/// description of what the bootstrap waits for.
fn bootstrap_progress(cluster: &Cluster, assessment: &Assessment, waiting_for: &str) -> Progress {
    // `image_held` says why `spec.image` is not rolled out. It counts only if it is the very thing
    // that the bootstrap waits for.
    if assessment.image_held.as_deref() == Some(waiting_for) {
        return ("False", Reason::ImageTooOld, waiting_for.to_owned());
    }

    // A standby is meant to stay without a chain until it is restored from a backup.
    if assessment.is_standby_ready {
        return ("False", Reason::Standby, waiting_for.to_owned());
    }

    // The backup destination holds an earlier ledger of this cluster, which may need restoring.
    // No genesis is created meanwhile. A standby expects that ledger, so it is no problem there.
    if let Some(earlier_ledger) = cluster.earlier_ledger()
        && earlier_ledger.status == "True"
        && cluster.awaits_destination()
        && !cluster.is_standby()
    {
        return ("False", Reason::WaitingForRestore, earlier_ledger.message.clone());
    }

    if let Some(message) = restore_failure(cluster, assessment, waiting_for) {
        return ("False", Reason::RestoreFailed, message);
    }
    // The API server has rejected a request that the attestation or the restore needs.
    if assessment.bootstrap_rejection.is_some() {
        return ("False", Reason::ReconcileFailed, waiting_for.to_owned());
    }
    ("True", Reason::Attesting, waiting_for.to_owned())
}

/// Returns the progress of a cluster that has a chain.
fn running_chain_progress(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
) -> Progress {
    if let Some(advice) = &assessment.unbound_claim {
        return ("False", Reason::VolumeUnbound, advice.clone());
    }

    let (status, reason, message) =
        changes(assessment, applied).unwrap_or_else(|| rollout(assessment, applied));
    let is_idle = matches!(reason, Reason::Settled | Reason::WaitingForWindow);

    // A rollout continues despite an invalid affinity (`placement_fault`), but must not hide it. An
    // invalid schedule is reported only while the operator is idle. A change that is stalled keeps
    // its own reason.
    let spec_fault = if is_idle {
        cluster.placement_fault.clone().or_else(|| spec::schedule_fault(cluster))
    } else if status == "True" {
        cluster.placement_fault.clone()
    } else {
        None
    };
    if let Some(fault) = spec_fault {
        return ("False", Reason::Refused(TerminalReason::InvalidSpec), fault);
    }

    // With nothing else to report, mention what is pending: the request of another owner (an
    // organization that shares the chain) to sign a change of the validators, or a higher version
    // of the chain's protocol that all validators support.
    match (&assessment.membership.signature_request, &assessment.membership.protocol) {
        (Some(request), _) if is_idle => ("True", Reason::SignatureAsked, request.clone()),
        (None, Some(offer)) if reason == Reason::Settled => {
            ("False", Reason::ProtocolPending, offer.clone())
        }
        _ => (status, reason, message),
    }
}

/// Returns why the restore from a backup has failed, if it has.
///
/// A failure is still reported while the Job is retried, until a node has records or the spec
/// changes.
fn restore_failure(
    cluster: &Cluster,
    assessment: &Assessment,
    waiting_for: &str,
) -> Option<String> {
    // `Running` means that the nodes receive records. `Starting` and `Blocked` come before that,
    // and may belong to a retry.
    match assessment.restore? {
        Restore::Failed => Some(format!("{waiting_for}; check spec.bootstrap.recovery")),
        Restore::Running => None,
        Restore::Starting | Restore::Blocked => {
            let previous = find(&cluster.status.conditions, condition::PROGRESSING)?;
            let had_failed = previous.reason == Reason::RestoreFailed.as_str()
                && previous.observed_generation == Some(cluster.generation);
            had_failed.then(|| previous.message.clone())
        }
    }
}

/// Returns the progress of adding, replacing or removing validators, if such a change is due.
pub(super) fn changes(assessment: &Assessment, applied: &ApplyResult) -> Option<Progress> {
    // The plan leaves this message empty if no change is due.
    let progress = &assessment.membership.progress;
    if progress.is_empty() {
        return None;
    }

    // A change of the validators must not hide a rollout.
    let rollout_suffix = match rollout(assessment, applied) {
        (_, Reason::Settled, _) => String::new(),
        (_, _, message) => format!("; {message}"),
    };

    let (status, reason) = if assessment.membership.blocked {
        ("False", Reason::ValidatorsBlocked)
    } else {
        ("True", Reason::ValidatorsChanging)
    };
    Some((status, reason, format!("{progress}{rollout_suffix}")))
}

/// Returns how far the pods and other objects of a running chain have converged on the spec. The
/// reason is Settled if nothing is left to do.
pub(super) fn rollout(assessment: &Assessment, applied: &ApplyResult) -> Progress {
    rollout_obstacle(assessment)
        .or_else(|| pod_replacement(assessment, applied))
        .or_else(|| node_convergence(assessment))
        .or_else(|| client_access(assessment))
        .or_else(|| kubernetes_wait(assessment))
        .unwrap_or_else(|| idle_progress(assessment))
}

/// Returns the progress if something keeps the rollout from starting.
fn rollout_obstacle(assessment: &Assessment) -> Option<Progress> {
    // The control key authenticates the operator to the nodes, and no pod is created without it.
    if let Some(message) = &assessment.control_key_waits {
        return Some(("True", Reason::WaitingForDeletion, message.clone()));
    }
    if let Some(name_conflict) = &assessment.name_conflict {
        return Some((
            "False",
            Reason::Refused(name_conflict.reason),
            name_conflict.message.clone(),
        ));
    }
    if let Some(message) = &assessment.image_held {
        return Some(("False", Reason::ImageTooOld, message.clone()));
    }
    if assessment.stateful_set_pending {
        let message = "waiting until the StatefulSet controller has seen the newest template";
        return Some(("True", Reason::RollingOut, message.to_string()));
    }
    None
}

/// Returns the part of a message that names the outdated pods.
fn outdated_pods(assessment: &Assessment) -> String {
    format!("{} still run an older template", assessment.outdated.join(", "))
}

/// Returns the progress of replacing outdated pods, unless they only wait for a maintenance window.
fn pod_replacement(assessment: &Assessment, applied: &ApplyResult) -> Option<Progress> {
    // A denial says why the next pod may not be replaced now. It stalls the rollout if the new
    // template seems to be at fault, and blocks it if only a person or an absent validator can lift
    // it. Any other denial is an ordinary wait.
    let denial = assessment.rollout_waits.as_ref();
    match denial {
        Some(denial) if denial.stalls() => {
            return Some((
                "False",
                Reason::RolloutStalled,
                format!("{}; {denial}", outdated_pods(assessment)),
            ));
        }
        // The pod's volume claim is being deleted, so the pod would lose its records and its key.
        Some(denial @ Denial::VolumeGoes(_)) => {
            return Some((
                "False",
                Reason::VolumeDeleted,
                format!("{}; {denial}", outdated_pods(assessment)),
            ));
        }
        Some(denial) if denial.blocks() => {
            return Some((
                "False",
                Reason::RolloutBlocked,
                format!("{}; {denial}", outdated_pods(assessment)),
            ));
        }
        _ => {}
    }
    if !assessment.outdated.is_empty() && assessment.window_waits.is_none() {
        let wait_reason =
            denial.map(ToString::to_string).or_else(|| applied.eviction_waits.clone());
        let suffix = wait_reason.map(|reason| format!("; {reason}")).unwrap_or_default();
        return Some((
            "True",
            Reason::RollingOut,
            format!("{}{suffix}", outdated_pods(assessment)),
        ));
    }
    None
}

/// Returns the progress if replaced pods have not participated for long enough (they are
/// returning), or nodes have yet to reload their settings (they are behind).
fn node_convergence(assessment: &Assessment) -> Option<Progress> {
    if !assessment.returning.is_empty() {
        let names = assessment.returning.join(", ");
        let seconds = assessment.min_ready_ms / 1000;
        let mut message =
            format!("the rollout ends with {names} participating for at least {seconds} s");
        if assessment.returning_restarted {
            let minutes = cretoai_roster::budget::LEAST_AFTER_RESTART_MS / 60_000;
            message += &format!(", or {minutes} min after a restart of the container");
        }
        return Some(("True", Reason::RollingOut, message));
    }
    if !assessment.behind.is_empty() {
        let message = format!(
            "{} still run older settings; nodes reload a change within two minutes, and their logs \
            say why if they do not",
            assessment.behind.join(", ")
        );
        return Some(("True", Reason::RollingOut, message));
    }
    None
}

/// Returns the progress if clients cannot reach the cluster through its Service and gateway as the
/// spec asks.
fn client_access(assessment: &Assessment) -> Option<Progress> {
    let service_message = assessment.service_waits.as_deref();
    let gateway = assessment.unready.as_ref();
    let gateway_message = gateway.map(|gateway| gateway.message.as_str());
    let messages: Vec<&str> = [service_message, gateway_message].into_iter().flatten().collect();
    if !messages.is_empty() {
        let (status, reason) = match gateway {
            Some(GatewayNotReady { stalls: true, .. }) => ("False", Reason::GatewayNotReady),
            _ => ("True", Reason::RollingOut),
        };
        return Some((status, reason, messages.join("; ")));
    }
    None
}

/// Returns the progress if Kubernetes has yet to delete an object or to expand a volume.
fn kubernetes_wait(assessment: &Assessment) -> Option<Progress> {
    if !assessment.terminating_objects.is_empty() {
        let message = format!(
            "waiting until {} is deleted, to recreate it; if it stays, whoever set its finalizers \
            has to remove them",
            assessment.terminating_objects.join(", ")
        );
        return Some(("True", Reason::WaitingForDeletion, message));
    }
    if let Some(message) = awaiting_expansion(assessment) {
        return Some(("True", Reason::VolumesTooSmall, message));
    }
    None
}

/// Returns the progress if nothing is under way: all is done, or waits for a maintenance window.
fn idle_progress(assessment: &Assessment) -> Progress {
    if let Some(window) = &assessment.window_waits {
        return (
            "False",
            Reason::WaitingForWindow,
            format!("{}; {window}", outdated_pods(assessment)),
        );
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
