//! Attacks on liveness by name. Each run ends with the attackers silent and every honest node
//! restarted: the effects of the attackers must not outlive them.

use cretoai_consensus_sim::{
    byzantine::Strategy,
    pruning,
    scenario::Scenario,
    scenes,
    uplink::Setup,
    world::{Report, World},
};
use cretoai_types::NodeId;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;

fn finish(scenario: Scenario) -> Report {
    let seed = scenario.seed;
    World::new(scenario).run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"))
}

fn bear(seeds: u64, strategies: &[Strategy]) {
    for seed in 0..seeds {
        let strategies = strategies.iter().copied();
        finish(Scenario::led_by_an_attacker(seed, 1_500 * MS, 80, strategies));
    }
}

#[test]
fn a_lane_fed_from_the_top_down_stops_nobody() {
    bear(8, &[Strategy::FeedTopDown]);
}

#[test]
fn two_heavy_branches_stop_nobody() {
    bear(8, &[Strategy::HeavyForks]);
}

#[test]
fn a_trickling_lane_keeps_nobody_behind() {
    bear(8, &[Strategy::Trickle]);
    bear(8, &[Strategy::Trickle, Strategy::Withhold]);
}

#[test]
fn two_of_seven_that_trickle_to_different_members_depose_nobody_for_ever() {
    for seed in 0..4 {
        let mut scenario = Scenario::lan(7, seed, 1_500 * MS, 80);
        for attacker in [2, 5] {
            scenario.attackers.insert(NodeId(attacker), [Strategy::Trickle].into());
        }
        finish(scenario);
    }
}

#[test]
fn a_leader_has_from_the_others_what_an_author_keeps_from_it() {
    (0..4).for_each(|seed| scenes::distracted_leader(seed).unwrap());
}

#[test]
fn a_leader_is_not_to_blame_for_what_the_rate_of_a_lane_keeps_from_it() {
    (0..4).for_each(|seed| scenes::starved_leader(seed).unwrap());
}

#[test]
fn crowds_of_tiny_payloads_stop_nobody() {
    bear(8, &[Strategy::TinyPayloads]);
}

#[test]
fn a_lane_grows_no_faster_than_the_others_bear() {
    scenes::gushing_lane(1).unwrap();
}

#[test]
fn a_leader_that_holds_time_still_is_replaced() {
    let scenario = Scenario::led_by_an_attacker(1, 45 * SECOND, 90, [Strategy::FreezeTime]);
    let waited = finish(scenario).slowest_answer;
    assert!(waited < 14 * SECOND, "a client waited {} ms", waited / MS);
}

#[test]
fn a_clock_that_is_a_minute_off_delays_nothing_for_a_minute_and_a_half() {
    for off_ms in [-60_000, 60_000] {
        let mut world = World::new(Scenario::lan(4, 2, 90 * SECOND, 180));
        world.machines[0].skew_ms = off_ms;
        let report = world.run().unwrap();
        let waited = report.slowest_answer;
        assert!(waited < 12 * SECOND, "{off_ms} ms off: a client waited {} ms", waited / MS);
    }
}

#[test]
fn a_flood_of_invalid_votes_stops_nobody() {
    bear(6, &[Strategy::FloodInvalid]);
}

#[test]
fn of_a_flood_of_invalid_votes_one_of_each_step_is_verified() {
    scenes::forged_votes(1).unwrap();
}

#[test]
fn pushed_records_keep_nobody_behind() {
    bear(6, &[Strategy::PushRecords, Strategy::Selective]);
}

#[test]
fn a_slow_leader_stops_nobody() {
    bear(6, &[Strategy::SlowLeader]);
}

#[test]
fn a_leader_that_delays_every_decision_is_replaced() {
    for seed in 0..4 {
        scenes::slow_leader(seed).unwrap();
    }
}

#[test]
fn members_that_a_leader_sends_away_come_back() {
    bear(6, &[Strategy::Exile]);
}

#[test]
fn views_that_failed_long_ago_delay_no_later_one() {
    scenes::old_failures(1).unwrap();
}

#[test]
fn whoever_began_at_a_snapshot_that_is_too_new_still_decides() {
    for seed in 0..4 {
        scenes::fresh_snapshot(seed, [Strategy::FreshSnapshots]).unwrap();
        let liar = [Strategy::FreshSnapshots, Strategy::ForgeSnapshots];
        scenes::fresh_snapshot(seed, liar).unwrap();
    }
}

#[test]
fn two_members_that_are_offered_too_new_a_snapshot_do_not_wait_for_each_other() {
    (0..4).for_each(|seed| scenes::fresh_snapshots(seed).unwrap());
}

#[test]
fn records_whose_vertices_everybody_deleted_keep_nobody_out() {
    scenes::deleted_vertices(1).unwrap();
}

#[test]
fn a_liar_that_leads_past_all_snapshots_keeps_nobody_out() {
    scenes::past_snapshots(1).unwrap();
}

#[test]
fn author_that_reaches_only_the_leader_costs_no_view_and_under_half_the_decisions() {
    Setup::BAR.check().unwrap();
    for seed in 0..2 {
        Setup::flood(seed).check().unwrap();
        Setup::below_the_bound(seed).check().unwrap();
    }
}

#[test]
fn joining_node_passes_over_a_snapshot_whose_next_record_is_pruned() {
    (0..2).for_each(|seed| pruning::old_snapshot(seed).unwrap());
}

#[test]
fn joining_node_takes_at_most_one_old_snapshot_from_a_member() {
    (0..2).for_each(|seed| pruning::old_snapshots(seed).unwrap());
}
