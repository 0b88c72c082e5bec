//! Deliberate breakages of single rules: random histories, or the test of the rule, catch each.

use std::cell::Cell;

/// A broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A member that its peers do not hear counts as taking part.
    IsolatedCounts,
    /// A member that says that it is not ready counts as taking part.
    UnreadyCounts,
    /// A validator that is behind is free.
    LaggingIsFree,
    /// A member that only the operator cannot reach is free.
    UnreachableIsFree,
    /// A suspected member counts towards the quorum that stays.
    SuspectCounts,
    /// A divided chain is rolled.
    DividedIsRolled,
    /// A member whose chain hash contradicts the others is free.
    DissentingIsFree,
    /// The next member goes although the pod of another one is being deleted.
    GoingIgnored,
    /// The next member goes although the one before has only just come back.
    NoMinimumTime,
    /// The next member goes although the one before was restarted since it was made.
    RestartsIgnored,
    /// The next member goes although the newest template has not proven itself.
    UnprovenGoesOn,
    /// The next member goes although the newest template makes the one before it dissent.
    DissentIgnored,
    /// One member less than a quorum may stay.
    OneTooFew,
    /// Members that do not hear each other count as one quorum.
    DisconnectedCount,
    /// Any absent member blocks all others.
    AbsentBlocks,
    /// A member whose pod refuses connections is not free.
    NotServingBlocks,
    /// The suspected member is replaced last.
    SuspectLast,
    /// A member that its peers do not hear, or that hangs, is free.
    SilentIsFree,
    /// A member that holds another key is free.
    ForeignIsFree,
    /// A member that contradicted the others is no evidence while it does not answer.
    DissentForgotten,
    /// The next member goes although Kubernetes makes no pod for the one before.
    UnmadeIgnored,
    /// A pod that is younger than the absence of its member excuses the template, although an
    /// earlier pod had the same one.
    EarlierPodIgnored,
    /// A member that a bad template broke excuses the next template, which may be as bad.
    CorrectionTrusted,
    /// A template that all members run is unproven again once none of them takes part.
    OutageUnproves,
    /// A member that a bad template broke gets no correction while another one stays away with it.
    BrokenWaits,
    /// A member whose volume is at fault holds the rollout up.
    BadVolumeBlocks,
    /// A pod that does not come back is waited for without an end.
    WaitsForEver,
    /// A member that does not move on counts as taking part.
    StandstillCounts,
    /// A chain that tolerates no absent member is paused although one is absent already.
    PausesTwice,
    /// A person who accepts a pause has several members taken away at once.
    AcceptsMany,
    /// A node joins although it does not follow the chain yet.
    BehindJoins,
    /// The next node joins although the one before does not take part yet.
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
    /// Those of the rules about joining and leaving.
    pub const OF_MEMBERSHIP: [Self; 4] =
        [Self::BehindJoins, Self::JoiningIgnored, Self::AbsentCountsAfter, Self::OldQuorumSuffices];

    /// Those of the rules about taking a member away for a while that random histories catch.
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

/// Plants a breakage in this thread, or takes it away.
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Whether a test fails with this breakage planted.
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
