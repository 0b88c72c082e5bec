//! Builds the stores and the listers of a repository.

use super::Repository;
use crate::{
    dir::{ChainDir, DamageMarks, Keyring},
    listing::{Backups, ObjectLister, RemovedBackups},
    stores::{
        AnchorStore, BlobStore, CutoffStore, DocumentStore, IdentityStore, IncrementStore, Indexes,
        ManifestStore, MarkerStore, OrderStore, PageStore, TailStore,
    },
};

impl Repository {
    /// Returns the chain's directory.
    #[must_use]
    pub fn dir(&self) -> &ChainDir {
        &self.dir
    }

    /// Returns the backup keys.
    #[must_use]
    pub fn keys(&self) -> &Keyring {
        self.dir.keys()
    }

    /// Returns the marks of unreadable objects.
    #[must_use]
    pub fn marks(&self) -> DamageMarks<'_> {
        self.dir.marks()
    }

    /// Returns the cached listing of the objects.
    #[must_use]
    pub fn indexes(&self) -> Indexes<'_> {
        Indexes { dir: &self.dir, cache: &self.caches.indexes }
    }

    /// Returns the store of records and certificates.
    #[must_use]
    pub fn blobs(&self) -> BlobStore<'_> {
        BlobStore { dir: &self.dir, indexes: self.indexes() }
    }

    /// Returns the store of the manifests' pages.
    #[must_use]
    pub fn pages(&self) -> PageStore<'_> {
        PageStore {
            dir: &self.dir,
            blobs: self.blobs(),
            cache: &self.caches.pages,
            thresholds: &self.thresholds,
        }
    }

    /// Returns the store of manifests.
    #[must_use]
    pub fn manifests(&self) -> ManifestStore<'_> {
        ManifestStore {
            dir: &self.dir,
            pages: self.pages(),
            cache: &self.caches.manifests,
            fills_cache: self.caches_manifests,
        }
    }

    /// Returns the store of markers.
    #[must_use]
    pub fn markers(&self) -> MarkerStore<'_> {
        MarkerStore { dir: &self.dir, thresholds: &self.thresholds }
    }

    /// Returns the store of documents.
    #[must_use]
    pub fn documents(&self) -> DocumentStore<'_> {
        DocumentStore { dir: &self.dir, blobs: self.blobs() }
    }

    /// Returns the store of cutoffs.
    #[must_use]
    pub fn cutoffs(&self) -> CutoffStore<'_> {
        CutoffStore { dir: &self.dir, documents: self.documents(), pages: self.pages() }
    }

    /// Returns the store of increments.
    #[must_use]
    pub fn increments(&self) -> IncrementStore<'_> {
        IncrementStore {
            dir: &self.dir,
            blobs: self.blobs(),
            orders: self.orders(),
            first_listed: self.backups().first_increment(),
        }
    }

    /// Returns the store of tails.
    #[must_use]
    pub fn tails(&self) -> TailStore<'_> {
        TailStore { dir: &self.dir, blobs: self.blobs(), documents: self.documents() }
    }

    /// Returns the store of erasure orders.
    #[must_use]
    pub fn orders(&self) -> OrderStore<'_> {
        OrderStore { dir: &self.dir, blobs: self.blobs(), cache: &self.caches.orders }
    }

    /// Returns the store of the archive's IDs.
    #[must_use]
    pub fn identity(&self) -> IdentityStore<'_> {
        IdentityStore { dir: &self.dir, replaces_others: self.replaces_others }
    }

    /// Returns the backups in this repository's scope.
    #[must_use]
    pub fn backups(&self) -> Backups<'_> {
        Backups {
            dir: &self.dir,
            manifests: self.manifests(),
            markers: self.markers(),
            scope: &self.scope,
        }
    }

    /// Returns the lister of the objects.
    #[must_use]
    pub fn objects(&self) -> ObjectLister<'_> {
        self.backups().objects()
    }

    /// Returns the store of the anchor log.
    pub(crate) fn anchors(&self) -> AnchorStore<'_> {
        AnchorStore { dir: &self.dir }
    }

    /// Returns the backups in the trash.
    pub(crate) fn removed_backups(&self) -> RemovedBackups<'_> {
        RemovedBackups {
            dir: &self.dir,
            backups: self.backups(),
            cutoffs: self.cutoffs(),
            first_sequences: &self.caches.removed_starts,
        }
    }
}
