//! Tests each rule of the disruption budget on its own.
//!
//! A test starts from a healthy chain, changes what its nodes and pods report, and checks which
//! member may be taken down.

use cretoai_roster::{
    budget::{Allowance, Budget, Denial, LEAST_AFTER_RESTART_MS, LEAST_MS, RETURN_LIMIT_MS},
    membership::too_few,
    mutants::{Mutant, is_caught},
    participation::{self, MemberState, Participation},
    report::{MemberObservation, PeerConnection, PodFacts, PollResponse, Role, SelfReport},
    rollout,
    roster::{Roster, Validator},
};
use cretoai_types::{FaultModel, Hash, NodeId, PROTOCOL_3, PROTOCOL_4, PublicKey, Quorum};
use std::collections::BTreeMap;

const NOW: u64 = 10_000_000;

/// A chain whose members have all participated for a long time, on pods of an older template.
struct Chain {
    roster: Roster,
    observations: BTreeMap<NodeId, MemberObservation>,
    now: u64,
    known_head: u64,
    accepted: bool,
}

fn id(ordinal: usize) -> NodeId {
    NodeId(u32::try_from(ordinal).unwrap() + 20)
}

impl Chain {
    fn of(n: usize) -> Self {
        Self::of_protocol(n, PROTOCOL_3)
    }

    fn of_protocol(n: usize, protocol: u32) -> Self {
        let validators = (0..n).map(|ordinal| Validator {
            id: id(ordinal),
            name: format!("prod-{ordinal}"),
            key: PublicKey::from_slice(&[7; 2592]).unwrap(),
            ordinal: Some(ordinal),
        });
        let roster = Roster {
            chain: Hash::of_bytes(b"chain"),
            validators: validators.collect(),
            quorum: Quorum::of_protocol(n, FaultModel::Byzantine, protocol),
            protocol,
        };

        let report = |own: usize| SelfReport {
            role: Role::Validator,
            chain: Some(roster.chain.to_string()),
            epoch: 0,
            view: 0,
            leader: Some("prod-0".into()),
            sequence: 1_000,
            chain_hash: "h-1000".into(),
            recent: vec![(999, "h-999".into()), (1_000, "h-1000".into())],
            suspected: Vec::new(),
            peers: (0..n)
                .filter(|other| *other != own)
                .map(|other| PeerConnection {
                    name: format!("prod-{other}"),
                    connected: true,
                    sequence: 1_000,
                    last_seen_ms: Some(100),
                })
                .collect(),
            storage_low: false,
            history: Default::default(),
            ready: true,
            waits_for: String::new(),
            version: "1".into(),
        };

        let observation = |own: usize| MemberObservation {
            pod: Some(PodFacts {
                running: true,
                ready: true,
                created_ms: Some(0),
                ready_since_ms: Some(1_000),
                ..PodFacts::default()
            }),
            response: Some(PollResponse::Report(Box::new(report(own)))),
            ..MemberObservation::default()
        };

        let observations = (0..n).map(|own| (id(own), observation(own))).collect();
        Self { observations, roster, now: NOW, known_head: 1_000, accepted: false }
    }

    fn report(&mut self, ordinal: usize) -> &mut SelfReport {
        match &mut self.observations.get_mut(&id(ordinal)).unwrap().response {
            Some(PollResponse::Report(report)) => report,
            other => panic!("{other:?}"),
        }
    }

    fn pod(&mut self, ordinal: usize) -> &mut PodFacts {
        self.observations.get_mut(&id(ordinal)).unwrap().pod.as_mut().unwrap()
    }

    fn set_response(&mut self, ordinal: usize, response: Option<PollResponse>) {
        self.observations.get_mut(&id(ordinal)).unwrap().response = response;
    }

    fn down(&mut self, ordinal: usize) {
        self.set_response(ordinal, None);
        let created_ms = self.pod(ordinal).created_ms;
        *self.pod(ordinal) = PodFacts { created_ms, ..PodFacts::default() };
    }

