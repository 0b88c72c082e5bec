//! Proposals: what a cut may decide, the time of the chain, and whom a late decision is blamed on.

use super::*;
use cretoai_consensus::engine::LONGEST_PACE;

#[test]
fn a_cut_that_is_too_heavy_is_not_prepared_even_by_nodes_that_hold_it() {
    // Few bytes in many payloads, and many bytes in few.
    let tiny = || (0..MAX_PAYLOADS).map(|_| payload(1, 1)).collect::<Vec<_>>();
    let large = || vec![payload(1, 120 * 1024), payload(2, 120 * 1024)];
    let bodies: [&dyn Fn() -> Vec<Payload>; 2] = [&tiny, &large];
    for (body, most) in bodies.into_iter().zip([2, 16]) {
        for (height, allowed) in [(most - 1, true), (most, true), (most + 1, false)] {
            let mut honest = Honest::start(1);
            let lane = honest.lane(0, height, body);
            for vertex in &lane {
                honest.hear(0, frame(vertex));
            }
            let tip = lane[height - 1].tip();
            let (proposal, vote) =
                honest.proposal(honest.true_ms(), [tip, nothing(), nothing(), nothing()]);
            honest.hear(0, Message::PrePrepare { proposal, vote });
            honest.pass(5 * MS);
            assert_eq!(honest.prepared(), allowed, "{height} vertices");
        }
    }
}

#[test]
fn a_leader_proposes_no_more_of_a_lane_than_a_cut_may_decide() {
    let mut honest = Honest::start(0);
    let lane = honest.lane(1, 5, || (0..MAX_PAYLOADS).map(|_| payload(1, 1)).collect());
    for vertex in &lane {
        honest.hear(1, frame(vertex));
    }
    for other in honest.others() {
        honest.hear(other, honest.status(vec![nothing(), lane[4].tip(), nothing(), nothing()]));
    }
    honest.pass(20 * MS);
    let proposed = honest.sent.iter().find_map(|(_, message)| match message {
        Message::PrePrepare { proposal, .. } => Some(proposal.clone()),
        _ => None,
    });
    assert_eq!(proposed.unwrap().cut[1], lane[1].tip(), "two vertices of 2,048 payloads");
}

#[test]
fn payloads_wait_for_the_commit_while_a_vertex_of_their_lane_is_undecided() {
    let mut honest = Honest::start(1);
    honest.engine.handle(honest.now(), Input::Submit(payload(1, 100)));
    honest.pass(MS);
    assert_eq!(honest.engine.sizes().undecided_vertices, 1, "an idle lane seals at once");
    honest.engine.handle(honest.now(), Input::Submit(payload(2, 100)));
    honest.pass(15 * MS);
    assert_eq!(honest.engine.sizes().undecided_vertices, 1);
    honest.pass(5 * MS);
    assert_eq!(honest.engine.sizes().undecided_vertices, 2, "no payload waits longer");
}

/// The tip of a lane in each proposal that it sent, and the proposal's digest.
fn proposals(honest: &Honest, lane: usize) -> Vec<(Tip, Hash)> {
    let proposed = |(_, message): &(Recipient, Message)| match message {
        Message::PrePrepare { proposal, vote } => Some((proposal.cut[lane], vote.ballot.digest)),
        _ => None,
    };
    honest.sent.iter().filter_map(proposed).collect()
}

/// All others vote for its first proposal.
fn vote(honest: &mut Honest, phase: Phase, digest: Hash) {
    for other in honest.others() {
        let ballot = ballot(0, phase, 0, 1, digest, other);
        let vote = vote_by(&Key::member(other), honest.domain.chain_id, ballot);
        honest.hear(other, Message::Vote(vote));
    }
    honest.pass(MS);
}

