//! Decides which changes of the status are published as Kubernetes Events.
//!
//! A reconcile calls this with the last status whose Events were published, and the new one. An
//! Event is due only when something changes, so a lasting problem is published once.
//!
//! A `Notice` is an Event that has yet to be published. The `Assessment` has what the plan of this
//! reconcile has found.

use super::{Reason, condition, find};
use crate::cluster::{apply::Notice, plan::Assessment};
use cretoai_crds::CretoClusterStatus;

/// The values of `Notice::warning`, which is the type of an Event.
const WARNING: bool = true;
const NORMAL: bool = false;

/// The reasons that are published when they first appear in their condition, with the Event's type.
const ANNOUNCED_REASONS: [(&str, Reason, bool); 16] = [
    (condition::QUORUM, Reason::ChainDivided, WARNING),
    (condition::HOSTS, Reason::HostLost, WARNING),
    (condition::EARLIER_LEDGER, Reason::LedgerFound, WARNING),
    (condition::CONFIG_WARNING, Reason::SpecNotOwned, WARNING),
    (condition::CONFIG_WARNING, Reason::StorageClassMissing, WARNING),
    (condition::DEGRADED, Reason::ForeignPods, WARNING),
    (condition::DEGRADED, Reason::RestoreFailed, WARNING),
    (condition::CONFIG_WARNING, Reason::BootstrapLeft, WARNING),
    (condition::CONFIG_WARNING, Reason::LoadBalancerClassMissing, WARNING),
    (condition::CONFIG_WARNING, Reason::SharedIssuer, WARNING),
    (condition::CONFIG_WARNING, Reason::RolledBack, WARNING),
    (condition::CONFIG_WARNING, Reason::ShortRestore, WARNING),
    (condition::CONFIG_WARNING, Reason::DestinationUnwritable, WARNING),
    (condition::CONFIG_WARNING, Reason::DestinationUntested, WARNING),
    (condition::CONFIG_WARNING, Reason::TailPending, WARNING),
    (condition::HIBERNATED, Reason::Hibernated, NORMAL),
];

/// Returns an Event for each change from `before` to `after` that people should know about.
///
/// `uid` is that of the CretoCluster. `assessment` is absent if the reconcile has no plan.
#[must_use]
pub fn transitions(
    uid: &str,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
    assessment: Option<&Assessment>,
) -> Vec<Notice> {
    let mut notices = Vec::new();
    notices.extend(quorum_change(before, after));

    // A validator is suspected if the chain holds proof that it violated the protocol.
    let new_suspect = after.suspected.iter().any(|name| !before.suspected.contains(name));
    if new_suspect && let Some((_, _, note)) = read(after, condition::BYZANTINE) {
        notices.push(observed(Reason::MemberSuspected.as_str(), note, WARNING));
    }

    // The chain has a validator that the spec does not explain, so somebody else may have the admin
    // key, which signs changes of the validators.
    let unknown_member = |status: &CretoClusterStatus| {
        read(status, condition::KEYS)
            .filter(|(_, reason, _)| reason == Reason::MemberUnknown.as_str())
            .map(|(_, _, message)| message)
    };
    if let (None, Some(note)) = (unknown_member(before), unknown_member(after)) {
        notices.push(observed(Reason::MemberUnknown.as_str(), note, WARNING));
    }

    for (kind, reason, warning) in ANNOUNCED_REASONS {
        let with_reason =
            |status| read(status, kind).filter(|(_, found, _)| found == reason.as_str());
        if let (None, Some((_, _, note))) = (with_reason(before), with_reason(after)) {
            notices.push(observed(reason.as_str(), note, warning));
        }
    }

    // A chain is superseded by one that was restored from its backups.
    let superseded =
        |status| read(status, condition::SUPERSEDED).filter(|(value, ..)| value == "True");
    if let (None, Some((_, _, note))) = (superseded(before), superseded(after)) {
        notices.push(observed(condition::SUPERSEDED, note, WARNING));
    }

    if let Some(assessment) = assessment {
        notices.extend(new_terminal_error(before, after, assessment));
        notices.extend(adoption(uid, before, after, assessment));
    }
    notices
}

/// Returns the status, reason and message of the condition `kind`.
fn read(status: &CretoClusterStatus, kind: &str) -> Option<(String, String, String)> {
    let found = find(&status.conditions, kind)?;
    Some((found.status.clone(), found.reason.clone(), found.message.clone()))
}

