//! The CretoBackup controller: one Job uploads the chain, and another verifies the backup.
//!
//! [`reconcile`] runs `observe`, `plan`, `apply` and `status`, of which plan and status are pure.
//!
//! Invariants: no Job holds a key of the cluster; the state of a backup follows from its Jobs, so
//! the operator may be killed at any moment; Completed means verified; a node that fails costs an
//! attempt and not the backup.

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
