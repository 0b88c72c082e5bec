//! Simulates a crash of the operator after a chosen write.

use std::sync::Mutex;
use tokio::sync::Notify;

/// Kills the operator after a write has taken effect, but before it gets the response.
#[derive(Default)]
pub(super) struct CrashInjector {
    /// The number of writes so far.
    pub(super) writes: Mutex<usize>,
    /// The number of the fatal write, from 1.
    pub(super) fatal: Mutex<Option<usize>>,
    /// Notified at the crash, so that the test drops the reconcile and starts a new operator.
    pub(super) crashed: Notify,
}

impl CrashInjector {
    /// Counts a write. Returns true if it is the one that kills the operator.
    pub(super) fn count_write(&self) -> bool {
        let mut writes = self.writes.lock().unwrap();
        *writes += 1;

        let dies = *self.fatal.lock().unwrap() == Some(*writes);
        if dies {
            self.crashed.notify_one();
        }
        dies
    }

    /// Counts a call to a node as a write. Never returns if that one kills the operator.
    pub(super) async fn count_call(&self) {
        if self.count_write() {
            std::future::pending::<()>().await;
        }
    }
}
