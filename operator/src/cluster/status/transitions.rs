//! Decides which changes of the status are published as Kubernetes Events.
//!
//! A reconcile calls this with the last status whose Events were published, and the new one. An
//! Event is due only when something changes, so a lasting problem is published once.

use super::{Reason, condition, find};
use crate::cluster::{apply::Notice, plan::Assessment};
use cretoai_crds::CretoClusterStatus;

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
    let read = |status: &CretoClusterStatus, kind: &str| {
        find(&status.conditions, kind).map(|condition| {
            (condition.status.clone(), condition.reason.clone(), condition.message.clone())
        })
    };
    let observed =
        |reason, note, warning| Notice { reason, action: "Observe", note, warning, related: None };
    let mut notices = Vec::new();

    let old = read(before, condition::QUORUM);
    let new = read(after, condition::QUORUM);
    let before_status = old.as_ref().map_or("", |(status, ..)| status.as_str());
    if let Some((after_status, reason, message)) = &new {
        let note = message.clone();
        // An Unknown quorum is no loss, and neither is a chain that is not bootstrapped yet.
        let is_lost = after_status == "False" && reason == Reason::QuorumLost.as_str();
        match (before_status, after_status.as_str()) {
            ("True" | "Unknown", _) if is_lost => notices.push(observed("QuorumLost", note, true)),
            ("False" | "", "True") => notices.push(observed("QuorumAvailable", note, false)),
            _ => {}
        }
    }

    let new_suspect = after.suspected.iter().any(|name| !before.suspected.contains(name));
    if let Some((_, _, note)) = read(after, condition::BYZANTINE).filter(|_| new_suspect) {
        notices.push(observed(Reason::MemberSuspected.as_str(), note, true));
    }

    let unknown_member = |status: &CretoClusterStatus| {
        read(status, condition::KEYS)
            .filter(|(_, reason, _)| reason == Reason::MemberUnknown.as_str())
            .map(|(_, _, message)| message)
    };
    if let Some(note) = unknown_member(after).filter(|_| unknown_member(before).is_none()) {
        notices.push(observed(Reason::MemberUnknown.as_str(), note, true));
    }

    // These reasons are published when they first appear in their condition.
    for (kind, reason, warning) in [
        (condition::HOSTS, Reason::HostLost, true),
        (condition::EARLIER_LEDGER, Reason::LedgerFound, true),
        (condition::CONFIG_WARNING, Reason::SpecNotOwned, true),
        (condition::CONFIG_WARNING, Reason::StorageClassMissing, true),
        (condition::DEGRADED, Reason::ForeignPods, true),
        (condition::DEGRADED, Reason::RestoreFailed, true),
        (condition::CONFIG_WARNING, Reason::BootstrapLeft, true),
        (condition::CONFIG_WARNING, Reason::LoadBalancerClassMissing, true),
        (condition::CONFIG_WARNING, Reason::SharedIssuer, true),
        (condition::CONFIG_WARNING, Reason::RolledBack, true),
        (condition::CONFIG_WARNING, Reason::ShortRestore, true),
        (condition::CONFIG_WARNING, Reason::DestinationUnwritable, true),
        (condition::CONFIG_WARNING, Reason::DestinationUntested, true),
        (condition::CONFIG_WARNING, Reason::TailPending, true),
        (condition::HIBERNATED, Reason::Hibernated, false),
    ] {
        let with_reason =
            |status| read(status, kind).filter(|(_, found, _)| found == reason.as_str());
        if let (None, Some((_, _, note))) = (with_reason(before), with_reason(after)) {
            notices.push(observed(reason.as_str(), note, warning));
        }
    }

    let superseded =
        |status| read(status, condition::SUPERSEDED).filter(|(value, ..)| value == "True");
    if let (None, Some((_, _, note))) = (superseded(before), superseded(after)) {
        notices.push(observed(condition::SUPERSEDED, note, true));
    }

    // An error that no retry fixes is published when Degraded first reports it.
    if let Some(error) = assessment.and_then(Assessment::terminal_error) {
        let is_reported = |status: &CretoClusterStatus| {
            read(status, condition::DEGRADED)
                .is_some_and(|(_, reason, _)| reason == error.reason.as_str())
        };
        if is_reported(after) && !is_reported(before) {
            notices.push(Notice {
                reason: error.reason.as_str(),
                action: "Refuse",
                note: error.message.clone(),
                warning: true,
                related: None,
            });
        }
    }

    // This CretoCluster has taken over a chain that another one bootstrapped.
    let adopted =
        assessment.and_then(|assessment| assessment.identity.as_ref()).filter(|identity| {
            !before.bootstrapped && after.bootstrapped && identity.cluster_uid != uid
        });
    if let Some((identity, genesis)) =
        adopted.and_then(|identity| Some((identity, identity.genesis.as_ref()?)))
    {
        let note = format!(
            "the cluster runs chain {}, bootstrapped by CretoCluster {}",
            genesis.genesis.chain_id(),
            identity.cluster_uid
        );
        notices.push(Notice {
            reason: "ChainAdopted",
            action: "Adopt",
            note,
            warning: false,
            related: None,
        });
    }
    notices
}
