//! A member returns after the others have pruned the records that it lacks.

use crate::{byzantine::Strategy, invariants::Broken, scenario::Scenario, world::World};
use cretoai_consensus::Engine;
use cretoai_types::{NodeId, Sequence};

/// The member that is absent.
pub(crate) const NODE: usize = 3;
/// The member that it asks first. As an attacker, even one without a strategy, it does not prune.
const FIRST_ASKED: usize = 1;

pub(crate) fn with_attacker(seed: u64, strategies: &[Strategy]) -> Scenario {
    let attacker = (NodeId(FIRST_ASKED as u32), strategies.iter().copied().collect());
    Scenario { attackers: [attacker].into(), ..Scenario::with_absence(4, seed, NODE) }
}

fn installs_at_most(most: u64, scenario: Scenario) -> Result<(), Broken> {
    match World::new(scenario).run()?.snapshots {
        snapshots if (1..=most).contains(&snapshots) => Ok(()),
        snapshots => Err(format!("snapshot: {snapshots} were installed, not 1 to {most}")),
    }
}

/// The correct members report where their records begin, and the attacker serves an older snapshot.
/// The node does not install it.
///
/// # Errors
/// The rule that is broken.
pub fn old_snapshot(seed: u64) -> Result<(), Broken> {
    installs_at_most(1, with_attacker(seed, &[Strategy::OldSnapshots]))
}

/// The attacker is among those that report, so its old snapshots look useful. The node installs one
/// of them at most.
///
/// # Errors
/// The rule that is broken.
pub fn old_snapshots(seed: u64) -> Result<(), Broken> {
    installs_at_most(2, with_attacker(seed, &[Strategy::OldSnapshots, Strategy::FeignPruning]))
}

/// A world in which the absent member has no retention.
pub(crate) fn without_retention(scenario: Scenario) -> World {
    let mut world = World::new(scenario);
    let limits = &mut world.machines[NODE].limits;
    (limits.keeps_history, limits.replayed) = (true, None);
    world
}

pub(crate) fn has_first_record(world: &World) -> bool {
    world.machines[NODE].disk.chain_hash(Sequence(1)).is_some()
}

/// A node without retention keeps its records and reports why it is behind, whether it was down
/// (even seeds) or cut off (odd ones). It joins once `max_replay` or retention allows it.
///
/// # Errors
/// The rule that is broken.
pub fn archive_node(seed: u64) -> Result<(), Broken> {
    let mut scenario = Scenario::with_absence(4, seed, NODE);
    let (end, was_down) = (scenario.trouble, seed.is_multiple_of(2));
    scenario.absence.take_if(|_| !was_down);
    let mut world = without_retention(scenario);
    if !was_down {
        world.run_until(200_000)?;
        world.isolate(NODE);
        world.run_until(end - 1)?;
        (0..NODE).for_each(|node| world.machines[node].disk.prune());
    }
    world.run_until(end + 8_000_000)?;
    if !has_first_record(&world) {
        return Err("history: a node without retention deleted its records".into());
    }
    let machine = &mut world.machines[NODE];
    if machine.engine.as_ref().and_then(Engine::join_blocked).is_none() {
        return Err("history: a node that waits for an operator does not report it".into());
    }
    if was_down {
        machine.limits.replayed = Some(1);
        world.stop(NODE, false);
        world.start(NODE)?;
    } else {
        machine.engine.iter_mut().for_each(|engine| engine.keep_history(false));
    }
    world.run().map(drop)
}

/// Two members have pruned and the third has not. A node without retention replays from that one.
///
/// # Errors
/// The rule that is broken.
pub fn two_archive_nodes(seed: u64) -> Result<(), Broken> {
    let mut world = without_retention(with_attacker(seed, &[]));
    world.run()?;
    if has_first_record(&world) { Ok(()) } else { Err("history: it took a snapshot".into()) }
}

/// An empty node without retention gets the first records from a member that then prunes as well.
/// They are no history to keep, and the node joins.
///
/// # Errors
/// The rule that is broken.
pub fn empty_node(seed: u64) -> Result<(), Broken> {
    let mut scenario = Scenario { payloads: 300, ..with_attacker(seed, &[]) };
    scenario.absence.iter_mut().for_each(|absence| absence.from = 0);
    let (back, deadline) =
        (scenario.absence.map_or(0, |it| it.until), scenario.trouble + 2_000_000);
    let mut world = without_retention(scenario);
    world.run_until(back)?;
    while !has_first_record(&world) {
        if world.now > deadline {
            return Err("records: the member that has them served none".into());
        }
        world.run_until(world.now + 50)?;
    }
    world.machines[FIRST_ASKED].disk.prune();
    match world.run()?.snapshots {
        0 => Err("snapshot: the empty node replayed the whole chain".into()),
        _ => Ok(()),
    }
}
