//! How views begin and end while members lie, are late or are not heard.

use super::*;

/// At the beginning of an epoch no VIEW-CHANGE needs a proof. A leader that passed on what a liar
/// adds all the same would make a NEW-VIEW that no member receives, and so would every leader after
/// it: the epoch would never decide anything.
#[test]
fn a_needless_proof_keeps_no_view_from_beginning() {
    let mut honest = Honest::start(1);
    let chain_id = honest.domain.chain_id;
    for other in honest.others() {
        let Message::Status(status) = honest.status(vec![nothing(); 4]) else { panic!() };
        honest.hear(other, Message::Status(Status { view: View(1), want: View(1), ..status }));
    }
    honest.pass(2 * MS);
    assert_eq!(honest.engine.view(), View(1));
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(0),
        chain_hash: chain_id,
        tips: vec![nothing(); 12_900],
        root: Hash::ZERO,
        successor: None,
    };
    let bulk = Proof::Checkpoint(CheckpointCertificate { state, signatures: Vec::new() });
    for (node, proof) in [(0, Some(bulk)), (2, None), (3, None)] {
        let head = ViewChangeHead {
            epoch: Epoch(0),
            view: View(1),
            node: NodeId(node),
            executed: Sequence(0),
            chain_hash: chain_id,
            prepared: None,
        };
        let (head, signature) = cretoai_test_support::objects::extended_head(chain_id, head);
        let change = ViewChange { head, signature, proof, prepared: None };
        let message = Message::ViewChange(Arc::new(change));
        assert!(encode(&message).len() <= MAX_FRAME, "it arrives");
        honest.hear(node, message);
    }
    honest.pass(MS);
    let mut sent = honest.sent.iter().map(|(_, message)| message);
    let new_view = sent.find(|message| matches!(message, Message::NewView(_)));
    let bytes = encode(new_view.expect("the view begins")).len();
    assert!(bytes <= MAX_FRAME, "a NEW-VIEW of {bytes} bytes reaches nobody");
}

/// A liar reports a true sequence with a false chain hash, which its commit certificate does not
/// prove. The leader has restarted since it entered the view, and executed more. It still takes the
/// true reports only, or no member would take its NEW-VIEW.
#[test]
fn a_false_chain_hash_spoils_no_new_view_of_a_leader_that_restarted() {
    let genesis = genesis(4);
    let (chain_id, members) = (genesis.chain_id(), genesis.validators());
    let proof = |sequence, digest| {
        let phase = Phase::Commit;
        Proof::Commit(certificate(chain_id, &members, phase, 0, sequence, digest, &[0, 2, 3]))
    };
    let change = |node, executed, chain_hash| {
        let head = ViewChangeHead {
            epoch: Epoch(0),
            view: View(1),
            node: NodeId(node),
            executed: Sequence(executed),
            chain_hash,
            prepared: None,
        };
        let (head, signature) = cretoai_test_support::objects::extended_head(chain_id, head);
        let proof = Some(proof(executed, cretoai_test_support::objects::hash("digest")));
        Arc::new(ViewChange { head, signature, proof, prepared: None })
    };
    let (first, second) = (
        cretoai_test_support::objects::hash("first"),
        cretoai_test_support::objects::hash("second"),
    );
    for (reported, chain_hash) in [(1, first), (2, second)] {
        let state = ChainState {
            sequence: Sequence(2),
            chain_hash: second,
            ..ChainState::at_genesis(&genesis)
        };
        let view_change = Some(change(1, 1, first));
        let state = Recovered { state, view_change, ..Recovered::at_genesis(&genesis) };
        let engine = recovered(1, chain_id, state);
        let mut honest = Honest { engine, ..Honest::checking(1, 0) }.checked();
        let (mut proposal, _) = honest.proposal(honest.true_ms(), [nothing(); 4]);
        (proposal.sequence, proposal.prev) = (Sequence(3), second);
        let proof = proof(3, proposal.digest(&honest.domain));
        let records = vec![Record { proposal, vertices: vec![], outcomes: outcomes_root(&[]) }];
        for other in honest.others() {
            let (records, proof) = (records.clone(), proof.clone());
            honest.hear(other, Message::Records { epoch: Epoch(0), records, proof });
        }
        honest.hear(
            0,
            Message::ViewChange(change(0, 1, cretoai_test_support::objects::hash("a lie"))),
        );
        for other in [2, 3] {
            honest.hear(other, Message::ViewChange(change(other, reported, chain_hash)));
        }
        honest.turn();
        assert_eq!(honest.executed, 1);
        let new_view = honest.sent.iter().find_map(|(_, message)| match message {
            Message::NewView(new_view) => Some(new_view),
            _ => None,
        });
        let opening = Opening { sequence: Sequence(0), chain_hash: chain_id };
        let choice = new_view.expect("the view begins").verify(chain_id, &members, opening, &Check);
        assert_eq!(choice.map(|choice| choice.executed), Some(Sequence(reported)));
    }
}

