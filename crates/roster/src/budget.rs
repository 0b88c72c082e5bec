//! Whether a member may be taken away now. Everything that takes one away asks here.
//!
//! - Before birth there is no chain to disturb, and every pod is free.
//! - A member that surely casts no vote is free.
//! - A member that contradicts the others, or holds another key, is evidence: never, not even while
//!   it does not answer. Nor is any member of a divided chain, because nothing is known about it.
//! - Any other member may vote, even if it is cut off, behind or out of our reach. It may go if the
//!   others that surely vote, are trusted and have done so for a while are a quorum without it. So
//!   absent and suspected members count against what the chain tolerates.
//! - Nobody passes votes on, so the members of that quorum have to hear each other, too. An end of a
//!   broken connection may go while such a quorum is there, and its restart may be the cure.
//! - While a template is being rolled out, a member that got it has to take part for a while before
//!   the next one goes. So a bad template costs one member, however often it is corrected in vain.
//!   Its correction reaches those that have it, even if another member with it never comes back.
//! - A member of another owner counts while our nodes hear it, because we cannot see its pod.
//! - A chain that tolerates no absent member pauses while one restarts, so one goes at a time, when
//!   all others take part.
//! - A person may accept the risk: then one goes at a time although too few stay, or although the
//!   newest template has not proven itself.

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
/// A member that does not take part for so long after its pod was made is not about to return.
pub const RETURN_LIMIT_MS: u64 = 600_000;
/// A member that did not take part for so long before there was a pod of the newest template was
/// absent before. Far above the time that a pod takes to end.
const ABSENT_BEFORE_MS: u64 = 120_000;

/// How a member may be taken away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// It casts no vote: nothing is lost.
    Free,
    /// A quorum stays.
    QuorumStays,
    /// The chain tolerates no absent member, and pauses until it is back.
    Pauses,
    /// A person accepts that the chain pauses.
    Accepted,
}

/// Why a member may not be taken away now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Nothing is known about a divided chain.
    #[error(
        "validators report conflicting chain hashes at sequence {0}: no pod is replaced; stop the \
        clients and compare the nodes' records"
    )]
    Divided(u64),
    /// Too few agree on any record.
    #[error("{0} nodes respond, but too few of them agree on a chain hash; retrying")]
    NotAgreed(usize),
    /// It is evidence.
    #[error("{0} is kept as evidence and never replaced; look at its volume, host and image first")]
    Evidence(String),
    /// Its volume would be lost.
    #[error(
        "{0} is not replaced, because its volume claim is being deleted, and the volume is gone \
        once the pod ends; make a backup, then delete the pod yourself if the others are a quorum"
    )]
    VolumeGoes(String),
    /// The one before is on its way back.
    #[error("waiting until {name} has participated for {} s ({why})", .min_ready_ms / 1000)]
    Returning {
        /// Its name.
        name: String,
        /// Where it is now.
        why: String,
        /// See [`Budget::min_ready_ms`].
        min_ready_ms: u64,
    },
    /// The one before does not come back, or not for long.
    #[error(
        "{name} is to run the newest template and is not participating ({why}); no other pod is \
        replaced until it is: correct the spec, set it back to what ran before, or, if the \
        template is not at fault, set the annotation {ACCEPT_DISRUPTION} of the CretoCluster to \
        its metadata.generation"
    )]
    Stalled {
        /// Its name.
        name: String,
        /// Its fault.
        why: String,
    },
    /// Too few would stay.
    #[error(
        "{name} may vote, and without it only {stay} trusted validators are participating, but a \
         decision needs {needed}; not counted: {missing}; bring them back, or accept that nothing \
         is finalized until {name} is back, and not at all if it stays away: set the annotation \
         {ACCEPT_DISRUPTION} of the CretoCluster to its metadata.generation"
    )]
    TooFewStay {
        /// Its name.
        name: String,
        /// How many would stay.
        stay: usize,
        /// How many are needed.
        needed: usize,
        /// The others, each with the reason.
        missing: String,
    },
    /// Enough would stay, but too few of them hear each other.
    #[error(
        "{pairs} are not connected to each other, and without {name} no connected quorum is left, \
         so that the chain would stop; restart one of them first and look at the network between \
         them, or accept that nothing is finalized until {name} is back: set the annotation \
         {ACCEPT_DISRUPTION} of the CretoCluster to its metadata.generation"
    )]
    Disconnected {
        /// Its name.
        name: String,
        /// Those that do not hear each other.
        pairs: String,
    },
}

/// The annotation by which a person accepts that the chain pauses, for one generation of the spec.
pub const ACCEPT_DISRUPTION: &str = "cretoai.io/accept-disruption";

impl Denial {
    /// Whether only a person, or the return of absent members, lets it go on.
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

    /// Whether the newest template seems to be at fault.
    #[must_use]
    pub const fn stalls(&self) -> bool {
        matches!(self, Self::Stalled { .. })
    }
}