    /// Cuts the member off from its peers, but not from the operator.
    fn isolate(&mut self, ordinal: usize) {
        let name = format!("prod-{ordinal}");
        for own in 0..self.roster.validators.len() {
            for peer in &mut self.report(own).peers {
                if own == ordinal || peer.name == name {
                    peer.last_seen_ms = Some(5_000);
                }
            }
        }
    }

    /// Makes one member report that it is not connected to another one.
    fn drop_connection(&mut self, own: usize, to: usize) {
        let name = format!("prod-{to}");
        let mut peers = self.report(own).peers.iter_mut();
        peers.find(|peer| peer.name == name).unwrap().connected = false;
    }

    fn disconnect(&mut self, one: usize, other: usize) {
        self.drop_connection(one, other);
        self.drop_connection(other, one);
    }

    fn suspect(&mut self, ordinal: usize) {
        for own in 0..self.roster.validators.len() {
            self.report(own).suspected.push(format!("prod-{ordinal}"));
        }
    }

    fn participation(&self) -> Participation {
        participation::evaluate(&self.roster, &self.observations)
    }

    fn state(&self, ordinal: usize) -> MemberState {
        self.participation().at(ordinal).unwrap().state
    }

    fn allows(&self, ordinal: usize) -> Result<Allowance, Denial> {
        let participation = self.participation();
        self.budget(&participation).allows(id(ordinal))
    }

    fn budget<'a>(&self, participation: &'a Participation) -> Budget<'a> {
        Budget {
            min_ready_ms: LEAST_MS,
            participation,
            bootstrapped: true,
            now_ms: self.now,
            known_head: self.known_head,
            accepted: self.accepted,
        }
    }

    fn next(&self, outdated: &[usize]) -> Option<NodeId> {
        let participation = self.participation();
        let ids: Vec<NodeId> = outdated.iter().map(|ordinal| id(*ordinal)).collect();
        rollout::next(&self.budget(&participation), &ids).ok().flatten().map(|(id, _)| id)
    }
}

#[test]
fn no_validator_of_six_goes_while_a_zone_is_away_but_those_of_the_zone_are_replaced() {
    let mut chain = Chain::of_protocol(6, PROTOCOL_4);
    assert_eq!(chain.allows(2), Ok(Allowance::QuorumStays));

    chain.down(0);
    chain.down(1);
    assert!(matches!(chain.allows(2), Err(Denial::TooFewStay { stay: 3, needed: 4, .. })));
    assert_eq!(chain.allows(0), Ok(Allowance::Free));
    assert_eq!(too_few(&chain.participation(), Some(id(0)), 1), None, "a replacement");
    assert!(too_few(&chain.participation(), Some(id(2)), 0).is_some(), "a removal in another zone");
}

#[test]
fn quorum_after_a_removal_is_that_of_the_protocol_in_force() {
    for (protocol, may_shrink) in [(PROTOCOL_3, false), (PROTOCOL_4, true)] {
        let mut chain = Chain::of_protocol(7, protocol);
        chain.down(0);
        chain.down(1);
        assert_eq!(
            too_few(&chain.participation(), Some(id(6)), 0).is_none(),
            may_shrink,
            "{protocol}"
        );
    }
}

#[test]
fn one_of_four_may_go_and_none_of_three_while_one_is_absent() {
    assert_eq!(Chain::of(4).allows(2), Ok(Allowance::QuorumStays));

    let mut chain = Chain::of(4);
    chain.down(0);
    assert!(matches!(chain.allows(2), Err(Denial::TooFewStay { stay: 2, needed: 3, .. })));

    assert_eq!(Chain::of(3).allows(2), Ok(Allowance::Pauses));
    let mut chain = Chain::of(3);
    chain.down(0);
    assert!(chain.allows(2).is_err());

    assert_eq!(Chain::of(1).allows(0), Ok(Allowance::Pauses));
}

