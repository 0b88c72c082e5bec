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

/// Returns true if enough validators report that they have no quorum to prove its loss.
fn is_loss_reported(participation: &Participation) -> bool {
    let may_vote = |peer: &&PeerConnection| {
        let member = participation.members.iter().find(|member| member.name == peer.name);
        peer.connected
            && peer.last_seen_ms.is_some_and(|ago| ago <= PEER_TIMEOUT_MS)
            && member.is_some_and(|member| !member.state.cannot_vote())
    };
    let is_slow =
        |peer: &PeerConnection| peer.last_seen_ms.is_some_and(|ago| ago > CONNECTED_WITHIN_MS);
    let reports_loss = |name: &str, report: &SelfReport| {
        let mut peers = report.peers.iter().filter(|peer| peer.name != name).filter(may_vote);
        let is_connected_to_quorum = peers.clone().count() + 1 >= participation.quorum.q;
        // A node is also connected to peers that cannot sign. If it is not ready although no peer
        // is slow, then the peers that the operator cannot reach are of that kind.
        let may_recover =
            participation.participating() >= participation.quorum.q || peers.any(is_slow);
        let is_ready = report.ready || report.storage_low;
        report.role == Role::Validator && !is_ready && !(is_connected_to_quorum && may_recover)
    };
    let reports = |member: &&Member| {
        member.report.as_ref().is_some_and(|report| reports_loss(&member.name, report))
    };

    // A validator that surely casts no vote is as good as one that reports.
    let outside_quorum =
        participation.members.iter().filter(|member| reports(member) || member.state.cannot_vote());
    if outside_quorum.count() < participation.quorum.proves_absence() {
        return false;
    }

    let reporting = participation.members.iter().filter(reports);
    // In a chain of several owners, `w` counts only ours, and the others may decide without them.
    participation.ready() < participation.quorum.w
        && reporting.count() >= participation.quorum.w.max(participation.quorum.f + 1)
}

/// Returns the condition QuorumAvailable. Once the chain exists, it is Unknown if the operator can
/// prove neither a quorum nor its loss.
pub(super) fn quorum(assessment: &Assessment) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::QUORUM, status, reason, message };
    let participation = &assessment.participation;

    match &assessment.stage {
        // A terminal error hides the state of the quorum only if too few validators participate.
        Stage::Refused(error) if participation.participating() < participation.quorum.q => {
            return finding("Unknown", Reason::Refused(error.reason), error.message.clone());
        }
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

    let participating = participation.participating();
    let needed = participation.quorum.q;
    let absent = participation.absent();
    if participating >= needed {
        if participation.ready() < participation.quorum.w {
            let member_messages: Vec<String> = participation
                .members
                .iter()
                .filter_map(|member| {
                    Some(format!("{} ({})", member.name, member.message.as_deref()?))
                })
                .collect();
            let message = format!(
                "{participating} validators respond, but they do not form a quorum yet: {}",
                member_messages.join(", ")
            );
            let reason = if is_loss_reported(participation) {
                Reason::QuorumLost
            } else {
                Reason::NotConnected
            };
            return finding("False", reason, message);
        }
        return finding(
            "True",
            Reason::QuorumParticipates,
            format!("{}{}", takes_part(participation, &absent), tolerance(participation)),
        );
    }

    // From here on, fewer than a quorum are known to participate.
    let progress = &assessment.membership.progress;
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
    if is_shared && participation.agreement.head.is_none() && !progress.is_empty() {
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
        // Validators of a later epoch are among the candidates.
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
    // In a chain of several owners, this operator cannot see whether the others' nodes decide.
    // Nor can it if it reaches only one zone.
    let is_unknown = participating + unreachable >= needed && !is_loss_reported(participation);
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
