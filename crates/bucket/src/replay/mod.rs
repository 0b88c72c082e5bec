//! Reads the records of backups and increments, and replays them up to a quorum's certificate.
//!
//! Nothing that is read is believed before that: neither the node, nor the bucket, nor the file.
//!
//! | module | what it does |
//! |---|---|
//! | [`check`] | replays the segments of one backup |
//! | [`lineage`] | reads the certificates of a backup |
//! | [`forks`] | detects forks among backups, and resolves `latest` |
//! | [`timeline`] | follows a backup through the increments that continue it |
//! | [`span`] | downloads and replays one range of records |
//! | [`point`] | finds the last checkpoint before a sequence or a time |
//! | `map` | chooses the object that supplies each record |
//! | `end` | finds evidence of records after the last readable one |
//! | [`reread`] | chooses the old objects that are read again |

pub mod check;
pub(crate) mod end;
pub mod forks;
pub mod lineage;
pub(crate) mod map;
pub mod point;
pub mod reread;
pub mod span;
pub mod timeline;
