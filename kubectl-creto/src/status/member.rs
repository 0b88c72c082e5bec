//! One validator, as Kubernetes, the operator and the node itself see it.

use super::{AgreedFacts, ago, number, votes};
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
    /// Its pod.
    pub pod: String,
    /// The host on which the pod runs.
    pub host: Option<String>,
    /// The pod's trouble, else the role on the chain.
    pub state: String,
    /// Whether it counts towards the quorum now.
    pub takes_part: bool,
    /// Sequences by which it is behind.
    pub lag: Option<i64>,
    /// Its version.
    pub version: Option<String>,
    /// Since when the operator knows its key.
    pub key_since: Option<Time>,
    /// How often its container was started again.
    pub restarts: i32,
    /// Whether it leads.
    pub leads: bool,
    /// Whether the chain holds proof that it broke the protocol.
    pub suspected: bool,
    /// A remark.
    pub note: String,
    /// The pod's trouble, as Kubernetes reports it.
    #[serde(skip)]
    pub failure: Option<PodFailure>,
}

impl Member {
    /// Whether its process surely does not run.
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
    /// The container is being made, or something else keeps it.
    Waits(String, String),
}

impl PodFailure {
    const fn word(&self) -> &str {
        match self {
            Self::Absent => "NoPod",
            Self::Leaving => "Terminating",
            Self::Unscheduled(_) => "Unscheduled",
            Self::Image(_) => "NoImage",
            Self::Crashes(_) => "Crashes",
            Self::Waits(reason, _) => reason.as_str(),
        }
    }

    fn sentence(&self) -> &str {
        match self {
            Self::Absent | Self::Leaving => "",
            Self::Unscheduled(why)
            | Self::Image(why)
            | Self::Crashes(why)
            | Self::Waits(_, why) => why,
        }
    }
}

/// The node's own container. Webhooks may add others, such as a service mesh's.
fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|container| container.name == "node")
}

/// The trouble of a pod, as Kubernetes reports it.
fn failure(pod: &Pod) -> Option<PodFailure> {
    if pod.metadata.deletion_timestamp.is_some() {
        return Some(PodFailure::Leaving);
    }
    let status = pod.status.as_ref()?;
    let conditions = status.conditions.iter().flatten();
    let unscheduled = conditions
        .filter(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
        .find_map(|condition| condition.message.clone());
    if let Some(why) = unscheduled {
        return Some(PodFailure::Unscheduled(why));
    }
    let Some(container) = container(pod) else {
        let phase = status.phase.clone().unwrap_or_default();
        let runs = phase == "Running";
        return (!runs)
            .then(|| PodFailure::Waits(phase, status.message.clone().unwrap_or_default()));
    };
    let state = container.state.as_ref()?;
    if let Some(ended) = &state.terminated {
        return Some(PodFailure::Crashes(ending(ended)));
    }
    let waiting = state.waiting.as_ref()?;
    let reason = waiting.reason.clone().unwrap_or_else(|| "Waiting".into());
    let message = waiting.message.clone().unwrap_or_default();
    Some(match &*reason {
        "CrashLoopBackOff" => PodFailure::Crashes(last_ending(container).unwrap_or(message)),
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
            PodFailure::Image(message)
        }
        _ => PodFailure::Waits(reason, message),
    })
}

/// Why any pod of the cluster does not start, in the words of Kubernetes.
pub(super) fn stuck(pod: &Pod, now: Timestamp) -> Option<String> {
    let status = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    let mut conditions = status.conditions.iter().flatten();
    let unscheduled = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False");
    if let Some(unscheduled) = unscheduled {
        return unscheduled.message.clone();
    }
    let is_late = pod.creation_timestamp().is_some_and(|at| now.duration_since(at.0) > START_LIMIT);
    let containers = [&status.init_container_statuses, &status.container_statuses];
    containers.into_iter().flatten().flatten().find_map(|container| {
        let reason = container.state.as_ref()?.waiting.as_ref()?.reason.clone()?;
        let is_starting = ["ContainerCreating", "PodInitializing"].contains(&&*reason);
        (is_late || !is_starting).then_some(reason)
    })
}

/// How a container ended, with the reason that its process left for Kubernetes.
fn ending(ended: &ContainerStateTerminated) -> String {
    let word = ended.reason.as_deref().unwrap_or("no reason given");
    let reason = ended.message.as_deref().map(|reason| format!(": {}", reason.trim_end()));
    format!("ended with exit code {} ({word}){}", ended.exit_code, reason.unwrap_or_default())
}

