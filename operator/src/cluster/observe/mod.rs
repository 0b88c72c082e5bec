//! The observe stage, with which a reconcile begins. It reads the cluster's objects from the API
//! server, polls its nodes, and builds the [`ClusterView`] from which the plan is computed.
//!
//! Invariant: objects are read anew in every reconcile, never from a cache, because the decisions
//! that follow cannot be undone.
//!
//! The chain is the ledger that the nodes (the StatefulSet's pods) replicate. Its validators are
//! the nodes that vote, and the gateway is the HTTP API in front of them. The genesis is the signed
//! document that starts, or bootstraps, the chain, and an epoch is a period with fixed validators.
//! The admin key signs changes of the validators, and the control key authenticates the operator to
//! the nodes.

pub(crate) mod components;
mod events;
mod gateway;
mod hosts;
pub(crate) mod jobs;
mod metadata;
mod nodes;
mod objects;
pub(crate) mod restore;
mod safeguards;
mod zones;

pub use events::{newest_create_failure, pods_refused, start_failures, unprovisioned};
pub use nodes::{KnownEpoch, PodIdentityError, check_claims, check_token};
pub use objects::{read_ceremony, read_genesis, read_key};
pub use safeguards::retained_safeguards;

use crate::{
    clock::Clock,
    cluster::view::{AdminKey, Ceremony, ClusterView, GatewayImage, GenesisConfigMap, Volume},
    failure::Failure,
    names::{BOOTSTRAP_VERSION, CLUSTER_UID, RESTORED_FROM, SAFEGUARDS, label_selector},
    nodes::{Connector, NodeClient},
    resources::{self, Key},
    spec::Cluster,
};
use cretoai_control::keys::SecretKey;
use cretoai_crds::{CretoBackup, CretoBackupStatus};
use futures::future::try_join_all;
use k8s_openapi::{
    api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod as KubePod, Secret},
    api::storage::v1::StorageClass,
    apimachinery::pkg::apis::meta::v1::FieldsV1,
    jiff::Timestamp,
};
use kube::{
    Api, Client, ResourceExt,
    api::{DynamicObject, ListParams},
    core::DeserializeGuard,
};
use nodes::{poll, regain};
use objects::{failure, read_admin_key, read_foreign_pod, read_pod, read_volume};
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
};

/// The input of a reconcile, with the secret keys that only [`crate::cluster::apply`] may use.
pub struct Observation {
    /// The input of the pure functions.
    pub view: ClusterView,
    /// The admin key, if it is in a Secret.
    pub admin: Option<SecretKey>,
    /// The control key.
    pub control: Option<SecretKey>,
    /// The client of the nodes, if there is a control key to authenticate with.
    pub nodes: Option<Arc<dyn NodeClient>>,
    /// The clock from which the steps compute when a reconfiguration expires.
    pub clock: Clock,
}

/// The HTTP status for an API that the server lacks. The body is plain text, so it has no reason
/// that `is_not_found` would recognize.
const NO_SUCH_API: u16 = 404;
/// How many objects of a namespace are read at a time.
const PAGE_SIZE: u32 = 250;

