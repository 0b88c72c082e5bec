//! The next steps: a pure function of the input of one pass.
//!
//! Rules: nothing is done while a person has to decide; the genesis is made only when every
//! validator was attested in this very pass, on a volume of this cluster that holds nothing; at
//! most one step of a plan disturbs a node, and only within the one
//! [`Budget`] that all such steps share.

mod bootstrap;
mod byzantine;
mod ceremony;
pub(crate) mod components;
pub(super) mod downgrade;
mod drain;
mod external;
mod gateway_access;
mod membership;
mod orders;
mod owners;
mod protocol;
mod rejoin;
pub(crate) mod restore;
mod rollout;
mod rotation;
pub(super) mod stateful_set;
pub(super) mod step;
pub(super) mod volumes;
mod window;

pub(crate) use gateway_access::initial_key;
pub use membership::Membership;
pub(crate) use membership::validators;
pub(crate) use orders::{policy_with, share_of};
pub use step::{Order, Ordered, Part, Removal, Step};
pub(crate) use volumes::WARNING_DAYS;

use crate::{
    cluster::{
        identity::{self, Blocker, ChainIdentity, Refusal, RefusalReason},
        members::{self, RollCall},
        preflight::{Preflight, preflight},
        repair,
        validate::Settings,
        view::{GenesisFound, View},
    },
    resources::{self, Key, Kind, Owner, Unready},
};
use bootstrap::{Unborn, attested, pushes};
use cretoai_control::report::StorageStatus;
use cretoai_crds::{GatewayStatus, OwnerStatus};
use cretoai_roster::budget::{Budget, Denial};
use cretoai_types::{AdminPolicy, Genesis};
use downgrade::held_image;
use rollout::{behind, next_replacement, returning, shared};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};

/// Where the cluster stands.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// Something of an earlier CretoCluster still has to go.
    Departing(String),
    /// A person has to decide.
    Refused(Refusal),
    /// No genesis yet; the sentence says what it waits for.
    Bootstrapping(String),
    /// The chain exists.
    Bootstrapped,
}

/// How a restore is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// Its Job has been started, and no node has a record yet.
    Starting,
    /// The nodes receive records, or have all of them.
    Running,
    /// Something holds it up that may pass, such as an unscheduled pod.
    Hindered,
    /// Its Job failed, or the spec names no usable backup.
    Failed,
}

