//! Converts Kubernetes objects into the types of the cluster view, for the observe stage. It makes
//! no requests.
//!
//! Secrets hold keys, such as the admin key that signs changes of the validators. One ConfigMap
//! holds the genesis, the signed document that starts the chain. Anybody may have edited these
//! objects, so invalid content becomes a value that says what is wrong, and never fails the
//! reconcile.
//!
//! The chain is the ledger that the nodes (the StatefulSet's pods) replicate, and validators are
//! the nodes that vote. Its genesis, admin key and volumes can outlive a CretoCluster, so an object
//! may stem from an earlier one of the same name. `CLUSTER_UID` names the CretoCluster for which it
//! was created.

use crate::{
    clock::unix_ms,
    cluster::view::{AdminKey, Ceremony, ForeignPod, GenesisConfigMap, Pod, Volume},
    names::{
        BASE_TEMPLATE, CLUSTER_UID, GENESIS_KEY, IMAGE, NODE_CONTAINER, RETIRED, SEED_KEY,
        VALIDATORS, ZONE,
    },
    spec::Cluster,
};
use cretoai_control::{
    api::decode_base64,
    keys::{MlDsa87, SecretKey},
};
use cretoai_crds::{
    ceremony::{APPROVAL, GENESIS, OFFER, ORDER, SIGNATURE},
    quantity,
};
use cretoai_types::{
    AdminSignatures, Approval, MAX_MEMBERS, Offer, SignedGenesis, SignedReconfig, decode,
};
use k8s_openapi::api::core::v1::{
    ConfigMap, ContainerStateTerminated, PersistentVolumeClaim, Pod as KubePod, Secret,
};
use kube::{ResourceExt, api::ObjectMeta};
use std::{collections::BTreeMap, sync::Arc};

/// Returns whether the CretoCluster `uid` owns an object, and whether the object is about to
/// disappear: it is being deleted, or only an earlier CretoCluster owns it.
fn ownership(metadata: &ObjectMeta, uid: &str) -> (bool, bool) {
    let owners = metadata.owner_references.as_deref().unwrap_or_default();
    let owned = owners.iter().any(|owner| owner.uid == uid);
    let of_another = owners.iter().any(|owner| owner.kind == "CretoCluster" && owner.uid != uid);
    (owned, metadata.deletion_timestamp.is_some() || (of_another && !owned))
}

/// Parses a Secret with the seed of a key: the 32 bytes from which the key pair is derived. It
/// serves all of the cluster's keys, although the state's type is called `AdminKey`. Returns its
/// state, and the secret key if it is usable.
#[must_use]
pub fn read_key(secret: Option<&Secret>, uid: &str) -> (AdminKey, Option<SecretKey>) {
    let Some(secret) = secret else { return (AdminKey::Missing, None) };
    let (owned, terminating) = ownership(&secret.metadata, uid);
    if terminating {
        return (AdminKey::Terminating, None);
    }

    let seed = secret
        .data
        .as_ref()
        .and_then(|data| data.get(SEED_KEY))
        .map(|bytes| <[u8; 32]>::try_from(bytes.0.as_slice()));
    let key = match seed {
        None => return (AdminKey::Unreadable(format!("its data has no key {SEED_KEY:?}")), None),
        Some(Err(_)) => {
            return (AdminKey::Unreadable(format!("its {SEED_KEY:?} is not 32 bytes long")), None);
        }
        Some(Ok(seed)) => match SecretKey::from_seed(&seed) {
            Ok(key) => key,
            Err(error) => return (AdminKey::Unreadable(error.to_string()), None),
        },
    };

    let created_for = secret.annotations().get(CLUSTER_UID).cloned();
    (AdminKey::Present { key: key.public_key().clone(), created_for, owned }, Some(key))
}

/// Parses the admin key, which the user supplies or the operator has generated. The secret key is
/// not available if an external signer holds it.
pub(super) fn read_admin_key(
    secret: Option<&Secret>,
    cluster: &Cluster,
) -> (AdminKey, Option<SecretKey>) {
    // A key that the user supplies is never left over from an earlier CretoCluster, and is never
    // deleted with this one.
    let user_supplied =
        |key| AdminKey::Present { key, created_for: Some(cluster.uid.clone()), owned: false };
    if let Some(key) = &cluster.signer_key {
        return (user_supplied(key.clone()), None);
    }
    match read_key(secret, &cluster.uid) {
        (AdminKey::Present { key, .. }, seed) if cluster.brings_admin_key() => {
            (user_supplied(key), seed)
        }
        found => found,
    }
}

