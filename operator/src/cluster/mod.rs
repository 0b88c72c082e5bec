//! The CretoCluster controller: it observes a cluster, plans and applies steps, and reports a
//! status.
//!
//! A cluster runs one chain: a ledger that its validators replicate with BFT consensus. The
//! validators are the pods of a StatefulSet, and clients reach them through the gateway, an HTTP
//! API. The components are all that the cluster owns besides: the clients' credentials, the
//! archiver that copies the ledger to a bucket, the history reader that serves old records from
//! there, and the backup schedule. The bootstrap is the creation of the chain. A pure module does
//! no I/O.
//!
//! | module | what it does |
//! |---|---|
//! | [`observe`], [`view`] | reads all input of a reconcile, and the types that hold it |
//! | [`identity`], [`members`] | decides which chain the pods belong to, and each member's state |
//! | `snapshot` | holds the observed state of the components |
//! | `backups`, `destinations`, `gateways` | derives facts that both plan and status need |
//! | `protection` | decides which grants wait for a rule that a gateway lacks: pure |
//! | [`plan`] | decides the steps of the reconcile: pure, at most one of them disruptive |
//! | [`preflight`] | checks disks, clocks and the network before the bootstrap: pure |
//! | [`repair`] | finds the objects to create or revert: pure, part of the plan |
//! | [`apply`] | performs all writes of a reconcile but that of the status |
//! | [`status`] | computes the resource's status: pure |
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

/// The status (`True`, `False` or `Unknown`), reason and message of a condition.
pub(crate) type Finding = (&'static str, &'static str, String);
