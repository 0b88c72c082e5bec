//! Rules taken away on purpose. A check that cannot fail proves nothing, so each of these must give
//! a counterexample, unless [`crate::runs::protocol`] lists it as harmless.

/// The rule that an exploration leaves out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mutation {
    /// The protocol as it is.
    #[default]
    None,
    /// The entered view is not durable: a restarted node is in view 0 again.
    ForgetView,
    /// PRE-PREPARE and PREPARE are not durable: a restarted node votes again, for something else.
    ForgetPrepare,
    /// VIEW-CHANGEs of honest nodes leave out the prepared certificate.
    OmitLock,
    /// Receivers do not recompute the choice: the new leader may propose anything fresh.
    LeaderChooses,
    /// The prepared certificate of the lowest view wins.
    LowestView,
    /// Votes of the old epoch's members count in the new epoch: the epoch is not signed.
    OldVotesCount,
    /// The sequence after an executed RECONFIG is still voted on in the old epoch.
    VotePastReconfig,
    /// A RECONFIG opens the new epoch when it is prepared: there is no epoch certificate.
    OpenWhenPrepared,
    /// A view is entered at the w-th largest want.
    EnterAtWeakQuorum,
    /// One reported want is reason enough to want the next view.
    FollowOne,
    /// The wants of other nodes are never a reason.
    NeverFollow,
    /// n PREPAREs decide, and the view change looks at prepared certificates only.
    IgnoreReports,
    /// n PREPAREs also decide in the epoch before the raise, whose VIEW-CHANGEs have no reports.
    FastBeforeRaise,
    /// n - 1 PREPAREs decide.
    DecideOnFewer,
    /// A prepared certificate beats a candidate of a higher view, as in Zyzzyva.
    CertificateAlwaysWins,
    /// A candidate beats a prepared certificate of a higher view.
    CandidateAlwaysWins,
    /// A candidate beats a prepared certificate of the same view.
    CandidateWinsTies,
    /// A candidate has the highest view of its reports.
    CandidateAtHighestView,
    /// A candidate has the lowest view of its reports.
    CandidateAtLowestView,
    /// Only reports of one view make a candidate together.
    CandidateOfOneView,
    /// A candidate needs one report less.
    FewerReports,
    /// A candidate needs one report more.
    MoreReports,
    /// A candidate needs w reports. Of several, any may count.
    WeakThreshold,
    /// A NEW-VIEW may hold more than q heads. Of several candidates, any may count.
    SurplusHeads,
    /// The signature of a head does not cover its report: a hostile leader may strip it.
    UnsignedReports,
    /// A leader does not report its PRE-PREPARE.
    OmitPrePrepare,
    /// A node reports its first PREPARE of the sequence.
    ReportFirst,
    /// A node reports only a PREPARE of the view that it leaves.
    ReportOnce,
    /// A power loss takes the PREPARE to report.
    ForgetReport,
    /// Executing a sequence drops the PREPARE to report, before the execution is durable and
    /// proven.
    DropReportEarly,
    /// A node checks a fresh time against its own clock alone.
    OwnClockOnly,
    /// A node votes for a candidate only once its own clock has reached that time.
    AwaitCandidate,
}

impl Mutation {
    /// Whether nodes may take a vote or a view back. Then the checker must not forget any vote as
    /// settled.
    #[must_use]
    pub const fn forgets(self) -> bool {
        matches!(self, Self::ForgetView | Self::ForgetPrepare)
    }
}