/// The next steps, and the facts behind them.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// In this order.
    pub steps: Vec<Step>,
    /// Where the cluster stands.
    pub stage: Stage,
    /// Which chain its pods belong to.
    pub identity: Option<ChainIdentity>,
    /// The members, and whether each takes part.
    pub roll: RollCall,
    /// Whether there was a later epoch than that of `roll`, with other validators or keys.
    pub lacks_epochs: bool,
    /// For how many milliseconds payloads have waited without a decision.
    pub waiting_ms: u64,
    /// How far chain time is ahead of the validators' clocks, in milliseconds.
    pub time_ahead_ms: u64,
    /// The fault of the operator's clock, if it has one.
    pub clock_fault: Option<String>,
    /// Why no control key can be made. Without it no node can be asked, and no pod made.
    pub control_key_waits: Option<String>,
    /// Pods that were not made from the newest template.
    pub outdated: Vec<String>,
    /// The image of the StatefulSet, if it is as wanted and its controller has seen that.
    pub settled_image: Option<String>,
    /// The newest protocol version that this image supports, once all pods run it.
    pub supported_protocol: Option<u32>,
    /// The chain's protocol version.
    pub protocol: Option<u32>,
    /// Why `spec.image` is not rolled out.
    pub image_held: Option<String>,
    /// The validators' reports of their volumes.
    pub storage: Vec<StorageStatus>,
    /// Why an outdated pod is not replaced now.
    pub rollout_waits: Option<Denial>,
    /// Whether the StatefulSet is not as wanted yet, or its controller has not seen its newest
    /// template.
    pub unseen: bool,
    /// When the first template since the last one that proved itself was made, in Unix milliseconds.
    pub unproven_since: Option<u64>,
    /// Members that are about to take part again.
    pub returning: Vec<String>,
    /// Whether the container of one of them was restarted, so that it has to be ready for longer.
    pub returning_restarted: bool,
    /// A returning member has to be ready for this many milliseconds.
    pub min_ready_ms: u64,
    /// Validators that do not run the newest settings yet.
    pub behind: Vec<String>,
    /// Pods that were made from the newest template.
    pub updated: usize,
    /// Why objects of ours are not there, if somebody else's have their names.
    pub taken: Option<Refusal>,
    /// Objects of ours that are being deleted. They are made again afterwards.
    pub going: Vec<String>,
    /// Why the API server lets the StatefulSet create no pods.
    pub pods_refused: Option<String>,
    /// Members that share a host, so many that its loss takes the quorum.
    pub shared_hosts: Vec<String>,
    /// Members that share a zone, so many that its loss takes the quorum.
    pub shared_zones: Vec<String>,
    /// Whether the zone of every pod is known.
    pub zones_known: bool,
    /// Pods that have the nodes' labels but are not nodes.
    pub foreign_pods: Vec<String>,
    /// The owners of a multi-owner chain.
    pub owners: Vec<OwnerStatus>,
    /// How the restore is doing, once all nodes are attested.
    pub restore: Option<Restore>,
    /// A warning if the restore that completes now leaves out a newer backup of this cluster.
    pub rollback: Option<String>,
    /// How many pods are still there, if the cluster hibernates.
    pub hibernation: Option<usize>,
    /// Whether the archive of a draining cluster has all records.
    pub is_drained: bool,
    /// The version of the nodes at bootstrap, if the genesis records it.
    pub bootstrap_version: Option<String>,
    /// The maintenance window that all outdated pods wait for.
    pub window_waits: Option<String>,
    /// Changes among the validators.
    pub membership: Membership,
    /// The gateway's pods, if there is to be a gateway.
    pub gateway: Option<GatewayStatus>,
    /// Why the gateway does not serve clients as the spec asks.
    pub unready: Option<Unready>,
    /// How many OIDC entries of the gateway admit every customer of a shared issuer, if known.
    pub gateway_warnings: Option<u32>,
    /// As in the view.
    pub gateway_is_outdated: Option<bool>,
    /// Why the Service for clients does not let them in from outside yet.
    pub service_waits: Option<String>,
    /// Disks, clocks and the network of nodes that were attested in this pass.
    pub preflight: Option<Preflight>,
    /// Why optional objects that the spec asks for are not made or of no use, by their API.
    pub unavailable: BTreeMap<&'static str, String>,
    /// The size of the smallest volume of a validator.
    pub volume_size: Option<String>,
    /// Volume claims whose volumes have not grown yet.
    pub ungrown: Vec<String>,
    /// Claims of validators that have another class than the spec names.
    pub outdated_claims: Vec<String>,
    /// The validators' claims that are being deleted under running pods, with advice.
    pub deleted_claims: Option<String>,
    /// A validator's claim that its storage class will never bind, with advice.
    pub unbound_claim: Option<String>,
    /// The storage class that the spec names, if it does not exist.
    pub missing_class: Option<String>,
    /// Whether the nodes of a standby are attested, so that only a restore is missing.
    pub is_standing_by: bool,
}

