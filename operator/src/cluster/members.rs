//! Derives the state of each validator from the observations of one reconcile.
//!
//! [`cretoai_roster`] holds the rules, and knows nothing of Kubernetes. This module converts the
//! [`ClusterView`] into its input, and adds what Kubernetes says about pods and volumes to the
//! messages. The plan and the status both use the result.
//!
//! The validators are those of the newest proven epoch (a period with fixed validators). Before the
//! genesis, which starts the chain, they are the pods that the spec asks for.
//!
//! A validator is a node (the server in one pod) that votes on the ledger's records. It
//! participates if it currently votes on the newest ones. Other owners of a shared chain may run
//! some of the validators, and those have no pod or ordinal here. A joining node has proven its key
//! and its pod (it is attested), but is no validator yet. It first copies the chain as a learner,
//! without a vote.

use crate::{
    clock::unix_ms,
    cluster::view::{ClusterView, GenesisConfigMap, JoiningNode, Pod, Report, StatefulSet},
};
use cretoai_control::account::from_status;
pub use cretoai_roster::participation::{Member, MemberState, Participation};
use cretoai_roster::{
    agree::Agreement,
    epoch::ProvenEpoch,
    participation,
    report::{self, History, MemberObservation, PodFacts, PollResponse, SelfReport},
    roster::Roster,
};
use cretoai_types::NodeId;

/// How long after its deletion deadline a pod counts as stuck. A kubelet may be a little late.
const STUCK_AFTER_MS: u64 = 60_000;

/// Derives the state of each validator. Before the bootstrap, none participates.
///
/// A chain keeps running while the operator waits for a person, so the result does not depend on
/// whether the operator may act.
#[must_use]
pub fn evaluate_participation(view: &ClusterView, now_ms: u64) -> Participation {
    let mut participation = match (&view.epoch, &view.genesis) {
        (Some(epoch), _) => of_chain(view, epoch),
        // No node could be polled, so the validators are taken from the genesis.
        (None, GenesisConfigMap::Present { genesis, .. }) => {
            of_chain(view, &ProvenEpoch::first(&genesis.genesis))
        }
        _ => before_bootstrap(view),
    };

    // Append what only Kubernetes knows to each member's message.
    for member in &mut participation.members {
        let claim = member.ordinal.and_then(|ordinal| view.volumes.get(&ordinal));
        let mut messages: Vec<String> = member.message.take().into_iter().collect();
        if let (None, Some(reason)) = (&member.pod, &view.pods_refused) {
            messages.push(reason.clone());
        }

        let pod = member.ordinal.and_then(|ordinal| view.pods.get(&ordinal));
        messages.extend(pod.and_then(|pod| stuck_termination_hint(pod, now_ms)));
        if let Some(claim) = claim.filter(|claim| claim.terminating) {
            let consequence = match pod {
                Some(_) => "will be gone once its pod ends; copy the volume before that",
                None => "no pod can have it; whoever set its finalizers has to remove them",
            };
            messages.push(format!(
                "its volume claim {} is being deleted, and {consequence}",
                claim.name
            ));
        }
        member.message = Some(messages.join("; ")).filter(|message| !message.is_empty());
    }
    participation
}

/// Explains how to remove a pod that is stuck terminating, because of a finalizer or a lost host.
fn stuck_termination_hint(pod: &Pod, now_ms: u64) -> Option<String> {
    if pod.deletion_deadline_ms? >= now_ms.saturating_sub(STUCK_AFTER_MS) {
        return None;
    }

    if !pod.finalizers.is_empty() {
        let finalizers = pod.finalizers.join(", ");
        return Some(format!(
            "its finalizers keep it: {finalizers}; whoever set them has to remove them"
        ));
    }

    let host = pod.host.as_ref()?;
    Some(format!(
        "its host {host} does not end it: if that host is lost and surely off, `kubectl delete pod \
         {} --force` lets another one take it",
        pod.name
    ))
}

