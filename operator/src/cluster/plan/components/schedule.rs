//! Plans the CronJob for scheduled backups with its RBAC objects, and the backup that a new chain
//! takes at once. It is one of the components that a reconcile plans after the chain.
//!
//! The CronJob's pod makes no backup itself. It creates a CretoBackup, which the operator then
//! runs, and that is what it needs the RBAC objects for. The chain is the ledger that the cluster
//! runs, and its records are numbered by their sequence.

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

/// Returns true if backups are scheduled, and a new chain has a record but no verified backup yet.
pub(crate) fn is_first_backup_due(cluster: &Cluster) -> bool {
    let spec = &cluster.spec;
    let status = &cluster.status;
    let is_scheduled =
        spec.backup.iter().any(|backup| backup.schedule.is_some() && !backup.suspend);
    // A restored chain starts at the last sequence of the chain that it continues.
    let start_sequence = status.restored.as_ref().map_or(0, |restored| restored.sequence);
    // A chain that is too old to have recorded `bootstrap_version` is not new.
    let is_new = status.bootstrap_version.is_some() && status.last_backup.is_none();
    is_scheduled
        && is_new
        && !spec.paused
        && !spec.hibernate
        && status.sequence > Some(start_sequence)
}

/// Plans the CronJob and its objects, or their removal, and then the first backup.
pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, settings, snapshot, .. } = *planner;
    let mut has_foreign_rbac = false;
    for mut desired in schedule::objects(cluster, settings, image(cluster, settings)) {
        // The ServiceAccount and the Role come first in this loop. If one belongs to someone else,
        // the CronJob's pods would get its permissions, and whoever writes the CretoCluster chooses
        // their image. So the RoleBinding and the CronJob are removed.
        let kind = desired.key.kind;
        if has_foreign_rbac && matches!(kind, Kind::RoleBinding | Kind::CronJob) {
            desired.object = None;
        }
        if kind == Kind::CronJob
            && let Some(cron_job) = &desired.object
        {
            unblock(planner, &cron_job["spec"]);
        }
        match planner.converge(Component::Schedule, desired) {
            // The object belongs to someone else. The loop goes on, so that the removal above can
            // happen. A foreign NetworkPolicy grants no permission.
            Err(error) if error.is::<PermanentError>() => {
                has_foreign_rbac |= kind != Kind::NetworkPolicy;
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
        planner.write(Component::Schedule, create_backup(cluster, &name));
    }
    Ok(())
}

/// Deletes a Job that would keep the CronJob with this `spec` from starting the next one.
///
/// That is a Job of an outdated template (revision) whose pod does not run, or one whose work has
/// ended and which only injected sidecars keep active.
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
            planner.write(Component::Cleanup, create_backup(cluster, &run.job.name_any()));
        }
        if is_outdated || run.stop_sidecars().is_some() {
            planner.write(Component::Cleanup, Write::DeleteJob(Box::new(run.job.clone())));
        }
    }
}

fn create_backup(cluster: &Cluster, name: &str) -> Write {
    Write::CreateBackup(Box::new(CretoBackup {
        metadata: metadata::named(cluster, name, [].into(), [].into()),
        spec: CretoBackupSpec { cluster: cluster.names.cluster.clone() },
        status: None,
    }))
}
