//! Retention and snapshots over sealed history.

use super::{EACH_INTERVAL, SEEDS, faults, files, read_record, seal_all};
use crate::{
    pruned::{grown, until},
    restored::archived,
    store::{Cluster, WALL, genesis},
};
use cretoai_consensus::{
    Message,
    engine::{Turn, Write},
};
use cretoai_node::storage::{Retention, Sealing};
use cretoai_types::{Epoch, Genesis, Height, NodeId, Sequence};
use std::sync::Arc;

#[test]
fn retention_and_snapshots_delete_sealed_records_and_their_files() {
    let genesis = Genesis { protocol: 2, ..genesis(&SEEDS, WALL) };
    let mut cluster = grown(Cluster::on(genesis.clone(), SEEDS.to_vec(), |_| ()), 260, 70);
    let oldest = until(40, 1).id(genesis.chain_id());

    // By age, whole segments go.
    let storage = &cluster.validators[0].storage;
    seal_all(storage, &EACH_INTERVAL);
    let kept = read_record(storage, &genesis, Sequence(257));
    while storage.prune(Retention { age_ms: Some(1), bytes: None }).unwrap() {}
    assert_eq!(storage.first().unwrap(), Sequence(257));
    assert_eq!(storage.segments()[0].first, Sequence(257));
    let on_disk = files(&storage.path().join("segments"), "segment");
    assert_eq!(on_disk.len(), storage.segments().len());
    assert_eq!(read_record(storage, &genesis, Sequence(257)), kept);

    // The pruned part of a segment is hidden at once, and erased under a size limit.
    let storage = &cluster.validators[1].storage;
    storage.compact(&Sealing::default(), |_, _| {}).unwrap();
    while storage.prune(Retention { age_ms: Some(1), bytes: None }).unwrap() {}
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    assert_eq!(storage.segments()[0].first, Sequence(1));
    assert_eq!(storage.finalized(Sequence(256)).unwrap(), None);
    assert_eq!(storage.location(&oldest).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1)).unwrap(), Some(Sequence(256)));
    let begins = Message::Begins { first: Sequence(257) };
    assert_eq!(storage.records(Epoch(0), Sequence(1)).unwrap(), Some(begins));
    let kept = read_record(storage, &genesis, Sequence(257));
    // A disk without room for the copy postpones that.
    storage.seal(&Sealing { reserve: u64::MAX, ..Sealing::default() }).unwrap();
    storage.prune(Retention { age_ms: None, bytes: Some(1) }).unwrap();
    assert_eq!(storage.segments()[0].first, Sequence(1));
    storage.seal(&Sealing::default()).unwrap();
    storage.prune(Retention { age_ms: None, bytes: Some(1) }).unwrap();
    assert_eq!(storage.segments()[0].first, Sequence(257));
    assert_eq!(read_record(storage, &genesis, Sequence(257)), kept);
    assert_eq!(faults(storage, &genesis), Vec::<String>::new());

    let storage = &cluster.validators[2].storage;
    seal_all(storage, &EACH_INTERVAL);
    let Some(Message::Snapshot(snapshot)) =
        storage.way_to_snapshot(Epoch(0), Sequence(0)).unwrap().pop()
    else {
        panic!("there is no snapshot")
    };
    let base = snapshot.state.sequence;
    let writes = vec![Write::Snapshot(Arc::from(snapshot))];
    storage.write(&Turn { writes, sync: true, ..Turn::default() }).unwrap();
    assert_eq!(storage.segments()[0].first, base.next());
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
        while storage.prune(Retention { age_ms: Some(1), bytes: None }).unwrap() {}
        assert_eq!(storage.first().unwrap(), Sequence(257));
    };
    assert!(storage.seal_with_pause(&Sealing::default(), overtake).unwrap());
    assert_eq!(read_live(), before);
    assert!(storage.segments().is_empty());
}
