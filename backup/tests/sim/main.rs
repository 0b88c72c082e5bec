//! A deterministic simulator of the archive: the product's programs run in one process, over
//! simulated buckets and nodes, and a checker judges what they do.
//! `docs/internals/archive-invariants.md` has the invariants and the commands.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bucket;
mod bucket_faults;
mod checker;
mod contents;
mod deadline;
mod drills;
mod empty_trash;
mod ending;
mod erasure;
mod expiry;
mod faults;
mod forgery;
mod idle_restore;
mod ledger;
mod lost_quorum;
mod mutants;
mod node;
mod old_chain;
mod operator;
mod programs;
mod replicas;
mod report;
mod rng;
mod sabotage;
mod scenario;
mod scheduler;
mod store;
mod unconfirmed_age;
mod violation;
mod world;

use cretoai_bucket::guards::take_decisions;
use cretoai_test_support::seeds;
use faults::Fault;
use scenario::{Until, run, run_until};
use std::collections::BTreeMap;

/// The seeds from 0 up to this one run in the first tier.
const FEW_SEEDS: u64 = 8;
/// The rest up to this one run in the second.
const ALL_SEEDS: u64 = 32;

#[test]
fn archive_keeps_its_invariants_explored() {
    let mut decisions = BTreeMap::new();
    for seed in seeds(FEW_SEEDS, ALL_SEEDS) {
        run(seed).assert_no_violation(&format!("seed {seed}"));
        decisions.insert(seed, take_decisions());
    }
    // Fresh seeds may miss a rare guard by chance, so only the second tier's own must reach all.
    if (FEW_SEEDS..ALL_SEEDS).all(|seed| decisions.contains_key(&seed)) {
        let seeds = Vec::from_iter(decisions.split_off(&FEW_SEEDS).into_values());
        let reach = mutants::reach(&seeds);
        println!("the number of seeds that reach each guard: {reach:?}");
        let required = reach.iter().filter(|(_, guard)| !mutants::RARE.contains(guard));
        let unreached = Vec::from_iter(required.filter(|(count, _)| *count == 0));
        assert!(
            unreached.is_empty(),
            "no seed reaches {unreached:?}; draw their faults more often"
        );
    }
}

#[test]
fn races_and_a_saboteur_lose_no_record_explored() {
    for seed in seeds(1, 8) {
        for fault in [Fault::Races, Fault::Saboteur] {
            let run = run_until(seed, &[fault], Until::End);
            run.assert_no_violation(&format!("seed {seed} with {fault:?}"));
        }
    }
}

