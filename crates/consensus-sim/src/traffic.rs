//! What the decision budget and the heartbeats of protocol 2 save, and what they may not cost.

use crate::{
    byzantine::Strategy, invariants::Broken, latency::Load, network::Pair, scenario::Scenario,
    world::World,
};
use cretoai_consensus::Message;
use cretoai_types::{PROTOCOL_2, View};
use std::time::Duration;

/// 100 payloads a second within 10 decisions.
const STEADY: Load = Load { rate: 100, seconds: 30, max_decisions_per_second: 10, ..Load::DEFAULT };

/// Steady load shares decisions and vertices, at 15 KB for each payload. A lone payload after it
/// does not wait.
///
/// # Errors
/// The rule that is broken.
pub fn steady_load(seed: u64) -> Result<(), Broken> {
    let (cost, mut world) = STEADY.run(STEADY.scenario(4, seed))?;
    if cost.decisions > 306
        || cost.bytes > 15_000 * cost.payloads
        || cost.p90 > 130_000
        || cost.views > 0
    {
        return Err(format!("budget: {cost:?}"));
    }
    world.run_until(world.now + 200_000)?;
    let before = world.length();
    world.submit_sized(2, 100)?;
    world.run_until(world.now + 12_000)?;
    if world.length() > before { Ok(()) } else { Err("budget: a lone payload waited".into()) }
}

/// Three members allow one decision a second and the fourth has no budget. Vertices wait for most
/// of a second, and nobody blames the leader.
///
/// # Errors
/// The rule that is broken.
pub fn differing_budgets(seed: u64) -> Result<(), Broken> {
    let mut scenario = Load { max_decisions_per_second: 1, ..STEADY }.scenario(4, seed);
    scenario.decision_intervals.insert(seed as usize % 4, Duration::ZERO);
    let mut world = World::new(scenario);
    for step in 1..=100 {
        world.run_until(step * 100_000)?;
        world.move_time(step as usize % 4)?;
    }
    match (world.view(), world.length().0) {
        (View(0), 10..=15) => Ok(()),
        (view, decisions) => Err(format!("budget: view {view} after {decisions} decisions")),
    }
}

/// The members' overload intervals change twice a second, and differ. The leader follows them
/// without a stall, and nobody blames it.
///
/// # Errors
/// The rule that is broken.
pub fn changing_budgets(seed: u64) -> Result<(), Broken> {
    const ALL: [u64; 4] = [56; 4];
    const ROUNDS: [[u64; 4]; 7] =
        [ALL, [8, 8, 56, 8], [56, 24, 0, 40], [0, 0, 0, 56], ALL, [0, 56, 56, 0], [56, 56, 56, 0]];
    let mut world = World::new(Load::DEFAULT.scenario(4, seed));
    world.run_until(500_000)?;
    for intervals in ROUNDS.into_iter().cycle().take(2 * ROUNDS.len()) {
        for (index, ms) in intervals.into_iter().enumerate() {
            world.overload((index + seed as usize) % 4, Duration::from_millis(ms));
        }
        let before = world.length().0;
        for step in 0..250 {
            world.submit_sized(step % 4, 100)?;
            world.run_until(world.now + 2_000)?;
            // A payload may wait one interval to be sealed, and its vertex another.
            if since_proposal(&world) > 150_000 && world.length().0 > 0 {
                return Err(format!("stall: no proposal for 150 ms under {intervals:?}"));
            }
        }
        // Nine intervals, a burst, and the decisions that were under way.
        let (view, decisions) = (world.view(), world.length().0 - before);
        if view > View(0) || decisions < 4 || (intervals == ALL && decisions > 18) {
            return Err(format!("budget: view {view}, {decisions} decisions under {intervals:?}"));
        }
    }
    Ok(())
}

