//! The log of a server, written by its own thread.
//!
//! The rule: logging never blocks and never ends the process. A line without room in the queue is
//! dropped and counted. So is a line that cannot be written because stderr is closed, its disk is
//! full, or its reader has stopped.

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    process::ExitCode,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, SyncSender},
    },
    thread,
    time::Duration,
};
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

/// The most lines that may wait.
const WAITING: usize = 4096;
/// The longest line.
const MAX_LINE: usize = 64 * 1024;
/// How long the last lines of a process may take.
const LAST_LINES: Duration = Duration::from_secs(2);

enum Job {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

/// The log of this process. The first one stays.
static LOG: OnceLock<Log> = OnceLock::new();

/// The end of the log into which lines are put.
#[derive(Clone)]
pub struct Log {
    jobs: SyncSender<Job>,
    dropped: Arc<AtomicU64>,
}

impl Log {
    /// Starts the thread that writes to `to`.
    fn to(mut to: impl Write + Send + 'static) -> io::Result<Self> {
        let (jobs, lines) = mpsc::sync_channel(WAITING);
        let dropped = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&dropped);
        thread::Builder::new().name("creto-log".into()).spawn(move || {
            for job in lines {
                match job {
                    Job::Line(line) => {
                        if to.write_all(&line).and_then(|()| to.flush()).is_err() {
                            counted.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    Job::Flush(done) => {
                        if done.try_send(()).is_err() {
                            // The thread that asked gave up.
                        }
                    }
                }
            }
        })?;
        Ok(Self { jobs, dropped })
    }

    /// Has a line written if there is room for it.
    fn put(&self, line: &[u8]) {
        let kept = line.get(..MAX_LINE).unwrap_or(line);
        if self.jobs.try_send(Job::Line(kept.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many lines were dropped.
    fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits until all logged lines are written, at most this long.
    fn flush(&self, limit: Duration) {
        let (done, written) = mpsc::sync_channel(1);
        let asked = self.jobs.try_send(Job::Flush(done)).is_ok();
        if asked && written.recv_timeout(limit).is_err() {
            // The reader of the log stopped: nothing more can be done.
        }
    }
}

/// Starts the log of this process, which goes to standard error. Panics are logged, too.
///
/// # Errors
/// When there can be no thread.
pub fn start() -> io::Result<Log> {
    let log = Log::to(io::stderr())?;
    if LOG.set(log.clone()).is_err() {
        tracing::warn!("the log was set up twice; the first one stays");
    }
    // The usual hook writes to stderr itself, and would wait for ever if stderr is not read.
    std::panic::set_hook(Box::new(|panic| tracing::error!(%panic, "a thread panicked")));
    Ok(log)
}

/// Has this process log to standard error, at the levels of RUST_LOG or else from `info` on.
///
/// # Errors
/// When there can be no thread.
pub fn init() -> io::Result<()> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        .with_writer(start()?)
        .init();
    Ok(())
}

/// Has a text written to standard error, between the lines of the log and under the same rule.
pub fn tell(text: &str) {
    if let Some(log) = LOG.get().cloned().or_else(|| start().ok()) {
        log.put(text.as_bytes());
    }
}

/// Tells why this process failed, if it did, and waits for its log. Returns its exit code.
pub fn ended<E: Display>(result: Result<(), E>) -> ExitCode {
    let code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let message = cretoai_args::text::message(&format!("{error:#}"));
            tell(&format!("error: {message}\n"));
            ExitCode::FAILURE
        }
    };
    flush(LAST_LINES);
    code
}

/// Lines of the process's log that were dropped.
#[must_use]
pub fn dropped() -> u64 {
    LOG.get().map_or(0, Log::dropped)
}

/// Waits until the process's log is written, at most this long.
pub fn flush(limit: Duration) {
    if let Some(log) = LOG.get() {
        log.flush(limit);
    }
}

impl Write for &Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> Self::Writer {
        self
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use std::sync::Mutex;

    /// Takes nothing until it is let go.
    struct Stuck(Arc<Mutex<Vec<u8>>>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Closed;

    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_stopped_costs_lines_and_stops_nobody() {
        let written = Arc::new(Mutex::new(Vec::new()));
        let log = Log::to(Stuck(Arc::clone(&written))).unwrap();
        let held = written.lock().unwrap();
        for _ in 0..WAITING + 100 {
            writeln!(&log, "a line").unwrap();
        }
        // One line may be on its way to the reader.
        assert!((99..=100).contains(&log.dropped()), "{}", log.dropped());
        log.flush(Duration::from_millis(10));
        drop(held);
        while !String::from_utf8(written.lock().unwrap().clone()).unwrap().contains("the last") {
            writeln!(&log, "the last").unwrap();
            log.flush(Duration::from_secs(10));
        }
    }

    #[test]
    fn a_closed_log_counts_what_it_loses() {
        let log = Log::to(Closed).unwrap();
        writeln!(&log, "a line").unwrap();
        log.flush(Duration::from_secs(10));
        assert_eq!(log.dropped(), 1);
    }
}
