//! Small intake requests that wait to share one batch, and so one decision.
//!
//! They wait for the next multiple of their topic's linger time, and not for that time from their
//! arrival. All gateways thus send at the same moment and to the same node, which joins the
//! batches.

use super::queue::{BATCH_WEIGHT, Client, RequestId};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// All gateways send the payloads of such a span to the same node, which seals them together. Each
/// vertex costs every node signatures and writes, however few payloads it has.
pub(super) const ROTATION_MS: u64 = 50;
/// The difference between the gateways' clocks up to which their batches share a decision.
const MAX_SKEW: Duration = Duration::from_millis(ROTATION_MS / 2);

/// How long one request lingers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Linger {
    pub(super) until: Instant,
    /// How long the node then waits for the batches of other gateways.
    pub(super) gather: Duration,
}

impl Linger {
    /// Returns the end of the current period. `time_ms` is the Unix time of `now`.
    pub(crate) fn aligned(now: Instant, time_ms: u64, period: Duration) -> Option<Self> {
        // Periods end in the middle of a rotation, so a clock that is a little off picks the same
        // node.
        let elapsed_ms = (time_ms + ROTATION_MS / 2).checked_rem(period.as_millis() as u64)?;
        let until = now + period - Duration::from_millis(elapsed_ms);
        Some(Self { until, gather: MAX_SKEW.min(period / 4) })
    }
}

/// The requests that linger.
#[derive(Default)]
pub(super) struct Lingering {
    requests: BTreeMap<RequestId, (Client, usize)>,
    weight: usize,
    /// The earliest end among the requests that have come since the last batch.
    earliest: Option<Linger>,
}

impl Lingering {
    /// Adds a request. Returns whether the batch is due sooner than before.
    pub(super) fn push(
        &mut self,
        id: RequestId,
        client: Client,
        weight: usize,
        own: Linger,
    ) -> bool {
        self.requests.insert(id, (client, weight));
        self.weight += weight;
        let before = self.earliest;
        self.earliest = Some(before.map_or(own, |earliest| earliest.min(own)));
        self.earliest != before || self.weight >= BATCH_WEIGHT
    }

    /// Removes a request that has ended. Returns whether it was here.
    pub(super) fn remove(&mut self, id: RequestId) -> bool {
        let Some((_, weight)) = self.requests.remove(&id) else { return false };
        self.weight -= weight;
        self.earliest.take_if(|_| self.requests.is_empty());
        true
    }

    pub(super) const fn weight(&self) -> usize {
        self.weight
    }

    pub(super) const fn earliest(&self) -> Option<Linger> {
        self.earliest
    }

    /// Whether the requests leave even without another write.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.weight >= BATCH_WEIGHT || self.earliest.is_some_and(|earliest| earliest.until <= now)
    }

    /// Removes all requests, and returns each with its client and weight.
    pub(super) fn take(&mut self) -> BTreeMap<RequestId, (Client, usize)> {
        std::mem::take(self).requests
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn requests_of_one_period_end_together_and_in_the_middle_of_a_rotation() {
        let (now, period) = (Instant::now(), Duration::from_secs(1));
        let end_ms = |time_ms: u64| {
            time_ms
                + (Linger::aligned(now, time_ms, period).unwrap().until - now).as_millis() as u64
        };
        assert_eq!([6_975, 7_000, 7_974, 7_975].map(end_ms), [7_975, 7_975, 7_975, 8_975]);
        assert_eq!(Linger::aligned(now, 7_000, Duration::ZERO), None);
    }
}
