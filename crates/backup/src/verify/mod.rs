//! Verifies a backup: downloads all of it, recomputes every hash, and replays the chain's records
//! up to the checkpoint that a quorum signed. That needs the chain id and no key.
//!
//! An incremental verification replays only what no verified backup has, and re-reads a share of
//! the older objects. Invariant: consecutive verifications read every object once per period.

pub mod history;

use crate::{
    BackupError,
    manifest::{Manifest, Object, Segment},
    point::Mark,
    repository::{Listed, Repository},
};
use bytes::Bytes;
use cretoai_archive::{ArchiveError, Frames, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, decode};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use std::sync::Arc;
use tracing::{info, warn};

/// Objects that are downloaded ahead.
const AHEAD: usize = 2;

/// The facts that a verified backup proves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verified {
    /// The backup.
    pub id: String,
    /// The chain.
    pub chain_id: String,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash there.
    pub chain_hash: String,
    /// The number of payloads.
    pub payloads: u64,
    /// The time of the last sequence.
    pub time: Option<Timestamp>,
}

/// A backup that is being verified, segment after segment.
pub(crate) struct Check<'a> {
    id: &'a str,
    manifest: &'a Manifest,
    replay: Replay,
    time: Option<Timestamp>,
}

impl<'a> Check<'a> {
    /// Verifies the certificates, and that they prove what the manifest claims.
    pub(crate) fn begin(
        id: &'a str,
        manifest: &'a Manifest,
        lineage: &Lineage,
    ) -> Result<Self, BackupError> {
        let replay = Replay::begin(lineage, manifest.chain_id, Arc::new(MlDsa87))
            .map_err(|why| refused(id, &manifest.lineage, why))?;
        let claimed = (Sequence(manifest.sequence), manifest.chain_hash);
        if replay.end() != claimed {
            let why = format!(
                "its certificates prove sequence {}, and the manifest claims {}",
                replay.end().0,
                claimed.0
            );
            return Err(damaged(id, &manifest.lineage, why));
        }
        Ok(Self { id, manifest, replay, time: None })
    }

    /// Replays the next segment, and gives its checkpoints to `pass`.
    pub(crate) fn take(
        &mut self,
        segment: &Segment,
        content: &[u8],
        mut pass: impl FnMut(Mark),
    ) -> Result<(), BackupError> {
        for frame in Frames::of(content) {
            let frame =
                frame.map_err(|error| damaged(self.id, &segment.object, error.to_string()))?;
            let taken = self.replay.take(frame);
            let taken = taken.map_err(|why| refused(self.id, &segment.object, why))?;
            if let Some(finished) = &taken.finished {
                let time_ms = i64::try_from(finished.record.proposal.time_ms).ok();
                self.time = time_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
            }
            if let Some(checkpoint) = taken.checkpoint {
                pass(Mark { checkpoint, payloads: self.replay.payloads(), time: self.time });
            }
        }
        let (sequence, payloads) = (self.replay.sequence().0, self.replay.payloads());
        if (sequence, payloads) != (segment.last, segment.payloads) {
            let why = format!(
                "it ends at sequence {sequence} with {payloads} payloads, and the manifest says {} \
                 with {}",
                segment.last, segment.payloads
            );
            return Err(damaged(self.id, &segment.object, why));
        }
        // An incremental verification resumes from this hash.
        if self.replay.chain_hash() != segment.chain_hash {
            let why = format!("the manifest has another chain hash for sequence {sequence}");
            return Err(damaged(self.id, &segment.object, why));
        }
        info!(sequence, of = self.manifest.sequence, "verified");
        Ok(())
    }

    /// Checks that nothing is missing.
    pub(crate) fn finish(self) -> Result<Verified, BackupError> {
        let manifest = self.manifest;
        let last = manifest.segments.last().map_or(&manifest.lineage, |segment| &segment.object);
        self.replay.finish().map_err(|why| refused(self.id, last, why))?;
        Ok(Verified {
            id: self.id.to_owned(),
            chain_id: manifest.chain_id.to_string(),
            sequence: manifest.sequence,
            chain_hash: manifest.chain_hash.to_string(),
            payloads: self.replay.payloads(),
            time: self.time,
        })
    }
}

fn named(id: &str, object: &Object) -> String {
    format!("object {} of backup {id}", object.hash)
}

fn refused(id: &str, object: &Object, why: ArchiveError) -> BackupError {
    BackupError::Refused { object: named(id, object), why }
}

fn damaged(id: &str, object: &Object, why: String) -> BackupError {
    BackupError::Damaged { object: named(id, object), why }
}

/// The content of `segments` in their order, not verified yet.
pub(crate) fn segments<'a>(
    repository: &'a Repository,
    segments: &'a [Segment],
) -> impl Stream<Item = Result<(Segment, Bytes), BackupError>> + 'a {
    let contents = stream::iter(segments).map(move |segment| async move {
        let content = repository.get(&segment.object).await?;
        Ok((*segment, content))
    });
    contents.buffered(AHEAD)
}

/// Gives each segment to `take` once it is verified.
///
/// # Errors
/// [`BackupError`], with the name of the object that is wrong.
pub async fn read<F>(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    mut take: impl FnMut(Segment, Bytes) -> F,
) -> Result<Verified, BackupError>
where
    F: Future<Output = Result<(), BackupError>>,
{
    let lineage = lineage(repository, id, manifest).await?;
    let mut check = Check::begin(id, manifest, &lineage)?;
    let mut segments = std::pin::pin!(segments(repository, &manifest.segments));
    while let Some((segment, content)) = segments.try_next().await? {
        check.take(&segment, &content, |_| ())?;
        take(segment, content).await?;
    }
    check.finish()
}

