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
    /// A copy writes manifests and markers without the records.
    CopySkipsRecords,
    /// The history counts as received although the destination lacks it.
    ReceiveUnchecked,
    /// A check does not report the objects that it failed to read.
    CheckIgnoresFailedReads,
    /// A check does not look for gaps among the increments.
    CheckSkipsIncrements,
    /// The inventory takes a missing object for present.
    InventoryIgnoresMissing,
    /// The inventory owes only the records that a backup names.
    InventoryIgnoresStart,
    /// Every hole counts as accepted.
    InventoryAcceptsAll,
    /// The archiver's status leaves out the holes.
    StatusHidesHoles,
    /// `latest` ends before a lost increment without an error.
    RestoreIgnoresGap,
    /// `latest` ends with the newest backup.
    RestoreSkipsIncrements,
    /// A restore does not say that it starts late.
    RestoreHidesStart,
    /// An incremental verification takes the shared objects for intact.
    VerifyTrustsOldObjects,
    /// An object of any size counts as intact.
    ListingIgnoresSizes,
    /// A marked object counts as intact.
    ListingIgnoresMarks,
    /// A failed read does not mark its object.
    ReadLeavesNoMark,
    /// The second copies of manifests, certificates and documents are never read.
    ReplicasUnused,
    /// An older backup takes the place of one that was found damaged.
    DamageShortensLedger,
    /// The entry and the marker of a lost backup do not count as the end.
    EndIgnoresLostBackups,
    /// A copy is given up for one that was not read back.
    PruneWithoutReadBack,
    /// A copy skips every object that the destination lists.
    CopyTrustsListing,
    /// A copy marks a backup as verified although it has left out some of its objects.
    CopyVouchesForAll,
    /// A loss stays accepted after its records have returned.
    AcceptedForEver,
    /// A program without a key continues an encrypted archive.
    PlaintextUnasked,
    /// A first backup ignores that the node has pruned against another archive.
    NewArchiveOwesNothing,
    /// A directory with the whole ledger takes the place of any other archive.
    DirectoryReplacesArchive,
    /// A watermark does not name its archive.
    WatermarkWithoutIdentity,
    /// The archiver renews its watermark after an object was found lost.
    WatermarkIgnoresDamage,
    /// A restored chain ignores the marks of its ancestors.
    RestoreForgetsMarks,
    /// `latest` needs every old object.
    RestoreNeverStartsLate,
    /// `latest` cannot reach the increments after a lost one.
    RestoreStopsAtGap,
    /// `latest` starts with its own backup, although another one has the records before it.
    RestoreIgnoresEarlierBackups,
    /// Prune removes pages that backups still name.
    PruneSharedPages,
    /// A copy writes a manifest without its pages.
    CopySkipsPages,
    /// A process lists a large directory only once.
    ListingNeverExpires,
    /// A page counts as intact although the listing lacks one of its objects.
    PageIgnoresMissing,
    /// A page counts as intact although one of its objects has another size.
    PageIgnoresSizes,
    /// A page counts as intact although one of its objects is marked.
    PageIgnoresMarks,
    /// A verification relies on the previous one instead of a listing.
    VerifyAssumesIntact,
    /// Prune releases an object without loading the pages that may name it.
    PruneSkipsPages,
    /// An increment is written without the objects of its erasure orders.
    IncrementBeforeOrders,
    /// A running reader does not look for new orders.
    ReaderKeepsOldMasks,
    /// A read fails on a damaged object, although another one has its records.
    ReaderTriesOneCopy,
    /// An order that cannot be read hides nothing.
    LostOrdersIgnored,
    /// A copy leaves out the orders.
    CopySkipsOrders,
    /// A restored chain does not look for orders in its ancestors' directories.
    AncestorOrdersIgnored,
    /// A discarded order applies to the new records that have its sequences.
    AncestorOrdersUnclipped,
    /// A restore to before an order includes the hidden entries.
    RestoreRevealsHidden,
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
