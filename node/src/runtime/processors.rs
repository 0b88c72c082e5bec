//! How long the engine's thread waits for a processor, and the pace of decisions that follows.
//!
//! A decision costs every node the same, however little it decides. Where processors are busy, more
//! decisions only delay each other and the clients' requests. Where they are not, a client's payload
//! is final sooner. The rule: only a thread that waits for a processor slows the engine down.

use cretoai_consensus::engine::Timing;
use std::{
    fs::File,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

/// The nanoseconds for which this thread ran, those for which it could have run and waited, and how
/// often it ran.
const SCHEDULE: &str = "/proc/thread-self/schedstat";
/// The time between two looks.
const EVERY: Duration = Duration::from_millis(250);
/// How many times the configured pace is added for a thread that always waits.
const STRETCH: f64 = 5.0;

/// The thread that made this value, as the system schedules it.
pub(super) struct Processors {
    /// Nothing where the system does not tell it. The pace then stays as configured.
    schedule: Option<File>,
    looked: Instant,
    waited: Duration,
}

impl Processors {
    pub(super) fn of_this_thread() -> Self {
        let schedule = File::open(SCHEDULE).ok();
        let waited = schedule.as_ref().and_then(waited).unwrap_or_default();
        Self { schedule, looked: Instant::now(), waited }
    }

    /// The pace that suits the time since the last look, if it is time to look again.
    pub(super) fn pace(&mut self) -> Option<Duration> {
        let passed = self.looked.elapsed();
        if passed < EVERY {
            return None;
        }
        let waited = waited(self.schedule.as_ref()?)?;
        let lately = waited.saturating_sub(self.waited);
        (self.looked, self.waited) = (Instant::now(), waited);
        Some(pace(lately.as_secs_f64() / passed.as_secs_f64()))
    }
}

/// The time for which the thread has waited for a processor since it began.
fn waited(schedule: &File) -> Option<Duration> {
    let mut text = [0; 96];
    let length = schedule.read_at(&mut text, 0).ok()?;
    let text = std::str::from_utf8(text.get(..length)?).ok()?;
    text.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}

/// The pace for a thread that waits for this share of its time.
fn pace(waiting: f64) -> Duration {
    Timing::default().pace.mul_f64(1.0 + STRETCH * waiting.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_a_thread_that_waits_slows_the_engine_down() {
        let configured = Timing::default().pace;
        assert_eq!(pace(0.0), configured);
        assert_eq!(pace(0.25), configured * 9 / 4);
        assert_eq!(pace(7.0), configured * 6);
    }

    #[test]
    fn the_system_tells_how_long_this_thread_waited() {
        let schedule = File::open(SCHEDULE).unwrap();
        let before = waited(&schedule).unwrap();
        assert!(waited(&schedule).unwrap() >= before);
        let mut processors = Processors::of_this_thread();
        processors.looked = Instant::now().checked_sub(EVERY).unwrap();
        assert!(processors.pace() >= Some(Timing::default().pace));
    }
}
