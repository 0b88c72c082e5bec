//! Expires the oldest records of the bucket.
//!
//! The steps are: log the cutoff in the chain, find it in the archive, and store it in the bucket
//! with the last records of the epochs before it. The next merge then starts after it, and pruning
//! removes what no backup names. Each step leaves all verified backups whole, so the archiver may be
//! killed at any time. The records of the chains that this one continues expire only on request.

use super::{Archiver, Inventory, announce::Announcement};
use crate::{manifest::owner, repository::ExpirySettings, timeline::TimelineView, view::Part};
use anyhow::{Context, Result, bail};
use cretoai_archive_rules::expiry::{self, Candidate, Step};
use cretoai_bucket::{cutoff::store_cutoff, epoch_ends};
use cretoai_control::archiver::Cutoff;
use cretoai_types::Hash;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// The directory of the wait, and how often it is saved within one delay.
const WAITS: &str = "expiry";
const SAVES: u32 = 24;
const DAY_SECONDS: u64 = 24 * 3600;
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

    /// Sets the age from which records expire. Without one, none leaves the trash either.
    #[must_use]
    pub fn with_max_age_days(self, days: Option<u64>) -> Self {
        self.state().max_age_days = days;
        self
    }

    /// Returns the settings for the trash, which computes the age by itself.
    pub(super) fn expiry_settings(&self) -> ExpirySettings {
        let (max_age_days, expires_ancestors) = (self.state().max_age_days, self.expires_ancestors);
        ExpirySettings { max_age_days, expires_ancestors, ..ExpirySettings::default() }
    }

    /// As [`Self::run_expiry`], with the age of [`Self::with_max_age_days`]. It never returns.
    pub async fn run_configured_expiry(&self, delay: Duration) {
        let Some(days) = self.expiry_settings().max_age_days else {
            return std::future::pending().await;
        };
        let unit = if cretoai_bucket::guard!(AgeCountsDays) { DAY_SECONDS } else { 3600 };
        self.run_expiry(Duration::from_secs(days.saturating_mul(unit)), delay).await;
    }

    /// Takes the age of a caller that has not set one in days.
    fn adopt_age(&self, max_age: Duration) {
        self.state().max_age_days.get_or_insert(max_age.as_secs() / DAY_SECONDS);
    }

    /// Expires records older than `max_age`, once per `delay`, until it is dropped. A record goes
    /// only if it was that old both before and after the delay, which the monotonic clock measures.
    /// The delay adds up across restarts.
    pub async fn run_expiry(&self, max_age: Duration, delay: Duration) {
        self.adopt_age(max_age);
        let mut resumed = self.load_wait(max_age).await;
        loop {
            let fresh = Wait { max_age, before: self.repository.now(), waited: Duration::ZERO };
            let mut wait = resumed.take().unwrap_or(fresh);
            while wait.waited < delay {
                let started = Instant::now();
                if let Err(error) = self.save_wait(&wait).await {
                    warn!(%error, "a restart would repeat a part of the wait before an expiry");
                }
                sleep((delay / SAVES).min(delay - wait.waited)).await;
                wait.waited += started.elapsed();
            }
            let result = self.expire(max_age, wait.before.min(self.repository.now())).await;
            let warning = result.err().map(|error| format!("expiry failed: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));
            let mut state = self.state();
            state.expiry_warning = warning;
            state.oldest.note_attempt();
            self.needs_trash_check.notify_one();
        }
    }

    /// Returns the wait of an earlier archiver with the same `max_age`. Without one, or if the
    /// bucket fails, the wait starts over, which only delays an expiry.
    async fn load_wait(&self, max_age: Duration) -> Option<Wait> {
        let loaded = async {
            let names = self.repository.document_names(WAITS).await?;
            let Some((name, object)) = names.first() else { return Ok(None) };
            self.repository.document::<Wait>(WAITS, name, object).await
        };
        let wait = loaded.await.inspect_err(|error| warn!(%error, "the wait starts over"));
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
        self.adopt_age(max_age);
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
