//! Vertices, records and snapshots that a node lacks, and members that keep them from it.

use super::*;

#[test]
fn a_trickling_author_does_not_keep_a_node_from_asking_the_others() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 60, Vec::new);
    for (shown, vertex) in lane.iter().enumerate().take(20) {
        for other in [0, 2, 3] {
            let newest = lane[(shown + 20).min(59)].tip();
            honest.hear(other, honest.status(vec![newest, nothing(), nothing(), nothing()]));
        }
        honest.hear(0, frame(vertex));
        honest.pass(20 * MS);
    }
    let asked: BTreeSet<u32> = honest.asked(0).into_iter().collect();
    assert!(asked.contains(&2) || asked.contains(&3), "only {asked:?} were asked");
}

/// On a slow link every holder answers late, and one more copy would make all of them later.
#[test]
fn nobody_is_asked_again_while_more_holders_are_late_than_can_lie() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 8, Vec::new);
    for other in honest.others() {
        honest.hear(other, honest.status(vec![lane[7].tip(), nothing(), nothing(), nothing()]));
    }
    honest.pass(T0 / 2);
    assert_eq!(honest.asked(0), [0]);
    for (vertex, holder) in lane.iter().zip([0, 0, 2]) {
        honest.hear(holder, Message::Fetched(Arc::new(vertex.vertex().clone())));
        honest.pass(50 * MS);
    }
    assert_eq!(honest.asked(0), [0, 2, 3]);
    honest.pass(50 * MS);
    assert_eq!(honest.asked(0), [0, 2, 3, 0], "the last one had twice the time, and no more");
}

#[test]
fn a_named_tip_is_asked_for_by_its_hash_of_every_member_and_less_and_less_often() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(2, 3, Vec::new);
    let tip = lane[2].tip();
    let (proposal, vote) =
        honest.proposal(honest.true_ms(), [nothing(), nothing(), tip, nothing()]);
    honest.hear(0, Message::PrePrepare { proposal, vote });
    let mut by_hash = BTreeSet::new();
    for _ in 0..40 {
        // The leader keeps its view alive; nobody answers.
        honest.hear(0, honest.status(vec![nothing(); 4]));
        honest.pass(20 * MS);
    }
    for (recipient, message) in &honest.sent {
        if let (Recipient::One(id), Message::FetchBranch { tip: wanted, .. }) = (recipient, message)
        {
            assert_eq!(*wanted, tip);
            by_hash.insert(id.0);
        }
    }
    assert_eq!(by_hash, BTreeSet::from([0, 2, 3]));
    let first = honest.asked(2).len();
    for _ in 0..40 {
        honest.hear(0, honest.status(vec![nothing(); 4]));
        honest.pass(20 * MS);
    }
    let second = honest.asked(2).len() - first;
    assert!(second < first, "{first} requests, then {second}");
    // The answer comes from the top down, as from a store, and is complete.
    for vertex in lane.iter().rev() {
        honest.hear(3, Message::Fetched(Arc::new(vertex.vertex().clone())));
    }
    honest.pass(MS);
    assert!(honest.prepared() || honest.wants() > View(0));
}

#[test]
fn an_invented_tip_is_forgotten_with_the_view_that_named_it() {
    let mut honest = Honest::start(2);
    let invented = Tip { height: Height(3), id: Hash::of_bytes(b"nothing") };
    let (proposal, vote) =
        honest.proposal(honest.true_ms(), [nothing(), nothing(), nothing(), invented]);
    honest.hear(0, Message::PrePrepare { proposal, vote });
    honest.pass(2 * T0);
    let by_hash = honest.sent.iter().any(|(_, m)| matches!(m, Message::FetchBranch { .. }));
    assert!(by_hash, "it asks by hash");
    honest.hear(1, new_view(honest.domain.chain_id, &[0, 1, 3]));
    assert_eq!(honest.engine.view(), View(1));
    honest.sent.clear();
    honest.pass(4 * T0);
    assert_eq!(honest.asked(3), []);
}

/// The others claim to hold what none of them gives, until this node asks for it seldom. A cut that
/// names it then does not wait for the next request.
#[test]
fn what_a_cut_names_does_not_wait_for_an_answer_to_a_claim() {
    let mut honest = Honest::start(1);
    let tip = honest.lane(3, 3, Vec::new)[2].tip();
    for _ in 0..700 {
        for other in honest.others() {
            honest.hear(other, honest.status(vec![nothing(), nothing(), nothing(), tip]));
        }
        honest.pass(20 * MS);
    }
    honest.sent.clear();
    let (proposal, vote) =
        honest.proposal(honest.true_ms(), [nothing(), nothing(), nothing(), tip]);
    honest.hear(0, Message::PrePrepare { proposal, vote });
    honest.pass(2 * MS);
    assert!(!honest.asked(3).is_empty());
}

