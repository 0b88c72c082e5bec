//! Verifies a backup: downloads all of it, recomputes every hash, and replays the chain's records
//! up to the checkpoint that a quorum signed. That needs the chain id and no key.
//!
//! An incremental verification replays only what no verified backup has, and re-reads a share of
//! the older objects. Invariant: consecutive verifications read every object once per period,
//! or report what the byte limit left out.

pub(crate) mod end;
pub mod history;
pub(crate) mod progress;
mod reread;

pub use reread::Reread;

use crate::{
    BackupError,
    content::{Content, Fault},
    erasure::OrderFinder,
    manifest::{Manifest, Object, Position, Segment, VERSION_3, is_merged},
    point::Mark,
    readahead::read_ahead,
    repository::{CheckedListing, Listed, Repository, Stored},
    span::Span,
    view::{ManifestView, Part},
};
use bytes::Bytes;
use cretoai_archive::{ArchiveError, Lineage, Replay, Taken};
use cretoai_archive_rules::verification::is_rewritten;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, PROTOCOL_3, Sequence, Snapshot, decode};
use futures::{Stream, TryStreamExt};
use jiff::{SignedDuration, Timestamp};
use progress::Progress;
use serde::Serialize;
use std::{borrow::Cow, ops::Range, sync::Arc};
use tracing::{info, warn};

/// If more of its base's objects were written again, as by a tool that has copied the bucket, a
/// verification replays from the first of them, because only a replay saves its progress.
const MAX_REWRITTEN: usize = 256;

/// The facts that a verified backup proves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verified {
    /// The backup.
    pub id: String,
    /// The chain.
    pub chain_id: String,
    /// The first sequence, if earlier records are absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash there.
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
    /// Has the erasure orders of the segment that was taken last.
    finder: OrderFinder,
    time: Option<Timestamp>,
}

impl<'a> Check<'a> {
    /// Verifies the certificates, and that they prove what the manifest claims.
    pub fn of(
        id: &'a str,
        manifest: &'a ManifestView,
        lineage: &Lineage,
    ) -> Result<Self, BackupError> {
        Self::new(id, Cow::Borrowed(manifest), lineage)
    }

