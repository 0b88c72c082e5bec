//! The loss of a zone under protocol 4, where more members may be absent than may be Byzantine.
//!
//! Six validators in three zones decide with four. The two members of a zone are a weak quorum,
//! but the others must not depend on them. Each scene fails if a rule takes one count for another.

use crate::{
    byzantine::Strategy,
    invariants::Broken,
    outage::longest_pause,
    rng::Rng,
    scenario::{Change, Fault, Planned, Scenario},
    world::{T0, World},
};
use cretoai_consensus::{Engine, Message};
use cretoai_types::{NodeId, PROTOCOL_3, PROTOCOL_4, Parameters, Phase, Sequence, View};

const SECOND: u64 = 1_000_000;

fn lan(n: usize, seed: u64, trouble: u64, payloads: u64) -> Scenario {
    Scenario { protocol: PROTOCOL_4, ..Scenario::lan(n, seed, trouble, payloads) }
}

fn views(world: &World) -> Vec<View> {
    world.machines.iter().filter_map(|machine| machine.engine.as_ref()).map(Engine::view).collect()
}

/// A zone with the leader and its successors loses power under load. The others enter one view,
/// whose leader is alive. Returns the longest time without a decision, microseconds.
///
/// # Errors
/// The rule that is broken.
pub fn leaders_zone_dies(n: usize, seed: u64) -> Result<u64, Broken> {
    let (zone, end) = (Vec::from_iter(0..n / 3), 3 * SECOND);
    let scenario = lan(n, seed, end + 1, 600);
    let parameters = Parameters::default();
    let mut world = World::new(Scenario { parameters, payload_bytes: 100, ..scenario });
    let killed = SECOND / 2 + seed.wrapping_mul(7_919) % 100_000;
    world.run_until(killed)?;
    zone.iter().for_each(|node| world.power_off(*node));
    while world.now < end {
        world.run_until(end.min(world.now + 10_000))?;
        if world.view() > View(0) && zone.contains(&(world.leader().0 as usize)) {
            return Err(format!("skipping: view {} has a dead leader", world.view()));
        }
    }
    let pause = longest_pause(&world, &zone, killed, end);
    if pause > 2 * SECOND {
        return Err(format!("zone: nothing was decided for {} ms", pause / 1000));
    }
    zone.iter().try_for_each(|node| world.power_on(*node))?;
    world.run().map(|_| pause)
}

/// Six validators of protocol 3 decide nothing without a zone, and go on once it is back.
///
/// # Errors
/// The rule that is broken.
pub fn zone_dies_before_the_raise(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario { protocol: PROTOCOL_3, ..lan(6, seed, 0, 0) });
    world.run_until(SECOND / 2)?;
    [4, 5].into_iter().for_each(|node| world.power_off(node));
    world.submit_sized(0, 100)?;
    world.run_until(2 * SECOND)?;
    if world.length() > Sequence(0) {
        return Err("quorum: four of six decided under protocol 3".into());
    }
    [4, 5].into_iter().try_for_each(|node| world.power_on(node))?;
    decides(&mut world, 1)
}

/// Submits a payload, and requires a decision within 32 T0.
fn decides(world: &mut World, node: usize) -> Result<(), Broken> {
    let before = world.length();
    world.submit_sized(node, 100)?;
    world.run_until(world.now + 32 * T0)?;
    if world.length() > before {
        Ok(())
    } else {
        Err(format!("liveness: no decision after sequence {before}, in views {:?}", views(world)))
    }
}

