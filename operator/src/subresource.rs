//! Writes the status subresource of a custom resource, as the last stage of a reconcile.

use crate::names::MANAGER;
use kube::{
    Api, Client, Resource,
    api::{ApiResource, DynamicObject, ObjectMeta, Patch, PatchParams},
};
use serde::Serialize;
use serde_json::json;

/// How many times a write is retried after a conflict.
const MAX_CONFLICTS: usize = 5;

/// Applies `status` to the resource that was read with the metadata `read`. Returns false, and
/// writes nothing, if the resource was deleted and recreated since.
///
/// The status subresource ignores the UID in a patch, so the resource version guards the write.
pub(crate) async fn apply_status<K: Resource<DynamicType = ()>>(
    client: &Client,
    read: &ObjectMeta,
    status: &(impl Serialize + Sync),
) -> Result<bool, kube::Error> {
    let [namespace, name] = [&read.namespace, &read.name].map(|text| text.as_deref().unwrap_or(""));
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()));
    let parameters = PatchParams::apply(MANAGER).force();

    let mut version = read.resource_version.clone();
    let mut conflicts = 0;
    loop {
        let body = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            "metadata": { "name": name, "uid": read.uid, "resourceVersion": version },
            "status": status,
        });
        match api.patch_status(name, &parameters, &Patch::Apply(&body)).await {
            Err(kube::Error::Api(error)) if error.code == 409 && conflicts < MAX_CONFLICTS => {}
            result => return result.map(|_| true),
        }

        // The write conflicted. Retry with the new version, if this is still the same resource.
        let current = api.get(name).await?.metadata;
        if current.uid != read.uid {
            return Ok(false);
        }
        version = current.resource_version;
        conflicts += 1;
    }
}
