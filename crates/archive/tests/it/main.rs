//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod replay;
mod segment;
mod tail;
