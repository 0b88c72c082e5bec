//! Derives the condition RecoveryFileCurrent, as part of a reconcile's check of the credentials.
//!
//! A recovery file is saved by a person, outside Kubernetes. It holds what a restore needs to open
//! the bucket with the backups: its address, its credentials and the backup key. The operator never
//! sees the file, only the digests of its parts, and compares those with the current ones.
//!
//! `kubectl creto recovery-file` writes those digests into an annotation of the CretoCluster when
//! it saves the file. A part is the destination, `Secret NAME` or `ConfigMap NAME`.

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
    // The key ring is the Secret with every backup key that was ever used. If it or the key could
    // not be written, the Secrets do not show what a file needs.
    if let Some(error) = outcome.error(Component::KeyRing) {
        bail!(error);
    }

    let name = &cluster.names.cluster;
    // The portable spec is the form that a file has. It names the Secret of a generated key, which
    // the user's spec may not. Objects that do not exist are left out.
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
    // A generated key has a reason of its own, because writes and pruning wait for it. It is
    // unsaved if its Secret differs from the file. A key that is not generated yet is not saved
    // either.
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

/// Returns the digests of the last recovery file, which are empty if none was saved. The key ring
/// outlives the CretoCluster, and keeps a copy of them for a later one that lacks the annotation.
fn saved_digests(cluster: &Cluster, secrets: &[Secret]) -> Digests {
    let ring = secrets.iter().find(|secret| secret.name_any() == cluster.names.key_ring());
    let retained =
        ring.and_then(|ring| serde_json::from_str(ring.annotations().get(ANNOTATION)?).ok());
    let Some(mut saved) = cluster.recovery_file.clone().or(retained) else {
        return Digests::new();
    };

    // A file from before an upgrade has no digest of the destination. If it was current then, the
    // upgrade has recorded that digest in the status.
    if let Some(destination) = &cluster.safeguards.saved_destination {
        saved.entry(DESTINATION.to_owned()).or_insert_with(|| destination.clone());
    }
    saved
}
