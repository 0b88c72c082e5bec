//! Checkpoints that a waiting receipt triggers.

use crate::{invariants::Broken, scenario::Scenario, world::World};
use cretoai_consensus::Engine;
use cretoai_types::{PROTOCOL_2, Parameters, Sequence};
use std::collections::BTreeSet;

fn stable(world: &World, node: usize) -> Sequence {
    world.machines[node].engine.as_ref().map(Engine::stable).unwrap_or_default()
}

fn cluster(scenario: Scenario) -> Result<World, Broken> {
    let mut world = World::new(Scenario { protocol: PROTOCOL_2, ..scenario });
    world.run_until(400_000)?;
    Ok(world)
}

/// On a quiet chain the checkpoint is stable two message delays after the request, even while one
/// member is down.
///
/// # Errors
/// The rule that is broken.
pub fn quiet_chain(seed: u64) -> Result<(), Broken> {
    const DELAY: u64 = 2_000;
    let mut world = cluster(Scenario { seed, ..Scenario::calm(4, DELAY) })?;
    world.stop(3, false);
    for sequence in 1..=6 {
        let node = (seed + sequence) as usize % 3;
        world.submit_sized(node, 100)?;
        world.run_until(world.now + 4 * DELAY)?;
        world.request_receipt(node)?;
        world.run_until(world.now + 2 * DELAY)?;
        if stable(&world, node) != Sequence(sequence) {
            return Err(format!("receipt: sequence {sequence} has no checkpoint"));
        }
        world.run_until(world.now + 100_000)?;
    }
    Ok(())
}

/// A receipt is requested after each of 100 decisions in a second. Checkpoints stay rare, and the
/// last request is still served.
///
/// # Errors
/// The rule that is broken.
pub fn many_requests(seed: u64) -> Result<(), Broken> {
    let mut world = cluster(Scenario { seed, ..Scenario::calm(4, 500) })?;
    let mut checkpoints = BTreeSet::new();
    for number in 0..100 {
        world.submit_sized(number % 4, 100)?;
        world.run_until(world.now + 5_000)?;
        world.request_receipt(1)?;
        world.run_until(world.now + 5_000)?;
        checkpoints.insert(stable(&world, 1));
    }
    world.run_until(world.now + 60_000)?;
    if checkpoints.len() > 30 || stable(&world, 1) != world.length() {
        let (count, stable) = (checkpoints.len(), stable(&world, 1));
        return Err(format!("receipt: {count} checkpoints in a second, the last at {stable}"));
    }
    Ok(())
}

/// A member with a stalled disk receives the checkpoints of the interval and the requested ones of
/// the next sequence in one turn. It stores the certificate of the interval.
///
/// # Errors
/// The rule that is broken.
pub fn stalled_member(seed: u64) -> Result<(), Broken> {
    let parameters = Parameters { checkpoint_interval: 4, window: 16, ..Parameters::default() };
    let mut world = cluster(Scenario { seed, parameters, ..Scenario::calm(4, 500) })?;
    for sequence in 1..=5 {
        world.machines[3].slow_disk = if sequence == 4 { 40_000 } else { 0 };
        world.submit_sized(0, 100)?;
        world.run_until(world.now + 10_000)?;
    }
    world.request_receipt(0)?;
    world.run_until(world.now + 60_000)?;
    match (world.machines[3].disk.checkpoint_from(Sequence(1)), stable(&world, 3)) {
        (Some(Sequence(4)), Sequence(5)) => Ok(()),
        (first, stable) => {
            Err(format!("checkpoint: the first is {first:?}, and {stable} is stable"))
        }
    }
}
