//! Reports why a connected validator decides nothing, or dates its records wrongly.

use cretoai_consensus::engine::Engine;
use cretoai_http_api::unix_ms;
use cretoai_types::Sequence;
use std::time::Instant;

/// The time with work and without a decision from which the status reports a stall.
const STALLED_MS: u64 = 60_000;
/// The lead of chain time over the local clock from which the status reports it.
const AHEAD_MS: u64 = 15_000;

/// What the engine showed after its newest turn.
#[derive(Clone, Default)]
pub(super) struct Progress {
    executed: Sequence,
    /// Since when there has been work and no decision.
    waiting_since: Option<Instant>,
    /// How far chain time is ahead of the local clock.
    pub(super) ahead_ms: u64,
    leap_ms: Option<u64>,
    lost: Option<Sequence>,
}

impl Progress {
    pub(super) fn observe(&mut self, engine: &Engine) {
        let since = self.waiting_since.filter(|_| self.executed == engine.executed());
        let next = Self {
            executed: engine.executed(),
            waiting_since: engine.awaits_decision().then(|| since.unwrap_or_else(Instant::now)),
            ahead_ms: engine.time_ms().saturating_sub(unix_ms()),
            leap_ms: engine.clock_leap_ms(),
            lost: engine.awaited_sequence(),
        };
        for report in [Self::lost_records, Self::clock_leap, Self::time_ahead] {
            if let Some(message) = report(&next).filter(|_| report(self).is_none()) {
                tracing::warn!("{message}");
            }
        }
        *self = next;
    }

    pub(super) fn stalled_ms(&self) -> u64 {
        let waited = self.waiting_since.map(|since| since.elapsed().as_millis());
        u64::try_from(waited.unwrap_or(0)).unwrap_or(u64::MAX)
    }

    pub(super) fn lost_records(&self) -> Option<String> {
        Some(format!(
            "the database ends at record {}, but its segment files reach record {}; this node signs \
             nothing until peers have supplied them (docs/how-to/troubleshooting.md, \"Lost WAL\")",
            self.executed, self.lost?
        ))
    }

    pub(super) fn clock_leap(&self) -> Option<String> {
        Some(format!(
            "this machine's clock leapt {} s ahead; the node signs the new time once it has \
             persisted for 30 s, so correct the clock now if it is wrong",
            self.leap_ms? / 1_000
        ))
    }

    fn time_ahead(&self) -> Option<String> {
        (self.ahead_ms > AHEAD_MS).then(|| {
            format!(
                "chain time is {} s ahead of this machine's clock, and new records get that time \
                 (docs/runbooks/ChainTimeAhead.md)",
                self.ahead_ms / 1_000
            )
        })
    }

    /// A fault of the whole chain. It leaves the node ready, because reads still work.
    pub(super) fn warning(&self) -> Option<String> {
        let stalled_ms = self.stalled_ms();
        let stalled = (stalled_ms >= STALLED_MS).then(|| {
            format!(
                "consensus is stalled: work has waited for {} s with no decision \
                 (docs/runbooks/ConsensusStalled.md)",
                stalled_ms / 1_000
            )
        });
        stalled.or_else(|| self.time_ahead())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::time::Duration;

    #[test]
    fn status_names_a_stall_and_a_chain_time_in_the_future() {
        let warning = |waited: u64, ahead_ms: u64| {
            let waiting_since = Instant::now().checked_sub(Duration::from_secs(waited));
            Progress { waiting_since, ahead_ms, ..Progress::default() }.warning()
        };
        assert_eq!(warning(1, 1_000), None);
        assert!(warning(60, 0).unwrap().contains("no decision"));
        assert!(warning(1, 86_400_000).unwrap().contains("86400 s ahead"));
    }
}
