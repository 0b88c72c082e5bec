//! Plans one reconcile of a CretoCluster: a pure function from the observed [`ClusterView`] to the
//! [`Step`]s that are applied next, and to the [`Assessment`] from which the status is derived.
//!
//! A cluster runs one chain, which is a replicated ledger. Its genesis is the immutable first
//! document: it lists the validators (the nodes that vote), and the admin key signs it. A node is
//! attested once it has proved which pod it runs in and which key it holds. The operator
//! authenticates to the nodes with the control key.
//!
//! The plan depends on how far the cluster has come:
//!
//! 1. The admin key and the control key are generated.
//! 2. The objects are created, and the nodes start and are attested.
//! 3. The genesis is created and pushed to the nodes. This is the bootstrap.
//! 4. From then on the objects are repaired, the membership (the set of validators) follows the
//!    spec, and outdated pods are replaced. Each change of the membership is a reconfiguration, and
//!    starts a new epoch.
//!
//! The chain identity says which chain the pods belong to. The gateway is the proxy through which
//! clients reach the nodes. The safeguards are the protections in force, such as the encryption of
//! backups. They are recorded so that a later spec can be compared with them. The budget allows a
//! restart only if a quorum, the number of validators that a decision needs, can be kept.
//!
//! Invariants:
//!
//! - Nothing is done while a terminal error needs a person's decision.
//! - The genesis is created only if this very reconcile attested every validator, on an empty
//!   volume of this cluster.
//! - At most one step of a plan disrupts a node, and only within the disruption [`Budget`] that all
//!   such steps share.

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

/// The result of planning. Nothing changes it afterwards: [`super::apply::ApplyResult`] records the
/// outcome of the steps.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// What the reconcile has found out about the chain.
    pub assessment: Assessment,
    /// What to do, in this order.
    pub steps: Vec<Step>,
}

/// Plans the next steps. `now_ms` is written into a new genesis, and all timeouts are measured
/// against it.
#[must_use]
pub fn plan(view: &ClusterView, settings: &Settings, now_ms: u64) -> Plan {
    let foreign = objects_of(view, Owner::Foreign);
    let name_conflict = name_conflict(view, &foreign);
    // A bootstrapped chain can run without one of its objects, but not without its pods.
    let has_pods = !foreign.iter().any(|(key, _)| key.kind == Kind::StatefulSet);
    let can_continue = view.cluster.status.bootstrapped && has_pods;

    // While `kubectl creto restore --lost-quorum` deletes the chain, nothing may be repaired.
    // Unless something blocks it, `identity::decide` finds the chain from the keys, the genesis and
    // the volumes that exist.
    let decision = match (replacement::waits(view), &name_conflict) {
        (Some(message), _) => Err(Blocker::Terminating(message)),
        (None, Some(error)) if !can_continue => Err(Blocker::Refused(error.clone())),
        _ => bootstrap_blocker(view).map_or_else(|| identity::decide(view), Err),
    };

    let identity = decision.as_ref().ok().cloned();
    let assessment = Assessment::new(view, settings, identity, name_conflict, now_ms);
    let mut plan = Plan { assessment, steps: Vec::new() };

    match decision {
        Err(Blocker::NoAdminKey) => {
            plan.assessment.stage =
                Stage::Bootstrapping("the admin key is being generated".to_string());
            plan.steps.push(Step::CreateAdminKey);
            // `Ok(None)` means that the control key's Secret does not exist.
            if view.control_key == Ok(None) {
                plan.steps.push(Step::CreateControlKey);
            }
        }
        Err(Blocker::Terminating(what)) => plan.assessment.stage = Stage::Terminating(what),
        Err(Blocker::Refused(error)) => plan.assessment.stage = Stage::Refused(error),
        Ok(identity) if identity.control.is_none() && view.control_key_terminating => {
            let name = view.cluster.names.control_key();
            let message = format!(
                "waiting until Secret {name} is deleted, to generate a new control key; if it \
                 stays, whoever set its finalizers has to remove them: `kubectl get secret {name} \
                 -o jsonpath='{{.metadata.finalizers}}'`"
            );
            if identity.genesis.is_none() {
                plan.assessment.stage = Stage::Terminating(message);
            } else {
                plan.assessment.control_key_waits = Some(message);
            }
        }
        // The pod template depends on the control key, so that key is created first.
        Ok(identity) if identity.control.is_none() => {
            plan.steps.push(Step::CreateControlKey);
            if identity.genesis.is_none() {
                plan.assessment.stage =
                    Stage::Bootstrapping("the control key is being generated".to_string());
            }
        }
        Ok(identity) => plan_chain(view, settings, &identity, now_ms, &mut plan),
    }

    // No node restarts while an object that its new pod would be created from, or protected by,
    // belongs to someone else.
    let gateway_keys = resources::gateway_keys(&view.cluster);
    let affects_nodes = |key: &Key| key.kind.precedes_replacement() && !gateway_keys.contains(key);
    if foreign.iter().any(|(key, _)| affects_nodes(key)) {
        plan.steps.retain(|step| !step.restarts_a_node());
    }
    if view.cluster.spec.paused {
        // Recording the safeguards changes nothing that runs, and the record is needed if the
        // CretoCluster is deleted.
        plan.steps.retain(|step| matches!(step, Step::NoteSafeguards(_)));
    }
    plan
}

