//! Derives the condition Ready: whether the chain accepts payloads, the writes of its clients.
//!
//! Ready repeats QuorumAvailable, unless something else keeps writes out: stalled consensus, full
//! disks, a gateway that serves nobody, or a restore that replaces the chain. A quorum is `q`
//! validators. A weak quorum is `w` validators, of which at least one is honest.
//!
//! Validators are the nodes that vote, and the gateway's pods stand between them and the clients. A
//! validator participates if the operator finds that it follows the newest records. It is ready if
//! it reports itself that it is connected to a quorum.

use super::{
    conditions::has,
    facts::LAST_SEEN_STEP,
    reason::{Finding, Reason, condition},
};
use crate::{
    cluster::{
        members::{Member, MemberState, Participation},
        plan::{Assessment, Stage},
    },
    spec::Cluster,
};
use cretoai_crds::{
    CretoClusterStatus,
    replacement::{ANNOTATION, has_quorum_of_keys},
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};

/// For this long after a quorum last participated, nodes that miss a poll do not make it Unknown.
const QUORUM_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(15);

/// Consensus counts as stalled once payloads have waited this long. A payload is normally final
/// within a second, and expires after 45 s, which also ends its wait.
const STALLED_MS: u64 = 60_000;

/// Returns the condition Ready, given QuorumAvailable. It is True if the chain finalizes records, a
/// quorum has disk space, and clients can reach it.
pub(super) fn ready(assessment: &Assessment, quorum: &Finding) -> Finding {
    let participation = &assessment.participation;
    let has_quorum = quorum.status == "True";
    if has_quorum && let Some(message) = stalled(assessment) {
        let kind = condition::READY;
        let reason = Reason::ConsensusStalled;
        return Finding { kind, status: "False", reason, message };
    }

    // A gateway is closed if clients are sent to it and none of its pods is ready. Without a quorum
    // that is only a symptom.
    let closed_gateway =
        assessment.unready.as_ref().filter(|gateway| gateway.is_closed && has_quorum);
    // Full disks are the cause only if enough validators participate otherwise.
    let lacks_only_space =
        participation.participating() >= participation.quorum.q && !has_space(assessment);
    let (status, reason, message) = match (storage_low(assessment), closed_gateway) {
        (Some(low), _) if lacks_only_space => ("False", Reason::StorageLow, low),
        (_, Some(gateway)) => ("False", Reason::GatewayNotReady, gateway.message.clone()),
        _ => (quorum.status, quorum.reason, quorum.message.clone()),
    };
    Finding { kind: condition::READY, status, reason, message }
}

/// Returns the condition Ready if the operator keeps clients away from a chain that a restore is
/// about to replace.
///
/// `kubectl creto restore --lost-quorum` requests that fence by an annotation, while it backs up
/// the surviving validators. `after` is the new status without its conditions.
pub(super) fn fenced(
    cluster: &Cluster,
    assessment: &Assessment,
    after: &CretoClusterStatus,
) -> Option<Finding> {
    let is_operator_active = assessment.stage == Stage::Bootstrapped && !cluster.spec.paused;
    if !(cluster.is_being_replaced() && is_operator_active) {
        return None;
    }

    let command = format!("`kubectl creto restore {} --lost-quorum`", cluster.names.cluster);
    // If enough validators have come back with their keys, no restore is needed after all.
    let message = if has_quorum_of_keys(after) {
        format!(
            "a quorum of the validators responds, so the chain can be kept, but clients are still \
             refused; run {command} again, which lifts the fence, or remove the annotation \
             {ANNOTATION}"
        )
    } else {
        format!(
            "clients are refused while {command} backs up the chain; if it has stopped, run it \
             again, or remove the annotation {ANNOTATION} to resume"
        )
    };

    Some(Finding {
        kind: condition::READY,
        status: "False",
        reason: Reason::ReplacingChain,
        message,
    })
}

