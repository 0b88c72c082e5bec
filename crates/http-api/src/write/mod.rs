//! The routes that write to the ledger. `submit`, `batch` and `relay` take *payloads*, the raw
//! bytes that the ledger stores. `intake` takes events from log shippers.
//!
//! `submit` serves one payload and `batch` several. `relay` is the binary form of a batch, which a
//! *gateway* (the proxy in front of the ledger's nodes) sends to a node. These routes use:
//!
//! - `authorization`, which decides what a caller may write as a raw payload;
//! - `idempotency`, which parses the key and the expiry time that make a client's retry safe;
//! - `gather`, with which a node joins the batches of several gateways, so that they share one
//!   round of consensus.
//!
//! The intake parses a request into events, and `commit` turns these into payloads, submits them
//! and waits until they are stored. The intake also uses:
//!
//! - `shipper`, which recognizes the shipper's protocol, and renders the responses that it expects;
//! - `capacity`, which bounds the memory and the CPU that requests take;
//! - `direct`, which submits the payloads where no queue does that, as on a node, and follows them
//!   to their outcome;
//! - `write_state`, which records how far one request has come;
//! - `retries`, which keeps that record for an unacknowledged write, so that its retry stores only
//!   the rest;
//! - `absent`, which tells a sender whose request has expired which of its events were not stored;
//! - `metrics`, which has the counters and the rate-limited warnings.
//!
//! `context` is the state that all these routes share.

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
