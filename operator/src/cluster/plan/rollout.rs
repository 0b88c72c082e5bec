//! Chooses the next pod to replace in a rollout, and reports the rollout's progress.
//!
//! The operator replaces outdated pods itself, one per reconcile. A validator (a node that votes)
//! is replaced only if the disruption [`Budget`] allows it. A learner only copies the chain, so it
//! needs no budget. An epoch is a period with one set of validators.
//!
//! A quorum is the number of validators that a decision needs, and the budget protects it. The
//! bootstrap is the start of the chain. A chain may be shared by several owners, each of whom runs
//! some of the validators with an operator of its own.

use super::{
    Assessment,
    step::{Removal, Step},
};
use crate::{
    cluster::{
        members::Member,
        view::{ClusterView, Pod, Report},
    },
    resources::{Key, Kind},
};
use cretoai_control::api::config_hash;
use cretoai_roster::{
    budget::{Allowance, Budget, Denial},
    rollout,
};
use cretoai_types::{NodeId, Quorum};
use std::collections::BTreeMap;

/// The reason for replacing an outdated pod.
pub(super) const NEWEST: &str = "it is to run the newest template";
/// The reason for replacing a pod whose volume has grown.
pub(super) const RESIZE: &str = "its file system grows only when it restarts";

/// Returns the step that replaces the next of the `outdated` pods, learners first.
///
/// # Errors
/// Returns the reason why no outdated validator may be replaced now.
pub(super) fn next_replacement(
    view: &ClusterView,
    outdated: &[usize],
    budget: &Budget<'_>,
    reason: &'static str,
) -> Result<Option<Step>, Denial> {
    if let Some((ordinal, pod)) = next_learner(view, outdated, budget) {
        return Ok(Some(Step::ReplacePod {
            ordinal,
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            how: Removal::Delete,
            reason,
            volume: None,
        }));
    }

    // A pod whose claim is being deleted is not replaced, because that would destroy its volume.
    let (losing_volume, ids): (Vec<&Member>, Vec<&Member>) = outdated
        .iter()
        .filter_map(|ordinal| budget.participation.at(*ordinal))
        .partition(|member| {
            budget.bootstrapped && member.ordinal.is_some_and(|ordinal| view.loses_volume(ordinal))
        });
    let ids: Vec<NodeId> = ids.into_iter().map(|member| member.id).collect();
    // `rollout::next` orders the candidates, and returns the first one that the budget allows. If
    // it has none, only the pods that would lose their volumes may be left.
    let Some((id, allowance)) = rollout::next(budget, &ids)? else {
        let denial = losing_volume.first().map(|member| Denial::VolumeGoes(member.name.clone()));
        return denial.map_or(Ok(None), Err);
    };

    let ordinal = budget.participation.member(id).and_then(|member| member.ordinal);
    let Some((ordinal, pod)) =
        ordinal.and_then(|ordinal| Some((ordinal, view.pods.get(&ordinal)?)))
    else {
        return Ok(None);
    };
    Ok(Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: match allowance {
            // The chain tolerates no absent validator (`Pauses`), or a person accepts a pause
            // (`Accepted`). The PodDisruptionBudget would refuse an eviction in both cases.
            Allowance::Pauses | Allowance::Accepted => Removal::Delete,
            // The validator casts no vote (`Free`), or a quorum stays without it. A ready pod is
            // evicted, so that the API server checks the PodDisruptionBudget too.
            Allowance::Free | Allowance::QuorumStays if pod.ready => Removal::Evict,
            Allowance::Free | Allowance::QuorumStays => Removal::Delete,
        },
        reason,
        volume: None,
    }))
}