#[test]
fn changes_of_the_age_lose_no_record_explored() {
    for seed in seeds(1, 4) {
        let ending = (seed % 2 == 1).then_some(Fault::EmptyTrash);
        let focus = Vec::from_iter([Fault::AgeChange].into_iter().chain(ending));
        run_until(seed, &focus, Until::End).assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn no_record_outlives_its_deadline_unnoticed_explored() {
    for seed in seeds(1, 10) {
        let run = run_until(seed, &[Fault::Deadline], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn backup_before_the_first_record_of_a_restored_chain_harms_nothing_explored() {
    for seed in seeds(1, 4) {
        let run = run_until(seed, &[Fault::IdleRestore, Fault::Brief], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn move_from_an_unencrypted_destination_loses_nothing_and_encrypts_all_explored() {
    for seed in seeds(1, 4) {
        let focus = [Fault::EncryptingMove, Fault::Disaster, Fault::Disrupt, Fault::Hold];
        run_until(seed, &focus, Until::End).assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn age_that_is_lowered_during_a_stuck_move_gives_up_no_record_explored() {
    for seed in seeds(1, 4) {
        let run = run_until(seed, &[Fault::StuckMove], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn age_that_was_removed_before_the_upgrade_needs_a_confirmation_explored() {
    for seed in seeds(1, 4) {
        let run = run_until(seed, &[Fault::LateUpgrade], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn forged_cutoff_gives_up_no_record_of_an_encrypted_destination_explored() {
    for seed in seeds(1, 4) {
        let run = run_until(seed, &[Fault::ForgedCutoff], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn forged_backup_lends_no_trust_to_a_forged_cutoff_explored() {
    for seed in seeds(1, 4) {
        let run = run_until(seed, &[Fault::ForgedBackup], Until::End);
        run.assert_no_violation(&format!("seed {seed}"));
    }
}

#[test]
fn merge_is_not_verified_if_the_scrub_marks_an_object_meanwhile() {
    run(1_020_164).assert_no_violation("seed 1020164");
}

#[test]
fn archiver_finds_the_last_copy_in_a_merged_increment_after_pruning_fails() {
    run(40_417_020).assert_no_violation("seed 40417020");
}

#[test]
fn outage_costs_a_reader_nothing_more_if_a_page_has_lost_both_copies() {
    run(40_417_111).assert_no_violation("seed 40417111");
}

#[test]
fn damaged_entry_of_the_trash_is_not_overdue_without_a_cause() {
    run(105).assert_no_violation("seed 105");
    run(91_130_197).assert_no_violation("seed 91130197");
}

#[test]
fn unreadable_object_is_not_overdue_without_a_cause() {
    run(88_100_029).assert_no_violation("seed 88100029");
    run(90_120_493).assert_no_violation("seed 90120493");
}

#[test]
fn increment_before_an_accepted_loss_is_not_overdue_without_a_cause() {
    run(88_100_090).assert_no_violation("seed 88100090");
}

#[test]
fn unencrypted_object_that_returns_from_the_trash_is_no_new_plaintext() {
    run(88_100_471).assert_no_violation("seed 88100471");
}

#[test]
fn rebuilt_backup_of_old_records_is_not_overdue_without_a_cause() {
    run(90_120_019).assert_no_violation("seed 90120019");
}

#[test]
fn superseded_backup_of_a_schedule_is_not_overdue_without_a_cause() {
    run(92_000_172).assert_no_violation("seed 92000172");
}

#[test]
fn restore_may_leave_out_a_record_that_a_kept_order_hides_only_in_part() {
    run(91_130_303).assert_no_violation("seed 91130303");
}

#[test]
fn merge_does_not_rely_on_reads_at_the_earlier_destination() {
    run(91_130_422).assert_no_violation("seed 91130422");
}

#[test]
fn check_fails_on_an_empty_mount_point_that_a_repeated_merge_has_filled() {
    run(92_000_398).assert_no_violation("seed 92000398");
}

#[test]
fn copy_succeeds_once_a_failing_object_of_a_held_backup_is_given_up() {
    run(92_000_602).assert_no_violation("seed 92000602");
}

#[test]
fn withdrawal_brings_back_an_ancestors_records_before_deleted_ones() {
    run_until(95_000_310, &[Fault::AgeChange], Until::End).assert_no_violation("seed 95000310");
}

#[test]
fn lost_permission_to_delete_does_not_pass_for_a_retention_policy() {
    run_until(70_104_083, &[Fault::Deadline], Until::End).assert_no_violation("seed 70104083");
}

#[test]
fn unreadable_object_of_an_ancestor_does_not_fail_the_survey() {
    run(70_104_391).assert_no_violation("seed 70104391");
}

#[test]
fn advice_of_repair_frees_the_overdue_records_of_an_unreadable_backup() {
    run(81_050_040).assert_no_violation("seed 81050040");
    run(81_050_104).assert_no_violation("seed 81050104");
}

#[test]
fn cancelled_mark_does_not_oblige_a_quick_check_to_find_later_damage() {
    run(81_050_143).assert_no_violation("seed 81050143");
}

#[test]
fn restore_starts_at_a_second_copy_of_a_lost_record_if_a_hole_precedes_it() {
    run(83_050_149).assert_no_violation("seed 83050149");
}

#[test]
fn reopened_backup_gets_no_watermark_if_another_task_marks_its_object() {
    run(126_000_136).assert_no_violation("seed 126000136");
}

#[test]
fn copy_names_the_step_that_frees_it_from_an_unreadable_held_backup() {
    run(126_000_114).assert_no_violation("seed 126000114");
}

#[test]
fn backup_from_a_clock_that_was_ahead_keeps_no_expired_records() {
    run(127_000_084).assert_no_violation("seed 127000084");
}

#[test]
fn expired_orphan_is_no_last_copy_if_the_newest_backup_starts_after_a_loss() {
    run(127_000_444).assert_no_violation("seed 127000444");
}

#[test]
fn discarded_show_cancels_a_hide_that_an_earlier_restore_has_discarded() {
    run(131_000_068).assert_no_violation("seed 131000068");
}

#[test]
fn archiver_mends_a_hole_once_the_only_node_with_its_records_has_caught_up() {
    run(132_000_059).assert_no_violation("seed 132000059");
}

#[test]
fn backup_takes_over_no_records_across_a_gap_if_its_first_object_was_marked() {
    run(132_000_143).assert_no_violation("seed 132000143");
}

#[test]
fn copied_backup_is_not_verified_if_pruning_takes_its_certificates_meanwhile() {
    let focus = [Fault::EncryptingMove, Fault::Disaster, Fault::Disrupt, Fault::Hold];
    run_until(132_000_104, &focus, Until::End).assert_no_violation("seed 132000104");
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    // The last has two archivers, which expire records.
    for seed in [0, 1, 2, 243] {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first.trace.iter().zip(&second.trace).find(|(one, other)| one != other), None);
        assert_eq!(first.digest, second.digest, "seed {seed}");
    }
}

/// Prints each kind with its frequency and its first seeds. With one seed, it prints the trace.
#[test]
#[ignore = "a tool that asserts nothing"]
fn survey() {
    report::survey();
}
