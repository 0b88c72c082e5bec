//! Reads of the decided chain, for clients and peers.

mod chain;
pub(super) mod entries;
pub(super) mod extract;
pub(super) mod fetch;
pub(super) mod history;
pub(super) mod receipt;
mod rows;
mod source;
pub(super) mod topics;
