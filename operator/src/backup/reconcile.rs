//! The reconcile function of the CretoBackup controller: observe, plan, apply, then write the
//! status.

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
    let backup = backups.get_opt(&cached.name_any()).await?.and_then(|backup| backup.0.ok());
    let Some(backup) = backup else { return Ok(Action::await_change()) };

    if !is_unfinished(&backup) {
        // The Jobs hold the backup's result until the final status is stored, so none is deleted
        // before.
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
        // The cluster's reconcile can see the new status only now, so it checks its backups again.
        if let Some(uid) = cluster_uid {
            context.checks.invalidate_backups(&uid);
            context.changes.record(&namespace, &backup.spec.cluster);
        }
    }

    if status.phase.as_deref() == Some(FAILED)
        && let Err(error) = delete_old_failures(context, &namespace, &backup.spec.cluster).await
    {
        warn!(%error, "older failed CretoBackups stay until another one ends");
    }

    // Requeue even after the final status: its write triggers no reconcile to delete the Jobs.
    Ok(Action::requeue(context.settings.timing.reconcile_backup))
}

/// Returns the failure to write into the status, or else the error with which the reconcile fails.
///
/// Other backups wait for this one, so a lasting problem has to reach the status, where it times
/// out: a missing node or key, or a request that the API server would reject again. The exception
/// is the last step, the deletion of old CretoBackups, when this backup is already verified.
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
    let none_pruned: &[String] = &[];
    delete_backups(client, namespace, &plan::expired(&all, none_pruned)).await
}

/// Observes, plans and applies. `outcome` keeps the plan if its step fails.
async fn advance(
    context: &Context,
    backup: &CretoBackup,
    (cluster, destination, chain_id): &(Cluster, Destination, String),
    now: Timestamp,
    outcome: &mut Outcome,
) -> Result<(), StepError> {
    let name = &backup.name_any();
    let owner = jobs::owner(name, &backup.uid().unwrap_or_default());
    let builder = JobBuilder {
        name,
        owner,
        ..JobBuilder::new(cluster, &context.settings, destination, chain_id)
    };

    let snapshot = observe(&context.client, cluster, name, now).await?;
    outcome.plan = plan::plan(backup, &builder, &snapshot);

    for job in &outcome.plan.lingering {
        api::stop_sidecars(&context.client, &cluster.names.namespace, job).await;
    }
    if let Some(step) = &outcome.plan.step {
        apply(context, &builder, step).await?;
    } else if let (Some(attempts), None) = (&outcome.plan.attempts, &outcome.plan.halt) {
        // Only these two cases need the nodes, which are polled for them now.
        match &attempts.next {
            Next::Upload { .. } => {
                let (observation, nodes) = chain(context, cluster).await?;
                let planned = plan::upload(&observation.view, &nodes, &attempts.uploads);
                outcome.started =
                    Some(upload(context, &builder, planned, observation.control).await?);
            }
            Next::Uploads { node } => {
                outcome.progress = upload_progress(context, cluster, node).await
            }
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
