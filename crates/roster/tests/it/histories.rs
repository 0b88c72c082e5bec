//! Simulates rollouts under random faults, drains, bad pod templates and a second operator.
//!
//! The simulated world knows the true state of each node, while the disruption budget sees only
//! what a poll shows. Each decision of the budget is checked against the true state, and each
//! planted bug (see `mutants`) has to be caught.
//!
//! `make suite NAME=histories` is the long form.

use cretoai_roster::{
    budget::{Allowance, Budget, LEAST_MS, RETURN_LIMIT_MS},
    mutants::{Mutant, plant},
    participation::{self, MemberState, Participation},
    report::{MemberObservation, PeerConnection, PodFacts, PollResponse, Role, SelfReport},
    rollout,
    roster::{Roster, Validator},
};
use cretoai_types::{FaultModel, Hash, NodeId, PublicKey, Quorum};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

const TICK_MS: u64 = 2_000;
const TICKS: u32 = 240;
/// The ticks within which the rollout has to finish, once the faults are healed.
const LAST_TICKS: u32 = 1_500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Template {
    Good,
    /// Its process dies 14 seconds after each start.
    Dies,
    /// Its process dies 20 seconds after its first start only.
    DiesOnce,
    /// Its process runs and serves nothing.
    Hangs,
    /// Its container never starts.
    Never,
    /// Its process computes a chain of its own.
    Contradicts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting(u64),
    Up(u64),
}

#[derive(Clone, Debug)]
struct Node {
    uid: u64,
    revision: usize,
    created_ms: u64,
    phase: Phase,
    restarts: u32,
    terminating: Option<u64>,
    ready_since: Option<u64>,
    // Faults.
    dead: bool,
    isolated: bool,
    unreachable: bool,
    /// The node seems to lag because of the time between two responses, but it votes.
    seems_behind: bool,
    dissents: bool,
    suspected: bool,
}

struct World {
    random: StdRng,
    roster: Roster,
    nodes: Vec<Node>,
    /// Two nodes that are not connected to each other.
    disconnected: Option<(usize, usize)>,
    templates: Vec<Template>,
    /// When the newest template was applied.
    template_ms: u64,
    /// Whether all nodes were healthy when the newest template was applied.
    clean_start: bool,
    /// The voters that an operator took down for the newest template, each with the time.
    disrupted: Vec<(usize, u64)>,
    now: u64,
    head: u64,
    divided: bool,
    uids: u64,
    // What the operator remembers in the status.
    absent_since: BTreeMap<NodeId, u64>,
    /// When the run of unproven templates began.
    unproven_since: Option<u64>,
    known_head: u64,
    suspects: BTreeSet<NodeId>,
    /// The nodes that contradicted the others when they last responded.
    dissenters: BTreeSet<NodeId>,
    before: BTreeMap<NodeId, MemberObservation>,
    two_operators: bool,
    accepted: bool,
}

type Failure = String;

impl World {
    fn new(seed: u64, n: usize) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let validators = (0..n).map(|ordinal| Validator {
            id: NodeId(u32::try_from(ordinal).unwrap() + 10),
            name: format!("prod-{ordinal}"),
            key: PublicKey::from_slice(&[7; 2592]).unwrap(),
            ordinal: Some(ordinal),
        });
        let roster = Roster {
            chain: Hash::of_bytes(b"chain"),
            validators: validators.collect(),
            quorum: Quorum::new(n, FaultModel::Byzantine),
            protocol: cretoai_types::PROTOCOL_3,
        };

        let node = |uid| Node {
            uid,
            revision: 0,
            created_ms: 0,
            phase: Phase::Up(0),
            restarts: 0,
            terminating: None,
            ready_since: Some(0),
            dead: false,
            isolated: false,
            unreachable: false,
            seems_behind: false,
            dissents: false,
            suspected: false,
        };
        let two_operators = random.random_bool(0.3);

