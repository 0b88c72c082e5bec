//! The end of an operator, after one of its writes.

use std::sync::Mutex;
use tokio::sync::Notify;

/// Kills the operator after a write that was carried out, before it hears of that.
#[derive(Default)]
pub(super) struct CrashInjector {
    pub(super) writes: Mutex<usize>,
    pub(super) fatal: Mutex<Option<usize>>,
    pub(super) blown: Notify,
}

impl CrashInjector {
    /// Counts a write. Says whether the operator dies of it.
    pub(super) fn wrote(&self) -> bool {
        let mut writes = self.writes.lock().unwrap();
        *writes += 1;
        let dies = *self.fatal.lock().unwrap() == Some(*writes);
        if dies {
            self.blown.notify_one();
        }
        dies
    }

    /// As [`Self::wrote`], for a call that never returns to a dead operator.
    pub(super) async fn burn(&self) {
        if self.wrote() {
            std::future::pending::<()>().await;
        }
    }
}
