//! Finds the running nodes of a chain, and reads their certificates and records.
//!
//! Nothing that a node sends is verified here. The callers replay it before they rely on it.

use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{Blocks, Increment, Lineage};
use cretoai_bucket::{BackupError, commands::create::ArchiveSource, format::content::Content};
use cretoai_control::{
    archive::{ArchiveClient, ArchiveInfo},
    archiver::{Cutoff, Loss, PruningStatus, SetWatermark},
    client::ControlError,
    keys::SecretKey,
};
use cretoai_types::{Hash, decode, encode};
use http::StatusCode;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};
use tracing::warn;

/// A sequence that no chain reaches. The increment after it has only certificates.
const NO_RECORDS: u64 = 1 << 62;
/// The bytes without a certificate after which no more are requested for one increment.
const MAX_UNCERTIFIED: usize = 128 << 20;
/// The longest timeout for a node's response.
pub(super) const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const BUSY_BACKOFF: Duration = Duration::from_millis(200);

/// A running node.
#[async_trait]
pub trait LiveSource: Send + Sync {
    /// Returns the encoded [`Lineage`].
    async fn live_lineage(&self) -> Result<Bytes, ControlError>;
    /// Returns the encoded newest snapshot, if there is one.
    async fn live_snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(None)
    }
    /// Returns the encoded [`Increment`] after a sequence, with the ends of the epochs from `epoch`
    /// on.
    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError>;
    /// Sets a watermark. Returns `None` for a source that never prunes.
    async fn set_watermark(&self, _: &SetWatermark) -> Result<Option<PruningStatus>, ControlError> {
        Ok(None)
    }
    /// Logs a cutoff in the chain. Returns false for a source that cannot write.
    async fn log_cutoff(&self, _: &Cutoff) -> Result<bool, ControlError> {
        Ok(false)
    }
    /// Logs an accepted loss in the chain. Returns false for a source that cannot write.
    async fn log_loss(&self, _: &Loss) -> Result<bool, ControlError> {
        Ok(false)
    }
}

#[async_trait]
impl LiveSource for ArchiveClient {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        Self::live_lineage(self).await
    }

    async fn live_snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Self::live_snapshot(self).await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        Self::increment(self, after, epoch).await
    }

    async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        Self::set_watermark(self, request).await.map(Some)
    }

    async fn log_cutoff(&self, cutoff: &Cutoff) -> Result<bool, ControlError> {
        Self::log_cutoff(self, cutoff).await.map(|()| true)
    }

    async fn log_loss(&self, loss: &Loss) -> Result<bool, ControlError> {
        Self::log_loss(self, loss).await.map(|()| true)
    }
}

/// The nodes of a chain, which may change at any time.
#[async_trait]
pub trait Nodes: Send + Sync {
    /// Returns the current nodes by name.
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>>;
}

/// The nodes of a chain, given by their control ports. A host name stands for all its addresses.
pub struct Addresses {
    /// The control ports, each as `HOST:PORT`.
    pub hosts: Vec<String>,
    /// The control key, or the key that the nodes admit as their archiver.
    pub key: SecretKey,
}

#[async_trait]
impl Nodes for Addresses {
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>> {
        let mut nodes = BTreeMap::<_, Arc<dyn LiveSource>>::new();
        for host in &self.hosts {
            let addresses: Vec<_> = match lookup_host(host.as_str()).await {
                Ok(addresses) => addresses.collect(),
                Err(error) => {
                    warn!(host, %error, "cannot resolve");
                    continue;
                }
            };

            // A node with an address in each family counts once.
            let has_ipv4 = addresses.iter().any(|address| address.is_ipv4());
            for address in addresses.into_iter().filter(|address| address.is_ipv4() == has_ipv4) {
                let client = ArchiveClient::unpinned(self.key.clone(), address);
                nodes.insert(address.to_string(), Arc::new(client));
            }
        }
        nodes
    }
}

/// Returns what a node claims: its first record, and the sequence and chain hash of its newest
/// checkpoint.
pub(super) async fn head(
    name: &str,
    node: &dyn LiveSource,
    epoch: u64,
    limit: Duration,
) -> Result<(u64, u64, Option<Hash>), BackupError> {
    let increment = fetch(name, node, NO_RECORDS, epoch, limit).await?;
    let end = increment.checkpoint.map(|checkpoint| checkpoint.state);
    let (sequence, hash) = end.map_or((0, None), |end| (end.sequence.0, Some(end.chain_hash)));
    Ok((increment.first.0, sequence, hash))
}