/// Observes a cluster.
///
/// `known` caches the newest proven epoch, whose signatures are verified from the genesis on, and
/// is updated here. It saves fetching the proofs of all epochs since the genesis.
///
/// # Errors
/// If a request to the API server fails. A node that does not respond is part of the observation.
pub async fn observe(
    client: &Client,
    connector: &dyn Connector,
    clock: &Clock,
    cluster: Cluster,
    known: &KnownEpoch,
) -> Result<Observation, kube::Error> {
    let namespace = &cluster.names.namespace;
    let now = clock.now();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let config_maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let pods: Api<KubePod> = Api::namespaced(client.clone(), namespace);
    let of_cluster = labelled(&cluster.names.selector());
    let admin_name = cluster.admin_secret();
    let control_name = cluster.names.control_key();
    let gateway_name = cluster.names.gateway_key();
    let genesis_name = cluster.names.genesis();

    let live =
        try_join_all(resources::keys(&cluster).into_iter().map(|key| get(client, namespace, key)));
    let (live, apis, admin, control, gateway, mut genesis, claims, pods) = futures::try_join!(
        live,
        optional_apis(client, &cluster),
        secrets.get_opt(&admin_name),
        secrets.get_opt(&control_name),
        secrets.get_opt(&gateway_name),
        config_maps.get_opt(&genesis_name),
        claims.list(&of_cluster),
        pods.list(&of_cluster),
    )?;
    let live: BTreeMap<Key, serde_json::Value> = live.into_iter().flatten().collect();

    let (admin_key, admin) = read_admin_key(admin.as_ref(), &cluster);
    // The type `AdminKey` describes the Secret of any of the three keys.
    let (control_key, control) = read_key(control.as_ref(), &cluster.uid);
    let (gateway_key, _) = read_key(gateway.as_ref(), &cluster.uid);

    if cluster.status.bootstrapped
        && let Some(genesis) = genesis.as_mut()
    {
        // A terminating genesis is used until it is gone, and then recreated from the nodes' copy.
        genesis.metadata.deletion_timestamp = None;
        correct_cluster_uid(genesis, &claims.items);
    }

    // The genesis ConfigMap can outlive the CretoCluster, so its annotations record which backup
    // the chain was restored from, the protections in force (safeguards), and the nodes' release at
    // the bootstrap.
    let restored_from = genesis
        .as_ref()
        .and_then(|config_map| config_map.annotations().get(RESTORED_FROM).cloned());
    let noted_safeguards =
        genesis.as_ref().and_then(|genesis| genesis.annotations().get(SAFEGUARDS).cloned());
    let bootstrap_version = genesis
        .as_ref()
        .and_then(|config_map| config_map.annotations().get(BOOTSTRAP_VERSION).cloned());
    let genesis = read_genesis(genesis.as_ref(), &cluster.uid);

    // The empty fields are filled below, by reads that depend on the fields before them. The caller
    // fills `reconfiguration_failed` and `awaits_client_list` from the operator's memory.
    let mut view = ClusterView {
        admin_key,
        control_key_terminating: control_key == AdminKey::Terminating,
        control_key: match control_key {
            AdminKey::Present { key, .. } => Ok(Some(key.fingerprint())),
            AdminKey::Missing | AdminKey::Terminating => Ok(None),
            AdminKey::Unreadable(reason) => Err(reason),
        },
        gateway_key: match gateway_key {
            AdminKey::Present { key, .. } => Some(key.fingerprint()),
            _ => None,
        },
        genesis,
        restored_from,
        noted_safeguards,
        bootstrap_version,
        gateway_remains: gateway::remains(client, &cluster, now).await?,
        recovery_backup: recovery_backup(client, &cluster).await?,
        ceremony: Ceremony::default(),
        epoch: None,
        volumes: BTreeMap::new(),
        live,
        apis,
        pods: BTreeMap::new(),
        foreign_pods: pods.iter().filter_map(|pod| read_foreign_pod(pod, &cluster)).collect(),
        pods_refused: None,
        gateway_failure: None,
        gateway_warnings: None,
        gateway_image: GatewayImage::Unknown,
        has_several_zones: false,
        lacks_zones: false,
        missing_class: missing_class(client, &cluster).await?,
        reconfiguration_failed: false,
        awaits_client_list: false,
        reports: BTreeMap::new(),
        storage: BTreeMap::new(),
        histories: BTreeMap::new(),
        polled_ms: 0..0,
        cluster,
    };

    // The owners of a shared chain exchange offers and signatures as files in a ConfigMap.
    if view.cluster.spec.owners().is_some() {
        let files = config_maps.get_opt(&view.cluster.names.ceremony()).await?;
        view.ceremony = read_ceremony(files.as_ref());
    }

    let stateful_set = view.stateful_set().and_then(|set| set.uid().map(str::to_string));
    view.volumes = volumes(client, &view.cluster, stateful_set.as_deref(), &claims.items).await?;
    view.pods = pods
        .iter()
        .filter_map(|pod| read_pod(pod, &view.cluster, stateful_set.as_deref()))
        .collect();
    // A pod whose template differs only in ways that need no restart counts as up to date.
    view.adopt_stamped_pods();
    zones::observe(client, &mut view).await?;

    // Some failures of pods and volume claims show only in Events.
    add_start_failures(client, &mut view, &pods.items, now).await;
    add_provisioning_failures(client, &mut view).await;
    if let Some(uid) = &stateful_set
        && view.pods.len() < view.cluster.replicas
    {
        view.pods_refused = pods_refused(client, &view.cluster.names.namespace, uid).await;
    }

    view.gateway_failure = gateway_failure(client, &view, now).await?;
    gateway::observe(client, &mut view).await?;
    view.gateway_image = gateway::check_image(client, connector, &view.cluster).await?;

    // The lists are large, and the nodes may take seconds to respond, so the memory is freed first.
    drop((claims, pods));
    let nodes = match &control {
        Some(key) => match connector.connect(key) {
            Ok(nodes) => Some(nodes),
            Err(reason) => {
                view.control_key = Err(reason.to_string());
                None
            }
        },
        None => None,
    };

    if let Some(nodes) = &nodes {
        observe_nodes(client, nodes.as_ref(), clock, &mut view, known).await;
    }
    Ok(Observation { view, admin, control, nodes, clock: clock.clone() })
}

