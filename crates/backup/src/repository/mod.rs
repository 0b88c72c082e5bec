//! The backups of one chain in a bucket.
//!
//! ```text
//! PREFIX/CHAIN/objects/HASH       content by its BLAKE3 hash, one zstd frame
//! PREFIX/CHAIN/objects/HASH.KEY   the same, encrypted with the key that has this id
//! PREFIX/CHAIN/backups/ID.json    a manifest, never encrypted
//! PREFIX/CHAIN/verified/ID        there once the backup was verified; holds the re-read cursor
//! PREFIX/CHAIN/damaged/ID         there once a verification found an object lost or damaged
//! PREFIX/CHAIN/continuous/NAME    an increment, compressed and encrypted like an object
//! PREFIX/CHAIN/clients/NAME       a revision of the client list, likewise
//! PREFIX/CHAIN/summaries/NAME     the search summary of an object, encrypted with its key
//! PREFIX/CHAIN/held/ID            there while the backup is exempt from retention
//! PREFIX/CHAIN/unfinished/NAME    the segments that a cluster's unfinished backup has
//! PREFIX/CHAIN/cutoffs/NAME       the point up to which records have expired; encrypted
//! PREFIX/CHAIN/superseded/ID      there if the bucket refused to delete an outdated backup
//! ```

mod superseded;

use crate::{
    BackupError,
    advice::{failed, reason},
    http::Most,
    key::{ADDED, BackupKey, KeyId},
    manifest::{Manifest, Object, Summary},
    pack::{most_packed, pack, unpack},
    s3::S3Api,
    trust::Trust,
};
use bytes::Bytes;
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use object_store::{
    Error, Extensions, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions,
    PutPayload, path::Path,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tracing::warn;

/// The age after which an object may be about to be pruned, so that it is written again. It is half
/// of the time that [`crate::prune`] leaves to objects that nothing names.
const FRESH_SECONDS: i64 = 12 * 3600;
/// The number of reads after which an object is called damaged. Before that, the answer may have
/// been damaged on its way.
const READS: usize = 3;
/// The names in one response of a listing.
const PAGE: usize = 1000;
/// The most that a manifest may have.
const MAX_MANIFEST: u64 = 256 << 20;

/// Starts the warning about a refused extension.
pub(crate) const LOCK_WARNING: &str = "Object Lock was not extended";
/// The directory of increments.
pub(crate) const INCREMENTS: &str = "continuous";

/// A backup that is in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its id.
    pub id: String,
    /// The facts of its manifest, or the reason why that cannot be read.
    pub manifest: Result<Summary, String>,
    /// Whether it was verified.
    pub verified: bool,
}

/// The backups of one chain.
#[derive(Clone, Debug)]
pub struct Repository {
    store: Arc<dyn ObjectStore>,
    root: Path,
    bucket: String,
    key: Option<BackupKey>,
    trust: Trust,
    old_keys: Vec<BackupKey>,
    s3: Option<Arc<S3Api>>,
    bytes_read: Arc<AtomicU64>,
    /// Set in the archiver's view: the sequence from which it lists increments.
    first_increment: Option<Arc<AtomicU64>>,
}

impl Repository {
    /// The backups of `chain` below `prefix`. `bucket` is the name for people. With `key`, new
    /// backups are encrypted.
    #[must_use]
    pub fn new(
        store: Arc<dyn ObjectStore>,
        bucket: &str,
        prefix: &str,
        chain: Hash,
        key: Option<BackupKey>,
    ) -> Self {
        let root = Path::from(format!("{prefix}/{chain}"));
        let (trust, bytes_read) = (Trust::default(), Arc::default());
        Self {
            store,
            root,
            bucket: bucket.to_owned(),
            key,
            trust,
            old_keys: Vec::new(),
            s3: None,
            bytes_read,
            first_increment: None,
        }
    }

    /// The bytes of objects and manifests that this value and its clones have downloaded.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// Sets what is known about the chain from outside the bucket.
    #[must_use]
    pub fn with_trust(self, trust: Trust) -> Self {
        Self { trust, ..self }
    }