/// Evaluates the validators of `epoch`. The roster lists all of them, but only those with a pod
/// here are observed.
fn of_chain(view: &ClusterView, epoch: &ProvenEpoch) -> Participation {
    let names = &view.cluster.names;
    let roster = Roster::of_epoch(epoch.chain, &epoch.validators, |name| names.ordinal(name));
    let observations = roster.validators.iter().filter_map(|validator| {
        Some((validator.id, member_observation(view, validator.ordinal?, &validator.name)))
    });
    participation::evaluate(&roster, &observations.collect())
}

/// A pod that is to become a validator and is none yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Candidate {
    /// The pod's name.
    pub name: String,
    /// The state of its node.
    pub state: MemberState,
    /// Why it waits, or what has failed.
    pub message: Option<String>,
    /// Fingerprint of the key that its node has proven to hold.
    pub fingerprint: Option<String>,
    /// The sequence (number) of the newest record that it executed.
    pub sequence: Option<u64>,
    /// The release that its node runs.
    pub version: Option<String>,
}

/// Returns the pods that are to become validators of the running chain.
#[must_use]
pub fn candidates(
    view: &ClusterView,
    participation: &Participation,
    now_ms: u64,
) -> Vec<Candidate> {
    let pods = 0..view.cluster.replicas.min(view.pod_count());
    let missing = pods.filter(|ordinal| participation.at(*ordinal).is_none());
    let candidate = |ordinal: usize| {
        let name = view.cluster.names.pod(ordinal);
        let joining_node = match view.reports.get(&ordinal) {
            Some(Report::JoiningNode(joining_node)) => Some(joining_node),
            _ => None,
        };

        let (state, message) = match joining_node {
            // The chain never accepts a key for a second time.
            Some(joining_node) if view.is_key_used(&joining_node.key) => {
                let reason =
                    "its volume holds the key of a validator that left; it generates a new one";
                (MemberState::Waiting, Some(reason.to_string()))
            }
            Some(joining_node) => {
                let self_report = joining_node_report(joining_node);
                let is_learner = self_report.role == report::Role::Learner;
                let state = if is_learner { MemberState::Learner } else { MemberState::Waiting };
                (state, Some(self_report.waits_for))
            }
            None => without_status(view, ordinal, &member_observation(view, ordinal, &name)),
        };

        let fault = match view.pods.get(&ordinal) {
            Some(pod) => stuck_termination_hint(pod, now_ms),
            None => view.pods_refused.clone(),
        };
        Candidate {
            state,
            message: fault.or(message),
            fingerprint: joining_node
                .map(|joining_node| joining_node.key.fingerprint().to_string()),
            sequence: joining_node.map(|joining_node| joining_node.status.sequence),
            version: joining_node.map(|joining_node| joining_node.status.version.clone()),
            name,
        }
    };
    missing.map(candidate).collect()
}

/// Returns the report of a node that is no validator, whatever role it claims. It counts as a
/// learner if it has a chain, and never as ready.
fn joining_node_report(joining_node: &JoiningNode) -> SelfReport {
    let is_learner = joining_node.status.chain_id.is_some();
    let activity =
        if is_learner { "it is syncing the chain" } else { "it is waiting for the genesis" };
    SelfReport {
        role: if is_learner { report::Role::Learner } else { report::Role::Waiting },
        storage_low: false,
        ready: false,
        waits_for: format!("its key is not a validator key yet; {activity}"),
        ..from_status(&joining_node.status)
    }
}

