//! Finds damage early, and mends what has another copy. No step loses anything.
//!
//! | module | what it does |
//! |---|---|
//! | [`reread`], [`scrub`] | read old objects again, for scheduled backups and for the archiver |
//! | [`replicas`], [`replicate`] | give all that is stored twice two intact copies |
//! | [`rebuild`] | writes a manifest for objects that have lost theirs |
//! | [`marks`] | ignores the marks of objects that are intact again |

pub(crate) mod adopt;
pub mod marks;
pub(crate) mod orphans;
pub mod rebuild;
pub mod replicas;
pub mod replicate;
pub mod reread;
pub mod scrub;