/// The operator reaches the member, and its peers do not.
#[test]
fn an_isolated_member_is_neither_counted_nor_free() {
    let mut chain = Chain::of(4);
    chain.isolate(1);

    assert_eq!(chain.state(1), MemberState::Isolated);
    assert!(matches!(chain.allows(3), Err(Denial::TooFewStay { stay: 2, .. })));
    assert_eq!(chain.allows(1), Ok(Allowance::QuorumStays));

    let mut chain = Chain::of(4);
    chain.report(1).ready = false;
    assert_eq!(chain.state(1), MemberState::Isolated, "the others are ready");
    assert!(chain.allows(3).is_err());

    chain.down(0);
    assert!(chain.allows(1).is_err(), "it may vote: it is not free");
}

#[test]
fn those_who_stay_have_to_hear_each_other() {
    let mut chain = Chain::of(4);
    chain.drop_connection(0, 1);
    assert_eq!(chain.allows(3), Ok(Allowance::QuorumStays), "one alone may lie");

    chain.drop_connection(1, 0);
    assert!(chain.participation().members.iter().all(participation::Member::votes));
    let denial = chain.allows(3).unwrap_err();
    let message = denial.to_string();
    assert!(denial.blocks() && message.starts_with("prod-0 and prod-1 are not"), "{message}");
    assert_eq!(chain.next(&[0, 1, 2, 3]), Some(id(1)), "its restart may be the cure");
    assert_eq!(chain.allows(0), Ok(Allowance::QuorumStays));

    chain.accepted = true;
    assert_eq!(chain.allows(3), Ok(Allowance::Accepted));

    // Of seven, five decide: one of the six that stay may be left out.
    let mut chain = Chain::of(7);
    chain.disconnect(0, 1);
    chain.disconnect(2, 0);
    assert_eq!(chain.allows(6), Ok(Allowance::QuorumStays), "all but prod-0 hear each other");

    chain.disconnect(3, 4);
    assert!(matches!(chain.allows(6), Err(Denial::Disconnected { .. })));
    assert!(chain.allows(1).is_err(), "prod-0 and prod-2 stay disconnected");
    assert_eq!(chain.allows(0), Ok(Allowance::QuorumStays));
}

#[test]
fn a_member_whose_disk_is_nearly_full_takes_part_and_is_not_counted_on() {
    let mut chain = Chain::of(4);
    for ordinal in [1, 2] {
        let report = chain.report(ordinal);
        report.ready = false;
        report.storage_low = true;
        report.waits_for = "9 MiB are free".into();
    }

    assert_eq!(chain.state(1), MemberState::Participating);
    assert_eq!((chain.participation().participating(), chain.participation().ready()), (4, 4));
    let denial = chain.allows(3).unwrap_err();
    assert!(denial.to_string().contains("prod-1 (Validator: 9 MiB are free)"), "{denial}");
}

/// Two responses of one poll are up to two seconds apart.
#[test]
fn a_validator_is_never_free_because_of_lag() {
    let mut chain = Chain::of(4);
    for ordinal in 0..3 {
        let report = chain.report(ordinal);
        report.sequence = 1_300;
        report.chain_hash = "h-1300".into();
    }

    assert_eq!(chain.state(3), MemberState::Participating, "it is caught up in its own words");

    for peer in &mut chain.report(3).peers {
        peer.sequence = 1_300;
    }
    assert_eq!(chain.state(3), MemberState::CatchingUp);

    chain.down(0);
    assert!(matches!(chain.allows(3), Err(Denial::TooFewStay { .. })));

    let mut liar = Chain::of(4);
    for ordinal in 0..3 {
        let report = liar.report(ordinal);
        report.sequence = 9_000;
        report.chain_hash = "h-9000".into();
    }

    assert_eq!(liar.state(3), MemberState::CatchingUp, "its own words count only so far");
}

