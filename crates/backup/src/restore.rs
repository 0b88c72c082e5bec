//! Brings a backup into nodes that have no chain yet.
//!
//! This program verifies the backup, and each node verifies it once more: no node believes the
//! bucket, this program or another node. An interrupted restore continues at the progress of each
//! node.

use crate::{
    BackupError,
    history::{self, Trust},
    manifest::Manifest,
    point::{Mark, Point, Search},
    repository::Repository,
    verify::{Check, Verified, decode_lineage, expect, read, segments},
};
use bytes::Bytes;
use cretoai_archive::{Frame, Lineage};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::{CheckpointCertificate, Hash, encode};
use futures::{TryStreamExt, future::try_join_all};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tracing::{info, warn};

/// A node, and the last record that it has.
struct Place {
    client: ArchiveClient,
    sequence: AtomicU64,
}

/// Brings the backup `id` into all `nodes`, whole or up to the last checkpoint before `point`. With
/// `expected`, the backup must end at that chain hash. Returns what the nodes have then.
///
/// # Errors
/// [`BackupError`]. The same call continues the restore.
pub async fn restore(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    point: Option<Point>,
    nodes: Vec<ArchiveClient>,
) -> Result<Verified, BackupError> {
    let manifest = repository.manifest(id).await?;
    expect(id, &manifest, expected)?;
    let backups = match repository.backups().await {
        // Credentials for a restore may allow reading alone.
        Err(BackupError::Bucket { why, .. }) if why.contains("403 Forbidden") => {
            warn!(why, "cannot list the bucket, so conflicting backups go unnoticed");
            Vec::new()
        }
        backups => backups?,
    };
    // Naming the chain hash selects one history.
    let trust = repository.trust();
    let trusting = Trust { confirmed: expected.or(trust.confirmed), ..trust };
    history::check(&repository.clone().with_trust(trusting), id, &manifest, &backups).await?;
    let lineage = repository.get(&manifest.lineage).await?;
    has_checkpoint(id, &decode_lineage(id, &manifest, &lineage)?)?;
    let Some(point) = point else {
        let places = Arc::new(begin(nodes, &lineage).await?);
        return read(repository, id, &manifest, |segment, content| {
            let places = Arc::clone(&places);
            async move { bring(&places, segment.last, &content).await }
        })
        .await;
    };
    let (verified, checkpoint) = find(repository, id, &manifest, &lineage, point).await?;
    let lineage = decode_lineage(id, &manifest, &lineage)?.up_to(checkpoint);
    let places = begin(nodes, &encode(&lineage).into()).await?;
    let mut segments = pin!(segments(repository, &manifest.segments));
    while let Some((segment, content)) = segments.try_next().await? {
        if segment.last >= verified.sequence {
            let end = place_after(&content, verified.sequence);
            bring(&places, verified.sequence, &content.slice(..end)).await?;
            break;
        }
        bring(&places, segment.last, &content).await?;
    }
    Ok(verified)
}

/// Refuses a backup that no chain can continue. The nodes would take all of it, and their operator
/// would wait for its checkpoint for ever.
fn has_checkpoint(id: &str, lineage: &Lineage) -> Result<(), BackupError> {
    let Some(newest) = lineage.0.last().filter(|chain| chain.checkpoint.is_none()) else {
        return Ok(());
    };
    let fix = match &newest.genesis.genesis.origin {
        Some(origin) => format!(
            "restore the one with which that chain began, of chain {} up to sequence {}",
            origin.chain_id,
            origin.sequence()
        ),
        None => "there is nothing in it, so begin a chain without spec.bootstrap".to_owned(),
    };
    Err(BackupError::Early { id: id.to_owned(), fix })
}

/// Verifies the whole backup, and finds the last checkpoint before `point`. Returns the part up to
/// there.
async fn find(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    lineage: &[u8],
    point: Point,
) -> Result<(Verified, CheckpointCertificate), BackupError> {
    let lineage = decode_lineage(id, manifest, lineage)?;
    let mut search = Search::begin(id, manifest, &lineage, point)?;
    let mut check = Check::begin(id, manifest, &lineage)?;
    let mut segments = pin!(segments(repository, &manifest.segments));
    while let Some((segment, content)) = segments.try_next().await? {
        check.take(&segment, &content, |mark| search.pass(mark))?;
    }
    let whole = check.finish()?;
    let Mark { checkpoint, payloads, time } = search.end(id)?;
    let part = Verified {
        sequence: checkpoint.state.sequence.0,
        chain_hash: checkpoint.state.chain_hash.to_string(),
        payloads,
        time,
        ..whole
    };
    Ok((part, checkpoint))
}

/// Hands the certificates to the nodes.
async fn begin(nodes: Vec<ArchiveClient>, lineage: &Bytes) -> Result<Vec<Place>, BackupError> {
    let places = nodes.into_iter().map(|client| async move {
        let sequence = client.put_lineage(lineage.clone()).await?.sequence;
        Ok(Place { client, sequence: AtomicU64::new(sequence) })
    });
    try_join_all(places).await
}

/// Brings to each node the records that it lacks. They end with `last`.
async fn bring(places: &[Place], last: u64, content: &Bytes) -> Result<(), BackupError> {
    let brought = places.iter().map(|place| async move {
        let has = place.sequence.load(Ordering::Relaxed);
        if has < last {
            let lacks = content.slice(place_after(content, has)..);
            let restored = place.client.put_records(lacks).await?;
            place.sequence.store(restored.sequence, Ordering::Relaxed);
        }
        Ok::<_, BackupError>(())
    });
    try_join_all(brought).await?;
    info!(sequence = last, "restored");
    Ok(())
}

/// Where the first record after `sequence` begins. The content was verified already.
fn place_after(content: &[u8], sequence: u64) -> usize {
    let mut at = 0;
    while let Some(Ok(Some((frame, length)))) = content.get(at..).map(Frame::read) {
        if matches!(&frame, Frame::Record(record) if record.proposal.sequence.0 > sequence) {
            break;
        }
        at += length;
    }
    at
}
