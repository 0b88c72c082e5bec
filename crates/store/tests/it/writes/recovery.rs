//! A start finds what the node signed and decided.

use super::{Disk, Storage, key, open, signature};
use cretoai_consensus::{
    Message, NewView, ViewChange,
    engine::{Mark, Turn, Write},
};
use cretoai_store_harness::metrics;
use cretoai_types::{
    CheckedVertex, Checkpoint, Epoch, NodeId, Phase, Prepared, Sequence, Tip, View, ViewChangeHead,
};
use std::sync::Arc;

#[test]
fn everything_that_is_signed_comes_back() {
    let mut disk = Disk::new();
    let (head_disk, at_first) = disk.restart();
    disk = head_disk;
    assert_eq!(
        (at_first.state.sequence, at_first.votes.len(), at_first.stale, at_first.mark),
        (Sequence(0), 0, false, Mark::default())
    );
    let vertex = CheckedVertex::seal(
        &disk.domain(),
        &key(2),
        NodeId(2),
        Tip::default(),
        vec![],
        1_001,
        vec![],
        vec![],
    );
    let prepare = disk.vote(Phase::Prepare, 1);
    let commit = disk.vote(Phase::Commit, 1);
    let proposed = (disk.proposal(), disk.vote(Phase::PrePrepare, 1));
    let prepared = Prepared {
        certificate: disk.certificate(Phase::Prepare, Sequence(1), 3),
        proposal: disk.proposal(),
    };
    let head = ViewChangeHead {
        epoch: Epoch(0),
        view: View(2),
        node: NodeId(0),
        executed: Sequence(0),
        chain_hash: disk.state.chain_hash,
        prepared: None,
    };
    let change = Arc::new(ViewChange {
        head: head.clone().into(),
        signature: signature(3),
        proof: None,
        prepared: None,
    });
    let heads = vec![(head.into(), signature(3))];
    let new_view = Arc::new(NewView {
        epoch: Epoch(0),
        view: View(2),
        heads,
        proof: None,
        prepared: Some(prepared.clone()),
        signature: signature(4),
    });
    let checkpoint = Checkpoint {
        state: disk.checkpoint(None).state.clone(),
        node: NodeId(0),
        signature: signature(5),
    };
    let mark = Mark {
        view: View(2),
        vote: Some((View(2), Sequence(1), Phase::Commit)),
        ..Mark::default()
    };
    let vertex = Arc::new(vertex);
    disk.write(vec![
        Write::Vertex(Arc::clone(&vertex)),
        Write::ViewChange(Arc::clone(&change)),
        Write::NewView(Arc::clone(&new_view)),
        Write::Vote { vote: prepare.clone(), proposed: Some(proposed.clone()) },
        Write::Prepared(prepared.clone()),
        Write::Vote { vote: commit.clone(), proposed: None },
        Write::Checkpoint(checkpoint.clone()),
        Write::Stale,
        Write::Mark(mark),
    ]);
    let (_, back) = disk.restart();
    assert_eq!(back.undecided, [vertex]);
    assert_eq!((back.view_change, back.new_view), (Some(change), Some(new_view)));
    assert_eq!(
        (back.votes, back.proposal, back.prepared),
        (vec![prepare, commit], Some(proposed), Some(prepared))
    );
    assert_eq!((back.checkpoint, back.mark, back.stale), (Some(checkpoint), mark, true));
}

#[test]
fn a_decision_comes_back_with_its_state_and_its_proof() {
    let mut disk = Disk::new();
    disk.execute(true, 1);
    disk.execute(true, 2);
    // A successor that is not opened yet.
    let mut next = disk.validators.as_ref().clone();
    next.epoch = Epoch(1);
    let next = Arc::new(next);
    disk.state.successor = Some(next.hash());
    let mut last = Arc::unwrap_or_clone(disk.execution(false, 0));
    last.state.successor = Some(next.hash());
    last.successor = Some(Arc::clone(&next));
    disk.state = last.state.clone();
    disk.write(vec![Write::Execution(Arc::new(last))]);
    let (disk, back) = disk.restart();
    assert_eq!(back.state, disk.state);
    assert_eq!(back.successor.as_deref(), Some(next.as_ref()));
    let certified = back.certified.unwrap();
    assert_eq!((certified.sequence, certified.proof.sequence()), (Sequence(2), Sequence(2)));
    assert_eq!(
        certified.chain_hash,
        disk.storage.finalized(Sequence(2)).unwrap().unwrap().chain_hash
    );
}

/// Decides a record of a chain's history, which is written without the log.
fn copy(disk: &mut Disk) {
    let writes = vec![Write::Execution(disk.execution(true, 1))];
    disk.storage.log().copy(&Turn { writes, ..Turn::default() }).unwrap();
}

/// The sequences in the files of a store that is in use, as a killed process leaves them.
fn left_by_a_kill(disk: &Disk) -> Vec<u64> {
    let left = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(disk.folder.path()).unwrap() {
        let file = file.unwrap();
        let copied = std::fs::copy(file.path(), left.path().join(file.file_name()));
        // The database deletes a file in the background once it no longer needs it.
        assert!(copied.is_ok() || !file.path().exists());
    }
    let storage = open(left.path());
    let has = |sequence: &u64| storage.finalized(Sequence(*sequence)).unwrap().is_some();
    (1..=30).filter(has).collect()
}

