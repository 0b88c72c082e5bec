//! Deliberate bugs for mutation testing, each of which breaks one rule of this crate.
//!
//! The crate decides which members (the validators of a chain, which vote) may be taken down in a
//! rollout of a pod template, and which join or leave. Its rules ask the macro `planted!` whether
//! their bug is switched on. The tests switch on one at a time, and check that the test of that
//! rule fails, or a test that runs random histories: generated series of faults and changes.
//!
//! The variants use these terms:
//!
//! - A quorum is the number of members whose votes a decision needs.
//! - A member "goes" when its pod is removed. It is "free" if it may go regardless of the quorum.
//! - A member is "suspected" if the chain holds proof that it broke the protocol.
//! - A member "dissents" if its chain hash, the hash over all its records, contradicts the others.
//!   Its pod is then kept as "evidence".
//! - A template has "proven itself" once a member has participated with it for a while.

use std::cell::Cell;

/// A broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A member that its peers are not connected to counts as participating.
    IsolatedCounts,
    /// A member that reports that it is not ready counts as participating.
    UnreadyCounts,
    /// A validator that is behind is free.
    LaggingIsFree,
    /// A member that only the operator cannot reach is free.
    UnreachableIsFree,
    /// A suspected member counts towards the quorum that stays.
    SuspectCounts,
    /// A rollout continues on a chain with conflicting chain hashes.
    DividedIsRolled,
    /// A member whose chain hash contradicts the others is free.
    DissentingIsFree,
    /// The next member goes although the pod of another one is being deleted.
    GoingIgnored,
    /// The next member goes although the one before has only just come back.
    NoMinimumTime,
    /// The next member goes although the container of the one before has restarted.
    RestartsIgnored,
    /// The next member goes although the newest template has not proven itself.
    UnprovenGoesOn,
    /// The next member goes although the newest template makes the one before it dissent.
    DissentIgnored,
    /// One member less than a quorum may stay.
    OneTooFew,
    /// Members that are not connected to each other count as one quorum.
    DisconnectedCount,
    /// Any absent member blocks all others.
    AbsentBlocks,
    /// A member whose pod refuses connections is not free.
    NotServingBlocks,
    /// The suspected member is replaced last.
    SuspectLast,
    /// A member that its peers are not connected to, or that hangs, is free.
    SilentIsFree,
    /// A member that holds another key is free.
    ForeignIsFree,
    /// A member that contradicted the others is no evidence while it does not respond.
    DissentForgotten,
    /// The next member goes although Kubernetes creates no pod for the one before.
    UnmadeIgnored,
    /// A pod that is younger than the absence of its member excuses the template, although an
    /// earlier pod had the same one.
    EarlierPodIgnored,
    /// A member that a bad template broke excuses the next template, which may be as bad.
    CorrectionTrusted,
    /// A template that all members run is unproven again once none of them participates.
    OutageUnproves,
    /// A member that a bad template broke gets no correction while another one stays away with it.
    BrokenWaits,
    /// A member whose volume is at fault holds the rollout up.
    BadVolumeBlocks,
    /// A pod that does not come back is waited for without an end.
    WaitsForEver,
    /// A member whose sequence does not advance counts as participating.
    StandstillCounts,
    /// A chain that tolerates no absent member is paused although one is absent already.
    PausesTwice,
    /// Once a person accepts a pause, several members are taken down at once.
    AcceptsMany,
    /// A node joins although it does not follow the chain yet.
    BehindJoins,
    /// The next node joins although the one before does not participate yet.
    JoiningIgnored,
    /// Absent validators count towards the quorum after a change.
    AbsentCountsAfter,
    /// A change needs no more validators than the quorum before it.
    OldQuorumSuffices,
    /// A validator leaves while another one still copies older records.
    BackfillIgnored,
    /// An absent validator leaves although no other one has the complete history.
    LastCopyLeaves,
}

impl Mutant {
    /// The mutants of the rules about joining and leaving that random histories catch.
    pub const OF_MEMBERSHIP: [Self; 4] =
        [Self::BehindJoins, Self::JoiningIgnored, Self::AbsentCountsAfter, Self::OldQuorumSuffices];

    /// The mutants of the rules about rollouts that random histories catch.
    pub const OF_ROLLOUTS: [Self; 17] = [
        Self::IsolatedCounts,
        Self::UnreadyCounts,
        Self::LaggingIsFree,
        Self::UnreachableIsFree,
        Self::SuspectCounts,
        Self::DividedIsRolled,
        Self::DissentingIsFree,
        Self::GoingIgnored,
        Self::NoMinimumTime,
        Self::RestartsIgnored,
        Self::UnprovenGoesOn,
        Self::DissentIgnored,
        Self::OneTooFew,
        Self::DisconnectedCount,
        Self::AbsentBlocks,
        Self::NotServingBlocks,
        Self::SuspectLast,
    ];
}

thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Switches a mutant on for this thread, or all off with `None`.
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Returns true if `test` panics with this mutant planted.
#[must_use]
pub fn is_caught(mutant: Mutant, test: fn()) -> bool {
    plant(Some(mutant));
    let failed = std::panic::catch_unwind(test).is_err();
    plant(None);
    failed
}

pub(crate) fn is_planted(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}
