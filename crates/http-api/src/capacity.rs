//! The memory and the decoders that intake requests share.

use cretoai_serve::Budget;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bytes of requests that are being received or stored, all callers together.
const BUDGET: usize = 192 << 20;
/// Requests that are decoded at a time. Their memory is charged only once its size is known.
const DECODERS: usize = 2;

/// The resources that intake requests share.
pub(crate) struct Capacity {
    pub(crate) budget: Arc<Budget>,
    pub(crate) decoders: Arc<Semaphore>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { budget: Budget::new(BUDGET), decoders: Arc::new(Semaphore::new(DECODERS)) }
    }
}