/// A leader that looked for made-up vertices would lack the true ones, and be blamed for it.
#[test]
fn a_vertex_without_its_parents_is_no_reason_to_look_for_them() {
    let mut honest = Honest::start(1);
    let previous = Tip { height: Height(1_000), id: Hash::ZERO };
    honest.hear(3, frame(&honest.vertex(3, previous, Vec::new())));
    honest.pass(4 * T0);
    assert!(honest.asked(3).is_empty());
}

#[test]
fn records_that_nobody_asked_for_keep_no_longer_range_away() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 1, Vec::new);
    let (proposal, _) =
        honest.proposal(honest.true_ms(), [lane[0].tip(), nothing(), nothing(), nothing()]);
    let digest = proposal.digest(&honest.domain);
    let members = genesis(4).validators();
    let proof = Proof::Commit(certificate(
        honest.domain.chain_id,
        &members,
        Phase::Commit,
        0,
        1,
        digest,
        &[0, 2, 3],
    ));
    let records =
        vec![Record { proposal, vertices: vec![lane[0].id()], outcomes: outcomes_root(&[]) }];
    let answer = Message::Records { epoch: Epoch(0), records, proof };
    honest.hear(0, frame(&lane[0]));
    honest.hear(0, answer.clone());
    honest.turn();
    assert_eq!(honest.executed, 0, "it asked for nothing");
    // Once two members report a higher sequence, the node asks one of them, and takes its answer.
    for other in [2, 3] {
        let Message::Status(mut status) = honest.status(vec![nothing(); 4]) else { unreachable!() };
        status.executed = Sequence(5);
        honest.hear(other, Message::Status(status));
    }
    honest.pass(MS);
    let asked = honest.sent.iter().rev().find_map(|(to, message)| match (to, message) {
        (Recipient::One(id), Message::FetchRecords { .. }) => Some(id.0),
        _ => None,
    });
    honest.hear(asked.expect("it asks"), answer);
    honest.turn();
    assert_eq!(honest.executed, 1);
}

/// A node that restarts between the records of a range gets the rest with a later proof. It could
/// not serve the first ones to others if it had that proof alone.
#[test]
fn the_proof_of_a_learnt_range_is_written_before_its_records() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 3, Vec::new);
    honest.learn(&lane);
    honest.turn();
    assert_eq!(honest.executed, 0, "the vertices are missing");
    let proven = honest.written.iter().find_map(|write| match write {
        Write::RangeProof(proof) => Some(proof.sequence()),
        _ => None,
    });
    assert_eq!(proven, Some(Sequence(3)));
}

/// The sender of a range may lie about the outcomes of its last record, which a commit certificate
/// does not prove. That stops no node, even if it learnt the next range by then.
#[test]
fn a_node_with_a_long_way_to_go_learns_the_next_records_before_it_has_executed_the_first() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 192, Vec::new);
    let mut records = honest.records(&lane);
    records[63].outcomes = Hash::ZERO;
    for range in records.chunks(64) {
        honest.hear_of(192);
        honest.answer(range);
    }
    assert_eq!(honest.asked_for_records(), [1, 65], "two ranges are enough");
    assert_eq!((honest.executed, honest.engine.sizes().learnt_records), (0, 128));
    bring(&mut honest, 0, &lane[..64]);
    honest.turn();
    assert_eq!(honest.executed, 64);
    honest.hear_of(192);
    assert_eq!(honest.asked_for_records(), [1, 65, 129]);
}

/// All lanes would stand still until the same records came again.
#[test]
fn the_next_records_are_taken_although_few_of_the_first_are_left() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 128, Vec::new);
    let records = honest.records(&lane);
    honest.hear_of(128);
    honest.answer(&records[..64]);
    honest.hear_of(128);
    assert_eq!(honest.asked_for_records(), [1, 65]);
    bring(&mut honest, 0, &lane[..60]);
    honest.turn();
    honest.answer(&records[64..]);
    assert_eq!((honest.executed, honest.engine.sizes().learnt_records), (60, 68));
}

/// A node reports that it executed everything up to a sequence.
fn say(honest: &mut Honest, from: u32, executed: u64) {
    let Message::Status(status) = honest.status(vec![nothing(); 4]) else { unreachable!() };
    honest.hear(from, Message::Status(Status { executed: Sequence(executed), ..status }));
}