/// Combines a member's pod, its response to this poll, and what the last status says about it.
fn member_observation(view: &ClusterView, ordinal: usize, name: &str) -> MemberObservation {
    let history = view.histories.get(&ordinal).copied().unwrap_or_default();
    let response = match view.reports.get(&ordinal) {
        Some(Report::Status(status)) => {
            Some(PollResponse::Report(Box::new(SelfReport { history, ..from_status(status) })))
        }
        Some(Report::JoiningNode(joining_node)) => {
            let mut self_report = SelfReport { history, ..joining_node_report(joining_node) };
            if view.is_key_used(&joining_node.key) {
                self_report.waits_for = "it starts again with its next key".to_string();
            }
            Some(PollResponse::Report(Box::new(self_report)))
        }
        Some(Report::Silent(reason)) => Some(PollResponse::Silent(reason.clone())),
        Some(Report::Unreviewed(failure)) => Some(PollResponse::Silent(failure.message.clone())),
        Some(Report::NotServing(reason)) => Some(PollResponse::NotServing(reason.clone())),
        Some(Report::Refused(reason)) => Some(PollResponse::Refused(reason.clone())),
        // Before the bootstrap a node has no status to report.
        Some(Report::Attested(_)) | None => None,
    };

    // The last status supplies what one poll cannot show: since when the member is absent, which
    // old records it held, whether it is suspected of violating the protocol, and whether its
    // history contradicted the others' (it dissented).
    let status = &view.cluster.status;
    let previous = status.members.iter().find(|member| member.name == name);
    MemberObservation {
        pod: view.pods.get(&ordinal).map(|pod| pod_facts(view, pod)),
        response,
        absent_since_ms: previous.and_then(|member| unix_ms(member.absent_since.as_ref()?)),
        last_history: previous.map_or_else(History::default, |member| History {
            first: member.first_sequence.and_then(|first| first.try_into().ok()),
            backfill_percent: member.backfill_percent.and_then(|percent| percent.try_into().ok()),
            is_truncated: member.history_truncated == Some(true),
        }),
        was_suspected: status.suspected.iter().any(|suspect| suspect == name),
        was_dissenting: previous
            .is_some_and(|member| member.role == MemberState::Dissenting.as_str()),
    }
}

/// Converts a pod for the roster.
///
/// A pod template is unproven until a member has participated with it for a while. `template_ms` is
/// when the first of the unproven templates came. If the status does not record that, the
/// operator's last write of the StatefulSet stands in for it.
fn pod_facts(view: &ClusterView, pod: &Pod) -> PodFacts {
    let unproven = view.cluster.status.unproven_since.as_ref().and_then(unix_ms);
    PodFacts {
        running: pod.running,
        ready: pod.ready,
        terminating: pod.terminating,
        deletion_deadline_ms: pod.deletion_deadline_ms,
        failure: pod.failure.clone(),
        newest: view.revision().is_some_and(|newest| pod.revision.as_deref() == Some(newest)),
        created_ms: pod.created_ms,
        template_ms: unproven.or_else(|| view.stateful_set().and_then(StatefulSet::changed_ms)),
        ready_since_ms: pod.ready_since_ms,
        restarts: pod.restarts,
    }
}

/// Returns the state of a pod that is neither a validator nor a joining node.
fn without_status(
    view: &ClusterView,
    ordinal: usize,
    observation: &MemberObservation,
) -> (MemberState, Option<String>) {
    match view.reports.get(&ordinal) {
        Some(Report::Attested(_)) => {
            (MemberState::Waiting, Some("attested, waiting for the genesis".to_string()))
        }
        Some(Report::Status(_) | Report::JoiningNode(_)) => (MemberState::Waiting, None),
        Some(Report::Refused(reason)) => (MemberState::Foreign, Some(reason.clone())),
        // The node did not respond, so the state follows from its pod and from how the poll failed.
        _ => participation::state_without_report(
            observation.pod.as_ref(),
            observation.response.as_ref(),
        ),
    }
}

/// Lists the future validators of a cluster that has no genesis yet.
fn before_bootstrap(view: &ClusterView) -> Participation {
    let members = (0..).map(NodeId).zip(0..view.cluster.replicas).map(|(id, ordinal)| {
        let name = view.cluster.names.pod(ordinal);
        let observation = member_observation(view, ordinal, &name);
        let (state, message) = without_status(view, ordinal, &observation);
        let attested = match view.reports.get(&ordinal) {
            Some(Report::Attested(attested)) => Some(attested),
            _ => None,
        };

        Member {
            id,
            ordinal: Some(ordinal),
            name,
            fingerprint: attested.map(|attested| attested.key.fingerprint().to_string()),
            state,
            message,
            report: None,
            history: History::default(),
            version: attested.map(|attested| attested.version.clone()),
            suspected: false,
            is_connected: false,
            pod: observation.pod,
            absent_since_ms: observation.absent_since_ms,
        }
    });

    Participation {
        members: members.collect(),
        agreement: Agreement::default(),
        quorum: view.cluster.quorum(),
        protocol: cretoai_types::GENESIS_PROTOCOL,
    }
}
