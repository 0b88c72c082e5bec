//! Makes a backup from the archive of a node. It neither reads nor writes again the segments that
//! the newest backup or an unfinished one has already. It replays the rest before anything of it
//! counts, so that it notices a lying node. If the newest backup was not verified, it reads that
//! one back first, and replaces what is damaged.
//!
//! Once in a while a backup notes its segments in the bucket. Each node has other segments of the
//! same records, because a checkpoint has the signatures that came to that node first. So without
//! the note a backup that breaks off would begin anew at the next node.

use crate::{
    BackupError,
    manifest::{Manifest, Object, Segment, VERSION},
    repository::{Repository, note_of},
    reuse::{Known, known},
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{ArchiveError, Frame, Frames, Lineage, Replay};
use cretoai_control::{archive::ArchiveClient, client::ControlError, keys::MlDsa87};
use cretoai_types::{EpochPin, Hash, Sequence, decode, encode};
use jiff::Timestamp;
use serde::Serialize;
use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::{JoinSet, spawn_blocking};
use tracing::{info, warn};

/// Segments that are uploaded at a time. Two more are in memory: one is replayed while the next one
/// is read.
pub const UPLOADS: usize = 3;
/// The number of requests for one segment, and the pause between them.
const TRIES: u32 = 5;
const WAIT: Duration = Duration::from_secs(2);
/// How often the node is asked for something while only the bucket is at work.
const AWAKE: Duration = Duration::from_secs(120);
/// The least time between two notes about the segments of an unfinished backup.
const NOTES: Duration = Duration::from_secs(60);

/// The open archive of a node.
#[async_trait]
pub trait ArchiveSource: Sync {
    /// The encoded [`Lineage`].
    async fn lineage(&self) -> Result<Bytes, ControlError>;
    /// The frames of one segment, starting at the record `from`.
    async fn records(&self, from: u64) -> Result<Bytes, ControlError>;
}

#[async_trait]
impl ArchiveSource for ArchiveClient {
    async fn lineage(&self) -> Result<Bytes, ControlError> {
        Self::lineage(self).await
    }

    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        Self::records(self, from).await
    }
}

/// The chain and node that a backup is made of.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The chain.
    pub chain_id: Hash,
    /// The cluster, for people.
    pub cluster: String,
    /// The node, for people.
    pub node: String,
    /// When the archive was opened. It lacks what became final later.
    pub opened_at: Timestamp,
}

/// A finished backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Created {
    /// The backup.
    pub id: String,
    /// Its last sequence.
    pub sequence: u64,
    /// The chain hash there.
    pub chain_hash: String,
    /// The number of payloads.
    pub payloads: u64,
    /// The bytes that it takes in the bucket.
    pub size: u64,
    /// The bytes that were new.
    pub new_data: u64,
    /// The epoch whose validators signed the end of the backup, as a pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// Problems with the bucket that did not prevent the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Uploads, each with the place of its segment, the object and whether that was new.
type Uploads = JoinSet<(usize, Result<(Object, bool), BackupError>)>;

