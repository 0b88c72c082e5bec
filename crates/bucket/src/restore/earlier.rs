//! Extends `latest` backwards, so that its start does not depend on which backup has its end.

use crate::{
    BackupError,
    content::Content,
    cutoff::expired_segments,
    manifest::{Manifest, Position, Segment, Summary, owner},
    repository::{Paging, Repository},
    timeline::Timeline,
    verify::Check,
};
use tracing::info;

/// Returns the backups of the timeline's cluster that count, the preferred one last.
async fn usable_backups(
    repository: &Repository,
    timeline: &Timeline,
) -> Result<Vec<(String, Summary)>, BackupError> {
    let backups = repository.counted(&repository.backups_with(Paging::Lazy).await?).await?;
    let cluster = owner(&timeline.manifest.cluster);
    let readable =
        backups.into_iter().filter_map(|(backup, _)| Some((backup.id, backup.manifest.ok()?)));
    Ok(readable
        .filter(|(_, summary)| {
            owner(&summary.cluster) == cluster && repository.decrypts(summary.key)
        })
        .collect())
}

/// Returns the sequence of the cutoff of the timeline's cluster, or 0.
pub(super) async fn last_expired(
    repository: &Repository,
    timeline: &Timeline,
) -> Result<u64, BackupError> {
    Ok(repository.cutoff(&timeline.manifest.cluster).await?.map_or(0, |cutoff| cutoff.sequence))
}

/// Opens the longest backup that starts before `timeline`, to stand in for `latest`, unless the
/// earlier records have expired.
pub(super) async fn open_earlier(
    repository: &Repository,
    timeline: &Timeline,
) -> Result<Option<Timeline>, BackupError> {
    let first = timeline.manifest.first();
    if first - 1 <= last_expired(repository, timeline).await? {
        return Ok(None);
    }
    let mut usable = usable_backups(repository, timeline).await?;
    usable.retain(|(_, summary)| summary.first < first);
    let Some((id, _)) = usable.iter().max_by_key(|(_, summary)| summary.sequence) else {
        return Ok(None);
    };
    let mut earlier = Timeline::open_paged(repository, id, Paging::Lazy).await?;
    earlier.is_latest = true;
    prepend_earlier(repository, &mut earlier).await?;
    Ok(Some(earlier))
}

/// Puts the records that other backups of the chain have just before `timeline` in front of it,
/// unless they have expired.
pub(super) async fn prepend_earlier(
    repository: &Repository,
    timeline: &mut Timeline,
) -> Result<(), BackupError> {
    if !crate::guard!(RestoreJoinsBackups) {
        return Ok(());
    }
    let expired = last_expired(repository, timeline).await?;
    let mut usable = usable_backups(repository, timeline).await?;
    while let Some(start) = timeline.manifest.start.filter(|start| start.sequence > expired)
        && let Some(index) = usable
            .iter()
            .rposition(|(_, summary)| (summary.first..=summary.sequence).contains(&start.sequence))
    {
        let (id, _) = usable.remove(index);
        let mut earlier = match up_to(repository, timeline, &id, start).await {
            Err(error) if error.is_unreadable() => {
                info!(%error, id, "cannot take earlier records from this backup");
                continue;
            }
            earlier => earlier?,
        };
        earlier.skip(expired_segments(&earlier, expired));
        info!(id, first = earlier.first(), "taking earlier records from another backup");
        repository.load_range(&mut timeline.manifest, 0..=u64::MAX).await?;
        timeline.manifest.prepend(earlier.start, &earlier.segments);
        timeline.joints.insert(start.sequence);
    }
    Ok(())
}

/// Returns the segments of the backup `id` up to `end`. The last one's object may have more records.
async fn up_to(
    repository: &Repository,
    timeline: &Timeline,
    id: &str,
    end: Position,
) -> Result<Manifest, BackupError> {
    let damaged = |why: String| BackupError::Damaged {
        object: format!("record {} of backup {id}", end.sequence),
        why,
    };
    let mut manifest = repository.manifest_with(id, Paging::Lazy).await?;
    repository.load_range(&mut manifest, end.sequence..=end.sequence).await?;
    let index = manifest.segments.partition_point(|segment| segment.last < end.sequence);
    let joint =
        *manifest.segments.get(index).ok_or_else(|| damaged("no object has it".to_owned()))?;
    let content = Content::of(&joint, repository.get(&joint.object).await?);
    // The timeline's certificates also prove these records, even if the backup has lost its own.
    let from_joint =
        Manifest { start: manifest.before(index), ..timeline.manifest.with_segments(Vec::new()) };
    let check = Check::begin(id, &from_joint, &timeline.lineage)?;
    let replayed =
        content.clip(0..=end.sequence).and_then(|records| check.position_after(&records));
    let Position { sequence, chain_hash, payloads } =
        replayed.map_err(|why| damaged(why.to_string()))?;
    if (sequence, chain_hash) != (end.sequence, end.chain_hash) {
        return Err(damaged("it has another chain hash".to_owned()));
    }
    manifest.segments.splice(index.., [Segment { last: sequence, chain_hash, payloads, ..joint }]);
    repository.load_range(&mut manifest, 0..=sequence).await?;
    Ok(manifest)
}