/// Undoes, in memory only, an edit of the UID annotation on the genesis of a running chain.
///
/// The annotation names the CretoCluster that bootstrapped the chain. The volume claims have the
/// same UID as a label, and the label wins. The UID is in the pod template, so an edit of the
/// annotation would otherwise replace all pods.
fn correct_cluster_uid(genesis: &mut ConfigMap, claims: &[PersistentVolumeClaim]) {
    let volume_uids = claims.iter().filter_map(|claim| claim.labels().get(CLUSTER_UID));
    let volume_uids: Vec<&String> = volume_uids.collect();

    let annotations = genesis.annotations_mut();
    let is_edited = annotations.get(CLUSTER_UID).is_none_or(|uid| !volume_uids.contains(&uid));
    if is_edited && let Some(uid) = volume_uids.first() {
        annotations.insert(CLUSTER_UID.into(), (*uid).clone());
    }
}

/// Adds why containers do not start, for the pods whose own status names no failure.
async fn add_start_failures(
    client: &Client,
    view: &mut ClusterView,
    pods: &[KubePod],
    now: Timestamp,
) {
    let mut failures = start_failures(client, &view.cluster.names.namespace, pods, now).await;
    for pod in view.pods.values_mut() {
        let hindrance = failures.remove(&pod.name);
        let message = hindrance.map(|reason| format!("its container does not start: {reason}"));
        pod.failure = pod.failure.take().or(message);
    }
}

/// Adds why claims get no volume, to each claim and to its pod. Events are read only if a pod that
/// does not run has an unbound claim.
async fn add_provisioning_failures(client: &Client, view: &mut ClusterView) {
    let is_pending =
        |ordinal: &usize| view.volumes.get(ordinal).is_some_and(|volume| volume.pending);
    if view.pods.iter().any(|(ordinal, pod)| !pod.running && is_pending(ordinal)) {
        let mut provisioning_failures =
            unprovisioned(client, &view.cluster.names.namespace, &view.volumes).await;
        for (ordinal, pod) in &mut view.pods {
            // Events of a claim that is bound by now say nothing about the pod, which may vote.
            let volume = view.volumes.get_mut(ordinal).filter(|volume| volume.pending);
            let Some(volume) = volume else { continue };
            let Some(reason) = provisioning_failures.remove(&volume.uid) else { continue };
            volume.provisioning_failure = Some(reason.clone());
            let reason = format!("its volume claim {} gets no volume: {reason}", volume.name);
            let all: Vec<String> = pod.failure.take().into_iter().chain([reason]).collect();
            pod.failure = Some(all.join("; "));
        }
    }
}

