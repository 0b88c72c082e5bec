//! Stores that do not hold the whole chain: a node begins at a snapshot, and retention deletes what
//! is old.

use cretoai_consensus::{Message, engine::Role};
use cretoai_store::{Receipted, Retention, Storage};
use cretoai_store_harness::{Cluster, WALL, grown, newest, topic, until};
use cretoai_types::{Change, Epoch, Hash, Height, NodeId, Sequence};

/// Three of four nodes decide payloads, some more after 35 s, and 80 after another 70 s: longer
/// than executed payloads are remembered. The fourth node has been down from the beginning.
fn old_chain(first: u32, more: u32) -> Cluster {
    grown(Cluster::new(4), first, more)
}

fn base(cluster: &Cluster, i: usize) -> Option<Sequence> {
    cluster.validators[i].storage.chain().base().unwrap().map(|base| base.sequence)
}

#[test]
fn a_node_begins_at_a_snapshot_and_goes_on_as_a_validator() {
    let mut cluster = old_chain(40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    let begins = base(&cluster, 3).unwrap();
    assert_eq!(begins, Sequence(64));
    let chain_id = cluster.genesis.chain_id();
    let storage = &cluster.validators[3].storage;
    // The records that it keeps are equal to those of the others.
    for sequence in (begins.0 + 1..=target.0).map(Sequence) {
        let theirs = cluster.validators[0].storage.finalized(sequence).unwrap();
        assert_eq!(storage.finalized(sequence).unwrap(), theirs, "{sequence}");
        for (author, tip) in theirs.iter().flat_map(|record| record.places()) {
            assert_eq!(storage.ordered(author, tip.height).unwrap(), Some(sequence));
            let vertex = storage.ordered_vertex(chain_id, author, tip.height).unwrap().unwrap();
            assert_eq!((vertex.sequence, vertex.id), (sequence, tip.id));
            // Its payloads are those of the record, with their positions there.
            let record = storage.decided(chain_id, sequence, None).unwrap().unwrap();
            let stored = storage.vertex(author, tip).unwrap().unwrap();
            assert_eq!(vertex.outcomes.len(), stored.payloads.len());
            for (leaf, payload) in vertex.outcomes.iter().zip(&stored.payloads) {
                assert_eq!(leaf.payload, payload.id(chain_id));
                assert_eq!(record.outcomes[leaf.index as usize], *leaf);
            }
        }
    }
    let receipt = storage.receipt(&cluster.genesis, &newest(1).id(chain_id)).unwrap();
    assert!(matches!(receipt, Receipted::Ready(_)), "{receipt:?}");
    // And of the rest it says that it does not.
    let first = begins.next();
    assert_eq!((storage.chain().first().unwrap(), storage.chain().pruned()), (first, Some(first)));
    assert_eq!(cluster.validators[0].storage.chain().pruned(), None);
    assert_eq!(storage.location(&until(40, 1).id(chain_id)).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1)).unwrap(), Some(begins));
    assert_eq!(storage.ordered_vertex(chain_id, NodeId(0), Height(1)).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1_000_000)).unwrap(), None);
    let answer = storage.peer_server().records(Epoch(0), Sequence(1)).unwrap();
    assert_eq!(answer, Some(Message::Begins { first }));
    // A restart gives all of it back, and it votes: with another one down it is needed.
    cluster.restart(3);
    cluster.run_until("it may sign", |c| c.validators[3].engine.role() == Role::Validator);
    cluster.validators[1].down = true;
    let before = cluster.validators[0].engine.executed();
    cluster.submit(0, &newest(100));
    cluster.run_until("a decision with its vote", |c| c.all_at_least(before.next()));
    let state = |i: usize| cluster.validators[i].engine.state().clone();
    assert_eq!(state(3), state(0));
}

#[test]
fn the_lane_of_a_validator_that_left_is_pruned_with_its_records() {
    let (mut cluster, left) = (Cluster::new(5), NodeId(4));
    cluster.validators[3].down = true;
    cluster.submit(4, &until(40, 5_000));
    cluster.run_until("a vertex of the fifth", |c| {
        c.validators[0].storage.ordered(left, Height(1)).unwrap().is_some()
    });
    cluster.order(Change::Remove { id: left });
    cluster.run_until("the next epoch", |c| {
        c.validators[..3].iter().all(|validator| validator.engine.epoch() == Epoch(1))
    });
    cluster.validators[4].down = true;
    let mut cluster = grown(cluster, 40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));

    let (begins, storage) = (base(&cluster, 3), &cluster.validators[3].storage);
    assert!(begins.is_some());
    let end = storage.chain().epoch_certificate(Epoch(0)).unwrap().unwrap().state.tips[4].height;
    for height in [Height(1), end] {
        assert_eq!(storage.ordered(left, height).unwrap(), begins, "{height:?}");
    }
    assert_eq!(storage.ordered(left, end.next()).unwrap(), None, "it never was");
    assert_eq!(storage.ordered(NodeId(5), Height(1)).unwrap(), None, "nor was this validator");
}

