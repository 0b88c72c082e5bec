//! Catch-up without signatures, checkpoints on request, and the decision budget.

use cretoai_consensus_sim::{byzantine::Strategy, compaction, latency::Load, receipts, traffic};

#[test]
fn member_replays_compacted_records_whatever_one_peer_serves() {
    use Strategy as S;
    for strategy in [S::ForgeUnsigned, S::StripSignatures, S::CommitRanges, S::ForgeLastRecord] {
        for seed in 0..3 {
            assert_eq!(compaction::absent_member(seed, &[strategy]), Ok(()), "{strategy:?} {seed}");
        }
    }
}

#[test]
fn member_in_a_protocol_1_epoch_replays_its_compacted_records() {
    (0..2).for_each(|seed| compaction::across_the_raise(seed).unwrap());
}

#[test]
fn stale_volume_is_detected_after_all_peers_compacted() {
    for next_epoch in [false, true] {
        (0..2).for_each(|seed| compaction::stale_volume(seed, next_epoch).unwrap());
    }
}

#[test]
fn requested_checkpoint_takes_two_delays() {
    receipts::quiet_chain(0).unwrap();
}

#[test]
fn requested_checkpoints_are_rate_limited() {
    receipts::many_requests(0).unwrap();
}

#[test]
fn requested_checkpoint_does_not_displace_the_regular_one() {
    receipts::stalled_member(0).unwrap();
}

#[test]
fn requested_checkpoint_takes_under_a_second_at_any_load() {
    receipts::under_load(0).unwrap();
}

#[test]
fn replay_stays_within_reach_of_a_checkpoint() {
    receipts::withheld_checkpoints(0).unwrap();
}

#[test]
fn budget_of_ten_costs_15_kb_per_payload() {
    traffic::steady_load(0).unwrap();
}

#[test]
fn differing_budgets_cause_no_view_change() {
    (0..2).for_each(|seed| traffic::differing_budgets(seed).unwrap());
}

#[test]
fn changing_budgets_cause_no_stall_or_view_change() {
    (0..4).for_each(|seed| traffic::changing_budgets(seed).unwrap());
}

#[test]
fn relaxed_budget_causes_no_stall_or_view_change() {
    (0..2).for_each(|seed| traffic::relaxed_budget(seed).unwrap());
}

#[test]
fn engines_show_the_interval_of_a_quorum() {
    traffic::imposed_interval(0).unwrap();
}

#[test]
fn slow_leader_gains_nothing_by_claiming_a_budget() {
    traffic::claimed_budget(0).unwrap();
}

#[test]
fn idle_heartbeats_carry_no_tips() {
    traffic::idle_cluster(0).unwrap();
}

#[test]
fn budget_yields_to_a_backlog() {
    // 6 MB a second, and one cut takes 4 MiB of a lane.
    let load = Load {
        rate: 60,
        seconds: 6,
        max_decisions_per_second: 1,
        payload_bytes: 100_000,
        ..Load::DEFAULT
    };
    let (cost, _) = load.run(load.scenario(1, 0)).unwrap();
    assert!(cost.p90 < 1_000_000, "{cost:?}");
}
