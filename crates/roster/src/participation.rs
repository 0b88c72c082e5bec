//! Derives the state of each member (a validator of the chain) from one poll of the nodes, and from
//! their pods. The disruption budget and the membership changes are decided from the result.
//!
//! Invariant: a node is believed only about its own state, and only if it admits that it does not
//! vote. Its claim to participate has to be confirmed by the members that are connected to it.
//!
//! Three similar terms differ in who confirms them:
//!
//! - A member is *ready* if it reports itself as connected to a quorum, caught up and accepting
//!   writes.
//! - It *participates* if it reports that it is a validator, and nothing shows that it is behind,
//!   cut off or contradicting the others.
//! - It *votes* if it participates, is ready, and enough peers confirm a connection to it. Only
//!   such a member may be relied on.
//!
//! A decision needs a quorum, `q` of the `n` validators, and `f` of them may lie. `w` is the weak
//! quorum: so many validators that one of them is honest. A sequence is a record's position in the
//! chain, its chain hash covers all records up to it, and the head is the newest sequence that `w`
//! nodes report alike. The roster lists the validators with their keys.
//!
//! A chain may have several owners, and only our own nodes can be polled. `planted!(..)` is false
//! outside of mutation tests, so read it as `false`.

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

/// A validator that is more sequences behind than this does not vote now. It equals the number of
/// recent records in a node's report.
pub(crate) const MAX_LAG: u64 = 64;
/// How far a node that claims to be caught up may be behind the agreed head. The reports of one
/// poll are up to two seconds apart, and hundreds of decisions fit between them.
const MAX_SKEW: u64 = 4096;
/// A peer that has been silent for longer counts as disconnected. The nodes use the same limit.
pub const CONNECTED_WITHIN_MS: u64 = 1_000;

/// The state of a validator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It votes on the newest records.
    Participating,
    /// It is a validator that is behind: it may vote again at any moment.
    CatchingUp,
    /// It has restarted, and asks the others what it signed before. It does not vote yet.
    Checking,
    /// It responds to us, but is not connected to enough of its peers.
    Isolated,
    /// It follows the chain without a vote.
    Learner,
    /// It does not have the genesis, which starts the chain, yet.
    Waiting,
    /// Its pod does not run.
    Down,
    /// Its pod runs and refuses connections: the process does not serve.
    NotServing,
    /// Its container runs, but is not ready and does not respond to us: it starts, or hangs.
    Silent,
    /// Its pod is ready, but does not respond to us.
    Unreachable,
    /// It has another key or chain than the roster says.
    Foreign,
    /// Its volume was restored from an older copy: it never votes again with its key.
    Stale,
    /// Its chain hash contradicts that of `w` others.
    Dissenting,
}

impl MemberState {
    /// Returns the value for `status.members[].role`.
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

