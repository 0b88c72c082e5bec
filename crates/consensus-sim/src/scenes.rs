//! Attacks whose harm shows in the middle of a run, not at its end. The tests play them, and so
//! does the hunt for the mutants that take the rules against them away.

use crate::{
    byzantine::Strategy,
    invariants::Broken,
    latency,
    machine::BEGINNING_MS,
    scenario::{Change, Scenario},
    world::World,
};
use cretoai_consensus::engine::{LONGEST_PACE, Role, Timing};
use cretoai_types::{Epoch, NodeId, Parameters, Payload, View};
use std::{collections::BTreeMap, ops::Range, time::Duration};

/// The member that the sleeper asks first for a snapshot when it is back. It asked the one before
/// it when it started.
const FIRST_ASKED: NodeId = NodeId(2);
/// A member that is cut off for a while.
const SLEEPER: usize = 3;
/// The bytes of a large payload.
const LARGE: usize = 120 * 1024;

/// The first leader decides everything, and each cut as late as it can without a timeout. It is
/// replaced.
///
/// # Errors
/// The rule that is broken.
pub fn slow_leader(seed: u64) -> Result<(), Broken> {
    let mut world =
        World::new(Scenario::led_by_an_attacker(seed, 10_000_000, 1_000, [Strategy::SlowLeader]));
    world.run_until(8_000_000)?;
    if world.view() == View(0) {
        return Err("slow: a leader that delays every decision was kept for 8 s".into());
    }
    Ok(())
}

/// A validator's key is rotated while its node holds one key at a time, as real nodes do. The node
/// stops voting when the epoch of the next key begins, and starts anew with that key and a store
/// that remembers no signature. From then on it votes after every start.
///
/// # Errors
/// The rule that is broken.
pub fn renewed_key(seed: u64) -> Result<(), Broken> {
    const NODE: usize = 3;
    let mut world = World::new(Scenario {
        changes: vec![Change::Rotate(NodeId(3))],
        ..Scenario::lan(4, seed, 13_000_000, 2_000)
    });
    let order = loop {
        match &world.admin.issued {
            Some(issued) => break issued.order.clone(),
            None if world.now > 7_000_000 => return Err("renewed: nothing was ordered".into()),
            None => world.run_until(world.now + 10_000)?,
        }
    };
    let next = world.machines[NODE].keys.pop();
    world.stop(NODE, false);
    world.start(NODE)?;
    world.reconfigure(0, order)?;
    while world.role(NODE) != Some(Role::Learner) {
        if world.now > 10_000_000 {
            return Err("renewed: the next epoch did not begin".into());
        }
        world.run_until(world.now + 10_000)?;
    }
    world.stop(NODE, false);
    world.machines[NODE].keys = next.into_iter().collect();
    world.machines[NODE].disk.hand_over();
    for starts in 1..=3 {
        world.start(NODE)?;
        world.run_until(world.now + 1_000_000)?;
        if world.role(NODE) != Some(Role::Validator) {
            let role = world.role(NODE);
            return Err(format!("renewed: after {starts} starts the next key makes it {role:?}"));
        }
        world.stop(NODE, false);
    }
    Ok(())
}

/// One member seals ten times as many payloads as the others take of a lane in a second. They
/// execute at the rate that the others bear, and all of them in the end.
///
/// # Errors
/// The rule that is broken.
pub fn gushing_lane(seed: u64) -> Result<(), Broken> {
    const PAYLOADS: u64 = 20_000;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.run_until(200_000)?;
    for number in 0..PAYLOADS {
        let mut key = [7; 16];
        key[..8].copy_from_slice(&number.to_le_bytes());
        let valid_until_ms = BEGINNING_MS + 30_000;
        world.submit_now(3, Payload { key, valid_until_ms, topic: None, data: vec![1] })?;
    }
    // Two seconds' worth is saved up, and one vertex may overdraw it.
    let executed = |world: &World| {
        let engine = world.machines[1].engine.as_ref();
        engine.map_or(0, |engine| engine.sizes().recent_payloads as u64)
    };
    world.run_until(1_200_000)?;
    let early = executed(&world);
    if early > PAYLOADS / 2 {
        return Err(format!("rate: {early} payloads of one lane were executed within a second"));
    }
    world.run_until(15_000_000)?;
    match executed(&world) {
        PAYLOADS => Ok(()),
        late => Err(format!("rate: only {late} of {PAYLOADS} payloads were ever executed")),
    }
}

