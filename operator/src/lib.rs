//! The CretoAI operator: turns a `CretoCluster` into a running chain, and keeps it running.
//!
//! A chain is an append-only ledger on which a set of validators, the pods of a StatefulSet, agree
//! by Byzantine fault tolerant consensus. It starts with a genesis, a signed file that lists the
//! first validators' keys. A reconfiguration is a signed change of that set.
//!
//! # One reconcile
//!
//! [`run`] starts a kube-rs controller, which calls [`cluster::reconcile::reconcile`] for a
//! CretoCluster. Suppose that a user has just raised `spec.replicas` from 4 to 5.
//!
//! 1. **Validate.** The reconcile reads the resource from the API server, because the cache may be
//!    behind. [`spec`] checks it and fills in the defaults. An invalid spec is only reported.
//! 2. **Observe.** [`cluster::observe`] reads the owned objects and the pods, and polls every node.
//!    The result is one [`cluster::view::ClusterView`].
//! 3. **Plan.** [`cluster::plan`] compares that with the objects that [`resources`] renders, and
//!    returns a list of steps, of which at most one disrupts a validator. Here it scales the
//!    StatefulSet. Later reconciles find the new pod, give it the genesis, and plan the
//!    reconfiguration that adds it once it has caught up.
//! 4. **Apply.** [`cluster::apply`] executes the steps against the API server and the nodes. If a
//!    step opens the way to another one, stages 2 to 4 repeat at once, a few times at most.
//! 5. **Report.** [`cluster::status`] derives the status and its conditions. The components, such
//!    as credentials, the archiver and the backup schedule, then go through the same stages. The
//!    reconcile publishes Events, writes the status and requeues the cluster.
//!
//! If a reconcile had nothing to do, the next ones only poll the nodes for a while, unless a watch
//! or a node reports a change.
//!
//! Plan and status are pure, and take the time as an argument. Each step is safe to repeat, and
//! in-memory state only paces the work, so the operator may be killed at any moment.
//!
//! # Layers
//!
//! The CretoBackup controller, [`backup`], has the same stages. It depends on [`cluster`], both
//! depend on the pure builders in [`resources`], and those on [`spec`] and [`chain_identity`].
//!
//! # Invariants
//!
//! - A genesis is created only once.
//! - No node becomes a validator without attestation, its proof of which pod it is.
//! - No single node is trusted about the state of the chain.
//! - The operator's own actions never take the quorum from a chain that tolerates a fault.
//! - Data is never replaced by an empty chain.
//!
//! The quorum is the number of validators that a decision needs. Without it the chain stops.

mod api;
pub mod backup;
pub mod chain_identity;
pub mod clock;
pub mod cluster;
pub mod drift;
pub mod failure;
pub mod health;
mod job;
pub mod leader_election;
pub mod metrics;
pub mod names;
pub mod nodes;
#[doc(hidden)]
pub mod render;
pub mod resources;
pub mod run;
pub mod schedule;
pub mod server;
pub mod spec;
mod subresource;
mod text;
pub mod timing;
mod version;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod testing;
