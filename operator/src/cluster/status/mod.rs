//! Derives `CretoCluster.status` from what a reconcile has observed and done, without any I/O.
//!
//! This is the last step of a reconcile before the status is written. [`derive()`] covers the
//! chain, that is, the validators and the gateway in front of them. The module `components` adds
//! backups, archiving and credentials, and [`escalate`] repeats their problems in the general
//! conditions.
//!
//! A single node may lie, so facts about the chain come from [`cretoai_roster::agree`] alone. With
//! too few reports the last agreed facts stay, and `agreedAt` shows their age. Every condition has
//! a reason from [`Reason`] and a message that names the pods and the next step. The summary
//! sentence, which people read first, is derived from the conditions alone.
//!
//! Validators, also called members, are the nodes that vote on the ledger's records, and the
//! gateway serves its clients. A reconcile has one of three results:
//!
//! - It has observed the cluster, planned and applied steps: `derive`.
//! - The spec is invalid, so nothing was observed: `for_invalid_spec`.
//! - The API server could not be read: `after_failed_observation`.

mod admission;
pub(crate) mod archiving;
mod columns;
pub(crate) mod components;
mod conditions;
pub(crate) mod credentials;
mod degraded;
mod domains;
mod escalation;
mod facts;
mod findings;
mod hibernation;
mod keys;
pub(crate) mod outcome;
mod progressing;
mod quorum;
mod ready;
mod reason;
mod safeguards;
mod spec;
mod storage;
mod transitions;

pub use conditions::{find, has, since};
pub use escalation::{awaits_credentials, escalate};
pub use reason::condition_status;
pub use reason::{Reason, condition};
pub use transitions::transitions;

use crate::{
    cluster::{
        apply::ApplyResult,
        members::MemberState,
        plan::{Assessment, Stage},
    },
    failure::Failure,
    names::label_selector,
    spec::{Cluster, placement},
};
use columns::quorum_column;
use conditions::{MAX_MESSAGE, MAX_SENTENCE, conditions, sentence};
use cretoai_crds::{CretoClusterStatus, ImageStatus, QuorumStatus};
use cretoai_types::MAX_MEMBERS;
use facts::{candidate_status, keep_keys, member_status, restored, update_agreed_facts};
use findings::findings;
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::{SignedDuration, Timestamp},
};
use progressing::kstatus_conditions;
use reason::Finding;

/// Agreed facts younger than this remain valid although the latest observation has failed.
const MAX_FACT_AGE: SignedDuration = SignedDuration::from_secs(30);

/// The maximum length of `status.imageHistory`, as in the CRD.
const IMAGE_HISTORY: usize = 8;

/// The further conditions that become Unknown while the spec is invalid.
///
/// A stale True would claim, for example, that the gateways have dropped a client that the same
/// edit removed. The conditions that record a past event, such as the preflight check or a proven
/// violation, stay as they are. So does RecoveryFileCurrent, whose reason keeps nodes from deleting
/// old records until a person has saved a new backup key.
const EVALUATED_FROM_SPEC: [&str; 16] = [
    condition::ADMITTED,
    condition::QUERIES,
    condition::WITNESSED,
    condition::HISTORY,
    condition::CREDENTIALS,
    condition::TOKENS,
    condition::CERTIFICATE,
    condition::KEYS,
    condition::FAILURE_DOMAINS,
    condition::MONITORED,
    condition::ROUTED,
    condition::PRUNING,
    condition::SEARCH,
    condition::HISTORY_COMPLETE,
    condition::FILLING,
    condition::HOSTS,
];

