//! The threads for flushes, compactions and sealing.
//!
//! Their work comes in bursts and can wait for seconds, and a decision cannot. The rule: on busy
//! processors they yield to the node's other threads, but still get a share. With RocksDB's own
//! lowest priority they would get none, until writes have to stop for them.

use rocksdb::Env;
use std::{io, panic::resume_unwind, sync::Once, thread};

/// How much nicer these threads are than the node. A flush has seconds until writes need its
/// memory, and a compaction has as long as 16 flushes take.
const FLUSHES: i32 = 5;
const COMPACTIONS: i32 = 15;

/// The ledger and the search index share the process's thread pools, and each runs one flush and
/// one compaction at a time. With fewer threads a long compaction of the index stalls the ledger.
const DATABASES: i32 = 2;

/// Starts them, before the first database of this process would. A thread is as nice as the one
/// that starts it.
pub(crate) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let start = || -> anyhow::Result<()> {
            let mut env = Env::new()?;
            rustix::process::nice(FLUSHES)?;
            env.set_high_priority_background_threads(DATABASES);
            rustix::process::nice(COMPACTIONS - FLUSHES)?;
            env.set_background_threads(DATABASES);
            Ok(())
        };

        if let Ok(Ok(Err(error))) =
            thread::Builder::new().spawn(start).map(|starter| starter.join())
        {
            tracing::warn!(
                %error,
                "cannot lower the priority of flushes and compactions; they may delay decisions"
            );
        }
    });
}

/// Runs `work` at the priority of compactions, and waits for it. It must not take a lock for which
/// a turn waits: on busy CPUs it would hold that for long.
pub(crate) fn run<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    run_nicer("creto-seal-work", COMPACTIONS, work)
}

/// Runs `work` on a new thread that is `nice` nicer than this one, and waits for it. A pooled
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
