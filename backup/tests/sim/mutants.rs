//! Shows that the checker notices a missing guard.

use crate::{
    ALL_SEEDS,
    expiry::SAVED,
    faults::Fault::{
        self, AgeChange, ArchiverOnly, BadSector, Brief, Damage, Deadline, Disaster, Disrupt,
        EarlyIncrement, EmptyTrash, EncryptingMove, Expiry, FailedRound, FailedVerification,
        FinalCopy, ForgedBackup, ForgedCutoff, Hold, IdleRestore, LastIncrement, LateStart,
        LateUpgrade, Leak, LongPause, LostBackup, MarkedAncestor, MissingKey, Move, PagedDamage,
        PutBack, Races, Relapse, RepairCommand, Saboteur, StuckMove, Truncation, Unmount,
        WatchedLoss, WithOperator,
    },
    scenario::{Until, run_until},
};
use cretoai_bucket::guards::{Guard, remove};
use std::collections::BTreeMap;

/// The seeds that are tried after the listed one, because changes to the product shift schedules.
const SPARE_SEEDS: u64 = 40;

/// Each guard, the faults that a search concentrates on, and a seed that fails without the guard.
const MUTANTS: &[(Guard, &[Fault], u64)] = &[
    (Guard::PruneNeedsContainment, &[], 25),
    (Guard::PruneKeepsSharedObjects, &[], 0),
    (Guard::OrphanNeedsCopy, &[Damage, Damage, Damage, Brief], 17),
    (Guard::ExpiryNeedsAge, &[], 0),
    (Guard::MergeVerifies, &[Damage, Damage, Damage], 9),
    (Guard::BackupReplacesBadObjects, &[Damage, Damage, Damage, BadSector, Brief], 13),
    (Guard::CopyWritesRecords, &[Move, Move, Move, Move, Brief], 2),
    (Guard::CopyTakesOrphans, &[LostBackup, Brief], 2),
    (Guard::ReceiveChecksTarget, &[Move, Move], 1),
    (Guard::CheckReportsFailedReads, &[], 20),
    (Guard::CheckReadsIncrements, &[EarlyIncrement, Brief], 1),
    (Guard::InventoryNamesMissing, &[Damage, Damage, Brief], 15),
    (Guard::InventoryOwesFromStart, &[], 10),
    (Guard::HoleNeedsAcceptance, &[], 0),
    (Guard::StatusNamesHoles, &[], 20),
    (Guard::RestoreRefusesGap, &[LastIncrement], 1),
    (Guard::RestoreReadsIncrements, &[], 13),
    (Guard::RestoreStatesStart, &[Disaster, Disaster, Disaster, Brief], 0),
    (Guard::VerifyChecksOldObjects, &[PagedDamage, PagedDamage, Truncation], 17),
    (Guard::ListingChecksSizes, &[], 58),
    (Guard::ListingChecksMarks, &[], 1),
    (Guard::FailedReadLeavesMark, &[], 0),
    (Guard::ReadTriesSecondCopy, &[Brief], 5),
    (Guard::DamagedBackupCounts, &[FailedVerification, Brief], 1),
    (Guard::EndCountsLostBackups, &[Damage, Damage, Damage, Disaster, Disaster], 6),
    (Guard::RemovalUsesTrash, &[Races], 7),
    (Guard::CopyReadsTarget, &[FinalCopy, Brief], 0),
    (Guard::CopyMarksOnlyWholeBackups, &[Move, Move, Disaster], 24),
    (Guard::AcceptanceEnds, &[Relapse, Relapse], 10),
    (Guard::PlaintextNeedsConsent, &[MissingKey, MissingKey], 2),
    (Guard::NewArchiveOwesAll, &[Unmount], 12),
    (Guard::DirectoryReplacesNoArchive, &[Unmount, Unmount], 18),
    (Guard::WatermarkNamesArchive, &[], 22),
    (Guard::WatermarkChecksDamage, &[Damage, Damage, Damage], 259),
    (Guard::RestoredChainKeepsMarks, &[MarkedAncestor, Brief], 21),
    (Guard::RestoreSkipsHoles, &[Brief], 1),
    (Guard::RestoreCrossesGaps, &[EarlyIncrement, Brief], 1),
    (Guard::PruneKeepsSharedPages, &[], 43),
    (Guard::CopyWritesPages, &[Move, Move], 54),
    (Guard::ListingExpires, &[ArchiverOnly, PagedDamage, WatchedLoss], 0),
    (Guard::PageChecksMissing, &[ArchiverOnly, PagedDamage, WatchedLoss], 1),
    (Guard::PageChecksSizes, &[PagedDamage, PagedDamage, Truncation], 17),
    (Guard::PageChecksMarks, &[PagedDamage], 3),
    (Guard::VerifyNeedsListing, &[PagedDamage], 52),
    (Guard::PruneLoadsPages, &[PagedDamage], 0),
    (Guard::RestoreJoinsBackups, &[LateStart, LateStart], 0),
    (Guard::ReaderTriesOtherCopy, &[Disaster], 31),
    (Guard::OrdersPrecedeIncrement, &[Leak, Leak, Leak], 0),
    (Guard::ReaderWatchesOrders, &[Leak, Leak, Leak], 0),
    (Guard::LostOrderWithholds, &[Leak, Leak, Damage], 6),
    (Guard::CopyWritesOrders, &[Leak, Leak, Move, Move, Disaster], 9),
    (Guard::AncestorOrdersApply, &[Leak, Leak, Disaster], 6),
    (Guard::DiscardedOrdersAreClipped, &[Leak, Leak, Disaster], 1),
    (Guard::RestoreWithholdsHidden, &[Leak, Leak, Disaster], 0),
    (Guard::FailingObjectIsNamed, &[Damage, BadSector], 1),
    (Guard::WatermarkNeedsRound, &[ArchiverOnly, FailedRound], 0),
    (Guard::VerifyReadsNewObjects, &[PutBack], 0),
    (Guard::VerifyReadsRewrittenObjects, &[Move, Move], 67),
    (Guard::VerifyRereadsOldObjects, &[PutBack], 5),
    (Guard::BadCopyIsRewritten, &[RepairCommand, Brief], 2),
    (Guard::ArchiverScrubs, &[ArchiverOnly, LongPause], 3),
    (Guard::OperatorWatermarkExpires, &[WithOperator, LongPause], 0),
    (Guard::PruneKeepsHeld, &[Hold], 0),
    (Guard::TailIsReencrypted, &[Brief], 2),
    (Guard::TailIsStoredTwice, &[Brief], 1),
    (Guard::TrashNeedsCopy, &[Saboteur], 5),
    (Guard::TrashWaits, &[Saboteur], 1),
    (Guard::WriteKeepsIntact, &[Saboteur], 2),
    (Guard::RepairTakesBack, &[Saboteur], 3),
    (Guard::ReadsFindTrash, &[Saboteur], 0),
    (Guard::WatermarkNeedsRead, &[Saboteur], 7),
    (Guard::TrashNeedsSettings, &[AgeChange, Brief], 14),
    (Guard::EmptyingNeedsAge, &[AgeChange, EmptyTrash, Brief], 10),
    (Guard::SweepKeepsUsedSummaries, &[AgeChange, EmptyTrash, Brief], 0),
    (Guard::SweepKeepsCurrentFilters, &[AgeChange, EmptyTrash, Brief], 0),
    (Guard::TrashReadsHolds, &[Deadline], 1),
    (Guard::TrashReadsAnnotatedHolds, &[Deadline], 2),
    (Guard::ObjectClosesByAge, &[Deadline], 2),
    (Guard::StatusNamesOverdue, &[Deadline], 1),
    (Guard::AgeNeedsConfirmation, &[Deadline], 4),
    (Guard::StatusNamesUnconfirmedAge, &[Deadline], 4),
    (Guard::FirstExpiryIsAnnounced, &[Deadline], 0),
    (Guard::AgeSurvivesPause, &[Deadline], 1),
    (Guard::CutoffKeepsEpochEnds, &[Deadline], 0),
    (Guard::OpeningIsNoFork, &[IdleRestore, Brief], 0),
    (Guard::EpochEndIsStoredTwice, &[], 81_050_361),
    (Guard::CopyEncrypts, &[EncryptingMove, EncryptingMove, Brief], 5),
    (Guard::VerifyIsBoundToDestination, &[Move, Move, Damage, BadSector, ArchiverOnly], 106),
    (Guard::ReopeningChecksMarks, &[], 126_000_136),
    (Guard::CutoffCountsBeforeLoss, &[], 127_000_444),
    (Guard::PruneReordersPostdated, &[], 127_000_084),
    (Guard::AgeWaitsForHistory, &[StuckMove], 0),
    (Guard::AgeNeedsRecentCutoff, &[LateUpgrade], 0),
    (Guard::CopyClipsCutoff, &[ForgedCutoff], 0),
    (Guard::CopyDistrustsMixedSource, &[ForgedBackup], 0),
    (Guard::RepairAwaitsSource, &[], 132_000_059),
    (Guard::TakeoverLeavesNoGap, &[], 132_000_143),
    (Guard::CopyRechecksCertificates, &[EncryptingMove, Disaster, Disrupt, Hold], 132_000_104),
];

