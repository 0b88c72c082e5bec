//! Whether the validators that are left could still decide.
//!
//! The size of a quorum depends on the chain's protocol, so it is read from the status or the nodes,
//! and never computed from the number of validators.

use crate::seen::Seen;
use cretoai_control::api::Role;

/// Returns the number of validators that a decision needs, if anybody reports it.
pub fn quorum_size(seen: &Seen) -> Option<usize> {
    let status = seen.cluster.status.as_ref()?;
    let nodes = seen.answers.values().flatten().filter(|node| node.chain_id == status.chain_id);
    match &status.quorum {
        Some(quorum) => usize::try_from(quorum.required).ok(),
        None => nodes.filter_map(|node| usize::try_from(node.quorum?.required).ok()).max(),
    }
}

/// Whether a quorum of the validators responds with its keys.
///
/// They need not be ready. Where NetworkPolicies are enforced, the fence keeps validators that
/// return from reaching each other.
pub fn has_quorum_of_keys(seen: &Seen) -> bool {
    let Some(status) = &seen.cluster.status else { return false };
    let responding = (status.members.iter())
        .filter(|member| member.role != "Dissenting" && responds_with_key(seen, &member.name));
    quorum_size(seen).is_some_and(|size| responding.count() >= size)
}

/// Whether the validator of this name responds, and still has its key.
pub fn responds_with_key(seen: &Seen, name: &str) -> bool {
    let chain_id = seen.cluster.status.as_ref().and_then(|status| status.chain_id.as_ref());
    seen.answers.get(name).into_iter().flatten().any(|node| {
        node.chain_id.as_ref() == chain_id && matches!(node.role, Role::Validator | Role::Checking)
    })
}
