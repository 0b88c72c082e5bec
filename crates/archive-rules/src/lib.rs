//! The rules of the archive, as functions of what a program has observed in a bucket.
//!
//! Once the nodes prune, a bucket has the only copy of old records, so a wrong decision there can
//! lose them. This crate makes the decisions, and `cretoai-bucket` sends the requests. The crate
//! does not link the standard library, so it can neither do I/O nor read a clock, and its tests can
//! enumerate its inputs.
//!
//! | module | the question that it answers |
//! |---|---|
//! | [`age`] | Which age is in force, and which needs a confirmation? |
//! | [`backup`] | Does a backup count? |
//! | [`copies`] | What follows from a failed read of something that is stored twice? |
//! | [`create`] | Which objects does a new backup keep? |
//! | [`deadline`] | Is a record overdue? |
//! | [`descent`] | How are two chains related, and which continues the ledger? |
//! | [`expiry`] | Up to which record does the archive expire, and in which steps? |
//! | [`map`] | Which object supplies a record, and where are the holes? |
//! | [`orphans`] | Does an object that no manifest names move to the trash? |
//! | [`postdated`] | How old is a backup from a clock that was ahead? |
//! | [`preflight`] | May a restore leave these chains and records out? |
//! | [`prune`] | Which backups, increments and objects may go? |
//! | [`ranges`] | Do some ranges of records cover another one? |
//! | [`repair`] | What can be repaired, and what does a person have to decide? |
//! | [`restore`] | Which backup does a restore read, and which records do the nodes get? |
//! | [`retention`] | Which backups are outdated? |
//! | [`retirement`] | Can an earlier destination be retired? |
//! | [`reuse`] | Does a new backup read back the objects that it shares? |
//! | [`scrub`] | When does the archiver read old objects again? |
//! | [`status`] | Which problems degrade an archive? |
//! | [`verification`] | What must a verification read? |
//! | [`watermark`] | For how long may the nodes prune against a backup? |
#![no_std]

extern crate alloc;

pub mod age;
pub mod backup;
pub mod copies;
pub mod create;
pub mod deadline;
pub mod descent;
pub mod expiry;
pub mod map;
pub mod orphans;
pub mod postdated;
pub mod preflight;
pub mod prune;
pub mod ranges;
pub mod repair;
pub mod restore;
pub mod retention;
pub mod retirement;
pub mod reuse;
pub mod scrub;
pub mod status;
pub mod verification;
pub mod watermark;
