//! Reads and validates the CretoCluster. The read bypasses the controller's cache, which may be
//! behind.

use super::ClusterRef;
use crate::{
    cluster::{context::Context, observe},
    spec::{Cluster, SpecError},
};
use cretoai_crds::{CretoCluster, CretoClusterStatus};
use kube::{Client, api::ObjectMeta};

/// The result of reading a CretoCluster from the API server.
pub(super) enum Fetched {
    /// The object does not exist, or is being deleted.
    Gone,
    /// The object does not deserialize. `message` names the offending field.
    Unreadable { metadata: Box<ObjectMeta>, status: Box<CretoClusterStatus>, message: String },
    /// The object exists and is readable.
    Present(Box<CretoCluster>),
}

/// Reads the CretoCluster from the API server, bypassing the cache.
pub(super) async fn fetch(
    client: &Client,
    cluster_ref: &ClusterRef,
) -> Result<Fetched, kube::Error> {
    let Some(object) = cluster_ref.api(client).get_opt(&cluster_ref.name).await? else {
        return Ok(Fetched::Gone);
    };
    if object.metadata.deletion_timestamp.is_some() {
        return Ok(Fetched::Gone);
    }

    let metadata = Box::new(object.metadata.clone());
    let value = serde_json::to_value(object).map_err(kube::Error::SerdeError)?;
    let status = value.get("status").cloned().unwrap_or_default();
    match serde_path_to_error::deserialize::<_, CretoCluster>(value) {
        Ok(resource) => Ok(Fetched::Present(Box::new(resource))),
        Err(error) => {
            let message = format!(
                "{}: {}; correct this field, or install an operator that knows it; nothing is \
                changed until then",
                error.path(),
                error.inner()
            );
            let status = Box::new(serde_json::from_value(status).unwrap_or_default());
            Ok(Fetched::Unreadable { metadata, status, message })
        }
    }
}

/// Reads the CretoCluster again. Returns `None` if it is gone, was recreated, or is now invalid.
pub(super) async fn reload(
    context: &Context,
    cluster_ref: &ClusterRef,
) -> Result<Option<Cluster>, kube::Error> {
    let Fetched::Present(resource) = fetch(&context.client, cluster_ref).await? else {
        return Ok(None);
    };
    let cluster = validate(&context.client, &resource).await?;
    Ok(cluster.ok().filter(|cluster| cluster.uid == cluster_ref.uid))
}

/// Validates `resource`. The outer error is a failed request, and the inner one an invalid spec.
///
/// A new CretoCluster may adopt the chain that a deleted one has left behind. It is then bound by
/// the safeguards of that chain, which are protections such as backup encryption.
pub(super) async fn validate(
    client: &Client,
    resource: &CretoCluster,
) -> Result<Result<Cluster, SpecError>, kube::Error> {
    let status = resource.status.as_ref();
    let has_own_chain_or_safeguards =
        status.is_some_and(|status| status.bootstrapped || status.safeguards.is_some());
    if has_own_chain_or_safeguards {
        return Ok(Cluster::new(resource));
    }

    let mut adopter = resource.clone();
    adopter.status.get_or_insert_default().safeguards =
        observe::retained_safeguards(client, resource).await?;
    // The safeguards enter the status only once the chain is adopted, because a person may still
    // delete that chain.
    Ok(Cluster::new(&adopter).map(|mut cluster| {
        cluster.status.safeguards = None;
        cluster
    }))
}
