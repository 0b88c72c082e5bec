//! A new chain with a schedule takes its first backup at once.

use super::access::create;
use crate::cluster::validate::Cluster;
use cretoai_crds::{CretoBackup, CretoBackupSpec};
use kube::{Client, ResourceExt};

/// Whether the chain has a record, and no verified backup yet.
pub(super) fn is_due(cluster: &Cluster) -> bool {
    let (spec, status) = (&cluster.spec, &cluster.status);
    let is_scheduled = spec.backup.iter().any(|it| it.schedule.is_some() && !it.suspend);
    let opening = status.restored.as_ref().map_or(0, |restored| restored.sequence);
    let is_new = status.bootstrap_version.is_some() && status.last_backup.is_none();
    is_scheduled && is_new && !spec.paused && !spec.hibernate && status.sequence > Some(opening)
}

/// Creates the CretoBackup, unless the chain has one. Its name is fixed, so a retry adds none.
pub(super) async fn request(
    client: &Client,
    cluster: &Cluster,
    backups: &[CretoBackup],
) -> Result<(), kube::Error> {
    let (names, chain) = (&cluster.names, &cluster.status.chain_id);
    let name = format!("{}-first-{:.8}", names.cluster, chain.as_deref().unwrap_or_default());
    let is_ours = |it: &CretoBackup| {
        it.name_any() == name || it.status.iter().any(|status| status.chain_id == *chain)
    };
    if is_due(cluster) && !backups.iter().any(is_ours) {
        let mut backup =
            CretoBackup::new(&name, CretoBackupSpec { cluster: names.cluster.clone() });
        backup.metadata.namespace = Some(names.namespace.clone());
        create(client, &backup).await?;
    }
    Ok(())
}