#[test]
fn a_member_that_was_never_heard_is_given_no_view() {
    let mut honest = Honest::start(2);
    let Message::Status(status) = honest.status(vec![nothing(); 4]) else { panic!() };
    for _ in 0..16 {
        for other in [0, 3] {
            honest.hear(other, Message::Status(status.clone()));
        }
        honest.pass(T0 / 4);
    }
    assert_eq!(honest.wants(), View(0));
    // The leader resigns. Member 1 would lead next.
    honest.hear(0, Message::Status(Status { want: View(1), ..status }));
    honest.pass(T0 / 4);
    assert_eq!(honest.wants(), View(2));
}

/// A liar tells this node alone that it holds more than the others. The leader cannot know that
/// there may be something to do, and its heartbeats stay rare. Together with the liar's word, this
/// node's doubt would end the view.
#[test]
fn an_idle_leader_is_not_silent_for_a_node_that_a_liar_keeps_busy() {
    let mut honest = Honest::start(2);
    let claimed = vec![nothing(), nothing(), nothing(), honest.lane(3, 1, Vec::new)[0].tip()];
    for _ in 0..4 {
        for other in [0, 1] {
            honest.hear(other, honest.status(vec![nothing(); 4]));
        }
        for _ in 0..6 {
            honest.hear(3, honest.status(claimed.clone()));
            honest.pass(50 * MS);
            assert_eq!(honest.wants(), View(0));
        }
    }
}

#[test]
fn votes_of_two_sequences_are_kept_for_a_view_that_is_entered_late() {
    let mut honest = Honest::start(2);
    let chain_id = honest.domain.chain_id;
    for sequence in [1, 2] {
        let digest = Hash::of_bytes(&[sequence as u8]);
        let commit = ballot(0, Phase::Commit, 1, sequence, digest, 3);
        honest.hear(3, Message::Vote(vote_by(&Key::member(3), chain_id, commit)));
    }
    assert_eq!(honest.engine.sizes().votes, 0);
    honest.hear(1, new_view(chain_id, &[0, 1, 3]));
    assert_eq!((honest.engine.view(), honest.engine.sizes().votes), (View(1), 2));
}

/// One view failed, so the next leader has twice the time, but not for ever.
#[test]
fn after_a_quiet_minute_a_silent_leader_has_half_the_time() {
    let replaced_after = |quiet: Duration| {
        let mut honest = Honest::start(2);
        honest.hear(1, new_view(honest.domain.chain_id, &[0, 1, 3]));
        // A leader owes heartbeats while there is work.
        honest.hear(3, frame(&honest.vertex(3, nothing(), Vec::new())));
        let Message::Status(status) = honest.status(vec![nothing(); 4]) else { panic!() };
        let status = Status { view: View(1), want: View(1), ..status };
        let hear = |honest: &mut Honest, members: &[u32]| {
            for member in members {
                honest.hear(*member, Message::Status(status.clone()));
            }
            honest.pass(T0 / 10);
        };
        let silent = honest.at + quiet;
        while honest.at < silent {
            hear(&mut honest, &[0, 1, 3]);
        }
        while honest.engine.want() == View(1) {
            hear(&mut honest, &[0, 3]);
        }
        honest.at - silent
    };
    let (early, late) = (replaced_after(T0), replaced_after(Duration::from_secs(61)));
    assert!(early > late + T0 / 2, "{early:?}, then {late:?}");
}

#[test]
fn views_that_failed_do_not_make_a_node_look_less_often() {
    let mut honest = Honest::start(2);
    for view in 1..=8 {
        for other in honest.others() {
            let Message::Status(status) = honest.status(vec![nothing(); 4]) else { panic!() };
            let want = View(view);
            honest.hear(other, Message::Status(Status { view: want, want, ..status }));
        }
        honest.pass(2 * MS);
        assert_eq!(honest.engine.view(), View(view));
    }
    assert!(honest.wake <= honest.at + T0 / 16, "{:?}", honest.wake - honest.at);
}
