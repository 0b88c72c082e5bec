//! Invalid and conflicting messages: how they count against their sender, and their cost for others.

use super::*;

#[test]
fn one_invalid_vote_of_a_step_is_verified_and_no_more() {
    let mut honest = Honest::start(1);
    let before = honest.verifier.count();
    for number in 0..500_u32 {
        for phase in [Phase::Prepare, Phase::Commit] {
            let digest = Hash::of_bytes(&number.to_be_bytes());
            let ballot = ballot(0, phase, 0, 1, digest, 2);
            honest.hear(
                2,
                Message::Vote(Vote { ballot, signature: cretoai_test_support::objects::forged() }),
            );
        }
    }
    assert_eq!(honest.verifier.count() - before, 2, "one in each of the two phases");
}

/// The leader sends them, or another member in its name, which takes nothing from the leader.
#[test]
fn one_invalid_proposal_of_a_sender_is_verified_and_no_more() {
    for (sender, counts) in [(0, false), (3, true)] {
        let mut honest = Honest::start(1);
        let before = honest.verifier.count();
        for number in 0..500 {
            let (proposal, vote) = honest.proposal(honest.true_ms() + number, [nothing(); 4]);
            let vote = Vote { signature: cretoai_test_support::objects::forged(), ..vote };
            honest.hear(sender, Message::PrePrepare { proposal, vote });
        }
        assert_eq!(honest.verifier.count() - before, 1);
        let vertex = honest.vertex(0, nothing(), Vec::new());
        honest.hear(0, frame(&vertex));
        let tips = [vertex.tip(), nothing(), nothing(), nothing()];
        let (proposal, vote) = honest.proposal(honest.true_ms(), tips);
        honest.hear(0, Message::PrePrepare { proposal, vote });
        honest.pass(MS);
        assert_eq!(honest.prepared(), counts);
    }
}

#[test]
fn conflicting_votes_are_verified_until_they_are_evidence_and_no_more() {
    let mut honest = Honest::start(1);
    let before = honest.verifier.count();
    for number in 0..500_u32 {
        let digest = Hash::of_bytes(&number.to_be_bytes());
        let ballot = ballot(0, Phase::Prepare, 0, 1, digest, 2);
        let vote = vote_by(&Key::member(2), honest.domain.chain_id, ballot);
        honest.hear(2, Message::Vote(vote));
    }
    // Evidence that is made here is verified once more when it is sealed.
    assert!(honest.verifier.count() - before <= 5, "{}", honest.verifier.count() - before);
    assert!(honest.engine.sizes().waiting_items > 0, "the first contradiction is evidence");
    // A muted member's honest votes of the other phase still count.
    let digest = Hash::of_bytes(b"one");
    let ballot = ballot(0, Phase::Commit, 0, 1, digest, 2);
    let before = honest.verifier.count();
    honest.hear(2, Message::Vote(vote_by(&Key::member(2), honest.domain.chain_id, ballot)));
    assert_eq!(honest.verifier.count() - before, 1);
}

/// A member can sign without end. What it signs costs a verification only where it may be of use.
#[test]
fn a_flood_of_valid_signatures_costs_few_verifications() {
    let mut honest = Honest::start(1);
    let mut cost = |what: &str, most: usize, message: &dyn Fn(&Honest, u64) -> Message| {
        let before = honest.verifier.count();
        for number in 0..500 {
            honest.hear(0, message(&honest, number));
        }
        let cost = honest.verifier.count() - before;
        assert!(cost <= most, "{what}: {cost} verifications");
    };
    cost("answers that nobody asked for", 0, &|honest, number| {
        let previous = Tip { height: Height(number), id: Hash::ZERO };
        Message::Fetched(Arc::new(honest.vertex(0, previous, Vec::new()).vertex().clone()))
    });
    // The first two contradict each other, and are evidence.
    cost("proposals for one sequence", 8, &|honest, number| {
        let time_ms = honest.true_ms() + number;
        let (proposal, vote) = honest.proposal(time_ms, [nothing(); 4]);
        Message::PrePrepare { proposal, vote }
    });
}

