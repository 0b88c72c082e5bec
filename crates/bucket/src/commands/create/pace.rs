//! Requires a minimum rate of a node, so that one slow or Byzantine node cannot hold up a backup.

use crate::BackupError;
use bytes::Bytes;
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The minimum rate, in bytes per second.
const MIN_RATE: u32 = 64 << 10;

/// A token bucket of time: waiting for the node spends it, and each byte earns some back.
pub(super) struct Pace {
    node: String,
    grace: Duration,
    credit: Mutex<Duration>,
}

impl Pace {
    pub(super) fn new(node: &str, grace: Duration) -> Self {
        Self { node: node.to_owned(), grace, credit: Mutex::new(grace) }
    }

    fn credit(&self) -> MutexGuard<'_, Duration> {
        self.credit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a response for as long as the credit lasts. Calls must not overlap.
    pub(super) async fn read(
        &self,
        response: impl Future<Output = Result<Bytes, BackupError>>,
    ) -> Result<Bytes, BackupError> {
        let credit = *self.credit();
        let started = Instant::now();
        let Ok(response) = timeout(credit, response).await else {
            let node = self.node.clone();
            let seconds = self.grace.as_secs();
            return Err(BackupError::SlowNode { node, seconds, rate: MIN_RATE });
        };

        let bytes = response.as_ref().map_or(0, Bytes::len);
        let earned = Duration::from_secs(bytes as u64) / MIN_RATE;
        *self.credit() = (credit.saturating_sub(started.elapsed()) + earned).min(self.grace);
        response
    }
}
