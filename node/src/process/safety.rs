//! The end of a process that could not safely go on: it might forget a promise, or the chain has
//! diverged. A restart begins from the durable state.

use crate::{process::termination, storage::StorageError};
use cretoai_serve::logging;
use futures::FutureExt;
#[cfg(target_os = "linux")]
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use rustix::process::{Signal, getpid, kill_process};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

/// How long the last line of the log may take.
const LAST_WORD: Duration = Duration::from_millis(200);

/// Ends the process at once, by SIGKILL: an ordinary exit runs RocksDB's destructors, which wait
/// for compactions and, on a disk that hangs, for ever.
pub(crate) fn stop_for_safety(reason: &str) -> ! {
    tracing::error!(reason, "stopping for safety");
    termination::tell(reason);
    logging::flush(LAST_WORD);
    if let Err(error) = kill_process(getpid(), Signal::KILL) {
        tracing::error!(%error, "this process cannot kill itself");
    }
    // The first process of a container ignores signals from itself, and ends by a fault.
    leave_no_core();
    std::process::abort()
}

/// Has Linux write no core file after a fault, because the node's key is in memory.
fn leave_no_core() {
    #[cfg(target_os = "linux")]
    if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        tracing::error!(%error, "cannot disable core dumps");
    }
}

/// Returns the result of a write. If it failed, the process ends, because RocksDB takes no other
/// write until it is opened again.
pub(crate) fn written<T>(result: Result<T, StorageError>) -> T {
    result.unwrap_or_else(|error| stop_for_safety(&error.to_string()))
}

/// Runs the work of a thread that the node needs. A panic in it ends the process, which would
/// otherwise look alive.
pub(crate) fn or_stop(name: &str, work: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(work)).is_err() {
        stop_for_safety(&format!("the thread {name} panicked"));
    }
}

/// The same for the task that serves somebody.
pub(crate) async fn task_or_stop(whom: &str, work: impl Future<Output = ()>) {
    if AssertUnwindSafe(work).catch_unwind().await.is_err() {
        stop_for_safety(&format!("the task for {whom} panicked"));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use rustix::process::dumpable_behavior;
    use std::{env, fs, os::unix::process::ExitStatusExt, process::Command};

    /// The variable that names the file for the reason.
    const REASON: &str = "CRETO_TEST_REASON";

    #[tokio::test]
    #[ignore = "this is a process that the next test starts"]
    async fn a_task_that_panics() {
        termination::tell_in(env::var_os(REASON).unwrap().into());
        task_or_stop("test", async { panic!("a fault") }).await;
    }

    #[test]
    fn a_process_ends_with_a_task_that_it_needs() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("termination-log");
        fs::write(&file, "").unwrap();
        let started = Command::new(env::current_exe().unwrap())
            .args(["process::safety::tests::a_task_that_panics", "--exact", "--ignored"])
            .env(REASON, &file)
            .output();
        let ended = started.unwrap().status;
        assert_eq!(ended.signal(), Some(9), "{ended}");
        // Kubernetes reads the reason there.
        assert_eq!(fs::read_to_string(file).unwrap(), "the task for test panicked");
    }

    #[test]
    fn a_fault_leaves_no_copy_of_the_key() {
        leave_no_core();
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
    }
}
