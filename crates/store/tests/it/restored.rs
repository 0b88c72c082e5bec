//! Retention on a chain that continues another one, whose records are in the same store.

use cretoai_archive::{ChainProof, Lineage};
use cretoai_store::{Progress, Retention};
use cretoai_store_harness::{archived, genesis, grown, open, origin, raw};
use cretoai_types::{Hash, Sequence, SignedGenesis};

#[test]
fn a_chain_that_was_restored_twice_knows_both_chains_before_it() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let continuing = |chain_id: Hash, time_ms: u64| {
        let mut genesis = genesis(&[[1; 32]], time_ms);
        genesis.origin = Some(origin(chain_id, time_ms));
        SignedGenesis { genesis, signatures: Vec::new() }
    };
    let (first, second) = (Hash([4; 32]), Hash([5; 32]));
    let past = ChainProof { genesis: continuing(first, 1), epochs: Vec::new(), checkpoint: None };
    let nothing = Progress { sequence: Sequence(0), chain_hash: first, payloads: 0, time_ms: 0 };
    storage.restore().begin_restore(&Lineage(vec![past]), &nothing).unwrap();
    let origins = storage.chain().origins(&continuing(second, 2).genesis).unwrap();
    let chains: Vec<Hash> = origins.iter().map(|origin| origin.chain_id).collect();
    assert_eq!(chains, [first, second]);
}

#[test]
fn a_node_that_begins_at_a_snapshot_keeps_nothing_of_an_earlier_chain() {
    let mut cluster = grown(archived(300).continued(), 40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    let storage = &cluster.validators[3].storage;
    let (first, newest) =
        (storage.chain().pruned().unwrap(), cluster.validators[3].engine.executed());
    assert!(first > cluster.genesis.opening(), "{first}");
    let decided = (first.0..=newest.0)
        .map(|sequence| storage.finalized(Sequence(sequence)).unwrap().unwrap().places.len());
    let decided: usize = decided.sum();
    drop(cluster.validators);
    let db = raw(&cluster.folder.path().join("3"));
    let rows = |family| {
        let rows = db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start);
        // Rows from the byte 255 on are those of topics.
        rows.take_while(|row| row.as_ref().unwrap().0[0] < u8::MAX).count()
    };
    assert_eq!(rows("metadata"), decided);
    assert_eq!(rows("vertices"), rows("index_height"));
}

#[test]
fn the_records_of_an_earlier_chain_go_like_all_others_and_leave_no_row() {
    let mut cluster = grown(archived(300).continued(), 300, 60);
    let (genesis, newest) = (cluster.genesis.clone(), cluster.validators[0].engine.executed());
    assert!((257..512).contains(&genesis.opening().0), "{}", genesis.opening());
    let storage = &cluster.validators[0].storage;
    let minute = Retention { age_ms: Some(60_000), bytes: None };
    // An open archive pauses retention.
    let hold = storage.pruner().hold_retention();
    assert!(!storage.pruner().prune(minute).unwrap());
    assert_eq!(storage.chain().first().unwrap(), Sequence(1));
    drop(hold);
    // The second batch has the end of one chain and the beginning of the other.
    for first in [257, 513] {
        assert!(storage.pruner().prune(minute).unwrap());
        assert_eq!(storage.chain().first().unwrap(), Sequence(first));
        let verified = storage.verifier().verify(&genesis, |_, _| {}).unwrap();
        assert_eq!((verified.faults, verified.decisions), (vec![], newest.0 + 1 - first));
    }
    assert!(!storage.pruner().prune(minute).unwrap());
    let kept = (513..=newest.0).map(|sequence| {
        let finalized = storage.finalized(Sequence(sequence)).unwrap().unwrap();
        (finalized.places.len(), finalized.outcomes.iter().flatten().count())
    });
    let (vertices, payloads): (Vec<usize>, Vec<usize>) = kept.unzip();

    // A limit of the size takes no more than is needed. A start writes everything into tables.
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    storage.database().wait_for_compactions().unwrap();
    let smaller =
        Retention { age_ms: None, bytes: Some(storage.reclaimer().sizes().tables / 8 * 7) };
    assert!(storage.pruner().prune(smaller).unwrap() && !storage.pruner().prune(smaller).unwrap());
    assert_eq!(storage.chain().first().unwrap(), Sequence(257));

    drop(cluster.validators);
    let db = raw(&cluster.folder.path().join("0"));
    let rows = |family| {
        db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start).count()
    };
    assert_eq!(rows("metadata"), vertices.iter().sum::<usize>());
    assert_eq!(rows("payloads"), payloads.iter().sum::<usize>());
    assert_eq!(rows("index_timestamp"), 0);
    // One row says up to where the records are filed.
    let topics = rocksdb::IteratorMode::From(&[255], rocksdb::Direction::Forward);
    let topics = db.iterator_cf(&db.cf_handle("index_height").unwrap(), topics).count();
    assert_eq!(topics, payloads.iter().filter(|payloads| **payloads > 0).count() + 1);
}
