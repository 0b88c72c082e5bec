//! The engine does only what the model of the protocol allows.

use cretoai_consensus_model::accept::{Accepted, accept};
use cretoai_consensus_sim::{scenario::Scenario, steps::Steps, world::World};

#[test]
fn the_model_allows_what_honest_nodes_sign_under_all_faults() {
    let mut all = Accepted::default();
    for seed in 0..40 {
        let mut world = World::new(Scenario::of_seed(seed));
        world.steps = Some(Steps::default());
        world.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        let accepted =
            accept(&world.signed()).unwrap_or_else(|refused| panic!("seed {seed}: {refused}"));
        all.steps += accepted.steps;
        all.beyond += accepted.beyond;
    }
    println!("{} steps are allowed, and {} signatures are beyond the model", all.steps, all.beyond);
    assert!(all.steps > 2_000, "only {} steps were judged", all.steps);
}
