//! The ledger as a weak quorum of validators reports it.
//!
//! A weak quorum is `w = f + 1` validators, so it contains a correct one. Nothing reaches a client
//! unless `w` validators report it identically or the gateway has verified a proof of it.

pub(crate) mod agreement;
pub(crate) mod backend;
pub(crate) mod clock;
mod entries;
pub(crate) mod epochs;
mod erasures;
pub(crate) mod extracts;
pub(crate) mod follower;
pub(crate) mod lookup;
pub(crate) mod members;
pub(crate) mod pages;
mod read;
mod receipts;
mod scan;
pub(crate) mod search;
mod submit;
mod verdict;
