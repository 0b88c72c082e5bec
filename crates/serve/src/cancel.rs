//! Ends blocking work whose request has been dropped.

use crate::exchange::SERVED;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Lets the server drop the current request `grace` after its client has closed the connection.
///
/// Over HTTP/1 a client that has left looks like one that has closed only its own direction, so
/// other requests run to their end.
pub fn drop_after_half_close(grace: Duration) {
    // Outside a connection there is no client that could leave.
    SERVED.try_with(|exchange| exchange.limit_half_close(grace)).unwrap_or_default();
}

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
