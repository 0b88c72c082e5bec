//! The CretoAI operator: turns a `CretoCluster` into a live chain and keeps it so.
//!
//! A reconcile of a CretoCluster, [`cluster::reconcile`], has four stages: [`cluster::observe`]
//! reads, [`cluster::plan`] decides, [`cluster::apply`] writes, and [`cluster::status`] reports.
//! Plan and status are pure, and take the time as an argument. Memory only paces the work, so the
//! operator may be killed at any moment. The CretoBackup controller, [`backup`], has the same
//! stages.
//!
//! [`backup`] depends on [`cluster`], and both on the pure builders in [`resources`].
//!
//! The rules that it keeps: a genesis is created once and never again; nobody becomes a validator
//! without attestation; no single node is believed about the chain; our own actions never take the
//! quorum away from a chain that tolerates a fault; data is never replaced by an empty chain.

mod api;
pub mod backup;
pub mod clock;
pub mod cluster;
pub mod context;
pub mod drift;
pub mod failure;
pub mod health;
mod job;
pub mod leader_election;
pub mod metrics;
pub mod names;
pub mod nodes;
pub mod quantity;
#[doc(hidden)]
pub mod render;
pub mod resources;
pub mod run;
pub mod schedule;
mod text;

pub mod server;
mod subresource;
pub mod timing;
mod version;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod testing;
