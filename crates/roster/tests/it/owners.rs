//! Tests a chain whose validators are run by several owners, from the side of one of them. Only
//! that owner's nodes can be polled, so all that it knows of the others comes from their peer
//! connections.

use cretoai_roster::{
    budget::{Allowance, Budget, Denial, LEAST_MS},
    membership::{
        DesiredMembership, JoinCandidate, MembershipChange, PendingChanges, WaitReason,
        backfilling, pending_changes,
    },
    mutants::{Mutant, is_caught},
    participation::{self, MemberState, Participation},
    report::{
        History, MemberObservation, PeerConnection, PodFacts, PollResponse, Role, SelfReport,
    },
    roster::Roster,
};
use cretoai_types::{AdminPolicy, Genesis, GenesisMember, NodeId, PublicKey, Signature};
use std::collections::BTreeMap;

const NOW: u64 = 10_000_000;

fn key(number: usize) -> PublicKey {
    PublicKey::from_slice(&[u8::try_from(number).unwrap(); 2592]).unwrap()
}

fn since(first: u64) -> History {
    History { first: Some(first), ..History::default() }
}

/// The owner alice, whose nodes are connected to all others.
struct Alice {
    roster: Roster,
    reports: BTreeMap<NodeId, SelfReport>,
}

impl Alice {
    fn of(members: &[&str]) -> Self {
        let proof = Signature::from_slice(&[0; 4627]).unwrap();
        let member = |(at, name): (usize, &&str)| GenesisMember {
            name: (*name).into(),
            key: key(at),
            proof: proof.clone(),
        };
        let members = members.iter().enumerate().map(member).collect();
        let genesis = Genesis::new("trade", AdminPolicy::one(key(200)), members, 0);

        let ordinal = |name: &str| name.strip_prefix("alice-")?.parse().ok();
        let roster = Roster::of_epoch(genesis.chain_id(), &genesis.validators(), ordinal);

        let report = |own: &str| SelfReport {
            role: Role::Validator,
            chain: Some(roster.chain.to_string()),
            epoch: 0,
            view: 0,
            leader: Some("bob-0".into()),
            sequence: 100,
            chain_hash: "h-100".into(),
            recent: vec![(100, "h-100".into())],
            suspected: Vec::new(),
            peers: (roster.validators.iter().filter(|validator| validator.name != own))
                .map(|validator| PeerConnection {
                    name: validator.name.clone(),
                    connected: true,
                    sequence: 100,
                    last_seen_ms: Some(100),
                })
                .collect(),
            storage_low: false,
            history: since(1),
            ready: true,
            waits_for: String::new(),
            version: "1".into(),
        };

        let ours = roster.validators.iter().filter(|validator| validator.ordinal.is_some());
        let reports = ours.map(|validator| (validator.id, report(&validator.name))).collect();
        Self { roster, reports }
    }

    /// Makes this member silent for all of our nodes.
    fn lose(&mut self, name: &str) {
        for peer in self.reports.values_mut().flat_map(|report| &mut report.peers) {
            if peer.name == name {
                peer.last_seen_ms = Some(5_000);
            }
        }
    }

    fn participation(&self) -> Participation {
        let pod = PodFacts {
            running: true,
            ready: true,
            created_ms: Some(0),
            ready_since_ms: Some(1_000),
            ..PodFacts::default()
        };

        let observation = |report: &SelfReport| MemberObservation {
            pod: Some(pod.clone()),
            response: Some(PollResponse::Report(Box::new(report.clone()))),
            ..MemberObservation::default()
        };
        let observations = self.reports.iter().map(|(id, report)| (*id, observation(report)));
        participation::evaluate(&self.roster, &observations.collect())
    }

    fn allows(&self, id: u32) -> Result<Allowance, Denial> {
        let participation = self.participation();
        Budget {
            participation: &participation,
            bootstrapped: true,
            now_ms: NOW,
            known_head: 100,
            accepted: false,
            min_ready_ms: LEAST_MS,
        }
        .allows(NodeId(id))
    }
}

const FOUR: [&str; 4] = ["alice-0", "bob-0", "carol-0", "dave-0"];

static NOBODY: BTreeMap<usize, JoinCandidate> = BTreeMap::new();

