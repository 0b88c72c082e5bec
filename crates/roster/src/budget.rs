//! The disruption budget: decides whether a member of the chain may be taken down now.
//!
//! A member is a validator, and the chain makes progress only while a quorum of them votes: `q` of
//! all `n`, such as 3 of 4. Any `w` members include an honest one. A chain may have several owners,
//! each of whom runs some members, and "ours" are those with a pod here. The bootstrap is the start
//! of the chain. A chain hash covers all records up to a sequence, which is a record's number.
//!
//! Everything that evicts or deletes a member's pod asks [`Budget::allows`] first. The rules:
//!
//! - Before the bootstrap there is no chain to disturb, so every pod is free to go.
//! - A member that surely casts no vote is free to go.
//! - A member that contradicts the others, or holds another key, is evidence. It never goes, not
//!   even while it does not respond.
//! - No member of a divided chain (one with conflicting chain hashes) goes, because nothing is
//!   known about that chain.
//! - Any other member may vote, even if it is cut off, behind or out of our reach. It may go if the
//!   others that surely vote, are trusted and have participated for a while are a quorum without
//!   it. So absent members, and those suspected of breaking the protocol, count against what the
//!   chain tolerates.
//! - Votes are not relayed, so the members of that quorum have to be connected to each other. One
//!   end of a broken connection may go while such a quorum exists, and its restart may be the cure.
//! - During the rollout of a pod template, a member that got it has to participate for a while
//!   before the next one goes. So a bad template costs one member, however often it is corrected in
//!   vain. A correction reaches the members with the bad template, even if another one with it
//!   never comes back.
//! - A member of another owner counts while our nodes are connected to it, because we cannot see
//!   its pod.
//! - A chain that tolerates no absent member pauses while one restarts. So one goes at a time, and
//!   only while all others participate.
//! - A person may accept the risk. Then one goes at a time although too few stay, or although the
//!   newest template has not proven itself.
//!
//! After its pod is removed, a member passes through these stages:
//!
//! 1. It is *going* while the pod is terminating or missing.
//! 2. It is *returning* from the removal until it has settled.
//! 3. It has *settled* once it votes, keeps up and has been ready for `min_ready_ms`, or for
//!    `LEAST_AFTER_RESTART_MS` if its container has restarted. It then *counts* towards the quorum
//!    that stays, unless it is suspected, which means that the chain holds proof against it.
//!
//! A member is going for at most `RETURN_LIMIT_MS`, and returning for at most that long after its
//! new pod was created. If it has not settled by then, it *stays away*.
//!
//! A pod template is *proven* once a member has settled with it. Several unproven templates may
//! follow each other, as when a bad one is corrected in vain. `PodFacts::template_ms` is the time
//! at which that run of templates began.
//!
//! `planted!(..)` is false outside of mutation tests, where it switches on a deliberate bug, so
//! read it as `false`.

use crate::{
    participation::{Member, MemberState, Participation, described, is_connected_to},
    planted,
    report::PodFacts,
};
use cretoai_types::NodeId;

/// The default of [`Budget::min_ready_ms`].
pub const LEAST_MS: u64 = 30_000;
/// A member whose container was restarted has to be ready for this long before it counts.
pub const LEAST_AFTER_RESTART_MS: u64 = 600_000;
/// A member that does not participate this long after its pod was created is not about to return.
pub const RETURN_LIMIT_MS: u64 = 600_000;
/// The newest template is not blamed for a member that was absent for this long before there was a
/// pod of that template. This is far above the time that a pod takes to terminate.
const ABSENT_BEFORE_MS: u64 = 120_000;

/// Why a member may be taken down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// The member casts no vote, so nothing is lost.
    Free,
    /// A quorum stays.
    QuorumStays,
    /// The chain tolerates no absent member, and pauses until this one is back.
    Pauses,
    /// A person accepts that the chain pauses.
    Accepted,
}

