//! Fills in the status fields that describe the chain and each of its members.
//!
//! A single node may lie, so a fact about the chain counts only if a weak quorum reports it: `w`
//! nodes, of which at least one is honest. Such facts are the sequence (the number of the newest
//! record), the epoch (the period of one set of validator keys), and the consensus view with its
//! leader. A member's own entry shows what that member reports.
//!
//! A member is a validator, a node that votes. `Participation` has the members' reports from this
//! reconcile, and in `agreement` the facts that enough of them share.

use super::cut;
use crate::cluster::members::{Candidate, Member, MemberState, Participation};
use cretoai_crds::{CretoClusterStatus, MemberStatus, Restored};
use cretoai_types::{Origin, REMEMBERED_MS};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};

/// `lastSeen` is refreshed only this often, so that an idle cluster's status is not written on
/// every reconcile.
pub(super) const LAST_SEEN_STEP: SignedDuration = SignedDuration::from_secs(30);

// Texts that nodes report are truncated to these numbers of characters.
const MAX_CLUSTER_VERSION: usize = 256;
const MAX_MEMBER_VERSION: usize = 64;
const MAX_MEMBER_MESSAGE: usize = 500;

/// Updates `status` with the facts that `w` nodes agree on, and keeps the others.
///
/// The sequence never decreases, because nodes that are behind may be the only ones that respond.
pub(super) fn update_agreed_facts(
    status: &mut CretoClusterStatus,
    participation: &Participation,
    now: Timestamp,
) {
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    if let Some(head) = &participation.agreement.head {
        status.sequence = Some(number(head.sequence).max(status.sequence.unwrap_or_default()));
        status.agreed_at = Some(Time(now));
    }
    // A term is the epoch, view and leader together.
    if let Some(term) = &participation.agreement.term {
        status.epoch = Some(number(term.epoch));
        status.view = Some(number(term.view));
        status.leader.clone_from(&term.leader);
    }

    // A validator is suspected if the chain holds proof that it violated the protocol.
    let suspected = participation.members.iter().filter(|member| member.suspected);
    status.suspected = suspected.map(|member| member.name.clone()).collect();

    let mut versions: Vec<&str> =
        participation.members.iter().filter_map(|member| member.version.as_deref()).collect();
    versions.sort_unstable();
    versions.dedup();
    if !versions.is_empty() {
        status.version = Some(cut(&versions.join(", "), MAX_CLUSTER_VERSION));
    }
}

/// Returns the version of the image that all our nodes run, which are the pods of this
/// CretoCluster. It is the median of their reports, so that no faulty node decides it.
pub(super) fn image_version(participation: &Participation) -> Option<String> {
    let mut versions: Vec<&str> =
        participation.ours().filter_map(|member| member.version.as_deref()).collect();
    versions.sort_unstable();
    versions.get(versions.len() / 2).map(|version| cut(version, MAX_CLUSTER_VERSION))
}

/// Returns the last state of the old chain that a restored chain continues, given the `origin` in
/// its genesis (its founding document). Returns `None` if a number is out of range.
pub(super) fn restored(origin: &Origin) -> Option<Restored> {
    // A payload, a client's write, is valid for less than `REMEMBERED_MS`. The operator starts the
    // new chain's time this much after the old one's last record, so that no payload of the old
    // chain can execute again. Subtracting it gives the time of that record.
    let time_ms = i64::try_from(origin.time_ms.saturating_sub(REMEMBERED_MS)).ok()?;
    Some(Restored {
        chain_id: origin.chain_id.to_string(),
        sequence: i64::try_from(origin.sequence().0).ok()?,
        time: Time(Timestamp::from_millisecond(time_ms).ok()?),
    })
}

