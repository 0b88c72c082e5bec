//! All output of a pass. Every irreversible step has a precondition: `create` fails if the object
//! is there, a pod is taken away only by its UID, and evicted where the quorum depends on it. So a
//! second operator, or this one after a crash, does no harm.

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
    nodes::NodeError,
    resources::{Key, Kind},
};
use bootstrap::{
    create_admin_key, create_control_key, create_gateway_key, create_genesis, keep_genesis,
    restore_genesis, set_retention,
};
use ceremony::{sign_genesis, write_offer};
use cretoai_control::keys::KeyError;
use cretoai_types::GenesisError;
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
    ORDER_LIMIT, admit_learners, mark_volume, note, note_validators, reconfigure,
    request_signatures, sign_reconfiguration,
};
use serde_json::json;

/// HTTP's word for an eviction that a PodDisruptionBudget forbids.
const TOO_MANY_REQUESTS: u16 = 429;

/// What came of the steps of a plan.
#[derive(Debug, Default)]
pub struct ApplyResult {
    /// The errors of the steps that failed.
    pub errors: Vec<std::sync::Arc<StepError>>,
    /// Whether they began to fail a short while ago, so that they may succeed soon.
    pub retries: bool,
    /// Why the API server did not evict the pod that was to be replaced.
    pub eviction_waits: Option<String>,
    /// The conflict with another operator, while it lasts.
    pub operator_conflict: Option<String>,
}

impl ApplyResult {
    /// The errors in one sentence, if there are any.
    #[must_use]
    pub fn failures(&self) -> Option<String> {
        self.errors.iter().map(ToString::to_string).reduce(|all, next| format!("{all}; {next}"))
    }
}

/// Why a step was not done.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The API server says no.
    #[error("{what}: {}", Failure::of_request(source))]
    Api {
        /// The attempt.
        what: String,
        /// The answer.
        #[source]
        source: Box<kube::Error>,
    },
    /// A node says no.
    #[error("{what}: {source}")]
    Node {
        /// The attempt.
        what: String,
        /// The answer.
        source: NodeError,
    },
    /// The nodes refuse their part in an order, so that there is none.
    #[error("{what}: {source}")]
    ReconfigurationRejected {
        /// The attempt.
        what: String,
        /// The answer.
        source: NodeError,
    },
    /// The PodDisruptionBudget keeps the pod: somebody else took one away. Not a failure.
    #[error("the API server does not evict {pod} now: {why}")]
    Fenced {
        /// The pod.
        pod: String,
        /// The answer.
        why: String,
    },
    /// The object is somebody else's.
    #[error("{0} exists but does not belong to this CretoCluster; delete or rename it")]
    NameConflict(Key),
    /// No key could be made.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A Secret stands under the name of a key, and the plan saw no key in it.
    #[error("Secret {0} exists but holds no key; delete it, and it is recreated")]
    NoKey(String),
    /// An order was handed in, and no next epoch began in time. It has expired, unless several owners
    /// signed it.
    #[error(
        "the validators did not execute this reconfiguration within {limit} s: {0}; retrying",
        limit = ORDER_LIMIT.as_secs()
    )]
    NotCarriedOut(String),
    /// The signer of the admin key gave no signature.
    #[error("the signer {url} of the admin key gave no signature: {source}; retrying")]
    Signer {
        /// Its address.
        url: String,
        /// The reason.
        source: SignerError,
    },
    /// The named holder of the present admin key does not sign with it for the next one.
    #[error(
        "{holder}, does not sign with the chain's present admin key {needed}: {why}; name the \
        Secret or the signer that has it"
    )]
    FormerAdmin {
        /// The Secret or the signer, and the field that names it.
        holder: String,
        /// The fingerprint of that key.
        needed: String,
        /// The reason.
        why: String,
    },
    /// The plan needs the admin key, and it is not the one that the plan was made with.
    #[error("the admin key or the control key changed meanwhile; retrying")]
    AdminKeyChanged,
    /// The nodes' answers make no genesis.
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

pub(crate) fn api_error(what: impl Into<String>) -> impl FnOnce(kube::Error) -> StepError {
    let what = what.into();
    move |source| StepError::Api { what, source: Box::new(source) }
}

