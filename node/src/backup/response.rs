//! The body of a response with records: its size, and its rate while the chain is deciding.

use crate::{
    metrics::Metrics,
    storage::{Signatures, Storage, StorageError},
};
use bytes::Bytes;
use cretoai_archive::Block;
use cretoai_control::archive::{MAX_UNCERTIFIED, SEGMENT};
use cretoai_types::{CheckpointCertificate, Sequence};
use std::{
    io,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

/// The bytes of one read, and the shortest time for it unless the chain is idle: 64 MiB a second.
const CHUNK: usize = 1 << 20;
const CHUNK_TIME: Duration = Duration::from_micros(15_625);
/// A block counts as at least this many bytes, since even a tiny one may hold 256 KiB of frames.
const MIN_BLOCK_COST: usize = 16 << 10;

/// The pause after a read that took so long. A chain that pauses signs a checkpoint of its last
/// record after a second. Until then its clients come first.
fn pause(metrics: &Metrics, took: Duration) -> Duration {
    let is_idle = metrics.sequence.get() == metrics.stable_sequence.get();
    if is_idle { Duration::ZERO } else { CHUNK_TIME.saturating_sub(took) }
}

/// Limits the rate of a blocking reader.
pub(super) struct Pacer {
    metrics: Arc<Metrics>,
    began: Instant,
    bytes: usize,
}

impl Pacer {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, began: Instant::now(), bytes: 0 }
    }

    /// Counts bytes. After each chunk it pauses and returns true.
    pub(super) fn count(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes < CHUNK {
            return false;
        }
        std::thread::sleep(pause(&self.metrics, self.began.elapsed()));
        (self.began, self.bytes) = (Instant::now(), 0);
        true
    }
}

/// A body that a blocking thread writes in chunks.
pub(super) struct Response {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    chunk: Vec<u8>,
    pacer: Pacer,
}

impl Response {
    pub(super) fn new(pacer: Pacer) -> (Self, mpsc::Receiver<io::Result<Bytes>>) {
        let (chunks, receiver) = mpsc::channel(2);
        (Self { chunks, chunk: Vec::new(), pacer }, receiver)
    }

    /// Adds bytes that count as `cost` towards the rate. Returns whether the reader is still there.
    pub(super) fn write(&mut self, bytes: &[u8], cost: usize) -> bool {
        self.chunk.extend_from_slice(bytes);
        !self.pacer.count(cost) || self.flush()
    }

    fn flush(&mut self) -> bool {
        let chunk = std::mem::take(&mut self.chunk);
        chunk.is_empty() || self.chunks.blocking_send(Ok(chunk.into())).is_ok()
    }

    /// Ends the body. After an error it is aborted, so that no reader takes it for complete.
    pub(super) fn finish(mut self, result: Result<(), String>) {
        let is_delivered = match result {
            Ok(()) => self.flush(),
            Err(error) => {
                tracing::error!(error, "the archive cannot be read");
                self.chunks.blocking_send(Err(io::Error::other(error))).is_ok()
            }
        };
        if !is_delivered {
            tracing::debug!("the archive reader disconnected before the end of the response");
        }
    }
}

/// Passes the blocks of one response to `write`, each with its cost, until that returns false. The
/// response starts with `records` and ends at a certificate. `end` is that of the last record,
/// which the store may no longer have.
pub(super) fn write_blocks(
    storage: &Storage,
    records: RangeInclusive<Sequence>,
    end: Option<&CheckpointCertificate>,
    mut write: impl FnMut(&Block, usize) -> bool,
) -> Result<(), StorageError> {
    let (mut total, mut result) = (0, Ok(()));
    storage.exporter().blocks(*records.start(), *records.end(), Signatures::None, |block| {
        let block = match block.certified_by(end) {
            Ok(block) => block,
            Err(error) => {
                result = Err(storage.exporter().encoding_failed(error));
                return false;
            }
        };
        let (info, cost) = (block.info(), block.as_bytes().len().max(MIN_BLOCK_COST));
        total += cost;
        let limit = if info.certified { SEGMENT } else { MAX_UNCERTIFIED };
        write(&block, cost) && !(info.ends_record() && total >= limit)
    })?;
    result
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_rate_is_bounded_until_a_checkpoint_covers_the_last_record() {
        let metrics = Metrics::new().unwrap();
        let took = CHUNK_TIME / 4;
        for (sequence, stable, wanted) in
            [(64, 64, Duration::ZERO), (65, 64, CHUNK_TIME - took), (65, 65, Duration::ZERO)]
        {
            metrics.sequence.set(sequence);
            metrics.stable_sequence.set(stable);
            assert_eq!(pause(&metrics, took), wanted, "{sequence}");
        }
    }
}
