//! Messages that are sent again to a member that lacks them, or claims so.

use super::*;

/// A member needs a second for each of these vertices, or says so. Copies would fill its link, and
/// the uplink of every member that sends them.
#[test]
fn large_vertices_are_sent_again_after_a_break_and_else_as_a_slow_link_takes_them() {
    const VERTICES: usize = 8;
    let mut honest = Honest::start(1);
    for number in 0..2 * VERTICES as u8 {
        let payload = payload(number, 120 * 1024);
        honest.engine.handle(honest.now(), Input::Submit(payload));
    }
    honest.pass(20 * MS);
    assert_eq!(honest.engine.sizes().undecided_vertices, VERTICES);
    // The first heartbeat may come from a member that has just entered the epoch.
    honest.hear(2, honest.status(vec![nothing(); 4]));
    honest.turn();
    assert_eq!(honest.sent_again(2), VERTICES);
    for _ in 0..200 {
        honest.pass(50 * MS);
        for other in honest.others() {
            honest.hear(other, honest.status(vec![nothing(); 4]));
        }
    }
    let copies = honest.sent_again(2) - VERTICES;
    assert!((4..=6).contains(&copies), "{copies} copies within 10 s");

    honest.engine.handle(honest.now(), Input::Connected(NodeId(2)));
    let before = honest.sent_again(2);
    for _ in 0..3 {
        honest.hear(2, honest.status(vec![nothing(); 4]));
        honest.pass(10 * MS);
    }
    assert_eq!(honest.sent_again(2) - before, VERTICES, "each of them once");
}

/// The member's heartbeat left before the vertex came, however long the lane stood still. While
/// nothing is pending, heartbeats come every 300 ms.
#[test]
fn a_vertex_has_time_to_arrive_before_it_is_sent_again() {
    let status = |honest: &mut Honest, copies: usize| {
        honest.hear(2, honest.status(vec![nothing(); 4]));
        honest.turn();
        assert_eq!(honest.sent_again(2), copies);
    };
    for interval in [50 * MS, 300 * MS] {
        let mut honest = Honest::start(1);
        for _ in 0..20 {
            status(&mut honest, 0);
            honest.pass(interval);
        }
        honest.engine.handle(honest.now(), Input::Submit(payload(1, 100)));
        honest.pass(MS);
        assert_eq!(honest.engine.sizes().undecided_vertices, 1);
        status(&mut honest, 0);
        honest.pass(100 * MS);
        status(&mut honest, 1);
    }
}

#[test]
fn resends_back_off_up_to_a_cap_until_the_member_reconnects() {
    let mut honest = Honest::start(1);
    honest.hear(2, honest.status(vec![nothing(); 4]));
    honest.engine.handle(honest.now(), Input::Submit(payload(1, 100)));
    honest.pass(20 * MS);
    for _ in 0..2 {
        let mut times_ms = Vec::new();
        for step in 0..64 {
            let before = honest.sent_again(2);
            honest.hear(2, honest.status(vec![nothing(); 4]));
            honest.pass(50 * MS);
            times_ms.extend((honest.sent_again(2) > before).then_some(step * 50));
        }
        let gaps_ms: Vec<_> = times_ms.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(gaps_ms, [200, 400, 800, 800, 800]);
        honest.engine.handle(honest.now(), Input::Connected(NodeId(2)));
    }
}