    /// Returns true if a member in this state surely casts no vote now.
    #[must_use]
    pub fn cannot_vote(self) -> bool {
        match self {
            Self::Down | Self::Waiting | Self::Learner | Self::Checking | Self::Stale => true,
            Self::NotServing => !planted!(NotServingBlocks),
            // A member in any of the remaining states may vote, so these arms are all false.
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
    /// The member's id on the chain. Before the bootstrap, it is the id that the member will have.
    pub id: NodeId,
    /// The ordinal of its pod, unless it runs elsewhere.
    pub ordinal: Option<usize>,
    /// The member's name, which is that of its pod.
    pub name: String,
    /// Fingerprint of the key that the roster names for it, or that it attested.
    pub fingerprint: Option<String>,
    /// The state that was derived for the member.
    pub state: MemberState,
    /// Why the member waits, or what has failed.
    pub message: Option<String>,
    /// The member's report in this poll, if it gave one.
    pub report: Option<SelfReport>,
    /// The history that it reported last, in this poll or an earlier one.
    pub history: History,
    /// The release that the member runs.
    pub version: Option<String>,
    /// Whether the chain holds proof that the member broke the protocol, as `w` nodes last agreed.
    pub suspected: bool,
    /// Whether enough members report a connection to it to prove that it is connected.
    pub is_connected: bool,
    /// The member's pod, if it has one here.
    pub pod: Option<PodFacts>,
    /// Since when it surely casts no vote, as the previous poll knew, in Unix milliseconds.
    pub absent_since_ms: Option<u64>,
}

impl Member {
    /// Returns true if this owner runs the member.
    #[must_use]
    pub const fn is_ours(&self) -> bool {
        self.ordinal.is_some()
    }

    /// Returns true if peers can surely fetch records from the member. A nearly full disk does not
    /// prevent that.
    pub(crate) fn serves_history(&self) -> bool {
        let is_full = self.report.as_ref().is_some_and(|report| report.storage_low);
        self.votes() || (is_full && self.is_connected && self.state == MemberState::Participating)
    }

    /// Returns true if the member surely votes.
    ///
    /// Both the member itself and its peers must report so. A member of another owner cannot be
    /// polled, so for it the peers' reports suffice. A member whose disk is nearly full does vote,
    /// but the result is false because nobody may count on it.
    #[must_use]
    pub fn votes(&self) -> bool {
        let claims_ready =
            !self.is_ours() || self.report.as_ref().is_some_and(|report| report.ready);
        self.state == MemberState::Participating
            && (claims_ready || planted!(UnreadyCounts))
            && (self.is_connected || planted!(IsolatedCounts))
    }
}

/// The state of every validator, and what they agree on.
#[derive(Clone, Debug, PartialEq)]
pub struct Participation {
    /// The members, in the order of their ids.
    pub members: Vec<Member>,
    /// The facts that `w` of them agree on.
    pub agreement: Agreement,
    /// The sizes of the chain's quorums.
    pub quorum: Quorum,
    /// The protocol version in force, which sets the quorum of any other number of validators.
    pub protocol: u32,
}

impl Participation {
    /// Returns how many members participate.
    #[must_use]
    pub fn participating(&self) -> usize {
        self.members.iter().filter(|member| member.state == MemberState::Participating).count()
    }

    /// Returns how many members report that they are connected to a quorum and have caught up.
    #[must_use]
    pub fn ready(&self) -> usize {
        let ready =
            |member: &&Member| member.report.as_ref().is_some_and(SelfReport::has_caught_up);
        self.members.iter().filter(ready).count()
    }

    /// Returns the members that this owner runs: all of them, unless the chain has several owners.
    pub fn ours(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_ours())
    }

    /// In a chain of several owners, describes those that have more members than may be faulty.
    ///
    /// Each of them can stop the chain alone. If there is none, the chain has at least four owners,
    /// because each has fewer than a third of the members.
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

    /// Returns the member with this id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the member whose pod has this ordinal.
    #[must_use]
    pub fn at(&self, ordinal: usize) -> Option<&Member> {
        self.members.iter().find(|member| member.ordinal == Some(ordinal))
    }

    /// Returns the names of the members whose chain hash contradicts `w` others.
    #[must_use]
    pub fn dissenters(&self) -> Vec<&str> {
        let dissents = |member: &&Member| self.agreement.dissenters.contains(&member.id);
        self.members.iter().filter(dissents).map(|member| member.name.as_str()).collect()
    }

    /// Describes the members that do not participate, each with the reason.
    #[must_use]
    pub fn absent(&self) -> Vec<String> {
        let absent =
            self.members.iter().filter(|member| member.state != MemberState::Participating);
        absent.map(described).collect()
    }
}

/// Describes a member in one phrase: its name, its state and the reason.
pub(crate) fn described(member: &Member) -> String {
    let reason = member.message.as_deref().unwrap_or_default();
    let colon = if reason.is_empty() { "" } else { ": " };
    format!("{} ({}{colon}{reason})", member.name, member.state.as_str())
}

/// Derives the state of each validator from the observations.
#[must_use]
pub fn evaluate(
    roster: &Roster,
    observations: &BTreeMap<NodeId, MemberObservation>,
) -> Participation {
    let unobserved = MemberObservation::default();
    let observation_of = |id: NodeId| observations.get(&id).unwrap_or(&unobserved);
    let chain = roster.chain.to_string();
    let quorum = roster.quorum;

    // Only the reports of this chain's validators count when the other members are judged.
    let reports: BTreeMap<NodeId, &SelfReport> = roster
        .validators
        .iter()
        .filter_map(|validator| match &observation_of(validator.id).response {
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
        let observation = observation_of(validator.id);
        let report = match &observation.response {
            Some(PollResponse::Report(report)) => Some(report.as_ref().clone()),
            _ => None,
        };

        let (state, message) = evaluator.member_state(validator, observation, report.as_ref());

        // `None` keeps the earlier verdict. Nothing is believed of a divided chain, in which `w`
        // nodes each report conflicting chain hashes.
        let is_divided = agreement.divided_at.is_some();
        let suspected =
            if is_divided { None } else { agree::suspects(&reports, quorum, &validator.name) };
        let (connections, _) = evaluator.count_connections(validator);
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
            suspected: suspected.unwrap_or(observation.was_suspected),
            is_connected: connections >= evaluator.needed()
                || report.as_ref().is_some_and(|report| evaluator.reaches_other_owner(report)),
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

/// Returns the state of a member that contradicted the others and does not respond now. It stays
/// dissenting, so that it is kept as evidence.
fn still_dissenting(reason: &str) -> (MemberState, Option<String>) {
    let message = format!(
        "its chain hash was not the one that the others report, and now it does not respond \
        ({reason}); keep its volume as evidence"
    );
    (MemberState::Dissenting, Some(message))
}

/// Returns true if a connection is up in both directions, and carried a message a moment ago.
fn is_fresh(peer: &PeerConnection) -> bool {
    peer.connected && peer.last_seen_ms.is_some_and(|ago| ago <= CONNECTED_WITHIN_MS)
}

/// Returns true if a node reports a live connection to the member of this name.
pub(crate) fn is_connected_to(report: &SelfReport, name: &str) -> bool {
    report.peers.iter().any(|peer| peer.name == name && is_fresh(peer))
}

/// Compares the reports of one poll with each other.
struct Evaluator<'a> {
    roster: &'a Roster,
    chain: &'a str,
    reports: &'a BTreeMap<NodeId, &'a SelfReport>,
    agreement: &'a Agreement,
}

impl Evaluator<'_> {
    /// Returns how many others have to report a connection to a member: `w`, of which one is
    /// honest. The cap is for a chain of one validator, which has no others.
    fn needed(&self) -> usize {
        self.roster.quorum.w.min(self.roster.quorum.n.saturating_sub(1))
    }

    /// Returns how many others report a connection to the member, and how many report none.
    fn count_connections(&self, validator: &Validator) -> (usize, usize) {
        let others = self.reports.iter().filter(|(id, _)| **id != validator.id);
        others.fold((0, 0), |(yes, no), (_, report)| {
            if is_connected_to(report, &validator.name) { (yes + 1, no) } else { (yes, no + 1) }
        })
    }

    /// Returns true if the node is connected to a member of another owner. That member cannot be
    /// polled, so our own node is believed.
    fn reaches_other_owner(&self, report: &SelfReport) -> bool {
        let mut others =
            self.roster.validators.iter().filter(|validator| validator.ordinal.is_none());
        others.any(|other| is_connected_to(report, &other.name))
    }

    /// Derives a member's state and message from the best source: our nodes' connections if another
    /// owner runs it, else its own `report`, else its pod.
    fn member_state(
        &self,
        validator: &Validator,
        observation: &MemberObservation,
        report: Option<&SelfReport>,
    ) -> (MemberState, Option<String>) {
        let terminating = observation.pod.as_ref().is_some_and(|pod| pod.terminating);
        match (report, &observation.response) {
            _ if validator.ordinal.is_none() => self.other_owners_member(validator),
            // A terminating pod may still respond, but nobody may count on its vote any more.
            (Some(_), _) if terminating => state_without_report(observation.pod.as_ref(), None),
            (Some(report), _) => self.state(validator, report),
            // `Refused` means that the response proves the node not to be this validator.
            (None, Some(PollResponse::Refused(reason))) => {
                (MemberState::Foreign, Some(reason.clone()))
            }
            (None, response) => {
                let (state, reason) =
                    state_without_report(observation.pod.as_ref(), response.as_ref());
                // A member that contradicted the others stays evidence while it may still run.
                let is_evidence = observation.was_dissenting && !planted!(DissentForgotten);
                if is_evidence && !state.cannot_vote() {
                    still_dissenting(&reason.unwrap_or_default())
                } else {
                    (state, reason)
                }
            }
        }
    }

    /// Derives the state of another owner's member from our nodes' connections to it.
    fn other_owners_member(&self, validator: &Validator) -> (MemberState, Option<String>) {
        let connections = self.reports.values().flat_map(|report| &report.peers);
        let live = connections.filter(|peer| peer.name == validator.name && is_fresh(peer));
        let head = self.agreement.head.as_ref().map_or(0, |head| head.sequence);

        match live.map(|peer| peer.sequence).max() {
            None => {
                let message = "it runs elsewhere, and no local node is connected to it";
                (MemberState::Unreachable, Some(message.to_string()))
            }
            Some(sequence) if sequence.saturating_add(MAX_SKEW) < head => {
                let message = format!("this remote validator lags at sequence {sequence}");
                (MemberState::CatchingUp, Some(message))
            }
            Some(_) => (MemberState::Participating, None),
        }
    }

    /// Returns how far a validator is behind the sequences that its peers report to it. It takes a
    /// weak quorum of all members, of whatever owner, so that one liar makes no validator seem
    /// behind.
    fn lag(&self, report: &SelfReport) -> u64 {
        let sequences = report.peers.iter().map(|peer| peer.sequence);
        let Quorum { n, q, .. } = self.roster.quorum;
        // Two quorums overlap in 2q - n members, one of which is honest. The roster's `w` is not
        // used, because it is lowered to 1 where our own pods are no quorum. The cap is the number
        // of a node's peers. `believed` returns the highest sequence that `weak` peers have
        // reached.
        let weak = (2 * q).saturating_sub(n).min(n.saturating_sub(1));
        believed(sequences, weak).unwrap_or_default().saturating_sub(report.sequence)
    }

    /// Derives the state of one of our validators that gave a report.
    fn state(&self, validator: &Validator, report: &SelfReport) -> (MemberState, Option<String>) {
        let wait_message = || Some(report.waits_for.clone()).filter(|text| !text.is_empty());
        let chain = report.chain.as_deref();
        if self.agreement.dissenters.contains(&validator.id) {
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
            Role::Waiting => return (MemberState::Waiting, wait_message()),
            Role::Learner => return (MemberState::Learner, wait_message()),
            Role::Checking => return (MemberState::Checking, wait_message()),
            Role::Stale => return (MemberState::Stale, wait_message()),
            Role::Validator => {}
        }

        let head = self.agreement.head.as_ref().map_or(0, |head| head.sequence);
        if self.lag(report) > MAX_LAG || report.sequence.saturating_add(MAX_SKEW) < head {
            return (MemberState::CatchingUp, wait_message());
        }

        let (connected, disconnected) = self.count_connections(validator);
        let others = self.roster.quorum.n.saturating_sub(1);
        // Members that do not respond to us may be connected to it, so only explicit reports of no
        // connection count against it.
        if others.saturating_sub(disconnected) < self.needed() && !planted!(IsolatedCounts) {
            let message = format!(
                "{connected} of {others} other validators are connected to it, {} are needed; is \
                its network cut off from its peers?",
                self.needed()
            );
            return (MemberState::Isolated, Some(message));
        }

        // A node that is not ready is itself at fault only if `w` others are ready. Otherwise the
        // whole chain may lack a quorum.
        let others = self.reports.iter().filter(|(id, _)| **id != validator.id);
        let quorum_elsewhere =
            others.filter(|(_, report)| report.has_caught_up()).count() >= self.roster.quorum.w;
        if !report.has_caught_up() && quorum_elsewhere && !planted!(UnreadyCounts) {
            return (MemberState::Isolated, wait_message());
        }

        // A node that is not ready gets here if its disk is nearly full, or if too few others are
        // ready to blame it. It participates, but `Member::votes` is false for it.
        let message = if report.ready { None } else { wait_message() };
        (MemberState::Participating, message)
    }
}

/// Derives the state of a member that gave no report, from its pod and from how the poll failed.
///
/// What matters is whether its process surely does not run, or may run out of our reach.
#[must_use]
pub fn state_without_report(
    pod: Option<&PodFacts>,
    response: Option<&PollResponse>,
) -> (MemberState, Option<String>) {
    let no_address = || Some("it has no address yet".to_string());
    let silence = match response {
        Some(PollResponse::Silent(reason) | PollResponse::NotServing(reason)) => {
            Some(reason.clone())
        }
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
        // A refused connection suggests that no process serves. But some networks also refuse what
        // a NetworkPolicy forbids, so the kubelet has to report the pod as not ready too.
        (Some(pod), Some(PollResponse::NotServing(_))) if pod.running && !pod.ready => {
            (MemberState::NotServing, silence)
        }
        (Some(pod), _) if pod.ready => (MemberState::Unreachable, silence.or_else(no_address)),
        (Some(pod), _) if pod.running => (MemberState::Silent, silence.or_else(no_address)),
        (Some(_), _) => (MemberState::Down, Some("its container does not run yet".to_string())),
    }
}
