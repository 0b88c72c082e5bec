//! One row of the members' table in `kubectl creto status`.
//!
//! A member is a validator (a node that votes on the chain), or a pod that is to become one. Its
//! row merges three sources, in this order: the pod's failure as Kubernetes reports it, the
//! operator's status while that is fresh, and the node's own status.
//!
//! The operator's status is fresh while an operator is active. `AgreedFacts` is what enough nodes
//! report alike that one of them must be honest: the head, which is the chain's newest record, and
//! the term, which names the leader. The leader is the validator that proposes the next records,
//! and a view is its period in office. A quorum is the number of votes that a decision needs.

use super::{AgreedFacts, ago, is_voting, saturating_i64};
use crate::snapshot::Snapshot;
use cretoai_crds::{CretoClusterStatus, MemberStatus};
use cretoai_types::owner_of;
use k8s_openapi::{
    api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod},
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};
use kube::ResourceExt;
use serde::Serialize;
use std::collections::BTreeSet;

/// A pod that is still being created after this time probably lacks a Secret or a volume.
const START_LIMIT: SignedDuration = SignedDuration::from_mins(1);

/// One validator, or a pod that is to become one.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The name of the pod.
    pub pod: String,
    /// The host on which the pod runs.
    pub host: Option<String>,
    /// The pod's failure, or else the node's role on the chain.
    pub state: String,
    /// Whether it counts towards the quorum now.
    pub takes_part: bool,
    /// The number of records by which the node is behind the chain.
    pub lag: Option<i64>,
    /// The release that the node runs.
    pub version: Option<String>,
    /// Since when the operator knows its key.
    pub key_since: Option<Time>,
    /// How often its container was started again.
    pub restarts: i32,
    /// Whether the node is the leader of the current view.
    pub leads: bool,
    /// Whether the chain holds proof that it broke the protocol.
    pub suspected: bool,
    /// Remarks for the column NOTE, joined by semicolons.
    pub note: String,
    /// The pod's failure, as Kubernetes reports it.
    #[serde(skip)]
    pub failure: Option<PodFailure>,
}

impl Member {
    /// Returns true if the member's process surely does not run. A terminating pod's still may.
    pub const fn is_down(&self) -> bool {
        matches!(&self.failure, Some(failure) if !matches!(failure, PodFailure::Leaving))
    }
}

/// Why a pod does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodFailure {
    /// There is no pod.
    Absent,
    /// The pod is being deleted.
    Leaving,
    /// The pod has no host.
    Unscheduled(String),
    /// The kubelet cannot get the image.
    Image(String),
    /// The process ends again and again.
    Crashes(String),
    /// The container waits, with the reason and the message that Kubernetes gives.
    Waits(String, String),
}

impl PodFailure {
    const fn label(&self) -> &str {
        match self {
            Self::Absent => "NoPod",
            Self::Leaving => "Terminating",
            Self::Unscheduled(_) => "Unscheduled",
            Self::Image(_) => "NoImage",
            Self::Crashes(_) => "Crashes",
            Self::Waits(reason, _) => reason.as_str(),
        }
    }

    fn message(&self) -> &str {
        match self {
            Self::Absent | Self::Leaving => "",
            Self::Unscheduled(message)
            | Self::Image(message)
            | Self::Crashes(message)
            | Self::Waits(_, message) => message,
        }
    }
}

/// Returns the node's own container. Webhooks may add others, such as a service mesh's.
fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|container| container.name == "node")
}

/// Returns why a pod does not run, as Kubernetes reports it.
fn failure(pod: &Pod) -> Option<PodFailure> {
    if pod.metadata.deletion_timestamp.is_some() {
        return Some(PodFailure::Leaving);
    }
    let status = pod.status.as_ref()?;
    let conditions = status.conditions.iter().flatten();
    let unscheduled = conditions
        .filter(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
        .find_map(|condition| condition.message.clone());
    if let Some(message) = unscheduled {
        return Some(PodFailure::Unscheduled(message));
    }

    // Until the kubelet reports on the container, the pod's phase is all that is known.
    let Some(container) = container(pod) else {
        let phase = status.phase.clone().unwrap_or_default();
        if phase == "Running" {
            return None;
        }
        return Some(PodFailure::Waits(phase, status.message.clone().unwrap_or_default()));
    };

    let state = container.state.as_ref()?;
    if let Some(ended) = &state.terminated {
        return Some(PodFailure::Crashes(describe_exit(ended)));
    }
    let waiting = state.waiting.as_ref()?;
    let reason = waiting.reason.clone().unwrap_or_else(|| "Waiting".into());
    let message = waiting.message.clone().unwrap_or_default();
    Some(match &*reason {
        "CrashLoopBackOff" => PodFailure::Crashes(describe_last_exit(container).unwrap_or(message)),
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
            PodFailure::Image(message)
        }
        _ => PodFailure::Waits(reason, message),
    })
}

/// Returns why a pod, which need not be a member, does not start, in the words of Kubernetes.
pub(super) fn stuck(pod: &Pod, now: Timestamp) -> Option<String> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }

    let status = pod.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    let unscheduled = conditions
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    if let Some(unscheduled) = unscheduled {
        return unscheduled.message.clone();
    }

    // Every container waits while it is being created, so that counts only after `START_LIMIT`.
    let is_late = pod.creation_timestamp().is_some_and(|at| now.duration_since(at.0) > START_LIMIT);
    let containers = [&status.init_container_statuses, &status.container_statuses];
    containers.into_iter().flatten().flatten().find_map(|container| {
        let reason = container.state.as_ref()?.waiting.as_ref()?.reason.clone()?;
        let is_starting = ["ContainerCreating", "PodInitializing"].contains(&&*reason);
        (is_late || !is_starting).then_some(reason)
    })
}

