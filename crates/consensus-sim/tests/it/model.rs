//! The engine does only what the model of the protocol allows.

use cretoai_consensus_model::accept::{Accepted, accept};
use cretoai_consensus_sim::{scenario::Scenario, steps::Steps, world::World};
use cretoai_test_support::seeds;

#[test]
fn the_model_allows_what_honest_nodes_sign_under_all_faults_explored() {
    let mut all = Accepted::default();
    let seeds = seeds(8, 40);
    let min_steps = 50 * seeds.len();
    for seed in seeds {
        let mut world = World::new(Scenario::of_seed(seed));
        world.steps = Some(Steps::default());
        world.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        let accepted =
            accept(&world.signed()).unwrap_or_else(|refused| panic!("seed {seed}: {refused}"));
        all.steps += accepted.steps;
        all.beyond += accepted.beyond;
    }
    println!("{} steps are allowed, and {} signatures are beyond the model", all.steps, all.beyond);
    assert!(all.steps > min_steps, "only {} steps were judged", all.steps);
}
