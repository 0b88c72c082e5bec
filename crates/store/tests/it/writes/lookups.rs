//! Lookups read no more than their answers need.

use super::{Disk, carrying};
use cretoai_consensus::engine::Write;
use cretoai_store::Receipted;
use cretoai_types::{
    CheckedVertex, Genesis, Hash, Height, NodeId, Outcome, Payload, Phase, Proof, ReceiptProof,
    Sequence, SignedGenesis, Topic,
};
use std::sync::Arc;

fn payload(number: u32, topic: Option<&str>) -> Payload {
    let topic = topic.map(|topic| Topic::new(topic).unwrap());
    Payload { key: [3; 16], valid_until_ms: 9_000, topic, data: number.to_be_bytes().to_vec() }
}

/// Decides vertices with one payload each. The first `stored` of them are in the store.
fn decide(disk: &mut Disk, payloads: &[Payload], stored: usize) {
    decide_by(disk, Phase::Commit, payloads, stored);
}

/// The same under a certificate of this phase.
fn decide_by(disk: &mut Disk, phase: Phase, payloads: &[Payload], stored: usize) {
    let sealed = (0..).zip(payloads).map(|(author, payload)| carrying(disk, author, payload));
    let vertices: Vec<Arc<CheckedVertex>> = sealed.collect();
    let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
    execution.proof = Some(Proof::Commit(disk.certificate(phase, disk.state.sequence, 4)));
    execution.record.vertices = vertices.iter().map(|vertex| vertex.id()).collect();
    execution.vertices =
        vertices.iter().map(|vertex| (Arc::clone(vertex), vec![Outcome::Executed])).collect();
    let stored = vertices.into_iter().take(stored).map(Write::Vertex);
    disk.write(stored.chain([Write::Execution(Arc::new(execution))]).collect());
}

#[test]
fn a_vertex_is_read_without_the_others_of_its_decision() {
    let mut disk = Disk::new();
    let payloads = [1, 2, 3].map(|number| payload(number, None));
    decide(&mut disk, &payloads, 2);
    let chain_id = disk.genesis.chain_id();
    let read = |author| disk.storage.ordered_vertex(chain_id, NodeId(author), Height(1));
    let second = read(1).unwrap().unwrap();
    let leaf = &second.outcomes[0];
    assert_eq!((second.sequence, second.outcomes.len()), (Sequence(1), 1));
    assert_eq!((leaf.index, leaf.payload), (1, payloads[1].id(chain_id)));
    assert!(read(2).unwrap_err().is_damage(), "the third is missing");
}

#[test]
fn a_record_of_one_topic_has_its_payloads_with_their_positions() {
    let mut disk = Disk::new();
    let topics = [None, Some("orders"), Some("order"), Some("orders")];
    let payloads: Vec<Payload> =
        (0..).zip(topics).map(|(number, topic)| payload(number, topic)).collect();
    decide(&mut disk, &payloads, 4);
    let read = |topic: Option<&Topic>| {
        disk.storage.decided(disk.genesis.chain_id(), Sequence(1), topic).unwrap().unwrap()
    };
    let (all, orders) = (read(None), read(payloads[1].topic.as_ref()));
    assert_eq!(all.outcomes.len(), 4);
    assert_eq!(orders.outcomes, [all.outcomes[1].clone(), all.outcomes[3].clone()]);
    assert_eq!((orders.payloads, orders.bytes), (4, all.bytes), "all of it was read");
}

#[test]
fn a_receipt_has_the_nearest_proof() {
    let mut disk = Disk::new();
    // The number of records up to the proof, and whether it is a commit certificate.
    let check = |disk: &Disk, expected: &[(u32, Option<(usize, bool)>)]| {
        for (number, proof) in expected {
            let id = payload(*number, None).id(disk.genesis.chain_id());
            let found = match disk.storage.receipt(&disk.genesis, &id).unwrap() {
                Receipted::Ready(receipt) => {
                    let commits = matches!(receipt.proof, ReceiptProof::Commit { .. });
                    Some((receipt.following.len(), commits))
                }
                _ => None,
            };
            assert_eq!(found, *proof, "payload {number}");
        }
    };
    let grow = |disk: &mut Disk, numbers: std::ops::RangeInclusive<u32>| {
        numbers.for_each(|number| decide(disk, &[payload(number, None)], 1));
    };
    grow(&mut disk, 1..=64);
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    grow(&mut disk, 65..=70);
    let old = [(1, Some((63, false))), (64, Some((0, false)))];
    check(&disk, &old);
    check(&disk, &[(65, Some((0, true))), (69, Some((0, true))), (70, None)]);
    // A pause makes a checkpoint, which is kept until the next one.
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    check(&disk, &[(65, Some((5, false))), (70, Some((0, false)))]);
    grow(&mut disk, 71..=128);
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    check(&disk, &[(65, Some((63, false))), (70, Some((58, false))), (128, Some((0, false)))]);
    check(&disk, &old);
    // Fast certificates are kept for peers and restarts, and no receipt has one.
    (129..=131)
        .for_each(|number| decide_by(&mut disk, Phase::Prepare, &[payload(number, None)], 1));
    assert!(matches!(disk.storage.proofs().proof(Sequence(131)), Ok(Some(Proof::Commit(_)))));
    check(&disk, &[(129, None), (130, None)]);
    grow(&mut disk, 132..=132);
    check(&disk, &[(129, Some((2, true))), (131, Some((0, true))), (132, None)]);
}

#[test]
fn requested_checkpoint_is_retained_in_place_of_many_missed_ones() {
    let mut disk = Disk::new();
    let genesis = Genesis { protocol: 2, ..disk.genesis.clone() };
    disk.storage
        .signer()
        .put_genesis(&SignedGenesis { genesis, signatures: vec![] }, Hash([1; 32]))
        .unwrap();
    let stable = [500, 520, 530, 540];
    for sequence in stable {
        let executions = (disk.state.sequence.0..sequence).map(|_| disk.execution(true, 0));
        let writes = executions.map(Write::Execution).collect();
        disk.write(writes);
        disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    }
    let is_kept =
        |it| matches!(disk.storage.proofs().proof(Sequence(it)), Ok(Some(Proof::Checkpoint(_))));
    assert_eq!(stable.map(is_kept), [false, true, false, true]);
}

#[test]
fn a_receipt_stays_while_a_checkpoint_takes_the_place_of_its_proof() {
    let mut disk = Disk::new();
    for number in (0..200).step_by(2) {
        let payloads = [number, number + 1].map(|number| payload(number, None));
        let id = payloads[0].id(disk.genesis.chain_id());
        payloads.iter().for_each(|payload| decide(&mut disk, std::slice::from_ref(payload), 1));
        let stable = Write::Stable(disk.checkpoint(None));
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| disk.write(vec![stable]));
            while !writer.is_finished() {
                let receipt = disk.storage.receipt(&disk.genesis, &id).unwrap();
                assert!(matches!(receipt, Receipted::Ready(_)), "payload {number}: {receipt:?}");
            }
        });
    }
}
