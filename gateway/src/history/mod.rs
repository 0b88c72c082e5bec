//! Records that the nodes have pruned, from a history reader (`cretoai-backup serve`).
//!
//! Invariant: a reader's response counts only if its archive ends at a chain hash that a weak
//! quorum confirms, with no gap before the nodes' first record.

mod backend;
mod client;
mod lookup;
mod masks;
mod orders;
mod scan;
mod search;

pub(crate) use backend::TieredBackend;
pub(crate) use client::HistoryClient;
