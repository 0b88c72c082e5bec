//! Counts the values of a field in a sliding window, exactly and in bounded memory.
//!
//! A sketch of the most frequent values would not do: five failures from one address are no heavy
//! hitter among 100,000 addresses. So every value has its own count, under a keyed 64-bit hash. A
//! value that finds no room is not counted, and the caller reports that.
//!
//! Time is that of the records. A gateway that catches up therefore reaches the same result as one
//! that has followed the chain.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, RandomState},
};

/// The most values that are kept as text. Each becomes a series of a metric.
const MAX_LABELS: usize = 100;

/// One interval of a window.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// When its matches leave the window.
    pub(super) expires_ms: u64,
    /// Until when a value is reported that reaches the threshold in it.
    pub(super) reported_until_ms: u64,
}

#[derive(Default)]
pub(super) struct Window {
    threshold: u64,
    keeps_labels: bool,
    hasher: RandomState,
    /// The matches of each value, by the time at which they leave the window.
    slots: BTreeMap<u64, HashMap<u64, u64>>,
    /// The number of counts in `slots`.
    cells: usize,
    totals: HashMap<u64, u64>,
    /// The values that have reached the threshold, and until when each is reported.
    reached: HashMap<u64, u64>,
    /// The text of some of those, and their count at their last match.
    labels: HashMap<u64, (String, u64)>,
}

impl Window {
    pub(super) fn new(threshold: u32, keeps_labels: bool) -> Self {
        Self { threshold: threshold.into(), keeps_labels, ..Self::default() }
    }

    /// Forgets the matches that have left the window by a time.
    pub(super) fn expire(&mut self, time_ms: u64) {
        while let Some(oldest) = self.slots.first_entry().filter(|slot| *slot.key() <= time_ms) {
            for (key, count) in oldest.remove() {
                self.cells -= 1;
                let left = self.totals.remove(&key).unwrap_or_default().saturating_sub(count);
                self.totals.extend((left > 0).then_some((key, left)));
            }
            self.totals.shrink_to(2 * self.totals.len());
        }
    }

    /// Ends the reports that are over by a time.
    pub(super) fn resolve(&mut self, now_ms: u64) {
        self.reached.retain(|_, until_ms| *until_ms > now_ms);
        self.reached.shrink_to(2 * self.reached.len());
        self.labels.retain(|key, _| self.reached.contains_key(key));
    }

    /// Adds matches of a value. Returns false if that would take more than `capacity` counts.
    pub(super) fn add(&mut self, slot: Slot, value: &str, count: u64, capacity: usize) -> bool {
        let key = self.hasher.hash_one(value);
        let counts = self.slots.entry(slot.expires_ms).or_default();
        if !counts.contains_key(&key) {
            if self.cells >= capacity {
                return false;
            }
            self.cells += 1;
        }
        *counts.entry(key).or_default() += count;
        let total = self.totals.entry(key).or_default();
        *total += count;
        if *total < self.threshold {
            return true;
        }
        if self.reached.len() >= capacity && !self.reached.contains_key(&key) {
            return false;
        }
        let until_ms = self.reached.entry(key).or_default();
        *until_ms = slot.reported_until_ms.max(*until_ms);
        if self.keeps_labels && (self.labels.len() < MAX_LABELS || self.labels.contains_key(&key)) {
            self.labels.insert(key, (value.to_owned(), *total));
        }
        true
    }

    /// The number of values that are reported.
    pub(super) fn reached(&self) -> usize {
        self.reached.len()
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = &(String, u64)> {
        self.labels.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_MS: u64 = 300;

    fn add(window: &mut Window, time_ms: u64, value: &str, capacity: usize) -> bool {
        window.expire(time_ms);
        window.resolve(time_ms);
        let expires_ms = time_ms + WINDOW_MS;
        window.add(Slot { expires_ms, reported_until_ms: expires_ms }, value, 1, capacity)
    }

    #[test]
    fn five_matches_among_many_values_reach_the_threshold_and_four_do_not() {
        let mut window = Window::new(5, true);
        for number in 0..100_000 {
            let time_ms = number / 1_000;
            assert!(add(&mut window, time_ms, &number.to_string(), 125_000));
            for (value, period) in [("five", 20_000), ("four", 25_000)] {
                assert!(number % period > 0 || add(&mut window, time_ms, value, 125_000));
            }
        }
        assert_eq!(window.reached(), 1);
        assert_eq!(Vec::from_iter(window.labels()), [&("five".to_owned(), 5)]);
    }

    #[test]
    fn reports_agree_with_a_count_of_every_window() {
        // The gaps follow the bits of the case, so that all bursts of up to eight matches occur.
        for case in 0..3_u64.pow(8) {
            let (mut window, mut times) = (Window::new(3, false), Vec::<u64>::new());
            for nth in 0..8 {
                let gap = [0, 149, 151][(case / 3_u64.pow(nth) % 3) as usize];
                let now_ms = times.last().unwrap_or(&0) + gap;
                times.push(now_ms);
                assert!(add(&mut window, now_ms, "a", 100));
                let is_reported = |burst: &[u64]| {
                    burst[2] < burst[0] + WINDOW_MS && now_ms < burst[2] + WINDOW_MS
                };
                assert_eq!(window.reached() == 1, times.windows(3).any(is_reported), "{times:?}");
            }
            assert_eq!(window.labels().count(), 0);
        }
    }

    #[test]
    fn value_without_room_is_refused_until_others_expire() {
        let mut window = Window::new(2, true);
        let added = ["a", "b", "c", "a"].map(|value| add(&mut window, 0, value, 2));
        assert_eq!((added, window.reached()), ([true, true, false, true], 1));
        assert!(add(&mut window, WINDOW_MS, "c", 2));
        assert_eq!((window.cells, window.totals.len(), window.reached()), (1, 1, 0));
    }
}
