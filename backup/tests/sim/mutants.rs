//! Shows that the checker notices a missing guard.

use crate::scenario::run;
use cretoai_bucket::mutants::{Mutant, plant};

/// The seeds that are tried after the listed one, because changes to the product shift schedules.
const SPARE_SEEDS: u64 = 40;

/// Each mutant, with a seed that catches it.
const MUTANTS: &[(Mutant, u64)] = &[
    (Mutant::PruneUncontained, 0),
    (Mutant::PruneSharedObjects, 0),
    (Mutant::OrphansUnjudged, 12),
    (Mutant::ExpiryIgnoresAge, 0),
    (Mutant::MergeUnverified, 0),
    (Mutant::MergeNeverRepairs, 2),
    (Mutant::CopySkipsRecords, 33),
    (Mutant::ReceiveUnchecked, 962),
    (Mutant::CheckIgnoresFailedReads, 0),
    (Mutant::CheckSkipsIncrements, 1),
    (Mutant::InventoryIgnoresMissing, 3),
    (Mutant::InventoryIgnoresStart, 2),
    (Mutant::InventoryAcceptsAll, 0),
    (Mutant::StatusHidesHoles, 9),
    (Mutant::RestoreIgnoresGap, 64),
    (Mutant::RestoreSkipsIncrements, 1),
    (Mutant::RestoreHidesStart, 0),
    (Mutant::VerifyTrustsOldObjects, 0),
    (Mutant::ListingIgnoresSizes, 0),
    (Mutant::ListingIgnoresMarks, 0),
    (Mutant::ReadLeavesNoMark, 0),
    (Mutant::ReplicasUnused, 0),
    (Mutant::DamageShortensLedger, 0),
    (Mutant::EndIgnoresLostBackups, 0),
    (Mutant::PruneWithoutReadBack, 0),
    (Mutant::CopyTrustsListing, 0),
    (Mutant::CopyVouchesForAll, 0),
    (Mutant::AcceptedForEver, 0),
    (Mutant::PlaintextUnasked, 0),
    (Mutant::NewArchiveOwesNothing, 0),
    (Mutant::DirectoryReplacesArchive, 0),
    (Mutant::WatermarkWithoutIdentity, 0),
    (Mutant::WatermarkIgnoresDamage, 0),
    (Mutant::RestoreForgetsMarks, 0),
    (Mutant::RestoreNeverStartsLate, 0),
    (Mutant::RestoreStopsAtGap, 0),
    (Mutant::PruneSharedPages, 0),
    (Mutant::CopySkipsPages, 0),
    (Mutant::ListingNeverExpires, 0),
];

pub fn named(name: &str) -> Mutant {
    let mut mutants = MUTANTS.iter().map(|(mutant, _)| *mutant);
    mutants.find(|mutant| format!("{mutant:?}") == name).expect("no such mutant")
}

#[test]
fn each_planted_breakage_is_caught() {
    let mut survivors = Vec::new();
    for &(mutant, first) in MUTANTS {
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
