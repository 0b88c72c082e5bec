//! Important scenarios by name. Random seeds contain them too, but not each in every run.

use cretoai_consensus::engine::Role;
use cretoai_consensus_sim::{
    bootstrap,
    joining::{join, late},
    outage::{BAR, Outages},
    pruning,
    scenario::{Change, Fault, Planned, Scenario},
    scenes,
    world::World,
};
use cretoai_types::{Epoch, NodeId, Sequence};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;

fn finish(mut world: World) -> World {
    if let Err(broken) = world.run() {
        panic!("seed {}: {broken}", world.scenario.seed);
    }
    world
}

fn with(mut scenario: Scenario, spare: usize, changes: &[Change]) -> Scenario {
    (scenario.spare, scenario.changes) = (spare, changes.to_vec());
    scenario
}

fn planned(fault: Fault, from: u64, until: u64) -> Planned {
    Planned { fault, from: from * MS, until: until * MS }
}

#[test]
fn a_killed_leader_costs_less_than_the_bar() {
    let outages = Outages::measure(0, 40).unwrap();
    assert!(outages.per_mille(990) < BAR, "p99 {} us", outages.per_mille(990));
    assert!(
        outages.longest().0 > 200 * MS,
        "a leader was killed, and nobody noticed: {:?}",
        outages.longest()
    );
}

#[test]
fn a_leader_killed_in_an_idle_cluster_costs_no_more() {
    let outages = Outages::from_idle(0, 40).unwrap();
    assert!(outages.per_mille(990) < BAR, "p99 {} us", outages.per_mille(990));
}

#[test]
fn an_idle_cluster_says_little() {
    let mut world = World::new(Scenario::lan(4, 1, 0, 0));
    let mut events = |until| {
        let before = world.events();
        world.run_until(until).unwrap();
        world.events() - before
    };
    events(3 * SECOND);
    let idle = events(13 * SECOND) / 10;
    // Each of four nodes sends three heartbeats every 300 ms, and the admin looks 25 times a
    // second.
    assert!(idle < 200, "{idle} events a second");
}

#[test]
fn no_member_doubts_an_idle_leader_for_work_of_which_the_leader_cannot_know() {
    (0..4).for_each(|seed| scenes::unseen_work(seed).unwrap());
}

#[test]
fn an_idle_cluster_decides_once_when_somebody_waits_for_its_time() {
    let mut world = World::new(Scenario::lan(4, 1, 0, 0));
    world.run_until(SECOND).unwrap();
    world.isolate(3);
    world.run_until(3 * SECOND).unwrap();
    let before = world.length();
    for node in [1, 1, 2] {
        world.move_time(node).unwrap();
    }
    world.run_until(4 * SECOND).unwrap();
    let after = world.length();
    assert!(after > before && after.0 <= before.0 + 2, "{before} {after}");
    world.run_until(9 * SECOND).unwrap();
    assert_eq!(world.length(), after);
}

#[test]
fn a_leader_that_nobody_hears_is_replaced() {
    for seed in 0..6 {
        let mut world = World::new(Scenario::lan(4, seed, 2 * SECOND, 120));
        world.run_until(300 * MS).unwrap();
        let leader = world.leader();
        world.isolate(leader.0 as usize);
        world.run_until(1_500 * MS).unwrap();
        assert_ne!(world.leader(), leader, "seed {seed}");
        world.rejoin(leader.0 as usize);
        finish(world);
    }
}

#[test]
fn from_four_to_seven_to_ten_and_back_to_four() {
    let grow = std::iter::repeat_n(Change::Add, 6);
    let shrink = (0..6).map(|id| Change::Remove(NodeId(id)));
    let changes: Vec<Change> = grow.chain(shrink).collect();
    let mut scenario = with(Scenario::lan(4, 1, 2 * SECOND, 200), 6, &changes);
    scenario.weather.loss = 10;
    let world = finish(World::new(scenario));
    assert_eq!(world.epoch(), Epoch(12));
    assert_eq!(
        world.members(),
        (6..10).map(NodeId).collect::<Vec<_>>(),
        "none of the first four is left"
    );
}

#[test]
fn every_key_rotates_and_the_leader_goes() {
    let rotate = (0..4).map(|id| Change::Rotate(NodeId(id)));
    let changes: Vec<Change> = rotate
        .chain([Change::RotateAdmins, Change::Add, Change::RemoveLeader, Change::SetParameters])
        .collect();
    for seed in 0..3 {
        let world = finish(World::new(with(Scenario::lan(4, seed, 2 * SECOND, 150), 1, &changes)));
        assert_eq!((world.epoch(), world.members().len()), (Epoch(8), 4), "seed {seed}");
    }
}

#[test]
fn a_node_that_slept_through_several_epochs_catches_up() {
    let changes = [
        Change::RotateAdmins,
        Change::SetParameters,
        Change::Add,
        Change::RotateAdmins,
        Change::SetParameters,
    ];
    for seed in 0..4 {
        let mut world = World::new(with(Scenario::lan(5, seed, 3 * SECOND, 150), 1, &changes));
        world.run_until(20 * MS).unwrap();
        world.stop(2, seed % 2 == 0);
        world.run_until(3 * SECOND - 1).unwrap();
        assert!(world.epoch() >= Epoch(3), "seed {seed}: epoch {}", world.epoch());
        // The machine starts when the trouble is over.
        let world = finish(world);
        assert_eq!(world.role(2), Some(Role::Validator));
    }
}

