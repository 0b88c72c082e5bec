//! Extracts: files that prove all payloads of one topic in one period.
//!
//! An extract holds an unbroken run of records with all their outcomes, and a receipt from the last
//! one. The receipt's chain hash covers every earlier record, in any epoch. Record times never
//! decrease, so a record before the period and one after it prove that no other record is in it.

mod format;
mod verifier;

pub use format::{Content, EXTRACT_MAGIC, RecordHead, Scope, write_frame, write_header};
pub use verifier::{Extracted, Summary};
