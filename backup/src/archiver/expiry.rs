//! Expires the oldest records of the bucket.
//!
//! The steps are: log the cutoff in the chain, find it in the archive, and store it in the bucket.
//! The next merge then starts after it, and pruning removes what no backup names. Each step leaves
//! all verified backups whole, so the archiver may be killed at any time.

use super::Archiver;
use crate::{manifest::owner, timeline::Timeline, verify::Check};
use anyhow::{Context, Result, anyhow, bail, ensure};
use cretoai_control::archiver::{CUTOFF_TOPIC, Cutoff};
use cretoai_types::{Outcome, Payload};
use futures::TryStreamExt;
use jiff::Timestamp;
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Rounds within which a logged cutoff has to reach the archive.
const ROUNDS: u32 = 3;
const LOG_TIMEOUT: Duration = Duration::from_secs(15);

impl Archiver {
    /// Expires records older than `max_age`, once per `delay`, until it is dropped. A record goes
    /// only if it was that old both before and after the delay, which the monotonic clock measures.
    pub async fn run_expiry(&self, max_age: Duration, delay: Duration) {
        loop {
            let before = Timestamp::now();
            sleep(delay).await;
            let result = self.expire(max_age, before.min(Timestamp::now())).await;
            let warning = result.err().map(|error| format!("no records expire: {error:#}"));
            warning.iter().for_each(|warning| warn!("{warning}"));
            self.state().expiry_warning = warning;
        }
    }

    /// Advances the cutoff past the objects that are older than `max_age` by the earliest of three
    /// clocks: `now`, chain time and the bucket's. Returns the cutoff if it has moved.
    ///
    /// # Errors
    /// A backup is held, the archive is not current, or no node logged the cutoff.
    pub async fn expire(&self, max_age: Duration, now: Timestamp) -> Result<Option<Cutoff>> {
        let timeline = self.current_timeline().await?;
        let Some(cutoff) = self.next_cutoff(&timeline, max_age, now).await? else {
            return Ok(None);
        };
        self.check_holds().await?;
        self.check_exclusive().await?;
        self.log_cutoff(&cutoff, timeline.manifest.sequence).await?;
        self.check_holds().await?;
        self.repository.put_cutoff(&cutoff).await?;
        info!(sequence = cutoff.sequence, "records expired");
        self.state().has_expired_segments = true;
        Ok(Some(cutoff))
    }

    async fn current_timeline(&self) -> Result<Timeline> {
        ensure!(self.round().await?, "the archive is not up to date");
        self.state().timeline.clone().context("a merge is under way")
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

    async fn next_cutoff(
        &self,
        timeline: &Timeline,
        max_age: Duration,
        now: Timestamp,
    ) -> Result<Option<Cutoff>> {
        let (repository, manifest) = (&self.repository, &timeline.manifest);
        let now = now
            .min(timeline.end_time(repository).await?)
            .min(repository.published_at(&timeline.id).await?);
        let max_age_ms = max_age.as_millis().try_into()?;
        let before_ms = u64::try_from(now.as_millisecond())?.saturating_sub(max_age_ms);
        let merged = manifest.segments.len() - timeline.increments.len();
        // An extract from the cutoff on needs the record before it, so one more object stays.
        let old = timeline.count_before(repository, before_ms).await?.min(merged);
        let last = old.checked_sub(2).and_then(|index| manifest.segments.get(index));
        // Only a later cutoff replaces the stored one, even if that is of another history.
        let stored = repository.cutoff(&self.cluster).await?.map_or(0, |it| it.sequence);
        Ok(last.filter(|segment| segment.last > stored).map(|segment| Cutoff {
            chain_id: self.chain_id.to_string(),
            cluster: owner(&self.cluster).to_owned(),
            sequence: segment.last,
            chain_hash: segment.chain_hash.to_string(),
            before_ms,
            max_age_seconds: max_age.as_secs(),
        }))
    }

    /// Has a node submit the cutoff. Only a certified record after the sequence `after` is proof of
    /// that, because the node may be Byzantine.
    async fn log_cutoff(&self, cutoff: &Cutoff, after: u64) -> Result<()> {
        let mut failure = anyhow!("no address resolves");
        for (name, node) in self.nodes.resolve().await {
            let logged = async {
                ensure!(timeout(LOG_TIMEOUT, node.log_cutoff(cutoff)).await??, "upgrade it to 0.3");
                for _ in 0..ROUNDS {
                    if self.is_logged(cutoff, after).await? {
                        return Ok(());
                    }
                    sleep(self.max_lag / super::ROUNDS).await;
                }
                bail!("it did not reach the archive")
            };
            match logged.await {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.context(format!("{name} did not log the cutoff")),
            }
        }
        Err(failure)
    }

    async fn is_logged(&self, cutoff: &Cutoff, after: u64) -> Result<bool> {
        let (timeline, data) = (self.current_timeline().await?, cutoff.to_json());
        let is_cutoff = |(payload, outcome): (&Payload, &Outcome)| {
            *outcome == Outcome::Executed
                && payload.topic.as_ref().is_some_and(|topic| topic.as_str() == CUTOFF_TOPIC)
                && payload.data == data
        };
        let Timeline { id, manifest, lineage, .. } = &timeline;
        let index = manifest.segments.partition_point(|segment| segment.last <= after);
        let mut check = Check::begin(id, manifest, lineage)?.skip(index);
        let (mut contents, mut found) = (pin!(timeline.contents(&self.repository, index)), false);
        while !found && let Some((segment, content)) = contents.try_next().await? {
            check.visit(&segment, &content, |taken| {
                found |= taken.vertex.is_some_and(|it| {
                    it.vertex.payloads().map(|it| it.1).zip(&it.outcomes).any(is_cutoff)
                }) || taken
                    .unsigned
                    .is_some_and(|it| it.vertex.payloads.iter().zip(&it.outcomes).any(is_cutoff));
            })?;
        }
        Ok(found)
    }
}
