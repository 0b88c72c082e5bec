//! Replays the segments of a backup, and checks that they lead to its certificate.

use super::point::Mark;
use crate::{
    BackupError,
    erasure::OrderFinder,
    format::{
        content::{Content, Fault},
        manifest::{Object, Position, Segment},
        view::{ManifestView, Part},
    },
    readahead::read_ahead,
    repository::Repository,
};
use bytes::Bytes;
use cretoai_archive::{ArchiveError, Lineage, Replay, Taken};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, Snapshot, decode};
use futures::{Stream, TryStreamExt};
use jiff::Timestamp;
use serde::Serialize;
use std::{borrow::Cow, sync::Arc};
use tracing::info;

/// The facts that a verified backup proves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verified {
    /// The ID of the backup.
    pub id: String,
    /// The ID of the chain.
    pub chain_id: String,
    /// The first sequence, if earlier records are absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash after the last sequence.
    pub chain_hash: String,
    /// The number of payloads.
    pub payloads: u64,
    /// The time of the last sequence.
    pub time: Option<Timestamp>,
    /// The bytes that were due for re-reading, but exceeded the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reread_overdue: Option<u64>,
    /// Names the records that a restore had to leave out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A backup that is being verified, segment after segment.
pub struct Check<'a> {
    id: &'a str,
    manifest: Cow<'a, ManifestView>,
    replay: Replay,
    /// The erasure orders of the segment that [`Self::take`] has replayed last.
    pub(crate) finder: OrderFinder,
    time: Option<Timestamp>,
}

impl<'a> Check<'a> {
    /// Starts a check. It verifies the certificates, and that they prove the end that the manifest
    /// claims.
    pub fn of(
        id: &'a str,
        manifest: &'a ManifestView,
        lineage: &Lineage,
    ) -> Result<Self, BackupError> {
        Self::new(id, Cow::Borrowed(manifest), lineage)
    }

    /// Starts a check of a manifest that may be owned. See [`Self::of`].
    pub(crate) fn new(
        id: &'a str,
        manifest: Cow<'a, ManifestView>,
        lineage: &Lineage,
    ) -> Result<Self, BackupError> {
        let replay = Replay::begin(lineage, manifest.chain_id, Arc::new(MlDsa87))
            .map_err(|error| refused(id, &manifest.lineage, error))?;

        let claimed = (Sequence(manifest.sequence), manifest.chain_hash);
        if replay.end() != claimed {
            let reason = format!(
                "its certificates prove sequence {}, and the manifest claims {}",
                replay.end().0,
                claimed.0
            );
            return Err(damaged(id, &manifest.lineage, reason));
        }
        Ok(Self { id, manifest, replay, finder: OrderFinder::default(), time: None }.skip(0))
    }

    /// Continues at the segment `index`. The certificate at the end confirms the position.
    pub fn skip(self, index: usize) -> Self {
        match self.manifest.before(index) {
            Some(position) => Self { replay: position.resume(self.replay), ..self },
            None => self,
        }
    }

    /// Replays the next segment, and gives its checkpoints to `pass`.
    pub(crate) fn take(
        &mut self,
        segment: &Segment,
        content: &Content,
        mut pass: impl FnMut(Mark),
    ) -> Result<(), BackupError> {
        let mut payloads = self.payloads();
        let mut time = self.time;
        let mut finder = OrderFinder::default();

        self.visit(segment, content, |step| {
            finder.visit(&step);

            let signed_outcomes = step.vertex.map(|signed| signed.outcomes);
            let outcomes = signed_outcomes.or(step.unsigned.map(|unsigned| unsigned.outcomes));
            payloads += outcomes.map_or(0, |outcomes| outcomes.len() as u64);
            if let Some(finished) = &step.finished {
                let time_ms = i64::try_from(finished.record.proposal.time_ms).ok();
                time = time_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
            }

            if let Some(checkpoint) = step.checkpoint {
                pass(Mark { checkpoint, payloads, time });
            }
        })?;

        self.time = time;
        self.finder = finder;
        Ok(())
    }

    /// Replays the first records of the next segment, and returns the position after them.
    pub(crate) fn position_after(self, records: &Content) -> Result<Position, Fault> {
        let mut replay = self.replay;
        records.replay(&mut replay, drop)?;
        Ok(Position {
            sequence: replay.sequence().0,
            chain_hash: replay.chain_hash(),
            payloads: replay.payloads(),
        })
    }

    /// Returns the number of payloads since the start of the backup.
    fn payloads(&self) -> u64 {
        self.replay.payloads().saturating_sub(self.manifest.start.map_or(0, |start| start.payloads))
    }

