//! Decides whether the scheduler must spread the validators (the pods that vote) evenly over the
//! zones. Each reconcile renders the result into the StatefulSet's topology spread constraint.
//!
//! A ledger survives the loss of a zone only if the spread is even, so it is required where that
//! can be met. A requirement would keep a pod pending for ever in two cases:
//!
//! - The Nodes have no zone, because the scheduler then rejects every Node.
//! - A volume binds its pod to a crowded zone. For example, a fourth zone is added to a cluster
//!   whose six validators run in three. A pod that restarts could then only go to the new zone.
//!
//! The spread is only preferred in those cases. A change between the two restarts no running pod;
//! see [`super::stateful_set`].
//!
//! The scheduler counts only the zones that have a Node, so three and three validators in two zones
//! are an even spread, and no autoscaler adds the third. [`min_zones`] prevents that.

use crate::cluster::view::{ClusterView, StatefulSet};

/// Returns true if the spread is to be required, and false if it is only to be preferred.
pub(in crate::cluster) fn is_required(view: &ClusterView) -> bool {
    let is_required_now = view.stateful_set().is_none_or(StatefulSet::requires_zone_spread);
    // A pod is stranded if its volume binds it to a zone where it cannot be scheduled. The
    // requirement returns only once every pod with a volume has a host. Otherwise it would return
    // as soon as the pending pod is deleted, and would apply to its replacement.
    let is_stranded = |ordinal: usize| match view.pods.get(&ordinal) {
        Some(pod) if is_required_now => pod.is_unschedulable,
        Some(pod) => pod.host.is_none(),
        None => !is_required_now,
    };

    // `is_sized_for_zones` says that the ledger is meant to survive the loss of a zone, by its size
    // or by request, and that the spec has no spread constraints of its own.
    view.is_sized_for_zones()
        && (view.has_several_zones || min_zones(view).is_some())
        && !(0..view.pod_count()).filter(|ordinal| has_volume(view, *ordinal)).any(is_stranded)
}

/// Returns `spec.zones` while a validator has no volume yet, for the constraint's `minDomains`.
///
/// A volume then binds its pod to its zone. The minimum ends, because it would keep pods from
/// restarting while a zone is down.
pub(in crate::cluster) fn min_zones(view: &ClusterView) -> Option<i32> {
    // `lacks_zones` says that no Node has a zone, so that no minimum could be met.
    let lacks_volume = (0..view.pod_count()).any(|ordinal| !has_volume(view, ordinal));
    view.cluster.spec.zones.filter(|zones| *zones >= 2 && lacks_volume && !view.lacks_zones)
}

fn has_volume(view: &ClusterView, ordinal: usize) -> bool {
    view.volumes.get(&ordinal).is_some_and(|volume| !volume.pending && !volume.terminating)
}
