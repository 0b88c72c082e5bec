//! The read path: receipts, extracts, listings and searches, wherever the records are stored.
//!
//! A node's store and a bucket each implement [`RecordSource`], and their search indexes implement
//! [`EntryIndex`]. This crate builds every response from those. All calls block.
//!
//! Invariant: a node's page depends only on the chain and the request, because a gateway compares
//! the pages of nodes that store their records differently and run different releases.

mod erasure;
mod extract;
mod listing;
mod lookup;
mod record;
mod scan;
mod search;
mod source;

pub use erasure::{erasure_at, erasure_orders, is_hidden, is_visible, unless_hidden};
pub use extract::extract_page;
pub use listing::{
    Decided, OrderedVertex, PAGE_PAYLOADS, RecordPager, decided, ordered_payload, ordered_vertex,
};
pub use lookup::{Receipted, lookup, receipt};
pub use record::{
    Head, PayloadRef, Payloads, RecordData, Selection, VertexRef, executed, executed_as_stored,
    rebuilding,
};
pub use scan::{EntryScan, scan};
pub use search::{Candidates, Coverage, EntryIndex, count_sources, search};
pub use source::{PageProgress, RecordSource};
