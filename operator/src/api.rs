//! Requests to the API server that both controllers make, and the meaning of its errors.

use crate::{
    job::ObservedJob,
    names::{CLUSTER, MANAGER, Names},
    resources::{Key, Kind},
};
use cretoai_crds::{CretoBackup, conditions::REFUSAL};
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions},
    core::DeserializeGuard,
};
use serde_json::Value;

/// Whether the API server would refuse the same request again: because of a quota, an admission
/// policy or an invalid field.
pub(crate) fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422))
}

/// The same for the error that a controller quotes in a FailedCreate Event or a ReplicaFailure
/// condition. These also report a claim that is being deleted, or a webhook that timed out.
pub(crate) fn is_lasting(why: &str) -> bool {
    ["forbidden", "invalid", "denied"].iter().any(|word| why.contains(word))
        && !why.contains("failed calling webhook")
}

/// Describes a controller's failure to create `what`, as a refusal only if it [`is_lasting`].
pub(crate) fn creation_failure(what: &str, why: &str) -> String {
    let prefix = if is_lasting(why) { REFUSAL } else { "Kubernetes cannot yet create" };
    format!("{prefix} {what}: {why}")
}

/// The error in plain text. Its `Display` includes a dump of the response.
pub(crate) fn message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if is_refusal(error) => format!("{REFUSAL}: {}", status.message),
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// Creates an object in its namespace. Says whether it was not there yet.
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
pub(crate) async fn delete_job(client: &Client, namespace: &str, job: &Job) -> kube::Result<()> {
    let preconditions = Preconditions { uid: job.uid(), resource_version: None };
    let parameters = DeleteParams::foreground().preconditions(preconditions);
    Api::<Job>::namespaced(client.clone(), namespace)
        .delete(&job.name_any(), &parameters)
        .await
        .map(drop)
}

/// The pods of all workloads of a cluster.
pub(crate) async fn list_pods(client: &Client, names: &Names) -> kube::Result<Vec<Pod>> {
    let selector = ListParams::default().labels(&format!("{CLUSTER}={}", names.cluster));
    Ok(Api::namespaced(client.clone(), &names.namespace).list(&selector).await?.items)
}

/// The CretoBackups of a cluster that can be read.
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

/// Applies a merge patch to an object.
pub(crate) async fn patch(
    client: &Client,
    namespace: &str,
    key: &Key,
    patch: &Value,
) -> kube::Result<()> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), namespace, &key.kind.resource());
    let parameters = PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() };
    match api.patch_metadata(&key.name, &parameters, &Patch::Merge(patch)).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop),
    }
}

/// Applies the patch of [`ObservedJob::stop_sidecars`]. The result does not depend on it.
pub(crate) async fn stop_sidecars(client: &Client, namespace: &str, job: &ObservedJob) {
    let key = Key { kind: Kind::Job, name: job.job.name_any() };
    if let Some(stop) = job.stop_sidecars()
        && let Err(error) = patch(client, namespace, &key, &stop).await
    {
        tracing::warn!(namespace, job = key.name, %error, "cannot stop the sidecars");
    }
}
