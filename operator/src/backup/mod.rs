//! Backups: a `CretoBackup` becomes a Job that uploads, and one that verifies.
//!
//! | module | what it does |
//! |---|---|
//! | [`schedule`] | the CronJob that creates CretoBackups, and its rights |
//! | [`jobs`] | the two Jobs of a backup, and the Secret of the first |
//! | `environment` | the variables of a Job |
//! | `archiver` | the Deployment that archives continuously, and its reports |
//! | `destinations` | the earlier destinations whose history the archiver receives |
//! | `history` | the Deployment that serves pruned records; the condition HistoryAvailable |
//! | `lag` | the condition ContinuousArchiving: pure |
//! | [`ledgers`] | searches the destination for an earlier ledger; the condition EarlierLedger |
//! | `first` | the backup that a new chain takes at once |
//! | `keyring` | the Secret with earlier backup keys |
//! | `watermark` | tells the nodes what they may prune; the condition PruningBlocked |
//! | `admin_record` | stores changes of retention, holds and destination in `creto.admin` |
//! | `objects` | applies and removes the objects of the schedule and the archiver |
//! | `witness` | the live validators' evidence that a backup is of the real chain |
//! | `missed` | why a schedule created no CretoBackup |
//! | `access` | keys for the nodes' archives, and opening one |
//! | `runs` | the state of a Job, and why it does not go on |
//! | [`progress`] | what comes next for a backup: pure |
//! | [`phase`] | what a CretoBackup says of itself: pure |
//! | [`reconcile`] | one pass over one CretoBackup |
//! | [`restore`] | the birth of a chain that continues a backup |
//! | [`health`] | what the CretoCluster says of its backups: pure |
//! | [`board`] | the last look at the backups of each cluster |
//! | [`watch`] | the hook in the pass over a CretoCluster |
//!
//! The rules that it keeps: no Job holds a key of the cluster; what a backup is follows from the
//! Jobs that exist, so that the operator may be killed at any moment; Completed means verified; a
//! node that fails costs a try and not the backup.

mod access;
mod admin_record;
mod anchoring;
mod archiver;
pub mod board;
mod deployments;
mod destinations;
mod environment;
mod expiry;
mod first;
pub mod health;
mod history;
pub mod jobs;
pub(crate) mod keyring;
mod lag;
pub mod ledgers;
mod missed;
mod objects;
pub mod phase;
pub mod progress;
pub mod reconcile;
pub mod restore;
mod runs;
pub mod schedule;
pub mod watch;
mod watermark;
mod witness;

use crate::names::{MANAGER, Names};
use std::collections::BTreeMap;

/// The label `app.kubernetes.io/name` of the pods that make and verify backups.
pub const BACKUP: &str = "cretoai-backup";
/// The program in the nodes' image.
const PROGRAM: &str = "/usr/bin/cretoai-backup";

/// Labels of the objects of a cluster's backups. They do not select the nodes' pods.
fn labels(names: &Names) -> BTreeMap<String, String> {
    let mut labels = names.labels();
    labels.insert("app.kubernetes.io/name".into(), BACKUP.into());
    labels.insert("app.kubernetes.io/managed-by".into(), MANAGER.into());
    labels
}

#[cfg(test)]
mod tests;
