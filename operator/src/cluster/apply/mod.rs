//! The apply stage of a reconcile: it executes the plan's steps against the API server and the
//! nodes.
//!
//! Invariant: every irreversible step has a precondition. A `create` fails if the object exists. A
//! pod is removed only by its UID, and is evicted rather than deleted if the quorum depends on it.
//! So a second operator, or this one after a crash, does no harm.
//!
//! Each variant of [`Step`] says what it does. A chain is the ledger that the nodes (the
//! StatefulSet's pods) replicate. Its validators are the nodes that vote, and it makes progress
//! only while a quorum of them runs. The gateway is the HTTP API in front of them. The genesis is
//! the signed document that starts a chain. A reconfiguration changes the chain's validators or
//! admins, and so begins the next epoch. The admin key signs both, whereas the control key
//! authenticates the operator to the nodes.

mod bootstrap;
mod ceremony;
mod certificate;
pub(crate) mod components;
mod membership;
mod put;
pub(crate) mod restore;
mod sign;

pub use super::notice::Notice;
use put::{put, remove};
pub use sign::SignerError;

use crate::{
    cluster::{
        observe::Observation,
        plan::{Removal, Step},
    },
    failure::Failure,
    names::{IMAGE, MANAGER, RETRY, SAFEGUARDS},
    nodes::{Contact, NodeClient, NodeError},
    resources::{Key, Kind},
};
use bootstrap::{
    create_admin_key, create_control_key, create_gateway_key, create_genesis, keep_genesis,
    restore_genesis, set_retention,
};
use ceremony::{sign_genesis, write_offer};
use cretoai_control::keys::KeyError;
use cretoai_types::{GenesisError, SignedGenesis};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod},
        policy::v1::Eviction,
    },
    apimachinery::pkg::apis::meta::v1::{DeleteOptions, Preconditions as UidPreconditions},
};
use kube::{
    Api, Client,
    api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions},
};
use membership::{
    RECONFIGURATION_VALIDITY, admit_learners, mark_volume, note, note_validators, reconfigure,
    request_signatures, sign_reconfiguration,
};
use serde_json::json;
use std::sync::Arc;

/// The HTTP status of an eviction that a PodDisruptionBudget forbids.
const TOO_MANY_REQUESTS: u16 = 429;

/// The outcome of a plan's steps.
#[derive(Debug, Default)]
pub struct ApplyResult {
    /// The errors of the steps that failed.
    pub errors: Vec<Arc<StepError>>,
    /// Whether the steps began to fail only recently, so that a retry may succeed soon.
    pub retries: bool,
    /// Why the API server did not evict the pod that was to be replaced.
    pub eviction_waits: Option<String>,
    /// The conflict with another operator, while it lasts.
    pub operator_conflict: Option<String>,
}

