//! Reads, writes and lists any path of a bucket, and translates the errors of its client.
//!
//! An object counts as missing only if the bucket confirms that. A failed listing never does.

use super::ChainDir;
use crate::{
    BackupError,
    backend::{
        advice::{failed, reason},
        http::Most,
    },
    format::{COPY, Directory, manifest::Manifest},
};
use bytes::Bytes;
use cretoai_archive_rules::copies::{Side, decisive};
use futures::{TryStreamExt, future::ready};
use jiff::Timestamp;
use object_store::{
    Error, Extensions, GetOptions, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt, path::Path,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError, atomic::Ordering},
};
use tracing::warn;

/// The number of reads after which an object is called damaged. Before that, the response may have
/// been damaged in transit.
const READ_ATTEMPTS: usize = 3;
/// The number of names in one response of a listing.
pub(crate) const LIST_PAGE: usize = 1000;

/// The listings that took more than one request, by their directory.
pub(crate) type CachedListings = Mutex<BTreeMap<Path, Vec<(String, ObjectMeta)>>>;

impl ChainDir {
    /// Reads an object of at most `limit` bytes. A larger one counts as damaged, and is not read.
    pub(crate) async fn read(&self, path: &Path, limit: u64) -> Result<Bytes, BackupError> {
        let read = self.read_if_changed(path, limit, None).await?;
        read.map(|(bytes, _)| bytes).ok_or_else(|| self.unexpected_not_modified(path))
    }

