//! Lets the nodes that are to become validators copy the chain first, as learners without a vote.

use super::{replaces_lost, replaces_suspects, validators};
use crate::{
    cluster::{
        members::Participation,
        plan::{external, signatures, step::Step},
        view::{ClusterView, JoiningNode, Report},
    },
    nodes::Contact,
    spec::control_address,
};
use cretoai_roster::{
    epoch::ProvenEpoch,
    membership::{MembershipChange, WaitReason},
};
use cretoai_types::SignedGenesis;
use std::{collections::BTreeMap, sync::Arc};

/// How many nodes may copy the chain at a time. The validators serve no more than that.
const MAX_LEARNERS: usize = 4;

/// Returns the nodes that are not validators, at ordinals where the spec asks for one. Each is
/// attested: it has proved which pod it runs in and which key it holds.
pub(super) fn joining_nodes(view: &ClusterView) -> BTreeMap<usize, (Contact, &JoiningNode)> {
    let desired = view.reports.iter().filter(|(ordinal, _)| **ordinal < view.cluster.replicas);
    desired
        .filter_map(|(ordinal, report)| {
            let Report::JoiningNode(joining_node) = report else { return None };
            let pod = view.pods.get(ordinal).filter(|pod| !pod.terminating)?;
            let contact = Contact {
                pod: pod.name.clone(),
                address: control_address(pod.ip?),
                key: joining_node.key.clone(),
            };
            Some((*ordinal, (contact, joining_node.as_ref())))
        })
        .collect()
}

/// Returns true if the joining node at `ordinal` may copy the chain as a learner.
///
/// If `spec.remediation` leaves a lost volume to a person, the validator's new volume stays empty.
pub(super) fn may_copy_chain(
    view: &ClusterView,
    participation: &Participation,
    ordinal: usize,
    node: &JoiningNode,
) -> bool {
    // A volume whose key was a validator's is not new: its node was offline, and has to learn that
    // its epoch ended.
    let has_old_volume = view.is_key_used(&node.key);
    let is_addition_or_suspect =
        participation.at(ordinal).is_none_or(|member| replaces_suspects(view) && member.suspected);
    replaces_lost(view) || has_old_volume || is_addition_or_suspect
}

/// Gives joining nodes the genesis, and lets them and remote learners copy the chain.
///
/// The validators forget a learner after a while, so they are told again in every reconcile.
pub(super) fn learner_steps<'a>(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    genesis: &Arc<SignedGenesis>,
    joining_nodes: impl Iterator<Item = &'a (Contact, &'a JoiningNode)>,
    now_ms: u64,
) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut learners = Vec::new();
    for (contact, joining_node) in joining_nodes.take(MAX_LEARNERS) {
        // A node without a chain id has no genesis yet.
        if joining_node.status.chain_id.is_none() {
            steps.push(Step::PushGenesis {
                to: contact.clone(),
                genesis: Arc::clone(genesis),
                learner: true,
            });
        }
        learners.push(contact.key.clone());
    }

    // The remote learners are the joining nodes of other owners, and machines outside of
    // Kubernetes.
    learners.extend(signatures::learners(view, epoch, now_ms).into_iter().take(MAX_LEARNERS));
    learners.extend(external::learners(view, epoch).take(MAX_LEARNERS));
    let members = validators(view, epoch);
    if !learners.is_empty() && !members.is_empty() {
        steps.push(Step::AdmitLearners { members, learners });
    }
    steps
}

/// Returns a wait reason if the joining node has not reached the epoch and the sequence (`head`)
/// that this owner last knew.
pub(super) fn sync_wait(
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    epoch: &ProvenEpoch,
    head: u64,
    pending: MembershipChange,
) -> Option<WaitReason> {
    let (MembershipChange::Add(ordinal) | MembershipChange::Replace(_, ordinal)) = pending else {
        return None;
    };

    let status = &joining_nodes.get(&ordinal)?.1.status;
    let follows = status.chain_id.is_some()
        && status.epoch == epoch.validators.epoch.0
        && status.sequence >= head;
    (!follows).then_some(WaitReason::Behind { at: status.sequence, head })
}