/// The disruptions that the chain bears now.
#[derive(Clone, Copy, Debug)]
pub struct Budget<'a> {
    /// How each member stands.
    pub participation: &'a Participation,
    /// Whether there is a chain to disturb.
    pub bootstrapped: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// The newest sequence that was agreed on before this look.
    pub known_head: u64,
    /// Whether a person accepts that the chain pauses.
    pub accepted: bool,
    /// A member has to be ready for this many milliseconds before it counts.
    pub min_ready_ms: u64,
}

impl Budget<'_> {
    /// Whether the member may be taken away now.
    ///
    /// # Errors
    /// Why not.
    pub fn allows(&self, id: NodeId) -> Result<Allowance, Denial> {
        let Some(target) = self.participation.member(id) else { return Ok(Allowance::Free) };
        if !self.bootstrapped {
            return Ok(Allowance::Free);
        }
        if let Some(sequence) =
            self.participation.agreement.divided_at.filter(|_| !planted!(DividedIsRolled))
        {
            return Err(Denial::Divided(sequence));
        }
        if target.state.cannot_vote() {
            return Ok(Allowance::Free);
        }
        let responses =
            self.participation.members.iter().filter(|member| member.report.is_some()).count();
        let agreed = self.participation.agreement.head.is_some() || planted!(DividedIsRolled);
        if !agreed && responses >= self.participation.quorum.w {
            return Err(Denial::NotAgreed(responses));
        }
        if matches!(target.state, MemberState::Foreign | MemberState::Dissenting) {
            return Err(Denial::Evidence(described(target)));
        }
        let others = || self.participation.members.iter().filter(|member| member.id != id);
        if let Some(member) =
            others().find(|member| self.is_going(member)).filter(|_| !planted!(GoingIgnored))
        {
            return Err(self.returning(member));
        }
        self.newest_template_holds(target, others())?;
        if planted!(AbsentBlocks) && others().any(|member| !self.counts(member)) {
            return Err(self.too_few(target, 0));
        }
        let staying: Vec<&Member> = others().filter(|member| self.counts(member)).collect();
        let (stay, quorum) = (staying.len(), self.participation.quorum);
        let spare = (stay + usize::from(planted!(OneTooFew))).checked_sub(quorum.q);
        let pairs = disconnected(&staying);
        if spare.is_some_and(|spare| can_spare(&pairs, spare)) {
            return Ok(Allowance::QuorumStays);
        }
        let responses =
            matches!(target.state, MemberState::Participating | MemberState::CatchingUp);
        let all_stay = stay == quorum.n.saturating_sub(1) || planted!(PausesTwice);
        if quorum.may_be_absent() == 0 && responses && all_stay {
            return Ok(Allowance::Pauses);
        }
        // One that votes and does not count yet is about to.
        if let Some(member) =
            others().find(|member| member.votes() && !member.suspected && !self.is_settled(member))
        {
            return Err(self.returning(member));
        }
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

    /// When the first template since the last one that proved itself was made, at the latest, in Unix
    /// milliseconds; nothing if the newest one did, or if no pod is older.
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

    /// Whether the members that run the newest template take part, so that `target` may get it.
    fn newest_template_holds<'a>(
        &self,
        target: &Member,
        others: impl Iterator<Item = &'a Member> + Clone,
    ) -> Result<(), Denial> {
        let newest = || others.clone().filter(|member| is_newest(member) || is_unmade(member));
        let proven = newest().any(|member| self.is_settled(member)) || planted!(UnprovenGoesOn);
        for member in newest().filter(|member| !self.is_settled(member)) {
            let is_excused = match member.state {
                // Their volumes are at fault.
                MemberState::Stale | MemberState::Foreign => !planted!(BadVolumeBlocks),
                // A host may be at fault, or else a template that no other member runs well.
                MemberState::Dissenting => proven || planted!(DissentIgnored),
                _ => self.was_absent_before(member),
            };
            if is_excused {
                continue;
            }
            let young = self.is_returning(member);
            if !young && is_broken(target) {
                continue;
            }
            let restarted = member.pod.as_ref().is_some_and(|pod| pod.restarts > 0);
            if restarted && !planted!(RestartsIgnored) {
                if !proven || young {
                    return Err(stalled(member));
                }
            } else if young && !planted!(UnprovenGoesOn) {
                if planted!(NoMinimumTime) && member.votes() {
                    continue;
                }
                return Err(self.returning(member));
            } else if (!proven || is_unmade(member)) && !self.accepted {
                return Err(stalled(member));
            }
        }
        Ok(())
    }

    fn returning(&self, member: &Member) -> Denial {
        let (name, why) = (member.name.clone(), state(member));
        Denial::Returning { name, why, min_ready_ms: self.min_ready_ms }
    }

    /// Whether a member counts towards the quorum that stays.
    fn counts(&self, member: &Member) -> bool {
        (!member.suspected || planted!(SuspectCounts)) && self.is_settled(member)
    }

    /// Whether a member has taken part for long enough.
    #[must_use]
    pub fn is_settled(&self, member: &Member) -> bool {
        if !member.is_ours() {
            return member.votes();
        }
        let Some(pod) = &member.pod else { return false };
        let least = if pod.restarts > 0 && !planted!(RestartsIgnored) {
            LEAST_AFTER_RESTART_MS
        } else if planted!(NoMinimumTime) {
            0
        } else {
            self.min_ready_ms
        };
        let long_enough = pod.ready
            && pod.ready_since_ms.is_some_and(|since| self.now_ms.saturating_sub(since) >= least);
        let executed = member.report.as_ref().is_some_and(|report| {
            report.sequence.saturating_add(crate::participation::MAX_LAG) >= self.known_head
                || planted!(StandstillCounts)
        });
        member.votes() && (long_enough || planted!(UnreadyCounts)) && executed
    }

    /// Whether a member is about to take part again: its pod goes or was made a short while ago,
    /// and it has not taken part for long enough.
    #[must_use]
    pub fn is_returning(&self, member: &Member) -> bool {
        match &member.pod {
            Some(pod) if !pod.terminating => {
                self.is_recent(pod.created_ms) && !self.is_settled(member)
            }
            _ => self.is_going(member),
        }
    }

    /// Whether a member's pod is being deleted, or not there yet, and was so for no longer than a
    /// pod takes. On a dead host a pod never goes.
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

    /// Whether a member that does not answer, or has lost its key, took no part for a while before
    /// its pod was made, so that the template is not why it is absent. An earlier pod may have had
    /// that template, too, or one that was as bad.
    fn was_absent_before(&self, member: &Member) -> bool {
        let template = |pod: &PodFacts| pod.template_ms.filter(|_| !planted!(EarlierPodIgnored));
        let times = member.pod.as_ref().map(|pod| [pod.created_ms, template(pod)]);
        let first = times.into_iter().flatten().flatten().min();
        let absent = member
            .absent_since_ms
            .zip(first)
            .is_some_and(|(since, first)| since.saturating_add(ABSENT_BEFORE_MS) < first);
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

/// The names of each two members that do not hear each other.
fn disconnected<'a>(members: &[&'a Member]) -> Vec<(&'a str, &'a str)> {
    let pairs = members.iter().flat_map(|one| members.iter().map(move |other| (*one, *other)));
    pairs
        .filter(|(one, other)| one.id < other.id && are_disconnected(one, other))
        .map(|(one, other)| (one.name.as_str(), other.name.as_str()))
        .collect()
}