impl ApplyResult {
    /// Joins the errors into one message, if there are any.
    #[must_use]
    pub fn failures(&self) -> Option<String> {
        self.errors.iter().map(ToString::to_string).reduce(|all, next| format!("{all}; {next}"))
    }
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A request to the API server failed.
    #[error("{what}: {}", Failure::of_request(source))]
    Api {
        /// The operation that was attempted.
        what: String,
        /// The error of the request.
        #[source]
        source: Box<kube::Error>,
    },
    /// A request to a node failed.
    #[error("{what}: {source}")]
    Node {
        /// The operation that was attempted.
        what: String,
        /// The error of the request.
        source: NodeError,
    },
    /// The nodes rejected a reconfiguration or withheld their consent, so none is in force.
    #[error("{what}: {source}")]
    ReconfigurationRejected {
        /// The operation that was attempted.
        what: String,
        /// The error of the request.
        source: NodeError,
    },
    /// The PodDisruptionBudget forbids the eviction, because another pod was just disrupted. This
    /// does not count as a failure.
    #[error("the API server does not evict {pod} now: {reason}")]
    Fenced {
        /// The pod.
        pod: String,
        /// The API server's message.
        reason: String,
    },
    /// An object of this name exists, and belongs to somebody else.
    #[error("{0} exists but does not belong to this CretoCluster; delete or rename it")]
    NameConflict(Key),
    /// No key could be generated.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A Secret with the name of a key exists, but the plan found no key in it.
    #[error("Secret {0} exists but holds no key; delete it, and it is recreated")]
    NoKey(String),
    /// A reconfiguration was submitted, and the next epoch did not begin in time. It has expired,
    /// unless several owners signed it.
    #[error(
        "the validators did not execute this reconfiguration within {limit} s: {0}; retrying",
        limit = RECONFIGURATION_VALIDITY.as_secs()
    )]
    NotExecuted(String),
    /// The external service that holds the admin key gave no signature.
    #[error("the signer {url} of the admin key gave no signature: {source}; retrying")]
    Signer {
        /// The signer's URL.
        url: String,
        /// The reason.
        source: SignerError,
    },
    /// The admin key is to be replaced, but the named holder of the current key did not sign.
    #[error(
        "{holder}, does not sign with the chain's present admin key {needed}: {reason}; name the \
        Secret or the signer that has it"
    )]
    FormerAdmin {
        /// The Secret or the signer, and the field that names it.
        holder: String,
        /// The fingerprint of that key.
        needed: String,
        /// The reason.
        reason: String,
    },
    /// The observation lacks a key that the plan assumed: the admin key or, despite the name, the
    /// control key. The next reconcile reads the keys and plans again.
    #[error("the admin key or the control key changed meanwhile; retrying")]
    AdminKeyChanged,
    /// The keys and proofs that the nodes presented do not make a valid genesis.
    #[error(
        "no genesis is created, because it would not be valid: {0}; two pods with one key share a \
        copied volume: delete the volume of one of them, and its pod"
    )]
    Genesis(#[source] GenesisError),
    /// An object has no JSON form.
    #[error("an object has no JSON form: {0}")]
    Json(#[from] serde_json::Error),
}

impl From<&StepError> for Failure {
    fn from(error: &StepError) -> Self {
        let reason = match error {
            StepError::Api { source, .. } => Self::of_request(source).reason,
            StepError::Signer { source: SignerError::Credentials(failure), .. } => failure.reason,
            _ => None,
        };
        Self { message: error.to_string(), reason }
    }
}

/// Returns a function for `map_err` that adds the attempted operation to a request's error.
pub(crate) fn api_error(what: impl Into<String>) -> impl FnOnce(kube::Error) -> StepError {
    let what = what.into();
    move |source| StepError::Api { what, source: Box::new(source) }
}

/// Executes one step, and returns the Event to publish about it, if any.
///
/// # Errors
/// If the step failed. The next reconcile tries again.
pub async fn apply(
    client: &Client,
    observation: &Observation,
    step: &Step,
) -> Result<Option<Notice>, StepError> {
    let namespace = observation.view.cluster.names.namespace.as_str();
    match step {
        Step::CreateAdminKey => create_admin_key(client, &observation.view).await,
        Step::CreateControlKey => create_control_key(client, &observation.view).await,
        Step::CreateGatewayKey => create_gateway_key(client, &observation.view).await,
        Step::Apply { desired, .. } => {
            put(client, namespace, desired, observation.view.live.get(&desired.key)).await
        }
        // The claim template is immutable, so a change needs a new StatefulSet. The pods stay.
        Step::RecreateStatefulSet { desired, uid } => {
            put::recreate(client, namespace, desired, uid).await
        }
        // Marks a pod as up to date, so that a change of the template does not restart it.
        Step::StampPod { pod, patch } => {
            let key = Key { kind: Kind::Pod, name: pod.clone() };
            let patched = crate::api::patch(client, namespace, &key, patch).await;
            patched.map(|()| None).map_err(api_error(format!("patching {key}")))
        }
        Step::Remove { key, uid } => {
            remove(client, namespace, key, uid).await?;
            Ok(None)
        }
        // Decides whether the genesis, the admin key or a volume outlives the CretoCluster.
        Step::SetRetention { part, goes: delete_with_cluster } => {
            set_retention(client, &observation.view.cluster, part, *delete_with_cluster).await?;
            Ok(None)
        }
        Step::RetryPods { now_ms } => {
            retry_pods(client, namespace, &observation.view.cluster.names.cluster, *now_ms).await?;
            Ok(None)
        }
        Step::CreateGenesis(genesis) => create_genesis(client, observation, genesis).await,
        // A chain of several owners starts in three steps. Each owner offers its validators and its
        // admin key, signs the genesis made of the offers, and stores it once enough have signed.
        Step::WriteOffer(offer) => write_offer(client, &observation.view, offer).await,
        Step::SignGenesis(genesis) => sign_genesis(client, observation, genesis).await,
        Step::KeepGenesis(genesis) => keep_genesis(client, &observation.view, genesis).await,
        // The ConfigMap of a running chain was deleted, and a node has supplied its copy.
        Step::RestoreGenesis { genesis, created_for } => {
            restore_genesis(client, &observation.view, genesis, created_for).await
        }
        Step::PushGenesis { to, genesis, learner } => {
            push_genesis(observation, to, genesis, *learner).await?;
            Ok(None)
        }
        // Lets nodes that are to become validators copy the chain first, without a vote.
        Step::AdmitLearners { members, learners } => {
            admit_learners(observation, members, learners).await?;
            Ok(None)
        }
        // The node gives up its records, which end at `sequence`, and continues from a snapshot.
        Step::Rejoin { to, sequence } => {
            let nodes = node_client(observation)?;
            let what = format!("letting {} rejoin", to.pod);
            nodes.rejoin(to, *sequence).await.map_err(|source| StepError::Node { what, source })?;
            Ok(None)
        }
        // The node's client port then serves only the holder of `key`, or everybody without one.
        Step::AdmitGateway { to, key } => {
            let nodes = node_client(observation)?;
            let what = || format!("configuring access to port 8080 of {}", to.pod);
            let result = nodes.admit_gateway(to, *key).await;
            result.map_err(|source| StepError::Node { what: what(), source })?;
            Ok(None)
        }
        Step::Reconfigure(reconfiguration) => {
            reconfigure(client, observation, reconfiguration).await
        }
        // With several owners, one proposes a reconfiguration and the others sign it, before it is
        // submitted with `Reconfigure`.
        Step::RequestSignatures(reconfiguration) => {
            request_signatures(client, observation, reconfiguration).await
        }
        Step::SignReconfiguration(reconfiguration) => {
            sign_reconfiguration(client, observation, reconfiguration).await
        }
        // The `Note` steps annotate the genesis ConfigMap, for a later CretoCluster that adopts it.
        Step::NoteValidators(ordinals) => {
            note_validators(client, &observation.view.cluster, ordinals).await?;
            Ok(None)
        }
        // The safeguards are the protections in force, such as the encryption of backups.
        Step::NoteSafeguards(json) => {
            note(client, &observation.view.cluster, SAFEGUARDS, json).await?;
            Ok(None)
        }
        Step::NoteImage(image) => {
            note(client, &observation.view.cluster, IMAGE, image).await?;
            Ok(None)
        }
        // Labels the claim of a validator that left as retired, or removes the label.
        Step::MarkVolume { claim, retired } => {
            mark_volume(client, namespace, claim, *retired).await?;
            Ok(None)
        }
        Step::ExpandVolume { claim, size } => expand_volume(client, namespace, claim, size).await,
        Step::ReplacePod { pod, uid, how, reason, volume, .. } => {
            replace_pod(client, namespace, pod, uid, *how, reason, volume.as_ref()).await
        }
    }
}

/// Returns the client of the nodes. There is none if the control key is not usable.
fn node_client(observation: &Observation) -> Result<&Arc<dyn NodeClient>, StepError> {
    observation.nodes.as_ref().ok_or(StepError::AdminKeyChanged)
}

/// Makes the StatefulSet controller retry rejected pods now, instead of after its long backoff.
///
/// Any change of the StatefulSet has that effect. The time in the annotation also tells the plan
/// when the next retry is due.
async fn retry_pods(
    client: &Client,
    namespace: &str,
    stateful_set: &str,
    now_ms: u64,
) -> Result<(), StepError> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let patch = json!({ "metadata": { "annotations": { RETRY: now_ms.to_string() } } });
    sets.patch_metadata(stateful_set, &merging(), &Patch::Merge(&patch))
        .await
        .map_err(api_error("retrying pod creation"))?;
    Ok(())
}

