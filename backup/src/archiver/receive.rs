//! Receives the anchor logs and the history of an earlier destination.
//!
//! Invariant: the archiver signs no anchor until those logs have stopped growing and are copied,
//! because it would fork them. Records are archived meanwhile.

use super::Archiver;
use anyhow::{Result, anyhow};
use cretoai_bucket::{
    commands::copy::{copy_settled_anchor_logs, receive_history},
    inventory::Inventory,
    repository::Repository,
};
use std::{
    sync::{MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::sleep;
use tracing::{info, warn};

const KEEP: &str = "keep the earlier destination";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The backoff after a failure doubles up to this many times the permitted lag.
const MAX_BACKOFF_LAGS: u32 = 5;

/// The progress of the copy from an earlier destination.
#[derive(Default)]
pub(super) struct Reception {
    /// The reason why that destination is still needed.
    pub(super) pending: Option<String>,
    /// Whether its anchor logs are yet to be copied. Until then, no anchor is signed.
    pub(super) awaits_anchor_logs: bool,
    /// Whether its whole history has been copied.
    pub(super) is_complete: bool,
}

impl Archiver {
    pub(super) fn reception(&self) -> MutexGuard<'_, Reception> {
        self.reception.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the task that copies the history of an earlier destination, and ends once that may
    /// be retired. From this call until then, the status is degraded and says to keep it.
    ///
    /// The anchor logs count as complete once they have not grown for `settle`. If `source` is the
    /// error of invalid settings, the status reports it, and the task never ends.
    pub fn receive_from(
        &self,
        source: Result<Repository>,
        settle: Duration,
    ) -> impl Future<Output = ()> {
        let pending = Some(format!("{KEEP} until its history is copied"));
        *self.reception() = Reception { pending, awaits_anchor_logs: true, is_complete: false };
        self.age.state().awaits_history = true;

        async move {
            let mut backoff = self.context.max_lag / super::context::ROUNDS;
            loop {
                let result = match &source {
                    Ok(source) => self.receive_once(source, settle).await,
                    Err(error) => Err(anyhow!("{error:#}")),
                };
                let Err(error) = result else { break };

                let message = format!("{KEEP}; copying its history failed: {error:#}");
                warn!("{message}");
                self.reception().pending = Some(message);

                sleep(backoff).await;
                backoff = (backoff * 2).min(self.context.max_lag * MAX_BACKOFF_LAGS);
            }

            self.take_inventory().await;
            // The history has brought older records, and the log of the ages.
            self.age.state().awaits_history = false;
            if let Err(error) = self.age.review_again().await {
                warn!(%error, "the age is reviewed again before the next expiry");
            }
            *self.reception() = Reception { is_complete: true, ..Reception::default() };
            info!("the earlier destination's history is copied");
        }
    }

    /// Makes one attempt to copy the anchor logs, and then the history once the archive is current.
    async fn receive_once(&self, source: &Repository, settle: Duration) -> Result<()> {
        source.indexes().forget_listings();
        if self.reception().awaits_anchor_logs {
            let inventory = Inventory::open_source(source).await?;
            inventory.record_start_in(&self.context.repository).await?;
            copy_settled_anchor_logs(&inventory, &self.context.repository, settle).await?;
            self.reception().awaits_anchor_logs = false;
        }

        // The rounds report why the first backup fails.
        while self.uploader.state().complete_at.is_none() {
            sleep(POLL_INTERVAL).await;
        }

        let timeline = self.rounds.current_timeline().await?;
        Ok(receive_history(source, &self.context.repository, &timeline).await?)
    }
}
