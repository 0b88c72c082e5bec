//! Anchors: records of a chain that somebody outside its owner's reach saw at a known time.
//!
//! The owner of a quorum can sign any number of histories, but cannot change what a monitor or a
//! witness has seen. `docs/reference/anchors.md` specifies the files and the rules.

mod file;
mod lines;
mod note;
mod policy;
mod proof;
mod thinning;
mod tree;

pub use crate::record::{Anchor, RecordHeader};
pub use file::{Anchors, MONITOR_HEADER, Observation, WITNESSED_HEADER};
pub use note::{Checkpoint, VerifierKey};
pub use policy::{Policy, Witness};
pub use proof::{RECORD_MAGIC, RecordProof};
pub use thinning::{Thinning, bundle_margin_ms};
pub use tree::{CompactRange, node_hash};