/// Reads the archive of `node` and makes a backup of it in `repository`.
///
/// # Errors
/// [`BackupError`]; then there is no backup, and the next one goes on with what was uploaded.
pub async fn create(
    node: &dyn ArchiveSource,
    repository: &Repository,
    subject: Subject,
) -> Result<Created, BackupError> {
    let encoded = tried(|| node.lineage()).await?;
    let lineage: Lineage =
        decode(&encoded).map_err(|error| BackupError::Archive(error.to_string()))?;
    repository.trust().check_pin("the node's archive", &lineage)?;
    let mut known = awake(node, AWAKE, known(repository, &lineage)).await?;
    let lineage = completed(repository, &known.lineages, lineage).await?;
    let certificates = Bytes::from(encode(&lineage));
    let (hash, bytes) = (Hash::of_bytes(&certificates), certificates.len() as u64);
    let empty = Manifest {
        version: VERSION,
        chain_id: subject.chain_id,
        cluster: subject.cluster,
        node: subject.node,
        made_at: subject.opened_at,
        sequence: 0,
        chain_hash: Hash::ZERO,
        lineage: Object { hash, bytes, stored: 0, key: repository.key_id() },
        segments: Vec::new(),
    };
    let mut made = records(node, repository, &lineage, &empty, &known).await;
    if is_pruned(&made)
        && let Some(rest) = known.rest.take()
    {
        info!(sequence = rest.last, "the node pruned records of the last segment; reusing it");
        known.segments.push(rest);
        made = records(node, repository, &lineage, &empty, &known).await;
    }
    let lost = known.lost.take();
    if let Some(lost) = lost.as_ref().filter(|_| is_pruned(&made)) {
        return Err(BackupError::Irreplaceable(lost.clone()));
    }
    let made = match made {
        // The newest backup is of a history that this node does not know.
        Err(BackupError::Archive(why)) if !known.segments.is_empty() => {
            warn!(why, "the node does not continue the newest backup; making a whole one");
            (known.segments, known.rest) = (Vec::new(), None);
            records(node, repository, &lineage, &empty, &known).await?
        }
        made => made?,
    };
    let Made { mut manifest, new_data } = made;
    let signed_by = lineage.0.last().and_then(|chain| {
        let epoch = chain.checkpoint.as_ref()?.state.epoch;
        Some(EpochPin { epoch, validators: chain.signing_validators(epoch)? }.to_string())
    });
    let (lineage, new) = repository.put(certificates, known.doubt).await?;
    manifest.lineage = lineage;
    let id = repository.publish(&manifest).await?;
    info!(id, sequence = manifest.sequence, "backup created");
    let mut warnings = Vec::from_iter(lost.map(|lost| format!("replaced a lost object: {lost}")));
    if let Err(why) = repository.extend_locks(&id, &manifest).await {
        warnings.push(format!(
            "Object Lock was not extended on reused objects; allow s3:GetObjectRetention and \
             s3:PutObjectRetention ({why})"
        ));
    }
    warnings.iter().for_each(|warning| warn!("{warning}"));
    if let Err(error) = repository.remove_note(&note_of(&manifest.cluster)).await {
        info!(%error, "cannot remove the resume marker; prune removes it later");
    }
    Ok(Created {
        id,
        sequence: manifest.sequence,
        chain_hash: manifest.chain_hash.to_string(),
        payloads: manifest.payloads(),
        size: manifest.stored(),
        new_data: new_data + if new { lineage.stored } else { 0 },
        signed_by,
        warnings,
    })
}

/// Whether the node has deleted a record that it was asked for.
fn is_pruned(made: &Result<Made, BackupError>) -> bool {
    matches!(
        made,
        Err(BackupError::Node(ControlError::Refused { code, .. })) if code == "pruned"
    )
}

