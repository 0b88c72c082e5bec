//! Backups of CretoAI chains in S3, Azure Blob Storage and Google Cloud Storage.
//!
//! | module | what it does |
//! |---|---|
//! | [`bucket`] | where backups are: endpoint, credentials, certificate authority |
//! | [`environment`] | the variables that hold a store's credentials |
//! | [`history`] | detects forks among backups, and resolves `latest` |
//! | [`key`] | the key that encrypts backups, if one does |
//! | [`repository`] | what is there: objects named by their content, and manifests |
//! | [`create`] | reads a node's archive and uploads what the bucket lacks |
//! | [`verify`] | downloads a backup and replays it up to the certificate of a quorum |
//! | [`archiver`] | uploads certified records continuously, and merges them into backups |
//! | [`anchors`] | the log of anchors that witnesses cosign |
//! | [`increment`] | the small objects that it writes |
//! | [`timeline`] | a backup, and the increments that continue it |
//! | [`extract`] | proves a topic's payloads from a bucket alone |
//! | [`reader`] | serves archived records to a gateway |
//! | [`restore`] | brings a backup into empty nodes |
//! | [`point`] | finds the place in a backup up to which it is restored |
//! | [`prune`] | removes old backups, and objects that no manifest names |
//! | [`mod@file`] | one backup as one file |
//!
//! The rule: a backup exists once its manifest does, and the manifest is written last. Whatever
//! breaks off before leaves objects with which the next backup goes on, and none that looks whole.
//! Nothing that is read is believed: neither the node, nor the bucket, nor the file.

mod advice;
pub mod anchors;
pub mod archiver;
pub mod bucket;
mod client_list;
mod content;
pub mod create;
mod cutoff;
pub mod environment;
mod error;
pub mod extract;
pub mod file;
mod http;
pub mod increment;
pub mod key;
pub mod manifest;
mod pack;
pub mod point;
pub mod prune;
pub mod reader;
pub mod repository;
pub mod request;
pub mod restore;
mod reuse;
pub mod rollback;
mod s3;
pub mod timeline;
mod trust;
pub mod verify;

pub use error::BackupError;
pub use verify::history;
