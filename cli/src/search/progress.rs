//! Shows how far a long search or count is.

use std::{
    io::{IsTerminal, stderr},
    time::{Duration, Instant},
};

const TERMINAL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A line on standard error. A short run shows none.
pub(super) struct Progress {
    is_terminal: bool,
    due: Instant,
    /// Whether the terminal's cursor is on the line.
    is_shown: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        let mut progress =
            Self { is_terminal: stderr().is_terminal(), due: Instant::now(), is_shown: false };
        progress.postpone();
        progress
    }

    fn postpone(&mut self) {
        self.due = Instant::now() + if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
    }

    /// `share` is that of the records, from 0 to 1.
    pub(super) fn show(&mut self, share: f64, matches: u64) {
        if Instant::now() < self.due {
            return;
        }
        self.postpone();
        self.is_shown = self.is_terminal;
        let end = if self.is_terminal { "  \r" } else { "\n" };
        let percent = (share * 100.0).floor();
        let searched = (share > 0.0).then(|| format!("searched {percent} % of the records, "));
        eprint!("cretoai: {}{matches} matches so far{end}", searched.unwrap_or_default());
    }

    /// Makes room for other output.
    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            eprint!("\x1b[K");
        }
    }
}
