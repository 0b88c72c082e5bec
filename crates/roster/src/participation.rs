//! The state of each member, derived from one poll of the nodes and from their pods.
//!
//! A node is believed only about its own state, and only against its interest: that it takes part
//! is confirmed by the members that hear it.

use crate::{
    agree::{self, Agreement},
    planted,
    report::{
        History, MemberObservation, PeerConnection, PodFacts, PollResponse, Role, SelfReport,
    },
    roster::{Roster, Validator},
};
use cretoai_types::{NodeId, Quorum, believed, owner_of};
use std::collections::BTreeMap;

/// A validator that is further behind than this does not vote now. As many records as a node
/// reports.
pub(crate) const MAX_LAG: u64 = 64;
/// Reports of one poll are up to two seconds apart, and hundreds of decisions fit between them: a
/// node that claims to be caught up is contradicted only beyond this.
const MAX_SKEW: u64 = 4096;
/// A peer that was not heard for so long is not heard, as the nodes count it.
pub const CONNECTED_WITHIN_MS: u64 = 1_000;

/// How a validator stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It votes on the newest records.
    Participating,
    /// It is a validator that is behind: it may vote again at any moment.
    CatchingUp,
    /// It asks the others what it signed before it was started again, and does not vote yet.
    Checking,
    /// It answers us, but its peers do not hear it or it does not hear them.
    Isolated,
    /// It follows without a vote.
    Learner,
    /// It has no genesis yet.
    Waiting,
    /// Its pod does not run.
    Down,
    /// Its pod runs and refuses connections: the process does not serve.
    NotServing,
    /// Its container runs, but is not ready and does not answer us: it starts, or hangs.
    Silent,
    /// Its pod is ready, but does not answer us.
    Unreachable,
    /// It has another key or chain than the roster says.
    Foreign,
    /// Its volume was restored from an older copy: it never votes again with its key.
    Stale,
    /// Its chain hash contradicts that of `w` others.
    Dissenting,
}

impl MemberState {
    /// As `status.members[].role`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Participating => "Validator",
            Self::CatchingUp | Self::Checking => "CatchingUp",
            Self::Isolated => "Isolated",
            Self::Learner => "Learner",
            Self::Waiting => "Waiting",
            Self::Down => "Down",
            Self::NotServing | Self::Silent => "Silent",
            Self::Unreachable => "Unreachable",
            Self::Foreign => "Foreign",
            Self::Stale => "Stale",
            Self::Dissenting => "Dissenting",
        }
    }

    /// Whether a member in this state surely casts no vote now.
    #[must_use]
    pub fn cannot_vote(self) -> bool {
        match self {
            Self::Down | Self::Waiting | Self::Learner | Self::Checking | Self::Stale => true,
            Self::NotServing => !planted!(NotServingBlocks),
            Self::CatchingUp => planted!(LaggingIsFree),
            Self::Unreachable => planted!(UnreachableIsFree),
            Self::Dissenting => planted!(DissentingIsFree),
            Self::Isolated | Self::Silent => planted!(SilentIsFree),
            Self::Foreign => planted!(ForeignIsFree),
            Self::Participating => false,
        }
    }
}

/// A validator, or the pod that is to become one.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Its id on the chain; before birth, the id that it will have.
    pub id: NodeId,
    /// The ordinal of its pod, unless it runs elsewhere.
    pub ordinal: Option<usize>,
    /// Its name, which is that of its pod.
    pub name: String,
    /// Fingerprint of the key that the roster names for it, or that it attested.
    pub fingerprint: Option<String>,
    /// How it stands.
    pub state: MemberState,
    /// The reason why it waits, or its fault.
    pub message: Option<String>,
    /// Its report.
    pub report: Option<SelfReport>,
    /// The history that it reported last, in this poll or an earlier one.
    pub history: History,
    /// Its version.
    pub version: Option<String>,
    /// Whether the chain holds proof of violations of it, as `w` nodes said last.
    pub suspected: bool,
    /// Whether as many members hear it as prove that it is connected.
    pub is_connected: bool,
    /// Its pod.
    pub pod: Option<PodFacts>,
    /// Since when it surely casts no vote, as the previous poll knew, in Unix milliseconds.
    pub absent_since_ms: Option<u64>,
}

impl Member {
    /// Whether this owner runs the member.
    #[must_use]
    pub const fn is_ours(&self) -> bool {
        self.ordinal.is_some()
    }

