//! Deliberate removals of single guards. The archive's simulator must catch each.

use std::cell::Cell;

/// A missing guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Prune removes a backup that no other one contains.
    PruneUncontained,
    /// Removing a backup frees the objects that it shares with others.
    PruneSharedObjects,
    /// An orphan goes although no backup has its records.
    OrphansUnjudged,
    /// Expiry takes objects of any age.
    ExpiryIgnoresAge,
    /// A merge marks its backup as verified without reading it.
    MergeUnverified,
    /// A backup reuses objects that are marked as unreadable.
    MergeNeverRepairs,
    /// An incremental verification does not compare sizes.
    VerifyIgnoresSizes,
    /// A copy writes manifests and markers without the records.
    CopySkipsRecords,
    /// The history counts as received although the destination lacks it.
    ReceiveUnchecked,
    /// A check does not report the objects that it failed to read.
    CheckIgnoresFailedReads,
    /// A check does not mark the objects that it failed to read.
    CheckLeavesNoMark,
    /// A check does not look for gaps among the increments.
    CheckSkipsIncrements,
    /// The inventory takes a missing object for present.
    InventoryIgnoresMissing,
    /// The inventory takes a marked object for intact.
    InventoryIgnoresMarks,
    /// The inventory owes only the records that a backup names.
    InventoryIgnoresStart,
    /// Every hole counts as accepted.
    InventoryAcceptsAll,
    /// The archiver's status leaves out the holes.
    StatusHidesHoles,
    /// `latest` ends before a lost increment without an error.
    RestoreIgnoresGap,
    /// `latest` falls back from a damaged manifest without an error.
    LatestSkipsDamagedManifest,
    /// `latest` ends with the newest backup.
    RestoreSkipsIncrements,
    /// A restore does not say that it starts late.
    RestoreHidesStart,
}

thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Removes a guard in this thread, or with `None` puts it back.
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Whether this thread runs without the guard.
#[must_use]
pub fn is_planted(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}
