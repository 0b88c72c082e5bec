//! The range of `Valid-Until` that a server accepts, relative to the current time.
//!
//! A payload (the bytes that a client submits) expires at its `Valid-Until`. The ledger stores it
//! only if the nodes *order* it (agree on its position) within a window of 60 s that ends at that
//! time.

/// The longest time ahead for `Valid-Until`. It is less than that window, so that no payload is
/// ordered too early, even if this server's clock is somewhat ahead.
pub(crate) const MAX_AHEAD_MS: u64 = 45_000;
/// The shortest time ahead for `Valid-Until`: a payload with less would most likely be ordered too
/// late.
pub(crate) const MIN_AHEAD_MS: u64 = 1_000;
