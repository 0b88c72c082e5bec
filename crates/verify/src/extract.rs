//! Extracts: files that prove all payloads of one topic in one period.
//!
//! An extract holds an unbroken run of records with all their outcomes, and a receipt from the last
//! one. The receipt's chain hash covers every earlier record, in any epoch. Record times never
//! decrease, so a record before the period and one after it prove that no other record is in it.
//! The genesis of a restored chain names the chain hash that it continues, so the run can cross it.

mod bounds;
mod erased;
mod format;
mod page;
mod verifier;
mod writer;

pub use crate::restore::Restore;
pub use bounds::{Bounds, Position};
pub use erased::{ErasedRow, ErasedRows, Erasure, is_erasable};
pub use format::{
    Content, EXTRACT_MAGIC, Header, RecordHead, Scope, frame, parse_time, preamble, write_header,
    write_header_with,
};
pub use page::{Cursor, Page, PageReader};
pub use verifier::{ExtractRow, Extracted, Summary};
pub use writer::{Writer, Written};
