//! When a batch that is not final yet is copied to another node.
//!
//! Under overload every batch is slow, and copies would add to the load. So the delays follow the
//! recent time to finality, and early copies (hedges) have a budget. Retries after the longer
//! timeout need no budget until f + 1 nodes have the batch, because one of those is correct.

use super::delivery::Kind;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);
pub(super) const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// All f retries start within this time if they can, because the intake waits for five seconds.
const RETRY_PERIOD: Duration = Duration::from_secs(3);
/// The share of the relayed weight that may be sent again as hedges.
const BUDGET_RATIO: f64 = 0.05;
/// The weight that the budget also gains each second, so that a quiet gateway can always hedge.
const BUDGET_PER_SECOND: f64 = (64 << 10) as f64;
const MAX_BUDGET: f64 = (1 << 20) as f64;

pub(super) struct Hedging {
    /// The moving average of the time from sending a batch until it is final.
    finality: Duration,
    /// A hedge may overdraw it, so that a batch is never split.
    budget: f64,
    refilled: Instant,
}

impl Hedging {
    pub(super) const fn new(now: Instant) -> Self {
        Self { finality: Duration::ZERO, budget: MAX_BUDGET, refilled: now }
    }

    pub(super) fn observe_finality(&mut self, elapsed: Duration) {
        self.finality = (self.finality * 7 + elapsed.min(RETRY_PERIOD)) / 8;
    }

    /// The time after which a batch is hedged, or `None` while the budget is spent.
    pub(super) fn delay(&self, kind: Kind) -> Option<Duration> {
        // Entries come in large windows, and a second lane may order them differently.
        let least = if kind == Kind::Entries { MIN_TIMEOUT } else { MIN_HEDGE_DELAY };
        (self.budget > 0.0).then(|| least.max(self.finality * 2))
    }

    /// The time after which a batch is retried, if `faults` nodes may fail.
    pub(super) fn timeout(&self, faults: u32) -> Duration {
        (self.finality * 3).min(RETRY_PERIOD / faults.max(1)).max(MIN_TIMEOUT)
    }

    /// Adds to the budget for the time that has passed, and for newly relayed weight.
    pub(super) fn earn(&mut self, now: Instant, weight: usize) {
        let elapsed = now - std::mem::replace(&mut self.refilled, now);
        let earned = elapsed.as_secs_f64() * BUDGET_PER_SECOND + weight as f64 * BUDGET_RATIO;
        self.budget = MAX_BUDGET.min(self.budget + earned);
    }

    pub(super) fn spend(&mut self, weight: usize) {
        self.budget -= weight as f64;
    }
}
