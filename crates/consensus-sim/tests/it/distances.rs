//! The promises about time, from a LAN to a wide WAN. `cretoai-sim bars` prints the figures of more
//! seeds.

use cretoai_consensus_sim::{
    network::Weather,
    outage::{BAR, Outages, needless_views},
};

const MS: u64 = 1_000;

/// One-way delays: a LAN, a continent, an ocean, and farther.
const DISTANCES: [u64; 5] = [1, 30, 60, 100, 150];

#[test]
fn without_a_fault_only_the_ends_of_terms_change_views_in_ten_minutes() {
    for one_way in DISTANCES {
        let views = needless_views(one_way * MS, 10).unwrap();
        assert_eq!(views, 0, "{one_way} ms one way");
    }
}

#[test]
fn a_killed_leader_costs_less_than_the_bar_or_twelve_delays() {
    for one_way in DISTANCES {
        let outages = Outages::measure_in(Weather::exactly(one_way * MS), 0, 12).unwrap();
        let (longest, seed) = outages.longest();
        let most = BAR.max(12 * one_way * MS);
        assert!(longest < most, "{one_way} ms one way: {longest} us (seed {seed})");
    }
}

#[test]
fn after_a_minute_without_a_quorum_it_decides_within_two_seconds_whatever_failed_before() {
    let (longest, seed) = Outages::without_quorum(0, 7).unwrap().longest();
    assert!(longest < 2_000 * MS, "{longest} us (seed {seed})");
}
