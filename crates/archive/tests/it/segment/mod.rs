//! The segment format: round trips, lookups, size, damage and verification.

mod chain;
mod damage;
mod format;
mod verification;