/// Most likely the member is about to have the same checkpoint. All others would send it the
/// signatures of a quorum, after every 64 sequences.
#[test]
fn a_checkpoint_has_time_to_become_stable_at_a_member_before_it_is_sent_there() {
    let genesis = genesis(4);
    let (chain_id, members) = (genesis.chain_id(), genesis.validators());
    let state = ChainState { sequence: Sequence(64), ..ChainState::at_genesis(&genesis) };
    let signed = state.checkpoint(&members);
    let stable =
        cretoai_test_support::objects::checkpoint_certificate(chain_id, &signed, &[0, 2, 3]);
    let engine = recovered(1, chain_id, Recovered { state, ..Recovered::at_genesis(&genesis) });
    let mut honest = Honest { engine, ..Honest::checking(1, 0) }.checked();
    let status = |honest: &mut Honest, copies: usize| {
        honest.hear(2, honest.status(vec![nothing(); 4]));
        honest.turn();
        let is_copy = |(to, message): &&(Recipient, Message)| {
            *to == Recipient::One(NodeId(2)) && matches!(message, Message::Stable(_))
        };
        assert_eq!(honest.sent.iter().filter(is_copy).count(), copies);
    };
    for _ in 0..20 {
        status(&mut honest, 0);
        honest.pass(50 * MS);
    }
    honest.hear(0, Message::Stable(Arc::new(stable)));
    honest.turn();
    assert_eq!(honest.engine.stable(), Sequence(64));
    status(&mut honest, 0);
    honest.pass(100 * MS);
    status(&mut honest, 1);
}

/// NEW-VIEW and checkpoint have the signatures of 21 members here. All members send both to one that
/// stands still, or says so.
#[test]
fn what_a_quorum_signed_is_sent_again_no_faster_than_a_slow_link_takes_it() {
    const MEMBERS: u32 = 31;
    const OWN: u32 = 2;
    let genesis = genesis(MEMBERS);
    let (chain_id, members) = (genesis.chain_id(), genesis.validators());
    let signers: Vec<u32> = (0..22).filter(|id| *id != OWN).collect();
    let state = ChainState { sequence: Sequence(64), ..ChainState::at_genesis(&genesis) };
    let stable = cretoai_test_support::objects::checkpoint_certificate(
        chain_id,
        &state.checkpoint(&members),
        &signers,
    );
    let stable = Some(Arc::new(stable));
    let state = Recovered { state, stable, ..Recovered::at_genesis(&genesis) };
    let engine = recovered(OWN, chain_id, state);
    let mut honest = Honest { engine, ..Honest::among(MEMBERS, OWN, 0, Limits::default()) };
    for other in (0..MEMBERS).filter(|id| *id != OWN) {
        honest.hear(other, Message::Recalled(Box::default()));
    }
    honest.turn();
    honest.hear(1, new_view(chain_id, &signers));
    assert_eq!(honest.engine.view(), View(1));

    let tips = vec![nothing(); MEMBERS as usize];
    let Message::Status(status) = honest.status(tips) else { unreachable!() };
    let late = Status { view: View(1), active: false, want: View(1), ..status };
    for _ in 0..40 {
        honest.hear(5, Message::Status(late.clone()));
        honest.pass(50 * MS);
    }
    let copies = |is_one: fn(&Message) -> bool| {
        let to_it = honest.sent.iter().filter(|(to, _)| *to == Recipient::One(NodeId(5)));
        to_it.filter(|(_, message)| is_one(message)).count()
    };
    let new_views = copies(|message| matches!(message, Message::NewView(_)));
    let checkpoints = copies(|message| matches!(message, Message::Stable(_)));
    // Each has 100 KB.
    assert_eq!((new_views, checkpoints), (2, 2), "copies within 2 s");
}

#[test]
fn a_made_up_gap_costs_one_request_to_its_author_however_often_it_is_heard() {
    let mut honest = Honest::start(0);
    let lane = honest.lane(1, 9, Vec::new);
    honest.hear(1, frame(&lane[8]));
    // A vertex that another member passes on is no gap.
    let passed_on = honest.lane(2, 9, Vec::new);
    honest.hear(3, frame(&passed_on[8]));
    for _ in 0..20 {
        for other in honest.others() {
            honest.hear(other, honest.status(vec![nothing(); 4]));
        }
        honest.pass(10 * MS);
    }
    let is_request =
        |(_, message): &&(Recipient, Message)| matches!(message, Message::FetchLane { .. });
    let asked: Vec<Recipient> = honest.sent.iter().filter(is_request).map(|(to, _)| *to).collect();
    assert_eq!(asked, [Recipient::One(NodeId(1))]);
}