/// An interval of a second drops to 20 ms while vertices have waited for longer than T, and the
/// leader learns of it last. It speeds up at once, and nobody blames it for the earlier waits.
///
/// # Errors
/// The rule that is broken.
pub fn relaxed_budget(seed: u64) -> Result<(), Broken> {
    const STEP: u64 = 50_000;
    // Empty vertices are sealed at once, so they wait for most of an interval.
    let run = |world: &mut World, steps: u64| -> Result<(), Broken> {
        for _ in 0..steps {
            (0..4).try_for_each(|node| world.move_time(node))?;
            world.run_until(world.now + STEP)?;
        }
        Ok(())
    };
    let mut world = World::new(Load::DEFAULT.scenario(4, seed));
    world.run_until(500_000)?;
    (0..4).for_each(|node| world.overload(node, Duration::from_secs(1)));
    run(&mut world, 200)?;
    while !(650_000..650_000 + STEP).contains(&since_proposal(&world)) {
        if world.now > 13_000_000 {
            return Err("budget: the leader does not keep the overload interval".into());
        }
        run(&mut world, 1)?;
    }

    let (leader, before) = (world.leader().0 as usize, world.length().0);
    world.script = Some(Box::new(move |(_, to): Pair, message: Message| {
        let is_lost = to == leader && matches!(message, Message::Heartbeat(_));
        (!is_lost).then_some((0, message))
    }));
    (0..4).for_each(|node| world.overload(node, Duration::from_millis(20)));
    run(&mut world, 2)?;
    world.script = None;
    run(&mut world, 40)?;
    match (world.view(), world.length().0 - before) {
        (View(0), 20..) => Ok(()),
        (view, decisions) => Err(format!("budget: view {view}, {decisions} decisions in 2 s")),
    }
}

/// Every engine shows the longest interval that a quorum reports, and none under protocol 1.
///
/// # Errors
/// The rule that is broken.
pub fn imposed_interval(seed: u64) -> Result<(), Broken> {
    const ROUNDS: [([u64; 4], u64); 4] =
        [([56, 56, 0, 0], 0), ([56, 24, 0, 40], 24), ([56; 4], 56), ([0; 4], 0)];
    for protocol in [1, PROTOCOL_2] {
        let mut world = World::new(Load { protocol, ..Load::DEFAULT }.scenario(4, seed));
        world.run_until(500_000)?;
        for (reported, imposed) in ROUNDS {
            for (node, ms) in reported.into_iter().enumerate() {
                world.overload(node, Duration::from_millis(ms));
            }
            world.run_until(world.now + 500_000)?;
            let imposed = Duration::from_millis(if protocol == PROTOCOL_2 { imposed } else { 0 });
            let shown = [0, 1, 2, 3].map(|node| world.decision_interval(node));
            if shown != [Some(imposed); 4] {
                return Err(format!("budget: {shown:?} under {reported:?}, protocol {protocol}"));
            }
        }
    }
    Ok(())
}

/// The time since the newest proposal, microseconds.
fn since_proposal(world: &World) -> u64 {
    let newest = world.timeline.proposed.last_key_value();
    world.now.saturating_sub(newest.map_or(0, |(_, at)| *at))
}

/// A slow leader claims a budget that no correct member has. It is replaced.
///
/// # Errors
/// The rule that is broken.
pub fn claimed_budget(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        protocol: PROTOCOL_2,
        decision_intervals: [(0, Duration::from_secs(1))].into(),
        ..Scenario::led_by_an_attacker(seed, 10_000_000, 1_000, [Strategy::SlowLeader])
    });
    world.run_until(8_000_000)?;
    if world.view() > View(0) { Ok(()) } else { Err("slow: the leader was kept for 8 s".into()) }
}

/// After a decision the cluster returns to rare heartbeats, whose size does not grow with it.
///
/// # Errors
/// The rule that is broken.
pub fn idle_cluster(seed: u64) -> Result<(), Broken> {
    const NODES: u64 = 7;
    let load = Load { rate: 20, seconds: 1, ..Load::DEFAULT };
    let (_, mut world) = load.run(load.scenario(NODES as usize, seed))?;
    world.run_until(world.now + 2_000_000)?;
    world.network.sent = Some(0);
    world.run_until(world.now + 3_000_000)?;
    // Eleven heartbeats of about 100 bytes on each link.
    match world.network.sent.unwrap_or_default() / (NODES * (NODES - 1)) {
        ..1_200 => Ok(()),
        bytes => Err(format!("idle: {bytes} bytes on each link in 3 s")),
    }
}
