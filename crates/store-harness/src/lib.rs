//! Builds chains in real stores, for the tests of the store and of the node.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod archived;
mod cluster;
mod faults;
mod histories;

pub use archived::*;
pub use cluster::*;
pub use faults::*;
pub use histories::*;
