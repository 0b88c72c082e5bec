//! Disks that fill. Each scene takes a seed and a protocol version, and returns the broken rule.
//!
//! A full disk refuses payloads, and stops nothing else: the chain's time advances, the validators
//! can change, and every node catches up once it has space.

use crate::{
    invariants::Broken,
    machine::{BEGINNING_MS, LIMITS, Written},
    rng::Rng,
    scenario::{Change, Scenario},
    world::{T0, World},
};
use cretoai_consensus::{
    Engine, Message,
    engine::{Admission, Space},
};
use cretoai_types::{Epoch, MAX_BODY, Payload, Phase, Topic, View};

const SECOND: u64 = 1_000_000;

/// A chain of four that has started, with node 0 as its leader.
fn started(seed: u64, protocol: u32) -> Result<World, Broken> {
    let mut world = World::new(Scenario { protocol, ..Scenario::lan(4, seed, 0, 0) });
    world.run_until(SECOND / 2).map(|()| world)
}

fn require(holds: bool, rule: &str) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(format!("space: {rule}")) }
}

fn admission(world: &World, node: usize) -> Option<Admission> {
    world.machines[node].engine.as_ref().map(Engine::admission)
}

fn written(world: &World, node: usize) -> Written {
    world.machines[node].written
}

/// Submits a payload of so many bytes at each of these nodes, every 10 ms.
fn load(world: &mut World, nodes: &[usize], bytes: usize, time: u64) -> Result<(), Broken> {
    let end = world.now + time;
    while world.now < end {
        nodes.iter().try_for_each(|node| world.submit_sized(*node, bytes))?;
        world.run_until(world.now + 10_000)?;
    }
    Ok(())
}

/// Drops the reports of full disks to node 0, which then goes on accepting payloads.
fn hide_full_disks_from_node_0(world: &mut World) {
    world.script = Some(Box::new(|(_, to), message| {
        let is_report = matches!(message, Message::Acknowledge { epoch: Epoch(u64::MAX), .. });
        (to != 0 || !is_report).then_some((0, message))
    }));
}

/// Requires a decision without payloads, which this node asks for.
fn time_advances(world: &mut World, node: usize) -> Result<(), Broken> {
    let before = world.length();
    world.move_time(node)?;
    world.run_until(world.now + 16 * T0)?;
    require(world.length() > before, "the chain's time stands still")
}

/// Gives space to all nodes, and requires that each stores and executes a new payload.
fn reopens(world: &mut World) -> Result<(), Broken> {
    (0..4).for_each(|node| world.set_space(node, Space::Enough));
    world.run_until(world.now + 32 * T0)?;
    let before = Vec::from_iter((0..4).map(|node| written(world, node).payload_bytes));
    world.submit_sized(1, 100)?;
    world.run_until(world.now + 8 * T0)?;
    let has_stored = (0..4).all(|node| written(world, node).payload_bytes > before[node]);
    require(has_stored && world.all_final(), "a node with space has not caught up")
}

/// The leader's disk fills. It hands over and stores no more payloads, and the others go on.
///
/// # Errors
/// The rule that is broken.
pub fn leader_fills(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    world.set_space(0, Space::Low);
    world.run_until(world.now + T0 / 2)?;
    require(world.view() > View(0), "a leader without space keeps the lead")?;
    load(&mut world, &[0, 1, 2, 3], 1_000, 2 * SECOND)?;
    world.run_until(world.now + T0)?;
    require(written(&world, 1).payload_bytes == 3 * 200 * 1_000, "a quorum refused payloads")?;
    // After a restart, the node fetches certified records in bulk.
    world.stop(0, false);
    world.start(0)?;
    world.run_until(world.now + SECOND)?;
    require(written(&world, 0).payload_bytes == 0, "a full node stored payloads")?;
    reopens(&mut world)
}

