//! Expires the oldest records of the bucket.
//!
//! The steps are: log the cutoff in the chain, find it in the archive, and store it in the bucket
//! with the last records of the epochs before it. The next merge then starts after it, and pruning
//! removes what no backup names. Each step leaves all verified backups whole, so the archiver may
//! be killed at any time. The records of the chains that this one continues expire only on request.

use super::{
    age::AgeReviewer,
    announce::Announcement,
    context::Context,
    overdue::OverdueMonitor,
    rounds::Rounds,
    uploader::Uploader,
    wait::{DAY_SECONDS, SAVES, Wait, load_wait, save_wait},
};
use anyhow::{Context as _, Result, bail};
use cretoai_archive_rules::expiry::{self, Candidate, Step};
use cretoai_bucket::{
    clock::timestamp,
    commands::expire::{
        ancestors::{check_ancestors_unused, remove_expired_ancestors},
        epoch_ends,
        tails::remove_expired_tails,
    },
    format::{manifest::owner, view::Part},
    inventory::Inventory,
    replay::timeline::TimelineView,
};
use cretoai_control::archiver::Cutoff;
use cretoai_types::Hash;
use jiff::Timestamp;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const ANCESTORS_STAY: &str = "the records of earlier chains stay";

/// Advances the cutoff.
pub(super) struct Expirer {
    pub(super) context: Arc<Context>,
    pub(super) rounds: Arc<Rounds>,
    pub(super) uploader: Arc<Uploader>,
    pub(super) age: Arc<AgeReviewer>,
    pub(super) overdue: Arc<OverdueMonitor>,
    /// The reason why the last expiry has failed.
    pub(super) warning: Mutex<Option<String>>,
}

