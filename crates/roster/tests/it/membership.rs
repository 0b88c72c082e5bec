//! Tests which validator joins, leaves or is replaced next: each rule on its own, and in random
//! histories in which pods fail and lose their volumes at any moment.
//!
//! Each change is checked against the true state of the simulated world, and each planted bug (see
//! `mutants`) has to be caught.

use cretoai_roster::{
    membership::{
        DesiredMembership, JoinCandidate, MembershipChange, PendingChanges, WaitReason,
        pending_changes,
    },
    mutants::{Mutant, plant},
    participation,
    report::{MemberObservation, PeerConnection, PodFacts, PollResponse, Role, SelfReport},
    roster::{Roster, Validator},
};
use cretoai_types::{FaultModel, Hash, NodeId, PublicKey, Quorum};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;

/// The sequences that a node copies in one tick.
const COPIED_PER_TICK: u64 = 150;

type Failure = String;

fn key(number: u32) -> PublicKey {
    let mut bytes = [0; 2592];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    PublicKey::from_slice(&bytes).unwrap()
}

#[derive(Clone, Debug)]
struct Pod {
    /// The key on its volume.
    key: u32,
    /// The newest sequence on its volume.
    sequence: u64,
    up: bool,
}

#[derive(Clone, Debug)]
struct Voter {
    id: NodeId,
    ordinal: usize,
    key: u32,
    suspected: bool,
}

struct World {
    validators: Vec<Voter>,
    pods: BTreeMap<usize, Pod>,
    count: usize,
    epoch: u64,
    joined: Option<NodeId>,
    /// Whether the validator that joined last has ever voted.
    joined_voted: bool,
    head: u64,
    next_id: u32,
    next_key: u32,
    replaces: bool,
}

impl World {
    fn of(n: usize) -> Self {
        let number = |at: usize| u32::try_from(at).unwrap();
        let voter = |at: usize| Voter {
            id: NodeId(number(at)),
            ordinal: at,
            key: number(at),
            suspected: false,
        };
        Self {
            validators: (0..n).map(voter).collect(),
            pods: (0..n)
                .map(|at| (at, Pod { key: number(at), sequence: 1_000, up: true }))
                .collect(),
            count: n,
            epoch: 0,
            joined: None,
            joined_voted: true,
            head: 1_000,
            next_id: number(n),
            next_key: number(n),
            replaces: true,
        }
    }

    fn fresh_pod(&mut self) -> Pod {
        self.next_key += 1;
        Pod { key: self.next_key + 1_000, sequence: 0, up: true }
    }

    fn votes(&self, voter: &Voter) -> bool {
        self.pods.get(&voter.ordinal).is_some_and(|pod| pod.up && pod.key == voter.key)
    }

    fn quorum(&self) -> Quorum {
        Quorum::new(self.validators.len(), FaultModel::Byzantine)
    }

    fn has_quorum(&self) -> bool {
        self.validators.iter().filter(|voter| self.votes(voter)).count() >= self.quorum().q
    }

    /// Advances time: missing pods start, nodes copy records, and the chain grows if it has a
    /// quorum.
    fn tick(&mut self) {
        for ordinal in 0..self.count {
            if !self.pods.contains_key(&ordinal) {
                let pod = self.fresh_pod();
                self.pods.insert(ordinal, pod);
            }
        }

        let validators: Vec<usize> = self.validators.iter().map(|voter| voter.ordinal).collect();
        self.pods.retain(|ordinal, _| *ordinal < self.count || validators.contains(ordinal));

        if self.has_quorum() {
            self.head += 5;
        }
        for pod in self.pods.values_mut().filter(|pod| pod.up) {
            pod.sequence = (pod.sequence + COPIED_PER_TICK).min(self.head);
        }

        let joined = self.validators.iter().find(|voter| Some(voter.id) == self.joined);
        self.joined_voted |= joined.is_none_or(|voter| self.votes(voter));
    }