/// Completes the certificates of a validator that joined a restored chain: it has nothing of the
/// chains before, and the `backups` of this one have their certificates, too.
async fn completed(
    repository: &Repository,
    backups: &[Object],
    mut lineage: Lineage,
) -> Result<Lineage, BackupError> {
    if lineage.0.first().is_none_or(|chain| chain.genesis.genesis.origin.is_none()) {
        return Ok(lineage);
    }
    for object in backups {
        let content = match repository.get(object).await {
            Err(error) if error.is_lost() => {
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

/// A backup that lacks only its certificates.
struct Made {
    manifest: Manifest,
    new_data: u64,
}

/// The note in the bucket about an unfinished backup.
struct Note {
    /// The number of its segments.
    segments: usize,
    written: Option<Instant>,
}

impl Note {
    /// Notes the segments that are uploaded. Only the first ones that are `certified` count: a
    /// checkpoint came after them, so that every honest node continues them.
    async fn write(&mut self, repository: &Repository, manifest: &Manifest, certified: usize) {
        let certified = manifest.segments.iter().take(certified);
        let segments = certified.take_while(|segment| segment.object.bytes > 0).count();
        let is_recent = self.written.is_some_and(|written| written.elapsed() < NOTES);
        if segments <= self.segments || is_recent {
            return;
        }
        let mut unfinished = manifest.clone();
        unfinished.segments.truncate(segments);
        match repository.note(&unfinished).await {
            Ok(()) => self.segments = segments,
            Err(error) => warn!(%error, "cannot write the resume marker"),
        }
        self.written = Some(Instant::now());
    }
}

async fn records(
    node: &dyn ArchiveSource,
    repository: &Repository,
    lineage: &Lineage,
    empty: &Manifest,
    known: &Known,
) -> Result<Made, BackupError> {
    let doubt = known.doubt;
    let wrong = |why: String| BackupError::Archive(why);
    let mut replay = Replay::begin(lineage, empty.chain_id, Arc::new(MlDsa87))
        .map_err(|error| wrong(error.to_string()))?;
    let end = replay.end();
    let mut manifest = Manifest { sequence: end.0.0, chain_hash: end.1, ..empty.clone() };
    // Another owner of the chain may have a newer backup already, of a node that was further.
    let reached = known.segments.iter().filter(|segment| segment.last <= end.0.0);
    manifest.segments.extend(reached);
    if let Some(last) = manifest.segments.last() {
        replay = replay.after(Sequence(last.last), last.chain_hash, last.payloads);
        info!(sequence = last.last, "resuming after the existing segments");
    }
    if replay.sequence() == end.0 && replay.chain_hash() != end.1 {
        return Err(wrong(format!("the newest backup has another record {}", end.0)));
    }
    let (mut uploads, mut new_data) = (Uploads::new(), 0);
    let (mut note, mut certified) = (Note { segments: known.count, written: None }, 0);
    let mut next = segment_after(node, replay.sequence(), end.0).await?;
    while let Some(content) = next {
        let from = replay.sequence().next();
        let frames = Frames::of(&content).collect::<Result<Vec<_>, _>>();
        let frames = frames.map_err(|error| wrong(error.to_string()))?;
        let last = frames.iter().rev().find_map(|frame| match frame {
            Frame::Record(record) => Some(record.proposal.sequence),
            Frame::Vertex(_) | Frame::Unsigned(_) | Frame::Checkpoint(_) => None,
        });
        let last = last.ok_or_else(|| wrong(format!("record {from} did not come")))?;
        let replayed = spawn_blocking(move || {
            let mut has_checkpoint = false;
            for frame in frames {
                has_checkpoint |= replay.take(frame)?.checkpoint.is_some();
            }
            Ok::<_, ArchiveError>((replay, has_checkpoint))
        });
        let (read, replayed) = tokio::join!(segment_after(node, last, end.0), replayed);
        let replayed = replayed.map_err(|error| wrong(format!("the replay: {error}")))?;
        let (replayed, has_checkpoint) = replayed.map_err(|error| wrong(error.to_string()))?;
        replay = replayed;
        next = read?;
        info!(sequence = %replay.sequence(), of = %end.0, "read");
        if uploads.len() >= UPLOADS {
            new_data += awake(node, AWAKE, landed(&mut uploads, &mut manifest.segments)).await?;
            awake(node, AWAKE, note.write(repository, &manifest, certified)).await;
        }
        let place = manifest.segments.len();
        if has_checkpoint {
            certified = place;
        }
        manifest.segments.push(Segment {
            object: Object { hash: Hash::ZERO, bytes: 0, stored: 0, key: None },
            last: replay.sequence().0,
            chain_hash: replay.chain_hash(),
            payloads: replay.payloads(),
        });
        let repository = repository.clone();
        uploads.spawn(async move { (place, repository.put(content, doubt).await) });
    }
    while !uploads.is_empty() {
        new_data += landed(&mut uploads, &mut manifest.segments).await?;
        note.write(repository, &manifest, certified).await;
    }
    replay.finish().map_err(|error| wrong(error.to_string()))?;
    Ok(Made { manifest, new_data })
}

/// Reads the segment after the record `last`, if that is not the archive's `end`.
async fn segment_after(
    node: &dyn ArchiveSource,
    last: Sequence,
    end: Sequence,
) -> Result<Option<Bytes>, BackupError> {
    if last >= end {
        return Ok(None);
    }
    let from = last.next();
    tried(|| node.records(from.0)).await.map(Some)
}

/// Waits for an upload and notes its object. Returns how many bytes were new.
async fn landed(uploads: &mut Uploads, segments: &mut [Segment]) -> Result<u64, BackupError> {
    let Some(upload) = uploads.join_next().await else { return Ok(0) };
    let (place, put) =
        upload.map_err(|error| BackupError::Archive(format!("an upload: {error}")))?;
    let (object, new) = put?;
    if let Some(segment) = segments.get_mut(place) {
        segment.object = object;
    }
    Ok(if new { object.stored } else { 0 })
}

/// Does `work`, and asks the node for something after each `pause`, because it closes an archive
/// that nobody reads.
async fn awake<T>(node: &dyn ArchiveSource, pause: Duration, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = tokio::time::timeout(pause, &mut work).await {
            return done;
        }
        if let Err(error) = node.lineage().await {
            warn!(%error, "the node may close its archive");
        }
    }
}

/// Asks a node again while it does not answer. A refusal is final.
async fn tried<F>(ask: impl Fn() -> F) -> Result<Bytes, BackupError>
where
    F: Future<Output = Result<Bytes, ControlError>>,
{
    let mut tries = 1;
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer),
            Err(error @ ControlError::Refused { status, .. }) if !status.is_server_error() => {
                return Err(error.into());
            }
            Err(error) if tries >= TRIES => return Err(error.into()),
            Err(error) => warn!(%error, "request to the node failed; retrying"),
        }
        tokio::time::sleep(WAIT * tries).await;
        tries += 1;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::key::BackupKey;
    use cretoai_control::keys::SecretKey;
    use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
    use tokio::net::TcpListener;

    async fn known(repository: &Repository) -> Result<Known, BackupError> {
        super::known(repository, &Lineage(Vec::new())).await
    }

    /// A backup of one segment.
    fn manifest(second: i64, object: Object) -> Manifest {
        let last = second.unsigned_abs();
        Manifest {
            version: VERSION,
            chain_id: Hash::ZERO,
            cluster: String::new(),
            node: String::new(),
            made_at: Timestamp::from_second(second).unwrap(),
            sequence: last,
            chain_hash: Hash::ZERO,
            lineage: object,
            segments: vec![Segment { object, last, chain_hash: Hash::ZERO, payloads: 4 }],
        }
    }

    /// Makes such a backup. Returns its id and its object.
    async fn backup(to: &Repository, second: i64, content: &'static [u8]) -> (String, Object) {
        let (object, _) = to.put(Bytes::from_static(content), false).await.unwrap();
        (to.publish(&manifest(second, object)).await.unwrap(), object)
    }

    #[tokio::test]
    async fn a_manifest_that_the_server_refuses_as_written_already_is_read_back() {
        let store = Arc::new(InMemory::new());
        let bucket = Repository::new(store.clone(), "bucket", "", Hash::ZERO, None);
        let (id, object) = backup(&bucket, 1, b"records").await;
        let again = bucket.publish(&manifest(1, object)).await;
        assert_eq!(again.unwrap(), id, "the first answer was lost");
        let place = Path::from(format!("{}/backups/{id}.json", Hash::ZERO));
        store.put(&place, "another write".into()).await.unwrap();
        bucket.publish(&manifest(1, object)).await.unwrap_err();
    }

    #[tokio::test]
    async fn a_backup_builds_on_the_verified_one_if_the_end_of_the_newest_is_lost() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (id, _) = backup(&bucket, 1, b"until monday").await;
        bucket.mark_verified(&id).await.unwrap();
        let (_, lost) = backup(&bucket, 2, b"until tuesday").await;
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last, 2);
        bucket.remove_object(&lost.name()).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last, 1);
    }

    #[tokio::test]
    async fn a_backup_builds_on_an_unfinished_one_unless_that_is_damaged() {
        let store = Arc::new(InMemory::new());
        let bucket = Repository::new(store.clone(), "bucket", "", Hash::ZERO, None);
        backup(&bucket, 1, b"until monday").await;
        let (object, _) = bucket.put("until tuesday".into(), false).await.unwrap();
        bucket.note(&manifest(2, object)).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last, 2);
        let place = format!("{}/unfinished/{}", Hash::ZERO, note_of(""));
        let note = store.get(&Path::from(place.as_str())).await.unwrap().bytes().await.unwrap();
        let other = String::from_utf8(note.into()).unwrap().replace("\"last\": 2", "\"last\": 3");
        store.put(&Path::from(place), other.into()).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last, 1);
    }

    #[tokio::test]
    async fn a_backup_does_not_build_on_that_of_a_node_that_was_behind() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (id, object) = backup(&bucket, 3, b"records").await;
        bucket.mark_verified(&id).await.unwrap();
        let mut behind = manifest(4, object);
        (behind.sequence, behind.segments[0].last) = (1, 1);
        let id = bucket.publish(&behind).await.unwrap();
        bucket.mark_verified(&id).await.unwrap();
        assert_eq!(known(&bucket).await.unwrap().rest.unwrap().last, 3);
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
            assert_eq!(rest.object.key, owner.key_id());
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
