//! Ends blocking work whose request has been dropped.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Sets a flag when it is dropped with the future of a request.
#[derive(Debug, Default)]
pub struct CancelOnDrop(Arc<AtomicBool>);

impl CancelOnDrop {
    /// Returns the flag, for the work to poll.
    #[must_use]
    pub fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
