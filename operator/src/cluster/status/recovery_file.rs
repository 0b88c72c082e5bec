//! The condition RecoveryFileCurrent.

use super::outcome::Outcome;
use crate::{
    cluster::{Finding, plan::components::Component, snapshot::Snapshot, validate::Cluster},
    resources::{Key, Kind},
    version,
};
use anyhow::{Result, bail};
use cretoai_crds::recovery_file::{ANNOTATION, References, digests, outdated};
use kube::ResourceExt;

/// Compares the last recovery file with the cluster, if there is one or the cluster needs one.
pub(crate) fn check(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
) -> Result<Option<Finding>> {
    let is_needed = cluster.generates_backup_key()
        || cluster.backs_up_clients()
        || cluster.recovery_file.is_some();
    let Some(backup) = cluster.spec.backup.as_ref().filter(|_| is_needed) else { return Ok(None) };
    if let Some(error) = outcome.error(Component::KeyRing) {
        bail!(error);
    }
    let (name, mut secrets) = (&cluster.names.cluster, Vec::new());
    let (references, mut config_maps) = (References::of(name, &cluster.spec), Vec::new());
    for name in references.config_maps {
        let live = snapshot.object(&Key { kind: Kind::ConfigMap, name })?;
        config_maps.extend(live.cloned().map(serde_json::from_value).transpose()?);
    }
    for secret in references.secrets {
        secrets.extend(snapshot.secret(&secret)?.cloned());
    }
    let ring = secrets.iter().find(|secret| secret.name_any() == cluster.names.key_ring());
    let retained =
        ring.and_then(|ring| serde_json::from_str(ring.annotations().get(ANNOTATION)?).ok());
    let saved = cluster.recovery_file.clone().or(retained).unwrap_or_default();
    let changed = outdated(&saved, &digests(&cluster.spec, &secrets, &config_maps));
    let key = backup.destination.encryption_secret.as_ref().map(|name| format!("Secret {name}"));
    let is_outdated =
        cluster.status.version.as_ref().is_some_and(|it| !version::at_least(it, (0, 3)));
    // The command refuses to replace the file that was saved before, unless it has --force.
    let force = if saved.is_empty() { "" } else { " --force" };
    let fix = format!("run `kubectl creto recovery-file {name}{force}`");
    Ok(Some(match key.filter(|key| cluster.generates_backup_key() && changed.contains(key)) {
        Some(key) => (
            "False",
            "KeyNotSaved",
            format!(
                "{fix}: only {key} has the backup key, so no backup could be read after its loss; \
                 nothing is pruned meanwhile"
            ),
        ),
        None if saved.is_empty() => ("False", "NotSaved", format!("{fix}: none is saved yet")),
        None if changed.is_empty() && cluster.backs_up_clients() && is_outdated => (
            "False",
            "WaitingForImage",
            "backups include the client list from node image 0.3.0 on; until then a restore \
             admits the clients in the recovery file, even revoked ones"
                .to_owned(),
        ),
        None if changed.is_empty() => ("True", "Saved", "the recovery file is current".to_owned()),
        None => ("False", "RecoveryFileOutdated", format!("{fix}: {} changed", changed.join(", "))),
    }))
}