/// An author keeps its lane from the leader, and sends it one vertex from far above the lane
/// instead, over and over. The leader has the lane from the others, and stays.
///
/// # Errors
/// The rule that is broken.
pub fn distracted_leader(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        attackers: BTreeMap::from([(NodeId(3), [Strategy::Distract].into())]),
        ..Scenario::lan(4, seed, 15_000_000, 600)
    });
    world.run_until(14_000_000)?;
    is_not_blamed(&world)
}

fn is_not_blamed(world: &World) -> Result<(), Broken> {
    match world.view() {
        View(0) => Ok(()),
        view => Err(format!("blame: view {view} was entered though the leader never failed")),
    }
}

/// An author shows its lane to the leader alone until it has used up the lane's rate there. What
/// the leader names costs the others nothing of theirs. Then the author shows its lane to the
/// others alone, as fast as they take it. The leader needs seconds to take as much, and stays.
///
/// # Errors
/// The rule that is broken.
pub fn starved_leader(seed: u64) -> Result<(), Broken> {
    const AUTHOR: usize = 3;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.machines.iter_mut().for_each(|machine| machine.limits.lane_bytes = 2 << 20);
    world.run_until(200_000)?;
    let (to_leader, to_others) = ((AUTHOR, 0), [(AUTHOR, 1), (AUTHOR, 2)]);
    to_others.iter().for_each(|pair| world.network.cut(*pair));
    // One payload at a time keeps the vertices small enough to be named ahead.
    for _ in 0..95 {
        let (length, deadline) = (world.length(), world.now + 100_000);
        world.submit_sized(AUTHOR, LARGE / 2)?;
        while world.length() == length && world.now < deadline {
            world.run_until(world.now + 1_000)?;
        }
    }
    to_others.iter().for_each(|pair| world.mend(*pair));
    world.network.cut(to_leader);
    submit_large(&mut world, AUTHOR, 34..78)?;
    world.run_until(5_000_000)?;
    is_not_blamed(&world)
}

/// Submits payloads, one every 3 ms. Of 2 MiB a second each takes 60 ms.
fn submit_large(world: &mut World, node: usize, numbers: Range<u8>) -> Result<(), Broken> {
    for number in numbers {
        let valid_until_ms = BEGINNING_MS + 30_000;
        let (key, data) = ([number; 16], vec![number; LARGE]);
        world.submit_now(node, Payload { key, valid_until_ms, topic: None, data })?;
        world.run_until(world.now + 3_000)?;
    }
    world.run_until(world.now + 50_000)
}

/// A member slept while the others sealed much, and its link takes 100 Mbit/s. It catches up, and
/// most of what its link brings is new.
///
/// # Errors
/// The rule that is broken.
pub fn narrow_link(seed: u64) -> Result<(), Broken> {
    const RATE: u64 = 12_500_000;
    const PAYLOADS: u8 = 40;
    const SEALED: u64 = 3 * PAYLOADS as u64 * LARGE as u64;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.machines[SLEEPER].limits.replayed = None;
    world.run_until(200_000)?;
    world.isolate(SLEEPER);
    for node in 0..SLEEPER {
        let first = node as u8 * PAYLOADS;
        submit_large(&mut world, node, first..first + PAYLOADS)?;
    }
    world.run_until(world.now + 1_000_000)?;
    world.network.narrow(SLEEPER, RATE);
    world.rejoin(SLEEPER);
    let back = world.now;
    let executed = |world: &World| {
        world.machines[SLEEPER].engine.as_ref().map(cretoai_consensus::Engine::executed)
    };
    while executed(&world) != Some(world.length()) {
        if world.now > back + 10_000_000 {
            return Err("link: a member on a link of 100 Mbit/s does not catch up".into());
        }
        world.run_until(world.now + 10_000)?;
    }
    match world.network.bytes(SLEEPER) {
        bytes if bytes <= 4 * SEALED => Ok(()),
        bytes => Err(format!("link: {bytes} bytes were sent to a member that lacked {SEALED}")),
    }
}

/// One member sends heartbeats, but takes 20 s to get to what it receives. The others send it few
/// copies of the vertex and the certificate that it lacks, and it catches up once it is fast again.
///
/// # Errors
/// The rule that is broken.
pub fn starved_member(seed: u64) -> Result<(), Broken> {
    const STARVED: usize = 3;
    const MOST_BYTES: u64 = 1_000_000;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.run_until(200_000)?;
    (0..STARVED).for_each(|other| world.network.slow((other, STARVED), 20_000_000));
    world.submit_sized(0, 100)?;
    world.run_until(4_000_000)?;
    // Only a narrow link counts its bytes.
    world.network.narrow(STARVED, u64::MAX);
    world.run_until(9_000_000)?;
    let bytes = world.network.bytes(STARVED);
    if bytes > MOST_BYTES {
        return Err(format!("copies: a starved member was sent {bytes} bytes within 5 s"));
    }
    world.network.heal();
    world.run_until(12_000_000)?;
    let executed = world.machines[STARVED].engine.as_ref().map(|engine| engine.executed());
    if executed != Some(world.length()) {
        return Err(format!("repair: the member is still at {executed:?} after 3 s"));
    }
    Ok(())
}