/// One of seven members is dead for good.
#[test]
fn absent_members_count_against_what_the_chain_tolerates_and_no_more() {
    let mut chain = Chain::of(7);
    chain.down(5);
    assert_eq!(chain.allows(2), Ok(Allowance::QuorumStays));

    // The dead one got the newest template first, and proves nothing about it.
    chain.pod(5).newest = true;
    chain.pod(5).created_ms = Some(NOW - 10_000);
    assert!(chain.allows(2).is_err(), "as far as can be seen it was well before");

    chain.observations.get_mut(&id(5)).unwrap().absent_since_ms = Some(NOW - 3_600_000);
    assert_eq!(chain.allows(2), Ok(Allowance::QuorumStays));

    chain.down(4);
    assert!(matches!(chain.allows(2), Err(Denial::TooFewStay { stay: 4, needed: 5, .. })));
}

/// A person may accept a disruption that leaves no quorum.
#[test]
fn an_accepted_disruption_takes_one_at_a_time() {
    let mut chain = Chain::of(4);
    chain.down(0);

    let Err(denial) = chain.allows(2) else { panic!() };
    let message = denial.to_string();
    assert!(message.contains("cretoai.io/accept-disruption"), "{message}");
    assert!(message.contains("prod-0 (Down") && message.contains("nothing is finalized"));

    chain.accepted = true;
    assert_eq!(chain.allows(2), Ok(Allowance::Accepted));

    chain.down(1);
    chain.pod(1).newest = true;
    chain.pod(1).created_ms = Some(NOW - 5_000);
    assert!(matches!(chain.allows(2), Err(Denial::Returning { .. })));

    // It may return with an older template, too.
    chain.pod(1).newest = false;
    assert!(matches!(chain.allows(2), Err(Denial::Returning { .. })));
}

/// An image may crash only after it has been ready for some seconds.
#[test]
fn the_next_one_waits_until_the_last_one_took_part_for_long_enough() {
    let mut chain = Chain::of(7);
    let pod = chain.pod(6);
    pod.newest = true;
    pod.created_ms = Some(NOW - 20_000);
    pod.ready_since_ms = Some(NOW - 10_000);

    assert!(matches!(chain.allows(5), Err(Denial::Returning { .. })));

    let participation = chain.participation();
    let after =
        |min_ready_ms| Budget { min_ready_ms, ..chain.budget(&participation) }.allows(id(5));
    assert!(matches!(after(10_001), Err(Denial::Returning { min_ready_ms: 10_001, .. })));
    assert_eq!(after(10_000), Ok(Allowance::QuorumStays));

    chain.now = NOW - 10_000 + LEAST_MS;
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays));

    chain.pod(6).restarts = 1;
    let Err(denial) = chain.allows(5) else { panic!() };
    assert!(denial.stalls(), "{denial}");
    assert!(denial.to_string().contains("prod-6"), "{denial}");

    chain.now = NOW + LEAST_AFTER_RESTART_MS;
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays));
    assert!(chain.allows(6).is_ok(), "the correction of the bad one is never blocked by itself");
}

/// The members lag behind the newest sequence that an earlier poll knew.
#[test]
fn a_member_that_does_not_move_on_does_not_count() {
    let mut chain = Chain::of(4);
    chain.known_head = 1_064;
    assert_eq!(chain.allows(3), Ok(Allowance::QuorumStays));

    chain.known_head = 1_065;
    assert!(chain.allows(3).is_err());
}

#[test]
fn a_template_that_never_comes_up_stalls_the_rollout() {
    let mut chain = Chain::of(7);
    chain.down(6);
    let pod = chain.pod(6);
    pod.newest = true;
    pod.created_ms = Some(NOW - 20_000);
    pod.failure = Some("ImagePullBackOff".into());

    assert!(matches!(chain.allows(5), Err(Denial::Returning { .. })));

    chain.now = NOW + RETURN_LIMIT_MS;
    let Err(denial) = chain.allows(5) else { panic!() };
    assert!(denial.stalls() && denial.to_string().contains("ImagePullBackOff"), "{denial}");
    assert_eq!(chain.allows(6), Ok(Allowance::Free));
}

