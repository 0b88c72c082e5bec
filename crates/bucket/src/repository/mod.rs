//! The backups of one chain in a bucket.
//!
//! ```text
//! PREFIX/CHAIN/objects/HASH       content by its BLAKE3 hash, one zstd frame
//! PREFIX/CHAIN/objects/HASH.KEY   the same, encrypted with the key that has this id
//! PREFIX/CHAIN/backups/ID.json    a manifest, never encrypted
//! PREFIX/CHAIN/pages/HASH         a list of segments that manifests of version 3 share
//! PREFIX/CHAIN/catalog/END-OWNER-ID  the second copy of a verified backup's manifest
//! PREFIX/CHAIN/replicas/NAME      the second copy of its certificates or its snapshot
//! PREFIX/CHAIN/identity/ID        an ID of this archive, or of one whose history it has received
//! PREFIX/CHAIN/verified/ID        there once the backup was verified; holds the re-read cursor
//! PREFIX/CHAIN/damaged/ID         there once a verification found an object lost or damaged
//! PREFIX/CHAIN/continuous/NAME    an increment, compressed and encrypted like an object
//! PREFIX/CHAIN/tails/NAME         the final records after a backup's checkpoint, likewise
//! PREFIX/CHAIN/clients/NAME       a revision of the client list, likewise
//! PREFIX/CHAIN/summaries/NAME     the search summary of an object, encrypted with its key
//! PREFIX/CHAIN/filters/NAME       the merged filter of many summaries, encrypted likewise
//! PREFIX/CHAIN/held/ID            there while the backup is exempt from retention
//! PREFIX/CHAIN/annotated/OWNER.ID  there while the backup's CretoBackup has the hold annotation
//! PREFIX/CHAIN/unfinished/NAME    the segments that a cluster's unfinished backup has
//! PREFIX/CHAIN/cutoffs/NAME       the point up to which records have expired; encrypted
//! PREFIX/CHAIN/superseded/ID      there if the bucket refused to delete an outdated backup
//! PREFIX/CHAIN/inventory/NAME     the ledger's start, withdrawals, and the ages that were set
//! PREFIX/CHAIN/losses/NAME        a hole that an administrator has accepted; encrypted
//! PREFIX/CHAIN/erasures/NAME      an erasure order of the chain or an ancestor; encrypted
//! PREFIX/CHAIN/erasures/present   there once the directory has an order
//! PREFIX/CHAIN/unreadable/NAME    there while an object is known to be damaged
//! PREFIX/CHAIN/unreadable/failing-NAME  there while the reads of an object keep failing
//! PREFIX/CHAIN/probes/NAME        tests the bucket's clock, its deletes, or the source of a copy
//! PREFIX/CHAIN/incomplete/newest  the time of the newest large backup that has lacked an object
//! PREFIX/CHAIN/rereads/NAME       the re-read cursor of objects before the newest backup
//! PREFIX/CHAIN/scrub/NAME         the re-read cursor of an archiver without scheduled backups
//! PREFIX/CHAIN/expiry/NAME        the running time that the next expiry has waited; encrypted
//! PREFIX/CHAIN/verifying/NAME     how far an interrupted verification has come; encrypted
//! PREFIX/CHAIN/trash/DIRECTORY.NAME.NONCE-DELAY  a removed object, as it was stored
//! PREFIX/CHAIN/deleted/ID         there while a backup that was deleted on purpose is in the trash
//! PREFIX/CHAIN/read/FIRST-LAST    the records over which a watermark may advance
//! PREFIX/anchors/CHAIN/...        the anchor log that the chain started
//! ```
//!
//! In `pages`, `identity`, `inventory`, `cutoffs`, `losses`, `erasures`, `tails` and `clients`,
//! `copy-NAME` repeats `NAME`.

