//! The services of `cretoai-backup`. The formats and operations of a bucket are in
//! [`cretoai_bucket`].
//!
//! | module | what it does |
//! |---|---|
//! | [`archiver`] | uploads certified records continuously, and merges them into backups |
//! | [`anchors`] | keeps the log of anchors that witnesses cosign |
//! | [`bootstrap`] | starts a restored chain on nodes that have no operator |
//! | [`jobs`] | the steps of `create`, `verify`, `check`, `accept-loss` and `copy` |
//! | [`reader`] | serves archived records to a gateway |
//! | [`repair`] | does all that mends an archive and loses nothing |
//! | [`request`] | asks the operator for a backup |

pub mod anchors;
pub mod archiver;
pub mod bootstrap;
pub mod jobs;
pub mod reader;
pub mod repair;
pub mod request;
mod take_back;
