//! A directory as a bucket: `file:///PATH`.
//!
//! A write returns once the file and its directories are synced. Listings are sorted by name, as
//! those of the object stores are, because callers page through them.
//!
//! The file system shows an unmounted disk as an empty directory, and would recreate the archive in
//! it. So once a directory of the archive has been seen, its absence fails every request.

use crate::BackupError;
use async_trait::async_trait;
use cretoai_control::files::{create_private_directory, open_private};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    local::LocalFileSystem, path::Path,
};
use std::{
    fmt,
    fs::File,
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, OnceLock},
};

#[derive(Clone, Debug)]
pub(super) struct LocalStore {
    files: Arc<LocalFileSystem>,
    root: PathBuf,
    /// The top-level directory of the first object that was seen. Deletes leave directories in
    /// place.
    sentinel: Arc<OnceLock<PathBuf>>,
}

fn failure(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "directory", source: source.into() }
}

/// Writes a file for its owner alone. Unless `may_replace` is set, it must not exist.
///
/// `object_store` would leave the rights to the umask. It also needs hard links to create a file,
/// which exFAT and many network file systems lack.
fn write_file(
    path: &std::path::Path,
    root: &std::path::Path,
    payload: &PutPayload,
    may_replace: bool,
) -> io::Result<()> {
    let directory = path.parent().unwrap_or(root);
    create_private_directory(directory)?;
    // Listings skip the names that end with `#` and a number.
    let mut staged = tempfile::Builder::new().suffix("#1").make_in(directory, |path| {
        open_private(path, File::options().write(true).create_new(true))
    })?;
    payload.iter().try_for_each(|chunk| staged.write_all(chunk))?;
    staged.as_file().sync_all()?;
    let persisted = if may_replace { staged.persist(path) } else { staged.persist_noclobber(path) };
    match persisted {
        Ok(_) => {}
        Err(refused) if may_replace || refused.error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(refused.error);
        }
        // Neither an exclusive rename nor a link works, so a lock excludes other writers.
        Err(refused) => {
            let lock = File::create(directory.join("lock#1"))?;
            lock.lock()?;
            if path.try_exists()? {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            refused.file.persist(path)?;
        }
    }
    let mut created = directory.ancestors().take_while(|directory| directory.starts_with(root));
    created.try_for_each(|directory| File::open(directory)?.sync_all())
}

/// Returns the files that interrupted writes have left in the chain's directory at `location`, each
/// as `DIRECTORY/NAME#1`. Listings skip them. Any other bucket than a directory has none.
pub(crate) fn staged_files(location: &str) -> Result<Vec<String>, BackupError> {
    let root = location.strip_prefix("file://").map(std::path::Path::new);
    let Some(root) = root.filter(|root| root.is_dir()) else { return Ok(Vec::new()) };
    let search = || {
        let mut staged = Vec::new();
        for directory in std::fs::read_dir(root)? {
            let directory = directory?;
            if !directory.file_type()?.is_dir() {
                continue;
            }
            for file in std::fs::read_dir(directory.path())? {
                let file = file?;
                let name = file.file_name().to_string_lossy().into_owned();
                let number = name.rsplit_once('#').map(|(_, number)| number.parse::<u64>());
                // The lock of a file system without links has such a name too, and is empty.
                if matches!(number, Some(Ok(_))) && file.metadata()?.len() > 0 {
                    staged.push(format!("{}/{name}", directory.file_name().display()));
                }
            }
        }
        staged.sort();
        Ok(staged)
    };
    search().map_err(|source| BackupError::File { path: root.display().to_string(), source })
}