/// Describes how a container ended, with the reason that its process left for Kubernetes.
fn describe_exit(ended: &ContainerStateTerminated) -> String {
    let kind = ended.reason.as_deref().unwrap_or("no reason given");
    let reason = ended.message.as_deref().map(|reason| format!(": {}", reason.trim_end()));
    format!("ended with exit code {} ({kind}){}", ended.exit_code, reason.unwrap_or_default())
}

fn describe_last_exit(container: &ContainerStatus) -> Option<String> {
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    Some(describe_exit(last))
}

/// Returns all validators and pods, by the numbers in their names.
pub(super) fn members(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    is_fresh: bool,
) -> Vec<Member> {
    let pods = snapshot.pods.iter().flat_map(|pods| pods.keys().cloned());
    let names: BTreeSet<String> =
        status.members.iter().map(|recorded| recorded.name.clone()).chain(pods).collect();
    let mut names: Vec<String> = names.into_iter().collect();
    // Shorter names come first, so that `prod-2` precedes `prod-10`.
    names.sort_by_key(|name| (name.len(), name.clone()));
    names.iter().map(|name| member(name, snapshot, status, agreed_facts, is_fresh)).collect()
}

/// Builds the row of the member `name`. `is_fresh` says whether `status` is current.
fn member(
    name: &str,
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    is_fresh: bool,
) -> Member {
    let recorded = status.members.iter().find(|recorded| recorded.name == name);
    // What the operator has recorded about a member's state counts only while it is current.
    let current = if is_fresh { recorded } else { None };
    let node_status = snapshot.node_statuses.get(name).and_then(|response| response.as_ref().ok());
    let pod = snapshot.pods.as_ref().ok().and_then(|pods| pods.get(name));

    let failure = member_failure(name, snapshot);
    // A member takes part if it votes. The operator reports such a member as `Validator`.
    let (state, takes_part) = match (&failure, current, node_status) {
        (Some(failure), ..) => (failure.label().to_owned(), false),
        (None, Some(current), _) => (current.role.clone(), current.role == "Validator"),
        (None, None, Some(node)) => (format!("{:?}", node.role), is_voting(node)),
        (None, None, None) => ("Unknown".to_owned(), false),
    };

    // A sequence is the number of a record. The lag is measured from the newer of the nodes' head
    // and the operator's. For a node that does not respond, the operator's own figure is used.
    let head =
        agreed_facts.head.as_ref().map(|head| saturating_i64(head.sequence)).max(status.sequence);
    let lag = match (head, node_status) {
        (Some(head), Some(node)) => Some((head - saturating_i64(node.sequence)).max(0)),
        _ if failure.is_none() => current.and_then(|current| current.lag),
        _ => None,
    };

    let leader = agreed_facts.term.as_ref().map_or(&status.leader, |term| &term.leader);
    let leads = failure.is_none() && leader.as_deref() == Some(name);
    let suspected = status.suspected.iter().any(|suspect| suspect == name);

    let mut notes = Vec::new();
    if leads {
        notes.push("leads".to_owned());
    }
    if suspected {
        notes.push("SUSPECTED: the chain holds proof that it violated the protocol".to_owned());
    }
    notes.extend(failure.as_ref().map(|failure| failure.message().to_owned()));
    notes.extend(operator_notes(current, &failure, snapshot));
    // A node that runs but is not ready says itself what it waits for.
    if is_fresh && failure.is_none() && node_status.is_some_and(|node| !node.ready) {
        notes.extend(node_status.map(|node| node.waiting_for.clone()));
    }
    notes.retain(|note| !note.is_empty());
    notes.dedup();

    Member {
        pod: name.into(),
        host: pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
        state,
        takes_part,
        lag,
        version: node_status
            .map(|node_status| node_status.version.clone())
            .or_else(|| recorded.and_then(|recorded| recorded.version.clone())),
        key_since: recorded.and_then(|recorded| recorded.key_since.clone()),
        restarts: pod.and_then(container).map_or(0, |container| container.restart_count),
        leads,
        suspected,
        note: notes.join("; "),
        failure,
    }
}

/// Returns why the member `name` does not run. Returns `None` also if the pods could not be read.
fn member_failure(name: &str, snapshot: &Snapshot) -> Option<PodFailure> {
    let pods = snapshot.pods.as_ref().ok()?;
    // A missing pod is a failure only if this CretoCluster runs the member. A chain can have
    // members that other organizations run, which have no pod here. `owner_of` returns the name of
    // the CretoCluster, such as `prod` for `prod-0`.
    let is_ours = owner_of(name) == snapshot.cluster.name_any();
    match pods.get(name) {
        Some(pod) => failure(pod),
        None if is_ours => Some(PodFailure::Absent),
        None => None,
    }
}

/// Returns the operator's remarks about a member. `recorded` is `None` if its status is stale.
fn operator_notes(
    recorded: Option<&MemberStatus>,
    failure: &Option<PodFailure>,
    snapshot: &Snapshot,
) -> Vec<String> {
    let Some(recorded) = recorded else { return Vec::new() };

    let mut notes = Vec::new();
    if recorded.role != "Validator" && failure.is_none() {
        notes.extend(recorded.message.clone());
    }
    notes.extend(recorded.backfill_percent.map(|done| format!("copying older records ({done}%)")));
    if recorded.history_truncated == Some(true)
        && let Some(first) = recorded.first_sequence
    {
        notes.push(format!("no peer supplied records before {first}"));
    }
    let since = recorded.absent_since.as_ref();
    notes.extend(since.map(|since| format!("absent for {}", ago(snapshot.now, since.0))));
    notes
}
