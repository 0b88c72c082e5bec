//! Finds the segments in the bucket that a new backup can reuse.

use crate::{
    BackupError,
    commands::verify::progress,
    dir::age,
    format::{
        manifest::{Object, Position, VERSION, is_merged},
        view::{ManifestView, Part},
    },
    listing::{Listed, Paging},
    replay::check::segments,
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_archive_rules::{
    create::{self, Prefix},
    reuse,
};
use cretoai_control::archive::SEGMENT;
use cretoai_types::decode;
use futures::TryStreamExt;
use jiff::Timestamp;
use std::{collections::BTreeMap, pin::pin};
use tracing::warn;

/// How long after the last write of its resume marker an unfinished backup is resumed. This is half
/// of the time after which [`crate::commands::prune`] removes the marker.
const RESUME_WINDOW_SECONDS: i64 = 3 * 86_400;

/// The size from which a scheduled backup reuses the last segment of the previous one, instead of
/// writing it again with the new records. An archiver merges often, so it fills each segment.
const MIN_REUSED_BYTES: usize = 1 << 20;

/// The writer of a new backup.
#[derive(Clone, Copy, Default)]
pub(crate) struct Writer {
    /// Whether the writer may write manifest version 2.
    pub(crate) blocks: bool,
    /// Whether the writer is the continuous archiver.
    pub(crate) is_archiver: bool,
    /// The last sequence that has expired for the writer's cluster.
    pub(crate) cutoff: Option<u64>,
}

/// The content of the bucket before a new backup.
pub(crate) struct Known {
    /// The parts of the backup on which the new one builds. The key ring decrypts them.
    pub(crate) parts: Vec<Part>,
    /// The position before `parts`, if that backup lacks the start of the chain.
    pub(crate) start: Option<Position>,
    /// The newest backup without its segments up to the last lost one.
    pub(crate) remainder: Option<ManifestView>,
    /// That backup's last part, if it is small. It is then not in `parts`. It is read again with
    /// the records that came since, as long as the node has all of it and they span less than a
    /// day. So many small backups do not make many small segments.
    pub(crate) rest: Option<Part>,
    /// The last sequence of `parts`. A backup that starts from nothing writes no resume marker
    /// before it has passed this, because its node may lie.
    pub(crate) last: u64,
    /// The objects with the certificates of the newest backup and of the verified one.
    pub(crate) lineages: Vec<Object>,
    /// Whether other objects may be damaged: one is marked, or the newest backup was not verified.
    pub(crate) doubt: bool,
    /// The time of the newest verified backup that an archiver merged.
    pub(crate) merged_at: Option<Timestamp>,
    /// The first missing, archived or damaged segment that has to be uploaded again.
    pub(crate) lost: Option<String>,
}

/// The backups on which a new one may build.
struct Bases {
    newest: Option<ManifestView>,
    /// The verified backup with the most records.
    verified: Option<ManifestView>,
    all: Vec<Listed>,
}

/// Finds the bases among the backups whose certificates do not contradict the node's `lineage`.
async fn bases(
    repository: &Repository,
    lineage: &Lineage,
    writer: Writer,
) -> Result<Bases, BackupError> {
    let mut forks = Vec::new();
    loop {
        let mut newest = None;
        let mut verified = None::<ManifestView>;
        let consider = |manifest: ManifestView, is_verified: bool| {
            // The owners of a chain may share a bucket, and each may have a key of its own.
            if !repository.keys().decrypts(manifest.lineage.key)
                || forks.contains(&manifest.lineage)
            {
                return;
            }
            if manifest.version != VERSION && !writer.blocks {
                return;
            }

            // A newer one may be from a lagging node, and lack records that are pruned by now.
            let is_further = |other: &ManifestView| manifest.sequence >= other.sequence;
            if is_verified && verified.as_ref().is_none_or(is_further) {
                verified = Some(manifest.clone());
            }
            newest = Some(manifest);
        };
        let all = repository.backups().visit(Paging::Sparse, consider).await?;

        // A base that contradicts the node is excluded, and the search starts again.
        let known_forks = forks.len();
        for manifest in newest.iter().chain(&verified) {
            let theirs = match repository.blobs().get(&manifest.lineage).await {
                Err(error) if error.is_unreadable() => continue,
                encoded => decode::<Lineage>(&encoded?).ok(),
            };
            let chains = lineage.0.last().zip(theirs.as_ref().and_then(|other| other.0.last()));
            if let Some(epoch) = chains.and_then(|(ours, theirs)| ours.conflict(theirs)) {
                let id = manifest.to_stored().id();
                warn!(id, %epoch, "this backup conflicts with the node's chain");
                forks.push(manifest.lineage);
            }
        }
        if forks.len() == known_forks {
            return Ok(Bases { newest, verified, all });
        }
    }
}

/// Finds what a new backup of the node with `lineage` can reuse.
///
/// The candidates are the newest backup, the longest verified one and the unfinished ones. Each is
/// cut off before its first lost object, and [`create::base`] chooses among the remaining prefixes.
/// If the bucket is in doubt, the objects are also read back.
pub(crate) async fn known(
    repository: &Repository,
    lineage: &Lineage,
    writer: Writer,
) -> Result<Known, BackupError> {
    let key = repository.keys().current_id();
    let Bases { mut newest, mut verified, all: backups } =
        bases(repository, lineage, writer).await?;

    let may_be_ours = backups.iter().filter_map(|backup| {
        let summary = backup.manifest.as_ref().ok();
        summary.is_none_or(|summary| summary.key == key).then(|| reuse::Backup {
            is_merged: summary.is_some_and(|summary| is_merged(&summary.cluster)),
            is_verified: backup.verified,
            made_ms: summary.map(|summary| summary.made_at.as_millisecond()),
        })
    });
    let now_ms = repository.now().as_millisecond();
    let doubt = reuse::is_in_doubt(&Vec::from_iter(may_be_ours), writer.is_archiver, now_ms);
    // A verification that was interrupted or never ran casts no doubt on what an earlier one read.
    let is_intact = doubt && !repository.backups().has_damaged(&backups).await?;
    repository.blobs().recheck_unreadable().await?;

    let mut unfinished = unfinished(repository).await?;
    unfinished.retain(|manifest| manifest.version == VERSION || writer.blocks);

    // Find the objects that are missing or marked, without reading them back.
    let listing = repository.objects().listing().await?;
    let mut faults = BTreeMap::new();
    let checkpoint = lineage.0.last().and_then(|chain| chain.checkpoint.as_ref());
    let end = checkpoint.map(|checkpoint| checkpoint.state.sequence.0);
    for manifest in newest.iter_mut().chain(&mut verified).chain(&mut unfinished) {
        listing.load_suspects(manifest).await?;
        // The new backup may start or end within a page.
        for sequence in writer.cutoff.into_iter().chain(end) {
            repository.pages().load_records(manifest, sequence..=sequence).await?;
        }
        for object in listing.suspects(manifest) {
            let fault = listing.fault(&object).await?;
            faults.extend(fault.map(|fault| (object.name(), fault.to_string())));
        }
    }

    if doubt {
        for manifest in newest.iter_mut().chain(&mut unfinished) {
            match &mut verified {
                Some(verified) => repository.pages().align(manifest, verified).await?,
                None => drop(repository.pages().load_records(manifest, 0..=u64::MAX).await?),
            }
        }
    }

    let intact = verified.as_ref().filter(|_| is_intact).map(|manifest| manifest.parts.clone());
    let intact = intact.unwrap_or_default();
    faults.retain(|_, _| crate::guard!(BackupReplacesBadObjects));
    let fault = |part: &Part| faults.get(&part.segment()?.object.name());
    let is_usable = |part: &Part| repository.keys().decrypts(part.key()) && fault(part).is_none();
    let reach = |parts: &[Part]| parts.last().map_or(0, Part::last);
    let lineages =
        [&newest, &verified].into_iter().flatten().map(|manifest| manifest.lineage).collect();

    let mut prefixes = Vec::<ManifestView>::new();
    let mut lost = Vec::new();
    let mut remainder = newest.clone();
    // The ends of two backups are different objects. If that of the newest one is damaged, the
    // other may hold records that the node has deleted.
    for mut manifest in [newest, verified].into_iter().flatten().chain(unfinished) {
        let replayed =
            if is_intact { progress::load(repository, &manifest, 0).await? } else { None };
        let parts = &manifest.parts;
        let mut usable = parts.iter().take_while(|part| is_usable(part)).count();
        let absent = parts.get(usable).filter(|part| repository.keys().decrypts(part.key()));
        let mut error = absent.and_then(fault).cloned();

        if doubt {
            let present = parts.get(..usable).unwrap_or_default();
            let read = prefixes.iter().map(|prefix| common_prefix(present, &prefix.parts));
            let skipped = read.fold(common_prefix(present, &intact), usize::max);
            let skipped =
                replayed.map_or(skipped, |replayed| replayed.index.clamp(skipped, usable));
            let (readable, damage) = readable_prefix(repository, present, skipped).await?;
            usable = readable;
            error = damage.map(|damage| damage.to_string()).or(error);
        }

        lost.push(parts.get(usable).map(Part::last).zip(error));
        manifest.parts.truncate(usable);
        prefixes.push(manifest);
    }

    let facts = prefixes.iter().zip(&lost).map(|(prefix, lost)| Prefix {
        records: prefix.first()..=reach(&prefix.parts),
        lost: lost.as_ref().map(|(last, _)| *last),
    });
    let base = create::base(&Vec::from_iter(facts));
    let lost = base.lost.and_then(|index| lost.swap_remove(index)).map(|(_, error)| error);
    let base = base.prefix.map(|index| prefixes.swap_remove(index));
    drop(prefixes);
    let (mut known, start) = base.map(|base| (base.parts, base.start)).unwrap_or_default();

    // The parts after the last lost one serve if the node has pruned the lost records.
    remainder = remainder.filter(|_| lost.is_some() && writer.blocks);
    if let Some(manifest) = &mut remainder {
        let last_lost = manifest.parts.iter().rposition(|part| !is_usable(part));
        manifest.skip(last_lost.map_or(0, |index| index + 1));
        while doubt
            && let (readable, Some(_)) = readable_prefix(repository, &manifest.parts, 0).await?
        {
            manifest.skip(readable + 1);
        }
    }

    // A small last segment is written again, together with the new records.
    let min_reused = if writer.is_archiver { SEGMENT } else { MIN_REUSED_BYTES };
    let rest = known.pop_if(|last| {
        last.segment().is_some_and(|segment| segment.object.bytes < min_reused as u64)
    });

    let summaries =
        backups.iter().filter(|backup| backup.verified).flat_map(|backup| &backup.manifest);
    let merged_at = summaries
        .filter(|summary| is_merged(&summary.cluster))
        .map(|summary| summary.made_at)
        .max();
    Ok(Known {
        last: reach(&known),
        merged_at,
        parts: known,
        start,
        remainder,
        rest,
        lineages,
        doubt: doubt || !listing.unreadable.is_empty() || !faults.is_empty(),
        lost,
    })
}

/// Returns the unfinished backups that a new one can still resume.
async fn unfinished(repository: &Repository) -> Result<Vec<ManifestView>, BackupError> {
    let mut unfinished = Vec::new();
    for (name, metadata) in repository.manifests().notes().await? {
        if age(&metadata, repository.now()) >= RESUME_WINDOW_SECONDS {
            continue;
        }
        match repository.backups().noted_view(&name, Paging::Sparse).await {
            Ok(manifest) => unfinished.push(manifest),
            Err(error) if error.is_unreadable() => {
                warn!(%error, "cannot resume an unfinished backup");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(unfinished)
}

fn common_prefix(one: &[Part], other: &[Part]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Reads parts back, and returns the number of those before the first lost one, and its error.
///
/// It skips the first `intact` parts, and the pages that are not loaded: reading a large archive
/// back would take days, so the periodic re-reads cover those.
async fn readable_prefix(
    repository: &Repository,
    all: &[Part],
    intact: usize,
) -> Result<(usize, Option<BackupError>), BackupError> {
    let loaded = all.iter().copied().enumerate().skip(intact);
    let (indexes, due): (Vec<_>, Vec<_>) =
        loaded.filter(|(_, part)| part.segment().is_some()).unzip();

    let mut reads = pin!(segments(repository, &due));
    for index in indexes {
        match reads.try_next().await {
            Err(error) if error.is_unreadable() => return Ok((index, Some(error))),
            read => drop(read?),
        }
    }
    Ok((all.len(), None))
}