#[test]
fn retention_deletes_old_records_and_leaves_what_a_joining_node_needs() {
    let mut cluster = old_chain(590, 60);
    let chain_id = cluster.genesis.chain_id();
    let oldest = until(40, 0).id(chain_id);
    let all = Retention { age_ms: Some(86_400_000), bytes: Some(1 << 40) };
    let storage = &cluster.validators[0].storage;
    assert!(!storage.pruner().prune(all).unwrap());
    assert!(storage.proofs().proof(Sequence(64)).unwrap().is_some());
    let found = storage.location(&oldest).unwrap().unwrap();
    let minute = Retention { age_ms: Some(60_000), bytes: None };
    for i in [0, 2] {
        let storage = &cluster.validators[i].storage;
        let prune =
            || std::iter::from_fn(|| storage.pruner().prune(minute).unwrap().then_some(())).count();
        let batches = std::thread::scope(|scope| {
            let pruning = scope.spawn(prune);
            // Whoever asks meanwhile is told that the first vertex was ordered.
            while !pruning.is_finished() {
                assert!(storage.ordered(NodeId(0), Height(1)).unwrap().is_some());
            }
            pruning.join().unwrap()
        });
        assert_eq!(batches, 2, "of 256 records each, as far as a snapshot covers them");
    }
    assert_eq!(base(&cluster, 0), Some(Sequence(512)));
    assert_eq!(cluster.validators[0].storage.chain().pruned(), Some(Sequence(513)));
    // A limit of the size takes no more than is needed. A start writes everything into tables.
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    storage.database().wait_for_compactions().unwrap();
    let bytes = storage.reclaimer().sizes().tables / 4 * 3;
    let smaller = Retention { age_ms: None, bytes: Some(bytes) };
    assert!(storage.pruner().prune(smaller).unwrap() && !storage.pruner().prune(smaller).unwrap());
    assert!(storage.reclaimer().sizes().tables <= bytes);
    assert_eq!(base(&cluster, 1), Some(Sequence(256)));
    let storage = &cluster.validators[0].storage;
    assert_eq!(storage.finalized(Sequence(512)).unwrap(), None);
    assert!(storage.finalized(Sequence(513)).unwrap().is_some());
    for sequence in [64, 512] {
        assert_eq!(
            storage.proofs().proof(Sequence(sequence)).unwrap(),
            None,
            "a certificate stayed"
        );
    }
    assert_eq!(storage.location(&oldest).unwrap(), None);
    // A reader that found the payload before it was deleted takes nothing for damage.
    let told = storage.payload(&found).unwrap_err();
    assert!(!told.is_damage() && storage.database().damage().is_none(), "{told}");
    assert!(storage.topics().first_of(&topic(), Sequence(1)).unwrap() > Some(Sequence(512)));
    assert!(storage.peer_server().lane(NodeId(0), Height(0), Height(9)).unwrap().next().is_none());
    let kept = storage.receipt(&cluster.genesis, &newest(70).id(chain_id)).unwrap();
    assert!(matches!(kept, Receipted::Ready(_)), "{kept:?}");
    // It starts again on what is left, and a new node joins though nobody has the beginning.
    cluster.restart(0);
    assert_eq!(cluster.validators[0].storage.chain().pruned(), Some(Sequence(513)));
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    assert!(base(&cluster, 3) >= Some(Sequence(512)));
    let hash = |i: usize| -> Hash { cluster.validators[i].engine.chain_hash() };
    assert_eq!(hash(3), hash(0));
}

#[test]
fn retention_needs_the_local_clock_but_no_checkpoint_on_the_interval() {
    let mut cluster = Cluster::new(4);
    cluster.drops = |it| matches!(it, Message::Checkpoint(it) if it.state.sequence.0 % 64 == 0);
    // The pause after 200 records moves the voting window.
    let cluster = grown(cluster, 200, 70);
    let (storage, age_ms) = (&cluster.validators[0].storage, 60_000);
    let retention = Retention { age_ms: Some(age_ms), ..Retention::default() };
    assert!(!storage.pruner().prune_at(retention, WALL + age_ms).unwrap());
    assert!(storage.pruner().prune_at(retention, WALL + 2 * age_ms).unwrap());
    assert_eq!(storage.chain().pruned(), Some(Sequence(257)));
}

#[test]
fn header_that_ends_an_epoch_outlives_its_record() {
    let mut cluster = Cluster::new(5);
    cluster.validators[3].down = true;
    cluster.order(Change::Remove { id: NodeId(4) });
    cluster.run_until("the next epoch", |c| {
        c.validators[..3].iter().all(|validator| validator.engine.epoch() == Epoch(1))
    });
    cluster.validators[4].down = true;
    let cluster = grown(cluster, 200, 70);
    let (genesis, storage) = (cluster.genesis.clone(), &cluster.validators[0].storage);
    let end = storage.chain().epoch_certificate(Epoch(0)).unwrap().unwrap().state;
    let header_in = |storage: &Storage| storage.epoch_end_record(genesis.chain_id(), &end).unwrap();
    let header = header_in(storage).unwrap();
    for validator in &cluster.validators[..3] {
        assert!(
            validator
                .storage
                .pruner()
                .prune(Retention { age_ms: Some(60_000), bytes: None })
                .unwrap()
        );
        assert!(validator.storage.chain().pruned() > Some(end.sequence));
        assert_eq!(header_in(&validator.storage).as_ref(), Some(&header));
    }
}
