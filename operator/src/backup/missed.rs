//! Finds out why a schedule has not created a CretoBackup.

use super::{
    BACKUP,
    progress::Run,
    runs::{JOB, hindrance, run},
};
use crate::{
    cluster::{observe::pods_refused, validate::Cluster},
    names::CLUSTER,
};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{
    Api, Client, ResourceExt,
    api::{DynamicObject, ListParams},
};

/// What has kept `cron_job` from requesting a backup after `since`, if anything is known to.
pub(super) async fn cause(
    client: &Client,
    cluster: &Cluster,
    cron_job: &DynamicObject,
    since: Option<Timestamp>,
) -> Option<String> {
    if cluster.spec.paused {
        return Some("spec.paused is true".to_owned());
    }
    if cluster.spec.backup.as_ref()?.suspend {
        return Some("spec.backup.suspend is true".to_owned());
    }
    let (namespace, uid) = (cluster.names.namespace.as_str(), cron_job.uid()?);
    let selector = format!("app.kubernetes.io/name={BACKUP},{CLUSTER}={}", cluster.names.cluster);
    let ours = ListParams::default().labels(&selector);
    let jobs = Api::<Job>::namespaced(client.clone(), namespace);
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let (jobs, pods) = futures::try_join!(jobs.list(&ours), pods.list(&ours)).ok()?;
    let created = |job: &Job| job.creation_timestamp().map(|time| time.0);
    let mut jobs = jobs.items;
    jobs.retain(|job| {
        created(job) > since && job.owner_references().iter().any(|owner| owner.uid == uid)
    });
    jobs.sort_by_key(created);
    for job in jobs.iter().rev() {
        if let Some(cause) = of_job(client, namespace, job, &pods.items).await {
            return Some(cause);
        }
    }
    if !jobs.is_empty() {
        return None;
    }
    let why = pods_refused(client, namespace, &uid).await?;
    Some(format!("the API server refuses the Jobs of CronJob {}: {why}", cron_job.name_any()))
}

async fn of_job(client: &Client, namespace: &str, job: &Job, pods: &[Pod]) -> Option<String> {
    let name = job.name_any();
    let pods = pods.iter().filter(|pod| pod.labels().get(JOB) == Some(&name));
    let pods: Vec<Pod> = pods.cloned().collect();
    match run(job, &pods) {
        Run::Succeeded(_) => None,
        Run::Failed(why) => {
            let refusal = pods_refused(client, namespace, &job.uid()?).await;
            Some(format!("Job {name} failed: {}", refusal.unwrap_or(why)))
        }
        Run::Active => match pods.iter().find_map(last_error) {
            Some(why) => Some(format!("Job {name} cannot create a CretoBackup: {}", why.trim())),
            None => hindrance(client, namespace, job, &pods).await,
        },
    }
}

/// Why a container of a pod was last restarted.
fn last_error(pod: &Pod) -> Option<String> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find_map(|container| {
        let ended = container.last_state.as_ref()?.terminated.as_ref()?;
        ended.message.clone().or_else(|| ended.reason.clone())
    })
}
