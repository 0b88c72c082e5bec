//! One pass over one `CretoCluster`: what it is, what should change, and what it says.
//!
//! | module | what it does |
//! |---|---|
//! | [`observe`], [`view`] | all input of a pass, and the form that it takes |
//! | [`validate`] | the specification, checked and with its defaults |
//! | [`identity`], [`members`] | whose chain this is, and the state of each member |
//! | `snapshot` | the same for the components: credentials, archiver, reader and schedule |
//! | `backups`, `destinations`, `gateways` | facts that both plan and status derive from it |
//! | `protection` | which grants wait for a rule that a gateway lacks: pure |
//! | [`plan`] | the steps of the pass: pure, at most one of them disruptive |
//! | [`preflight`] | disks, clocks and the network before the birth of the chain: pure |
//! | [`repair`] | what has to be made or put back: pure, part of the plan |
//! | [`apply`] | all output of a pass but the status |
//! | [`status`] | what the resource says afterwards: pure |
//! | [`reconcile`] | the pass itself |

pub mod apply;
pub(crate) mod backups;
mod destinations;
mod gateways;
pub mod identity;
pub mod members;
mod notice;
pub mod observe;
mod placement;
pub mod plan;
pub mod preflight;
mod protection;
pub mod reconcile;
pub mod repair;
mod snapshot;
pub mod status;
pub mod validate;
pub mod view;

/// The status, reason and message of a condition.
pub(crate) type Finding = (&'static str, &'static str, String);
