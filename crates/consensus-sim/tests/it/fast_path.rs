//! Decisions by the PREPAREs of all members.

use cretoai_consensus_sim::{fast_path, fast_views, scenario::Scenario, world::World};
use cretoai_types::{FaultModel, PROTOCOL_2};

#[test]
fn hidden_prepare_is_evidence_and_forks_nothing() {
    fast_views::hidden_prepare(0).unwrap();
}

#[test]
fn pre_prepare_is_reported_as_a_prepare() {
    fast_views::correct_leader(0).unwrap();
}

#[test]
fn one_report_makes_no_candidate() {
    fast_views::invented_prepare(0).unwrap();
}

#[test]
fn reports_of_different_views_make_a_candidate() {
    fast_views::mixed_views(0).unwrap();
}

#[test]
fn fast_decision_survives_a_power_loss_of_all() {
    fast_views::power_loss(0).unwrap();
}

#[test]
fn fast_decision_that_ends_the_epoch_survives_a_view_change() {
    fast_views::epoch_end(0).unwrap();
}

#[test]
fn candidate_beats_an_older_certificate() {
    fast_views::old_certificate(0).unwrap();
}

#[test]
fn certificate_beats_an_older_candidate() {
    fast_views::old_candidate(0).unwrap();
}

#[test]
fn certificate_wins_a_tie() {
    fast_views::tie(0).unwrap();
}

#[test]
fn candidate_cannot_move_the_time_ahead() {
    fast_views::future_candidate(0).unwrap();
}

#[test]
fn decisions_stay_fast_under_jitter() {
    fast_path::jitter(0).unwrap();
}

#[test]
fn finality_takes_under_five_delays() {
    fast_path::distance(0).unwrap();
}

#[test]
fn dead_member_is_awaited_at_most_twice() {
    fast_path::dead_member(0).unwrap();
}

#[test]
fn slow_member_costs_at_most_a_tenth() {
    fast_path::slow_member(0).unwrap();
}

#[test]
fn selective_member_costs_at_most_a_tenth() {
    fast_path::selective_member(0).unwrap();
}

#[test]
fn commit_is_answered_with_the_fast_certificate() {
    fast_path::stranded_commit(0).unwrap();
}

#[test]
fn recall_finds_a_vote_in_a_fast_certificate() {
    fast_path::stale_volume(0).unwrap();
}

#[test]
fn fast_path_begins_with_the_raise() {
    fast_path::raise(0).unwrap();
}

#[test]
fn protocol_1_refuses_evidence_of_protocol_2() {
    fast_path::early_evidence(0).unwrap();
}

#[test]
fn fault_model_crash_has_no_fast_path() {
    for (model, is_fast) in [(FaultModel::Crash, false), (FaultModel::Byzantine, true)] {
        let scenario = Scenario { model, protocol: PROTOCOL_2, ..Scenario::lan(3, 0, 500_000, 20) };
        assert_eq!(World::new(scenario).run().unwrap().fast > 0, is_fast);
    }
}