/// The payloads of its clients would otherwise wait for one more decision.
#[test]
fn a_leader_seals_what_waits_before_it_proposes_at_any_pace() {
    let submit = |honest: &mut Honest, number: u8| {
        honest.engine.handle(honest.now(), Input::Submit(payload(number, 100)));
        honest.pass(MS);
    };
    // It seals with its COMMIT, too, unless its processors are busy.
    for (pace, with_commit) in [(Duration::ZERO, 1), (7 * MS, 1), (LONGEST_PACE, 0)] {
        let mut honest = Honest::start(0);
        honest.engine.slow_down(pace);
        submit(&mut honest, 1);
        let [(_, digest)] = proposals(&honest, 0)[..] else { panic!("it proposes at once") };
        submit(&mut honest, 2);
        vote(&mut honest, Phase::Prepare, digest);
        assert_eq!(honest.engine.sizes().undecided_vertices, 1 + with_commit, "{pace:?}");
        honest.pass(10 * MS);
        submit(&mut honest, 3);
        vote(&mut honest, Phase::Commit, digest);
        honest.pass(5 * MS);
        let proposed = proposals(&honest, 0);
        let heights: Vec<Height> = proposed.iter().map(|(tip, _)| tip.height).collect();
        let newest = Height(2 + with_commit as u64);
        assert_eq!((honest.executed, heights), (1, vec![Height(1), newest]), "{pace:?}");
        assert_eq!(honest.engine.sizes().pool_bytes, 0, "{pace:?}");
    }
}

#[test]
fn only_a_leader_on_busy_processors_waits_for_a_lane_and_only_briefly_for_a_busy_one() {
    // The time between two proposals, if lane 1 had payloads for the first and has none for the next.
    let pause = |pace: Duration, payloads: u8| {
        let mut honest = Honest::start(0);
        honest.engine.slow_down(pace);
        let lane = honest.lane(1, 1, || (0..payloads).map(|n| payload(n, 10)).collect());
        honest.hear(1, frame(&lane[0]));
        honest.pass(MS);
        let ([(_, digest)], first) = (proposals(&honest, 1).try_into().unwrap(), honest.at);
        vote(&mut honest, Phase::Prepare, digest);
        vote(&mut honest, Phase::Commit, digest);
        honest.hear(2, frame(&honest.lane(2, 1, Vec::new)[0]));
        while proposals(&honest, 1).len() < 2 && honest.at < first + 100 * MS {
            honest.pass(MS);
        }
        honest.at - first
    };
    let pauses = [pause(Duration::ZERO, 8), pause(LONGEST_PACE, 7), pause(LONGEST_PACE, 8)];
    assert_eq!(pauses, [6 * MS, 16 * MS, 26 * MS]);
}

#[test]
fn the_longer_an_author_keeps_a_proposal_waiting_the_longer_it_is_not_named_ahead() {
    // The leader looks at its proposal only now and then.
    for (waited, least, most) in [(60, 100, 600), (125, 1_000, 2_500), (300, 9_900, 10_000)] {
        let mut honest = Honest::start(0);
        honest.hear(1, frame(&honest.lane(1, 1, Vec::new)[0]));
        honest.pass((1 + waited) * MS);
        let names_ahead = |after: u32| {
            let now = Now { at: honest.at + after * MS, ..honest.now() };
            honest.engine.names_ahead(now, NodeId(1))
        };
        assert_eq!([least, most].map(names_ahead), [false, true], "{waited}");
    }
}

#[test]
fn a_leader_names_ahead_what_it_holds_until_an_author_keeps_a_proposal_waiting() {
    let mut honest = Honest::start(0);
    let lane = honest.lane(1, 2, Vec::new);
    honest.hear(1, frame(&lane[0]));
    honest.pass(MS);
    let [(tip, digest)] = proposals(&honest, 1)[..] else { panic!("it proposes at once") };
    assert_eq!(tip, lane[0].tip());
    // No other member has the vertex, so none votes for a while.
    honest.pass(60 * MS);
    vote(&mut honest, Phase::Prepare, digest);
    vote(&mut honest, Phase::Commit, digest);
    assert_eq!(honest.executed, 1);
    honest.hear(1, frame(&lane[1]));
    honest.pass(50 * MS);
    assert_eq!(proposals(&honest, 1).len(), 1, "nobody acknowledged the second vertex");
    for other in honest.others() {
        let tips = vec![nothing(), lane[1].tip(), nothing(), nothing()];
        honest.hear(other, Message::Acknowledge { epoch: Epoch(0), tips });
    }
    honest.pass(MS);
    assert_eq!(proposals(&honest, 1).len(), 2);
}