    /// Adds keys that only decrypt. With the current key they form the key ring.
    #[must_use]
    pub fn with_old_keys(self, old_keys: Vec<BackupKey>) -> Self {
        Self { old_keys, ..self }
    }

    pub(crate) fn with_s3(self, s3: Option<S3Api>) -> Self {
        Self { s3: s3.map(Arc::new), ..self }
    }

    /// Whether the key ring reads objects that were written with `key`.
    #[must_use]
    pub fn decrypts(&self, key: Option<KeyId>) -> bool {
        key.is_none_or(|id| self.find_key(id).is_some())
    }

    fn find_key(&self, id: KeyId) -> Option<&BackupKey> {
        self.key.iter().chain(&self.old_keys).find(|key| key.id() == id)
    }

    pub(crate) const fn trust(&self) -> Trust {
        self.trust
    }

    /// The bucket, prefix and chain, for messages.
    pub(crate) fn location(&self) -> String {
        self.shown(&self.root)
    }

    /// The error for an object that a listing lacks.
    pub(crate) fn missing(&self, object: &Object) -> BackupError {
        BackupError::Missing(self.shown(&self.object(&object.name())))
    }

    /// The store, and the prefix that all chains share.
    pub(crate) fn shared(&self) -> (Arc<dyn ObjectStore>, Path) {
        let mut parts = self.root.parts();
        parts.next_back();
        (Arc::clone(&self.store), parts.collect())
    }

    /// Another chain below the same prefix. Pins apply to one chain only.
    pub(crate) fn of_chain(&self, chain: Hash) -> Self {
        Self {
            root: self.shared().1.join(chain.to_string()),
            trust: Trust::default(),
            ..self.clone().without_superseded()
        }
    }