        Self {
            random,
            roster,
            nodes: (0..n as u64).map(node).collect(),
            disconnected: None,
            templates: vec![Template::Good],
            template_ms: 0,
            clean_start: true,
            disrupted: Vec::new(),
            now: 1_000_000,
            head: 1_000,
            divided: false,
            uids: 1_000,
            absent_since: BTreeMap::new(),
            unproven_since: None,
            known_head: 0,
            suspects: BTreeSet::new(),
            dissenters: BTreeSet::new(),
            before: BTreeMap::new(),
            two_operators,
            accepted: false,
        }
    }

    fn serves(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        matches!(node.phase, Phase::Up(_)) && self.templates[node.revision] != Template::Hangs
    }

    /// Returns true if the node has just started, and still checks what it signed before.
    fn checks(&self, at: usize) -> bool {
        matches!(self.nodes[at].phase, Phase::Up(since) if self.now - since < 4_000)
    }

    /// Returns true if the node's votes reach the others.
    fn connected(&self, at: usize) -> bool {
        self.serves(at) && !self.checks(at) && !self.nodes[at].isolated
    }

    /// Returns true if the node's template makes it contradict all others.
    fn diverges(&self, at: usize) -> bool {
        self.templates[self.nodes[at].revision] == Template::Contradicts
    }

    /// Returns true if the node is honest, and its votes reach the others.
    fn votes(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        self.connected(at) && !node.dissents && !node.suspected && !self.diverges(at)
    }

    fn is_connected_to(&self, at: usize, other: usize) -> bool {
        let pair = Some((at.min(other), at.max(other)));
        self.connected(other) && !self.nodes[at].isolated && self.disconnected != pair
    }

    fn is_ready(&self, at: usize) -> bool {
        let peers = (0..self.nodes.len()).filter(|other| self.is_connected_to(at, *other)).count();
        self.connected(at) && peers >= self.roster.quorum.q
    }

    /// Counts the nodes other than `target` that are not terminating and satisfy `predicate`.
    fn stay(&self, target: usize, predicate: impl Fn(usize) -> bool) -> usize {
        (0..self.nodes.len())
            .filter(|at| *at != target && self.nodes[*at].terminating.is_none() && predicate(*at))
            .count()
    }

    /// Counts the honest voters that stay connected to each other without `target`.
    fn stay_together(&self, target: usize) -> usize {
        let stays =
            |at: usize| at != target && self.nodes[at].terminating.is_none() && self.votes(at);
        let apart = self.disconnected.is_some_and(|(one, other)| stays(one) && stays(other));
        self.stay(target, |at| self.votes(at)) - usize::from(apart)
    }

    /// Advances time: pods are recreated, start and crash, and the chain grows if it has a quorum.
    fn tick(&mut self) {
        self.now += TICK_MS;
        let newest = self.templates.len() - 1;
        for at in 0..self.nodes.len() {
            let kind = self.templates[self.nodes[at].revision];
            let now = self.now;
            let node = &mut self.nodes[at];
            if node.terminating.is_some_and(|time| time <= now) {
                self.uids += 1;
                *node = Node {
                    uid: self.uids,
                    revision: newest,
                    created_ms: now,
                    phase: Phase::Starting(now + 4_000),
                    restarts: 0,
                    terminating: None,
                    ready_since: None,
                    ..node.clone()
                };
                continue;
            }

            match node.phase {
                _ if node.dead => node.phase = Phase::Starting(u64::MAX),
                Phase::Starting(u64::MAX) => node.phase = Phase::Starting(now),
                Phase::Starting(time) if time <= now && kind != Template::Never => {
                    node.phase = Phase::Up(now);
                }
                Phase::Up(since) => {
                    let life = match kind {
                        Template::Dies => 14_000,
                        Template::DiesOnce if node.restarts == 0 => 20_000,
                        _ => u64::MAX,
                    };
                    if now - since >= life {
                        node.restarts += 1;
                        node.phase = Phase::Starting(now + 6_000);
                    }
                }
                Phase::Starting(_) => {}
            }
        }

        for at in 0..self.nodes.len() {
            let ready = self.is_ready(at);
            let since = self.nodes[at].ready_since;
            self.nodes[at].ready_since = ready.then(|| since.unwrap_or(self.now));
        }

        if (0..self.nodes.len()).filter(|at| self.votes(*at)).count() >= self.roster.quorum.q {
            self.head += 3;
        }
    }

    /// Returns true if the node reports the other chain.
    fn lies(&self, at: usize) -> bool {
        self.nodes[at].dissents || (self.divided && at.is_multiple_of(2))
    }

    fn report(&self, at: usize) -> SelfReport {
        let node = &self.nodes[at];
        let chain = if self.diverges(at) {
            at.to_string()
        } else if self.lies(at) {
            "lie".to_string()
        } else {
            "h".to_string()
        };
        let hash = |sequence: u64| format!("{chain}-{sequence}");

        let others = (0..self.nodes.len()).filter(|other| *other != at);
        let peers = others.map(|other| {
            let connected = self.is_connected_to(at, other);
            PeerConnection {
                name: format!("prod-{other}"),
                connected,
                sequence: if node.seems_behind { self.head + 200 } else { self.head },
                last_seen_ms: Some(if connected { 100 } else { 5_000 }),
            }
        });

        let suspects = self.roster.validators.iter().zip(&self.nodes);
        SelfReport {
            role: if self.checks(at) { Role::Checking } else { Role::Validator },
            chain: Some(self.roster.chain.to_string()),
            epoch: 0,
            view: 0,
            leader: Some("prod-0".into()),
            sequence: self.head,
            chain_hash: hash(self.head),
            recent: (self.head - 3..=self.head).map(|at| (at, hash(at))).collect(),
            suspected: suspects
                .filter(|(_, node)| node.suspected)
                .map(|(validator, _)| validator.name.clone())
                .collect(),
            peers: peers.collect(),
            storage_low: false,
            history: Default::default(),
            ready: self.is_ready(at) && !node.seems_behind,
            waits_for: String::new(),
            version: "1".into(),
        }
    }

    fn observation(&self, at: usize) -> MemberObservation {
        let node = &self.nodes[at];
        let id = self.roster.validators[at].id;
        let up = matches!(node.phase, Phase::Up(_));
        let response = if !up {
            None
        } else if node.unreachable {
            Some(PollResponse::Silent("no answer within 2 s".into()))
        } else if !self.serves(at) {
            Some(PollResponse::NotServing("connection refused".into()))
        } else {
            Some(PollResponse::Report(Box::new(self.report(at))))
        };

        MemberObservation {
            last_history: Default::default(),
            pod: Some(PodFacts {
                running: up,
                ready: node.ready_since.is_some(),
                terminating: node.terminating.is_some(),
                deletion_deadline_ms: node.terminating,
                failure: (!up && node.restarts > 0).then(|| "CrashLoopBackOff".to_string()),
                newest: node.revision + 1 == self.templates.len(),
                created_ms: Some(node.created_ms),
                template_ms: self.unproven_since.or(Some(self.template_ms)),
                ready_since_ms: node.ready_since,
                restarts: node.restarts,
            }),
            response,
            absent_since_ms: self.absent_since.get(&id).copied(),
            was_suspected: self.suspects.contains(&id),
            was_dissenting: self.dissenters.contains(&id),
        }
    }

    /// Polls the nodes as an operator would. Also returns the nodes whose responses are out of
    /// date.
    fn poll(&mut self) -> (Participation, Vec<usize>) {
        let mut late = Vec::new();
        let mut observations = BTreeMap::new();
        for at in 0..self.nodes.len() {
            let id = self.roster.validators[at].id;
            let mut observation = self.observation(at);
            let old = self.before.insert(id, observation.clone());
            if let Some(old) = old.filter(|_| self.random.random_bool(0.1)) {
                if old.response != observation.response {
                    late.push(at);
                }
                observation.response = old.response;
            }
            observations.insert(id, observation);
        }

        let participation = participation::evaluate(&self.roster, &observations);
        for member in &participation.members {
            if member.state.cannot_vote() {
                self.absent_since.entry(member.id).or_insert(self.now);
            } else {
                self.absent_since.remove(&member.id);
            }
            if member.suspected {
                self.suspects.insert(member.id);
            } else {
                self.suspects.remove(&member.id);
            }
            if member.state == MemberState::Dissenting {
                self.dissenters.insert(member.id);
            } else if member.report.is_some() || member.state.cannot_vote() {
                self.dissenters.remove(&member.id);
            }
        }

        self.unproven_since = self.budget(&participation).unproven_since();
        (participation, late)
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

    fn outdated(&self) -> Vec<NodeId> {
        let old = |(_, node): &(&Validator, &Node)| node.revision + 1 < self.templates.len();
        let pairs = self.roster.validators.iter().zip(&self.nodes).filter(old);
        pairs.map(|(validator, _)| validator.id).collect()
    }

    /// Decides which pod an operator removes after a poll.
    fn decide(
        &self,
        participation: &Participation,
        late: Vec<usize>,
    ) -> Result<Option<Removal>, Failure> {
        let budget = self.budget(participation);
        let Ok(Some((id, allowance))) = rollout::next(&budget, &self.outdated()) else {
            return Ok(None);
        };

        let at = self.roster.validators.iter().position(|member| member.id == id).unwrap();
        if late.is_empty() {
            self.check_decision(&budget, at, allowance)?;
        }
        Ok(Some(Removal { at, uid: self.nodes[at].uid, allowance, polled_ms: self.now, late }))
    }

    /// Checks a decision against the true state at the time of its poll.
    fn check_decision(
        &self,
        budget: &Budget<'_>,
        at: usize,
        allowance: Allowance,
    ) -> Result<(), Failure> {
        let needed = self.roster.quorum.q;
        let free = allowance == Allowance::Free;
        if free && self.connected(at) && self.nodes[at].terminating.is_none() {
            return Err(format!("prod-{at} votes and was called free"));
        }

        if (0..self.nodes.len()).filter(|at| self.lies(*at)).count() >= needed {
            // A quorum reports this chain alike, and nobody can know another one.
            return Ok(());
        }

        let stay = self.stay_together(at);
        if allowance == Allowance::QuorumStays && stay < needed {
            return Err(format!("without prod-{at} only {stay} of {needed} honest voters stay"));
        }

        // No operator can know of a contradiction that was never reported to it.
        let unreported =
            self.nodes[at].unreachable && !self.dissenters.contains(&self.roster.validators[at].id);
        if (self.nodes[at].dissents || self.diverges(at)) && self.connected(at) && !unreported {
            return Err(format!("prod-{at} contradicts the others and was taken away"));
        }

        if self.divided && !free {
            return Err("a divided chain was rolled".to_string());
        }

        if allowance == Allowance::QuorumStays && !self.nodes[at].suspected {
            let outdated = self.outdated();
            let better = (0..self.nodes.len()).find(|other| {
                let id = self.roster.validators[*other].id;
                let node = &self.nodes[*other];
                let member = budget.participation.member(id).unwrap();
                node.suspected
                    && member.suspected
                    && node.terminating.is_none()
                    && outdated.contains(&id)
                    && budget.allows(id).is_ok()
            });
            if let Some(better) = better {
                return Err(format!("prod-{at} went before prod-{better}, which is suspected"));
            }
        }
        Ok(())
    }

    /// Evicts a pod as the API server would: one that is not ready always goes, any other only if
    /// as many ready pods stay as the PodDisruptionBudget requires.
    fn evict(&mut self, at: usize) -> bool {
        let ready = |at: usize| self.nodes[at].ready_since.is_some();
        let granted = !ready(at) || self.stay(at, ready) >= self.roster.quorum.q;
        if granted {
            self.end(at);
        }
        granted
    }

    fn end(&mut self, at: usize) {
        let after = self.random.random_range(0..4) * TICK_MS;
        self.nodes[at].terminating.get_or_insert(self.now + after);
    }

    /// Executes a removal, which may have been decided from an older poll.
    fn remove(&mut self, removal: &Removal) -> Result<(), Failure> {
        let Removal { at, uid, allowance, polled_ms, ref late } = *removal;
        let node = &self.nodes[at];
        if node.uid != uid || node.terminating.is_some() {
            return Ok(());
        }

        let voted = self.connected(at);
        let ready = node.ready_since.is_some();

        // An older poll cannot know who was cut off in this turn, nor can one in which both that
        // member and enough of its peers respond as before. Until the next tick, the readiness
        // probes by which the API server decides do not know it either. Only the API server
        // protects the quorum from the removal of a member that seemed free, for which the others
        // do not matter.
        let peers = self.roster.quorum.w.min(self.nodes.len() - 1);
        let blind = polled_ms != self.now || allowance == Allowance::Free;
        let unknown = |at: usize| blind || late.contains(&at) && late.len() > peers;
        let is_new = |at: usize| unknown(at) && self.nodes[at].ready_since.is_some();
        let before = self.stay(usize::MAX, |at| self.connected(at) || is_new(at));

        let by_delete = matches!(allowance, Allowance::Pauses | Allowance::Accepted);
        if by_delete || node.ready_since.is_none() {
            self.end(at);
        } else if !self.evict(at) {
            return Ok(());
        }

        if !voted || !ready {
            return Ok(());
        }
        let after = before - 1;
        let needed = self.roster.quorum.q;
        if !by_delete && before >= needed && after < needed {
            return Err(format!("prod-{at} was taken away and {after} of {needed} voters stay"));
        }

        self.check_pace(at)?;
        self.disrupted.push((at, self.now));
        Ok(())
    }

    /// Checks, as a voter goes, that the previous one has been back for long enough.
    fn check_pace(&self, at: usize) -> Result<(), Failure> {
        if self.two_operators {
            return Ok(());
        }

        let newest = self.templates.len() - 1;
        let holds = |node: &Node| {
            node.revision != newest
                || node.ready_since.is_some_and(|since| self.now - since >= LEAST_MS)
        };

        if let Some((last, time)) = self.disrupted.last().filter(|(last, _)| *last != at) {
            let node = &self.nodes[*last];
            // A fault of its own is not that of a template that another one runs well.
            let proven = (0..self.nodes.len()).any(|other| {
                let node = &self.nodes[other];
                other != *last && node.revision == newest && node.restarts == 0 && holds(node)
            });
            let excused = node.dissents && proven;
            if !holds(node) && !excused && self.now - time < RETURN_LIMIT_MS {
                return Err(format!("prod-{at} went {} ms after prod-{last}", self.now - time));
            }
        }

        if self.templates[newest] != Template::Good
            && self.clean_start
            && !self.disrupted.is_empty()
        {
            return Err(format!(
                "the bad template {:?} took a second voter",
                self.templates[newest]
            ));
        }
        Ok(())
    }

    fn change_template(&mut self, template: Template) {
        let all_settled = (0..self.nodes.len()).all(|at| {
            let node = &self.nodes[at];
            let since = node.ready_since.map_or(0, |since| self.now - since);
            self.votes(at) && node.restarts == 0 && since >= LEAST_MS && node.terminating.is_none()
        });
        self.clean_start = all_settled && self.outdated().is_empty();

        // No operator removes evidence. A person deletes those pods along with the correction.
        let evidence: Vec<usize> = (0..self.nodes.len()).filter(|at| self.diverges(*at)).collect();
        evidence.into_iter().for_each(|at| self.end(at));

        self.templates.push(template);
        self.template_ms = self.now;
        self.disrupted.clear();
    }

    fn inject_faults(&mut self) {
        let at = self.random.random_range(0..self.nodes.len());
        let many = self.nodes.len() > 4 && self.random.random_bool(0.3);
        let faulty = |node: &Node| {
            node.dead || node.isolated || node.dissents || node.suspected || node.unreachable
        };
        let may_fail = many || !self.nodes.iter().any(faulty);

        let fault = self.random.random_range(0..40);
        let node = &mut self.nodes[at];
        match fault {
            0 if may_fail => node.dead = true,
            1 | 2 if may_fail => node.isolated = true,
            3 if may_fail => node.unreachable = true,
            4 if may_fail => node.suspected = true,
            // With fewer than four, the report of one node is believed.
            5 if may_fail && self.roster.quorum.f > 0 => node.dissents = true,
            6 | 7 => node.seems_behind = !node.seems_behind,
            8..=11 => {
                node.dead = false;
                node.isolated = false;
                node.unreachable = false;
            }
            12 => {
                node.dissents = false;
                node.suspected = false;
            }
            13 => {
                self.evict(at);
            }
            14 if self.roster.quorum.f > 0 => self.divided = self.random.random_bool(0.3),
            15 | 16 if may_fail && at > 0 => self.disconnected = Some((at - 1, at)),
            17 => self.disconnected = None,
            _ => {}
        }
    }

    fn heal(&mut self) {
        self.divided = false;
        self.disconnected = None;

        // A dead and a suspected one may stay for good: the others go on as far as they can.
        let stays = self.random.random_range(0..self.nodes.len() * 2);
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.isolated = false;
            node.unreachable = false;
            node.seems_behind = false;
            node.dissents = false;
            if at != stays {
                node.dead = false;
                node.suspected = false;
            }
        }
    }

    /// Runs one reconcile. `other` holds the delayed decision of the second operator.
    fn turn(&mut self, other: &mut Option<Removal>) -> Result<(), Failure> {
        let (participation, late) = self.poll();
        let removal = self.decide(&participation, late)?;

        if let Some(old) = other.take().filter(|_| self.two_operators) {
            self.remove(&old)?;
        }
        if self.two_operators && self.random.random_bool(0.5) {
            // The other operator acts in the next turn, from what it sees now.
            let (participation, late) = self.poll();
            *other = self.decide(&participation, late)?;
        }

        if let Some(removal) = removal {
            self.remove(&removal)?;
        }
        self.known_head =
            participation.agreement.head.map_or(self.known_head, |head| head.sequence);
        Ok(())
    }
}

