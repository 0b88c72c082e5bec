//! Runs flushes, compactions and sealing on threads of a lower priority.
//!
//! Their work comes in bursts and can wait for seconds, but a decision cannot. On busy CPUs they
//! yield to the node's other threads, but still get a share. With RocksDB's own lowest priority
//! they would get none, until writes stall.

use rocksdb::Env;
use std::{io, panic::resume_unwind, sync::Once, thread};

/// The nice value of flushes, relative to the node. A flush has seconds until writes need its
/// memory.
const FLUSH_NICE: i32 = 5;
/// The nice value of compactions, relative to the node. A compaction has as long as 16 flushes
/// take.
const COMPACTION_NICE: i32 = 15;

/// The ledger and the search index share the process's thread pools, and each runs one flush and
/// one compaction at a time. With fewer threads a long compaction of the index stalls the ledger.
const DATABASES: i32 = 2;

/// Starts RocksDB's thread pools, before the first database of this process would. A thread
/// inherits the nice value of the one that starts it.
pub(crate) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let start = || -> anyhow::Result<()> {
            let mut env = Env::new()?;
            rustix::process::nice(FLUSH_NICE)?;
            env.set_high_priority_background_threads(DATABASES);
            rustix::process::nice(COMPACTION_NICE - FLUSH_NICE)?;
            env.set_background_threads(DATABASES);
            Ok(())
        };

        let result = thread::Builder::new().spawn(start).map(|starter| starter.join());
        if let Ok(Ok(Err(error))) = result {
            tracing::warn!(
                %error,
                "cannot lower the priority of flushes and compactions; they may delay decisions"
            );
        }
    });
}

/// Runs `work` at the priority of compactions, and waits for it. `work` must not take a lock for
/// which a turn waits, because on busy CPUs it would hold that lock for a long time.
pub(crate) fn run<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    run_nicer("creto-seal-work", COMPACTION_NICE, work)
}

/// Runs `work` on a new thread whose nice value is higher by `nice`, and waits for it. A pooled
/// thread could not regain its priority.
pub fn run_nicer<T: Send>(name: &str, nice: i32, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let lowered = || {
            // `start` has logged it if the priority cannot be lowered.
            rustix::process::nice(nice).unwrap_or_default();
            work()
        };
        let worker = thread::Builder::new().name(name.to_owned());
        Ok(worker.spawn_scoped(scope, lowered)?.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rustix::process::{Pid, getpriority_process};
    use std::fs;

    #[test]
    fn each_database_has_background_threads_that_yield_and_the_caller_does_not() {
        cretoai_test_support::own_process::in_own_process(|| {
            let own = getpriority_process(None).unwrap();
            start();
            let nice_of = |name: &str| {
                let threads = fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap());
                let comm = |task: &fs::DirEntry| fs::read_to_string(task.path().join("comm"));
                let named = threads.filter(|task| comm(task).is_ok_and(|comm| comm.trim() == name));
                let ids = named.map(|task| task.file_name().to_string_lossy().parse().unwrap());
                ids.map(|id| getpriority_process(Pid::from_raw(id)).unwrap()).collect::<Vec<_>>()
            };

            assert_eq!(nice_of("rocksdb:high"), [(own + 5).min(19); 2]);
            assert_eq!(nice_of("rocksdb:low"), [(own + 15).min(19); 2]);
            assert_eq!(getpriority_process(None).unwrap(), own);
        });
    }
}
