//! The directory of one chain in a bucket, `PREFIX/CHAIN`.
//!
//! [`ChainDir`] lists and reads any path, and tells a lost object from an outage of the bucket.
//! Every write and every removal goes through [`cretoai_trash`], which refuses what could lose a
//! record.

mod diagnosis;
mod io;
mod keyring;
mod marks;
mod overlay;
mod packing;
mod store;
mod trash;

pub(crate) use io::{CachedListings, LIST_PAGE, is_immutable, or_second_copy, retry_if_damaged};
pub use io::{age, listing_error};
pub use keyring::Keyring;
pub use marks::DamageMarks;
pub(crate) use marks::{Damage, Marks, REPAIRED, object_name};
pub(crate) use packing::{compute, stored_limit};
pub(crate) use store::ChainStore;
pub(crate) use trash::{DEFAULT_DELAY, Entry, trash_delay};

use crate::{
    BackupError,
    backend::advice::failed,
    clock::{Clock, SystemClock},
    format::{COPY, Directory, key::BackupKey},
};
use cretoai_trash::EmptyNow;
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::{ObjectStore, path::Path};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// The directory of one chain, with the keys and the clock of the program that opens it.
#[derive(Clone, Debug)]
pub struct ChainDir {
    store: Arc<dyn ObjectStore>,
    /// The bucket itself, if `store` also shows the trash.
    live_store: Option<Arc<dyn ObjectStore>>,
    /// The bucket's name, for messages.
    pub(crate) bucket: String,
    pub(crate) root: Path,
    /// The directory of the chain that the program has opened. It holds the marks of unreadable
    /// objects, also those of an ancestor's objects.
    pub(crate) running_chain: Path,
    pub(crate) keyring: Keyring,
    /// Whether this is an unencrypted archive that a program with a key only reads.
    pub(crate) is_unencrypted_source: bool,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) trash_delay: Duration,
    /// An administrator's instruction to skip every wait of a prune.
    pub(crate) empty_now: Option<EmptyNow>,
    /// If this is set, a long directory of backups is listed only once.
    pub(crate) cached_listings: Option<Arc<CachedListings>>,
    pub(crate) state: Arc<BucketState>,
}

impl ChainDir {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        bucket: &str,
        root: Path,
        key: Option<BackupKey>,
    ) -> Self {
        Self {
            store,
            live_store: None,
            bucket: bucket.to_owned(),
            running_chain: root.clone(),
            root,
            keyring: Keyring { key, old_keys: Vec::new() },
            is_unencrypted_source: false,
            clock: Arc::new(SystemClock),
            trash_delay: DEFAULT_DELAY,
            empty_now: None,
            cached_listings: None,
            state: Arc::new(BucketState::new()),
        }
    }

    /// Returns the path of an object.
    pub fn path_in(&self, directory: Directory, name: &str) -> Path {
        self.root.clone().join(directory).join(name)
    }

    /// Returns the client without the trash, and the prefix that all chains share.
    pub fn store_and_prefix(&self) -> (Arc<dyn ObjectStore>, Path) {
        let mut parts = self.root.parts();
        parts.next_back();
        (Arc::clone(self.live_store.as_ref().unwrap_or(&self.store)), parts.collect())
    }

    /// Returns the bytes of objects and manifests that this value and its clones have downloaded.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.state.bytes_read.load(Ordering::Relaxed)
    }

    /// Returns the directory of another chain below the same prefix.
    pub(crate) fn of_chain(&self, chain: Hash) -> Self {
        Self { root: self.store_and_prefix().1.join(chain.to_string()), ..self.clone() }
    }

    /// Returns the client, which shows the trash if this directory does.
    pub(crate) fn store(&self) -> &dyn ObjectStore {
        &*self.store
    }

    pub(crate) const fn keys(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns true if a document counts although no key authenticates it.
    pub(crate) fn trusts_unencrypted_documents(&self) -> bool {
        self.is_unencrypted_source || self.keyring.current_id().is_none()
    }

    pub(crate) const fn marks(&self) -> DamageMarks<'_> {
        DamageMarks { dir: self }
    }

    /// Returns the wall time of this program, which may differ from the bucket's.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Returns the monotonic time by which evidence expires.
    pub(crate) fn uptime(&self) -> Duration {
        self.state.started.elapsed()
    }

    /// Returns the bucket, prefix and chain, for messages.
    pub(crate) fn location(&self) -> String {
        self.display_path(&self.root)
    }

    /// Lists the chains that have backups below this one's prefix, including itself.
    pub(crate) async fn all_chains(&self) -> Result<Vec<Hash>, BackupError> {
        Self::chains_below(&*self.store, &self.bucket, &self.store_and_prefix().1).await
    }

    /// Lists the subdirectories of `path` whose names are chain IDs.
    pub(crate) async fn chains_below(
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

    /// Returns the chain whose directory this is.
    pub(crate) fn chain_id(&self) -> Result<Hash, BackupError> {
        let chain_id = self.root.filename().and_then(|name| name.parse().ok());
        chain_id.ok_or_else(|| BackupError::Settings(format!("{} is no chain", self.location())))
    }

    pub(crate) fn is_of_chain(&self, chain_id: &str) -> bool {
        self.root.filename() == Some(chain_id)
    }

    /// Returns `path` with the bucket's name, for messages.
    pub(crate) fn display_path(&self, path: &Path) -> String {
        format!("{}/{path}", self.bucket)
    }

    /// Returns the paths of both copies of a marker or a document.
    pub(crate) fn both_paths(&self, directory: Directory, name: &str) -> [Path; 2] {
        [self.path_in(directory, name), self.path_in(directory, &format!("{COPY}{name}"))]
    }
}

/// The facts about the bucket that a [`ChainDir`] and its clones have learned, and share.
#[derive(Debug)]
pub(crate) struct BucketState {
    damage: Mutex<Damage>,
    bytes_read: AtomicU64,
    /// Whether the server has refused a conditional write as not implemented.
    lacks_conditions: AtomicBool,
    /// Whether a retention policy has refused a delete.
    pub(crate) has_retention_policy: AtomicBool,
    /// Whether the last delete has failed for lack of a permission.
    pub(crate) is_delete_denied: AtomicBool,
    /// The probes whose delete has succeeded since the last delete that failed.
    passed_probes: Mutex<BTreeSet<Path>>,
    started: Instant,
}

impl BucketState {
    fn new() -> Self {
        Self {
            damage: Mutex::default(),
            bytes_read: AtomicU64::new(0),
            lacks_conditions: AtomicBool::new(false),
            has_retention_policy: AtomicBool::new(false),
            is_delete_denied: AtomicBool::new(false),
            passed_probes: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn damage(&self) -> MutexGuard<'_, Damage> {
        self.damage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
