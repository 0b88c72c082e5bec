//! Deliberate breakages of single rules. The simulator must notice each one, because a check that
//! no mutant fails checks nothing.
//!
//! Mutants exist only with the feature `mutants`. Without it [`mutant!`] is `false` and the
//! compiler drops the branch.

/// Whether this thread runs the engine with that rule broken.
#[macro_export]
#[doc(hidden)]
macro_rules! mutant {
    ($name:ident) => {{
        #[cfg(feature = "mutants")]
        let broken = $crate::mutants::is($crate::mutants::Mutant::$name);
        #[cfg(not(feature = "mutants"))]
        let broken = $crate::mutants::never(stringify!($name));
        broken
    }};
}
pub use crate::mutant;

/// Whether a rule holds: its condition, unless this thread runs the engine with that rule broken.
/// Where the condition guards several rules, each of their breakages takes it away.
#[macro_export]
#[doc(hidden)]
macro_rules! rule {
    ($($name:ident)|+, $condition:expr) => {
        ($condition $(|| $crate::mutants::mutant!($name))+)
    };
}
pub use crate::rule;

/// No rule is broken in a build without the feature.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
#[doc(hidden)]
pub const fn never(_: &str) -> bool {
    false
}

#[cfg(feature = "mutants")]
pub use switch::{Mutant, is, set};

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    macro_rules! mutants {
        ($($name:ident: $rule:literal,)*) => {
            /// A rule that is broken on purpose.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
            pub enum Mutant {
                $(#[doc = $rule] $name,)*
            }

            impl Mutant {
                /// Every mutant.
                pub const ALL: &[Self] = &[$(Self::$name,)*];

                /// The rule that the mutant breaks.
                #[must_use]
                pub const fn rule(self) -> &'static str {
                    match self {
                        $(Self::$name => $rule,)*
                    }
                }
            }
        };
    }

    mutants! {
        QuorumOffByOne: "a quorum is q members",
        VoteBeforeDurable: "nothing is sent before the writes that it depends on are durable",
        ViewNotDurable: "entering a view is durable before anything is signed in it",
        PreparedDropped: "a VIEW-CHANGE carries the prepared certificate",
        NewViewNotRecomputed: "every node recomputes the choice of a NEW-VIEW",
        ChoiceIgnored: "the choice of NEW-VIEW is proposed and prepared",
        StaleViewAccepted: "nothing is signed in a view below the entered one",
        LockLostOnRestart: "a restart gives back the prepared certificate",
        VotesLostOnRestart: "a restart gives back the votes",
        CommitUnprepared: "COMMIT only for a digest that this node prepared itself in this view",
        ViewInRecord: "the deciding view is never hashed into a record",
        TipNotDescending: "a tip descends from the decided one",
        CheckpointOffByOne: "a checkpoint certificate has q signatures",
        RoundTripIgnored: "intervals follow the round trip to a quorum",
        RepairOff: "a node that sees that a peer lacks something sends it",
        ForkAcknowledged: "only the first vertex of a slot is acknowledged",
        LinksRequired: "links to other lanes are never waited for",
        WeakQuorumTooSmall: "a claim without a certificate is believed only from w nodes",
        LeaderFromLocalBans: "the leader is a function of epoch and view, never of local state",
        TimeGoesBack: "the time of decisions never goes back",
        PayloadTwice: "a payload executes once",
        ShareIgnored: "no lane has more than its share of the payloads that are remembered",
        LearnerVotes: "only members of the epoch vote",
        OldEpochVotes: "a vote counts in its own epoch only",
        PreparedPastReconfig: "nothing is voted for above the end of an epoch",
        StaleVolumeSigns: "a stale volume never signs",
        ItemsJudgedOnArrival: "system items are judged when they are executed",
        PayloadIdWithEpoch: "the payload id is not bound to the epoch",
        VotesErasedEarly: "votes are erased only when their sequence is executed",
        EvidenceAcrossEpochs: "both objects of evidence are of one epoch",
        UnverifiedVote: "nothing is believed unverified",
        EvidenceUnsigned: "evidence is signed by the accused",
        WantForever: "SUSPECT holds exactly while a reason does",
        LeaderGoneIgnored: "a node that has left a view no longer leads it",
        QuietIsSilent: "the silence of a leader counts from when there is work",
        UnseenWorkOwed: "a leader owes no sign of life for work of which it cannot know",
        TimeoutConstant: "the timeout doubles with each view that fails",
        DataNotHeld: "PREPARE only with all data durable",
        NamedDataUnsynced: "the fsync of a vote for a proposal covers the vertices of others",
        NewViewNotStored: "NEW-VIEW is durable before it is acted on",
        CutUnbounded: "the part of one lane in a cut is bounded",
        AheadUnbounded: "the part of a cut ahead of its acknowledgements is bounded",
        AheadBytesUnbounded: "the bytes that a leader names ahead fit its uplink",
        PenaltyKeepsBytes: "a leader names fewer bytes ahead of a lane that kept it waiting",
        RelayOff: "followers fetch from the leader a lane that reaches no one else",
        RelayUnpaced: "what only the leader can supply is fetched one vertex at a time",
        FetchedByHeight: "a named tip is asked for by its hash",
        HolderNeverFails: "a holder that did not answer a request is not asked next",
        SlowLinkIgnored: "holders that a slow link makes late have more time",
        CopiesFillLink: "copies of late vertices leave room on a slow link",
        ResendsConstant: "resends to a peer that makes no progress back off",
        TimeStandsStill: "the time of the chain does not stand still",
        GapNotFetched: "vertices that found no place are fetched from their author",
        SealedBeforePause: "an author seals as late as the next proposal allows",
        LateLaneLeftOut: "a leader on busy processors waits a moment for a busy lane",
        LeaderSealsTwice: "a leader on busy processors seals only with its proposals",
        StallResented: "a lane that kept a proposal waiting briefly is soon named ahead again",
        SlowLeaderStays: "a leader that is much slower than those before it is replaced",
        LaneRateIgnored: "a lane grows no faster than its receivers bear",
        LaneRateShared: "what does not extend a lane takes nothing of its rate",
        LaneRateBlamed: "a leader is not to blame for what the rate of a lane keeps from it",
        RecordsKept: "records whose vertices nobody has any more are given up",
        OneAdminSuffices: "an order counts once as many admins signed as the policy asks for",
        OrderNeverExpires: "an order is void after its time, and for more than a week before it",
        ReadyNeverExpires: "a READY is void after its time, and for more than a minute before it",
        UpgradeUnsigned: "every validator signs a higher protocol version",
        OriginIgnored: "a restored chain goes on after the sequences of its origin",
        SnapshotUncertified: "a snapshot counts with the certificate of a quorum only",
        SnapshotStateUnchecked: "the state of a snapshot is the one that a quorum signed",
        OutcomesUnchecked: "outcomes that others tell have the root that the chain hash covers",
        NewestOutcomesWait: "outcomes that no certificate covers yet are believed from w nodes",
        OneTellsOutcomes: "outcomes that no certificate covers yet are believed from w nodes only",
        WayNeverLeft: "a way that led to no snapshot is left",
        FreshSnapshotTaken: "no member begins at a state too new to judge from if it can replay",
        PrunedSnapshotTaken: "a snapshot whose next record w members have pruned is passed over",
        SnapshotSourceRepeated: "after a snapshot the next one is requested from another member",
        HistoryDeleted: "a node without retention gives up its records only when it is allowed to",
        PartialHistoryKept: "a node that started empty and never caught up may take a snapshot",
        LaggardBootstraps: "only a node without history prefers a snapshot by default",
        BootstrapWithoutBackfill: "an empty node prefers a snapshot only if it can backfill",
        BootstrapNotRetried: "a learner whose first requests were lost asks for a snapshot again",
        RejoinNeverExpires: "the permission to rejoin ends when the node executes a record",
        ForgersHeard: "after one invalid vote of a step a member's further ones are not verified",
        FailuresRemembered: "views that failed before a quorum was away do not count after it",
        RenewedKeyUnmarked: "a renewed key has a mark, and signs nothing twice after a restart",
        UnsignedUnderCommit: "an unsigned vertex counts only under a checkpoint certificate",
        UnsignedUnnamed: "an unsigned vertex counts only if the certified record names its id",
        UnsignedBodyUnchecked: "the body of an unsigned vertex matches its header",
        UnsignedBeforeRaise: "unsigned vertices are fetched only once protocol 2 is proven",
        UnsignedInLane: "an unsigned vertex is never acknowledged, voted on or relayed",
        UnsignedRecalled: "an unsigned vertex is never recalled, and is never evidence",
        KeptSignatureUnchecked: "a signature that comes with a certified vertex is verified",
        OwnUnsignedIgnored: "a certified vertex of its own above the mark makes a node stale",
        CompactionIgnored: "a node fetches the checkpoint over vertices that peers compacted",
        ClaimedRecordCertified: "a checkpoint covers only the records that are chained to it",
        CheckpointNotJoined: "a node signs the checkpoint that a peer signed on request",
        CheckpointsUnlimited: "requested checkpoints are rate-limited",
        RegularCheckpointLost: "a requested checkpoint does not displace that of the interval",
        BudgetIgnored: "a leader keeps to the decision budget of a quorum",
        BudgetUnshared: "an author seals once for each decision that the budget allows",
        BudgetBlamed: "a leader is not to blame for keeping to the budget",
        BudgetOfOne: "followers allow only for a budget that a correct member has",
        BucketNotRescaled: "a rate limit follows a change of its interval at once",
        BudgetInTurnaround: "waits for an earlier budget do not make a leader slow",
        AllowanceWithdrawn: "a wait keeps the longest budget that was allowed during it",
        OmittedTipsStale: "a lane that a heartbeat omits is at its decided tip",
        FastBeforeRaise: "only an epoch of protocol 2 has the fast path",
        FastByQuorum: "a fast certificate has the PREPAREs of all members",
        FastCertificateUnverified: "a fast certificate from a peer is verified",
        FastRangesUnbounded: "records under fast certificates stay within reach of a checkpoint",
        PrepareUnreported: "a VIEW-CHANGE reports the last PREPARE",
        PrePrepareUnreported: "a leader's PRE-PREPARE is reported as its PREPARE",
        ReportLostOnRestart: "a restart gives back the last PREPARE, also of an earlier view",
        CandidateOfOne: "a candidate is reported by a majority of the quorum",
        CandidateOfOneView: "the reports of a candidate may be of different views",
        CandidateAtHighestView: "a candidate has the view that a majority of the quorum reaches",
        CandidateWinsTies: "a prepared certificate wins against a candidate of its view",
        CandidateAlwaysWins: "a prepared certificate wins against a candidate of a lower view",
        CertificateAlwaysWins: "a candidate wins against a prepared certificate of a lower view",
        CandidateTimeTrusted: "on the fast path, a fresh time needs the clocks of a quorum",
        CandidateAwaited: "the choice of a NEW-VIEW does not wait for the local clock",
        LeapSigned: "a node does not sign a leap of its clock at once",
        HiddenPrepareIgnored: "a VIEW-CHANGE that conceals a PREPARE is evidence",
        UnreportedIsHidden: "a VIEW-CHANGE of protocol 1 conceals no PREPARE",
        EvidenceBeforeRaise: "no vertex of protocol 1 has evidence of protocol 2",
        FastNotRecalled: "the answer to Recall includes the vote in a fast certificate",
        CommitUndelayed: "COMMIT waits for the last PREPAREs",
        CommitUnanswered: "a node that decided without its COMMIT answers one with the certificate",
        AbsentAwaited: "COMMIT does not wait for a member that missed the last decision",
        ReserveIgnored: "below its reserve a node stores no payloads beyond an allowance",
        BulkIgnoresReserve: "below its reserve a node does not catch up on payloads",
        FloorIgnored: "below its floor a node stores nothing",
        FullDiskUnreported: "a node reports its full disk to all members",
        OneFullDiskStops: "the ledger accepts payloads while a quorum has space",
        LaggardHasSpace: "a member that is far behind does not count towards the quorum with space",
        FullLeaderStays: "a leader without space hands over to one that has it",
        DrainOff: "a full ledger decides the payloads that were sealed before it was full",
        DrainUnbounded: "a full ledger stores a bounded part of each lane",
        DecidedRefusedWhenFull: "a node whose disk filled a little earlier follows the full ledger",
        EmptyVerticesUnlimited: "below the reserve, vertices without payloads have a rate limit",
        ChoiceRefusedWhenFull: "below its reserve a node completes the choice of a NEW-VIEW",
        DebtIgnored: "COMMIT waits only while that saves more time than it loses",
        SlowPathIgnored: "all nodes COMMIT while one of them asks for it",
        SealedAfterPrepare: "on the fast path an author seals with its PREPARE",
        AbsentAreFaulty: "under protocol 4, n - q members may be absent, and not only f",
        QuorumBeforeRaise: "only an epoch of protocol 4 decides with fewer than n - f members",
        WeakQuorumOfFaulty: "f members are no weak quorum",
        SkipsOnlyFaulty: "up to n - q silent leaders are skipped",
        AbsentProveProgress: "a node waits to catch up only with more members than may be absent",
        FollowsOnlyAvailable: "a node follows w members to a view, although they may all be absent",
        CheckpointUnagreed: "under load requested checkpoints are signed at agreed sequences",
    }

    thread_local! {
        static BROKEN: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Breaks one rule for every engine of this thread, or none.
    pub fn set(mutant: Option<Mutant>) {
        BROKEN.set(mutant);
    }

    /// Whether this rule is broken on this thread.
    #[must_use]
    pub fn is(mutant: Mutant) -> bool {
        BROKEN.get() == Some(mutant)
    }
}
