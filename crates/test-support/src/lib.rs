//! Helpers that the tests, benchmarks and fuzz targets of several crates share.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

pub mod linked;
pub mod objects;
pub mod own_process;
pub mod paths;
#[cfg(feature = "poll")]
pub mod poll;
mod seeds;

pub use seeds::{Seeds, seeds};
