//! The recent rate at which the chain orders what the relay sends.
//!
//! Only busy time counts, because a quiet gateway says nothing about a chain's capacity. The rate
//! can still be too low after a light load. It then grows with every backlog that takes less time
//! than it had predicted.

use std::time::Duration;
use tokio::time::Instant;

/// The busy time after which a measurement has lost all but 1/e of its weight.
const TIME_CONSTANT: Duration = Duration::from_secs(2);
/// The first few milliseconds would give an arbitrary rate.
const MIN_SECONDS: f64 = 0.1;

pub(super) struct Throughput {
    /// The ordered weight and the busy time, both with an exponential decay.
    weight: f64,
    seconds: f64,
    /// The start of the busy time that is not counted yet.
    busy_since: Option<Instant>,
}

impl Throughput {
    pub(super) const fn new() -> Self {
        Self { weight: 0.0, seconds: 0.0, busy_since: None }
    }

    /// Counts the time until now, and notes whether payloads are in flight from now on.
    pub(super) fn advance(&mut self, now: Instant, is_busy: bool) {
        if let Some(since) = std::mem::replace(&mut self.busy_since, is_busy.then_some(now)) {
            let decay = (-(now - since).div_duration_f64(TIME_CONSTANT)).exp();
            self.weight *= decay;
            self.seconds = self.seconds * decay + TIME_CONSTANT.as_secs_f64() * (1.0 - decay);
        }
    }

    pub(super) const fn ordered(&mut self, weight: usize) {
        self.weight += weight as f64;
    }

    /// The weight that the chain orders in this time.
    pub(super) fn within(&self, time: Duration) -> usize {
        (self.weight / self.seconds.max(MIN_SECONDS) * time.as_secs_f64()) as usize
    }
}
