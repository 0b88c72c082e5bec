//! Logs cutoffs and accepted losses in the chain, where an auditor sees them.

use super::{live::LiveSource, rounds::Rounds};
use anyhow::{Result, anyhow, bail, ensure};
use cretoai_bucket::replay::{check::Check, timeline::TimelineView};
use cretoai_control::archiver::{CUTOFF_TOPIC, Cutoff, LOSS_TOPIC, Loss};
use cretoai_types::{Outcome, Payload};
use futures::TryStreamExt;
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

/// The number of rounds within which a logged entry has to reach the archive.
const ROUNDS: u32 = 3;
const LOG_TIMEOUT: Duration = Duration::from_secs(15);

/// An entry that the archiver has a node submit.
#[derive(Clone, Copy)]
pub(super) enum Announcement<'a> {
    Cutoff(&'a Cutoff),
    Loss(&'a Loss),
}

impl Announcement<'_> {
    fn topic_and_data(self) -> (&'static str, Vec<u8>) {
        match self {
            Self::Cutoff(cutoff) => (CUTOFF_TOPIC, cutoff.to_json()),
            Self::Loss(loss) => (LOSS_TOPIC, loss.to_json()),
        }
    }

    async fn submit(self, node: &dyn LiveSource) -> Result<()> {
        match self {
            Self::Cutoff(cutoff) => ensure!(node.log_cutoff(cutoff).await?, "it cannot write"),
            Self::Loss(loss) => ensure!(node.log_loss(loss).await?, "it cannot write"),
        }
        Ok(())
    }
}

impl Rounds {
    /// Runs a round, and returns the timeline after it.
    pub(super) async fn current_timeline(&self) -> Result<TimelineView> {
        for _ in 0..ROUNDS {
            ensure!(self.round().await?, "the archive is not up to date");
            // A merge that ends during the round discards its timeline.
            if let Some(timeline) = self.uploader.state().timeline.clone() {
                return Ok(timeline);
            }
        }
        bail!("a merge is under way")
    }

    /// Has one node after the other submit an entry, until it is in the archive.
    ///
    /// Only a certified record after the sequence `after` proves that, because a node may be
    /// Byzantine.
    pub(super) async fn announce(&self, entry: Announcement<'_>, after: u64) -> Result<()> {
        let mut failure = anyhow!("no address resolves");
        for (name, node) in self.pool.nodes.resolve().await {
            let logged = async {
                timeout(LOG_TIMEOUT, entry.submit(&*node)).await??;
                for _ in 0..ROUNDS {
                    if self.is_logged(entry, after).await? {
                        return Ok(());
                    }
                    sleep(self.context.max_lag / super::context::ROUNDS).await;
                }
                bail!("it did not reach the archive")
            };
            match logged.await {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.context(format!("{name} did not log it")),
            }
        }
        Err(failure)
    }

    /// Runs a round, and returns whether the archive has executed `entry` after the sequence
    /// `after`.
    async fn is_logged(&self, entry: Announcement<'_>, after: u64) -> Result<bool> {
        let repository = &self.context.repository;
        let mut timeline = self.current_timeline().await?;
        repository.pages().load_records(&mut timeline.manifest, after..=u64::MAX).await?;

        let (name, data) = entry.topic_and_data();
        let is_entry = |(payload, outcome): (&Payload, &Outcome)| {
            *outcome == Outcome::Executed
                && payload.topic.as_ref().is_some_and(|topic| topic.as_str() == name)
                && payload.data == data
        };

        let TimelineView { id, manifest, lineage, .. } = &timeline;
        let index = manifest.count_through(after);
        let mut check = Check::of(id, manifest, lineage)?.skip(index);
        let mut contents = pin!(timeline.contents(repository, index));
        let mut found = false;
        while !found && let Some((segment, content)) = contents.try_next().await? {
            check.visit(&segment, &content, |step| {
                found |= step.vertex.is_some_and(|signed| {
                    let payloads = signed.vertex.payloads().map(|(_, payload)| payload);
                    payloads.zip(&signed.outcomes).any(is_entry)
                }) || step.unsigned.is_some_and(|unsigned| {
                    unsigned.vertex.payloads.iter().zip(&unsigned.outcomes).any(is_entry)
                });
            })?;
        }
        Ok(found)
    }
}
