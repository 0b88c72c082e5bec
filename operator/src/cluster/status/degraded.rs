//! Derives the conditions Degraded and ByzantineSuspected.
//!
//! Degraded is True while anything is wrong, even if the chain still accepts writes.
//! ByzantineSuspected is True if the chain holds proof that a validator violated the consensus
//! protocol. The chain tolerates `f` such validators, and `w` nodes include at least one honest
//! one.
//!
//! Validators, also called members, are the nodes that vote. A record needs the votes of a quorum
//! of `q`, and a validator participates if it follows the newest records. A sequence is a record's
//! number, and the chain hash covers all records up to it. The `Assessment` has what the plan of
//! this reconcile has found, and the `ApplyResult` what came of its steps.

use super::{
    progressing::{changes, rollout},
    quorum::takes_part,
    ready::{stalled, storage_low},
    reason::{Finding, Reason, condition},
};
use crate::{
    chain_identity::TerminalReason,
    cluster::{
        apply::ApplyResult,
        members::MemberState,
        plan::{Assessment, Stage},
    },
    names::CLUSTER,
    resources::GatewayNotReady,
};

/// If chain time, which dates the records, is further ahead of the validators' clocks than this,
/// payloads (the clients' writes, each with an expiry time) begin to expire early.
const TIME_AHEAD_MS: u64 = 15_000;

/// Returns the condition ByzantineSuspected, given the names of the `suspected` validators.
pub(super) fn suspicion(assessment: &Assessment, suspected: &[String]) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::BYZANTINE, status, reason, message };
    let quorum = assessment.participation.quorum;
    if suspected.is_empty() {
        return finding(
            "False",
            Reason::AsExpected,
            "the chain holds no proof of a violation".to_string(),
        );
    }

    let excess = if suspected.len() > quorum.f {
        format!("; these are more than the {} that the chain tolerates: stop the clients", quorum.f)
    } else {
        String::new()
    };
    let message = format!(
        "{} violated the protocol, and the chain holds the proof, as {} nodes report{excess}; keep \
        GET /v1/evidence of another node, and look at image, host and volume of the pod",
        suspected.join(", "),
        quorum.w
    );
    finding("True", Reason::MemberSuspected, message)
}

/// Returns the condition Degraded. Several problems can hold at once, so they are tested in order
/// of precedence, and the first one is reported.
pub(super) fn degraded(
    assessment: &Assessment,
    applied: &ApplyResult,
    suspicion: &Finding,
    progressing: &Finding,
) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::DEGRADED, status, reason, message };

    // The operator refuses to act, because of an error that no retry fixes.
    if let Stage::Refused(error) = &assessment.stage {
        return finding("True", Reason::Refused(error.reason), error.message.clone());
    }

    let problem = consensus_problem(assessment)
        .or_else(|| resource_problem(assessment))
        .or_else(|| blocked_change(assessment, applied))
        .or_else(|| availability_problem(assessment));
    if let Some((reason, message)) = problem {
        return finding("True", reason, message);
    }

    if suspicion.status == "True" {
        return finding("True", suspicion.reason, suspicion.message.clone());
    }
    if !assessment.foreign_pods.is_empty() {
        let message = format!(
            "these pods have the nodes' labels but are not nodes of this cluster: {}; delete them, \
             or remove their label {CLUSTER}",
            assessment.foreign_pods.join(", ")
        );
        return finding("True", Reason::ForeignPods, message);
    }
    if let Some(fault) = &assessment.clock_fault {
        return finding("True", Reason::OperatorClockOff, fault.clone());
    }

    // Progressing is also False when there is nothing to do. With one of these reasons, False means
    // that a change has stalled, which degrades the cluster.
    let may_stall = matches!(
        progressing.reason,
        Reason::VolumesTooSmall
            | Reason::Attesting
            | Reason::RestoreFailed
            | Reason::WaitingForRestore
            | Reason::ImageTooOld
            | Reason::Refused(TerminalReason::InvalidSpec)
    );
    if may_stall && progressing.status == "False" {
        return finding("True", progressing.reason, progressing.message.clone());
    }
    if let Some(failures) = applied.failures() {
        return finding("True", Reason::ReconcileFailed, failures);
    }

    let message = match &assessment.stage {
        Stage::Bootstrapped => "all members are participating, and every step succeeded",
        _ => "no step failed; the chain is not bootstrapped yet",
    };
    finding("False", Reason::AsExpected, message.to_string())
}