/// Parses the genesis ConfigMap, and verifies that the admins that the genesis names have signed
/// it.
#[must_use]
pub fn read_genesis(config_map: Option<&ConfigMap>, uid: &str) -> GenesisConfigMap {
    let Some(config_map) = config_map else { return GenesisConfigMap::Missing };
    let (owned, terminating) = ownership(&config_map.metadata, uid);
    if terminating {
        return GenesisConfigMap::Terminating;
    }

    let Some(bytes) = config_map.binary_data.as_ref().and_then(|data| data.get(GENESIS_KEY)) else {
        return GenesisConfigMap::Unreadable(format!("its binaryData has no key {GENESIS_KEY:?}"));
    };
    match SignedGenesis::decode(&bytes.0) {
        Err(error) => GenesisConfigMap::Unreadable(error.to_string()),
        Ok(genesis) => {
            match (genesis.verify(&MlDsa87), config_map.annotations().get(CLUSTER_UID)) {
                (Err(error), _) => GenesisConfigMap::Unreadable(error.to_string()),
                (Ok(()), None) => GenesisConfigMap::Unreadable(format!(
                    "its annotation {CLUSTER_UID} is missing; the volumes have a label of that \
                    name, with the same value"
                )),
                (Ok(()), Some(uid)) => GenesisConfigMap::Present {
                    genesis: Arc::new(genesis),
                    stored: true,
                    created_for: uid.clone(),
                    owned,
                    validators: config_map
                        .annotations()
                        .get(VALIDATORS)
                        .and_then(|text| text.split(',').map(noted_ordinal).collect()),
                    image: config_map.annotations().get(IMAGE).cloned(),
                },
            }
        }
    }
}

/// Parses an ordinal from the annotation on the genesis that lists the current validators' pods. It
/// is bounded, because anybody may have edited it.
fn noted_ordinal(text: &str) -> Option<usize> {
    text.parse::<usize>().ok().filter(|ordinal| *ordinal < MAX_MEMBERS)
}

/// Parses the files that the owners of a chain exchange. An owner is a party with its own
/// validators and admin key, and the exchange is called a ceremony. A file's suffix gives its type:
///
/// - An offer names one owner's validators and admin key.
/// - An order is a proposed change of the validators or admins, signed by its proposer.
/// - A genesis is that of a running chain, for an owner who joins.
/// - A signature is one owner's signature of the genesis.
/// - An approval has another owner's signatures of an order.
#[must_use]
pub fn read_ceremony(config_map: Option<&ConfigMap>) -> Ceremony {
    let mut ceremony = Ceremony::default();
    let files = config_map.and_then(|config_map| config_map.data.as_ref()).into_iter().flatten();
    for (name, text) in files {
        // Invalid Base64 becomes empty bytes, which decode as nothing, so the file is unreadable.
        let bytes = decode_base64(text.trim()).unwrap_or_default();
        if name.ends_with(OFFER)
            && let Ok(offer) = decode::<Offer>(&bytes)
        {
            ceremony.offers.push(offer);
        } else if name.ends_with(ORDER)
            && let Ok(reconfiguration) = decode::<SignedReconfig>(&bytes)
        {
            ceremony.orders.insert(name.clone(), reconfiguration);
        } else if name.ends_with(GENESIS)
            && let Ok(genesis) = SignedGenesis::decode(&bytes)
        {
            ceremony.geneses.push(Arc::new(genesis));
        } else if name.ends_with(SIGNATURE)
            && let Ok(signatures) = decode::<AdminSignatures>(&bytes)
        {
            ceremony.signatures.extend(signatures);
        } else if name.ends_with(APPROVAL)
            && let Ok(approval) = decode::<Approval>(&bytes)
        {
            ceremony.signatures.extend(approval.admins);
            ceremony.consents.extend(approval.consents);
        } else {
            ceremony.unreadable.push(name.clone());
        }
    }
    ceremony
}

