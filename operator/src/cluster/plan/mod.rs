//! The next steps: a pure function of the input of one pass.
//!
//! Rules: nothing is done while a person has to decide; the genesis is made only when every
//! validator was attested in this very pass, on a volume of this cluster that holds nothing; at
//! most one step of a plan disturbs a node, and only within the one
//! [`Budget`] that all such steps share.

mod assessment;
mod bootstrap;
mod byzantine;
mod ceremony;
pub(crate) mod components;
pub(super) mod downgrade;
mod drain;
mod external;
mod gateway_access;
mod membership;
mod owners;
mod protocol;
mod rejoin;
mod replacement;
pub(crate) mod restore;
mod rollout;
mod rotation;
mod signatures;
pub(super) mod stateful_set;
pub(super) mod step;
pub(super) mod volumes;
mod window;
pub(super) mod zone_spread;

pub use assessment::{Assessment, Restore, RestoreWarning, Stage, WarningKind};
pub use drain::{Drain, DrainWaitReason};
pub(crate) use gateway_access::initial_key;
pub use membership::Membership;
pub(crate) use membership::validators;
pub(crate) use signatures::{policy_with, share_of};
pub use step::{Part, Reconfiguration, ReconfigurationKind, Removal, Step};
pub(crate) use volumes::WARNING_DAYS;

use crate::{
    chain_identity::{ChainIdentity, TerminalError, TerminalReason},
    cluster::{
        identity::{self, Blocker},
        members, repair,
        view::{ClusterView, GenesisConfigMap, Report},
    },
    resources::{self, Key, Kind, Owner},
    spec::Settings,
    version,
};
use assessment::objects_of;
use bootstrap::{BootstrapWait, attested, pushes};
use cretoai_roster::budget::Budget;
use cretoai_types::{AdminPolicy, Genesis};
use rollout::{behind, next_replacement, returning, shared};
use serde_json::{Value, json};
use std::sync::Arc;

/// The result of planning. Nothing changes it afterwards: [`super::apply::ApplyResult`] has what came
/// of the steps.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// What was found.
    pub assessment: Assessment,
    /// What to do, in this order.
    pub steps: Vec<Step>,
}

/// Plans the next steps. `now_ms` is written into a genesis, and members are timed by it.
#[must_use]
pub fn plan(view: &ClusterView, settings: &Settings, now_ms: u64) -> Plan {
    let foreign = objects_of(view, Owner::Foreign);
    let name_conflict = name_conflict(view, &foreign);
    // A living chain goes on without one of its objects, but not without its pods.
    let has_pods = !foreign.iter().any(|(key, _)| key.kind == Kind::StatefulSet);
    let goes_on = view.cluster.status.bootstrapped && has_pods;
    let decision = match (replacement::waits(view), &name_conflict) {
        (Some(waits), _) => Err(Blocker::Terminating(waits)),
        (None, Some(refusal)) if !goes_on => Err(Blocker::Refused(refusal.clone())),
        _ => hindrance(view).map_or_else(|| identity::decide(view), Err),
    };
    let identity = decision.as_ref().ok().cloned();
    let assessment = Assessment::new(view, settings, identity, name_conflict, now_ms);
    let mut plan = Plan { assessment, steps: Vec::new() };
    match decision {
        Err(Blocker::NoAdminKey) => {
            plan.assessment.stage =
                Stage::Bootstrapping("the admin key is being generated".to_string());
            plan.steps.push(Step::CreateAdminKey);
            if view.control_key == Ok(None) {
                plan.steps.push(Step::CreateControlKey);
            }
        }
        Err(Blocker::Terminating(what)) => plan.assessment.stage = Stage::Terminating(what),
        Err(Blocker::Refused(refusal)) => plan.assessment.stage = Stage::Refused(refusal),
        Ok(identity) if identity.control.is_none() && view.control_key_terminating => {
            let name = view.cluster.names.control_key();
            let waits = format!(
                "waiting until Secret {name} is deleted, to generate a new control key; if it \
                 stays, whoever set its finalizers has to remove them: `kubectl get secret {name} \
                 -o jsonpath='{{.metadata.finalizers}}'`"
            );
            if identity.genesis.is_none() {
                plan.assessment.stage = Stage::Terminating(waits);
            } else {
                plan.assessment.control_key_waits = Some(waits);
            }
        }
        // Pods are made for a control key, so it comes first.
        Ok(identity) if identity.control.is_none() => {
            plan.steps.push(Step::CreateControlKey);
            if identity.genesis.is_none() {
                plan.assessment.stage =
                    Stage::Bootstrapping("the control key is being generated".to_string());
            }
        }
        Ok(identity) => with_identity(view, settings, &identity, now_ms, &mut plan),
    }
    let of_gateway = resources::gateway_keys(&view.cluster);
    let of_nodes = |key: &Key| key.kind.precedes_replacement() && !of_gateway.contains(key);
    if foreign.iter().any(|(key, _)| of_nodes(key)) {
        plan.steps.retain(|step| !step.restarts_a_node());
    }
    if view.cluster.spec.paused {
        // The record changes nothing that runs, and has to be there if the resource is deleted.
        plan.steps.retain(|step| matches!(step, Step::NoteSafeguards(_)));
    }
    plan
}

