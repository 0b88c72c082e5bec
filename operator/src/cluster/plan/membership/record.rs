//! Records the membership in Kubernetes, on the genesis ConfigMap and the volume claims. These may
//! outlive the CretoCluster, so a later one knows which volumes belong to the chain.

use crate::cluster::{
    plan::step::Step,
    view::{ClusterView, GenesisConfigMap},
};
use cretoai_roster::epoch::ProvenEpoch;

/// Records which pods are validators, and marks the volumes of those that left.
///
/// It records only an epoch that `w` validators confirm, which is enough to include an honest one.
pub(super) fn record_membership(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    let needs_stable_checkpoint = false;
    // Epoch 0 has the validators of the genesis, so there is nothing to record.
    if epoch.validators.epoch.0 == 0 || !view.confirms_epoch(needs_stable_checkpoint) {
        return Vec::new();
    }

    let members = view.validators();
    let mut steps = Vec::new();
    if let GenesisConfigMap::Present { genesis, validators, .. } = &view.genesis {
        // `validators` is the record on the ConfigMap. If there is none, the members of the genesis
        // count.
        let founders = genesis.genesis.members.iter();
        let founders = founders.filter_map(|member| view.cluster.names.ordinal(&member.name));
        if validators.clone().unwrap_or_else(|| founders.collect()) != members {
            steps.push(Step::NoteValidators(members.clone()));
        }
    }

    let left = epoch.left.iter().filter_map(|name| view.cluster.names.ordinal(name));
    let retired =
        left.filter_map(|ordinal| view.volumes.get(&ordinal)).filter(|volume| !volume.retired);
    let epoch_number = epoch.validators.epoch.0;
    steps.extend(retired.map(|volume| Step::MarkVolume {
        claim: volume.name.clone(),
        retired: Some(epoch_number),
    }));

    let joined = members.iter().filter_map(|ordinal| view.volumes.get(ordinal));
    steps.extend(
        joined
            .filter(|volume| volume.retired)
            .map(|volume| Step::MarkVolume { claim: volume.name.clone(), retired: None }),
    );
    steps
}
