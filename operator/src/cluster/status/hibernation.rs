//! The conditions of a hibernating cluster: it is not ready, and nothing is wrong with it.

use super::reason::{Finding, Reason, condition, truth};
use crate::cluster::{apply::StepError, plan::Assessment, validate::Cluster};
use std::sync::Arc;

/// The value of `status.chainEnd`. There is one only if the chain has stopped for good, and the
/// archive has every record that the validators reported.
pub(super) fn chain_end(cluster: &Cluster, assessment: &Assessment) -> Option<String> {
    let (spec, status) = (&cluster.spec, &cluster.status);
    let is_stopped = assessment.hibernation == Some(0) && spec.members.is_none();
    let backup = spec.backup.as_ref().filter(|backup| is_stopped && backup.continuous.is_some())?;
    let archive = status.archive.as_ref().filter(|it| it.place == backup.destination.place())?;
    let sequence = archive.sequence.filter(|archived| Some(*archived) >= status.sequence)?;
    Some(format!("{}:{sequence}", status.chain_id.as_ref()?))
}

/// The condition Hibernated.
pub(super) fn finding(cluster: &Cluster, assessment: &Assessment) -> Finding {
    let (reason, message) = match assessment.hibernation {
        Some(0) => {
            let stopped = "hibernated: all pods are stopped and the volumes are kept; set \
                           spec.hibernate to false to resume";
            let end = chain_end(cluster, assessment);
            let end = end.map(|end| format!(", or restore with --end {end}"));
            (Reason::Hibernated, format!("{stopped}{}", end.unwrap_or_default()))
        }
        Some(pods) => {
            (Reason::Hibernating, format!("hibernating: waiting for {pods} pods to stop"))
        }
        // This reason makes the next pass stop the nodes.
        None if assessment.is_drained => {
            (Reason::Hibernating, "hibernating: the archive has all records".to_owned())
        }
        None if cluster.drains() => (
            Reason::WaitingForArchive,
            "clients are refused, and the nodes stop once the archive has all records and the \
             client list; see ContinuousArchiving, or remove spec.backup.continuous to stop them \
             now"
            .to_owned(),
        ),
        None if cluster.spec.hibernate => (
            Reason::Running,
            "spec.hibernate takes effect once the chain exists and the operator can act".to_owned(),
        ),
        None => (Reason::Running, "spec.hibernate is false".to_owned()),
    };
    let status = truth(reason == Reason::Hibernated);
    Finding { kind: condition::HIBERNATED, status, reason, message }
}

/// `found` as it applies during hibernation. `None` keeps the condition as it was, because only
/// running nodes can change it.
pub(super) fn adjust(
    cluster: &Cluster,
    assessment: &Assessment,
    errors: &[Arc<StepError>],
    found: Finding,
) -> Option<Finding> {
    if cluster.drains() && !cluster.spec.paused && errors.is_empty() {
        let status = match found.kind {
            condition::READY | condition::STALLED => "False",
            condition::DEGRADED if found.reason == Reason::GatewayNotReady => "False",
            condition::PROGRESSING | condition::RECONCILING => "True",
            _ => return Some(found),
        };
        return Some(Finding { kind: found.kind, status, ..finding(cluster, assessment) });
    }
    let Some(pods) = assessment.hibernation else { return Some(found) };
    let status = match found.kind {
        condition::BYZANTINE | condition::FAILURE_DOMAINS => return None,
        condition::KEYS if found.status != "False" => return None,
        // While a step fails, the pods may still be serving.
        _ if !errors.is_empty() => return Some(found),
        condition::READY | condition::QUORUM | condition::DEGRADED | condition::STALLED => "False",
        condition::PROGRESSING | condition::RECONCILING => truth(pods > 0),
        _ => return Some(found),
    };
    Some(Finding { kind: found.kind, status, ..finding(cluster, assessment) })
}