/// A node that looks for a snapshot if it lacks more than 16 records. The others have none yet.
fn replays_sixteen() -> Honest {
    let limits = Limits { replayed: Some(16), ..Limits::default() };
    let mut honest = Honest::limited(1, 0, limits).checked();
    [0, 2, 3].into_iter().for_each(|from| say(&mut honest, from, 0));
    honest.pass(MS);
    honest
}

/// A member that claims now and then to be far ahead could otherwise make a node look for a
/// snapshot for ever, in place of the few records that it lacks.
#[test]
fn one_claim_to_be_far_ahead_keeps_no_node_from_its_records() {
    let mut honest = replays_sixteen();
    honest.sent.clear();
    for claim in [u64::MAX, 0].into_iter().cycle().take(100) {
        say(&mut honest, 0, claim);
        [2, 3].into_iter().for_each(|from| say(&mut honest, from, 5));
        honest.pass(5 * MS);
    }
    let count = |wanted: fn(&Message) -> bool| {
        honest.sent.iter().filter(|(_, message)| wanted(message)).count()
    };
    assert_eq!(count(|message| matches!(message, Message::FetchSnapshot { .. })), 0);
    assert!(count(|message| matches!(message, Message::FetchRecords { .. })) > 1);
}

/// A removed validator may also report anything. Together with one member it can make a node that
/// is a little behind believe, now and then, that it is far behind.
#[test]
fn claims_that_come_and_go_keep_no_node_from_its_records() {
    const REMOVED: u32 = 9;
    let mut honest = replays_sixteen();
    say(&mut honest, REMOVED, u64::MAX);
    honest.pass(MS);
    honest.sent.clear();
    for _ in 0..100 {
        say(&mut honest, 0, 0);
        honest.pass(MS);
        say(&mut honest, 0, u64::MAX);
        [2, 3].into_iter().for_each(|from| say(&mut honest, from, 5));
        honest.pass(20 * MS);
    }
    let asks =
        |(_, message): &&(Recipient, Message)| matches!(message, Message::FetchRecords { .. });
    assert!(honest.sent.iter().filter(asks).count() > 1);
}

/// Each of three members has only two others, and no third one can confirm that.
#[test]
fn what_enough_members_deleted_is_not_waited_for() {
    for (members, told_by, joins) in [(3, 1, false), (3, 2, true), (4, 1, false), (4, 2, true)] {
        let mut honest = Honest::among(members, 1, 0, Limits::default());
        for other in [0, 2].into_iter().take(told_by) {
            honest.hear(other, Message::Begins { first: Sequence(100) });
        }
        honest.pass(MS);
        let asks = honest.sent.iter().any(|(_, m)| matches!(m, Message::FetchSnapshot { .. }));
        assert_eq!(asks, joins, "{told_by} others of {members} members");
    }
}

/// Only one other member of the node's epoch is left, and it keeps no record so old. One word is
/// not enough to give up the history. A person's is.
#[test]
fn a_node_that_too_few_members_answer_says_so_and_joins_if_it_may() {
    for replayed in [None, Some(1)] {
        let mut honest = Honest::limited(1, 0, Limits { replayed, ..Limits::default() });
        let Message::Status(status) = honest.status(vec![nothing(); 4]) else { unreachable!() };
        let later = Status { epoch: Epoch(5), executed: Sequence(500), ..status.clone() };
        honest.hear(2, Message::Status(later));
        honest.pass(MS);
        assert_eq!(honest.engine.left_behind(), None);
        honest.hear(2, Message::Begins { first: Sequence(100) });
        honest.pass(MS);
        assert_eq!(honest.engine.left_behind(), Some(Sequence(100)));
        let asks = honest.sent.iter().any(|(_, m)| matches!(m, Message::FetchSnapshot { .. }));
        assert_eq!(asks, replayed.is_some());
        // It was only cut off, and the others are back.
        for other in honest.others() {
            honest.hear(other, Message::Status(status.clone()));
        }
        honest.pass(T0 / 2);
        assert_eq!(honest.engine.left_behind(), None);
    }
}