/// One node falls far behind, and a second one fills. Space on the first does not reopen the ledger
/// before that node has caught up.
///
/// # Errors
/// The rule that is broken.
pub fn laggard_gets_space_first(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    world.set_space(3, Space::Low);
    load(&mut world, &[0], 1_000, 4 * SECOND)?;
    world.script = Some(Box::new(|(from, _), it| (from != 3 || !it.is_fetch()).then_some((0, it))));
    world.set_space(2, Space::Low);
    world.set_space(3, Space::Enough);
    world.run_until(world.now + 2 * SECOND)?;
    let is_open = |world: &World| [0, 1, 3].map(|it| admission(world, it) == Some(Admission::All));
    require(is_open(&world) == [false; 3], "payloads are accepted that no quorum can store")?;
    world.script = None;
    world.run_until(world.now + 32 * T0)?;
    require(is_open(&world) == [true; 3], "a quorum with space refuses payloads")?;
    reopens(&mut world)
}

/// Three disks fill under load. All four nodes refuse payloads, and still decide an erasure order,
/// the time, and a reconfiguration.
///
/// # Errors
/// The rule that is broken.
pub fn all_fill_under_load(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    load(&mut world, &[0, 1, 2, 3], 1_000, SECOND / 4)?;
    (0..4).try_for_each(|node| world.submit_sized(node, 100_000))?;
    world.run_until(world.now + seed % 5 * 100)?;
    (0..3).for_each(|node| world.set_space(node, Space::Low));
    world.run_until(world.now + 8 * T0)?;
    let before = written(&world, 3).payload_bytes;
    load(&mut world, &[0, 1, 2, 3], 1_000, SECOND / 4)?;
    require(written(&world, 3).payload_bytes == before, "a node with space accepted payloads")?;
    (0..4).try_for_each(|node| time_advances(&mut world, node))?;
    accepts_some_orders(&mut world)?;
    world.admin.plan.push_back(Change::SetParameters);
    world.run_until(world.now + 16 * T0)?;
    require(world.epoch() == Epoch(1), "a full ledger cannot reconfigure")?;
    reopens(&mut world)
}

/// Submits more erasure orders than the allowance has space for. All accepted ones are decided.
fn accepts_some_orders(world: &mut World) -> Result<(), Broken> {
    let (before, mut accepted) = (written(world, 0).payload_bytes, 0);
    for number in 0..u8::MAX {
        accepted += usize::from(admission(world, 3) == Some(Admission::Priority));
        let valid_until_ms = BEGINNING_MS + world.now / 1000 + 30_000;
        let (topic, data) = (Topic::new("creto.erasure").ok(), vec![1; 1_000]);
        world.submit_now(3, Payload { key: [number; 16], valid_until_ms, topic, data })?;
        world.run_until(world.now + 10_000)?;
    }
    require((100..200).contains(&accepted), "the allowance for erasure orders is wrong")?;
    let stored = written(world, 0).payload_bytes - before;
    require(stored == accepted * 1_000 && world.all_final(), "an accepted order is not final")
}

/// The leader ignores the others' full disks. It seals payloads, and empty vertices before them.
///
/// # Errors
/// The rule that is broken.
pub fn leader_floods(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    hide_full_disks_from_node_0(&mut world);
    (1..4).for_each(|node| world.set_space(node, Space::Low));
    world.run_until(world.now + T0)?;
    for _ in 0..200 {
        world.move_time(0)?;
        world.run_until(world.now + 10_000)?;
    }
    require(written(&world, 1).vertices <= 10, "empty vertices fill the reserve")?;
    load(&mut world, &[0], 50_000, 4 * SECOND)?;
    // A view change may add the cut that the leader and one follower have prepared.
    let most = LIMITS.drain_bytes + 4 * MAX_BODY;
    let is_bounded = (1..4).all(|node| written(&world, node).payload_bytes <= most);
    require(is_bounded, "a flood fills the reserve")?;
    time_advances(&mut world, 1)?;
    world.script = None;
    reopens(&mut world)
}

/// Node 3 fills, and misses about so many bytes of each of these lanes. Nodes 1 and 2 then fill
/// too, and node 0 uses up their allowances.
fn fill_in_turn(world: &mut World, lanes: &[usize], missed_bytes: usize) -> Result<(), Broken> {
    hide_full_disks_from_node_0(world);
    world.set_space(3, Space::Low);
    load(world, lanes, missed_bytes / 50, SECOND / 2)?;
    world.run_until(world.now + T0)?;
    (1..3).for_each(|node| world.set_space(node, Space::Low));
    load(world, &[0], 50_000, SECOND)?;
    // Node 3 fetches a lane again only after its backoff.
    world.run_until(world.now + 30 * SECOND)
}

