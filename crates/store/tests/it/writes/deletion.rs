//! What goes when a node begins at a snapshot, and when a checkpoint has passed it.

use super::{Disk, carrying, key, open, ordering};
use cretoai_archive::{ChainProof, Lineage, Placed, Taken};
use cretoai_consensus::{
    Message,
    engine::{Turn, Write},
};
use cretoai_store::{Import, Progress, Retention};
use cretoai_store_harness::raw;
use cretoai_types::{
    CheckedVertex, Hash, Height, Link, NodeId, Outcome, Payload, Sequence, SignedGenesis, Tip,
    Topic, VALIDITY_WINDOW_MS,
};
use std::sync::Arc;

#[test]
fn a_node_that_begins_at_a_snapshot_finds_no_older_record_by_topic() {
    let mut disk = Disk::new();
    let topic = Topic::new("orders").unwrap();
    let payload = Payload {
        key: [3; 16],
        valid_until_ms: 9_000,
        topic: Some(topic.clone()),
        data: b"old".to_vec(),
    };
    let decisions = ordering(&mut disk, &payload, &[Outcome::Executed]);
    disk.write(decisions);
    let first = |disk: &Disk| disk.storage.topics().first_of(&topic, Sequence(1)).unwrap();
    assert_eq!(first(&disk), Some(Sequence(1)));
    disk.begin_here();
    assert_eq!(first(&disk), None);
}

#[test]
fn a_late_copy_of_a_payload_says_nothing_about_deleted_records() {
    use Outcome::{Crowded, Expired};
    let mut disk = Disk::new();
    disk.execute(true, 0);
    disk.begin_here();
    // The last time until which a payload may have executed in one of them.
    let last_ms = disk.state.time_ms + VALIDITY_WINDOW_MS;
    for (valid_until_ms, outcomes, told) in [
        (last_ms, vec![Expired], None),
        (last_ms - 1, vec![Crowded, Expired], Some(Expired)),
        (last_ms + 1, vec![Expired], Some(Expired)),
    ] {
        let payload = Payload { key: [3; 16], valid_until_ms, topic: None, data: b"x".to_vec() };
        let copies = ordering(&mut disk, &payload, &outcomes);
        disk.write(copies);
        let place = disk.storage.location(&payload.id(disk.genesis.chain_id())).unwrap();
        assert_eq!(place.map(|place| place.outcome), told, "{valid_until_ms}");
    }
}

/// The author of a vertex names parents that there will never be.
#[test]
fn a_node_that_begins_at_a_snapshot_keeps_no_row_of_older_records() {
    let mut disk = Disk::new();
    let payload =
        Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: b"old".to_vec() };
    let nowhere = Tip { height: Height(u64::MAX), id: Hash([1; 32]) };
    let vertex = Arc::new(CheckedVertex::seal(
        &disk.domain(),
        &key(1),
        NodeId(1),
        Tip::default(),
        vec![Link { author: NodeId(0), tip: nowhere }],
        1_001,
        vec![payload],
        vec![],
    ));
    disk.state.tips[1] = vertex.tip();
    let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
    execution.record.vertices = vec![vertex.id()];
    execution.vertices = vec![(Arc::clone(&vertex), vec![Outcome::Executed])];
    disk.write(vec![Write::Vertex(vertex), Write::Execution(Arc::new(execution))]);
    disk.begin_here();
    let Disk { folder, storage, .. } = disk;
    drop(storage);
    let db = raw(folder.path());
    for family in ["vertices", "edges", "metadata", "finalized", "payloads"] {
        let rows = db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start);
        assert_eq!(rows.count(), 0, "{family}");
    }
}

