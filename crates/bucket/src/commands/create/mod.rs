//! Makes a backup from the archive of a node.
//!
//! It neither reads nor writes again the segments that the newest backup or an unfinished one
//! already has. It replays all other records before they count, so that it notices a lying node.
//!
//! If the newest backup was not verified, it reads that one back first, and replaces what is
//! damaged. That read skips what a verified backup shares with it, unless a verification has found
//! damage.
//!
//! A running backup periodically lists its segments in a resume marker in the bucket. Each node has
//! other segments of the same records, because a checkpoint has the signatures that reached that
//! node first. So without the marker, an interrupted backup would start again at the next node.

mod encryption;
mod reuse;

pub use encryption::check_encryption;

mod pace;
mod upload;

use crate::{
    BackupError,
    commands::{locks::extend_locks_of, repair::adopt::prepend_older_records},
    format::{
        manifest::{Manifest, Object, VERSION_3, is_merged},
        tail::TailRecords,
        view::{ManifestView, Part},
    },
    inventory::attach_orders,
    replay::check::check_snapshot,
    repository::Repository,
    stores::{expired_segments, note_of},
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_control::{
    archive::{ArchiveClient, ArchiveInfo},
    client::ControlError,
};
use cretoai_types::{EpochPin, Hash, decode, encode};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use pace::Pace;
use reuse::{Writer, known};
use serde::Serialize;
use std::{pin::pin, time::Duration};
use tracing::{info, warn};
use upload::{Made, Upload};

/// The number of segments that are uploaded at a time. Two more are in memory: one is replayed
/// while the next one is read.
pub const UPLOADS: usize = 3;
/// The most requests to a node for one segment.
const MAX_ATTEMPTS: u32 = 5;
/// The pause after the first failed request. It grows by this much with each further one.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// The default of [`ArchiveSource::grace`]. One segment at the minimum rate takes less.
const DEFAULT_GRACE: Duration = Duration::from_secs(300);
/// The interval of the keep-alive requests to the node while the backup waits for the bucket.
const AWAKE: Duration = Duration::from_secs(120);

/// The open archive of a node.
#[async_trait]
pub trait ArchiveSource: Sync {
    /// Returns the encoded [`Lineage`].
    async fn lineage(&self) -> Result<Bytes, ControlError>;
    /// Returns the frames of one segment, starting at the record `from`.
    async fn records(&self, from: u64) -> Result<Bytes, ControlError>;
    /// Returns the archive's range and format.
    async fn info(&self) -> Result<ArchiveInfo, ControlError>;
    /// Returns the blocks of one segment, starting at the record `from`. It is called only if
    /// [`Self::info`] says that the archive has blocks.
    async fn blocks(&self, from: u64) -> Result<Bytes, ControlError> {
        self.records(from).await
    }
    /// Returns the encoded snapshot, if there is one.
    async fn snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(None)
    }
    /// Returns the encoded tail, if the archive lacks records that were final when it was opened.
    async fn tail(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(None)
    }
    /// Returns the time by which the node may fall behind the minimum rate before a backup fails.
    fn grace(&self) -> Duration {
        DEFAULT_GRACE
    }
}

#[async_trait]
impl ArchiveSource for ArchiveClient {
    async fn lineage(&self) -> Result<Bytes, ControlError> {
        Self::lineage(self).await
    }

    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        Self::records(self, from).await
    }

    async fn info(&self) -> Result<ArchiveInfo, ControlError> {
        Self::info(self).await
    }

    async fn blocks(&self, from: u64) -> Result<Bytes, ControlError> {
        Self::blocks(self, from).await
    }

    async fn snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        Self::snapshot(self).await
    }

    async fn tail(&self) -> Result<Option<Bytes>, ControlError> {
        Self::tail(self).await
    }
}

/// The chain and node that a backup is made of.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The chain.
    pub chain_id: Hash,
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node.
    pub node: String,
    /// When the archive was opened. It lacks what became final later.
    pub opened_at: Timestamp,
}