/// Returns the status of the chain after a reconcile, given the plan's `assessment` and the result
/// of its steps.
///
/// It starts from the previous status, so whatever this reconcile could not observe is kept.
#[must_use]
pub fn derive(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    now: Timestamp,
) -> CretoClusterStatus {
    let previous = &cluster.status;
    let participation = &assessment.participation;
    let genesis = assessment.identity.as_ref().and_then(|identity| identity.genesis.as_deref());
    let mut status = previous.clone();
    status.observed_generation = Some(cluster.generation);

    // The genesis is the signed file that starts the chain, and its hash is the chain's ID.
    if let Some(genesis) = genesis {
        status.bootstrapped = true;
        status.bootstrap_version =
            assessment.bootstrap_version.clone().or(status.bootstrap_version);
        status.chain_id = Some(genesis.genesis.chain_id().to_string());
        status.restored = genesis.genesis.origin.as_ref().and_then(restored);
    }
    // The safeguards record the protections that are in force, such as encrypted backups, so that a
    // later spec cannot give one up by leaving a field out.
    if status.bootstrapped {
        status.safeguards = Some(cluster.safeguards.clone());
    }
    update_agreed_facts(&mut status, participation, now);

    let quorum = update_members(&mut status, previous, assessment, now);
    status.owners.clone_from(&assessment.owners);
    status.selector = Some(label_selector(&cluster.names.selector()));

    update_images(&mut status, assessment);
    status.protocol_version = assessment.protocol.map(i64::from);
    status.storage = storage::summarise(&assessment.storage, previous.storage.as_ref());
    status.updated_replicas = Some(to_i32(assessment.updated));
    // A pod template is proven once it is known to work. This dates the first one since then. It
    // keeps its value until the StatefulSet controller has seen the newest template.
    if !assessment.stateful_set_pending {
        status.unproven_since = assessment.unproven_since.and_then(time);
    }
    update_volumes(&mut status, cluster, assessment, now);
    // These stay in use if a later spec has an invalid affinity.
    status.accepted_affinities = placement::accepted(&cluster.spec);
    status.api.clone_from(&assessment.gateway);
    // Once `spec.hibernate` has stopped all pods, this names the last record, for a restore.
    status.chain_end = hibernation::chain_end(cluster, assessment);

    // The conditions depend on the fields above, and the summary depends on the conditions.
    let findings = findings(cluster, assessment, applied, &status, now);
    status.conditions = conditions(&previous.conditions, findings, cluster.generation, now);
    hibernation::start_deadline(cluster, &mut status.conditions, now);
    // `hibernation` counts the pods that have yet to stop. A standby has no chain on purpose, and
    // waits for a restore. Neither will become ready, so the condition Ready is removed.
    let is_hibernated = assessment.hibernation == Some(0) && applied.errors.is_empty();
    if assessment.is_standby_ready || is_hibernated {
        // Helm and Flux take a resource for unfinished unless Ready is True or absent.
        set(&mut status, condition::READY, None, now);
    }
    // Sets the condition Admitted if the API server has rejected a request for good.
    admission::report(
        &mut status,
        &previous.conditions,
        admission::of_chain(assessment, applied),
        now,
    );

    let history = storage::history(&status.members);
    set(&mut status, condition::HISTORY_COMPLETE, history, now);
    set(&mut status, condition::SEARCH, storage::search(&assessment.storage), now);
    set(&mut status, condition::FILLING, storage::filling(cluster, &assessment.storage), now);

    status.summary = Some(columns::summary(&status, &quorum, participation));
    status.quorum = Some(quorum);
    status
}

