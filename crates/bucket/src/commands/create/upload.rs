//! Reads, replays and uploads the records that the bucket lacks.

use super::{AWAKE, ArchiveSource, UPLOADS, awake, pace::Pace, reuse::Known, tried};
use crate::{
    BackupError,
    erasure::OrderFinder,
    format::{
        content::{Content, Fault},
        manifest::{Position, Segment},
        view::{ManifestView, Part},
    },
    repository::Repository,
};
use cretoai_archive::{Lineage, Replay};
use cretoai_archive_rules::{
    create::{Attempt, Observation, plan},
    expiry::exceeds_object_span,
};
use cretoai_control::{client::ControlError, keys::MlDsa87};
use cretoai_types::{Hash, Sequence};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::Instant,
};
use tracing::{info, warn};

/// The minimum time between two writes of the resume marker.
const RESUME_MARKER_INTERVAL: Duration = Duration::from_secs(60);

/// The capacity for a day's new segments, so that they do not double the memory of a long list.
const SPARE_SEGMENTS: usize = 1024;

/// The uploads of one attempt.
#[derive(Default)]
struct Uploads {
    /// The running uploads. Each yields its index among the parts, its segment, and whether the
    /// object was new.
    running: JoinSet<Result<(usize, Segment, bool), BackupError>>,
    /// The segments whose uploads have overtaken an earlier one, by their index.
    early: BTreeMap<usize, Segment>,
    /// The stored bytes of the objects that were new.
    new_data: u64,
}

impl Uploads {
    /// Waits for an upload, and appends the segments that now continue `parts`.
    async fn collect_next(&mut self, parts: &mut Vec<Part>) -> Result<(), BackupError> {
        let Some(upload) = self.running.join_next().await else { return Ok(()) };
        let (index, segment, is_new) =
            upload.map_err(|error| archive_error(format!("an upload: {error}")))??;
        self.new_data += if is_new { segment.object.stored } else { 0 };

        self.early.insert(index, segment);
        while let Some(segment) = self.early.remove(&parts.len()) {
            parts.push(Part::Object(segment));
        }
        Ok(())
    }
}

/// A backup that lacks only its certificates.
pub(super) struct Made {
    pub(super) manifest: ManifestView,
    pub(super) new_data: u64,
}

/// The manifest of an unfinished backup, which is stored so that another run can resume it.
struct ResumeMarker {
    /// The last sequence that the stored marker covers.
    last: u64,
    written: Option<Instant>,
}

