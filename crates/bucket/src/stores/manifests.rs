//! Reads and writes manifests. A backup exists while either copy of its manifest does.

use super::{ManifestCache, PageStore, Stored};
use crate::{
    BackupError,
    dir::{ChainDir, or_second_copy},
    format::{Directory, manifest::Manifest, view::ManifestView},
};
use bytes::Bytes;
use jiff::Timestamp;
use object_store::{GetOptions, path::Path};

/// The largest size of a stored manifest, in bytes.
pub(crate) const MAX_MANIFEST: u64 = 256 << 20;

/// Reads and writes the manifests of finished and unfinished backups.
#[derive(Clone, Copy)]
pub struct ManifestStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) pages: PageStore<'a>,
    pub(crate) cache: &'a ManifestCache,
    /// Whether this program reads the same manifests repeatedly.
    pub(crate) fills_cache: bool,
}

impl<'a> ManifestStore<'a> {
    /// Writes a manifest that has all its segments, and returns the backup's ID.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and those of `Backups::manifest`.
    pub async fn publish(self, manifest: &Manifest) -> Result<String, BackupError> {
        self.publish_view(&manifest.to_view()).await
    }

    /// Returns the time at which a manifest was written, by the bucket's clock.
    pub async fn published_at(self, id: &str) -> Result<Timestamp, BackupError> {
        let stored = self.stat(id).await?;
        Ok(Timestamp::from_second(stored.modified).unwrap_or_default())
    }

    /// Writes the pages and then the manifest, with which the backup exists. Returns its ID.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and those of `Backups::manifest`.
    pub(crate) async fn publish_view(self, manifest: &ManifestView) -> Result<String, BackupError> {
        let manifest = Box::pin(self.pages.paginate(manifest)).await?;
        let id = manifest.id();
        let encoded = Bytes::from(manifest.encode());
        if encoded.len() as u64 > MAX_MANIFEST {
            return Err(BackupError::Settings(format!(
                "a manifest of version {} cannot name {} objects; raise the chain to protocol 3",
                manifest.version,
                manifest.segments.len()
            )));
        }

        self.dir.write_bytes(&self.path(&id), encoded).await?;
        Ok(id)
    }

    /// Returns the size and time of a manifest, or of its catalog entry if the manifest is lost.
    pub(crate) async fn stat(self, id: &str) -> Result<Stored, BackupError> {
        let head = |path: Path| async move {
            let response = self.dir.get_object(&path, GetOptions::new().with_head(true)).await;
            response
                .map(|response| response.meta)
                .map_err(|error| self.dir.failed("reading", &path, &error))
        };

        let entry = async { head(self.find_entry(id).await?).await };
        let meta = or_second_copy(head(self.path(id)).await, entry).await?;
        Ok(Stored::from(&meta))
    }

    /// Returns a manifest as it is stored, from either copy.
    pub(crate) async fn read_bytes(self, id: &str) -> Result<Bytes, BackupError> {
        let entry = async { self.read_bytes_at(&self.find_entry(id).await?, id).await };
        or_second_copy(self.read_bytes_at(&self.path(id), id).await, entry).await
    }

    /// Reads one copy of a manifest as it is stored, and checks it against the backup's ID.
    pub(crate) async fn read_bytes_at(self, path: &Path, id: &str) -> Result<Bytes, BackupError> {
        let bytes = self.dir.read(path, MAX_MANIFEST).await?;
        let checked = Manifest::check_id(id, &bytes);
        checked.map_err(|why| BackupError::Damaged { object: self.dir.display_path(path), why })?;
        Ok(bytes)
    }

    /// Reads and decodes one copy of a manifest. A cached one is downloaded only if it has changed.
    pub(crate) async fn read_once(self, path: Path, id: &str) -> Result<Manifest, BackupError> {
        let cached = self.cache.get(&path);
        let cached_e_tag = cached.as_ref().map(|(e_tag, _)| e_tag.clone());
        let Some((bytes, e_tag)) =
            self.dir.read_if_changed(&path, MAX_MANIFEST, cached_e_tag).await?
        else {
            let unchanged = cached.map(|(_, manifest)| manifest);
            return unchanged.ok_or_else(|| self.dir.unexpected_not_modified(&path));
        };

        let manifest = self.decode(&path, id, &bytes)?;
        if let Some(e_tag) = e_tag.filter(|_| self.fills_cache) {
            self.cache.insert(path, e_tag, &manifest);
        }
        Ok(manifest)
    }

    /// Decodes the bytes from `path`, and checks that they are the manifest of the backup `id` of
    /// this chain.
    pub(crate) fn decode(
        self,
        path: &Path,
        id: &str,
        bytes: &[u8],
    ) -> Result<Manifest, BackupError> {
        let damaged = |why| BackupError::Damaged { object: self.dir.display_path(path), why };
        let manifest = Manifest::read(id, bytes).map_err(damaged)?;

        let chain = manifest.chain_id.to_string();
        if !self.dir.is_of_chain(&chain) {
            return Err(damaged(format!("it is of chain {chain}")));
        }
        Ok(manifest)
    }

    pub(crate) fn path(self, id: &str) -> Path {
        self.dir.root.clone().join(Directory::Backups).join(format!("{id}.json"))
    }
}
