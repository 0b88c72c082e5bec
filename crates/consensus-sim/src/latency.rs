//! The time that clients wait for a final outcome without any fault, on a LAN with good disks.
//!
//! Processor time is not simulated. The figures therefore compare rules of the protocol with each
//! other, and say nothing of a machine.

use crate::{invariants::Broken, scenario::Scenario, world::World};
use cretoai_types::Parameters;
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
