//! Decides the protocol version of a chain.
//!
//! A new chain names the newest one in its genesis. An older chain of one owner is raised to
//! [`DEFAULT_PROTOCOL`] once all its validators support that. The version after it changes the
//! quorum of six validators, and cannot be undone, so only the owner asks for it. The annotation
//! [`PROTOCOL_VERSION`] pins a chain, and raises it if it is below.

use super::step::ReconfigurationKind;
use crate::cluster::view::{ClusterView, Pod};
use cretoai_crds::PROTOCOL_VERSION;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Change, DEFAULT_PROTOCOL, GENESIS_PROTOCOL, PROTOCOL, PROTOCOL_4};

/// Returns the version for the genesis of a new chain.
pub(super) fn of_new_chain(view: &ClusterView) -> u32 {
    view.cluster.protocol.map_or(PROTOCOL, |pinned| pinned.clamp(GENESIS_PROTOCOL, PROTOCOL))
}

/// The validators, and the newest protocol version that each speaks, if it answers. Other owners
/// ask theirs.
fn spoken<'a>(
    view: &'a ClusterView,
    epoch: &'a ProvenEpoch,
) -> impl Iterator<Item = (&'a str, Option<u32>)> {
    let is_shared = view.cluster.spec.owners().is_some();
    epoch.validators.members.iter().filter_map(move |member| {
        let ordinal = view.cluster.names.ordinal(&member.name);
        let newest = ordinal.and_then(|ordinal| view.supported_protocol(ordinal));
        (ordinal.is_some() || !is_shared).then_some((member.name.as_str(), newest))
    })
}

/// The reason why the chain cannot adopt a protocol version yet.
pub(super) fn wait_reason(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    protocol: u32,
) -> Option<String> {
    let missing = spoken(view, epoch).filter(|(_, newest)| *newest < Some(protocol));
    let missing: Vec<&str> = missing.map(|(name, _)| name).collect();
    if !missing.is_empty() {
        return Some(format!(
            "protocol version {protocol} needs every validator to be reachable and to support it; \
             missing: {}; run a newer release there",
            missing.join(", ")
        ));
    }
    (protocol >= PROTOCOL_4 && !view.before_protocol_4.is_empty()).then(|| {
        format!(
            "protocol version {protocol} needs every gateway to report that it supports it, and \
             every backup pod to run the validators' image; missing: {}; wait for these pods, or \
             run a newer release there",
            view.before_protocol_4.join(", ")
        )
    })
}

/// Whether only gateways or backup pods hold up the version that is asked for. That is no fault,
/// because a rollout of these pods ends it.
pub(super) fn waits_only_for_pods(view: &ClusterView, epoch: &ProvenEpoch) -> bool {
    !view.before_protocol_4.is_empty()
        && view.cluster.protocol >= Some(PROTOCOL_4)
        && spoken(view, epoch).all(|(_, newest)| newest >= view.cluster.protocol)
}

/// The effect of a higher protocol version, for people.
pub(super) fn describe(protocol: u32) -> String {
    let verifiers = if protocol >= PROTOCOL_4 {
        "; auditors, monitors and standbys need release 0.9 or later"
    } else {
        ""
    };
    format!(
        "protocol version {protocol} comes into force, and no older release runs the chain\
         {verifiers}"
    )
}

/// The higher protocol version that the chain is to get now. `decides` is whether it has a quorum.
///
/// # Errors
/// The reason why a change that a user has asked for waits.
pub(super) fn desired(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    decides: bool,
) -> Result<Option<(String, ReconfigurationKind)>, String> {
    // Nobody has asked for this raise, so a validator that is away or too old is no fault.
    let is_raised_unasked = decides
        && view.cluster.spec.owners().is_none()
        && wait_reason(view, epoch, DEFAULT_PROTOCOL).is_none();
    let desired = view.cluster.protocol.or(is_raised_unasked.then_some(DEFAULT_PROTOCOL));
    let Some(protocol) = desired.filter(|desired| *desired > epoch.validators.protocol) else {
        return Ok(None);
    };

    // A rollout may be on its way back to an older release.
    let is_newest = |pod: &Pod| pod.revision.as_deref() == view.revision();
    if !view.pods.values().all(is_newest) {
        return Ok(None);
    }
    if let Some(why) = wait_reason(view, epoch, protocol) {
        return Err(format!("{why}, or remove the annotation {PROTOCOL_VERSION}"));
    }
    Ok(Some((describe(protocol), ReconfigurationKind::Change(Change::Upgrade { protocol }))))
}

/// The way to a higher protocol version for a chain that is pinned, or has several owners.
pub(super) fn offer(view: &ClusterView, epoch: &ProvenEpoch) -> Option<String> {
    let newest =
        spoken(view, epoch).map(|(_, newest)| newest).min().flatten()?.min(DEFAULT_PROTOCOL);
    let present = epoch.validators.protocol;
    (newest > present && !view.lacks_epochs()).then(|| {
        format!(
            "all validators here support protocol version {newest}, and {present} is in force; \
             once you are sure that you need no older release again, type `kubectl creto protocol \
             {} {newest}`",
            view.cluster.names.cluster
        )
    })
}
