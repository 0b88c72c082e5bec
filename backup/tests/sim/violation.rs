//! The classification of violations. `docs/internals/archive-invariants.md` states the invariants.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// 1: the last intact copy of a record is never given up unasked.
    LastCopy,
    /// 2: every missing record is named, and known damage is reported.
    Named,
    /// 3: one bad object costs at most the records in it.
    Contained,
    /// 4: the archive heals, or names the command that is needed.
    Heals,
    /// 5: a hidden entry stays hidden, and no other one is.
    Hidden,
    /// 7: a record is gone by its latest day, or the status says what keeps it.
    Deadline,
    /// An encrypted archive is never continued in plaintext.
    Encrypted,
}

/// The part of the product that acted. The deletes of a merge count as `Prune`, and its
/// verification as `Backup`, because they are the same code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    Backup,
    Prune,
    Expiry,
    Archiver,
    Operator,
    /// The archiver, `verify --node` or the operator, as the sender of a watermark.
    Watermark,
    Copy,
    /// `check`, and the same inventory in the archiver's status.
    Check,
    Repair,
    /// Takes the place of a caller of the trash that has any bug.
    Saboteur,
    /// The trash, whoever has called it.
    Trash,
    Restore,
    /// The history reader. For `NotReported`, any program but `check` that reads records.
    Reader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// It relied on a copy that is listed, but damaged.
    DamagedCopy,
    /// It relied on a copy whose size is wrong.
    WrongSize,
    /// It relied on a damaged copy that no program has read since it was written.
    NeverRead,
    /// It relied on a copy that is marked as unreadable.
    MarkedCopy,
    /// It relied on a copy that a fault has removed.
    LostCopy,
    /// It relied on a copy that another program has deleted.
    DeletedCopy,
    /// It relied on no copy that is still there.
    NoCopy,
    /// It copied a backup's marker, but not its objects that have expired or are in newer ones.
    PartialBackup,
    /// The records are in an object that no verified backup names.
    Orphan,
    /// It took the empty directory under a mount point for the archive.
    Unmounted,
    /// It has read a damaged object, and `check --quick` does not know.
    NotReported,
    /// The mark of a damaged object stayed in the directory of an ancestor.
    MarkNotInherited,
    /// A loss counts as accepted although its records had returned in between.
    StaleAcceptance,
    /// A loss counts as accepted that nobody ever accepted.
    NeverAccepted,
    /// The ledger starts late, although the bucket records an earlier start.
    StartIgnored,
    /// The ledger starts late, and the bucket does not record its start.
    StartUnknown,
    /// The ledger ends before objects of a backup that has lost both its marker and its entry.
    EndUnverified,
    /// The ledger ends before a backup that has lost its manifest or its marker.
    EndLost,
    /// The ledger ends before a verified backup whose manifest is damaged.
    EndDamaged,
    /// The same, but a wrong clock has dated that backup before the one that is used.
    EndMisdated,
    /// The ledger ends before a listed increment.
    EndBeforeIncrement,
    /// The ledger ends before an intact, verified backup.
    EndIgnored,
    /// It delivered other records than the ledger has, or than it says.
    WrongRecords,
    /// Other records are unavailable because of one bad object of this type, or without any.
    BadRecords,
    BadIncrement,
    BadManifest,
    BadCertificates,
    BadMarker,
    BadDocument,
    NothingBad,
    /// A restore to a point fails on an object that it would not keep.
    BadSkippedObject,
    /// It still fails, long after the faults have ended.
    KeepsFailing,
    /// A hole stays although a node has its records.
    NotRepaired,
    /// A repair leaves a problem, and names no command for it.
    NoDecision,
    /// It replaced an intact object.
    Overwritten,
    /// It deleted an entry of the trash before the delay had passed.
    TooEarly,
    /// It removed a summary or a filter that is in use, or left the summary of a deleted object.
    WrongSweep,
    /// It wrote records without a key.
    Plaintext,
    /// It delivered an event that an archived order hides.
    Revealed,
    /// It withheld an event that no order hides.
    HiddenUnasked,
    /// It acted without the read or the listing that the action needs, whether or not that did
    /// harm.
    NoEvidence,
    /// The read or the listing that it relied on is older than its limit.
    StaleEvidence,
    /// It marked an object as damaged whose reads only fail.
    FailureTakenForLoss,
    /// After a repair, something that is stored twice has only one intact copy.
    SingleCopy,
    /// It deleted a part of a backup that is held.
    Held,
    /// The ledger needs a key that `check` does not list.
    UnlistedKey,
    /// It took an abandoned chain for the current one, or misjudged whether the two have forked.
    WrongDescent,
    /// A record is still stored after its latest day.
    TooLate,
    /// The status has a problem or an overdue record, although all is as it should be.
    FalseAlarm,
    /// The record that ended an epoch has expired, and its header with it.
    UndatedEpoch,
    /// A cutoff gives up records that the administrator has not given up.
    UnaskedCutoff,
}

pub type Kind = (Invariant, Actor, Cause);

pub struct Violation {
    pub detail: String,
    /// The number of lines that the trace had then.
    pub trace_length: usize,
}