/// Does one step.
///
/// # Errors
/// Why it was not done; the next pass tries again.
pub async fn apply(
    client: &Client,
    seen: &Observation,
    step: &Step,
) -> Result<Option<Notice>, StepError> {
    let namespace = seen.view.cluster.names.namespace.as_str();
    match step {
        Step::CreateAdminKey => create_admin_key(client, &seen.view).await,
        Step::CreateControlKey => create_control_key(client, &seen.view).await,
        Step::CreateGatewayKey => create_gateway_key(client, &seen.view).await,
        Step::Apply { desired, .. } => {
            put(client, namespace, desired, seen.view.live.get(&desired.key)).await
        }
        Step::RecreateStatefulSet { desired, uid } => {
            put::recreate(client, namespace, desired, uid).await
        }
        Step::StampPod { pod, patch } => {
            let key = Key { kind: Kind::Pod, name: pod.clone() };
            let patched = crate::api::patch(client, namespace, &key, patch).await;
            patched.map(|()| None).map_err(api_error(format!("patching {key}")))
        }
        Step::Remove { key, uid } => {
            remove(client, namespace, key, uid).await?;
            Ok(None)
        }
        Step::SetRetention { part, goes } => {
            set_retention(client, &seen.view.cluster, part, *goes).await?;
            Ok(None)
        }
        Step::RetryPods { now_ms } => {
            let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
            let patch = json!({ "metadata": { "annotations": { RETRY: now_ms.to_string() } } });
            let name = &seen.view.cluster.names.cluster;
            sets.patch_metadata(name, &merging(), &Patch::Merge(&patch))
                .await
                .map_err(api_error("retrying pod creation"))?;
            Ok(None)
        }
        Step::CreateGenesis(genesis) => create_genesis(client, seen, genesis).await,
        Step::WriteOffer(offer) => write_offer(client, &seen.view, offer).await,
        Step::SignGenesis(genesis) => sign_genesis(client, seen, genesis).await,
        Step::KeepGenesis(genesis) => keep_genesis(client, &seen.view, genesis).await,
        Step::RestoreGenesis { genesis, created_for } => {
            restore_genesis(client, &seen.view, genesis, created_for).await
        }
        Step::PushGenesis { to, genesis, learner } => {
            let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
            let what = || format!("sending {} the genesis", to.pod);
            if let Some(key) = crate::cluster::plan::initial_key(&seen.view) {
                let closed = nodes.admit_gateway(to, Some(key)).await;
                closed.map_err(|source| StepError::Node { what: what(), source })?;
            }
            nodes
                .put_genesis(to, genesis, *learner)
                .await
                .map_err(|source| StepError::Node { what: what(), source })?;
            Ok(None)
        }
        Step::AdmitLearners { members, learners } => {
            admit_learners(seen, members, learners).await?;
            Ok(None)
        }
        Step::Rejoin { to, sequence } => {
            let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
            let what = format!("letting {} rejoin", to.pod);
            nodes.rejoin(to, *sequence).await.map_err(|source| StepError::Node { what, source })?;
            Ok(None)
        }
        Step::AdmitGateway { to, key } => {
            let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
            let what = || format!("configuring access to port 8080 of {}", to.pod);
            let told = nodes.admit_gateway(to, *key).await;
            told.map_err(|source| StepError::Node { what: what(), source })?;
            Ok(None)
        }
        Step::Reconfigure(order) => reconfigure(client, seen, order).await,
        Step::RequestSignatures(order) => request_signatures(client, seen, order).await,
        Step::SignReconfiguration(order) => sign_reconfiguration(client, seen, order).await,
        Step::NoteValidators(ordinals) => {
            note_validators(client, &seen.view.cluster, ordinals).await?;
            Ok(None)
        }
        Step::NoteSafeguards(json) => {
            note(client, &seen.view.cluster, SAFEGUARDS, json).await?;
            Ok(None)
        }
        Step::NoteImage(image) => {
            note(client, &seen.view.cluster, IMAGE, image).await?;
            Ok(None)
        }
        Step::MarkVolume { claim, retired } => {
            mark_volume(client, namespace, claim, *retired).await?;
            Ok(None)
        }
        Step::ExpandVolume { claim, size } => {
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
            let what = format!("resizing PersistentVolumeClaim {claim} to {size}");
            claims
                .patch(claim, &merging(), &Patch::Merge(&patch))
                .await
                .map_err(api_error(what))?;
            Ok(Some(Notice {
                reason: "VolumeGrows",
                action: "Expand",
                note: format!("{claim} is resized to {size}"),
                warning: false,
                related: None,
            }))
        }
        Step::ReplacePod { pod, uid, how, why, volume, .. } => {
            let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
            let result = match how {
                Removal::Evict => evict(&pods, pod, uid).await,
                Removal::Delete => delete(&pods, pod, uid).await,
            };
            match result {
                Ok(()) => {}
                // Another one by now, or gone: what we wanted.
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {
                    return Ok(None);
                }
                Err(kube::Error::Api(status)) if status.code == TOO_MANY_REQUESTS => {
                    return Err(StepError::Fenced {
                        pod: pod.clone(),
                        why: status.message.clone(),
                    });
                }
                Err(error) => return Err(api_error(format!("replacing pod {pod}"))(error)),
            }
            if let Some((claim, uid)) = volume {
                delete_claim(client, namespace, claim, uid).await?;
            }
            let note = format!("{pod} is replaced: {why}");
            Ok(Some(Notice {
                reason: "PodReplaced",
                action: "Replace",
                note,
                warning: false,
                related: None,
            }))
        }
    }
}

/// Evicts a pod if it is still this one. Not by the library's own call: that writes
/// `delete_options` instead of `deleteOptions`, and the API server would ignore the precondition.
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
    let answer = pods.create_subresource("eviction", pod, &created_by(), &eviction).await;
    answer.map(|_: serde_json::Value| ())
}

async fn delete(pods: &Api<Pod>, pod: &str, uid: &str) -> Result<(), kube::Error> {
    let preconditions = Preconditions { uid: Some(uid.to_string()), resource_version: None };
    let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    pods.delete(pod, &parameters).await.map(|_| ())
}

/// Deletes a volume claim if it is still this one. It goes once no pod uses it.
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
        // Another one by now, or gone: as wanted.
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        Err(error) => Err(api_error(format!("deleting PersistentVolumeClaim {claim}"))(error)),
    }
}

fn merging() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() }
}

fn created_by() -> PostParams {
    PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() }
}
