//! The limit on the concurrent requests of one address.
//!
//! It counts requests, not connections. An HTTP/1.1 client opens a connection whenever all of its
//! others are busy, and refusing a connection costs about as much as serving a request. A 503 on a
//! connection that stays open is cheap, and gives the client no reason to open more.

use crate::{
    body::{Arriving, discard},
    refusal,
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response, header::EXPECT};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest request body that is discarded to keep its connection open.
const MAX_DISCARDED: usize = 256 << 10;

/// One permit for each request that an address may have in flight.
#[derive(Debug)]
pub(crate) struct Quota {
    permits: Arc<Semaphore>,
    /// When an attempt to free a permit last failed.
    exhausted: Mutex<Option<Instant>>,
}

impl Quota {
    pub(crate) fn new(requests: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(requests.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self { permits, exhausted: Mutex::default() })
    }

    pub(crate) fn available(&self) -> usize {
        self.permits.available_permits()
    }

    /// Takes a permit, if need be one that `evict` frees. That scans all connections of the
    /// address, so after a failure it is skipped for `backoff`.
    pub(crate) fn acquire(
        &self,
        backoff: Duration,
        evict: impl FnOnce() -> bool,
    ) -> Option<OwnedSemaphorePermit> {
        let acquire = || Arc::clone(&self.permits).try_acquire_owned().ok();
        acquire().or_else(|| {
            let mut exhausted = self.exhausted.lock().unwrap_or_else(PoisonError::into_inner);
            if exhausted.is_none_or(|at| at.elapsed() >= backoff) {
                *exhausted = (!evict()).then(Instant::now);
            }
            acquire()
        })
    }
}

/// Refuses an HTTP/1.1 request. Its connection is reusable if the body arrives within `limit`.
pub(crate) async fn shed(request: Request<Arriving>, limit: Duration) -> Response<Full<Bytes>> {
    // Reading would send 100 Continue.
    if !request.headers().contains_key(EXPECT) {
        discard(request.into_body(), MAX_DISCARDED, limit).await;
    }
    refusal::of_request().map(Full::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_eviction_is_not_repeated_during_the_backoff() {
        let (quota, hour) = (Quota::new(1), Duration::from_secs(3_600));
        let mut held = quota.acquire(hour, || false);
        assert!(quota.acquire(hour, || false).is_none());
        assert!(quota.acquire(hour, || held.take().is_some()).is_none());
        assert!(quota.acquire(Duration::ZERO, || held.take().is_some()).is_some());
    }
}