    pub(crate) fn new(
        id: &'a str,
        manifest: Cow<'a, ManifestView>,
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
        let (mut payloads, mut time) = (self.payloads(), self.time);
        let mut finder = OrderFinder::default();
        self.visit(segment, content, |taken| {
            finder.visit(&taken);
            let outcomes =
                taken.vertex.map(|it| it.outcomes).or(taken.unsigned.map(|it| it.outcomes));
            payloads += outcomes.map_or(0, |outcomes| outcomes.len() as u64);
            if let Some(finished) = &taken.finished {
                let time_ms = i64::try_from(finished.record.proposal.time_ms).ok();
                time = time_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
            }
            if let Some(checkpoint) = taken.checkpoint {
                pass(Mark { checkpoint, payloads, time });
            }
        })?;
        (self.time, self.finder) = (time, finder);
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

    /// The payloads since the start of the backup.
    fn payloads(&self) -> u64 {
        self.replay.payloads().saturating_sub(self.manifest.start.map_or(0, |it| it.payloads))
    }

    /// Replays the next segment, and gives each result to `visit`.
    pub fn visit(
        &mut self,
        segment: &Segment,
        content: &Content,
        visit: impl FnMut(Taken),
    ) -> Result<(), BackupError> {
        content.replay(&mut self.replay, visit).map_err(|fault| match fault {
            Fault::Damaged(why) => damaged(self.id, &segment.object, why),
            Fault::Refused(why) => refused(self.id, &segment.object, why),
        })?;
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
        let (id, verified, manifest) = (self.id, self.progress(), &self.manifest);
        let last = manifest.segments().next_back().map_or(&manifest.lineage, |it| &it.object);
        self.replay.finish().map_err(|why| refused(id, last, why))?;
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

fn named(id: &str, object: &Object) -> String {
    format!("object {} of backup {id}", object.hash)
}

fn refused(id: &str, object: &Object, why: ArchiveError) -> BackupError {
    BackupError::Refused { object: named(id, object), why }
}

fn damaged(id: &str, object: &Object, why: String) -> BackupError {
    BackupError::Damaged { object: named(id, object), why }
}

/// The content of the objects among `parts` in their order, not verified yet.
pub(crate) fn segments<'a>(
    repository: &'a Repository,
    parts: &'a [Part],
) -> impl Stream<Item = Result<(Segment, Bytes), BackupError>> + 'a {
    let segments = Vec::from_iter(parts.iter().filter_map(Part::segment).copied()).into_iter();
    let contents = segments
        .map(move |segment| async move { Ok((segment, repository.get(&segment.object).await?)) });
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

/// As [`replay`], without the segments that an interrupted verification has replayed. Also returns
/// the time at which the first of them was read.
async fn resume(
    repository: &Repository,
    id: &str,
    manifest: &ManifestView,
    index: usize,
) -> Result<(Verified, Timestamp), BackupError> {
    let resumed = progress::load(repository, manifest, index).await?;
    let started_at =
        resumed.as_ref().map_or_else(|| repository.now(), |resumed| resumed.started_at);
    let mut progress = Progress::new(repository, manifest, index, resumed.as_ref());
    let verified = async {
        let until = resumed.map_or(index, |resumed| resumed.index);
        if until > index {
            info!(skipped = until - index, "resuming a verification");
            let suspect =
                faulty(&repository.checked_listing().await?, manifest, index..until).await?;
            segments(repository, &suspect).try_for_each(|_| async { Ok(()) }).await?;
        }
        replay(repository, id, manifest, until, Some(&mut progress)).await
    };
    let verified = verified.await;
    if !matches!(verified, Err(BackupError::Bucket { .. })) {
        progress.finish().await;
    }
    Ok((verified?, started_at))
}

/// Returns the objects at these indexes that are not intact, as far as a listing shows.
async fn faulty(
    listing: &CheckedListing<'_>,
    manifest: &ManifestView,
    indexes: Range<usize>,
) -> Result<Vec<Part>, BackupError> {
    let mut faulty = Vec::new();
    for part in &manifest.parts[indexes] {
        if let Part::Object(segment) = part
            && listing.fault(&segment.object).await?.is_some()
            && crate::guard!(VerifyChecksOldObjects)
        {
            faulty.push(*part);
        }
    }
    Ok(faulty)
}

/// Verifies the certificates and the snapshot, and replays the segments from `index` on.
async fn replay(
    repository: &Repository,
    id: &str,
    manifest: &ManifestView,
    mut index: usize,
    mut progress: Option<&mut Progress<'_>>,
) -> Result<Verified, BackupError> {
    let lineage = read_lineage(repository, id, &manifest.lineage).await?;
    let mut check = Check::of(id, manifest, &lineage)?.skip(index);
    if let Some(object) = &manifest.snapshot {
        let checked = check_snapshot(&lineage, manifest.chain_id, &repository.get(object).await?);
        checked.map_err(|why| damaged(id, object, why))?;
    }
    let new = manifest.parts.get(index..).unwrap_or_default();
    let new = Vec::from_iter(new.iter().filter_map(Part::segment).copied()).into_iter();
    let reads = new.map(|segment| async move {
        Ok((segment, repository.get_for_watermark(&segment.object).await?))
    });
    let mut segments = std::pin::pin!(read_ahead(reads, |read| read
        .as_ref()
        .is_err_and(BackupError::is_unreadable)));
    while let Some((segment, bytes)) = segments.try_next().await? {
        check.take(&segment, &Content::of(&segment, bytes), drop)?;
        // A resumed or imported backup has records that its writer did not replay.
        repository.remember_orders(check.finder.orders(&lineage));
        repository.store_orders().await?;
        index += 1;
        if let Some(progress) = &mut progress {
            progress.advance(manifest, index).await;
        }
    }
    check.finish()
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
    repository.load_records(manifest, first..=u64::MAX).await?;
    let index = manifest.index_of(first);
    let mut check = Check::of(id, manifest, lineage)?.skip(index);
    let new = manifest.parts.get(index..).unwrap_or_default();
    let mut segments = std::pin::pin!(segments(repository, new));
    while let Some((segment, bytes)) = segments.try_next().await? {
        check.take(&segment, &Content::of(&segment, bytes), drop)?;
        repository.remember_orders(check.finder.orders(lineage));
    }
    check.finish().map(drop)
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
    read_lineage(repository, id, &manifest.lineage).await
}

/// As [`lineage`], given the `object` that has them.
pub(crate) async fn read_lineage(
    repository: &Repository,
    id: &str,
    object: &Object,
) -> Result<Lineage, BackupError> {
    decode_lineage(id, object, &repository.get(object).await?)
}

pub(crate) fn decode_lineage(
    id: &str,
    object: &Object,
    encoded: &[u8],
) -> Result<Lineage, BackupError> {
    decode(encoded).map_err(|error| damaged(id, object, error.to_string()))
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
/// Their presence is still checked. With a backup key, an interrupted call is resumed. A period of
/// zero replays everything.
///
/// # Errors
/// [`BackupError`], with the name of the object that is wrong.
pub async fn verify_within(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    period: SignedDuration,
) -> Result<Verified, BackupError> {
    verify_with(repository, id, expected, Reread { period, limit: None }, None).await
}

/// Like [`verify_within`], with a limit on the bytes that are re-read. Anyone who can write to the
/// bucket can mark a backup as verified, so with `trusted`, only that backup counts as such.
///
/// # Errors
/// [`BackupError`], with the name of the object that is wrong.
pub async fn verify_with(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    reread: Reread,
    trusted: Option<&str>,
) -> Result<Verified, BackupError> {
    let mut manifest = repository.view(id).await?;
    expect(id, &manifest, expected)?;
    let (backups, now) = (repository.backups().await?, repository.now());
    let verified = async {
        history::check(repository, id, &manifest, &backups).await?;
        history::check_increments(repository, id, &manifest, &backups).await?;
        let is_incremental = reread.period.as_secs() > 0;
        if is_incremental && let Some(base) = base(id, &manifest, &backups, trusted) {
            return Box::pin(incremental(repository, id, &mut manifest, base, reread)).await;
        }
        repository.load_records(&mut manifest, 0..=u64::MAX).await?;
        if is_incremental {
            return resume(repository, id, &manifest, 0).await;
        }
        Ok((replay(repository, id, &manifest, 0, None).await?, now))
    };
    let mut verified = verified.await;
    if verified.is_ok() {
        // The operator sends a watermark for every backup that passes its verification.
        verified = repository.confirm_read(id, &manifest).await.and(verified);
    }
    let mut has_marks = false;
    if verified.is_ok() {
        match Box::pin(reread_marked(repository, &mut manifest)).await {
            Ok(found) => has_marks = found,
            Err(error) => verified = Err(error),
        }
    }
    match &verified {
        Ok((_, cursor)) => {
            repository.mark_reread(id, *cursor).await?;
            // It has read objects that were marked, or has rewritten damaged certificates.
            if has_marks {
                repository.recheck_unreadable().await?;
            }
        }
        // An object that keeps failing may be intact, so only its own mark withholds the watermark.
        Err(error) if error.is_lost() => {
            if let Err(error) = repository.mark_damaged(id).await {
                warn!(%error, "cannot mark the backup as damaged; it may still count as verified");
            }
        }
        Err(_) => {}
    }
    verified.map(|(verified, _)| verified)
}

/// Reads the records of a backup that are marked as unreadable now. Returns whether any of its
/// objects may have a mark.
///
/// A replay can take hours, so the marks from its start are stale. For example, the scrub may have
/// marked an old object that an incremental verification skips.
async fn reread_marked(
    repository: &Repository,
    manifest: &mut ManifestView,
) -> Result<bool, BackupError> {
    if !repository.has_marked_object(manifest).await? {
        return Ok(false);
    }
    let listing = repository.checked_listing().await?;
    listing.load_suspects(manifest).await?;
    let suspects = faulty(&listing, manifest, 0..manifest.parts.len()).await?;
    segments(repository, &suspects).try_for_each(|_| async { Ok(()) }).await?;
    Ok(true)
}

/// The newest verified backup that precedes `manifest` and has the same key. One of the same kind
/// is preferred, so that merges neither move nor reset the cursor of scheduled backups.
fn base<'a>(
    id: &str,
    manifest: &ManifestView,
    backups: &'a [Listed],
    trusted: Option<&str>,
) -> Option<&'a str> {
    let candidates = backups.iter().filter(|backup| {
        let same_key = backup.manifest.as_ref().is_ok_and(|it| it.key == manifest.lineage.key);
        let is_trusted = trusted.is_none_or(|trusted| backup.id == trusted);
        backup.verified && is_trusted && same_key && backup.id.as_str() < id
    });
    let merged = is_merged(&manifest.cluster);
    // Of equal elements, the last one is the maximum.
    let base = candidates.max_by_key(|backup| {
        backup.manifest.as_ref().is_ok_and(|it| is_merged(&it.cluster) == merged)
    });
    base.map(|base| base.id.as_str())
}

/// Verifies what the backup `base` lacks, and re-reads a share of the rest. Also returns the cursor
/// for the next verification.
async fn incremental(
    repository: &Repository,
    id: &str,
    manifest: &mut ManifestView,
    base: &str,
    reread: Reread,
) -> Result<(Verified, Timestamp), BackupError> {
    let marker = repository.verification(base).await?;
    let cursor = marker.map(|marker| marker.cursor);
    // A tool may keep the times of the objects that it copies, so those do not show its writes. It may
    // also have left out the marker, which tells where the base was verified.
    let is_foreign = marker.is_none_or(|marker| marker.is_foreign);
    let is_foreign = crate::guard!(VerifyIsBoundToDestination, is_foreign);
    let published_at = repository.stat_manifest(base).await?.written_at();
    let mut base = repository.view(base).await?;
    let listing = repository.checked_listing().await?;
    let is_unread = |found: Stored| is_foreign || is_rewritten(&found.written_at(), &published_at);
    listing.load_suspects(manifest).await?;
    listing.load_pages_with(manifest, is_unread).await?;
    repository.align(manifest, &mut base).await?;
    let same = |(one, other): &(&Part, &Part)| one == other;
    let skipped = base.index_of(manifest.first());
    let theirs = base.parts.iter().skip(skipped).filter(|_| base.before(skipped) == manifest.start);
    let mut shared = manifest.parts.iter().zip(theirs).take_while(same).count();
    if base.version < VERSION_3 && manifest.version >= VERSION_3 {
        // Release 0.4 may have verified the base, and looked for no erasure orders.
        let eras = read_lineage(repository, id, &manifest.lineage)
            .await?
            .verify(manifest.chain_id, &MlDsa87);
        let eras = eras.map_err(|why| refused(id, &manifest.lineage, why))?;
        if let Some(era) = eras.iter().find(|era| era.validators.protocol >= PROTOCOL_3) {
            shared = shared.min(manifest.count_through(era.opening.0));
        }
    }
    let is_rewritten_part = |part: &&Part| {
        let found = part.segment().and_then(|segment| listing.listed(&segment.object));
        crate::guard!(VerifyReadsRewrittenObjects, found.is_some_and(is_unread))
    };
    if manifest.parts[..shared].iter().filter(is_rewritten_part).count() > MAX_REWRITTEN {
        shared = manifest.parts.iter().position(|part| is_rewritten_part(&part)).unwrap_or(shared);
    }
    // The last segment is always replayed: it ties the records to the certificate.
    let last = manifest.parts.len().saturating_sub(1);
    let old = if crate::guard!(VerifyReadsNewObjects, shared < last) { shared } else { last };
    let first_new = manifest.before(old).map_or(0, |position| position.sequence.saturating_add(1));
    repository.load_records(manifest, first_new..=u64::MAX).await?;
    // Without its cursor, nobody knows which re-reads the base has left, so all are due.
    let period_start = base.made_at.checked_sub(reread.period).unwrap_or(Timestamp::UNIX_EPOCH);
    let since = cursor.map_or(period_start, |cursor| cursor.min(base.made_at));
    drop(base);
    let mut due = faulty(&listing, manifest, 0..old).await?;
    due.extend(manifest.parts[..shared.min(old)].iter().filter(is_rewritten_part));
    let source = Arc::new(repository.clone());
    let spans = Span::of_manifest(&source, manifest).take(old);
    let share = reread.share_of(spans, since, repository.now()).await?;
    info!(first_new, reread = share.due.len(), "verifying incrementally");
    // Reading checks the content against its hash, and that content was replayed before.
    if crate::guard!(VerifyRereadsOldObjects, !share.due.is_empty()) {
        due.extend(
            share.due.iter().filter_map(|span| Some(Part::Object(span.segment(span.object()?, 0)))),
        );
    }
    segments(repository, &due).try_for_each(|_| async { Ok(()) }).await?;
    let (verified, _) = resume(repository, id, manifest, old).await?;
    let reread_overdue = Some(share.overdue).filter(|bytes| *bytes > 0);
    Ok((Verified { reread_overdue, ..verified }, share.cursor))
}

/// Checks that a backup ends at a chain hash that is known from elsewhere.
pub(crate) fn expect(
    id: &str,
    manifest: &ManifestView,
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
