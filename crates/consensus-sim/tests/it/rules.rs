//! Rules of whole clusters that the simulator shows in a few seconds each.

use cretoai_consensus::engine::LONGEST_PACE;
use cretoai_consensus_sim::{
    machine::BEGINNING_MS, scenario::Scenario, scenes, seeds, world::World,
};
use cretoai_test_support::seeds;
use cretoai_types::{NodeId, Parameters, Payload, Sequence, View};

fn payload(number: u8) -> Payload {
    Payload {
        key: [number; 16],
        valid_until_ms: BEGINNING_MS + 30_000,
        topic: None,
        data: vec![number; 100],
    }
}

#[test]
fn every_seed_keeps_every_rule_under_all_faults_explored() {
    for seed in seeds(8, 120) {
        let summary = seeds::run(seed, 1, 1);
        assert_eq!(summary.passed, 1, "{:?}", summary.failed);
    }
}

#[test]
fn a_validator_with_a_renewed_key_votes_after_every_start() {
    (0..4).for_each(|seed| scenes::renewed_key(seed).unwrap());
}

#[test]
fn starved_member_gets_few_copies_and_catches_up() {
    (0..4).for_each(|seed| scenes::starved_member(seed).unwrap());
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for seed in 0..12 {
        let run = || {
            let mut world = World::new(Scenario::of_seed(seed));
            (world.run(), world.now)
        };
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn without_faults_final_three_delays_after_proposing_and_four_after_sealing() {
    const DELAY: u64 = 10_000;
    for n in [3, 4, 7] {
        for author in 0..n {
            let mut world = World::new(Scenario::calm(n, DELAY));
            world.run_until(120_000).unwrap();
            let submitted = world.now;
            world.submit_now(author, payload(1)).unwrap();
            world.run_until(submitted + 6 * DELAY).unwrap();
            // The first leader proposes its own vertex at once, and any other when it comes.
            let proposed = submitted + if author == 0 { 0 } else { DELAY };
            assert_eq!(
                world.timeline.proposed.get(&Sequence(1)),
                Some(&proposed),
                "n = {n}, author {author}"
            );
            for node in 0..n {
                let executed = world.timeline.executed.get(&(Sequence(1), node));
                assert_eq!(
                    executed,
                    Some(&(proposed + 3 * DELAY)),
                    "n = {n}, author {author}, node {node}"
                );
            }
        }
    }
}

#[test]
fn a_leader_that_decides_as_seldom_as_it_may_does_not_count_as_slow() {
    let mut scenario = Scenario::lan(4, 1, 3_000_000, 3_000);
    scenario.parameters = Parameters::default();
    scenario.slowed_to = LONGEST_PACE;
    let mut world = World::new(scenario);
    world.run_until(3_000_000).unwrap();
    assert!(world.length() > Sequence(100), "{}", world.length());
    assert_eq!(world.view(), View(0));
}

#[test]
fn one_validator_decides_in_the_turn_of_the_submission() {
    let mut world = World::new(Scenario::calm(1, 0));
    world.run_until(120_000).unwrap();
    world.submit_now(0, payload(1)).unwrap();
    assert_eq!(world.timeline.executed.get(&(Sequence(1), 0)), Some(&120_000));
    assert_eq!(world.members(), [NodeId(0)]);
}
