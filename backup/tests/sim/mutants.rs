//! Shows that the checker notices a missing guard.

use crate::{
    faults::Fault::{
        self, BadSector, Damage, Disaster, Disrupt, EarlyIncrement, LateStart, Leak, MissingKey,
        Move, PagedDamage, PutBack, Relapse, RepairCommand, Truncation, Unmount,
    },
    scenario::run_with,
};
use cretoai_bucket::guards::{Guard, remove, take_decisions};

/// The seeds that are tried after the listed one, because changes to the product shift schedules.
const SPARE_SEEDS: u64 = 40;

/// Each guard, the faults that a search concentrates on, and a seed that fails without the guard.
const MUTANTS: &[(Guard, &[Fault], u64)] = &[
    (Guard::PruneNeedsContainment, &[], 25),
    (Guard::PruneKeepsSharedObjects, &[], 0),
    (Guard::OrphanNeedsCopy, &[], 3),
    (Guard::ExpiryNeedsAge, &[], 0),
    (Guard::MergeVerifies, &[Damage, Damage, Damage], 9),
    (Guard::BackupReplacesBadObjects, &[Damage, Damage, Damage], 133),
    (Guard::CopyWritesRecords, &[Move, Move], 0),
    (Guard::ReceiveChecksTarget, &[Move, Move], 0),
    (Guard::CheckReportsFailedReads, &[], 20),
    (Guard::CheckReadsIncrements, &[Damage, Damage, Damage], 79),
    (Guard::InventoryNamesMissing, &[], 5),
    (Guard::InventoryOwesFromStart, &[], 3),
    (Guard::HoleNeedsAcceptance, &[], 0),
    (Guard::StatusNamesHoles, &[], 20),
    (Guard::RestoreRefusesGap, &[Damage, Damage, Damage, Disaster, Disaster, Disaster], 58),
    (Guard::RestoreReadsIncrements, &[], 4),
    (Guard::RestoreStatesStart, &[], 0),
    (Guard::VerifyChecksOldObjects, &[PagedDamage, PagedDamage, Truncation], 17),
    (Guard::ListingChecksSizes, &[], 9),
    (Guard::ListingChecksMarks, &[], 0),
    (Guard::FailedReadLeavesMark, &[], 0),
    (Guard::ReadTriesSecondCopy, &[], 55),
    (Guard::DamagedBackupCounts, &[], 8),
    (Guard::EndCountsLostBackups, &[Damage, Damage, Damage, Disaster, Disaster], 6),
    (Guard::PruneReadsBack, &[Damage, Damage], 9),
    (Guard::CopyReadsTarget, &[Move, Move], 7),
    (Guard::CopyMarksOnlyWholeBackups, &[Move, Move, Disaster], 24),
    (Guard::AcceptanceEnds, &[Relapse, Relapse], 10),
    (Guard::PlaintextNeedsConsent, &[MissingKey, MissingKey], 2),
    (Guard::NewArchiveOwesAll, &[Unmount], 12),
    (Guard::DirectoryReplacesNoArchive, &[Unmount, Unmount], 18),
    (Guard::WatermarkNamesArchive, &[], 22),
    (Guard::WatermarkChecksDamage, &[Damage, Damage, Damage], 259),
    (Guard::RestoredChainKeepsMarks, &[Damage, Damage, Disaster, Disaster, Disaster], 24),
    (Guard::RestoreSkipsHoles, &[], 0),
    (Guard::RestoreCrossesGaps, &[EarlyIncrement], 1),
    (Guard::PruneKeepsSharedPages, &[], 27),
    (Guard::CopyWritesPages, &[Move, Move], 16),
    (Guard::ListingExpires, &[Damage], 1),
    (Guard::PageChecksMissing, &[PagedDamage], 6),
    (Guard::PageChecksSizes, &[PagedDamage, PagedDamage, Truncation], 17),
    (Guard::PageChecksMarks, &[PagedDamage], 3),
    (Guard::VerifyNeedsListing, &[PagedDamage], 52),
    (Guard::PruneLoadsPages, &[PagedDamage], 0),
    (Guard::RestoreJoinsBackups, &[LateStart, LateStart], 0),
    (Guard::ReaderTriesOtherCopy, &[Disaster], 31),
    (Guard::OrdersPrecedeIncrement, &[Leak, Leak, Leak], 0),
    (Guard::ReaderWatchesOrders, &[Leak, Leak, Leak], 0),
    (Guard::LostOrderWithholds, &[Leak, Leak, Damage], 3),
    (Guard::CopyWritesOrders, &[Leak, Leak, Move, Move, Disaster], 9),
    (Guard::AncestorOrdersApply, &[Leak, Leak, Disaster], 6),
    (Guard::DiscardedOrdersAreClipped, &[Leak, Leak, Disaster], 1),
    (Guard::RestoreWithholdsHidden, &[Leak, Leak, Disaster], 0),
    (Guard::FailingObjectIsNamed, &[Damage, BadSector], 1),
    (Guard::WatermarkNeedsRound, &[Disrupt, Disrupt, Disrupt, Disrupt], 4),
    (Guard::VerifyReadsNewObjects, &[PutBack], 0),
    (Guard::VerifyRereadsOldObjects, &[PutBack], 5),
    (Guard::BadCopyIsRewritten, &[RepairCommand], 1),
];

/// Returns the guards whose condition has not held in this thread.
pub fn undecided() -> Vec<Guard> {
    let decisions = take_decisions();
    MUTANTS
        .iter()
        .map(|(guard, ..)| *guard)
        .filter(|guard| !decisions.contains_key(guard))
        .collect()
}

pub fn named(name: &str) -> (Guard, &'static [Fault]) {
    let mut mutants = MUTANTS.iter().map(|(mutant, focus, _)| (*mutant, *focus));
    mutants.find(|(mutant, _)| format!("{mutant:?}") == name).expect("no such mutant")
}

#[test]
fn each_planted_breakage_is_caught() {
    let mut survivors = Vec::new();
    for &(mutant, focus, first) in MUTANTS {
        let run = |seed| run_with(seed, focus);
        // A kind that the seed also shows without the mutant proves nothing.
        let caught = (first..=first + SPARE_SEEDS).find_map(|seed| {
            remove(Some(mutant));
            let kinds: Vec<_> = run(seed).violations.into_keys().collect();
            remove(None);
            let unplanted = (!kinds.is_empty()).then(|| run(seed))?;
            Some((seed, kinds.into_iter().find(|kind| !unplanted.violations.contains_key(kind))?))
        });
        println!("{mutant:?}: {caught:?}");
        survivors.extend(caught.is_none().then_some(mutant));
    }
    assert!(survivors.is_empty(), "not caught: {survivors:?}; `survey` may find a seed for each");
}