/// The certificates of a backup, not verified yet.
///
/// # Errors
/// [`BackupError`].
pub async fn lineage(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
) -> Result<Lineage, BackupError> {
    decode_lineage(id, manifest, &repository.get(&manifest.lineage).await?)
}

pub(crate) fn decode_lineage(
    id: &str,
    manifest: &Manifest,
    encoded: &[u8],
) -> Result<Lineage, BackupError> {
    decode(encoded).map_err(|error| damaged(id, &manifest.lineage, error.to_string()))
}

/// Verifies the backup `id` and notes the success in the bucket. With `expected`, the backup must
/// end at that chain hash.
///
/// # Errors
/// [`BackupError`], with the name of the object that is wrong.
pub async fn verify(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
) -> Result<Verified, BackupError> {
    verify_within(repository, id, expected, SignedDuration::ZERO).await
}

/// Like [`verify`], but re-reads segments that an earlier backup verified only once per `period`.
/// Their presence is still checked. A period of zero replays everything.
///
/// # Errors
/// [`BackupError`], with the name of the object that is wrong.
pub async fn verify_within(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    period: SignedDuration,
) -> Result<Verified, BackupError> {
    let manifest = repository.manifest(id).await?;
    expect(id, &manifest, expected)?;
    let backups = repository.backups().await?;
    let verified = async {
        history::check(repository, id, &manifest, &backups).await?;
        match base(repository, id, &manifest, &backups, period).await? {
            Some(base) => incremental(repository, id, &manifest, &base, period).await,
            None => read(repository, id, &manifest, |_, _| async { Ok(()) }).await,
        }
    };
    let verified = verified.await;
    match &verified {
        Ok(_) => repository.mark_verified(id).await?,
        Err(error) if error.is_lost() => {
            if let Err(error) = repository.unmark_verified(id).await {
                warn!(%error, "the broken backup is still marked as verified");
            }
        }
        Err(_) => {}
    }
    verified
}

/// The newest verified backup that precedes `manifest` and has the same key.
async fn base(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    backups: &[Listed],
    period: SignedDuration,
) -> Result<Option<Manifest>, BackupError> {
    let base = backups.iter().rfind(|backup| {
        let same_key = backup.manifest.as_ref().is_ok_and(|it| it.key == manifest.lineage.key);
        backup.verified && same_key && backup.id.as_str() < id
    });
    match base.filter(|_| period.as_secs() > 0) {
        Some(base) => repository.manifest(&base.id).await.map(Some),
        None => Ok(None),
    }
}

/// Whether the time to re-read an object falls between `since` and `now`. The object's hash selects
/// that time within each period, which spreads the reads evenly without any stored state.
fn is_due(object: &Object, since: Timestamp, now: Timestamp, period: SignedDuration) -> bool {
    let [a, b, c, d, ..] = object.hash.0;
    let phase = i64::from(u32::from_le_bytes([a, b, c, d]));
    let round = |time: Timestamp| (time.as_second() - phase).checked_div_euclid(period.as_secs());
    since > now || round(since) != round(now)
}

async fn incremental(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    base: &Manifest,
    period: SignedDuration,
) -> Result<Verified, BackupError> {
    let same = |(one, other): &(&Segment, &Segment)| one == other;
    let shared = manifest.segments.iter().zip(&base.segments).take_while(same).count();
    // The last segment is always replayed: it ties the records to the certificate.
    let (old, new) =
        manifest.segments.split_at(shared.min(manifest.segments.len().saturating_sub(1)));
    let (listed, now) = (repository.objects().await?, Timestamp::now());
    let due = old.iter().filter(|Segment { object, .. }| {
        let is_listed = listed.get(&object.name()).is_some_and(|it| it.size == object.stored);
        !is_listed || is_due(object, base.made_at, now, period)
    });
    let due: Vec<Segment> = due.copied().collect();
    info!(new = new.len(), old = old.len(), reread = due.len(), "verifying incrementally");
    // Reading checks the content against its hash, and that content was replayed before.
    segments(repository, &due).try_for_each(|_| async { Ok(()) }).await?;
    let mut check = Check::begin(id, manifest, &lineage(repository, id, manifest).await?)?;
    if let Some(last) = old.last() {
        check.replay = check.replay.after(Sequence(last.last), last.chain_hash, last.payloads);
    }
    let mut segments = std::pin::pin!(segments(repository, new));
    while let Some((segment, content)) = segments.try_next().await? {
        check.take(&segment, &content, |_| ())?;
    }
    check.finish()
}

/// Checks that a backup ends at a chain hash that is known from elsewhere.
pub(crate) fn expect(
    id: &str,
    manifest: &Manifest,
    expected: Option<Hash>,
) -> Result<(), BackupError> {
    let found = manifest.chain_hash;
    match expected.filter(|expected| *expected != found) {
        None => Ok(()),
        Some(expected) => Err(BackupError::Damaged {
            object: format!("the manifest of backup {id}"),
            why: format!("it ends at chain hash {found}, not {expected}"),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_runs_reread_each_object_once_per_period_in_even_shares() {
        let night = |day: i32| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24) * (500 + day);
        let week = SignedDuration::from_hours(7 * 24);
        let mut reads = [0; 7];
        for number in 0..700_u32 {
            let hash = Hash::of_bytes(&number.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            let due = |day: &i32| is_due(&object, night(*day), night(day + 1), week);
            let days: Vec<i32> = (0..7).filter(due).collect();
            assert_eq!(days.len(), 1, "object {number}");
            reads[days[0] as usize] += 1;
            assert!(is_due(&object, night(0), night(7), week), "after a week without a backup");
            assert!(is_due(&object, night(1), night(0), week), "after the clock went back");
        }
        assert!(reads.iter().all(|count| (70..130).contains(count)), "{reads:?}");
    }
}
