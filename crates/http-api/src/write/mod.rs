//! The routes that write to the ledger. `submit`, `batch` and `relay` take *payloads*, the raw
//! bytes that the ledger stores. `intake` takes events from log shippers.
//!
//! The intake parses a request into events, and `commit` turns these into payloads. `retries`
//! remembers how far an unacknowledged write has come, so that its retry stores only the rest.
//!
//! `submit` serves one payload and `batch` several. `relay` is the binary form of a batch, which a
//! *gateway* (the proxy in front of the ledger's nodes) sends to a node.

mod absent;
pub(crate) mod authorization;
pub(crate) mod batch;
mod capacity;
mod commit;
pub(crate) mod context;
mod direct;
mod gather;
mod idempotency;
pub(crate) mod intake;
pub(crate) mod metrics;
pub(crate) mod relay;
mod retries;
pub(crate) mod shipper;
pub(crate) mod submit;
mod write_state;