/// A finished backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Created {
    /// The ID of the backup.
    pub id: String,
    /// The first sequence of the backup.
    pub first: u64,
    /// The last sequence that has expired in the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expired: Option<u64>,
    /// The last sequence of the backup.
    pub sequence: u64,
    /// The chain hash after the last record.
    pub chain_hash: String,
    /// The number of payloads.
    pub payloads: u64,
    /// The bytes that the backup takes in the bucket.
    pub size: u64,
    /// The bytes that were new.
    pub new_data: u64,
    /// The bytes that a node needs at least to restore it.
    pub restore_size: u64,
    /// The epoch whose validators signed the end of the backup, as a pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The final records after its last sequence, if the chain could sign no checkpoint for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tail: Option<TailRecords>,
    /// Problems with the bucket that did not prevent the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Created {
    /// Reports the records up to `executed` that the backup lacks, if the node has supplied no
    /// tail. It adds a warning, and stores their range in the bucket as an unproved tail.
    /// `executed` is the last record that the node had executed before the backup.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn naming_records_up_to(
        mut self,
        executed: u64,
        repository: &Repository,
    ) -> Result<Self, BackupError> {
        let tail = TailRecords { first: self.sequence + 1, last: self.sequence, executed };
        if let Some(warning) = tail.unproved_warning().filter(|_| self.tail.is_none()) {
            warn!("{warning}");
            self.warnings.push(warning);
            self.tail = Some(repository.tails().write_unproved(tail).await?);
        }
        Ok(self)
    }
}

/// Reads the archive of `node` and makes a backup of it in `repository`.
///
/// # Errors
/// [`BackupError`]; then there is no backup, and the next one goes on with what was uploaded.
pub async fn create(
    node: &dyn ArchiveSource,
    repository: &Repository,
    subject: Subject,
) -> Result<Created, BackupError> {
    Ok(create_with_outcome(node, repository, subject).await?.created)
}

/// The result of [`create_with_outcome`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// The backup.
    pub created: Created,
    /// The warning that the Object Locks were not extended. It is also among the backup's warnings.
    pub lock_warning: Option<String>,
}

/// Makes a backup like [`create`], and also returns the warning about Object Locks by itself, so
/// that the caller can act on it.
///
/// # Errors
/// Those of [`create`].
pub async fn create_with_outcome(
    node: &dyn ArchiveSource,
    repository: &Repository,
    subject: Subject,
) -> Result<Outcome, BackupError> {
    // The archiver lists by itself, and its verification would discard an assumed index.
    let view = repository.assuming_verified(!is_merged(&subject.cluster));
    match attempt(node, &view, subject.clone()).await {
        // The copy to a new key has marked all unreadable objects, so they are replaced now.
        Err(error) if error.is_unreadable() => {
            warn!(%error, "starting the backup again without this object");
            attempt(node, repository, subject).await
        }
        created => created,
    }
}