/// Returns a membership with `count` validators of ours, in a chain of several owners.
fn ours(count: usize) -> DesiredMembership<'static> {
    DesiredMembership {
        count,
        epoch: 0,
        joined: None,
        joining_nodes: &NOBODY,
        replaces: true,
        replaces_suspects: true,
        signing: None,
        is_shared: true,
        expels: None,
    }
}

#[test]
fn the_others_take_part_while_a_node_of_ours_hears_them() {
    let mut alice = Alice::of(&FOUR);
    let participation = alice.participation();
    assert_eq!((participation.participating(), participation.ours().count()), (4, 1));
    assert_eq!(participation.agreement.head.as_ref().map(|head| head.sequence), Some(100));
    assert!(participation.members.iter().all(participation::Member::votes));

    alice.lose("dave-0");
    let participation = alice.participation();
    assert_eq!(participation.participating(), 3);
    let dave = participation.member(NodeId(3)).unwrap();
    assert_eq!(dave.state, MemberState::Unreachable, "it may vote anyway");
    assert!(participation.absent().join(", ").contains("dave-0 (Unreachable: it runs elsewhere"));
}

#[test]
fn one_node_alone_is_believed_only_where_ours_are_no_quorum() {
    let needed = |members: &[&str]| Alice::of(members).participation().quorum.w;
    assert_eq!(needed(&FOUR), 1);
    assert_eq!(needed(&["alice-0", "alice-1", "bob-0", "carol-0"]), 1);
    assert_eq!(needed(&["alice-0", "alice-1", "alice-2", "bob-0"]), 2);
    assert_eq!(needed(&["alice-0", "alice-1", "alice-2", "alice-3"]), 2);
}

#[test]
fn our_pod_goes_only_while_the_others_are_a_quorum() {
    let mut alice = Alice::of(&FOUR);
    assert_eq!(alice.allows(0), Ok(Allowance::QuorumStays));

    alice.lose("dave-0");
    let Err(Denial::TooFewStay { stay, needed, missing, .. }) = alice.allows(0) else { panic!() };
    assert_eq!((stay, needed), (2, 3));
    assert!(missing.contains("dave-0"), "{missing}");
}

#[test]
fn nobody_removes_the_members_of_another_owner_unless_that_one_is_to_leave() {
    let mut alice = Alice::of(&FOUR);
    let pending_changes = |alice: &Alice, expels: Option<&str>| {
        pending_changes(&alice.participation(), &DesiredMembership { expels, ..ours(1) })
    };

    assert_eq!(pending_changes(&alice, None), PendingChanges::default());

    alice.lose("dave-0");
    let dave = MembershipChange::Remove(NodeId(3));
    assert_eq!(pending_changes(&alice, Some("dave")).order, Some(dave));

    // With three validators, all have to participate.
    alice.lose("carol-0");
    let pending = pending_changes(&alice, Some("dave"));
    assert_eq!(pending.order, None);
    assert!(matches!(&pending.waits[..], [(change, WaitReason::TooFew { .. })] if *change == dave));
}

#[test]
fn a_validator_of_somebody_else_leaves_the_chain_of_one_owner() {
    let alice = Alice::of(&["alice-0", "alice-1", "alice-2", "alice-3", "mallory-0"]);
    let next_change = |is_shared: bool| {
        pending_changes(&alice.participation(), &DesiredMembership { is_shared, ..ours(4) }).order
    };

    assert_eq!(next_change(false), Some(MembershipChange::Remove(NodeId(4))));
    assert_eq!(next_change(true), None);
}

#[test]
fn a_change_that_owners_are_signing_is_not_exchanged_for_another_one() {
    let participation = Alice::of(&FOUR).participation();
    let next_change = |signing: Option<MembershipChange>, second: u64| {
        let joining_node = |ordinal, sequence| {
            (ordinal, JoinCandidate { key: key(100 + ordinal), epoch: Some(0), sequence })
        };
        let joining_nodes = [joining_node(1, 100), joining_node(2, second)].into();
        pending_changes(
            &participation,
            &DesiredMembership { joining_nodes: &joining_nodes, signing, ..ours(3) },
        )
        .order
    };

    assert_eq!(next_change(None, 100), Some(MembershipChange::Add(1)));
    assert_eq!(next_change(Some(MembershipChange::Add(2)), 100), Some(MembershipChange::Add(2)));
    assert_eq!(
        next_change(Some(MembershipChange::Add(2)), 1),
        None,
        "its node is behind for a moment"
    );
    assert_eq!(
        next_change(Some(MembershipChange::Add(3)), 100),
        Some(MembershipChange::Add(1)),
        "nobody wants that any more"
    );
}