/// Why objects of ours are not there, if somebody else's have their names.
fn name_conflict(view: &ClusterView, foreign: &[(&Key, &Value)]) -> Option<TerminalError> {
    let told = foreign.iter().map(|(key, live)| match resources::holder(live) {
        Some(holder) => format!("{key} of {holder}"),
        None => key.to_string(),
    });
    let of_gateway = resources::gateway_keys(&view.cluster);
    let of_gateway = foreign.iter().all(|(key, _)| of_gateway.contains(key));
    let ways_out = match (view.cluster.status.bootstrapped, of_gateway) {
        (true, true) => "delete it, or set spec.api.disabled",
        (true, false) => "delete it",
        (false, true) => "delete it, set spec.api.disabled, or choose another metadata.name",
        (false, false) => "delete it, or choose another metadata.name",
    };
    let message = format!(
        "{} exists but does not belong to this CretoCluster; {ways_out}",
        told.collect::<Vec<_>>().join(", ")
    );
    (!foreign.is_empty()).then_some(TerminalError { reason: TerminalReason::NameTaken, message })
}

/// Why no chain can be born yet, if objects or volumes stand in its way.
fn hindrance(view: &ClusterView) -> Option<Blocker> {
    // A living chain goes on while an object of it goes, which is made anew afterwards. And it goes
    // on without the pods that would get the volume of somebody else.
    if view.cluster.status.bootstrapped {
        return None;
    }
    let terminating = objects_of(view, Owner::Terminating);
    if !terminating.is_empty() {
        let told: Vec<String> = terminating.iter().map(|(key, _)| key.to_string()).collect();
        return Some(Blocker::Terminating(format!("waiting until {} is deleted", told.join(", "))));
    }
    let message = volumes::foreign(view).filter(|_| view.genesis == GenesisConfigMap::Missing)?;
    Some(Blocker::Refused(TerminalError { reason: TerminalReason::NameTaken, message }))
}

