//! Forwards a person's permission for a node to discard its records and rejoin from a snapshot.
//!
//! `kubectl creto rejoin` writes the permission as a pod annotation. It names the node's sequence
//! (the number of its newest record), and applies only while the node is still there.

use super::step::Step;
use crate::{
    cluster::view::{ClusterView, Report},
    nodes::Contact,
    spec::control_address,
};

/// Returns a step for each unready node that is still at the sequence in its pod's annotation.
pub(super) fn steps(view: &ClusterView, validators: &[Contact]) -> Vec<Step> {
    let steps = view.pods.iter().filter_map(|(ordinal, pod)| {
        let sequence = pod.rejoin_at?;
        let (to, status) = match view.reports.get(ordinal)? {
            Report::Status(status) => {
                (validators.iter().find(|validator| validator.pod == pod.name)?.clone(), &**status)
            }
            Report::JoiningNode(node) => {
                let address = control_address(pod.ip?);
                let key = node.key.clone();
                (Contact { pod: pod.name.clone(), address, key }, &node.status)
            }
            _ => return None,
        };

        (!status.ready && status.sequence == sequence).then_some(Step::Rejoin { to, sequence })
    });
    steps.collect()
}
