//! Expires the oldest records of the bucket.
//!
//! The steps are: log the cutoff in the chain, find it in the archive, and store it in the bucket
//! with the last records of the epochs before it. The next merge then starts after it, and pruning
//! removes what no backup names. Each step leaves all verified backups whole, so the archiver may be
//! killed at any time. The records of the chains that this one continues expire only on request.

use super::{Archiver, Inventory, announce::Announcement};
use crate::{BackupError, manifest::owner, timeline::TimelineView, view::Part};
use anyhow::{Context, Result, bail};
use cretoai_archive_rules::expiry::{self, Candidate, Step};
use cretoai_bucket::{clock::timestamp, cutoff::store_cutoff, epoch_ends};
use cretoai_control::archiver::Cutoff;
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// The directory of the wait, and how often it is saved within one delay.
const WAITS: &str = "expiry";
const SAVES: u32 = 24;
const DAY_SECONDS: u64 = 24 * 3600;
/// An older wait may be from before the age was removed.
const RECENT_WAIT: SignedDuration = SignedDuration::from_hours(7 * 24);
const ANCESTORS_STAY: &str = "the records of earlier chains stay";

/// The running time since the archiver read its clock for the next expiry.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wait {
    max_age: Duration,
    before: Timestamp,
    waited: Duration,
}

impl Archiver {
    /// Lets expiry also delete from the directories of the chains that this one continues.
    #[must_use]
    pub fn with_ancestor_expiry(self, expires_ancestors: bool) -> Self {
        Self { expires_ancestors, ..self }
    }

