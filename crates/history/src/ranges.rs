//! Sends range requests. It joins ranges that are close, and bounds the requests in flight.

use bytes::Bytes;
use cretoai_bucket::{BackupError, repository::Repository};
use futures::future::{Either, select, try_join_all};
use object_store::path::Path;
use std::{io, ops::Range, pin::pin, sync::Arc};
use tokio::{runtime::Handle, sync::Semaphore};

/// The most range requests of a reader that are in flight.
const MAX_IN_FLIGHT: usize = 128;
/// Ranges with at most this many bytes between them share a request.
pub(crate) const MAX_GAP: u64 = 16 << 10;

/// Sorts ranges, and joins those with at most `gap` between them.
pub(crate) fn coalesce(mut ranges: Vec<Range<u64>>, gap: u64) -> Vec<Range<u64>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, current| {
        let is_close = next.start <= current.end.saturating_add(gap);
        if is_close {
            current.end = current.end.max(next.end);
        }
        is_close
    });
    ranges
}

/// Limits the range requests of one reader to [`MAX_IN_FLIGHT`].
#[derive(Clone)]
pub(crate) struct Requests(Arc<Semaphore>);

impl Default for Requests {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_IN_FLIGHT)))
    }
}

impl Requests {
    /// Reads several ranges of an object at the same time.
    pub(crate) async fn read(
        &self,
        repository: &Repository,
        path: &Path,
        ranges: Vec<Range<u64>>,
    ) -> Result<Vec<Bytes>, BackupError> {
        let read = |range| async move {
            let _permit = self.0.acquire().await;
            repository.dir().read_range(path, range).await
        };
        try_join_all(Vec::from_iter(ranges.into_iter().map(read))).await
    }
}

/// Lets threads wait for requests until their results are no longer needed.
pub(crate) struct Waiter<'a> {
    runtime: &'a Handle,
    /// A semaphore without permits, which is closed to wake all threads.
    end: Semaphore,
}

impl<'a> Waiter<'a> {
    pub(crate) fn new(runtime: &'a Handle) -> Self {
        Self { runtime, end: Semaphore::new(0) }
    }

    /// Blocks until `work` is done. After [`Self::end`], it fails with
    /// [`io::ErrorKind::Interrupted`].
    pub(crate) fn wait<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        match self.runtime.block_on(select(pin!(self.end.acquire()), pin!(work))) {
            Either::Left(_) => Err(io::ErrorKind::Interrupted.into()),
            Either::Right((result, _)) => Ok(result),
        }
    }

    /// Interrupts all current and future waits.
    pub(crate) fn end(&self) {
        self.end.close();
    }
}