/// Gives a node the genesis, with which it starts. A learner copies the chain without a vote.
async fn push_genesis(
    observation: &Observation,
    to: &Contact,
    genesis: &SignedGenesis,
    as_learner: bool,
) -> Result<(), StepError> {
    let nodes = node_client(observation)?;
    let what = || format!("sending {} the genesis", to.pod);

    // If clients must not reach the nodes directly, the client port is restricted to one key first,
    // so that it is never open on a running node. That key is the gateway's, or one that nobody has
    // if every client is to be refused.
    if let Some(only_client) = crate::cluster::plan::initial_key(&observation.view) {
        let restricted = nodes.admit_gateway(to, Some(only_client)).await;
        restricted.map_err(|source| StepError::Node { what: what(), source })?;
    }

    nodes
        .put_genesis(to, genesis, as_learner)
        .await
        .map_err(|source| StepError::Node { what: what(), source })?;
    Ok(())
}

/// Raises the storage request of a volume claim to `size`.
async fn expand_volume(
    client: &Client,
    namespace: &str,
    claim: &str,
    size: &str,
) -> Result<Option<Notice>, StepError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
    let what = format!("resizing PersistentVolumeClaim {claim} to {size}");
    claims.patch(claim, &merging(), &Patch::Merge(&patch)).await.map_err(api_error(what))?;

    Ok(Some(Notice {
        reason: "VolumeGrows",
        action: "Expand",
        note: format!("{claim} is resized to {size}"),
        warning: false,
        related: None,
    }))
}

