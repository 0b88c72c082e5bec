//! The CretoCluster controller: it observes a cluster, plans and applies steps, and reports a status.
//!
//! | module | what it does |
//! |---|---|
//! | [`observe`], [`view`] | all input of a reconcile, and the form that it takes |
//! | [`identity`], [`members`] | whose chain this is, and the state of each member |
//! | `snapshot` | the same for the components: credentials, archiver, reader and schedule |
//! | `backups`, `destinations`, `gateways` | facts that both plan and status derive from it |
//! | `protection` | which grants wait for a rule that a gateway lacks: pure |
//! | [`plan`] | the steps of the reconcile: pure, at most one of them disruptive |
//! | [`preflight`] | disks, clocks and the network before the bootstrap: pure |
//! | [`repair`] | what has to be made or put back: pure, part of the plan |
//! | [`apply`] | all output of a reconcile but the status |
//! | [`status`] | what the resource says afterwards: pure |
//! | [`reconcile`] | the entry point, which runs these stages |
//! | [`context`] | the clients and the in-memory state that all reconciles share |

pub mod apply;
pub(crate) mod backups;
pub mod context;
mod destinations;
mod gateways;
pub mod identity;
pub mod members;
mod notice;
pub mod observe;
pub mod plan;
pub mod preflight;
mod protection;
pub mod reconcile;
pub mod repair;
mod snapshot;
pub mod status;
pub mod view;

/// The status, reason and message of a condition.
pub(crate) type Finding = (&'static str, &'static str, String);
