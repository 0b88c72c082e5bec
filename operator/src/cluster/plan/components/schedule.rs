//! Plans the CronJob with its rights, and the backup that a new chain takes at once.

use super::{Component, PermanentError, Planner, Write};
use crate::{
    job::{REVISION, Run},
    resources::{
        Kind,
        backup::{image, schedule},
        metadata,
    },
    spec::Cluster,
};
use anyhow::Result;
use cretoai_crds::{CretoBackup, CretoBackupSpec};
use kube::ResourceExt;

/// Whether the chain has a record, and no verified backup yet.
pub(crate) fn is_first_backup_due(cluster: &Cluster) -> bool {
    let (spec, status) = (&cluster.spec, &cluster.status);
    let is_scheduled = spec.backup.iter().any(|it| it.schedule.is_some() && !it.suspend);
    let opening = status.restored.as_ref().map_or(0, |restored| restored.sequence);
    let is_new = status.bootstrap_version.is_some() && status.last_backup.is_none();
    is_scheduled && is_new && !spec.paused && !spec.hibernate && status.sequence > Some(opening)
}

pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, settings, snapshot, .. } = *planner;
    let mut has_foreign_rights = false;
    for mut desired in schedule::objects(cluster, settings, image(cluster, settings)) {
        // The pods of the CronJob would have the rights of somebody else's account or role, and
        // whoever writes the CretoCluster names their image.
        let kind = desired.key.kind;
        if has_foreign_rights && matches!(kind, Kind::RoleBinding | Kind::CronJob) {
            desired.object = None;
        }
        if let Some(cron_job) = desired.object.as_ref().filter(|_| kind == Kind::CronJob) {
            unblock(planner, &cron_job["spec"]);
        }
        match planner.converge(Component::Schedule, desired) {
            Err(error) if error.is::<PermanentError>() => {
                has_foreign_rights |= kind != Kind::NetworkPolicy;
                planner.plan.assessment.errors.push((Component::Schedule, error));
            }
            result => result?,
        }
    }
    // The name is fixed, so a retry adds no backup.
    let chain = &cluster.status.chain_id;
    let name =
        format!("{}-first-{:.8}", cluster.names.cluster, chain.as_deref().unwrap_or_default());
    let is_of_chain = |backup: &CretoBackup| {
        backup.name_any() == name || backup.status.iter().any(|status| status.chain_id == *chain)
    };
    if !snapshot.backups()?.iter().any(is_of_chain) && is_first_backup_due(cluster) {
        planner.write(Component::Schedule, request(cluster, &name));
    }
    Ok(())
}

/// Deletes a Job that would keep the CronJob with this `spec` from starting the next one.
fn unblock(planner: &mut Planner<'_>, spec: &serde_json::Value) {
    let revision = spec["jobTemplate"]["metadata"]["annotations"][REVISION].as_str();
    let Planner { cluster, snapshot, .. } = *planner;
    for run in snapshot
        .schedule
        .jobs
        .iter()
        .filter(|run| !cluster.spec.paused && run.job.metadata.deletion_timestamp.is_none())
    {
        let is_outdated =
            run.run == Run::Active && revision.is_some_and(|new| run.is_outdated(new));
        if is_outdated {
            // The CronJob would not repeat this run, so the operator does its work.
            planner.write(Component::Cleanup, request(cluster, &run.job.name_any()));
        }
        if is_outdated || run.stop_sidecars().is_some() {
            planner.write(Component::Cleanup, Write::DeleteJob(Box::new(run.job.clone())));
        }
    }
}

fn request(cluster: &Cluster, name: &str) -> Write {
    Write::CreateBackup(Box::new(CretoBackup {
        metadata: metadata::named(cluster, name, [].into(), [].into()),
        spec: CretoBackupSpec { cluster: cluster.names.cluster.clone() },
        status: None,
    }))
}
