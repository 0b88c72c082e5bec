//! The `consensus` column family: votes, certificates, evidence, snapshots and the restart state.

mod epoch_ends;
pub(super) mod evidence;
mod log;
pub(super) mod proofs;
pub(super) mod recover;
pub(super) mod snapshot;
pub(super) mod thinning;
mod transient;
pub(super) mod votes;
