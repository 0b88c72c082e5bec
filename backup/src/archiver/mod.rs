//! Continuous archiving: uploads newly certified records as increments, and merges them into a
//! backup from time to time. All state is in the bucket, so an archiver may restart or run twice.
//!
//! Each part owns its state, and uses only those below it:
//!
//! ```text
//! Expirer                  advances the cutoff
//! Rounds                   uploads, sends the watermark, and schedules a merge
//! Merger                   makes a verified backup, and prunes
//! Uploader                 extends the timeline by increments
//! Scrubber                 takes inventories, and reads old objects again
//! TrashMonitor             reports the expired records that only the trash has
//! OverdueMonitor           reports the records that outlive the age
//! AgeReviewer, NodePool    know the age in force, and the nodes
//! ```

mod age;
mod anchoring;
mod announce;
mod context;
mod expirer;
mod live;
mod merger;
mod overdue;
mod pool;
mod receive;
mod rounds;
mod scrubber;
pub mod serve;
mod status;
mod successors;
mod summaries;
mod trash;
mod uploader;
mod wait;
pub mod watermark;

pub use age::AgeSettings;
pub use live::{Addresses, LiveSource, Nodes};
pub use overdue::OldestRecord;

use age::AgeReviewer;
use announce::Announcement;
use context::Context;
use cretoai_bucket::{BackupError, format::manifest::MERGED, repository::Repository};
use cretoai_control::archiver::Cutoff;
use cretoai_types::Hash;
use expirer::Expirer;
use jiff::{SignedDuration, Timestamp};
use merger::Merger;
use overdue::{FailedSteps, OverdueMonitor};
use pool::NodePool;
use rounds::Rounds;
use scrubber::Scrubber;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{sync::Notify, time::timeout};
use tracing::warn;
use trash::TrashMonitor;
use uploader::Uploader;

/// The interval between two inventories, in multiples of the permitted lag.
const INTERVAL_LAGS: u32 = 5;
/// A failed scrub downloads its whole batch again, so it is not retried with every inventory.
const SCRUB_BACKOFF: SignedDuration = SignedDuration::from_hours(1);
/// The interval between two checks of the trash. Scheduled backups move objects to the trash too.
const TRASH_INTERVAL: Duration = Duration::from_hours(1);
/// The interval between two checks of the trash after a failure, or while the settings dispute the
/// cutoff, in multiples of the permitted lag.
const RETRY_LAGS: u32 = 2;

/// The archiver of one chain.
pub struct Archiver {
    context: Arc<Context>,
    age: Arc<AgeReviewer>,
    scrubber: Arc<Scrubber>,
    trash: Arc<TrashMonitor>,
    overdue: Arc<OverdueMonitor>,
    uploader: Arc<Uploader>,
    merger: Arc<Merger>,
    rounds: Arc<Rounds>,
    expirer: Expirer,
    reception: Mutex<receive::Reception>,
    search: Mutex<successors::Search>,
}

impl Archiver {
    /// Returns an archiver that keeps `repository` at most `max_lag` behind `nodes`.
    #[must_use]
    pub fn new(
        repository: Repository,
        nodes: impl Nodes + 'static,
        (chain_id, cluster): (Hash, &str),
        max_lag: Duration,
    ) -> Self {
        let context = Arc::new(Context {
            repository: repository.without_superseded().with_manifest_cache(),
            chain_id,
            cluster: format!("{cluster}{MERGED}"),
            max_lag,
            needs_inventory: Notify::new(),
            needs_trash_check: Notify::new(),
        });

        let pool = Arc::new(NodePool::new(Box::new(nodes), max_lag));
        let age = Arc::new(AgeReviewer::new(context.clone()));
        let scrubber = Arc::new(Scrubber::new(context.clone(), pool.clone(), age.clone()));
        let trash = Arc::new(TrashMonitor::new(context.clone()));
        let overdue = Arc::new(OverdueMonitor::new(context.clone(), age.clone()));
        let uploader =
            Arc::new(Uploader::new(context.clone(), pool.clone(), scrubber.clone(), trash.clone()));

        let merger = Arc::new(Merger {
            context: context.clone(),
            pool: pool.clone(),
            uploader: uploader.clone(),
            scrubber: scrubber.clone(),
            age: age.clone(),
            trash: trash.clone(),
            overdue: overdue.clone(),
            state: Mutex::default(),
            needed: Notify::new(),
            merged: Notify::new(),
        });
        let rounds = Arc::new(Rounds {
            context: context.clone(),
            pool,
            uploader: uploader.clone(),
            scrubber: scrubber.clone(),
            merger: merger.clone(),
            state: Mutex::default(),
            running: tokio::sync::Mutex::default(),
        });
        let expirer = Expirer {
            context: context.clone(),
            rounds: rounds.clone(),
            uploader: uploader.clone(),
            age: age.clone(),
            overdue: overdue.clone(),
            warning: Mutex::default(),
        };

        Self {
            context,
            age,
            scrubber,
            trash,
            overdue,
            uploader,
            merger,
            rounds,
            expirer,
            reception: Mutex::default(),
            search: Mutex::default(),
        }
    }

    /// Sets the client list that the first round stores in the bucket.
    #[must_use]
    pub fn with_client_list(self, list: Option<String>) -> Self {
        self.uploader.state().client_list = list;
        self
    }

    /// Sets the backups that have the hold annotation. The first round records in the bucket that
    /// exactly these have it.
    #[must_use]
    pub fn with_annotated_holds(self, ids: Vec<String>) -> Self {
        // The operator withholds the age while a backup is held.
        self.age.state().settings.is_paused |= !ids.is_empty();
        self.uploader.state().annotated_holds = Some(ids);
        self
    }