/// One member is down, so every decision needs the one whose link takes 10 Mbit/s. What clients
/// submit is four fifths of that, and the member has each vertex soon after it was sealed.
///
/// # Errors
/// The rule that is broken.
pub fn needed_on_a_slow_link(seed: u64) -> Result<(), Broken> {
    const RATE: u64 = 1_250_000;
    const ROUNDS: u8 = 10;
    const PAYLOADS: u8 = 2;
    const DOWN: usize = 2;
    const NEEDED: usize = 3;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.run_until(200_000)?;
    world.stop(DOWN, false);
    world.network.narrow(NEEDED, RATE);
    for round in 0..ROUNDS {
        for node in 0..2 {
            let first = (2 * round + node) * PAYLOADS;
            submit_large(&mut world, node.into(), first..first + PAYLOADS)?;
        }
        world.run_until(world.now + 400_000)?;
    }
    let submitted = world.now;
    let executed = |world: &World| {
        let engine = world.machines[NEEDED].engine.as_ref();
        engine.map_or(0, |engine| engine.sizes().recent_payloads)
    };
    while executed(&world) < usize::from(2 * ROUNDS * PAYLOADS) {
        if world.now > submitted + 10_000_000 {
            let executed = executed(&world);
            return Err(format!("copies: only {executed} payloads were executed within 10 s"));
        }
        world.run_until(world.now + 10_000)?;
    }
    Ok(())
}

/// An author seals a burst that is more than the others take of a lane at once. They refuse a
/// vertex, and all later ones lack their parents. The lane goes on at its rate all the same.
///
/// # Errors
/// The rule that is broken.
pub fn refused_vertices(seed: u64) -> Result<(), Broken> {
    const AUTHOR: usize = 3;
    /// The others take half of them at once, and the rest in two seconds.
    const PAYLOADS: u8 = 70;
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.machines.iter_mut().for_each(|machine| machine.limits.lane_bytes = 2 << 20);
    world.run_until(200_000)?;
    submit_large(&mut world, AUTHOR, 0..PAYLOADS)?;
    world.run_until(world.now + 4_000_000)?;
    let engine = world.machines[AUTHOR].engine.as_ref();
    match engine.map_or(0, |engine| engine.sizes().recent_payloads) {
        executed if executed == usize::from(PAYLOADS) => Ok(()),
        executed => Err(format!("gap: {executed} of {PAYLOADS} payloads executed within 4 s")),
    }
}

/// The leader proposes at the longest pace, and a decision takes a fraction of it. Half of the
/// payloads are final within that pace and a little more.
///
/// # Errors
/// The rule that is broken.
pub fn pausing_leader(seed: u64) -> Result<(), Broken> {
    let waited = Duration::from_micros(latency::measure(seed, 500, 1, LONGEST_PACE)?.p50);
    if waited > LONGEST_PACE * 5 / 4 {
        return Err(format!("pause: half of the payloads waited for {waited:?} or longer"));
    }
    Ok(())
}

/// Four nodes on busy processors, whose writes take from almost no time to a quarter of the pace.
/// They have been under load for half a second, and it goes on for as long again.
fn on_busy_processors(seed: u64) -> Result<World, Broken> {
    let mut world = World::new(Scenario {
        parameters: Parameters::default(),
        slowed_to: LONGEST_PACE,
        fsync: (200, 4_000),
        payload_bytes: 10,
        ..Scenario::lan(4, seed, 1_000_000, 6_000)
    });
    world.run_until(500_000)?;
    Ok(world)
}

/// On busy processors nearly every decision has one vertex of each lane: no vertex misses its
/// proposal, and the leader seals no second one.
///
/// # Errors
/// The rule that is broken.
pub fn late_lanes(seed: u64) -> Result<(), Broken> {
    let mut world = on_busy_processors(seed)?;
    let chain = |world: &World| world.machines[0].engine.as_ref().map(|it| it.state().clone());
    let (mut before, mut decisions, mut uneven) = (chain(&world), 0, 0);
    for millisecond in 501..1_000 {
        world.run_until(millisecond * 1_000)?;
        let after = chain(&world);
        if let Some((before, after)) = before.as_ref().zip(after.as_ref())
            && before.sequence != after.sequence
        {
            let mut lanes = before.tips.iter().zip(&after.tips);
            decisions += 1;
            uneven += u32::from(lanes.any(|(was, is)| is.height != was.height.next()));
        }
        before = after;
    }
    if decisions < 20 || uneven * 5 > decisions {
        return Err(format!("rhythm: {uneven} of {decisions} decisions had a lane twice or never"));
    }
    Ok(())
}