/// Returns a validator's entry in `status.members`. `head` is the chain's agreed sequence.
///
/// A validator that does not respond keeps the sequence and version of its previous entry.
pub(super) fn member_status(
    member: &Member,
    previous: &CretoClusterStatus,
    head: Option<i64>,
    now: Timestamp,
) -> MemberStatus {
    let before = previous.members.iter().find(|before| before.name == member.name);

    // A waiting node has responded, although only to say that it has no chain to report on yet.
    let has_responded = member.report.is_some() || member.state == MemberState::Waiting;
    let previously_seen = before.and_then(|before| before.last_seen.clone());
    let last_seen = match previously_seen {
        Some(Time(time)) if !has_responded || now.duration_since(time) < LAST_SEEN_STEP => {
            Some(Time(time))
        }
        _ if has_responded => Some(Time(now)),
        _ => None,
    };

    let sequence = match &member.report {
        Some(report) => Some(i64::try_from(report.sequence).unwrap_or(i64::MAX)),
        None => before.and_then(|before| before.sequence),
    };

    MemberStatus {
        name: member.name.clone(),
        node_id: i32::try_from(member.id.0).ok(),
        key_since: key_since(before, member.fingerprint.as_deref(), now),
        key_fingerprint: member.fingerprint.clone(),
        role: member.state.as_str().to_string(),
        sequence,
        lag: head.zip(sequence).map(|(head, sequence)| head.saturating_sub(sequence).max(0)),
        // A node that has joined backfills: it copies the older records from its peers. Its history
        // is truncated if no peer supplied them.
        backfill_percent: member.history.backfill_percent.map(i32::from),
        first_sequence: member.history.first.and_then(|first| first.try_into().ok()),
        history_truncated: member.history.is_truncated.then_some(true),
        version: member
            .version
            .clone()
            .or_else(|| before.and_then(|before| before.version.clone()))
            .map(|version| cut(&version, MAX_MEMBER_VERSION)),
        last_seen,
        absent_since: member
            .state
            .cannot_vote()
            .then(|| before.and_then(|before| before.absent_since.clone()).unwrap_or(Time(now))),
        message: member.message.as_deref().map(|message| cut(message, MAX_MEMBER_MESSAGE)),
    }
}

/// Returns when the operator first saw the member with this key.
fn key_since(before: Option<&MemberStatus>, key: Option<&str>, now: Timestamp) -> Option<Time> {
    let key = key?;
    let same = before.filter(|before| before.key_fingerprint.as_deref() == Some(key));
    same.and_then(|before| before.key_since.clone()).or(Some(Time(now)))
}

/// Copies the IDs and keys of the previous status, with their ages, for a reconcile that knows only
/// outdated keys.
///
/// A requested rotation replaces the keys that are older than the request. If `keySince` were
/// reset, a key would seem new, and would not be rotated although a person has requested it.
pub(super) fn keep_keys(members: &mut [MemberStatus], before: &[MemberStatus]) {
    for member in members {
        let Some(known) = before.iter().find(|known| known.name == member.name) else { continue };
        member.node_id = known.node_id;
        member.key_fingerprint.clone_from(&known.key_fingerprint);
        member.key_since.clone_from(&known.key_since);
    }
}

/// Returns the entry in `status.members` of a pod that is to become a validator. It has no ID yet.
pub(super) fn candidate_status(
    candidate: &Candidate,
    previous: &CretoClusterStatus,
    head: Option<i64>,
    now: Timestamp,
) -> MemberStatus {
    let before = previous.members.iter().find(|before| before.name == candidate.name);
    let sequence = candidate.sequence.map(|sequence| i64::try_from(sequence).unwrap_or(i64::MAX));
    let previously_seen = before.and_then(|before| before.last_seen.clone());
    let is_fresh = |Time(time): &Time| now.duration_since(*time) < LAST_SEEN_STEP;

    MemberStatus {
        name: candidate.name.clone(),
        node_id: None,
        key_since: key_since(before, candidate.fingerprint.as_deref(), now),
        key_fingerprint: candidate.fingerprint.clone(),
        role: candidate.state.as_str().to_string(),
        sequence,
        lag: head.zip(sequence).map(|(head, sequence)| head.saturating_sub(sequence).max(0)),
        backfill_percent: None,
        first_sequence: None,
        history_truncated: None,
        version: candidate.version.as_deref().map(|version| cut(version, MAX_MEMBER_VERSION)),
        // A candidate has a sequence only if it has responded in this reconcile.
        last_seen: match sequence {
            Some(_) => previously_seen.filter(is_fresh).or(Some(Time(now))),
            None => previously_seen,
        },
        absent_since: None,
        message: candidate.message.as_deref().map(|message| cut(message, MAX_MEMBER_MESSAGE)),
    }
}