#[derive(Clone, Debug)]
struct Removal {
    at: usize,
    uid: u64,
    allowance: Allowance,
    /// When the operator polled.
    polled_ms: u64,
    /// The nodes whose responses were out of date in that poll.
    late: Vec<usize>,
}

/// Runs one random history, then heals the faults and checks that the rollout finishes.
fn live_through(seed: u64) -> Result<(), Failure> {
    let n = [4, 7, 3, 4, 1, 10, 5, 6][usize::try_from(seed % 8).unwrap()];
    let mut world = World::new(seed, n);
    let mut other = None;
    let calm = world.random.random_bool(0.3);

    for tick in 0..TICKS {
        if !calm && tick > 10 {
            world.inject_faults();
        }
        if tick % 40 == 20 || world.random.random_bool(0.01) {
            let template = match world.random.random_range(0..8) {
                0 => Template::Dies,
                1 => Template::DiesOnce,
                2 => Template::Hangs,
                3 => Template::Never,
                // Beside other faults too many may contradict each other.
                4 if calm && world.roster.quorum.f > 0 => Template::Contradicts,
                _ => Template::Good,
            };
            world.change_template(template);
        }
        world.turn(&mut other)?;
        world.tick();
    }

    world.heal();
    world.change_template(Template::Good);
    for tick in 0..LAST_TICKS {
        world.turn(&mut other)?;
        world.tick();
        if world.outdated().is_empty() {
            return Ok(());
        }
        let trusted = world.nodes.iter().filter(|node| !node.dead && !node.suspected).count();
        let dead = tick > LAST_TICKS / 2 && world.nodes.iter().any(|node| node.dead);
        world.accepted = world.roster.quorum.f > 0 && (trusted <= world.roster.quorum.q || dead);
    }

    let (participation, _) = world.poll();
    let denial = rollout::next(&world.budget(&participation), &world.outdated());
    // With a chain that tolerates nobody, one that is away for good stops everything.
    let hopeless =
        world.roster.quorum.f == 0 && world.nodes.iter().any(|node| node.dead || node.suspected);
    if hopeless {
        return Ok(());
    }
    Err(format!("{:?} of {n} are never replaced: {denial:?}", world.outdated()))
}

