//! Counts the costly steps of reading and writing blocks, in the whole process.
//!
//! Tests bound the work of a read or a seal by these counts, which do not depend on the machine.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(crate) static DECOMPRESSIONS: AtomicU64 = AtomicU64::new(0);
pub(crate) static DIGESTS: AtomicU64 = AtomicU64::new(0);

/// The work that was done on blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Work {
    /// The number of block bodies that were decompressed.
    pub decompressions: u64,
    /// The number of events whose SHA-256 was computed.
    pub digests: u64,
}

/// Returns the work since the last call.
pub fn take() -> Work {
    Work { decompressions: DECOMPRESSIONS.swap(0, Relaxed), digests: DIGESTS.swap(0, Relaxed) }
}
