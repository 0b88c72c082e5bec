//! A CretoAI node: the consensus engine between a RocksDB store, a QUIC network and four ports.

pub mod backup;
pub mod cli;
pub mod config;
pub mod evidence_file;
pub mod frames;
pub mod guest;
pub mod http;
pub mod identity;
pub mod metrics;
pub mod process;
pub mod reload;
pub mod run;
pub mod runtime;
pub mod search;
mod text_file;
pub mod transport;

#[doc(inline)]
pub use cretoai_store as storage;
use cretoai_store::sync;
