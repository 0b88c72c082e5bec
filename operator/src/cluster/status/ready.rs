//! The condition Ready: whether the chain accepts payloads.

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

/// A quorum that took part so short a while ago is not called unknown because nodes did not answer
/// one look.
const QUORUM_STAYS: SignedDuration = SignedDuration::from_secs(15);

/// A payload has its outcome within a second. After 45 s it expires, which is one, too.
const STALLED_MS: u64 = 60_000;

/// Whether the chain takes payloads: it decides, a quorum has disk space, and clients have a way
/// in.
pub(super) fn ready(assessment: &Assessment, quorum: &Finding) -> Finding {
    let participation = &assessment.participation;
    let decides = quorum.status == "True";
    if let Some(message) = stalled(assessment).filter(|_| decides) {
        let (kind, reason) = (condition::READY, Reason::ConsensusStalled);
        return Finding { kind, status: "False", reason, message };
    }
    let closed = assessment.unready.as_ref().filter(|it| it.is_closed && decides);
    let (status, reason, message) = match (storage_low(assessment), closed) {
        (Some(low), _)
            if participation.participating() >= participation.quorum.q
                && !has_space(assessment) =>
        {
            ("False", Reason::StorageLow, low)
        }
        (_, Some(gateway)) => ("False", Reason::GatewayNotReady, gateway.message.clone()),
        _ => (quorum.status, quorum.reason, quorum.message.clone()),
    };
    Finding { kind: condition::READY, status, reason, message }
}

/// The condition Ready while the operator keeps clients away from a chain that is being replaced.
pub(super) fn fenced(
    cluster: &Cluster,
    assessment: &Assessment,
    after: &CretoClusterStatus,
) -> Option<Finding> {
    let is_acting = assessment.stage == Stage::Bootstrapped && !cluster.spec.paused;
    let command = format!("`kubectl creto restore {} --lost-quorum`", cluster.names.cluster);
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
    (cluster.is_being_replaced() && is_acting).then_some(Finding {
        kind: condition::READY,
        status: "False",
        reason: Reason::ReplacingChain,
        message,
    })
}

/// How long payloads have waited although the validators hear each other, if that is too long.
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

/// Whether a quorum has disk space. The nodes refuse payloads by the same rule.
fn has_space(assessment: &Assessment) -> bool {
    let with_space =
        assessment.participation.members.iter().filter(|member| {
            member.state == MemberState::Participating && !assessment.is_full(member)
        });
    with_space.count() >= assessment.participation.quorum.q
}

/// The nodes whose disks are nearly full, if there are any, with the fix.
pub(super) fn storage_low(assessment: &Assessment) -> Option<String> {
    let low = assessment.participation.members.iter().filter(|member| assessment.is_full(member));
    let names: Vec<&str> = low.map(|member| member.name.as_str()).collect();
    // They may have been asked to grow already.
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

/// The volumes that are smaller than they should be, if there are any.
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

/// Keeps a quorum that participated a moment ago, although too few nodes responded this time.
///
/// The grace period counts from the last response of the missing members. If it counted from any
/// response, two validators that still respond would extend it for ever.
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
        matches!(member.state, MemberState::Unreachable | MemberState::Silent)
            && is_within(last_seen, LAST_SEEN_STEP + QUORUM_STAYS)
    };
    let recent = participation.participating()
        + participation.members.iter().filter(responded_lately).count();
    let stays = quorum.reason == Reason::NodesUnreachable
        && has(&before.conditions, condition::QUORUM, "True")
        && is_within(before.agreed_at.as_ref(), QUORUM_STAYS)
        && recent >= participation.quorum.q;
    if !stays {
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
