//! The run-queue delay of the engine's thread, and the pace of decisions that follows.
//!
//! A decision costs every node the same, however little it decides. On saturated CPUs, more
//! decisions only delay each other and the clients' requests. On idle ones, they make a payload
//! final sooner. So only a thread that waits for a CPU slows the engine down: a little at any load,
//! and by the decision budget if the chain's load is heavy too.

use cretoai_consensus::engine::Timing;
use std::{
    fs::File,
    ops::Range,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

/// The nanoseconds for which this thread ran, those for which it could have run and waited, and how
/// often it ran.
const SCHEDULE: &str = "/proc/thread-self/schedstat";
/// The time between two samples.
const EVERY: Duration = Duration::from_millis(250);
/// How many times the configured pace is added for a thread that always waits.
const STRETCH: f64 = 5.0;

/// The overload interval is a multiple of this, because each change costs a heartbeat.
const OVERLOAD_STEP: Duration = Duration::from_millis(4);
/// The number of steps in the longest overload interval.
const OVERLOAD_STEPS: f64 = 20.0;
/// The chain's decided payloads a second over which the overload interval grows.
const HEAVY_LOAD: Range<f64> = 2_000.0..8_000.0;
/// The share of time in the run queue over which the overload interval grows.
const CPU_SHORTAGE: Range<f64> = 0.05..0.25;
/// A decision of this many payloads costs little beside them, so the interval need not be longer.
const PAYLOADS_PER_DECISION: f64 = 2_000.0;
/// The weight of a sample in a moving average.
const WEIGHT: f64 = 0.5;
/// The weight of a sample that lowers the wait share. A longer interval itself lowers that share,
/// so following it down quickly would bring the overload back.
const RELIEF_WEIGHT: f64 = 0.0625;

/// What the engine is told after a sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pacing {
    /// The least time between two proposals of this node.
    pub(super) pace: Duration,
    /// The decision interval that this node asks for; zero unless it is overloaded.
    pub(super) overload_interval: Duration,
}

/// The thread that made this value, as the system schedules it.
pub(super) struct Processors {
    /// Nothing where the system does not tell it. Pace and budget then stay as configured.
    schedule: Option<File>,
    looked: Instant,
    waited: Duration,
    /// The payloads decided since the last sample.
    payloads: usize,
    overload: Overload,
}

impl Processors {
    pub(super) fn of_this_thread() -> Self {
        let schedule = File::open(SCHEDULE).ok();
        let waited = schedule.as_ref().and_then(waited).unwrap_or_default();
        Self {
            schedule,
            looked: Instant::now(),
            waited,
            payloads: 0,
            overload: Overload::default(),
        }
    }

    /// Counts decided payloads, of any lane.
    pub(super) fn decided(&mut self, payloads: usize) {
        self.payloads = self.payloads.saturating_add(payloads);
    }

    /// The pacing that suits the time since the last sample, if the next one is due.
    pub(super) fn sample(&mut self) -> Option<Pacing> {
        let passed = self.looked.elapsed();
        if passed < EVERY {
            return None;
        }
        let waited = waited(self.schedule.as_ref()?)?;
        let waiting = waited.saturating_sub(self.waited).div_duration_f64(passed);
        (self.looked, self.waited) = (Instant::now(), waited);
        let rate = std::mem::take(&mut self.payloads) as f64 / passed.as_secs_f64();
        let overload_interval = self.overload.update(rate, waiting);
        Some(Pacing { pace: pace(waiting), overload_interval })
    }
}

/// Moving averages of the chain's payloads a second, and of the thread's wait share.
#[derive(Debug, Default)]
struct Overload {
    rate: f64,
    waiting: f64,
}

impl Overload {
    /// Adds a sample, and returns the overload interval.
    fn update(&mut self, rate: f64, waiting: f64) -> Duration {
        let weight = if waiting < self.waiting { RELIEF_WEIGHT } else { WEIGHT };
        self.waiting += (waiting.min(1.0) - self.waiting) * weight;
        self.rate += (rate - self.rate) * WEIGHT;
        overload_interval(self.rate, self.waiting)
    }
}

/// The decision interval for this many payloads a second and this wait share.
fn overload_interval(rate: f64, waiting: f64) -> Duration {
    let steps = OVERLOAD_STEPS * ramp(rate, HEAVY_LOAD) * ramp(waiting, CPU_SHORTAGE);
    let enough = PAYLOADS_PER_DECISION / rate / OVERLOAD_STEP.as_secs_f64();
    OVERLOAD_STEP * steps.min(enough).round() as u32
}

/// 0 below the range, 1 above it, and linear within it.
fn ramp(value: f64, range: Range<f64>) -> f64 {
    ((value - range.start) / (range.end - range.start)).clamp(0.0, 1.0)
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
    fn overload_interval_needs_both_heavy_load_and_cpu_shortage() {
        let ms = |rate, waiting| overload_interval(rate, waiting).as_millis();
        assert_eq!(ms(2_000.0, 1.0), 0);
        assert_eq!(ms(100_000.0, 0.05), 0);
        assert_eq!(ms(0.0, 0.0), 0);
        assert_eq!(ms(5_000.0, 0.25), 40);
        assert_eq!(ms(8_000.0, 0.15), 40);
        assert_eq!(ms(5_100.0, 0.15), 20);
        assert_eq!(ms(8_000.0, 0.25), 80);
        assert_eq!(ms(15_000.0, 7.0), 80);
    }

    #[test]
    fn overload_interval_collects_no_more_than_two_thousand_payloads() {
        assert_eq!(overload_interval(50_000.0, 1.0).as_millis(), 40);
        assert_eq!(overload_interval(100_000.0, 1.0).as_millis(), 20);
    }

    #[test]
    fn overload_interval_rises_and_ends_with_the_load_within_a_second() {
        let mut overload = Overload::default();
        let mut second = |rate| [rate; 4].map(|rate| overload.update(rate, 0.3).as_millis())[3];
        assert_eq!(second(1_000.0), 0);
        assert_eq!(second(10_000.0), 80);
        assert_eq!(second(1_000.0), 0);
    }

    #[test]
    fn overload_interval_settles_when_it_relieves_the_cpu() {
        let (mut overload, mut interval) = (Overload::default(), Duration::ZERO);
        let mut intervals = Vec::new();
        for _ in 0..200 {
            // Without smoothing, this alternates between no interval and the longest.
            let waiting = 0.3 - 5.0 * interval.as_secs_f64();
            interval = overload.update(10_000.0, waiting);
            intervals.push(interval.as_millis());
        }
        assert!(intervals[100..].iter().all(|ms| (28..=36).contains(ms)), "{intervals:?}");
    }

    #[test]
    fn the_system_tells_how_long_this_thread_waited() {
        let schedule = File::open(SCHEDULE).unwrap();
        let before = waited(&schedule).unwrap();
        assert!(waited(&schedule).unwrap() >= before);
        let mut processors = Processors::of_this_thread();
        processors.looked = Instant::now().checked_sub(EVERY).unwrap();
        let pacing = processors.sample().unwrap();
        assert!(pacing.pace >= Timing::default().pace);
        assert_eq!(pacing.overload_interval, Duration::ZERO);
    }
}