/// Returns the ordinal and state of a claim, if it has the name of one of the cluster's volumes.
pub(super) fn read_volume(
    claim: &PersistentVolumeClaim,
    cluster: &Cluster,
    stateful_set: Option<&str>,
) -> Option<(usize, Volume)> {
    let name = claim.metadata.name.clone()?;
    let ordinal = cluster.names.volume_ordinal(&name)?;
    let owners = claim.metadata.owner_references.as_deref().unwrap_or_default();
    let (owned, terminating) = ownership(&claim.metadata, &cluster.uid);
    // An earlier version let volumes belong to their StatefulSet. If that is not the live one
    // (`stateful_set` is its UID), the garbage collector is about to delete the claim.
    let of_an_earlier_set = owners
        .iter()
        .any(|owner| owner.kind == "StatefulSet" && Some(owner.uid.as_str()) != stateful_set);

    let requests = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.resources.as_ref())
        .and_then(|resources| resources.requests.as_ref());
    let size = requests
        .and_then(|requests| requests.get("storage"))
        .map(|size| size.0.clone())
        .unwrap_or_default();
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
    let capacity = capacity.and_then(|capacity| Some(capacity.get("storage")?.0.clone()));
    // Quantities are compared as numbers, because their units may differ.
    let actual = capacity.as_deref().and_then(quantity::thousandths);
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let resize_pending = conditions.find(|condition| {
        condition.type_ == "FileSystemResizePending" && condition.status == "True"
    });

    let volume = Volume {
        resize_pending_ms: resize_pending
            .and_then(|condition| unix_ms(condition.last_transition_time.as_ref()?)),
        class: claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
        cluster_uid: claim.labels().get(CLUSTER_UID).cloned(),
        awaiting_expansion: actual
            .zip(quantity::thousandths(&size))
            .is_some_and(|(actual, requested)| actual < requested),
        size,
        capacity,
        pending: claim.status.as_ref().and_then(|status| status.phase.as_deref())
            == Some("Pending"),
        provisioning_failure: None,
        owned,
        terminating: terminating || of_an_earlier_set,
        retired: claim.labels().contains_key(RETIRED),
        uid: claim.metadata.uid.clone().unwrap_or_default(),
        name,
    };
    Some((ordinal, volume))
}

/// Returns the ordinal and state of a pod, if it is one of the cluster's nodes.
pub(super) fn read_pod(
    pod: &KubePod,
    cluster: &Cluster,
    stateful_set: Option<&str>,
) -> Option<(usize, Pod)> {
    let name = pod.metadata.name.clone()?;
    let ordinal = cluster.names.ordinal(&name)?;
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let controller = owners.find(|owner| owner.controller == Some(true));
    // A pod without a controller has outlived its StatefulSet, and the next one adopts it.
    if controller.is_some_and(|owner| Some(owner.uid.as_str()) != stateful_set) {
        return None;
    }

    let status = pod.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let mut containers =
        status.into_iter().flat_map(|status| status.container_statuses.iter().flatten());
    let node = containers.find(|container| container.name == NODE_CONTAINER);
    let running = node.and_then(|node| node.state.as_ref()?.running.as_ref()).is_some();
    let ready = conditions
        .iter()
        .find(|condition| condition.type_ == "Ready" && condition.status == "True");
    let phase = status.and_then(|status| status.phase.as_deref());

    let observed = Pod {
        stamp: pod.annotations().get(BASE_TEMPLATE).cloned(),
        uid: pod.metadata.uid.clone()?,
        ip: status
            .and_then(|status| status.pod_ip.as_deref())
            .and_then(|ip| ip.parse().ok())
            .filter(|_| phase == Some("Running")),
        revision: pod.labels().get("controller-revision-hash").cloned(),
        running,
        ready: ready.is_some(),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        deletion_deadline_ms: pod.metadata.deletion_timestamp.as_ref().and_then(unix_ms),
        finalizers: pod.finalizers().to_vec(),
        rejoin_at: pod
            .annotations()
            .get(cretoai_crds::REJOIN_AT)
            .and_then(|text| text.parse().ok()),
        // The failure of another container does not keep a running node from voting.
        failure: if !running || phase == Some("Failed") { failure(pod) } else { None },
        created_ms: pod.metadata.creation_timestamp.as_ref().and_then(unix_ms),
        ready_since_ms: ready.and_then(|ready| unix_ms(ready.last_transition_time.as_ref()?)),
        restarts: node.map_or(0, |node| u32::try_from(node.restart_count).unwrap_or_default()),
        host: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        // Kubernetes 1.35 and later copy it from the host.
        zone: pod.labels().get(ZONE).cloned(),
        is_unschedulable: conditions.iter().any(|condition| {
            condition.type_ == "PodScheduled"
                && condition.reason.as_deref() == Some("Unschedulable")
        }),
        name,
    };
    Some((ordinal, observed))
}