    fn report(&self, voter: &Voter, pod: &Pod) -> SelfReport {
        let votes = pod.key == voter.key;
        let hash = |sequence: u64| format!("h-{sequence}");
        let peers = self.validators.iter().filter(|other| other.id != voter.id).map(|other| {
            PeerConnection {
                name: format!("prod-{}", other.ordinal),
                connected: self.votes(other),
                sequence: self.head,
                last_seen_ms: Some(if self.votes(other) { 100 } else { 9_000 }),
            }
        });
        let suspected = self.validators.iter().filter(|other| other.suspected);
        SelfReport {
            role: if votes { Role::Validator } else { Role::Learner },
            chain: Some(Hash::ZERO.to_string()),
            epoch: self.epoch,
            view: 0,
            leader: None,
            sequence: pod.sequence,
            chain_hash: hash(pod.sequence),
            recent: (pod.sequence.saturating_sub(63)..=pod.sequence)
                .map(|sequence| (sequence, hash(sequence)))
                .collect(),
            suspected: suspected.map(|other| format!("prod-{}", other.ordinal)).collect(),
            peers: peers.collect(),
            storage_low: false,
            history: Default::default(),
            ready: votes && self.has_quorum(),
            waits_for: String::new(),
            version: "1".into(),
        }
    }

    /// Polls the nodes as an operator would, and returns the changes that are due.
    fn pending(&self) -> PendingChanges {
        let roster = Roster {
            chain: Hash::ZERO,
            validators: self
                .validators
                .iter()
                .map(|voter| Validator {
                    id: voter.id,
                    name: format!("prod-{}", voter.ordinal),
                    key: key(voter.key),
                    ordinal: Some(voter.ordinal),
                })
                .collect(),
            quorum: self.quorum(),
            protocol: cretoai_types::PROTOCOL_3,
        };

        let observation = |voter: &Voter| {
            let pod = self.pods.get(&voter.ordinal);
            let up = pod.filter(|pod| pod.up);
            let facts =
                PodFacts { running: up.is_some(), ready: up.is_some(), ..PodFacts::default() };
            let response = up.map(|pod| PollResponse::Report(Box::new(self.report(voter, pod))));
            (
                voter.id,
                MemberObservation {
                    pod: pod.map(|_| facts),
                    response,
                    ..MemberObservation::default()
                },
            )
        };
        let participation =
            participation::evaluate(&roster, &self.validators.iter().map(observation).collect());

        let known = |pod: &Pod| self.validators.iter().any(|voter| voter.key == pod.key);
        let joining_nodes = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.up && !known(pod))
            .map(|(ordinal, pod)| {
                let epoch = (pod.sequence > 0).then_some(self.epoch);
                (*ordinal, JoinCandidate { key: key(pod.key), epoch, sequence: pod.sequence })
            })
            .collect();

