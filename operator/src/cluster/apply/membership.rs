//! Changes of the validators: the only place where the operator signs an order.

use super::{
    Notice, StepError, api_error,
    ceremony::write,
    merging,
    sign::{former_admin, sign, sign_as_former},
};
use crate::{
    clock::Clock,
    cluster::{
        observe::Observation,
        plan::{Reconfiguration, ReconfigurationKind, policy_with, share_of, validators},
        view::AdminKey,
    },
    names::{RETIRED, VALIDATORS},
    nodes::{Contact, NodeError},
    spec::Cluster,
};
use cretoai_control::client::ControlError;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{
    Approval, Change, Hash, ORDER_VALID_MS, PublicKey, Ready, Reconfig, Signature, SignedReconfig,
    encode,
};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::{Api, Client, api::Patch};
use serde_json::json;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tracing::debug;

/// How long an order is valid. After that it can no longer take effect, and the operator may give
/// another one.
pub(super) const ORDER_LIMIT: Duration = Duration::from_secs(15);
/// How long an order that several owners sign is valid. This is an hour less than the chain allows,
/// because the chain's clock may be behind ours.
const SIGNED_WITHIN_MS: u64 = ORDER_VALID_MS - 3_600_000;
/// How often the nodes are asked whether the next epoch began.
const EPOCH_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A change to which everybody but the admins has agreed.
struct Agreed {
    change: Change,
    /// The new node's word that it follows the chain.
    ready: Option<Ready>,
    /// The signatures of the keys that the change concerns.
    consents: Vec<Signature>,
}

/// Has this operator's validators agree, if a change raises the protocol version.
async fn all_agree(
    seen: &Observation,
    epoch: &ProvenEpoch,
    change: &Change,
) -> Result<Vec<Signature>, StepError> {
    let Change::Upgrade { protocol } = change else { return Ok(Vec::new()) };
    let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
    let mut consents = Vec::new();
    for node in validators(&seen.view, epoch) {
        let consent = nodes.consent(&node, epoch.validators.epoch, change).await;
        let (_, consent) = consent.map_err(|source| {
            let what = format!("asking {} to agree to protocol version {protocol}", node.pod);
            StepError::ReconfigurationRejected { what, source }
        })?;
        consents.push(consent);
    }
    Ok(consents)
}

/// Asks the node that gets a new key, or the next admin key, to agree to an order.
async fn agree(
    client: &Client,
    seen: &Observation,
    epoch: &ProvenEpoch,
    order: &Reconfiguration,
) -> Result<Agreed, StepError> {
    let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
    let refused = |node: &Contact| {
        let what = format!("asking {} to agree to its new key", node.pod);
        move |source| StepError::ReconfigurationRejected { what, source }
    };
    match &order.change {
        ReconfigurationKind::Change(change) => {
            let consents = match &order.signed {
                Some(signed) => signed.consents.clone(),
                None => all_agree(seen, epoch, change).await?,
            };
            Ok(Agreed { change: change.clone(), ready: None, consents })
        }
        ReconfigurationKind::Joins(change, node) => {
            let consent = nodes.consent(node, order.epoch, change).await;
            let (ready, consent) = consent.map_err(refused(node))?;
            Ok(Agreed { change: change.clone(), ready, consents: vec![consent] })
        }
        ReconfigurationKind::Owners(admins) => {
            let signed = order.signed.as_ref();
            let consents = signed.map(|signed| signed.consents.clone()).unwrap_or_default();
            Ok(Agreed { change: Change::RotateAdmins(admins.clone()), ready: None, consents })
        }
        ReconfigurationKind::NewKey(id, node) => {
            let next = nodes.rotate(node, order.epoch, *id).await;
            let (key, consents) = next.map_err(refused(node))?;
            Ok(Agreed { change: Change::Rotate { id: *id, key }, ready: None, consents })
        }
        ReconfigurationKind::NewAdmin(key) => {
            let mut admins = epoch.validators.admins.clone();
            let (former, _) = former_admin(client, &seen.view.cluster, &admins).await?;
            if let Some(one) = admins.keys.iter_mut().find(|one| **one == former) {
                one.clone_from(key);
            }
            let change = Change::RotateAdmins(admins.clone());
            let message = Reconfig::new(order.epoch, 0, change.clone());
            let message = message.consent_message(epoch.chain, None);
            let signatures = sign(client, seen, &admins, &message).await?;
            let consents = signatures.into_iter().map(|(_, signature)| signature).collect();
            Ok(Agreed { change, ready: None, consents })
        }
    }
}

