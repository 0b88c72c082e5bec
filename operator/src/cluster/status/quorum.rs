//! Derives the condition QuorumAvailable: whether enough validators participate to finalize
//! records.
//!
//! Of `n` validators, `f` may be faulty, and a quorum of `q` must sign each record. A weak quorum
//! of `w` contains at least one honest validator. Several owners (organizations) can share a chain,
//! and each owner's operator polls only its own validators.
//!
//! A validator that does not respond to the operator may still vote, so silence alone proves no
//! loss. The validators that do respond report their connections, and a weak quorum of them is
//! believed, unless it could be a zone that is cut off while the others continue.
//!
//! Three counts of validators are compared with those sizes:
//!
//! - `participating()`: those that the operator finds to follow the newest records.
//! - `ready()`: those that themselves report that they are connected to a quorum and have caught
//!   up.
//! - Those for which `cannot_vote` holds, such as one whose pod is down. The rest may be voting.

use super::reason::{Finding, Reason, condition};
use crate::cluster::{
    members::{MemberState, Participation},
    plan::{Assessment, Stage},
};
use cretoai_roster::{
    participation::{CONNECTED_WITHIN_MS, Member},
    report::{PeerConnection, Role, SelfReport},
};

/// A connected peer that has been silent for less than this may only be slow. For example, a busy
/// host can stall one validator for two seconds while a rollout restarts another one.
const PEER_TIMEOUT_MS: u64 = 10_000;

/// Returns true if the `report` of the validator `name` says that it has no quorum, and gives no
/// reason to expect that it is about to have one.
fn reports_loss(participation: &Participation, name: &str, report: &SelfReport) -> bool {
    let may_vote = |peer: &&PeerConnection| {
        let member = participation.members.iter().find(|member| member.name == peer.name);
        peer.connected
            && peer.last_seen_ms.is_some_and(|ago| ago <= PEER_TIMEOUT_MS)
            && member.is_some_and(|member| !member.state.cannot_vote())
    };
    let is_slow =
        |peer: &PeerConnection| peer.last_seen_ms.is_some_and(|ago| ago > CONNECTED_WITHIN_MS);

    let mut peers = report.peers.iter().filter(|peer| peer.name != name).filter(may_vote);
    // The validator counts itself in addition to its peers.
    let is_connected_to_quorum = peers.clone().count() + 1 >= participation.quorum.q;
    // Connections alone prove nothing, because a node is also connected to peers that cannot sign.
    // They suggest a recovery only if the operator sees a quorum too, or if a peer is slow: silent
    // for long enough that the node no longer counts it, but not for `PEER_TIMEOUT_MS`.
    let may_recover = participation.participating() >= participation.quorum.q || peers.any(is_slow);
    // `storage_low` means that the node would be ready if it had disk space.
    let is_ready = report.ready || report.storage_low;

    report.role == Role::Validator && !is_ready && !(is_connected_to_quorum && may_recover)
}

/// Returns true if enough validators report that they have no quorum to prove its loss.
fn is_loss_reported(participation: &Participation) -> bool {
    let reports = |member: &&Member| {
        let report = member.report.as_ref();
        report.is_some_and(|report| reports_loss(participation, &member.name, report))
    };

    // The reporters could be a zone that is cut off. `proves_absence` is the number that rules this
    // out: four of six validators if two may be absent, and usually `w`. A validator that surely
    // casts no vote counts towards it like one that reports.
    let outside_quorum =
        participation.members.iter().filter(|member| reports(member) || member.state.cannot_vote());
    if outside_quorum.count() < participation.quorum.proves_absence() {
        return false;
    }

    // `w` ready validators would include an honest one that does have a quorum.
    let is_contradicted = participation.ready() >= participation.quorum.w;
    // In a chain of several owners, `w` counts only ours, and the others may decide without them.
    // So more than `f` must report, even if `w` is less.
    let reporters_needed = participation.quorum.w.max(participation.quorum.f + 1);
    !is_contradicted && participation.members.iter().filter(reports).count() >= reporters_needed
}

/// Returns the condition QuorumAvailable with these values.
fn finding(status: &'static str, reason: Reason, message: String) -> Finding {
    Finding { kind: condition::QUORUM, status, reason, message }
}

/// Returns the condition QuorumAvailable. Once the chain exists, it is Unknown if the operator can
/// prove neither a quorum nor its loss.
pub(super) fn quorum(assessment: &Assessment) -> Finding {
    let participation = &assessment.participation;

    match &assessment.stage {
        // `Refused` is an error that no retry fixes, so the operator waits for a person. The chain
        // may run on, so the error hides the state of the quorum only if too few validators
        // participate.
        Stage::Refused(error) if participation.participating() < participation.quorum.q => {
            return finding("Unknown", Reason::Refused(error.reason), error.message.clone());
        }
        // In the next three cases there is no chain yet: an earlier cluster is being deleted, a
        // standby waits for a restore, or the chain is being created.
        Stage::Terminating(message) => {
            return finding("False", Reason::WaitingForDeletion, message.clone());
        }
        Stage::Bootstrapping(waiting_for) if assessment.is_standby_ready => {
            return finding("False", Reason::Standby, waiting_for.clone());
        }
        Stage::Bootstrapping(waiting_for) => {
            return finding(
                "False",
                Reason::NotBorn,
                format!("the chain is not bootstrapped yet: {waiting_for}"),
            );
        }
        Stage::Refused(_) | Stage::Bootstrapped => {}
    }

    // The chain is divided if two different hashes of one record have `w` reports each. No report
    // is believed then.
    if let Some(sequence) = participation.agreement.divided_at {
        // In a chain of several owners, this operator only compares the nodes of its own owner.
        let faulty = if participation.ours().count() == participation.members.len() {
            format!("more than {} are faulty", participation.quorum.f)
        } else {
            "a local validator is faulty".to_string()
        };
        let message = format!(
            "validators report conflicting chain hashes at sequence {sequence}: {faulty}; stop the \
            clients and compare the nodes' records"
        );
        return finding("Unknown", Reason::ChainDivided, message);
    }

    if participation.participating() >= participation.quorum.q {
        with_enough_participants(participation)
    } else {
        with_too_few_participants(assessment)
    }
}

