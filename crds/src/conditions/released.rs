//! Reads the facts that operators up to 0.5 report only in the wording of a message.
//!
//! A newer plugin may meet such an operator, and an upgraded operator finds the status that the
//! old one wrote.

use super::{Rejection, RejectionReason, kind};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The words with which those operators introduce a rejection.
const REFUSAL: &str = "the API server refuses";

/// The rejection that any of the conditions quotes. One that stalls the cluster comes first.
#[must_use]
pub fn rejection(conditions: &[Condition]) -> Option<Rejection> {
    // The cause of a failed backup may be gone.
    let quotes =
        |found: &&Condition| found.message.contains(REFUSAL) && found.reason != "BackupFailed";
    let found =
        conditions.iter().filter(quotes).min_by_key(|found| found.type_ != kind::STALLED)?;
    let message = found.message.clone();
    Some(Rejection { reason: RejectionReason::classify(&message), message })
}

/// The Nodes for which the condition `HostsAvailable` advises a taint.
pub(crate) fn lost_nodes(hosts: &Condition) -> Vec<&str> {
    let commands = hosts.message.split("kubectl taint node ").skip(1);
    commands.filter_map(|rest| rest.split(' ').next()).collect()
}