/// Returns an outdated pod that is no validator, and may therefore be replaced without the budget.
///
/// Only a confirmed epoch shows for certain which nodes are learners. An epoch is confirmed if so
/// many validators report it that one of them is honest. A restarted operator that reaches too few
/// nodes may know only an early epoch, with fewer validators.
fn next_learner<'a>(
    view: &'a ClusterView,
    outdated: &[usize],
    budget: &Budget<'_>,
) -> Option<(usize, &'a Pod)> {
    // Before the bootstrap every pod counts as a future validator, and the budget lets it go.
    if !budget.bootstrapped {
        return None;
    }
    let needs_stable_checkpoint = false;
    let is_epoch_confirmed = view.confirms_epoch(needs_stable_checkpoint);

    // One of several owners may have no validator that could confirm the epoch. Its pods are then
    // replaced one at a time, which means only while all of them run.
    let is_running = |pod: &Pod| pod.running && !pod.terminating;
    let may_remove_one = view.cluster.spec.owners().is_some()
        && view.pods.len() >= view.cluster.replicas
        && view.pods.values().all(is_running);
    // Without a confirmed epoch, the kubelet has to show that the pod does not vote, or a person
    // has to accept the disruption.
    let is_removable =
        |pod: &Pod| !pod.running || (may_remove_one && (!pod.ready || budget.accepted));

    let is_learner = |ordinal: &&usize| {
        **ordinal < view.cluster.replicas && budget.participation.at(**ordinal).is_none()
    };
    outdated
        .iter()
        .filter(is_learner)
        .filter_map(|ordinal| Some((*ordinal, view.pods.get(ordinal)?)))
        .find(|(_, pod)| !pod.terminating && (is_epoch_confirmed || is_removable(pod)))
}

/// Returns the step that restarts the next pod whose full volume grows only on a restart.
///
/// `resizing` lists the pods that wait for such a restart. A node with a full volume already counts
/// as absent, so no quorum has to remain. If one had to, a ledger whose four volumes are all full
/// could never be repaired. The pods still restart one at a time, so that reads go on.
pub(super) fn next_full(
    view: &ClusterView,
    resizing: &[usize],
    budget: &Budget<'_>,
    assessment: &Assessment,
) -> Option<Step> {
    let participation = budget.participation;
    // `divided_at` is set if the validators report conflicting chain hashes.
    if participation.agreement.divided_at.is_some()
        || participation.ours().any(|member| budget.is_returning(member))
    {
        return None;
    }

    let is_full =
        |ordinal: usize| participation.at(ordinal).is_some_and(|member| assessment.is_full(member));
    let ordinal = resizing
        .iter()
        .copied()
        .find(|ordinal| is_full(*ordinal) && !view.loses_volume(*ordinal))?;

    let pod = view.pods.get(&ordinal)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: Removal::Delete,
        reason: RESIZE,
        volume: None,
    })
}

/// Returns the validators whose pod is missing, or is new and has not participated for long enough.
pub(super) fn returning(view: &ClusterView, budget: &Budget<'_>) -> Vec<String> {
    let members = budget.participation.ours();
    let is_returning = |member: &&Member| {
        let pod = member.ordinal.and_then(|ordinal| view.pods.get(&ordinal));
        pod.is_none() || budget.is_returning(member)
    };
    members.filter(is_returning).map(|member| member.name.clone()).collect()
}

/// Returns the validators that report a configuration other than the newest one.
///
/// The newest one is in `applied` if this reconcile changes the ConfigMap, and otherwise in the
/// live ConfigMap.
pub(super) fn behind(view: &ClusterView, applied: &[Step]) -> Vec<String> {
    let key = Key { kind: Kind::ConfigMap, name: view.cluster.names.config() };
    let desired = applied.iter().find_map(|step| match step {
        Step::Apply { desired, .. } if desired.key == key => Some(&desired.object),
        _ => None,
    });
    let config_map = desired.or_else(|| view.live.get(&key));
    let text = config_map.and_then(|config_map| config_map.pointer("/data/node.toml")?.as_str());
    let Some(newest) = text.map(|text| config_hash(text).to_string()) else { return Vec::new() };

    let is_behind = |report: &Report| match report {
        Report::Status(status) => status.config.as_ref().is_some_and(|running| *running != newest),
        _ => false,
    };
    let behind = view.reports.iter().filter(|(_, report)| is_behind(report));
    behind.map(|(ordinal, _)| view.cluster.names.pod(*ordinal)).collect()
}

/// Describes each failure domain (a host or a zone) whose loss would break the quorum.
pub(super) fn shared(
    view: &ClusterView,
    quorum: Quorum,
    preposition: &str,
    domain: fn(&Pod) -> &Option<String>,
) -> Vec<String> {
    let mut domains: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pod in view.pods.values() {
        if let Some(name) = domain(pod) {
            domains.entry(name).or_default().push(&pod.name);
        }
    }

    // A domain with a single pod is never reported, even if the chain tolerates no absent
    // validator, because no other placement would help.
    let crowded =
        domains.into_iter().filter(|(_, pods)| pods.len() > quorum.may_be_absent().max(1));
    crowded.map(|(name, pods)| format!("{} {preposition} {name}", pods.join(", "))).collect()
}