#[test]
fn the_chain_s_time_may_not_stand_still() {
    let offered = |behind_ms: u64| {
        let mut honest = Honest::start(1);
        honest.pass(Duration::from_secs(70));
        honest.sent.clear();
        let lane = honest.lane(0, 1, Vec::new);
        honest.hear(0, frame(&lane[0]));
        honest.hear(0, honest.status(vec![nothing(); 4]));
        // The time may be far from that of the sequence before only when nothing was decided for
        // long.
        let time_ms = if behind_ms == 0 { CREATED_MS } else { honest.true_ms() - behind_ms };
        let (proposal, vote) =
            honest.proposal(time_ms, [lane[0].tip(), nothing(), nothing(), nothing()]);
        honest.hear(0, Message::PrePrepare { proposal, vote });
        honest.pass(2 * MS);
        honest.prepared()
    };
    assert!(!offered(0), "the previous time is no excuse");
    assert!(!offered(10_100));
    assert!(offered(9_000), "a slow clock is borne");
}

#[test]
fn a_time_ahead_of_the_clock_waits_for_it() {
    let mut honest = Honest::start(1);
    let vertex = honest.vertex(0, nothing(), Vec::new());
    honest.hear(0, frame(&vertex));
    let tips = [vertex.tip(), nothing(), nothing(), nothing()];
    let (proposal, vote) = honest.proposal(honest.true_ms() + 1_100, tips);
    honest.hear(0, Message::PrePrepare { proposal, vote });
    honest.pass(50 * MS);
    assert!(!honest.prepared());
    honest.pass(100 * MS);
    assert!(honest.prepared());
}

#[test]
fn a_leader_with_a_wrong_clock_proposes_a_time_that_a_quorum_votes_for() {
    for clock_off in [-60_000, -20_000, 0, 20_000, 60_000] {
        let mut honest = Honest::with_clock(0, clock_off);
        honest.pass(Duration::from_secs(70));
        let lane = honest.lane(1, 1, Vec::new);
        honest.hear(1, frame(&lane[0]));
        for other in honest.others() {
            honest.hear(other, honest.status(vec![nothing(), lane[0].tip(), nothing(), nothing()]));
        }
        honest.pass(10 * MS);
        let time_ms = honest.sent.iter().find_map(|(_, message)| match message {
            Message::PrePrepare { proposal, .. } => Some(proposal.time_ms),
            _ => None,
        });
        let (time_ms, now) = (time_ms.expect("it proposes"), honest.true_ms());
        assert!(
            time_ms + 10_000 >= now && time_ms <= now + 1_000,
            "clock {clock_off} ms off: proposed {} ms off",
            time_ms as i64 - now as i64
        );
    }
}

#[test]
fn a_leader_is_not_to_blame_for_what_an_author_keeps_from_it() {
    let deposed_after = |leader_holds: bool, payloads: usize| {
        let mut honest = Honest::start(1);
        let lane = honest.lane(3, 10, || (0..payloads).map(|_| payload(1, 1)).collect());
        lane.iter().for_each(|vertex| honest.hear(3, frame(vertex)));
        let (with, without) =
            (vec![nothing(), nothing(), nothing(), lane[9].tip()], vec![nothing(); 4]);
        for turns in 0..400 {
            honest.hear(2, honest.status(with.clone()));
            honest.hear(3, honest.status(with.clone()));
            let of_leader = if leader_holds { with.clone() } else { without.clone() };
            honest.hear(0, honest.status(of_leader));
            honest.pass(5 * MS);
            if honest.wants() > View(0) {
                return 5 * MS * (turns + 1);
            }
        }
        panic!("it is never deposed");
    };
    for payloads in [0, MAX_PAYLOADS] {
        let holds = deposed_after(true, payloads);
        assert!(holds >= T0 && holds <= 2 * T0, "{holds:?}");
        // It takes 40,000 payloads a second before a cut names them.
        let rate = Duration::from_secs(10 * payloads as u64) / 40_000;
        let lacks = deposed_after(false, payloads) - rate;
        assert!(lacks >= 3 * T0 && lacks <= 6 * T0, "time to fetch, not for ever: {lacks:?}");
    }
}

