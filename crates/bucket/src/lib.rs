//! Backups of CretoAI chains in S3, Azure Blob Storage and Google Cloud Storage.
//!
//! The rule: a backup exists once its manifest does, and the manifest is written last. Whatever
//! breaks off before leaves objects with which the next backup goes on, and none that looks whole.
//! Nothing that is read is believed: neither the node, nor the bucket, nor the file.
//!
//! Each layer uses only those below it:
//!
//! ```text
//! commands     create, verify, prune, expire, repair, copy, restore, ...
//! inventory    the object that supplies each record of the ledger, and the holes
//! replay       records that are read and replayed up to a quorum's certificate
//! repository   the settings and the caches; it builds the stores and the listers
//! listing      the backups, and the objects that are intact
//! stores       one type for each kind of object
//! dir          one chain's directory; each write and removal goes through the trash
//! backend      the connection to a cloud
//! format       bytes and names, without I/O
//! ```
//!
//! The decisions are in [`cretoai_archive_rules`], and the rules for deletes in [`cretoai_trash`].
//! The crate `cretoai-history` searches the archived records.

pub mod backend;
pub mod cache;
pub mod clock;
pub mod commands;
pub mod dir;
pub mod erasure;
mod error;
pub mod format;
#[cfg(feature = "mutants")]
pub mod guards;
pub mod inventory;
pub mod listing;
mod readahead;
pub mod replay;
pub mod repository;
pub mod stores;
pub mod trust;

pub use error::{BackupError, BucketFault};

/// `guard!(Name, condition)` is the condition, unless a test has removed that guard: then it is
/// false. `guard!(Name)` guards a step that is always taken.
#[cfg(feature = "mutants")]
#[doc(hidden)]
#[macro_export]
macro_rules! guard {
    ($guard:ident $(, $condition:expr)?) => {
        $($condition &&)? $crate::guards::applies($crate::guards::Guard::$guard)
    };
}

/// Without the feature `mutants`, no guard can be removed.
#[cfg(not(feature = "mutants"))]
#[doc(hidden)]
#[macro_export]
macro_rules! guard {
    ($guard:ident) => {
        true
    };
    ($guard:ident, $condition:expr) => {
        $condition
    };
}