impl LocalStore {
    /// Opens a directory. It is never created, because it may be on a disk that is not mounted.
    pub(super) fn open(path: &str) -> Result<Self, BackupError> {
        let invalid = |why: &str| BackupError::Settings(format!("the bucket file://{path} {why}"));
        if !path.starts_with('/') {
            return Err(invalid("has no absolute path; use the form file:///var/backups/creto"));
        }
        if !std::path::Path::new(path).is_dir() {
            return Err(invalid("is not a directory; create or mount it"));
        }
        let files = LocalFileSystem::new_with_prefix(path);
        let files = files.map_err(|error| invalid(&format!("cannot be opened: {error}")))?;
        let root = std::fs::canonicalize(path);
        let root = root.map_err(|error| invalid(&format!("cannot be opened: {error}")))?;
        Ok(Self { files: Arc::new(files.with_fsync(true)), root, sentinel: Arc::default() })
    }

    async fn check_mounted(&self) -> Result<()> {
        let directory = self.sentinel.get().unwrap_or(&self.root);
        tokio::fs::metadata(directory).await.map(drop).map_err(|error| {
            failure(format!(
                "the directory {} has vanished ({}); mount its disk again",
                directory.display(),
                error.kind()
            ))
        })
    }

    /// Notes that an object exists.
    fn remember(&self, location: &Path) -> Result<()> {
        if self.sentinel.get().is_none() {
            let file = self.files.path_to_filesystem(location)?;
            let top = file.ancestors().skip(1).find(|path| path.parent() == Some(&self.root));
            self.sentinel.get_or_init(|| top.unwrap_or(&self.root).to_owned());
        }
        Ok(())
    }

    async fn write(
        &self,
        location: &Path,
        payload: PutPayload,
        may_replace: bool,
    ) -> Result<PutResult> {
        let (path, root) = (self.files.path_to_filesystem(location)?, self.root.clone());
        match tokio::task::spawn_blocking(move || write_file(&path, &root, &payload, may_replace))
            .await
            .map_err(failure)?
        {
            Ok(()) => Ok(PutResult { e_tag: None, version: None, extensions: <_>::default() }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(Error::AlreadyExists { path: location.to_string(), source: error.into() })
            }
            Err(error) => Err(failure(error)),
        }
    }

    async fn sorted(self, prefix: Option<Path>) -> Result<Vec<ObjectMeta>> {
        let mut objects: Vec<_> = self.files.list(prefix.as_ref()).try_collect().await?;
        self.check_mounted().await?;
        objects.sort_by(|one, other| one.location.cmp(&other.location));
        objects.first().map_or(Ok(()), |object| self.remember(&object.location))?;
        Ok(objects)
    }
}

impl fmt::Display for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for LocalStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.check_mounted().await?;
        let written = match options.mode {
            PutMode::Create => self.write(location, payload, false).await?,
            PutMode::Overwrite => self.write(location, payload, true).await?,
            PutMode::Update(_) => self.files.put_opts(location, payload, options).await?,
        };
        self.remember(location).and(Ok(written))
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        match self.files.get_opts(location, options).await {
            Ok(found) => self.remember(location).and(Ok(found)),
            Err(error) => self.check_mounted().await.and(Err(error)),
        }
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let directory = self.clone();
        let checked = locations.and_then(move |location| {
            let directory = directory.clone();
            async move { directory.check_mounted().await.and(Ok(location)) }
        });
        self.files.delete_stream(checked.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let listed = stream::once(self.clone().sorted(prefix.cloned()));
        listed.map_ok(|objects| stream::iter(objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let listed = self.files.list_with_delimiter(prefix).await;
        self.check_mounted().await.and(listed)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[cfg(unix)]
    #[tokio::test]
    async fn objects_and_their_directories_are_for_the_owner_alone() {
        let root = tempfile::tempdir().unwrap();
        let bucket = LocalStore::open(root.path().to_str().unwrap()).unwrap();
        let mode = |name| cretoai_control::files::mode(&root.path().join(name).metadata().unwrap());

        for put_mode in [PutMode::Create, PutMode::Overwrite] {
            bucket.put_opts(&"chain/object".into(), "event".into(), put_mode.into()).await.unwrap();
            assert_eq!([mode("chain"), mode("chain/object")], [0o700, 0o600]);
        }
    }
}
