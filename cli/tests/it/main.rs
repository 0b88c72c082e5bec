//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod audits;
mod bundles;
mod connection;
mod exports;
mod extracts;
mod follow;
mod import;
mod output;
mod proofs;
mod receipts;
