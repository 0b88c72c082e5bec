//! How a cluster is: a pure function of what was read.
//!
//! The rule: nothing old is told as if it were so now. What the operator wrote counts while the
//! operator acts; else the nodes' own words do, and the account says since when what is not known.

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

/// An operator that renewed its lease within this time acts. It renews it every 3 s, and another
/// one may take it after 15 s.
const ACTS: SignedDuration = SignedDuration::from_secs(20);
/// An operator that acts writes the status of a chain that moves more often than this.
const WRITES: SignedDuration = SignedDuration::from_secs(60);

/// How a cluster is.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusReport {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether the chain takes payloads: True, False or Unknown.
    pub ready: &'static str,
    /// One sentence that says so.
    pub summary: String,
    /// The validators that count, and those that may still go.
    pub quorum: Counts,
    /// The chain.
    pub chain: Chain,
    /// The validators, and pods that are to become validators.
    pub members: Vec<Member>,
    /// The newest verified backup, or why there is none.
    pub backup: String,
    /// The volumes.
    pub storage: String,
    /// The validators' keys.
    pub keys: String,
    /// The operator.
    pub operator: String,
    /// The validators' release, if it is older than the operator's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older_release: Option<String>,
    /// The operator's waits and complaints, the worst first.
    pub waits: Vec<Wait>,
    /// The facts that are not known, and since when.
    pub unknown: Vec<Unknown>,
    /// The commands to type next.
    pub next: Vec<Step>,
}

impl StatusReport {
    /// Whether the only next step is to do nothing.
    pub fn has_nothing_to_do(&self) -> bool {
        self.next == [Step::nothing()]
    }
}

/// Numbers of validators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// All.
    pub size: i32,
    /// Those that a decision needs.
    pub required: i32,
    /// Those that take part, if that is known.
    pub participating: Option<i32>,
    /// Those that may still fail or lie before nothing becomes final.
    pub may_fail: Option<i32>,
}

/// Facts of the chain that `w` nodes say alike.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Chain {
    /// Its id.
    pub id: Option<String>,
    /// The newest sequence.
    pub sequence: Option<i64>,
    /// When that was decided.
    pub decided_at: Option<Time>,
    /// The epoch.
    pub epoch: Option<i64>,
    /// The view.
    pub view: Option<i64>,
    /// The view's leader.
    pub leader: Option<String>,
}

/// Something that the operator waits for or complains of.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Wait {
    /// The condition's type.
    pub condition: String,
    /// How serious it is.
    pub severity: Severity,
    /// Its reason.
    pub reason: String,
    /// Its sentence.
    pub message: String,
    /// Since when it is so.
    pub since: Time,
}

/// Something that is not known.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Unknown {
    /// What.
    pub what: String,
    /// Since when, if it was known before.
    pub since: Option<Time>,
    /// Why.
    pub why: String,
}

/// Whether the operator's word is of now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It is.
    Fresh,
    /// It is not, or nobody knows.
    Old {
        /// Since when.
        since: Option<Timestamp>,
        /// Why.
        why: String,
    },
}

/// The facts that the nodes report alike.
#[derive(Debug, Default)]
struct AgreedFacts {
    head: Option<Head>,
    term: Option<Term>,
    decided: Option<Timestamp>,
    /// Validators that say that they are ready.
    ready: i32,
    /// Whether any node answered.
    any: bool,
}

/// The account of a cluster.
pub fn status_report(snapshot: &Snapshot) -> StatusReport {
    let status = snapshot.cluster.status.clone().unwrap_or_default();
    let agreed_facts = agreed_facts(snapshot, &status);
    let word = word(snapshot, &status, &agreed_facts);
    let fresh = word == Freshness::Fresh;
    let members = member::members(snapshot, &status, &agreed_facts, fresh);
    let quorum = counts(snapshot, &status, &agreed_facts, fresh);
    let (ready, summary) = headline(snapshot, &status, &quorum, &word, &members);
    let waits = waits(&status, snapshot.now);
    let unknown = unknown(snapshot, &status, &word, &members);
    let mut status_report = StatusReport {
        namespace: snapshot.cluster.namespace().unwrap_or_default(),
        name: snapshot.cluster.name_any(),
        ready,
        summary,
        quorum,
        chain: chain(&status, agreed_facts),
        members,
        backup: facts::backup(snapshot, &status),
        storage: facts::storage(snapshot, status.storage.as_ref().filter(|_| fresh)),
        keys: facts::keys(snapshot, &status),
        operator: facts::operator(snapshot),
        older_release: facts::older_release(snapshot, &status),
        waits,
        unknown,
        next: Vec::new(),
    };
    status_report.next = advice::steps(snapshot, &status_report, &word);
    status_report
}