/// The guards whose conditions need several faults in a row, so that CI's few seeds may miss them.
/// The seed that [`MUTANTS`] lists for each one reaches it.
pub const RARE: &[Guard] = &[
    Guard::CutoffCountsBeforeLoss,
    Guard::PruneReordersPostdated,
    Guard::RepairAwaitsSource,
    Guard::TakeoverLeavesNoGap,
];

/// Returns each guard with the number of seeds in which its condition has held, the rarest first.
pub fn reach(seeds: &[BTreeMap<Guard, u64>]) -> Vec<(usize, Guard)> {
    let count = |guard| seeds.iter().filter(|decisions| decisions.contains_key(guard)).count();
    // Only a run that asks for one of these has it.
    let special = [
        Saboteur,
        EmptyTrash,
        Deadline,
        IdleRestore,
        EncryptingMove,
        StuckMove,
        LateUpgrade,
        ForgedCutoff,
        ForgedBackup,
    ];
    let ordinary =
        MUTANTS.iter().filter(|(_, focus, _)| !special.iter().any(|fault| focus.contains(fault)));
    let mut reach = Vec::from_iter(ordinary.map(|(guard, ..)| (count(guard), *guard)));
    reach.sort_unstable();
    reach
}

pub fn named(name: &str) -> (Guard, &'static [Fault]) {
    let mut mutants = MUTANTS.iter().map(|(mutant, focus, _)| (*mutant, *focus));
    mutants.find(|(mutant, _)| format!("{mutant:?}") == name).expect("no such mutant")
}

