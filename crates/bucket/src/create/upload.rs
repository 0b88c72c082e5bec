//! Reads, replays and uploads the records that the bucket lacks.

use super::{AWAKE, ArchiveSource, UPLOADS, awake, pace::Pace, tried};
use crate::{
    BackupError,
    content::{Content, Fault},
    erasure::OrderFinder,
    manifest::{Manifest, Object, Position, Segment},
    repository::Repository,
    reuse::Known,
};
use cretoai_archive::{Lineage, Replay};
use cretoai_control::{client::ControlError, keys::MlDsa87};
use cretoai_types::{Hash, Sequence};
use std::{sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::Instant,
};
use tracing::{info, warn};

/// The least time between two notes about the segments of an unfinished backup.
const NOTES: Duration = Duration::from_secs(60);

/// Room for a day's new segments, so that they do not double the memory of a long list.
const SPARE_SEGMENTS: usize = 1024;

/// Uploads, each with the place of its segment, the object and whether that was new.
type Uploads = JoinSet<(usize, Result<(Object, bool), BackupError>)>;

/// A backup that lacks only its certificates.
pub(super) struct Made {
    pub(super) manifest: Manifest,
    pub(super) new_data: u64,
}

/// The note in the bucket about an unfinished backup.
struct Note {
    /// Its last sequence.
    last: u64,
    written: Option<Instant>,
}

impl Note {
    /// Notes the segments that are uploaded. Only the first ones that are `certified` count: a
    /// checkpoint came after them, so that every honest node continues them.
    async fn write(&mut self, repository: &Repository, manifest: &Manifest, certified: usize) {
        let certified = manifest.segments.iter().take(certified);
        let segments = certified.take_while(|segment| segment.object.bytes > 0).count();
        let is_recent = self.written.is_some_and(|written| written.elapsed() < NOTES);
        let last = manifest.segments[..segments].last().map_or(0, |segment| segment.last);
        if last <= self.last || is_recent {
            return;
        }
        let mut unfinished = manifest.clone();
        unfinished.segments.truncate(segments);
        unfinished.set_version();
        match repository.note(&unfinished).await {
            Ok(()) => self.last = last,
            Err(error) => warn!(%error, "cannot write the resume marker"),
        }
        self.written = Some(Instant::now());
    }
}

/// The upload of one node's archive.
pub(super) struct Upload<'a> {
    pub(super) node: &'a dyn ArchiveSource,
    pub(super) pace: Pace,
    /// Whether the node serves segment blocks.
    pub(super) blocks: bool,
    /// The first record that the node has.
    pub(super) first: u64,
    pub(super) repository: &'a Repository,
    pub(super) lineage: &'a Lineage,
    /// The manifest without records.
    pub(super) empty: Manifest,
}

fn wrong(why: impl ToString) -> BackupError {
    BackupError::Archive(why.to_string())
}