/// Returns an Event about something that the operator has seen, rather than done.
fn observed(reason: &'static str, note: String, warning: bool) -> Notice {
    Notice { reason, action: "Observe", note, warning, related: None }
}

/// Returns an Event if the chain has lost or gained the quorum of validators (voting nodes) that it
/// needs to finalize records.
fn quorum_change(before: &CretoClusterStatus, after: &CretoClusterStatus) -> Option<Notice> {
    let old = find(&before.conditions, condition::QUORUM);
    let new = find(&after.conditions, condition::QUORUM)?;

    let was_available = old.is_some_and(|old| old.status == "True");
    if new.status == "True" && !was_available {
        return Some(observed("QuorumAvailable", new.message.clone(), NORMAL));
    }

    // An Unknown quorum is no proven loss, and neither is NotConnected, so a loss after either is
    // news. With any other False condition, the loss is known already, or the pods are only
    // starting: after the bootstrap or after hibernation.
    let is_news =
        old.is_some_and(|old| old.status != "False" || old.reason == Reason::NotConnected.as_str());
    let is_lost = new.status == "False" && new.reason == Reason::QuorumLost.as_str();
    (is_lost && is_news).then(|| observed("QuorumLost", new.message.clone(), WARNING))
}

/// Returns an Event for an error that no retry fixes, when Degraded first reports it.
fn new_terminal_error(
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
    assessment: &Assessment,
) -> Option<Notice> {
    let error = assessment.terminal_error()?;
    let is_reported = |status: &CretoClusterStatus| {
        read(status, condition::DEGRADED)
            .is_some_and(|(_, reason, _)| reason == error.reason.as_str())
    };
    if !is_reported(after) || is_reported(before) {
        return None;
    }

    Some(Notice {
        reason: error.reason.as_str(),
        action: "Refuse",
        note: error.message.clone(),
        warning: true,
        related: None,
    })
}

/// Returns an Event if the CretoCluster `uid` has just taken over a chain that another one
/// bootstrapped.
///
/// The volumes and the genesis can outlive a deleted CretoCluster, and a new one of the same name
/// then adopts them. `cluster_uid` is that of the one that created the chain.
fn adoption(
    uid: &str,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
    assessment: &Assessment,
) -> Option<Notice> {
    let identity = assessment.identity.as_ref()?;
    let has_gained_chain = !before.bootstrapped && after.bootstrapped;
    let is_from_another_cluster = identity.cluster_uid != uid;
    if !(has_gained_chain && is_from_another_cluster) {
        return None;
    }

    // The genesis is the signed file that starts the chain.
    let genesis = identity.genesis.as_ref()?;
    let note = format!(
        "the cluster runs chain {}, bootstrapped by CretoCluster {}",
        genesis.genesis.chain_id(),
        identity.cluster_uid
    );
    Some(Notice { reason: "ChainAdopted", action: "Adopt", note, warning: false, related: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::status::set;
    use k8s_openapi::jiff::Timestamp;

    fn with_quorum((value, reason): (&str, &str)) -> CretoClusterStatus {
        let mut status = CretoClusterStatus::default();
        let finding = Some((value, reason, String::new()));
        set(&mut status, condition::QUORUM, finding, Timestamp::UNIX_EPOCH);
        status
    }

    #[test]
    fn loss_and_return_of_the_quorum_are_published_after_any_state_of_doubt() {
        let available = ("True", "QuorumParticipates");
        let lost = ("False", "QuorumLost");
        let not_connected = ("False", "NotConnected");
        let unreachable = ("Unknown", "NodesUnreachable");
        let divided = ("Unknown", "ChainDivided");

        for (before, after, expected) in [
            (available, lost, Some("QuorumLost")),
            (unreachable, lost, Some("QuorumLost")),
            (not_connected, lost, Some("QuorumLost")),
            (lost, available, Some("QuorumAvailable")),
            (unreachable, available, Some("QuorumAvailable")),
            (not_connected, available, Some("QuorumAvailable")),
            (available, divided, Some("ChainDivided")),
            (available, available, None),
            (lost, lost, None),
            (divided, divided, None),
            (available, unreachable, None),
            (available, not_connected, None),
            (("False", "NotBorn"), lost, None),
            (("False", "Hibernated"), lost, None),
        ] {
            let notices = transitions("uid-1", &with_quorum(before), &with_quorum(after), None);
            let reasons: Vec<&str> = notices.iter().map(|notice| notice.reason).collect();
            assert_eq!(reasons, Vec::from_iter(expected), "from {before:?} to {after:?}");
        }
    }
}