#[test]
fn the_node_of_another_owner_makes_ours_neither_seem_behind_nor_gone() {
    let mut alice = Alice::of(&FOUR);
    for peer in alice.reports.values_mut().flat_map(|report| &mut report.peers) {
        if peer.name == "bob-0" {
            peer.sequence = 1_000_000;
        }
    }

    assert!(alice.participation().members.iter().all(participation::Member::votes));
}

#[test]
fn an_owner_with_more_members_than_may_be_faulty_is_named() {
    let dominant = |members: &[&str]| Alice::of(members).participation().dominant();
    assert!(dominant(&FOUR).is_empty());
    assert_eq!(dominant(&["alice-0", "bob-0", "bob-1", "carol-0"]), ["bob with 2"]);
    let three = ["alice-0", "bob-0", "carol-0"];
    assert_eq!(dominant(&three).len(), 3, "three owners tolerate none that fails");
    let seven = ["alice-0", "alice-1", "bob-0", "bob-1", "carol-0", "carol-1", "dave-0"];
    assert!(dominant(&seven).is_empty());
    assert!(dominant(&["alice-0", "alice-1", "alice-2"]).is_empty(), "a chain of one owner");
}

#[test]
fn no_validator_leaves_with_records_that_another_still_copies() {
    let test = || {
        let leaves = |backfilling: &[u32], is_absent: bool| {
            let mut alice = Alice::of(&["alice-0", "alice-1", "alice-2", "alice-3", "alice-4"]);
            for id in backfilling {
                alice.reports.get_mut(&NodeId(*id)).unwrap().history.backfill_percent = Some(40);
            }
            if is_absent {
                alice.reports.remove(&NodeId(4));
                alice.lose("alice-4");
            }
            pending_changes(&alice.participation(), &ours(4)).order
                == Some(MembershipChange::Remove(NodeId(4)))
        };

        assert!(leaves(&[], false) && leaves(&[4], false));
        assert!(!leaves(&[1], false));
        assert!(leaves(&[1], true), "the backfill would wait for it forever");
        assert!(!leaves(&[0, 1, 2, 3], true));
    };

    test();
    assert!(is_caught(Mutant::BackfillIgnored, test) && is_caught(Mutant::LastCopyLeaves, test));
}

#[test]
fn only_an_absent_or_byzantine_validator_whose_records_stay_leaves_during_a_backfill() {
    let leaves = |others_first: u64, change: fn(&mut participation::Member)| {
        let mut participation =
            Alice::of(&["alice-0", "alice-1", "alice-2", "alice-3", "alice-4"]).participation();
        participation.members.iter_mut().for_each(|member| member.history = since(others_first));
        participation.members[1].history.backfill_percent = Some(40);
        participation.members[4].history = since(10);
        change(&mut participation.members[4]);
        backfilling(&participation, NodeId(4)).is_none()
    };

    for (others_first, expected) in [(10, true), (11, false)] {
        assert_eq!(leaves(others_first, |member| member.state = MemberState::Down), expected);
        assert_eq!(leaves(others_first, |member| member.suspected = true), expected);
    }
    assert!(!leaves(10, |member| {
        let report = member.report.as_mut().unwrap();
        report.ready = false;
        report.storage_low = true;
    }));
}

#[test]
fn validator_with_the_only_copy_of_missing_records_stays() {
    let mut participation =
        Alice::of(&["alice-0", "alice-1", "alice-2", "alice-3", "alice-4"]).participation();
    participation.members[..4].iter_mut().for_each(|member| member.history = since(10));
    assert_eq!(backfilling(&participation, NodeId(4)), None, "the others have pruned them");

    participation.members[1].history.is_truncated = true;
    assert_eq!(
        backfilling(&participation, NodeId(4)),
        Some(WaitReason::OnlyCopy("alice-4".into()))
    );

    participation.members[2].history = since(1);
    assert_eq!(backfilling(&participation, NodeId(4)), None);
}
