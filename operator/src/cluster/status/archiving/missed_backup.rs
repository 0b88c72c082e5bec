//! Finds out when the next scheduled backup is due, and why it is missing.
//!
//! A CronJob runs on `spec.backup.schedule`, and each of its Jobs creates a CretoBackup. When a
//! reconcile checks the backups, this module examines that CronJob and its Jobs, and passes the
//! result to [`evaluate`], which derives the condition BackupHealthy.

use super::backups::{Health, NextBackup, evaluate};
use crate::{
    cluster::{backups::newest_verified, snapshot::ScheduleRuns, status::condition},
    failure::Failure,
    job::{ObservedJob, Run},
    resources::backup::schedule,
    spec::Cluster,
};
use cretoai_crds::CretoBackup;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde_json::Value;

/// Returns the health of the backups, with the cause if a scheduled one is missing.
///
/// `runs` has the CronJob's Jobs, and the failure to create one, if there was any. The next backup
/// is the first scheduled one after the newest that is verified (read back from the bucket and
/// checked).
pub(crate) fn assess(
    cluster: &Cluster,
    cron_job: Option<&Value>,
    runs: &ScheduleRuns,
    backups: &[CretoBackup],
    now: Timestamp,
) -> Health {
    let spec = cluster.spec.backup.as_ref();
    let chain_id = cluster.status.chain_id.as_deref();
    let since = newest_verified(spec, chain_id, backups).map(|backup| backup.time.0);

    // Hibernation (`spec.hibernate`) stops all pods, and with them the backups. It excuses only a
    // backup that fell due after the pods had stopped, so that it hides none that was already
    // missing.
    let hibernated = cluster.condition(condition::HIBERNATED);
    let is_excused = |at: Timestamp| {
        cluster.spec.hibernate
            && hibernated
                .is_none_or(|found| found.status == "True" && found.last_transition_time.0 <= at)
    };

    let next = cron_job.and_then(|job| schedule::due(job, since)).filter(|at| !is_excused(*at));
    let due = next.map(|at| {
        let is_missing = now > at;
        NextBackup { at, cause: if is_missing { cause(cluster, runs, since) } else { None } }
    });
    evaluate(spec, chain_id, backups, due.as_ref(), now)
}

/// Returns what has kept the CronJob from requesting a backup after `since`, if that is known.
fn cause(cluster: &Cluster, runs: &ScheduleRuns, since: Option<Timestamp>) -> Option<String> {
    if cluster.spec.paused {
        return Some("spec.paused is true".to_owned());
    }
    if cluster.spec.backup.as_ref()?.suspend {
        return Some("spec.backup.suspend is true".to_owned());
    }

    let is_later = |run: &&ObservedJob| run.job.creation_timestamp().map(|time| time.0) > since;
    let mut jobs = runs.jobs.iter().filter(is_later).peekable();
    // Without a Job, the only cause that can be known is that the CronJob failed to create one.
    if jobs.peek().is_none() {
        let key = schedule::key(cluster);
        let message = runs.create_failure.as_ref()?;
        return Some(Failure::of_creation(&format!("the Jobs of {key}"), message).message);
    }

    // A Job that has succeeded has created its CretoBackup. One that still runs is the cause if its
    // container has exited with an error and was restarted, or if a blocker keeps its pod from
    // starting.
    jobs.find_map(|job| {
        let name = job.job.name_any();
        let blocker = job.blocker.as_ref().map(|blocker| &blocker.message);
        match (&job.run, job.last_restart()) {
            (Run::Succeeded(_), _) => None,
            (Run::Failed(message), _) => {
                Some(format!("Job {name} failed: {}", blocker.unwrap_or(message)))
            }
            (_, Some(message)) => {
                Some(format!("Job {name} cannot create a CretoBackup: {}", message.trim()))
            }
            (_, None) => blocker.cloned(),
        }
    })
}
