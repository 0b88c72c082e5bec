//! Applies the steps that change a chain's validators or admins. No other code in the operator
//! signs a reconfiguration.
//!
//! A chain is a replicated ledger, and its validators are the nodes that vote, each with a key of
//! its own. A reconfiguration is a signed change of them, of the admin keys or of the protocol
//! version. Once the chain executes it, the next epoch begins: an epoch is a period with fixed
//! validators and admins. A node that is to join first copies the chain as a learner, without a
//! vote.
//!
//! # Which key signs what
//!
//! A reconfiguration carries two kinds of signatures, over different messages:
//!
//! - The admins of the current epoch authorize it. They sign `signing_message`, which covers the
//!   change and its expiry. The admin policy lists their keys, and how many have to sign.
//! - Each key that the change concerns consents to it. It signs `consent_message`, which covers the
//!   change but not the expiry. A node signs with its own key when the operator asks it.
//!
//! The keys that have to consent are:
//!
//! - For a node that joins: its key.
//! - For a validator's key rotation: its new key and its old one.
//! - For a change of the admins: each admin key that is new.
//! - For a protocol upgrade: the key of every validator.
//! - For a removal: none.
//!
//! `sign` always uses the admin key that the spec configures, which is normally a current admin's.
//! The exception is a rotation of the admin key. The spec then configures the next key, so `sign`
//! yields the consent. The current key, here called the former one, authorizes the change through
//! `sign_as_former`.
//!
//! # One owner or several
//!
//! An owner is a party with its own operator, validators and admin key. With one owner,
//! `reconfigure` collects the consents, signs and submits in one step. Several owners exchange
//! files through a ConfigMap first:
//!
//! 1. The proposer signs, and writes the proposal, called an order (`request_signatures`).
//! 2. Each other owner signs that, and writes an approval (`sign_reconfiguration`).
//! 3. Once there are enough, the plan puts them into `Reconfiguration::signed`, and the proposer
//!    submits the result (`reconfigure`).
//!
//! # Types
//!
//! `Reconfiguration` is the plan's request, and its `ReconfigurationKind` may still lack a key that
//! has to be fetched. `Change` is the complete change. `Reconfig` adds the epoch and the expiry,
//! and is what the admins sign. `SignedReconfig` adds all signatures, and is what the nodes
//! receive.

