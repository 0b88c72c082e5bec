//! The segment format: round trips, lookups, size, damage and verification.

pub mod chain;
mod damage;
mod envelopes;
mod format;
mod packed_vertex;
mod verification;