impl ResumeMarker {
    /// Stores the segments that are uploaded, unless it has done so recently. Only the first
    /// `certified` ones count: a checkpoint came after them, so every honest node continues them.
    async fn write(&mut self, repository: &Repository, manifest: &ManifestView, certified: usize) {
        let parts = &manifest.parts[..certified.min(manifest.parts.len())];
        let is_recent =
            self.written.is_some_and(|written| written.elapsed() < RESUME_MARKER_INTERVAL);
        let last = parts.last().map_or(0, Part::last);
        if last <= self.last || is_recent {
            return;
        }

        let mut unfinished = manifest.with_parts(parts.to_vec());
        unfinished.set_version();
        match repository.manifests().note_view(&unfinished).await {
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
    pub(super) empty: ManifestView,
}

fn archive_error(reason: impl ToString) -> BackupError {
    BackupError::Archive(reason.to_string())
}

impl Upload<'_> {
    /// Continues the longest history that the bucket and the node have between them.
    ///
    /// It tries the attempts of [`plan`] in order, until one needs no record that the node has
    /// pruned.
    pub(super) async fn run(&self, known: &mut Known) -> Result<Made, BackupError> {
        let attempts = plan(Observation {
            node_first: self.first,
            may_start_late: self.blocks,
            base_first: known.start.map_or(1, |start| start.sequence.saturating_add(1)),
            has_rest: known.rest.is_some(),
            remainder_first: known.remainder.as_ref().map(ManifestView::first),
        });

        let mut result = Err(BackupError::Pruned(self.first));
        for attempt in attempts {
            result = self.attempt(attempt, known).await;
            if !is_pruned(&result) {
                break;
            }
            info!(?attempt, "the node has pruned records that this attempt needs");
        }

        match result {
            result if is_pruned(&result) && !self.blocks => match known.lost.take() {
                Some(lost) => Err(BackupError::Irreplaceable(lost)),
                None if self.first > 1 => Err(BackupError::Pruned(self.first)),
                None => result,
            },
            // The newest backup is of a history that this node does not know.
            Err(BackupError::Archive(reason)) if !known.parts.is_empty() => {
                warn!(
                    why = reason,
                    "the node does not continue the newest backup; making a whole one"
                );
                self.whole(known).await
            }
            result => result,
        }
    }

    /// Selects the parts of `known` on which `attempt` builds, and uploads the records after them.
    async fn attempt(&self, attempt: Attempt, known: &mut Known) -> Result<Made, BackupError> {
        match attempt {
            Attempt::Base => {
                let reopened = self.reopen_rest(known).await?;
                return self.records(known, reopened).await;
            }
            Attempt::BaseWithRest => known.parts.extend(known.rest.take()),
            Attempt::Remainder => {
                let remainder =
                    known.remainder.take().map(|manifest| (manifest.start, manifest.parts));
                (known.start, known.parts) = remainder.unwrap_or_default();
            }
            Attempt::Whole => return self.whole(known).await,
        }
        self.records(known, None).await
    }

    /// Reads the segment that is to replace the last, small object, and returns it. If it spans too
    /// long a time, that object stays as it is. Its records could otherwise expire only with much
    /// later ones, and each merge of a quiet ledger would upload them again.
    async fn reopen_rest(&self, known: &mut Known) -> Result<Option<Content>, BackupError> {
        let checkpoint = self.lineage.0.last().and_then(|chain| chain.checkpoint.as_ref());
        let Some(checkpoint) = checkpoint.filter(|_| known.rest.is_some()) else { return Ok(None) };

        let start = known.start.map_or(0, |start| start.sequence);
        let before = Sequence(known.parts.last().map_or(start, Part::last));
        let content = self.segment_after(before, checkpoint.state.sequence).await?;
        let is_too_long = content.as_ref().and_then(Content::times).is_some_and(|times| {
            crate::guard!(ObjectClosesByAge, exceeds_object_span(*times.start(), *times.end()))
        });
        if !is_too_long {
            return Ok(content);
        }

        known.parts.extend(known.rest.take());
        Ok(None)
    }

    /// Uploads all records that the node has. If it has pruned the oldest ones, the next
    /// certificate confirms the chain hash before its first record.
    async fn whole(&self, known: &mut Known) -> Result<Made, BackupError> {
        known.start = None;
        known.parts = Vec::new();
        known.rest = None;
        if self.blocks && self.first > 1 {
            let (end, end_hash) = self.replay()?.end();
            let sequence = Sequence(self.first - 1);
            let chain_hash = match self.segment_after(sequence, end).await? {
                Some(content) => content.proposals().next().map_or(Hash::ZERO, |first| first.prev),
                None => end_hash,
            };
            known.start = Some(Position { sequence: sequence.0, chain_hash, payloads: 0 });
        }
        self.records(known, None).await
    }

    fn replay(&self) -> Result<Replay, BackupError> {
        Replay::begin(self.lineage, self.empty.chain_id, Arc::new(MlDsa87)).map_err(archive_error)
    }

    /// Replays and uploads the records after those that are `known`. `read` has the first of them,
    /// if the node has sent those already.
    ///
    /// Each segment is replayed before it is uploaded, and the next one is read meanwhile.
    async fn records(&self, known: &Known, read: Option<Content>) -> Result<Made, BackupError> {
        let node = self.node;
        let repository = self.repository;
        let mut replay = self.replay()?;
        let (end, chain_hash) = replay.end();
        let mut manifest =
            ManifestView { sequence: end.0, chain_hash, start: known.start, ..self.empty.clone() };

        manifest.parts.reserve_exact(known.parts.len() + SPARE_SEGMENTS);
        // Another owner of the chain may have a newer backup already, of a node that was further.
        manifest.parts.extend(known.parts.iter().filter(|part| part.last() <= end.0));
        if let Some(position) = manifest.before(manifest.parts.len()) {
            replay = position.resume(replay);
            info!(sequence = position.sequence, "resuming after the existing segments");
        }

        // A restored chain without a record of its own ends with its ID, not with a record's hash.
        let has_own_record = chain_hash != manifest.chain_id;
        if has_own_record && replay.sequence() == end && replay.chain_hash() != chain_hash {
            return Err(archive_error(format!("the newest backup has another record {end}")));
        }

        let mut uploads = Uploads::default();
        let mut index = manifest.parts.len();
        let mut orders = Vec::new();
        let mut marker = ResumeMarker { last: known.last, written: None };
        let mut certified = 0;
        let mut next = match read {
            None => self.segment_after(replay.sequence(), end).await?,
            read => read,
        };

        while let Some(content) = next {
            let from = replay.sequence().next();
            let (last, _) = content
                .last()
                .ok_or_else(|| archive_error(format!("record {from} did not come")))?;

            let bytes = content.bytes.clone();
            let replay_task = spawn_blocking(move || {
                let mut has_checkpoint = false;
                let mut finder = OrderFinder::default();
                content.replay(&mut replay, |step| {
                    has_checkpoint |= step.checkpoint.is_some();
                    finder.visit(&step);
                })?;
                Ok::<_, Fault>((replay, has_checkpoint, finder))
            });

            let (read, joined) = tokio::join!(self.segment_after(last, end), replay_task);
            let outcome = joined.map_err(|error| archive_error(format!("the replay: {error}")))?;
            let (advanced, has_checkpoint, finder) = outcome.map_err(archive_error)?;
            replay = advanced;
            orders.extend(finder.orders(self.lineage));
            next = read?;
            info!(sequence = %replay.sequence(), of = %end, "read");

            if uploads.running.len() >= UPLOADS {
                awake(node, AWAKE, uploads.collect_next(&mut manifest.parts)).await?;
                awake(node, AWAKE, marker.write(repository, &manifest, certified)).await;
            }
            if has_checkpoint {
                certified = index;
            }

            let last = replay.sequence().0;
            let chain_hash = replay.chain_hash();
            let payloads = replay.payloads();
            let repository = repository.clone();
            let blocks = self.blocks;
            uploads.running.spawn(async move {
                let (object, is_new) = repository.blobs().write(bytes).await?;
                Ok((index, Segment { object, last, chain_hash, payloads, blocks }, is_new))
            });
            index += 1;
        }

        while !uploads.running.is_empty() {
            uploads.collect_next(&mut manifest.parts).await?;
            marker.write(repository, &manifest, certified).await;
        }

        replay.finish().map_err(archive_error)?;
        repository.orders().remember(orders);
        Ok(Made { manifest, new_data: uploads.new_data })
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

        let node = self.node;
        let blocks = self.blocks;
        let from = last.next().0;
        let read = tried(|| if blocks { node.blocks(from) } else { node.records(from) });
        let bytes = self.pace.read(read).await?;
        Ok(Some(Content { bytes, blocks }))
    }
}

/// Returns true if the attempt has failed because the node has deleted a record that it needs.
fn is_pruned(result: &Result<Made, BackupError>) -> bool {
    matches!(
        result,
        Err(BackupError::Node(ControlError::Refused { code, .. })) if code == "pruned"
    )
}
