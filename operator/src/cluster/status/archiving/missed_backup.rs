//! When the next scheduled backup is due, and why it is missing.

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

/// Judges the backups, and looks for the cause if a scheduled one is missing.
pub(crate) fn assess(
    cluster: &Cluster,
    cron_job: Option<&Value>,
    runs: &ScheduleRuns,
    backups: &[CretoBackup],
    now: Timestamp,
) -> Health {
    let (spec, chain_id) = (cluster.spec.backup.as_ref(), cluster.status.chain_id.as_deref());
    let since = newest_verified(spec, chain_id, backups).map(|backup| backup.time.0);

    // Hibernation excuses only a backup that fell due after the pods had stopped.
    let hibernated = cluster.condition(condition::HIBERNATED);
    let is_excused = |at: Timestamp| {
        cluster.spec.hibernate
            && hibernated.is_none_or(|it| it.status == "True" && it.last_transition_time.0 <= at)
    };
    let next = cron_job.and_then(|job| schedule::due(job, since)).filter(|at| !is_excused(*at));
    let due =
        next.map(|at| NextBackup { at, cause: cause(cluster, runs, since).filter(|_| now > at) });
    evaluate(spec, chain_id, backups, due.as_ref(), now)
}

/// What has kept the CronJob from requesting a backup after `since`, if anything is known to.
fn cause(cluster: &Cluster, runs: &ScheduleRuns, since: Option<Timestamp>) -> Option<String> {
    if cluster.spec.paused {
        return Some("spec.paused is true".to_owned());
    }
    if cluster.spec.backup.as_ref()?.suspend {
        return Some("spec.backup.suspend is true".to_owned());
    }
    let is_later = |run: &&ObservedJob| run.job.creation_timestamp().map(|time| time.0) > since;
    let mut jobs = runs.jobs.iter().filter(is_later).peekable();
    if jobs.peek().is_none() {
        let (key, why) = (schedule::key(cluster), runs.create_failure.as_ref()?);
        return Some(Failure::of_creation(&format!("the Jobs of {key}"), why).message);
    }
    jobs.find_map(|job| {
        let (name, blocker) = (job.job.name_any(), job.blocker.as_ref().map(|it| &it.message));
        match (&job.run, job.last_restart()) {
            (Run::Succeeded(_), _) => None,
            (Run::Failed(why), _) => Some(format!("Job {name} failed: {}", blocker.unwrap_or(why))),
            (_, Some(why)) => {
                Some(format!("Job {name} cannot create a CretoBackup: {}", why.trim()))
            }
            (_, None) => blocker.cloned(),
        }
    })
}