fn is_behind(world: &World, node: usize) -> bool {
    world.machines[node].engine.as_ref().is_none_or(|engine| engine.executed() < world.length())
}

/// One disk fills a little earlier than the others. That node still executes what the full ledger
/// decides, because it could not prune while its chain time stood still.
///
/// # Errors
/// The rule that is broken.
pub fn one_fills_earlier(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    fill_in_turn(&mut world, &[0], LIMITS.drain_bytes / 4)?;
    time_advances(&mut world, 1)?;
    require(!is_behind(&world, 3), "a full ledger leaves a full node behind")?;
    require(written(&world, 3).payload_bytes > LIMITS.drain_bytes, "the scene is wrong")?;
    world.script = None;
    reopens(&mut world)
}

/// One disk fills long before the others. That node stores the allowances of three lanes and the
/// shared one, and then stays behind.
///
/// # Errors
/// The rule that is broken.
pub fn one_fills_much_earlier(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    fill_in_turn(&mut world, &[0, 1, 2], 3 * LIMITS.drain_bytes)?;
    let stored = written(&world, 3).payload_bytes;
    require(stored <= 4 * (LIMITS.drain_bytes + MAX_BODY), "catching up fills the reserve")?;
    require(stored > 3 * LIMITS.drain_bytes && is_behind(&world, 3), "the scene is wrong")?;
    world.script = None;
    reopens(&mut world)
}

/// Three nodes prepare a cut. Before any COMMIT arrives, the leader dies and the other disks fill.
/// Node 3 lacks the payload, and has no allowance left. The next view needs its vote all the same.
///
/// # Errors
/// The rule that is broken.
pub fn quorum_fills_before_commit(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    world.machines[3].limits.drain_bytes = 0;
    world.stop(3, false);
    world.script = Some(Box::new(|_, message| {
        let is_commit = matches!(&message, Message::Vote(it) if it.ballot.phase == Phase::Commit);
        (!is_commit).then_some((0, message))
    }));
    world.submit_sized(0, 1_000)?;
    world.run_until(world.now + T0 * 3 / 4)?;
    require(world.length().0 == 0 && written(&world, 1).payload_bytes > 0, "the scene is wrong")?;
    world.stop(0, false);
    (1..4).for_each(|node| world.set_space(node, Space::Low));
    world.start(3)?;
    world.run_until(world.now + 4 * T0)?;
    world.script = None;
    world.admin.plan.push_back(Change::SetParameters);
    world.run_until(world.now + 64 * T0)?;
    require(world.epoch() == Epoch(1), "a prepared cut blocks a reconfiguration")?;
    world.start(0)?;
    reopens(&mut world)
}

/// The leader falls below its floor, and restarts there. It writes nothing, and the others go on.
///
/// # Errors
/// The rule that is broken.
pub fn floor(seed: u64, protocol: u32) -> Result<(), Broken> {
    let mut world = started(seed, protocol)?;
    load(&mut world, &[0, 1], 1_000, SECOND / 4)?;
    world.set_space(0, Space::Exhausted);
    let (before, length) = (written(&world, 0), world.length());
    load(&mut world, &[0, 1], 1_000, SECOND)?;
    world.stop(0, false);
    world.start(0)?;
    time_advances(&mut world, 1)?;
    require(written(&world, 0) == before, "a node wrote below its floor")?;
    require(world.length().0 > length.0 + 10, "one full disk stopped the ledger")?;
    reopens(&mut world)
}

/// Plays a random scenario whose disks also fill and empty at random, until its faults end.
///
/// # Errors
/// The rule that is broken.
pub fn with_random_disks(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::of_seed(seed));
    let (mut rng, machines) = (Rng::new(seed ^ 0xD15C), world.machines.len());
    let trouble = world.scenario.trouble;
    // These scenarios require that nobody blames a correct leader, and a full one resigns.
    while !world.scenario.stable_leader && world.now + 200_000 < trouble {
        world.run_until(world.now + rng.below(200_000))?;
        let space = rng.pick(&[Space::Enough, Space::Low, Space::Low, Space::Exhausted]);
        world.set_space(rng.index(machines), space);
    }
    (0..machines).for_each(|node| world.set_space(node, Space::Enough));
    world.run().map(drop)
}
