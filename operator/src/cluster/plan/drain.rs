//! Hibernation first keeps clients out, and stops the nodes once the archive has all records.

use crate::cluster::view::{Report, View};
use cretoai_types::believed;

/// Whether no client can write any more, and the archive has reached the validators.
pub(super) fn is_done(view: &View) -> bool {
    let cluster = &view.cluster;
    // Payloads that were pending get at least one pass to become final.
    let has_waited = cluster.hibernation_reason() == Some("WaitingForArchive");
    // After a rollback the archive's sequence belongs to another history.
    let has_diverged =
        cluster.status.conditions.iter().any(|it| {
            it.type_ == "ContinuousArchiving" && it.message.contains("degraded: rollback")
        });
    if has_diverged || !cluster.drains() || !has_waited || view.gateway_remains {
        return false;
    }
    let nodes = view.reports.values().filter_map(|report| match report {
        Report::Status(status) => Some(status),
        _ => None,
    });
    let needed = view.quorum().w;
    let open = nodes.clone().filter(|node| node.gateway.is_none()).count();
    let head =
        believed(nodes.map(|node| node.sequence), needed).and_then(|it| i64::try_from(it).ok());
    let archived = cluster.status.archive.as_ref().and_then(|archive| archive.sequence);
    open < needed && archived.unwrap_or(0) >= head.max(cluster.status.sequence).unwrap_or(0)
}
