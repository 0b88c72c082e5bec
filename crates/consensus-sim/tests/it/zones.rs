//! Under protocol 4, a chain of six or nine validators survives the loss of a third of them.

use cretoai_consensus_sim::{scenario::Scenario, world::World, zones};
use cretoai_types::{Epoch, PROTOCOL_4};

#[test]
fn loss_of_the_leaders_zone_pauses_decisions_for_less_than_a_second() {
    for (n, seed) in [(6, 0), (6, 1), (6, 2), (9, 0)] {
        let pause = zones::leaders_zone_dies(n, seed).unwrap();
        println!("{n} validators, seed {seed}: {} ms", pause / 1000);
        assert!(pause < 1_000_000, "{n} validators, seed {seed}: {pause} us");
    }
}

#[test]
fn six_validators_of_protocol_3_wait_for_a_lost_zone() {
    zones::zone_dies_before_the_raise(0).unwrap();
}

#[test]
fn survivors_decide_again_what_only_a_lost_zone_has_executed() {
    (0..4).for_each(|seed| zones::zone_dies_ahead(seed).unwrap());
}

#[test]
fn survivors_follow_a_weak_quorum_into_its_view() {
    (0..4).for_each(|seed| zones::zone_dies_in_a_view_change(seed).unwrap());
}

#[test]
fn two_of_nine_members_cannot_replace_the_leader() {
    zones::faulty_members_want_a_view(0).unwrap();
}

#[test]
fn chain_grows_to_nine_and_shrinks_to_four_while_zones_fail_and_a_member_lies() {
    for seed in 0..3 {
        let mut world = World::new(zones::through_all_sizes(seed));
        world.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        assert_eq!((world.epoch(), world.members().len()), (Epoch(11), 4), "seed {seed}");
    }
}

#[test]
fn random_seeds_lose_whole_zones_and_also_members_beside_an_attacker() {
    let scenarios = Vec::from_iter((0..400).map(Scenario::of_seed));
    let count = |absent: usize, attackers: usize| {
        let matches = |it: &&Scenario| {
            (it.n, it.protocol, it.attackers.len()) == (6, PROTOCOL_4, attackers)
                && it.zone_loss.as_ref().is_some_and(|zone| zone.machines.len() == absent)
        };
        scenarios.iter().filter(matches).count()
    };
    assert!(count(2, 0) > 0 && count(1, 1) > 0, "{} and {}", count(2, 0), count(1, 1));
}
