//! Picks the member (a validator of the chain) whose pod is replaced next in a rolling update.
//!
//! This module only orders the candidates. Whether one may go is decided by [`Budget::allows`], the
//! disruption budget, which checks that enough validators keep voting without it.

use crate::{
    budget::{Allowance, Budget, Denial},
    participation::{Member, MemberState},
    planted,
};
use cretoai_types::NodeId;

/// Returns the next of `outdated` to replace, or `None` if none of them has a pod to remove.
///
/// Members that cast no vote go first, then those suspected of breaking the protocol. The leader
/// goes last, so that the leadership changes only once.
///
/// # Errors
/// If none may go now: the denial of the first candidate.
pub fn next(
    budget: &Budget<'_>,
    outdated: &[NodeId],
) -> Result<Option<(NodeId, Allowance)>, Denial> {
    // The term names the leader, the validator that proposes the next records, as enough nodes
    // report it to include an honest one.
    let term = budget.participation.agreement.term.as_ref();
    let leader = term.and_then(|term| term.leader.as_deref());

    let mut candidates: Vec<&Member> = outdated
        .iter()
        .filter_map(|id| budget.participation.member(*id))
        .filter(|member| has_live_pod(member))
        .collect();
    // Within a rank, the leader sorts last, and the others from the highest id down.
    candidates.sort_by_key(|member| {
        let leads = leader == Some(member.name.as_str());
        (rank(member), leads, std::cmp::Reverse(member.id))
    });

    let mut first_denial = None;
    for member in candidates {
        match budget.allows(member.id) {
            Ok(allowance) => return Ok(Some((member.id, allowance))),
            Err(reason) => first_denial = first_denial.or(Some(reason)),
        }
    }
    first_denial.map_or(Ok(None), Err)
}

/// Returns true if the member's pod exists and is not terminating.
fn has_live_pod(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| !pod.terminating)
}

/// Returns a member's priority, lowest first: those that cast no vote, the suspected ones, the
/// rest, and last those that are kept as evidence. `planted!` is false outside of mutation tests.
///
/// Evidence is a member that has another key or chain than expected (`Foreign`), or whose records
/// contradict the others (`Dissenting`). The budget never lets it go. It ranks last so that its
/// denial does not hide that of a member which could go later.
fn rank(member: &Member) -> u8 {
    match member.state {
        MemberState::Foreign | MemberState::Dissenting => 3,
        state if state.cannot_vote() => 0,
        _ if member.suspected => {
            if planted!(SuspectLast) {
                4
            } else {
                1
            }
        }
        _ => 2,
    }
}
