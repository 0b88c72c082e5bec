//! Spreads the sealing of a segment over the time in which the next one's records arrive.
//!
//! A low priority does not protect decisions: a sealer at full speed also competes for the disk, on
//! all validators at once. The pacer only delays a sealer that is ahead of a busy chain.

use std::{
    hash::{BuildHasher, RandomState},
    thread,
    time::Duration,
};

const POLL: Duration = Duration::from_millis(10);
/// A tail that has not grown during this many polls is idle.
const IDLE_POLLS: u64 = 20;
/// At most one poll is spent for this many sealed bytes, so a light load delays little.
const BYTES_PER_POLL: u64 = 48 << 10;
/// The minimum speed of sealing, in percent of the tail's growth.
const SPEED: u64 = 115;
/// The range of a random addition to that speed. It keeps validators from deleting their sealed
/// files at the same time.
const JITTER: u64 = 40;

/// Paces one step of sealing.
pub(super) struct Pacer {
    speed: u64,
    /// The size of the tail beyond which sealing is behind, and is not delayed.
    max_tail: u64,
    initial_tail: u64,
    tail: u64,
    polls: u64,
    idle_polls: u64,
}

impl Pacer {
    pub(super) fn new(tail: u64, max_tail: u64) -> Self {
        let speed = SPEED + RandomState::new().hash_one(()) % JITTER;
        Self { speed, max_tail, initial_tail: tail, tail, polls: 0, idle_polls: IDLE_POLLS }
    }

    /// Sleeps while the `sealed` bytes so far are ahead of the tail's growth. `tail` returns the
    /// current size of the tail.
    pub(super) fn wait(&mut self, sealed: u64, tail: impl Fn() -> u64) {
        while self.should_sleep(sealed, tail()) {
            thread::sleep(POLL);
        }
    }

    fn should_sleep(&mut self, sealed: u64, tail: u64) -> bool {
        if std::mem::replace(&mut self.tail, tail) < tail {
            self.idle_polls = 0;
        }

        let should_sleep = sealed > tail.saturating_sub(self.initial_tail) * self.speed / 100
            && tail < self.max_tail
            && self.idle_polls < IDLE_POLLS
            && self.polls < sealed / BYTES_PER_POLL;
        self.polls += u64::from(should_sleep);
        self.idle_polls += u64::from(should_sleep);
        should_sleep
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The polls in sealing 64 MiB, given the size of the tail at each.
    fn polls(max_tail: u64, tail: impl Fn(u64) -> u64) -> u64 {
        let mut pacer = Pacer::new(0, max_tail);
        for sealed in 1..=64 {
            while pacer.should_sleep(sealed * MIB, tail(pacer.polls + 1)) {}
        }
        pacer.polls
    }

    #[test]
    fn sealing_stays_somewhat_faster_than_a_busy_chain() {
        assert!((400..560).contains(&polls(u64::MAX, |poll| poll * MIB / 10)));
    }

    #[test]
    fn idle_chain_light_load_and_long_tail_bound_the_delay() {
        assert_eq!(polls(u64::MAX, |_| 0), 0);
        assert_eq!(polls(u64::MAX, |_| 1), IDLE_POLLS);
        assert_eq!(polls(u64::MAX, |poll| poll), 64 * MIB / BYTES_PER_POLL);
        assert_eq!(polls(MIB, |poll| poll * MIB / 10), 9);
    }
}