impl Upload<'_> {
    /// Continues the longest history that the bucket and the node have between them.
    pub(super) async fn run(&self, known: &mut Known) -> Result<Made, BackupError> {
        if known.start.is_some_and(|start| self.first <= start.sequence) {
            info!(first = self.first, "the node has older records than the newest backup");
            return self.whole(known).await;
        }
        let mut made = self.records(known).await;
        if is_pruned(&made)
            && let Some(rest) = known.rest.take()
        {
            info!(sequence = rest.last, "the node pruned records of the last segment; reusing it");
            known.segments.push(rest);
            made = self.records(known).await;
        }
        if is_pruned(&made)
            && let Some(remainder) = known.remainder.take()
        {
            // The node may have the end of the lost object, and prune it before the next backup.
            if self.first < remainder.first() {
                made = self.whole(known).await;
            }
            if is_pruned(&made) {
                (known.start, known.segments, known.pages) =
                    (remainder.start, remainder.segments, remainder.pages);
                made = self.records(known).await;
            }
        }
        match made {
            made if is_pruned(&made) && self.blocks => self.whole(known).await,
            made if is_pruned(&made) => match known.lost.take() {
                Some(lost) => Err(BackupError::Irreplaceable(lost)),
                None if self.first > 1 => Err(BackupError::Pruned(self.first)),
                None => made,
            },
            // The newest backup is of a history that this node does not know.
            Err(BackupError::Archive(why)) if !known.segments.is_empty() => {
                warn!(why, "the node does not continue the newest backup; making a whole one");
                self.whole(known).await
            }
            made => made,
        }
    }

    /// Uploads all that the node has. The next certificate confirms the chain hash before that.
    async fn whole(&self, known: &mut Known) -> Result<Made, BackupError> {
        (known.start, known.segments, known.rest) = (None, Vec::new(), None);
        if self.blocks && self.first > 1 {
            let (end, end_hash) = self.replay()?.end();
            let sequence = Sequence(self.first - 1);
            let chain_hash = match self.segment_after(sequence, end).await? {
                Some(content) => content.proposals().next().map_or(Hash::ZERO, |first| first.prev),
                None => end_hash,
            };
            known.start = Some(Position { sequence: sequence.0, chain_hash, payloads: 0 });
        }
        self.records(known).await
    }

    fn replay(&self) -> Result<Replay, BackupError> {
        Replay::begin(self.lineage, self.empty.chain_id, Arc::new(MlDsa87)).map_err(wrong)
    }

    async fn records(&self, known: &Known) -> Result<Made, BackupError> {
        let (node, repository, doubt) = (self.node, self.repository, known.doubt);
        let mut replay = self.replay()?;
        let (end, chain_hash) = replay.end();
        let mut manifest =
            Manifest { sequence: end.0, chain_hash, start: known.start, ..self.empty.clone() };
        manifest.pages.clone_from(&known.pages);
        manifest.segments.reserve_exact(known.segments.len() + SPARE_SEGMENTS);
        // Another owner of the chain may have a newer backup already, of a node that was further.
        manifest.segments.extend(known.segments.iter().filter(|segment| segment.last <= end.0));
        if let Some(position) = manifest.before(manifest.segments.len()) {
            replay = position.resume(replay);
            info!(sequence = position.sequence, "resuming after the existing segments");
        }
        if replay.sequence() == end && replay.chain_hash() != chain_hash {
            return Err(wrong(format!("the newest backup has another record {end}")));
        }
        let (mut uploads, mut new_data, mut orders) = (Uploads::new(), 0, Vec::new());
        let (mut note, mut certified) = (Note { last: known.last, written: None }, 0);
        let mut next = self.segment_after(replay.sequence(), end).await?;
        while let Some(content) = next {
            let from = replay.sequence().next();
            let (last, _) =
                content.last().ok_or_else(|| wrong(format!("record {from} did not come")))?;
            let bytes = content.bytes.clone();
            let replayed = spawn_blocking(move || {
                let (mut has_checkpoint, mut finder) = (false, OrderFinder::default());
                content.replay(&mut replay, |taken| {
                    has_checkpoint |= taken.checkpoint.is_some();
                    finder.visit(&taken);
                })?;
                Ok::<_, Fault>((replay, has_checkpoint, finder))
            });
            let (read, replayed) = tokio::join!(self.segment_after(last, end), replayed);
            let replayed = replayed.map_err(|error| wrong(format!("the replay: {error}")))?;
            let (replayed, has_checkpoint, finder) = replayed.map_err(wrong)?;
            replay = replayed;
            orders.extend(finder.orders(self.lineage));
            next = read?;
            info!(sequence = %replay.sequence(), of = %end, "read");
            if uploads.len() >= UPLOADS {
                let landed = landed(&mut uploads, &mut manifest.segments);
                new_data += awake(node, AWAKE, landed).await?;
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
                blocks: self.blocks,
            });
            let repository = repository.clone();
            uploads.spawn(async move { (place, repository.put(bytes, doubt).await) });
        }
        while !uploads.is_empty() {
            new_data += landed(&mut uploads, &mut manifest.segments).await?;
            note.write(repository, &manifest, certified).await;
        }
        replay.finish().map_err(wrong)?;
        repository.remember_orders(orders);
        Ok(Made { manifest, new_data })
    }

    /// Reads the segment after the record `last`, if that is not the archive's `end`.
    async fn segment_after(
        &self,
        last: Sequence,
        end: Sequence,
    ) -> Result<Option<Content>, BackupError> {
        if last >= end {
            return Ok(None);
        }
        let (node, blocks, from) = (self.node, self.blocks, last.next().0);
        let read = tried(|| if blocks { node.blocks(from) } else { node.records(from) });
        let bytes = self.pace.read(read).await?;
        Ok(Some(Content { bytes, blocks }))
    }
}

/// Whether the node has deleted a record that it was asked for.
fn is_pruned(made: &Result<Made, BackupError>) -> bool {
    matches!(
        made,
        Err(BackupError::Node(ControlError::Refused { code, .. })) if code == "pruned"
    )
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
