//! Derives the condition RecoveryFileCurrent, as part of a reconcile's check of the credentials.
//!
//! A recovery file is saved by a person, outside Kubernetes. It holds what a restore needs to open
//! the bucket with the backups: its address, its credentials and the backup key. The operator never
//! sees the file, only the digests of its parts, and compares those with the current ones.

use crate::{
    cluster::{Finding, plan::components::Component, snapshot::Snapshot, status::outcome::Outcome},
    resources::{Key, Kind},
    spec::Cluster,
};
use anyhow::{Result, bail};
use cretoai_crds::{
    conditions::KEY_NOT_SAVED,
    recovery_file::{ANNOTATION, DESTINATION, Digests, References, digests, outdated},
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

/// Compares the last recovery file with what opens the bucket now, if the cluster has backups.
pub(crate) fn check(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
) -> Result<Option<Finding>> {
    if cluster.spec.backup.is_none() {
        return Ok(None);
    }
    if let Some(error) = outcome.error(Component::KeyRing) {
        bail!(error);
    }

    let name = &cluster.names.cluster;
    let references = References::of_bucket(name, &cluster.portable_spec);
    let mut config_maps = Vec::new();
    for name in references.config_maps {
        let live = snapshot.object(&Key { kind: Kind::ConfigMap, name })?;
        config_maps.extend(live.cloned().map(serde_json::from_value).transpose()?);
    }
    let mut secrets = Vec::new();
    for name in references.secrets {
        secrets.extend(snapshot.secret(&name)?.cloned());
    }

    let saved = saved_digests(cluster, &secrets);
    let current = digests(name, &cluster.portable_spec, &secrets, &config_maps);
    let changed = outdated(&saved, &current);

    // The command refuses to replace the file that was saved before, unless it has --force.
    let force = if saved.is_empty() { "" } else { " --force" };
    let fix = format!("run `{}{force}`", cluster.save_command());
    // A key that is not generated yet is not saved either.
    let key = cluster.generated_key.as_ref().map(|secret| format!("Secret {secret}"));
    let unsaved_key = key.filter(|key| changed.contains(key) || !current.contains_key(key));
    Ok(Some(match unsaved_key {
        Some(key) => {
            let message = format!("{fix}: only {key} has the newest backup key");
            ("False", KEY_NOT_SAVED, message)
        }
        None if saved.is_empty() => ("False", "NotSaved", format!("{fix}: none is saved yet")),
        None if changed.is_empty() => ("True", "Saved", "the recovery file is current".to_owned()),
        None => ("False", "RecoveryFileOutdated", format!("{fix}: {} changed", changed.join(", "))),
    }))
}

/// Returns the digests of the last recovery file. The key ring, a Secret, keeps a copy of them for
/// a later CretoCluster.
fn saved_digests(cluster: &Cluster, secrets: &[Secret]) -> Digests {
    let ring = secrets.iter().find(|secret| secret.name_any() == cluster.names.key_ring());
    let retained =
        ring.and_then(|ring| serde_json::from_str(ring.annotations().get(ANNOTATION)?).ok());
    let Some(mut saved) = cluster.recovery_file.clone().or(retained) else {
        return Digests::new();
    };

    if let Some(destination) = &cluster.safeguards.saved_destination {
        saved.entry(DESTINATION.to_owned()).or_insert_with(|| destination.clone());
    }
    saved
}
