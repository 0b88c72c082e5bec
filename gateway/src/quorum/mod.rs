//! The ledger as a weak quorum of validators reports it.
//!
//! A weak quorum is `w = f + 1` validators, so it contains a correct one. Nothing reaches a client
//! unless `w` validators report it identically or the gateway has verified a proof of it. Where a
//! later record can outdate a response, those validators must also be [fresh](freshness).

pub(crate) mod agreement;
pub(crate) mod backend;
pub(crate) mod clock;
pub(crate) mod epochs;
mod erasures;
pub(crate) mod extracts;
pub(crate) mod follower;
pub(crate) mod freshness;
mod health;
pub(crate) mod lookup;
pub(crate) mod members;
pub(crate) mod pages;
mod read;
mod receipts;
pub(crate) mod relay;
mod scan;
pub(crate) mod search;
mod spans;
mod submit;
mod verdict;
