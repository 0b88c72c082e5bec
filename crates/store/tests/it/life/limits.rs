//! Retention limits, judged by a twin of the store that is pruned by hand and compacted.

use super::model::{Life, SEALING};
use cretoai_store::{Retention, Sealing, Storage};
use cretoai_store_harness::{open, settle};

/// The size without the ids of the last minute, which no deletion frees.
fn size_of(storage: &Storage) -> u64 {
    let recent =
        storage.reclaimer().family_sizes().into_iter().find(|family| family.name == "recent");
    storage.reclaimer().sizes().live - recent.unwrap().bytes
}

impl Life {
    pub(super) fn limit_size(&mut self, batches: u32) {
        settle(&mut self.cluster);
        let (storage, directory) = (self.storage(), tempfile::tempdir().unwrap());
        // A node tells its store the settings of sealing all the time. These make nothing due.
        let patient = Sealing { records: u64::MAX, age_ms: u64::MAX, ..SEALING };
        storage.sealer().seal(&patient).unwrap();
        storage.freeze(&directory.path().join("twin")).unwrap();
        let twin = open(&directory.path().join("twin"));
        for _ in 0..batches {
            twin.pruner().prune(Retention { age_ms: Some(0), bytes: None }).unwrap();
        }
        twin.sealer().compact(&SEALING, |_, _| {}).unwrap();
        // Two stores never have quite the same tables.
        let limit = size_of(&twin) + 8_000;

        while storage.pruner().prune(Retention { age_ms: None, bytes: Some(limit) }).unwrap() {}
        let (first, needed) = (storage.chain().first().unwrap(), twin.chain().first().unwrap());
        assert!(first <= needed, "{limit} bytes hold the records from {needed} on, not {first}");
        let size = size_of(storage);
        assert!(size <= limit + limit / 8, "{size} bytes exceed the limit of {limit}");
    }

    pub(super) fn limit_age(&mut self) {
        let (storage, now_ms) = (self.storage(), self.cluster.now().wall_ms);
        let retention = Retention { age_ms: Some(20_000), bytes: None };
        let time_of =
            |sequence| storage.record_at(sequence).unwrap().unwrap().record.proposal.time_ms;
        let young = self.written.partition_point(|it| it.payload.valid_until_ms < now_ms + 10_000);
        while storage.pruner().prune_at(retention, now_ms).unwrap() {}
        let first = storage.chain().first().unwrap();
        assert!(self.written.get(young).is_none_or(|young| first <= young.sequence));
        assert_eq!(storage.pruner().pruning_wait().is_some(), time_of(first) + 20_000 < now_ms);
    }
}