/// Why a member may not be taken down now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Nothing is known about a divided chain.
    #[error(
        "validators report conflicting chain hashes at sequence {0}: no pod is replaced; stop the \
        clients and compare the nodes' records"
    )]
    Divided(u64),
    /// Too few nodes agree on any record.
    #[error("{0} nodes respond, but too few of them agree on a chain hash; retrying")]
    NotAgreed(usize),
    /// The member contradicts the others or holds another key, and is kept as evidence.
    #[error("{0} is kept as evidence and never replaced; look at its volume, host and image first")]
    Evidence(String),
    /// The member's volume would be lost.
    #[error(
        "{0} is not replaced, because its volume claim is being deleted, and the volume is gone \
        once the pod ends; make a backup, then delete the pod yourself if the others are a quorum"
    )]
    VolumeGoes(String),
    /// Another member is still on its way back.
    #[error("waiting until {name} has participated for {} s ({why})", .min_ready_ms / 1000)]
    Returning {
        /// The name of the returning member.
        name: String,
        /// That member's current state.
        why: String,
        /// See [`Budget::min_ready_ms`].
        min_ready_ms: u64,
    },
    /// A member with the newest template does not come back, or not for long.
    #[error(
        "{name} is to run the newest template and is not participating ({why}); no other pod is \
        replaced until it is: correct the spec, set it back to what ran before, or, if the \
        template is not at fault, set the annotation {ACCEPT_DISRUPTION} of the CretoCluster to \
        its metadata.generation"
    )]
    Stalled {
        /// The name of the stalled member.
        name: String,
        /// That member's current state.
        why: String,
    },
    /// Too few members would stay for a quorum.
    #[error(
        "{name} may vote, and without it only {stay} trusted validators are participating, but a \
         decision needs {needed}; not counted: {missing}; bring them back, or accept that nothing \
         is finalized until {name} is back, and not at all if it stays away: set the annotation \
         {ACCEPT_DISRUPTION} of the CretoCluster to its metadata.generation"
    )]
    TooFewStay {
        /// The name of the member that was to go.
        name: String,
        /// How many would stay.
        stay: usize,
        /// How many are needed.
        needed: usize,
        /// The members that do not count, each with the reason.
        missing: String,
    },
    /// Enough members would stay, but too few of them are connected to each other.
    #[error(
        "{pairs} are not connected to each other, and without {name} no connected quorum is left, \
         so that the chain would stop; restart one of them first and look at the network between \
         them, or accept that nothing is finalized until {name} is back: set the annotation \
         {ACCEPT_DISRUPTION} of the CretoCluster to its metadata.generation"
    )]
    Disconnected {
        /// The name of the member that was to go.
        name: String,
        /// The pairs of members that are not connected.
        pairs: String,
    },
}

/// The annotation by which a person accepts that the chain pauses, for one generation of the spec.
pub const ACCEPT_DISRUPTION: &str = "cretoai.io/accept-disruption";

impl Denial {
    /// Returns true if only a person, or the return of absent members, can lift this denial.
    #[must_use]
    pub const fn blocks(&self) -> bool {
        matches!(
            self,
            Self::Divided(_)
                | Self::Evidence(_)
                | Self::VolumeGoes(_)
                | Self::TooFewStay { .. }
                | Self::Disconnected { .. }
        )
    }

    /// Returns true if the newest template seems to be at fault.
    #[must_use]
    pub const fn stalls(&self) -> bool {
        matches!(self, Self::Stalled { .. })
    }
}

/// The input from which the allowed disruptions are decided.
#[derive(Clone, Copy, Debug)]
pub struct Budget<'a> {
    /// The state of each member.
    pub participation: &'a Participation,
    /// Whether there is a chain to disturb.
    pub bootstrapped: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// The newest sequence that was agreed on before this poll.
    pub known_head: u64,
    /// Whether a person accepts that the chain pauses.
    pub accepted: bool,
    /// A member has to be ready for this many milliseconds before it counts.
    pub min_ready_ms: u64,
}