/// Requests the records after a sequence, and joins the responses until they end at a certificate,
/// because a node cuts a large one at any record. Returns `None` if that takes too much memory.
pub(super) async fn fetch_certified(
    name: &str,
    node: &dyn LiveSource,
    mut after: u64,
    epoch: u64,
    limit: Duration,
) -> Result<Option<Increment>, BackupError> {
    let mut blocks = Vec::new();
    let deadline = Instant::now() + limit * 3;
    loop {
        let limit = limit.min(deadline.saturating_duration_since(Instant::now()));
        let mut increment = fetch(name, node, after, epoch, limit).await?;

        let end = increment.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.state.sequence.0);
        let last = Blocks::new(increment.blocks.as_slice()).map_while(Result::ok).last();
        let cut = last.filter(|block| !block.info().certified).map(|block| block.info().last.0);
        blocks.append(&mut increment.blocks);
        match cut.filter(|cut| after < *cut && *cut < end) {
            Some(_) if blocks.len() >= MAX_UNCERTIFIED => return Ok(None),
            Some(cut) => after = cut,
            None => {
                increment.blocks = blocks;
                return Ok(Some(certified_part(increment)));
            }
        }
    }
}

/// Sets an increment's checkpoint to the certificate at the end of its blocks, and drops later
/// epochs. The checkpoint that a node sends may be further ahead.
fn certified_part(mut increment: Increment) -> Increment {
    let last = Blocks::new(increment.blocks.as_slice()).map_while(Result::ok).last();
    if let Some(certificate) = last.and_then(|block| block.certificate().ok()?) {
        increment.epochs.retain(|end| end.certificate.state.epoch < certificate.state.epoch);
        increment.checkpoint = Some(certificate);
    }
    increment
}

/// A running node's archive up to a fixed checkpoint.
pub(super) struct Frozen<'a> {
    node: &'a dyn LiveSource,
    lineage: Lineage,
    snapshot: Option<Bytes>,
    /// The oldest record that the node claims to have.
    pub(super) first: u64,
    /// Whether the nodes prune only archived records. A directory without a backup then owes all
    /// records, also if its disk was unmounted between a round and the merge.
    requires_archived: bool,
}

impl<'a> Frozen<'a> {
    /// Reads the snapshot and the certificates of the node `name`, which fix the archive's end.
    pub(super) async fn open(
        name: &str,
        node: &'a dyn LiveSource,
        limit: Duration,
        requires_archived: bool,
    ) -> Result<Self, BackupError> {
        // The snapshot is read before the lineage, so that it is not newer than the archive's end.
        let response = timeout(limit, retry_while_busy(|| node.live_snapshot())).await;
        let snapshot = response.map_err(|elapsed| invalid(name, elapsed))??;

        let response = timeout(limit, retry_while_busy(|| node.live_lineage())).await;
        let encoded = response.map_err(|elapsed| invalid(name, elapsed))??;
        let lineage: Lineage = decode(&encoded).map_err(|error| invalid(name, error))?;

        let first = fetch(name, node, NO_RECORDS, lineage.next_epoch().0, limit).await?.first.0;
        Ok(Self { node, lineage, snapshot, first, requires_archived })
    }

    /// Returns the last sequence that the certificates cover.
    pub(super) fn end(&self) -> u64 {
        let Some(chain) = self.lineage.0.last() else { return 0 };
        let end = chain.checkpoint.as_ref().map(|checkpoint| checkpoint.state.sequence);
        end.unwrap_or_else(|| chain.genesis.genesis.opening()).0
    }
}

#[async_trait]
impl ArchiveSource for Frozen<'_> {
    async fn lineage(&self) -> Result<Bytes, ControlError> {
        Ok(encode(&self.lineage).into())
    }

    async fn info(&self) -> Result<ArchiveInfo, ControlError> {
        Ok(ArchiveInfo {
            blocks: true,
            first: self.first,
            end: self.end(),
            requires_archived: self.requires_archived,
        })
    }

    async fn snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(self.snapshot.clone())
    }

    /// A response is an increment, for which a round allows the same time.
    fn grace(&self) -> Duration {
        MAX_TIMEOUT
    }

    /// A malformed response becomes an empty one, which the backup refuses.
    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        let epoch = self.lineage.next_epoch().0;
        let response = self.node.increment(from.saturating_sub(1), epoch).await?;
        let blocks =
            decode::<Increment>(&response).map(|increment| increment.blocks).unwrap_or_default();
        let clipped = Content::of_blocks(blocks.into()).clip(from..=self.end());
        Ok(clipped.map(|content| content.bytes).unwrap_or_default())
    }
}

/// Requests the increment after a sequence from the node `name`. It is not verified.
async fn fetch(
    name: &str,
    node: &dyn LiveSource,
    after: u64,
    epoch: u64,
    limit: Duration,
) -> Result<Increment, BackupError> {
    let response = timeout(limit, retry_while_busy(|| node.increment(after, epoch))).await;
    let encoded = response.map_err(|elapsed| invalid(name, elapsed))??;
    decode(&encoded).map_err(|error| invalid(name, error))
}

/// Repeats a request while the node is busy with other readers.
async fn retry_while_busy<T, F>(request: impl Fn() -> F) -> Result<T, ControlError>
where
    F: Future<Output = Result<T, ControlError>>,
{
    loop {
        match request().await {
            Err(ControlError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, .. }) => {
                tokio::time::sleep(BUSY_BACKOFF).await;
            }
            response => return response,
        }
    }
}

/// Returns the error for a response of the node `name` that is late or malformed.
fn invalid(name: &str, reason: impl std::fmt::Display) -> BackupError {
    BackupError::Archive(format!("{name}: {reason}"))
}