/// Plans the next steps. `now_ms` is written into a genesis, and members are timed by it.
#[must_use]
pub fn plan(view: &View, settings: &Settings, now_ms: u64) -> Plan {
    let foreign = objects_of(view, Owner::Foreign);
    let taken = taken(view, &foreign);
    // A living chain goes on without one of its objects, but not without its pods.
    let has_pods = !foreign.iter().any(|(key, _)| key.kind == Kind::StatefulSet);
    let goes_on = view.cluster.status.bootstrapped && has_pods;
    let decision = match &taken {
        Some(refusal) if !goes_on => Err(Blocker::Refused(refusal.clone())),
        _ => hindrance(view).map_or_else(|| identity::decide(view), Err),
    };
    let identity = decision.as_ref().ok().cloned();
    let roll = members::roll_call(view, now_ms);
    let mut plan = Plan {
        steps: Vec::new(),
        stage: Stage::Bootstrapped,
        identity,
        roll,
        lacks_epochs: view.lacks_epochs(),
        waiting_ms: view.waiting_ms(),
        time_ahead_ms: view.time_ahead_ms(),
        clock_fault: view.clock_fault(),
        control_key_waits: None,
        outdated: Vec::new(),
        rollout_waits: None,
        settled_image: None,
        supported_protocol: None,
        protocol: view.protocol(),
        image_held: held_image(view)
            .filter(|_| view.cluster.spec.image.is_some())
            .map(|held| held.message),
        storage: view.storage.values().copied().collect(),
        unseen: true,
        unproven_since: None,
        returning: Vec::new(),
        returning_restarted: false,
        min_ready_ms: settings.timing.min_ready_ms,
        behind: Vec::new(),
        updated: 0,
        taken,
        going: objects_of(view, Owner::Departing).iter().map(|(key, _)| key.to_string()).collect(),
        pods_refused: view.pods_refused.clone(),
        shared_hosts: Vec::new(),
        shared_zones: Vec::new(),
        zones_known: !view.pods.is_empty() && view.pods.values().all(|pod| pod.zone.is_some()),
        foreign_pods: view.foreign_pods.iter().map(|pod| pod.name.clone()).collect(),
        owners: owners::listed(view),
        restore: None,
        rollback: None,
        hibernation: None,
        is_drained: drain::is_done(view),
        bootstrap_version: view.bootstrap_version.clone(),
        window_waits: None,
        membership: Membership::default(),
        gateway: resources::gateway_status(&view.cluster, &view.live),
        unready: resources::unready(
            &view.cluster,
            &view.live,
            view.gateway_trouble.as_deref(),
            now_ms,
        ),
        gateway_warnings: view.gateway_warnings,
        gateway_is_outdated: view.gateway_is_outdated,
        service_waits: resources::unexposed(&view.cluster, &view.live),
        preflight: preflight(view),
        unavailable: repair::unavailable(view),
        volume_size: volumes::smallest(view),
        ungrown: volumes::ungrown(view),
        outdated_claims: volumes::of_another_class(view),
        deleted_claims: volumes::deleted(view),
        unbound_claim: volumes::unbound(view),
        missing_class: view.missing_class.clone(),
        is_standing_by: false,
    };
    match decision {
        Err(Blocker::NoAdminKey) => {
            plan.stage = Stage::Bootstrapping("the admin key is being generated".to_string());
            plan.steps.push(Step::CreateAdminKey);
            if view.control_key == Ok(None) {
                plan.steps.push(Step::CreateControlKey);
            }
        }
        Err(Blocker::Departing(what)) => plan.stage = Stage::Departing(what),
        Err(Blocker::Refused(refusal)) => plan.stage = Stage::Refused(refusal),
        Ok(identity) if identity.control.is_none() && view.control_key_departs => {
            let name = view.cluster.names.control_key();
            let waits = format!(
                "waiting until Secret {name} is deleted, to generate a new control key; if it \
                 stays, whoever set its finalizers has to remove them: `kubectl get secret {name} \
                 -o jsonpath='{{.metadata.finalizers}}'`"
            );
            if identity.born.is_none() {
                plan.stage = Stage::Departing(waits);
            } else {
                plan.control_key_waits = Some(waits);
            }
        }
        // Pods are made for a control key, so it comes first.
        Ok(identity) if identity.control.is_none() => {
            plan.steps.push(Step::CreateControlKey);
            if identity.born.is_none() {
                plan.stage = Stage::Bootstrapping("the control key is being generated".to_string());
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
        plan.steps.clear();
    }
    plan
}

impl Plan {
    /// The refusal about which a person has to decide.
    #[must_use]
    pub const fn refusal(&self) -> Option<&Refusal> {
        match &self.stage {
            Stage::Refused(refusal) => Some(refusal),
            _ => self.taken.as_ref(),
        }
    }
}

/// The objects under our names that have this owner.
fn objects_of(view: &View, owner: Owner) -> Vec<(&Key, &Value)> {
    // A name that only a gateway needs may be somebody else's while there is none.
    let optional = resources::gateway_keys(&view.cluster);
    let needed = |key: &Key| view.cluster.spec.api.is_some() || !optional.contains(key);
    let needed = view.live.iter().filter(|(key, _)| needed(key) && !key.kind.is_optional());
    needed.filter(|(_, live)| resources::owner_of(live, &view.cluster) == owner).collect()
}

/// Why objects of ours are not there, if somebody else's have their names.
fn taken(view: &View, foreign: &[(&Key, &Value)]) -> Option<Refusal> {
    let told = foreign.iter().map(|(key, live)| match resources::holder(live) {
        Some(holder) => format!("{key} of {holder}"),
        None => key.to_string(),
    });
    let of_gateway = resources::gateway_keys(&view.cluster);
    let of_gateway = foreign.iter().all(|(key, _)| of_gateway.contains(key));
    let ways_out = match (view.cluster.status.bootstrapped, of_gateway) {
        (true, true) => "delete it, or remove spec.api",
        (true, false) => "delete it",
        (false, true) => "delete it, remove spec.api, or choose another metadata.name",
        (false, false) => "delete it, or choose another metadata.name",
    };
    let message = format!(
        "{} exists but does not belong to this CretoCluster; {ways_out}",
        told.collect::<Vec<_>>().join(", ")
    );
    (!foreign.is_empty()).then_some(Refusal { reason: RefusalReason::NameTaken, message })
}

/// Why no chain can be born yet, if objects or volumes stand in its way.
fn hindrance(view: &View) -> Option<Blocker> {
    // A living chain goes on while an object of it goes, which is made anew afterwards. And it goes
    // on without the pods that would get the volume of somebody else.
    if view.cluster.status.bootstrapped {
        return None;
    }
    let departing = objects_of(view, Owner::Departing);
    if !departing.is_empty() {
        let told: Vec<String> = departing.iter().map(|(key, _)| key.to_string()).collect();
        return Some(Blocker::Departing(format!("waiting until {} is deleted", told.join(", "))));
    }
    let message = volumes::foreign(view).filter(|_| view.genesis == GenesisFound::Missing)?;
    Some(Blocker::Refused(Refusal { reason: RefusalReason::NameTaken, message }))
}

fn with_identity(
    view: &View,
    settings: &Settings,
    identity: &ChainIdentity,
    now_ms: u64,
    plan: &mut Plan,
) {
    if let GenesisFound::Present { genesis, made_for, stored: false, .. } = &view.genesis {
        let (genesis, made_for) = (Arc::clone(genesis), made_for.clone());
        plan.steps.push(Step::RestoreGenesis { genesis, made_for });
    }
    if let GenesisFound::Present { image: noted, stored: true, .. } = &view.genesis
        && let Some(image) = &view.cluster.status.image
        && noted.as_ref() != Some(image)
    {
        plan.steps.push(Step::NoteImage(image.clone()));
    }
    let retention = volumes::retention(view, identity);
    // No node takes payloads before its volume outlives the CretoCluster, if it is to.
    let released =
        !retention.iter().any(|step| matches!(step, Step::SetRetention { goes: false, .. }));
    plan.steps.extend(retention);
    let others = plan.roll.members.iter().filter(|one| !one.is_ours() && one.votes()).count();
    let mut applied = repair::objects(view, settings, identity, others);
    applied.extend(repair::leftovers(view));
    if gateway_access::is_still_needed(view) {
        applied.retain(|step| !gateway_access::is_of_the_way(view, step));
    }
    applied.retain(|step| !gateway_access::is_unguarded(view, step));
    if view.cluster.hibernates() {
        // A paused operator stops no pod, so the cluster hibernates only if it already did.
        let is_stopped = view.stateful_set().and_then(|set| set.replicas()) == Some(0);
        if is_stopped || !view.cluster.spec.paused {
            let gateways = resources::gateway_pods(&view.cluster, &view.live);
            plan.hibernation = Some(view.pods.len() + gateways);
            // Without nodes only the first epoch may be known. Later members stay in the status.
            plan.membership.candidates = members::candidates(view, &plan.roll, now_ms);
            plan.steps.extend(applied);
            return;
        }
    }
    let settled = !applied.iter().any(|step| match step {
        Step::Apply { wanted, .. } => wanted.key.kind == Kind::StatefulSet,
        other => matches!(other, Step::RecreateStatefulSet { .. } | Step::StampPod { .. }),
    });
    if let Some(epoch) = &view.epoch {
        plan.steps.extend(protocol::cancel(view, epoch));
        plan.steps.extend(gateway_access::steps(view, epoch));
    }
    if let Some(signed) = &identity.born {
        plan.steps.extend(ceremony::again(view, &signed.genesis));
    }
    plan.behind = behind(view, &applied);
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
    plan.settled_image = revision
        .and_then(|_| view.stateful_set())
        .and_then(crate::cluster::view::StatefulSet::image)
        .map(str::to_string);
    // The highest counts, so that no faulty node gets the running image held.
    let supported = view.pods.keys().filter_map(|ordinal| view.supported_protocol(*ordinal));
    plan.supported_protocol = supported.max().filter(|_| outdated.is_empty());
    plan.outdated = outdated.iter().map(|ordinal| view.cluster.names.pod(*ordinal)).collect();
    let known = view.cluster.status.sequence.unwrap_or_default();
    let budget = Budget {
        roll: &plan.roll,
        born: identity.born.is_some(),
        now_ms,
        known_head: u64::try_from(known).unwrap_or_default(),
        accepted: view.cluster.accepts_disruption,
        min_ready_ms: plan.min_ready_ms,
    };
    plan.unseen = revision.is_none();
    plan.unproven_since = budget.unproven_since();
    plan.updated = if plan.unseen { 0 } else { view.pods.len() - outdated.len() };
    plan.returning = returning(view, &budget);
    plan.returning_restarted =
        view.pods.values().any(|pod| pod.restarts > 0 && plan.returning.contains(&pod.name));
    plan.shared_hosts = shared(view, plan.roll.quorum, "on host", |pod| &pod.host);
    plan.shared_zones = shared(view, plan.roll.quorum, "in zone", |pod| &pod.zone);
    let (mut changes, mut membership) = match &identity.born {
        Some(genesis) if released => membership::steps(view, genesis, &budget),
        _ => Default::default(),
    };
    if let Some(lost) = &identity.admin_key_lost {
        // Without the admin key no order can be signed, so a rollout does not wait for one.
        let ordered = |step: &Step| matches!(step, Step::Reconfigure(_) | Step::AskOwners(_));
        if changes.iter().any(ordered) {
            membership.progress = format!("{}; {}", membership.progress, lost.message);
            membership.blocked = true;
        }
        changes.retain(|step| !ordered(step) && !matches!(step, Step::SignOrder(_)));
    }
    let closed = window::closed(&view.cluster.spec, now_ms);
    let due = if closed.is_some() { window::unhealthy(view, &outdated) } else { outdated.clone() };
    plan.window_waits = closed.filter(|_| due.is_empty() && !outdated.is_empty());
    let (replaced, waits) = next_replacement(view, &due, &budget)
        .map_or_else(|waits| (None, Some(waits)), |step| (step, None));
    // An order moves the quorum, so no pod is taken away beside it. One that failed holds nothing up
    // until it is given again: it may need what the next template brings.
    let disturbs = |step: &Step| match step {
        Step::Reconfigure(_) => !view.unordered,
        other => matches!(other, Step::ReplacePod { .. }),
    };
    let replaced = replaced.filter(|_| !changes.iter().any(disturbs));
    plan.rollout_waits = waits;
    plan.membership = membership;
    if let Some(genesis) = &identity.born {
        if released {
            plan.steps.extend(pushes(view, genesis, replaced.as_ref()));
        }
    } else {
        let current = revision.is_some() && outdated.is_empty();
        let preflight = plan.preflight.as_ref();
        plan.stage = match attested(view, identity, &plan.roll, current, preflight) {
            Ok((admin, members)) if view.cluster.spec.owners().is_some() => {
                let (step, waits) = ceremony::next(view, admin, members, now_ms);
                plan.steps.extend(step);
                Stage::Bootstrapping(waits)
            }
            Ok((admin, mut members)) => {
                // Only pods restore a backup. The machines outside join the restored chain later.
                if view.cluster.spec.bootstrap.is_none() {
                    members.extend(view.cluster.external.iter().cloned());
                }
                let admins = AdminPolicy::one(admin);
                let genesis = Genesis::new(view.cluster.chain(), admins, members, now_ms);
                plan.steps.push(Step::CreateGenesis(Box::new(genesis)));
                Stage::Bootstrapping(
                    "all nodes are attested, the genesis is being created".to_string(),
                )
            }
            Err(waits) => {
                plan.is_standing_by = matches!(waits, Unborn::Standby(_));
                Stage::Bootstrapping(waits.to_string())
            }
        };
    }
    plan.steps.extend(changes);
    plan.steps.extend(replaced);
}

#[cfg(test)]
mod tests;
