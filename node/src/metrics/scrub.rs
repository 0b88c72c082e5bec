//! The scrub and the healing of segments.

use super::{MetricsError, counter, gauge};
use prometheus::{IntCounter, IntGauge, Registry};

/// The progress of the scrub, and the results of healing.
pub struct ScrubMetrics {
    /// Bytes of segments that the scrub has read.
    pub bytes: IntCounter,
    pub(super) completed: IntGauge,
    /// Damaged segments that were replaced.
    pub healed: IntCounter,
    /// Attempts in which no peer supplied a damaged segment.
    pub heal_failures: IntCounter,
}

impl ScrubMetrics {
    pub(super) fn new(r: &Registry) -> Result<Self, MetricsError> {
        Ok(Self {
            bytes: counter(
                r,
                "cretoai_scrub_bytes_total",
                "Bytes of segments that the scrub read",
            )?,
            completed: gauge(
                r,
                "cretoai_scrub_completed_timestamp_seconds",
                "Unix time at which the scrub last finished reading all segments; 0 if never",
            )?,
            healed: counter(
                r,
                "cretoai_segments_healed_total",
                "Damaged segments that were replaced with records from a peer",
            )?,
            heal_failures: counter(
                r,
                "cretoai_segment_heal_failures_total",
                "Attempts in which no peer supplied the records of a damaged segment",
            )?,
        })
    }
}
