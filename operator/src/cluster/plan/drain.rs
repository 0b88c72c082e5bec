//! Hibernation first keeps clients out, and stops the nodes once the archive has all records.

use crate::cluster::view::{Report, View};
use cretoai_archive_rules::status::{ROLLBACK, of_released_message};
use cretoai_types::believed;

/// Whether no client can write any more, and the archive has reached the validators.
pub(super) fn is_done(view: &View) -> bool {
    let cluster = &view.cluster;
    // Payloads that were pending get at least one pass to become final.
    let has_waited = cluster.hibernation_reason() == Some("WaitingForArchive");
    // After a rollback the archive's sequence belongs to another history.
    let problems = cluster.status.archive.as_ref().map_or(&[][..], |archive| &archive.problems);
    // A status that an earlier release has stored has no codes.
    let stored = cluster.condition("ContinuousArchiving").filter(|_| problems.is_empty());
    let has_diverged = problems.iter().any(|code| code == ROLLBACK)
        || stored.and_then(|it| of_released_message(&it.message)) == Some(ROLLBACK);
    if has_diverged || !cluster.drains() || !has_waited || view.gateway_remains {
        return false;
    }
    // A revocation reaches the bucket only through a new archiver pod. If the old one sufficed, a
    // client that was revoked just before a switchover would be admitted again after it.
    if view.awaits_client_list {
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
