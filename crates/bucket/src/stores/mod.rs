//! One store for each kind of object in a chain's directory.
//!
//! A store reads and writes its own kind, and decides nothing about the others. It borrows the
//! [`ChainDir`](crate::dir::ChainDir), the stores that it builds on and its own cache, so it is
//! cheap to copy. A [`Repository`](crate::repository::Repository) hands the stores out.
//!
//! | store | its objects |
//! |---|---|
//! | [`BlobStore`] | records and certificates, named by their content |
//! | [`PageStore`] | the lists of segments that manifests share |
//! | [`ManifestStore`] | manifests, their second copies in the catalog, and unfinished backups |
//! | [`MarkerStore`] | the markers of verified, damaged, held and superseded backups |
//! | [`IncrementStore`] | the small objects that the archiver writes between backups |
//! | [`TailStore`] | the final records that no checkpoint covers, after a lost quorum |
//! | [`DocumentStore`] | small JSON documents, and the client list |
//! | [`CutoffStore`] | the documents that say which records have expired |
//! | [`OrderStore`] | erasure orders |
//! | [`IdentityStore`] | the IDs by which nodes recognize the archive |

mod anchors;
mod blobs;
mod catalog;
mod client_list;
pub(crate) mod cutoffs;
mod documents;
mod identity;
mod increments;
mod manifest_cache;
mod manifests;
mod markers;
mod object_index;
mod orders;
mod page_index;
mod pages;
mod recheck;
mod stored;
mod tails;
mod unfinished;

pub(crate) use anchors::AnchorStore;
pub use anchors::PACK_LEAVES;
pub use blobs::BlobStore;
pub(crate) use catalog::CatalogEntry;
pub(crate) use cutoffs::computed_ms;
pub use cutoffs::{CutoffStore, WITHDRAWN, expired, expired_segments};
pub use documents::DocumentStore;
pub(crate) use identity::ABANDON_EARLIER;
pub use identity::IdentityStore;
pub use increments::IncrementStore;
pub(crate) use manifest_cache::ManifestCache;
pub(crate) use manifests::MAX_MANIFEST;
pub use manifests::ManifestStore;
pub use markers::MarkerStore;
pub(crate) use markers::{REQUIRED, logged_marker};
pub use object_index::Indexes;
pub(crate) use object_index::{IndexCache, ObjectIndex, Objects, needs_listing};
pub use orders::OrderStore;
pub(crate) use orders::{BlindSpot, OrderCache};
pub(crate) use page_index::PageIndex;
pub(crate) use pages::CONCURRENCY;
pub use pages::PageStore;
pub(crate) use stored::Stored;
pub(crate) use tails::checkpoint_of;
pub use tails::{FoundTail, TailStore};
pub(crate) use unfinished::note_of;

use std::time::Duration;

/// The sizes from which an archive is treated as a large one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Thresholds {
    /// The least number of segments in a page. The average is about twice that, and the maximum is
    /// 8 times that.
    pub(crate) page_segments: usize,
    /// The number of objects from which a listing is reused.
    pub(crate) reused_objects: usize,
    /// The number of paged segments from which a sparse view leaves pages unloaded.
    pub(crate) sparse_segments: usize,
    /// The age up to which a verified backup of any size may stand in for a listing.
    pub(crate) assumed_age: Duration,
    /// The number of a cluster's backups up to which a narrowed scope reads them all.
    pub(crate) backups: usize,
}

impl Thresholds {
    pub(crate) const DEFAULT: Self = Self {
        page_segments: 512,
        reused_objects: 5_000,
        sparse_segments: 5_000,
        assumed_age: Duration::ZERO,
        backups: 16,
    };
}
