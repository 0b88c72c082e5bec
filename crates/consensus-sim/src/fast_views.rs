//! View changes after a decision that only one node has seen, scripted message by message.
//!
//! Four members decide sequence 1. View v is led by member v. The member that decides first keeps
//! that to itself, so the others must arrive at the same proposal from their reports alone. The
//! checks of the world notice if they do not.

use crate::{
    crypto::{admin_keys, member_key},
    invariants::Broken,
    machine::BEGINNING_MS,
    network::Pair,
    scenario::Scenario,
    world::World,
};
use cretoai_consensus::{Message, ViewChange};
use cretoai_types::{
    Ballot, Change, Domain, Epoch, LastPrepare, NodeId, OffenceKind, PROTOCOL_2, Phase, Proposal,
    Reconfig, Sequence, SignedReconfig, Signer, View, Vote, Voted,
};
use std::sync::Arc;

const ALL: &[usize] = &[0, 1, 2, 3];

/// The Byzantine member's VIEW-CHANGE.
#[derive(Clone, Copy)]
enum Report {
    Truth,
    /// Neither a certificate nor a vote.
    Nothing,
    /// Its certificate, but no vote.
    Certificate,
    /// A vote in this view for the rival proposal, and no certificate.
    Rival(u64),
}

/// What gets through in one view.
#[derive(Clone, Copy)]
struct Plan {
    /// The members whose VIEW-CHANGE reaches the leader.
    reporters: &'static [usize],
    report: Report,
    /// The recipients of the proposal, of the rival that replaces it, and of each phase's votes.
    proposal: &'static [usize],
    rival: &'static [usize],
    prepares: &'static [usize],
    commits: &'static [usize],
}

/// A view in which all votes arrive.
const OPEN: Plan = Plan {
    reporters: ALL,
    report: Report::Truth,
    proposal: ALL,
    rival: &[],
    prepares: ALL,
    commits: ALL,
};
/// A view in which none does.
const CLOSED: Plan = Plan { proposal: &[], prepares: &[], commits: &[], ..OPEN };
/// A view that does not begin.
const SKIPPED: Plan = Plan { reporters: &[], ..CLOSED };
/// All prepare, and only member 3 learns it.
const FAST_AT_3: Plan = Plan { proposal: ALL, prepares: &[3], ..CLOSED };

#[derive(Clone, Copy)]
struct Scene {
    byzantine: usize,
    /// The member that decides first.
    decider: Option<usize>,
    /// The rival is the first proposal with a time that is so much later.
    rival_ms: u64,
    /// Later views are open.
    views: &'static [Plan],
}

const SCENE: Scene = Scene { byzantine: 0, decider: Some(3), rival_ms: 1, views: &[] };

struct Adversary {
    scene: Scene,
    domain: Domain,
    rival: Option<Proposal>,
}

impl Adversary {
    fn plan(&self, view: View) -> Plan {
        self.scene.views.get(view.0 as usize).copied().unwrap_or(OPEN)
    }

    fn pass(&mut self, (from, to): Pair, message: Message) -> Option<Message> {
        let is_decider = self.scene.decider == Some(from);
        let passes = match &message {
            Message::PrePrepare { proposal, vote } => {
                let time_ms = proposal.time_ms + self.scene.rival_ms;
                let rival =
                    self.rival.get_or_insert(Proposal { time_ms, ..proposal.clone() }).clone();
                let plan = self.plan(vote.ballot.view);
                if plan.rival.contains(&to) {
                    let ballot = Ballot { digest: rival.digest(&self.domain), ..vote.ballot };
                    let message = ballot.signing_message(self.domain.chain_id);
                    let signature = member_key(from, 0).sign(&message);
                    return Some(Message::PrePrepare {
                        proposal: rival,
                        vote: Vote { ballot, signature },
                    });
                }
                plan.proposal.contains(&to)
            }
            Message::Vote(Vote { ballot, .. }) => {
                let plan = self.plan(ballot.view);
                if ballot.phase == Phase::Commit { plan.commits } else { plan.prepares }
                    .contains(&to)
            }
            Message::ViewChange(change) => {
                let passes = !is_decider || change.head.executed == Sequence(0);
                let passes = passes && self.plan(change.head.view).reporters.contains(&from);
                if passes && from == self.scene.byzantine {
                    return Some(Message::ViewChange(Arc::new(self.lie(change))));
                }
                passes
            }
            Message::Records { .. }
            | Message::Ranges { .. }
            | Message::FastCertificate(_)
            | Message::Checkpoint(_) => !is_decider,
            _ => true,
        };
        passes.then_some(message)
    }

