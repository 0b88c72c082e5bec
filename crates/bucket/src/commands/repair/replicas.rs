//! Keeps two copies of everything that the ledger needs and that is not a record.
//!
//! A copy is only ever overwritten after it has failed a read, and with bytes that have passed one.

use crate::{
    BackupError,
    dir::{ChainDir, retry_if_damaged},
    format::{COPY, DOCUMENTS, Directory, manifest::Object, order::OrderName, view::ManifestView},
    listing::{Backups, Paging},
    repository::Repository,
    stores::{BlobStore, DocumentStore, ManifestStore, PageStore, TailStore},
};
use bytes::Bytes;
use cretoai_archive_rules::copies::{Action, Side, action};
use object_store::path::Path;
use serde::Serialize;
use std::collections::BTreeMap;
use tracing::warn;

/// The newest documents of a directory that are repaired. Outdated ones pile up in a bucket that
/// refuses deletes.
const MAX_DOCUMENTS: usize = 16;

/// The two paths of each thing that is stored twice.
type Pairs = BTreeMap<[Path; 2], Expected>;

/// What is wrong with one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum CopyFault {
    /// It is not there. Releases before 0.5 wrote no second copies.
    Missing,
    /// It has other content, or is in an archive storage class.
    Damaged,
    /// Its reads keep failing.
    Failing,
}

/// A bad copy of something that is stored twice, whose other copy is intact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BadCopy {
    /// The path of the bad copy.
    pub object: String,
    /// What was wrong with it.
    pub fault: CopyFault,
    /// Whether it was rewritten from the other copy, and has passed a read since.
    pub repaired: bool,
}

/// The bad copies that are rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rewrite {
    /// No copy is rewritten.
    Nothing,
    /// Only the copies that exist are rewritten. This adds no object to a bucket that an earlier
    /// release writes to.
    Existing,
    /// Missing copies are written too.
    All,
}

/// How a copy is checked.
#[derive(Clone)]
enum Expected {
    /// It is the manifest of the backup with this ID.
    Manifest(String),
    /// It unpacks to this content.
    Content(Object),
    /// It is a marker, whose name says everything.
    Marker,
}

/// A copy that has failed a read, and the bytes of the other one.
struct Repair {
    path: Path,
    error: BackupError,
    bytes: Bytes,
}

/// Compares the two copies of what one chain's directory stores twice, and rewrites bad ones.
#[derive(Clone, Copy)]
pub(crate) struct Replicator<'a> {
    dir: &'a ChainDir,
    backups: Backups<'a>,
    blobs: BlobStore<'a>,
    documents: DocumentStore<'a>,
    manifests: ManifestStore<'a>,
    pages: PageStore<'a>,
    tails: TailStore<'a>,
}

