//! Decides whether the scheduler must spread the validators evenly over the zones.
//!
//! A ledger survives the loss of a zone only if the spread is even, so it is required where that
//! can be met. A requirement would keep a pod pending for ever in two cases:
//!
//! - The Nodes have no zone, because the scheduler then rejects every Node.
//! - A volume binds its pod to a crowded zone. For example, a fourth zone is added to a cluster whose
//!   six validators run in three. A pod that restarts could then only go to the new zone.
//!
//! The spread is only preferred in those cases. A change between the two restarts no running pod;
//! see [`super::stateful_set`].

use crate::cluster::view::{StatefulSet, View};

pub(in crate::cluster) fn is_required(view: &View) -> bool {
    let is_required_now = view.stateful_set().is_none_or(StatefulSet::requires_zone_spread);
    let has_volume =
        |ordinal: &usize| view.volumes.get(ordinal).is_some_and(|it| !it.pending && !it.departing);
    // The requirement returns only once every such pod has a host. Otherwise it would return as
    // soon as the pending pod is deleted, and would apply to its replacement.
    let is_stranded = |ordinal: usize| match view.pods.get(&ordinal) {
        Some(pod) if is_required_now => pod.is_unschedulable,
        Some(pod) => pod.host.is_none(),
        None => !is_required_now,
    };
    view.is_sized_for_zones()
        && view.has_several_zones
        && !(0..view.places()).filter(has_volume).any(is_stranded)
}