/// A node that is behind and asks by hash needs another tip for each record. The request that
/// brought one tip has not failed, and the next missing one is asked for at once.
#[test]
fn a_laggard_that_fetches_by_hash_does_not_wait_between_records() {
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 6, Vec::new);
    honest.learn(&lane);
    // No member answers until the node asks by hash.
    honest.pass(2 * T0);
    let by_hash = honest.sent.iter().any(|(_, m)| matches!(m, Message::FetchBranch { .. }));
    assert!(by_hash, "it asks by hash");
    // The last request has just been sent, so its time is not over.
    let mut asked = honest.asked(0).len();
    while honest.asked(0).len() == asked {
        honest.pass(MS);
    }
    asked += 1;
    let arrive = |honest: &mut Honest, vertex: &CheckedVertex| {
        honest.hear(2, Message::Fetched(Arc::new(vertex.vertex().clone())));
        honest.pass(2 * MS);
    };
    arrive(&mut honest, &lane[0]);
    assert_eq!(honest.executed, 1);
    assert_eq!(honest.asked(0).len(), asked + 1, "the rest of the lane is asked for at once");
    lane[1..].iter().for_each(|vertex| arrive(&mut honest, vertex));
    assert_eq!(honest.executed, 6);
}

/// A node that was away for a while may learn many full records at once.
#[test]
fn a_turn_executes_a_part_of_what_it_learnt_and_the_next_one_goes_on() {
    let mut honest = Honest::start(1);
    let key = Cell::new(0_u128);
    let numbered = |_| {
        key.set(key.get() + 1);
        Payload { key: key.get().to_be_bytes(), ..payload(1, 1) }
    };
    let lane = honest.lane(0, 9, || (0..MAX_PAYLOADS).map(numbered).collect());
    lane.iter().for_each(|vertex| honest.hear(0, frame(vertex)));
    honest.learn(&lane);
    honest.turn();
    assert_eq!((honest.executed, honest.wake), (8, honest.at), "16,384 payloads");
    honest.turn();
    assert_eq!(honest.executed, 9);
    assert!(honest.wake > honest.at);
}

/// It learns one record, whose cut has these tips.
fn learn_cut(honest: &mut Honest, tips: [Tip; 4]) {
    let (proposal, _) = honest.proposal(honest.true_ms(), tips);
    let record = Record { proposal, vertices: Vec::new(), outcomes: outcomes_root(&[]) };
    honest.hear_of(2);
    honest.answer(&[record]);
    honest.turn();
}

/// The answers for all lanes would be more than one member keeps for this node, and some be lost.
#[test]
fn no_member_is_asked_for_every_lane_whose_author_is_silent() {
    let mut honest = Honest::start(1);
    let tip = |author| honest.vertex(author, nothing(), Vec::new()).tip();
    let tips = [tip(0), nothing(), tip(2), tip(3)];
    learn_cut(&mut honest, tips);
    honest.pass(60 * MS);
    assert_eq!([0, 2, 3].map(|lane| honest.asked(lane)), [[0, 2], [2, 3], [3, 0]]);
}

/// A lane whose vertices are as large as they may be.
fn heavy_lane(honest: &Honest, author: u32, count: usize) -> Vec<CheckedVertex> {
    let number = Cell::new(0);
    let large = |_| {
        number.set(number.get() + 1);
        payload(number.get(), 128 * 1024 - 29)
    };
    honest.lane(author, count, || (0..2).map(large).collect())
}

/// A member answers with these vertices.
fn bring(honest: &mut Honest, from: u32, vertices: &[CheckedVertex]) {
    for vertex in vertices {
        honest.hear(from, Message::Fetched(Arc::new(vertex.vertex().clone())));
    }
}

/// An answer ends after 4 MiB, even if more vertices were asked for.
#[test]
fn the_rest_of_a_lane_is_asked_for_as_soon_as_a_full_answer_came() {
    let mut honest = Honest::start(1);
    let lane = heavy_lane(&honest, 0, 56);
    honest.learn(&lane);
    honest.turn();
    // Each answer in time doubles the next request. Of 32 vertices a full answer has 16.
    for (above, up_to) in [(0, 8), (8, 24), (24, 40)] {
        let asked = honest.asked(0).len();
        bring(&mut honest, 0, &lane[above..up_to]);
        honest.turn();
        assert_eq!(honest.asked(0).len(), asked + 1, "above {up_to}");
    }
}