/// The disk of the leader stalls for some writes of 30 ms. Soon after, the leader names its own
/// vertices ahead again.
///
/// # Errors
/// The rule that is broken.
pub fn short_stall(seed: u64) -> Result<(), Broken> {
    let names_ahead = |world: &World| {
        let leader = &world.machines[0];
        leader.engine.as_ref().is_some_and(|it| it.names_ahead(leader.now(world.now), NodeId(0)))
    };
    let mut world = on_busy_processors(seed)?;
    world.machines[0].slow_disk = 30_000;
    world.run_until(600_000)?;
    let at_once = names_ahead(&world);
    world.machines[0].slow_disk = 0;
    world.run_until(1_000_000)?;
    match (at_once, names_ahead(&world)) {
        (false, true) => Ok(()),
        (at_once, later) => Err(format!("stall: named ahead at once: {at_once}, later: {later}")),
    }
}

/// One member sends votes that do not verify. Of each step the others verify one.
///
/// # Errors
/// The rule that is broken.
pub fn forged_votes(seed: u64) -> Result<(), Broken> {
    const STEPS: u64 = 2;
    let strategies = [Strategy::FloodInvalid];
    let report = World::new(Scenario::led_by_an_attacker(seed, 1_500_000, 80, strategies)).run()?;
    let most = 3 * STEPS * (report.sequences + 2 * report.views + 2);
    if report.forged > most {
        return Err(format!("forged: {} invalid votes were verified, not {most}", report.forged));
    }
    Ok(())
}

/// A member slept for longer than the others keep records, and a liar gives it the newest state in
/// place of a snapshot that is old enough to judge payloads with. Then the liar falls silent, and
/// every decision needs that member.
///
/// # Errors
/// The rule that is broken.
pub fn fresh_snapshot(
    seed: u64,
    strategies: impl IntoIterator<Item = Strategy>,
) -> Result<(), Broken> {
    /// The member that is asked first by one that never looked for a snapshot before.
    const LIAR: NodeId = NodeId(1);
    let mut world = World::new(Scenario {
        attackers: BTreeMap::from([(LIAR, strategies.into_iter().collect())]),
        ..Scenario::lan(4, seed, 76_000_000, 1_500)
    });
    world.machines[SLEEPER].limits.replayed = None;
    world.run_until(1_000_000)?;
    world.isolate(SLEEPER);
    world.run_until(74_000_000)?;
    (0..SLEEPER).for_each(|node| world.machines[node].disk.prune());
    world.rejoin(SLEEPER);
    world.run()?;
    joined(&world)
}

/// Two members sleep one after the other, and a liar offers each of them the newest state. Then the
/// liar falls silent, and every decision needs both. Neither could tell the other the outcomes that
/// it lacks.
///
/// # Errors
/// The rule that is broken.
pub fn fresh_snapshots(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        attackers: BTreeMap::from([(FIRST_ASKED, [Strategy::FreshSnapshots].into())]),
        ..Scenario::lan(4, seed, 7_000_000, 700)
    });
    for (sleeper, from, until) in [(SLEEPER, 300_000, 1_900_000), (0, 3_000_000, 6_000_000)] {
        world.run_until(from)?;
        world.isolate(sleeper);
        world.run_until(until)?;
        world.rejoin(sleeper);
    }
    world.run().map(drop)
}

/// A member slept for longer than the others keep records. A liar leads it to the newest epoch, of
/// which there is no snapshot, and falls silent. No decision makes an older one of that epoch.
///
/// # Errors
/// The rule that is broken.
pub fn past_snapshots(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        attackers: BTreeMap::from([(FIRST_ASKED, [Strategy::PastSnapshots].into())]),
        ..Scenario::lan(4, seed, 76_000_000, 760)
    });
    world.run_until(1_000_000)?;
    world.isolate(SLEEPER);
    world.run_until(70_000_000)?;
    world.admin.plan.push_back(Change::SetParameters);
    world.run_until(74_000_000)?;
    if world.epoch() == Epoch(0) {
        return Err("epochs: the order to set parameters was not executed within 4 s".into());
    }
    (0..SLEEPER).for_each(|node| world.machines[node].disk.prune());
    world.rejoin(SLEEPER);
    world.run()?;
    joined(&world)
}

