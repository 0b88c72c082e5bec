//! Applies the steps that create a cluster's immutable objects: its keys and its genesis.
//!
//! The genesis is the signed document that names a chain's first validators and admins. The admin
//! key signs it and every later change of the validators. The control key authenticates the
//! operator to the nodes, and the gateway key authenticates the gateway, the HTTP API in front of
//! them. A key's Secret holds its seed, the 32 bytes from which the key pair is derived.
//!
//! The chain is the ledger, and creating its genesis bootstraps it. The genesis, the admin key and
//! the volumes can outlive the CretoCluster, so that a later one of the same name adopts the chain.
//! The annotations on the genesis ConfigMap tell that one what the lost status would have told it.
//!
//! Invariant: keys and genesis are only ever created, so an existing one is never overwritten.

use super::{Notice, StepError, api_error, created_by, merging, sign::sign};
use crate::{
    cluster::{
        identity::recovery,
        observe::Observation,
        plan::Part,
        view::{AdminKey, ClusterView, GenesisConfigMap, Report},
    },
    names::{
        BOOTSTRAP_VERSION, CLUSTER_UID, GENESIS_KEY, IMAGE, RESTORED_FROM, SAFEGUARDS, SEED_KEY,
    },
    resources::{metadata::retained, parts::owner},
    spec::Cluster,
};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_types::{Genesis, Hash, SignedGenesis};
use k8s_openapi::{
    ByteString,
    api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret},
};
use kube::{
    Api, Client,
    api::{ObjectMeta, Patch},
};
use serde_json::json;
use std::collections::BTreeMap;

/// The most characters of a node's version that are recorded.
const MAX_VERSION_CHARS: usize = 64;

/// Returns the metadata of an object that is created once. Until the chain is bootstrapped, the
/// object is garbage-collected with the CretoCluster. `set_retention` later removes that owner
/// reference from the parts that are to outlive it.
pub(super) fn metadata(view: &ClusterView, name: &str) -> ObjectMeta {
    let mut metadata = retained(&view.cluster, name);
    metadata
        .annotations
        .get_or_insert_default()
        .insert(CLUSTER_UID.into(), view.cluster.uid.clone());
    ObjectMeta { owner_references: Some(vec![owner(&view.cluster)]), ..metadata }
}

/// Generates the admin key. Returns no Event if its Secret exists already.
pub(super) async fn create_admin_key(
    client: &Client,
    view: &ClusterView,
) -> Result<Option<Notice>, StepError> {
    let name = view.cluster.names.admin_key();
    let Some(fingerprint) = create_key(client, view, &name).await? else { return Ok(None) };

    let note = format!(
        "admin key {fingerprint} generated; keep a copy of Secret {name}: nothing else can change \
        this chain's members"
    );
    Ok(Some(Notice {
        reason: "AdminKeyCreated",
        action: "Create",
        note,
        warning: false,
        related: None,
    }))
}

/// Generates the control key. Returns no Event if its Secret exists already.
pub(super) async fn create_control_key(
    client: &Client,
    view: &ClusterView,
) -> Result<Option<Notice>, StepError> {
    let name = view.cluster.names.control_key();
    let Some(fingerprint) = create_key(client, view, &name).await? else { return Ok(None) };

    let note = format!(
        "control key {fingerprint} generated, with which the operator authenticates to the nodes; \
        pods with another key are replaced"
    );
    Ok(Some(Notice {
        reason: "ControlKeyCreated",
        action: "Create",
        note,
        warning: false,
        related: None,
    }))
}

/// Creates the gateway key without an Event, because nobody has to know of it. If the Secret is
/// lost, the next reconcile generates another key, and the pods of the gateway are replaced.
pub(super) async fn create_gateway_key(
    client: &Client,
    view: &ClusterView,
) -> Result<Option<Notice>, StepError> {
    let name = view.cluster.names.gateway_key();
    match create_key(client, view, &name).await? {
        Some(_) => Ok(None),
        // The plan found no usable key, and yet a Secret has the name.
        None => Err(StepError::NoKey(name)),
    }
}

/// Generates a key, stores it in a new Secret, and returns its fingerprint.
///
/// Returns `None` if the Secret exists already. The next reconcile then uses that one.
async fn create_key(
    client: &Client,
    view: &ClusterView,
    name: &str,
) -> Result<Option<Hash>, StepError> {
    let key = SecretKey::generate()?;
    let secret = Secret {
        metadata: metadata(view, name),
        immutable: Some(true),
        type_: Some("Opaque".into()),
        data: Some(BTreeMap::from([(SEED_KEY.to_string(), ByteString(key.seed().to_vec()))])),
        ..Secret::default()
    };

    let secrets: Api<Secret> = Api::namespaced(client.clone(), &view.cluster.names.namespace);
    match secrets.create(&created_by(), &secret).await {
        Ok(_) => Ok(Some(key.public_key().fingerprint())),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(None),
        Err(error) => Err(api_error(format!("creating Secret {name}"))(error)),
    }
}

/// Signs the genesis with the admin key, and stores it.
pub(super) async fn create_genesis(
    client: &Client,
    observation: &Observation,
    genesis: &Genesis,
) -> Result<Option<Notice>, StepError> {
    let view = &observation.view;
    if !matches!(&view.admin_key, AdminKey::Present { key, .. } if genesis.admins.holds(key)) {
        return Err(StepError::AdminKeyChanged);
    }

    let signatures = sign(client, observation, &genesis.admins, &genesis.signing_message()).await?;
    keep_genesis(client, view, &SignedGenesis { genesis: genesis.clone(), signatures }).await
}

