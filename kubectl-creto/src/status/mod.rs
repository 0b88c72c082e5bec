//! Builds the report that `kubectl creto status` prints, as a pure function of a [`Snapshot`].
//!
//! A cluster's validators are the nodes that vote on its chain, the replicated log. A decision
//! needs the votes of a quorum of them. Two sources describe the chain: the status that the
//! operator writes into the CretoCluster, and the status that each node serves.
//!
//! Invariant: stale information is never shown as current. The operator's status counts while the
//! operator is active. Otherwise the nodes' statuses count, and the report lists what is unknown,
//! and since when. A node may lie, so a fact about the chain needs `w` nodes that agree on it:
//! enough that one of them is honest.
//!
//! A sequence is the number of a record, and the head is the newest record. A validator
//! participates if it votes now. `ready` of the report is about the whole chain, while `ready` of a
//! node means that this node has caught up and reaches a quorum.

mod advice;
mod facts;
mod member;
mod table;

pub use advice::Step;
pub use facts::keys_to_rotate;
pub use member::{Member, PodFailure};
pub use table::{overview, page};

use crate::snapshot::Snapshot;
use cretoai_control::{account::from_status, api::NodeStatus};
use cretoai_crds::{
    CretoClusterStatus,
    conditions::{Problem, Severity, problems},
};
use cretoai_roster::{
    agree::{Head, Term, agree},
    report::SelfReport,
};
use cretoai_types::{FaultModel, NodeId, Quorum, believed};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::{SignedDuration, Timestamp},
};
use kube::ResourceExt;
use serde::Serialize;
use std::collections::BTreeMap;

/// An operator is active if it has renewed its lease within this time. It renews the lease every
/// 3 s, and another operator may acquire it after 15 s.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_secs(20);
/// While the chain advances, an active operator writes the status more often than this.
const MAX_STATUS_AGE: SignedDuration = SignedDuration::from_secs(60);

/// The protocol version that is assumed if the status names none.
const FIRST_PROTOCOL: u32 = 1;

/// The state of one cluster and the next steps. `status -o json` prints it as it is.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusReport {
    /// The namespace of the CretoCluster.
    pub namespace: String,
    /// The name of the CretoCluster.
    pub name: String,
    /// Whether the chain accepts writes: True, False or Unknown.
    pub ready: &'static str,
    /// One sentence that explains `ready`.
    pub summary: String,
    /// How many validators participate, and how many more may fail.
    pub quorum: Counts,
    /// How far the chain has advanced.
    pub chain: Chain,
    /// The validators, and pods that are to become validators.
    pub members: Vec<Member>,
    /// The newest verified backup, or why there is none.
    pub backup: String,
    /// The sizes and the usage of the volumes.
    pub storage: String,
    /// The validity and the age of the validators' keys.
    pub keys: String,
    /// Which operator pod holds the lease.
    pub operator: String,
    /// The validators' release, if it is older than the operator's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older_release: Option<String>,
    /// The conditions that are not healthy, the most severe first.
    pub waits: Vec<Wait>,
    /// The facts that are not known, and since when.
    pub unknown: Vec<Unknown>,
    /// The commands to type next.
    pub next: Vec<Step>,
}

impl StatusReport {
    /// Returns true if the only next step is to do nothing.
    pub fn has_nothing_to_do(&self) -> bool {
        self.next == [Step::nothing()]
    }
}

/// The numbers of validators that determine whether the chain can decide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// The number of validators.
    pub size: i32,
    /// The number of votes that a decision needs.
    pub required: i32,
    /// The number of validators that vote now, if that is known.
    pub participating: Option<i32>,
    /// How many more validators may fail or lie before nothing becomes final.
    pub may_fail: Option<i32>,
}

/// The position of the chain, as at least `w` nodes report it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Chain {
    /// The chain's id.
    pub id: Option<String>,
    /// The number of the newest record.
    pub sequence: Option<i64>,
    /// When that record was decided.
    pub decided_at: Option<Time>,
    /// The epoch: a period with a fixed set of validators.
    pub epoch: Option<i64>,
    /// The view: a period with one leader.
    pub view: Option<i64>,
    /// The view's leader.
    pub leader: Option<String>,
}

/// A condition that is not healthy: a failure, or something that the operator waits for.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Wait {
    /// The condition's type.
    pub condition: String,
    /// How serious the condition is.
    pub severity: Severity,
    /// The condition's reason.
    pub reason: String,
    /// The condition's message.
    pub message: String,
    /// The condition's last transition.
    pub since: Time,
}

/// A fact that could not be determined.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Unknown {
    /// The fact that is missing.
    pub what: String,
    /// When the fact was last known, if ever.
    pub since: Option<Time>,
    /// The reason that it is missing.
    pub why: String,
}

