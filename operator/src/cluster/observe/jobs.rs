//! Reads the Jobs of backups, restores and searches for the observe stage, together with the Events
//! that say why they do not start.
//!
//! A search is the Job that looks for an earlier ledger of the cluster in its backup bucket. The
//! CronJob is the one that schedules backups. An `ObservedJob` is a Job with its pods, its result
//! (`run`), and a `blocker`: why a pod is not created, does not start or does not terminate.

use super::events::{pods_refused, start_failures};
use crate::{
    cluster::snapshot::ScheduleRuns,
    failure::Failure,
    job::{JOB_NAME, ObservedJob, Run},
    names::{CLUSTER, Names},
};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{Api, Client, ResourceExt, api::ListParams};

/// Observes a Job whose pods are among `pods`. Reads Events only if the Job has not succeeded, and
/// neither it nor its pods say what blocks it.
pub(crate) async fn inspect(
    client: &Client,
    namespace: &str,
    job: Job,
    pods: &[Pod],
    now: Timestamp,
) -> ObservedJob {
    let mut observed = ObservedJob::new(job, pods, now);
    if observed.blocker.is_some() || matches!(observed.run, Run::Succeeded(_)) {
        return observed;
    }

    // One pod's reason is enough for the message. If the Job has no pod at all, the API server may
    // have rejected it, which shows in the Job's own Events.
    if let Some((pod, reason)) =
        start_failures(client, namespace, &observed.pods, now).await.pop_first()
    {
        observed.blocker = Some(format!("pod {pod} does not start: {reason}").into());
    } else if observed.pods.is_empty()
        && let Some(uid) = observed.job.uid()
    {
        let name = observed.job.name_any();
        let rejection = pods_refused(client, namespace, &uid).await;
        observed.blocker = rejection
            .map(|reason| Failure::of_creation(&format!("the pods of Job {name}"), &reason));
    }
    observed
}

/// Reads and inspects the Job `name`, if it exists.
pub(super) async fn get(
    client: &Client,
    namespace: &str,
    name: &str,
    now: Timestamp,
) -> kube::Result<Option<ObservedJob>> {
    let job = Api::namespaced(client.clone(), namespace).get_opt(name).await?;
    let Some(job) = job else { return Ok(None) };

    let selector = ListParams::default().labels(&format!("{JOB_NAME}={name}"));
    let pods = Api::namespaced(client.clone(), namespace).list(&selector).await?.items;
    Ok(Some(inspect(client, namespace, job, &pods, now).await))
}

/// Reads the Jobs of the CronJob with this `uid`, newest first.
pub(crate) async fn scheduled(
    client: &Client,
    names: &Names,
    uid: &str,
    pods: &[Pod],
    now: Timestamp,
) -> kube::Result<ScheduleRuns> {
    let selector = ListParams::default().labels(&format!("{CLUSTER}={}", names.cluster));
    let mut listed: Vec<Job> =
        Api::namespaced(client.clone(), &names.namespace).list(&selector).await?.items;
    listed.retain(|job| job.owner_references().iter().any(|owner| owner.uid == uid));
    listed.sort_by_key(ResourceExt::creation_timestamp);

    let mut jobs = Vec::new();
    for job in listed.into_iter().rev() {
        jobs.push(inspect(client, &names.namespace, job, pods, now).await);
    }
    // Despite its name, `pods_refused` works for a CronJob too: a Job that it cannot create leaves
    // the same kind of Event, FailedCreate.
    Ok(ScheduleRuns { jobs, create_failure: pods_refused(client, &names.namespace, uid).await })
}
