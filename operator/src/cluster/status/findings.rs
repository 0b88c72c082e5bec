//! Collects the conditions about the chain for one reconcile.
//!
//! A [`Finding`] is a condition without its transition time. Most have a module of their own. This
//! one calls them in order, because some build on others: Ready on QuorumAvailable, and Degraded on
//! Progressing.
//!
//! The `Assessment` has what the plan of this reconcile has found, and the `ApplyResult` what came
//! of its steps. `cluster.status` is the previous status.

use super::{
    degraded::{degraded, suspicion},
    domains::failure_domains,
    hibernation,
    keys::keys,
    progressing::{kstatus_conditions, progressing},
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

/// Returns the chain's conditions. `after` is the new status without its conditions.
pub(super) fn findings(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    after: &CretoClusterStatus,
    now: Timestamp,
) -> Vec<Finding> {
    // `quorum` says whether enough validators vote. `steady` keeps that True for some seconds if
    // nodes have merely missed a poll.
    let quorum = steady(quorum(assessment), &assessment.participation, &cluster.status, now);

    // While a restore replaces a chain that has lost its quorum, the operator fences it, that is,
    // refuses its clients. That overrides Ready, and also Progressing unless a step has failed.
    let fenced = fenced(cluster, assessment, after);
    let ready = fenced.clone().unwrap_or_else(|| ready(assessment, &quorum));
    // A new ledger also refuses writes until a person has saved its backup key.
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

    // A validator is suspected if the chain holds proof that it violated the protocol.
    let suspicion = suspicion(assessment, &after.suspected);
    let progressing = match fenced {
        Some(fenced) if applied.errors.is_empty() => {
            Finding { kind: condition::PROGRESSING, status: "True", ..fenced }
        }
        _ => progressing(cluster, assessment, applied, after, now),
    };
    let degraded = degraded(assessment, applied, &suspicion, &progressing);
    // Unsafe settings that an upgrade has kept degrade the cluster until the spec states them.
    let degraded = safeguards::report_undecided(cluster, degraded);
    // These two repeat Progressing for Helm and Flux.
    let [reconciling, stalled] = kstatus_conditions(&progressing);

    // The preflight check measures the network, disks and clocks before the chain starts. Later
    // there is no finding, so the condition stays as it is.
    let preflight = assessment.preflight.as_ref().map(|preflight| Finding {
        kind: condition::PREFLIGHT,
        status: condition_status(preflight.passed()),
        reason: match preflight {
            // Lost datagrams can stop the chain, so they come first.
            Preflight { lost: true, .. } => Reason::DatagramsLost,
            Preflight { slow: true, .. } => Reason::DiskSlow,
            Preflight { off: true, .. } => Reason::ClockOff,
            Preflight { incomplete: true, .. } => Reason::NotMeasured,
            _ => Reason::AsExpected,
        },
        message: preflight.message.clone(),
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
    // Hibernation (`spec.hibernate`) stops all pods on purpose. Such a cluster must not look
    // broken, so some findings are rewritten. Others are dropped, which keeps their previous
    // conditions.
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

/// Returns the conditions that say whether the optional objects in the spec, for monitoring and
/// routing, work. The chain is healthy without them.
fn optional(cluster: &Cluster, assessment: &Assessment) -> [Finding; 2] {
    OPTIONAL.map(|(kind, api, unavailable, disabled_message)| {
        let objects = resources::optional(cluster).into_iter();
        let requested: Vec<String> = objects
            .filter(|(key, is_requested)| *is_requested && key.kind.optional_api() == Some(api))
            .map(|(key, _)| key.to_string())
            .collect();

        let (status, reason, message) = match assessment.unavailable.get(api) {
            _ if requested.is_empty() => ("False", Reason::NotAsked, disabled_message.to_string()),
            Some(message) => ("False", unavailable, message.clone()),
            None => ("True", Reason::AsExpected, requested.join(" and ")),
        };
        Finding { kind, status, reason, message }
    })
}
