//! Retention and snapshots over sealed history.

use super::{faults, files, read_record};
use cretoai_consensus::{
    Message,
    engine::{Turn, Write},
};
use cretoai_store::{PruningWait, Receipted, Retention, Sealing, Storage, StorageError};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, SEEDS, WALL, archived, genesis, grown, open, put_genesis, raw,
    seal_all, settle, until,
};
use cretoai_types::{Epoch, Genesis, Height, NodeId, Sequence};
use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const BY_AGE: Retention = Retention { age_ms: Some(1), bytes: None };

/// One validator with a payload in each record. Retention may delete two batches of 256.
fn long_chain(protocol: u32) -> Cluster {
    let genesis = Genesis { protocol, ..genesis(&SEEDS[..1], WALL) };
    let seeds = SEEDS[..1].to_vec();
    let mut cluster = Cluster::on(genesis.clone(), seeds, |it| put_genesis(it, &genesis));
    for (numbers, valid, pause) in [(1..513, 40, 35), (513..580, 80, 70), (580..582, 150, 0)] {
        for n in numbers {
            cluster.submit(0, &until(valid, n));
            cluster.run_until("a decision", |it| it.all_at_least(Sequence(n.into())));
        }
        cluster.at += Duration::from_secs(pause);
    }
    cluster
}

#[test]
fn size_limit_does_not_count_pruned_records_that_wait_for_a_trim() {
    let mut cluster = long_chain(2);
    let storage = &cluster.validators[0].storage;
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    let full = storage.reclaimer().sizes();
    // The first batch takes 44 % of the segment.
    let limit = Retention { age_ms: None, bytes: Some(full.tables - full.segment_bytes / 16) };
    let no_room = Sealing { reserve: u64::MAX, ..Sealing::default() };
    storage.sealer().seal(&no_room).unwrap();
    while storage.pruner().prune(limit).unwrap() {}
    assert_eq!(
        (storage.chain().first().unwrap().0, storage.segments().list()[0].first.0),
        (257, 1)
    );
    cluster.restart(0);
    let storage = &cluster.validators[0].storage;
    storage.sealer().seal(&Sealing::default()).unwrap();
    storage.database().wait_for_compactions().unwrap();
    // The restart has flushed the deletions into tables.
    let limit = Retention { bytes: Some(storage.reclaimer().sizes().tables - 1), ..limit };
    while storage.pruner().prune(limit).unwrap() {}
    assert_eq!(
        (storage.chain().first().unwrap().0, storage.segments().list()[0].first.0),
        (257, 257)
    );
}

#[test]
fn size_limit_merges_the_segments_since_its_measurement_before_it_deletes() {
    let mut cluster = long_chain(2);
    let prune_to = |storage: &Storage, bytes| {
        while storage.pruner().prune(Retention { age_ms: None, bytes: Some(bytes) }).unwrap() {}
        assert_eq!(storage.chain().first().unwrap(), Sequence(1));
    };
    let storage = &cluster.validators[0].storage;
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    prune_to(storage, storage.reclaimer().sizes().live - 1);
    for n in 582..612 {
        cluster.submit(0, &until(200, n));
        settle(&mut cluster);
        let storage = &cluster.validators[0].storage;
        assert!(storage.sealer().seal_with_pause(&Sealing::default(), |_| {}).unwrap());
    }
    let (storage, path) = (&cluster.validators[0].storage, cluster.folder.path().join("twin"));
    storage.freeze(&path).unwrap();
    let twin = open(&path);
    twin.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    prune_to(storage, twin.reclaimer().sizes().live + 8_000);
    assert_eq!(storage.segments().list().len(), 1);
}