impl Budget<'_> {
    /// Decides whether the member may be taken down now, by the rules of this module.
    ///
    /// # Errors
    /// The first rule that forbids it.
    pub fn allows(&self, id: NodeId) -> Result<Allowance, Denial> {
        // An unknown id is no validator's, so no vote is lost.
        let Some(target) = self.participation.member(id) else { return Ok(Allowance::Free) };
        if !self.bootstrapped {
            return Ok(Allowance::Free);
        }

        if let Some(sequence) = self.participation.agreement.divided_at
            && !planted!(DividedIsRolled)
        {
            return Err(Denial::Divided(sequence));
        }
        if target.state.cannot_vote() {
            return Ok(Allowance::Free);
        }

        // `w` nodes, of which one is honest, have to agree on a chain hash. If that many respond
        // and still do not agree, the state of the chain is unknown.
        let report_count =
            self.participation.members.iter().filter(|member| member.report.is_some()).count();
        let agreed = self.participation.agreement.head.is_some() || planted!(DividedIsRolled);
        if !agreed && report_count >= self.participation.quorum.w {
            return Err(Denial::NotAgreed(report_count));
        }
        // `Foreign` has another key or chain than expected, and `Dissenting` reports another chain
        // hash than `w` others.
        if matches!(target.state, MemberState::Foreign | MemberState::Dissenting) {
            return Err(Denial::Evidence(described(target)));
        }

        // Only one member goes at a time, and only while the newest template works.
        let others = || self.participation.members.iter().filter(|member| member.id != id);
        if let Some(member) = others().find(|member| self.is_going(member))
            && !planted!(GoingIgnored)
        {
            return Err(self.returning(member));
        }
        self.check_newest_template(target, others())?;
        // This branch is a deliberate bug, and never runs in the operator.
        if planted!(AbsentBlocks) && others().any(|member| !self.counts(member)) {
            return Err(self.too_few(target, 0));
        }

        self.check_quorum(target)
    }

    /// Decides whether the chain can do without `target`, which may vote: because a connected
    /// quorum stays, or because a pause is unavoidable or accepted. Assumes that no other pod is
    /// going.
    fn check_quorum(&self, target: &Member) -> Result<Allowance, Denial> {
        let others = || self.participation.members.iter().filter(|member| member.id != target.id);
        let staying: Vec<&Member> = others().filter(|member| self.counts(member)).collect();
        let stay = staying.len();
        let quorum = self.participation.quorum;
        // How many of those that stay are beyond the quorum, or `None` if they are too few.
        let spare = (stay + usize::from(planted!(OneTooFew))).checked_sub(quorum.q);
        let pairs = disconnected(&staying);
        if spare.is_some_and(|spare| can_spare(&pairs, spare)) {
            return Ok(Allowance::QuorumStays);
        }

        // No connected quorum stays. A chain that needs all `n` members could then never be
        // updated, so it may pause, provided that the target responds and all the others count.
        let is_responding =
            matches!(target.state, MemberState::Participating | MemberState::CatchingUp);
        let all_stay = stay == quorum.n.saturating_sub(1) || planted!(PausesTwice);
        if quorum.may_be_absent() == 0 && is_responding && all_stay {
            return Ok(Allowance::Pauses);
        }

        // A member that votes but has not settled yet is about to count.
        if let Some(member) =
            others().find(|member| member.votes() && !member.suspected && !self.is_settled(member))
        {
            return Err(self.returning(member));
        }

        // Even if a person accepts a pause, only one member goes at a time.
        if self.accepted {
            return match others().find(|member| self.is_returning(member)) {
                Some(member) if !planted!(AcceptsMany) => Err(self.returning(member)),
                _ => Ok(Allowance::Accepted),
            };
        }

        if spare.is_none() {
            return Err(self.too_few(target, stay));
        }
        let pairs: Vec<String> =
            pairs.iter().map(|(one, other)| format!("{one} and {other}")).collect();
        Err(Denial::Disconnected { name: target.name.clone(), pairs: pairs.join(", ") })
    }

    /// Returns when the run of unproven templates began at the latest, in Unix milliseconds.
    ///
    /// A template is proven once a member has settled with it. Returns `None` if the newest one is
    /// proven, or if no pod has an older one.
    ///
    /// The operator stores the result in the status, from where it returns as `template_ms`. So the
    /// time survives further changes of the template.
    #[must_use]
    pub fn unproven_since(&self) -> Option<u64> {
        let members = &self.participation.members;
        let proves = |member: &Member| is_newest(member) && self.is_settled(member);
        if members.iter().any(proves) || planted!(CorrectionTrusted) {
            return None;
        }

        let is_older = |pod: &&PodFacts| !pod.newest || planted!(OutageUnproves);
        members.iter().find_map(|member| member.pod.as_ref().filter(is_older)?.template_ms)
    }

    /// Checks that the members with the newest template participate, so that `target` may get it
    /// too.
    fn check_newest_template<'a>(
        &self,
        target: &Member,
        others: impl Iterator<Item = &'a Member> + Clone,
    ) -> Result<(), Denial> {
        // A member without a pod is included, because its next pod gets the newest template.
        let newest = || others.clone().filter(|member| is_newest(member) || lacks_pod(member));
        let proven = newest().any(|member| self.is_settled(member)) || planted!(UnprovenGoesOn);

        for member in newest().filter(|member| !self.is_settled(member)) {
            let is_excused = match member.state {
                // The member's volume is at fault, not the template: it is an older copy (`Stale`),
                // or has another key or chain (`Foreign`).
                MemberState::Stale | MemberState::Foreign => !planted!(BadVolumeBlocks),
                // The member's host is blamed only if another member runs the template well.
                MemberState::Dissenting => proven || planted!(DissentIgnored),
                _ => self.was_absent_before(member),
            };
            if is_excused {
                continue;
            }

            let is_returning = self.is_returning(member);
            // The target is down anyway and the template may correct it, so it does not wait for a
            // member that stays away.
            if !is_returning && is_broken(target) {
                continue;
            }

            let restarted = member.pod.as_ref().is_some_and(|pod| pod.restarts > 0);
            if restarted && !planted!(RestartsIgnored) {
                // A crash is blamed on the template. The exception is a member that stays away
                // although another one has proven the template.
                if !proven || is_returning {
                    return Err(stalled(member));
                }
            } else if is_returning && !planted!(UnprovenGoesOn) {
                // The member may still settle, so the rollout only waits.
                if planted!(NoMinimumTime) && member.votes() {
                    continue;
                }
                return Err(self.returning(member));
            } else if (!proven || lacks_pod(member)) && !self.accepted {
                // The member stays away. The template is blamed if no member has settled with it,
                // or if Kubernetes creates no pod from it.
                return Err(stalled(member));
            }
        }
        Ok(())
    }

    fn returning(&self, member: &Member) -> Denial {
        Denial::Returning {
            name: member.name.clone(),
            why: describe_state(member),
            min_ready_ms: self.min_ready_ms,
        }
    }

    /// Returns true if a member counts towards the quorum that stays.
    fn counts(&self, member: &Member) -> bool {
        (!member.suspected || planted!(SuspectCounts)) && self.is_settled(member)
    }

    /// Returns true if a member votes, has been ready for long enough, and keeps up with the chain.
    /// For a member of another owner, only the vote can be known.
    #[must_use]
    pub fn is_settled(&self, member: &Member) -> bool {
        if !member.is_ours() {
            return member.votes();
        }
        let Some(pod) = &member.pod else { return false };

        let required_ms = if pod.restarts > 0 && !planted!(RestartsIgnored) {
            LEAST_AFTER_RESTART_MS
        } else if planted!(NoMinimumTime) {
            0
        } else {
            self.min_ready_ms
        };
        let ready_for_ms = pod.ready_since_ms.map(|since| self.now_ms.saturating_sub(since));
        let long_enough = pod.ready && ready_for_ms.is_some_and(|ready_ms| ready_ms >= required_ms);

        // The member keeps up if it is at most `MAX_LAG` records behind the previous poll's head.
        let executed = member.report.as_ref().is_some_and(|report| {
            report.sequence.saturating_add(crate::participation::MAX_LAG) >= self.known_head
                || planted!(StandstillCounts)
        });

        member.votes() && (long_enough || planted!(UnreadyCounts)) && executed
    }

    /// Returns true if a member is about to participate again: its pod is being replaced or was
    /// created recently, and it has not settled yet.
    #[must_use]
    pub fn is_returning(&self, member: &Member) -> bool {
        match &member.pod {
            Some(pod) if !pod.terminating => {
                self.is_recent(pod.created_ms) && !self.is_settled(member)
            }
            _ => self.is_going(member),
        }
    }

    /// Returns true if a member's pod is terminating or missing, for less than [`RETURN_LIMIT_MS`].
    /// The limit is needed because a pod on a dead host never finishes terminating.
    fn is_going(&self, member: &Member) -> bool {
        match &member.pod {
            Some(pod) => {
                pod.terminating
                    && pod.deletion_deadline_ms.is_none_or(|time| self.is_recent(Some(time)))
            }
            None => {
                member.is_ours()
                    && member.absent_since_ms.is_none_or(|time| self.is_recent(Some(time)))
            }
        }
    }

    fn is_recent(&self, time: Option<u64>) -> bool {
        let limit = if planted!(WaitsForEver) { u64::MAX } else { RETURN_LIMIT_MS };
        time.is_some_and(|time| self.now_ms.saturating_sub(time) < limit)
    }

    /// Returns true if a member does not respond or has lost its key, and was absent well before
    /// its pod was created. The template is then not the cause.
    ///
    /// The absence must also precede the unproven templates, because an earlier pod may have had
    /// this one too, or one that was as bad.
    fn was_absent_before(&self, member: &Member) -> bool {
        let template =
            |pod: &PodFacts| if planted!(EarlierPodIgnored) { None } else { pod.template_ms };
        let times = member.pod.as_ref().map(|pod| [pod.created_ms, template(pod)]);
        // This is the earlier of the pod's creation and the start of the unproven templates.
        let first = times.into_iter().flatten().flatten().min();
        let absent = member
            .absent_since_ms
            .zip(first)
            .is_some_and(|(since, first)| since.saturating_add(ABSENT_BEFORE_MS) < first);

        // A validator that reports one of these roles no longer has the key with which it voted.
        let lost_its_key = matches!(member.state, MemberState::Learner | MemberState::Waiting)
            && !planted!(BadVolumeBlocks);
        (member.report.is_none() || lost_its_key) && absent
    }

    fn too_few(&self, target: &Member, stay: usize) -> Denial {
        let missing: Vec<String> = self
            .participation
            .members
            .iter()
            .filter(|member| member.id != target.id && !self.counts(member))
            .map(|member| match member.state {
                MemberState::Participating if member.suspected => {
                    format!("{} (suspected)", member.name)
                }
                MemberState::Participating if member.message.is_none() => {
                    format!("{} (only just returned)", member.name)
                }
                _ => described(member),
            })
            .collect();

        Denial::TooFewStay {
            name: target.name.clone(),
            stay,
            needed: self.participation.quorum.q,
            missing: if missing.is_empty() { "none".to_string() } else { missing.join(", ") },
        }
    }
}