#[test]
fn a_bad_template_costs_one_member_although_somebody_deletes_its_pod() {
    let mut chain = Chain::of(7);
    chain.down(6);
    chain.observations.get_mut(&id(6)).unwrap().absent_since_ms = Some(NOW - 900_000);
    let pod = chain.pod(6);
    pod.newest = true;
    pod.created_ms = Some(NOW - 700_000);
    pod.template_ms = Some(NOW - 901_000);

    let Err(denial) = chain.allows(5) else { panic!() };
    assert!(denial.stalls(), "{denial}");

    chain.pod(6).template_ms = Some(NOW - 701_000);
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays), "it was absent before");
}

#[test]
fn a_wrong_correction_of_a_bad_template_costs_no_second_member() {
    let mut chain = Chain::of(7);
    let set_template_time = |chain: &mut Chain, time_ms: u64| {
        (0..7).for_each(|ordinal| chain.pod(ordinal).template_ms = Some(time_ms));
    };
    let unproven = |chain: &Chain| chain.budget(&chain.participation()).unproven_since();

    chain.down(6);
    chain.observations.get_mut(&id(6)).unwrap().absent_since_ms = Some(NOW - 1_000_000);
    chain.pod(6).newest = true;
    set_template_time(&mut chain, NOW - 1_001_000);

    // The correction comes five minutes later, and goes to the same member first.
    let first = unproven(&chain);
    set_template_time(&mut chain, first.unwrap_or(NOW - 701_000));
    chain.pod(6).created_ms = Some(NOW - 700_000);
    assert!(chain.allows(5).unwrap_err().stalls());

    chain.pod(5).newest = true;
    assert_eq!(unproven(&chain), None, "another one runs it well");
}

#[test]
fn a_correction_reaches_the_broken_member_although_another_one_with_it_stays_away() {
    let mut chain = Chain::of(7);
    chain.isolate(6);
    chain.down(3);
    for ordinal in 0..7 {
        chain.pod(ordinal).template_ms = Some(NOW - 2_000_000);
    }

    // The bad template isolates one. Later the host of another one is lost, and then the correction
    // comes.
    chain.pod(6).created_ms = Some(NOW - 1_900_000);
    chain.observations.get_mut(&id(3)).unwrap().absent_since_ms = Some(NOW - 1_000_000);
    let lost = chain.pod(3);
    lost.newest = true;
    lost.created_ms = Some(NOW - 20_000);

    assert!(matches!(chain.allows(6), Err(Denial::Returning { .. })));

    chain.now = NOW + RETURN_LIMIT_MS;
    assert_eq!(chain.allows(6), Ok(Allowance::QuorumStays));
    assert!(chain.allows(5).unwrap_err().stalls(), "no other one gets it before it proves itself");
}

#[test]
fn a_template_that_all_members_run_stays_proven_although_none_takes_part() {
    let mut chain = Chain::of(4);
    for ordinal in 0..4 {
        chain.down(ordinal);
        let pod = chain.pod(ordinal);
        pod.newest = true;
        pod.template_ms = Some(NOW - 900_000);
    }

    let unproven = |chain: &Chain| chain.budget(&chain.participation()).unproven_since();
    assert_eq!(unproven(&chain), None);

    chain.pod(0).newest = false;
    assert_eq!(unproven(&chain), Some(NOW - 900_000));
}

#[test]
fn a_template_of_which_no_pod_is_made_costs_one_member() {
    let mut chain = Chain::of(7);
    let observation = chain.observations.get_mut(&id(6)).unwrap();
    *observation = MemberObservation { absent_since_ms: Some(NOW), ..MemberObservation::default() };

    assert!(matches!(chain.allows(5), Err(Denial::Returning { .. })));

    chain.now = NOW + RETURN_LIMIT_MS;
    assert!(chain.allows(5).unwrap_err().stalls());

    // Another one runs the template well, and a quota may be used up since.
    chain.pod(4).newest = true;
    assert!(chain.allows(5).unwrap_err().stalls());

    chain.accepted = true;
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays));
}

