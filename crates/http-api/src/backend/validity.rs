//! The range of `Valid-Until` that a server accepts, relative to the current time.
//!
//! A payload (the bytes that a client submits) expires at its `Valid-Until`. The ledger stores it
//! only if the nodes order it within a fixed window that ends at that time.

/// The longest time ahead for `Valid-Until`: less than the chain's window, so that no payload is
/// ordered too early.
pub(crate) const MAX_AHEAD_MS: u64 = 45_000;
/// The shortest time ahead for `Valid-Until`: a payload with less would most likely be ordered too
/// late.
pub(crate) const MIN_AHEAD_MS: u64 = 1_000;
