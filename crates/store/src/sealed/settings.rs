//! The thresholds of sealing.

/// When records are sealed, and how large segments grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealing {
    /// Certified records are sealed once there are this many.
    pub records: u64,
    /// Fewer are sealed once the oldest is this old, in milliseconds.
    pub age_ms: u64,
    /// Merging grows a segment up to this size, in bytes.
    pub segment_bytes: u64,
    /// The free space reserve, in bytes. Merging leaves all of it free. Sealing, which frees
    /// space, may briefly use half.
    pub reserve: u64,
}

impl Default for Sealing {
    fn default() -> Self {
        Self { records: 1_024, age_ms: 3_600_000, segment_bytes: 64 << 20, reserve: 0 }
    }
}
