//! Verifies a backup: downloads all of it, recomputes every hash, and replays the chain's records
//! up to the checkpoint that a quorum signed. That needs the chain id and no key.
//!
//! An incremental verification replays only what no verified backup has, and re-reads a share of
//! the older objects. Invariant: consecutive verifications read every object once per period,
//! or report what the byte limit left out.

mod marker;
pub(crate) mod progress;

pub use marker::mark_verified;
pub(crate) use marker::{mark_copied, mark_reread};

use crate::{
    BackupError,
    commands::trash::{confirm_read, get_for_watermark},
    format::{
        content::Content,
        manifest::{VERSION_3, is_merged},
        view::{ManifestView, Part},
    },
    listing::{CheckedListing, Listed},
    readahead::read_ahead,
    replay::{
        check::{Check, Verified, check_snapshot, damaged, expect, refused, segments},
        forks,
        lineage::read_lineage,
        reread::Reread,
        span::Span,
    },
    repository::Repository,
    stores::Stored,
};
use cretoai_archive_rules::verification::is_rewritten;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, PROTOCOL_3};
use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use progress::Progress;
use std::{ops::Range, sync::Arc};
use tracing::{info, warn};

/// The most rewritten objects of the base backup that are re-read one by one. With more, as after a
/// tool has copied the bucket, a verification replays from the first of them, because only a replay
/// saves its progress.
const MAX_REWRITTEN: usize = 256;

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

/// Verifies a backup like [`verify`], but re-reads segments that an earlier backup verified only
/// once per `period`. Their presence is still checked. With a backup key, an interrupted call is
/// resumed. A period of zero replays everything.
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

/// Verifies a backup like [`verify_within`], with a limit on the bytes that are re-read. Anyone who
/// can write to the bucket can mark a backup as verified, so with `trusted`, only that backup
/// counts as such.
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
    let mut manifest = repository.backups().view(id).await?;
    expect(id, &manifest, expected)?;
    let backups = repository.backups().list().await?;
    let now = repository.now();

    let verified = async {
        forks::check(repository, id, &manifest, &backups).await?;
        forks::check_increments(repository, id, &manifest, &backups).await?;
        let is_incremental = reread.period.as_secs() > 0;
        if is_incremental && let Some(base) = base(id, &manifest, &backups, trusted) {
            return Box::pin(incremental(repository, id, &mut manifest, base, reread)).await;
        }
        repository.pages().load_records(&mut manifest, 0..=u64::MAX).await?;
        if is_incremental {
            return resume(repository, id, &manifest, 0).await;
        }
        Ok((replay(repository, id, &manifest, 0, None).await?, now))
    };
    let mut verified = verified.await;
    if verified.is_ok() {
        // The operator sends a watermark for every backup that passes its verification.
        verified = confirm_read(repository, id, &manifest).await.and(verified);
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
            mark_reread(repository, id, *cursor).await?;
            // It has read objects that were marked, or has rewritten damaged certificates.
            if has_marks {
                repository.blobs().recheck_unreadable().await?;
            }
        }
        // An object that keeps failing may be intact, so only its own mark withholds the watermark.
        Err(error) if error.is_lost() => {
            if let Err(error) = repository.markers().mark_damaged(id).await {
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
    if !repository.objects().has_marked_object(manifest).await? {
        return Ok(false);
    }

    let listing = repository.objects().checked_listing().await?;
    listing.load_suspects(manifest).await?;
    let suspects = faulty(&listing, manifest, 0..manifest.parts.len()).await?;
    segments(repository, &suspects).try_for_each(|_| async { Ok(()) }).await?;
    Ok(true)
}

/// Returns the newest verified backup that precedes `manifest` and has the same key. One of the
/// same kind is preferred, so that merges neither move nor reset the cursor of scheduled backups.
fn base<'a>(
    id: &str,
    manifest: &ManifestView,
    backups: &'a [Listed],
    trusted: Option<&str>,
) -> Option<&'a str> {
    let candidates = backups.iter().filter(|backup| {
        let same_key =
            backup.manifest.as_ref().is_ok_and(|summary| summary.key == manifest.lineage.key);
        let is_trusted = trusted.is_none_or(|trusted| backup.id == trusted);
        backup.verified && is_trusted && same_key && backup.id.as_str() < id
    });

    let merged = is_merged(&manifest.cluster);
    // Of equal elements, the last one is the maximum.
    let base = candidates.max_by_key(|backup| {
        backup.manifest.as_ref().is_ok_and(|summary| is_merged(&summary.cluster) == merged)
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
    let marker = repository.markers().verification(base).await?;
    let cursor = marker.map(|marker| marker.cursor);
    // A tool may keep the times of the objects that it copies, so those do not show its writes. It
    // may also have left out the marker, which tells where the base was verified.
    let is_foreign = marker.is_none_or(|marker| marker.is_foreign);
    let is_foreign = crate::guard!(VerifyIsBoundToDestination, is_foreign);

    let published_at = repository.manifests().stat(base).await?.written_at();
    let mut base = repository.backups().view(base).await?;
    let listing = repository.objects().checked_listing().await?;
    let is_unread = |found: Stored| is_foreign || is_rewritten(&found.written_at(), &published_at);
    listing.load_suspects(manifest).await?;
    listing.load_pages_with(manifest, is_unread).await?;
    repository.pages().align(manifest, &mut base).await?;

    let same = |(one, other): &(&Part, &Part)| one == other;
    let skipped = base.index_of(manifest.first());
    let theirs = base.parts.iter().skip(skipped).filter(|_| base.before(skipped) == manifest.start);
    let mut shared = manifest.parts.iter().zip(theirs).take_while(same).count();
    if base.version < VERSION_3 && manifest.version >= VERSION_3 {
        // Release 0.4 may have verified the base, and looked for no erasure orders.
        let eras = read_lineage(repository, id, &manifest.lineage)
            .await?
            .verify(manifest.chain_id, &MlDsa87);
        let eras = eras.map_err(|reason| refused(id, &manifest.lineage, reason))?;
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
    repository.pages().load_records(manifest, first_new..=u64::MAX).await?;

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

/// Runs [`replay`], but skips the segments that an interrupted verification has replayed. Also
/// returns the time at which the first of them was read.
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
            let listing = repository.objects().checked_listing().await?;
            let suspect = faulty(&listing, manifest, index..until).await?;
            drop(listing);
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
        let checked =
            check_snapshot(&lineage, manifest.chain_id, &repository.blobs().get(object).await?);
        checked.map_err(|reason| damaged(id, object, reason))?;
    }

    let new = manifest.parts.get(index..).unwrap_or_default();
    let new = Vec::from_iter(new.iter().filter_map(Part::segment).copied()).into_iter();
    let reads = new.map(|segment| async move {
        Ok((segment, get_for_watermark(repository, &segment.object).await?))
    });
    let mut segments = std::pin::pin!(read_ahead(reads, |read| read
        .as_ref()
        .is_err_and(BackupError::is_unreadable)));

    while let Some((segment, bytes)) = segments.try_next().await? {
        check.take(&segment, &Content::of(&segment, bytes), drop)?;
        // A resumed or imported backup has records that its writer did not replay.
        repository.orders().remember(check.finder.orders(&lineage));
        repository.orders().store().await?;
        index += 1;
        if let Some(progress) = &mut progress {
            progress.advance(manifest, index).await;
        }
    }
    check.finish()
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
