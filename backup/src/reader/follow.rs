//! Keeps the reader's catalog current, with few listings while nobody reads.
//!
//! A refresh lists eight directories, and object stores bill each listing. So a reader without
//! requests goes idle, and only watches what changes its range: verified backups and withdrawals.
//! A gateway sends it no request for records outside that range, so none would wake it.
//!
//! Invariant: a request that reads never gets a catalog whose refresh ended more than
//! [`REFRESH_INTERVAL`] before the next one began. An idle reader refreshes before it responds, so
//! it obeys a new erasure order as soon as a busy one does.

use super::Reader;
use cretoai_http_api::{ApiError, history::HistoryFault};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while the reader is not ready.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The interval at which an idle reader looks for other backups, which change its range.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Once records have expired, every so many of those polls also look for a withdrawn cutoff.
const POLLS_PER_WITHDRAWAL_CHECK: u32 = 4;
/// The interval at which an idle reader refreshes all the same, so that its status shows new holes.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// The interval between two reads of the damaged objects that the reader could not mark.
const RECHECK_INTERVAL: Duration = Duration::from_mins(5);
/// The time for which a request waits for the refresh of an idle reader.
const WAKE_TIMEOUT: Duration = Duration::from_secs(8);

/// Whether a reader is in use.
#[derive(Default)]
pub(super) struct Activity {
    /// Whether a request has arrived since the last refresh began.
    has_request: AtomicBool,
    is_idle: watch::Sender<bool>,
    wake: Notify,
}

impl Reader {
    /// Notes a request that reads records or orders, and waits until an idle reader has refreshed.
    pub(super) async fn wake(&self) -> Result<(), ApiError> {
        let Activity { has_request, is_idle, wake } = &self.activity;
        has_request.store(true, Ordering::Relaxed);
        let mut is_idle = is_idle.subscribe();
        if *is_idle.borrow() {
            wake.notify_one();
            // The old catalog may lack an order, so it must not serve in the meantime.
            if timeout(WAKE_TIMEOUT, is_idle.wait_for(|is_idle| !is_idle)).await.is_err() {
                return Err(HistoryFault::Unavailable.error("the bucket is slow"));
            }
        }
        Ok(())
    }

    /// Refreshes until it is dropped.
    pub async fn follow(&self) {
        let (activity, mut rechecked_at) = (&self.activity, None::<Instant>);
        loop {
            if rechecked_at.is_none_or(|at| at.elapsed() >= RECHECK_INTERVAL) {
                rechecked_at = Some(Instant::now());
                if let Err(error) = self.archive.repository().blobs().recheck_unmarked().await {
                    tracing::warn!(%error, "cannot tell whether damaged objects were repaired");
                }
            }
            activity.has_request.store(false, Ordering::Relaxed);
            // A large catalog takes long to rebuild, and requests wait only for new orders.
            let end_idleness = || {
                activity.is_idle.send_replace(false);
            };
            self.refresh_and(end_idleness).await;
            end_idleness();
            let is_whole = self.catalog().map(|catalog| catalog.problem.is_none()).ok();
            sleep(if is_whole.is_some() { REFRESH_INTERVAL } else { RETRY_INTERVAL }).await;
            if is_whole == Some(true) && !activity.has_request.load(Ordering::Relaxed) {
                activity.is_idle.send_replace(true);
                tokio::select! {
                    () = activity.wake.notified() => {}
                    _ = timeout(IDLE_REFRESH_INTERVAL, self.await_other_range()) => {}
                }
            }
        }
    }

    /// Returns once the bucket may have another range than the catalog, or cannot be listed.
    async fn await_other_range(&self) {
        let mut polls = 0;
        while let Ok(verified) = self.archive.verified_markers().await
            && verified == self.markers.lock().await.verified
        {
            polls += 1;
            if polls % POLLS_PER_WITHDRAWAL_CHECK == 0 && self.may_have_withdrawal().await {
                return;
            }
            sleep(IDLE_POLL_INTERVAL).await;
        }
    }

    async fn may_have_withdrawal(&self) -> bool {
        let known = self.markers.lock().await;
        self.catalog().is_ok_and(|catalog| catalog.range.expired)
            && !matches!(self.archive.has_new_withdrawal(&known).await, Ok(false))
    }
}