/// Makes one attempt at a backup. The manifest is published after all that it names, so a failed
/// attempt leaves no backup.
async fn attempt(
    node: &dyn ArchiveSource,
    repository: &Repository,
    subject: Subject,
) -> Result<Outcome, BackupError> {
    let encoded = tried(|| node.lineage()).await?;
    let lineage: Lineage =
        decode(&encoded).map_err(|error| BackupError::Archive(error.to_string()))?;
    repository.trust().check_pin("the node's archive", &lineage)?;
    Box::pin(check_encryption(repository, &subject.cluster, &lineage)).await?;

    let ArchiveInfo { blocks, first, requires_archived, .. } = tried(|| node.info()).await?;
    if crate::guard!(NewArchiveOwesAll, requires_archived) {
        repository.markers().require_whole_ledger().await?;
    }

    // Find the segments in the bucket that this backup can reuse.
    let cutoff = if blocks { repository.cutoffs().newest(&subject.cluster).await? } else { None };
    let is_archiver = is_merged(&subject.cluster);
    let writer =
        Writer { blocks, is_archiver, cutoff: cutoff.as_ref().map(|cutoff| cutoff.sequence) };
    let mut known = awake(node, AWAKE, Box::pin(known(repository, &lineage, writer))).await?;
    let expired = crate::stores::expired(cutoff.as_ref(), known.start, &known.parts);
    // A node may still have records that have expired in the bucket.
    let first = first.max(expired.saturating_add(1));

    let lineage = with_ancestors(repository, &known.lineages, lineage).await?;
    let certificates = Bytes::from(encode(&lineage));

    // The snapshot is checked before any record is uploaded.
    let snapshot = if blocks { tried(|| node.snapshot()).await? } else { None };
    if let Some(snapshot) = &snapshot {
        check_snapshot(&lineage, subject.chain_id, snapshot).map_err(BackupError::Archive)?;
    }

    let empty = ManifestView {
        version: Manifest::least_version(&lineage),
        chain_id: subject.chain_id,
        cluster: subject.cluster,
        node: subject.node,
        made_at: subject.opened_at,
        sequence: 0,
        chain_hash: Hash::ZERO,
        lineage: repository.blobs().describe(&certificates),
        snapshot: None,
        erasures: Vec::new(),
        pages: Vec::new(),
        start: None,
        parts: Vec::new(),
    };
    let pace = Pace::new(&empty.node, node.grace());
    let upload = Upload { node, pace, blocks, first, repository, lineage: &lineage, empty };
    let Made { mut manifest, mut new_data } = upload.run(&mut known).await?;

    // The cutoff may have moved during the upload.
    let cutoff =
        if blocks { repository.cutoffs().reencrypt(&manifest.cluster).await? } else { None };
    let expired = repository.cutoffs().expired_up_to(cutoff.as_ref(), &mut manifest).await?;
    manifest.skip(expired_segments(&manifest, expired));
    new_data += awake(node, AWAKE, reencrypt(repository, &mut manifest)).await?;
    if manifest.start.is_some_and(|start| start.sequence > expired) {
        // The future is large, and rarely needed.
        let older = Box::pin(prepend_older_records(repository, &mut manifest, &lineage));
        awake(node, AWAKE, older).await?;
    }

    let signed_by = lineage.0.last().and_then(|chain| {
        let epoch = chain.checkpoint.as_ref()?.state.epoch;
        Some(EpochPin { epoch, validators: chain.signing_validators(epoch)? }.to_string())
    });
    let (object, is_new) = repository.blobs().write(certificates).await?;
    manifest.lineage = object;
    new_data += if is_new { object.stored } else { 0 };
    if let Some(snapshot) = snapshot {
        let (object, is_new) = repository.blobs().write(snapshot).await?;
        manifest.snapshot = Some(object);
        new_data += if is_new { object.stored } else { 0 };
    }

    // A restored chain has its ancestors' orders at any protocol version.
    let is_restored = lineage.0.iter().any(|chain| chain.genesis.genesis.origin.is_some());
    if blocks && (manifest.version >= VERSION_3 || is_restored) {
        attach_orders(repository, &mut manifest, &lineage).await?;
    }
    manifest.set_version();
    if known.doubt {
        // The marks of the objects that were rewritten are obsolete.
        repository.blobs().recheck_unreadable().await?;
    }

    // The tail precedes the manifest, so that no restore finds the backup without it.
    let tail = Box::pin(store_tail(node, repository, &lineage)).await?;
    if let Some(tail) = tail {
        manifest.announce_tail(tail);
    }
    let id = repository.manifests().publish_view(&manifest).await?;
    info!(id, sequence = manifest.sequence, "backup created");

    let lost = known.lost.map(|lost| match manifest.start {
        None => format!("replaced a lost object: {lost}"),
        Some(_) => format!("an object was lost: {lost}"),
    });
    let stored_tail =
        tail.filter(|tail| tail.first <= tail.last).map(|TailRecords { first, last, .. }| {
            format!(
                "no checkpoint covers the final records {first} to {last}, so they are stored as a \
             tail; after a restore, `resubmit` writes their events"
            )
        });
    let unproved_tail = tail.and_then(TailRecords::unproved_warning);
    let mut warnings = Vec::from_iter([unproved_tail, stored_tail, lost].into_iter().flatten());
    warnings.extend(manifest.start.filter(|start| start.sequence > expired).map(|_| {
        let location =
            if is_restored { "pruned, or in the archive of an earlier chain" } else { "pruned" };
        format!(
            "the backup starts at sequence {}; earlier records are {location}",
            manifest.first()
        )
    }));

    // Extending the locks takes a request per object, and an archiver may merge every few minutes.
    // So it extends them only once a day.
    let day = |time: Timestamp| time.as_second() / 86_400;
    let is_locked = writer.is_archiver && known.merged_at.map(day) == Some(day(manifest.made_at));
    let lock_warning = if is_locked { None } else { extend_locks_of(repository, &id).await.err() };
    warnings.extend(lock_warning.clone());
    warnings.iter().for_each(|warning| warn!("{warning}"));

    if let Err(error) = repository.manifests().remove_note(&note_of(&manifest.cluster)).await {
        info!(%error, "cannot remove the resume marker; prune removes it later");
    }

    let created = Created {
        id,
        sequence: manifest.sequence,
        chain_hash: manifest.chain_hash.to_string(),
        payloads: manifest.payloads(),
        size: manifest.stored(),
        new_data,
        first: manifest.first(),
        expired: (expired > 0).then_some(expired),
        restore_size: manifest.restore_size(),
        signed_by,
        tail,
        warnings,
    };
    Ok(Outcome { created, lock_warning })
}

