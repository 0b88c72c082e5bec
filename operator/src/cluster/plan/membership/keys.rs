//! Plans the changes of keys: a new admin key, a validator's next key, and the restart after which
//! a node uses a new key.

use super::validators;
use crate::cluster::{
    members::{MemberState, Participation},
    plan::{
        rotation,
        step::{Reconfiguration, ReconfigurationKind, Removal, Step},
    },
    view::{AdminKey, ClusterView, Report},
};
use cretoai_roster::{budget::Budget, epoch::ProvenEpoch};
use cretoai_types::NodeId;

/// Returns the reconfiguration that replaces the admin key, if the spec asks for that.
///
/// The spec then already names the new key, which the chain does not know yet. The change precedes
/// all others, because the operator cannot sign them with an unknown key.
pub(super) fn admin_key_change(view: &ClusterView, epoch: &ProvenEpoch) -> Option<Reconfiguration> {
    let AdminKey::Present { key, .. } = &view.admin_key else { return None };
    let is_replaced = epoch.validators.admins.holds(key);
    (view.cluster.spec.keys.replaces_admin() && !is_replaced).then(|| Reconfiguration {
        epoch: epoch.validators.epoch,
        change: ReconfigurationKind::NewAdmin(key.clone()),
        validators: validators(view, epoch),
        description: format!("{} becomes the admin key", key.fingerprint()),
        signed: None,
    })
}

/// The progress of a key rotation.
pub(super) struct RotationProgress {
    /// The reconfiguration that gives the next validator a new key, if it may have one now.
    pub(super) reconfiguration: Option<Reconfiguration>,
    /// The sentence for the status.
    pub(super) progress: String,
    /// Whether the rotation waits for a person.
    pub(super) blocked: bool,
}

/// Chooses the next validator that gets a new key.
pub(super) fn rotate(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    due: &[NodeId],
) -> RotationProgress {
    let remaining =
        format!("{} of {} keys are to be rotated", due.len(), budget.participation.ours().count());
    let waiting = |progress, blocked| RotationProgress { reconfiguration: None, progress, blocked };
    let id = match rotation::next(view, budget, due) {
        Ok(Some(id)) => id,
        Ok(None) => {
            let members = due.iter().filter_map(|id| budget.participation.member(*id));
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            return waiting(format!("{remaining}; missing: {}", names.join(", ")), false);
        }
        Err(denial) => return waiting(format!("{remaining}; {denial}"), denial.blocks()),
    };

    let key = epoch.validators.member(id).map(|member| &member.key);
    let validators = validators(view, epoch);
    let contact = validators.iter().find(|contact| Some(&contact.key) == key).cloned();
    let reconfiguration = contact.map(|contact| Reconfiguration {
        epoch: epoch.validators.epoch,
        description: format!("{} gets its next key", contact.pod),
        change: ReconfigurationKind::NewKey(id, contact),
        validators,
        signed: None,
    });
    let suffix = reconfiguration
        .as_ref()
        .map(|reconfiguration| format!("; {}", reconfiguration.description))
        .unwrap_or_default();
    RotationProgress { reconfiguration, progress: format!("{remaining}{suffix}"), blocked: false }
}

/// Returns the restart of the next node whose key can never vote again.
///
/// On start the node loads the next key that a rotation has prepared, or else generates one. It
/// does not vote, so removing it costs no disruption budget, even if its validator is to leave.
/// Such a node either presents a key that the chain has already used, or runs on an older copy of
/// its volume (`Stale`). The latter restarts only if `spec.remediation` `replaces` lost volumes.
pub(super) fn restart_for_new_key(
    view: &ClusterView,
    epoch: u64,
    participation: &Participation,
    replaces: bool,
) -> Option<Step> {
    // No pod is replaced while the validators report conflicting chain hashes.
    if participation.agreement.divided_at.is_some() {
        return None;
    }

    let is_key_used = |report: &Report| match report {
        Report::JoiningNode(joining_node) => {
            // The node must have reached the current epoch, and so have learned that its key is
            // out.
            joining_node.status.epoch == epoch && view.is_key_used(&joining_node.key)
        }
        _ => false,
    };
    let used =
        view.reports.iter().filter(|(_, report)| is_key_used(report)).map(|(ordinal, _)| *ordinal);
    let stale = participation
        .members
        .iter()
        .filter(|member| replaces && member.state == MemberState::Stale);
    let mut ordinals = used.chain(stale.filter_map(|member| member.ordinal));

    let live_pod =
        |ordinal: usize| Some((ordinal, view.pods.get(&ordinal).filter(|pod| !pod.terminating)?));
    let (ordinal, pod) = ordinals.find_map(live_pod)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: Removal::Delete,
        reason: "its key can never vote again, and it starts with a fresh one",
        volume: None,
    })
}