use super::{
    Notice, StepError, api_error,
    ceremony::write,
    merging, node_client,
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
    nodes::{Contact, NodeClient, NodeError},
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

/// How long a reconfiguration of a single owner is valid. After that it can no longer take effect,
/// and the operator may submit another one.
pub(super) const RECONFIGURATION_VALIDITY: Duration = Duration::from_secs(15);
/// How long a reconfiguration that several owners sign is valid. This is an hour less than the
/// chain allows, because the chain's clock may be behind ours.
const SIGNED_WITHIN_MS: u64 = ORDER_VALID_MS - 3_600_000;
/// How often the nodes are polled for the start of the next epoch.
const EPOCH_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A change with all consents, which lacks only the admins' signatures.
struct ConsentedChange {
    change: Change,
    /// For a node that joins, its statement that it follows the chain, shown by a recent hash of
    /// it.
    ready: Option<Ready>,
    /// The signatures of the keys that the change concerns.
    consents: Vec<Signature>,
}

/// Collects the consents of this operator's validators to a protocol upgrade. Returns none for any
/// other change.
async fn upgrade_consents(
    observation: &Observation,
    epoch: &ProvenEpoch,
    change: &Change,
) -> Result<Vec<Signature>, StepError> {
    let Change::Upgrade { protocol } = change else { return Ok(Vec::new()) };
    let nodes = node_client(observation)?;

    let mut consents = Vec::new();
    for node in validators(&observation.view, epoch) {
        let consent = nodes.consent(&node, epoch.validators.epoch, change).await;
        let (_, consent) = consent.map_err(|source| {
            let what = format!("asking {} to agree to protocol version {protocol}", node.pod);
            StepError::ReconfigurationRejected { what, source }
        })?;
        consents.push(consent);
    }
    Ok(consents)
}

/// Turns a planned reconfiguration into a concrete change, and collects the consents that it needs:
/// for example that of a node that gets a new key, or that of the next admin key.
async fn collect_consents(
    client: &Client,
    observation: &Observation,
    epoch: &ProvenEpoch,
    reconfiguration: &Reconfiguration,
) -> Result<ConsentedChange, StepError> {
    let nodes = node_client(observation)?;
    let to_rejection = |node: &Contact| {
        let what = format!("asking {} to agree to its new key", node.pod);
        move |source| StepError::ReconfigurationRejected { what, source }
    };

    match &reconfiguration.change {
        // A removal, a protocol upgrade, or the joining of a machine outside of Kubernetes, whose
        // consent the validators fetch themselves. With several owners, the consents came in their
        // files.
        ReconfigurationKind::Change(change) => {
            let consents = match &reconfiguration.signed {
                Some(signed) => signed.consents.clone(),
                None => upgrade_consents(observation, epoch, change).await?,
            };
            Ok(ConsentedChange { change: change.clone(), ready: None, consents })
        }
        // One of our nodes becomes a validator. It consents with its own key.
        ReconfigurationKind::Joins(change, node) => {
            let consent = nodes.consent(node, reconfiguration.epoch, change).await;
            let (ready, consent) = consent.map_err(to_rejection(node))?;
            Ok(ConsentedChange { change: change.clone(), ready, consents: vec![consent] })
        }
        // Owners join or leave, which changes the admin policy. Those who join send their consents
        // as files, so there are none yet when the change is proposed.
        ReconfigurationKind::Owners(admins) => {
            let signed = reconfiguration.signed.as_ref();
            let consents = signed.map(|signed| signed.consents.clone()).unwrap_or_default();
            Ok(ConsentedChange {
                change: Change::RotateAdmins(admins.clone()),
                ready: None,
                consents,
            })
        }
        // A validator rotates its key. Its node supplies the next key, and consents with both.
        ReconfigurationKind::NewKey(id, node) => {
            let next = nodes.rotate(node, reconfiguration.epoch, *id).await;
            let (key, consents) = next.map_err(to_rejection(node))?;
            Ok(ConsentedChange { change: Change::Rotate { id: *id, key }, ready: None, consents })
        }
        // `key` replaces our admin key. The new policy is the current one with that entry swapped.
        ReconfigurationKind::NewAdmin(key) => {
            let mut admins = epoch.validators.admins.clone();
            let (former, _) = former_admin(client, &observation.view.cluster, &admins).await?;
            if let Some(admin) = admins.keys.iter_mut().find(|admin| **admin == former) {
                admin.clone_from(key);
            }

            // The next admin key consents: it is the configured key, and `admins` now includes it.
            // `signed` has the former key authorize the change afterwards. A consent does not cover
            // the expiry, so 0 is a placeholder. `None` stands for `ready`, which only a joining
            // node has.
            let change = Change::RotateAdmins(admins.clone());
            let message = Reconfig::new(reconfiguration.epoch, 0, change.clone());
            let message = message.consent_message(epoch.chain, None);
            let signatures = sign(client, observation, &admins, &message).await?;
            // `sign` pairs a signature with its key's position in the policy. A consent needs none.
            let consents = signatures.into_iter().map(|(_, signature)| signature).collect();
            Ok(ConsentedChange { change, ready: None, consents })
        }
    }
}

/// Returns the public admin key that the spec configures, and the current epoch, as far as the
/// operator has verified it (the proven one).
fn key_and_epoch(observation: &Observation) -> Result<(&PublicKey, &ProvenEpoch), StepError> {
    match (&observation.view.admin_key, observation.view.epoch.as_deref()) {
        (AdminKey::Present { key, .. }, Some(epoch)) => Ok((key, epoch)),
        _ => Err(StepError::AdminKeyChanged),
    }
}

/// Builds a reconfiguration that expires `milliseconds` from now.
fn valid_for(
    clock: &Clock,
    milliseconds: u64,
    reconfiguration: &Reconfiguration,
    change: Change,
) -> Reconfig {
    Reconfig::new(reconfiguration.epoch, clock.now_ms().saturating_add(milliseconds), change)
}

/// Adds the expiry and the admins' authorization to a change.
///
/// If several owners have signed it already, their signatures and expiry are kept, and only the
/// consents and `ready` are filled in. Otherwise the chain's current admin key signs now.
async fn signed(
    client: &Client,
    observation: &Observation,
    epoch: &ProvenEpoch,
    reconfiguration: &Reconfiguration,
    consented: ConsentedChange,
) -> Result<SignedReconfig, StepError> {
    let ConsentedChange { change, ready, consents } = consented;
    if let Some(signed) = &reconfiguration.signed {
        return Ok(SignedReconfig { ready, consents, ..signed.clone() });
    }

    let validity_ms = u64::try_from(RECONFIGURATION_VALIDITY.as_millis()).unwrap_or_default();
    let reconfig = valid_for(&observation.clock, validity_ms, reconfiguration, change);
    let message = reconfig.signing_message(epoch.chain);
    let policy = &epoch.validators.admins;
    let admins = if matches!(reconfiguration.change, ReconfigurationKind::NewAdmin(_)) {
        sign_as_former(client, &observation.view.cluster, policy, &message).await?
    } else {
        sign(client, observation, policy, &message).await?
    };
    Ok(SignedReconfig { reconfig, admins, ready, consents })
}

/// Signs a reconfiguration as its proposer, and writes it into a file for the other owners.
///
/// A new node is not asked yet whether it is ready, because its statement is only valid for a
/// minute, and the owners may take days.
pub(super) async fn request_signatures(
    client: &Client,
    observation: &Observation,
    reconfiguration: &Reconfiguration,
) -> Result<Option<Notice>, StepError> {
    let (key, epoch) = key_and_epoch(observation)?;
    let change = match &reconfiguration.change {
        ReconfigurationKind::Joins(change, _) | ReconfigurationKind::Change(change) => {
            change.clone()
        }
        // These kinds have no `Change` yet, and `collect_consents` builds it. Its consents are
        // dropped, because `reconfigure` collects them again when it submits.
        ReconfigurationKind::NewKey(..)
        | ReconfigurationKind::NewAdmin(_)
        | ReconfigurationKind::Owners(_) => {
            collect_consents(client, observation, epoch, reconfiguration).await?.change
        }
    };

    let reconfig = valid_for(&observation.clock, SIGNED_WITHIN_MS, reconfiguration, change);
    let message = reconfig.signing_message(epoch.chain);
    // `policy_with` returns the chain's admin policy. For a key that is no admin's yet, it returns
    // a policy of that key alone.
    let admins = sign(client, observation, &policy_with(key, epoch), &message).await?;
    // `sign` returns no signature if the policy does not include this owner's key.
    if admins.is_empty() {
        return Err(StepError::AdminKeyChanged);
    }

    let consents = upgrade_consents(observation, epoch, &reconfig.change).await?;
    let signed = SignedReconfig { reconfig, admins, ready: None, consents };

    let file = observation.view.cluster.names.order();
    let note = format!(
        "{}: send {file} to the other owners, who have to sign it as well",
        reconfiguration.description
    );
    write(client, &observation.view, file, &encode(&signed)).await?;
    Ok(Some(signed_notice(note)))
}

/// Signs another owner's reconfiguration, or consents to it as a new owner. Writes the signature
/// into a file for the proposer.
pub(super) async fn sign_reconfiguration(
    client: &Client,
    observation: &Observation,
    reconfiguration: &Reconfig,
) -> Result<Option<Notice>, StepError> {
    let (key, epoch) = key_and_epoch(observation)?;
    // `share_of` selects what this owner signs. An admin authorizes the reconfiguration under the
    // current policy, and adds its validators' consents if it is a protocol upgrade. A key that is
    // only joining the admins signs a consent under the next policy.
    let (admins, message) = share_of(key, reconfiguration, epoch);
    let signatures = sign(client, observation, admins, &message).await?;
    let approval = if epoch.validators.admins.holds(key) {
        Approval {
            admins: signatures,
            consents: upgrade_consents(observation, epoch, &reconfiguration.change).await?,
        }
    } else {
        let consents = signatures.into_iter().map(|(_, signature)| signature).collect();
        Approval { admins: Vec::new(), consents }
    };

    let file = observation.view.cluster.names.approval();
    let id = Hash::of_bytes(&reconfiguration.signing_message(epoch.chain));
    let note = format!(
        "the admin key signed reconfiguration {id}; send {file} to the owner who proposed it"
    );
    write(client, &observation.view, file, &encode(&approval)).await?;
    Ok(Some(signed_notice(note)))
}

fn signed_notice(note: String) -> Notice {
    Notice { reason: "OrderSigned", action: "Sign", note, warning: false, related: None }
}

/// Submits a reconfiguration to the validators, and waits until the next epoch begins or
/// [`RECONFIGURATION_VALIDITY`] has passed.
pub(super) async fn reconfigure(
    client: &Client,
    observation: &Observation,
    reconfiguration: &Reconfiguration,
) -> Result<Option<Notice>, StepError> {
    let nodes = node_client(observation)?;
    let (key, epoch) = key_and_epoch(observation)?;
    // The observed key has to be an admin's, unless this very change is to make it one.
    let replaces_admin = matches!(reconfiguration.change, ReconfigurationKind::NewAdmin(_));
    if !replaces_admin && !epoch.validators.admins.holds(key) {
        return Err(StepError::AdminKeyChanged);
    }

    let consented = collect_consents(client, observation, epoch, reconfiguration).await?;
    // The validity starts now, and includes the time that an external signer takes.
    let started = Instant::now();
    let signed = signed(client, observation, epoch, reconfiguration, consented).await?;

    submit(nodes.as_ref(), epoch, reconfiguration, &signed).await?;

    // A node may lie, so the next epoch is believed only once `needed` validators report it.
    let needed = observation.view.needed(&epoch.validators);
    while started.elapsed() < RECONFIGURATION_VALIDITY {
        tokio::time::sleep(EPOCH_POLL_INTERVAL).await;

        let validators = &reconfiguration.validators;
        let polls =
            join_all(validators.iter().map(|validator| nodes.identify(validator.address))).await;
        let in_next_epoch = validators.iter().zip(polls).filter(|(validator, poll)| {
            // A response counts only if the node proves the key of the validator that was asked.
            let Ok((key, status)) = poll else { return false };
            *key == validator.key && status.epoch > reconfiguration.epoch.0
        });
        let in_next_epoch = in_next_epoch.count();
        if in_next_epoch >= needed {
            return Ok(Some(Notice {
                reason: "ValidatorsChanged",
                action: "Reconfigure",
                note: format!(
                    "{}; epoch {} begins",
                    reconfiguration.description,
                    reconfiguration.epoch.next()
                ),
                warning: false,
                related: None,
            }));
        }
    }
    Err(StepError::NotExecuted(reconfiguration.description.clone()))
}

/// Sends a signed reconfiguration to a weak quorum: so many validators that one of them is honest
/// and passes it on. Fails only if none of them accepts it.
async fn submit(
    nodes: &dyn NodeClient,
    epoch: &ProvenEpoch,
    reconfiguration: &Reconfiguration,
    signed: &SignedReconfig,
) -> Result<(), StepError> {
    let weak_quorum = epoch.validators.quorum().w;
    let recipients = reconfiguration.validators.iter().take(weak_quorum);
    let responses =
        join_all(recipients.map(|validator| nodes.reconfigure(validator, signed))).await;

    // A node that did not respond may have accepted it, so only explicit rejections are final.
    let is_rejection = |response: &Result<(), NodeError>| {
        matches!(response, Err(NodeError::Control(ControlError::Refused { .. })))
    };
    let all_rejected = responses.iter().all(is_rejection);
    // The two errors differ for the caller: only after a rejection is it certain that no
    // reconfiguration is in flight, so that pods may be replaced.
    if responses.iter().all(Result::is_err)
        && let Some(source) = responses.into_iter().find_map(Result::err)
    {
        let what = format!("submitting the reconfiguration ({})", reconfiguration.description);
        return Err(if all_rejected {
            StepError::ReconfigurationRejected { what, source }
        } else {
            StepError::Node { what, source }
        });
    }
    Ok(())
}

/// Tells the validators to let these learners copy the chain.
///
/// A validator that does not respond is told in the next reconcile. Meanwhile a learner can copy
/// from any other one, so a failure is only logged.
pub(super) async fn admit_learners(
    observation: &Observation,
    members: &[Contact],
    learners: &[PublicKey],
) -> Result<(), StepError> {
    let nodes = node_client(observation)?;
    let requests = members.iter().map(|member| nodes.admit_learners(member, learners));
    for (member, response) in members.iter().zip(join_all(requests).await) {
        if let Err(error) = response {
            debug!(pod = member.pod, %error, "rejected the learners");
        }
    }
    Ok(())
}

/// Records on the genesis ConfigMap which pods are validators. The genesis, the document that
/// started the chain, names only the first ones.
pub(super) async fn note_validators(
    client: &Client,
    cluster: &Cluster,
    ordinals: &BTreeSet<usize>,
) -> Result<(), StepError> {
    let text = ordinals.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    note(client, cluster, VALIDATORS, &text).await
}

/// Sets an annotation on the genesis ConfigMap, for a later CretoCluster that adopts the chain.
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

/// Labels the volume claim of a validator that left as retired. `retired` is the first epoch
/// without that validator, or `None` to remove the label from a claim that is in use again.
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