/// Converts a count to the integer type of the CRD.
fn to_i32(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Updates `status.members` and the fields that follow from it, and returns `status.quorum`.
///
/// The list has the validators, and then the candidates, pods that are to become validators. Of `n`
/// validators `f` may be faulty, and `q` must sign each record. It assumes that `status.sequence`
/// is up to date, because each member's lag counts from it.
fn update_members(
    status: &mut CretoClusterStatus,
    previous: &CretoClusterStatus,
    assessment: &Assessment,
    now: Timestamp,
) -> QuorumStatus {
    let participation = &assessment.participation;
    let mut quorum = QuorumStatus {
        size: to_i32(participation.quorum.n),
        required: to_i32(participation.quorum.q),
        participating: to_i32(participation.participating()),
        fault_tolerance: to_i32(participation.quorum.f),
    };

    // A restarted operator that reaches no node knows only the validators of the genesis, and not
    // those of later epochs (periods with one set of keys). The previous status knows better.
    let last_known_quorum = if assessment.lacks_epochs { previous.quorum.as_ref() } else { None };
    if let Some(known) = last_known_quorum {
        quorum = QuorumStatus { participating: quorum.participating, ..known.clone() };
    }

    status.members = participation
        .members
        .iter()
        .map(|member| member_status(member, previous, status.sequence, now))
        .collect();
    // The CRD limits the length of the list. The validators of all owners may fill it.
    let capacity = MAX_MEMBERS.saturating_sub(status.members.len());
    let candidates = assessment.membership.candidates.iter().take(capacity);
    status.members.extend(
        candidates.map(|candidate| candidate_status(candidate, previous, status.sequence, now)),
    );
    if last_known_quorum.is_some() {
        keep_keys(&mut status.members, &previous.members);
        status.suspected.clone_from(&previous.suspected);
    } else {
        status.replicas = Some(to_i32(participation.ours().count()));
    }

    // Stopped nodes report nothing, so the validators that are suspected of violating the protocol
    // stay as they were.
    if assessment.hibernation.is_some() {
        status.suspected.clone_from(&previous.suspected);
        // Otherwise the members would count as long absent when they resume.
        for member in &mut status.members {
            member.absent_since = None;
            member.message = None;
        }
    }

    quorum
}

/// Updates the image that all nodes run, and the history of images, each with the newest version of
/// the chain's protocol that it supports.
fn update_images(status: &mut CretoClusterStatus, assessment: &Assessment) {
    let participation = &assessment.participation;

    // Record the image once all nodes run it. A cluster whose spec names no image keeps this one.
    let all_participate =
        participation.ours().all(|member| member.state == MemberState::Participating);
    // A returning validator has a new pod that has not participated (voted on the newest records)
    // for long enough yet. The image is settled once the StatefulSet's controller has observed it.
    let is_rollout_over = assessment.outdated.is_empty() && assessment.returning.is_empty();
    if assessment.stage == Stage::Bootstrapped
        && all_participate
        && is_rollout_over
        && let Some(image) = &assessment.settled_image
    {
        status.image = Some(image.clone());
        status.image_version = facts::image_version(participation);
    }

    // The image moves to the end of the history, and the oldest entries make room.
    if let Some((image, protocol)) =
        assessment.settled_image.as_ref().zip(assessment.supported_protocol)
    {
        let history = &mut status.image_history;
        history.retain(|entry| entry.image != *image);
        history.push(ImageStatus { image: image.clone(), protocol_version: protocol.into() });
        history.drain(..history.len().saturating_sub(IMAGE_HISTORY));
    }
}

/// Updates the size and the claims of the volumes, and since when volumes wait to be expanded.
fn update_volumes(
    status: &mut CretoClusterStatus,
    cluster: &Cluster,
    assessment: &Assessment,
    now: Timestamp,
) {
    let previous = &cluster.status;
    status.storage_size.clone_from(&assessment.volume_size);
    status.outdated_claims.clone_from(&assessment.outdated_claims);

    status.ungrown_since = if assessment.awaiting_expansion.is_empty() {
        None
    } else if previous.observed_generation == Some(cluster.generation) {
        previous.ungrown_since.clone().or(Some(Time(now)))
    } else {
        // The wait for larger volumes restarts with each generation of the spec.
        Some(Time(now))
    };
}

/// Returns the status of a cluster that was not observed, such as one with an invalid spec.
///
/// The facts are kept. The conditions that depend on the spec report `reason` and `message`.
#[must_use]
pub fn for_invalid_spec(
    previous: &CretoClusterStatus,
    generation: i64,
    reason: Reason,
    message: &str,
    now: Timestamp,
) -> CretoClusterStatus {
    let mut status = previous.clone();
    status.observed_generation = Some(generation);
    let finding = |kind, status| Finding { kind, status, reason, message: message.to_string() };
    let progressing = finding(condition::PROGRESSING, "False");

    // These are Reconciling and Stalled. Without them, Helm and Flux would consider this generation
    // finished because the previous one was.
    let mut findings = Vec::from(kstatus_conditions(&progressing));
    findings.extend([
        finding(condition::READY, "Unknown"),
        finding(condition::QUORUM, "Unknown"),
        progressing,
        finding(condition::DEGRADED, "True"),
    ]);

    // No backup is created for an invalid spec.
    let has_backups = find(&previous.conditions, condition::BACKUP).is_some();
    findings.extend(has_backups.then(|| finding(condition::BACKUP, "False")));
    // `place` names the bucket, and is empty once the archiver has been removed.
    let archive = previous.archive.as_ref().filter(|archive| !archive.place.is_empty());
    findings.extend(archive.map(|_| finding(condition::ARCHIVING, "Unknown")));
    for kind in EVALUATED_FROM_SPEC {
        findings.extend(find(&previous.conditions, kind).map(|_| finding(kind, "Unknown")));
    }
    status.conditions = conditions(&previous.conditions, findings, generation, now);

    let mut summary = previous.summary.clone().unwrap_or_default();
    if let Some(quorum) = &status.quorum {
        summary.quorum = quorum_column(&status.conditions, quorum.required);
    }
    // The other conditions are of an earlier generation, and one of them may say that it is paused.
    summary.status = cut(message, MAX_SENTENCE);
    status.summary = Some(summary);
    status
}

/// Returns the status after a failure to read from the API server.
///
/// Such a failure says nothing about the chain. So the facts are kept, and Ready and
/// QuorumAvailable become Unknown only once the facts are old.
#[must_use]
pub fn after_failed_observation(
    previous: &CretoClusterStatus,
    failure: &Failure,
    now: Timestamp,
) -> CretoClusterStatus {
    let mut status = previous.clone();
    let finding = |kind, status| Finding {
        kind,
        status,
        reason: Reason::ReconcileFailed,
        message: failure.message.clone(),
    };

    let is_progressing = has(&previous.conditions, condition::PROGRESSING, "True");
    let mut findings = vec![finding(condition::PROGRESSING, condition_status(is_progressing))];
    let is_fresh = |Time(time): &Time| now.duration_since(*time) < MAX_FACT_AGE;
    if !previous.agreed_at.as_ref().is_some_and(is_fresh) {
        findings.push(finding(condition::READY, "Unknown"));
        findings.push(finding(condition::QUORUM, "Unknown"));
    }

    // Nothing was done for a newer generation.
    let generation = previous.observed_generation.unwrap_or_default();
    status.conditions = conditions(&previous.conditions, findings, generation, now);
    // Only a permanent rejection by the API server has a reason.
    if failure.reason.is_some() {
        admission::report(&mut status, &previous.conditions, failure.rejection(), now);
    }

    let mut summary = previous.summary.clone().unwrap_or_default();
    if let Some(quorum) = &status.quorum {
        summary.quorum = quorum_column(&status.conditions, quorum.required);
    }
    summary.status = sentence(&status.conditions);
    status.summary = Some(summary);
    status
}

/// Sets the condition `kind` to a status, a reason and a message, or removes it if `finding` is
/// `None`.
pub fn set(
    status: &mut CretoClusterStatus,
    kind: &str,
    finding: Option<(&str, &str, String)>,
    now: Timestamp,
) {
    let new = finding.map(|(value, reason, message)| Condition {
        type_: kind.into(),
        status: value.into(),
        reason: reason.into(),
        message: cut(&message, MAX_MESSAGE),
        observed_generation: status.observed_generation,
        last_transition_time: since(&status.conditions, kind, value, now),
    });

    // A condition keeps its position, so that an unchanged status compares equal.
    let position = status.conditions.iter().position(|condition| condition.type_ == kind);
    let end = status.conditions.len();
    let replaced = position.map_or(end..end, |index| index..index + 1);
    status.conditions.splice(replaced, new);
}

fn time(unix_ms: u64) -> Option<Time> {
    Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok().map(Time)
}

/// Truncates `text` to `limit` characters, and marks a truncation with an ellipsis.
fn cut(text: &str, limit: usize) -> String {
    if text.chars().count() <= limit {
        text.to_string()
    } else {
        text.chars().take(limit.saturating_sub(3)).chain("...".chars()).collect()
    }
}

/// Returns true if the chain accepts writes, no change is under way, and nothing is wrong.
#[must_use]
pub fn is_healthy_and_settled(status: &CretoClusterStatus) -> bool {
    let desired = [
        (condition::READY, "True"),
        (condition::RECONCILING, "False"),
        (condition::STALLED, "False"),
        (condition::DEGRADED, "False"),
    ];
    desired.iter().all(|(kind, desired)| has(&status.conditions, kind, desired))
}

/// Returns true if the operator cannot proceed without help: a change has stalled, its reads or
/// writes fail, or a key does not match the chain.
#[must_use]
pub fn is_stuck(status: &CretoClusterStatus) -> bool {
    let has_failed = find(&status.conditions, condition::PROGRESSING)
        .is_some_and(|condition| condition.reason == Reason::ReconcileFailed.as_str());
    has_failed
        || has(&status.conditions, condition::STALLED, "True")
        || has(&status.conditions, condition::KEYS, "False")
}

/// Returns the status without the fields that change with every record, and without messages.
///
/// Comparing two such statuses shows whether a change is worth an immediate write.
#[must_use]
pub fn without_noise(status: &CretoClusterStatus) -> CretoClusterStatus {
    let mut status = status.clone();
    status.sequence = None;
    status.agreed_at = None;
    if let Some(archive) = &mut status.archive {
        archive.sequence = None;
        archive.archived_until = None;
        archive.lag_seconds = None;
    }
    for member in &mut status.members {
        member.sequence = None;
        member.lag = None;
        member.last_seen = None;
        member.message = None;
        member.first_sequence = None;
    }
    for condition in &mut status.conditions {
        condition.message.clear();
    }
    if let Some(summary) = &mut status.summary {
        summary.status.clear();
    }
    status
}

#[cfg(test)]
mod tests;