/// Polls the nodes, and adds their responses to `view`. If the genesis ConfigMap of a running chain
/// is gone, a node's copy is fetched first, because the responses are verified against it.
async fn observe_nodes(
    client: &Client,
    nodes: &dyn NodeClient,
    clock: &Clock,
    view: &mut ClusterView,
    known: &KnownEpoch,
) {
    if view.genesis == GenesisConfigMap::Missing
        && let Some(regained) = regain(nodes, view).await
    {
        view.genesis = regained;
    }

    let poll_started_ms = clock.now_ms();
    let responses = poll(client, nodes, clock, view, known).await;
    view.reports = responses.reports;
    view.epoch = responses.epoch;
    view.storage = responses.storage;
    view.histories = responses.histories;
    view.polled_ms = poll_started_ms..clock.now_ms();
}

/// Returns the status of the CretoBackup that `spec.bootstrap` names, until the chain exists.
async fn recovery_backup(
    client: &Client,
    cluster: &Cluster,
) -> Result<Option<CretoBackupStatus>, kube::Error> {
    let bootstrap = cluster.spec.bootstrap.as_ref().filter(|_| !cluster.status.bootstrapped);
    let Some(name) = bootstrap.and_then(|bootstrap| bootstrap.recovery.backup.as_ref()) else {
        return Ok(None);
    };

    let backups: Api<DeserializeGuard<CretoBackup>> =
        Api::namespaced(client.clone(), &cluster.names.namespace);
    Ok(backups.get_opt(name).await?.and_then(|backup| backup.0.ok()?.status))
}