/// The admin key that was seen, and the epoch in which it signs.
fn key_and_epoch(seen: &Observation) -> Result<(&PublicKey, &ProvenEpoch), StepError> {
    match (&seen.view.admin_key, seen.view.epoch.as_deref()) {
        (AdminKey::Present { key, .. }, Some(epoch)) => Ok((key, epoch)),
        _ => Err(StepError::AdminKeyChanged),
    }
}

/// Makes an order that is valid for this time.
fn valid_for(
    clock: &Clock,
    milliseconds: u64,
    order: &Reconfiguration,
    change: Change,
) -> Reconfig {
    Reconfig::new(order.epoch, clock.now_ms().saturating_add(milliseconds), change)
}

/// Signs an order with the admin key, unless enough owners have signed it already.
async fn signed(
    client: &Client,
    seen: &Observation,
    epoch: &ProvenEpoch,
    order: &Reconfiguration,
    agreed: Agreed,
) -> Result<SignedReconfig, StepError> {
    let Agreed { change, ready, consents } = agreed;
    if let Some(signed) = &order.signed {
        return Ok(SignedReconfig { ready, consents, ..signed.clone() });
    }
    let valid = u64::try_from(ORDER_LIMIT.as_millis()).unwrap_or_default();
    let reconfig = valid_for(&seen.clock, valid, order, change);
    let message = reconfig.signing_message(epoch.chain);
    let policy = &epoch.validators.admins;
    let admins = if matches!(order.change, ReconfigurationKind::NewAdmin(_)) {
        sign_as_former(client, &seen.view.cluster, policy, &message).await?
    } else {
        sign(client, seen, policy, &message).await?
    };
    Ok(SignedReconfig { reconfig, admins, ready, consents })
}

/// Signs an order for the first time, and writes it into a file for the other owners. A new node is
/// not asked yet whether it is ready, because its answer is only valid for a minute.
pub(super) async fn request_signatures(
    client: &Client,
    seen: &Observation,
    order: &Reconfiguration,
) -> Result<Option<Notice>, StepError> {
    let (key, epoch) = key_and_epoch(seen)?;
    let change = match &order.change {
        ReconfigurationKind::Joins(change, _) | ReconfigurationKind::Change(change) => {
            change.clone()
        }
        ReconfigurationKind::NewKey(..)
        | ReconfigurationKind::NewAdmin(_)
        | ReconfigurationKind::Owners(_) => agree(client, seen, epoch, order).await?.change,
    };
    let reconfig = valid_for(&seen.clock, SIGNED_WITHIN_MS, order, change);
    let message = reconfig.signing_message(epoch.chain);
    let admins = sign(client, seen, &policy_with(key, epoch), &message).await?;
    if admins.is_empty() {
        return Err(StepError::AdminKeyChanged);
    }
    let consents = all_agree(seen, epoch, &reconfig.change).await?;
    let signed = SignedReconfig { reconfig, admins, ready: None, consents };
    let file = seen.view.cluster.names.order();
    let note = format!(
        "{}: send {file} to the other owners, who have to sign it as well",
        order.description
    );
    write(client, &seen.view, file, &encode(&signed)).await?;
    Ok(Some(order_signed(note)))
}

/// Signs the order of another owner, or agrees to it as a new owner. Writes the signature into a
/// file for the owner who asks.
pub(super) async fn sign_reconfiguration(
    client: &Client,
    seen: &Observation,
    order: &Reconfig,
) -> Result<Option<Notice>, StepError> {
    let (key, epoch) = key_and_epoch(seen)?;
    let (admins, message) = share_of(key, order, epoch);
    let signatures = sign(client, seen, admins, &message).await?;
    let approval = if epoch.validators.admins.holds(key) {
        Approval { admins: signatures, consents: all_agree(seen, epoch, &order.change).await? }
    } else {
        let consents = signatures.into_iter().map(|(_, signature)| signature).collect();
        Approval { admins: Vec::new(), consents }
    };
    let file = seen.view.cluster.names.approval();
    let id = Hash::of_bytes(&order.signing_message(epoch.chain));
    let note = format!(
        "the admin key signed reconfiguration {id}; send {file} to the owner who proposed it"
    );
    write(client, &seen.view, file, &encode(&approval)).await?;
    Ok(Some(order_signed(note)))
}

