//! The segment format: round trips, lookups, size, damage and verification.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod chain;
mod damage;
mod format;
mod verification;
