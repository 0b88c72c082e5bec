//! The metrics that a store updates. Their owner names and registers them.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge};

/// Handles to the metrics of a store. Clones share their values.
#[derive(Clone)]
pub struct StoreMetrics {
    /// Vertices written to the database.
    pub vertices_stored: IntCounter,
    /// Vertices read from the database.
    pub vertices_read: IntCounter,
    /// Links between vertices written to the database.
    pub edges_stored: IntCounter,
    /// The duration of each synced write, in seconds.
    pub rocksdb_write: Histogram,
    /// Bytes of segments that the scrub has read.
    pub scrub_bytes: IntCounter,
    /// When the last scrub completed, in Unix seconds.
    pub scrub_completed: IntGauge,
}

impl StoreMetrics {
    /// Creates metrics that no registry exports, for offline tools and tests.
    ///
    /// # Errors
    /// Prometheus rejected a metric.
    pub fn unregistered() -> prometheus::Result<Self> {
        let counter = |name| IntCounter::new(name, name);
        Ok(Self {
            vertices_stored: counter("stored")?,
            vertices_read: counter("read")?,
            edges_stored: counter("edges")?,
            rocksdb_write: Histogram::with_opts(HistogramOpts::new("write", "write"))?,
            scrub_bytes: counter("scrubbed")?,
            scrub_completed: IntGauge::new("completed", "completed")?,
        })
    }

    pub(crate) fn show_scrub_completed(&self, time_ms: Option<u64>) {
        self.scrub_completed.set(i64::try_from(time_ms.unwrap_or(0) / 1_000).unwrap_or(i64::MAX));
    }
}

impl AsRef<Self> for StoreMetrics {
    fn as_ref(&self) -> &Self {
        self
    }
}
