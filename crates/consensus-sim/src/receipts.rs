//! Checkpoints that a waiting receipt triggers.

use crate::{
    byzantine::Strategy, invariants::Broken, network::Weather, scenario::Scenario, world::World,
};
use cretoai_consensus::{Engine, Message};
use cretoai_types::{
    Certificate, MAX_FOLLOWING, NodeId, PROTOCOL_2, Parameters, Phase, Proof, Sequence,
};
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
        // The first decision waits for the PREPARE of the member that is down.
        world.run_until(world.now + 15 * DELAY)?;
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

/// All decisions are fast, so none proves a receipt, and no quorum rests at a sequence. A request
/// is served within a second at any rate and distance, and the checkpoints end with it.
///
/// # Errors
/// The rule that is broken.
pub fn under_load(seed: u64) -> Result<(), Broken> {
    let parameters =
        Parameters { checkpoint_interval: 512, window: 1_024, ..Parameters::default() };
    for (delay, gap) in
        [(300, 2_000), (300, 20_000), (300, 30_000), (10_000, 5_000), (75_000, 10_000)]
    {
        let weather = Weather::exactly(delay);
        let mut world = cluster(Scenario { parameters, weather, ..Scenario::lan(4, seed, 0, 0) })?;
        let load = |world: &mut World, micros: u64| {
            (0..micros / gap).try_for_each(|number| {
                world.submit_sized(number as usize % 4, 100)?;
                world.run_until(world.now + gap)
            })
        };
        load(&mut world, 600_000)?;
        let executed = world.machines[2].engine.as_ref().map(Engine::executed).unwrap_or_default();
        world.request_receipt(2)?;
        load(&mut world, 700_000)?;
        let served = stable(&world, 2);
        load(&mut world, 500_000)?;
        if served < executed || stable(&world, 2) != served {
            return Err(format!(
                "receipt: {executed} was requested at a delay of {delay} us and a gap of {gap} us, \
                 and {served} and then {} were stable",
                stable(&world, 2)
            ));
        }
    }
    Ok(())
}

/// A member replays a long chain from a peer that serves only fast certificates. It stops while the
/// next checkpoint can still prove the first record, and goes on once it hears a correct peer.
///
/// # Errors
/// The rule that is broken.
pub fn withheld_checkpoints(seed: u64) -> Result<(), Broken> {
    const RECORDS: u64 = MAX_FOLLOWING as u64 * 2 / 3;
    let attackers = [(NodeId(1), [Strategy::CommitRanges].into())].into();
    let mut world = cluster(Scenario { seed, attackers, ..Scenario::calm(4, 100) })?;
    world.copy_volume(3);
    while world.length().0 < RECORDS {
        world.submit_sized(0, 10)?;
        world.run_until(world.now + 6_000)?;
    }
    world.script = Some(Box::new(|(from, to), message| {
        let is_withheld = match &message {
            Message::Records { proof: Proof::Commit(Certificate { phase, .. }), .. } => {
                *phase == Phase::Commit
            }
            Message::Stable(_) | Message::Records { .. } | Message::Ranges { .. } => true,
            _ => false,
        };
        (to != 3 || (from == 1 && !is_withheld)).then_some((0, message))
    }));
    world.machines[3].limits.replayed = None;
    world.restore_volume()?;
    let mut replayed = (Sequence(0), None);
    while Some(replayed.0) != replayed.1 {
        world.run_until(world.now + 2_000_000)?;
        replayed = (world.machines[3].disk.newest(), Some(replayed.0));
    }
    world.script = None;
    world.run_until(world.now + 2_000_000)?;
    let (replayed, last) = (replayed.0.0, world.machines[3].disk.newest().0);
    match (RECORDS * 7 / 8..RECORDS - 32).contains(&replayed) && last >= RECORDS {
        true => Ok(()),
        false => Err(format!("receipt: {replayed} records without a checkpoint, and then {last}")),
    }
}