        let desired = DesiredMembership {
            count: self.count,
            epoch: self.epoch,
            joined: self.joined,
            joining_nodes: &joining_nodes,
            replaces: self.replaces,
            replaces_suspects: false,
            signing: None,
            is_shared: false,
            expels: None,
        };
        pending_changes(&participation, &desired)
    }

    /// Executes a change as the chain would, which begins the next epoch.
    fn execute(&mut self, change: MembershipChange) {
        self.epoch += 1;
        self.joined = None;
        self.joined_voted = true;

        match change {
            MembershipChange::Add(ordinal) => {
                let id = NodeId(self.next_id);
                self.next_id += 1;
                let key = self.pods[&ordinal].key;
                self.validators.push(Voter { id, ordinal, key, suspected: false });
                self.joined = Some(id);
                self.joined_voted = false;
            }
            MembershipChange::Replace(id, ordinal) => {
                let key = self.pods[&ordinal].key;
                let voter = self.validators.iter_mut().find(|voter| voter.id == id).unwrap();
                voter.key = key;
            }
            MembershipChange::Remove(id) => self.validators.retain(|voter| voter.id != id),
        }
    }

    /// Checks a change against the true state at the time of its poll.
    fn check(&self, change: MembershipChange) -> Result<(), Failure> {
        let (leaving, joins) = match change {
            MembershipChange::Add(ordinal) => (None, Some(ordinal)),
            MembershipChange::Replace(id, ordinal) => (Some(id), Some(ordinal)),
            MembershipChange::Remove(id) => (Some(id), None),
        };

        if let Some(ordinal) = joins {
            let pod = self.pods.get(&ordinal).filter(|pod| pod.up);
            let pod = pod.ok_or_else(|| format!("prod-{ordinal} joins and is not there"))?;
            if pod.sequence + 64 < self.head {
                return Err(format!("prod-{ordinal} joins at {} of {}", pod.sequence, self.head));
            }
        }

        let joined = self.validators.iter().find(|voter| Some(voter.id) == self.joined);
        let takes_part = self.joined_voted || joined.is_some_and(|voter| self.votes(voter));
        if matches!(change, MembershipChange::Add(_)) && !takes_part {
            return Err(format!("{change:?} although {:?} has never voted", self.joined));
        }

        let stay = || self.validators.iter().filter(|voter| Some(voter.id) != leaving);
        let size = stay().count() + usize::from(joins.is_some());
        let up = stay().filter(|voter| self.votes(voter) && !voter.suspected).count()
            + usize::from(joins.is_some());
        let needed = Quorum::new(size, FaultModel::Byzantine).q;
        if up < needed {
            return Err(format!("{change:?} leaves {up} of {needed}: the chain stops"));
        }
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let mut ordinals: Vec<usize> = self.validators.iter().map(|voter| voter.ordinal).collect();
        ordinals.sort_unstable();
        ordinals == (0..self.count).collect::<Vec<_>>()
            && self.validators.iter().all(|voter| self.votes(voter))
    }
}

/// Runs one random history, then heals the faults and checks that the desired validators are
/// reached.
fn live_through(seed: u64) -> Result<(), Failure> {
    let mut random = StdRng::seed_from_u64(seed);
    const COUNTS: [usize; 8] = [4, 7, 1, 3, 5, 10, 6, 4];
    let mut world = World::of(COUNTS[usize::try_from(seed % 8).unwrap()]);

    for _ in 0..200 {
        if random.random_bool(0.03) {
            world.count = COUNTS[random.random_range(0..COUNTS.len())];
        }
        if random.random_bool(0.2) {
            let ordinal = random.random_range(0..world.pods.len());
            if let Some(pod) = world.pods.get_mut(&ordinal) {
                pod.up = !pod.up || random.random_bool(0.5);
            }
        }

        // A volume is lost, but never more than the chain tolerates: no operator could recover from
        // that.
        let whole = world
            .validators
            .iter()
            .filter(|voter| world.pods.get(&voter.ordinal).is_some_and(|pod| pod.key == voter.key));
        if random.random_bool(0.05) && whole.count() > world.quorum().q {
            let ordinal = random.random_range(0..world.pods.len());
            let pod = world.fresh_pod();
            world.pods.entry(ordinal).and_modify(|old| *old = pod);
        }

        if random.random_bool(0.02) {
            let at = random.random_range(0..world.validators.len());
            world.validators[at].suspected = !world.validators[at].suspected;
        }

        let next = world.pending().order;
        if let Some(change) = next {
            world.check(change)?;
            if world.has_quorum() {
                world.execute(change);
                // The newest validator may fail as it joins.
                if let MembershipChange::Add(ordinal) = change
                    && random.random_bool(0.3)
                {
                    world.pods.get_mut(&ordinal).unwrap().up = false;
                }
            }
        }
        world.tick();
    }

    for pod in world.pods.values_mut() {
        pod.up = true;
    }
    for voter in &mut world.validators {
        voter.suspected = false;
    }

    for _ in 0..300 {
        if world.is_settled() {
            return Ok(());
        }
        if let Some(change) = world.pending().order {
            world.check(change)?;
            world.execute(change);
        }
        world.tick();
    }
    Err(format!("never comes to {} validators: {:?}", world.count, world.pending()))
}

