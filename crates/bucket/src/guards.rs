//! The guards that a test can remove. The archive's simulator must notice the absence of each.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

/// A condition that keeps one of the archive's invariants. The macro `guard!` applies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    /// Prune removes a backup only if another one contains it.
    PruneNeedsContainment,
    /// Removing a backup leaves the objects that it shares with others.
    PruneKeepsSharedObjects,
    /// An orphan stays unless a backup has its records.
    OrphanNeedsCopy,
    /// Expiry takes only objects that are old enough.
    ExpiryNeedsAge,
    /// A merge reads its backup before it marks that as verified.
    MergeVerifies,
    /// A backup does not reuse objects that are marked as unreadable.
    BackupReplacesBadObjects,
    /// A copy writes the records, and not only manifests and markers.
    CopyWritesRecords,
    /// A copy includes the records that only orphans have.
    CopyTakesOrphans,
    /// The history counts as received only once the destination has it.
    ReceiveChecksTarget,
    /// A check reports the objects that it failed to read.
    CheckReportsFailedReads,
    /// A check looks for gaps among the increments.
    CheckReadsIncrements,
    /// The inventory reports a missing object.
    InventoryNamesMissing,
    /// The inventory owes the records from the recorded start on.
    InventoryOwesFromStart,
    /// A hole stays open until an administrator accepts it.
    HoleNeedsAcceptance,
    /// The archiver's status names the holes.
    StatusNamesHoles,
    /// `latest` does not end before a lost increment without an error.
    RestoreRefusesGap,
    /// `latest` continues after the newest backup.
    RestoreReadsIncrements,
    /// A restore says that it starts late.
    RestoreStatesStart,
    /// An incremental verification compares the shared objects with a listing.
    VerifyChecksOldObjects,
    /// An object with another size does not count as intact.
    ListingChecksSizes,
    /// A marked object does not count as intact.
    ListingChecksMarks,
    /// A failed read marks its object.
    FailedReadLeavesMark,
    /// A failed read of a manifest, certificates or a document tries the second copy.
    ReadTriesSecondCopy,
    /// A backup that was found damaged still names the end of the ledger.
    DamagedBackupCounts,
    /// The entry and the marker of a lost backup show how far the ledger reaches.
    EndCountsLostBackups,
    /// A removal keeps a copy in the trash.
    RemovalUsesTrash,
    /// An entry of the trash is deleted only if its content was read elsewhere.
    TrashNeedsCopy,
    /// An entry stays in the trash for the delay.
    TrashWaits,
    /// A write leaves an intact object alone.
    WriteKeepsIntact,
    /// A repair takes objects back from the trash.
    RepairTakesBack,
    /// A restore, a copy and a rebuild find objects in the trash.
    ReadsFindTrash,
    /// A watermark covers only records that were read in the bucket.
    WatermarkNeedsRead,
    /// A copy reads the objects that the destination already lists.
    CopyReadsTarget,
    /// A copy marks a backup as verified only if it has all its objects.
    CopyMarksOnlyWholeBackups,
    /// A loss is no longer accepted once its records have returned.
    AcceptanceEnds,
    /// A program without a key does not continue an encrypted archive.
    PlaintextNeedsConsent,
    /// A first backup owes what the node has pruned against another archive.
    NewArchiveOwesAll,
    /// A directory with the whole ledger does not take the place of another archive.
    DirectoryReplacesNoArchive,
    /// A watermark names its archive.
    WatermarkNamesArchive,
    /// The archiver withdraws its watermark after an object was found lost.
    WatermarkChecksDamage,
    /// A restored chain obeys the marks of its ancestors.
    RestoredChainKeepsMarks,
    /// `latest` starts after an old object that is lost.
    RestoreSkipsHoles,
    /// `latest` reaches the increments after a lost one.
    RestoreCrossesGaps,
    /// `latest` takes the records before its own backup from another one.
    RestoreJoinsBackups,
    /// A restore reads a marked object before it believes the mark.
    RestoreReadsMarkedObjects,
    /// A standby reports no sequence beyond a hole.
    StandbyStopsAtHole,
    /// A standby raises no alarm for records that may be on their way.
    StandbyAllowsLag,
    /// A standby raises an alarm once records are overdue.
    StandbyLimitsLag,
    /// Prune leaves the pages that backups still name.
    PruneKeepsSharedPages,
    /// A copy writes the pages of a manifest.
    CopyWritesPages,
    /// A process lists a large directory again after a while.
    ListingExpires,
    /// A page is not intact if the listing lacks one of its objects.
    PageChecksMissing,
    /// A page is not intact if one of its objects has another size.
    PageChecksSizes,
    /// A page is not intact if one of its objects is marked.
    PageChecksMarks,
    /// A verification takes a listing, and does not rely on the previous verification.
    VerifyNeedsListing,
    /// Prune loads the pages that may name an object before it releases that.
    PruneLoadsPages,
    /// An increment is written after the objects of its erasure orders.
    OrdersPrecedeIncrement,
    /// A running reader looks for new orders.
    ReaderWatchesOrders,
    /// A read that meets a damaged object tries another one with its records.
    ReaderTriesOtherCopy,
    /// An order that cannot be read withholds all that it may hide.
    LostOrderWithholds,
    /// A copy includes the orders.
    CopyWritesOrders,
    /// A restored chain looks for orders in its ancestors' directories.
    AncestorOrdersApply,
    /// A discarded order does not apply to the new records that have its sequences.
    DiscardedOrdersAreClipped,
    /// A restore to before an order leaves out the hidden entries.
    RestoreWithholdsHidden,
    /// An object whose reads keep failing is not taken for an outage of the bucket.
    FailingObjectIsNamed,
    /// The archiver withdraws its watermark after a round that failed.
    WatermarkNeedsRound,
    /// An incremental verification reads each object that its base lacks.
    VerifyReadsNewObjects,
    /// An incremental verification reads the objects that were written again after its base.
    VerifyReadsRewrittenObjects,
    /// An incremental verification reads the old objects that are due.
    VerifyRereadsOldObjects,
    /// A bad copy of something that is stored twice is rewritten from the other one.
    BadCopyIsRewritten,
    /// Without scheduled backups, the archiver reads the old objects that are due.
    ArchiverScrubs,
    /// The operator renews the watermark of a backup only for a limited time.
    OperatorWatermarkExpires,
    /// Prune leaves a backup that is held.
    PruneKeepsHeld,
    /// A tail has two copies.
    TailIsStoredTwice,
    /// A verification copies the tails to a new key.
    TailIsReencrypted,
    /// The trash deletes an expired record only if the present settings give it up too.
    TrashNeedsSettings,
    /// The archiver counts its age in days, and not in hours.
    AgeCountsDays,
    /// A cutoff subtracts the age in milliseconds, and not in seconds.
    HorizonCountsMilliseconds,
    /// `prune --empty-trash` without an age deletes no expired record.
    EmptyingNeedsAge,
    /// That command leaves the summaries of the objects that stay.
    SweepKeepsUsedSummaries,
    /// It leaves the filters that have the current key and no expired record.
    SweepKeepsCurrentFilters,
    /// The trash reads the holds that a command has set.
    TrashReadsHolds,
    /// The trash reads the markers of hold annotations.
    TrashReadsAnnotatedHolds,
    /// A backup does not add records to an object that would then span more than a day.
    ObjectClosesByAge,
    /// The archiver's status says so if the bucket has a record that is well past its deadline.
    StatusNamesOverdue,
    /// An age that gives up stored records is not in force until it is confirmed.
    AgeNeedsConfirmation,
    /// The archiver's status has a problem until then.
    StatusNamesUnconfirmedAge,
    /// It announces a ledger's first expiry.
    FirstExpiryIsAnnounced,
    /// An archiver whose age is withheld does not end the age in force.
    AgeSurvivesPause,
    /// A cutoff keeps the records that end the epochs before it.
    CutoffKeepsEpochEnds,
    /// A backup from before a restored chain's first record is no fork of the later ones.
    OpeningIsNoFork,
    /// The preflight seeks gaps in the backup that a restore reads, which may be an older one.
    PreflightFindsSelectedGaps,
    /// Its inventory reaches the end of that backup.
    InventoryReachesSelection,
    /// It does so even if a page of that backup is lost.
    PreflightSeeksBehindLostPage,
    /// A standby allows for lag if a pruned backup has arrived before the live ones.
    StandbyAllowsLagOfTrash,
    /// Without the key, it allows for lag if a new backup has taken over an ancestor's records.
    StandbyAllowsLagOfOlderRecords,
    /// An increment repeats the ends of epochs that the one before it has brought.
    EpochEndIsStoredTwice,
    /// A copy encrypts unencrypted objects for a destination that has a key.
    CopyEncrypts,
    /// A verification does not rely on one that was made at another destination.
    VerifyIsBoundToDestination,
    /// The archiver lists the marks once more after it has reopened its backup.
    ReopeningChecksMarks,
    /// The collector counts a cutoff although the newest backup starts after an accepted loss.
    CutoffCountsBeforeLoss,
    /// Prune does not take a backup from a clock that was ahead for the newest one.
    PruneReordersPostdated,
    /// An unconfirmed age is not in force while older records may yet arrive.
    AgeWaitsForHistory,
    /// An archive without a log of ages takes no age from an old cutoff.
    AgeNeedsRecentCutoff,
    /// A copy ends an unencrypted cutoff before the backups that the destination has.
    CopyClipsCutoff,
    /// A copy ignores unencrypted documents if its source has any encrypted backup.
    CopyDistrustsMixedSource,
    /// The archiver repeats a repair once a node with the records has returned or caught up.
    RepairAwaitsSource,
    /// A backup takes over older objects only if they end right before its first record.
    TakeoverLeavesNoGap,
    /// A copy does not mark a backup as verified if its certificates went after the last listing.
    CopyRechecksCertificates,
}

thread_local! {
    static REMOVED: Cell<Option<Guard>> = const { Cell::new(None) };
    static DECISIONS: RefCell<BTreeMap<Guard, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Removes a guard in this thread, or with `None` puts it back.
pub fn remove(guard: Option<Guard>) {
    REMOVED.set(guard);
}

/// Counts that the condition of a guard holds, and returns whether this thread has the guard.
#[must_use]
pub fn applies(guard: Guard) -> bool {
    DECISIONS.with_borrow_mut(|counts| *counts.entry(guard).or_default() += 1);
    // The reader of the trash would make up for a verification that skips objects.
    let is_backstop =
        (REMOVED.get(), guard) == (Some(Guard::VerifyReadsNewObjects), Guard::WatermarkNeedsRead);
    REMOVED.get() != Some(guard) && !is_backstop
}

/// Returns how often the condition of each guard has held in this thread since the last call.
#[must_use]
pub fn take_decisions() -> BTreeMap<Guard, u64> {
    DECISIONS.take()
}
