//! Reads the metadata of the objects that are created once and never applied again, such as keys
//! and volume claims. The plan patches them when their inherited labels or annotations change.
//!
//! Inherited metadata is what `spec.inheritedMetadata` asks to have on all of the cluster's
//! objects. All other objects get it when they are applied. The code calls the ones here unapplied.

use crate::{
    names::{CLUSTER, MANAGER, copy_of},
    resources::{Kind, backup::jobs::restore_name},
    spec::Cluster,
};
use cretoai_crds::{
    ApiClient,
    client_list::{list_secret, seed_secret},
};
use futures::future::try_join_all;
use kube::{
    Api, Client, ResourceExt,
    api::{DynamicObject, ListParams, ObjectMeta},
};
use std::collections::BTreeSet;

/// Returns the names that the cluster's generated Secrets may have, apart from the keys of uploads.
/// Secrets are read by name, never listed. A name too many does no harm, because the caller skips
/// Secrets that are missing or are not the operator's.
fn secret_names(cluster: &Cluster) -> BTreeSet<String> {
    let names = &cluster.names;
    let name = &names.cluster;
    let mut secrets = BTreeSet::from([names.admin_key(), names.control_key(), names.gateway_key()]);
    // The operator keeps a second Secret as a copy of each of these.
    let mut with_copy = Vec::new();

    if let Some(api) = &cluster.spec.api {
        secrets.extend(api.tls.iter().map(|tls| tls.secret(name)));
        secrets.extend(cluster.clients().map(|client| ApiClient::secret_name(name, &client.name)));
        with_copy.extend(api.tls.iter().filter_map(|tls| tls.ca_secret(name)));
        // The secret from which the clients' tokens are derived, and the list of issued tokens.
        with_copy.extend([seed_secret(name), list_secret(name)]);
    }

    if cluster.spec.backup.is_some() || cluster.status.restored.is_some() {
        // The keys that encrypt backups, and the key of the restore's Job. Then the key ring, which
        // keeps earlier backup keys, and the keys of the two programs that write and read the
        // bucket: the archiver and the history reader.
        secrets.extend(cluster.encryption_secrets().into_iter().chain([restore_name(name)]));
        with_copy.extend([names.key_ring(), names.archiver(), names.history()]);
    }

    secrets.extend(with_copy.into_iter().flat_map(|name| [copy_of(&name), name]));
    secrets
}

/// Returns the kind and metadata of each such object that this operator manages for the cluster.
/// `uploads` are the names of the Secrets that belong to CretoBackups.
pub(super) async fn unapplied(
    client: &Client,
    cluster: &Cluster,
    uploads: Vec<String>,
) -> kube::Result<Vec<(Kind, ObjectMeta)>> {
    let names = &cluster.names;
    let api = |kind: Kind| {
        Api::<DynamicObject>::namespaced_with(client.clone(), &names.namespace, &kind.resource())
    };

    let selector = format!("{CLUSTER}={},app.kubernetes.io/managed-by={MANAGER}", names.cluster);
    let mut found = Vec::new();
    for kind in [Kind::PersistentVolumeClaim, Kind::Pod, Kind::Job] {
        let listed = api(kind).list_metadata(&ListParams::default().labels(&selector)).await?;
        // Of the pods, only the StatefulSet's are patched, because they are not restarted for a
        // change of metadata. Other pods are replaced when their template changes.
        let kept = listed
            .into_iter()
            .filter(|object| kind != Kind::Pod || names.ordinal(&object.name_any()).is_some());
        found.extend(kept.map(|object| (kind, object.metadata)));
    }

    let secrets = secret_names(cluster).into_iter().chain(uploads).map(|name| (Kind::Secret, name));
    // One ConfigMap holds the document that starts the ledger. In the other, several owners of one
    // ledger exchange files.
    let config_maps = [names.genesis(), names.ceremony()].map(|name| (Kind::ConfigMap, name));
    let reads = secrets.chain(config_maps).map(|(kind, name)| async move {
        let object = api(kind).get_metadata_opt(&name).await?.filter(|object| {
            object.labels().get(CLUSTER) == Some(&names.cluster)
                && object
                    .labels()
                    .get("app.kubernetes.io/managed-by")
                    .is_some_and(|manager| manager == MANAGER)
        });
        kube::Result::<_>::Ok(object.map(|object| (kind, object.metadata)))
    });
    found.extend(try_join_all(reads).await?.into_iter().flatten());
    Ok(found)
}