    fn lie(&self, change: &ViewChange) -> ViewChange {
        let mut lie = change.clone();
        let report = self.plan(change.head.view).report;
        lie.head.voted = match (report, self.rival.clone()) {
            (Report::Truth, _) => return lie,
            (Report::Rival(view), Some(proposal)) => {
                let digest = proposal.digest(&self.domain);
                Voted::For(Box::new(LastPrepare { view: View(view), digest, proposal }))
            }
            _ => Voted::Nothing,
        };
        if !matches!(report, Report::Certificate) {
            (lie.head.base.prepared, lie.prepared) = (None, None);
        }
        let message = lie.head.signing_message(self.domain.chain_id);
        lie.signature = member_key(self.scene.byzantine, 0).sign(&message);
        lie
    }
}

impl Scene {
    /// An idle cluster under this scene's adversary.
    fn begin(self, seed: u64) -> Result<World, Broken> {
        let attackers = [(NodeId(self.byzantine as u32), [].into())].into();
        let mut world = World::new(Scenario {
            protocol: PROTOCOL_2,
            attackers,
            ..Scenario::lan(4, seed, 0, 0)
        });
        let domain = Domain { chain_id: world.genesis().chain_id(), epoch: Epoch(0) };
        let mut adversary = Adversary { scene: self, domain, rival: None };
        world.script =
            Some(Box::new(move |pair, message| Some((0, adversary.pass(pair, message)?))));
        world.run_until(400_000)?;
        Ok(world)
    }

    /// Runs until the correct members have decided, the decider in an earlier view than the others.
    fn finish(self, mut world: World) -> Result<World, Broken> {
        let decided =
            |world: &World, node: usize| world.timeline.executed.contains_key(&(Sequence(1), node));
        let correct = || (0..4).filter(|node| *node != self.byzantine);
        if let Some(decider) = self.decider {
            wait(&mut world, |world| decided(world, decider))?;
            if correct().any(|node| node != decider && decided(&world, node)) {
                return Err("scene: another member decided with the first".into());
            }
        }
        wait(&mut world, |world| correct().all(|node| decided(world, node)))?;
        if self.decider.is_some() && world.view().0 + 1 != self.views.len() as u64 {
            return Err(format!("scene: the others decided in view {}", world.view()));
        }
        world.script = None;
        world.run_until(world.now + 500_000)?;
        Ok(world)
    }

    fn play(self, seed: u64) -> Result<World, Broken> {
        let mut world = self.begin(seed)?;
        world.submit_sized(1, 100)?;
        self.finish(world)
    }
}

fn wait(world: &mut World, is_done: impl Fn(&World) -> bool) -> Result<(), Broken> {
    while !is_done(world) {
        if world.now > 15_000_000 {
            return Err(format!("liveness: the scene stands still in view {}", world.view()));
        }
        world.run_until(world.now + 5_000)?;
    }
    Ok(())
}

const HIDING: Plan = Plan { report: Report::Nothing, ..OPEN };

/// The first leader hides its PRE-PREPARE. The decision survives, and the chain holds the evidence.
///
/// # Errors
/// The rule that is broken.
pub fn hidden_prepare(seed: u64) -> Result<(), Broken> {
    let world = Scene { views: &[FAST_AT_3, HIDING], ..SCENE }.play(seed)?;
    let executions = world.machines[1].disk.executions_above(Sequence(0));
    let mut offences = executions.iter().flat_map(|it| &it.evidence).map(|(offence, _)| offence);
    let hidden = (NodeId(0), OffenceKind::ConcealedPrepare(View(0), Sequence(1)));
    match offences.any(|offence| (offence.accused, offence.kind) == hidden) {
        true => Ok(()),
        false => Err("evidence: a hidden PREPARE went unnoticed".into()),
    }
}

/// A follower hides its PREPARE, so the decision depends on the report of the first leader.
///
/// # Errors
/// The rule that is broken.
pub fn correct_leader(seed: u64) -> Result<(), Broken> {
    Scene { byzantine: 2, views: &[FAST_AT_3, HIDING], ..SCENE }.play(seed).map(drop)
}

/// The Byzantine member reports a proposal that nobody voted for.
///
/// # Errors
/// The rule that is broken.
pub fn invented_prepare(seed: u64) -> Result<(), Broken> {
    const VIEWS: &[Plan] = &[FAST_AT_3, Plan { report: Report::Rival(0), ..OPEN }];
    Scene { views: VIEWS, ..SCENE }.play(seed).map(drop)
}

/// Only the second leader votes in its view, so the two correct reports are of different views.
///
/// # Errors
/// The rule that is broken.
pub fn mixed_views(seed: u64) -> Result<(), Broken> {
    Scene { views: &[FAST_AT_3, CLOSED, HIDING], ..SCENE }.play(seed).map(drop)
}