/// Whether both members say that they do not hear each other: one alone may lie. We cannot ask a
/// member of another owner, so there we believe our own node.
fn are_disconnected(one: &Member, other: &Member) -> bool {
    let says = |who: &Member, of: &Member| {
        who.report.as_ref().map(|report| is_connected_to(report, &of.name))
    };
    let words = [says(one, other), says(other, one)];
    words.contains(&Some(false)) && !words.contains(&Some(true)) && !planted!(DisconnectedCount)
}

/// Whether all others hear each other once so many members are left out. At most n - q are, so that
/// to try both members of each pair takes no time.
fn can_spare(pairs: &[(&str, &str)], spare: usize) -> bool {
    let Some((one, other)) = pairs.first() else { return true };
    let without = |out: &str| {
        let rest = pairs.iter().filter(|pair| pair.0 != out && pair.1 != out);
        can_spare(&rest.copied().collect::<Vec<_>>(), spare - 1)
    };
    spare > 0 && (without(one) || without(other))
}

/// Whether a member's pod was made from the newest template.
pub(crate) fn is_newest(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| pod.newest)
}

/// Whether a member that does not take part got a template that did not prove itself. The next one
/// costs it nothing, and may be the correction.
fn is_broken(member: &Member) -> bool {
    let times = member.pod.as_ref().and_then(|pod| pod.created_ms.zip(pod.template_ms));
    let is_unproven = times.is_some_and(|(made, first)| made >= first);
    is_unproven && !member.votes() && !planted!(BrokenWaits)
}

/// Whether Kubernetes makes no pod for a member. The newest template may be at fault, and any other
/// pod that goes now would be missing, too.
fn is_unmade(member: &Member) -> bool {
    member.is_ours() && member.pod.is_none() && !planted!(UnmadeIgnored)
}

fn stalled(member: &Member) -> Denial {
    Denial::Stalled { name: member.name.clone(), why: state(member) }
}

fn state(member: &Member) -> String {
    let restarts = member.pod.as_ref().map_or(0, |pod| pod.restarts);
    let times = match restarts {
        0 => String::new(),
        1 => "; its container was restarted once".to_string(),
        more => format!("; its container was restarted {more} times"),
    };
    let message = member.message.as_deref().unwrap_or(match member.state {
        MemberState::Participating => "it is participating",
        _ => "no reason given",
    });
    format!("{}: {message}{times}", member.state.as_str())
}