mod anchors;
mod catalog;
mod diagnosis;
mod documents;
mod encryption;
mod erasures;
mod identity;
mod io;
mod listing;
mod manifest_cache;
mod manifests;
mod markers;
mod narrowed;
mod object_index;
mod objects;
mod page_index;
mod pages;
mod replicas;
mod superseded;
mod trash;
mod unfinished;
mod unreadable;
mod versioning;

pub use anchors::PACK_LEAVES;
pub use cretoai_trash::{Consent, EmptyNow, Reason as KeptReason, Settings as ExpirySettings};
pub(crate) use erasures::{BlindSpot, ERASURES};
pub(crate) use identity::{ABANDON_EARLIER, IDENTITY};
#[doc(hidden)]
pub use io::listing_error;
pub(crate) use io::or_replica;
pub(crate) use listing::{CheckedListing, Listing};
pub(crate) use objects::Stored;
pub(crate) use pages::PAGES;
pub use pages::Paging;
pub use replicas::{BadCopy, CopyFault, Rewrite};
pub(crate) use replicas::{COPY, DOCUMENTS};
#[doc(hidden)]
pub use trash::with_later_removals;
pub(crate) use trash::{
    ANCESTORS_EXPIRE, ChainStore, Held, WITHDRAWN, empty_trash, read_held,
    refuses_deletes_by_policy, trash_delay,
};
pub use trash::{Emptied, ExpiryReport, KeptEntry, OnlyInTrash, TrashWatch, Withdrawn, discard};
pub(crate) use unfinished::note_of;
pub(crate) use unreadable::UNREADABLE;
pub use versioning::LOCK_WARNING;

use crate::{
    BackupError,
    advice::failed,
    cache::Cache,
    clock::{Clock, SystemClock},
    erasure::{OrderName, Orders},
    key::{BackupKey, KeyId},
    manifest::{Object, Segment, Summary},
    s3::S3Api,
    trust::Trust,
};
use cretoai_types::Hash;
use jiff::Timestamp;
use manifest_cache::ManifestCache;
use object_index::ObjectIndex;
use object_store::{ObjectMeta, ObjectStore, path::Path};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// The directory of increments.
pub(crate) const INCREMENTS: &str = "continuous";
/// The directory of the second copies of certificates and snapshots.
pub(crate) const REPLICAS: &str = "replicas";
/// Enough for manifests that name about 200,000 objects together. A new key renames every object.
const MANIFEST_CACHE_BYTES: usize = 32 << 20;
/// Enough for 4 million objects. A smaller cache would miss on every page, because they are read in
/// order.
const PAGE_CACHE_BYTES: usize = 512 << 20;
const INCREMENT_CACHE_BYTES: usize = 1 << 20;
const REMOVED_CACHE_BYTES: usize = 8 << 20;
const STATES_CACHE_BYTES: usize = 8 << 20;
const RESIZED_CACHE_BYTES: usize = 1 << 20;

/// The sizes from which an archive is treated as a large one.
#[derive(Clone, Copy, Debug)]
struct Thresholds {
    /// The least number of segments in a page. The average is about twice that, and the most 8 times.
    page_segments: usize,
    /// The number of objects from which a listing is reused.
    reused_objects: usize,
    /// The number of paged segments from which a sparse view leaves pages unloaded.
    sparse_segments: usize,
    /// The age up to which a verified backup of any size may stand in for a listing.
    assumed_age: Duration,
    /// The number of a cluster's backups up to which a narrowed view reads them all.
    backups: usize,
}

impl Thresholds {
    const DEFAULT: Self = Self {
        page_segments: 512,
        reused_objects: 5_000,
        sparse_segments: 5_000,
        assumed_age: Duration::ZERO,
        backups: 16,
    };
}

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

