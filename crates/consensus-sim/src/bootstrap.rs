//! When a node prefers a snapshot although its peers have every record, and when it must not.

use crate::{
    byzantine::Strategy,
    invariants::Broken,
    pruning::{NODE, has_first_record, with_attacker, without_retention},
    scenario::Scenario,
    world::World,
};
use cretoai_types::{PROTOCOL_2, Sequence};

/// The time by which the members serve a snapshot, in microseconds.
const SERVED: u64 = 64_400_000;

/// A chain that nobody prunes. [`NODE`] has a real node's defaults, with a lower threshold.
fn unpruned(scenario: Scenario, protocol: u32) -> World {
    let mut world = without_retention(Scenario { absence: None, protocol, ..scenario });
    world.machines[NODE].limits.initial_replay = Some(4);
    world
}

/// A member loses its volume, and for odd seeds its first requests as well. Its replacement starts
/// from a snapshot exactly if the protocol lets it backfill.
///
/// # Errors
/// The rule that is broken.
pub fn replacement(seed: u64, protocol: u32) -> Result<(), Broken> {
    let scenario = with_attacker(seed, &[Strategy::ForgeSnapshots]);
    let mut world =
        unpruned(Scenario { payloads: 300, trouble: SERVED + 3_000_000, ..scenario }, protocol);
    world.run_until(SERVED)?;
    world.lose_volume(NODE)?;
    if seed % 2 == 1 {
        world.isolate(NODE);
        world.run_until(SERVED + 2_000_000)?;
        world.rejoin(NODE);
    }
    world.run()?;
    match (world.machines[NODE].disk.joined().is_some(), protocol >= PROTOCOL_2) {
        (false, true) => Err("snapshot: the replacement replayed the whole chain".into()),
        (true, false) => Err("history: a node that cannot backfill took a snapshot".into()),
        _ => Ok(()),
    }
}

/// A member with records falls far behind. It replays, although it was allowed a snapshot at an
/// earlier sequence.
///
/// # Errors
/// The rule that is broken.
pub fn laggard(seed: u64) -> Result<(), Broken> {
    let mut world = unpruned(Scenario::with_absence(4, seed, NODE), PROTOCOL_2);
    world.run_until(200_000)?;
    allow_snapshot(&mut world, |executed| executed);
    world.run_until(500_000)?;
    world.isolate(NODE);
    world.run_until(SERVED)?;
    world.rejoin(NODE);
    world.run()?;
    if has_first_record(&world) { Ok(()) } else { Err("history: it took a snapshot".into()) }
}

/// The others have pruned. The node rejoins without a restart once an operator names its sequence.
///
/// # Errors
/// The rule that is broken.
pub fn rejoin(seed: u64) -> Result<(), Broken> {
    let mut world = without_retention(Scenario::with_absence(4, seed, NODE));
    world.run_until(SERVED + 2_000_000)?;
    allow_snapshot(&mut world, Sequence::next);
    world.run_until(SERVED + 8_000_000)?;
    if !has_first_record(&world) {
        return Err("history: the permission for another sequence deleted the records".into());
    }
    allow_snapshot(&mut world, |executed| executed);
    world.run().map(drop)
}

fn allow_snapshot(world: &mut World, at: fn(Sequence) -> Sequence) {
    if let Some(engine) = &mut world.machines[NODE].engine {
        engine.allow_snapshot(at(engine.executed()));
    }
}
