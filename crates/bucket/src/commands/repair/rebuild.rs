//! Writes a manifest for the objects of a backup whose own manifest is lost.

use super::orphans::Orphans;
use crate::{
    BackupError,
    commands::{
        delete::delete_backup,
        repair::adopt::{can_adopt_newest, prepend_to},
        verify::verify,
    },
    format::{
        manifest::{MERGED, Manifest},
        view::ManifestView,
    },
    inventory::{Inventory, Span, erasures::attach_orders},
    listing::Paging,
    replay::check::{Verified, check_snapshot},
    repository::Repository,
};
use bytes::Bytes;
use cretoai_archive_rules::ranges::{Records, overlap};
use cretoai_types::{Hash, encode};
use object_store::path::Path;
use std::collections::BTreeSet;

/// A backup that can be made of objects which no verified backup names.
pub struct Rebuild {
    /// The records that only those objects have.
    records: Records,
    /// The manifest, still without segments.
    manifest: ManifestView,
    inventory: Inventory,
    snapshot: Option<Bytes>,
}

/// Publishes and verifies a backup with the newest records that only orphans hold. It reaches back
/// as far as objects adjoin, and belongs to `cluster`, or else to that of the newest manifest.
///
/// # Errors
/// [`BackupError::Settings`] if there are no such records or no certificates lead to them, and the
/// errors of [`verify`].
pub async fn rebuild(
    repository: &Repository,
    chain_id: Hash,
    cluster: Option<&str>,
) -> Result<Verified, BackupError> {
    let all = 0..=u64::MAX;
    match Box::pin(Rebuild::find(repository, chain_id, cluster, std::slice::from_ref(&all))).await?
    {
        Some(rebuild) => Box::pin(rebuild.run()).await,
        None => Err(BackupError::Settings(format!(
            "nothing to rebuild in {}: of the readable objects that no verified backup names, none \
             has missing records to which certificates lead; check the prefix and the key ring",
            repository.dir().location()
        ))),
    }
}

impl Rebuild {
    /// Finds the newest backup that would bring back any of the `missing` records. It reaches back
    /// as far as objects adjoin, and belongs to `cluster`, or else to that of the newest manifest.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn find(
        repository: &Repository,
        chain_id: Hash,
        cluster: Option<&str>,
        missing: &[Records],
    ) -> Result<Option<Self>, BackupError> {
        let mut found = Orphans::read(repository, chain_id, &BTreeSet::new()).await?;
        found.add_ends_of_runs(chain_id).await?;
        let Orphans { spans, mut lineages, snapshots, cluster: newest, .. } = found;

        // Such a backup is replaced by the first merge that contains it.
        let cluster = format!("{}{MERGED}", cluster.unwrap_or(&newest));

        let orphans: BTreeSet<_> = spans.iter().filter_map(Span::path).collect();
        if !spans
            .iter()
            .any(|span| missing.iter().any(|range| overlap(range, &(span.first..=span.last))))
        {
            return Ok(None);
        }

        lineages.sort_by_key(|(end, ..)| end.sequence);
        for (end, lineage) in lineages.into_iter().rev() {
            let manifest = ManifestView {
                version: Manifest::least_version(&lineage),
                chain_id,
                cluster: cluster.clone(),
                node: String::new(),
                made_at: repository.now(),
                sequence: end.sequence,
                chain_hash: end.chain_hash,
                lineage: repository.blobs().describe(&encode(&lineage)),
                snapshot: None,
                erasures: Vec::new(),
                pages: Vec::new(),
                start: Some(end),
                parts: Vec::new(),
            };
            let inventory = Inventory::with_spans(
                repository,
                manifest.clone(),
                lineage,
                spans.clone(),
                Paging::Eager,
            )
            .await?;
            let Some(records) = regained(&inventory, &orphans, missing) else { continue };
            if !can_adopt_newest(&inventory).await? {
                continue;
            }

            let fitting = snapshots.iter().filter(|(sequence, bytes)| {
                *sequence <= end.sequence
                    && check_snapshot(&inventory.lineage, chain_id, bytes).is_ok()
            });
            let snapshot =
                fitting.max_by_key(|(sequence, _)| *sequence).map(|(_, bytes)| bytes.clone());
            return Ok(Some(Self { records, manifest, inventory, snapshot }));
        }
        Ok(None)
    }

    /// Returns the range of the missing records that it brings back.
    #[must_use]
    pub fn records(&self) -> Records {
        self.records.clone()
    }

    /// Publishes and verifies the backup. If it turns out to be of a fork, it is removed again,
    /// because it would conflict with all other backups.
    ///
    /// # Errors
    /// Those of [`verify`].
    pub async fn run(self) -> Result<Verified, BackupError> {
        let Self { mut manifest, inventory, snapshot, .. } = self;
        let repository = inventory.repository();
        prepend_to(&inventory, &mut manifest).await?;
        if manifest.parts.is_empty() {
            let reason = "an object was lost during the rebuild; run the command again";
            return Err(BackupError::Settings(reason.to_owned()));
        }

        manifest.lineage = repository.blobs().write(encode(&inventory.lineage).into()).await?.0;
        if let Some(snapshot) = snapshot {
            manifest.snapshot = Some(repository.blobs().write(snapshot).await?.0);
        }
        attach_orders(repository, &mut manifest, &inventory.lineage).await?;
        manifest.set_version();

        // If nothing tells where the archive began, the oldest object that is left must not pass
        // for its start.
        repository.markers().require_whole_ledger().await?;
        let id = repository.manifests().publish_view(&manifest).await?;
        let verified = verify(repository, &id, None).await;
        if matches!(verified, Err(BackupError::Conflict { .. } | BackupError::Diverged(_))) {
            delete_backup(repository, &id).await?;
        }
        verified
    }
}

/// Returns the range of the `missing` records that a backup would take from `orphans`.
fn regained(
    inventory: &Inventory,
    orphans: &BTreeSet<Path>,
    missing: &[Records],
) -> Option<Records> {
    let mut spans = inventory.adjoining().iter().filter(|span| {
        let records = span.first..=span.last;
        span.path().is_some_and(|path| orphans.contains(&path))
            && missing.iter().any(|range| overlap(range, &records))
    });
    let oldest = spans.next()?;
    Some(oldest.first..=spans.next_back().unwrap_or(oldest).last)
}
