//! Decides which version of the consensus protocol a chain runs. The planner uses it for the
//! genesis (the first document) of a new chain, and as the last of a running chain's membership
//! changes. An epoch is a period with one set of validators, the nodes that vote.
//!
//! A new chain names the newest one, `PROTOCOL`, in its genesis. Moving a running chain to a higher
//! version is called a raise, and cannot be undone. An older chain of one owner is raised to
//! [`DEFAULT_PROTOCOL`], version 3, once all its validators support that. Under version 4, six
//! validators decide with four votes instead of five, so only the owner asks for it. The annotation
//! [`PROTOCOL_VERSION`] pins a chain to a version, and raises it if it is below.
//!
//! A chain may have several owners, each with an operator of its own. It is never raised
//! automatically. No chain is raised while its gateway (the proxy for clients) is known to be too
//! old for this operator.

use super::step::ReconfigurationKind;
use crate::cluster::view::{ClusterView, GatewayImage, Pod};
use cretoai_crds::PROTOCOL_VERSION;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Change, DEFAULT_PROTOCOL, GENESIS_PROTOCOL, PROTOCOL};

/// Returns the version for the genesis of a new chain.
///
/// A pinned version is clamped to those that a genesis may name.
pub(super) fn of_new_chain(view: &ClusterView) -> u32 {
    view.cluster.protocol.map_or(PROTOCOL, |pinned| pinned.clamp(GENESIS_PROTOCOL, PROTOCOL))
}

/// Returns each validator's name and, if it responds, the newest protocol version that it supports.
/// The validators of other owners are left out, because their own operators check them.
fn supported_versions<'a>(
    view: &'a ClusterView,
    epoch: &'a ProvenEpoch,
) -> impl Iterator<Item = (&'a str, Option<u32>)> {
    let is_shared = view.cluster.spec.owners().is_some();
    epoch.validators.members.iter().filter_map(move |member| {
        // A validator without an ordinal is no pod here. In a chain of one owner it is a machine
        // outside of Kubernetes, which is not polled. Its version stays `None`, and prevents a
        // raise.
        let ordinal = view.cluster.names.ordinal(&member.name);
        let newest = ordinal.and_then(|ordinal| view.supported_protocol(ordinal));
        (ordinal.is_some() || !is_shared).then_some((member.name.as_str(), newest))
    })
}

/// Returns why the chain cannot adopt version `protocol` yet, if it cannot.
pub(super) fn wait_reason(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    protocol: u32,
) -> Option<String> {
    // `None` is less than any version, so a validator that does not respond is missing too.
    let missing = supported_versions(view, epoch).filter(|(_, newest)| *newest < Some(protocol));
    let missing: Vec<&str> = missing.map(|(name, _)| name).collect();
    if !missing.is_empty() {
        return Some(format!(
            "protocol version {protocol} needs every validator to be reachable and to support it; \
             missing: {}; run a newer release there",
            missing.join(", ")
        ));
    }

    // The gateway verifies the validators' signatures, so it has to know the version too.
    match &view.gateway_image {
        GatewayImage::Supported => None,
        GatewayImage::TooOld(message) => Some(message.clone()),
        GatewayImage::Unknown => Some(format!(
            "protocol version {protocol} needs a gateway that supports it, and no pod of \
             spec.api.image responds; wait for one"
        )),
    }
}

/// Describes the effect of a higher protocol version for people.
pub(super) fn describe(protocol: u32) -> String {
    format!("protocol version {protocol} comes into force, which cannot be undone")
}

/// Returns the description and the change for a higher protocol version that is due now.
/// `can_commit` says whether the chain has a quorum.
///
/// # Errors
/// Returns the reason why a change that a user has requested waits.
pub(super) fn desired(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    can_commit: bool,
) -> Result<Option<(String, ReconfigurationKind)>, String> {
    // Nobody has asked for the automatic raise. So it is skipped without an error while a validator
    // is away or too old. `view.cluster.protocol` is the version that the annotation asks for.
    let is_automatic = can_commit
        && view.cluster.spec.owners().is_none()
        && wait_reason(view, epoch, DEFAULT_PROTOCOL).is_none();
    let desired = view.cluster.protocol.or(is_automatic.then_some(DEFAULT_PROTOCOL));
    let Some(protocol) = desired.filter(|desired| *desired > epoch.validators.protocol) else {
        return Ok(None);
    };

    // The raise waits for the end of a rollout, which may be a rollback. A gateway that is too old
    // is no error here, because the status already has the reason `ImageTooOld`.
    let is_newest = |pod: &Pod| pod.revision.as_deref() == view.revision();
    let is_gateway_too_old = matches!(view.gateway_image, GatewayImage::TooOld(_));
    if !view.pods.values().all(is_newest) || is_gateway_too_old {
        return Ok(None);
    }
    if let Some(reason) = wait_reason(view, epoch, protocol) {
        return Err(format!("{reason}, or remove the annotation {PROTOCOL_VERSION}"));
    }

    Ok(Some((describe(protocol), ReconfigurationKind::Change(Change::Upgrade { protocol }))))
}

/// Returns advice on raising the version, for a chain that is pinned or has several owners.
pub(super) fn offer(view: &ClusterView, epoch: &ProvenEpoch) -> Option<String> {
    // This is the highest version that all validators support. The minimum is `None` if one of them
    // does not respond. Version 4 is never suggested.
    let newest = supported_versions(view, epoch)
        .map(|(_, newest)| newest)
        .min()
        .flatten()?
        .min(DEFAULT_PROTOCOL);
    let current = epoch.validators.protocol;
    // `lacks_epochs` says that there is a later epoch than `epoch`, which may have the raise.
    (newest > current && !view.lacks_epochs()).then(|| {
        format!(
            "all validators here support protocol version {newest}, and {current} is in force; \
             to raise it permanently, type `kubectl creto protocol {} {newest}`",
            view.cluster.names.cluster
        )
    })
}
