//! Requests to the API server that both the CretoCluster and the CretoBackup controller make.

use crate::{
    job::ObservedJob,
    names::{CLUSTER, MANAGER, Names},
    resources::{Key, Kind},
};
use cretoai_crds::CretoBackup;
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions},
    core::DeserializeGuard,
};
use serde_json::Value;

/// Creates an object in its namespace. Returns false if it already exists.
pub(crate) async fn create<K>(client: &Client, object: &K) -> Result<bool, kube::Error>
where
    K: Resource<Scope = kube::core::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::Serialize
        + serde::de::DeserializeOwned,
    K::DynamicType: Default,
{
    let namespace = object.meta().namespace.clone().unwrap_or_default();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let parameters = PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() };

    match api.create(&parameters, object).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Deletes a Job in the foreground, so that none of its pods runs beside those of the next one.
///
/// The UID precondition keeps it from deleting a newer Job of the same name.
pub(crate) async fn delete_job(client: &Client, namespace: &str, job: &Job) -> kube::Result<()> {
    let preconditions = Preconditions { uid: job.uid(), resource_version: None };
    let parameters = DeleteParams::foreground().preconditions(preconditions);
    Api::<Job>::namespaced(client.clone(), namespace)
        .delete(&job.name_any(), &parameters)
        .await
        .map(drop)
}

/// Lists the pods of all workloads of a cluster.
pub(crate) async fn list_pods(client: &Client, names: &Names) -> kube::Result<Vec<Pod>> {
    let selector = ListParams::default().labels(&format!("{CLUSTER}={}", names.cluster));
    Ok(Api::namespaced(client.clone(), &names.namespace).list(&selector).await?.items)
}

/// Lists the CretoBackups of a cluster, and skips those that cannot be parsed.
pub(crate) async fn list_backups(
    client: &Client,
    names: &Names,
) -> Result<Vec<CretoBackup>, kube::Error> {
    let backups: Api<DeserializeGuard<CretoBackup>> =
        Api::namespaced(client.clone(), &names.namespace);
    let listed = backups.list(&ListParams::default()).await?.items.into_iter();

    let readable = listed.filter_map(|backup| backup.0.ok());
    Ok(readable.filter(|backup| backup.spec.cluster == names.cluster).collect())
}

/// Applies a merge patch to an object. A missing object is not an error.
pub(crate) async fn patch(
    client: &Client,
    namespace: &str,
    key: &Key,
    patch: &Value,
) -> kube::Result<()> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), namespace, &key.kind.resource());
    let parameters = PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() };

    // `patch_metadata` only limits the response to the metadata. The patch may change any field.
    match api.patch_metadata(&key.name, &parameters, &Patch::Merge(patch)).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop),
    }
}

/// Suspends a Job that only its sidecars keep active; see [`ObservedJob::stop_sidecars`].
///
/// A failure is only logged, because the Job's result does not depend on the patch.
///
/// A sidecar that a webhook has injected keeps the pod running after the work has ended. The patch
/// records the result of the work on the Job, and the suspension deletes the pod.
pub(crate) async fn stop_sidecars(client: &Client, namespace: &str, job: &ObservedJob) {
    let key = Key { kind: Kind::Job, name: job.job.name_any() };
    if let Some(stop) = job.stop_sidecars()
        && let Err(error) = patch(client, namespace, &key, &stop).await
    {
        tracing::warn!(namespace, job = key.name, %error, "cannot stop the sidecars");
    }
}
