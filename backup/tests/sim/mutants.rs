//! Shows that the checker notices a missing guard.

use crate::{
    faults::Fault::{
        self, Damage, Disaster, Leak, MissingKey, Move, PagedDamage, PutBack, Relapse, Unmount,
    },
    scenario::run_with,
};
use cretoai_bucket::mutants::{Mutant, plant};

/// The seeds that are tried after the listed one, because changes to the product shift schedules.
const SPARE_SEEDS: u64 = 40;

/// Each mutant, the faults that a search for it concentrates on, and a seed that catches it.
const MUTANTS: &[(Mutant, &[Fault], u64)] = &[
    (Mutant::PruneUncontained, &[], 18),
    (Mutant::PruneSharedObjects, &[], 0),
    (Mutant::OrphansUnjudged, &[], 3),
    (Mutant::ExpiryIgnoresAge, &[], 0),
    (Mutant::MergeUnverified, &[Damage, Damage, Damage], 9),
    (Mutant::MergeNeverRepairs, &[Damage, Damage, Damage], 133),
    (Mutant::CopySkipsRecords, &[Move, Move], 0),
    (Mutant::ReceiveUnchecked, &[Move, Move], 0),
    (Mutant::CheckIgnoresFailedReads, &[], 20),
    (Mutant::CheckSkipsIncrements, &[Damage, Damage, Damage], 79),
    (Mutant::InventoryIgnoresMissing, &[], 2),
    (Mutant::InventoryIgnoresStart, &[], 3),
    (Mutant::InventoryAcceptsAll, &[], 0),
    (Mutant::StatusHidesHoles, &[], 20),
    (Mutant::RestoreIgnoresGap, &[Damage, Damage, Damage, Disaster, Disaster, Disaster], 35),
    (Mutant::RestoreSkipsIncrements, &[], 4),
    (Mutant::RestoreHidesStart, &[], 0),
    (Mutant::VerifyTrustsOldObjects, &[], 72),
    (Mutant::ListingIgnoresSizes, &[], 1),
    (Mutant::ListingIgnoresMarks, &[], 0),
    (Mutant::ReadLeavesNoMark, &[], 0),
    (Mutant::ReplicasUnused, &[], 29),
    (Mutant::DamageShortensLedger, &[], 6),
    (Mutant::EndIgnoresLostBackups, &[Damage, Damage, Damage, Disaster, Disaster], 6),
    (Mutant::PruneWithoutReadBack, &[Damage, Damage], 9),
    (Mutant::CopyTrustsListing, &[Move, Move], 7),
    (Mutant::CopyVouchesForAll, &[Move, Move, Disaster], 24),
    (Mutant::AcceptedForEver, &[Relapse, Relapse], 10),
    (Mutant::PlaintextUnasked, &[MissingKey, MissingKey], 2),
    (Mutant::NewArchiveOwesNothing, &[Unmount], 12),
    (Mutant::DirectoryReplacesArchive, &[Unmount, Unmount], 18),
    (Mutant::WatermarkWithoutIdentity, &[], 22),
    (Mutant::WatermarkIgnoresDamage, &[Damage, Damage, Damage], 259),
    (Mutant::RestoreForgetsMarks, &[Damage, Damage, Disaster, Disaster, Disaster], 87),
    (Mutant::RestoreNeverStartsLate, &[], 0),
    (Mutant::RestoreStopsAtGap, &[], 168),
    (Mutant::PruneSharedPages, &[], 27),
    (Mutant::CopySkipsPages, &[Move, Move], 16),
    (Mutant::ListingNeverExpires, &[Damage], 1),
    (Mutant::PageIgnoresMissing, &[PagedDamage], 6),
    (Mutant::PageIgnoresSizes, &[PagedDamage], 6),
    (Mutant::PageIgnoresMarks, &[PagedDamage], 3),
    (Mutant::VerifyAssumesIntact, &[PagedDamage], 30),
    (Mutant::PruneSkipsPages, &[PagedDamage], 0),
    (
        Mutant::RestoreIgnoresEarlierBackups,
        &[Damage, PutBack, PutBack, Disaster, Disaster, Disaster],
        24,
    ),
    (Mutant::ReaderTriesOneCopy, &[Disaster], 31),
    (Mutant::IncrementBeforeOrders, &[Leak, Leak, Leak], 0),
    (Mutant::ReaderKeepsOldMasks, &[Leak, Leak, Leak], 0),
    (Mutant::LostOrdersIgnored, &[Leak, Leak, Damage], 3),
    (Mutant::CopySkipsOrders, &[Leak, Leak, Move, Move, Disaster], 9),
    (Mutant::AncestorOrdersIgnored, &[Leak, Leak, Disaster], 6),
    (Mutant::AncestorOrdersUnclipped, &[Leak, Leak, Disaster], 1),
    (Mutant::RestoreRevealsHidden, &[Leak, Leak, Disaster], 0),
];

pub fn named(name: &str) -> (Mutant, &'static [Fault]) {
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
            plant(Some(mutant));
            let kinds: Vec<_> = run(seed).violations.into_keys().collect();
            plant(None);
            let unplanted = (!kinds.is_empty()).then(|| run(seed))?;
            Some((seed, kinds.into_iter().find(|kind| !unplanted.violations.contains_key(kind))?))
        });
        println!("{mutant:?}: {caught:?}");
        survivors.extend(caught.is_none().then_some(mutant));
    }
    assert!(survivors.is_empty(), "not caught: {survivors:?}; `survey` may find a seed for each");
}
