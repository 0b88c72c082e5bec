//! Pods of an older template, and the one that is replaced next.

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

/// Why an outdated pod is replaced.
pub(super) const NEWEST: &str = "it is to run the newest template";
/// Why a pod is replaced whose volume has grown.
pub(super) const RESIZE: &str = "its file system grows only when it restarts";

/// The next outdated pod to replace.
pub(super) fn next_replacement(
    view: &ClusterView,
    outdated: &[usize],
    budget: &Budget<'_>,
    why: &'static str,
) -> Result<Option<Step>, Denial> {
    // A node that is no validator yet is free. An operator that was started again and hears too few
    // nodes may know an early epoch alone, and a later one has more validators. One of several
    // owners may have nobody to ask. Then its nodes go one at a time, and only if the kubelet says
    // that they do not vote, or a person accepts it.
    let stays = |pod: &Pod| pod.running && !pod.terminating;
    let is_known = view.confirms_epoch(false);
    let one_may_go = view.cluster.spec.owners().is_some()
        && view.pods.len() >= view.cluster.replicas
        && view.pods.values().all(stays);
    let is_free = |pod: &Pod| !pod.running || one_may_go && (!pod.ready || budget.accepted);
    let learns =
        |at: &&usize| **at < view.cluster.replicas && budget.participation.at(**at).is_none();
    let learners = outdated.iter().filter(learns).filter(|_| budget.bootstrapped);
    let learner = learners
        .filter_map(|at| Some((*at, view.pods.get(at)?)))
        .find(|(_, pod)| !pod.terminating && (is_known || is_free(pod)));
    if let Some((ordinal, pod)) = learner {
        return Ok(Some(Step::ReplacePod {
            ordinal,
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            how: Removal::Delete,
            why,
            volume: None,
        }));
    }
    let (kept, ids): (Vec<&Member>, Vec<&Member>) =
        outdated.iter().filter_map(|at| budget.participation.at(*at)).partition(|member| {
            budget.bootstrapped && member.ordinal.is_some_and(|at| view.loses_volume(at))
        });
    let ids: Vec<NodeId> = ids.into_iter().map(|member| member.id).collect();
    let Some((id, allowance)) = rollout::next(budget, &ids)? else {
        let kept = kept.first().map(|member| Denial::VolumeGoes(member.name.clone()));
        return kept.map_or(Ok(None), Err);
    };
    let ordinal = budget.participation.member(id).and_then(|member| member.ordinal);
    let Some((ordinal, pod)) = ordinal.and_then(|at| Some((at, view.pods.get(&at)?))) else {
        return Ok(None);
    };
    Ok(Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: match allowance {
            // The PodDisruptionBudget allows neither.
            Allowance::Pauses | Allowance::Accepted => Removal::Delete,
            Allowance::Free | Allowance::QuorumStays if pod.ready => Removal::Evict,
            Allowance::Free | Allowance::QuorumStays => Removal::Delete,
        },
        why,
        volume: None,
    }))
}

/// The next pod to restart among those whose full volumes grow only then.
///
/// A full node counts as absent already, so no quorum has to stay. For example, none would on a
/// ledger whose four volumes are full. The pods still restart one at a time, so that reads go on.
pub(super) fn next_full(
    view: &ClusterView,
    resizing: &[usize],
    budget: &Budget<'_>,
    assessment: &Assessment,
) -> Option<Step> {
    let participation = budget.participation;
    if participation.agreement.divided_at.is_some()
        || participation.ours().any(|it| budget.is_returning(it))
    {
        return None;
    }
    let is_full =
        |ordinal: usize| participation.at(ordinal).is_some_and(|it| assessment.is_full(it));
    let ordinal = resizing.iter().copied().find(|it| is_full(*it) && !view.loses_volume(*it))?;
    let pod = view.pods.get(&ordinal)?;
    let (uid, pod) = (pod.uid.clone(), pod.name.clone());
    Some(Step::ReplacePod { ordinal, pod, uid, how: Removal::Delete, why: RESIZE, volume: None })
}

/// Members whose pod is not there, or was made a short while ago and has not taken part for long
/// enough.
pub(super) fn returning(view: &ClusterView, budget: &Budget<'_>) -> Vec<String> {
    let members = budget.participation.ours();
    let returns = |member: &&Member| {
        let pod = member.ordinal.and_then(|ordinal| view.pods.get(&ordinal));
        pod.is_none() || budget.is_returning(member)
    };
    members.filter(returns).map(|member| member.name.clone()).collect()
}

/// The validators that report another configuration than the newest one. That is the one in
/// `applied`, if the ConfigMap changes in this pass, or else the one in the live ConfigMap.
pub(super) fn behind(view: &ClusterView, applied: &[Step]) -> Vec<String> {
    let key = Key { kind: Kind::ConfigMap, name: view.cluster.names.config() };
    let desired = applied.iter().find_map(|step| match step {
        Step::Apply { desired, .. } if desired.key == key => Some(&desired.object),
        _ => None,
    });
    let map = desired.or_else(|| view.live.get(&key));
    let text = map.and_then(|map| map.pointer("/data/node.toml")?.as_str());
    let Some(newest) = text.map(|text| config_hash(text).to_string()) else { return Vec::new() };
    let other = |report: &Report| match report {
        Report::Status(status) => status.config.as_ref().is_some_and(|runs| *runs != newest),
        _ => false,
    };
    let behind = view.reports.iter().filter(|(_, report)| other(report));
    behind.map(|(ordinal, _)| view.cluster.names.pod(*ordinal)).collect()
}

/// Hosts or zones with so many members that the loss of one takes the quorum.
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
    let many = domains.into_iter().filter(|(_, pods)| pods.len() > quorum.may_be_absent().max(1));
    many.map(|(name, pods)| format!("{} {preposition} {name}", pods.join(", "))).collect()
}