/// Returns an error if `foreign` objects, which belong to someone else, have names that we need.
fn name_conflict(view: &ClusterView, foreign: &[(&Key, &Value)]) -> Option<TerminalError> {
    let conflicts = foreign.iter().map(|(key, live)| match resources::holder(live) {
        Some(holder) => format!("{key} of {holder}"),
        None => key.to_string(),
    });

    let gateway_keys = resources::gateway_keys(&view.cluster);
    let only_gateway = foreign.iter().all(|(key, _)| gateway_keys.contains(key));
    let remedies = match (view.cluster.status.bootstrapped, only_gateway) {
        (true, true) => "delete it, or set spec.api.disabled",
        (true, false) => "delete it",
        (false, true) => "delete it, set spec.api.disabled, or choose another metadata.name",
        (false, false) => "delete it, or choose another metadata.name",
    };

    let message = format!(
        "{} exists but does not belong to this CretoCluster; {remedies}",
        conflicts.collect::<Vec<_>>().join(", ")
    );
    (!foreign.is_empty()).then_some(TerminalError { reason: TerminalReason::NameTaken, message })
}

/// Returns why the bootstrap cannot start: a terminating object, or someone else's volume claim.
fn bootstrap_blocker(view: &ClusterView) -> Option<Blocker> {
    // Neither blocks a bootstrapped chain. A terminating object is recreated afterwards, and the
    // chain runs without the pods that would get someone else's volume.
    if view.cluster.status.bootstrapped {
        return None;
    }

    let terminating = objects_of(view, Owner::Terminating);
    if !terminating.is_empty() {
        let names: Vec<String> = terminating.iter().map(|(key, _)| key.to_string()).collect();
        return Some(Blocker::Terminating(format!(
            "waiting until {} is deleted",
            names.join(", ")
        )));
    }

    if view.genesis != GenesisConfigMap::Missing {
        return None;
    }
    let message = volumes::foreign(view)?;
    Some(Blocker::Refused(TerminalError { reason: TerminalReason::NameTaken, message }))
}

