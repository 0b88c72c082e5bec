//! Writes a manifest for the objects of a backup whose own manifest is lost.

use super::{Inventory, Span, erasures::attach_orders};
use crate::{
    BackupError,
    content::Content,
    manifest::{MERGED, Manifest, Object, Position, owner},
    repository::{Paging, Repository},
    span::Place,
    verify::{Verified, check_snapshot, verify},
    view::ManifestView,
};
use bytes::Bytes;
use cretoai_archive::{Lineage, Replay};
use cretoai_archive_rules::ranges::{Records, overlap};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Snapshot, decode, encode};
use object_store::path::Path;
use std::{collections::BTreeSet, sync::Arc};
use tracing::warn;

/// The objects that no readable manifest names, by their content.
#[derive(Default)]
struct Orphans {
    spans: Vec<Span>,
    /// Each has the end that its certificates prove.
    lineages: Vec<(Position, Lineage)>,
    /// The objects that hold those certificates.
    certificates: Vec<Object>,
    snapshots: Vec<(u64, Bytes)>,
    /// The cluster of the newest readable manifest.
    cluster: String,
}

impl Orphans {
    /// Skips the objects that are `named` already.
    async fn read(
        repository: &Repository,
        chain_id: Hash,
        mut named: BTreeSet<String>,
    ) -> Result<Self, BackupError> {
        let look = |manifest: ManifestView, is_verified: bool| {
            let segments = manifest.segments().filter(|_| is_verified);
            named.extend(segments.map(|segment| segment.object.name()));
        };
        repository.look_through(look).await?;
        // A manifest that has lost a page still names its cluster.
        let backups = repository.backups_with(Paging::Lazy).await?;
        let newest = backups.iter().rev().find_map(|backup| backup.manifest.as_ref().ok());
        let cluster = newest.map(|summary| owner(&summary.cluster).to_owned()).unwrap_or_default();
        let (source, mut orphans) =
            (Arc::new(repository.clone()), Self { cluster, ..Self::default() });
        for (name, found) in repository.objects().await? {
            let object = Object::parse_name(&name).filter(|_| !named.contains(&name));
            let Some(object) = object.filter(|object| repository.decrypts(object.key)) else {
                continue;
            };
            match repository.get_unsized(&object).await {
                Ok(bytes) => {
                    let object = Object { bytes: bytes.len() as u64, stored: found.size, ..object };
                    orphans.add(&source, chain_id, object, bytes);
                }
                Err(error) if error.is_unreadable() => warn!(%error, "skipping an object"),
                Err(error) => return Err(error),
            }
        }
        Ok(orphans)
    }

    fn add_lineage(&mut self, chain_id: Hash, lineage: Lineage) {
        if let Ok(replay) = Replay::begin(&lineage, chain_id, Arc::new(MlDsa87)) {
            let (sequence, chain_hash) = replay.end();
            self.lineages
                .push((Position { sequence: sequence.0, chain_hash, payloads: 0 }, lineage));
        }
    }

    /// Lets a backup also end with a run of orphans, at the last certificate among their records.
    /// Any later certificates lead to that one.
    async fn add_ends_of_runs(&mut self, chain_id: Hash) -> Result<(), BackupError> {
        let longest = self.lineages.iter().max_by_key(|(end, _)| end.sequence);
        let Some((_, longest)) = longest.cloned() else { return Ok(()) };
        let starts: BTreeSet<u64> = self.spans.iter().map(|span| span.first).collect();
        for span in self.spans.clone() {
            if !starts.contains(&(span.last + 1))
                && let Some(checkpoint) = span.download().await?.last_checkpoint()
            {
                self.add_lineage(chain_id, longest.clone().up_to(checkpoint));
            }
        }
        Ok(())
    }

    fn add(&mut self, source: &Arc<Repository>, chain_id: Hash, object: Object, bytes: Bytes) {
        if let Some((content, first, last)) = Content::detect(&bytes) {
            let span = Span::new(source, Place::Object(object), first.sequence.0, last);
            self.spans.push(Span { previous: Some(first.prev), blocks: content.blocks, ..span });
        } else if let Ok(lineage) = decode::<Lineage>(&bytes) {
            self.certificates.push(object);
            self.add_lineage(chain_id, lineage);
        } else if let Ok(snapshot) = decode::<Snapshot>(&bytes) {
            self.snapshots.push((snapshot.certificate.state.sequence.0, bytes));
        }
    }
}

