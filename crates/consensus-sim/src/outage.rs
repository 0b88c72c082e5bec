//! The time without a decision under load, on a LAN with good disks and default timing: when the
//! leader is killed, and when one node after the other is killed or cut off and comes back.

use crate::{
    invariants::Broken, machine::BEGINNING_MS, network::Weather, rng::Rng, scenario::Scenario,
    scenes::fail_views, world::World,
};
use cretoai_types::{Parameters, Payload};
use std::collections::BTreeMap;

/// The leader is killed at some time after this, microseconds.
const WARM_UP: u64 = 500_000;
/// The bar for outages, microseconds.
pub const BAR: u64 = 700_000;

/// Outages, microseconds, each with its seed, in order.
#[derive(Debug, Default)]
pub struct Outages(Vec<(u64, u64)>);

impl Outages {
    /// Kills the leader on a LAN in each of these seeds.
    ///
    /// # Errors
    /// The rule that is broken, and the seed.
    pub fn measure(base: u64, seeds: u64) -> Result<Self, Broken> {
        Self::measure_in(Weather::lan(), base, seeds)
    }

    /// Kills the leader in each of these seeds.
    ///
    /// # Errors
    /// The rule that is broken, and the seed.
    pub fn measure_in(weather: Weather, base: u64, seeds: u64) -> Result<Self, Broken> {
        Self::of_seeds(base, seeds, |seed| outage(weather, seed))
    }

    /// Leaves each of these seeds without a quorum for a minute, after up to six views that failed
    /// in a row, and measures the time from the quorum's return to the first decision.
    ///
    /// # Errors
    /// The rule that is broken, and the seed.
    pub fn without_quorum(base: u64, seeds: u64) -> Result<Self, Broken> {
        Self::of_seeds(base, seeds, without_quorum)
    }

    /// Kills the leader of an idle cluster in each of these seeds, submits a payload at once, and
    /// measures the time until the payload is final.
    ///
    /// # Errors
    /// The rule that is broken, and the seed.
    pub fn from_idle(base: u64, seeds: u64) -> Result<Self, Broken> {
        Self::of_seeds(base, seeds, from_idle)
    }

    fn of_seeds(
        base: u64,
        seeds: u64,
        outage: impl Fn(u64) -> Result<u64, Broken>,
    ) -> Result<Self, Broken> {
        let measured: Result<Vec<(u64, u64)>, Broken> = (base..base + seeds)
            .map(|seed| Ok((outage(seed).map_err(|e| format!("seed {seed}: {e}"))?, seed)))
            .collect();
        measured.map(Self::of)
    }

    fn of(mut outages: Vec<(u64, u64)>) -> Self {
        outages.sort_unstable();
        Self(outages)
    }

    /// How many there are.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.0.len()
    }

    /// The outage that this many of a thousand do not exceed.
    #[must_use]
    pub fn per_mille(&self, per_mille: usize) -> u64 {
        let last = self.0.len().saturating_sub(1);
        self.0.get((self.0.len() * per_mille / 1000).min(last)).map_or(0, |(outage, _)| *outage)
    }

    /// The longest, and its seed.
    #[must_use]
    pub fn longest(&self) -> (u64, u64) {
        self.0.last().copied().unwrap_or_default()
    }
}

/// The longest time without a decision on any survivor after its leader is killed, microseconds.
fn outage(weather: Weather, seed: u64) -> Result<u64, Broken> {
    let trouble = 2_500_000 + 20 * weather.delay.1;
    let mut scenario = Scenario::lan(4, seed, trouble, 1_500);
    scenario.weather = weather;
    scenario.payload_bytes = 100;
    scenario.parameters = Parameters::default();
    let mut world = World::new(scenario);
    let killed = WARM_UP + 10 * weather.delay.1 + seed.wrapping_mul(7_919) % 100_000;
    world.run_until(killed)?;
    let leader = world.leader().0 as usize;
    world.stop(leader, false);
    world.run_until(trouble - 1)?;
    Ok(longest_pause(&world, &[leader], killed, trouble - 1))
}

/// The time from the death of an idle cluster's leader to the next decision, microseconds.
fn from_idle(seed: u64) -> Result<u64, Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    let killed = 3_000_000 + seed.wrapping_mul(7_919) % 300_000;
    world.run_until(killed)?;
    let leader = world.leader().0 as usize;
    world.stop(leader, false);
    let payload = Payload {
        key: [1; 16],
        valid_until_ms: BEGINNING_MS + 30_000,
        topic: None,
        data: vec![1; 50],
    };
    world.submit_now((leader + 1) % 4, payload)?;
    world.run_until(killed + 5_000_000)?;
    let decided = world.timeline.executed.values().min();
    Ok(decided.map_or(5_000_000, |at| at - killed))
}