#[test]
fn pruning_writes_no_tombstone_without_a_row_and_says_why_it_waits() {
    let mut cluster = long_chain(3);
    cluster.validators[0].storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    assert!(cluster.validators[0].storage.pruner().prune(BY_AGE).unwrap());
    // A start writes everything into tables.
    cluster.restart_after(0, |path| drop(open(path)));
    cluster.restart_after(0, |path| {
        let tables = raw(path).live_files().unwrap().into_iter();
        let of_ids = tables.filter(|table| table.column_family_name == "payloads");
        assert_eq!(of_ids.map(|table| table.num_deletions).sum::<u64>(), 0);
    });

    let storage = &cluster.validators[0].storage;
    let wait = |retention, wall_ms| {
        while storage.pruner().prune_guarded(retention, wall_ms, false).unwrap() {}
        storage.pruner().pruning_wait()
    };
    let (tiny, hour) = (Retention { age_ms: None, bytes: Some(1) }, 3_600_000);
    let hourly = Retention { age_ms: Some(hour), bytes: None };
    assert_eq!(wait(hourly, WALL + hour / 2), None);
    assert_eq!(wait(hourly, WALL + 2 * hour), Some(PruningWait::ChainTime(Sequence(512))));
    let hold = storage.pruner().hold_retention();
    assert_eq!(wait(BY_AGE, WALL + hour), Some(PruningWait::BackupRunning));
    drop(hold);
    while storage.pruner().prune_guarded(tiny, WALL, true).unwrap() {}
    assert_eq!(storage.pruner().pruning_wait(), Some(PruningWait::NotArchived(Sequence(512))));
    assert_eq!(wait(tiny, WALL), Some(PruningWait::PartialBatch(Sequence(768))));
    assert_eq!(wait(Retention::default(), WALL), None);
}

#[test]
fn retention_passes_a_missing_segment_and_ends_its_damage() {
    let mut cluster = long_chain(2);
    seal_all(&cluster.validators[0].storage, &EACH_INTERVAL);
    let directory = cluster.folder.path().join("0/segments");
    fs::remove_file(directory.join("000000000193-000000000256.segment")).unwrap();
    cluster.restart(0);
    let storage = &cluster.validators[0].storage;
    assert_eq!(storage.segments().damaged_segments().len(), 1);
    assert!(storage.pruner().prune(BY_AGE).unwrap());
    assert_eq!(
        (storage.chain().first().unwrap(), storage.segments().damaged_segments()),
        (Sequence(258), vec![])
    );
    let id = until(40, 200).id(cluster.genesis.chain_id());
    assert_eq!((storage.location(&id).unwrap(), storage.database().damage()), (None, None));
    assert_eq!(faults(storage, &cluster.genesis), Vec::<String>::new());
}

#[test]
fn readers_find_a_record_or_its_pruning_while_sealing_and_retention_race() {
    [2, 3].into_iter().for_each(race_with_retention);
}

fn race_with_retention(protocol: u32) {
    let cluster = long_chain(protocol);
    let (storage, genesis) = (&cluster.validators[0].storage, &cluster.genesis);
    let read = |n: u32| {
        let (sequence, payload) = (Sequence(n.into()), until(40, n));
        let id = payload.id(genesis.chain_id());
        let is_whole = (|| {
            assert!(storage.ordered(NodeId(0), Height(n.into()))? >= Some(sequence));
            let Some(location) = storage.location(&id)? else { return Ok(false) };
            assert_eq!(storage.payload(&location)?, payload);
            let has_record = storage.decided(genesis.chain_id(), sequence, None)?.is_some();
            Ok(has_record && matches!(storage.receipt(genesis, &id)?, Receipted::Ready(_)))
        })();
        match is_whole {
            Ok(true) => {}
            Ok(false) | Err(StorageError::Deleted(_)) => {
                assert!(storage.chain().pruned() > Some(sequence))
            }
            Err(error) => panic!("record {n}: {error}"),
        }
    };
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                [1, 200, 256, 257, 400, 512].into_iter().for_each(read);
            }
        });
        let seal = scope.spawn(|| {
            seal_all(storage, &EACH_INTERVAL);
            storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
        });
        let mut pruned = Ok(true);
        while storage.segments().sealed() < Sequence(320) && !seal.is_finished() {
            std::thread::yield_now();
        }
        while matches!(pruned, Ok(true)) {
            pruned = storage.pruner().prune(Retention { bytes: Some(1), ..BY_AGE });
        }
        let sealed = seal.join();
        is_done.store(true, Ordering::Relaxed);
        sealed.unwrap();
        pruned.unwrap();
    });
    assert_eq!(
        (storage.chain().first().unwrap(), storage.database().damage()),
        (Sequence(513), None)
    );
    assert_eq!((faults(storage, genesis), storage.segments().damaged_segments()), (vec![], vec![]));
}

