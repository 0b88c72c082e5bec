//! Shows how far an import is.

use std::{
    io::{IsTerminal, stderr},
    time::{Duration, Instant},
};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A count of events on standard error. A short run shows nothing.
pub(super) struct Progress {
    verb: &'static str,
    total: Option<u64>,
    done: u64,
    started: Instant,
    shown: Option<Instant>,
}

impl Progress {
    pub(super) fn new(verb: &'static str, total: Option<u64>) -> Self {
        Self { verb, total, done: 0, started: Instant::now(), shown: None }
    }

    pub(super) fn add(&mut self, events: u64) {
        self.done += events;
        let is_terminal = stderr().is_terminal();
        let interval = if is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        if self.shown.unwrap_or(self.started).elapsed() < interval {
            return;
        }
        self.shown = Some(Instant::now());
        let total = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
        let rate = self.done as f64 / self.started.elapsed().as_secs_f64();
        let end = if is_terminal { "  \r" } else { "\n" };
        eprint!("cretoai: {}{total} events {}, {rate:.0} a second{end}", self.done, self.verb);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown.is_some() && stderr().is_terminal() {
            eprintln!();
        }
    }
}