/// The time from the return of a quorum to the first decision, after up to six failed views in a
/// row and a minute in which two of four nodes were cut off, microseconds.
fn without_quorum(seed: u64) -> Result<u64, Broken> {
    let trouble = 140_000_000;
    let mut scenario = Scenario::lan(4, seed, trouble, 5 * trouble / 1_000_000);
    scenario.parameters = Parameters::default();
    let mut world = World::new(scenario);
    fail_views(&mut world, seed % 7)?;
    let leader = world.leader().0 as usize;
    let away = [leader, (leader + 1) % 4];
    away.iter().for_each(|node| world.isolate(*node));
    world.run_until(world.now + 60_000_000)?;
    let (from, length) = (world.now, world.length());
    away.iter().for_each(|node| world.rejoin(*node));
    world.run_until(from + 10_000_000)?;
    let first = world
        .timeline
        .executed
        .iter()
        .filter(|((sequence, _), at)| *sequence > length && **at >= from)
        .map(|(_, at)| *at - from)
        .min();
    Ok(first.unwrap_or(world.now - from))
}

/// The number of views that four nodes without a fault enter in some minutes, beyond those that
/// terms end. Messages take this many microseconds one way, and there is little load.
///
/// # Errors
/// The rule that is broken.
pub fn needless_views(delay: u64, minutes: u64) -> Result<u64, Broken> {
    let time = minutes * 60_000_000;
    let mut scenario = Scenario::lan(4, delay, time + 1, 120 * minutes);
    scenario.weather = Weather::exactly(delay);
    scenario.parameters = Parameters::default();
    let mut world = World::new(scenario);
    world.run_until(time)?;
    Ok(world.view().0.saturating_sub(minutes))
}

/// The longest time between two times without a decision on a node other than the victim.
pub(crate) fn longest_pause(world: &World, victims: &[usize], from: u64, to: u64) -> u64 {
    let mut longest = 0;
    for survivor in (0..world.scenario.n).filter(|node| !victims.contains(node)) {
        let mut last = from;
        for at in world
            .timeline
            .executed
            .iter()
            .filter(|((_, node), _)| *node == survivor)
            .map(|(_, at)| *at)
        {
            if at > from && at <= to {
                longest = longest.max(at - last);
                last = at;
            }
        }
        // A node that never decides again has the longest outage of all.
        longest = longest.max(to.saturating_sub(last));
    }
    longest
}

/// A fault of one node while the cluster goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blow {
    /// Its process is killed, and starts again after a second; the others reach it three seconds
    /// later.
    Kill {
        /// The leader's.
        leader: bool,
    },
    /// The node is cut off for three seconds.
    Cut {
        /// The leader.
        leader: bool,
    },
}

/// The time between two blows.
const BETWEEN: u64 = 7_000_000;
/// Blows to one cluster.
const BLOWS: u64 = 6;

/// Strikes one node after the other in each of these seeds, one at a time.
///
/// # Errors
/// The rule that is broken, and the seed.
pub fn strike(base: u64, seeds: u64) -> Result<BTreeMap<Blow, Outages>, Broken> {
    let mut outages: BTreeMap<Blow, Vec<(u64, u64)>> = BTreeMap::new();
    for seed in base..base + seeds {
        for (blow, outage) in struck(seed).map_err(|e| format!("seed {seed}: {e}"))? {
            outages.entry(blow).or_default().push((outage, seed));
        }
    }
    Ok(outages.into_iter().map(|(blow, outages)| (blow, Outages::of(outages))).collect())
}

/// One cluster and its blows.
///
/// # Errors
/// The rule that is broken.
pub fn struck(seed: u64) -> Result<Vec<(Blow, u64)>, Broken> {
    let trouble = WARM_UP + BETWEEN * BLOWS + 1;
    let mut scenario = Scenario::lan(4, seed, trouble, 60 * trouble / 1_000_000);
    scenario.parameters = Parameters::default();
    let mut world = World::new(scenario);
    let mut rng = Rng::new(seed ^ 0xB70);
    let mut outages = Vec::new();
    for number in 0..BLOWS {
        let from = WARM_UP + number * BETWEEN + rng.below(100_000);
        world.run_until(from)?;
        let leads = rng.chance(500);
        let leader = world.leader().0 as usize;
        let victim = if leads { leader } else { (leader + 1 + rng.index(3)) % 4 };
        let blow = if rng.chance(500) {
            Blow::Kill { leader: leads }
        } else {
            Blow::Cut { leader: leads }
        };
        match blow {
            Blow::Kill { .. } => {
                world.stop(victim, false);
                let deaf = world.pairs_of(victim, false, true);
                deaf.iter().for_each(|pair| world.network.cut(*pair));
                world.run_until(from + 1_000_000)?;
                world.start(victim)?;
                world.run_until(from + 4_000_000)?;
                deaf.iter().for_each(|pair| world.mend(*pair));
            }
            Blow::Cut { .. } => {
                world.isolate(victim);
                world.run_until(from + 3_000_000)?;
                world.rejoin(victim);
            }
        }
        let until = WARM_UP + (number + 1) * BETWEEN;
        world.run_until(until)?;
        outages.push((blow, longest_pause(&world, &[victim], from, until)));
    }
    Ok(outages)
}
