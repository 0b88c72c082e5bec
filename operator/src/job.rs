//! Derives the state of a backup, restore or search Job from the Job and its pods.
//!
//! The work ends when its container exits. An injected sidecar would keep the pod running for ever,
//! so the operator then records the result on the Job and suspends it, which deletes the pod.
//!
//! The program in that container writes its result, or its error, as the termination message. A
//! search Job looks for earlier ledgers in a bucket.

use crate::failure::Failure;
use k8s_openapi::{
    api::{
        batch::v1::Job,
        core::v1::{ContainerStateTerminated, ContainerStatus, Pod},
    },
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The label on a pod with the name of its Job.
pub(crate) const JOB_NAME: &str = "batch.kubernetes.io/job-name";
/// The container that does the work. Webhooks may add others, such as a service mesh's.
pub(crate) const CONTAINER: &str = "backup";
/// The container that does the work in the pods of the backup CronJob.
pub(crate) const REQUEST_CONTAINER: &str = "request";
/// Annotation on a Job: the hash of all that its pod derives from the spec of the CretoCluster. If
/// the spec changes while the Job cannot run, as to correct an image, the Job is replaced.
pub(crate) const REVISION: &str = "cretoai.io/revision";
/// Annotation on a Job that was suspended to stop its sidecars: its [`Run`] and when that ended.
pub(crate) const RESULT: &str = "cretoai.io/result";
/// The reasons for which a container waits during a normal start.
pub(crate) const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// A kubelet removes a pod within this time after the pod's termination grace period, whose end is
/// the `deletionTimestamp`.
const TERMINATION_SLACK: SignedDuration = SignedDuration::from_mins(1);

/// The state of a Job's work.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Run {
    /// It is running or pending.
    Active,
    /// It succeeded, with this termination message. The message is empty if the pod is gone.
    Succeeded(String),
    /// It failed, for this reason.
    Failed(String),
}

/// A Job with its pods.
#[derive(Clone, Debug)]
pub(crate) struct ObservedJob {
    pub(crate) job: Job,
    pub(crate) pods: Vec<Pod>,
    pub(crate) run: Run,
    pub(crate) finished_at: Option<Timestamp>,
    /// Why a pod is not created, does not start or does not terminate.
    pub(crate) blocker: Option<Failure>,
}

impl ObservedJob {
    /// Derives the state of `job` from its pods among `pods`.
    ///
    /// The owner's UID is compared too, because the pods of a deleted Job may have the same label.
    pub(crate) fn new(job: Job, pods: &[Pod], now: Timestamp) -> Self {
        let name = job.name_any();
        let is_own = |pod: &&Pod| {
            let mut jobs = pod.owner_references().iter().filter(|owner| owner.kind == "Job");
            pod.labels().get(JOB_NAME) == Some(&name)
                && jobs.all(|owner| Some(&owner.uid) == job.metadata.uid.as_ref())
        };
        let pods: Vec<Pod> = pods.iter().filter(is_own).cloned().collect();

        // The state is taken from the first of these that has one: the result that was recorded
        // when the Job was suspended, the conditions of the Job, and a working container that has
        // exited beside a live sidecar.
        let recorded = job
            .annotations()
            .get(RESULT)
            .and_then(|text| serde_json::from_str::<(Run, Option<Time>)>(text).ok());
        let recorded = recorded.map(|(run, at)| (run, at.map(|time| time.0)));
        let (run, finished_at) = recorded
            .or_else(|| outcome(&job, &pods))
            .or_else(|| pods.iter().find_map(outcome_beside_sidecar))
            .unwrap_or((Run::Active, None));

        let stuck = pods.iter().find_map(|pod| stuck_terminating(&name, pod, now));
        let blocker = stuck.or_else(|| pods.iter().find_map(start_failure)).map(Failure::from);
        Self { job, pods, run, finished_at, blocker }
    }

    /// Returns an annotation of the Job.
    pub(crate) fn annotation(&self, key: &str) -> Option<&String> {
        self.job.annotations().get(key)
    }

    /// Returns true if the working container of a pod is running.
    pub(crate) fn is_running(&self) -> bool {
        self.pods
            .iter()
            .filter_map(worker)
            .flat_map(|worker| &worker.state)
            .any(|state| state.running.is_some())
    }

    /// Returns true if the Job has to be replaced by one of this `revision`. A Job that is running
    /// or has succeeded is kept.
    pub(crate) fn is_outdated(&self, revision: &str) -> bool {
        let has_succeeded =
            matches!(self.run, Run::Succeeded(_)) || last_success_message(&self.pods).is_some();
        self.annotation(REVISION).is_none_or(|own| own != revision)
            && !self.is_running()
            && !has_succeeded
    }

    /// Returns the patch that records the result and suspends the Job, if only sidecars keep it
    /// active.
    pub(crate) fn stop_sidecars(&self) -> Option<Value> {
        let has_work_ended = self.run != Run::Active;
        let is_suspended = self.annotation(RESULT).is_some();
        let has_job_ended = outcome(&self.job, &self.pods).is_some();
        if !has_work_ended || is_suspended || has_job_ended {
            return None;
        }

        let result = json!([self.run, self.finished_at.map(Time)]).to_string();
        let metadata = json!({ "uid": self.job.uid(), "annotations": { RESULT: result } });
        Some(json!({ "metadata": metadata, "spec": { "suspend": true } }))
    }

