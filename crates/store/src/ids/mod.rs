//! The id index of sealed records, from protocol 3 on. An executed payload has a short hash in an
//! id file instead of a row in `payloads`. Adjacent files are merged like the runs of an LSM tree,
//! so a lookup reads few of them however many segments there are.
//!
//! | where | what |
//! |---|---|
//! | file `segments/FIRST-LAST.ids` | see `file` |
//! | `metadata`, byte 253 and the last sequence | the [`file::IdFileInfo`] of that file |
//!
//! Invariants:
//!
//! - A file lists every payload that executed in its range of records, and no ranges overlap.
//! - A row is dropped only after a file that covers it was synced, read back and registered
//!   durably. A reader that tries the row first and the files second therefore misses nothing.
//! - A range stays registered while it has a retained record. If its file is lost it is a *gap*:
//!   no id that may be in its records is reported as unknown until the file is rebuilt from the
//!   segments.
//! - A turn of the engine reads no id file, so a gap never stops consensus.

mod build;
pub(crate) mod catalog;
mod file;
mod lookup;
pub(crate) mod replayed;
pub(crate) mod sweep;