    /// Whether peers can surely fetch records from it. A nearly full disk does not prevent that.
    pub(crate) fn serves_history(&self) -> bool {
        let is_full = self.report.as_ref().is_some_and(|report| report.storage_low);
        self.votes() || (is_full && self.is_connected && self.state == MemberState::Participating)
    }

    /// Whether the member surely votes. Both the member itself and the members that hear it must
    /// say so. We cannot ask a member of another owner, so for that one the others' reports
    /// suffice. A member whose disk is nearly full votes, but nobody may count on it.
    #[must_use]
    pub fn votes(&self) -> bool {
        let says = !self.is_ours() || self.report.as_ref().is_some_and(|report| report.ready);
        self.state == MemberState::Participating
            && (says || planted!(UnreadyCounts))
            && (self.is_connected || planted!(IsolatedCounts))
    }
}

/// All validators.
#[derive(Clone, Debug, PartialEq)]
pub struct Participation {
    /// In the order of their ids.
    pub members: Vec<Member>,
    /// The facts that `w` of them agree on.
    pub agreement: Agreement,
    /// How many a decision needs.
    pub quorum: Quorum,
    /// The protocol version in force, which sets the quorum of any other number of validators.
    pub protocol: u32,
}

impl Participation {
    /// How many take part.
    #[must_use]
    pub fn participating(&self) -> usize {
        self.members.iter().filter(|member| member.state == MemberState::Participating).count()
    }

    /// How many say that they hear a quorum and have caught up.
    #[must_use]
    pub fn ready(&self) -> usize {
        let ready =
            |member: &&Member| member.report.as_ref().is_some_and(SelfReport::has_caught_up);
        self.members.iter().filter(ready).count()
    }

    /// The members that this owner runs: all of them, unless the chain has several owners.
    pub fn ours(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_ours())
    }

    /// In a chain of several owners, those that have more members than may be faulty. Each of them
    /// can stop the chain alone. If no owner has so many, the chain has at least four owners.
    #[must_use]
    pub fn dominant(&self) -> Vec<String> {
        if self.members.iter().all(Member::is_ours) {
            return Vec::new();
        }
        let mut owners: BTreeMap<&str, usize> = BTreeMap::new();
        for member in &self.members {
            *owners.entry(owner_of(&member.name)).or_default() += 1;
        }
        let large = owners.into_iter().filter(|(_, count)| *count > self.quorum.f);
        large.map(|(owner, count)| format!("{owner} with {count}")).collect()
    }

    /// The member of this id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The member whose pod has this ordinal.
    #[must_use]
    pub fn at(&self, ordinal: usize) -> Option<&Member> {
        self.members.iter().find(|member| member.ordinal == Some(ordinal))
    }

    /// The names of the members whose chain hash contradicts `w` others.
    #[must_use]
    pub fn dissenters(&self) -> Vec<&str> {
        let dissents = |member: &&Member| self.agreement.dissenters.contains(&member.id);
        self.members.iter().filter(dissents).map(|member| member.name.as_str()).collect()
    }

    /// The members that do not take part, each with the reason.
    #[must_use]
    pub fn absent(&self) -> Vec<String> {
        let absent =
            self.members.iter().filter(|member| member.state != MemberState::Participating);
        absent.map(described).collect()
    }
}

/// A member, its state and the reason in one phrase.
pub(crate) fn described(member: &Member) -> String {
    let why = member.message.as_deref().unwrap_or_default();
    let colon = if why.is_empty() { "" } else { ": " };
    format!("{} ({}{colon}{why})", member.name, member.state.as_str())
}