/// Removes the pod with this `uid`, so that the StatefulSet recreates it.
///
/// `volume` is the name and UID of its claim, if the pod is to lose its data too. The claim is
/// deleted only after this call has removed the pod, so a forbidden eviction keeps the data.
async fn replace_pod(
    client: &Client,
    namespace: &str,
    pod: &str,
    uid: &str,
    how: Removal,
    reason: &str,
    volume: Option<&(String, String)>,
) -> Result<Option<Notice>, StepError> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let result = match how {
        Removal::Evict => evict(&pods, pod, uid).await,
        Removal::Delete => delete(&pods, pod, uid).await,
    };
    match result {
        Ok(()) => {}
        // The pod is gone or was replaced already, so this call has disrupted nothing. It
        // deletes no claim either: the next reconcile plans from the pod that exists then.
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {
            return Ok(None);
        }
        Err(kube::Error::Api(status)) if status.code == TOO_MANY_REQUESTS => {
            return Err(StepError::Fenced { pod: pod.to_owned(), reason: status.message.clone() });
        }
        Err(error) => return Err(api_error(format!("replacing pod {pod}"))(error)),
    }

    if let Some((claim, claim_uid)) = volume {
        delete_claim(client, namespace, claim, claim_uid).await?;
    }
    let note = format!("{pod} is replaced: {reason}");
    Ok(Some(Notice {
        reason: "PodReplaced",
        action: "Replace",
        note,
        warning: false,
        related: None,
    }))
}

/// Evicts a pod, provided that it still has this UID.
///
/// `Api::evict` is not used: it writes `delete_options` instead of `deleteOptions`, so the API
/// server would ignore the precondition.
async fn evict(pods: &Api<Pod>, pod: &str, uid: &str) -> Result<(), kube::Error> {
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(pod.to_string()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(UidPreconditions {
                uid: Some(uid.to_string()),
                resource_version: None,
            }),
            ..DeleteOptions::default()
        }),
    };

    let response = pods.create_subresource("eviction", pod, &created_by(), &eviction).await;
    response.map(|_: serde_json::Value| ())
}

/// Deletes a pod regardless of the PodDisruptionBudget, provided that it still has this UID.
async fn delete(pods: &Api<Pod>, pod: &str, uid: &str) -> Result<(), kube::Error> {
    let preconditions = Preconditions { uid: Some(uid.to_string()), resource_version: None };
    let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    pods.delete(pod, &parameters).await.map(|_| ())
}

/// Deletes a volume claim, provided that it still has this UID. It disappears once no pod uses it.
async fn delete_claim(
    client: &Client,
    namespace: &str,
    claim: &str,
    uid: &str,
) -> Result<(), StepError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let preconditions = Preconditions { uid: Some(uid.to_string()), resource_version: None };
    let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    match claims.delete(claim, &parameters).await {
        Ok(_) => Ok(()),
        // The claim is gone or was replaced already, which is the desired outcome.
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        Err(error) => Err(api_error(format!("deleting PersistentVolumeClaim {claim}"))(error)),
    }
}

/// Returns patch parameters with the operator as the field manager.
fn merging() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() }
}

/// Returns parameters for a create or a replace, with the operator as the field manager.
fn created_by() -> PostParams {
    PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() }
}