/// Returns `pod` as a foreign pod, if it has the nodes' labels but is neither a node nor finished.
pub(super) fn read_foreign_pod(pod: &KubePod, cluster: &Cluster) -> Option<ForeignPod> {
    let name = pod.name_any();
    let names = &cluster.names;
    let status = pod.status.as_ref();
    let has_labels = |labels: BTreeMap<String, String>| {
        labels.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
    };

    let controller = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let is_node = names.ordinal(&name).is_some()
        && controller
            .is_none_or(|owner| owner.kind == "StatefulSet" && owner.name == names.cluster);
    let phase = status.and_then(|status| status.phase.as_deref());
    let is_finished =
        pod.metadata.deletion_timestamp.is_some() || matches!(phase, Some("Succeeded" | "Failed"));
    let mut conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready =
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");

    if !has_labels(names.selector()) || is_node || is_finished {
        return None;
    }
    // The PodDisruptionBudget counts any ready pod with its labels as a healthy validator.
    Some(ForeignPod { name, in_budget: is_ready && has_labels(names.retained_labels()) })
}

/// Describes a container's exit, with the termination message that its process left.
fn describe_exit(ended: &ContainerStateTerminated) -> String {
    let reason = ended.message.as_deref().map(|reason| format!(": {}", reason.trim_end()));
    format!("exit code {}{}", ended.exit_code, reason.unwrap_or_default())
}

/// Describes why a pod does not run: it was terminated, a container waits or has ended, or it
/// cannot be scheduled.
pub(super) fn failure(pod: &KubePod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let containers = status.container_statuses.as_deref().unwrap_or_default();
    let of_container = containers.iter().find_map(|container| {
        let state = container.state.as_ref()?;
        if let Some(waiting) = &state.waiting {
            let reason = waiting
                .reason
                .as_deref()
                .filter(|reason| *reason != "ContainerCreating" && *reason != "PodInitializing")?;
            let last_exit = container.last_state.as_ref().and_then(|last| last.terminated.as_ref());
            let end =
                last_exit.map(|ended| format!(", {}", describe_exit(ended))).unwrap_or_default();
            let message = waiting
                .message
                .as_deref()
                .map(|message| format!(": {message}"))
                .unwrap_or_default();
            return Some(format!(
                "its container is waiting: {reason}{message}{end}; see `kubectl logs {} \
                 --previous`",
                pod.name_any()
            ));
        }
        state.terminated.as_ref().map(|ended| {
            format!(
                "its container terminated ({}, {})",
                ended.reason.as_deref().unwrap_or("no reason given"),
                describe_exit(ended)
            )
        })
    });

    let conditions = status.conditions.as_deref().unwrap_or_default();
    let unscheduled = || {
        let condition = conditions
            .iter()
            .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
        Some(format!(
            "its pod cannot be scheduled: {}",
            condition.message.as_deref().unwrap_or("no reason given")
        ))
    };

    // The kubelet ended the whole pod: evicted, for example.
    let ended = || {
        if status.phase.as_deref() != Some("Failed") {
            return None;
        }
        let reason = status.reason.as_deref();
        let message = status.message.as_deref().unwrap_or("no message given");
        reason.map(|reason| format!("its pod was terminated: {reason}: {message}"))
    };

    ended().or(of_container).or_else(unscheduled)
}