/// Derives the state of each validator from the observations.
#[must_use]
pub fn evaluate(
    roster: &Roster,
    observations: &BTreeMap<NodeId, MemberObservation>,
) -> Participation {
    let none = MemberObservation::default();
    let seen = |id: NodeId| observations.get(&id).unwrap_or(&none);
    let chain = roster.chain.to_string();
    let quorum = roster.quorum;
    let reports: BTreeMap<NodeId, &SelfReport> = roster
        .validators
        .iter()
        .filter_map(|validator| match &seen(validator.id).response {
            Some(PollResponse::Report(report))
                if report.role == Role::Validator
                    && report.chain.as_deref() == Some(chain.as_str()) =>
            {
                Some((validator.id, report.as_ref()))
            }
            _ => None,
        })
        .collect();
    let agreement = agree::agree(&reports, quorum.w);
    let evaluator = Evaluator { roster, chain: &chain, reports: &reports, agreement: &agreement };
    let members = roster.validators.iter().map(|validator| {
        let observation = seen(validator.id);
        let report = match &observation.response {
            Some(PollResponse::Report(report)) => Some(report.as_ref().clone()),
            _ => None,
        };
        let terminating = observation.pod.as_ref().is_some_and(|pod| pod.terminating);
        let (state, message) = match (&report, &observation.response) {
            _ if validator.ordinal.is_none() => evaluator.other_owners_member(validator),
            // It may answer until its process ends, but nobody may count on it any more.
            (Some(_), _) if terminating => state_without_report(observation.pod.as_ref(), None),
            (Some(report), _) => evaluator.state(validator, report),
            (None, Some(PollResponse::Refused(why))) => (MemberState::Foreign, Some(why.clone())),
            (None, response) => {
                let (state, why) =
                    state_without_report(observation.pod.as_ref(), response.as_ref());
                let is_evidence = observation.was_dissenting && !planted!(DissentForgotten);
                if is_evidence && !state.cannot_vote() {
                    still_dissenting(&why.unwrap_or_default())
                } else {
                    (state, why)
                }
            }
        };
        let told = agree::suspects(&reports, quorum, &validator.name)
            .filter(|_| agreement.divided_at.is_none());
        // A node that is still opening its store reports no history.
        let running = report.as_ref().filter(|report| report.role != Role::Waiting);
        Member {
            id: validator.id,
            ordinal: validator.ordinal,
            name: validator.name.clone(),
            fingerprint: Some(validator.key.fingerprint().to_string()),
            state,
            message,
            version: report.as_ref().map(|report| report.version.clone()),
            suspected: told.unwrap_or(observation.was_suspected),
            is_connected: evaluator.hearing(validator).0 >= evaluator.needed()
                || report.as_ref().is_some_and(|report| evaluator.hears_others(report)),
            history: running.map_or(observation.last_history, |report| report.history),
            report,
            pod: observation.pod.clone(),
            absent_since_ms: observation.absent_since_ms,
        }
    });
    Participation {
        members: members.collect(),
        agreement: agreement.clone(),
        quorum,
        protocol: roster.protocol,
    }
}

/// A member that contradicted the others and does not answer now: it stays evidence.
fn still_dissenting(why: &str) -> (MemberState, Option<String>) {
    let message = format!(
        "its chain hash was not the one that the others report, and now it does not respond \
        ({why}); keep its volume as evidence"
    );
    (MemberState::Dissenting, Some(message))
}

/// Whether a node is connected to a member in both directions and heard it a moment ago.
fn is_fresh(heard: &PeerConnection) -> bool {
    heard.connected && heard.last_seen_ms.is_some_and(|ago| ago <= CONNECTED_WITHIN_MS)
}

/// Whether a node hears the member of this name.
pub(crate) fn is_connected_to(report: &SelfReport, name: &str) -> bool {
    report.peers.iter().any(|heard| heard.name == name && is_fresh(heard))
}

/// Compares the reports of one poll with each other.
struct Evaluator<'a> {
    roster: &'a Roster,
    chain: &'a str,
    reports: &'a BTreeMap<NodeId, &'a SelfReport>,
    agreement: &'a Agreement,
}