/// The lanes of a restored chain begin anew, below the heights that the chain before had reached.
#[test]
fn a_node_that_begins_at_a_snapshot_keeps_no_vertex_of_an_earlier_chain_and_all_undecided_ones() {
    let mut disk = Disk::new();
    let genesis = SignedGenesis { genesis: disk.genesis.clone(), signatures: vec![] };
    let earlier = ChainProof { genesis, epochs: vec![], checkpoint: None };
    let nothing =
        Progress { sequence: Sequence(0), chain_hash: Hash::ZERO, payloads: 0, time_ms: 0 };
    disk.storage.restore().begin_restore(&Lineage(vec![earlier]), &nothing).unwrap();
    let below = |height: u64| Tip { height: Height(height - 1), id: Hash([1; 32]) };
    let seal = |author: u8, height: u64, word: &str| {
        let payload =
            Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: word.into() };
        CheckedVertex::seal(
            &disk.domain(),
            &key(author),
            NodeId(author.into()),
            below(height),
            vec![Link { author: NodeId(0), tip: below(9) }],
            1_001,
            vec![payload],
            vec![],
        )
    };
    let mut import = Import::default();
    // The chain before had a validator more.
    for (author, height) in [1, 4].into_iter().flat_map(|author| (1..9).map(move |h| (author, h))) {
        let (vertex, outcomes) = (seal(author, height, "old"), vec![Outcome::Executed]);
        let placed = Placed { sequence: Sequence(1), first: 0, vertex, outcomes };
        let taken = Taken { vertex: Some(placed), ..Taken::default() };
        disk.storage.restore().import(&mut import, taken).unwrap();
    }
    disk.storage.restore().finish_import(import, 16).unwrap();
    let [stored, written] = [5, 6].map(|height| Arc::new(seal(1, height, "new")));
    disk.write(vec![Write::Vertex(stored)]);
    disk.state.tips[1] = below(5);
    disk.write(vec![Write::Vertex(written), disk.snapshot()]);
    let Disk { folder, storage, .. } = disk;
    drop(storage);
    let db = raw(folder.path());
    // One row of the height index says up to where the records are filed.
    for (family, left) in [("vertices", 2), ("edges", 0), ("index_height", 3), ("metadata", 0)] {
        let rows = db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start);
        assert_eq!(rows.count(), left, "{family}");
    }
}

/// It had the highest id, and left before the first record that stays.
#[test]
fn the_vertices_of_a_validator_that_left_go_with_its_records() {
    for joins in [true, false] {
        let mut disk = Disk::new();
        let payload =
            Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: b"old".to_vec() };
        let vertex = carrying(&disk, 3, &payload);
        disk.state.tips[3] = vertex.tip();
        let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
        execution.record.vertices = vec![vertex.id()];
        execution.vertices = vec![(Arc::clone(&vertex), vec![Outcome::Executed])];
        disk.write(vec![Write::Vertex(vertex), Write::Execution(Arc::new(execution))]);
        disk.begin_epoch_without_last();
        if joins {
            disk.begin_here();
        } else {
            let rest = (1..256).map(|_| Write::Execution(disk.execution(true, 0))).collect();
            disk.write(rest);
            disk.write(vec![Write::Stable(disk.checkpoint(None))]);
            // The snapshot there is served a minute later.
            disk.state.time_ms += 100_000;
            disk.execute(true, 0);
            let retention = Retention { age_ms: Some(60_000), bytes: None };
            assert!(disk.storage.pruner().prune(retention).unwrap());
        }
        let Disk { folder, storage, .. } = disk;
        drop(storage);
        let db = raw(folder.path());
        for family in ["vertices", "metadata"] {
            let rows = db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start);
            assert_eq!(rows.count(), 0, "{family}, {joins}");
        }
    }
}

/// A chain whose first 320 records may go. The first one has a vertex with these bytes, which
/// RocksDB holds whatever its size.
fn old(data: Vec<u8>) -> Disk {
    let mut disk = Disk::new();
    let payload = Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data };
    let vertex = carrying(&disk, 3, &payload);
    disk.state.tips[3] = vertex.tip();
    let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
    execution.record.vertices = vec![vertex.id()];
    execution.vertices = vec![(Arc::clone(&vertex), vec![Outcome::Executed])];
    let writes = vec![Write::Vertex(vertex), Write::Execution(Arc::new(execution))];
    disk.storage.log().copy(&Turn { writes, ..Turn::default() }).unwrap();
    let rest = (1..320).map(|_| Write::Execution(disk.execution(true, 0))).collect();
    disk.write(rest);
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    // The snapshot there is served a minute later.
    disk.state.time_ms += 100_000;
    disk.execute(true, 0);
    disk
}

/// Each time, RocksDB would write the keys of most other vertices anew.
#[test]
fn the_space_of_deleted_records_is_not_freed_after_each_of_them() {
    let data = (0..100_000).map(|_| rand::random()).collect();
    // A start writes everything into tables.
    let Disk { folder: _folder, storage, .. } = old(data).restart().0;
    let tables = || storage.reclaimer().sizes().tables;
    let before = tables();
    let pruned = |bytes| Retention { age_ms: Some(60_000), bytes: Some(bytes) };
    assert!(storage.pruner().prune(pruned(1 << 40)).unwrap());
    assert!(tables() + 50_000 > before, "it is nothing to a limit of a tebibyte");
    assert!(!storage.pruner().prune(pruned(1 << 20)).unwrap());
    assert!(tables() + 50_000 < before, "it is much to a limit of a mebibyte");
}