    /// The chains that have backups below `prefix`.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn chains(
        store: &dyn ObjectStore,
        bucket: &str,
        prefix: &str,
    ) -> Result<Vec<Hash>, BackupError> {
        let path = Path::from(prefix);
        let listed = store.list_with_delimiter(Some(&path)).await;
        let listed =
            listed.map_err(|error| failed("listing", format!("{bucket}/{path}"), &error))?;
        let names = listed.common_prefixes.iter().filter_map(|path| path.parts().next_back());
        Ok(names.filter_map(|name| name.as_ref().parse().ok()).collect())
    }

    /// The id of the key that encrypts new backups.
    #[must_use]
    pub fn key_id(&self) -> Option<KeyId> {
        self.key.as_ref().map(BackupKey::id)
    }

    /// The key for an object. It must be the one that encrypted it.
    ///
    /// # Errors
    /// [`BackupError::Key`], if there is none or another one.
    pub(crate) fn key_of(&self, object: &Object) -> Result<Option<&BackupKey>, BackupError> {
        let Some(needed) = object.key else { return Ok(None) };
        let key = self.find_key(needed);
        let wrong = || BackupError::Key { needed, given: self.key_id() };
        key.ok_or_else(wrong).map(Some)
    }

    fn object(&self, name: &str) -> Path {
        self.root.clone().join("objects").join(name)
    }

    fn manifest_path(&self, id: &str) -> Path {
        self.root.clone().join("backups").join(format!("{id}.json"))
    }

    fn verified_path(&self, id: &str) -> Path {
        self.root.clone().join("verified").join(id)
    }

    fn damaged_path(&self, id: &str) -> Path {
        self.root.clone().join("damaged").join(id)
    }

    fn hold_path(&self, id: &str) -> Path {
        self.root.clone().join("held").join(id)
    }

    fn note_path(&self, name: &str) -> Path {
        self.root.clone().join("unfinished").join(name)
    }

    pub(crate) fn path_in(&self, directory: &str, name: &str) -> Path {
        self.root.clone().join(directory).join(name)
    }

    pub(crate) fn is_of_chain(&self, chain_id: &str) -> bool {
        self.root.filename() == Some(chain_id)
    }

    pub(crate) fn increment_path(&self, name: &str) -> Path {
        self.root.clone().join(INCREMENTS).join(name)
    }

    pub(crate) fn shown(&self, path: &Path) -> String {
        format!("{}/{path}", self.bucket)
    }

    fn failed(&self, action: &'static str, path: &Path, error: &Error) -> BackupError {
        let says = |codes: [&str; 2]| codes.iter().any(|code| reason(error).contains(code));
        match error {
            Error::NotFound { .. } if !says(["NoSuchBucket", "ContainerNotFound"]) => {
                BackupError::Missing(self.shown(path))
            }
            _ if says(["InvalidObjectState", "BlobArchived"]) => {
                BackupError::Archived(self.shown(path))
            }
            _ => failed(action, self.shown(path), error),
        }
    }

    /// Writes content under its hash, if the bucket lacks it or `doubt` says that it may be damaged
    /// there. Returns whether it was written.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn put(&self, content: Bytes, doubt: bool) -> Result<(Object, bool), BackupError> {
        let object = self.describe(&content);
        let path = self.object(&object.name());
        let existing = match self.store.head(&path).await {
            Ok(found) if is_fresh(&found) && !doubt => {
                return Ok((Object { stored: found.size, ..object }, false));
            }
            Ok(found) => Some(Object { stored: found.size, ..object }),
            // Ceph responds with 403 for a missing object if listing is limited to a prefix.
            Err(Error::NotFound { .. } | Error::PermissionDenied { .. }) => None,
            Err(error) => return Err(self.failed("looking for", &path, &error)),
        };
        match (self.write_at(path, object, content).await, existing) {
            // What cannot be overwritten cannot be pruned either.
            (Err(error), Some(existing)) if is_immutable(&error) => Ok((existing, false)),
            (written, _) => Ok((written?, true)),
        }
    }

    /// The object that `content` becomes, without its size in the bucket.
    pub(crate) fn describe(&self, content: &[u8]) -> Object {
        let (hash, bytes) = (Hash::of_bytes(content), content.len() as u64);
        Object { hash, bytes, stored: 0, key: self.key_id() }
    }

    /// Compresses, encrypts and writes the content of `object`.
    pub(crate) async fn write_at(
        &self,
        path: Path,
        object: Object,
        content: Bytes,
    ) -> Result<Object, BackupError> {
        let (hash, key) = (object.hash, self.key.clone());
        let packed = tokio::task::spawn_blocking(move || {
            let mut packed = pack(&content)?;
            if let Some(key) = key {
                key.seal(hash, &mut packed)?;
            }
            Ok(packed)
        });
        let packed = packed.await;
        let packed =
            packed.map_err(|error| error.to_string()).and_then(|packed| packed).map_err(|why| {
                BackupError::Bucket { action: "packing", object: path.to_string(), why }
            })?;
        let stored = packed.len() as u64;
        let written = self.store.put(&path, PutPayload::from(packed)).await;
        written.map_err(|error| self.failed("writing", &path, &error))?;
        Ok(Object { stored, ..object })
    }

    /// Reads content, and checks that it matches its hash.
    ///
    /// # Errors
    /// [`BackupError::Key`], [`BackupError::Missing`], [`BackupError::Damaged`] or
    /// [`BackupError::Bucket`].
    pub async fn get(&self, object: &Object) -> Result<Bytes, BackupError> {
        self.get_at(self.object(&object.name()), object).await
    }

    pub(crate) async fn get_at(&self, path: Path, object: &Object) -> Result<Bytes, BackupError> {
        whole(|| self.get_once(path.clone(), object)).await
    }

    async fn get_once(&self, path: Path, object: &Object) -> Result<Bytes, BackupError> {
        let key = self.key_of(object)?.cloned();
        let (hash, length) = (object.hash, usize::try_from(object.bytes).unwrap_or(usize::MAX));
        let packed = self.read(&path, most_packed(length) + ADDED).await?;
        let damaged = |why| BackupError::Damaged { object: self.shown(&path), why };
        let unpacked = tokio::task::spawn_blocking(move || {
            let content = match key {
                None => unpack(&packed, length)?,
                Some(key) => unpack(key.open(hash, &mut Vec::from(packed))?, length)?,
            };
            if Hash::of_bytes(&content) != hash {
                return Err("its content has another hash".to_owned());
            }
            Ok(content)
        });
        let unpacked = unpacked.await.map_err(|error| damaged(error.to_string()))?;
        Ok(unpacked.map_err(damaged)?.into())
    }

    /// Reads an object that has at most `most` bytes, and nothing of a larger one.
    async fn read(&self, path: &Path, most: u64) -> Result<Bytes, BackupError> {
        let failed = |error| self.failed("reading", path, &error);
        let mut extensions = Extensions::new();
        extensions.insert(Most(most));
        let options = GetOptions::new().with_extensions(extensions);
        let found = self.store.get_opts(path, options).await.map_err(failed)?;
        if found.meta.size > most {
            let why = format!("it has {} bytes, and at most {most} were written", found.meta.size);
            return Err(BackupError::Damaged { object: self.shown(path), why });
        }
        self.bytes_read.fetch_add(found.meta.size, Ordering::Relaxed);
        found.bytes().await.map_err(failed)
    }

    /// Reads stored bytes as they are. The range may reach past their end.
    pub(crate) async fn read_range(
        &self,
        path: &Path,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, BackupError> {
        let failed = |error| self.failed("reading", path, &error);
        let mut extensions = Extensions::new();
        extensions.insert(Most(range.end - range.start));
        let options = GetOptions::new().with_range(Some(range)).with_extensions(extensions);
        let found = self.store.get_opts(path, options).await.map_err(failed)?;
        self.bytes_read.fetch_add(found.range.end - found.range.start, Ordering::Relaxed);
        found.bytes().await.map_err(failed)
    }

    /// Writes bytes as they are.
    pub(crate) async fn write_raw(&self, path: &Path, bytes: Vec<u8>) -> Result<(), BackupError> {
        let written = self.store.put(path, bytes.into()).await;
        written.map(drop).map_err(|error| self.failed("writing", path, &error))
    }

    /// The objects that are there, by name.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn objects(&self) -> Result<BTreeMap<String, ObjectMeta>, BackupError> {
        let ours = |name: &str| name.split('.').next().is_some_and(|it| it.parse::<Hash>().is_ok());
        let listed = self.list("objects").await?.into_iter();
        Ok(listed.filter(|(name, _)| ours(name)).collect())
    }

    pub(crate) async fn list(
        &self,
        folder: &str,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        self.list_after(folder, None).await
    }

    /// Lists at least the names that sort after `offset`.
    pub(crate) async fn list_after(
        &self,
        folder: &str,
        offset: Option<String>,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        let path = self.root.clone().join(folder);
        let listed = match offset {
            Some(offset) => self.store.list_with_offset(Some(&path), &path.clone().join(offset)),
            None => self.store.list(Some(&path)),
        };
        let listed = listed.try_collect::<Vec<_>>().await;
        let listed = listed.map_err(|error| self.failed("listing", &path, &error))?;
        let named = |meta: ObjectMeta| Some((meta.location.filename()?.to_owned(), meta));
        Ok(listed.into_iter().filter_map(named).collect())
    }

    /// Writes the manifest, with which the backup exists. Returns its id.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and those of [`Self::manifest`].
    pub async fn publish(&self, manifest: &Manifest) -> Result<String, BackupError> {
        let id = manifest.id();
        let path = self.manifest_path(&id);
        let create = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        match self.store.put_opts(&path, manifest.encode().into(), create).await {
            Ok(_) => Ok(id),
            // An answer was lost, and the write was tried again. Or the server refused this write
            // because of another one that may yet fail.
            Err(Error::AlreadyExists { .. }) => {
                self.manifest(&id).await?;
                Ok(id)
            }
            // Not every server knows conditions. The id names the content, so there is no other.
            Err(error) if reason(&error).contains("NotImplemented") => {
                let written = self.store.put(&path, manifest.encode().into()).await;
                written.map_err(|error| self.failed("writing", &path, &error))?;
                Ok(id)
            }
            Err(error) => Err(self.failed("writing", &path, &error)),
        }
    }

    /// The manifest of a backup.
    ///
    /// # Errors
    /// [`BackupError::Missing`], [`BackupError::Damaged`] or [`BackupError::Bucket`].
    pub async fn manifest(&self, id: &str) -> Result<Manifest, BackupError> {
        whole(|| self.manifest_once(id)).await
    }

    async fn manifest_once(&self, id: &str) -> Result<Manifest, BackupError> {
        let path = self.manifest_path(id);
        self.decoded(&path, id, &self.read(&path, MAX_MANIFEST).await?)
    }

    /// The manifest of the backup `id` of this chain, as it was read from `path`.
    fn decoded(&self, path: &Path, id: &str, bytes: &[u8]) -> Result<Manifest, BackupError> {
        let damaged = |why| BackupError::Damaged { object: self.shown(path), why };
        let manifest = Manifest::read(id, bytes).map_err(damaged)?;
        let chain = manifest.chain_id.to_string();
        if !self.is_of_chain(&chain) {
            return Err(damaged(format!("it is of chain {chain}")));
        }
        Ok(manifest)
    }

    /// Notes what an unfinished backup has, in the place of what its cluster noted before. It is
    /// written as a manifest with fewer segments, below the id that tells whether it is damaged.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn note(&self, unfinished: &Manifest) -> Result<(), BackupError> {
        let path = self.note_path(&note_of(&unfinished.cluster));
        let content = [unfinished.id().as_bytes(), b"\n".as_slice(), &unfinished.encode()].concat();
        let written = self.store.put(&path, content.into()).await;
        written.map_err(|error| self.failed("writing", &path, &error))?;
        Ok(())
    }

    /// The names of what unfinished backups noted, and when they did.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn notes(&self) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        self.list("unfinished").await
    }

    /// The note of an unfinished backup under this name.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn noted(&self, name: &str) -> Result<Manifest, BackupError> {
        whole(|| self.noted_once(name)).await
    }

    async fn noted_once(&self, name: &str) -> Result<Manifest, BackupError> {
        let path = self.note_path(name);
        let content = self.read(&path, MAX_MANIFEST).await?;
        let mut parts = content.splitn(2, |byte| *byte == b'\n');
        let id = String::from_utf8_lossy(parts.next().unwrap_or_default());
        self.decoded(&path, &id, parts.next().unwrap_or_default())
    }

    /// Removes what an unfinished backup noted.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_note(&self, name: &str) -> Result<(), BackupError> {
        self.remove(&self.note_path(name)).await
    }

    /// All backups, the oldest first.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn backups(&self) -> Result<Vec<Listed>, BackupError> {
        self.look_through(|_, _| {}).await
    }

    /// All backups, oldest first, each with the name of its first missing object.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn inventory(&self) -> Result<Vec<(Listed, Option<String>)>, BackupError> {
        let (objects, mut missing) = (self.objects().await?, Vec::new());
        let look = |manifest: Manifest, _| {
            let mut names = manifest.objects().map(Object::name);
            missing.push(names.find(|name| !objects.contains_key(name)));
        };
        let backups = self.look_through(look).await?;
        // `look` saw the readable manifests, in the same order.
        let mut missing = missing.into_iter();
        let pair = |backup: Listed| {
            let missing = backup.manifest.as_ref().ok().and_then(|_| missing.next()?);
            (backup, missing)
        };
        Ok(backups.into_iter().map(pair).collect())
    }

    /// Like [`Self::backups`], and gives each manifest to `look`, with whether that backup was
    /// verified. There is one in memory at a time, unless `look` keeps it.
    pub(crate) async fn look_through(
        &self,
        mut look: impl FnMut(Manifest, bool),
    ) -> Result<Vec<Listed>, BackupError> {
        let marks: BTreeSet<String> =
            self.list("verified").await?.into_iter().map(|(id, _)| id).collect();
        let listed = self.list("backups").await?;
        // An id begins with the time.
        let ids: BTreeSet<&str> =
            listed.iter().filter_map(|(name, _)| name.strip_suffix(".json")).collect();
        let mut backups = Vec::new();
        // A superseded backup is the only one left if its successor was lost.
        let (hidden, newest) = (self.hidden().await?, ids.iter().rfind(|id| marks.contains(**id)));
        for &id in ids.iter().filter(|id| Some(*id) == newest || !hidden.contains(**id)) {
            let verified = marks.contains(id);
            let manifest = match self.manifest(id).await {
                Ok(manifest) => {
                    let summary = manifest.summary();
                    look(manifest, verified);
                    Ok(summary)
                }
                Err(error) if error.is_lost() => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            backups.push(Listed { id: id.to_owned(), manifest, verified });
        }
        Ok(backups)
    }

    /// Notes that a backup was verified. One that was removed meanwhile is not.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn mark_verified(&self, id: &str) -> Result<(), BackupError> {
        self.mark_reread(id, Timestamp::now()).await
    }

    /// Marks a backup as verified, with all re-reads done that were due up to `cursor`.
    pub(crate) async fn mark_reread(&self, id: &str, cursor: Timestamp) -> Result<(), BackupError> {
        self.manifest(id).await?;
        let path = self.verified_path(id);
        let written = self.store.put(&path, cursor.to_string().into_bytes().into()).await;
        match written.map_err(|error| self.failed("writing", &path, &error)) {
            // The marker of an earlier verification stays.
            Err(error) if is_immutable(&error) => Ok(()),
            written => written.map(drop),
        }
    }

    /// The cursor of a verified backup, unless its marker is missing or unreadable.
    pub(crate) async fn reread_cursor(&self, id: &str) -> Result<Option<Timestamp>, BackupError> {
        match self.read(&self.verified_path(id), 64).await {
            Err(error) if error.is_lost() => Ok(None),
            text => Ok(String::from_utf8_lossy(&text?).parse().ok()),
        }
    }

    /// Records that a backup does not verify, because an object is lost or damaged.
    pub(crate) async fn mark_damaged(&self, id: &str) -> Result<(), BackupError> {
        // Without this mark, the next backup would trust what an older one shares with this one.
        let written = self.mark(&self.damaged_path(id)).await;
        self.remove(&self.verified_path(id)).await.and(written)
    }

    /// Whether one of `backups` was found damaged, and has not been verified since.
    pub(crate) async fn has_damaged(&self, backups: &[Listed]) -> Result<bool, BackupError> {
        let marks: BTreeSet<String> =
            self.list("damaged").await?.into_iter().map(|(id, _)| id).collect();
        Ok(backups.iter().any(|backup| !backup.verified && marks.contains(&backup.id)))
    }

    /// Exempts a backup from retention.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn hold(&self, id: &str) -> Result<(), BackupError> {
        self.manifest(id).await?;
        self.mark(&self.hold_path(id)).await
    }

    async fn mark(&self, path: &Path) -> Result<(), BackupError> {
        let written = self.store.put(path, Timestamp::now().to_string().into()).await;
        written.map(drop).map_err(|error| self.failed("writing", path, &error))
    }

    /// The time at which a manifest was written, by the bucket's clock.
    pub(crate) async fn published_at(&self, id: &str) -> Result<Timestamp, BackupError> {
        let path = self.manifest_path(id);
        let found = self.store.head(&path).await;
        let found = found.map_err(|error| self.failed("looking for", &path, &error))?;
        Ok(Timestamp::from_second(found.last_modified.timestamp()).unwrap_or_default())
    }

    /// Subjects a backup to retention again.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn release(&self, id: &str) -> Result<(), BackupError> {
        self.remove(&self.hold_path(id)).await
    }

    /// The IDs of the backups that are exempt from retention.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn held(&self) -> Result<BTreeSet<String>, BackupError> {
        Ok(self.list("held").await?.into_iter().map(|(id, _)| id).collect())
    }

    /// Under S3 Object Lock, locks the objects of a backup for as long as its manifest.
    pub(crate) async fn extend_locks(&self, id: &str, manifest: &Manifest) -> Result<(), String> {
        let Some(s3) = &self.s3 else { return Ok(()) };
        let objects = manifest.objects().map(|object| self.object(&object.name())).collect();
        s3.extend(&self.manifest_path(id), objects).await.map_err(|why| {
            format!(
                "{LOCK_WARNING} on reused objects; allow s3:GetObjectRetention and \
                 s3:PutObjectRetention ({why})"
            )
        })
    }

    /// Recovers what was deleted from a versioned S3 bucket at or after `since`. Returns the number
    /// of delete markers that it removed.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and [`BackupError::Settings`] for other stores.
    pub async fn undelete(&self, since: Timestamp) -> Result<usize, BackupError> {
        let why = "undelete supports only S3; on Azure and Google, restore soft-deleted objects";
        let s3 = self.s3.as_ref().ok_or_else(|| BackupError::Settings(why.to_owned()))?;
        s3.undelete(&self.root, since).await.map_err(|why| BackupError::Bucket {
            action: "undeleting",
            object: self.location(),
            why: format!("{why}; this needs s3:ListBucketVersions and s3:DeleteObjectVersion"),
        })
    }

    /// Fails unless the bucket still lists every object of a backup.
    pub(crate) async fn check_present(&self, manifest: &Manifest) -> Result<(), BackupError> {
        let listed = self.objects().await?;
        let absent = manifest.objects().find(|object| !listed.contains_key(&object.name()));
        absent.map_or(Ok(()), |object| Err(self.missing(object)))
    }

    /// Like [`Self::check_present`], for the one page of the listing after the name `after`.
    /// Returns the value for the next call.
    pub(crate) async fn check_page(
        &self,
        manifest: &Manifest,
        after: &str,
    ) -> Result<String, BackupError> {
        let path = self.root.clone().join("objects");
        let page = self.store.list_with_offset(Some(&path), &self.object(after.max("0")));
        let page = page.take(PAGE).map_ok(|it| it.location.filename().unwrap_or("").to_owned());
        let page: BTreeSet<String> =
            page.try_collect().await.map_err(|error| self.failed("listing", &path, &error))?;
        let end = page.last().filter(|_| page.len() == PAGE);
        let absent = manifest.objects().find(|object| {
            let name = object.name();
            *name > *after && end.is_none_or(|end| name < *end) && !page.contains(&name)
        });
        absent.map_or_else(|| Ok(end.cloned().unwrap_or_default()), |it| Err(self.missing(it)))
    }

    /// Removes a backup: its manifest first, so that it never looks whole. Its objects stay.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn withdraw(&self, id: &str) -> Result<(), BackupError> {
        self.remove(&self.manifest_path(id)).await?;
        self.remove(&self.verified_path(id)).await?;
        self.remove(&self.path_in(superseded::DIRECTORY, id)).await?;
        self.remove(&self.damaged_path(id)).await
    }

    /// Removes an object.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_object(&self, name: &str) -> Result<(), BackupError> {
        self.remove(&self.object(name)).await
    }

    pub(crate) async fn remove(&self, path: &Path) -> Result<(), BackupError> {
        match self.store.delete(path).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => match self.failed("removing", path, &error) {
                error if is_immutable(&error) => Err(BackupError::Bucket {
                    action: "removing",
                    object: self.shown(path),
                    why: "the bucket's retention policy refuses deletes".to_owned(),
                }),
                error => Err(error),
            },
        }
    }
}

/// The name of what the unfinished backup of a cluster notes.
pub(crate) fn note_of(cluster: &str) -> String {
    Hash::of_bytes(cluster.as_bytes()).to_string()
}

/// The seconds since an object was written.
pub(crate) fn age(found: &ObjectMeta, now: Timestamp) -> i64 {
    now.as_second() - found.last_modified.timestamp()
}

/// Whether an Azure immutability policy or a Google retention policy refused an overwrite.
fn is_immutable(error: &BackupError) -> bool {
    let BackupError::Bucket { why, .. } = error else { return false };
    ["BlobImmutableDueTo", "RetentionPolicyNotMet"].iter().any(|code| why.contains(code))
}

/// Whether no pruning takes the object soon.
fn is_fresh(found: &ObjectMeta) -> bool {
    age(found, Timestamp::now()) < FRESH_SECONDS
}

/// Reads an object again that seems to be damaged.
async fn whole<T, F>(read: impl Fn() -> F) -> Result<T, BackupError>
where
    F: Future<Output = Result<T, BackupError>>,
{
    for _ in 1..READS {
        match read().await {
            Err(BackupError::Damaged { object, why }) => {
                warn!(object, why, "object looks damaged; retrying")
            }
            ended => return ended,
        }
    }
    read().await
}