#[test]
fn retention_and_snapshots_delete_sealed_records_and_their_files() {
    let genesis = Genesis { protocol: 2, ..genesis(&SEEDS, WALL) };
    let mut cluster = grown(Cluster::on(genesis.clone(), SEEDS.to_vec(), |_| ()), 260, 70);
    let oldest = until(40, 1).id(genesis.chain_id());

    // By age, whole segments go.
    let storage = &cluster.validators[0].storage;
    seal_all(storage, &EACH_INTERVAL);
    let kept = read_record(storage, &genesis, Sequence(257));
    while storage.pruner().prune(BY_AGE).unwrap() {}
    assert_eq!(storage.chain().first().unwrap(), Sequence(257));
    assert_eq!(storage.segments().list()[0].first, Sequence(257));
    let on_disk = files(&storage.database().path().join("segments"), "segment");
    assert_eq!(on_disk.len(), storage.segments().list().len());
    assert_eq!(read_record(storage, &genesis, Sequence(257)), kept);

    // The pruned part of a segment is hidden at once, and erased under a size limit.
    let storage = &cluster.validators[1].storage;
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    while storage.pruner().prune(BY_AGE).unwrap() {}
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    assert_eq!(storage.segments().list()[0].first, Sequence(1));
    assert_eq!(storage.finalized(Sequence(256)).unwrap(), None);
    assert_eq!(storage.location(&oldest).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1)).unwrap(), Some(Sequence(256)));
    let begins = Message::Begins { first: Sequence(257) };
    assert_eq!(storage.peer_server().records(Epoch(0), Sequence(1)).unwrap(), Some(begins));
    let kept = read_record(storage, &genesis, Sequence(257));
    // A disk without room for the copy postpones that.
    storage.sealer().seal(&Sealing { reserve: u64::MAX, ..Sealing::default() }).unwrap();
    storage.pruner().prune(Retention { age_ms: None, bytes: Some(1) }).unwrap();
    assert_eq!(storage.segments().list()[0].first, Sequence(1));
    storage.sealer().seal(&Sealing::default()).unwrap();
    storage.pruner().prune(Retention { age_ms: None, bytes: Some(1) }).unwrap();
    assert_eq!(storage.segments().list()[0].first, Sequence(257));
    assert_eq!(read_record(storage, &genesis, Sequence(257)), kept);
    assert_eq!(faults(storage, &genesis), Vec::<String>::new());

    let storage = &cluster.validators[2].storage;
    seal_all(storage, &EACH_INTERVAL);
    let Some(Message::Snapshot(snapshot)) =
        storage.peer_server().way_to_snapshot(Epoch(0), Sequence(0)).unwrap().pop()
    else {
        panic!("there is no snapshot")
    };
    let base = snapshot.state.sequence;
    let writes = vec![Write::Snapshot(Arc::from(snapshot))];
    storage.log().write(&Turn { writes, sync: true, ..Turn::default() }).unwrap();
    assert_eq!(storage.segments().list()[0].first, base.next());
    assert_eq!(storage.finalized(base).unwrap(), None);
}

#[test]
fn old_chain_segment_that_retention_overtakes_leaves_the_live_vertices() {
    // Retention deletes 256 records, so the old lanes reach far above the pruned live heights.
    let old = archived(250);
    let genesis = Genesis { protocol: 2, ..old.successor(&SEEDS) };
    let restored = Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| old.restore(storage));
    let cluster = grown(restored, 10, 70);
    let storage = &cluster.validators[0].storage;
    let read_live = || -> Vec<_> {
        (257..=300).map(|sequence| read_record(storage, &genesis, Sequence(sequence))).collect()
    };
    let before = read_live();

    let overtake = |last_staged: Sequence| {
        assert_eq!(last_staged, genesis.opening());
        while storage.pruner().prune(BY_AGE).unwrap() {}
        assert_eq!(storage.chain().first().unwrap(), Sequence(257));
    };
    assert!(storage.sealer().seal_with_pause(&Sealing::default(), overtake).unwrap());
    assert_eq!(read_live(), before);
    assert!(storage.segments().list().is_empty());
}