    /// Returns the message of a failed pod, unless another pod is running in its stead.
    pub(crate) fn last_failure(&self) -> Option<String> {
        if self.is_running() { None } else { last_failure_message(&self.pods) }
    }

    /// Returns why the working container was last restarted.
    pub(crate) fn last_restart(&self) -> Option<String> {
        self.pods
            .iter()
            .find_map(|pod| worker(pod)?.last_state.as_ref()?.terminated.as_ref())
            .map(message)
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten())
}

/// Returns the status of the container that does the work.
fn worker(pod: &Pod) -> Option<&ContainerStatus> {
    containers(pod).find(|container| [CONTAINER, REQUEST_CONTAINER].contains(&&*container.name))
}

/// Returns how the working container exited, if it has.
fn exit(pod: &Pod) -> Option<&ContainerStateTerminated> {
    worker(pod)?.state.as_ref()?.terminated.as_ref()
}

fn message(exit: &ContainerStateTerminated) -> String {
    exit.message.clone().or_else(|| exit.reason.clone()).unwrap_or_default()
}

/// Returns the termination message of the last pod whose work succeeded.
fn last_success_message(pods: &[Pod]) -> Option<String> {
    pods.iter().filter_map(exit).rfind(|exit| exit.exit_code == 0).map(message)
}

/// Returns the termination message of the last pod whose work failed.
fn last_failure_message(pods: &[Pod]) -> Option<String> {
    pods.iter().filter_map(exit).rfind(|exit| exit.exit_code != 0).map(message)
}

/// Returns how and when the work of a pod ended, if another container outlives it.
fn outcome_beside_sidecar(pod: &Pod) -> Option<(Run, Option<Timestamp>)> {
    let exit = exit(pod)?;
    let has_live_sidecar = containers(pod)
        .flat_map(|container| &container.state)
        .any(|state| state.terminated.is_none());
    if !has_live_sidecar {
        return None;
    }

    // A failure is not final if Kubernetes tries again: it replaces an evicted pod, and restarts
    // the container of the CronJob.
    let is_retried =
        pod.metadata.deletion_timestamp.is_some() || worker(pod)?.name == REQUEST_CONTAINER;
    let run = match exit.exit_code {
        0 => Run::Succeeded(message(exit)),
        _ if is_retried => return None,
        _ => Run::Failed(message(exit)),
    };
    Some((run, exit.finished_at.as_ref().map(|time| time.0)))
}

/// Returns how and when the Job finished, according to its conditions.
fn outcome(job: &Job, pods: &[Pod]) -> Option<(Run, Option<Timestamp>)> {
    let conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.filter(|condition| condition.status == "True").find_map(|condition| {
        let run = match condition.type_.as_str() {
            "Complete" => Run::Succeeded(last_success_message(pods).unwrap_or_default()),
            "Failed" => {
                let reason = last_failure_message(pods).or_else(|| condition.message.clone());
                Run::Failed(reason.unwrap_or_else(|| "its pod said nothing".into()))
            }
            _ => return None,
        };
        Some((run, condition.last_transition_time.as_ref().map(|time| time.0)))
    })
}

/// Returns true if a pod still exists long after its kubelet should have removed it.
pub(crate) fn is_overdue(pod: &Pod, now: Timestamp) -> bool {
    let due = pod.metadata.deletion_timestamp.as_ref();
    due.is_some_and(|due| now.duration_since(due.0) > TERMINATION_SLACK)
}

/// Returns advice for the user if a pod of `job` is stuck terminating, as on a lost host.
///
/// The Job creates no other pod before this one has ended. It also holds the pod with a finalizer,
/// so that a forced deletion of the pod alone changes nothing.
fn stuck_terminating(job: &str, pod: &Pod, now: Timestamp) -> Option<String> {
    let host = pod.spec.as_ref()?.node_name.as_ref()?;
    let is_late = is_overdue(pod, now) && exit(pod).is_none();
    let name = pod.name_any();

    is_late.then(|| {
        format!(
            "host {host} does not end pod {name}: if that host is lost and surely off, `kubectl \
             delete job/{job} pod/{name} --force` lets others take their place"
        )
    })
}

/// Returns why a pod does not start: its image or a Secret is missing, or it cannot be scheduled.
pub(crate) fn start_failure(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let init = status.init_container_statuses.iter().flatten();
    let waiting = init.chain(containers(pod)).find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
        Some(format!("{reason}: {}", waiting.message.as_deref().unwrap_or("no reason given")))
    });

    let unscheduled = || {
        let mut conditions = status.conditions.iter().flatten();
        let condition = conditions
            .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
        condition.message.clone()
    };

    let reason = waiting.or_else(unscheduled)?;
    Some(format!("pod {} does not start: {reason}", pod.name_any()))
}
