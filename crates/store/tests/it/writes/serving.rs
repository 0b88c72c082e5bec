//! Records and vertices are served in answers that fit a frame and end with a proof.

use super::{Disk, key};
use cretoai_consensus::{Message, engine::Write};
use cretoai_types::{
    Change, CheckedVertex, Epoch, Hash, Height, Item, MAX_FRAME, NodeId, Phase, Prepared, Proof,
    Proposal, Reconfig, Record, Sequence, SignedReconfig, Tip, encode,
};
use std::sync::Arc;

#[test]
fn a_stable_checkpoint_takes_the_place_of_what_lies_below_it() {
    let mut disk = Disk::new();
    for _ in 0..64 {
        disk.execute(true, 1);
    }
    disk.write(vec![
        Write::Vote {
            vote: disk.vote(Phase::Prepare, 64),
            proposed: Some((
                Proposal { sequence: Sequence(64), ..disk.proposal() },
                disk.vote(Phase::PrePrepare, 64),
            )),
        },
        Write::Vote { vote: disk.vote(Phase::Commit, 64), proposed: None },
        Write::Prepared(Prepared {
            certificate: disk.certificate(Phase::Prepare, Sequence(64), 3),
            proposal: disk.proposal(),
        }),
    ]);
    let stable = disk.checkpoint(None);
    // The turn that makes it stable votes for the next sequence.
    let newer = disk.vote(Phase::Prepare, 65);
    disk.write(vec![
        Write::Vote { vote: newer.clone(), proposed: None },
        Write::Stable(Arc::clone(&stable)),
    ]);
    let (mut disk, back) = disk.restart();
    assert_eq!((back.votes, back.proposal, back.prepared), (vec![newer], None, None));
    assert_eq!(back.stable, Some(Arc::clone(&stable)));
    assert_eq!(
        back.certified.map(|certified| (certified.sequence, certified.proof)),
        Some((Sequence(64), Proof::Checkpoint(stable.as_ref().clone())))
    );
    assert_eq!(
        disk.storage.proofs().proof(Sequence(63)).unwrap(),
        None,
        "its commit certificate is gone"
    );
    assert_eq!(
        disk.storage.proofs().proof(Sequence(64)).unwrap(),
        Some(Proof::Checkpoint(stable.as_ref().clone()))
    );
    disk.serves_everything_up_to(64);

    // One that a pause made is kept only until the next.
    disk.execute(true, 1);
    let pause = disk.checkpoint(None);
    disk.write(vec![Write::Stable(Arc::clone(&pause))]);
    assert_eq!(
        disk.storage.proofs().proof(Sequence(65)).unwrap(),
        Some(Proof::Checkpoint(pause.as_ref().clone()))
    );
    for _ in 66..=128 {
        disk.execute(true, 1);
    }
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    assert_eq!(disk.storage.proofs().proof(Sequence(65)).unwrap(), None);
    disk.serves_everything_up_to(128);
}

#[test]
fn every_range_can_be_served_for_ever() {
    let mut disk = Disk::new();
    // Large records, small ones, and a range that was learnt with one proof.
    for n in 1..=300_u64 {
        let learnt = (100..150).contains(&n);
        disk.execute(!learnt, if n < 60 { 1_900 } else { 3 });
        if n % 50 == 20 {
            // A restart between two proofs.
            disk = disk.restart().0;
        }
    }
    // A proof that was learnt alone, after its record.
    disk.execute(false, 3);
    let late = Proof::Commit(disk.certificate(Phase::Commit, Sequence(301), 3));
    disk.write(vec![Write::Proof(Sequence(301), late.clone())]);
    assert_eq!(disk.storage.proofs().proof(Sequence(301)).unwrap(), Some(late));
    // The checkpoints come late: no member signed earlier ones while this node learnt.
    let far = disk.checkpoint(None);
    disk.write(vec![Write::Stable(far)]);
    disk.serves_everything_up_to(301);
}

