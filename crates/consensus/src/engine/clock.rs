//! Detects steps of a wall clock by comparing it with the local monotonic clock.

use std::time::Duration;

/// A wall clock that moves this much further than the monotonic clock has leapt, in milliseconds.
pub(super) const LEAP_MS: u64 = 10_000;
/// How long a leap must persist before it is believed. A machine that resumes from suspension looks
/// like one whose clock was set forward, so the wait cannot be endless.
const LEAP_HOLD: Duration = Duration::from_secs(30);

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Follows the offset between one wall clock, this node's or a peer's, and the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct LeapDetector {
    /// The accepted offset, in milliseconds.
    accepted: Option<i128>,
    /// The current offset if it differs by more than [`LEAP_MS`], and when it first appeared. A
    /// step back waits here too, so that its correction does not count as a leap.
    pending: Option<(i128, Duration)>,
}

impl LeapDetector {
    /// Notes that the wall clock showed `wall_ms` at the monotonic time `at`.
    pub(super) fn observe(&mut self, at: Duration, wall_ms: u64) {
        let offset = i128::from(wall_ms) - i128::from(millis(at));
        let is_near = |other: i128| offset.abs_diff(other) <= u128::from(LEAP_MS);
        let since = self.pending.filter(|(it, _)| is_near(*it)).map_or(at, |(_, since)| since);
        self.pending = Some((offset, since));
        if self.accepted.is_none_or(is_near) || at.saturating_sub(since) >= LEAP_HOLD {
            self.accept();
        }
    }

    /// Believes the current offset at once.
    pub(super) fn accept(&mut self) {
        self.accepted = self.pending.take().map(|(offset, _)| offset).or(self.accepted);
    }

    /// The size of a forward leap that is not believed yet, in milliseconds.
    pub(super) fn leap_ms(&self) -> Option<u64> {
        u64::try_from(self.pending?.0 - self.accepted?).ok()
    }
}