/// What a repository and its clones remember, so that they read only what is new.
#[derive(Debug)]
pub(crate) struct Caches {
    manifests: ManifestCache,
    pages: Cache<Path, Arc<[Segment]>>,
    /// The chain hashes before an increment of some stored size, and after a sequence in it.
    pub(crate) increments: Cache<(Hash, u64, u64), (Hash, Hash)>,
    /// The certificates of backups without their signatures and keys, by the hash of their object.
    pub(crate) certified_states: Cache<Hash, Arc<cretoai_archive::Lineage>>,
    /// The objects that were read intact at another size than a manifest records.
    resized: Cache<(Path, u64), ()>,
    orders: Mutex<BTreeMap<OrderName, erasures::KnownOrder>>,
    orders_of_relatives: Mutex<Orders>,
    /// The refusals that may keep erasure orders from this process.
    blind_spots: Mutex<BTreeSet<erasures::BlindSpot>>,
    damage: Mutex<unreadable::Damage>,
    /// By the directory of their chain.
    indexes: Mutex<BTreeMap<Path, ObjectIndex>>,
    /// The lock of each such directory, which a task holds while it lists the objects.
    listing_locks: Mutex<BTreeMap<Path, Arc<tokio::sync::Mutex<()>>>>,
    /// The reads on which the watermarks of each such directory rest.
    readers: Mutex<BTreeMap<Path, Arc<cretoai_trash::Reader>>>,
    /// The first sequence of each manifest in the trash that was read.
    removed_starts: Cache<Path, u64>,
    /// Whether the server has refused a conditional write as not implemented.
    lacks_conditions: AtomicBool,
    /// Whether a retention policy has refused a delete.
    has_retention_policy: AtomicBool,
    /// Whether the last delete has failed for lack of a permission.
    is_delete_denied: AtomicBool,
    /// The probes whose delete has succeeded since the last delete that failed.
    passed_probes: Mutex<BTreeSet<Path>>,
    started: Instant,
}

