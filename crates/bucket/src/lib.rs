//! Backups of CretoAI chains in S3, Azure Blob Storage and Google Cloud Storage.
//!
//! | module | what it does |
//! |---|---|
//! | [`bucket`] | where backups are: endpoint, credentials, certificate authority |
//! | [`environment`] | the variables that hold a store's credentials |
//! | [`history`] | detects forks among backups, and resolves `latest` |
//! | [`key`] | the key that encrypts backups, if one does |
//! | [`repository`] | what is there: objects named by their content, and manifests |
//! | [`view`] | a manifest in memory, whose pages are loaded when they are needed |
//! | [`create`] | reads a node's archive and uploads what the bucket lacks |
//! | [`verify`] | downloads a backup and replays it up to the certificate of a quorum |
//! | [`increment`] | the small objects that the archiver writes between backups |
//! | [`timeline`] | a backup, and the increments that continue it |
//! | [`inventory`] | the records that the bucket must hold, across restores, and its holes |
//! | [`erasure`] | the orders that hide entries, and what a restore leaves of them |
//! | [`extract`] | proves a topic's payloads from a bucket alone |
//! | [`drill`] | reads the whole ledger, and proves it in an extract |
//! | [`source`] | reads archived records for the API |
//! | [`restore`] | brings a backup into empty nodes |
//! | [`standby`] | tells what a failover would restore from a replica |
//! | [`rollback`] | the other chains below the prefix, and their relations |
//! | [`tail`] | the final records that no checkpoint covers, after a lost quorum |
//! | [`point`] | finds the place in a backup up to which it is restored |
//! | [`prune`] | removes old backups, and objects whose records are elsewhere |
//! | [`leftovers`] | what an emptied trash has left under an old key, or has expired |
//! | [`age`] | the ages that people have set, and the one that is in force |
//! | `oldest` | the oldest records that the bucket still has, and what keeps them |
//! | `epoch_ends` | the records that date the ends of epochs, also after they have expired |
//! | [`objections`] | shows hold annotations to manual commands |
//! | [`watermark`] | the evidence with which a program lets the nodes prune |
//! | [`mod@file`] | one backup as one file |
//!
//! The rule: a backup exists once its manifest does, and the manifest is written last. Whatever
//! breaks off before leaves objects with which the next backup goes on, and none that looks whole.
//! Nothing that is read is believed: neither the node, nor the bucket, nor the file.

mod advice;
pub mod age;
mod azure_batch;
pub mod bucket;
mod cache;
mod client_list;
pub mod clock;
pub mod content;
pub mod create;
pub mod cutoff;
pub mod drill;
pub mod environment;
#[doc(hidden)]
pub mod epoch_ends;
pub mod erasure;
mod error;
pub mod extract;
pub mod file;
mod gc;
#[cfg(feature = "mutants")]
pub mod guards;
pub mod http;
mod ignored_range;
pub mod increment;
pub mod inventory;
pub mod key;
pub mod leftovers;
pub mod manifest;
mod map;
pub mod objections;
#[doc(hidden)]
pub mod oldest;
mod pack;
pub mod point;
pub mod prune;
mod readahead;
pub mod repository;
pub mod restore;
mod reuse;
pub mod rollback;
mod s3;
pub mod source;
mod span;
pub mod standby;
pub mod tail;
pub mod timeline;
mod trust;
pub mod verify;
pub mod view;
pub mod watermark;

pub use error::BackupError;
pub use verify::history;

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
