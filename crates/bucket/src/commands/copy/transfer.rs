//! Writes the objects and the backups of one destination to another one, and reads them back.
//!
//! Objects keep their names and bytes, unless only the target has a key. They are then encrypted on
//! their way, and their backups get new manifests and so new IDs. Invariant: a target with a key
//! gets no unencrypted object. What it already has is read, because a tool may have copied it
//! badly.

use crate::{
    BackupError,
    commands::{
        repair::{orphans::not_copied, replicas::Replicator},
        verify::mark_copied,
    },
    dir::or_second_copy,
    format::{
        COPY, Directory,
        manifest::Object,
        view::{ManifestView, Part},
    },
    inventory::candidates::SourceBackup,
    listing::Paging,
    repository::Repository,
};
use bytes::Bytes;
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};
use tracing::{info, warn};

/// A backup whose certificates have been copied.
pub(super) struct PreparedBackup {
    source: SourceBackup,
    /// The ID of the backup in the target.
    id: String,
    /// The number of certificates that were written.
    written: usize,
    has_certificates: bool,
}

/// Copies objects from one repository to another. Its methods return the number of their writes.
pub(super) struct Transfer<'a> {
    from: &'a Repository,
    to: &'a Repository,
    /// The paths that the target had at the start.
    present: BTreeSet<Path>,
    /// The backups of the source that were verified at the start.
    verified: BTreeSet<String>,
    /// The sizes in the target of the objects that were encrypted, by their paths in the source.
    encrypted_sizes: Mutex<BTreeMap<Path, u64>>,
}

impl<'a> Transfer<'a> {
    pub(super) fn new(
        from: &'a Repository,
        to: &'a Repository,
        present: BTreeSet<Path>,
        verified: BTreeSet<String>,
    ) -> Self {
        Self { from, to, present, verified, encrypted_sizes: Mutex::default() }
    }

    fn encrypted_sizes(&self) -> MutexGuard<'_, BTreeMap<Path, u64>> {
        self.encrypted_sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn needs_encryption(&self, object: &Object) -> bool {
        crate::guard!(CopyEncrypts, object.key.is_none() && self.to.keys().current_id().is_some())
    }

    /// Stores an unencrypted object under the target's key, unless the target has it intact.
    async fn encrypt(&self, path: &Path, source: &Object) -> Result<usize, BackupError> {
        // The key would authenticate documents that anybody may have written. A cutoff permits
        // deletes, so only `encrypt_cutoffs` stores it.
        let is_trusted = self.from.dir().trusts_unencrypted_documents();
        if is_in(path, Directory::Cutoffs) || (is_in(path, Directory::Losses) && !is_trusted) {
            return Ok(0);
        }

        let object = Object { key: self.to.keys().current_id(), ..*source };
        let target = renamed(&self.target(path), &source.name(), &object.name());
        if self.present.contains(&target) {
            match self.to.blobs().read_stored(&target, Some(&object)).await {
                Ok(stored) => {
                    self.encrypted_sizes().insert(path.clone(), stored.len() as u64);
                    return Ok(0);
                }
                Err(error) if error.is_unreadable() => {
                    self.note_damage(self.to, &target, &error).await;
                }
                Err(error) => return Err(error),
            }
        }

        let packed = self.read_source(path, Some(source)).await?;
        let content = self.from.dir().unpacked(path, source, Some(source.bytes), packed).await?;
        self.to.blobs().write_at(target.clone(), object, content).await?;

        let stored = match self.to.blobs().read_stored(&target, Some(&object)).await {
            Ok(stored) => stored,
            Err(error) => {
                self.note_damage(self.to, &target, &error).await;
                return Err(if error.is_lost() { self.bad_copy(&target) } else { error });
            }
        };
        self.encrypted_sizes().insert(path.clone(), stored.len() as u64);
        Ok(1)
    }

    /// Returns the error for a copy that did not read back as it was written.
    fn bad_copy(&self, target: &Path) -> BackupError {
        let reason = "it differs from the source's".to_owned();
        BackupError::outage("reading back", self.to.dir().display_path(target), reason)
    }

    /// Returns the manifest that names the objects of `manifest` in the target, if that differs.
    fn encrypted_manifest(
        &self,
        from: &Repository,
        manifest: &ManifestView,
    ) -> Option<ManifestView> {
        if !manifest.objects().any(|object| self.needs_encryption(object)) {
            return None;
        }

        let mut encrypted = manifest.clone();
        let records = encrypted.parts.iter_mut().filter_map(Part::segment_mut);
        let objects = records.map(|segment| &mut segment.object);
        let objects = objects.chain([&mut encrypted.lineage]).chain(&mut encrypted.snapshot);
        for object in objects.filter(|object| self.needs_encryption(object)) {
            // An object that was not copied keeps its size, and its backup counts as damaged.
            if let Some(stored) = self.encrypted_sizes().get(&from.blobs().path(&object.name())) {
                object.stored = *stored;
            }
            object.key = self.to.keys().current_id();
        }
        Some(encrypted)
    }

