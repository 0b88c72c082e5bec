//! Reads the reports of the archiver's and the history reader's pods from a reconcile's snapshot.
//!
//! The archiver uploads each new record to the backup destination, a bucket; [`Lag`] turns its
//! reports into the status. The history reader serves old records from that bucket, and its
//! condition HistoryAvailable is derived here. After the destination has changed, an earlier one is
//! the source from which the history has to be copied.
//!
//! The snapshot has all that this reconcile has read, including the pods' HTTP responses. Each pod
//! has annotations that say what it was started with, so that outdated pods can be left out:
//! `INPUTS` is a digest of its Secrets, `LOCATION` is its destination, and `SOURCE` is its source.

use super::lag::{ArchiverObservation, Lag, Report};
use crate::{
    cluster::{
        Finding, destinations,
        plan::components::Component,
        snapshot::{Snapshot, running_ip},
        status::{condition, outcome::Outcome},
    },
    failure::Failure,
    job::start_failure,
    resources::{
        Key, Kind,
        backup::{
            deployments::{ANCHORS_STATUS_PATH, HISTORY_STATUS_PATH, INPUTS, selector},
            environment::SOURCE,
            jobs::LOCATION,
        },
    },
    spec::Cluster,
};
use anyhow::Context;
use cretoai_client::api::NodeStatus;
use cretoai_control::archiver::ARCHIVER_STATUS_PATH;
use cretoai_crds::{Backup, Destination};
use kube::ResourceExt;

/// Returns the state of continuous archiving after a check, if the spec enables it. `before` is the
/// state after the previous check.
pub(in crate::cluster::status) fn assess(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
    before: Option<&Lag>,
) -> Option<Lag> {
    let (backup, spec) = cluster.spec.backup.as_ref().zip(cluster.continuous())?;
    // Before the chain exists, no archiver runs, and the observation stays empty.
    let observed =
        cluster.status.chain_id.as_ref().map(|_| archivers(cluster, backup, snapshot, outcome));
    let observed = observed.unwrap_or_default();
    let has_history = observed.has_history;
    let location = backup.destination.location();
    let mut lag = Lag::new(cluster, (spec, location), before, observed, snapshot.now);

    // The status lists the destinations that hold records. The present one joins that list once it
    // has a record, and the source leaves it once it is copied. The next earlier one is then the
    // source.
    let is_archived = lag.status.sequence.is_some();
    let destination_list =
        destinations::updated(&snapshot.due.destinations, backup, is_archived, has_history);
    if let Some(source) = destinations::source(&destination_list, backup) {
        lag.await_history(&source.location());
    }
    lag.status.destinations = destination_list;
    Some(lag)
}

/// Returns why the Deployment `name` cannot create a pod, such as an exceeded quota.
pub(in crate::cluster::status) fn replica_failure(
    snapshot: &Snapshot,
    name: String,
) -> Option<Failure> {
    let deployment = snapshot.object(&Key { kind: Kind::Deployment, name }).ok()??;
    let mut conditions = deployment.pointer("/status/conditions")?.as_array()?.iter();
    let failure =
        conditions.find(|found| found["type"] == "ReplicaFailure" && found["status"] == "True")?;
    Some(Failure::of_creation("the pod", failure["message"].as_str()?))
}

/// Collects the reports of the archiver's current pods, and the first reason why one may not work.
fn archivers(
    cluster: &Cluster,
    backup: &Backup,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
) -> ArchiverObservation {
    // If the pods could not be listed, the plan reports that error.
    let mut pods = snapshot.pods(&selector(&cluster.names, "archiver")).unwrap_or_default();
    // A pod with outdated Secrets must not hide that its replacement fails, so pods are filtered by
    // `inputs`, the digest of the current Secrets. A paused cluster replaces no pod, so there any
    // digest counts, as it does if the current one is unknown.
    let inputs =
        if cluster.spec.paused { None } else { outcome.assessment.archiver_inputs.as_ref() };
    pods.retain(|pod| {
        pod.metadata.deletion_timestamp.is_none()
            && (inputs.is_none() || pod.annotations().get(INPUTS) == inputs)
            && pod.annotations().get(LOCATION) == Some(&backup.destination.location())
    });

    let cause = outcome
        .error(Component::Archiver)
        .or_else(|| outcome.error(Component::ArchiverKey))
        .or_else(|| {
            replica_failure(snapshot, cluster.names.archiver()).map(|failure| failure.message)
        })
        .or_else(|| pods.iter().copied().find_map(start_failure));
    // This says why old records do not expire from the bucket as the spec asks.
    let note = outcome.assessment.expiry_note.clone();
    let history = history(cluster, snapshot, outcome);
    let mut observed =
        ArchiverObservation { cause, note, history, ..ArchiverObservation::default() };

    let known_destinations = &snapshot.due.destinations;
    let source = destinations::source(known_destinations, backup).map(Destination::location);
    for pod in pods.into_iter().filter(|pod| running_ip(pod).is_some()) {
        let report = snapshot.report::<Report>(pod, ARCHIVER_STATUS_PATH);
        // `None` means that the pod's image has no such route, which counts as an error here.
        match report.and_then(|report| report.context("404 Not Found")) {
            Ok(report) => {
                // A pod that is being replaced reports on the previous source.
                observed.has_history |=
                    report.history_received && pod.annotations().get(SOURCE) == source.as_ref();
                observed.reports.push(report);
            }
            Err(error) => {
                observed.cause.get_or_insert(format!("the archiver does not respond: {error}"));
            }
        }

        // Anchors are hashes of the chain that witnesses cosign. If another earlier destination
        // waits behind the source, it may have a longer log of them, which a new anchor would fork.
        // The archiver signs none then, so its report does not count.
        if let Ok(report) = snapshot.report(pod, ANCHORS_STATUS_PATH)
            && !destinations::has_later_source(known_destinations, backup)
        {
            observed.anchors.extend(report);
        }
    }
    observed
}