#[test]
fn a_template_with_which_a_member_contradicts_the_others_costs_one_member() {
    let mut chain = Chain::of(7);
    let report = chain.report(6);
    report.chain_hash = "x-1000".into();
    report.recent = Vec::new();
    let pod = chain.pod(6);
    pod.newest = true;
    pod.created_ms = Some(NOW - 60_000);

    assert_eq!(chain.state(6), MemberState::Dissenting);
    assert!(matches!(chain.allows(5), Err(Denial::Returning { .. })));

    chain.now = NOW + RETURN_LIMIT_MS;
    let Err(denial) = chain.allows(5) else { panic!() };
    assert!(denial.stalls() && denial.to_string().contains("prod-6"), "{denial}");

    // Another member runs the template well, so it is not at fault.
    chain.pod(5).newest = true;
    assert_eq!(chain.allows(4), Ok(Allowance::QuorumStays));
}

#[test]
fn a_volume_that_was_lost_before_says_nothing_about_the_template() {
    let mut chain = Chain::of(7);
    // It copies the chain for hours, and its pod got the newest template first.
    chain.report(6).role = Role::Learner;
    let pod = chain.pod(6);
    pod.newest = true;
    pod.created_ms = Some(NOW - 700_000);

    assert!(chain.allows(5).unwrap_err().stalls(), "the template may have taken its key");

    chain.observations.get_mut(&id(6)).unwrap().absent_since_ms = Some(NOW - 3_600_000);
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays));
}

#[test]
fn a_volume_that_is_at_fault_says_nothing_about_the_template() {
    let mut chain = Chain::of(7);
    chain.report(6).role = Role::Stale;
    chain.pod(6).newest = true;

    assert_eq!(chain.state(6), MemberState::Stale);
    assert_eq!(chain.allows(5), Ok(Allowance::QuorumStays));
}

/// An attacker must not get to decide whether the chain continues.
#[test]
fn a_suspected_member_goes_first_and_does_not_count() {
    let mut chain = Chain::of(4);
    chain.suspect(2);

    assert_eq!(chain.next(&[0, 1, 2, 3]), Some(id(2)));
    let Err(Denial::TooFewStay { stay: 2, missing, .. }) = chain.allows(3) else { panic!() };
    assert_eq!(missing, "prod-2 (suspected)");

    let mut seven = Chain::of(7);
    seven.suspect(2);
    assert_eq!(seven.allows(3), Ok(Allowance::QuorumStays));
}

/// Nothing is known about a chain with conflicting chain hashes.
#[test]
fn nobody_of_a_divided_chain_goes_and_no_evidence_either() {
    let mut chain = Chain::of(4);
    for ordinal in [0, 2] {
        let report = chain.report(ordinal);
        report.chain_hash = "x-1000".into();
        report.recent = Vec::new();
    }

    assert!(matches!(chain.allows(3), Err(Denial::Divided(1_000))));

    chain.accepted = true;
    assert!(chain.allows(3).is_err());

    let mut chain = Chain::of(4);
    let report = chain.report(1);
    report.chain_hash = "x-1000".into();
    report.recent = Vec::new();
    chain.accepted = true;
    assert!(matches!(chain.allows(1), Err(Denial::Evidence(_))));

    let mut chain = Chain::of(4);
    chain.set_response(1, Some(PollResponse::Refused("another key".into())));
    assert!(matches!(chain.allows(1), Err(Denial::Evidence(_))));
}

