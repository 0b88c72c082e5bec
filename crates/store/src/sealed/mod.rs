//! Sealed history: records below the stable checkpoint, in immutable segment files.
//!
//! | where | what |
//! |---|---|
//! | file `segments/FIRST-LAST.segment` | records, vertices, outcomes and checkpoint certificates |
//! | `metadata`, byte 254 and the last sequence | the [`cretoai_archive::SegmentInfo`] of that file |
//!
//! Invariants:
//!
//! - A catalog row names only a file that was synced and read back. The rows that a segment
//!   replaces are deleted in the batch that registers it. A file without a row is an orphan.
//! - A segment enters the in-memory catalog before its rows are deleted. A reader that tries the
//!   tail first and the segments second therefore never misses a record.
//! - Records up to the base are hidden, even while a segment still contains them.

mod cache;
pub(super) mod catalog;
pub(super) mod files;
pub(super) mod merge;
pub(super) mod orphans;
mod output;
mod pacer;
pub(super) mod reader;
pub(super) mod sealer;
pub(super) mod settings;
