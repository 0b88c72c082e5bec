//! Lets `latest` reach the records of a backup that has no marker of a verification.
//!
//! Nobody may have run `verify` before the disaster, and a replica may get the marker last. The
//! restore therefore replays what such a backup adds to the verified one, and takes it if that
//! leads to its certificate. It writes nothing, so read access is enough.
//!
//! For example, Monday's backup is verified and ends at record 90. Tuesday's ends at 170 and is
//! not. `latest` replays 91 to 170, and restores Tuesday's. If one of those objects is missing, it
//! restores Monday's, and warns of the rest.

use crate::{
    BackupError,
    format::{
        Directory,
        manifest::{Object, Summary},
        view::ManifestView,
    },
    listing::{Listed, Paging},
    replay::{
        check::replay_after,
        end::{certified_end, unverified_end},
        forks,
        timeline::{BUFFERED, TimelineView},
    },
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_types::Hash;
use tracing::{info, warn};

/// The most unverified backups that are tried. A lost quorum leaves one for each survivor.
const MAX_TRIED: usize = 3;
/// A backup has two objects with a second copy: its certificates and its snapshot.
const COPIES_PER_BACKUP: usize = 2;

/// The unverified backups that reach further than the verified ones.
#[derive(Default)]
pub(super) struct Unverified {
    /// The manifest and the certificates of the backup that was chosen, without any increment.
    pub(super) taken: Option<(ManifestView, Lineage)>,
    /// The longest backup that does not verify: its ID, its last record and the cause.
    rejected: Option<(String, u64, BackupError)>,
    /// The end of each backup that announces a tail, verified or not, and the end of that tail.
    announced_tails: Vec<(u64, u64)>,
}

impl Unverified {
    /// Returns the timeline of the longest unverified backup that verifies now and reaches further
    /// than `verified`, or else `verified` itself. With `expected`, it must end at that chain hash.
    pub(super) async fn prefer_longer(
        &mut self,
        repository: &Repository,
        verified: Result<TimelineView, BackupError>,
        expected: Option<Hash>,
    ) -> Result<TimelineView, BackupError> {
        if verified.as_ref().map_or_else(BackupError::is_outage, |timeline| timeline.is_confirmed) {
            return verified;
        }

        let confirmed = expected.or(repository.trust().confirmed);
        let trust = forks::Trust { confirmed, ..repository.trust() };
        let repository = &repository.clone().with_trust(trust);

        let note_tail = |manifest: ManifestView, _| {
            let tail = manifest.announced_tail();
            let tail = tail.filter(|_| repository.keys().decrypts(manifest.lineage.key));
            self.announced_tails.extend(tail.map(|last| (manifest.sequence, last)));
        };
        let backups = repository.backups().visit(Paging::Lazy, note_tail).await?;
        let counted = repository.backups().counted(&backups).await?;

        let (base, reached) = match &verified {
            Ok(timeline) => {
                let own = summaries(&backups).find(|(id, _)| *id == timeline.id);
                let before_gap = timeline.gaps().next().map(|gap| gap.start() - 1);
                let base = own.map_or(0, |(_, summary)| summary.sequence);
                (base, before_gap.unwrap_or(timeline.manifest.sequence))
            }
            // A verified backup that cannot be opened must not give way to a shorter one.
            Err(_) => {
                let summaries = counted.iter().flat_map(|(backup, _)| &backup.manifest);
                (0, summaries.map(|summary| summary.sequence).max().unwrap_or(0))
            }
        };

        let is_confirmed = |summary: &Summary| confirmed == Some(summary.chain_hash);
        let mut candidates = Vec::from_iter(summaries(&backups).filter(|(id, summary)| {
            (is_confirmed(summary) || (expected.is_none() && summary.sequence > reached))
                && repository.keys().decrypts(summary.key)
                && counted.iter().all(|(backup, _)| backup.id != *id)
        }));
        candidates.sort_by_key(|(_, summary)| (is_confirmed(summary), summary.sequence));

        for (id, summary) in candidates.into_iter().rev().take(MAX_TRIED) {
            match Box::pin(verify(repository, id, base, &backups)).await {
                Ok(mut timeline) => {
                    info!(id, "taking a longer backup, which has just been verified");
                    self.taken = Some((timeline.manifest.clone(), timeline.lineage.clone()));
                    timeline.is_latest = true;
                    if confirmed.is_none() {
                        timeline.roll_forward(repository, &backups, BUFFERED, true).await?;
                    }
                    return Ok(timeline);
                }
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => {
                    warn!(id, %error, "a longer backup does not verify");
                    self.rejected.get_or_insert((id.to_owned(), summary.sequence, error));
                }
            }
        }
        verified
    }

    /// Returns the end of the longest tail that a backup up to the record `end` announces. Each
    /// survivor has its own backup, and the restored one need not have the longest tail.
    pub(super) fn announced_tail(&self, end: u64) -> Option<u64> {
        let adjacent = self.announced_tails.iter().filter(|(sequence, _)| *sequence <= end);
        adjacent.map(|(_, last)| *last).max()
    }

    /// Describes the records after `end` that the bucket shows and no backup proves. Other evidence
    /// says that they reach at least to `known`.
    pub(super) async fn describe(
        &self,
        repository: &Repository,
        end: u64,
        known: u64,
    ) -> Result<Option<String>, BackupError> {
        let last = Box::pin(unverified_end(repository)).await?.max(known);
        let cause = match self.rejected.as_ref().filter(|(_, sequence, _)| *sequence > end) {
            Some((id, _, error)) => format!("backup {id} does not verify ({error})"),
            None => "no verified backup has them".to_owned(),
        };
        Ok((last > end).then(|| {
            format!(
                "records {} to {last} existed, but {cause}; give a replica time with --wait, back \
                 up a node that has them, or run `cretoai-backup repair`",
                end + 1
            )
        }))
    }
}

/// Yields the ID and the summary of each backup whose manifest can be read.
fn summaries(backups: &[Listed]) -> impl Iterator<Item = (&str, &Summary)> {
    backups.iter().filter_map(|backup| Some((backup.id.as_str(), backup.manifest.as_ref().ok()?)))
}

/// Opens the backup `id`, compares it with the others, and replays its records after `base`.
async fn verify(
    repository: &Repository,
    id: &str,
    base: u64,
    backups: &[Listed],
) -> Result<TimelineView, BackupError> {
    let mut timeline = TimelineView::load(repository, id, Paging::Lazy).await?;
    forks::check_increments(repository, id, &timeline.manifest, backups).await?;
    replay_after(repository, id, &mut timeline.manifest, &timeline.lineage, base).await?;
    Ok(timeline)
}

/// Returns the last sequence that the newest second copies of certificates prove, or 0. Such a copy
/// may be the first object of its backup to reach a replica.
pub(super) async fn end_of_second_copies(repository: &Repository) -> Result<u64, BackupError> {
    let mut copies = repository.dir().list(Directory::Replicas).await?;
    let mut end = 0;
    copies.sort_by_key(|(_, metadata)| metadata.last_modified);

    for (name, metadata) in copies.into_iter().rev().take(COPIES_PER_BACKUP) {
        let object =
            Object::parse_name(&name).filter(|object| repository.keys().decrypts(object.key));
        let Some(object) = object else { continue };

        let encoded = match repository.blobs().get_once(metadata.location, &object, None).await {
            Err(error) if error.is_unreadable() => continue,
            encoded => encoded?,
        };
        end = end.max(certified_end(&encoded).unwrap_or(0));
    }
    Ok(end)
}
