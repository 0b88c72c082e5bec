//! A full disk refuses payloads, and stops nothing else, under every protocol version.

use cretoai_consensus_sim::{full_disks, invariants::Broken};
use cretoai_types::PROTOCOL;

fn holds(scene: fn(u64, u32) -> Result<(), Broken>) {
    for (seed, protocol) in (0..).zip(1..=PROTOCOL) {
        assert_eq!(scene(seed, protocol), Ok(()), "protocol {protocol}");
    }
}

#[test]
fn ledger_goes_on_without_one_full_node() {
    holds(full_disks::leader_fills);
}

#[test]
fn ledger_reopens_only_once_a_quorum_with_space_has_caught_up() {
    holds(full_disks::laggard_gets_space_first);
}

#[test]
fn full_ledger_refuses_payloads_and_decides_everything_else() {
    holds(full_disks::all_fill_under_load);
}

#[test]
fn flooding_leader_does_not_fill_the_reserve() {
    holds(full_disks::leader_floods);
}

#[test]
fn node_that_fills_a_little_earlier_follows_the_full_ledger() {
    holds(full_disks::one_fills_earlier);
}

#[test]
fn node_that_fills_much_earlier_keeps_its_reserve() {
    holds(full_disks::one_fills_much_earlier);
}

#[test]
fn cut_that_was_prepared_before_the_disks_filled_blocks_no_reconfiguration() {
    holds(full_disks::quorum_fills_before_commit);
}

#[test]
fn node_below_its_floor_writes_nothing_and_catches_up_later() {
    holds(full_disks::floor);
}

/// `CRETO_DISK_SEEDS` asks for more seeds.
#[test]
fn random_scenarios_keep_their_rules_while_disks_fill_and_empty() {
    let count = std::env::var("CRETO_DISK_SEEDS").map_or(20, |it| it.parse().unwrap());
    let broken = |seed| Some((seed, full_disks::with_random_disks(seed).err()?));
    assert_eq!(Vec::from_iter((0..count).filter_map(broken)), []);
}
