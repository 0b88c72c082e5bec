//! Transfers the managed fields of a CretoCluster after this plugin has written to its spec, and
//! implements `kubectl creto release-fields`.
//!
//! The spec should belong to the user's manifest. A field that the plugin still owned would
//! conflict with the next server-side apply, or stay although the manifest lacks it.
//!
//! The manifest's manager is the field manager of the tool that applies it, such as Helm or Flux. A
//! restore writes under a manager of its own, which `is_restorer` recognizes. `ownership::release`
//! computes the new `managedFields`, and this file stores them.

use super::{MANAGER, WriteOptions, status_of};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_crds::{
    CretoCluster,
    ownership::{self, is_restorer, manifest_manager},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::{ResourceExt, api::Patch};
use serde_json::json;

/// How often a conflicting patch is tried. The operator's status writes cause conflicts too.
const ATTEMPTS: usize = 10;

/// Which cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct ReleaseFields {
    /// The CretoCluster.
    pub name: String,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Replaces the field managers of `cluster` with the result of `change`. Returns whether that
/// changed them.
async fn rewrite(
    scope: &Scope,
    write_options: WriteOptions,
    mut cluster: CretoCluster,
    change: impl Fn(&[ManagedFieldsEntry]) -> Vec<ManagedFieldsEntry>,
) -> Result<bool, Error> {
    let api = scope.api::<CretoCluster>();
    let name = cluster.name_any();
    let mut attempts = 0;

    loop {
        let entries = change(cluster.managed_fields());
        if entries == cluster.managed_fields() {
            return Ok(false);
        }

        let version = cluster.resource_version();
        let metadata = json!({ "resourceVersion": version, "managedFields": entries });
        let parameters = write_options.patch();
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let what = format!("releasing the fields of CretoCluster {name}");

        attempts += 1;
        match limited(&what, api.patch(&name, &parameters, &patch)).await {
            Err(error) if error.is_conflict() && attempts < ATTEMPTS => {
                cluster = limited(&what, api.get(&name)).await?;
            }
            result => return result.map(|_| true),
        }
    }
}

/// Gives the spec that a restore created to the manifest's manager: the present one, or else the
/// one that was `saved` in a recovery file, the copy of the lost cluster's spec. Without either,
/// the first apply takes the fields that it sets.
pub(super) async fn hand_over(
    scope: &Scope,
    write_options: WriteOptions,
    cluster: CretoCluster,
    saved: Option<&ManagedFieldsEntry>,
) -> Result<bool, Error> {
    let change = |entries: &[ManagedFieldsEntry]| {
        ownership::release(entries, is_restorer, manifest_manager(entries).or(saved))
    };
    rewrite(scope, write_options, cluster, change).await
}

/// Gives up the fields of a one-time request, such as a key rotation. They keep their values, and a
/// manifest can set them without a conflict.
pub(super) async fn disown(
    scope: &Scope,
    write_options: WriteOptions,
    cluster: CretoCluster,
) -> Result<(), Error> {
    if write_options.dry_run {
        return Ok(());
    }

    let is_ours = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some(MANAGER);
    rewrite(scope, write_options, cluster, |entries| ownership::release(entries, is_ours, None))
        .await?;
    Ok(())
}

/// Gives the spec to its manifest if a restore still owns it, as after an interrupted restore.
pub async fn release_fields(scope: &Scope, args: &ReleaseFields) -> Result<(), Error> {
    let name = &args.name;
    let write_options = args.write_options;
    let cluster = scope.cluster(name).await?;
    let is_changed = hand_over(scope, write_options, cluster, None).await?;

    let what = if is_changed {
        format!(
            "cretocluster/{name} belongs to its manifest; the next apply removes the clients and \
             fields that the manifest lacks"
        )
    } else {
        format!("cretocluster/{name} unchanged: no restore owns its spec")
    };
    write_options.done(&what, &status_of(scope, name))
}