    /// Sets the age from which records expire.
    #[must_use]
    pub fn with_age(self, settings: AgeSettings) -> Self {
        let is_paused = settings.is_paused || self.age.state().settings.is_paused;
        self.age.state().settings = AgeSettings { is_paused, ..settings };
        self
    }

    /// Lets expiry also delete from the directories of the chains that this one continues.
    #[must_use]
    pub fn with_ancestor_expiry(self, expires_ancestors: bool) -> Self {
        self.age.state().expires_ancestors = expires_ancestors;
        self
    }

    /// Archives until it is dropped. Failures are retried, and show in [`Self::status`].
    pub async fn run(&self) {
        // A fixed order keeps simulated runs reproducible.
        tokio::join!(
            biased;
            self.rounds.run(),
            self.merger.run(),
            self.run_inventory(),
            self.run_trash_watch()
        );
    }

    /// Expires the records beyond the age in force once per `delay`, until it is dropped.
    pub async fn run_expiry(&self, delay: Duration) {
        self.expirer.run(delay).await;
    }

    /// Uploads what the nodes have certified since the last round. Returns false if the bucket
    /// needs a [`Self::merge`] first.
    ///
    /// # Errors
    /// The bucket failed, or too few nodes responded.
    pub async fn round(&self) -> Result<bool, BackupError> {
        self.rounds.round().await
    }

    /// Merges the increments into a verified backup now, and removes what that replaces.
    ///
    /// # Errors
    /// The bucket failed, or no node delivered a valid archive.
    pub async fn merge(&self) -> Result<(), BackupError> {
        self.merger.merge().await
    }

    /// Expires the objects that are older than `max_age` now. Returns the cutoff if it has moved.
    ///
    /// # Errors
    /// A backup is held, the archive is not current, no node logged the cutoff, or another chain
    /// may need an ancestor's records.
    pub async fn expire(
        &self,
        max_age: Duration,
        now: Timestamp,
    ) -> anyhow::Result<Option<Cutoff>> {
        self.expirer.expire(max_age, now).await
    }

    /// Compares the bucket with what it must hold. [`Self::status`] shows the result.
    pub async fn take_inventory(&self) {
        self.scrubber.take_inventory().await;
    }

    /// Compares the cutoff with the trash and the settings, and looks for the oldest records.
    /// [`Self::status`] shows the result.
    ///
    /// # Errors
    /// The bucket failed. If it could not be read, the previous result stays.
    pub async fn check_trash(&self) -> Result<(), BackupError> {
        let reviewed = self.age.ensure_reviewed().await;
        let mut watch = self.trash.watch.lock().await;
        let settings = if reviewed.is_ok() {
            self.age.expiry_settings()
        } else {
            self.age.requested_expiry_settings()
        };
        self.trash.check(&mut watch, settings).await?;

        if self.uploader.state().base.is_some() {
            self.overdue.check(&watch, self.failed_steps()).await?;
        }
        reviewed
    }

    fn failed_steps(&self) -> FailedSteps {
        let expiry = self.expirer.warning().is_some();
        let merges = self.merger.state();
        let pruning = merges.prune_warning.is_some() || merges.trash_warning.is_some();
        FailedSteps { expiry, pruning }
    }

    /// Takes an inventory periodically and on request, until it is dropped. After each one, it logs
    /// the accepted losses in the chain and reads old objects again.
    async fn run_inventory(&self) {
        let mut scrub_failed_at = None;
        loop {
            let has_failed = self.scrubber.state().findings.error.is_some();
            let interval = self.context.max_lag * if has_failed { 1 } else { INTERVAL_LAGS };
            timeout(interval, self.context.needs_inventory.notified()).await.unwrap_or(());

            self.uploader.check_base().await;
            let inventory = self.scrubber.take_inventory().await;

            // Validators with full disks log nothing, so the acceptance does not wait for this.
            let failure = self.log_losses().await.err();
            let warning = failure.map(|error| format!("an accepted loss is not logged: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));
            self.scrubber.state().loss_warning = warning;

            let now = self.context.repository.now();
            let is_due =
                scrub_failed_at.is_none_or(|at| now.duration_since(at).abs() >= SCRUB_BACKOFF);
            if let Some(inventory) = inventory.filter(|_| is_due) {
                scrub_failed_at = (!self.scrubber.scrub(&inventory).await).then_some(now);
            }
        }
    }

    /// Logs in the chain each accepted loss for which the last inventory found no entry.
    async fn log_losses(&self) -> anyhow::Result<()> {
        let losses = std::mem::take(&mut self.scrubber.state().findings.unlogged);
        for loss in &losses {
            let after = self.rounds.current_timeline().await?.manifest.sequence;
            self.rounds.announce(Announcement::Loss(loss), after).await?;
            self.context.repository.markers().mark_logged(loss).await?;
        }
        Ok(())
    }

    /// Checks the trash periodically and on request, until it is dropped. A request follows each
    /// attempt to expire records, and each opening of the newest backup, as after a merge.
    async fn run_trash_watch(&self) {
        let mut interval = TRASH_INTERVAL;
        let mut has_failed = false;
        loop {
            let is_requested =
                timeout(interval, self.context.needs_trash_check.notified()).await.is_ok();
            if !is_requested && !has_failed && !self.trash.state().has_cutoff {
                continue;
            }

            let checked = self.check_trash().await;
            has_failed =
                checked.inspect_err(|error| warn!(%error, "cannot check the trash")).is_err();

            let is_disputed = self.trash.state().is_disputed();
            interval = if has_failed || is_disputed {
                self.context.max_lag * RETRY_LAGS
            } else {
                TRASH_INTERVAL
            };
        }
    }
}