#[test]
fn a_member_on_a_slow_link_catches_up_without_many_copies() {
    (0..4).for_each(|seed| scenes::narrow_link(seed).unwrap());
}

#[test]
fn a_lane_goes_on_at_its_rate_after_the_others_refused_a_vertex() {
    (0..4).for_each(|seed| scenes::refused_vertices(seed).unwrap());
}

#[test]
fn payloads_wait_for_one_proposal_of_a_leader_that_pauses_and_not_for_two() {
    (0..4).for_each(|seed| scenes::pausing_leader(seed).unwrap());
}

#[test]
fn on_busy_processors_a_decision_has_one_vertex_of_each_busy_lane() {
    (0..4).for_each(|seed| scenes::late_lanes(seed).unwrap());
}

#[test]
fn a_short_stall_of_a_disk_is_soon_forgotten() {
    (0..4).for_each(|seed| scenes::short_stall(seed).unwrap());
}

#[test]
fn a_member_on_a_slow_link_keeps_up_when_every_decision_needs_it() {
    (0..4).for_each(|seed| scenes::needed_on_a_slow_link(seed).unwrap());
}

#[test]
fn a_lost_volume_is_replaced() {
    for seed in 0..6 {
        let mut world = World::new(Scenario::lan(4, seed, SECOND, 100));
        world.run_until(300 * MS).unwrap();
        let victim = seed as usize % 4;
        world.lose_volume(victim).unwrap();
        assert_eq!(world.role(victim), Some(Role::Learner), "seed {seed}");
        let world = finish(world);
        assert_eq!(
            (world.role(victim), world.epoch()),
            (Some(Role::Validator), Epoch(1)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_volume_from_an_older_copy_is_found_out_and_replaced() {
    for seed in 0..6 {
        let mut world = World::new(Scenario::lan(4, seed, 1_500 * MS, 150));
        let victim = 1 + seed as usize % 3;
        world.run_until(300 * MS).unwrap();
        world.copy_volume(victim);
        world.run_until(900 * MS).unwrap();
        world.restore_volume().unwrap();
        let world = finish(world);
        // The node noticed its old copy, became a learner with a new key, and a reconfiguration
        // entered that key.
        assert_eq!(
            (world.role(victim), world.epoch()),
            (Some(Role::Validator), Epoch(1)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_late_member_joins_at_a_snapshot_though_members_crash_and_one_lies() {
    for seed in 0..3 {
        let world = join(seed).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        let late = late(seed);
        assert_eq!(world.role(late), Some(Role::Validator), "seed {seed}");
        let state = |node: usize| world.machines[node].engine.as_ref().map(|e| e.state().clone());
        let other = if late == 0 { 2 } else { 0 };
        assert_eq!(state(late), state(other), "seed {seed}");
    }
}

#[test]
fn nothing_is_lost_when_all_lose_power_at_once() {
    for seed in 0..12 {
        let mut scenario = Scenario::lan(4, seed, 1_500 * MS, 150);
        scenario.faults = vec![
            planned(Fault::Blackout, 300 + seed, 301 + seed),
            planned(Fault::Blackout, 900 + seed, 901 + seed),
        ];
        finish(World::new(scenario));
    }
}

#[test]
fn an_idle_cluster_checkpoints_and_works_again() {
    let mut scenario = Scenario::lan(4, 3, 4 * SECOND, 40);
    scenario.faults = vec![planned(Fault::Idle, 0, 3_900)];
    let world = finish(World::new(scenario));
    assert!(world.length() > Sequence(0));
}

#[test]
fn a_rolling_restart_loses_nothing_and_changes_no_view_in_vain() {
    for seed in 0..6 {
        let mut scenario = Scenario::lan(4, seed, 2 * SECOND, 150);
        scenario.faults = vec![planned(Fault::RollingRestart, 300, 301)];
        let world = finish(World::new(scenario));
        assert!(world.view().0 <= 6, "seed {seed}: {} views for four restarts", world.view());
    }
}

#[test]
fn node_without_retention_keeps_its_records_until_a_snapshot_is_allowed() {
    (0..4).for_each(|seed| pruning::archive_node(seed).unwrap());
}

#[test]
fn node_without_retention_replays_from_the_one_member_that_has_not_pruned() {
    pruning::two_archive_nodes(1).unwrap();
}

#[test]
fn empty_node_without_retention_joins_after_a_partial_replay() {
    pruning::empty_node(1).unwrap();
}

#[test]
fn replacement_starts_from_a_snapshot_only_if_it_can_backfill() {
    (0..4).for_each(|seed| bootstrap::replacement(seed, 2).unwrap());
    bootstrap::replacement(0, 1).unwrap();
}

#[test]
fn node_with_records_takes_a_snapshot_only_with_a_current_permission() {
    (0..2)
        .for_each(|seed| bootstrap::laggard(seed).and_then(|()| bootstrap::rejoin(seed)).unwrap());
}

#[test]
fn random_seeds_start_replacements_from_snapshots() {
    let scenarios = (0..200).map(Scenario::of_seed).filter(|it| it.initial_replay.is_some());
    let snapshots: u64 = scenarios.map(|it| World::new(it).run().unwrap().snapshots).sum();
    assert!(snapshots > 0);
}
