//! The reconcile function of the CretoBackup controller: observe, plan, apply, then write the
//! status.
//!
//! A CretoBackup asks for one backup of a CretoCluster's chain (its ledger) in a bucket. It goes
//! through these stages, and each reconcile makes at most one step:
//!
//! 1. **Pending.** It waits until the cluster can be backed up, and until the cluster's earlier
//!    CretoBackups have ended, because only one runs at a time.
//! 2. **Running.** An upload Job copies the records from one node, a pod of the cluster, to the
//!    bucket.
//! 3. **Verifying.** A second Job reads the backup back and checks it. That Job may also prune,
//!    that is, remove outdated backups from the bucket.
//! 4. **Completed.** The CretoBackups of the pruned backups are deleted, and the final status is
//!    written.
//!
//! Stages 2 and 3 are one attempt. If either Job fails, the next attempt begins at stage 2, and
//! after a few attempts the backup is **Failed**. The stage is derived from the Jobs in each
//! reconcile.
//!
//! A *halt* is a reason why the backup cannot go on, for now or for good, and becomes the message
//! in its status. A backup fails once it has been Pending, or a step or a Job of it has been stuck,
//! for six hours (`plan::MAX_WAIT`), so that it does not hold up the later ones for ever.

use super::{
    apply::{StepError, apply, delete_backups, upload},
    observe::{chain, list_jobs, observe, upload_progress},
    plan::{self, Plan, Step},
    progress::Next,
    status::{self, Outcome},
};
use crate::{
    api,
    cluster::{
        backups::{COMPLETED, FAILED, is_unfinished},
        context::{Context, ReconcileError, catch_panic},
    },
    failure::Failure,
    names::Names,
    resources::backup::jobs::{self, JobBuilder},
    spec::Cluster,
    subresource::apply_status,
};
use cretoai_crds::{CretoBackup, CretoBackupStatus, CretoCluster, Destination};
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Resource, ResourceExt,
    core::DeserializeGuard,
    runtime::{
        controller::Action,
        events::{Event, EventType},
    },
};
use std::sync::Arc;
use tracing::warn;

/// Reconciles one CretoBackup.
///
/// # Errors
/// Fails if a request to the API server fails, or if the reconcile panics.
pub async fn reconcile(
    cached: Arc<DeserializeGuard<CretoBackup>>,
    context: Arc<Context>,
) -> Result<Action, ReconcileError> {
    catch_panic(reconcile_backup(&cached, &context)).await
}

/// Requeues a backup whose reconcile failed.
pub fn on_error(
    backup: Arc<DeserializeGuard<CretoBackup>>,
    error: &ReconcileError,
    context: Arc<Context>,
) -> Action {
    warn!(backup = backup.name_any(), %error, "reconcile failed");
    Action::requeue(context.settings.timing.reconcile_backup)
}

/// Advances an unfinished backup by one step, or cleans up after a finished one.
async fn reconcile_backup(
    cached: &DeserializeGuard<CretoBackup>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let client = &context.client;
    let namespace = cached.namespace().unwrap_or_default();
    let backups: Api<DeserializeGuard<CretoBackup>> = Api::namespaced(client.clone(), &namespace);
    // The cache may lack the status that the last reconcile wrote, so read the backup again. If it
    // is gone or cannot be parsed, there is nothing to do until it changes.
    let backup = backups.get_opt(&cached.name_any()).await?.and_then(|backup| backup.0.ok());
    let Some(backup) = backup else { return Ok(Action::await_change()) };

    if !is_unfinished(&backup) {
        // Kubernetes removes a finished Job after its TTL. A leftover is a Job that the operator
        // suspended to stop an injected sidecar: it never finishes, so it is deleted here. The Jobs
        // hold the backup's result until the final status is stored, so none is deleted before.
        let jobs = list_jobs(client, &namespace, &backup.name_any()).await?;
        for job in jobs.iter().filter(|job| plan::is_leftover(&backup, job)) {
            api::delete_job(client, &namespace, job).await?;
        }
        return Ok(Action::await_change());
    }

    let clusters: Api<DeserializeGuard<CretoCluster>> = Api::namespaced(client.clone(), &namespace);
    let cluster = clusters.get_opt(&backup.spec.cluster).await?;
    let cluster_uid = cluster.as_ref().and_then(ResourceExt::uid);
    let now = context.clock.now();

    // `outcome` collects all that the status is derived from. `validate` returns the cluster with
    // its bucket and chain ID, or a halt, such as for a cluster that is missing or paused.
    let mut outcome = Outcome::default();
    match plan::validate(&backup, cluster) {
        Err(halt) => outcome.plan.halt = Some(halt),
        Ok(target) => {
            if let Err(error) = advance(context, &backup, &target, now, &mut outcome).await {
                outcome.failure = Some(reportable_failure(error, &outcome.plan)?);
            }
        }
    }

    let status = status::derive(&backup, outcome, now);
    if backup.status.as_ref() != Some(&status) {
        write_status(context, &backup, &status).await?;
        // The CretoCluster's reconcile reports on its backups too, but checks them only at
        // intervals, and is skipped while nothing changes. These two calls make its next run happen
        // in full and check the backups. They follow the write, so that it finds the new status.
        if let Some(uid) = cluster_uid {
            context.checks.invalidate_backups(&uid);
            context.changes.record(&namespace, &backup.spec.cluster);
        }
    }

    // A backup that completes deletes old failed CretoBackups in its last step. One that fails does
    // it here, or they would pile up while every backup fails.
    if status.phase.as_deref() == Some(FAILED)
        && let Err(error) = delete_old_failures(context, &namespace, &backup.spec.cluster).await
    {
        warn!(%error, "older failed CretoBackups stay until another one ends");
    }

    // Requeue even after the final status, to delete the leftover Jobs. The controller ignores
    // changes of the status, so that write triggers no reconcile.
    Ok(Action::requeue(context.settings.timing.reconcile_backup))
}