/// Returns QuorumAvailable if at least `q` validators participate. They may respond to the operator
/// and not reach each other, so `w` of them must also report that they are connected to a quorum.
fn with_enough_participants(participation: &Participation) -> Finding {
    if participation.ready() >= participation.quorum.w {
        let absent = participation.absent();
        let message = format!("{}{}", takes_part(participation, &absent), tolerance(participation));
        return finding("True", Reason::QuorumParticipates, message);
    }

    let participating = participation.participating();
    let member_messages: Vec<String> = participation
        .members
        .iter()
        .filter_map(|member| Some(format!("{} ({})", member.name, member.message.as_deref()?)))
        .collect();
    let message = format!(
        "{participating} validators respond, but they do not form a quorum yet: {}",
        member_messages.join(", ")
    );
    let reason =
        if is_loss_reported(participation) { Reason::QuorumLost } else { Reason::NotConnected };
    finding("False", reason, message)
}

/// Returns QuorumAvailable if fewer than `q` validators are known to participate. It is False if
/// the loss is certain, and Unknown if validators that the operator cannot see may form a quorum.
fn with_too_few_participants(assessment: &Assessment) -> Finding {
    let participation = &assessment.participation;
    let participating = participation.participating();
    let needed = participation.quorum.q;
    let absent = participation.absent();
    // Describes the change of the validators that is due. It is empty if there is none.
    let progress = &assessment.membership.progress;

    // So many validators have lost their keys that the chain can never replace them.
    if assessment.membership.lost {
        let size = participation.quorum.n;
        let message = format!(
            "{progress}; {participating} of {size} validators are participating, {needed} are \
             needed"
        );
        return finding("False", Reason::QuorumLost, message);
    }

    // An owner without a participating validator learns nothing, and the others may continue.
    let is_shared = participation.ours().count() < participation.members.len();
    let knows_newest_record = participation.agreement.head.is_some();
    let is_change_due = !progress.is_empty();
    if is_shared && !knows_newest_record && is_change_due {
        let message = format!(
            "no validator of this owner is participating, so it is not known here whether the \
             others decide; {progress}"
        );
        return finding("Unknown", Reason::NodesUnreachable, message);
    }

    // The validators have changed since the newest epoch (set of keys) that the operator can prove.
    if assessment.lacks_epochs {
        let message = format!(
            "no node has proven to this operator yet who the validators are now; of those that it \
             knows are missing: {}",
            absent.join(", ")
        );
        // Pods that are validators of a later epoch look like candidates, which have yet to join.
        // The loss is certain only if none of those can vote either.
        let candidates = assessment.membership.candidates.iter().map(|candidate| candidate.state);
        let mut states = participation.members.iter().map(|member| member.state).chain(candidates);
        if states.all(MemberState::cannot_vote) {
            return finding("False", Reason::QuorumLost, message);
        }
        return finding("Unknown", Reason::NodesUnreachable, message);
    }

    // A container that runs but does not respond to the operator may still vote.
    let may_vote = |state| matches!(state, MemberState::Unreachable | MemberState::Silent);
    let unreachable = participation.members.iter().filter(|member| may_vote(member.state)).count();
    let is_unknown = participating + unreachable >= needed && !is_loss_reported(participation);
    // The message is hedged, because the operator cannot see whether other owners' nodes decide, or
    // those of a zone that it does not reach.
    let qualifier = if is_shared || is_unknown { "as seen from here, " } else { "" };
    let message = format!(
        "{participating} of {} validators are participating, {needed} are needed; missing: {}; \
        {qualifier}nothing is finalized until they are back",
        participation.quorum.n,
        absent.join(", ")
    );
    if is_unknown {
        return finding("Unknown", Reason::NodesUnreachable, message);
    }
    finding("False", Reason::QuorumLost, message)
}

/// Returns a message that says how many validators participate, and which are `absent`.
pub(super) fn takes_part(participation: &Participation, absent: &[String]) -> String {
    let all = format!(
        "{} of {} validators are participating, {} are needed",
        participation.participating(),
        participation.quorum.n,
        participation.quorum.q
    );
    if absent.is_empty() { all } else { format!("{all}; missing: {}", absent.join(", ")) }
}

/// Returns a suffix for the message that states the fault tolerance, unless the number of
/// validators is the usual `3f + 1` with `f > 0`.
///
/// From protocol version 4 on, some sizes let more validators be absent than may lie (be
/// Byzantine). Of six, two may be absent, and one may lie.
fn tolerance(participation: &Participation) -> String {
    let n = participation.quorum.n;
    let f = participation.quorum.f;
    let minimum_size = 3 * f + 1;

    if f == 0 {
        "; no fault tolerance (tolerating one fault takes 4 validators)".to_owned()
    } else if participation.quorum.tolerates_extra_absence() {
        let absent = participation.quorum.may_be_absent();
        format!("; {absent} may be absent or faulty, of which {f} may be Byzantine")
    } else if n == minimum_size {
        String::new()
    } else {
        format!("; fault tolerance is {f}, the same as with {minimum_size} validators")
    }
}
