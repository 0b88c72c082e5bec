//! Prepares the namespace that a restore writes to, which may have been lost with the cluster.

use super::WriteOptions;
use crate::{
    access::{Scope, limited},
    error::Error,
};
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::{
    Api, ResourceExt,
    api::{ObjectMeta, Patch},
};

/// Creates the namespace if it is gone, and applies `secret`, which has the bucket's credentials
/// from --credentials-from-env. Returns false only if the namespace is missing and a dry run has
/// not created it.
pub(super) async fn prepare_namespace(
    scope: &Scope,
    write_options: WriteOptions,
    secret: Option<Secret>,
) -> Result<bool, Error> {
    let api = Api::<Namespace>::all(scope.client.clone());
    let name = &scope.namespace;

    // A user may lack the permission to read namespaces, so any other error than "not found" is
    // ignored, and the namespace is assumed to exist.
    if matches!(limited("reading the namespace", api.get_opt(name)).await, Ok(None)) {
        let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
        let namespace = Namespace { metadata, ..Namespace::default() };
        limited("creating the namespace", api.create(&write_options.post(), &namespace)).await?;
        if write_options.dry_run {
            return Ok(false);
        }
        eprintln!("namespace/{name} created");
    }

    if let Some(secret) = secret {
        let api = scope.api::<Secret>();
        let name = secret.name_any();
        let parameters = write_options.patch();
        let patch = Patch::Apply(&secret);
        limited(&format!("applying Secret {name}"), api.patch(&name, &parameters, &patch)).await?;
    }
    Ok(true)
}
