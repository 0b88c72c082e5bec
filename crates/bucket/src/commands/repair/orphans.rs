//! Reads the objects that no verified backup names, along the whole lineage and in the trash.

use crate::{
    BackupError,
    format::{
        Directory,
        content::Content,
        manifest::{Object, Position, owner},
        view::ManifestView,
    },
    inventory::{Inventory, Span},
    listing::Paging,
    replay::span::Location,
    repository::Repository,
};
use bytes::Bytes;
use cretoai_archive::{Lineage, Replay};
use cretoai_args::text::shell_word;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Snapshot, decode};
use object_store::path::Path;
use std::{collections::BTreeSet, sync::Arc};
use tracing::warn;

/// The objects that no readable manifest names, by their content.
#[derive(Default)]
pub(crate) struct Orphans {
    pub(crate) spans: Vec<Span>,
    /// The certificates that were found, each with the end that they prove.
    pub(crate) lineages: Vec<(Position, Lineage)>,
    /// The objects that hold those certificates.
    certificates: Vec<Object>,
    pub(crate) snapshots: Vec<(u64, Bytes)>,
    /// The cluster of the newest readable manifest.
    pub(crate) cluster: String,
    /// The objects that could not be read, and that no manifest describes.
    unreadable: Vec<Unreadable>,
}

/// An orphan whose records are unknown.
struct Unreadable {
    path: Path,
    error: BackupError,
    /// Whether it is in the trash, or a backup was verified after its write.
    is_replaced: bool,
}

impl Orphans {
    /// Reads the orphans of a chain and of its ancestors, except those whose hash is in `used`.
    pub(crate) async fn read(
        repository: &Repository,
        chain_id: Hash,
        used: &BTreeSet<Hash>,
    ) -> Result<Self, BackupError> {
        let view = repository.with_trash().await?;
        let mut orphans = Self::read_directory(view.clone(), chain_id, used).await?;

        let proofs = orphans.lineages.iter().flat_map(|(_, lineage)| &lineage.0);
        let origins = proofs.flat_map(|chain| &chain.genesis.genesis.origin);
        let ancestors =
            BTreeSet::from_iter(origins.map(|origin| (origin.chain_id, origin.sequence().0)));
        for (ancestor, end) in ancestors {
            let theirs = Self::read_directory(view.of_chain(ancestor), chain_id, used).await?;
            // The restore has discarded any later records.
            let kept = theirs.spans.into_iter().filter(|span| span.first <= end);
            orphans.spans.extend(kept.map(|span| Span { last: span.last.min(end), ..span }));
            orphans.unreadable.extend(theirs.unreadable);
        }
        Ok(orphans)
    }

    /// Reads the orphans of one chain's directory. `view` includes its trash.
    async fn read_directory(
        view: Repository,
        chain_id: Hash,
        used: &BTreeSet<Hash>,
    ) -> Result<Self, BackupError> {
        let live = view.without_trash();
        let mut named = BTreeSet::new();
        let mut described = BTreeSet::new();
        let note_names = |manifest: ManifestView, is_verified: bool| {
            let names = if is_verified { &mut named } else { &mut described };
            names.extend(manifest.segments().map(|segment| segment.object.name()));
            described.extend(manifest.certificates().iter().map(Object::name));
        };
        live.backups().visit_eagerly(note_names).await?;

        // A manifest that has lost a page still names its cluster.
        let backups = live.backups().list_with(Paging::Lazy).await?;
        let summaries = Vec::from_iter(backups.iter().flat_map(|backup| &backup.manifest));
        let cluster =
            summaries.last().map(|summary| owner(&summary.cluster).to_owned()).unwrap_or_default();
        let catalog = live.dir().list(Directory::Catalog).await?;
        let verified_at = catalog.into_iter().map(|(_, found)| found.last_modified).max();

        let source = Arc::new(view);
        let mut orphans = Self { cluster, ..Self::default() };
        for (name, found) in source.blobs().list().await? {
            let object = Object::parse_name(&name).filter(|_| !named.contains(&name));
            let Some(object) = object.filter(|object| !used.contains(&object.hash)) else {
                continue;
            };

            let is_in_trash = found.last_modified.timestamp() == 0;
            // A mark would blame the place that the object has left.
            let read = if is_in_trash {
                source.blobs().get_once(found.location.clone(), &object, None).await
            } else {
                source.blobs().get_unsized(&object).await
            };
            match read {
                Ok(bytes) => {
                    let object = Object { bytes: bytes.len() as u64, stored: found.size, ..object };
                    orphans.add(&source, chain_id, object, bytes);
                }
                Err(error) if error.is_outage() => return Err(error),
                Err(BackupError::Missing(_)) => {}
                // Other owners who share the bucket have keys of their own.
                Err(BackupError::Key { .. })
                    if summaries.iter().any(|summary| summary.key == object.key) => {}
                Err(error) => {
                    warn!(%error, "skipping an object");
                    let is_replaced = is_in_trash || verified_at >= Some(found.last_modified);
                    if !described.contains(&name) {
                        let mut path = found.location;
                        if is_in_trash && error.is_failing() {
                            let mut entries = live.dir().trash().await?.into_iter();
                            let entry = entries.rfind(|entry| {
                                entry.directory == Directory::Objects && entry.name == name
                            });
                            path = entry.map_or(path, |entry| entry.found.location);
                        }
                        orphans.unreadable.push(Unreadable { path, error, is_replaced });
                    }
                }
            }
        }
        Ok(orphans)
    }

