//! The state of a Job of a backup or a restore, as it and its pods tell it.

use super::{
    jobs::{CONTAINER, PRUNE},
    progress::Run,
};
use crate::cluster::observe::{hindrances, pods_refused};
use k8s_openapi::{
    api::{
        batch::v1::{Job, JobCondition},
        core::v1::Pod,
    },
    jiff::{SignedDuration, Timestamp},
};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, Preconditions},
};

/// The label on a pod with the name of its Job.
pub(super) const JOB: &str = "batch.kubernetes.io/job-name";

/// A kubelet ends a pod within its time, or a little later.
const LATE: SignedDuration = SignedDuration::from_mins(1);

/// The end of a Job, if it ended in this way: Complete or Failed.
pub(super) fn end<'a>(job: &'a Job, way: &str) -> Option<&'a JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.as_ref()?.iter();
    conditions.find(|condition| condition.type_ == way && condition.status == "True")
}

/// How a Job is, with what its pod said at its end.
pub(super) fn run(job: &Job, pods: &[Pod]) -> Run {
    let name = job.name_any();
    let said = |well: bool| {
        let ours = |pod: &&Pod| pod.labels().get(JOB) == Some(&name);
        let mut ended = pods.iter().filter(ours).filter_map(terminated);
        ended.rfind(|(code, _)| (*code == 0) == well).map(|(_, message)| message)
    };
    if end(job, "Complete").is_some() {
        return Run::Succeeded(said(true).unwrap_or_default());
    }
    match end(job, "Failed") {
        Some(condition) => {
            let why = said(false).or_else(|| condition.message.clone());
            Run::Failed(why.unwrap_or_else(|| "its pod said nothing".into()))
        }
        None => Run::Active,
    }
}

/// Whether a Job removes old backups at its end.
pub(super) fn prunes(job: &Job) -> bool {
    let pod = job.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    let containers = pod.flat_map(|pod| &pod.containers);
    containers.flat_map(|one| one.args.iter().flatten()).any(|argument| argument == PRUNE)
}

/// Whether the pod `node` from which a Job reads is not the one any more with which the Job began.
pub(super) fn is_gone(node: &str, job: &Job, pods: &[Pod]) -> bool {
    let began = &job.metadata.creation_timestamp;
    let stays = |pod: &Pod| {
        pod.metadata.name.as_deref() == Some(node)
            && pod.metadata.deletion_timestamp.is_none()
            && pod.metadata.creation_timestamp <= *began
    };
    !pods.iter().any(stays)
}

/// Exit code and message of the container that did the work, once it ended.
pub(super) fn terminated(pod: &Pod) -> Option<(i32, String)> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let container = containers.find(|container| container.name == CONTAINER)?;
    let ended = container.state.as_ref()?.terminated.as_ref()?;
    let message = ended.message.clone().or_else(|| ended.reason.clone());
    Some((ended.exit_code, message.unwrap_or_default()))
}

/// Removes a Job. It stays until its pods are gone, so that none of them writes beside the next
/// one.
pub(super) async fn remove(jobs: &Api<Job>, job: &Job) -> Result<(), kube::Error> {
    let preconditions = Preconditions { uid: job.uid(), resource_version: None };
    let parameters = DeleteParams::foreground().preconditions(preconditions);
    jobs.delete(&job.name_any(), &parameters).await?;
    Ok(())
}

/// Why a Job does not go on: one of these pods does not start or does not end, or it gets none.
pub(super) async fn hindrance(
    client: &Client,
    namespace: &str,
    job: &Job,
    pods: &[Pod],
) -> Option<String> {
    let name = job.name_any();
    let ours = || pods.iter().filter(|pod| pod.labels().get(JOB) == Some(&name));
    let kept = ours().find_map(|pod| kept(&name, pod));
    if let Some(why) = kept.or_else(|| pods.iter().find_map(trouble)) {
        return Some(why);
    }
    if let Some((pod, why)) = hindrances(client, namespace, pods).await.pop_first() {
        return Some(format!("pod {pod} does not start: {why}"));
    }
    if ours().next().is_some() || run(job, pods) != Run::Active {
        return None;
    }
    let why = pods_refused(client, namespace, &job.uid()?).await?;
    Some(format!("the API server refuses the pods of Job {name}: {why}"))
}

/// How to go on if a pod of `job` that is being deleted stays, as on a host that is lost. The Job
/// makes no other pod before this one has ended. It also holds this one by a finalizer, so that
/// `--force` for the pod alone changes nothing.
fn kept(job: &str, pod: &Pod) -> Option<String> {
    let due = pod.metadata.deletion_timestamp.as_ref()?.0;
    let host = pod.spec.as_ref()?.node_name.as_ref()?;
    let is_late = Timestamp::now().duration_since(due) > LATE && terminated(pod).is_none();
    let name = pod.name_any();
    is_late.then(|| {
        format!(
            "host {host} does not end pod {name}: if that host is lost and surely off, `kubectl \
             delete job/{job} pod/{name} --force` lets others take their place"
        )
    })
}

/// Why a pod does not begin, as it tells itself: its image or its Secret is missing, or no host takes
/// it.
pub(super) fn trouble(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let waiting = status.container_statuses.iter().flatten().find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| *reason != "ContainerCreating")?;
        Some(format!("{reason}: {}", waiting.message.as_deref().unwrap_or("no reason given")))
    });
    let unscheduled = || {
        let mut conditions = status.conditions.iter().flatten();
        let condition = conditions
            .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
        condition.message.clone()
    };
    let why = waiting.or_else(unscheduled)?;
    Some(format!("pod {} does not start: {why}", pod.name_any()))
}
