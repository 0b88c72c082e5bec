//! Takes inventories of the bucket, and reads old objects again to find damage.
//!
//! The findings name the holes for the status, and tell the merger whether a merge would mend one.

use super::{age::AgeReviewer, context::Context, live::MAX_TIMEOUT, pool::NodePool};
use crate::take_back::take_back;
use cretoai_bucket::{BackupError, inventory::Inventory};
use cretoai_control::archiver::{ArchiveIdentity, Loss};
use cretoai_types::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::timeout;
use tracing::{info, warn};

/// The number of consecutive failed inventories after which the archive is degraded, because its
/// state is unknown.
const FAILURES: u32 = 3;

/// Something that a merge would mend.
#[derive(Clone, Copy)]
pub(super) struct Repair {
    /// Identifies the object or the hole.
    id: Hash,
    /// Whether a node that does not lag claims to have records of the newest open hole.
    has_source: bool,
}

/// The results of the last inventory.
#[derive(Default)]
pub(super) struct Findings {
    /// Describes a lost erasure order, or else the holes that nobody has accepted.
    pub(super) problem: Option<String>,
    /// A fact for the status that needs no action.
    pub(super) notice: Option<String>,
    /// The error of the last inventory.
    pub(super) error: Option<String>,
    /// The number of inventories that have failed in a row.
    failures: u32,
    /// The last sequence of the newest hole that nobody has accepted, or 0.
    pub(super) lacking: u64,
    /// What a merge would mend.
    pub(super) repair: Option<Repair>,
    /// The accepted losses that the chain has no entry for yet.
    pub(super) unlogged: Vec<Loss>,
    /// The last repair that a merge has attempted. It is repeated only if it had no source.
    pub(super) attempted: Option<Repair>,
}

impl Findings {
    pub(super) const fn keeps_failing(&self) -> bool {
        self.failures >= FAILURES
    }

    /// Returns whether a merge would mend something that no merge has attempted yet, or only while
    /// the nodes with its records were down or lagged.
    pub(super) fn needs_merge(&self) -> bool {
        let Some(repair) = self.repair else { return false };
        self.attempted.is_none_or(|attempted| {
            let has_new_source = repair.has_source && !attempted.has_source;
            repair.id != attempted.id || cretoai_bucket::guard!(RepairAwaitsSource, has_new_source)
        })
    }
}

#[derive(Default)]
pub(super) struct ScrubberState {
    pub(super) findings: Findings,
    /// The identity of the archive, which a watermark names.
    pub(super) identity: Option<ArchiveIdentity>,
    /// The reason why an accepted loss is not logged in the chain.
    pub(super) loss_warning: Option<String>,
    /// The reason why old objects were not read again.
    pub(super) scrub_warning: Option<String>,
}

/// Takes inventories, and reads old objects again.
pub(super) struct Scrubber {
    context: Arc<Context>,
    pool: Arc<NodePool>,
    age: Arc<AgeReviewer>,
    state: Mutex<ScrubberState>,
}

impl Scrubber {
    pub(super) fn new(context: Arc<Context>, pool: Arc<NodePool>, age: Arc<AgeReviewer>) -> Self {
        Self { context, pool, age, state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ScrubberState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Compares the bucket with what it must hold. Returns the inventory, unless it has failed.
    pub(super) async fn take_inventory(&self) -> Option<Inventory> {
        let mut inventory = Inventory::open_sparse(&self.context.repository).await;

        let is_whole = |inventory: &Inventory| {
            inventory.problem().is_none() && inventory.intact_backup().is_some()
        };
        if !inventory.as_ref().map_or_else(BackupError::is_outage, is_whole)
            && take_back(&self.context.repository).await
        {
            inventory = Inventory::open_sparse(&self.context.repository).await;
        }

        match inventory {
            // The rounds report that there is no verified backup.
            Err(BackupError::Settings(_) | BackupError::Key { .. }) => None,
            inventory => self.note_inventory(inventory).await,
        }
    }

    /// Awaits an inventory within a round, and records its findings. If that takes long, it leaves
    /// the inventory to the background task.
    pub(super) async fn take_inventory_briefly(
        &self,
        inventory: impl Future<Output = Result<Inventory, BackupError>>,
    ) {
        let noted = async { self.note_inventory(inventory.await).await };
        if timeout(MAX_TIMEOUT / 2, noted).await.is_err() {
            self.context.needs_inventory.notify_one();
        }
    }

    /// Reads old objects again, unless scheduled backups do. Returns whether that succeeded.
    pub(super) async fn scrub(&self, inventory: &Inventory) -> bool {
        let scrubbed = Box::pin(cretoai_bucket::commands::repair::scrub::scrub(inventory)).await;
        if matches!(scrubbed, Ok(true)) {
            self.context.needs_inventory.notify_one();
        }

        let warning = scrubbed.err().map(|error| format!("old objects were not re-read: {error}"));
        warning.iter().for_each(|warning| warn!("{warning}"));
        let has_succeeded = warning.is_none();
        self.state().scrub_warning = warning;
        has_succeeded
    }

    /// Maintains the archive by a new inventory, and replaces the findings. Returns the inventory,
    /// unless it or the maintenance has failed.
    async fn note_inventory(&self, inventory: Result<Inventory, BackupError>) -> Option<Inventory> {
        let inventory = Box::pin(async {
            let inventory = inventory?.maintain().await?;
            self.state().identity = Some(inventory.identity().await?);
            let needs_review =
                self.age.state().decision().is_none_or(|decision| decision.is_deferred());
            if needs_review && let Err(error) = self.age.review(&inventory).await {
                warn!(%error, "nothing expires while the age in force is unknown");
            }
            Ok::<_, BackupError>((inventory.maintain_orders().await?, inventory))
        });
        let inventory = inventory.await;

        let nodes_first = self.pool.first_record().unwrap_or(u64::MAX);
        let current_first = self.pool.first_current_record().unwrap_or(u64::MAX);
        let mut state = self.state();
        let findings = &mut state.findings;
        let (lost_order, inventory) = match inventory {
            Ok(maintained) => maintained,
            Err(error) => {
                warn!(%error, "the inventory failed; retrying");
                findings.error = Some(format!("the inventory failed: {error}"));
                findings.failures = findings.failures.saturating_add(1);
                return None;
            }
        };

        let problem = lost_order.or(inventory.problem());
        let holes = inventory.holes();
        match &problem {
            _ if problem == findings.problem => {}
            Some(problem) => warn!(problem, "the archive has a hole"),
            None => info!("the archive has no open hole"),
        }

        let late_start = (inventory.first() > 1 && !inventory.starts_at_cutoff()).then(|| {
            format!("the archive starts at record {}; earlier ones were pruned", inventory.first())
        });
        let lacking = holes.iter().rfind(|hole| !hole.accepted).map_or(0, |hole| hole.last);
        let has_source = current_first <= lacking;
        *findings = Findings {
            problem: problem.filter(|_| cretoai_bucket::guard!(StatusNamesHoles)),
            notice: inventory.old_key_notice().or(late_start),
            error: None,
            failures: 0,
            lacking,
            repair: inventory.repair(nodes_first).map(|id| Repair { id, has_source }),
            unlogged: inventory.unlogged_losses().to_vec(),
            attempted: findings.attempted,
        };
        Some(inventory)
    }
}