fn histories(seeds: impl Iterator<Item = u64>) {
    plant(None);
    for seed in seeds {
        live_through(seed).unwrap_or_else(|failure| panic!("history {seed}: {failure}"));
    }
}

#[test]
fn own_steps_leave_a_quorum_of_trusted_voters_and_end_explored() {
    histories(cretoai_test_support::seeds(30, 600));
}

#[test]
#[ignore = "the long form: minutes"]
fn a_hundred_thousand_histories() {
    let env_number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let count = env_number("ROSTER_HISTORIES").unwrap_or(100_000);
    let end = Instant::now() + Duration::from_secs(60 * env_number("ROSTER_MINUTES").unwrap_or(20));
    let next = AtomicU64::new(0);

    let play = || {
        while Instant::now() < end {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= count {
                break;
            }
            histories(seed..seed + 1);
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(play);
        }
    });

    println!("{} histories", next.into_inner().min(count));
}

#[test]
fn each_planted_breakage_is_caught() {
    let mut missed = Vec::new();
    for mutant in Mutant::OF_ROLLOUTS {
        plant(Some(mutant));
        let caught = (0..4_000).find_map(|seed| Some((seed, live_through(seed).err()?)));
        match caught {
            Some((seed, failure)) => println!("{mutant:?}: history {seed}: {failure}"),
            None => missed.push(mutant),
        }
    }
    plant(None);

    assert!(missed.is_empty(), "not caught: {missed:?}");
}