/// Anyone may pass on what another member signed. A member that passes on what does not verify is
/// to blame for it, and what is held already costs no verification.
#[test]
fn the_sender_of_a_foreign_object_pays_for_it_and_not_its_author() {
    let mut honest = Honest::start(1);
    let vertex = honest.vertex(2, nothing(), Vec::new());
    let (proposal, vote) =
        honest.proposal(honest.true_ms(), [nothing(), nothing(), vertex.tip(), nothing()]);
    let proposed = Message::PrePrepare { proposal: proposal.clone(), vote: vote.clone() };
    honest.hear(3, frame(&vertex));
    honest.hear(3, proposed.clone());
    honest.pass(MS);
    assert!(honest.prepared(), "what verifies counts, whoever sent it");
    let before = honest.verifier.count();
    for _ in 0..500 {
        honest.hear(3, frame(&vertex));
        honest.hear(3, proposed.clone());
    }
    assert_eq!(honest.verifier.count(), before);

    let mut broken = honest.vertex(2, vertex.tip(), Vec::new()).vertex().clone();
    broken.signature = cretoai_test_support::objects::forged();
    honest.hear(3, Message::Vertex(Arc::new(broken)));
    let other = Proposal { time_ms: proposal.time_ms + 1, ..proposal };
    let digest = other.digest(&honest.domain);
    let ballot = ballot(0, Phase::PrePrepare, 0, 1, digest, 0);
    let vote = Vote { ballot, signature: cretoai_test_support::objects::forged() };
    honest.hear(3, Message::PrePrepare { proposal: other, vote });
    let new_view = NewView {
        epoch: Epoch(0),
        view: View(2),
        heads: Vec::new(),
        proof: None,
        prepared: None,
        signature: cretoai_test_support::objects::forged(),
    };
    honest.hear(3, Message::NewView(Arc::new(new_view)));
    honest.turn();
    let blamed = |kind| Violation { node: NodeId(3), kind };
    let invalid = blamed(ViolationKind::InvalidSignature);
    assert_eq!(honest.violations, [invalid, invalid, blamed(ViolationKind::Malformed)]);
    assert_eq!(honest.engine.view(), View(0));
}

/// For a node that is behind, a member of a later epoch may stand in for one of its own epoch. The
/// two have different ids.
#[test]
fn what_belongs_to_a_later_epoch_is_no_offence_under_another_id() {
    let mut honest = Honest::start(1);
    let offences = |epoch| {
        let head = ViewChangeHead {
            epoch,
            view: View(1),
            node: NodeId(2),
            executed: Sequence(0),
            chain_hash: Hash::ZERO,
            prepared: None,
        };
        let signature = cretoai_test_support::objects::forged();
        let change = ViewChange { head: head.into(), signature, proof: None, prepared: None };
        let state = CheckpointState {
            epoch,
            sequence: Sequence(64),
            chain_hash: Hash::ZERO,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: None,
        };
        let checkpoint = Checkpoint {
            state,
            node: NodeId(2),
            signature: cretoai_test_support::objects::forged(),
        };
        honest.hear(3, Message::ViewChange(Arc::new(change)));
        honest.hear(3, Message::Checkpoint(checkpoint));
        honest.turn();
        std::mem::take(&mut honest.violations).len()
    };
    assert_eq!([Epoch(0), Epoch(1)].map(offences), [2, 0]);
}

/// A member commits, all members leave the view, and only then the member claims that it prepared
/// nothing.
#[test]
fn a_commit_that_is_concealed_after_the_view_was_left_is_evidence() {
    let mut honest = Honest::start(1);
    let commit = ballot(0, Phase::Commit, 0, 1, Hash::of_bytes(b"one"), 2);
    honest.hear(2, Message::Vote(vote_by(&Key::member(2), honest.domain.chain_id, commit)));
    for other in honest.others() {
        let Message::Status(status) = honest.status(vec![nothing(); 4]) else { panic!() };
        honest.hear(other, Message::Status(Status { want: View(2), ..status }));
    }
    honest.pass(T0);
    assert_eq!(honest.engine.view(), View(2));
    assert_eq!(honest.engine.sizes().waiting_items, 0);
    let head = ViewChangeHead {
        epoch: Epoch(0),
        view: View(2),
        node: NodeId(2),
        executed: Sequence(0),
        chain_hash: honest.domain.chain_id,
        prepared: None,
    };
    let signature = Key::member(2).sign(&head.signing_message(honest.domain.chain_id));
    let change = ViewChange { head: head.into(), signature, proof: None, prepared: None };
    honest.hear(2, Message::ViewChange(Arc::new(change)));
    assert_eq!(honest.engine.sizes().waiting_items, 1, "the contradiction is evidence");
}

/// Anybody can add signatures that do not count to a valid order, and hand it to every member. No
/// lane of an honest member would go on if they were sealed as well.
#[test]
fn surplus_signatures_of_an_order_do_not_make_a_vertex_that_nobody_takes() {
    let mut honest = Honest::start(1);
    let change = Change::Remove { id: NodeId(3) };
    let reconfig = Reconfig::new(Epoch(0), CREATED_MS + 60_000, change);
    let mut order = cretoai_test_support::objects::ordered(honest.domain.chain_id, reconfig);
    order.admins.extend((0..100).map(|_| (0, cretoai_test_support::objects::forged())));
    honest.engine.handle(honest.now(), Input::Reconfigure(Box::new(order)));
    honest.pass(MS);
    let sealed = honest.sent.iter().find_map(|(_, message)| match message {
        Message::Vertex(vertex) => Some(vertex.as_ref().clone()),
        _ => None,
    });
    let sealed = sealed.expect("the order is sealed");
    assert_eq!(sealed.items.len(), 1);
    let members = genesis(4).validators();
    let key = |author| members.member(author).map(|member| &member.key);
    let checked = CheckedVertex::check(sealed, &honest.domain, &Check, key);
    assert_eq!(checked.map(|vertex| vertex.header().author), Ok(NodeId(1)));
}
