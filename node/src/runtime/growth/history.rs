//! The store's size over the last week, and the growth that follows from it.
//!
//! Compaction and sealing make the size a sawtooth. So each interval keeps its smallest size, a line
//! is fitted through those, and its slope counts only once the line rises well above the teeth.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const HOUR_MS: u64 = 3_600_000;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
const WEEK_MS: u64 = 7 * DAY_MS;
/// The history has one sample for each such interval.
const INTERVAL_MS: u64 = 600_000;
/// The fewest samples that a line is fitted through: an hour of them.
const MIN_SAMPLES: usize = 7;

/// One measurement of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) time_ms: u64,
    /// Without write-ahead logs.
    pub(super) bytes: u64,
    /// The oldest and the newest record.
    pub(super) first: u64,
    pub(super) sequence: u64,
    pub(super) protocol: u32,
}

/// At most a week of samples, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    samples: VecDeque<Sample>,
}

impl History {
    /// Adds a sample, and returns whether that completed an interval.
    pub(super) fn add(&mut self, sample: Sample) -> bool {
        // Earlier sizes say nothing after a change of the format, a backfill or a clock step.
        if self.samples.back().is_some_and(|last| {
            last.protocol != sample.protocol
                || last.first > sample.first
                || last.sequence > sample.sequence
                || last.time_ms / INTERVAL_MS > sample.time_ms / INTERVAL_MS
        }) {
            self.clear();
        }
        self.samples.retain(|old| sample.time_ms.saturating_sub(old.time_ms) <= WEEK_MS);
        match self.samples.back_mut() {
            Some(last) if last.time_ms / INTERVAL_MS == sample.time_ms / INTERVAL_MS => {
                let smallest = if last.bytes <= sample.bytes { *last } else { sample };
                *last = Sample { time_ms: smallest.time_ms, bytes: smallest.bytes, ..sample };
                false
            }
            _ => {
                self.samples.push_back(sample);
                self.samples.len() > 1
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.samples.clear();
    }

    /// The growth over the last day or the last week, whichever is faster: the day follows a rising
    /// load, and the week bridges weekends.
    pub(super) fn bytes_per_day(&self) -> Option<u64> {
        let newest = self.samples.back()?.time_ms;
        let within = |window_ms: u64| {
            let samples = self.samples.iter().copied();
            let recent = samples.filter(|one| newest.saturating_sub(one.time_ms) <= window_ms);
            growth(&recent.collect::<Vec<_>>())
        };
        within(DAY_MS).max(within(WEEK_MS))
    }
}

/// The bytes per day that `samples` show beyond doubt.
fn growth(samples: &[Sample]) -> Option<u64> {
    let (oldest, newest) = samples.first().zip(samples.last())?;
    if samples.len() < MIN_SAMPLES {
        return None;
    }
    if oldest.sequence == newest.sequence {
        return Some(0);
    }
    let span_ms = newest.time_ms.saturating_sub(oldest.time_ms);
    let pairs = || samples.iter().zip(samples.iter().skip(1));
    let drop = pairs().map(|(before, after)| before.bytes.saturating_sub(after.bytes)).max()?;
    let adjacent = pairs().filter(|(a, b)| b.time_ms.saturating_sub(a.time_ms) < 2 * INTERVAL_MS);
    let step = adjacent.map(|(before, after)| after.bytes.saturating_sub(before.bytes)).max();
    // Within a day a large step is a memtable flush. Over a longer time it is a burst of the load.
    let is_long = span_ms + HOUR_MS > DAY_MS;
    let noise = if is_long { drop } else { drop.max(step?) };
    let slope = slope(samples);
    if slope * span_ms as f64 > 3.0 * noise as f64 {
        return Some((slope * DAY_MS as f64) as u64);
    }
    // Retention has kept the size level for a day.
    (is_long && newest.first > oldest.first).then_some(0)
}

/// The least-squares slope in bytes per millisecond.
fn slope(samples: &[Sample]) -> f64 {
    let points = || samples.iter().map(|one| (one.time_ms as f64, one.bytes as f64));
    let count = samples.len() as f64;
    let mean_x = points().map(|(x, _)| x).sum::<f64>() / count;
    let mean_y = points().map(|(_, y)| y).sum::<f64>() / count;
    let covariance: f64 = points().map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
    covariance / points().map(|(x, _)| (x - mean_x).powi(2)).sum::<f64>()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::ops::Range;

    const MB: u64 = 1_000_000;
    const DAY: u64 = 1_440;

    /// A store with one new record a minute.
    fn at(minute: u64, bytes: u64) -> Sample {
        let time_ms = 20_000 * DAY_MS + minute * 60_000;
        Sample { time_ms, bytes, first: 1, sequence: minute, protocol: 2 }
    }

    fn feed(history: &mut History, minutes: Range<u64>, sample: impl Fn(u64) -> Sample) {
        for minute in minutes {
            history.add(sample(minute));
        }
    }

    fn after(minutes: u64, sample: impl Fn(u64) -> Sample) -> History {
        let mut history = History::default();
        feed(&mut history, 0..minutes, sample);
        history
    }

    #[track_caller]
    fn assert_near(history: &History, expected: u64, percent: u64) {
        let found = history.bytes_per_day().unwrap();
        assert!(found.abs_diff(expected) * 100 <= expected * percent, "{found}, not {expected}");
    }

    #[test]
    fn steady_growth_is_known_after_an_hour() {
        let steady = |minute| at(minute, minute * MB);
        assert_eq!(after(55, steady).bytes_per_day(), None);
        assert_near(&after(65, steady), DAY * MB, 1);
    }

    #[test]
    fn sawtooth_yields_the_lasting_growth_or_nothing() {
        // The tail grows ten times as fast as the segments, and is sealed once in `period` minutes.
        for period in [3, 7, 25, 45] {
            let mut history = History::default();
            for minute in 0..2 * DAY {
                history.add(at(minute, (minute + minute % period * 10) * MB));
                if minute % 10 == 9 && history.bytes_per_day().is_some() {
                    assert_near(&history, DAY * MB, 25);
                }
            }
            assert_near(&history, DAY * MB, 3);
        }
    }

    #[test]
    fn flushes_of_a_slow_chain_are_no_growth_until_there_are_several() {
        let flushed = |minute: u64| at(minute, minute / 180 * 64 * MB);
        for minutes in [170, 200, 400] {
            assert_eq!(after(minutes, flushed).bytes_per_day(), None, "{minutes}");
        }
        assert_near(&after(2 * DAY, flushed), 8 * 64 * MB, 10);
    }

    #[test]
    fn idle_chain_and_steady_retention_do_not_grow() {
        let idle = |minute| Sample { sequence: 7, ..at(minute, 50 * MB + minute) };
        assert_eq!(after(90, idle).bytes_per_day(), Some(0));
        let pruned = |minute| Sample { first: minute, ..at(minute, (900 + minute % 200) * MB) };
        assert_eq!(after(2 * DAY, pruned).bytes_per_day(), Some(0));
    }

    #[test]
    fn load_after_an_idle_week_shows_within_a_day() {
        let mut history = after(7 * DAY, |minute| Sample { sequence: 0, ..at(minute, 0) });
        feed(&mut history, 7 * DAY..8 * DAY, |minute| at(minute, (minute - 7 * DAY) * MB));
        assert_near(&history, DAY * MB, 2);
        assert!(history.samples.len() <= 1_009);
    }

    #[test]
    fn saved_history_bridges_a_restart() {
        let steady = |minute| at(minute, minute * MB);
        let saved = serde_json::to_vec(&after(120, steady)).unwrap();
        let mut history: History = serde_json::from_slice(&saved).unwrap();
        history.add(steady(400));
        assert_near(&history, DAY * MB, 1);
    }

    #[test]
    fn protocol_change_backfill_and_clock_step_reset_the_history() {
        let steady = |minute| Sample { first: 9, ..at(minute, minute * MB) };
        let next = steady(120);
        let earlier = steady(20).time_ms;
        for sample in [
            Sample { protocol: 3, ..next },
            Sample { first: 1, ..next },
            Sample { time_ms: earlier, ..next },
        ] {
            let mut history = after(120, steady);
            history.add(sample);
            assert_eq!(history.bytes_per_day(), None, "{sample:?}");
        }
    }
}
