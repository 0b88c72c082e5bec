//! The task that keeps the storage figures of the node's status current.

use super::Node;
use crate::{
    runtime::{
        growth::{INTERVAL, Meter, Reading},
        handle::NodeHandle,
    },
    sync::lock,
};
use cretoai_control::report::Conversion;
use cretoai_http_api::unix_ms;
use std::{io, sync::Weak};

/// A backlog of more than this many batches of `storage.seal_records` is reported as a conversion.
const CONVERSION_BATCHES: u64 = 4;

impl Node {
    /// Measures the volume until the node is dropped.
    pub(in crate::runtime) async fn measure_volume(node: Weak<Self>) {
        let mut meter = Meter::default();
        loop {
            let measured = Weak::clone(&node);
            let task = tokio::task::spawn_blocking(move || {
                // The node is not held while its files are listed, so that it can stop.
                let reading = measured.upgrade()?.reading();
                let status = reading.and_then(|reading| meter.measure(&reading));
                let status = status.inspect_err(|error| {
                    tracing::debug!(%error, "failed to measure the volume");
                });
                let node = measured.upgrade()?;
                let days = status.as_ref().ok().and_then(|it| it.days_until_full?.try_into().ok());
                node.metrics
                    .until_full
                    .set(days.map_or(-1, |days: i64| days.saturating_mul(86_400)));
                *lock(&node.volume) = status.ok();
                Some(meter)
            });
            let Ok(Some(returned)) = task.await else { return };
            meter = returned;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn reading(&self) -> io::Result<Reading> {
        let (storage, status) = (self.store.storage(), self.status());
        let protocol = lock(&self.snapshot).validators.protocol;
        let mut config = self.running.borrow().clone();
        if storage.archive_guard().is_pruning_blocked() {
            // The limits do not end the growth then.
            config.storage.retention = Default::default();
        }
        let will_prune = config.storage.retention.age_ms.is_some() && self.pruned().is_none();
        let oldest = will_prune.then(|| storage.decision(self.first()).ok().flatten()).flatten();
        // In steady operation the backlog stays near one batch.
        let remaining_records = storage.sealer().seal_backlog();
        let is_converting = remaining_records / CONVERSION_BATCHES > config.storage.seal_records;
        let sealed_records = storage.segments().sealed().next().0.saturating_sub(status.first);
        Ok(Reading {
            config,
            caught_up: status.ready || status.storage_low,
            protocol,
            first: status.first,
            sequence: status.sequence,
            oldest_age_ms: oldest.map(|it| unix_ms().saturating_sub(it.record.proposal.time_ms)),
            free_bytes: storage.database().free_bytes()?,
            conversion: is_converting.then_some(Conversion { sealed_records, remaining_records }),
        })
    }
}