/// The condition `kind`.
pub fn condition<'a>(status: &'a CretoClusterStatus, kind: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.type_ == kind)
}

/// Time since `then`, as kubectl writes it.
pub fn ago(now: Timestamp, then: Timestamp) -> String {
    let seconds = now.duration_since(then).as_secs().max(0);
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Whether a node says that it votes.
fn votes(answer: &NodeStatus) -> bool {
    (answer.ready || answer.storage_low) && answer.role == cretoai_control::api::Role::Validator
}

/// The facts that the validators report alike. Kubernetes names their pods, and the operator their
/// ids.
fn agreed_facts(snapshot: &Snapshot, status: &CretoClusterStatus) -> AgreedFacts {
    let id = |pod: &str| {
        let member = status.members.iter().find(|member| member.name == pod)?;
        Some(NodeId(u32::try_from(member.node_id?).ok()?))
    };
    let answers = snapshot.node_statuses.iter().filter_map(|(pod, answer)| {
        let answer = answer.as_ref().ok()?;
        let ours = status.chain_id.is_none() || answer.chain_id == status.chain_id;
        ours.then_some((id(pod)?, answer))
    });
    let node_statuses: BTreeMap<NodeId, &NodeStatus> = answers.collect();
    let size = status.quorum.as_ref().map_or(0, |quorum| quorum.size);
    let size = usize::try_from(size).unwrap_or_default();
    if node_statuses.is_empty() || size == 0 {
        return AgreedFacts::default();
    }
    let protocol = status.protocol_version.and_then(|it| u32::try_from(it).ok()).unwrap_or(1);
    // In a chain of several owners, an owner may have fewer than w nodes. It believes its own.
    let w = match snapshot.cluster.spec.members {
        Some(_) => 1,
        None => Quorum::of_protocol(size, FaultModel::Byzantine, protocol).w,
    };
    let self_reports: BTreeMap<NodeId, SelfReport> =
        node_statuses.iter().map(|(id, answer)| (*id, from_status(answer))).collect();
    let agreement = agree(&self_reports.iter().map(|(id, said)| (*id, said)).collect(), w);
    // At least one of w nodes is honest, so that the chain is at least as new as all of them say.
    let decided = believed(node_statuses.values().map(|answer| answer.time_ms), w)
        .and_then(|time| Timestamp::from_millisecond(number(time)).ok());
    AgreedFacts {
        decided: decided.filter(|_| agreement.head.is_some()),
        head: agreement.head,
        term: agreement.term,
        ready: i32::try_from(node_statuses.values().filter(|answer| votes(answer)).count())
            .unwrap_or(i32::MAX),
        any: true,
    }
}

/// Whether the operator's word is of now. An operator that acts writes nothing while nothing
/// changes, so that an old time in the status alone proves nothing; its lease does.
fn word(snapshot: &Snapshot, status: &CretoClusterStatus, agreed_facts: &AgreedFacts) -> Freshness {
    let agreed = status.agreed_at.as_ref().map(|time| time.0);
    let moved = agreed_facts
        .head
        .as_ref()
        .is_some_and(|head| status.sequence.is_none_or(|known| number(head.sequence) > known));
    let quiet = agreed.is_none_or(|time| snapshot.now.duration_since(time) > WRITES);
    match &snapshot.operator {
        Ok(operator) => match operator.renewed {
            Some(renewed) if snapshot.now.duration_since(renewed) > ACTS => Freshness::Old {
                since: Some(renewed),
                why: format!("no operator in namespace {} renews its lease", operator.namespace),
            },
            None => Freshness::Old {
                since: agreed,
                why: format!("no operator in namespace {} has taken a lease", operator.namespace),
            },
            Some(_) => Freshness::Fresh,
        },
        // This user may not read the lease. The status then counts as fresh if it keeps up with the
        // chain.
        Err(_) if agreed_facts.head.is_some() && !(moved && quiet) => Freshness::Fresh,
        Err(why) => Freshness::Old { since: agreed, why: why.clone() },
    }
}

fn counts(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    agreed_facts: &AgreedFacts,
    fresh: bool,
) -> Counts {
    let Some(quorum) = &status.quorum else {
        return Counts { size: snapshot.cluster.spec.replicas, ..Counts::default() };
    };
    let participating = if fresh { Some(quorum.participating) } else { None };
    let participating = participating.or_else(|| agreed_facts.any.then_some(agreed_facts.ready));
    // A suspected member may stop at any moment.
    let suspected = i32::try_from(status.suspected.len()).unwrap_or(i32::MAX);
    let may_fail = participating
        .filter(|_| status.bootstrapped)
        .map(|there| there.saturating_sub(suspected).saturating_sub(quorum.required).max(0));
    Counts { size: quorum.size, required: quorum.required, participating, may_fail }
}

fn headline(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    quorum: &Counts,
    word: &Freshness,
    members: &[Member],
) -> (&'static str, String) {
    let Freshness::Old { since, .. } = word else {
        let is_hibernated =
            condition(status, "Hibernated").is_some_and(|found| found.status == "True");
        let absent = if status.standby.is_some() || is_hibernated { "False" } else { "Unknown" };
        let ready = condition(status, "Ready").map_or(absent, |ready| match &*ready.status {
            "True" => "True",
            "False" => "False",
            _ => "Unknown",
        });
        let told = status.summary.as_ref().map(|summary| summary.status.clone());
        let told = told.filter(|told| !told.is_empty());
        return (ready, told.unwrap_or_else(|| "the operator has reported nothing yet".into()));
    };
    let silence = match since {
        Some(since) => format!("the operator's last report is {} old", ago(snapshot.now, *since)),
        None => "no operator has reported anything".to_owned(),
    };
    let Counts { size, required, participating, .. } = quorum;
    let away = members.iter().filter(|member| member.is_down()).count();
    let away = i32::try_from(away).unwrap_or(i32::MAX);
    match participating {
        Some(there) if there >= required && *required > 0 => {
            let told = format!("{there} of {size} validators report that they are ready");
            ("True", format!("{told}, {required} are needed; {silence}"))
        }
        _ if *required > 0 && snapshot.pods.is_ok() && size.saturating_sub(away) < *required => {
            let told = format!("the pods of {away} of {size} validators do not run");
            ("False", format!("{told}, {required} are needed; {silence}"))
        }
        there => {
            let there = there.unwrap_or_default();
            let told = format!("{there} of {size} validators report that they are ready");
            ("Unknown", format!("{told}; {silence}"))
        }
    }
}

fn chain(status: &CretoClusterStatus, agreed_facts: AgreedFacts) -> Chain {
    let sequence = agreed_facts.head.map(|head| number(head.sequence)).max(status.sequence);
    let (epoch, view, leader) = match agreed_facts.term {
        Some(term) => (Some(number(term.epoch)), Some(number(term.view)), term.leader),
        None => (status.epoch, status.view, status.leader.clone()),
    };
    let decided_at = agreed_facts.decided.map(Time);
    Chain { id: status.chain_id.clone(), sequence, decided_at, epoch, view, leader }
}

/// The problems among the conditions, the worst first. A message that several repeat appears once.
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

fn unknown(
    snapshot: &Snapshot,
    status: &CretoClusterStatus,
    word: &Freshness,
    members: &[Member],
) -> Vec<Unknown> {
    let mut unknown = Vec::new();
    let mut add = |what: &str, since: Option<Time>, why: &str| {
        unknown.push(Unknown { what: what.into(), since, why: why.into() });
    };
    if let Freshness::Old { since, why } = word {
        add("what the operator would report now", since.map(Time), why);
    }
    let generation = snapshot.cluster.metadata.generation;
    if status.observed_generation < generation {
        let why = "the operator has not processed the newest change of the spec";
        add("whether the spec is fulfilled", None, why);
    }
    if let Err(why) = &snapshot.pods {
        add("the pods", None, why);
    }
    for member in members.iter().filter(|member| member.failure.is_none()) {
        if let Some(Err(why)) = snapshot.node_statuses.get(&member.pod) {
            let known = status.members.iter().find(|known| known.name == member.pod);
            let since = known.and_then(|known| known.last_seen.clone());
            add(&format!("the status that {} reports", member.pod), since, why);
        }
    }
    if let Err(why) = &snapshot.claims {
        add("the volumes", None, why);
    }
    if let Err(why) = &snapshot.backups {
        add("the backups", None, why);
    }
    unknown
}

#[cfg(test)]
mod tests;