impl<'a> Replicator<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        Self {
            dir: repository.dir(),
            backups: repository.backups(),
            blobs: repository.blobs(),
            documents: repository.documents(),
            manifests: repository.manifests(),
            pages: repository.pages(),
            tails: repository.tails(),
        }
    }

    /// Reads one copy, and checks it against what is `expected`.
    async fn read_as(self, path: &Path, expected: &Expected) -> Result<Bytes, BackupError> {
        retry_if_damaged(|| async move {
            match expected {
                Expected::Manifest(id) => self.manifests.read_bytes_at(path, id).await,
                Expected::Content(object) => self.blobs.read_stored(path, Some(object)).await,
                Expected::Marker => self.blobs.read_stored(path, None).await,
            }
        })
        .await
    }

    /// Reads both copies, and returns the one to rewrite. Fails if neither can be read.
    async fn compare(
        self,
        [first, second]: [Path; 2],
        expected: &Expected,
    ) -> Result<Option<Repair>, BackupError> {
        let reads = (self.read_as(&first, expected).await, self.read_as(&second, expected).await);
        let failure =
            |read: &Result<Bytes, BackupError>| read.as_ref().err().map(BackupError::failure);
        match (action(failure(&reads.0), failure(&reads.1)), reads) {
            (Action::Fail(Side::First), (Err(error), _))
            | (Action::Fail(Side::Second), (_, Err(error))) => Err(error),
            (Action::Rewrite(Side::First), (Err(error), Ok(bytes))) => {
                Ok(Some(Repair { path: first, error, bytes }))
            }
            (Action::Rewrite(Side::Second), (Ok(bytes), Err(error))) => {
                Ok(Some(Repair { path: second, error, bytes }))
            }
            _ => Ok(None),
        }
    }

    /// Rewrites a bad copy from the other one. Fails if neither can be read.
    async fn replicate(self, paths: [Path; 2], expected: Expected) -> Result<(), BackupError> {
        let second = paths[1].clone();
        let Some(Repair { path, error, bytes }) = self.compare(paths, &expected).await? else {
            return Ok(());
        };

        if path != second || !matches!(error, BackupError::Missing(_)) {
            warn!(%error, "repairing this object from its other copy");
        }
        self.dir.overwrite(&path, bytes.into()).await.map(drop)
    }

    async fn replicate_object(self, paths: [Path; 2], object: Object) -> Result<(), BackupError> {
        self.replicate(paths, Expected::Content(object)).await
    }

    /// Returns what the backups that count store twice: manifests, pages and certificates.
    async fn backup_pairs(self) -> Result<Pairs, BackupError> {
        let mut pairs = Pairs::new();
        let backups = self.backups.list_with(Paging::Lazy).await?;
        for (backup, state) in self.backups.counted(&backups).await? {
            let manifest = match self.backups.view_with(&backup.id, Paging::Lazy).await {
                Err(error) if error.is_unreadable() => continue,
                manifest => manifest?,
            };
            for page in &manifest.pages {
                pairs.insert(self.pages.paths(page), Expected::Content(page.object()));
            }

            // The other copies are written by the first verification that succeeds.
            if state.justifies_deletes() {
                for object in manifest.certificates() {
                    let paths = [
                        self.blobs.path(&object.name()),
                        self.dir.path_in(Directory::Replicas, &object.name()),
                    ];
                    pairs.insert(paths, Expected::Content(object));
                }
                let paths = [
                    self.manifests.path(&backup.id),
                    self.manifests.entry_path(&backup.id, &manifest),
                ];
                pairs.insert(paths, Expected::Manifest(backup.id));
            }
        }
        Ok(pairs)
    }

    /// Returns the documents, the erasure orders, the tails and the markers that are stored twice.
    async fn metadata_pairs(self) -> Result<Pairs, BackupError> {
        let mut pairs = Pairs::new();
        for directory in DOCUMENTS {
            for (name, object) in
                self.documents.list(directory).await?.into_iter().take(MAX_DOCUMENTS)
            {
                pairs.insert(self.dir.both_paths(directory, &name), Expected::Content(object));
            }
        }

        let key = self.dir.keys().current_id();
        let suffix = key.map(|key| format!(".{key}")).unwrap_or_default();
        for name in self.dir.names(Directory::Erasures).await? {
            if let Some(Ok(OrderName { hash, bytes, .. })) =
                name.strip_suffix(&suffix).map(str::parse::<OrderName>)
            {
                let object = Object { hash, bytes, stored: 0, key };
                pairs.insert(
                    self.dir.both_paths(Directory::Erasures, &name),
                    Expected::Content(object),
                );
            }
        }

        for (paths, object) in self.tails.pairs().await? {
            pairs.insert(paths, Expected::Content(object));
        }
        for directory in [Directory::Inventory, Directory::Identity] {
            // The note that a loss was logged is stored once, because logging it again is harmless.
            for name in self.dir.names(directory).await? {
                if !name.starts_with("logged-") {
                    pairs.insert(self.dir.both_paths(directory, &name), Expected::Marker);
                }
            }
        }
        Ok(pairs)
    }

    /// Reads both copies of all that this chain's directory stores twice, and returns the bad ones.
    /// What has no intact copy is left out: the inventory reports it if the ledger needs it.
    pub(crate) async fn bad_copies(self, rewrite: Rewrite) -> Result<Vec<BadCopy>, BackupError> {
        let mut pairs = self.backup_pairs().await?;
        pairs.append(&mut self.metadata_pairs().await?);

        let mut bad = Vec::new();
        for (paths, expected) in pairs {
            let Repair { path, error, bytes } = match self.compare(paths, &expected).await {
                Ok(Some(repair)) => repair,
                Err(error) if error.is_outage() => return Err(error),
                _ => continue,
            };
            let fault = match error {
                BackupError::Missing(_) => CopyFault::Missing,
                error if error.is_failing() => CopyFault::Failing,
                _ => CopyFault::Damaged,
            };

            let is_due = rewrite == Rewrite::All
                || (rewrite == Rewrite::Existing && fault != CopyFault::Missing);
            let mut repaired = false;
            if crate::guard!(BadCopyIsRewritten, is_due) {
                match self.dir.write_raw(&path, bytes.into()).await {
                    Ok(()) => repaired = self.read_as(&path, &expected).await.is_ok(),
                    Err(error) => warn!(%error, "cannot rewrite a copy"),
                }
            }
            bad.push(BadCopy { object: path.to_string(), fault, repaired });
        }
        Ok(bad)
    }

    /// Makes sure that a backup's certificates, snapshot and manifest each have two intact copies.
    /// The second one of the manifest enters the backup into the catalog.
    ///
    /// Returns false if the certificates or the snapshot have no readable copy.
    pub(crate) async fn replicate_backup(
        self,
        id: &str,
        manifest: &ManifestView,
    ) -> Result<bool, BackupError> {
        let mut has_certificates = true;
        for object in manifest.certificates() {
            let name = object.name();
            let paths = [self.blobs.path(&name), self.dir.path_in(Directory::Replicas, &name)];
            match self.replicate_object(paths, object).await {
                // The manifest still names the records, which newer certificates can prove.
                Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                    warn!(%error, id, "the certificates of this backup cannot be read");
                    has_certificates = false;
                }
                replicated => replicated?,
            }
        }

        let paths = [self.manifests.path(id), self.manifests.entry_path(id, manifest)];
        self.replicate(paths, Expected::Manifest(id.to_owned())).await?;
        Ok(has_certificates)
    }

    /// Makes sure that the documents, and the markers in these directories, each have two copies.
    pub(crate) async fn replicate_metadata(
        self,
        markers: [Directory; 2],
    ) -> Result<(), BackupError> {
        for directory in markers {
            let listed = self.dir.list(directory).await?;
            for (name, _) in &listed {
                for path in self.dir.both_paths(directory, name.trim_start_matches(COPY)) {
                    if listed.iter().all(|(_, found)| found.location != path) {
                        self.dir.mark(&path).await?;
                    }
                }
            }
        }

        for directory in DOCUMENTS {
            let names = self.documents.list(directory).await?;
            for (name, object) in names.into_iter().take(MAX_DOCUMENTS) {
                match self.replicate_object(self.dir.both_paths(directory, &name), object).await {
                    Err(error) if error.is_unreadable() => warn!(%error, "both copies are lost"),
                    replicated => replicated?,
                }
            }
        }
        Ok(())
    }
}
