//! What all tasks of an archiver share.

use cretoai_bucket::repository::Repository;
use cretoai_types::Hash;
use std::time::Duration;
use tokio::sync::Notify;

/// Rounds within the permitted lag. One may fail without exceeding it.
pub(super) const ROUNDS: u32 = 3;

/// The archive, its settings, and the signals by which the tasks wake each other.
pub(super) struct Context {
    pub(super) repository: Repository,
    pub(super) chain_id: Hash,
    /// The cluster's name, as the manifests of merged backups have it.
    pub(super) cluster: String,
    /// The time by which the archive may be behind the nodes.
    pub(super) max_lag: Duration,
    pub(super) needs_inventory: Notify,
    pub(super) needs_trash_check: Notify,
}