/// After the restart the rest of the range comes with more records and one later proof.
#[test]
fn a_learnt_range_can_be_served_although_a_restart_cut_it_in_two() {
    let mut disk = Disk::new();
    let learn = |disk: &mut Disk, first: u64, stop: u64, last: u64| {
        let proof = Proof::Commit(disk.certificate(Phase::Commit, Sequence(last), 3));
        disk.write(vec![Write::RangeProof(proof)]);
        (first..=stop).for_each(|sequence| disk.execute(sequence == last, 3));
    };
    learn(&mut disk, 1, 63, 64);
    disk = disk.restart().0;
    learn(&mut disk, 64, 126, 126);
    disk.write(vec![Write::Stable(disk.checkpoint(None))]);
    disk.serves_everything_up_to(126);
}

/// Whoever sends the records chooses how many there are, and which votes prove them.
#[test]
fn records_that_came_in_a_full_frame_can_be_served_again() {
    let mut disk = Disk::new();
    disk.execute(false, MAX_FRAME / 64);
    let first = disk.storage.finalized(Sequence(1)).unwrap().unwrap().record;
    let small = Record { proposal: disk.proposal(), vertices: vec![], outcomes: Hash([8; 32]) };
    let proof = Proof::Commit(disk.certificate(Phase::Commit, Sequence(2), 3));
    let came = Message::Records { epoch: Epoch(0), records: vec![first, small], proof };
    disk.execute(true, (MAX_FRAME - encode(&came).len()) / 32);
    let answer =
        disk.storage.peer_server().records(Epoch(0), Sequence(1)).unwrap().expect("an answer");
    assert!((MAX_FRAME - 32..=MAX_FRAME).contains(&encode(&answer).len()));
    disk.serves_everything_up_to(2);
}

/// A member can fill its vertices with system items in place of payloads. An answer with all of
/// them would not fit the queue to the peer that asked.
#[test]
fn an_answer_has_few_vertices_if_their_items_are_large() {
    const MOST: usize = 4 << 20;
    let disk = Disk::new();
    let change = Change::Add { name: "x".repeat(200_000), key: key(9).public_key().clone() };
    let reconfig = Reconfig::new(Epoch(0), 0, change);
    let order = SignedReconfig { reconfig, admins: vec![], ready: None, consents: vec![] };
    let (mut tip, mut writes) = (Tip::default(), vec![]);
    for _ in 0..40 {
        let items = vec![Item::Reconfig(Box::new(order.clone()))];
        let (domain, author) = (disk.domain(), NodeId(1));
        let vertex =
            CheckedVertex::seal(&domain, &key(1), author, tip, vec![], 1_000, vec![], items);
        tip = vertex.tip();
        writes.push(Write::Vertex(Arc::new(vertex)));
    }
    disk.write(writes);
    let by_height = disk.storage.peer_server().lane(NodeId(1), Height(0), tip.height).unwrap();
    let by_height: Vec<Message> = by_height.map(Result::unwrap).collect();
    let by_hash = disk.storage.peer_server().branch(NodeId(1), tip, Height(0)).unwrap();
    for answer in [by_height, by_hash] {
        let bytes: usize = answer.iter().map(|message| encode(message).len()).sum();
        assert!((MOST / 2..MOST + MAX_FRAME).contains(&bytes), "{bytes}");
    }
}

#[test]
fn ranges_with_a_kept_commit_certificate_prefer_the_stable_checkpoint() {
    let mut disk = Disk::new();
    // The commit certificate that ends a fetched range stays with its record.
    for sequence in 1..=5 {
        disk.execute(sequence == 5, 1);
    }
    let stable = disk.checkpoint(None);
    disk.write(vec![Write::Stable(Arc::clone(&stable))]);
    assert!(matches!(disk.storage.proofs().proof(Sequence(5)).unwrap(), Some(Proof::Commit(_))));
    let response = disk.storage.peer_server().ranges(Epoch(0), Sequence(1)).unwrap();
    let Some(Message::Records { records, proof, .. }) = response else { panic!("no records") };
    assert_eq!((records.len(), proof), (5, Proof::Checkpoint(stable.as_ref().clone())));
}
