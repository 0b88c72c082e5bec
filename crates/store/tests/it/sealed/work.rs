//! The work of sealing and reading, counted in decompressed blocks and hashed events.

use super::ids::{alone, id_files};
use cretoai_archive::counters::{Work, take};
use cretoai_store_harness::{EACH_INTERVAL, entry, seal_all, settle};
use cretoai_test_support::own_process::in_own_process;
use cretoai_types::Sequence;

#[test]
fn sealing_hashes_each_event_once_and_a_read_hashes_only_its_entry() {
    in_own_process(|| {
        let (mut cluster, events) = (alone(1), 500);
        let chain_id = cluster.genesis.chain_id();
        (0..events).for_each(|n| cluster.submit(0, &entry(n)));
        settle(&mut cluster);
        let storage = &cluster.validators[0].storage;
        take();
        seal_all(storage, &EACH_INTERVAL);
        let blocks = storage.segments().list().iter().map(|info| u64::from(info.blocks)).sum();
        assert!(!id_files(storage).is_empty());
        assert_eq!(take(), Work { decompressions: blocks, digests: events.into() });

        let mut found = Vec::new();
        storage.entries(chain_id, Sequence(1), Some(&[21]), &mut |it| found.push(it.id)).unwrap();
        assert_eq!(found, [entry(21).id(chain_id).to_string()]);
        assert_eq!(take(), Work { decompressions: 1, digests: 1 });

        let mut count = 0;
        for sequence in (1..=storage.segments().sealed().0).map(Sequence) {
            storage.executed_as_stored(chain_id, sequence, None, &mut |_| count += 1).unwrap();
        }
        assert_eq!((count, take().digests), (events, 0));
    });
}