    /// Adds certificates with the end that they prove, if they are valid for `chain_id`.
    fn add_lineage(&mut self, chain_id: Hash, lineage: Lineage) {
        if let Ok(replay) = Replay::begin(&lineage, chain_id, Arc::new(MlDsa87)) {
            let (sequence, chain_hash) = replay.end();
            self.lineages
                .push((Position { sequence: sequence.0, chain_hash, payloads: 0 }, lineage));
        }
    }

    /// Lets a backup also end with a run of orphans, at the last certificate among their records.
    /// Any later certificates lead to that one.
    pub(crate) async fn add_ends_of_runs(&mut self, chain_id: Hash) -> Result<(), BackupError> {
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

    /// Adds an orphan as records, certificates or a snapshot, depending on its content.
    fn add(&mut self, source: &Arc<Repository>, chain_id: Hash, object: Object, bytes: Bytes) {
        if let Some((content, first, last)) = Content::detect(&bytes) {
            let span = Span::new(source, Location::Object(object), first.sequence.0, last);
            self.spans.push(Span { previous: Some(first.prev), blocks: content.blocks, ..span });
        } else if let Ok(lineage) = decode::<Lineage>(&bytes) {
            self.certificates.push(object);
            self.add_lineage(chain_id, lineage);
        } else if let Ok(snapshot) = decode::<Snapshot>(&bytes) {
            self.snapshots.push((snapshot.certificate.state.sequence.0, bytes));
        }
    }
}

/// Returns the objects that no verified backup names, and that have records which `inventory`
/// cannot supply. They may be last copies, so the certificates that a rebuild would need come with
/// them. Also returns the error for an unreadable one that may be a last copy.
pub(crate) async fn unreplaced_orphans(
    inventory: &Inventory,
) -> Result<(Vec<(Path, Option<Object>)>, Option<BackupError>), BackupError> {
    // A damaged backup is not verified, but the inventory uses its intact objects.
    let whole =
        inventory.spans.iter().filter(|span| span.fault.is_none() && span.payloads.is_some());
    let used = BTreeSet::from_iter(whole.filter_map(Span::object).map(|object| object.hash));
    let Orphans { mut spans, certificates, mut unreadable, .. } =
        Orphans::read(inventory.repository(), inventory.head.chain_id, &used).await?;

    // An object that keeps failing or is archived may be intact, so it always counts.
    unreadable.retain(|orphan| {
        !orphan.is_replaced
            || !matches!(orphan.error, BackupError::Damaged { .. } | BackupError::Key { .. })
    });
    let error = unreadable.first().map(|orphan| not_copied(&orphan.path, &orphan.error));

    let start = if inventory.is_expired { inventory.first() } else { 1 };
    spans.retain(|span| {
        span.last >= start && !inventory.supplies(span.first.max(start)..=span.last)
    });
    let certificates = certificates.into_iter().filter(|_| !spans.is_empty());
    let certificates = certificates
        .map(|object| (inventory.repository().blobs().path(&object.name()), Some(object)));
    let records = spans.iter().filter_map(|span| Some((span.path()?, span.object())));
    Ok((records.chain(certificates).collect(), error))
}

/// Returns the error of a copy that has left an object behind.
pub(crate) fn not_copied(path: &Path, error: &BackupError) -> BackupError {
    BackupError::Settings(format!(
        "all else was copied, but an object that may be a last copy cannot be read: {error}. \
         Recover it and copy again, or give it up in the source with \
         `cretoai-backup discard {}`, which needs --unchecked if the object may be intact",
        shell_word(path.as_ref())
    ))
}
