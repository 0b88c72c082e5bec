//! Several wrong clocks at once, on a chain of protocol 2. Member 0 leads the first view.

use crate::{invariants::Broken, machine::BEGINNING_MS, scenario::Scenario, world::World};
use cretoai_consensus::Message;
use cretoai_types::{PROTOCOL_2, Sequence};
use std::ops::Range;

const SECOND: u64 = 1_000_000;
const DAY_MS: i64 = 86_400_000;

/// An idle chain of `n` members, of which at most three run.
fn idle(n: usize, seed: u64) -> Result<World, Broken> {
    let mut world = World::new(Scenario { protocol: PROTOCOL_2, ..Scenario::lan(n, seed, 0, 0) });
    world.run_until(SECOND / 2)?;
    (3..n).for_each(|node| world.stop(node, false));
    Ok(world)
}

fn set_clocks(world: &mut World, nodes: Range<usize>, skew_ms: i64) {
    world.machines[nodes].iter_mut().for_each(|machine| machine.skew_ms = skew_ms);
}

/// Restarts nodes with their clocks a day ahead, so that they see no leap.
fn restart_ahead(world: &mut World, mut nodes: Range<usize>) -> Result<(), Broken> {
    nodes.clone().for_each(|node| world.stop(node, false));
    set_clocks(world, nodes.clone(), DAY_MS);
    nodes.try_for_each(|node| world.start(node))?;
    world.run_until(world.now + SECOND)
}

/// Asks for a decision, and runs for so many seconds.
fn request(world: &mut World, seconds: u64) -> Result<(), Broken> {
    world.move_time(0)?;
    world.run_until(world.now + seconds * SECOND)
}

/// Expects the first decision within 15 s. Returns whether it is dated a day ahead.
fn first_decision(mut world: World) -> Result<bool, Broken> {
    request(&mut world, 15)?;
    let engine = world.machines[0].engine.as_ref().filter(|it| it.executed() > Sequence(0));
    let engine = engine.ok_or("liveness: no decision within 15 s")?;
    Ok(engine.time_ms() > BEGINNING_MS + DAY_MS.unsigned_abs() / 2)
}

fn expect_correct_time(world: World) -> Result<(), Broken> {
    if first_decision(world)? { Err("time: a record is from the future".into()) } else { Ok(()) }
}

/// Two clocks are a day ahead for `seconds`, while the third running member is down or not. Once
/// they are corrected, the chain decides at the right time.
///
/// # Errors
/// The rule that is broken.
pub fn two_ahead(n: usize, seed: u64, seconds: u64, is_third_down: bool) -> Result<(), Broken> {
    let mut world = idle(n, seed)?;
    restart_ahead(&mut world, 0..2)?;
    if is_third_down {
        world.stop(2, false);
        world.run_until(world.now + SECOND)?;
    }
    request(&mut world, seconds)?;
    set_clocks(&mut world, 0..2, 0);
    if is_third_down {
        world.start(2)?;
    }
    expect_correct_time(world)
}

/// The clocks of a quorum are ahead, and only two members vote. Their proposal may have been
/// decided, so the chain takes it instead of halting for a day.
///
/// # Errors
/// The rule that is broken.
pub fn attested_candidate(seed: u64) -> Result<(), Broken> {
    let mut world = idle(4, seed)?;
    restart_ahead(&mut world, 0..3)?;
    let spared = (world.leader().0 as usize + 1) % 3;
    world.script = Some(Box::new(move |(_, to), message| {
        (to != spared || !matches!(message, Message::PrePrepare { .. })).then_some((0, message))
    }));
    world.move_time(0)?;
    world.run_until(world.now + SECOND / 10)?;
    set_clocks(&mut world, 0..3, 0);
    world.script = None;
    if first_decision(world)? { Ok(()) } else { Err("scene: there was no candidate".into()) }
}

/// All clocks leap a year ahead, and return after 20 s. Nobody signs that time.
///
/// # Errors
/// The rule that is broken.
pub fn brief_leap(n: usize, seed: u64) -> Result<(), Broken> {
    let mut world = idle(n, seed)?;
    set_clocks(&mut world, 0..n, 365 * DAY_MS);
    request(&mut world, 20)?;
    set_clocks(&mut world, 0..n, 0);
    expect_correct_time(world)
}

/// All machines resume after a day of suspension. The chain goes on, and backdates nothing.
///
/// # Errors
/// The rule that is broken.
pub fn resume(n: usize, seed: u64) -> Result<(), Broken> {
    let mut world = idle(n, seed)?;
    set_clocks(&mut world, 0..n, DAY_MS);
    request(&mut world, 25)?;
    let has_waited = world.length() == Sequence(0);
    if first_decision(world)? && has_waited { Ok(()) } else { Err("time: wrong date".into()) }
}
