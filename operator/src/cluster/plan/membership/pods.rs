//! Chooses which pod joins the validators, leaves them or replaces a lost one, and turns that
//! choice into a reconfiguration and a message for the status.

use super::{last_joined, replaces_lost, replaces_suspects, validators};
use crate::{
    cluster::{
        members::Candidate,
        plan::{
            owners, signatures,
            step::{Reconfiguration, ReconfigurationKind},
        },
        view::{ClusterView, JoiningNode},
    },
    nodes::Contact,
};
use cretoai_roster::{
    budget::Budget,
    epoch::ProvenEpoch,
    membership::{self, DesiredMembership, MembershipChange, PendingChanges, WaitReason},
};
use cretoai_types::{Change, Member};
use std::collections::BTreeMap;

/// Returns the changes that this cluster's pods need, and whether they come from
/// [`first_validator`]. Their `order` is the change to submit now, and `waits` has those that
/// cannot be submitted yet.
pub(super) fn pod_changes(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
) -> (PendingChanges, bool) {
    // The chain never accepts a key twice.
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let join_candidates = fresh.map(|(ordinal, (_, joining_node))| {
        let status = &joining_node.status;
        let candidate = membership::JoinCandidate {
            key: joining_node.key.clone(),
            epoch: status.chain_id.as_ref().map(|_| status.epoch),
            sequence: status.sequence,
        };
        (*ordinal, candidate)
    });

    // `signing` is the change for which this owner is already collecting the others' signatures.
    let signing = signatures::signing(view, epoch, budget.now_ms);
    let first = first_validator(view, epoch, joining_nodes, replaces_lost(view), signing);
    let is_first_validator = first.is_some();
    let mut changes = first.unwrap_or_else(|| {
        let desired = DesiredMembership {
            count: view.cluster.replicas,
            epoch: epoch.validators.epoch.0,
            joined: last_joined(epoch),
            joining_nodes: &join_candidates.collect(),
            replaces: replaces_lost(view),
            replaces_suspects: replaces_suspects(view),
            signing,
            // With `spec.members`, validators that are no pods here are not surplus. They belong to
            // other owners, or are machines that `external` adds and removes.
            is_shared: view.cluster.spec.members.is_some(),
            expels: owners::expelled(view, epoch),
        };
        membership::pending_changes(budget.participation, &desired)
    });

    // `pod_count` ends before the first pod that would get somebody else's volume. The additions
    // from there on are dropped, so that they hold up no other change.
    let pod_count = view.pod_count();
    changes.waits.retain(
        |(pending, _)| !matches!(pending, MembershipChange::Add(ordinal) if *ordinal >= pod_count),
    );
    (changes, is_first_validator)
}

/// Returns the change that gives one of several owners a validator while it has none, because the
/// owner is new or all of its validators lost their keys.
///
/// This operator cannot see the health of the chain. The owners who sign the reconfiguration can,
/// and the chain executes it only while the other validators are a quorum. Signing may take days,
/// so the change in `signing` is kept even while its node is down.
fn first_validator(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    replaces: bool,
    signing: Option<MembershipChange>,
) -> Option<PendingChanges> {
    if view.cluster.spec.owners().is_none() || !validators(view, epoch).is_empty() {
        return None;
    }

    let members = &epoch.validators.members;
    // The owner is new if no validator has the name of one of its pods. Only then is a pod added.
    // Otherwise a pod can only replace the validator of its name.
    let is_new = members.iter().all(|member| view.cluster.names.ordinal(&member.name).is_none());
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let possible = fresh.filter_map(|(ordinal, (contact, _))| {
        let lost = members.iter().find(|member| member.name == contact.pod);
        let replaced = lost.map(|lost| MembershipChange::Replace(lost.id, *ordinal));
        replaced.or_else(|| is_new.then_some(MembershipChange::Add(*ordinal)))
    });
    let possible: Vec<MembershipChange> = possible.collect();
    let next = *possible.first()?;

    // The change that is being signed is kept only while the spec still asks for its pod.
    let signing = signing.filter(|pending| match pending {
        MembershipChange::Replace(_, ordinal) => *ordinal < view.cluster.replicas,
        MembershipChange::Add(ordinal) => is_new && *ordinal < view.cluster.replicas,
        MembershipChange::Remove(_) => false,
    });
    let pending = signing.unwrap_or(next);

    let wait_reason = if !possible.contains(&pending) {
        WaitReason::NotAttested
    } else if replaces || is_new {
        return Some(PendingChanges { order: Some(pending), waits: Vec::new() });
    } else {
        WaitReason::NeedsManualReplacement
    };
    Some(PendingChanges { order: None, waits: vec![(pending, wait_reason)] })
}

