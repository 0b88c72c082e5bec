//! Catching up from peers that have dropped the signatures of their certified vertices.

use crate::{
    byzantine::Strategy,
    invariants::Broken,
    scenario::{Change, Scenario},
    world::World,
};
use cretoai_consensus::engine::Role;
use cretoai_types::{Epoch, GENESIS_PROTOCOL, NodeId, PROTOCOL_2, Parameters};

/// The member that falls behind.
const NODE: usize = 3;
/// Less than the 10 s after which a node drops records that it cannot execute, microseconds.
const DEADLINE: u64 = 4_000_000;

/// An idle LAN whose members replay everything.
fn cluster(scenario: Scenario) -> Result<World, Broken> {
    let mut world = World::new(scenario);
    world.machines.iter_mut().for_each(|machine| machine.limits.replayed = None);
    for node in 0..world.machines.len() {
        world.start(node)?;
    }
    world.run_until(400_000)?;
    Ok(world)
}

fn lan(seed: u64, protocol: u32) -> Scenario {
    Scenario { protocol, parameters: Parameters::default(), ..Scenario::lan(4, seed, 0, 0) }
}

/// Makes one decision after the other, with the vertices of the first `authors` members.
fn decide(world: &mut World, decisions: usize, authors: usize) -> Result<(), Broken> {
    for number in 0..decisions {
        world.submit_sized(number % authors, 100)?;
        world.run_until(world.now + 15_000)?;
    }
    Ok(())
}

/// Waits for the checkpoint of the pause, and compacts on every member but one.
fn compact_others(world: &mut World) -> Result<(), Broken> {
    world.run_until(world.now + 1_500_000)?;
    (0..NODE).for_each(|node| world.compact(node));
    match (0..NODE).all(|node| world.machines[node].disk.unsigned() > 0) {
        true => Ok(()),
        false => Err("compaction: a member kept all signatures".into()),
    }
}

/// Restarts the member that is behind. It catches up, and then the chain needs its votes and lane.
fn catches_up(world: &mut World) -> Result<(), Broken> {
    world.start(NODE)?;
    world.run_until(world.now + DEADLINE)?;
    if !world.all_final() || world.machines[NODE].disk.unsigned() == 0 {
        return Err("catch-up: a member did not replay the compacted records".into());
    }
    // Its peers ask it for their newest signatures, before and after its own restart.
    for node in [0, 2, NODE, 0] {
        world.stop(node, false);
        world.start(node)?;
        world.run_until(world.now + 400_000)?;
    }
    world.stop(1, false);
    let before = world.length();
    world.submit_sized(NODE, 100)?;
    world.run_until(world.now + DEADLINE)?;
    match world.length() > before {
        true => Ok(()),
        false => Err("liveness: a member that replayed unsigned vertices cannot continue".into()),
    }
}

/// A member misses many decisions. One of its peers follows these strategies.
///
/// # Errors
/// The rule that is broken.
pub fn absent_member(seed: u64, strategies: &[Strategy]) -> Result<(), Broken> {
    let attacker = (NodeId(seed as u32 % 3), strategies.iter().copied().collect());
    let mut world = cluster(Scenario { attackers: [attacker].into(), ..lan(seed, PROTOCOL_2) })?;
    decide(&mut world, 4, 4)?;
    world.stop(NODE, true);
    for _ in 0..30 {
        // Some records have several vertices, so that a response can end within one.
        (0..NODE).try_for_each(|node| world.submit_sized(node, 100))?;
        decide(&mut world, 2, NODE)?;
    }
    compact_others(&mut world)?;
    catches_up(&mut world)
}

/// A member stops under protocol 1. The chain passes through more epochs than one response proves,
/// is raised, and compacts all of them.
///
/// # Errors
/// The rule that is broken.
pub fn across_the_raise(seed: u64) -> Result<(), Broken> {
    let mut world = cluster(lan(seed, GENESIS_PROTOCOL))?;
    world.stop(NODE, true);
    decide(&mut world, 20, NODE)?;
    let earlier = std::iter::repeat_n(Change::RotateAdmins, seed as usize % 2 * 9);
    world.admin.plan.extend(earlier.chain([Change::Upgrade]));
    change(&mut world)?;
    decide(&mut world, 20, NODE)?;
    compact_others(&mut world)?;
    catches_up(&mut world)
}

/// Runs until the admin's plan is executed.
fn change(world: &mut World) -> Result<(), Broken> {
    let deadline = world.now + 30_000_000;
    while !world.admin.is_done() {
        if world.now > deadline {
            return Err("liveness: the reconfigurations were not executed".into());
        }
        world.run_until(world.now + 50_000)?;
    }
    world.run_until(world.now + 500_000)
}

/// A volume is restored from an older copy after all peers have compacted and restarted. With
/// `next_epoch` they hold no signature of it that `Recall` could return.
///
/// # Errors
/// The rule that is broken.
pub fn stale_volume(seed: u64, next_epoch: bool) -> Result<(), Broken> {
    let mut world = cluster(lan(seed, PROTOCOL_2))?;
    decide(&mut world, 4, 4)?;
    world.copy_volume(NODE);
    decide(&mut world, 20, 4)?;
    world.stop(NODE, true);
    decide(&mut world, 6, NODE)?;
    if next_epoch {
        world.admin.plan.push_back(Change::RotateAdmins);
        change(&mut world)?;
    }
    compact_others(&mut world)?;
    for node in 0..NODE {
        world.stop(node, false);
        world.start(node)?;
    }
    world.run_until(world.now + 500_000)?;
    if world.epoch() != Epoch(next_epoch.into()) {
        return Err(format!("epochs: the chain is in epoch {}", world.epoch()));
    }
    world.restore_volume()?;
    let deadline = world.now + DEADLINE;
    // The admin replaces the key of a stale member.
    while world.role(NODE) != Some(Role::Stale) && world.admin.is_done() {
        if world.role(NODE) == Some(Role::Validator) || world.now > deadline {
            return Err("stale: a restored volume went unnoticed".into());
        }
        world.run_until(world.now + 200)?;
    }
    Ok(())
}
