//! The archive, the settings and the signals that all tasks of an archiver share.

use cretoai_bucket::repository::Repository;
use cretoai_types::Hash;
use std::time::Duration;
use tokio::sync::Notify;

/// The number of rounds within the permitted lag. One may fail without exceeding it.
pub(super) const ROUNDS: u32 = 3;

/// The part of an archiver that never changes, and the signals by which its tasks wake each other.
pub(super) struct Context {
    pub(super) repository: Repository,
    pub(super) chain_id: Hash,
    /// The cluster's name, as the manifests of merged backups have it.
    pub(super) cluster: String,
    /// The time by which the archive may be behind the nodes.
    pub(super) max_lag: Duration,
    /// Requests an inventory before its interval has passed.
    pub(super) needs_inventory: Notify,
    /// Requests a check of the trash before its interval has passed.
    pub(super) needs_trash_check: Notify,
}
