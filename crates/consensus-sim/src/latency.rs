//! The time that clients wait for a final outcome without any fault, and the bytes that it costs.
//!
//! Processor time is not simulated. The figures therefore compare rules of the protocol with each
//! other, and say nothing of a machine.

use crate::{
    invariants::Broken, machine::BEGINNING_MS, network::Weather, rng::Rng, scenario::Scenario,
    world::World,
};
use cretoai_types::{MAX_PAYLOAD_DATA, PROTOCOL, Parameters, Payload, Sequence};
use std::time::Duration;

/// The waiting times of clients of a cluster without a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    /// The median wait, microseconds.
    pub p50: u64,
    /// The wait that 90 of 100 do not exceed, microseconds. One payload in twenty is early on
    /// purpose, and waits for its time.
    pub p90: u64,
    /// Decisions in a second.
    pub decisions: u64,
}

/// Four nodes take this many payloads a second for so many seconds. A leader lets `pace` pass
/// between two proposals.
///
/// # Errors
/// The rule that is broken.
pub fn measure(seed: u64, rate: u64, seconds: u64, pace: Duration) -> Result<Latency, Broken> {
    let mut scenario = Scenario::lan(4, seed, seconds * 1_000_000, rate * seconds);
    scenario.parameters = Parameters::default();
    scenario.timing.pace = pace.min(scenario.timing.pace);
    scenario.slowed_to = pace;
    scenario.payload_bytes = 100;
    let mut world = World::new(scenario);
    let report = world.run()?;
    let mut waits = world.waits().to_vec();
    waits.sort_unstable();
    let per_cent = |part: usize| waits.get(waits.len() * part / 100).copied().unwrap_or_default();
    Ok(Latency {
        p50: per_cent(50),
        p90: per_cent(90),
        decisions: report.sequences / seconds.max(1),
    })
}

/// Connections and the stale-volume check are done by then, microseconds.
const WARM_UP: u64 = 3_000_000;

/// A cluster under steady load. Payloads arrive at random times and nodes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Load {
    /// Payloads a second.
    #[arg(long, default_value_t = Self::DEFAULT.rate)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: u64,
    /// For how long.
    #[arg(long, default_value_t = Self::DEFAULT.seconds)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub seconds: u64,
    /// Milliseconds between two proposals. Leaders on busy processors take up to 16.
    #[arg(long, default_value_t = Self::DEFAULT.pace)]
    pub pace: u64,
    /// The delay of every message. The default is a LAN with 0.1 to 0.5 ms.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=500))]
    pub one_way_ms: Option<u64>,
    /// The decision budget of every node.
    #[arg(long, default_value_t = Self::DEFAULT.max_decisions_per_second)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub max_decisions_per_second: u32,
    /// The size of each payload.
    #[arg(long, default_value_t = Self::DEFAULT.payload_bytes)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=MAX_PAYLOAD_DATA as u64))]
    pub payload_bytes: u64,
    /// The protocol version.
    #[arg(long, default_value_t = Self::DEFAULT.protocol)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(PROTOCOL)))]
    pub protocol: u32,
}

/// What a load costs.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The median time from a payload's submission to its finality at that node, microseconds.
    pub p50: u64,
    /// The time that 90 of 100 do not exceed.
    pub p90: u64,
    /// The mean delay of a message, microseconds.
    pub one_way: u64,
    /// Payloads.
    pub payloads: u64,
    /// Vertices.
    pub vertices: u64,
    /// Decisions.
    pub decisions: u64,
    /// The percentage of them that a node made without its COMMIT.
    pub fast: u64,
    /// View changes.
    pub views: u64,
    /// The bytes of all messages of all nodes, heartbeats included.
    pub bytes: u64,
}

impl Load {
    /// 1,000 log lines a second on a LAN.
    pub const DEFAULT: Self = Self {
        rate: 1_000,
        seconds: 3,
        pace: 6,
        one_way_ms: None,
        max_decisions_per_second: 200,
        payload_bytes: 290,
        protocol: PROTOCOL,
    };

    /// A cluster of `n` without faults or clients.
    #[must_use]
    pub fn scenario(self, n: usize, seed: u64) -> Scenario {
        let mut scenario = Scenario::lan(n, seed, 0, 0);
        scenario.parameters = Parameters::default();
        scenario.protocol = self.protocol;
        scenario.slowed_to = Duration::from_millis(self.pace);
        scenario.timing.pace = scenario.slowed_to.min(scenario.timing.pace);
        scenario.timing.decision_interval = Duration::from_secs(1) / self.max_decisions_per_second;
        if let Some(ms) = self.one_way_ms {
            scenario.weather = Weather::exactly(ms * 1_000);
        }
        scenario
    }

    /// Puts the load on the honest nodes of a cluster.
    ///
    /// # Errors
    /// The rule that is broken, or a payload that did not become final.
    pub fn run(self, scenario: Scenario) -> Result<(Cost, World), Broken> {
        self.run_in(World::new(scenario))
    }

    /// The same in a cluster that has not started yet.
    ///
    /// # Errors
    /// The rule that is broken, or a payload that did not become final.
    pub fn run_in(self, mut world: World) -> Result<(Cost, World), Broken> {
        let mut rng = Rng::new(world.scenario.seed);
        let (low, high) = world.scenario.weather.delay;
        let honest = world.machines.iter().filter(|machine| machine.is_honest());
        let nodes: Vec<usize> = honest.map(|machine| machine.index).collect();
        let (payloads, length) = (self.rate * self.seconds, self.seconds * 1_000_000);
        let mut arrivals: Vec<u64> = (0..payloads).map(|_| WARM_UP + rng.below(length)).collect();
        arrivals.sort_unstable();
        world.run_until(WARM_UP)?;
        world.network.sent = Some(0);
        for (number, at) in (0_u128..).zip(&arrivals) {
            world.run_until(*at)?;
            let payload = Payload {
                key: number.to_le_bytes(),
                valid_until_ms: BEGINNING_MS + at / 1_000 + 30_000,
                topic: None,
                data: vec![1; self.payload_bytes as usize],
            };
            world.submit_now(rng.pick(&nodes), payload)?;
        }
        let mut waits = Vec::new();
        let mut vertices = 0;
        while (waits.len() as u64) < payloads {
            if world.now > WARM_UP + length + 20_000_000 {
                return Err(format!("liveness: {} of {payloads} payloads are final", waits.len()));
            }
            world.run_until(world.now + 100_000)?;
            (waits, vertices) = (Vec::new(), 0);
            for execution in world.machines[nodes[0]].disk.executions_above(Sequence(0)) {
                for (vertex, _) in &execution.vertices {
                    let place =
                        (execution.record.proposal.sequence, vertex.header().author.0 as usize);
                    let Some(executed) = world.timeline.executed.get(&place) else { continue };
                    let numbers = vertex.payloads().map(|(_, it)| u128::from_le_bytes(it.key));
                    waits.extend(numbers.map(|number| executed - arrivals[number as usize]));
                    vertices += 1;
                }
            }
        }
        waits.sort_unstable();
        let cost = Cost {
            p50: waits[waits.len() / 2],
            p90: waits[waits.len() * 9 / 10],
            one_way: low.midpoint(high),
            payloads,
            vertices,
            decisions: world.length().0,
            fast: 100 * world.fast_decisions() / (world.length().0 * nodes.len() as u64),
            views: world.view().0,
            bytes: world.network.sent.unwrap_or_default(),
        };
        Ok((cost, world))
    }
}
