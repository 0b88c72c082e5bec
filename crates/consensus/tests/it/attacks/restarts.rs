//! The memory of a node after a restart, and its signatures.

use super::*;

#[test]
fn a_restarted_node_gives_the_last_member_the_time_to_show_a_newer_signature() {
    let answers = |honest: &mut Honest| {
        for other in [0, 2] {
            honest.hear(other, Message::Recalled(Box::default()));
        }
        honest.pass(T0 / 2);
        assert_eq!(honest.engine.role(), Role::Checking);
    };
    let mut honest = Honest::checking(1, 0);
    answers(&mut honest);
    honest.pass(T0);
    assert_eq!(honest.engine.role(), Role::Validator);

    let mut honest = Honest::checking(1, 0);
    answers(&mut honest);
    let forgotten = ballot(0, Phase::Commit, 0, 1, Hash::of_bytes(b"one"), 1);
    let votes = vec![vote_by(&Key::member(1), honest.domain.chain_id, forgotten)];
    honest.hear(3, Message::Recalled(Box::new(Recalled { votes, ..Recalled::default() })));
    honest.pass(T0);
    assert_eq!(honest.engine.role(), Role::Stale);
}

/// An author forked its lane, and this node voted for the branch that its store gives back last. The
/// other branches take all the room for vertices that may be needed.
#[test]
fn a_restart_gives_back_the_branch_that_was_voted_for() {
    const DEPTH: usize = 12;
    let before = Honest::start(1);
    let chain_id = before.domain.chain_id;
    let branches = [1, 2, 3].map(|number| {
        let large = || [number, number + 10].map(|number| payload(number, 100 * 1024)).to_vec();
        before.lane(0, DEPTH, large)
    });
    let voted = branches[2][DEPTH - 1].tip();
    let tips = [voted, nothing(), nothing(), nothing()];
    let (proposal, vote) = before.proposal(before.true_ms(), tips);
    let prepare = ballot(0, Phase::Prepare, 0, 1, vote.ballot.digest, 1);
    let by_height = |at: usize| branches.each_ref().map(|branch| Arc::new(branch[at].clone()));
    let state = Recovered {
        undecided: (0..DEPTH).flat_map(by_height).collect(),
        proposal: Some((proposal, vote)),
        votes: vec![vote_by(&Key::member(1), chain_id, prepare)],
        ..Recovered::at_genesis(&genesis(4))
    };
    let engine = recovered(1, chain_id, state);
    let honest = Honest { engine, ..Honest::checking(1, 0) }.checked();
    let acknowledged = honest.sent.iter().rev().find_map(|(_, message)| match message {
        Message::Status(status) => status.acknowledged.first(),
        _ => None,
    });
    assert_eq!(acknowledged, Some(&voted));
}

/// A node stopped while it copied records, and cannot prove its newest one. It is the last of those
/// that the others deleted meanwhile. Where every decision needs this node, none would be made again.
#[test]
fn a_record_that_the_others_deleted_is_proven_by_the_next_one() {
    let genesis = genesis(4);
    let state = ChainState { sequence: Sequence(2), ..ChainState::at_genesis(&genesis) };
    let state = Recovered { state, ..Recovered::at_genesis(&genesis) };
    let engine = recovered(1, genesis.chain_id(), state);
    let mut honest = Honest { engine, ..Honest::checking(1, 0) }.checked();
    assert_eq!(honest.asked_for_records(), [2]);
    for other in honest.others() {
        honest.hear(other, Message::Begins { first: Sequence(3) });
    }
    honest.pass(T0);
    assert_eq!(honest.asked_for_records(), [2, 3]);
}

/// A node made its next key, its volume was copied, and the next key voted. The copy then takes the
/// place of the volume. It holds the next key, and nothing that this key signed.
#[test]
fn a_next_key_that_signed_before_its_volume_was_put_back_signs_no_more() {
    let genesis = genesis(4);
    let (chain_id, next) = (genesis.chain_id(), Key::new("next"));
    let mut validators = genesis.validators();
    validators.epoch = Epoch(1);
    validators.members[1].key = next.0.clone();
    let domain = Domain { chain_id, epoch: Epoch(1) };
    let before = Tip { height: Height(3), id: Hash::of_bytes(b"before") };
    let sealed = cretoai_test_support::objects::vertex(&domain, 1, &next, before, 1, Vec::new());
    let signed = SignedHeader {
        header: sealed.header().clone(),
        signature: sealed.vertex().signature.clone(),
    };
    let end = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(9),
        chain_hash: Hash::of_bytes(b"end"),
        tips: vec![nothing(), before, nothing(), nothing()],
        root: Hash::ZERO,
        successor: Some(validators.hash()),
    };
    let opening = Opening { sequence: end.sequence, chain_hash: end.chain_hash };
    let opened_by =
        cretoai_test_support::objects::checkpoint_certificate(chain_id, &end, &[0, 2, 3]);
    for (tip, vertex, role) in
        [(before, None, Role::Validator), (sealed.tip(), Some(signed), Role::Stale)]
    {
        let state = ChainState {
            epoch: Epoch(1),
            sequence: end.sequence,
            chain_hash: end.chain_hash,
            tips: vec![nothing(), tip, nothing(), nothing()],
            ..ChainState::at_genesis(&genesis)
        };
        let recovered = Recovered {
            validators: Arc::new(validators.clone()),
            previous: Some(Arc::new(genesis.validators())),
            opening,
            opened_by: Some(Arc::new(opened_by.clone())),
            state,
            ..Recovered::at_genesis(&genesis)
        };
        let config = Config {
            chain_id,
            signers: vec![Arc::new(next.clone())],
            verifier: Arc::new(Check),
            timing: Timing::default(),
            limits: Limits::default(),
            seed: 1,
        };
        let mut engine = Engine::new(config, recovered);
        let now = Now { at: T0, wall_ms: CREATED_MS };
        let recalled = Recalled { epoch: Epoch(1), vertex, ..Recalled::default() };
        for from in [0, 2, 3].map(NodeId) {
            let message = Message::Recalled(Box::new(recalled.clone()));
            engine.handle(now, Input::Message { from, message });
        }
        assert_eq!(engine.end_turn(now).stop, None);
        assert_eq!(engine.role(), role);
    }
}
