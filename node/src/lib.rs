//! A CretoAI node: the consensus engine between a RocksDB store, a QUIC network and four ports.

pub mod backup;
#[cfg(any(test, feature = "byzantine"))]
mod byzantine;
pub mod cli;
pub mod config;
pub mod frames;
pub mod guest;
pub mod http;
pub mod identity;
pub mod metrics;
pub mod process;
pub mod run;
pub mod runtime;
pub mod search;
mod text_file;
pub mod transport;

#[doc(inline)]
pub use cretoai_store as storage;
use cretoai_store::sync;

// The paths that these modules had in 0.1.
pub use backup::{export as archive, import as restore};
pub use cli::{db, dev, evidence_file, init};
pub use config::{reload, trusted_checkpoint};
pub use process::{log_level as levels, preflight, termination, version};
pub use runtime::handle;