/// Whether the status that the operator wrote describes the present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The status is current.
    Fresh,
    /// The status is stale, or nothing shows that it is current.
    Old {
        /// The operator's last sign of life, if there was one.
        since: Option<Timestamp>,
        /// Why the status does not count as current.
        reason: String,
    },
}

/// What the nodes themselves report, independently of the operator.
#[derive(Debug, Default)]
struct AgreedFacts {
    /// The newest record on which `w` nodes agree.
    head: Option<Head>,
    /// The epoch, view and leader on which `w` nodes agree.
    term: Option<Term>,
    /// The time of the newest decision that `w` nodes have reached.
    decided_at: Option<Timestamp>,
    /// The number of validators that report that they vote.
    ready_count: i32,
    /// Whether any validator of this chain responded.
    any_responded: bool,
}

/// Builds the report about the cluster in `snapshot`.
pub fn status_report(snapshot: &Snapshot) -> StatusReport {
    let status = snapshot.cluster.status.clone().unwrap_or_default();

    // First decide which source counts: the operator's status, or the nodes' own.
    let agreed_facts = agreed_facts(snapshot, &status);
    let freshness = freshness(snapshot, &status, &agreed_facts);
    let is_fresh = freshness == Freshness::Fresh;

    let members = member::members(snapshot, &status, &agreed_facts, is_fresh);
    let quorum = quorum_counts(snapshot, &status, &agreed_facts, is_fresh);
    let (ready, summary) = match &freshness {
        Freshness::Fresh => headline_from_operator(&status),
        Freshness::Old { since, .. } => headline_from_nodes(snapshot, &quorum, *since, &members),
    };
    let waits = waits(&status, snapshot.now);
    let unknown = unknown_facts(snapshot, &status, &freshness, &members);

    let storage_forecast = if is_fresh { status.storage.as_ref() } else { None };

    let mut report = StatusReport {
        namespace: snapshot.cluster.namespace().unwrap_or_default(),
        name: snapshot.cluster.name_any(),
        ready,
        summary,
        quorum,
        chain: chain_position(&status, agreed_facts),
        members,
        backup: facts::backup(snapshot, &status),
        storage: facts::storage(snapshot, storage_forecast),
        keys: facts::keys(snapshot, &status),
        operator: facts::operator(snapshot),
        older_release: facts::older_release(snapshot, &status),
        waits,
        unknown,
        next: Vec::new(),
    };

    // The advice is derived from the rest of the report.
    report.next = advice::steps(snapshot, &report, &freshness);
    report
}

/// Returns the condition of type `kind`.
pub fn condition<'a>(status: &'a CretoClusterStatus, kind: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.type_ == kind)
}

/// Formats the time since `then` as kubectl formats an age.
pub fn ago(now: Timestamp, then: Timestamp) -> String {
    let seconds = now.duration_since(then).as_secs().max(0);
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Converts a node's number to the signed type that Kubernetes uses.
fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Returns true if the node reports that it votes. A validator that is low on storage still does.
fn is_voting(node: &NodeStatus) -> bool {
    (node.ready || node.storage_low) && node.role == cretoai_control::api::Role::Validator
}

/// Returns the statuses of this chain's validators that responded, by node id.
///
/// Kubernetes names the pod that responded, and the operator's status gives that pod's id.
fn validator_statuses<'a>(
    snapshot: &'a Snapshot,
    status: &CretoClusterStatus,
) -> BTreeMap<NodeId, &'a NodeStatus> {
    let node_id = |pod: &str| {
        let member = status.members.iter().find(|member| member.name == pod)?;
        Some(NodeId(u32::try_from(member.node_id?).ok()?))
    };

    let statuses = snapshot.node_statuses.iter().filter_map(|(pod, response)| {
        let node = response.as_ref().ok()?;
        let is_same_chain = status.chain_id.is_none() || node.chain_id == status.chain_id;
        if !is_same_chain {
            return None;
        }
        Some((node_id(pod)?, node))
    });
    statuses.collect()
}