/// Only the leader's zone executes a decision. It reports that to the others, and loses power.
/// They hear a weak quorum that is ahead, and must still replace the leader.
///
/// # Errors
/// The rule that is broken.
pub fn zone_dies_ahead(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(lan(6, seed, 0, 0));
    world.run_until(SECOND / 2)?;
    // Members 2 and 3 vote, but get no COMMIT and no record. Members 4 and 5 get only heartbeats.
    world.script = Some(Box::new(|(_, to), message| {
        let arrives = match &message {
            _ if to < 2 => !message.is_fetch(),
            Message::Status(_) | Message::Heartbeat(_) => true,
            Message::Vote(vote) => to < 4 && vote.ballot.phase != Phase::Commit,
            Message::Vertex(_) | Message::PrePrepare { .. } => to < 4,
            _ => false,
        };
        arrives.then_some((0, message))
    }));
    world.submit_sized(0, 100)?;
    world.run_until(world.now + T0 * 4 / 5)?;
    let executed = |node| world.timeline.executed.contains_key(&(Sequence(1), node));
    if !(0..6).all(|node| executed(node) == (node < 2)) {
        return Err("scene: the zone alone was to execute the first sequence".into());
    }
    [0, 1].into_iter().for_each(|node| world.power_off(node));
    world.script = None;
    decides(&mut world, 2)
}

/// Two zones enter a view without the third, and the zone of its leader loses power before the view
/// begins. Only a weak quorum is left in that view. The third zone has no reason of its own to
/// leave its view, and has to follow.
///
/// # Errors
/// The rule that is broken.
pub fn zone_dies_in_a_view_change(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(lan(6, seed, 0, 0));
    world.run_until(SECOND / 2)?;
    let cut = world.pairs_across(&[0, 1]);
    cut.iter().for_each(|pair| world.network.cut(*pair));
    world.script = Some(Box::new(|_, message| {
        (!matches!(message, Message::NewView(_))).then_some((0, message))
    }));
    while views(&world)[4..].contains(&View(0)) {
        if world.now > 4 * SECOND {
            return Err("liveness: four of six did not replace a leader that is cut off".into());
        }
        world.run_until(world.now + 1_000)?;
    }
    [2, 3].into_iter().for_each(|node| world.power_off(node));
    world.script = None;
    cut.iter().for_each(|pair| world.mend(*pair));
    world.run_until(world.now + 16 * T0)?;
    let views = views(&world);
    if views.iter().any(|view| *view != world.view()) {
        return Err(format!("following: the members stay in views {views:?}"));
    }
    decides(&mut world, 0)
}

/// Two of nine members hear nobody, and tell the others that they want another leader. As many may
/// be Byzantine, so the leader stays.
///
/// # Errors
/// The rule that is broken.
pub fn faulty_members_want_a_view(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(lan(9, seed, 0, 0));
    world.run_until(SECOND / 2)?;
    for node in [4, 5] {
        world.pairs_of(node, false, true).into_iter().for_each(|pair| world.network.cut(pair));
    }
    world.run_until(3 * SECOND)?;
    match world.view() {
        View(0) => Ok(()),
        view => Err(format!("wants: view {view} was entered though the leader never failed")),
    }
}

/// Zones are cut off and lose power while a Byzantine member equivocates, and the chain grows from
/// four members to nine and shrinks to four again. It adopts protocol 4 with six members.
#[must_use]
pub fn through_all_sizes(seed: u64) -> Scenario {
    let (mut rng, trouble) = (Rng::new(seed ^ 0x6666), 4 * SECOND);
    let mut changes = vec![Change::Add, Change::Add, Change::Upgrade];
    changes.extend([Change::Add; 3]);
    changes.extend((1..6).map(|id| Change::Remove(NodeId(id))));
    let faults = [Fault::ZoneCut, Fault::ZonePowerLoss].repeat(3).into_iter().map(|fault| {
        let from = rng.below(trouble);
        Planned { fault, from, until: from + rng.range(100_000, 700_000) }
    });
    Scenario {
        protocol: PROTOCOL_3,
        attackers: [(NodeId(0), [Strategy::Equivocate, Strategy::ConflictingVotes].into())].into(),
        faults: faults.collect(),
        spare: 5,
        changes,
        ..Scenario::lan(4, seed, trouble, 150)
    }
}
