//! Applies the steps of one plan in order. A step that has failed waits for its backoff, and one
//! that cannot be undone is preceded by a fresh read of the CretoCluster.

use super::{ClusterRef, read::reload, report::publish};
use crate::{
    cluster::{
        apply::{self, ApplyResult, Notice, StepError},
        context::Context,
        observe::Observation,
        plan::{Plan, Step},
        status::Reason,
    },
    spec::Cluster,
};
use std::{sync::Arc, time::Instant};
use tracing::{debug, info, warn};

/// Returns true if a step cannot be undone, so that the spec has to be read again before it.
const fn is_irreversible(step: &Step) -> bool {
    matches!(
        step,
        Step::CreateGenesis(_)
            | Step::SignGenesis(_)
            | Step::KeepGenesis(_)
            // Where several owners (organizations) share the chain, these two hand this owner's
            // signature to the others. It cannot be taken back, and whoever has enough signatures
            // can submit the reconfiguration.
            | Step::RequestSignatures(_)
            | Step::SignReconfiguration(_)
            // With `goes`, the object will be deleted together with the CretoCluster.
            | Step::SetRetention { goes: true, .. }
            | Step::ExpandVolume { .. }
            | Step::ReplacePod { .. }
            | Step::Reconfigure(_)
    )
}

/// Reads the CretoCluster again. Returns true if it is gone or invalid, or asks for something else
/// than `planned_for`, the version from which the steps were planned.
async fn has_spec_changed(
    context: &Context,
    cluster_ref: &ClusterRef,
    planned_for: &Cluster,
) -> Result<bool, kube::Error> {
    let newest = reload(context, cluster_ref).await?;
    // The protocol version is requested by an annotation, which does not change the generation.
    let desired = |cluster: &Cluster| (cluster.generation, cluster.protocol);
    Ok(newest.is_none_or(|newest| desired(&newest) != desired(planned_for)))
}

/// Applies the steps of a plan in order.
///
/// A step that fails is retried with a backoff, and its error is part of the result. The remaining
/// steps are dropped if the CretoCluster turns out to have changed.
pub(super) async fn apply_steps(
    context: &Context,
    cluster_ref: &ClusterRef,
    observation: &Observation,
    plan: &Plan,
) -> Result<ApplyResult, kube::Error> {
    let cluster = cluster_ref.name.as_str();
    let namespace = cluster_ref.namespace.as_str();
    let mut errors = Vec::new();
    let mut prerequisite_failed = false;
    let mut has_reconfigured = false;
    let mut eviction_waits = None;

    for step in &plan.steps {
        // No node is restarted while an object that its pod is created from or guarded by cannot be
        // applied. Nor is one restarted after a reconfiguration in the same reconcile: that changes
        // who votes, and the plan judged by the old validators that the node can be spared. No
        // other step is held back.
        if step.restarts_a_node() && (prerequisite_failed || has_reconfigured) {
            continue;
        }

        // A step whose backoff lasts is not tried, and counts as failed with its last error.
        let subject = step.subject();
        let backoff_error = context
            .states
            .of(&cluster_ref.uid, |state| state.backoff_error(&subject, Instant::now()));
        if let Some(error) = backoff_error {
            prerequisite_failed |= step.precedes_replacement();
            errors.push(error);
            continue;
        }

        has_reconfigured |= matches!(step, Step::Reconfigure(_));
        if is_irreversible(step)
            && has_spec_changed(context, cluster_ref, &observation.view.cluster).await?
        {
            info!(cluster, namespace, %step, "the CretoCluster changed; observing again");
            break;
        }

        let result = apply::apply(&context.client, observation, step).await;
        let outcome = if result.is_ok() { "ok" } else { "error" };
        context.metrics.steps.with_label_values(&[step.name(), outcome]).inc();

        match result {
            Ok(notice) => {
                if matches!(step, Step::AdmitLearners { .. }) {
                    // This repeats in every reconcile until the learners, which are nodes that
                    // follow the chain without a vote, have joined.
                    debug!(cluster, namespace, %step, "done");
                } else {
                    info!(cluster, namespace, %step, "done");
                }
                context.states.of(&cluster_ref.uid, |state| state.record_success(&subject));
                // The Event is published at once, because the rest of the reconcile may fail.
                if let Some(notice) = notice {
                    publish_step_notice(context, cluster_ref, notice).await;
                }
            }
            // The PodDisruptionBudget forbids an eviction for now. That is a wait, not a failure.
            Err(error @ StepError::Fenced { .. }) => {
                info!(cluster, namespace, %step, %error, "waits");
                eviction_waits = Some(error.to_string());
            }
            Err(error) => {
                prerequisite_failed |= step.precedes_replacement();
                let error = Arc::new(error);
                let is_new_error = context.states.of(&cluster_ref.uid, |state| {
                    state.record_failure(&subject, Arc::clone(&error), Instant::now())
                });
                if is_new_error {
                    warn!(cluster, namespace, %step, %error, "step failed; retrying");
                }
                errors.push(error);
            }
        }
    }

    // `retries` is a flag for the status, not a count, and failed steps are retried either way.
    // While it is true, the status shows the errors as a change in progress. It turns false once a
    // step has been failing for a minute, and the change then counts as stalled.
    let (retries, operator_conflict) = context.states.of(&cluster_ref.uid, |state| {
        let now = Instant::now();
        let is_stuck =
            plan.steps.iter().any(|step| state.has_failed_for_long(&step.subject(), now));
        (!is_stuck, state.conflict())
    });
    Ok(ApplyResult { errors, retries, eviction_waits, operator_conflict })
}

/// Publishes the Event of a step. If the step has reverted another operator's write, that is also
/// remembered, so that the status can report a conflict that repeats.
async fn publish_step_notice(context: &Context, cluster_ref: &ClusterRef, notice: Notice) {
    if notice.reason == Reason::OperatorConflict.as_str() {
        context.states.of(&cluster_ref.uid, |state| state.record_conflict(&notice.note));
    }
    publish(context, cluster_ref, notice).await;
}