/// Returns the spec's storage class, if it does not exist. Without permission to get it, the
/// problem shows only once a claim waits for a volume.
async fn missing_class(client: &Client, cluster: &Cluster) -> Result<Option<String>, kube::Error> {
    // An empty name asks for volumes without a class.
    let class = cluster.spec.storage.storage_class_name.as_ref().filter(|name| !name.is_empty());
    let Some(class) = class else { return Ok(None) };
    match Api::<StorageClass>::all(client.clone()).get_metadata_opt(class).await {
        Ok(found) => Ok(found.is_none().then(|| class.clone())),
        // A failure has a `reason` if the API server refused the request. That covers a missing
        // permission, and also a name that no object can have.
        Err(error) if Failure::of_request(&error).reason.is_some() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the pods' volume claims, by ordinal. `ours` are the claims with the cluster's labels.
///
/// A pod gets any claim of the right name, even one that somebody else created, so missing ones are
/// searched by name. An unlabelled claim that no pod needs is ignored: it is neither resized nor
/// deleted with the cluster.
async fn volumes(
    client: &Client,
    cluster: &Cluster,
    stateful_set: Option<&str>,
    ours: &[PersistentVolumeClaim],
) -> Result<BTreeMap<usize, Volume>, kube::Error> {
    let read = |claim: &PersistentVolumeClaim| read_volume(claim, cluster, stateful_set);
    let mut volumes: BTreeMap<usize, Volume> = ours.iter().filter_map(read).collect();
    if (0..cluster.replicas).any(|ordinal| !volumes.contains_key(&ordinal)) {
        let claims: Api<PersistentVolumeClaim> =
            Api::namespaced(client.clone(), &cluster.names.namespace);
        let is_needed = |claim: &PersistentVolumeClaim| {
            let ordinal = cluster.names.volume_ordinal(&claim.name_any());
            ordinal.is_some_and(|ordinal| ordinal < cluster.replicas)
        };
        let needed = list(&claims, ListParams::default(), is_needed).await?;
        for (ordinal, volume) in needed.iter().filter_map(read) {
            volumes.entry(ordinal).or_insert(volume);
        }
    }
    Ok(volumes)
}

/// Lists objects page by page, and keeps the relevant ones. The namespace may hold so many others
/// that the operator would run out of memory.
async fn list<K>(
    api: &Api<K>,
    mut params: ListParams,
    is_relevant: impl Fn(&K) -> bool,
) -> Result<Vec<K>, kube::Error>
where
    K: Clone + DeserializeOwned + Debug,
{
    let mut found = Vec::new();
    params.limit = Some(PAGE_SIZE);
    loop {
        let page = api.list(&params).await?;
        found.extend(page.items.into_iter().filter(&is_relevant));
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(found);
        }
    }
}

/// Returns the parameters to list the objects that have these labels.
fn labelled(labels: &BTreeMap<String, String>) -> ListParams {
    ListParams::default().labels(&label_selector(labels))
}

/// Returns why a pod of the gateway is not ready, according to Kubernetes.
async fn gateway_failure(
    client: &Client,
    view: &ClusterView,
    now: Timestamp,
) -> Result<Option<String>, kube::Error> {
    let names = &view.cluster.names;
    // The gateway is settled if all its pods are ready and have the newest template. Readiness
    // alone would not do, because the old pods stay ready while a rollout is stuck.
    if resources::gateway_is_settled(&view.cluster, &view.live) {
        return Ok(None);
    }

    let pods: Api<KubePod> = Api::namespaced(client.clone(), &names.namespace);
    let pods = pods.list(&labelled(&resources::gateway_selector(names))).await?.items;

    let failures = pods.iter().filter_map(|pod| Some((pod.name_any(), failure(pod)?)));
    let mut failures: BTreeMap<String, String> = failures.collect();
    if failures.is_empty() {
        failures = start_failures(client, &names.namespace, &pods, now).await;
    }
    Ok(failures.pop_first().map(|(pod, reason)| format!("{pod}: {reason}")))
}

/// Returns the APIs that the server has, among those of the optional objects in the spec.
async fn optional_apis(
    client: &Client,
    cluster: &Cluster,
) -> Result<BTreeSet<&'static str>, kube::Error> {
    let requested = resources::optional(cluster).into_iter().filter(|(_, requested)| *requested);
    let needed: BTreeSet<_> = requested.filter_map(|(key, _)| key.kind.optional_api()).collect();

    let mut available = BTreeSet::new();
    for api in needed {
        match client.list_api_group_resources(api).await {
            Ok(_) => {
                available.insert(api);
            }
            Err(kube::Error::Api(status)) if status.code == NO_SUCH_API => {}
            Err(error) => return Err(error),
        }
    }
    Ok(available)
}

/// Reads one of the cluster's objects as JSON, if it exists.
async fn get(
    client: &Client,
    namespace: &str,
    key: Key,
) -> Result<Option<(Key, serde_json::Value)>, kube::Error> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), namespace, &key.kind.resource());
    let object = match api.get_opt(&key.name).await {
        // An optional object, such as one for monitoring, counts as absent if its API is missing or
        // may not be read. With `rbac.create: false`, the operator's role may leave such kinds out.
        // If the spec asks for such an object, creating it fails with the API server's own message.
        Err(kube::Error::Api(status))
            if key.kind.is_optional() && (status.is_forbidden() || status.code == NO_SUCH_API) =>
        {
            None
        }
        found => found?,
    };

    match object {
        Some(mut object) => {
            keep_writers_of_metadata(&mut object);
            Ok(Some((key, serde_json::to_value(object).map_err(kube::Error::SerdeError)?)))
        }
        None => Ok(None),
    }
}

/// Strips `managedFields`, which is about half of an object, to the entries about metadata. The
/// operator reads no others.
fn keep_writers_of_metadata(object: &mut DynamicObject) {
    for entry in object.metadata.managed_fields.iter_mut().flatten() {
        if let Some(FieldsV1(serde_json::Value::Object(fields))) = &mut entry.fields_v1 {
            fields.retain(|field, _| field == "f:metadata");
        }
    }
}

#[cfg(test)]
mod tests;
