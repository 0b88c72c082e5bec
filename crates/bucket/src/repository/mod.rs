//! The archive of one chain, as a program opens it.
//!
//! A [`Repository`] has the settings and the caches, and builds the [stores](crate::stores) and the
//! [listers](crate::listing) from them. Its clones share the caches.

mod caches;
mod open;
mod stores;
mod views;

pub use views::with_later_removals;

use crate::{
    BackupError, backend::s3::S3Api, clock::Clock, dir::ChainDir, format::key::BackupKey,
    listing::Scope, stores::Thresholds, trust::Trust,
};
use caches::Caches;
use cretoai_trash::EmptyNow;
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::{ObjectStore, path::Path};
use std::sync::Arc;

/// The archive of one chain.
#[derive(Clone, Debug)]
pub struct Repository {
    dir: ChainDir,
    scope: Scope,
    /// Whether [`Self::with_trash`] has no effect.
    ignores_trash: bool,
    trust: Trust,
    /// The client for the requests that only S3 has.
    pub(crate) s3: Option<Arc<S3Api>>,
    pub(crate) caches: Arc<Caches>,
    /// Whether manifests are cached after a read.
    caches_manifests: bool,
    thresholds: Thresholds,
    /// Whether a program without a key may continue an encrypted archive.
    pub(crate) allows_plaintext: bool,
    /// Whether an administrator has given up all earlier destinations.
    replaces_others: bool,
}

impl Repository {
    /// Opens the archive of `chain` below `prefix`. `bucket` is the name for messages. With `key`,
    /// new backups are encrypted.
    #[must_use]
    pub fn new(
        store: Arc<dyn ObjectStore>,
        bucket: &str,
        prefix: &str,
        chain: Hash,
        key: Option<BackupKey>,
    ) -> Self {
        let root = Path::from(format!("{prefix}/{chain}"));
        Self {
            dir: ChainDir::new(store, bucket, root, key),
            scope: Scope::default(),
            ignores_trash: false,
            trust: Trust::default(),
            s3: None,
            caches: Arc::new(Caches::new()),
            caches_manifests: false,
            thresholds: Thresholds::DEFAULT,
            allows_plaintext: false,
            replaces_others: false,
        }
    }

    /// Lists the chains that have backups below `prefix`.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn chains(
        store: &dyn ObjectStore,
        bucket: &str,
        prefix: &str,
    ) -> Result<Vec<Hash>, BackupError> {
        ChainDir::chains_below(store, bucket, &Path::from(prefix)).await
    }

    /// Returns the repository of another chain below the same prefix, without its superseded
    /// backups. It has no [`Trust`], because pins apply to one chain only.
    #[must_use]
    pub fn of_chain(&self, chain: Hash) -> Self {
        let mut other = self.clone().without_superseded();
        other.dir = self.dir.of_chain(chain);
        other.trust = Trust::default();
        other
    }

    /// Returns the wall time of this program, which may differ from the bucket's.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.dir.now()
    }

    /// Replaces the system's clock.
    #[must_use]
    pub fn with_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.dir.clock = clock;
        self
    }

    /// Caches manifests, for a long-running process that lists the backups repeatedly.
    #[must_use]
    pub fn with_manifest_cache(self) -> Self {
        Self { caches_manifests: true, ..self }
    }

    /// Sets what is known about the chain from outside the bucket.
    #[must_use]
    pub fn with_trust(self, trust: Trust) -> Self {
        Self { trust, ..self }
    }

    /// Adds keys that only decrypt. With the current key they form the key ring.
    #[must_use]
    pub fn with_old_keys(mut self, old_keys: Vec<BackupKey>) -> Self {
        self.dir.keyring.old_keys = old_keys;
        self
    }

    /// Lets a program without a key continue an encrypted archive.
    #[must_use]
    pub fn with_plaintext_allowed(self, allows_plaintext: bool) -> Self {
        Self { allows_plaintext, ..self }
    }

    /// Lets this archive replace any earlier destination, whatever records it lacks.
    #[must_use]
    pub fn with_earlier_abandoned(self, replaces_others: bool) -> Self {
        Self { replaces_others, ..self }
    }

    /// Makes this repository and its clones keep their marks in memory. A mark in a replica would
    /// be replicated back, to a bucket in which the object is intact.
    #[must_use]
    pub fn with_local_marks(self) -> Self {
        self.dir.state.damage().is_local = true;
        self
    }

    /// Lets a prune empty the trash at once. It then also waits for no unfinished backup and no
    /// replica, so all other writers must have been stopped.
    #[must_use]
    pub fn emptying_now(mut self, permission: EmptyNow) -> Self {
        self.dir.empty_now = Some(permission);
        self
    }

    /// Lowers the thresholds of a large archive, so that tests fill pages and reuse listings with a
    /// few objects.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn scaled_down(self) -> Self {
        let thresholds = Thresholds {
            page_segments: 2,
            reused_objects: 8,
            sparse_segments: 1,
            assumed_age: std::time::Duration::from_hours(48),
            backups: 3,
        };
        Self { thresholds, ..self }
    }

    /// Returns the repository of the chain that has `path`, without its trash, and the key of that
    /// path in the chain's directory.
    pub(crate) fn locate(&self, path: &Path) -> (Self, String) {
        let (dir, key) = self.dir.locate(path);
        (Self { dir, ..self.clone() }, key)
    }

    pub(crate) const fn trust(&self) -> Trust {
        self.trust
    }
}
