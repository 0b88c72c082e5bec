//! Reads, applies and removes the long-lived objects of a cluster's backups.

use super::schedule;
use crate::{
    cluster::{
        apply::{Notice, StepError, api_error, put, remove},
        validate::Cluster,
    },
    context::Context,
    names::Names,
    resources::{self, Key, Kind, Owner},
};
use cretoai_crds::CretoBackup;
use kube::{
    Api, Client, ResourceExt,
    api::{DynamicObject, ListParams},
    core::DeserializeGuard,
};

/// The image that all nodes ran last, which has the program for backups, too. A newer one in the spec
/// may not even exist.
pub(super) fn image(context: &Context, cluster: &Cluster) -> String {
    let image = cluster.status.image.as_ref().or(cluster.spec.image.as_ref());
    image.unwrap_or(&context.settings.node_image).clone()
}

/// Makes an object, which is `live` now, exactly as it should be, or removes it, and returns it.
/// Somebody else's object of the name is left alone.
pub(super) async fn keep(
    client: &Client,
    cluster: &Cluster,
    wanted: &schedule::Wanted,
    live: Option<DynamicObject>,
    notices: &mut Vec<Notice>,
) -> Result<Option<DynamicObject>, StepError> {
    let (key, namespace) = (&wanted.key, cluster.names.namespace.as_str());
    if cluster.spec.paused && key.kind != Kind::CronJob {
        return Ok(live);
    }
    let seen = live.as_ref().map(serde_json::to_value).transpose()?;
    let owner = seen.as_ref().map(|seen| resources::owner_of(seen, cluster));
    let Some(object) = &wanted.object else {
        if let (Some(Owner::Ours), Some(uid)) = (owner, live.and_then(|live| live.uid())) {
            remove(client, namespace, key, &uid).await?;
        }
        return Ok(None);
    };
    let wanted = resources::seal(key.kind, object.clone());
    let stays = seen.as_ref().is_some_and(|seen| resources::as_wanted(&wanted, seen));
    match owner {
        Some(Owner::Foreign) => Err(StepError::Taken(key.clone())),
        // It is made anew once it is gone.
        Some(Owner::Departing) => Ok(live),
        _ if stays => Ok(live),
        _ => {
            notices.extend(put(client, namespace, &wanted, seen.as_ref()).await?);
            read(client, cluster, key).await
        }
    }
}

pub(super) async fn read(
    client: &Client,
    cluster: &Cluster,
    key: &Key,
) -> Result<Option<DynamicObject>, StepError> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), &cluster.names.namespace, &key.kind.resource());
    api.get_opt(&key.name).await.map_err(api_error(format!("reading {key}")))
}

/// The CretoBackups of a cluster that can be read.
pub(super) async fn of_cluster(
    client: &Client,
    names: &Names,
) -> Result<Vec<CretoBackup>, kube::Error> {
    let backups: Api<DeserializeGuard<CretoBackup>> =
        Api::namespaced(client.clone(), &names.namespace);
    let listed = backups.list(&ListParams::default()).await?.items.into_iter();
    let readable = listed.filter_map(|backup| backup.0.ok());
    Ok(readable.filter(|backup| backup.spec.cluster == names.cluster).collect())
}
