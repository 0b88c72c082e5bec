//! Tells the nodes which records they may prune.
//!
//! Only a verified backup counts. Increments do not, because a merge reads their records from a
//! node again.

use super::Nodes;
use crate::manifest::Summary;
use cretoai_control::archiver::{
    ArchiveIdentity, PruningStatus, SetWatermark, Watermark, WatermarkSource,
};
use futures::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the watermark of `source` on all nodes to a verified backup, or withdraws it. Returns each
/// node's response.
pub async fn publish(
    nodes: &dyn Nodes,
    source: WatermarkSource,
    backup: Option<&Summary>,
) -> BTreeMap<String, Result<PruningStatus, String>> {
    send(nodes, source, backup.map(|backup| of_backup(backup, None))).await
}

/// Returns the watermark of a verified backup in this archive.
pub(crate) fn of_backup(backup: &Summary, archive: Option<ArchiveIdentity>) -> Watermark {
    Watermark {
        first: backup.first,
        sequence: backup.sequence,
        chain_hash: backup.chain_hash.to_string(),
        archive: archive.filter(|_| cretoai_bucket::guard!(WatermarkNamesArchive)),
    }
}

/// As [`publish`], for a watermark that may name its archive.
pub(crate) async fn send(
    nodes: &dyn Nodes,
    source: WatermarkSource,
    watermark: Option<Watermark>,
) -> BTreeMap<String, Result<PruningStatus, String>> {
    let request = &SetWatermark { source, watermark };
    let requests = nodes.resolve().await.into_iter().map(|(name, node)| async move {
        let response = match timeout(TIMEOUT, node.set_watermark(request)).await {
            Ok(Ok(Some(status))) => Ok(status),
            Ok(Ok(None)) => Err("it is older than 0.3, or does not admit this key".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        };
        (name, response)
    });
    join_all(requests).await.into_iter().collect()
}
