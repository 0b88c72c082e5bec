//! The protocol version. No older release can run the chain once it has risen, so it rises only at
//! bootstrap or on request, and only once all validators support the higher one. Neither the
//! bootstrap nor any advice goes beyond [`DEFAULT_PROTOCOL`].

use super::step::{Ordered, Step};
use crate::cluster::view::{Pod, View};
use cretoai_crds::PROTOCOL_VERSION;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Change, DEFAULT_PROTOCOL, PROTOCOL_4};

/// The validators, and the newest protocol version that each speaks, if it answers. Other owners
/// ask theirs.
fn spoken<'a>(
    view: &'a View,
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
pub(super) fn obstacle(view: &View, epoch: &ProvenEpoch, protocol: u32) -> Option<String> {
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
/// because it is the state of every new cluster until its gateways have started.
pub(super) fn waits_only_for_pods(view: &View, epoch: &ProvenEpoch) -> bool {
    !view.before_protocol_4.is_empty()
        && view.cluster.protocol >= Some(PROTOCOL_4)
        && spoken(view, epoch).all(|(_, newest)| newest >= view.cluster.protocol)
}

/// The effect of a higher protocol version, for people.
pub(super) fn told(protocol: u32) -> String {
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

/// The version that a new chain is still to be raised to: the highest that all validators support.
fn pending(view: &View, epoch: &ProvenEpoch) -> Option<u32> {
    let supported = spoken(view, epoch).filter_map(|(_, newest)| newest);
    Some(supported.fold(view.bootstrap_protocol?, u32::min))
        .filter(|pending| *pending > epoch.validators.protocol)
}

/// Limits the raise at bootstrap to what an older release supports, and cancels it for an external
/// validator or a pinned version. It is an existing chain by the time that any of these changes.
pub(super) fn cancel(view: &View, epoch: &ProvenEpoch) -> Option<Step> {
    let (recorded, present) = (view.bootstrap_protocol?, epoch.validators.protocol);
    let cancels = view.cluster.protocol.is_some_and(|pinned| pinned < recorded)
        || spoken(view, epoch).any(|(name, _)| view.cluster.names.ordinal(name).is_none());
    let limit = pending(view, epoch).filter(|_| !cancels).unwrap_or(present);
    (limit < recorded).then_some(Step::KeepProtocol(limit))
}

/// The higher protocol version that a user asks for, or that a new chain can get now. `decides` is
/// whether the chain has a quorum.
///
/// # Errors
/// The reason why the change waits.
pub(super) fn wanted(
    view: &View,
    epoch: &ProvenEpoch,
    decides: bool,
) -> Result<Option<(String, Ordered)>, String> {
    // A rollout may be on its way back to an older release.
    let is_newest = |pod: &Pod| pod.revision.as_deref() == view.revision();
    // A new chain waits silently for a late validator.
    let is_possible = |protocol: &u32| decides && obstacle(view, epoch, *protocol).is_none();
    let at_bootstrap = pending(view, epoch).filter(is_possible);
    // A new chain that asks for more does not stay at version 1 while its gateways start.
    let asked = match view.cluster.protocol {
        Some(asked) if !is_possible(&asked) => {
            at_bootstrap.filter(|it| *it < asked).or(Some(asked))
        }
        asked => asked.or(at_bootstrap),
    };
    let asked = asked.filter(|asked| *asked > epoch.validators.protocol);
    let Some(protocol) = asked.filter(|_| view.pods.values().all(is_newest)) else {
        return Ok(None);
    };
    if let Some(why) = obstacle(view, epoch, protocol) {
        return Err(format!("{why}, or remove the annotation {PROTOCOL_VERSION}"));
    }
    let message = if view.bootstrap_protocol >= Some(protocol) {
        format!("the new chain starts with protocol version {protocol}")
    } else {
        told(protocol)
    };
    Ok(Some((message, Ordered::Change(Change::Upgrade { protocol }))))
}

/// The way to a higher protocol version, if all validators speak one.
pub(super) fn offer(view: &View, epoch: &ProvenEpoch) -> Option<String> {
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
