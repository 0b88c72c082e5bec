//! Searching entries, wherever their records are stored.
//!
//! A [`Builder`] indexes a range of records, and becomes an immutable [`Summary`]. Both only name
//! candidates. A [`Pager`] checks each against the entry itself, so a page depends on the chain and
//! the [`Search`] alone, and not on how a server has divided its index.

mod builder;
mod document;
mod fields;
mod keys;
mod pager;
mod query;
mod sources;
mod summary;
mod terms;

pub use builder::{Builder, IndexedRecord};
pub use document::readable;
pub use fields::{Fields, annotate};
pub use keys::records_with_key;
pub use pager::{Found, Pager};
pub use query::{EventFilter, Search};
pub use sources::Census;
pub use summary::{Extent, Part, ReadAt, SUMMARY_FORMAT, Summary};