impl Inventory {
    /// Returns the objects that no verified backup names, and that have records which this
    /// inventory cannot supply. They may be last copies, so the certificates that a rebuild would
    /// need come with them.
    pub(super) async fn unreplaced_orphans(&self) -> Result<Vec<Object>, BackupError> {
        // A damaged backup is not verified, but the inventory uses its intact objects.
        let used = self.spans.iter().filter(|span| span.fault.is_none()).filter_map(Span::object);
        let used: BTreeSet<String> = used.map(|object| object.name()).collect();
        let Orphans { mut spans, certificates, .. } =
            Orphans::read(self.repository(), self.head.chain_id, used).await?;
        let start = if self.is_expired { self.first() } else { 1 };
        spans
            .retain(|span| span.last >= start && !self.supplies(span.first.max(start)..=span.last));
        let certificates = certificates.into_iter().filter(|_| !spans.is_empty());
        Ok(spans.iter().filter_map(Span::object).chain(certificates).collect())
    }
}

/// A backup that can be made of objects which no verified backup names.
pub struct Rebuild {
    /// The records that only those objects have.
    records: Records,
    /// The manifest, still without segments.
    manifest: ManifestView,
    inventory: Inventory,
    snapshot: Option<Bytes>,
}

impl Rebuild {
    /// Finds the newest backup that would bring back any of the `wanted` records. It reaches back
    /// as far as objects adjoin, and belongs to `cluster`, or else to that of the newest manifest.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn find(
        repository: &Repository,
        chain_id: Hash,
        cluster: Option<&str>,
        wanted: &[Records],
    ) -> Result<Option<Self>, BackupError> {
        let mut found = Orphans::read(repository, chain_id, BTreeSet::new()).await?;
        found.add_ends_of_runs(chain_id).await?;
        let Orphans { spans, mut lineages, snapshots, cluster: newest, .. } = found;
        // Such a backup is replaced by the first merge that contains it.
        let cluster = format!("{}{MERGED}", cluster.unwrap_or(&newest));
        let orphans: BTreeSet<_> = spans.iter().filter_map(Span::path).collect();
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
                lineage: repository.describe(&encode(&lineage)),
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
            let Some(records) = regained(&inventory, &orphans, wanted) else { continue };
            if !inventory.can_adopt_newest().await? {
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

    /// Returns the range of the wanted records that it brings back.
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
        inventory.prepend_to(&mut manifest).await?;
        if manifest.parts.is_empty() {
            let why = "an object was lost during the rebuild; run the command again";
            return Err(BackupError::Settings(why.to_owned()));
        }
        manifest.lineage = repository.put(encode(&inventory.lineage).into(), true).await?.0;
        if let Some(snapshot) = snapshot {
            manifest.snapshot = Some(repository.put(snapshot, false).await?.0);
        }
        attach_orders(repository, &mut manifest, &inventory.lineage).await?;
        manifest.set_version();
        // If nothing tells where the archive began, the oldest object that is left must not pass
        // for its start.
        repository.require_whole_ledger().await?;
        let id = repository.publish_view(&manifest).await?;
        let verified = verify(repository, &id, None).await;
        if matches!(verified, Err(BackupError::Conflict { .. } | BackupError::Diverged(_))) {
            repository.withdraw(&id).await?;
        }
        verified
    }
}

/// Returns the range of the `wanted` records that a backup would take from `orphans`.
fn regained(
    inventory: &Inventory,
    orphans: &BTreeSet<Path>,
    wanted: &[Records],
) -> Option<Records> {
    let mut spans = inventory.adjoining().iter().filter(|span| {
        let records = span.first..=span.last;
        span.path().is_some_and(|path| orphans.contains(&path))
            && wanted.iter().any(|wanted| overlap(wanted, &records))
    });
    let oldest = spans.next()?;
    Some(oldest.first..=spans.next_back().unwrap_or(oldest).last)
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
            repository.location()
        ))),
    }
}
