//! Tells the nodes which records they may prune.
//!
//! Only a verified backup counts. Increments do not, because a merge reads their records from a
//! node again.

use super::Nodes;
use cretoai_bucket::commands::watermark::Permit;
use cretoai_control::archiver::{ArchiveIdentity, PruningStatus, SetWatermark, WatermarkSource};
use futures::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the watermark of `source` on all nodes, or withdraws it unless there is a valid permit.
/// Returns each node's response.
pub(crate) async fn send(
    nodes: &dyn Nodes,
    source: WatermarkSource,
    permit: Option<&Permit>,
    archive: Option<ArchiveIdentity>,
) -> BTreeMap<String, Result<PruningStatus, String>> {
    let watermark = permit.and_then(|permit| permit.watermark(archive));
    let request = &SetWatermark { source, watermark };

    let requests = nodes.resolve().await.into_iter().map(|(name, node)| async move {
        let response = match timeout(TIMEOUT, node.set_watermark(request)).await {
            Ok(Ok(Some(status))) => Ok(status),
            Ok(Ok(None)) => Err("it takes no watermark".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        };
        (name, response)
    });
    join_all(requests).await.into_iter().collect()
}