/// Stores the node's tail, if it has one. `lineage` must have been verified.
async fn store_tail(
    node: &dyn ArchiveSource,
    repository: &Repository,
    lineage: &Lineage,
) -> Result<Option<TailRecords>, BackupError> {
    let Some((encoded, chain)) = tried(|| node.tail()).await?.zip(lineage.0.last()) else {
        return Ok(None);
    };
    let tail =
        decode(&encoded).map_err(|error| BackupError::Archive(format!("its tail: {error}")))?;
    repository.tails().write_verified(chain, tail).await.map(Some)
}

/// Copies reused segments to the current key, so that a backup needs only one key even if the nodes
/// have pruned its oldest records. Returns the bytes that were written.
///
/// A copy's name is known beforehand, so an interrupted run skips what the bucket has.
async fn reencrypt(
    repository: &Repository,
    manifest: &mut ManifestView,
) -> Result<u64, BackupError> {
    let key = repository.keys().current_id();
    if manifest.parts.iter().all(|part| part.key() == key) {
        return Ok(0);
    }

    repository.pages().load_records(manifest, 0..=u64::MAX).await?;
    let repository = &repository.assuming_verified(false);
    let listing = &repository.objects().listing().await?;
    let objects = Vec::from_iter(manifest.segments().map(|segment| segment.object));

    let copies = stream::iter(objects).map(|object| async move {
        if let Some(copy) =
            listing.unrecorded(&Object { key, ..object }).filter(|_| object.key != key)
        {
            return Ok(Ok((copy, false)));
        }
        if object.key == key {
            return Ok(Ok((object, false)));
        }
        match repository.blobs().get(&object).await {
            Err(error) if error.is_unreadable() => Ok(Err(error)),
            content => repository.blobs().write(content?).await.map(Ok),
        }
    });
    let copies: Vec<Result<_, BackupError>> = copies.buffered(UPLOADS).try_collect().await?;

    let mut written = 0;
    let segments = manifest.parts.iter_mut().filter_map(Part::segment_mut);
    for (segment, copy) in segments.zip(copies) {
        let (object, is_new) = copy?;
        segment.object = object;
        written += if is_new { object.stored } else { 0 };
    }
    Ok(written)
}