    /// Replays the next segment, gives each result to `visit`, and checks that the segment ends
    /// where the manifest says.
    pub fn visit(
        &mut self,
        segment: &Segment,
        content: &Content,
        visit: impl FnMut(Taken),
    ) -> Result<(), BackupError> {
        content.replay(&mut self.replay, visit).map_err(|fault| match fault {
            Fault::Damaged(reason) => damaged(self.id, &segment.object, reason),
            Fault::Refused(reason) => refused(self.id, &segment.object, reason),
        })?;

        let sequence = self.replay.sequence().0;
        let payloads = self.replay.payloads();
        if (sequence, payloads) != (segment.last, segment.payloads) {
            let reason = format!(
                "it ends at sequence {sequence} with {payloads} payloads, and the manifest says {} \
                 with {}",
                segment.last, segment.payloads
            );
            return Err(damaged(self.id, &segment.object, reason));
        }

        // An incremental verification resumes from this hash.
        if self.replay.chain_hash() != segment.chain_hash {
            let reason = format!("the manifest has another chain hash for sequence {sequence}");
            return Err(damaged(self.id, &segment.object, reason));
        }

        info!(sequence, of = self.manifest.sequence, "verified");
        Ok(())
    }

    /// Checks that the replay has reached the certificate, and returns what the backup proves.
    pub(crate) fn finish(self) -> Result<Verified, BackupError> {
        let id = self.id;
        let verified = self.progress();
        let manifest = &self.manifest;

        let last =
            manifest.segments().next_back().map_or(&manifest.lineage, |segment| &segment.object);
        self.replay.finish().map_err(|error| refused(id, last, error))?;
        Ok(verified)
    }

    /// Describes the backup, with the payloads and the time of what was replayed so far.
    pub(crate) fn progress(&self) -> Verified {
        let manifest = &self.manifest;
        Verified {
            id: self.id.to_owned(),
            chain_id: manifest.chain_id.to_string(),
            first: manifest
                .start
                .map(|_| manifest.first())
                .filter(|_| crate::guard!(RestoreStatesStart)),
            sequence: manifest.sequence,
            chain_hash: manifest.chain_hash.to_string(),
            payloads: self.payloads(),
            time: self.time,
            reread_overdue: None,
            warning: None,
        }
    }
}

/// Streams the content of the objects among `parts` in their order. It is not verified yet.
pub(crate) fn segments<'a>(
    repository: &'a Repository,
    parts: &'a [Part],
) -> impl Stream<Item = Result<(Segment, Bytes), BackupError>> + 'a {
    let segments = Vec::from_iter(parts.iter().filter_map(Part::segment).copied()).into_iter();
    let contents = segments.map(move |segment| async move {
        Ok((segment, repository.blobs().get(&segment.object).await?))
    });
    read_ahead(contents, |read| read.as_ref().is_err_and(BackupError::is_unreadable))
}

/// Verifies an encoded snapshot against the certificates of its chain.
pub(crate) fn check_snapshot(
    lineage: &Lineage,
    chain_id: Hash,
    encoded: &[u8],
) -> Result<(), String> {
    let snapshot: Snapshot = decode(encoded).map_err(|error| error.to_string())?;
    let epoch = snapshot.certificate.state.epoch;

    let eras = lineage.verify(chain_id, &MlDsa87).map_err(|error| error.to_string())?;
    let era = eras.iter().find(|era| (era.domain.chain_id, era.domain.epoch) == (chain_id, epoch));
    let era = era.ok_or_else(|| format!("the snapshot is of the unknown epoch {epoch}"))?;
    let verified = snapshot.verify(chain_id, &era.validators, &MlDsa87);
    verified.map_err(|error| format!("the snapshot is invalid: {error}"))
}

/// Replays the records of a backup after `base` up to its certificate. It writes nothing.
pub(crate) async fn replay_after(
    repository: &Repository,
    id: &str,
    manifest: &mut ManifestView,
    lineage: &Lineage,
    base: u64,
) -> Result<(), BackupError> {
    // The last segment is always replayed: it ties the records to the certificate.
    let first = base.saturating_add(1).min(manifest.sequence);
    repository.pages().load_records(manifest, first..=u64::MAX).await?;
    let index = manifest.index_of(first);

    let mut check = Check::of(id, manifest, lineage)?.skip(index);
    let new = manifest.parts.get(index..).unwrap_or_default();
    let mut segments = std::pin::pin!(segments(repository, new));
    while let Some((segment, bytes)) = segments.try_next().await? {
        check.take(&segment, &Content::of(&segment, bytes), drop)?;
        repository.orders().remember(check.finder.orders(lineage));
    }
    check.finish().map(drop)
}

/// Checks that a backup ends at a chain hash that is known from elsewhere.
pub(crate) fn expect(
    id: &str,
    manifest: &ManifestView,
    expected: Option<Hash>,
) -> Result<(), BackupError> {
    let actual = manifest.chain_hash;
    match expected.filter(|expected| *expected != actual) {
        None => Ok(()),
        Some(expected) => Err(BackupError::Damaged {
            object: format!("the manifest of backup {id}"),
            why: format!("it ends at chain hash {actual}, not {expected}"),
        }),
    }
}

/// Returns the error for an object of the backup `id` that the replay rejects.
pub(crate) fn refused(id: &str, object: &Object, reason: ArchiveError) -> BackupError {
    BackupError::Refused { object: describe_object(id, object), why: reason }
}

/// Returns the error for a damaged object of the backup `id`.
pub(crate) fn damaged(id: &str, object: &Object, reason: String) -> BackupError {
    BackupError::Damaged { object: describe_object(id, object), why: reason }
}

fn describe_object(id: &str, object: &Object) -> String {
    format!("object {} of backup {id}", object.hash)
}
