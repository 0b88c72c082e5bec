//! The CretoBackup controller: one Job uploads the chain to a bucket, and another verifies it.
//!
//! [`reconcile`] runs `observe`, `plan`, `apply` and `status`, of which plan and status are pure.
//! The two Jobs form one attempt, and a failed attempt is followed by another.
//!
//! Invariants:
//!
//! - No Job holds a key of the cluster.
//! - The state of a backup follows from its Jobs, so the operator may be killed at any moment.
//! - A backup is Completed only once it is verified.
//! - A node that fails costs one attempt, and not the backup.
//!
//! The chain is a cluster's ledger, and a node is one of the pods that store it. `progress` is the
//! state machine of the attempts. `survivors` extends it for a chain with too few nodes left to add
//! records, and `witness` checks that an upload has the history that the live nodes have.

mod apply;
mod observe;
mod plan;
mod progress;
pub mod reconcile;
mod status;
mod survivors;
mod witness;

#[cfg(test)]
mod tests;