impl Caches {
    fn indexes(&self) -> MutexGuard<'_, BTreeMap<Path, ObjectIndex>> {
        self.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn damage(&self) -> MutexGuard<'_, unreadable::Damage> {
        self.damage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The backups of one chain.
#[derive(Clone, Debug)]
pub struct Repository {
    store: Arc<dyn ObjectStore>,
    /// The bucket itself, if `store` also shows the trash.
    live_store: Option<Arc<dyn ObjectStore>>,
    /// Whether [`Self::with_trash`] has no effect.
    ignores_trash: bool,
    trash_delay: Duration,
    /// A person's order to skip every wait of a prune.
    empty_now: Option<EmptyNow>,
    root: Path,
    /// The directory that takes the marks of unreadable objects, also of an ancestor's.
    running_chain: Path,
    bucket: String,
    clock: Arc<dyn Clock>,
    key: Option<BackupKey>,
    trust: Trust,
    old_keys: Vec<BackupKey>,
    s3: Option<Arc<S3Api>>,
    bytes_read: Arc<AtomicU64>,
    pub(crate) caches: Arc<Caches>,
    keeps_manifests: bool,
    thresholds: Thresholds,
    assumes_verified: bool,
    allows_plaintext: bool,
    replaces_others: bool,
    /// Set in a view without the superseded backups.
    skipped: Option<Arc<superseded::Skipped>>,
    /// Set in a narrowed view.
    narrowed: Option<Arc<Mutex<narrowed::State>>>,
    /// The records for which a narrowed view also shows the shortest backup that reaches them.
    sought: Vec<u64>,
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
            live_store: None,
            ignores_trash: false,
            trash_delay: trash::DEFAULT_DELAY,
            empty_now: None,
            running_chain: root.clone(),
            root,
            bucket: bucket.to_owned(),
            clock: Arc::new(SystemClock),
            key,
            trust,
            old_keys: Vec::new(),
            s3: None,
            bytes_read,
            caches: Arc::new(Caches {
                manifests: ManifestCache::new(MANIFEST_CACHE_BYTES),
                pages: Cache::new(PAGE_CACHE_BYTES),
                increments: Cache::new(INCREMENT_CACHE_BYTES),
                certified_states: Cache::new(STATES_CACHE_BYTES),
                resized: Cache::new(RESIZED_CACHE_BYTES),
                orders: Mutex::default(),
                orders_of_relatives: Mutex::default(),
                blind_spots: Mutex::default(),
                damage: Mutex::default(),
                indexes: Mutex::default(),
                listing_locks: Mutex::default(),
                readers: Mutex::default(),
                removed_starts: Cache::new(REMOVED_CACHE_BYTES),
                lacks_conditions: AtomicBool::new(false),
                has_retention_policy: AtomicBool::new(false),
                is_delete_denied: AtomicBool::new(false),
                passed_probes: Mutex::default(),
                started: Instant::now(),
            }),
            keeps_manifests: false,
            thresholds: Thresholds::DEFAULT,
            assumes_verified: false,
            allows_plaintext: false,
            replaces_others: false,
            skipped: None,
            narrowed: None,
            sought: Vec::new(),
        }
    }

    /// Fills pages and reuses listings with a few objects, so that tests reach that code.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn scaled_down(self) -> Self {
        let assumed_age = Duration::from_hours(48);
        let thresholds = Thresholds {
            page_segments: 2,
            reused_objects: 8,
            sparse_segments: 1,
            assumed_age,
            backups: 3,
        };
        Self { thresholds, ..self }
    }

    /// Replaces the system's clock.
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// The wall time of this program, which may differ from the bucket's.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// The monotonic time by which evidence expires.
    pub(crate) fn uptime(&self) -> Duration {
        self.caches.started.elapsed()
    }

    /// Caches manifests, for a long-running process that lists the backups repeatedly.
    #[must_use]
    pub fn with_manifest_cache(self) -> Self {
        Self { keeps_manifests: true, ..self }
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

    pub(crate) fn old_keys(&self) -> &[BackupKey] {
        &self.old_keys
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

    /// The store, and the prefix that all chains share.
    pub fn shared(&self) -> (Arc<dyn ObjectStore>, Path) {
        let mut parts = self.root.parts();
        parts.next_back();
        (Arc::clone(self.live_store.as_ref().unwrap_or(&self.store)), parts.collect())
    }

    /// Another chain below the same prefix. Pins apply to one chain only.
    #[must_use]
    pub fn of_chain(&self, chain: Hash) -> Self {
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
        Self::chains_below(store, bucket, &Path::from(prefix)).await
    }

    /// The chains that have backups below this one's prefix, including itself.
    pub(crate) async fn all_chains(&self) -> Result<Vec<Hash>, BackupError> {
        Self::chains_below(&*self.store, &self.bucket, &self.shared().1).await
    }

    async fn chains_below(
        store: &dyn ObjectStore,
        bucket: &str,
        path: &Path,
    ) -> Result<Vec<Hash>, BackupError> {
        let listed = store.list_with_delimiter(Some(path)).await;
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
        self.key_with(object.key)
    }

    /// As [`Self::key_of`], for the ID of a key.
    pub(crate) fn key_with(&self, id: Option<KeyId>) -> Result<Option<&BackupKey>, BackupError> {
        let Some(needed) = id else { return Ok(None) };
        let key = self.find_key(needed);
        let wrong = || BackupError::Key { needed, given: self.key_id() };
        key.ok_or_else(wrong).map(Some)
    }

    pub(crate) fn path_in(&self, directory: &str, name: &str) -> Path {
        self.root.clone().join(directory).join(name)
    }

    /// Returns the chain whose directory this is.
    pub(crate) fn chain_id(&self) -> Result<Hash, BackupError> {
        let chain_id = self.root.filename().and_then(|name| name.parse().ok());
        chain_id.ok_or_else(|| BackupError::Settings(format!("{} is no chain", self.location())))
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
}

/// The seconds since an object was written.
pub(crate) fn age(found: &ObjectMeta, now: Timestamp) -> i64 {
    now.as_second() - found.last_modified.timestamp()
}
