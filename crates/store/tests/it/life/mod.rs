//! A store's life: events, also in parts, and sealing, conversion, limits, lost files, repairs and
//! restarts in any order. After each step, lookups, entries, receipts, whole records, extracts
//! and events in parts are compared with a model. The node tests its search index.
//!
//! | property | where it is checked |
//! |---|---|
//! | A limit deletes the fewest batches that meet it, or a status says why it waits. | `limits` |
//! | Damage fails no question that cannot concern it, and never looks like absence. | `faults` |
//! | A repair needs at most twice the store, and is advised only if no start heals. | `faults` |
//! | An event whose parts are pruned fails only itself. | `model` |
//! | Peers can fetch every record, and no covered certificate outlasts a compaction. | `model` |

mod faults;
mod limits;
mod model;

use cretoai_store::{
    PruningWait, Retention,
    mutants::{Mutant, plant},
};
use cretoai_test_support::{own_process::in_own_process, seeds};
use cretoai_types::Sequence;
use model::Life;
use rand::{RngExt, seq::IndexedRandom};
use std::panic::{AssertUnwindSafe, catch_unwind};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Writes so many records, each with up to so many events.
    Write(u32, u32),
    /// Writes so many records of 1,000 short lines, which take far less space once they are sealed.
    WriteLines(u32),
    /// Writes the parts of an event, and its entry after so many further records.
    WriteLarge(u32),
    /// Writes an expired payload, and one that imitates an envelope with a wrong digest.
    WriteOdd,
    /// Writes so many records, and keeps their certificates like a node that has fetched them.
    Fetch(u32),
    /// Lets the chain's time pass, so that all earlier records may be pruned.
    Wait,
    Seal,
    Compact,
    /// Raises the protocol to 3, which converts the segments and builds id files.
    Raise,
    Restart,
    /// Sets the size limit that the deletion of so many batches meets.
    LimitSize(u32),
    LimitAge,
    SpoilIdFile,
    SwapIdFiles,
    LoseOldSegment,
    Repair,
}

use Step::*;

fn run(life: &mut Life, steps: &[Step]) {
    for &step in steps {
        println!("{step:?}");
        match step {
            Write(records, events) => life.write(records, events),
            WriteLines(records) => life.write_lines(records),
            WriteLarge(distance) => life.write_large(distance),
            WriteOdd => life.write_odd(),
            Fetch(records) => life.fetch(records),
            Wait => life.wait(),
            Seal => life.seal(),
            Compact => life.compact(),
            Raise => life.raise(),
            Restart => life.cluster.restart(0),
            LimitSize(batches) => life.limit_size(batches),
            LimitAge => life.limit_age(),
            SpoilIdFile => life.spoil_id_file(),
            SwapIdFiles => life.swap_id_files(),
            LoseOldSegment => life.lose_old_segment(),
            Repair => life.repair(),
        }
        life.check();
    }
}

#[test]
fn every_read_equals_the_model_throughout_a_life_explored() {
    for seed in seeds(1, 4) {
        let mut life = Life::new(seed, if seed % 2 == 0 { 2 } else { 3 });
        // The first batch ends between the parts of an event and its entry.
        run(&mut life, &[Write(245, 3), WriteLarge(15)]);
        for _ in 0..16 {
            let rng = &mut life.rng;
            let steps = [
                Write(rng.random_range(1..200), rng.random_range(1..8)),
                WriteLines(rng.random_range(1..3)),
                WriteLarge(rng.random_range(0..20)),
                WriteOdd,
                Fetch(rng.random_range(1..40)),
                Wait,
                Wait,
                Seal,
                Compact,
                Raise,
                Restart,
                LimitSize(0),
                LimitSize(1),
                LimitAge,
                if rng.random() { SpoilIdFile } else { SwapIdFiles },
                LoseOldSegment,
                Repair,
            ];
            let step = *steps.choose(rng).unwrap();
            run(&mut life, &[step]);
        }
    }
}

/// Lives that each continue a common beginning, with the mutants that they must catch.
type Lives = &'static [(&'static [Step], &'static [Mutant])];

/// Each life passes as it is, and fails with any of its mutants.
fn assert_caught(mut template: Life, beginning: &[Step], lives: Lives) {
    run(&mut template, beginning);
    for (steps, mutants) in lives {
        run(&mut template.fork(), steps);
        for &mutant in *mutants {
            let mut life = template.fork();
            plant(Some(mutant));
            let result = catch_unwind(AssertUnwindSafe(|| run(&mut life, steps)));
            plant(None);
            assert!(result.is_err(), "{mutant:?} survives {steps:?}");
        }
    }
}

#[test]
fn mutants_of_retention_are_caught() {
    use Mutant::*;
    let beginning = [WriteLines(4), Write(245, 1), WriteLarge(15), Write(260, 1), Wait];
    in_own_process(|| {
        assert_caught(
            Life::new(1, 3),
            &beginning,
            &[
                (&[LimitSize(0)], &[LimitCountsGarbage, LimitSkipsSealing]),
                (&[Compact, LimitSize(1)], &[]),
            ],
        );
    });
}

/// Before protocol 3, every id is a row, so compressing those rows can meet a limit.
#[test]
fn limit_compresses_the_ids_before_it_deletes_records() {
    in_own_process(|| {
        assert_caught(
            Life::new(6, 2),
            &[Write(245, 3), WriteLarge(15), LimitSize(0), Wait, Restart, WriteLines(1)],
            &[(&[LimitSize(0)], &[Mutant::LimitSkipsCompression])],
        );
    });
}

/// Each restart adds a snapshot, and the votes for record 352 stay because it ends a checkpoint
/// interval. All of them go after the first measurement.
#[test]
fn limit_forgets_the_votes_and_snapshots_that_it_has_measured() {
    let restarts = [Restart, Write(16, 3)].repeat(3);
    in_own_process(|| {
        assert_caught(
            Life::new(1, 3),
            &[&[Write(270, 3), Wait], &restarts[..], &[Write(13, 3)]].concat(),
            &[(
                &[WriteLines(1), LimitSize(0), Wait, Wait, Seal, LimitSize(0)],
                &[Mutant::LimitCountsOldVotes],
            )],
        );
    });
}

#[test]
fn mutants_of_sealing_lookups_and_repairs_are_caught() {
    use Mutant::*;
    in_own_process(|| {
        assert_caught(
            Life::new(1, 3),
            &[Write(20, 20), Seal, Wait],
            &[
                (&[LimitAge], &[WaitUnreported]),
                (&[Fetch(20), Compact], &[CoveredCertificatesStay]),
                (&[WriteOdd, Write(16, 1), Seal], &[ReplayListsAllOutcomes, SealNeverChecks]),
                (
                    &[Seal, LoseOldSegment],
                    &[GapFailsEveryLookup, GapHidesPayloads, VerifyAlwaysAsksForRepair],
                ),
                (&[Seal, SwapIdFiles, Compact, Restart], &[]),
                (&[Write(2, 2), Compact, Repair], &[RepairForgetsRecent]),
                (&[WriteLines(10), Wait, Compact, Repair], &[RepairExpandsSegments]),
            ],
        );
    });
}

#[test]
fn idle_chain_says_that_pruning_waits_for_a_snapshot() {
    let mut life = Life::new(1, 3);
    run(&mut life, &[Write(270, 1), Compact]);
    let (storage, tiny) = (life.storage(), Retention { age_ms: None, bytes: Some(1) });
    while storage.pruner().prune(tiny).unwrap() {}
    assert_eq!(storage.pruner().pruning_wait(), Some(PruningWait::NoSnapshot(Sequence(256))));
}
