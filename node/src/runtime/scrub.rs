//! The thread that reads all segments back at a limited rate.

use crate::{config::StorageSection, process::safety::or_stop, storage::Storage};
use cretoai_http_api::unix_ms;
use std::{
    io,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::JoinHandle,
    time::Duration,
};

/// How often the thread checks whether a pass is due.
const POLL: Duration = Duration::from_secs(60);

pub(super) struct ScrubThread {
    thread: JoinHandle<()>,
    stop: mpsc::Sender<()>,
}

impl ScrubThread {
    /// Returns `None` if the scrub is turned off.
    pub(super) fn spawn(
        storage: Arc<Storage>,
        config: &StorageSection,
    ) -> io::Result<Option<Self>> {
        let rate = (config.scrub_mb_per_sec << 20) as f64;
        let interval_ms = config.scrub_interval_hours * 3_600_000;
        if config.scrub_mb_per_sec == 0 {
            return Ok(None);
        }
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            // Returns false once the node stops.
            let sleep = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            let pace = |bytes| sleep(Duration::from_secs_f64(bytes as f64 / rate));
            loop {
                let has_more = storage
                    .scrubber()
                    .scrub(unix_ms(), interval_ms, pace)
                    .unwrap_or_else(|error| {
                        tracing::warn!(%error, "the scrub failed; retrying");
                        false
                    });
                if !sleep(if has_more { Duration::ZERO } else { POLL }) {
                    return;
                }
            }
        };
        let thread = cretoai_serve::threads::named("creto-scrub");
        Ok(Some(Self { thread: thread.spawn(move || or_stop("creto-scrub", run))?, stop }))
    }

    /// Waits for the current block. Returns false if the thread panicked.
    pub(super) fn stop(self) -> bool {
        drop(self.stop);
        self.thread.join().is_ok()
    }
}
