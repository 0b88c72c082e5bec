//! Tells the nodes which records the newest verified CretoBackup holds, and derives the condition
//! PruningBlocked from their responses. The archiver sends a watermark of its own.

use super::{
    archiver::node_clients, board::Finding, deployments::pods, health::newest_verified,
    phase::FAILED,
};
use crate::{cluster::validate::Cluster, context::Context, nodes::ANSWER_LIMIT};
use cretoai_control::archiver::{PruningStatus, SetWatermark, Watermark, WatermarkSource};
use cretoai_crds::CretoBackup;
use futures::future::join_all;
use kube::ResourceExt;
use tokio::time::timeout;

/// The newest verified backup in the present destination, if one of `keys` decrypts it. A later
/// backup that failed may have found damage in shared objects.
fn select(cluster: &Cluster, backups: &[CretoBackup], keys: &[String]) -> Option<Watermark> {
    let spec = cluster.spec.backup.as_ref()?;
    let last = newest_verified(Some(spec), cluster.status.chain_id.as_deref(), backups)?;
    let later =
        backups.iter().filter(|it| it.creation_timestamp().is_some_and(|at| at > last.time));
    let has_failed = later.flat_map(|it| &it.status).any(|it| it.phase.as_deref() == Some(FAILED));
    let status = backups.iter().find(|it| it.name_any() == last.name)?.status.as_ref()?;
    let is_readable = status.destination.as_ref()?.encryption_secret.is_none()
        || status.key_id.as_ref().is_some_and(|id| keys.contains(id));
    // Nodes need not wait for a backup of expired records.
    let first = status.first_sequence?;
    let follows_cutoff = status.expired_sequence >= Some(first.saturating_sub(1));
    (is_readable && !has_failed).then_some(Watermark {
        first: if follows_cutoff { 1 } else { first.try_into().ok()? },
        sequence: last.sequence.try_into().ok()?,
        chain_hash: status.chain_hash.clone()?,
        archive: None,
    })
}

/// Sends the watermark. Returns the condition, unless pruning does not depend on backups.
pub(super) async fn publish(
    context: &Context,
    cluster: &Cluster,
    backups: &[CretoBackup],
    keys: &[String],
) -> Option<Finding> {
    if !cluster.limits_records() || !cluster.requires_archived() || !cluster.status.bootstrapped {
        return None;
    }
    if cluster.has_unsaved_key() {
        let why = "nothing is pruned until `kubectl creto recovery-file` has saved the backup key";
        return Some(("True", "KeyNotSaved", why.to_owned()));
    }
    if !cluster.nodes_support_watermarks() {
        let why = "nothing is pruned until all nodes run the same image of 0.3.0 or later, because \
                   spec.storage.records.requireArchived is in force";
        return Some(("True", "WaitingForImage", why.to_owned()));
    }
    let clients = async { node_clients(context, cluster, &pods(context, cluster).await?).await };
    let clients = match clients.await {
        Ok(clients) => clients,
        Err(error) => return Some(("Unknown", "NodesUnreachable", error.to_string())),
    };
    let request = &SetWatermark {
        source: WatermarkSource::Backup,
        watermark: select(cluster, backups, keys),
    };
    let requests = clients.into_iter().map(|(pod, client)| async move {
        Some((pod, timeout(ANSWER_LIMIT, client.set_watermark(request)).await.ok()?.ok()??))
    });
    let responses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
    Some(judge(&responses))
}

fn judge(nodes: &[(String, PruningStatus)]) -> Finding {
    let blocked: Vec<&str> =
        nodes.iter().filter(|it| it.1.blocked).map(|it| it.0.as_str()).collect();
    if !blocked.is_empty() {
        let why = format!(
            "{} exceed spec.storage.records, but no verified backup has their oldest records; \
             check BackupHealthy and ContinuousArchiving, or create a backup",
            blocked.join(", ")
        );
        ("True", "NotArchived", why)
    } else if nodes.is_empty() {
        ("Unknown", "NodesUnreachable", "no node responded".to_owned())
    } else if nodes.iter().all(|(_, node)| node.required) {
        ("False", "AsExpected", "nodes prune only what a verified backup holds".to_owned())
    } else {
        ("Unknown", "RollingOut", "not all nodes have loaded requireArchived yet".to_owned())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{golden, testing};
    use serde_json::json;

    #[test]
    fn backup_counts_only_with_its_key_in_the_present_destination_and_until_a_failure() {
        let mut cluster = testing::cluster(golden::full());
        let destination = cluster.spec.backup.clone().unwrap().destination;
        let backup = |day: u8, status| -> CretoBackup {
            let time = format!("2026-01-0{day}T00:00:00Z");
            let metadata = json!({ "name": format!("day-{day}"), "creationTimestamp": time });
            let spec = json!({ "cluster": "prod" });
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec, "status": status }))
                .unwrap()
        };
        let verified = json!({
            "id": "a", "firstSequence": 3, "sequence": 9, "chainHash": "h", "keyId": "k1",
            "place": destination.place(), "destination": destination,
            "verifiedAt": "2026-01-01T01:00:00Z",
        });
        let backups = [backup(1, verified), backup(2, json!({ "phase": FAILED }))];
        let ring = ["k1".to_owned(), "k2".to_owned()];
        let expected = Watermark { first: 3, sequence: 9, chain_hash: "h".into(), archive: None };
        assert_eq!(select(&cluster, &backups[..1], &ring), Some(expected));
        assert_eq!(select(&cluster, &backups[..1], &ring[1..]), None);
        assert_eq!(select(&cluster, &backups, &ring), None);
        for (expired, first) in [(1, 3), (2, 1)] {
            let mut backup = backups[0].clone();
            backup.status.as_mut().unwrap().expired_sequence = Some(expired);
            assert_eq!(select(&cluster, &[backup], &ring).unwrap().first, first);
        }
        cluster.spec.backup.as_mut().unwrap().destination.s3.as_mut().unwrap().prefix = None;
        assert_eq!(select(&cluster, &backups[..1], &ring), None);
    }

    #[test]
    fn condition_is_false_only_if_every_response_confirms_the_guard() {
        let node = |required, blocked| {
            ("prod-0".to_owned(), PruningStatus { required, blocked, ..PruningStatus::default() })
        };
        assert_eq!(judge(&[node(true, false)]).0, "False");
        assert_eq!(judge(&[node(true, false), node(true, true)]).0, "True");
        assert_eq!(judge(&[node(true, false), node(false, false)]).0, "Unknown");
        assert_eq!(judge(&[]).0, "Unknown");
    }
}
