//! Searching entries, wherever their records are stored.
//!
//! A [`Builder`] indexes a range of records, and becomes an immutable [`Summary`]. Both only name
//! candidates. A [`Pager`] checks each against the entry itself, so a page depends on the chain and
//! the [`Search`] alone, and not on how a server has divided its index.

mod builder;
mod derive;
mod document;
mod fields;
mod keys;
mod large;
mod pager;
mod query;
mod scope;
mod sources;
mod summary;
mod terms;
mod time;

pub use builder::{Builder, IndexedRecord};
pub use document::readable;
pub use fields::{FIELDS_VERSION, Fields, Mapping};
pub use keys::records_with_key;
pub use large::Reassembly;
pub use pager::{Found, Pager, assemble};
pub use query::{EventFilter, Search};
pub use sources::Census;
pub use summary::{EARLIER_SUMMARY_FORMATS, Extent, Part, ReadAt, SUMMARY_FORMAT, Summary};
