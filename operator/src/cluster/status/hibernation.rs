//! The conditions of a hibernating cluster: it is not ready, and nothing is wrong with it.

use super::reason::{Finding, Reason, condition, truth};
use crate::cluster::{apply::StepError, plan::Plan, validate::Cluster};
use std::sync::Arc;

/// The condition Hibernated.
pub(super) fn finding(cluster: &Cluster, plan: &Plan) -> Finding {
    let (reason, message) = match plan.hibernation {
        Some(0) => (
            Reason::Hibernated,
            "hibernated: all pods are stopped and the volumes are kept; set spec.hibernate to \
             false to resume"
                .to_owned(),
        ),
        Some(pods) => {
            (Reason::Hibernating, format!("hibernating: waiting for {pods} pods to stop"))
        }
        // This reason makes the next pass stop the nodes.
        None if plan.is_drained => {
            (Reason::Hibernating, "hibernating: the archive has all records".to_owned())
        }
        None if cluster.drains() => (
            Reason::WaitingForArchive,
            "clients are refused, and the nodes stop once the archive has all records; see \
             ContinuousArchiving, or remove spec.backup.continuous to stop them now"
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
    plan: &Plan,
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
        return Some(Finding { kind: found.kind, status, ..finding(cluster, plan) });
    }
    let Some(pods) = plan.hibernation else { return Some(found) };
    let status = match found.kind {
        condition::BYZANTINE | condition::FAILURE_DOMAINS => return None,
        condition::KEYS if found.status != "False" => return None,
        // While a step fails, the pods may still be serving.
        _ if !errors.is_empty() => return Some(found),
        condition::READY | condition::QUORUM | condition::DEGRADED | condition::STALLED => "False",
        condition::PROGRESSING | condition::RECONCILING => truth(pods > 0),
        _ => return Some(found),
    };
    Some(Finding { kind: found.kind, status, ..finding(cluster, plan) })
}
