//! Searching entries, wherever their records are stored.
//!
//! A [`Builder`] indexes a range of records, and becomes an immutable [`Summary`]. Both only name
//! candidates. A [`Pager`] checks each against the entry itself, so a page depends on the chain and
//! the [`Search`] alone, and not on how a server has divided its index.
//!
//! A [`Query`] and a count need a [`Scan`], whose pages are larger and equally deterministic. Both
//! kinds of page test an entry with the same expression, against the view of its event.

mod budget;
mod columnar;
mod columns;
mod content;
mod encoding;
mod event;
mod fields;
mod flags;
mod index;
mod language;
mod large;
mod listed;
mod notice;
mod pager;
mod payload;
mod pool;
mod query;
mod remap;
mod scan;
mod selection;
pub mod spreadsheet;
mod table;
mod time;
mod value_text;
mod values;

pub use budget::{Cancellation, footprint};
pub use columnar::{MAX_COLUMN_BYTES, TopicColumns};
pub use columns::column_values;
pub use content::{document::readable, words::word_term};
pub use fields::{FIELDS_VERSION, Fields, Mapping, REVISION};
pub use index::{
    builder::{Builder, IndexedRecord},
    keys::records_with_key,
    packed_set::PackedSet,
    part::{Extent, Part},
    row_group::{EncodedGroup, GroupHead, RowFields},
    sources::Census,
    summary::{PREVIOUS_SUMMARY_FORMAT, ReadAt, SUMMARY_FORMAT, SUMMARY_IDENTITY, Summary},
    terms::unindexed_hash,
};
pub use language::{Field, Query, QueryClock, Syntax, SyntaxError, WantedTopic};
pub use large::Reassembly;
pub use listed::{ListedEntry, Listing, ViewBuffer};
pub use notice::Notice;
pub use pager::{Found, Pager, assemble};
pub use payload::{PackedPayload, PayloadBuffer, PayloadForm, ScanPayload};
pub use query::{EventFilter, Search};
pub use scan::{
    Demand, Goal, Grouping, Plan, ReadRecord, RecordMatches, Scan, ScanPager, Scanned, Scanner,
    SortKey, Task,
};
pub use selection::Selection;
pub use table::{Table, TableFormat};
pub use time::rfc3339;
pub use value_text::{event_text, order_text};