/// All nodes lose power in a view after that of their votes.
///
/// # Errors
/// The rule that is broken.
pub fn power_loss(seed: u64) -> Result<(), Broken> {
    let scene = Scene { views: &[FAST_AT_3, SKIPPED, HIDING], ..SCENE };
    let mut world = scene.begin(seed)?;
    world.submit_sized(1, 100)?;
    wait(&mut world, |world| world.view() == View(1))?;
    world.run_until(world.now + 50_000)?;
    (0..4).for_each(|node| world.stop(node, true));
    (0..4).try_for_each(|node| world.start(node))?;
    scene.finish(world).map(drop)
}

/// The decision ends the epoch, so its only witness takes no part in the view change.
///
/// # Errors
/// The rule that is broken.
pub fn epoch_end(seed: u64) -> Result<(), Broken> {
    let scene = Scene { views: &[FAST_AT_3, HIDING], ..SCENE };
    let mut world = scene.begin(seed)?;
    let (keys, genesis) = (admin_keys(0), world.genesis());
    let order = Reconfig::new(Epoch(0), BEGINNING_MS + 60_000, Change::Remove { id: NodeId(0) });
    let signers: [&dyn Signer; 2] = [&keys[0], &keys[2]];
    let order = SignedReconfig::new(order, genesis.chain_id(), &genesis.admins, &signers);
    world.reconfigure(1, order)?;
    wait(&mut world, |world| world.view() == View(1))?;
    wait(&mut world, |world| world.machines[1].disk.epoch() == Epoch(1))?;
    world.script = None;
    wait(&mut world, |world| world.length() > Sequence(1) && world.all_final())
}

/// Zyzzyva's fork: the Byzantine member hides a prepared certificate for one view, and shows it
/// after another proposal was decided fast.
///
/// # Errors
/// The rule that is broken.
pub fn old_certificate(seed: u64) -> Result<(), Broken> {
    const VIEWS: &[Plan] = &[
        Plan { proposal: &[1, 2], prepares: &[0], ..CLOSED },
        Plan { reporters: &[0, 3], report: Report::Nothing, ..FAST_AT_3 },
        Plan { report: Report::Certificate, ..OPEN },
    ];
    Scene { views: VIEWS, ..SCENE }.play(seed).map(drop)
}

/// One correct member missed the view that decided by COMMITs. The Byzantine member seconds its
/// old vote, and claims a higher view for it.
///
/// # Errors
/// The rule that is broken.
pub fn old_candidate(seed: u64) -> Result<(), Broken> {
    const VIEWS: &[Plan] = &[
        Plan { rival: &[2], ..CLOSED },
        Plan { reporters: &[0, 3], proposal: &[0, 3], commits: &[1], ..HIDING },
        SKIPPED,
        Plan { report: Report::Rival(2), ..OPEN },
    ];
    Scene { decider: Some(1), views: VIEWS, ..SCENE }.play(seed).map(drop)
}

/// The first leader equivocates. One proposal is committed, and the other becomes a candidate of
/// the same view.
///
/// # Errors
/// The rule that is broken.
pub fn tie(seed: u64) -> Result<(), Broken> {
    const VIEWS: &[Plan] =
        &[Plan { rival: &[2], commits: &[3], ..OPEN }, Plan { report: Report::Rival(0), ..OPEN }];
    Scene { views: VIEWS, ..SCENE }.play(seed).map(drop)
}

/// The Byzantine member and one wrong clock try to make a candidate whose time is far ahead. The
/// chain's time does not jump.
///
/// # Errors
/// The rule that is broken.
pub fn future_candidate(seed: u64) -> Result<(), Broken> {
    // Too little for the node to take it for a leap.
    const AHEAD_MS: u64 = 9_000;
    const VIEWS: &[Plan] = &[
        Plan { rival: &[2], ..CLOSED },
        Plan { reporters: &[0, 2], report: Report::Rival(0), ..OPEN },
    ];
    let scene = Scene { decider: None, rival_ms: AHEAD_MS, views: VIEWS, ..SCENE };
    let mut world = scene.begin(seed)?;
    world.machines[2].skew_ms = AHEAD_MS as i64;
    world.submit_sized(1, 100)?;
    let world = scene.finish(world)?;
    let time_ms = world.machines[1].engine.as_ref().map(|engine| engine.time_ms());
    match time_ms < Some(BEGINNING_MS + AHEAD_MS) {
        true => Ok(()),
        false => Err("time: one wrong clock moved the chain's time".into()),
    }
}