/// Whether the seed has a violation without the guard, and none up to that step with it.
fn catches(guard: Guard, focus: &[Fault], seed: u64) -> bool {
    remove(Some(guard));
    let broken = run_until(seed, focus, Until::Violation);
    remove(None);
    // The exploration runs these seeds with all guards.
    let is_explored = focus.is_empty() && seed < ALL_SEEDS;
    !broken.violations.is_empty()
        && (is_explored || run_until(seed, focus, Until::Step(broken.steps)).violations.is_empty())
}

#[test]
fn each_planted_breakage_is_caught_in_even_rows() {
    assert_caught(MUTANTS.iter().copied().step_by(2));
}

#[test]
fn each_planted_breakage_is_caught_in_odd_rows() {
    assert_caught(MUTANTS.iter().copied().skip(1).step_by(2));
}

/// These mutants store a cutoff that is far too late. The trash has to make that harmless.
#[test]
fn age_in_the_wrong_unit_loses_no_record() {
    for (guard, listed) in [(Guard::AgeCountsDays, 0), (Guard::HorizonCountsMilliseconds, 0)] {
        remove(Some(guard));
        let has_saved = (listed..=listed + SPARE_SEEDS).any(|seed| {
            let run = run_until(seed, &[Expiry, Brief], Until::End);
            if let Some(kind) = run.violations.keys().next() {
                panic!("seed {seed} without {guard:?}:\n{}", run.explain(kind));
            }
            run.trace.iter().any(|line| line.contains(SAVED))
        });
        remove(None);
        assert!(has_saved, "without {guard:?}, no wanted record has reached the trash");
    }
}

/// The mutants are divided between tests, so that they use more than one CPU.
fn assert_caught(mutants: impl Iterator<Item = (Guard, &'static [Fault], u64)>) {
    let mut survivors = Vec::new();
    for (guard, focus, listed) in mutants {
        match (listed..=listed + SPARE_SEEDS).find(|seed| catches(guard, focus, *seed)) {
            Some(seed) if seed == listed => {}
            Some(seed) => println!("{guard:?}: list seed {seed} instead of {listed} to save time"),
            None => survivors.push(guard),
        }
    }
    assert!(survivors.is_empty(), "not caught: {survivors:?}; `survey` may find a seed for each");
}