#[test]
fn a_member_that_contradicted_the_others_stays_evidence_while_it_does_not_answer() {
    let mut chain = Chain::of(4);
    chain.set_response(1, Some(PollResponse::Silent("no answer within 2 s".into())));
    assert_eq!(chain.allows(1), Ok(Allowance::QuorumStays));

    chain.observations.get_mut(&id(1)).unwrap().was_dissenting = true;
    let Err(Denial::Evidence(reason)) = chain.allows(1) else { panic!() };
    assert!(reason.contains("no answer within 2 s"), "{reason}");

    // Its process is gone: it votes no more.
    chain.down(1);
    assert_eq!(chain.allows(1), Ok(Allowance::Free));
}

/// The only node has an image that serves nothing.
#[test]
fn a_pod_that_refuses_connections_is_free_unless_the_kubelet_calls_it_ready() {
    let mut chain = Chain::of(1);
    chain.set_response(0, Some(PollResponse::NotServing("connection refused".into())));
    chain.pod(0).ready = false;
    assert_eq!(chain.allows(0), Ok(Allowance::Free));

    chain.pod(0).ready = true;
    assert_eq!(chain.state(0), MemberState::Unreachable, "a policy may refuse our connection");
    assert!(chain.allows(0).is_err());

    chain.set_response(0, Some(PollResponse::Silent("no answer within 2 s".into())));
    chain.pod(0).ready = false;
    assert!(chain.allows(0).is_err(), "it may vote");
}

#[test]
fn the_leader_goes_last_and_an_absent_one_first() {
    let mut chain = Chain::of(4);
    assert_eq!(chain.next(&[0, 1]), Some(id(1)));

    chain.down(0);
    assert_eq!(chain.next(&[0, 1]), Some(id(0)));

    chain.pod(0).terminating = true;
    assert_eq!(chain.next(&[0]), None);
}

#[test]
fn before_birth_every_pod_is_free() {
    let chain = Chain::of(4);
    let participation = chain.participation();
    let budget = Budget { bootstrapped: false, ..chain.budget(&participation) };

    assert_eq!(budget.allows(id(0)), Ok(Allowance::Free));
}

/// Random histories reach these rules seldom or never.
#[test]
fn each_planted_breakage_fails_the_test_of_its_rule() {
    let tests: [(Mutant, fn()); 15] = [
        (Mutant::DisconnectedCount, those_who_stay_have_to_hear_each_other),
        (Mutant::SilentIsFree, an_isolated_member_is_neither_counted_nor_free),
        (Mutant::ForeignIsFree, nobody_of_a_divided_chain_goes_and_no_evidence_either),
        (
            Mutant::DissentForgotten,
            a_member_that_contradicted_the_others_stays_evidence_while_it_does_not_answer,
        ),
        (Mutant::UnmadeIgnored, a_template_of_which_no_pod_is_made_costs_one_member),
        (
            Mutant::EarlierPodIgnored,
            a_bad_template_costs_one_member_although_somebody_deletes_its_pod,
        ),
        (Mutant::CorrectionTrusted, a_wrong_correction_of_a_bad_template_costs_no_second_member),
        (
            Mutant::OutageUnproves,
            a_template_that_all_members_run_stays_proven_although_none_takes_part,
        ),
        (
            Mutant::BrokenWaits,
            a_correction_reaches_the_broken_member_although_another_one_with_it_stays_away,
        ),
        (Mutant::BadVolumeBlocks, a_volume_that_is_at_fault_says_nothing_about_the_template),
        (Mutant::BadVolumeBlocks, a_volume_that_was_lost_before_says_nothing_about_the_template),
        (Mutant::WaitsForEver, a_template_that_never_comes_up_stalls_the_rollout),
        (Mutant::StandstillCounts, a_member_that_does_not_move_on_does_not_count),
        (Mutant::PausesTwice, one_of_four_may_go_and_none_of_three_while_one_is_absent),
        (Mutant::AcceptsMany, an_accepted_disruption_takes_one_at_a_time),
    ];

    for (mutant, test) in tests {
        assert!(is_caught(mutant, test), "{mutant:?}");
    }
}