#[test]
fn every_order_leaves_a_quorum_and_ends_explored() {
    plant(None);
    for seed in cretoai_test_support::seeds(40, 1_500) {
        live_through(seed).unwrap_or_else(|failure| panic!("history {seed}: {failure}"));
    }
}

#[test]
fn each_planted_breakage_is_caught() {
    let mut missed = Vec::new();
    for mutant in Mutant::OF_MEMBERSHIP {
        plant(Some(mutant));
        match (0..4_000).find_map(|seed| Some((seed, live_through(seed).err()?))) {
            Some((seed, failure)) => println!("{mutant:?}: history {seed}: {failure}"),
            None => missed.push(mutant),
        }
    }
    plant(None);

    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn four_become_three_only_while_the_three_take_part() {
    let mut world = World::of(4);
    world.count = 3;
    assert_eq!(world.pending().order, Some(MembershipChange::Remove(NodeId(3))));

    world.pods.get_mut(&1).unwrap().up = false;
    let pending = world.pending();
    assert_eq!(pending.order, None);
    let (change, wait_reason) = &pending.waits[0];
    assert_eq!(*change, MembershipChange::Remove(NodeId(3)));
    assert!(wait_reason.blocks(), "{wait_reason}");
    let message = wait_reason.to_string();
    assert!(message.contains("3 of 3") && message.contains("prod-1 (Down"), "{message}");

    // If the absent validator is the one that leaves, nothing is lost.
    world.pods.get_mut(&1).unwrap().up = true;
    world.pods.get_mut(&3).unwrap().up = false;
    assert_eq!(world.pending().order, Some(MembershipChange::Remove(NodeId(3))));
}

#[test]
fn an_absent_surplus_validator_leaves_first_where_the_highest_one_cannot() {
    let mut world = World::of(7);
    world.count = 4;
    for ordinal in [4, 5] {
        world.pods.get_mut(&ordinal).unwrap().up = false;
    }

    assert_eq!(world.pending().order, Some(MembershipChange::Remove(NodeId(5))));
}

#[test]
fn a_lost_volume_is_replaced_first_and_only_where_that_is_allowed() {
    let mut world = World::of(4);
    world.count = 5;
    let lost = world.fresh_pod();
    let new = world.fresh_pod();
    world.pods.insert(2, Pod { sequence: 1_000, ..lost });
    world.pods.insert(4, Pod { sequence: 1_000, ..new });

    assert_eq!(world.pending().order, Some(MembershipChange::Replace(NodeId(2), 2)));

    world.replaces = false;
    let pending = world.pending();
    assert_eq!(
        pending.order,
        Some(MembershipChange::Add(4)),
        "three and the fifth are a quorum of five"
    );
    assert_eq!(
        pending.waits,
        vec![(MembershipChange::Replace(NodeId(2), 2), WaitReason::NeedsManualReplacement)]
    );
}

#[test]
fn a_node_joins_once_it_follows_and_the_one_before_takes_part() {
    let mut world = World::of(4);
    world.count = 6;
    world.tick();

    let pending = world.pending();
    assert_eq!(pending.order, None);
    assert!(
        matches!(pending.waits[0], (MembershipChange::Add(4), WaitReason::Behind { .. })),
        "{pending:?}"
    );

    for _ in 0..10 {
        world.tick();
    }
    assert_eq!(world.pending().order, Some(MembershipChange::Add(4)));

    world.execute(MembershipChange::Add(4));
    world.pods.get_mut(&4).unwrap().up = false;
    let pending = world.pending();
    assert_eq!(pending.order, None);
    assert_eq!(
        pending.waits,
        vec![(MembershipChange::Add(5), WaitReason::Joining("prod-4".into()))]
    );

    world.pods.get_mut(&4).unwrap().up = true;
    assert_eq!(world.pending().order, Some(MembershipChange::Add(5)));
}