fn last_ending(container: &ContainerStatus) -> Option<String> {
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    Some(ending(last))
}

/// All validators and pods, by the numbers in their names.
pub(super) fn members(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    fresh: bool,
) -> Vec<Member> {
    let pods = snapshot.pods.iter().flat_map(|pods| pods.keys().cloned());
    let names: BTreeSet<String> =
        status.members.iter().map(|known| known.name.clone()).chain(pods).collect();
    let mut names: Vec<String> = names.into_iter().collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    names.iter().map(|name| member(name, snapshot, status, agreed_facts, fresh)).collect()
}

fn member(
    name: &str,
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    fresh: bool,
) -> Member {
    let known = status.members.iter().find(|known| known.name == name);
    let pods = snapshot.pods.as_ref().ok();
    let pod = pods.and_then(|pods| pods.get(name));
    let failure = match (pods, pod) {
        // Another owner runs this member, so its pod is not in this cluster.
        (Some(_), None) if owner_of(name) == snapshot.cluster.name_any() => {
            Some(PodFailure::Absent)
        }
        (_, Some(pod)) => failure(pod),
        (_, None) => None,
    };
    let answer = snapshot.node_statuses.get(name).and_then(|answer| answer.as_ref().ok());
    let leader = agreed_facts.term.as_ref().map_or(&status.leader, |term| &term.leader);
    let head = agreed_facts.head.as_ref().map(|head| number(head.sequence)).max(status.sequence);
    let at = answer.map(|answer| number(answer.sequence));
    let lag = match (head, at) {
        (Some(head), Some(at)) => Some((head - at).max(0)),
        _ => known.and_then(|known| known.lag).filter(|_| fresh && failure.is_none()),
    };
    let leads = failure.is_none() && leader.as_deref() == Some(name);
    let suspected = status.suspected.iter().any(|suspect| suspect == name);
    let state = match (&failure, known, answer) {
        (Some(failure), ..) => failure.word().to_owned(),
        (None, Some(known), _) if fresh => known.role.clone(),
        (None, _, Some(answer)) => format!("{:?}", answer.role),
        _ => "Unknown".to_owned(),
    };
    let takes_part = failure.is_none()
        && match known {
            Some(known) if fresh => known.role == "Validator",
            _ => answer.is_some_and(votes),
        };
    let restarts = pod.and_then(container).map_or(0, |container| container.restart_count);
    let mut notes = Vec::new();
    if leads {
        notes.push("leads".to_owned());
    }
    if suspected {
        notes.push("SUSPECTED: the chain holds proof that it violated the protocol".to_owned());
    }
    notes.extend(failure.as_ref().map(|failure| failure.sentence().to_owned()));
    notes.extend(about(known, fresh, &failure, snapshot));
    if fresh && failure.is_none() && answer.is_some_and(|answer| !answer.ready) {
        notes.extend(answer.map(|answer| answer.waiting_for.clone()));
    }
    notes.retain(|note| !note.is_empty());
    notes.dedup();
    Member {
        pod: name.into(),
        host: pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
        state,
        takes_part,
        lag,
        version: answer
            .map(|answer| answer.version.clone())
            .or_else(|| known.and_then(|known| known.version.clone())),
        key_since: known.and_then(|known| known.key_since.clone()),
        restarts,
        leads,
        suspected,
        note: notes.join("; "),
        failure,
    }
}

/// The operator's remark about a member that is not as it should be.
fn about(
    known: Option<&MemberStatus>,
    fresh: bool,
    failure: &Option<PodFailure>,
    snapshot: &Snapshot,
) -> Vec<String> {
    let Some(known) = known.filter(|_| fresh) else { return Vec::new() };
    let mut notes = Vec::new();
    if known.role != "Validator" && failure.is_none() {
        notes.extend(known.message.clone());
    }
    notes.extend(known.backfill_percent.map(|done| format!("copying older records ({done}%)")));
    let truncated = known.first_sequence.filter(|_| known.history_truncated == Some(true));
    notes.extend(truncated.map(|first| format!("no peer supplied records before {first}")));
    let since = known.absent_since.as_ref();
    notes.extend(since.map(|since| format!("absent for {}", ago(snapshot.now, since.0))));
    notes
}