/// Verifies a signed genesis, and stores it. It is also a step of its own, for a genesis that
/// several owners have signed.
pub(super) async fn keep_genesis(
    client: &Client,
    view: &ClusterView,
    signed: &SignedGenesis,
) -> Result<Option<Notice>, StepError> {
    // A stored genesis can never be corrected, so an invalid one must fail here. Two pods may have
    // presented the same key, for example.
    signed.verify(&MlDsa87).map_err(StepError::Genesis)?;
    if !store_genesis(client, view, signed, &view.cluster.uid).await? {
        return Ok(None);
    }

    let note = format!(
        "chain {} was bootstrapped with {} validators, kept in ConfigMap {}",
        signed.genesis.chain_id(),
        signed.genesis.members.len(),
        view.cluster.names.genesis()
    );
    Ok(Some(Notice {
        reason: "GenesisCreated",
        action: "Create",
        note,
        warning: false,
        related: None,
    }))
}

/// Recreates a deleted genesis ConfigMap from the copy that a node has supplied.
pub(super) async fn restore_genesis(
    client: &Client,
    view: &ClusterView,
    genesis: &SignedGenesis,
    created_for: &str,
) -> Result<Option<Notice>, StepError> {
    if !store_genesis(client, view, genesis, created_for).await? {
        return Ok(None);
    }

    let note = format!(
        "ConfigMap {} with the genesis of chain {} was gone; it was recreated from the nodes' copy",
        view.cluster.names.genesis(),
        genesis.genesis.chain_id()
    );
    Ok(Some(Notice {
        reason: "GenesisRestored",
        action: "Create",
        note,
        warning: true,
        related: None,
    }))
}

/// Creates the genesis ConfigMap. Returns false if it exists already, in which case the next
/// reconcile adopts it. `created_for` is the UID of the CretoCluster that bootstraps, or once
/// bootstrapped, the chain.
async fn store_genesis(
    client: &Client,
    view: &ClusterView,
    signed: &SignedGenesis,
    created_for: &str,
) -> Result<bool, StepError> {
    let name = view.cluster.names.genesis();
    let mut metadata = metadata(view, &name);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(CLUSTER_UID.to_string(), created_for.to_owned());

    // All pods run this image, because a genesis is created only once every pod's node has proven
    // its identity (is attested).
    let image = view.cluster.status.image.as_deref().or_else(|| view.stateful_set()?.image());
    if let Some(image) = image {
        annotations.insert(IMAGE.to_string(), image.to_owned());
    }

    // Only a new chain records the restore request, which says from which backup it starts. If the
    // genesis was recovered from the nodes, the spec may no longer say what was restored.
    let is_new_chain = view.genesis == GenesisConfigMap::Missing;
    if let Some(request) = recovery::annotation(view)
        && is_new_chain
    {
        annotations.insert(RESTORED_FROM.to_string(), request);
    }

    // The safeguards are the protections in force, such as the encryption of backups. They bind a
    // CretoCluster that adopts the chain.
    annotations.insert(SAFEGUARDS.to_string(), json!(view.cluster.safeguards).to_string());
    // Record the release that the nodes ran at the bootstrap. The status has it if the genesis is
    // being recreated. For a new chain, a node reports it.
    let attested = view.reports.values().find_map(|report| match report {
        Report::Attested(node) => Some(&node.version),
        _ => None,
    });
    if let Some(version) = view.cluster.status.bootstrap_version.as_ref().or(attested) {
        annotations.insert(
            BOOTSTRAP_VERSION.to_string(),
            version.chars().take(MAX_VERSION_CHARS).collect(),
        );
    }

    let config_map = ConfigMap {
        metadata,
        immutable: Some(true),
        binary_data: Some(BTreeMap::from([(GENESIS_KEY.to_string(), ByteString(signed.encode()))])),
        ..ConfigMap::default()
    };
    let config_maps: Api<ConfigMap> =
        Api::namespaced(client.clone(), &view.cluster.names.namespace);
    match config_maps.create(&created_by(), &config_map).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        Err(error) => Err(api_error(format!("creating ConfigMap {name}"))(error)),
    }
}

/// Sets whether Kubernetes deletes `part` with the CretoCluster, through its owner references.
pub(super) async fn set_retention(
    client: &Client,
    cluster: &Cluster,
    part: &Part,
    delete_with_cluster: bool,
) -> Result<(), StepError> {
    let names = &cluster.names;
    let owners = if delete_with_cluster { vec![owner(cluster)] } else { Vec::new() };
    let patch = Patch::Merge(json!({ "metadata": { "ownerReferences": owners } }));

    match part {
        Part::Genesis => {
            let api: Api<ConfigMap> = Api::namespaced(client.clone(), &names.namespace);
            api.patch_metadata(&names.genesis(), &merging(), &patch)
                .await
                .map_err(api_error("setting the retention of the genesis"))?;
        }
        Part::AdminKey => {
            let api: Api<Secret> = Api::namespaced(client.clone(), &names.namespace);
            api.patch_metadata(&names.admin_key(), &merging(), &patch)
                .await
                .map_err(api_error("setting the retention of the admin key"))?;
        }
        Part::Volume(claim) => {
            let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
            api.patch_metadata(claim, &merging(), &patch)
                .await
                .map_err(api_error(format!("setting the retention of {claim}")))?;
        }
    }
    Ok(())
}
