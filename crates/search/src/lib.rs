//! Searching entries, wherever their records are stored.
//!
//! A [`Builder`] indexes a range of records, and becomes an immutable [`Summary`]. Both only name
//! candidates. A [`Pager`] checks each against the entry itself, so a page depends on the chain and
//! the [`Search`] alone, and not on how a server has divided its index.
//!
//! A [`Query`] and a count need a [`Scan`], whose pages are larger and equally deterministic. Both
//! kinds of page test an entry with the same expression, against the view of its event.

mod batches;
mod bloom;
mod budget;
mod builder;
mod columnar;
mod columns;
mod decode;
mod derive;
mod document;
mod encoding;
mod event;
mod fields;
mod flags;
mod keys;
mod language;
mod large;
mod layers;
mod listed;
mod notice;
mod packed_set;
mod pager;
mod part;
mod pool;
mod query;
mod remap;
mod repeats;
mod respelled;
mod row_group;
mod rows;
mod scan;
mod scope;
mod shape;
mod sources;
pub mod spreadsheet;
mod summary;
mod table;
mod terms;
mod time;
mod value_text;
mod values;
mod view;
mod words;

pub use budget::{Cancellation, footprint};
pub use builder::{Builder, IndexedRecord};
pub use columnar::{MAX_COLUMN_BYTES, TopicColumns};
pub use columns::column_values;
pub use document::readable;
pub use fields::{FIELDS_VERSION, Fields, Mapping, REVISION};
pub use keys::records_with_key;
pub use language::{Field, Query, QueryClock, Syntax, SyntaxError, WantedTopic};
pub use large::Reassembly;
pub use listed::{ListedEntry, Listing, ViewBuffer};
pub use notice::Notice;
pub use packed_set::PackedSet;
pub use pager::{Found, Pager, assemble};
pub use part::{Extent, Part};
pub use query::{EventFilter, Search};
pub use row_group::{EncodedGroup, GroupHead, RowFields};
pub use scan::{
    Demand, Goal, Grouping, PackedPayload, PayloadBuffer, PayloadForm, Plan, ReadRecord,
    RecordMatches, Scan, ScanPager, ScanPayload, Scanned, Scanner, Selection, SortKey, Task,
};
pub use sources::Census;
pub use summary::{EARLIER_SUMMARY_FORMATS, ReadAt, SUMMARY_FORMAT, SUMMARY_IDENTITY, Summary};
pub use table::{Table, TableFormat};
pub use terms::unindexed_hash;
pub use time::rfc3339;
pub use value_text::{event_text, order_text};
pub use words::word_term;