/// Returns the reason and message of a problem of consensus itself.
fn consensus_problem(assessment: &Assessment) -> Option<(Reason, String)> {
    let participation = &assessment.participation;

    // The chain is divided if two different hashes of one record have `w` reports each.
    if let Some(sequence) = participation.agreement.divided_at {
        let message = format!("validators report conflicting chain hashes at sequence {sequence}");
        return Some((Reason::ChainDivided, message));
    }
    if !participation.agreement.dissenters.is_empty() {
        let message = format!(
            "{} reports another chain hash than {} others; keep its volume as evidence",
            participation.dissenters().join(", "),
            participation.quorum.w
        );
        return Some((Reason::MemberDissents, message));
    }
    // A quorum is connected, but writes have waited too long for a decision.
    if let Some(message) = stalled(assessment) {
        return Some((Reason::ConsensusStalled, message));
    }
    if assessment.time_ahead_ms > TIME_AHEAD_MS {
        let message = format!(
            "chain time is up to {} min ahead of the validators' clocks, so new records are \
             misdated; see docs/runbooks/ChainTimeAhead.md",
            assessment.time_ahead_ms.div_ceil(60_000)
        );
        return Some((Reason::ChainTimeAhead, message));
    }

    None
}

/// Returns the reason and message if a key, a name or a volume needs the attention of a person.
///
/// The admin key, which signs changes of the validators, may be lost. Someone else's object may
/// have a name that the cluster needs. A volume claim may be deleted under its pod, or never be
/// bound.
fn resource_problem(assessment: &Assessment) -> Option<(Reason, String)> {
    if let Some(lost) =
        assessment.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return Some((Reason::Refused(lost.reason), lost.message.clone()));
    }
    if let Some(name_conflict) = &assessment.name_conflict {
        return Some((Reason::Refused(name_conflict.reason), name_conflict.message.clone()));
    }
    if let Some(advice) = &assessment.deleted_claims {
        return Some((Reason::VolumeDeleted, advice.clone()));
    }
    if let Some(advice) = &assessment.unbound_claim {
        return Some((Reason::VolumeUnbound, advice.clone()));
    }
    None
}

/// Returns the reason and message if a change of the validators or a rollout cannot proceed.
fn blocked_change(assessment: &Assessment, applied: &ApplyResult) -> Option<(Reason, String)> {
    if assessment.membership.blocked
        && let Some((_, reason, message)) = changes(assessment, applied)
    {
        return Some((reason, message));
    }

    // A denial says why the next pod is not replaced. It stalls the rollout if the new template
    // seems to be at fault, and blocks it if only a person or an absent validator can lift it.
    if assessment.rollout_waits.as_ref().is_some_and(|denial| denial.stalls() || denial.blocks()) {
        let (_, reason, message) = rollout(assessment, applied);
        return Some((reason, message));
    }

    // The API server does not let the StatefulSet create pods.
    let failure = assessment.pods_refused.as_ref()?;
    Some((Reason::PodsRefused, failure.message.clone()))
}

/// Returns the reason and message if the gateway, which serves the clients, or a validator is out
/// of service.
fn availability_problem(assessment: &Assessment) -> Option<(Reason, String)> {
    let participation = &assessment.participation;
    let has_chain = assessment.stage == Stage::Bootstrapped;

    // An unready gateway counts if its pods are overdue, or if none is ready (it is closed).
    let gateway = assessment.unready.as_ref().filter(|gateway| gateway.stalls || gateway.is_closed);
    // Without a quorum the gateway has nothing to follow, and is not the cause.
    let has_quorum = has_chain && participation.participating() >= participation.quorum.q;
    if has_quorum && let Some(GatewayNotReady { message, .. }) = gateway {
        return Some((Reason::GatewayNotReady, message.clone()));
    }

    // A node with a full disk falls behind. It is reported below for its disk, and not as absent.
    let has_absent_member = (participation.members.iter())
        .any(|member| member.state != MemberState::Participating && !assessment.is_full(member));
    if has_chain && has_absent_member {
        return Some((Reason::MembersAbsent, takes_part(participation, &participation.absent())));
    }

    storage_low(assessment).map(|message| (Reason::StorageLow, message))
}