/// Adds the certificates of the earlier chains to `lineage`. A validator that has joined a restored
/// chain has none of them, but the chain's existing backups do. `backups` are the objects with the
/// certificates of those backups.
async fn with_ancestors(
    repository: &Repository,
    backups: &[Object],
    mut lineage: Lineage,
) -> Result<Lineage, BackupError> {
    if lineage.0.first().is_none_or(|chain| chain.genesis.genesis.origin.is_none()) {
        return Ok(lineage);
    }

    for object in backups {
        let content = match repository.blobs().get(object).await {
            Err(error) if error.is_unreadable() => {
                warn!(%error, "cannot read earlier chains' certificates; trying another backup");
                continue;
            }
            content => content?,
        };
        if let Ok(Lineage(mut chains)) = decode(&content) {
            chains.pop();
            chains.append(&mut lineage.0);
            return Ok(Lineage(chains));
        }
    }
    Ok(lineage)
}

/// Runs `work`, and sends the node a request after each `pause`, because a node closes an archive
/// that nobody reads.
async fn awake<T>(node: &dyn ArchiveSource, pause: Duration, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        if let Ok(output) = tokio::time::timeout(pause, &mut work).await {
            return output;
        }
        if let Err(error) = node.lineage().await {
            warn!(%error, "the node may close its archive");
        }
    }
}