fn order_signed(note: String) -> Notice {
    Notice { reason: "OrderSigned", action: "Sign", note, warning: false, related: None }
}

/// Hands an order to the validators and waits until the next epoch begins, or the order is void.
pub(super) async fn reconfigure(
    client: &Client,
    seen: &Observation,
    order: &Reconfiguration,
) -> Result<Option<Notice>, StepError> {
    let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
    let (key, epoch) = key_and_epoch(seen)?;
    let exchanges = matches!(order.change, ReconfigurationKind::NewAdmin(_));
    if !exchanges && !epoch.validators.admins.holds(key) {
        return Err(StepError::AdminKeyChanged);
    }
    let agreed = agree(client, seen, epoch, order).await?;
    // The order is valid from now on, also while a signer takes its time.
    let began = Instant::now();
    let signed = signed(client, seen, epoch, order, agreed).await?;
    // Give the order to w validators. At least one of them is honest and passes it on.
    let told = order.validators.iter().take(epoch.validators.quorum().w);
    let answers = join_all(told.map(|to| nodes.reconfigure(to, &signed))).await;
    // A node that gave no answer may have taken it.
    let is_refusal = |answer: &Result<(), NodeError>| {
        matches!(answer, Err(NodeError::Control(ControlError::Refused { .. })))
    };
    let refused = answers.iter().all(is_refusal);
    if answers.iter().all(Result::is_err)
        && let Some(source) = answers.into_iter().find_map(Result::err)
    {
        let what = format!("submitting the reconfiguration ({})", order.description);
        return Err(if refused {
            StepError::ReconfigurationRejected { what, source }
        } else {
            StepError::Node { what, source }
        });
    }
    let needed = seen.view.needed(&epoch.validators);
    while began.elapsed() < ORDER_LIMIT {
        tokio::time::sleep(EPOCH_POLL_INTERVAL).await;
        let looks = join_all(order.validators.iter().map(|one| nodes.identify(one.address))).await;
        let arrived = order.validators.iter().zip(looks).filter(|(one, look)| {
            matches!(look, Ok((key, status)) if *key == one.key && status.epoch > order.epoch.0)
        });
        let arrived = arrived.count();
        if arrived >= needed {
            return Ok(Some(Notice {
                reason: "ValidatorsChanged",
                action: "Reconfigure",
                note: format!("{}; epoch {} begins", order.description, order.epoch.next()),
                warning: false,
                related: None,
            }));
        }
    }
    Err(StepError::NotCarriedOut(order.description.clone()))
}

/// Has the validators let learners copy the chain. One that does not answer is told in the next
/// pass; any other will do meanwhile.
pub(super) async fn admit_learners(
    seen: &Observation,
    members: &[Contact],
    learners: &[PublicKey],
) -> Result<(), StepError> {
    let nodes = seen.nodes.as_ref().ok_or(StepError::AdminKeyChanged)?;
    let told = members.iter().map(|one| nodes.admit_learners(one, learners));
    for (member, answer) in members.iter().zip(join_all(told).await) {
        if let Err(error) = answer {
            debug!(pod = member.pod, %error, "rejected the learners");
        }
    }
    Ok(())
}

pub(super) async fn note_validators(
    client: &Client,
    cluster: &Cluster,
    ordinals: &BTreeSet<usize>,
) -> Result<(), StepError> {
    let text = ordinals.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    note(client, cluster, VALIDATORS, &text).await
}

/// Writes a note on the genesis, for a later CretoCluster.
pub(super) async fn note(
    client: &Client,
    cluster: &Cluster,
    annotation: &str,
    text: &str,
) -> Result<(), StepError> {
    let config_maps: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { annotation: text } } }));
    config_maps
        .patch_metadata(&cluster.names.genesis(), &merging(), &patch)
        .await
        .map_err(api_error(format!("recording {annotation} on the genesis")))?;
    Ok(())
}

pub(super) async fn mark_volume(
    client: &Client,
    namespace: &str,
    claim: &str,
    retired: Option<u64>,
) -> Result<(), StepError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let label = retired.map(|epoch| epoch.to_string());
    let patch = Patch::Merge(json!({ "metadata": { "labels": { RETIRED: label } } }));
    claims
        .patch_metadata(claim, &merging(), &patch)
        .await
        .map_err(api_error(format!("marking PersistentVolumeClaim {claim}")))?;
    Ok(())
}
