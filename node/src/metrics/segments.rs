//! The metrics of sealed history.

use super::{MetricsError, counter, gauge};
use prometheus::{IntCounter, IntGauge, Registry};

/// The segments of the store, and the progress of sealing.
pub struct SegmentMetrics {
    /// Segment files.
    pub count: IntGauge,
    /// Their size.
    pub bytes: IntGauge,
    /// Those that are damaged or missing.
    pub damaged: IntGauge,
    /// The newest sealed record.
    pub sealed_sequence: IntGauge,
    /// Certified records that are not sealed yet.
    pub backlog: IntGauge,
    /// Failed steps of sealing.
    pub errors: IntCounter,
}

impl SegmentMetrics {
    pub(super) fn new(r: &Registry) -> Result<Self, MetricsError> {
        Ok(Self {
            count: gauge(r, "cretoai_segments", "Segment files of sealed records")?,
            bytes: gauge(r, "cretoai_segment_bytes", "Bytes of all segment files")?,
            damaged: gauge(r, "cretoai_segments_damaged", "Segments that are damaged or missing")?,
            sealed_sequence: gauge(r, "cretoai_sealed_sequence", "The newest sealed sequence")?,
            backlog: gauge(
                r,
                "cretoai_seal_backlog_records",
                "Certified records that are not sealed yet",
            )?,
            errors: counter(
                r,
                "cretoai_seal_errors_total",
                "Failed attempts to seal or merge segments",
            )?,
        })
    }
}