    /// Expires the records beyond the age in force once per `delay`, until it is dropped. The
    /// running time adds up across restarts.
    pub async fn run_expiry(&self, delay: Duration) {
        let Some(days) = self.state().age.settings.max_age_days else {
            return std::future::pending().await;
        };
        let max_age = Duration::from_secs(days.saturating_mul(DAY_SECONDS));

        let mut resumed = self.load_wait(max_age).await;
        loop {
            let now = self.wait(resumed.take(), max_age, delay).await;
            let result = self.expire_by_age_in_force(now).await;
            let warning = result.err().map(|error| format!("expiry failed: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));

            let mut state = self.state();
            state.expiry_warning = warning;
            state.oldest.note_attempt();
            self.needs_trash_check.notify_one();
        }
    }

    async fn expire_by_age_in_force(&self, now: Timestamp) -> Result<()> {
        // A copy or a repair may have brought older records since the last review.
        self.review_age_again().await?;
        let decision = self.state().age.decision();
        let due =
            decision.filter(|decision| self.repository.now() >= timestamp(decision.not_before_ms));
        let Some(days) = due.and_then(|decision| decision.days_in_force) else { return Ok(()) };

        let unit = if cretoai_bucket::guard!(AgeCountsDays) { DAY_SECONDS } else { 3600 };
        self.expire(Duration::from_secs(days.saturating_mul(unit)), now).await.map(drop)
    }

    /// Lets `delay` pass on the monotonic clock, and returns the earlier of the times before and
    /// after that. A record thus goes only if it was old at both.
    async fn wait(&self, resumed: Option<Wait>, max_age: Duration, delay: Duration) -> Timestamp {
        let fresh = Wait { max_age, before: self.repository.now(), waited: Duration::ZERO };
        let mut wait = resumed.unwrap_or(fresh);
        while wait.waited < delay {
            let started = Instant::now();
            // The document tells the next archiver which age was in force.
            let decision = self.state().age.decision();
            if decision.is_some_and(|decision| !decision.needs_confirmation())
                && let Err(error) = self.save_wait(&wait).await
            {
                warn!(%error, "a restart would repeat a part of the wait before an expiry");
            }
            sleep((delay / SAVES).min(delay - wait.waited)).await;
            wait.waited += started.elapsed();
        }
        wait.before.min(self.repository.now())
    }

    async fn stored_wait(&self) -> Result<Option<Wait>, BackupError> {
        let names = self.repository.document_names(WAITS).await?;
        let Some((name, object)) = names.first() else { return Ok(None) };
        self.repository.document(WAITS, name, object).await
    }

    /// Returns the age that was in force for an archiver within the last week.
    pub(super) async fn running_age_days(&self) -> Result<Option<u64>, BackupError> {
        let now = self.repository.now();
        let wait = match self.stored_wait().await {
            // The age may then need a confirmation, and the next wait replaces the document.
            Err(error) if error.is_unreadable() => None,
            wait => wait?,
        };
        let recent = wait.filter(|wait| now.duration_since(wait.before) <= RECENT_WAIT);
        Ok(recent.map(|wait| wait.max_age.as_secs() / DAY_SECONDS))
    }

    /// Returns the wait of an earlier archiver with the same `max_age`. Without one, or if the
    /// bucket fails, the wait starts over, which only delays an expiry.
    async fn load_wait(&self, max_age: Duration) -> Option<Wait> {
        let wait = self.stored_wait().await;
        let wait = wait.inspect_err(|error| warn!(%error, "the wait starts over"));
        wait.ok()?.filter(|wait| wait.max_age == max_age)
    }

    async fn save_wait(&self, wait: &Wait) -> Result<()> {
        let previous = self.repository.document_names(WAITS).await?;
        // They pile up under a retention policy, so another is added only once the oldest can go.
        if let Some((oldest, _)) = previous.last().filter(|_| previous.len() >= SAVES as usize) {
            self.repository.remove_document(WAITS, oldest).await?;
        }
        let newest = previous.first().and_then(|(name, _)| name.split('-').next()?.parse().ok());
        let number = newest.map_or(0, |newest: u64| newest.saturating_add(1));
        Ok(self.repository.replace_documents(WAITS, number, wait, &previous).await?)
    }

    /// Advances the cutoff past the objects that are older than `max_age` by the earliest of three
    /// clocks: `now`, chain time and the bucket's. Returns the cutoff if it has moved.
    ///
    /// # Errors
    /// A backup is held, the archive is not current, no node logged the cutoff, or another chain
    /// may need an ancestor's records.
    pub async fn expire(&self, max_age: Duration, now: Timestamp) -> Result<Option<Cutoff>> {
        let mut timeline = self.current_timeline().await?;
        let includes_ancestors = self.expires_ancestors && timeline.lineage.0.len() > 1;
        let before_ms = self.expiry_time(&timeline, max_age, now).await?;
        let mut last = self.last_expired(&mut timeline, before_ms).await?;
        let mut older = None;
        if last.is_none() && includes_ancestors {
            let inventory = older.insert(Inventory::open(&self.repository).await?);
            last = inventory.older_cutoff(before_ms).await?;
        }
        let stored = self.repository.cutoff(&self.cluster).await?.map_or(0, |old| old.sequence);
        let cutoff = last.map(|(sequence, chain_hash)| Cutoff {
            chain_id: self.chain_id.to_string(),
            cluster: owner(&self.cluster).to_owned(),
            sequence,
            chain_hash: chain_hash.to_string(),
            before_ms,
            max_age_seconds: max_age.as_secs(),
        });
        let (is_older, mut moved) = (older.is_some(), None);
        let candidate =
            cutoff.as_ref().map(|cutoff| Candidate { cutoff, sequence: cutoff.sequence, is_older });
        for step in expiry::plan(candidate, stored, includes_ancestors) {
            match step {
                Step::CheckAncestors => {
                    let inventory = older.take().context("the inventory was not taken")?;
                    inventory.check_ancestors_unused().await.context(ANCESTORS_STAY)?;
                }
                Step::CheckHolds => self.check_holds().await?,
                Step::CheckOwners => self.check_exclusive().await?,
                Step::Announce(cutoff) => {
                    self.announce(Announcement::Cutoff(cutoff), timeline.manifest.sequence).await?;
                }
                Step::Store(cutoff) => {
                    let (repository, last) = (&self.repository, cutoff.sequence);
                    let ends = Box::pin(epoch_ends::read_through(repository, &timeline, last));
                    store_cutoff(repository, cutoff, ends.await?).await?;
                    info!(sequence = cutoff.sequence, "records expired");
                    (self.state().has_expired_segments, moved) = (true, Some(cutoff.clone()));
                    if let Err(error) = self.repository.remove_expired_tails(&self.cluster).await {
                        tracing::warn!(%error, "expired tails stay until the next cutoff");
                    }
                }
                Step::RemoveAncestors => {
                    let inventory = Inventory::open(&self.repository).await?;
                    let removed = inventory.remove_expired_ancestors(before_ms).await;
                    let objects = removed.context(ANCESTORS_STAY)?;
                    info!(objects, "removed the expired objects of earlier chains");
                }
            }
        }
        Ok(moved)
    }

    async fn check_holds(&self) -> Result<()> {
        if let Some(id) = self.repository.held().await?.first() {
            bail!("backup {id} is held");
        }
        Ok(())
    }

    /// Clusters that share a key build on each other's backups, and would inherit the cutoff.
    async fn check_exclusive(&self) -> Result<()> {
        for backup in self.repository.backups().await? {
            if let Ok(it) = backup.manifest
                && owner(&it.cluster) != owner(&self.cluster)
                && self.repository.decrypts(it.key)
            {
                bail!(
                    "backup {} is of cluster {:?}; give each cluster its own prefix",
                    backup.id,
                    it.cluster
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
        let chain_time = timeline.end_time(&self.repository).await?;
        let bucket_time = self.repository.published_at(&timeline.id).await?;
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
        // The pages on both sides of that time may have the cutoff.
        let old = loop {
            let old = timeline.count_before(&self.repository, before_ms).await?;
            let end_of =
                |index: usize| timeline.manifest.parts.get(index).map_or(u64::MAX, Part::last);
            let around = end_of(old.saturating_sub(1))..=end_of(old);
            if !self.repository.load_records(&mut timeline.manifest, around).await? {
                break old;
            }
        };
        let parts = &timeline.manifest.parts;
        let merged = parts.len() - timeline.increments.len();
        let old = if cretoai_bucket::guard!(ExpiryNeedsAge, old < merged) { old } else { merged };
        let last = expiry::last_expired(old, merged).and_then(|index| parts.get(index));
        Ok(last.map(Part::end).map(|end| (end.sequence, end.chain_hash)))
    }
}