    /// Returns the path in the target for a path in the source.
    fn target(&self, path: &Path) -> Path {
        let source = self.from.dir().store_and_prefix().1;
        let target = self.to.dir().store_and_prefix().1;
        target.parts().chain(path.parts().skip(source.parts().count())).collect()
    }

    /// Copies one object unless the target has it intact, and reads it back. With `content`, both
    /// sides are checked against that hash. Without, only a truncated target is overwritten.
    pub(super) async fn copy(
        &self,
        path: &Path,
        content: Option<&Object>,
    ) -> Result<usize, BackupError> {
        if let Some(object) = content.filter(|object| self.needs_encryption(object)) {
            return Box::pin(self.encrypt(path, object)).await;
        }

        let target = self.target(path);
        let mut existing = None;
        if self.present.contains(&target) {
            match self.to.blobs().read_stored(&target, content).await {
                _ if !crate::guard!(CopyReadsTarget) => return Ok(0),
                Ok(_) if content.is_some() => return Ok(0),
                Ok(stored) => existing = Some(stored),
                // Without a hash, only its content would tell whether it may be overwritten.
                Err(error) if error.is_failing() && content.is_none() => {
                    return if is_leaf(path) { Err(error) } else { Ok(0) };
                }
                Err(error) if error.is_unreadable() => {
                    self.note_damage(self.to, &target, &error).await
                }
                Err(error) => return Err(error),
            }
        }

        let stored = self.read_source(path, content).await?;
        let object = self.to.dir().display_path(&target);
        match existing {
            Some(existing) if existing == stored => return Ok(0),
            Some(existing) if stored.starts_with(&existing) => {}
            Some(_) if is_leaf(path) => {
                return Err(BackupError::Settings(format!(
                    "{object} belongs to another anchor log than the source's; stop the archiver, \
                     move the new destination's `anchors` directory aside, and copy again"
                )));
            }
            Some(_) => return Ok(0),
            None => {}
        }

        self.to.dir().write_raw(&target, stored.to_vec()).await?;
        // A backup may write the same content meanwhile, under another nonce.
        let read_back = self.to.blobs().read_stored(&target, content).await;
        if let Err(error) = &read_back {
            self.note_damage(self.to, &target, error).await;
        }
        match read_back {
            Ok(copy) if content.is_some() || copy == stored => Ok(1),
            Err(error) if !error.is_lost() => Err(error),
            _ => {
                if content.is_none()
                    && let Err(error) = self.to.dir().remove(&target).await
                {
                    warn!(%error, "a bad copy stays");
                }
                Err(self.bad_copy(&target))
            }
        }
    }

    /// Reads an object of the source, or else its second copy.
    async fn read_source(
        &self,
        path: &Path,
        content: Option<&Object>,
    ) -> Result<Bytes, BackupError> {
        let read = self.from.blobs().read_stored(path, content).await;
        if let Err(error) = &read {
            self.note_damage(self.from, path, error).await;
        }

        let chain: Path = path.parts().take(path.parts().count().saturating_sub(2)).collect();
        let replica = chain.join(Directory::Replicas).join(path.filename().unwrap_or_default());
        or_second_copy(read, self.from.blobs().read_stored(&replica, content)).await
    }

    /// Marks an object or an increment as unreadable in the repository `side`.
    async fn note_damage(&self, side: &Repository, path: &Path, error: &BackupError) {
        if is_in(path, Directory::Objects) || is_in(path, Directory::Continuous) {
            side.marks().mark_unreadable(path, error).await;
        }
    }