/// Builds the reconfiguration for a change. Returns `None` if its joining node is missing.
pub(super) fn build_reconfiguration(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    pending: MembershipChange,
) -> Option<Reconfiguration> {
    let change = match pending {
        MembershipChange::Add(ordinal) => {
            let (contact, _) = joining_nodes.get(&ordinal)?;
            let change = Change::Add { name: contact.pod.clone(), key: contact.key.clone() };
            ReconfigurationKind::Joins(change, contact.clone())
        }
        MembershipChange::Replace(id, ordinal) => {
            let (contact, _) = joining_nodes.get(&ordinal)?;
            ReconfigurationKind::Joins(
                Change::Replace { id, key: contact.key.clone() },
                contact.clone(),
            )
        }
        MembershipChange::Remove(id) => ReconfigurationKind::Change(Change::Remove { id }),
    };

    let mut recipients = validators(view, epoch);
    // An owner without a validator submits through the joining node.
    if recipients.is_empty()
        && let ReconfigurationKind::Joins(_, node) = &change
    {
        recipients.push(node.clone());
    }
    Some(Reconfiguration {
        epoch: epoch.validators.epoch,
        description: describe(view, epoch, pending),
        change,
        validators: recipients,
        signed: None,
    })
}

/// Describes the effect of a change for people.
fn describe(view: &ClusterView, epoch: &ProvenEpoch, pending: MembershipChange) -> String {
    let name =
        |id| epoch.validators.member(id).map_or("a validator", |member| member.name.as_str());
    match pending {
        MembershipChange::Add(ordinal) => {
            format!("{} becomes a validator", view.cluster.names.pod(ordinal))
        }
        MembershipChange::Replace(id, _) => {
            format!("{} gets a new key, and its old one never votes again", name(id))
        }
        MembershipChange::Remove(id) => format!("{} leaves the validators", name(id)),
    }
}

/// Returns the status message: the current change, or why the first pending change waits.
pub(super) fn progress(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    candidates: &[Candidate],
    pending_changes: &PendingChanges,
) -> String {
    let desired = view.cluster.replicas;
    // Only an earlier epoch is proven, so `pending_changes` may list pods that have joined since.
    // The count in the status is reported instead.
    if view.lacks_epochs() && view.cluster.spec.owners().is_none() {
        let known = view.cluster.status.replicas.and_then(|known| usize::try_from(known).ok());
        let message = known.filter(|known| *known != desired).map(|known| {
            format!(
                "scaling from {known} to {desired} validators; waiting for a node to prove the \
                 epoch"
            )
        });
        return message.unwrap_or_default();
    }

    let is_ours = |member: &&Member| view.cluster.names.ordinal(&member.name).is_some();
    let current = epoch.validators.members.iter().filter(is_ours).count();
    let prefix = if current == desired {
        String::new()
    } else {
        format!("scaling from {current} to {desired} validators; ")
    };
    if let Some(pending) = pending_changes.order {
        return format!("{prefix}{}", describe(view, epoch, pending));
    }

    // A wait reason that blocks is reported before one that passes by itself.
    let blocking = pending_changes.waits.iter().find(|(_, wait_reason)| wait_reason.blocks());
    let Some((pending, wait_reason)) = blocking.or(pending_changes.waits.first()) else {
        return String::new();
    };

    let reason = match (pending, wait_reason) {
        (MembershipChange::Add(ordinal), WaitReason::NotAttested) => {
            let name = view.cluster.names.pod(*ordinal);
            candidates
                .iter()
                .find(|candidate| candidate.name == name)
                .and_then(|candidate| candidate.message.clone())
        }
        _ => None,
    };
    let reason = reason.unwrap_or_else(|| wait_reason.to_string());
    format!("{prefix}before {}: {reason}", describe(view, epoch, *pending))
}