impl Evaluator<'_> {
    /// How many others have to hear a member: `w`, of which one is honest.
    fn needed(&self) -> usize {
        self.roster.quorum.w.min(self.roster.quorum.n.saturating_sub(1))
    }

    /// How many others hear the member, and how many say that they do not.
    fn hearing(&self, of: &Validator) -> (usize, usize) {
        let others = self.reports.iter().filter(|(id, _)| **id != of.id);
        others.fold((0, 0), |(yes, no), (_, report)| {
            if is_connected_to(report, &of.name) { (yes + 1, no) } else { (yes, no + 1) }
        })
    }

    /// Whether the node is connected to a member of another owner. We cannot ask that member, so we
    /// believe our own node.
    fn hears_others(&self, report: &SelfReport) -> bool {
        let mut others = self.roster.validators.iter().filter(|one| one.ordinal.is_none());
        others.any(|other| is_connected_to(report, &other.name))
    }

    /// Judges a member of another owner by what our nodes hear from it.
    fn other_owners_member(&self, of: &Validator) -> (MemberState, Option<String>) {
        let heard = self.reports.values().flat_map(|report| &report.peers);
        let heard = heard.filter(|heard| heard.name == of.name && is_fresh(heard));
        let head = self.agreement.head.as_ref().map_or(0, |head| head.sequence);
        match heard.map(|heard| heard.sequence).max() {
            None => {
                let message = "it runs elsewhere, and no local node is connected to it";
                (MemberState::Unreachable, Some(message.to_string()))
            }
            Some(at) if at.saturating_add(MAX_SKEW) < head => {
                let message = format!("this remote validator lags at sequence {at}");
                (MemberState::CatchingUp, Some(message))
            }
            Some(_) => (MemberState::Participating, None),
        }
    }

    /// How far a validator is behind the sequences that it hears of. What counts is a weak quorum
    /// of all members, of whatever owner, so that one liar makes no validator seem behind.
    fn lag(&self, report: &SelfReport) -> u64 {
        let heard = report.peers.iter().map(|heard| heard.sequence);
        let Quorum { n, q, .. } = self.roster.quorum;
        let weak = (2 * q).saturating_sub(n).min(n.saturating_sub(1));
        believed(heard, weak).unwrap_or_default().saturating_sub(report.sequence)
    }

    fn state(&self, of: &Validator, report: &SelfReport) -> (MemberState, Option<String>) {
        let says = || Some(report.waits_for.clone()).filter(|text| !text.is_empty());
        let chain = report.chain.as_deref();
        if self.agreement.dissenters.contains(&of.id) {
            let message = format!(
                "its chain hash at sequence {} or before is not the one that {} others report; \
                keep its volume as evidence",
                report.sequence, self.roster.quorum.w
            );
            return (MemberState::Dissenting, Some(message));
        }
        if let Some(held) = chain.filter(|held| *held != self.chain) {
            let message = format!("its volume holds chain {held}, not {}", self.chain);
            return (MemberState::Foreign, Some(message));
        }
        match report.role {
            Role::Waiting => return (MemberState::Waiting, says()),
            Role::Learner => return (MemberState::Learner, says()),
            Role::Checking => return (MemberState::Checking, says()),
            Role::Stale => return (MemberState::Stale, says()),
            Role::Validator => {}
        }
        let head = self.agreement.head.as_ref().map_or(0, |head| head.sequence);
        if self.lag(report) > MAX_LAG || report.sequence.saturating_add(MAX_SKEW) < head {
            return (MemberState::CatchingUp, says());
        }
        let (heard, deaf) = self.hearing(of);
        let others = self.roster.quorum.n.saturating_sub(1);
        // Members that do not answer us may hear it: only what the answers prove counts.
        if others.saturating_sub(deaf) < self.needed() && !planted!(IsolatedCounts) {
            let message = format!(
                "{heard} of {others} other validators are connected to it, {} are needed; is its \
                network cut off from its peers?",
                self.needed()
            );
            return (MemberState::Isolated, Some(message));
        }
        let others = self.reports.iter().filter(|(id, _)| **id != of.id);
        let quorum_elsewhere =
            others.filter(|(_, report)| report.has_caught_up()).count() >= self.roster.quorum.w;
        if !report.has_caught_up() && quorum_elsewhere && !planted!(UnreadyCounts) {
            return (MemberState::Isolated, says());
        }
        (MemberState::Participating, says().filter(|_| !report.ready))
    }
}

/// A pod without a report: does it run, and we do not reach it, or does it not?
#[must_use]
pub fn state_without_report(
    pod: Option<&PodFacts>,
    response: Option<&PollResponse>,
) -> (MemberState, Option<String>) {
    let no_address = || Some("it has no address yet".to_string());
    let silence = match response {
        Some(PollResponse::Silent(why) | PollResponse::NotServing(why)) => Some(why.clone()),
        _ => None,
    };
    match (pod, response) {
        (None, _) => (MemberState::Down, Some("its pod does not exist yet".to_string())),
        (Some(pod), _) if pod.terminating => {
            (MemberState::Down, Some("its pod is being deleted".to_string()))
        }
        (Some(PodFacts { failure: Some(failure), .. }), _) => {
            (MemberState::Down, Some(failure.clone()))
        }
        // Some networks refuse connections that a policy forbids, so the kubelet has to agree.
        (Some(pod), Some(PollResponse::NotServing(_))) if pod.running && !pod.ready => {
            (MemberState::NotServing, silence)
        }
        (Some(pod), _) if pod.ready => (MemberState::Unreachable, silence.or_else(no_address)),
        (Some(pod), _) if pod.running => (MemberState::Silent, silence.or_else(no_address)),
        (Some(_), _) => (MemberState::Down, Some("its container does not run yet".to_string())),
    }
}