/// Sends a request to a node, at most [`MAX_ATTEMPTS`] times. A rejection is final, unless it is a
/// server error.
async fn tried<T, F>(request: impl Fn() -> F) -> Result<T, BackupError>
where
    F: Future<Output = Result<T, ControlError>>,
{
    let mut attempts = 1;
    loop {
        match request().await {
            Ok(response) => return Ok(response),
            Err(error @ ControlError::Refused { status, .. }) if !status.is_server_error() => {
                return Err(error.into());
            }
            Err(error) if attempts >= MAX_ATTEMPTS => return Err(error.into()),
            Err(error) => warn!(%error, "request to the node failed; retrying"),
        }

        tokio::time::sleep(RETRY_BACKOFF * attempts).await;
        attempts += 1;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::commands::verify::mark_verified;
    use crate::{
        commands::create::reuse::Known,
        format::{key::BackupKey, manifest::Segment},
    };
    use cretoai_control::keys::SecretKey;
    use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
    use std::sync::Arc;
    use tokio::net::TcpListener;

    async fn known(repository: &Repository) -> Result<Known, BackupError> {
        super::known(repository, &Lineage(Vec::new()), Writer::default()).await
    }

    /// A backup of one segment.
    fn manifest(second: i64, object: Object) -> Manifest {
        let last = second.unsigned_abs();
        Manifest {
            version: crate::format::manifest::VERSION,
            chain_id: Hash::ZERO,
            cluster: String::new(),
            node: String::new(),
            made_at: Timestamp::from_second(second).unwrap(),
            sequence: last,
            chain_hash: Hash::ZERO,
            lineage: object,
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: vec![Segment {
                object,
                last,
                chain_hash: Hash::ZERO,
                payloads: 4,
                blocks: false,
            }],
        }
    }

    /// Makes such a backup. Returns its id and its object.
    async fn backup(
        repository: &Repository,
        second: i64,
        content: &'static [u8],
    ) -> (String, Object) {
        let (object, _) = repository.blobs().write(Bytes::from_static(content)).await.unwrap();
        (repository.manifests().publish(&manifest(second, object)).await.unwrap(), object)
    }

    #[tokio::test]
    async fn a_manifest_that_the_server_refuses_as_written_already_is_read_back() {
        let store = Arc::new(InMemory::new());
        let bucket = Repository::new(store.clone(), "bucket", "", Hash::ZERO, None);
        let (id, object) = backup(&bucket, 1, b"records").await;
        let again = bucket.manifests().publish(&manifest(1, object)).await;
        assert_eq!(again.unwrap(), id, "the first answer was lost");
        let location = Path::from(format!("{}/backups/{id}.json", Hash::ZERO));
        store.put(&location, "another write".into()).await.unwrap();
        assert_eq!(bucket.manifests().publish(&manifest(1, object)).await.unwrap(), id);
        assert_eq!(
            bucket.backups().manifest(&id).await.unwrap(),
            manifest(1, object),
            "it is repaired"
        );
    }

    #[tokio::test]
    async fn a_backup_builds_on_the_verified_one_if_the_end_of_the_newest_is_unreadable() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (id, _) = backup(&bucket, 1, b"until monday").await;
        mark_verified(&bucket, &id).await.unwrap();
        let (_, lost) = backup(&bucket, 2, b"until tuesday").await;
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last(), 2);
        bucket.blobs().remove(&lost.name()).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last(), 1);
    }

    #[tokio::test]
    async fn only_the_archiver_rewrites_a_last_segment_of_a_mebibyte() {
        static CONTENT: [u8; 1 << 20] = [0; 1 << 20];
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        backup(&bucket, 1, &CONTENT).await;
        for is_archiver in [false, true] {
            let writer = Writer { blocks: true, is_archiver, cutoff: None };
            let known = super::known(&bucket, &Lineage(Vec::new()), writer).await.unwrap();
            assert_eq!((known.rest.is_some(), known.parts.is_empty()), (is_archiver, is_archiver));
        }
    }

    #[tokio::test]
    async fn a_backup_builds_on_an_unfinished_one_unless_that_is_damaged() {
        let store = Arc::new(InMemory::new());
        let bucket = Repository::new(store.clone(), "bucket", "", Hash::ZERO, None);
        backup(&bucket, 1, b"until monday").await;
        let (object, _) = bucket.blobs().write("until tuesday".into()).await.unwrap();
        bucket.manifests().note_view(&manifest(2, object).to_view()).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last(), 2);
        let location = format!("{}/unfinished/{}", Hash::ZERO, note_of(""));
        let note = store.get(&Path::from(location.as_str())).await.unwrap().bytes().await.unwrap();
        let other = String::from_utf8(note.into()).unwrap().replace("\"last\": 2", "\"last\": 3");
        store.put(&Path::from(location), other.into()).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last(), 1);
    }

    #[tokio::test]
    async fn a_backup_does_not_build_on_that_of_a_node_that_was_behind() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (id, object) = backup(&bucket, 3, b"records").await;
        mark_verified(&bucket, &id).await.unwrap();
        let mut behind = manifest(4, object);
        behind.sequence = 1;
        behind.segments[0].last = 1;
        let id = bucket.manifests().publish(&behind).await.unwrap();
        mark_verified(&bucket, &id).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last(), 3);
    }

    #[tokio::test]
    async fn each_owner_of_a_chain_goes_on_after_the_newest_backup_with_its_key() {
        let store = Arc::new(InMemory::new());
        let owner = |digits: &str| {
            let key = BackupKey::read(&digits.repeat(32)).unwrap();
            Repository::new(store.clone(), "bucket", "", Hash::ZERO, Some(key))
        };
        let owners = [owner("01"), owner("02")];
        for (second, owner) in (1..).zip(&owners) {
            backup(owner, second, b"records").await;
        }
        for owner in &owners {
            let rest = known(owner).await.unwrap().rest.unwrap();
            assert_eq!(rest.key(), owner.keys().current_id());
        }
    }

    #[tokio::test]
    async fn a_node_is_asked_for_something_while_an_upload_takes_long() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let key = SecretKey::from_seed(&[1; 32]).unwrap();
        let node = ArchiveClient::new(key, listener.local_addr().unwrap(), Hash::ZERO);
        let upload = tokio::spawn(async move {
            for _ in 0..2 {
                drop(listener.accept().await.unwrap());
            }
        });
        awake(&node, Duration::from_millis(1), upload).await.unwrap();
    }
}
