//! The operations on an archive. Each observes the bucket, asks [`cretoai_archive_rules`] for a plan
//! where there is something to decide, and executes it.
//!
//! | module | what it does |
//! |---|---|
//! | [`create`] | reads a node's archive, and uploads what the bucket lacks |
//! | [`verify`] | downloads a backup, and replays it up to the certificate of a quorum |
//! | [`watermark`] | gathers the evidence with which a program lets the nodes prune |
//! | [`prune`], [`delete`] | remove old backups, and objects whose records are elsewhere |
//! | [`expire`] | gives up the records beyond an age, and reports those that are left |
//! | [`trash`] | empties the trash, and takes objects back from it |
//! | [`holds`], [`locks`] | exempt backups from retention, and extend S3 Object Locks |
//! | [`repair`] | re-reads old objects, and mends what has another copy |
//! | [`copy`] | moves a ledger to another destination |
//! | [`restore`] | brings a backup into empty nodes |
//! | [`rollback`], [`standby`] | relate the chains below a prefix, and tell what a failover would restore |
//! | [`extract`], [`drill`] | prove payloads from a bucket alone |
//! | [`mod@file`] | exports and imports one backup as one file |

pub mod copy;
pub mod create;
pub mod delete;
pub mod drill;
pub mod expire;
pub mod extract;
pub mod file;
pub(crate) mod gc;
pub mod holds;
pub mod locks;
pub mod prune;
pub mod repair;
pub mod restore;
pub mod rollback;
pub mod standby;
pub mod trash;
pub mod verify;
pub mod watermark;
