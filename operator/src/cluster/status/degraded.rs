//! Derives the conditions Degraded and ByzantineSuspected.
//!
//! Degraded is True while anything is wrong, even if the chain still accepts writes.
//! ByzantineSuspected is True if the chain holds proof that a validator violated the consensus
//! protocol. The chain tolerates `f` such validators, and `w` nodes include at least one honest
//! one.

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
/// payloads begin to expire early.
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
    let participation = &assessment.participation;

    if let Stage::Refused(error) = &assessment.stage {
        return finding("True", Reason::Refused(error.reason), error.message.clone());
    }

    // Consensus itself has a problem.
    if let Some(sequence) = participation.agreement.divided_at {
        return finding(
            "True",
            Reason::ChainDivided,
            format!("validators report conflicting chain hashes at sequence {sequence}"),
        );
    }
    if !participation.agreement.dissenters.is_empty() {
        let message = format!(
            "{} reports another chain hash than {} others; keep its volume as evidence",
            participation.dissenters().join(", "),
            participation.quorum.w
        );
        return finding("True", Reason::MemberDissents, message);
    }
    if let Some(message) = stalled(assessment) {
        return finding("True", Reason::ConsensusStalled, message);
    }
    if assessment.time_ahead_ms > TIME_AHEAD_MS {
        let message = format!(
            "chain time is up to {} min ahead of the validators' clocks, so new records are \
             misdated; see docs/runbooks/ChainTimeAhead.md",
            assessment.time_ahead_ms.div_ceil(60_000)
        );
        return finding("True", Reason::ChainTimeAhead, message);
    }

    // A key, a name or a volume needs the attention of a person.
    if let Some(lost) =
        assessment.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return finding("True", Reason::Refused(lost.reason), lost.message.clone());
    }
    if let Some(name_conflict) = &assessment.name_conflict {
        return finding(
            "True",
            Reason::Refused(name_conflict.reason),
            name_conflict.message.clone(),
        );
    }
    if let Some(advice) = &assessment.deleted_claims {
        return finding("True", Reason::VolumeDeleted, advice.clone());
    }
    if let Some(advice) = &assessment.unbound_claim {
        return finding("True", Reason::VolumeUnbound, advice.clone());
    }

    // A change of the validators or a rollout cannot proceed.
    if let Some((_, reason, message)) =
        changes(assessment, applied).filter(|_| assessment.membership.blocked)
    {
        return finding("True", reason, message);
    }
    if assessment.rollout_waits.as_ref().is_some_and(|denial| denial.stalls() || denial.blocks()) {
        let (_, reason, message) = rollout(assessment, applied);
        return finding("True", reason, message);
    }
    if let Some(failure) = &assessment.pods_refused {
        return finding("True", Reason::PodsRefused, failure.message.clone());
    }

    let gateway = assessment.unready.as_ref().filter(|gateway| gateway.stalls || gateway.is_closed);
    // Without a quorum the gateway has nothing to follow, and is not the cause.
    let has_quorum = assessment.stage == Stage::Bootstrapped
        && participation.participating() >= participation.quorum.q;
    if let Some(GatewayNotReady { message, .. }) = gateway.filter(|_| has_quorum) {
        return finding("True", Reason::GatewayNotReady, message.clone());
    }

    let absent = participation.absent();
    // A full node falls behind, and its disk is then the cause to report.
    let has_other_cause = (participation.members.iter())
        .any(|member| member.state != MemberState::Participating && !assessment.is_full(member));
    if assessment.stage == Stage::Bootstrapped && has_other_cause {
        return finding("True", Reason::MembersAbsent, takes_part(participation, &absent));
    }
    if let Some(low) = storage_low(assessment) {
        return finding("True", Reason::StorageLow, low);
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

    // Progressing is False for these reasons only if the change has stalled.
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
