//! An author that reaches only the current leader, while uplinks are narrow. The followers depend
//! on the leader's uplink for that lane, and so do their votes.

use crate::{
    byzantine::Strategy, invariants::Broken, network::MEGABIT, scenario::Scenario, world::World,
};
use cretoai_types::{MAX_PAYLOAD_DATA, NodeId, Parameters};

/// The ways in which the author misbehaves.
pub const ATTACKS: [Strategy; 2] = [Strategy::AllToLeader, Strategy::LaneToLeader];

/// The member whose client submits small payloads, each 10 ms after the previous one is final.
const CLIENT: usize = 2;
const THINK_TIME: u64 = 10_000;
/// The time that the nodes have to start, microseconds.
const START: u64 = 200_000;

/// The cluster and the author's load. The author is the last member, and its own uplink is wide.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Setup {
    /// The seed.
    #[arg(long, default_value_t = Self::BAR.seed)]
    pub seed: u64,
    /// Validators.
    #[arg(long, default_value_t = Self::BAR.validators)]
    #[arg(value_parser = clap::value_parser!(u8).range(4..=31))]
    pub validators: u8,
    /// The uplink of every other member, Mbit/s.
    #[arg(long, default_value_t = Self::BAR.megabits)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub megabits: u64,
    /// The size of the author's payloads.
    #[arg(long, default_value_t = Self::BAR.bytes)]
    pub bytes: usize,
    /// The author's payloads a second.
    #[arg(long, default_value_t = Self::BAR.rate)]
    pub rate: u64,
    /// The duration.
    #[arg(long, default_value_t = Self::BAR.seconds)]
    pub seconds: u64,
}

/// The result of one run.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Decided sequences.
    pub decisions: u64,
    /// View changes.
    pub views: u64,
    /// The author's decided vertices.
    pub vertices: u64,
}

impl Setup {
    /// Six payloads of the largest size a second: two thirds of the leader's uplink, if it sends
    /// each to both followers.
    pub const BAR: Self = Self {
        seed: 1,
        validators: 4,
        megabits: 20,
        bytes: MAX_PAYLOAD_DATA,
        rate: 6,
        seconds: 12,
    };

    /// More than the leader's uplink could relay.
    #[must_use]
    pub const fn flood(seed: u64) -> Self {
        Self { seed, rate: 40, seconds: 4, ..Self::BAR }
    }

    /// Payloads that are just small enough to be named ahead.
    #[must_use]
    pub const fn below_the_bound(seed: u64) -> Self {
        Self { seed, bytes: 60 << 10, rate: 16, seconds: 4, ..Self::BAR }
    }

    /// Runs with an author that follows a strategy, or with a correct one.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn measure(self, strategy: Option<Strategy>) -> Result<Figures, Broken> {
        let n = usize::from(self.validators);
        let (author, end) = (n - 1, START + self.seconds * 1_000_000);
        let attacker = strategy.map(|strategy| (NodeId(author as u32), [strategy].into()));
        let mut world = World::new(Scenario {
            attackers: attacker.into_iter().collect(),
            uplinks: (0..author).map(|node| (node, self.megabits * MEGABIT)).collect(),
            parameters: Parameters::default(),
            ..Scenario::lan(n, self.seed, end + 1, 0)
        });
        let decided = |world: &World, lane: usize| {
            let engine = world.machines[CLIENT].engine.as_ref();
            engine.map_or(0, |engine| engine.state().tips[lane].height.0)
        };
        let (mut large, mut small, mut next_small) = (0, 0, START);
        for now in (START..end).step_by(1_000) {
            world.run_until(now)?;
            if large * 1_000_000 < (now - START) * self.rate {
                world.submit_sized(author, self.bytes)?;
                large += 1;
            }
            if decided(&world, CLIENT) < small {
                next_small = now + THINK_TIME;
            } else if now >= next_small {
                world.submit_sized(CLIENT, 100)?;
                small += 1;
            }
        }
        let vertices = decided(&world, author);
        Ok(Figures { decisions: world.length().0, views: world.view().0, vertices })
    }

    /// Under each attack the leader stays, the chain makes at least half the decisions that it
    /// makes with a correct author, and the author's lane advances by a vertex a second. The last
    /// matters because a correct author behind a partial partition looks the same.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn check(self) -> Result<(), Broken> {
        // At a higher rate the author's own payloads would drive most decisions.
        let correct = Self { rate: Self::BAR.rate, ..self }.measure(None)?.decisions;
        for strategy in ATTACKS {
            let Figures { decisions, views, vertices } = self.measure(Some(strategy))?;
            if views > 0 {
                return Err(format!("blame: {strategy:?} caused {views} view changes"));
            }
            if 2 * decisions < correct {
                return Err(format!(
                    "uplink: {strategy:?} left {decisions} of {correct} decisions"
                ));
            }
            if vertices < self.seconds {
                return Err(format!("starved: {vertices} vertices of {strategy:?} were decided"));
            }
        }
        Ok(())
    }
}
