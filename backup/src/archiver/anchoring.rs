//! Anchors the archive's head at a fixed interval, also on an idle chain. Otherwise a pause in
//! anchoring, which can hide a rollback, would look like a quiet hour.

use super::Archiver;
use crate::anchors::Anchorer;
use anyhow::{Context, Result, anyhow, ensure};
use cretoai_bucket::replay::{check::Check, timeline::TimelineView};
use cretoai_types::{Hash, Outcome, Proposal};
use cretoai_verify::anchor::Anchor;
use futures::TryStreamExt;
use std::{pin::pin, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const TIMEOUT: Duration = Duration::from_secs(240);
/// How far the archive may exceed its permitted lag and still be anchored.
const GRACE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Archiver {
    /// Anchors until it is dropped. A failure holds up neither archiving nor the chain.
    pub async fn run_anchoring(&self, anchorer: &Anchorer, interval: Duration) {
        let mut cached = None;
        loop {
            let next = Instant::now() + interval;
            let result = timeout(TIMEOUT, self.anchor(anchorer, &mut cached)).await;
            let result =
                result.unwrap_or_else(|_| Err(anyhow!("the bucket is slow or unreachable")));

            let error = result.err().map(|error| format!("{error:#}"));
            error.iter().for_each(|error| tracing::warn!(error, "anchoring failed; retrying"));
            anchorer.status().error = error;
            sleep_until(next).await;
        }
    }

    /// Anchors the end of the archive once, provided that the archive is current.
    ///
    /// `cached` is the last anchor, with the chain hash at the end of the timeline that it was
    /// found in.
    async fn anchor(&self, anchorer: &Anchorer, cached: &mut Option<(Hash, Anchor)>) -> Result<()> {
        let is_held = self.reception().awaits_anchor_logs;
        ensure!(!is_held, "waiting for the anchor log of the earlier destination");

        let deadline = Instant::now() + self.context.max_lag;
        while !self.is_current() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }

        let timeline = self.uploader.state().timeline.clone().context("nothing is archived yet")?;
        let lineage: Vec<_> =
            timeline.lineage.0.iter().map(|chain| chain.genesis.genesis.chain_id()).collect();
        let is_current = self.is_current();
        anchorer.open(&lineage).await?;
        ensure!(is_current, "the archive is not up to date");

        let anchor = match *cached {
            Some((end, anchor)) if end == timeline.manifest.chain_hash => anchor,
            _ => self.newest_anchor(timeline.clone()).await?,
        };
        *cached = Some((timeline.manifest.chain_hash, anchor));
        anchorer.anchor(anchor, self.context.repository.now().as_millisecond().try_into()?).await
    }

    /// Returns whether most nodes have lately confirmed the end of the timeline. Without that, an
    /// anchor would claim that a chain is idle which may only be out of reach.
    fn is_current(&self) -> bool {
        let state = self.uploader.state();
        state.timeline.is_some()
            && state.complete_at.is_some_and(|at| at.elapsed() <= self.context.max_lag + GRACE)
    }

    /// Returns the anchor for the newest record that executed a payload, or for the genesis if
    /// there is none. Only such a record can end an extract.
    ///
    /// It replays one segment after the other, newest first.
    async fn newest_anchor(&self, mut timeline: TimelineView) -> Result<Anchor> {
        let repository = &self.context.repository;
        let mut sequence = timeline.manifest.sequence;
        while sequence > timeline.opening() && sequence >= timeline.manifest.first() {
            repository.pages().load_records(&mut timeline.manifest, sequence..=sequence).await?;
            let TimelineView { id, manifest, lineage, .. } = &timeline;
            let index = manifest.index_of(sequence);
            sequence =
                manifest.parts[..index].last().map_or(0, |before| before.last().min(sequence - 1));

            let mut contents = pin!(timeline.contents(repository, index));
            let (segment, content) = contents.try_next().await?.context("a segment is missing")?;

            let mut newest = None;
            let mut has_executed = false;
            Check::of(id, manifest, lineage)?.skip(index).visit(&segment, &content, |step| {
                has_executed |=
                    step.vertex.is_some_and(|signed| signed.outcomes.contains(&Outcome::Executed))
                        || step
                            .unsigned
                            .is_some_and(|unsigned| unsigned.outcomes.contains(&Outcome::Executed));
                if let Some(finished) = step.finished.filter(|_| std::mem::take(&mut has_executed))
                {
                    let Proposal { sequence, time_ms, .. } = finished.record.proposal;
                    let chain_id = finished.domain.chain_id;
                    let chain_hash = finished.record.chain_hash(&finished.domain);
                    newest = Some(Anchor::new(chain_id, sequence, chain_hash, time_ms));
                }
            })?;
            if let Some(anchor) = newest.filter(|anchor| anchor.chain_id == self.context.chain_id) {
                return Ok(anchor);
            }
        }

        let chain = timeline.lineage.0.last().context("the lineage is empty")?;
        Ok(Anchor::of_genesis(&chain.genesis.genesis))
    }
}