    /// Reads an object of at most `limit` bytes. Returns `None` only if it is confirmed absent.
    ///
    /// # Errors
    /// The bucket failed, or the object is larger or in an archive storage class.
    pub async fn read_optional(
        &self,
        path: &Path,
        limit: u64,
    ) -> Result<Option<Bytes>, BackupError> {
        match self.read(path, limit).await {
            Err(BackupError::Missing(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads an object of at most `limit` bytes, and returns it with its ETag. Returns `None` if
    /// that is still `known_e_tag`.
    pub(crate) async fn read_if_changed(
        &self,
        path: &Path,
        limit: u64,
        known_e_tag: Option<String>,
    ) -> Result<Option<(Bytes, Option<String>)>, BackupError> {
        self.diagnosed(path, || self.read_once(path, limit, known_e_tag.clone())).await
    }

    /// Reads stored bytes as they are. The range may reach past their end.
    pub async fn read_range(
        &self,
        path: &Path,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, BackupError> {
        self.diagnosed(path, || self.read_range_once(path, range.clone())).await
    }

    /// Reads a range without a diagnosis of its failure. An object that ends before the range
    /// counts as damaged.
    pub(crate) async fn read_range_once(
        &self,
        path: &Path,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, BackupError> {
        let start = range.start;
        let mut extensions = Extensions::new();
        extensions.insert(Most(range.end - start));
        let options = GetOptions::new().with_range(Some(range)).with_extensions(extensions);

        let response = match self.get_object(path, options).await {
            Ok(response) => response,
            Err(error) => {
                let failure = self.failed("reading", path, &error);
                // Stores report a range beyond the end in different ways, so the size decides.
                let is_unknown = matches!(error, Error::Generic { .. }) && !failure.is_lost();
                if is_unknown
                    && let Ok(meta) = self.store.head(path).await
                    && meta.size <= start
                {
                    let why = format!("it is truncated to {} bytes", meta.size);
                    return Err(BackupError::Damaged { object: self.display_path(path), why });
                }
                return Err(failure);
            }
        };

        let length = response.range.end - response.range.start;
        self.state.bytes_read.fetch_add(length, Ordering::Relaxed);
        response.bytes().await.map_err(|error| self.failed("reading", path, &error))
    }

    /// Starts a read. Ceph responds with 403 for a missing object if listing is limited to a
    /// prefix, so a listing decides whether access is denied or the object is absent.
    pub(crate) async fn get_object(
        &self,
        path: &Path,
        options: GetOptions,
    ) -> Result<GetResult, Error> {
        let error = match self.store.get_opts(path, options.clone()).await {
            Err(error @ Error::PermissionDenied { .. }) => error,
            result => return result,
        };
        if self.failed("reading", path, &error).is_lost() {
            return Err(error);
        }

        match self.is_listed(path).await {
            Ok(false) => Err(Error::NotFound { path: path.to_string(), source: error.into() }),
            // The object may have been written since the first request.
            Ok(true) => self.store.get_opts(path, options).await,
            Err(_) => Err(error),
        }
    }

    /// Writes bytes through [`Self::write_bytes`], for a caller that only needs the object to
    /// exist.
    pub(crate) async fn write_raw(&self, path: &Path, bytes: Vec<u8>) -> Result<(), BackupError> {
        self.write_bytes(path, bytes.into()).await.map(drop)
    }

    /// Writes bytes as they are. Returns false if a retention policy refuses to overwrite the
    /// object.
    pub async fn overwrite(&self, path: &Path, bytes: Vec<u8>) -> Result<bool, BackupError> {
        match self.write_raw(path, bytes).await {
            Err(error) if is_immutable(&error) => {
                warn!(%error, "an object cannot be rewritten");
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }

    /// Lists a directory, without subdirectories and foreign files.
    pub async fn list(
        &self,
        directory: Directory,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        match directory {
            Directory::Backups | Directory::Catalog | Directory::Verified => {
                self.list_per_backup(directory).await
            }
            _ => self.list_after(directory, None).await,
        }
    }

    /// Lists at least the names that sort after `offset`, without subdirectories and foreign files.
    pub(crate) async fn list_after(
        &self,
        directory: Directory,
        offset: Option<String>,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        let path = self.root.clone().join(directory);
        let listed = match offset {
            Some(offset) => self.store.list_with_offset(Some(&path), &path.clone().join(offset)),
            None => self.store.list(Some(&path)),
        };
        let listed = listed.try_collect::<Vec<_>>().await;
        let listed = listed.map_err(|error| self.listing_failed(&path, error))?;

        let depth = path.parts().count() + 1;
        let named = |meta: ObjectMeta| {
            let name = meta.location.filename()?.to_owned();
            let is_ours = meta.location.parts().count() == depth && !is_foreign(directory, &name);
            is_ours.then_some((name, meta))
        };
        Ok(listed.into_iter().filter_map(named).collect())
    }

    /// Lists all objects in the chain's directory.
    pub(crate) async fn paths(&self) -> Result<Vec<Path>, BackupError> {
        self.paths_below(&self.root, |_| true).await
    }

    /// Lists the objects at any depth below `directory` that `is_selected` accepts.
    pub(crate) async fn paths_below(
        &self,
        directory: &Path,
        is_selected: impl Fn(&Path) -> bool,
    ) -> Result<Vec<Path>, BackupError> {
        let paths = self.store.list(Some(directory)).map_ok(|meta| meta.location);
        let paths = paths.try_filter(|path| ready(is_selected(path))).try_collect().await;
        paths.map_err(|error| self.listing_failed(directory, error))
    }

    /// Returns true if a listing of its directory shows the object at `path`.
    pub(crate) async fn is_listed(&self, path: &Path) -> Result<bool, Error> {
        let mut parts = path.parts();
        let mut before = parts.next_back().map(|name| name.as_ref().to_owned()).unwrap_or_default();

        // This name sorts just before the object's, so the first page decides.
        match before.pop() {
            Some(last @ ('1'..='9' | 'b'..='z')) => before.push(char::from(last as u8 - 1)),
            Some('a') => before.push('Z'),
            _ => before.push('.'),
        }
        let directory: Path = parts.collect();
        let offset = Path::parse(format!("{directory}/{before}zz"))?;

        let mut listed = self.store.list_with_offset(Some(&directory), &offset);
        while let Some(meta) = listed.try_next().await? {
            // The overlay lists the trash's entries last, and out of order.
            if meta.location == *path || (meta.location > *path && self.live_store.is_none()) {
                return Ok(meta.location == *path);
            }
        }
        Ok(false)
    }

    /// Writes a marker, whose content is the current time.
    pub(crate) async fn mark(&self, path: &Path) -> Result<(), BackupError> {
        self.write_raw(path, self.now().to_string().into()).await
    }

    /// Lists the names of the markers or documents of which either copy exists.
    pub(crate) async fn names(
        &self,
        directory: Directory,
    ) -> Result<BTreeSet<String>, BackupError> {
        let listed = self.list(directory).await?;
        Ok(listed.iter().map(|(name, _)| name.trim_start_matches(COPY).to_owned()).collect())
    }

    /// Writes both copies of a marker whose name carries all its information.
    pub(crate) async fn mark_twice(
        &self,
        directory: Directory,
        name: &str,
    ) -> Result<(), BackupError> {
        for path in self.both_paths(directory, name) {
            self.overwrite(&path, self.now().to_string().into()).await?;
        }
        Ok(())
    }

    /// Translates the error of a listing, which never says that an object is missing.
    pub(crate) fn listing_failed(&self, directory: &Path, error: Error) -> BackupError {
        self.failed("listing", directory, &listing_error(error))
    }

    /// Translates the error of a request for `path`. It tells a missing object from a missing
    /// bucket, and recognizes an object in an archive storage class.
    pub(crate) fn failed(&self, action: &'static str, path: &Path, error: &Error) -> BackupError {
        let has_code = |codes: [&str; 2]| codes.iter().any(|code| reason(error).contains(code));
        match error {
            Error::NotFound { .. } if !has_code(["NoSuchBucket", "ContainerNotFound"]) => {
                BackupError::Missing(self.display_path(path))
            }
            _ if has_code(["InvalidObjectState", "BlobArchived"]) => {
                BackupError::Archived(self.display_path(path))
            }
            _ => failed(action, self.display_path(path), error),
        }
    }

    pub(crate) fn unexpected_not_modified(&self, path: &Path) -> BackupError {
        let why = "the server responded with 304 to an unconditional request".to_owned();
        BackupError::outage("reading", self.display_path(path), why)
    }

    async fn read_once(
        &self,
        path: &Path,
        limit: u64,
        known_e_tag: Option<String>,
    ) -> Result<Option<(Bytes, Option<String>)>, BackupError> {
        let mut extensions = Extensions::new();
        extensions.insert(Most(limit));
        let options = GetOptions::new().with_extensions(extensions).with_if_none_match(known_e_tag);
        let response = match self.get_object(path, options).await {
            Ok(response) => response,
            Err(Error::NotModified { .. }) => return Ok(None),
            Err(error) => return Err(self.failed("reading", path, &error)),
        };

        if response.meta.size > limit {
            let why =
                format!("it has {} bytes, and at most {limit} were written", response.meta.size);
            return Err(BackupError::Damaged { object: self.display_path(path), why });
        }

        self.state.bytes_read.fetch_add(response.meta.size, Ordering::Relaxed);
        let e_tag = response.meta.e_tag.clone();
        let bytes = response.bytes().await.map_err(|error| self.failed("reading", path, &error))?;
        Ok(Some((bytes, e_tag)))
    }

    /// Lists a directory that has an object for each backup. If listings are cached, one that takes
    /// several requests is made only once.
    async fn list_per_backup(
        &self,
        directory: Directory,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        let Some(cache) = &self.cached_listings else {
            return self.list_after(directory, None).await;
        };
        let listings = || cache.lock().unwrap_or_else(PoisonError::into_inner);

        let path = self.root.clone().join(directory);
        let cached = listings().get(&path).cloned();
        if let Some(listed) = cached {
            return Ok(listed);
        }

        let listed = self.list_after(directory, None).await?;
        if listed.len() > LIST_PAGE {
            listings().insert(path, listed.clone());
        }
        Ok(listed)
    }
}

/// Returns the seconds since an object was written.
pub fn age(meta: &ObjectMeta, now: Timestamp) -> i64 {
    now.as_second() - meta.last_modified.timestamp()
}

/// Keeps the 404 of a listing from passing for a lost object. An absent directory is listed as
/// empty, so a 404 comes from a proxy or a wrong endpoint, and says nothing about any object.
#[must_use]
pub fn listing_error(error: Error) -> Error {
    match error {
        Error::NotFound { source, .. } => Error::Generic { store: "bucket", source },
        error => error,
    }
}

/// Returns true if an Azure immutability policy or a Google retention policy refused a request.
pub(crate) fn is_immutable(error: &BackupError) -> bool {
    let BackupError::Bucket { why, .. } = error else { return false };
    ["BlobImmutableDueTo", "RetentionPolicyNotMet"].iter().any(|code| why.contains(code))
}

/// Runs `read`, and repeats it a few times while the object seems to be damaged.
pub(crate) async fn retry_if_damaged<T, F>(read: impl Fn() -> F) -> Result<T, BackupError>
where
    F: Future<Output = Result<T, BackupError>>,
{
    for _ in 1..READ_ATTEMPTS {
        match read().await {
            Err(BackupError::Damaged { object, why }) => {
                warn!(object, why, "object looks damaged; retrying")
            }
            result => return result,
        }
    }
    read().await
}

/// Returns `read`, or reads the second copy after any failure of the object or the bucket. If both
/// fail, [`decisive`] chooses the error.
pub(crate) async fn or_second_copy<T>(
    read: Result<T, BackupError>,
    replica: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    match read {
        Err(first)
            if crate::guard!(ReadTriesSecondCopy, first.is_unreadable() || first.is_outage()) =>
        {
            match Box::pin(replica).await {
                Ok(content) => {
                    warn!(error = %first, "using the second copy");
                    Ok(content)
                }
                Err(second) => Err(match decisive(first.failure(), second.failure()) {
                    Side::First => first,
                    Side::Second => second,
                }),
            }
        }
        read => read,
    }
}

/// Returns true if another program has added this file, as macOS adds `._ID.json`. It would
/// otherwise count as a backup that cannot be read, or as a hold.
fn is_foreign(directory: Directory, name: &str) -> bool {
    match directory {
        Directory::Backups => !name.strip_suffix(".json").is_some_and(Manifest::is_id),
        Directory::Verified | Directory::Catalog => !Manifest::is_id(name),
        _ => name.starts_with('.') || ["Thumbs.db", "desktop.ini"].contains(&name),
    }
}
