//! A directory as a bucket: `file:///PATH`.
//!
//! A write returns once the file and its directories are synced. Listings are sorted by name, as
//! those of the object stores are, because callers page through them.

use crate::BackupError;
use async_trait::async_trait;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, local::LocalFileSystem,
    path::Path,
};
use std::fmt;

#[derive(Debug)]
pub(super) struct Directory(LocalFileSystem);

impl Directory {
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
        Ok(Self(files.with_fsync(true)))
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Directory {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.0.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let listed = stream::once(self.0.list(prefix).try_collect::<Vec<_>>());
        let sorted = listed.map_ok(|mut objects| {
            objects.sort_by(|one, other| one.location.cmp(&other.location));
            stream::iter(objects).map(Ok)
        });
        sorted.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}
