//! Watches the inventory: reports holes, and asks for the merge that mends them.

use super::{Archiver, Inventory, MAX_TIMEOUT, announce::Announcement};
use crate::{BackupError, take_back::take_back};
use cretoai_control::archiver::Loss;
use cretoai_types::Hash;
use jiff::SignedDuration;
use tokio::time::timeout;
use tracing::{info, warn};

/// The interval between two inventories, in multiples of the permitted lag.
const INTERVAL_LAGS: u32 = 5;
/// Consecutive failures after which the archive is degraded, because its state is unknown.
const FAILURES: u32 = 3;
/// A failed scrub downloads its whole batch again, so it is not retried with every inventory.
const SCRUB_BACKOFF: SignedDuration = SignedDuration::from_hours(1);

/// What the last inventory found.
#[derive(Default)]
pub(super) struct Findings {
    /// Describes a lost erasure order, or else the holes that nobody has accepted.
    pub(super) problem: Option<String>,
    /// A fact for the status that needs no action.
    pub(super) notice: Option<String>,
    pub(super) error: Option<String>,
    failures: u32,
    /// The end of the newest such hole, or 0.
    pub(super) lacking: u64,
    /// Identifies what a merge would mend.
    pub(super) repair: Option<Hash>,
    /// The accepted losses that the chain has no entry for yet.
    unlogged: Vec<Loss>,
    /// The last repair that a merge has attempted. It is not attempted again.
    pub(super) attempted: Option<Hash>,
}

impl Findings {
    pub(super) const fn keeps_failing(&self) -> bool {
        self.failures >= FAILURES
    }

    pub(super) fn needs_merge(&self) -> bool {
        self.repair.is_some() && self.repair != self.attempted
    }
}

impl Archiver {
    /// Takes the inventory now and then, until it is dropped.
    pub(super) async fn run_inventory(&self) {
        let mut scrub_failed_at = None;
        loop {
            let interval = if self.state().inventory.error.is_some() { 1 } else { INTERVAL_LAGS };
            timeout(self.max_lag * interval, self.needs_inventory.notified()).await.unwrap_or(());
            self.check_base().await;
            let inventory = self.current_inventory().await;
            // Validators with full disks log nothing, so the acceptance does not wait for this.
            let failure = self.log_losses().await.err();
            let warning = failure.map(|error| format!("an accepted loss is not logged: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));
            self.state().loss_warning = warning;
            let now = self.repository.now();
            let is_due =
                scrub_failed_at.is_none_or(|at| now.duration_since(at).abs() >= SCRUB_BACKOFF);
            if let Some(inventory) = inventory.filter(|_| is_due) {
                scrub_failed_at = (!self.scrub(&inventory).await).then_some(now);
            }
        }
    }

    /// Reads old objects again, unless scheduled backups do. Returns whether that succeeded.
    async fn scrub(&self, inventory: &Inventory) -> bool {
        let scrubbed = Box::pin(inventory.scrub()).await;
        if matches!(scrubbed, Ok(true)) {
            self.needs_inventory.notify_one();
        }
        let warning = scrubbed.err().map(|error| format!("old objects were not re-read: {error}"));
        warning.iter().for_each(|warning| warn!("{warning}"));
        let has_succeeded = warning.is_none();
        self.state().scrub_warning = warning;
        has_succeeded
    }

    /// Withdraws the watermark if its backup is not intact. The inventory may follow another one.
    async fn check_base(&self) {
        let id = self.state().timeline.as_ref().map(|timeline| timeline.id.clone());
        let Some(id) = id else { return };
        let checked =
            async { self.repository.check_listed(&self.repository.view(&id).await?).await };
        if let Err(error) = checked.await {
            info!(%error, "opening the newest backup again");
            self.state().base = None;
        }
    }

    async fn log_losses(&self) -> anyhow::Result<()> {
        let losses = std::mem::take(&mut self.state().inventory.unlogged);
        for loss in &losses {
            let after = self.current_timeline().await?.manifest.sequence;
            self.announce(Announcement::Loss(loss), after).await?;
            self.repository.mark_logged(loss).await?;
        }
        Ok(())
    }

    /// Compares the bucket with what it must hold. [`Self::status`] shows the result.
    pub async fn take_inventory(&self) {
        self.current_inventory().await;
    }

    /// As [`Self::take_inventory`]. Returns the inventory, unless it has failed.
    async fn current_inventory(&self) -> Option<Inventory> {
        let mut inventory = Inventory::open_sparse(&self.repository).await;
        let is_whole = |inventory: &Inventory| {
            inventory.problem().is_none() && inventory.intact_backup().is_some()
        };
        if !inventory.as_ref().map_or_else(BackupError::is_outage, is_whole)
            && take_back(&self.repository).await
        {
            inventory = Inventory::open_sparse(&self.repository).await;
        }
        match inventory {
            // The rounds report that there is no verified backup.
            Err(BackupError::Settings(_) | BackupError::Key { .. }) => None,
            inventory => self.note_inventory(inventory).await,
        }
    }

    /// As [`Self::take_inventory`] within a round, which leaves a long one to the background.
    pub(super) async fn take_inventory_briefly(
        &self,
        inventory: impl Future<Output = Result<Inventory, BackupError>>,
    ) {
        let noted = async { self.note_inventory(inventory.await).await };
        if timeout(MAX_TIMEOUT / 2, noted).await.is_err() {
            self.needs_inventory.notify_one();
        }
    }

    async fn note_inventory(&self, inventory: Result<Inventory, BackupError>) -> Option<Inventory> {
        let inventory = Box::pin(async {
            let inventory = inventory?.maintain().await?;
            self.state().identity = Some(inventory.identity().await?);
            let is_reviewed = self.state().age.decision().is_some();
            if !is_reviewed && let Err(error) = self.review_age(&inventory).await {
                warn!(%error, "nothing expires while the age in force is unknown");
            }
            Ok::<_, BackupError>((inventory.maintain_orders().await?, inventory))
        });
        let inventory = inventory.await;
        let mut state = self.state();
        let nodes_first = state.nodes_first.unwrap_or(u64::MAX);
        let findings = &mut state.inventory;
        let (lost_order, inventory) = match inventory {
            Ok(taken) => taken,
            Err(error) => {
                warn!(%error, "the inventory failed; retrying");
                findings.error = Some(format!("the inventory failed: {error}"));
                findings.failures = findings.failures.saturating_add(1);
                return None;
            }
        };
        let (problem, holes) = (lost_order.or(inventory.problem()), inventory.holes());
        match &problem {
            _ if problem == findings.problem => {}
            Some(problem) => warn!(problem, "the archive has a hole"),
            None => info!("the archive has no open hole"),
        }
        let late_start = (inventory.first() > 1 && !inventory.starts_at_cutoff()).then(|| {
            format!("the archive starts at record {}; earlier ones were pruned", inventory.first())
        });
        *findings = Findings {
            problem: problem.filter(|_| cretoai_bucket::guard!(StatusNamesHoles)),
            notice: inventory.old_key_notice().or(late_start),
            error: None,
            failures: 0,
            lacking: holes.iter().rfind(|hole| !hole.accepted).map_or(0, |hole| hole.last),
            repair: inventory.repair(nodes_first),
            unlogged: inventory.unlogged_losses().to_vec(),
            attempted: findings.attempted,
        };
        Some(inventory)
    }
}
