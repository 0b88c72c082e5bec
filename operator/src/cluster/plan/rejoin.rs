//! Forwards a person's permission for a node to discard its records and rejoin from a snapshot.
//!
//! A node that was away too long may need records that its peers have deleted. It can then only
//! continue from a snapshot of their state, which deletes its own older records. Where those may be
//! the only copy, it stays unready and waits for a person.
//!
//! `kubectl creto rejoin` writes the permission as a pod annotation. It names the node's sequence
//! (the number of its newest record), and applies only while the node is still at that sequence. An
//! annotation that is left behind thus permits no second snapshot.

use super::step::Step;
use crate::{
    cluster::view::{ClusterView, Report},
    nodes::Contact,
    spec::control_address,
};

/// Returns a step for each unready node that is still at the sequence in its pod's annotation.
///
/// `validators` holds the addresses and keys of the responding validators, the nodes that vote.
pub(super) fn steps(view: &ClusterView, validators: &[Contact]) -> Vec<Step> {
    let steps = view.pods.iter().filter_map(|(ordinal, pod)| {
        let sequence = pod.rejoin_at?;
        // `Status` is the response of a validator, and `JoiningNode` that of a node which is none
        // yet. The other reports carry no status.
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
