//! Passes on a person's permission to rejoin from a snapshot, which `kubectl creto rejoin` writes.

use super::step::Step;
use crate::{
    cluster::view::{ClusterView, Report},
    nodes::Contact,
    spec::control_address,
};

/// A step for each unready node that is still at the sequence in its pod's annotation.
pub(super) fn steps(view: &ClusterView, validators: &[Contact]) -> Vec<Step> {
    let steps = view.pods.iter().filter_map(|(ordinal, pod)| {
        let sequence = pod.rejoin_at?;
        let (to, status) = match view.reports.get(ordinal)? {
            Report::Status(status) => {
                (validators.iter().find(|it| it.pod == pod.name)?.clone(), &**status)
            }
            Report::JoiningNode(node) => {
                let (address, key) = (control_address(pod.ip?), node.key.clone());
                (Contact { pod: pod.name.clone(), address, key }, &node.status)
            }
            _ => return None,
        };
        (!status.ready && status.sequence == sequence).then_some(Step::Rejoin { to, sequence })
    });
    steps.collect()
}