/// It would soon be full, and refuse vertices that nobody needs yet.
#[test]
fn a_learnt_lane_that_is_far_ahead_waits_for_the_others() {
    let limits = Limits { lane: 64, ..Limits::default() };
    let mut honest = Honest::limited(1, 0, limits).checked();
    let lane = honest.lane(0, 64, Vec::new);
    let other = honest.vertex(3, nothing(), Vec::new());
    let mut records = honest.records(&lane);
    records[0].vertices.insert(0, other.id());
    let mut previous = honest.domain.chain_id;
    for record in &mut records {
        record.proposal.cut[3] = other.tip();
        record.proposal.prev = previous;
        previous = record.chain_hash(&honest.domain);
    }
    honest.hear_of(64);
    honest.answer(&records);
    honest.turn();
    for range in [0..8, 8..24, 24..56] {
        bring(&mut honest, 0, &lane[range]);
        honest.turn();
    }
    assert_eq!((honest.executed, honest.asked(0).len()), (0, 3));
    bring(&mut honest, 3, std::slice::from_ref(&other));
    honest.turn();
    assert_eq!((honest.executed, honest.asked(0).len()), (56, 4));
}

/// A busy machine takes large vertices slowly, and a liar sends small ones at a trickle.
#[test]
fn a_holder_of_learnt_vertices_keeps_its_turn_while_it_brings_enough() {
    for (is_heavy, pause, asked) in [(true, 20 * MS, vec![0]), (false, 10 * MS, vec![0, 2])] {
        let mut honest = Honest::start(1);
        let lane = if is_heavy { heavy_lane(&honest, 0, 8) } else { honest.lane(0, 8, Vec::new) };
        honest.learn(&lane);
        honest.turn();
        for vertex in lane.chunks(1) {
            bring(&mut honest, 0, vertex);
            honest.pass(pause);
        }
        assert_eq!(honest.asked(0), asked);
    }
}

/// The next holder would send copies of what is on its way, and make the first one later.
#[test]
fn a_holder_brings_one_learnt_lane_after_the_other() {
    let mut honest = Honest::start(1);
    let [silent, lane] = [0, 2].map(|author| heavy_lane(&honest, author, 8));
    learn_cut(&mut honest, [silent[7].tip(), nothing(), lane[7].tip(), nothing()]);
    for vertex in lane.chunks(1).chain(silent.chunks(1)) {
        bring(&mut honest, 2, vertex);
        honest.pass(15 * MS);
    }
    assert_eq!((honest.executed, honest.asked(0)), (1, vec![0, 2]));
}

/// A liar could otherwise keep a lane at the least rate for ever.
#[test]
fn a_holder_that_needed_long_is_asked_again_after_the_others() {
    let mut honest = Honest::start(1);
    let lane = heavy_lane(&honest, 0, 12);
    honest.learn(&lane);
    honest.turn();
    for vertex in lane[..8].chunks(1) {
        bring(&mut honest, 0, vertex);
        honest.pass(20 * MS);
    }
    assert_eq!(honest.asked(0), [0, 2]);
}

/// The author is the first that is asked for its lane. Its answer would otherwise keep the lane of
/// the others out for seconds.
#[test]
fn an_answer_that_extends_no_lane_takes_nothing_of_its_rate() {
    let mut honest = Honest::start(1);
    let crowd = || (0..MAX_PAYLOADS).map(|_| payload(1, 1)).collect::<Vec<_>>();
    let lane = honest.lane(3, 2, Vec::new);
    honest.hear(3, frame(&lane[0]));
    for other in honest.others() {
        honest.hear(other, honest.status(vec![nothing(), nothing(), nothing(), lane[1].tip()]));
    }
    honest.pass(T0 / 2);
    assert_eq!(honest.asked(3)[0], 3);
    for number in 0..60_u8 {
        let previous = Tip { height: Height(1), id: Hash::of_bytes(&[number]) };
        let vertex = honest.vertex(3, previous, crowd());
        honest.hear(3, Message::Fetched(Arc::new(vertex.vertex().clone())));
    }
    honest.hear(2, Message::Fetched(Arc::new(lane[1].vertex().clone())));
    assert_eq!(honest.engine.sizes().undecided_vertices, 2);
}

#[test]
fn every_height_of_a_named_range_is_reachable_within_one_answer() {
    // 64 empty vertices, the farthest that a cut may reach: one request by hash brings them.
    let mut honest = Honest::start(1);
    let lane = honest.lane(0, 64, Vec::new);
    let (proposal, vote) =
        honest.proposal(honest.true_ms(), [lane[63].tip(), nothing(), nothing(), nothing()]);
    honest.hear(0, Message::PrePrepare { proposal, vote });
    honest.pass(MS);
    for vertex in lane.iter().rev() {
        honest.hear(2, Message::Fetched(Arc::new(vertex.vertex().clone())));
    }
    honest.pass(2 * MS);
    assert!(honest.prepared());
    assert_eq!(lane[63].tip().height, Height(64));
}