impl Expirer {
    pub(super) fn warning(&self) -> MutexGuard<'_, Option<String>> {
        self.warning.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Expires the records beyond the age in force once per `delay`, until it is dropped. The
    /// running time adds up across restarts.
    pub(super) async fn run(&self, delay: Duration) {
        let Some(days) = self.age.state().settings.max_age_days else {
            return std::future::pending().await;
        };
        let max_age = Duration::from_secs(days.saturating_mul(DAY_SECONDS));

        let mut resumed = load_wait(&self.context.repository, max_age).await;
        loop {
            let now = self.wait(resumed.take(), max_age, delay).await;
            let result = self.expire_by_age_in_force(now).await;
            let warning = result.err().map(|error| format!("expiry failed: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));

            *self.warning() = warning;
            self.overdue.state().note_attempt();
            self.context.needs_trash_check.notify_one();
        }
    }

    /// Reviews the age, and expires records if an age is in force and its start has come.
    async fn expire_by_age_in_force(&self, now: Timestamp) -> Result<()> {
        // A copy or a repair may have brought older records since the last review.
        self.age.review_again().await?;
        let decision = self.age.state().decision();
        let due = decision
            .filter(|decision| self.context.repository.now() >= timestamp(decision.not_before_ms));
        let Some(days) = due.and_then(|decision| decision.days_in_force) else { return Ok(()) };

        let unit = if cretoai_bucket::guard!(AgeCountsDays) { DAY_SECONDS } else { 3600 };
        self.expire(Duration::from_secs(days.saturating_mul(unit)), now).await.map(drop)
    }

    /// Lets `delay` pass on the monotonic clock, and returns the earlier of the times before and
    /// after that. A record thus expires only if it was old at both.
    async fn wait(&self, resumed: Option<Wait>, max_age: Duration, delay: Duration) -> Timestamp {
        let fresh = Wait { max_age, before: self.context.repository.now(), waited: Duration::ZERO };
        let mut wait = resumed.unwrap_or(fresh);
        while wait.waited < delay {
            let started = Instant::now();
            // The document tells the next archiver which age was in force.
            let decision = self.age.state().decision();
            if decision.is_some_and(|decision| !decision.needs_confirmation())
                && let Err(error) = save_wait(&self.context.repository, &wait).await
            {
                warn!(%error, "a restart would repeat a part of the wait before an expiry");
            }

            sleep((delay / SAVES).min(delay - wait.waited)).await;
            wait.waited += started.elapsed();
        }

        wait.before.min(self.context.repository.now())
    }

    /// Advances the cutoff past the objects that are older than `max_age` by the earliest of three
    /// clocks: `now`, chain time and the bucket's. Returns the cutoff if it has moved.
    pub(super) async fn expire(&self, max_age: Duration, now: Timestamp) -> Result<Option<Cutoff>> {
        let repository = &self.context.repository;
        let mut timeline = self.rounds.current_timeline().await?;
        let includes_ancestors = self.age.state().expires_ancestors && timeline.lineage.0.len() > 1;
        let before_ms = self.expiry_time(&timeline, max_age, now).await?;

        // If nothing in the timeline is old enough, the records of an ancestor may be.
        let mut last = self.last_expired(&mut timeline, before_ms).await?;
        let mut older = None;
        if last.is_none() && includes_ancestors {
            let inventory = older.insert(Inventory::open(repository).await?);
            last = inventory.older_cutoff(before_ms).await?;
        }

        let stored = repository.cutoffs().newest(&self.context.cluster).await?;
        let stored = stored.map_or(0, |cutoff| cutoff.sequence);
        let cutoff = last.map(|(sequence, chain_hash)| Cutoff {
            chain_id: self.context.chain_id.to_string(),
            cluster: owner(&self.context.cluster).to_owned(),
            sequence,
            chain_hash: chain_hash.to_string(),
            before_ms,
            max_age_seconds: max_age.as_secs(),
        });
        let is_older = older.is_some();
        let candidate =
            cutoff.as_ref().map(|cutoff| Candidate { cutoff, sequence: cutoff.sequence, is_older });

        let mut moved = None;
        for step in expiry::plan(candidate, stored, includes_ancestors) {
            match step {
                Step::CheckAncestors => {
                    let inventory = older.take().context("the inventory was not taken")?;
                    check_ancestors_unused(&inventory).await.context(ANCESTORS_STAY)?;
                }
                Step::CheckHolds => self.check_holds().await?,
                Step::CheckOwners => self.check_exclusive().await?,
                Step::Announce(cutoff) => {
                    let after = timeline.manifest.sequence;
                    self.rounds.announce(Announcement::Cutoff(cutoff), after).await?;
                }
                Step::Store(cutoff) => {
                    let last = cutoff.sequence;
                    let ends = Box::pin(epoch_ends::read_through(repository, &timeline, last));
                    repository.cutoffs().store(cutoff, ends.await?).await?;
                    info!(sequence = cutoff.sequence, "records expired");

                    // The base now starts before the cutoff, which calls for a merge.
                    self.uploader.state().is_base_defective = true;
                    moved = Some(cutoff.clone());

                    if let Err(error) =
                        remove_expired_tails(repository, &self.context.cluster).await
                    {
                        warn!(%error, "expired tails stay until the next cutoff");
                    }
                }
                Step::RemoveAncestors => {
                    let inventory = Inventory::open(repository).await?;
                    let removed = remove_expired_ancestors(&inventory, before_ms).await;
                    let objects = removed.context(ANCESTORS_STAY)?;
                    info!(objects, "removed the expired objects of earlier chains");
                }
            }
        }
        Ok(moved)
    }

    /// Fails if a backup is held.
    async fn check_holds(&self) -> Result<()> {
        if let Some(id) = self.context.repository.markers().held().await?.first() {
            bail!("backup {id} is held");
        }
        Ok(())
    }

    /// Fails if another cluster has a backup here that the key ring decrypts. Clusters that share a
    /// key build on each other's backups, and would inherit the cutoff.
    async fn check_exclusive(&self) -> Result<()> {
        for backup in self.context.repository.backups().list().await? {
            if let Ok(summary) = backup.manifest
                && owner(&summary.cluster) != owner(&self.context.cluster)
                && self.context.repository.keys().decrypts(summary.key)
            {
                bail!(
                    "backup {} is of cluster {:?}; give each cluster its own prefix",
                    backup.id,
                    summary.cluster
                );
            }
        }
        Ok(())
    }

    /// Returns the time from which all records stay, in Unix milliseconds.
    async fn expiry_time(
        &self,
        timeline: &TimelineView,
        max_age: Duration,
        now: Timestamp,
    ) -> Result<u64> {
        let chain_time = timeline.end_time(&self.context.repository).await?;
        let bucket_time = self.context.repository.manifests().published_at(&timeline.id).await?;
        let clocks =
            [now, chain_time, bucket_time].map(|time| time.as_millisecond().max(0).unsigned_abs());

        let is_in_ms = cretoai_bucket::guard!(HorizonCountsMilliseconds);
        let max_age = if is_in_ms { max_age.as_millis().try_into()? } else { max_age.as_secs() };
        Ok(expiry::horizon(clocks, max_age))
    }

    /// Returns the last sequence of the timeline that may expire, and the chain hash after it.
    async fn last_expired(
        &self,
        timeline: &mut TimelineView,
        before_ms: u64,
    ) -> Result<Option<(u64, Hash)>> {
        let repository = &self.context.repository;

        // The pages on both sides of that time may have the cutoff.
        let old = loop {
            let old = timeline.count_before(repository, before_ms).await?;
            let end_of =
                |index: usize| timeline.manifest.parts.get(index).map_or(u64::MAX, Part::last);
            let around = end_of(old.saturating_sub(1))..=end_of(old);
            if !repository.pages().load_records(&mut timeline.manifest, around).await? {
                break old;
            }
        };

        // Only the backup's own parts expire, and no increment does.
        let parts = &timeline.manifest.parts;
        let merged = parts.len() - timeline.increments.len();
        let old = if cretoai_bucket::guard!(ExpiryNeedsAge, old < merged) { old } else { merged };
        let last = expiry::last_expired(old, merged).and_then(|index| parts.get(index));
        Ok(last.map(Part::end).map(|end| (end.sequence, end.chain_hash)))
    }
}