/// Adds the steps for a cluster whose chain identity is decided, and which has a control key.
///
/// They maintain the stored genesis, the owned objects and the volumes. Then they bootstrap the
/// chain or change its membership, and last they replace at most one pod.
fn plan_chain(
    view: &ClusterView,
    settings: &Settings,
    identity: &ChainIdentity,
    now_ms: u64,
    plan: &mut Plan,
) {
    maintain_genesis(view, plan);

    // These steps set or remove the owner references that delete the volumes, the genesis and the
    // admin key with the CretoCluster.
    let retention = volumes::retention(view, identity);
    // If the volumes are to outlive the CretoCluster (`goes: false`), no node may accept writes
    // until their owner references are removed. So the genesis is pushed to no node before that.
    let is_retention_settled =
        !retention.iter().any(|step| matches!(step, Step::SetRetention { goes: false, .. }));
    plan.steps.extend(retention);

    let closed_window = window::closed(&view.cluster.spec, now_ms);
    let object_steps =
        plan_objects(view, settings, identity, closed_window.as_deref(), &mut plan.assessment);
    if is_hibernating(view) {
        let gateways = resources::gateway_pods(&view.cluster, &view.live);
        plan.assessment.hibernation = Some(view.pods.len() + gateways);
        // Without nodes only the first epoch may be known. Later members stay in the status.
        plan.assessment.membership.candidates =
            members::candidates(view, &plan.assessment.participation, now_ms);
        plan.steps.extend(object_steps);
        return;
    }

    let revision = settled_revision(view, &object_steps);
    if let Some(epoch) = &view.epoch {
        plan.steps.extend(gateway_access::steps(view, epoch));
    }
    if let Some(signed) = &identity.genesis {
        // One of several owners rewrites its file for the others, if that is missing.
        plan.steps.extend(ceremony::again(view, &signed.genesis));
    }
    // These validators do not run the newest node configuration yet.
    plan.assessment.behind = behind(view, &object_steps);
    plan.steps.extend(object_steps);
    plan.steps.extend(repair::retry_pods(view, now_ms));
    plan.steps.extend(volumes::expansions(view));
    if revision.is_some() {
        // The StatefulSet recreates these claims, so it must have its newest claim template first.
        plan.steps.extend(volumes::failed_claims(view, identity));
    }

    // The budget borrows a copy, because the assessment changes below.
    let participation = plan.assessment.participation.clone();
    let last_sequence = view.cluster.status.sequence.unwrap_or_default();
    let budget = Budget {
        participation: &participation,
        bootstrapped: identity.genesis.is_some(),
        now_ms,
        known_head: u64::try_from(last_sequence).unwrap_or_default(),
        accepted: view.cluster.accepts_disruption,
        min_ready_ms: plan.assessment.min_ready_ms,
    };
    let outdated = outdated_pods(view, revision);
    assess_pods(view, revision, &outdated, &budget, &mut plan.assessment);

    let (membership_steps, membership) = if is_retention_settled {
        plan_membership(view, identity, &budget)
    } else {
        Default::default()
    };
    let mut pod_replacement =
        choose_pod(view, revision, &outdated, &budget, closed_window, &mut plan.assessment);
    if membership_steps.iter().any(|step| excludes_pod_replacement(view, step)) {
        pod_replacement = None;
    }
    plan.assessment.membership = membership;

    if let Some(genesis) = &identity.genesis {
        if is_retention_settled {
            plan.steps.extend(pushes(view, genesis, pod_replacement.as_ref()));
        }
    } else if let Some(too_old) = too_old_release(view) {
        // A genesis is immutable, so none is created for nodes that might be unable to run it.
        plan.assessment.image_held = Some(too_old.clone());
        plan.assessment.stage = Stage::Bootstrapping(too_old);
        plan.steps.extend(pod_replacement);
        return;
    } else {
        let pods_are_current = revision.is_some() && outdated.is_empty();
        plan_genesis(view, identity, pods_are_current, now_ms, plan);
    }

    // `kubectl creto restore --lost-quorum` is replacing the chain. No membership change is made,
    // because if the quorum returned, it could replace a volume that is about to be backed up.
    if view.cluster.is_being_replaced() {
        plan.steps.extend(pod_replacement.filter(|step| recreates_unschedulable_pod(view, step)));
    } else {
        plan.steps.extend(membership_steps);
        plan.steps.extend(pod_replacement);
    }
}

/// Recreates the genesis ConfigMap if it is not `stored`, and otherwise keeps its records of the
/// image and the safeguards current.
fn maintain_genesis(view: &ClusterView, plan: &mut Plan) {
    if let GenesisConfigMap::Present { genesis, created_for, stored: false, .. } = &view.genesis {
        let genesis = Arc::clone(genesis);
        let created_for = created_for.clone();
        plan.steps.push(Step::RestoreGenesis { genesis, created_for });
    }
    if let GenesisConfigMap::Present { image: recorded_image, stored: true, .. } = &view.genesis
        && let Some(image) = &view.cluster.status.image
        && recorded_image.as_ref() != Some(image)
    {
        plan.steps.push(Step::NoteImage(image.clone()));
    }

    let safeguards = json!(view.cluster.safeguards).to_string();
    if matches!(view.genesis, GenesisConfigMap::Present { stored: true, .. })
        && view.noted_safeguards.as_ref() != Some(&safeguards)
    {
        plan.steps.push(Step::NoteSafeguards(safeguards));
    }
}

/// Returns the steps that create, repair and remove the owned objects.
///
/// `closed_window` is the message about the next maintenance window, if none is open.
fn plan_objects(
    view: &ClusterView,
    settings: &Settings,
    identity: &ChainIdentity,
    closed_window: Option<&str>,
    assessment: &mut Assessment,
) -> Vec<Step> {
    let members = assessment.participation.members.iter();
    let remote_voters = members.filter(|member| !member.is_ours() && member.votes()).count();

    // Outside of a window the gateway keeps its image, unless clients are migrating to tokens. An
    // earlier image may require tokens as soon as there are any, which would cut off writers.
    let api = view.cluster.spec.api.as_ref();
    let is_migrating = api.is_some_and(|api| api.authenticates() && api.admits_anonymous());
    let kept_gateway_image = if closed_window.is_some() && !is_migrating {
        window::kept_gateway_image(view, settings)
    } else {
        None
    };
    if kept_gateway_image.is_some() {
        assessment.gateway_window_waits = closed_window.map(str::to_owned);
    }

    let mut steps = repair::objects(view, settings, identity, remote_voters, kept_gateway_image);
    steps.extend(repair::leftovers(view));
    // A disabled gateway stays while clients have no other way to the nodes, or a route exposes it.
    if gateway_access::is_still_needed(view) {
        steps.retain(|step| !gateway_access::affects_client_path(view, step));
    }
    // Gateway pods that require no token wait until the Service is no longer exposed.
    steps.retain(|step| !gateway_access::is_unguarded(view, step));
    steps
}