/// Returns a message if payloads have waited too long although a quorum is connected.
pub(super) fn stalled(assessment: &Assessment) -> Option<String> {
    let participation = &assessment.participation;
    let is_connected = participation.participating() >= participation.quorum.q
        && participation.ready() >= participation.quorum.w;
    (is_connected && assessment.waiting_ms >= STALLED_MS).then(|| {
        format!(
            "a quorum is available, but payloads have waited for {} min, and nothing is finalized; \
            save the logs with `kubectl creto report`, then restart one pod after the other with \
            `kubectl creto restart`",
            assessment.waiting_ms / 60_000
        )
    })
}

/// Returns true if a quorum has disk space. The nodes refuse payloads by the same rule.
fn has_space(assessment: &Assessment) -> bool {
    let with_space =
        assessment.participation.members.iter().filter(|member| {
            member.state == MemberState::Participating && !assessment.is_full(member)
        });
    with_space.count() >= assessment.participation.quorum.q
}

/// Returns a message that names the nodes with nearly full disks and the fix, if there are any.
pub(super) fn storage_low(assessment: &Assessment) -> Option<String> {
    let low = assessment.participation.members.iter().filter(|member| assessment.is_full(member));
    let names: Vec<&str> = low.map(|member| member.name.as_str()).collect();

    // If an expansion is pending, raising the size again would not help.
    let fix =
        awaiting_expansion(assessment).unwrap_or_else(|| "raise spec.storage.size".to_string());
    (!names.is_empty()).then(|| {
        format!(
            "little space is left on the disks of {}: they store no payloads, and the ledger needs \
            {} validators that do; {fix}, or make a backup and then let nodes keep less \
            (spec.storage.records)",
            names.join(", "),
            assessment.participation.quorum.q
        )
    })
}

/// Returns a message about the volumes that are smaller than requested, if there are any.
pub(super) fn awaiting_expansion(assessment: &Assessment) -> Option<String> {
    if !assessment.awaiting_restart.is_empty() {
        return Some(format!(
            "the file systems of {} grow only when these pods restart; the operator restarts one \
             at a time while a quorum stays, and within any maintenance windows",
            assessment.awaiting_restart.join(", ")
        ));
    }

    let first = assessment.awaiting_expansion.first()?;
    Some(format!(
        "the volumes of {} have not been expanded to the requested size yet, and `kubectl describe \
         pvc {first}` says why",
        assessment.awaiting_expansion.join(", ")
    ))
}

/// Returns `quorum`, the condition QuorumAvailable, but keeps it True for a grace period if too few
/// nodes responded this time. One missed poll thus does not make the cluster unready.
///
/// The grace period counts from the last response of the missing members, as `before`, the previous
/// status, records it. If it counted from any response, two validators that still respond would
/// extend it for ever.
pub(super) fn steady(
    quorum: Finding,
    participation: &Participation,
    before: &CretoClusterStatus,
    now: Timestamp,
) -> Finding {
    let is_within = |time: Option<&Time>, limit: SignedDuration| {
        time.is_some_and(|Time(time)| now.duration_since(*time) < limit)
    };
    let responded_lately = |member: &&Member| {
        let known = before.members.iter().find(|known| known.name == member.name);
        let last_seen = known.and_then(|known| known.last_seen.as_ref());
        // `last_seen` is refreshed only once per `LAST_SEEN_STEP`, so it may be that much too old.
        matches!(member.state, MemberState::Unreachable | MemberState::Silent)
            && is_within(last_seen, LAST_SEEN_STEP + QUORUM_GRACE_PERIOD)
    };
    let recent_participants = participation.participating()
        + participation.members.iter().filter(responded_lately).count();

    // A loss that is proven gets no grace.
    let is_only_unreachable = quorum.reason == Reason::NodesUnreachable;
    // `agreed_at` is the last time at which `w` nodes reported the same facts.
    let had_quorum_lately = has(&before.conditions, condition::QUORUM, "True")
        && is_within(before.agreed_at.as_ref(), QUORUM_GRACE_PERIOD);
    let is_in_grace_period =
        is_only_unreachable && had_quorum_lately && recent_participants >= participation.quorum.q;
    if !is_in_grace_period {
        return quorum;
    }
    Finding {
        status: "True",
        reason: Reason::QuorumParticipates,
        message: format!(
            "a quorum was available a moment ago, but not all nodes responded this time: {}",
            quorum.message
        ),
        ..quorum
    }
}
