//! A round uploads the new records, tells the nodes what they may prune, and schedules a merge.

use super::{
    context::{Context, ROUNDS},
    merger::{Merger, RoundOutcome},
    pool::NodePool,
    scrubber::Scrubber,
    uploader::Uploader,
    watermark,
};
use cretoai_bucket::BackupError;
use cretoai_control::archiver::{PruningStatus, WatermarkSource};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::warn;

/// The failures of the rounds, for the status.
#[derive(Default)]
pub(super) struct RoundState {
    /// The error of the last round.
    pub(super) error: Option<String>,
    /// The evidence of a rollback. It stays until a round succeeds.
    pub(super) rollback: Option<String>,
    /// The reason why nodes refuse the watermark.
    pub(super) refusal: Option<String>,
}

/// Runs one round at a time.
pub(super) struct Rounds {
    pub(super) context: Arc<Context>,
    pub(super) pool: Arc<NodePool>,
    pub(super) uploader: Arc<Uploader>,
    pub(super) scrubber: Arc<Scrubber>,
    pub(super) merger: Arc<Merger>,
    pub(super) state: Mutex<RoundState>,
    /// This lock is held during a round.
    pub(super) running: tokio::sync::Mutex<()>,
}

impl Rounds {
    pub(super) fn state(&self) -> MutexGuard<'_, RoundState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs rounds at a fixed interval and after each merge, until it is dropped.
    pub(super) async fn run(&self) {
        let mut ticks = interval((self.context.max_lag / ROUNDS).max(Duration::from_millis(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                // A fixed order keeps simulated runs reproducible.
                biased;
                _ = ticks.tick() => {}
                () = self.merger.merged.notified() => {}
            }

            // The bucket's own retries take minutes, and the status should not be silent.
            let mut round = std::pin::pin!(self.round());
            let result = match timeout(self.context.max_lag, &mut round).await {
                Ok(result) => result,
                Err(_) => {
                    self.state().error = Some("the bucket is slow or unreachable".into());
                    round.await
                }
            };
            if let Err(error) = result {
                warn!(%error, "archiving failed; retrying");
            }
        }
    }

    /// Runs one round. Returns false if the bucket needs a merge first.
    pub(super) async fn round(&self) -> Result<bool, BackupError> {
        let _running = self.running.lock().await;
        let mut result = self.uploader.upload().await;

        // Whatever keeps a round from reading the bucket may also have destroyed the backup.
        let has_failed = cretoai_bucket::guard!(WatermarkNeedsRound, result.is_err());
        let base = self.uploader.state().base.clone().filter(|_| !has_failed);
        let permit = base.as_ref().map(|base| &base.permit);
        let identity = self.scrubber.state().identity.clone();
        let source = WatermarkSource::Archiver;
        let nodes = watermark::send(&*self.pool.nodes, source, permit, identity).await;

        // More than a third of the nodes include an honest one.
        let includes_honest = |count: usize| 3 * count > nodes.len();
        let responses = || nodes.values().flatten();
        let required = responses().filter(|node| node.required).count();
        if base.is_none() && result.is_ok() && includes_honest(required) {
            result = self.context.repository.markers().require_whole_ledger().await.and(result);
        }

        // A node that has not responded counts as it did before.
        let silent = nodes.len() - responses().count();
        let may_require = nodes.is_empty() || includes_honest(required + silent);
        let did_require = self.merger.state().requires_archived;
        self.merger.state().requires_archived =
            includes_honest(required) || (did_require && may_require);

        let mut state = self.state();
        state.refusal = PruningStatus::refusal(responses());
        state.error = result.as_ref().err().map(ToString::to_string);
        match &result {
            Err(error @ BackupError::Diverged(_)) => state.rollback = Some(error.to_string()),
            Ok(true) => state.rollback = None,
            _ => {}
        }

        let blocked = responses().filter(|node| node.blocked).count();
        let outcome = RoundOutcome {
            base: base.map(|base| base.summary),
            is_stuck: matches!(result, Ok(false)),
            blocks_pruning: includes_honest(blocked) && state.refusal.is_none(),
            is_rollback: state.rollback.is_some(),
        };
        drop(state);

        self.merger.schedule(outcome);
        result
    }
}