/// Returns the failure to write into the status, or else the error with which the reconcile fails.
///
/// Other backups wait for this one, so a lasting problem has to reach the status. There it counts
/// as waiting, which fails the backup after six hours. An error that is returned is only logged and
/// retried, without a limit.
///
/// A problem is lasting if a node or a key is missing, or if the API server would reject the same
/// request again, as for a quota or a missing permission. The exception is the last step, the
/// deletion of old CretoBackups: this backup is already verified then, and must not fail over it.
fn reportable_failure(error: StepError, plan: &Plan) -> Result<Failure, ReconcileError> {
    let error = match error {
        StepError::Unavailable(message) => return Ok(message.into()),
        StepError::Api(error) => error,
    };

    let failure = Failure::of_request(&error);
    let is_rejection = failure.reason.is_some();
    let is_final_step = matches!(plan.step, Some(Step::DeleteBackups(_)));
    if is_rejection && !is_final_step { Ok(failure) } else { Err(error.into()) }
}

/// Deletes the failed CretoBackups of `cluster`, apart from the newest few.
async fn delete_old_failures(
    context: &Context,
    namespace: &str,
    cluster: &str,
) -> kube::Result<()> {
    let client = &context.client;
    let all = api::list_backups(client, &Names::new(namespace, cluster)).await?;
    // `expired` selects the CretoBackups of pruned backups and the old failed ones. With an empty
    // list, only the latter remain.
    let none_pruned: &[String] = &[];
    delete_backups(client, namespace, &plan::expired(&all, none_pruned)).await
}

/// Observes the Jobs, plans, and applies the one step that follows.
///
/// The results go into `outcome` and not into the return value, so that the caller still has the
/// plan for the status if its step fails.
async fn advance(
    context: &Context,
    backup: &CretoBackup,
    (cluster, destination, chain_id): &(Cluster, Destination, String),
    now: Timestamp,
    outcome: &mut Outcome,
) -> Result<(), StepError> {
    let name = &backup.name_any();
    let owner = jobs::owner(name, &backup.uid().unwrap_or_default());
    // `JobBuilder::new` makes the CretoCluster the owner of the Jobs, and names them after it.
    // These Jobs belong to the CretoBackup instead.
    let builder = JobBuilder {
        name,
        owner,
        ..JobBuilder::new(cluster, &context.settings, destination, chain_id)
    };

    let snapshot = observe(&context.client, cluster, name, now).await?;
    outcome.plan = plan::plan(backup, &builder, &snapshot);

    // The work of these Jobs has ended, but an injected sidecar keeps their pods running.
    for job in &outcome.plan.lingering {
        api::stop_sidecars(&context.client, &cluster.names.namespace, job).await;
    }
    if let Some(step) = &outcome.plan.step {
        apply(context, &builder, step).await?;
    } else if let (Some(attempts), None) = (&outcome.plan.attempts, &outcome.plan.halt) {
        // The plan has no step and no halt. Only two of the remaining cases need the nodes, which
        // are polled for them now.
        match &attempts.next {
            // No Job is running, and an attempt is due: choose a node, and create the upload Job.
            // `control` is the key with which the operator authenticates to the nodes.
            Next::Upload { .. } => {
                let (observation, nodes) = chain(context, cluster).await?;
                let planned = plan::upload(&observation.view, &nodes, &attempts.uploads);
                outcome.started =
                    Some(upload(context, &builder, planned, observation.control).await?);
            }
            // An upload Job is running: ask its node how far it has read, for the status.
            Next::Uploads { node } => {
                outcome.progress = upload_progress(context, cluster, node).await
            }
            // The verification Job is running, and there is only waiting to do. In every other
            // stage the plan has a step or a halt.
            _ => {}
        }
    }
    Ok(())
}

/// Writes the status, and an Event if the backup has ended.
async fn write_status(
    context: &Context,
    backup: &CretoBackup,
    status: &CretoBackupStatus,
) -> Result<(), ReconcileError> {
    // `Ok(false)` means that the CretoBackup was deleted and created again, so that nothing was
    // written. `OutdatedCrds` means that the installed CRD lacks a field of this status.
    let written = apply_status::<CretoBackup>(&context.client, &backup.metadata, status).await;
    let written = written.map_err(ReconcileError::of_status);

    let (type_, reason, note) = match (&written, status.phase.as_deref()) {
        (Err(error @ ReconcileError::OutdatedCrds(_)), _) => {
            (EventType::Warning, "DefinitionsOutdated", Some(error.to_string()))
        }
        (Ok(true), Some(COMPLETED)) => {
            let sequence = status.sequence.unwrap_or_default();
            let note = format!("the backup up to sequence {sequence} is verified");
            (EventType::Normal, "BackupVerified", Some(note))
        }
        (Ok(true), Some(FAILED)) => (EventType::Warning, "BackupFailed", status.message.clone()),
        _ => return written.map(drop),
    };

    let event =
        Event { type_, reason: reason.into(), action: "Backup".into(), note, secondary: None };
    if let Err(error) = context.recorder.publish(&event, &backup.object_ref(&())).await {
        warn!(reason, %error, "the Event was not written");
    }
    written.map(drop)
}
