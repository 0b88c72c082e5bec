//! Collects the conditions of the chain, each with its reason and a message that names the next
//! step.

use super::{
    degraded::{degraded, suspicion},
    domains::failure_domains,
    hibernation,
    keys::keys,
    progressing::{for_tools, progressing},
    quorum::quorum,
    ready::{fenced, ready, steady},
    reason::{Finding, Reason, condition, condition_status},
    safeguards, spec,
};
use crate::{
    cluster::{apply::ApplyResult, plan::Assessment, preflight::Preflight},
    resources::{self, GATEWAY_API, MONITORING_API},
    spec::Cluster,
};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::jiff::Timestamp;

/// The findings of a pass. `after` is its status without its conditions.
pub(super) fn findings(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    after: &CretoClusterStatus,
    now: Timestamp,
) -> Vec<Finding> {
    let quorum = steady(quorum(assessment), &assessment.participation, &cluster.status, now);
    let fenced = fenced(cluster, assessment, after);
    let ready = fenced.clone().unwrap_or_else(|| ready(assessment, &quorum));
    let ready = safeguards::hold_ready(cluster, assessment, ready);
    let paused = Finding {
        kind: condition::PAUSED,
        status: condition_status(cluster.spec.paused),
        reason: if cluster.spec.paused { Reason::PausedBySpec } else { Reason::Running },
        message: if cluster.spec.paused {
            "spec.paused is true: the operator only reports status, and backups are suspended"
                .to_string()
        } else {
            "reconciliation is active".to_string()
        },
    };
    let suspicion = suspicion(assessment, &after.suspected);
    let progressing = match fenced.filter(|_| applied.errors.is_empty()) {
        Some(fenced) => Finding { kind: condition::PROGRESSING, status: "True", ..fenced },
        None => progressing(cluster, assessment, applied, after, now),
    };
    let degraded = degraded(assessment, applied, &suspicion, &progressing);
    let degraded = safeguards::report_undecided(cluster, degraded);
    let [reconciling, stalled] = for_tools(&progressing);
    let preflight = assessment.preflight.as_ref().map(|found| Finding {
        kind: condition::PREFLIGHT,
        status: condition_status(found.passed()),
        reason: match found {
            // This one can stop the chain, so it comes first.
            Preflight { lost: true, .. } => Reason::DatagramsLost,
            Preflight { slow: true, .. } => Reason::DiskSlow,
            Preflight { off: true, .. } => Reason::ClockOff,
            _ => Reason::AsExpected,
        },
        message: found.message.clone(),
    });
    let findings = [
        ready,
        quorum,
        progressing,
        degraded,
        keys(cluster, assessment, &applied.errors),
        suspicion,
        paused,
        reconciling,
        stalled,
        failure_domains(cluster, assessment),
        hibernation::finding(cluster, assessment),
        spec::warning(cluster, assessment, applied, after),
    ];
    let findings = findings.into_iter().chain(optional(cluster, assessment)).chain(preflight);
    findings
        .filter_map(|finding| {
            hibernation::adjust(cluster, assessment, &applied.errors, finding, now)
        })
        .collect()
}

/// The conditions about optional objects. Each has the objects' API, the reason if the objects are
/// not as the spec asks, and the message if the spec asks for none.
const OPTIONAL: [(&str, &str, Reason, &str); 2] = [
    (
        condition::MONITORED,
        MONITORING_API,
        Reason::MonitoringUnavailable,
        "spec.monitoring is off; the operator's Helm chart can enable monitoring for all clusters",
    ),
    (condition::ROUTED, GATEWAY_API, Reason::RouteUnavailable, "spec.api.service.route is not set"),
];

/// Whether the optional objects that the spec asks for do their work. A chain is well without them.
fn optional(cluster: &Cluster, assessment: &Assessment) -> [Finding; 2] {
    OPTIONAL.map(|(kind, api, unavailable, unasked)| {
        let objects = resources::optional(cluster).into_iter();
        let asked: Vec<String> = objects
            .filter(|(key, asked)| *asked && key.kind.optional_api() == Some(api))
            .map(|(key, _)| key.to_string())
            .collect();
        let (status, reason, message) = match assessment.unavailable.get(api) {
            _ if asked.is_empty() => ("False", Reason::NotAsked, unasked.to_string()),
            Some(why) => ("False", unavailable, why.clone()),
            None => ("True", Reason::AsExpected, asked.join(" and ")),
        };
        Finding { kind, status, reason, message }
    })
}