/// Returns the condition HistoryAvailable. It stays until a reader that was switched off is gone.
///
/// The arms are tried in order: the reader's objects could not be written, the reader is switched
/// off, it is not meant to run now, its pods could not be listed, and last the pods' reports.
fn history(cluster: &Cluster, snapshot: &Snapshot, outcome: &Outcome<'_>) -> Option<Finding> {
    let is_desired = cluster.continuous()?.history.is_some();
    let was_reported = cluster.condition(condition::HISTORY).is_some();
    if !is_desired && !was_reported {
        return None;
    }

    let pods = snapshot.pods(&selector(&cluster.names, "history"));
    Some(match (outcome.error(Component::History), pods) {
        (Some(error), _) => evaluate(&[], Some(error)),
        _ if !is_desired && cluster.spec.paused => {
            ("Unknown", "Paused", "the reader stays while spec.paused is set".into())
        }
        _ if !is_desired => return None,
        _ if cluster.spec.api.is_none() => {
            ("False", "NoGateway", "only a gateway serves history; remove spec.api.disabled".into())
        }
        // The reader runs the image of the nodes, so it cannot start before that is known.
        _ if !cluster.serves_history() => {
            ("Unknown", "NotRunning", "no node has reported its image yet".into())
        }
        _ if cluster.hibernates() => ("Unknown", "NotRunning", "the cluster hibernates".into()),
        (_, Err(error)) => evaluate(&[], Some(error.to_string())),
        (_, Ok(mut pods)) => {
            pods.retain(|pod| {
                pod.annotations().get(INPUTS) == outcome.assessment.history_inputs.as_ref()
            });
            let reports =
                pods.iter().filter_map(|pod| snapshot.report(pod, HISTORY_STATUS_PATH).ok()?);
            let cause =
                replica_failure(snapshot, cluster.names.history()).map(|failure| failure.message);
            let cause = cause.or_else(|| pods.iter().copied().find_map(start_failure));
            evaluate(&Vec::from_iter(reports), cause)
        }
    })
}

/// Returns HistoryAvailable for the readers' reports, which have the format of a node's status. One
/// ready reader suffices. `cause` explains the failure if no reader reports.
fn evaluate(reports: &[NodeStatus], cause: Option<String>) -> Finding {
    if let Some(report) = reports.iter().find(|report| report.ready) {
        // A ready reader uses `waiting_for` to name a gap in the archive.
        let mut ready = reports.iter().filter(|report| report.ready);
        if let Some(report) = ready.find(|report| !report.waiting_for.is_empty()) {
            return ("False", "RecordsMissing", report.waiting_for.clone());
        }
        return (
            "True",
            "ReaderReady",
            format!("the reader has the archive from sequence {} on", report.first),
        );
    }

    let cause = reports.first().map(|report| report.waiting_for.clone()).or(cause);
    ("False", "ReaderUnavailable", cause.unwrap_or_else(|| "no reader responds".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_ready_reader_suffices_and_otherwise_its_error_is_shown() {
        let failing = NodeStatus { waiting_for: "no backup".into(), ..NodeStatus::default() };
        let reports = [failing, NodeStatus { ready: true, ..NodeStatus::default() }];
        assert_eq!(evaluate(&reports, None).0, "True");
        assert_eq!(
            evaluate(&reports[..1], None),
            ("False", "ReaderUnavailable", "no backup".into())
        );
        assert_eq!(evaluate(&[], Some("quota".into())).2, "quota");
    }

    #[test]
    fn hole_that_a_ready_reader_reports_makes_history_unavailable() {
        let ready = NodeStatus { ready: true, ..NodeStatus::default() };
        let reports = [ready.clone(), NodeStatus { waiting_for: "records 3 to 5".into(), ..ready }];
        assert_eq!(evaluate(&reports, None), ("False", "RecordsMissing", "records 3 to 5".into()));
    }
}