    /// Copies objects that the ledger can do without, or that have a second copy. Returns the
    /// number of writes, and whether all could be read.
    pub(super) async fn copy_readable(
        &self,
        objects: Vec<(Path, Option<Object>)>,
    ) -> Result<(usize, bool), BackupError> {
        let mut written = 0;
        let mut is_whole = true;
        for (path, content) in objects {
            match self.copy(&path, content.as_ref()).await {
                Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                    warn!(%error, "this object is not copied");
                    is_whole = false;
                }
                count => written += count?,
            }
        }
        Ok((written, is_whole))
    }

    /// Copies a backup's certificates, and finds the ID that it gets in the target.
    pub(super) async fn prepare_backup(
        &self,
        source: SourceBackup,
    ) -> Result<PreparedBackup, BackupError> {
        let from = &source.directory;
        let manifest = from.backups().view_with(&source.id, Paging::Eager).await?;
        let certificates = manifest.certificates().into_iter();
        let certificates =
            certificates.map(|object| (from.blobs().path(&object.name()), Some(object)));
        let (written, has_certificates) = self.copy_readable(certificates.collect()).await?;

        let id = match self.encrypted_manifest(from, &manifest) {
            Some(encrypted) => {
                self.to.of_chain(manifest.chain_id).pages().paginate(&encrypted).await?.id()
            }
            None => source.id.clone(),
        };
        Ok(PreparedBackup { source, id, written, has_certificates })
    }

    /// Copies a backup's manifest. It counts as verified only if all its records are among the
    /// `copied` paths. Otherwise it counts as damaged, and still names those that are.
    pub(super) async fn copy_backup(
        &self,
        backup: &PreparedBackup,
        copied: &BTreeSet<Path>,
    ) -> Result<usize, BackupError> {
        let PreparedBackup { source, id, written, has_certificates } = backup;
        let from = &source.directory;
        let mut manifest = from.backups().view_with(&source.id, Paging::Eager).await?;
        let to = self.to.of_chain(manifest.chain_id);
        let has_records = manifest
            .segments()
            .all(|segment| copied.contains(&from.blobs().path(&segment.object.name())));

        let encrypted = self.encrypted_manifest(from, &manifest);
        if crate::guard!(CopyWritesPages, encrypted.is_none()) {
            to.pages().store(&manifest, true).await?;
        }
        let is_new = match to.manifests().read_bytes(id).await {
            Err(error) if error.is_unreadable() => true,
            read => read.map(|_| false)?,
        };
        if let Some(encrypted) = encrypted {
            to.manifests().publish_view(&encrypted).await?;
            manifest = to.backups().view_with(id, Paging::Eager).await?;
            info!(source = source.id, id, "the backup is encrypted now, and has a new ID");
        } else if is_new {
            let bytes = from.manifests().read_bytes(id).await?;
            to.dir().write_raw(&to.manifests().path(id), bytes.into()).await?;
        }

        to.blobs().recheck_unreadable().await?;
        let listing = to.objects().current_listing().await?;
        let is_whole = *has_certificates
            && has_records
            && listing.first_fault(listing.suspects(&manifest)).await?.is_none();
        let is_whole = !crate::guard!(CopyMarksOnlyWholeBackups, !is_whole);

        let listed = from.backups().list().await?.into_iter().find(|listed| listed.id == source.id);
        // A merge may have replaced the backup during the copy.
        let is_verified =
            listed.map_or(self.verified.contains(&source.id), |listed| listed.verified);
        let is_marked = is_verified && is_whole && mark_copied(&to, id).await?;
        if !is_marked {
            let marker = to.dir().path_in(Directory::Damaged, id);
            to.dir().overwrite(&marker, to.now().to_string().into()).await?;
            Replicator::new(&to).replicate_backup(id, &manifest).await?;
        }
        Ok(written + usize::from(is_new))
    }

    /// Copies the markers of both kinds of hold, with the IDs that `backups` have in the target.
    /// Each keeps its kind, because removing an annotation ends only its own.
    pub(super) async fn copy_holds(
        &self,
        directory: &Repository,
        backups: &[PreparedBackup],
    ) -> Result<usize, BackupError> {
        let mut written = 0;
        for kind in [Directory::Held, Directory::Annotated] {
            for (name, found) in directory.dir().list(kind).await? {
                let mut target = self.target(&found.location);
                if let Some(backup) =
                    backups.iter().find(|backup| name.ends_with(&backup.source.id))
                {
                    target = renamed(&target, &backup.source.id, &backup.id);
                }
                if !self.present.contains(&target) {
                    self.to.dir().mark(&target).await?;
                    written += 1;
                }
            }
        }
        Ok(written)
    }

    /// Fails if neither copy of a tail has arrived. No inventory would miss it.
    pub(super) async fn check_tails(&self, chains: &[Hash]) -> Result<(), BackupError> {
        for chain in chains {
            let from = self.from.without_trash().of_chain(*chain);
            let to = self.to.of_chain(*chain);
            let arrived = to.dir().names(Directory::Tails).await?;
            for (name, found) in from.dir().list(Directory::Tails).await? {
                // The name of a tail that was encrypted ends with the key's ID.
                let name = name.trim_start_matches(COPY);
                if !arrived.iter().any(|arrived| arrived.starts_with(name)) {
                    let error = BackupError::Settings("it is a tail".to_owned());
                    return Err(not_copied(&found.location, &error));
                }
            }
        }
        Ok(())
    }

    /// Copies objects concurrently, and fails if any of them fails.
    pub(super) async fn copy_all(
        &self,
        objects: Vec<(Path, Option<Object>)>,
        concurrency: usize,
    ) -> Result<usize, BackupError> {
        let copies = stream::iter(objects)
            .map(|(path, content)| async move { self.copy(&path, content.as_ref()).await });
        let counts: Vec<usize> = copies.buffer_unordered(concurrency).try_collect().await?;
        Ok(counts.into_iter().sum())
    }
}

/// Replaces a part of an object's name.
fn renamed(path: &Path, old: &str, new: &str) -> Path {
    let mut directory = path.parts();
    let name = directory.next_back().map(|name| name.as_ref().replace(old, new));
    name.into_iter().fold(directory.collect(), Path::join)
}

fn is_in(path: &Path, directory: Directory) -> bool {
    parent_name(path) == Some(directory.name())
}

/// Returns true if `path` is a leaf of an anchor log.
fn is_leaf(path: &Path) -> bool {
    parent_name(path) == Some("leaves")
}

fn parent_name(path: &Path) -> Option<&str> {
    path.as_ref().rsplit('/').nth(1)
}