/// The others delete them, too, so no repair could bring them back.
#[test]
fn damaged_records_are_deleted_like_all_others() {
    let Disk { folder, storage, .. } = old(b"old".to_vec());
    drop(storage);
    let vertices = |db: &rocksdb::DB| {
        let family = db.cf_handle("vertices").unwrap();
        let rows = db.iterator_cf(&family, rocksdb::IteratorMode::Start);
        rows.map(|row| row.unwrap().0).collect::<Vec<_>>()
    };
    {
        let db = raw(folder.path());
        let family = db.cf_handle("vertices").unwrap();
        for place in vertices(&db) {
            db.put_cf(&family, place, b"?").unwrap();
        }
        let family = db.cf_handle("finalized").unwrap();
        // The second one is the last of those that go at a time.
        for sequence in [100_u64, 256] {
            db.put_cf(&family, sequence.to_be_bytes(), b"?").unwrap();
        }
    }
    let storage = open(folder.path());
    let retention = Retention { age_ms: Some(60_000), bytes: None };
    assert!(storage.pruner().prune(retention).unwrap());
    assert_eq!(storage.chain().pruned(), Some(Sequence(258)));
    assert!(storage.database().damage().is_some(), "its disk is not sound");
    drop(storage);
    assert!(vertices(&raw(folder.path())).is_empty());
}

#[test]
fn a_node_that_begins_at_a_snapshot_notices_that_older_evidence_is_missing() {
    for (counted_before, lacks) in [(Hash::ZERO, false), (Hash([7; 32]), true)] {
        let mut disk = Disk::new();
        let payload =
            Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: b"old".to_vec() };
        let decisions = ordering(&mut disk, &payload, &[Outcome::Executed]);
        disk.write(decisions);
        assert!(!disk.storage.evidence().lacks_evidence().unwrap(), "it has every record");
        disk.state.evidence = counted_before;
        disk.begin_here();
        assert_eq!(disk.storage.evidence().lacks_evidence().unwrap(), lacks);
    }
}

#[test]
fn vertices_that_no_decision_will_name_go_once_a_checkpoint_has_passed_them() {
    let mut disk = Disk::new();
    let payload = |number: u8| Payload {
        key: [number; 16],
        valid_until_ms: 9_000,
        topic: None,
        data: vec![number; 9],
    };
    let held = |disk: &Disk, author: u32| -> Vec<Hash> {
        let lane = disk.storage.peer_server().lane(NodeId(author), Height(0), Height(9)).unwrap();
        let ids = lane.map(|message| match message.unwrap() {
            Message::Fetched(vertex) => vertex.header.id(&disk.domain()),
            other => panic!("{other:?}"),
        });
        ids.collect()
    };
    // Node 1 forked its lane, and node 3 sealed vertices that are never decided.
    let [decided, loser] = [1, 2].map(|number| carrying(&disk, 1, &payload(number)));
    let undecided = carrying(&disk, 3, &payload(3));
    let stored = [&decided, &loser, &undecided];
    disk.write(stored.map(|vertex| Write::Vertex(Arc::clone(vertex))).to_vec());
    disk.state.tips[1] = decided.tip();
    let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
    execution.record.vertices = vec![decided.id()];
    execution.vertices = vec![(Arc::clone(&decided), vec![Outcome::Executed])];
    disk.write(vec![Write::Execution(Arc::new(execution)), Write::Stable(disk.checkpoint(None))]);
    assert_eq!(held(&disk, 1).len(), 2, "what this very turn decided is not looked at");
    disk.execute(true, 0);
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    assert_eq!(held(&disk, 1), [decided.id()]);
    assert_eq!(held(&disk, 3), [undecided.id()], "its height may still be decided");
    let place = disk.storage.metadata(NodeId(1), decided.tip()).unwrap().unwrap();
    assert_eq!((place.finalized, place.index), (Sequence(1), 0));
    let id = payload(1).id(disk.genesis.chain_id());
    let location = disk.storage.location(&id).unwrap().unwrap();
    assert_eq!(disk.storage.payload(&location).unwrap(), payload(1));

    // Node 3 leaves, and its undecided vertices are deleted.
    disk.begin_epoch_without_last();
    for _ in 0..3 {
        disk.execute(true, 0);
        disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    }
    assert_eq!((held(&disk, 3), held(&disk, 1).len()), (vec![], 1));
}