fn with_identity(
    view: &ClusterView,
    settings: &Settings,
    identity: &ChainIdentity,
    now_ms: u64,
    plan: &mut Plan,
) {
    if let GenesisConfigMap::Present { genesis, created_for, stored: false, .. } = &view.genesis {
        let (genesis, created_for) = (Arc::clone(genesis), created_for.clone());
        plan.steps.push(Step::RestoreGenesis { genesis, created_for });
    }
    if let GenesisConfigMap::Present { image: noted, stored: true, .. } = &view.genesis
        && let Some(image) = &view.cluster.status.image
        && noted.as_ref() != Some(image)
    {
        plan.steps.push(Step::NoteImage(image.clone()));
    }
    let safeguards = json!(view.cluster.safeguards).to_string();
    if matches!(view.genesis, GenesisConfigMap::Present { stored: true, .. })
        && view.noted_safeguards.as_ref() != Some(&safeguards)
    {
        plan.steps.push(Step::NoteSafeguards(safeguards));
    }
    let retention = volumes::retention(view, identity);
    // No node takes payloads before its volume outlives the CretoCluster, if it is to.
    let released =
        !retention.iter().any(|step| matches!(step, Step::SetRetention { goes: false, .. }));
    plan.steps.extend(retention);
    let others = plan
        .assessment
        .participation
        .members
        .iter()
        .filter(|one| !one.is_ours() && one.votes())
        .count();
    let closed = window::closed(&view.cluster.spec, now_ms);
    // An earlier image may require tokens as soon as there are any, which would cut off writers.
    let api = view.cluster.spec.api.as_ref();
    let is_migrating = api.is_some_and(|api| api.authenticates() && api.admits_anonymous());
    let kept_gateway_image =
        window::kept_gateway_image(view, settings).filter(|_| closed.is_some() && !is_migrating);
    plan.assessment.gateway_window_waits = kept_gateway_image.and(closed.clone());
    let mut applied = repair::objects(view, settings, identity, others, kept_gateway_image);
    applied.extend(repair::leftovers(view));
    if gateway_access::is_still_needed(view) {
        applied.retain(|step| !gateway_access::affects_client_path(view, step));
    }
    applied.retain(|step| !gateway_access::is_unguarded(view, step));
    if view.cluster.hibernates() {
        // A paused operator stops no pod, so the cluster hibernates only if it already did.
        let is_stopped = view.stateful_set().and_then(|set| set.replicas()) == Some(0);
        if is_stopped || !view.cluster.spec.paused {
            let gateways = resources::gateway_pods(&view.cluster, &view.live);
            plan.assessment.hibernation = Some(view.pods.len() + gateways);
            // Without nodes only the first epoch may be known. Later members stay in the status.
            plan.assessment.membership.candidates =
                members::candidates(view, &plan.assessment.participation, now_ms);
            plan.steps.extend(applied);
            return;
        }
    }
    let settled = !applied.iter().any(|step| match step {
        Step::Apply { desired, .. } => desired.key.kind == Kind::StatefulSet,
        other => matches!(other, Step::RecreateStatefulSet { .. } | Step::StampPod { .. }),
    });
    if let Some(epoch) = &view.epoch {
        plan.steps.extend(gateway_access::steps(view, epoch));
    }
    if let Some(signed) = &identity.genesis {
        plan.steps.extend(ceremony::again(view, &signed.genesis));
    }
    plan.assessment.behind = behind(view, &applied);
    plan.steps.extend(applied);
    plan.steps.extend(repair::retry_pods(view, now_ms));
    plan.steps.extend(volumes::expansions(view));
    let revision = view.revision().filter(|_| settled);
    if revision.is_some() {
        plan.steps.extend(volumes::failed_claims(view, identity));
    }
    let outdated: Vec<usize> = match revision {
        Some(revision) => {
            let current =
                |pod: &crate::cluster::view::Pod| pod.revision.as_deref() == Some(revision);
            view.pods.iter().filter(|(_, pod)| !current(pod)).map(|(ordinal, _)| *ordinal).collect()
        }
        None => Vec::new(),
    };
    plan.assessment.settled_image = revision
        .and_then(|_| view.stateful_set())
        .and_then(crate::cluster::view::StatefulSet::image)
        .map(str::to_string);
    // The highest counts, so that no faulty node gets the running image held.
    let supported = view.pods.keys().filter_map(|ordinal| view.supported_protocol(*ordinal));
    plan.assessment.supported_protocol = supported.max().filter(|_| outdated.is_empty());
    plan.assessment.outdated =
        outdated.iter().map(|ordinal| view.cluster.names.pod(*ordinal)).collect();
    let known = view.cluster.status.sequence.unwrap_or_default();
    let budget = Budget {
        participation: &plan.assessment.participation,
        bootstrapped: identity.genesis.is_some(),
        now_ms,
        known_head: u64::try_from(known).unwrap_or_default(),
        accepted: view.cluster.accepts_disruption,
        min_ready_ms: plan.assessment.min_ready_ms,
    };
    plan.assessment.stateful_set_pending = revision.is_none();
    plan.assessment.unproven_since = budget.unproven_since();
    plan.assessment.updated =
        if plan.assessment.stateful_set_pending { 0 } else { view.pods.len() - outdated.len() };
    plan.assessment.returning = returning(view, &budget);
    plan.assessment.returning_restarted = view
        .pods
        .values()
        .any(|pod| pod.restarts > 0 && plan.assessment.returning.contains(&pod.name));
    plan.assessment.shared_hosts =
        shared(view, plan.assessment.participation.quorum, "on host", |pod| &pod.host);
    plan.assessment.shared_zones =
        shared(view, plan.assessment.participation.quorum, "in zone", |pod| &pod.zone);
    let (mut changes, mut membership) = match &identity.genesis {
        Some(genesis) if released => membership::steps(view, genesis, &budget),
        _ => Default::default(),
    };
    if let Some(lost) = &identity.admin_key_lost {
        // Without the admin key no order can be signed, so a rollout does not wait for one.
        let ordered =
            |step: &Step| matches!(step, Step::Reconfigure(_) | Step::RequestSignatures(_));
        if changes.iter().any(ordered) {
            membership.progress = format!("{}; {}", membership.progress, lost.message);
            membership.blocked = true;
        }
        changes.retain(|step| !ordered(step) && !matches!(step, Step::SignReconfiguration(_)));
    }
    let due = if closed.is_some() { window::unhealthy(view, &outdated) } else { outdated.clone() };
    let resizing = volumes::awaiting_restart(view, now_ms);
    plan.assessment.awaiting_restart =
        resizing.iter().map(|ordinal| view.cluster.names.pod(*ordinal)).collect();
    let resizing = if closed.is_some() { window::unhealthy(view, &resizing) } else { resizing };
    plan.assessment.window_waits = closed.filter(|_| due.is_empty() && !outdated.is_empty());
    let (replaced, waits) = next_replacement(view, &due, &budget, rollout::NEWEST)
        .map_or_else(|waits| (None, Some(waits)), |step| (step, None));
    // A rollout restarts these pods anyway.
    let replaced = replaced.or_else(|| {
        let is_due = revision.is_some() && due.is_empty() && !resizing.is_empty();
        is_due.then(|| next_replacement(view, &resizing, &budget, rollout::RESIZE).ok())??
    });
    let replaced = replaced.or_else(|| {
        rollout::next_full(view, &resizing, &budget, &plan.assessment)
            .filter(|_| revision.is_some())
    });
    // An order moves the quorum, so no pod is taken away beside it. One that failed holds nothing up
    // until it is given again: it may need what the next template brings.
    let disturbs = |step: &Step| match step {
        Step::Reconfigure(_) => !view.reconfiguration_failed,
        other => matches!(other, Step::ReplacePod { .. }),
    };
    let replaced = replaced.filter(|_| !changes.iter().any(disturbs));
    plan.assessment.rollout_waits = waits;
    plan.assessment.membership = membership;
    if let Some(genesis) = &identity.genesis {
        if released {
            plan.steps.extend(pushes(view, genesis, replaced.as_ref()));
        }
    } else {
        let current = revision.is_some() && outdated.is_empty();
        let preflight = plan.assessment.preflight.as_ref();
        // A genesis cannot be changed, so none is made for nodes that might not run it.
        let refusal = view.reports.values().find_map(|report| match report {
            Report::Attested(node) => version::too_old_release_message(&node.version),
            _ => None,
        });
        if let Some(refusal) = refusal {
            plan.assessment.image_held = Some(refusal.clone());
            plan.assessment.stage = Stage::Bootstrapping(refusal);
            plan.steps.extend(replaced);
            return;
        }
        plan.assessment.stage =
            match attested(view, identity, &plan.assessment.participation, current, preflight) {
                Ok((admin, members)) if view.cluster.spec.owners().is_some() => {
                    let (step, waits) = ceremony::next(view, admin, members, now_ms);
                    plan.steps.extend(step);
                    Stage::Bootstrapping(waits)
                }
                Ok((admin, mut members)) => {
                    // Only pods restore a backup. The machines outside join that chain later.
                    if view.cluster.spec.bootstrap.is_none() {
                        members.extend(view.cluster.external.iter().cloned());
                    }
                    let admins = AdminPolicy::one(admin);
                    let genesis = Genesis {
                        protocol: protocol::of_new_chain(view),
                        ..Genesis::new(view.cluster.chain(), admins, members, now_ms)
                    };
                    plan.steps.push(Step::CreateGenesis(Box::new(genesis)));
                    Stage::Bootstrapping(
                        "all nodes are attested, the genesis is being created".to_string(),
                    )
                }
                Err(waits) => {
                    plan.assessment.is_standby_ready = matches!(waits, BootstrapWait::Standby(_));
                    Stage::Bootstrapping(waits.to_string())
                }
            };
    }
    // If the quorum returned, a repair could replace a volume that is about to be backed up.
    if view.cluster.is_being_replaced() {
        // A pod that is recreated keeps its volume, and may bring the quorum back.
        let is_stranded = |step: &Step| match step {
            Step::ReplacePod { ordinal, volume: None, .. } => {
                view.pods.get(ordinal).is_some_and(|pod| pod.is_unschedulable)
            }
            _ => false,
        };
        plan.steps.extend(replaced.filter(is_stranded));
    } else {
        plan.steps.extend(changes);
        plan.steps.extend(replaced);
    }
}

#[cfg(test)]
mod tests;
