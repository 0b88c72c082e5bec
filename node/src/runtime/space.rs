//! Keeps the engine informed of the free disk space, and lets a full node prune.

use super::health::Vitals;
use crate::storage::Storage;
use cretoai_consensus::engine::{Engine, Input, Now, Space};
use cretoai_store::PruningWait;
use std::time::Duration;

/// The interval between samples while the node writes. The disk thread's one a second is too slow:
/// a single lane may grow by 64 MiB in that time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between a full node's empty vertices. Its peers store one a second.
const EMPTY_INTERVAL: Duration = Duration::from_millis(1_100);

/// The timers of the engine's thread that concern disk space.
#[derive(Default)]
pub(super) struct SpaceMonitor {
    next_sample: Duration,
    next_vertex: Duration,
}

impl SpaceMonitor {
    /// Measures the free space, unless that was done a moment ago.
    pub(super) fn sample(&mut self, now: Duration, storage: &Storage, vitals: &Vitals) {
        if now >= self.next_sample {
            self.next_sample = now + SAMPLE_INTERVAL;
            // The disk thread logs the error, and the last sample stays in force.
            storage.database().free_bytes().into_iter().for_each(|free| vitals.free(free));
        }
    }

    /// Passes the space on to the engine. Below the reserve, it also asks for decisions without
    /// payloads while pruning waits for later records: no client can cause them on a full ledger.
    pub(super) fn drive(&mut self, now: Now, engine: &mut Engine, storage: &Storage, space: Space) {
        engine.set_space(space);
        if space != Space::Low || now.at < self.next_vertex {
            return;
        }
        self.next_vertex = now.at + EMPTY_INTERVAL;
        let needs_decisions = match storage.pruner().pruning_wait() {
            Some(PruningWait::NoSnapshot(_) | PruningWait::ChainTime(_)) => true,
            Some(PruningWait::PartialBatch(last)) => last > engine.executed(),
            _ => false,
        };
        if needs_decisions {
            engine.handle(now, Input::MoveTime);
        }
    }
}