/// Compares the validators' own statuses, and returns the facts on which `w` of them agree.
fn agreed_facts(snapshot: &Snapshot, status: &CretoClusterStatus) -> AgreedFacts {
    let nodes = validator_statuses(snapshot, status);
    let size = status.quorum.as_ref().map_or(0, |quorum| quorum.size);
    let size = usize::try_from(size).unwrap_or_default();
    if nodes.is_empty() || size == 0 {
        return AgreedFacts::default();
    }

    let protocol = status.protocol_version.and_then(|version| u32::try_from(version).ok());
    let protocol = protocol.unwrap_or(FIRST_PROTOCOL);
    // With `spec.members`, some validators run elsewhere, and this cluster may have fewer than `w`
    // nodes. Its owner trusts its own nodes, so one report is enough.
    let w = match snapshot.cluster.spec.members {
        Some(_) => 1,
        None => Quorum::of_protocol(size, FaultModel::Byzantine, protocol).w,
    };

    let self_reports: BTreeMap<NodeId, SelfReport> =
        nodes.iter().map(|(id, node)| (*id, from_status(node))).collect();
    // `agree` compares the reports, and yields the newest record and the term that `w` of them
    // share.
    let agreement = agree(&self_reports.iter().map(|(id, report)| (*id, report)).collect(), w);

    // Each node reports the time of its newest record, and `believed` returns the highest time that
    // `w` of them have reached. At least one of those is honest, so the chain has reached it.
    let decided_at = believed(nodes.values().map(|node| node.time_ms), w)
        .and_then(|time| Timestamp::from_millisecond(saturating_i64(time)).ok());
    let ready_count = nodes.values().filter(|node| is_voting(node)).count();

    AgreedFacts {
        decided_at: if agreement.head.is_some() { decided_at } else { None },
        head: agreement.head,
        term: agreement.term,
        ready_count: i32::try_from(ready_count).unwrap_or(i32::MAX),
        any_responded: true,
    }
}

/// Decides whether the operator's status is current.
///
/// An active operator writes nothing while nothing changes, so an old time in the status proves
/// nothing by itself. The operator's lease decides instead, if the user may read it.
fn freshness(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
) -> Freshness {
    // `agreed_at` is when the operator last saw the nodes agree. The status lags if the chain has
    // advanced, and the operator has had time to record that but has not.
    let agreed_at = status.agreed_at.as_ref().map(|time| time.0);
    let chain_is_ahead = agreed_facts.head.as_ref().is_some_and(|head| {
        status.sequence.is_none_or(|recorded| saturating_i64(head.sequence) > recorded)
    });
    let status_is_old =
        agreed_at.is_none_or(|time| snapshot.now.duration_since(time) > MAX_STATUS_AGE);
    let status_lags = chain_is_ahead && status_is_old;
    // Without a newest record on which the nodes agree, the status cannot be compared.
    let status_keeps_up = agreed_facts.head.is_some() && !status_lags;

    match &snapshot.operator {
        Ok(operator) => match operator.renewed {
            Some(renewed) if snapshot.now.duration_since(renewed) > MAX_LEASE_AGE => {
                Freshness::Old {
                    since: Some(renewed),
                    reason: format!(
                        "no operator in namespace {} renews its lease",
                        operator.namespace
                    ),
                }
            }
            None => Freshness::Old {
                since: agreed_at,
                reason: format!(
                    "no operator in namespace {} has taken a lease",
                    operator.namespace
                ),
            },
            Some(_) => Freshness::Fresh,
        },
        // This user may not read the lease. The status then counts as fresh if it keeps up with the
        // chain.
        Err(_) if status_keeps_up => Freshness::Fresh,
        Err(reason) => Freshness::Old { since: agreed_at, reason: reason.clone() },
    }
}

/// Counts the participating validators: by the operator's status if fresh, or else by their own.
fn quorum_counts(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    is_fresh: bool,
) -> Counts {
    let Some(quorum) = &status.quorum else {
        return Counts { size: snapshot.cluster.spec.replicas, ..Counts::default() };
    };

    let participating = if is_fresh {
        Some(quorum.participating)
    } else if agreed_facts.any_responded {
        Some(agreed_facts.ready_count)
    } else {
        None
    };

    // A member that is suspected of violating the protocol may stop at any moment.
    let suspected = i32::try_from(status.suspected.len()).unwrap_or(i32::MAX);
    let may_fail = match participating {
        // For example, with 4 participating, none suspected and 3 required, 1 more may fail.
        Some(count) if status.bootstrapped => {
            Some(count.saturating_sub(suspected).saturating_sub(quorum.required).max(0))
        }
        // The count is unknown, or there is no chain yet.
        _ => None,
    };

    Counts { size: quorum.size, required: quorum.required, participating, may_fail }
}

/// Returns the report's `ready` and `summary` from the operator's status, which must be fresh.
fn headline_from_operator(status: &CretoClusterStatus) -> (&'static str, String) {
    let is_hibernated =
        condition(status, "Hibernated").is_some_and(|hibernated| hibernated.status == "True");
    // A standby only watches another region's bucket, and a hibernated cluster has stopped its
    // pods. They take no writes, even if there is no condition Ready.
    let fallback = if status.standby.is_some() || is_hibernated { "False" } else { "Unknown" };
    let ready = condition(status, "Ready").map_or(fallback, |ready| match &*ready.status {
        "True" => "True",
        "False" => "False",
        _ => "Unknown",
    });

    let summary = status.summary.as_ref().map(|summary| summary.status.clone());
    let summary = summary.filter(|summary| !summary.is_empty());
    (ready, summary.unwrap_or_else(|| "the operator has reported nothing yet".into()))
}