/// Returns true if all pods are stopped, or are being stopped. A paused operator stops no pod, so
/// a paused cluster hibernates only if it already did.
fn is_hibernating(view: &ClusterView) -> bool {
    let is_stopped = view.stateful_set().and_then(|set| set.replicas()) == Some(0);
    view.cluster.hibernates() && (is_stopped || !view.cluster.spec.paused)
}

/// Returns the StatefulSet revision that all pods should have, once it is settled.
///
/// It is `None` while `object_steps` change the StatefulSet, or its controller has not seen the
/// newest template. No pod then counts as outdated, and none restarts for a rollout or a resize.
fn settled_revision<'a>(view: &'a ClusterView, object_steps: &[Step]) -> Option<&'a str> {
    let changes_stateful_set = object_steps.iter().any(|step| match step {
        Step::Apply { desired, .. } => desired.key.kind == Kind::StatefulSet,
        other => matches!(other, Step::RecreateStatefulSet { .. } | Step::StampPod { .. }),
    });
    if changes_stateful_set { None } else { view.revision() }
}

/// Returns the ordinals of the pods that do not have the settled `revision`.
fn outdated_pods(view: &ClusterView, revision: Option<&str>) -> Vec<usize> {
    let Some(revision) = revision else { return Vec::new() };
    let outdated = view.pods.iter().filter(|(_, pod)| pod.revision.as_deref() != Some(revision));
    outdated.map(|(ordinal, _)| *ordinal).collect()
}

/// Records for the status how far the rollout has come, and which pods share a host or a zone.
fn assess_pods(
    view: &ClusterView,
    revision: Option<&str>,
    outdated: &[usize],
    budget: &Budget<'_>,
    assessment: &mut Assessment,
) {
    if revision.is_some() {
        assessment.settled_image = view
            .stateful_set()
            .and_then(crate::cluster::view::StatefulSet::image)
            .map(str::to_string);
    }
    if outdated.is_empty() {
        // The highest version counts, so that a faulty node cannot get the running image held back.
        let supported = view.pods.keys().filter_map(|ordinal| view.supported_protocol(*ordinal));
        assessment.supported_protocol = supported.max();
    }
    assessment.outdated = outdated.iter().map(|ordinal| view.cluster.names.pod(*ordinal)).collect();

    assessment.stateful_set_pending = revision.is_none();
    assessment.unproven_since = budget.unproven_since();
    assessment.updated =
        if assessment.stateful_set_pending { 0 } else { view.pods.len() - outdated.len() };
    assessment.returning = returning(view, budget);
    assessment.returning_restarted =
        view.pods.values().any(|pod| pod.restarts > 0 && assessment.returning.contains(&pod.name));
    assessment.shared_hosts =
        shared(view, assessment.participation.quorum, "on host", |pod| &pod.host);
    assessment.shared_zones =
        shared(view, assessment.participation.quorum, "in zone", |pod| &pod.zone);
}

/// Plans the membership changes of a bootstrapped chain. If the admin key is lost, the steps that
/// need its signature are left out.
fn plan_membership(
    view: &ClusterView,
    identity: &ChainIdentity,
    budget: &Budget<'_>,
) -> (Vec<Step>, Membership) {
    let Some(genesis) = &identity.genesis else { return Default::default() };
    let (mut membership_steps, mut membership) = membership::steps(view, genesis, budget);

    if let Some(lost) = &identity.admin_key_lost {
        // Without the admin key no reconfiguration can be signed, so a rollout does not wait for
        // one.
        let is_reconfiguration =
            |step: &Step| matches!(step, Step::Reconfigure(_) | Step::RequestSignatures(_));
        if membership_steps.iter().any(is_reconfiguration) {
            membership.progress = format!("{}; {}", membership.progress, lost.message);
            membership.blocked = true;
        }
        membership_steps.retain(|step| {
            !is_reconfiguration(step) && !matches!(step, Step::SignReconfiguration(_))
        });
    }
    (membership_steps, membership)
}

