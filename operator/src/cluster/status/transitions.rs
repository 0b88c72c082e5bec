//! Events about changes of the status that people want to read about.

use super::{Reason, condition, find};
use crate::cluster::{apply::Notice, plan::Assessment};
use cretoai_crds::CretoClusterStatus;

/// The changes between two statuses that people want to read about.
#[must_use]
pub fn transitions(
    uid: &str,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
    assessment: Option<&Assessment>,
) -> Vec<Notice> {
    let of = |status: &CretoClusterStatus, kind: &str| {
        find(&status.conditions, kind).map(|condition| {
            (condition.status.clone(), condition.reason.clone(), condition.message.clone())
        })
    };
    let observed =
        |reason, note, warning| Notice { reason, action: "Observe", note, warning, related: None };
    let mut notices = Vec::new();
    let (old, new) = (of(before, condition::QUORUM), of(after, condition::QUORUM));
    let before_status = old.as_ref().map_or("", |(status, ..)| status.as_str());
    if let Some((after_status, reason, message)) = &new {
        let note = message.clone();
        // That the operator does not know is no loss, and neither is a chain that is not born.
        let lost = after_status == "False" && reason == Reason::QuorumLost.as_str();
        match (before_status, after_status.as_str()) {
            ("True" | "Unknown", _) if lost => notices.push(observed("QuorumLost", note, true)),
            ("False" | "", "True") => notices.push(observed("QuorumAvailable", note, false)),
            _ => {}
        }
    }
    let new_suspect = after.suspected.iter().any(|name| !before.suspected.contains(name));
    if let Some((_, _, note)) = of(after, condition::BYZANTINE).filter(|_| new_suspect) {
        notices.push(observed(Reason::MemberSuspected.as_str(), note, true));
    }
    let stranger = |status: &CretoClusterStatus| {
        of(status, condition::KEYS)
            .filter(|(_, reason, _)| reason == Reason::MemberUnknown.as_str())
            .map(|(_, _, message)| message)
    };
    if let Some(note) = stranger(after).filter(|_| stranger(before).is_none()) {
        notices.push(observed(Reason::MemberUnknown.as_str(), note, true));
    }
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
        let with = |status| of(status, kind).filter(|(_, found, _)| found == reason.as_str());
        if let (None, Some((_, _, note))) = (with(before), with(after)) {
            notices.push(observed(reason.as_str(), note, warning));
        }
    }
    let superseded = |status| of(status, condition::SUPERSEDED).filter(|(it, ..)| it == "True");
    if let (None, Some((_, _, note))) = (superseded(before), superseded(after)) {
        notices.push(observed(condition::SUPERSEDED, note, true));
    }
    if let Some(refusal) = assessment.and_then(Assessment::terminal_error) {
        let tells = |status: &CretoClusterStatus| {
            of(status, condition::DEGRADED)
                .is_some_and(|(_, reason, _)| reason == refusal.reason.as_str())
        };
        if tells(after) && !tells(before) {
            notices.push(Notice {
                reason: refusal.reason.as_str(),
                action: "Refuse",
                note: refusal.message.clone(),
                warning: true,
                related: None,
            });
        }
    }
    let adopted =
        assessment.and_then(|assessment| assessment.identity.as_ref()).filter(|identity| {
            !before.bootstrapped && after.bootstrapped && identity.cluster_uid != uid
        });
    if let Some((identity, genesis)) = adopted.and_then(|it| Some((it, it.genesis.as_ref()?))) {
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