/// Returns the names of each pair of members that are not connected to each other.
fn disconnected<'a>(members: &[&'a Member]) -> Vec<(&'a str, &'a str)> {
    let pairs = members.iter().flat_map(|one| members.iter().map(move |other| (*one, *other)));
    pairs
        .filter(|(one, other)| one.id < other.id && are_disconnected(one, other))
        .map(|(one, other)| (one.name.as_str(), other.name.as_str()))
        .collect()
}

/// Returns true if both members report that they are not connected, because one alone may lie. A
/// member of another owner cannot be polled, so there our own node is believed.
fn are_disconnected(one: &Member, other: &Member) -> bool {
    let reports_connection = |reporter: &Member, peer: &Member| {
        reporter.report.as_ref().map(|report| is_connected_to(report, &peer.name))
    };
    let claims = [reports_connection(one, other), reports_connection(other, one)];
    claims.contains(&Some(false)) && !claims.contains(&Some(true)) && !planted!(DisconnectedCount)
}

/// Returns true if leaving out at most `spare` members leaves none of the disconnected `pairs`.
///
/// `spare` is at most n - q, so trying both members of each pair is cheap.
fn can_spare(pairs: &[(&str, &str)], spare: usize) -> bool {
    let Some((one, other)) = pairs.first() else { return true };
    let without = |out: &str| {
        let rest = pairs.iter().filter(|pair| pair.0 != out && pair.1 != out);
        can_spare(&rest.copied().collect::<Vec<_>>(), spare - 1)
    };
    spare > 0 && (without(one) || without(other))
}