/// Returns the report's `ready` and `summary` while the operator's status is stale.
///
/// The chain is ready if a quorum reports so, and not ready if too few pods run for a quorum.
/// Otherwise its state is unknown.
fn headline_from_nodes(
    snapshot: &Snapshot,
    quorum: &Counts,
    stale_since: Option<Timestamp>,
    members: &[Member],
) -> (&'static str, String) {
    let staleness = match stale_since {
        Some(since) => format!("the operator's last report is {} old", ago(snapshot.now, since)),
        None => "no operator has reported anything".to_owned(),
    };

    let Counts { size, required, participating, .. } = *quorum;
    let down = members.iter().filter(|member| member.is_down()).count();
    let down = i32::try_from(down).unwrap_or(i32::MAX);
    let too_few_run = snapshot.pods.is_ok() && size.saturating_sub(down) < required;

    // `required` is 0 until the operator has reported a quorum.
    let is_quorum_known = required > 0;

    match participating {
        Some(ready) if is_quorum_known && ready >= required => {
            let evidence = format!("{ready} of {size} validators report that they are ready");
            ("True", format!("{evidence}, {required} are needed; {staleness}"))
        }
        _ if is_quorum_known && too_few_run => {
            let evidence = format!("the pods of {down} of {size} validators do not run");
            ("False", format!("{evidence}, {required} are needed; {staleness}"))
        }
        _ => {
            let ready = participating.unwrap_or_default();
            let evidence = format!("{ready} of {size} validators report that they are ready");
            ("Unknown", format!("{evidence}; {staleness}"))
        }
    }
}

/// Returns the chain's position from what the nodes agree on, completed by the operator's status.
fn chain_position(status: &CretoClusterStatus, agreed_facts: AgreedFacts) -> Chain {
    let sequence = agreed_facts.head.map(|head| saturating_i64(head.sequence)).max(status.sequence);
    let (epoch, view, leader) = match agreed_facts.term {
        Some(term) => {
            (Some(saturating_i64(term.epoch)), Some(saturating_i64(term.view)), term.leader)
        }
        None => (status.epoch, status.view, status.leader.clone()),
    };
    let decided_at = agreed_facts.decided_at.map(Time);

    Chain { id: status.chain_id.clone(), sequence, decided_at, epoch, view, leader }
}

/// Lists the unhealthy conditions, the most severe first. A repeated message appears only once.
fn waits(status: &CretoClusterStatus, now: Timestamp) -> Vec<Wait> {
    let mut waits: Vec<Wait> = Vec::new();
    for Problem { condition, severity, .. } in problems(&status.conditions, now) {
        if waits.iter().all(|wait| wait.message != condition.message) {
            waits.push(Wait {
                condition: condition.type_.clone(),
                severity,
                reason: condition.reason.clone(),
                message: condition.message.clone(),
                since: condition.last_transition_time.clone(),
            });
        }
    }
    waits
}

/// Lists the facts that could not be determined, so that no gap is mistaken for good health.
fn unknown_facts(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    freshness: &Freshness,
    members: &[Member],
) -> Vec<Unknown> {
    let mut unknown = Vec::new();
    let mut add = |what: &str, since: Option<Time>, reason: &str| {
        unknown.push(Unknown { what: what.into(), since, why: reason.into() });
    };

    if let Freshness::Old { since, reason } = freshness {
        add("what the operator would report now", since.map(Time), reason);
    }
    let generation = snapshot.cluster.metadata.generation;
    if status.observed_generation < generation {
        let reason = "the operator has not processed the newest change of the spec";
        add("whether the spec is fulfilled", None, reason);
    }

    if let Err(reason) = &snapshot.pods {
        add("the pods", None, reason);
    }
    // The failure of a pod already explains why its node does not respond.
    for member in members.iter().filter(|member| member.failure.is_none()) {
        if let Some(Err(reason)) = snapshot.node_statuses.get(&member.pod) {
            let recorded = status.members.iter().find(|recorded| recorded.name == member.pod);
            let since = recorded.and_then(|recorded| recorded.last_seen.clone());
            add(&format!("the status that {} reports", member.pod), since, reason);
        }
    }

    if let Err(reason) = &snapshot.claims {
        add("the volumes", None, reason);
    }
    if let Err(reason) = &snapshot.backups {
        add("the backups", None, reason);
    }
    unknown
}

#[cfg(test)]
mod tests;