#[test]
fn a_crash_while_history_is_copied_leaves_no_gap() {
    let mut disk = Disk::new();
    disk.execute(true, 1);
    (0..20).for_each(|_| copy(&mut disk));
    assert_eq!(left_by_a_kill(&disk), [1], "these records are in memory alone");
    disk.execute(true, 1);
    assert!(left_by_a_kill(&disk).into_iter().eq(1..=22));
    // An orderly end loses none of them.
    copy(&mut disk);
    let (disk, back) = disk.restart();
    assert_eq!(back.state, disk.state);
}

#[test]
fn a_frozen_copy_has_the_history_that_is_in_memory_alone() {
    let mut disk = Disk::new();
    (0..3).for_each(|_| copy(&mut disk));
    let folder = tempfile::tempdir().unwrap();
    let frozen = folder.path().join("frozen");
    disk.storage.freeze(&frozen).unwrap();
    let frozen = Storage::open_frozen(&frozen, metrics()).unwrap();
    assert!(frozen.finalized(Sequence(3)).unwrap().is_some());
}

#[test]
fn an_epoch_begins_with_nothing_of_the_old_one() {
    let mut disk = Disk::new();
    for _ in 0..3 {
        disk.execute(true, 1);
    }
    let mut next = disk.validators.as_ref().clone();
    next.epoch = Epoch(1);
    next.members.remove(3);
    let next = Arc::new(next);
    let old_vertex = Arc::new(CheckedVertex::seal(
        &disk.domain(),
        &key(0),
        NodeId(0),
        Tip::default(),
        vec![],
        1_001,
        vec![],
        vec![],
    ));
    disk.write(vec![
        Write::Vertex(Arc::clone(&old_vertex)),
        Write::Vote {
            vote: disk.vote(Phase::Prepare, 3),
            proposed: Some((disk.proposal(), disk.vote(Phase::PrePrepare, 3))),
        },
        Write::Vote { vote: disk.vote(Phase::Commit, 3), proposed: None },
        Write::Prepared(Prepared {
            certificate: disk.certificate(Phase::Prepare, Sequence(4), 3),
            proposal: disk.proposal(),
        }),
    ]);
    let certificate = disk.checkpoint(Some(next.hash()));
    let state = disk.state.opened(&disk.validators, &next);
    let mark = Mark { epoch: Epoch(1), ..Mark::default() };
    disk.write(vec![
        Write::Stable(Arc::clone(&certificate)),
        Write::Epoch {
            certificate: Arc::clone(&certificate),
            validators: Arc::clone(&next),
            state: Box::new(state.clone()),
        },
        Write::Mark(mark),
    ]);
    let (mut disk, back) = disk.restart();
    assert_eq!(
        (back.validators.as_ref(), back.previous.as_deref()),
        (next.as_ref(), Some(disk.validators.as_ref()))
    );
    assert_eq!((back.state, back.mark), (state.clone(), mark));
    assert_eq!(
        (back.opening.sequence, back.opening.chain_hash),
        (Sequence(3), disk.state.chain_hash)
    );
    assert_eq!(
        (back.opened_by.as_ref(), back.stable.as_ref()),
        (Some(&certificate), Some(&certificate))
    );
    assert!(
        back.votes.is_empty()
            && back.proposal.is_none()
            && back.prepared.is_none()
            && back.successor.is_none()
    );
    assert!(back.view_change.is_none() && back.new_view.is_none() && back.certified.is_none());
    assert!(back.undecided.is_empty(), "a vertex of the old epoch counts only there");
    assert_eq!(
        back.left_behind,
        [Arc::clone(&old_vertex)],
        "its author has to seal what was in it anew"
    );
    let of_another = disk.storage.log().recover(&disk.genesis, key(1).public_key()).unwrap();
    assert!(of_another.left_behind.is_empty());
    // The lane is still served.
    assert_eq!(
        disk.storage
            .peer_server()
            .lane(NodeId(0), cretoai_types::Height(0), cretoai_types::Height(9))
            .unwrap()
            .count(),
        1
    );

    (disk.validators, disk.state) = (next, state);
    disk.execute(true, 1);
    match disk.storage.peer_server().records(Epoch(0), Sequence(2)).unwrap().unwrap() {
        Message::Records { records, proof, .. } => {
            assert_eq!((records.len(), proof.sequence()), (2, Sequence(3)), "never beyond its end")
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(
        disk.storage.peer_server().records(Epoch(0), Sequence(4)).unwrap(),
        Some(Message::Stable(certificate))
    );
    match disk.storage.peer_server().records(Epoch(1), Sequence(4)).unwrap().unwrap() {
        Message::Records { epoch, records, .. } => {
            assert_eq!((epoch, records.len()), (Epoch(1), 1))
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(
        disk.storage.peer_server().records(Epoch(1), Sequence(3)).unwrap(),
        None,
        "sequence 3 is not of epoch 1"
    );
}