/// A member learnt records, and was cut off until the others had deleted the vertices in them. It
/// begins at a snapshot, although it may replay the whole chain.
///
/// # Errors
/// The rule that is broken.
pub fn deleted_vertices(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 76_000_000, 760));
    world.machines[SLEEPER].limits.replayed = None;
    world.run_until(1_000_000)?;
    world.isolate(SLEEPER);
    world.run_until(3_000_000)?;
    world.rejoin(SLEEPER);
    let learnt = |world: &World| {
        world.machines[SLEEPER].engine.as_ref().map_or(0, |engine| engine.sizes().learnt_records)
    };
    while learnt(&world) == 0 {
        if world.now > 10_000_000 {
            return Err("records: nobody answers".into());
        }
        world.run_until(world.now + 50)?;
    }
    world.isolate(SLEEPER);
    world.run_until(74_000_000)?;
    (0..SLEEPER).for_each(|node| world.machines[node].disk.prune());
    world.rejoin(SLEEPER);
    world.run()?;
    joined(&world)
}

fn joined(world: &World) -> Result<(), Broken> {
    match world.machines[SLEEPER].disk.joined() {
        Some(_) => Ok(()),
        None => Err("snapshot: the member that slept replayed the whole chain".into()),
    }
}

/// Six views in a row failed a while ago. The next leader that dies is replaced as fast as ever.
///
/// # Errors
/// The rule that is broken.
pub fn old_failures(seed: u64) -> Result<(), Broken> {
    const MOST: u64 = 2_000_000;
    let mut world = World::new(Scenario::lan(4, seed, 100_000_000, 1_000));
    fail_views(&mut world, 6)?;
    // The others are cut off for long enough that what failed before says nothing.
    let away = [0, 1];
    away.iter().for_each(|node| world.isolate(*node));
    world.run_until(world.now + 3_000_000)?;
    away.iter().for_each(|node| world.rejoin(*node));
    world.run_until(world.now + 1_000_000)?;
    let leader = world.leader().0 as usize;
    world.stop(leader, false);
    let (killed, length) = (world.now, world.length());
    while world.length() == length {
        if world.now > killed + MOST {
            return Err(format!("failures: nothing was decided {} ms after a death", MOST / 1_000));
        }
        world.run_until(world.now + 10_000)?;
    }
    Ok(())
}

/// A vertex reaches one member without the vertex before it, and its author dies. The member can do
/// nothing with it, and nobody else knows of it. The leader stays idle, and no member doubts it.
///
/// # Errors
/// The rule that is broken.
pub fn unseen_work(seed: u64) -> Result<(), Broken> {
    const AUTHOR: usize = 3;
    // An idle leader says less than once in T, whatever the random part of T is.
    let timing = Timing { quiet: Duration::from_millis(400), ..Timing::default() };
    let mut world = World::new(Scenario { timing, ..Scenario::lan(4, seed, 0, 0) });
    world.run_until(500_000)?;
    world.isolate(AUTHOR);
    submit_large(&mut world, AUTHOR, 0..1)?;
    world.network.mend((AUTHOR, 1));
    submit_large(&mut world, AUTHOR, 1..2)?;
    world.stop(AUTHOR, false);
    while world.now < 3_000_000 {
        world.run_until(world.now + 1_000)?;
        let mut engines = world.machines.iter().filter_map(|machine| machine.engine.as_ref());
        if engines.any(|engine| engine.want() != engine.view()) {
            return Err("idle: a member wants another leader though this one never failed".into());
        }
    }
    Ok(())
}

/// Keeps the others from hearing one leader after the other, each until they have left its view.
///
/// # Errors
/// The rule that is broken, or a view that does not end.
pub fn fail_views(world: &mut World, count: u64) -> Result<(), Broken> {
    /// T is some 16 s at most.
    const MOST: u64 = 60_000_000;
    world.run_until(world.now + 300_000)?;
    for _ in 0..count {
        let (leader, view) = (world.leader().0 as usize, world.view());
        let (since, mute) = (world.now, world.pairs_of(leader, true, false));
        mute.iter().for_each(|pair| world.network.cut(*pair));
        while world.view() == view {
            if world.now > since + MOST {
                return Err(format!("views: {view} does not end though nobody hears its leader"));
            }
            world.run_until(world.now + 20_000)?;
        }
        mute.iter().for_each(|pair| world.mend(*pair));
    }
    Ok(())
}
