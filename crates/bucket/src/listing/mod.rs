//! Lists the backups of a chain's directory, and finds out which objects are intact.
//!
//! [`Backups`] lists the backups within a `Scope`, and loads their manifests. [`ObjectLister`]
//! lists the objects. Each uses the other: the listing of a large directory reads the pages of all
//! manifests first, and a large manifest leaves the pages unloaded that the listing shows as
//! intact.

mod backups;
mod index;
mod narrowed;
mod objects;
mod removed;
mod states;
mod superseded;

pub use backups::{Listed, Paging};
pub(crate) use narrowed::Narrowing;
pub(crate) use objects::{CheckedListing, Listing};
pub(crate) use removed::RemovedBackups;
pub(crate) use superseded::Skipped;

use crate::{
    dir::ChainDir,
    stores::{Indexes, ManifestStore, MarkerStore, PageStore},
};
use std::sync::{Arc, Mutex};

/// Lists one chain's backups, and loads their manifests.
#[derive(Clone, Copy)]
pub struct Backups<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) manifests: ManifestStore<'a>,
    pub(crate) markers: MarkerStore<'a>,
    pub(crate) scope: &'a Scope,
}

impl<'a> Backups<'a> {
    pub(crate) const fn objects(self) -> ObjectLister<'a> {
        let pages = self.manifests.pages;
        ObjectLister { dir: self.dir, backups: self, pages, indexes: pages.blobs.indexes }
    }
}

/// Lists one chain's objects, and reuses the listing of a large directory.
#[derive(Clone, Copy)]
pub struct ObjectLister<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) backups: Backups<'a>,
    pub(crate) pages: PageStore<'a>,
    pub(crate) indexes: Indexes<'a>,
}

/// The backups and increments that listings leave out. The default leaves out nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// What the listings have skipped. It is set only in a scope without the superseded backups.
    pub(crate) skipped: Option<Arc<Skipped>>,
    /// What the listings have omitted. It is set only in a scope that samples each cluster's
    /// backups.
    pub(crate) narrowed: Option<Arc<Mutex<Narrowing>>>,
    /// The records for which a narrowed scope also shows the shortest backup that reaches them.
    pub(crate) sought: Vec<u64>,
    /// Whether a recent verification may stand in for a listing, other than a [`CheckedListing`].
    pub(crate) assumes_verified: bool,
}
