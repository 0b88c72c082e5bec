//! The running nodes that an archiver reads from.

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
    /// The encoded [`Lineage`].
    async fn live_lineage(&self) -> Result<Bytes, ControlError>;
    /// The encoded newest snapshot, if there is one.
    async fn live_snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(None)
    }
    /// The encoded [`Increment`] after a sequence, with the ends of the epochs from `epoch` on.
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
    /// The current ones, by name.
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>>;
}

/// Nodes by their control ports. A host name stands for all its addresses.
pub struct Addresses {
    /// Each is `HOST:PORT`.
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
            for address in addresses.into_iter().filter(|it| it.is_ipv4() == has_ipv4) {
                let client = ArchiveClient::unpinned(self.key.clone(), address);
                nodes.insert(address.to_string(), Arc::new(client));
            }
        }
        nodes
    }
}

fn invalid(name: &str, why: impl std::fmt::Display) -> BackupError {
    BackupError::Archive(format!("{name}: {why}"))
}

/// Repeats a request while the node is busy with other readers.
async fn admitted<T, F>(request: impl Fn() -> F) -> Result<T, ControlError>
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

/// The unverified increment of the node `name` after a sequence.
async fn fetch(
    name: &str,
    node: &dyn LiveSource,
    after: u64,
    epoch: u64,
    limit: Duration,
) -> Result<Increment, BackupError> {
    let response = timeout(limit, admitted(|| node.increment(after, epoch))).await;
    decode(&response.map_err(|why| invalid(name, why))??).map_err(|why| invalid(name, why))
}

/// A node's first record, and the sequence and chain hash of its newest checkpoint, as it claims.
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

/// Like [`fetch`], but joins responses until they end at a certificate, because a node cuts a large
/// one at any record. Returns `None` if that takes too much memory.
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
        let end = increment.checkpoint.as_ref().map_or(0, |it| it.state.sequence.0);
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

/// An increment whose checkpoint is the end of its blocks. A node's may be further ahead.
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
    pub(super) first: u64,
    /// Whether the nodes prune only archived records. A directory without a backup then owes all
    /// records, also if its disk was unmounted between a round and the merge.
    requires_archived: bool,
}

impl<'a> Frozen<'a> {
    pub(super) async fn open(
        name: &str,
        node: &'a dyn LiveSource,
        limit: Duration,
        requires_archived: bool,
    ) -> Result<Self, BackupError> {
        // Before the lineage, so that it is not newer than the archive's end.
        let snapshot = timeout(limit, admitted(|| node.live_snapshot())).await;
        let snapshot = snapshot.map_err(|why| invalid(name, why))??;
        let response = timeout(limit, admitted(|| node.live_lineage())).await;
        let lineage: Lineage = decode(&response.map_err(|why| invalid(name, why))??)
            .map_err(|why| invalid(name, why))?;
        let first = fetch(name, node, NO_RECORDS, lineage.next_epoch().0, limit).await?.first.0;
        Ok(Self { node, lineage, snapshot, first, requires_archived })
    }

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

    async fn info(&self) -> Result<Option<ArchiveInfo>, ControlError> {
        Ok(Some(ArchiveInfo {
            blocks: true,
            first: self.first,
            end: self.end(),
            requires_archived: self.requires_archived,
        }))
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
        let blocks = decode::<Increment>(&response).map(|it| it.blocks).unwrap_or_default();
        let clipped = Content::of_blocks(blocks.into()).clip(from..=self.end());
        Ok(clipped.map(|content| content.bytes).unwrap_or_default())
    }
}
