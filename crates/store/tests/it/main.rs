//! The store on real files, written by real engines.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod backfill;
mod damage;
mod engines;
mod erasure;
mod extracts;
mod life;
mod pruned;
mod recent;
mod restored;
mod sealed;
mod topics;
mod writes;