/// Returns true if a member's pod was created from the newest template.
pub(crate) fn is_newest(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| pod.newest)
}

/// Returns true if a member does not vote, and its pod was created during the run of unproven
/// templates. Replacing that pod loses no vote, and the next template may be the correction.
fn is_broken(member: &Member) -> bool {
    let times = member.pod.as_ref().and_then(|pod| pod.created_ms.zip(pod.template_ms));
    let is_unproven = times.is_some_and(|(created, first)| created >= first);
    is_unproven && !member.votes() && !planted!(BrokenWaits)
}

/// Returns true if a member of ours has no pod. The newest template may be why Kubernetes creates
/// none, and then any other pod that goes now would stay missing too.
fn lacks_pod(member: &Member) -> bool {
    member.is_ours() && member.pod.is_none() && !planted!(UnmadeIgnored)
}

fn stalled(member: &Member) -> Denial {
    Denial::Stalled { name: member.name.clone(), why: describe_state(member) }
}

fn describe_state(member: &Member) -> String {
    let restarts = member.pod.as_ref().map_or(0, |pod| pod.restarts);
    let restart_note = match restarts {
        0 => String::new(),
        1 => "; its container was restarted once".to_string(),
        more => format!("; its container was restarted {more} times"),
    };

    let message = member.message.as_deref().unwrap_or(match member.state {
        MemberState::Participating => "it is participating",
        _ => "no reason given",
    });
    format!("{}: {message}{restart_note}", member.state.as_str())
}