/// A member of a chain that banned another one.
fn after_ban(own: u32, banned: u32) -> Honest {
    let genesis = genesis(4);
    let state = ChainState { bans: vec![NodeId(banned)], ..ChainState::at_genesis(&genesis) };
    let state = Recovered { state, ..Recovered::at_genesis(&genesis) };
    let engine = recovered(own, genesis.chain_id(), state);
    Honest { engine, ..Honest::checking(own, 0) }.checked()
}

#[test]
fn a_banned_lane_stands_still_and_its_author_still_votes() {
    for is_named in [false, true] {
        let mut honest = after_ban(1, 3);
        let [leader, banned] = [0, 3].map(|author| honest.vertex(author, nothing(), Vec::new()));
        honest.hear(0, frame(&leader));
        honest.hear(3, frame(&banned));
        let last = if is_named { banned.tip() } else { nothing() };
        let tips = [leader.tip(), nothing(), nothing(), last];
        let (proposal, vote) = honest.proposal(honest.true_ms(), tips);
        let prepare = ballot(0, Phase::Prepare, 0, 1, vote.ballot.digest, 3);
        honest.hear(0, Message::PrePrepare { proposal, vote });
        honest.pass(MS);
        assert_eq!(honest.prepared(), !is_named);
        // Only with this vote a quorum has prepared the proposal.
        honest.hear(3, Message::Vote(vote_by(&Key::member(3), honest.domain.chain_id, prepare)));
        honest.pass(MS);
        assert_eq!(honest.voted(Phase::Commit), !is_named);
    }
}

#[test]
fn who_waits_for_the_chain_s_time_while_nothing_is_decided_fills_no_lane() {
    for (mut honest, vertices) in [(Honest::start(1), 1), (after_ban(3, 3), 0)] {
        for _ in 0..100 {
            honest.engine.handle(honest.now(), Input::MoveTime);
            honest.pass(10 * MS);
        }
        let is_new = |(to, sent): &&(Recipient, Message)| {
            *to == Recipient::All && matches!(sent, Message::Vertex(_))
        };
        assert_eq!(honest.sent.iter().filter(is_new).count(), vertices);
    }
}

#[test]
fn a_leader_takes_nothing_of_a_banned_lane_and_is_not_blamed_for_it() {
    let mut leader = after_ban(0, 3);
    let [other, banned] = [1, 3].map(|author| leader.vertex(author, nothing(), Vec::new()));
    leader.hear(3, frame(&banned));
    leader.pass(20 * MS);
    leader.hear(1, frame(&other));
    leader.pass(20 * MS);
    let first = leader.sent.iter().find_map(|(_, message)| match message {
        Message::PrePrepare { proposal, .. } => Some(proposal.cut.clone()),
        _ => None,
    });
    assert_eq!(first.unwrap(), [nothing(), other.tip(), nothing(), nothing()]);

    let mut honest = after_ban(1, 3);
    honest.hear(3, frame(&banned));
    for _ in 0..200 {
        for member in honest.others() {
            let tips = vec![nothing(), nothing(), nothing(), banned.tip()];
            honest.hear(member, honest.status(tips));
        }
        honest.pass(5 * MS);
        assert_eq!(honest.wants(), View(0));
    }
}