/// Returns the one pod replacement that the budget allows, and records what the others wait for.
///
/// An outdated pod comes first, then one whose file system grows only on a restart.
fn choose_pod(
    view: &ClusterView,
    revision: Option<&str>,
    outdated: &[usize],
    budget: &Budget<'_>,
    closed_window: Option<String>,
    assessment: &mut Assessment,
) -> Option<Step> {
    let mut due = outdated.to_vec();
    let mut resizing = volumes::awaiting_restart(view, budget.now_ms);
    assessment.awaiting_restart =
        resizing.iter().map(|ordinal| view.cluster.names.pod(*ordinal)).collect();

    // Outside of a maintenance window, only unhealthy pods are replaced.
    if closed_window.is_some() {
        due = window::unhealthy(view, &due);
        resizing = window::unhealthy(view, &resizing);
    }
    if due.is_empty() && !outdated.is_empty() {
        assessment.window_waits = closed_window;
    }

    match next_replacement(view, &due, budget, rollout::NEWEST) {
        Ok(Some(step)) => return Some(step),
        Ok(None) => {}
        Err(denial) => assessment.rollout_waits = Some(denial),
    }
    if revision.is_none() || resizing.is_empty() {
        return None;
    }

    // Pods restart for a resize only if no rollout is due, which would restart them anyway.
    if due.is_empty()
        && let Ok(Some(step)) = next_replacement(view, &resizing, budget, rollout::RESIZE)
    {
        return Some(step);
    }
    // A node whose volume is full counts as absent already, so its restart needs no quorum.
    rollout::next_full(view, &resizing, budget, assessment)
}

/// Returns true if no other pod may be replaced in a plan that has this membership step.
///
/// A reconfiguration changes the quorum. One that has failed blocks nothing until it is retried,
/// because it may need the next pod template.
fn excludes_pod_replacement(view: &ClusterView, step: &Step) -> bool {
    match step {
        Step::Reconfigure(_) => !view.reconfiguration_failed,
        other => matches!(other, Step::ReplacePod { .. }),
    }
}

/// Returns true if `step` recreates an unschedulable pod and keeps its volume. That destroys
/// nothing, and may bring the quorum back.
fn recreates_unschedulable_pod(view: &ClusterView, step: &Step) -> bool {
    match step {
        Step::ReplacePod { ordinal, volume: None, .. } => {
            view.pods.get(ordinal).is_some_and(|pod| pod.is_unschedulable)
        }
        _ => false,
    }
}

/// Returns a message if an attested node runs a release that this operator does not support.
fn too_old_release(view: &ClusterView) -> Option<String> {
    view.reports.values().find_map(|report| match report {
        Report::Attested(node) => version::too_old_release_message(&node.version),
        _ => None,
    })
}

/// Plans the genesis once all nodes are attested, and otherwise reports what the bootstrap waits
/// for. Several owners agree on theirs by exchanging files, which is called the ceremony.
fn plan_genesis(
    view: &ClusterView,
    identity: &ChainIdentity,
    pods_are_current: bool,
    now_ms: u64,
    plan: &mut Plan,
) {
    let preflight = plan.assessment.preflight.as_ref();
    let participation = &plan.assessment.participation;
    // The founders are the validators that the genesis will list, with the admin key.
    let founders = attested(view, identity, participation, pods_are_current, preflight);
    plan.assessment.stage = match founders {
        Ok((admin, members)) if view.cluster.spec.owners().is_some() => {
            let (step, waits) = ceremony::next(view, admin, members, now_ms);
            plan.steps.extend(step);
            Stage::Bootstrapping(waits)
        }
        Ok((admin, mut members)) => {
            // `external` lists validators on machines outside of Kubernetes. `spec.bootstrap` asks
            // for a restore, and only pods restore a backup, so the machines join that chain later.
            if view.cluster.spec.bootstrap.is_none() {
                members.extend(view.cluster.external.iter().cloned());
            }
            let admins = AdminPolicy::one(admin);
            let genesis = Genesis {
                protocol: protocol::of_new_chain(view),
                ..Genesis::new(view.cluster.chain(), admins, members, now_ms)
            };
            plan.steps.push(Step::CreateGenesis(Box::new(genesis)));
            Stage::Bootstrapping("all nodes are attested, the genesis is being created".to_string())
        }
        Err(waits) => {
            // A standby is a cluster that starts no chain of its own, and waits for a restore.
            plan.assessment.is_standby_ready = matches!(waits, BootstrapWait::Standby(_));
            Stage::Bootstrapping(waits.to_string())
        }
    };
}

#[cfg(test)]
mod tests;
