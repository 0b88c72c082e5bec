//! Decides which chain the pods of a CretoCluster belong to. The plan starts from this decision,
//! which depends only on the observed objects, never on in-memory state.
//!
//! A chain consists of the validators' volumes, its genesis (the signed document that names the
//! first validators) and its admin key (which signs changes of the validators). These parts are
//! retained or deleted together. If all exist, a new CretoCluster of the same name adopts them and
//! the chain continues. If some are missing or left over, nothing is done, and the error names
//! them.
//!
//! Invariant: an empty chain never replaces existing data.

pub(crate) mod recovery;

use crate::{
    chain_identity::{ChainIdentity, TerminalError, TerminalReason},
    cluster::view::{AdminKey, ClusterView, GenesisConfigMap},
    names::CLUSTER_UID,
};
use cretoai_types::{Hash, SignedGenesis};
use std::sync::Arc;

/// Why there is no identity to build pods for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// There is no admin key yet. Generating one is the next step.
    NoAdminKey,
    /// Parts of an earlier CretoCluster are still being deleted.
    Terminating(String),
    /// A person has to decide.
    Refused(TerminalError),
}

fn refuse<T>(reason: TerminalReason, message: String) -> Result<T, Blocker> {
    Err(Blocker::Refused(TerminalError { reason, message }))
}

/// Decides which chain the pods belong to.
///
/// # Errors
/// If there is no such chain yet, or a person has to decide.
pub fn decide(view: &ClusterView) -> Result<ChainIdentity, Blocker> {
    let names = &view.cluster.names;
    // Terminating parts delay only an adoption. A bootstrapped chain is repaired instead, for
    // example while the pod of a deleted volume claim keeps running.
    let validators = view.validators();
    let is_validator = |ordinal: &usize| validators.contains(ordinal);

    let terminating: Vec<String> = [
        (view.admin_key == AdminKey::Terminating)
            .then(|| format!("Secret {}", view.cluster.admin_secret())),
        (view.genesis == GenesisConfigMap::Terminating)
            .then(|| format!("ConfigMap {}", names.genesis())),
    ]
    .into_iter()
    .flatten()
    .chain(
        view.volumes
            .iter()
            .filter(|(ordinal, volume)| is_validator(ordinal) && volume.terminating)
            .map(|(_, volume)| format!("PersistentVolumeClaim {}", volume.name)),
    )
    .collect();
    if !terminating.is_empty() && !view.cluster.status.bootstrapped {
        return Err(Blocker::Terminating(format!(
            "waiting until {} of an earlier CretoCluster of this name is deleted",
            terminating.join(", ")
        )));
    }

    match &view.genesis {
        GenesisConfigMap::Terminating => Err(Blocker::Terminating(format!(
            "ConfigMap {} with the genesis is being deleted; it is checked again once it is gone",
            names.genesis()
        ))),
        GenesisConfigMap::Unreadable(cause) => refuse(
            TerminalReason::GenesisInvalid,
            format!(
                "ConfigMap {} holds no valid genesis: {cause}; restore the original, nothing else \
                continues this chain",
                names.genesis()
            ),
        ),
        GenesisConfigMap::Present { genesis, created_for, .. } => adopt(view, genesis, created_for),
        GenesisConfigMap::Missing => new_chain(view),
    }
}

/// Returns the fingerprint of the control key, with which the operator authenticates to the nodes.
fn control(view: &ClusterView) -> Result<Option<Hash>, Blocker> {
    match &view.control_key {
        Ok(fingerprint) => Ok(*fingerprint),
        Err(cause) => refuse(
            TerminalReason::ControlKeyInvalid,
            format!(
                "Secret {} with the control key cannot be used: {cause}; delete it, and a new one \
                is generated",
                view.cluster.names.control_key()
            ),
        ),
    }
}

/// Returns why the Secret with the admin key cannot be used, or `None` if it can.
pub(super) fn fault(admin_key: &AdminKey) -> Option<&str> {
    match admin_key {
        AdminKey::Present { .. } => None,
        AdminKey::Unreadable(cause) => Some(cause),
        AdminKey::Terminating => Some("it is being deleted"),
        AdminKey::Missing => Some("it is missing"),
    }
}

/// Decides for a cluster that has a genesis: its chain continues, if all its parts exist.
///
/// `created_for` is the UID of the CretoCluster that bootstrapped the chain.
fn adopt(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    created_for: &str,
) -> Result<ChainIdentity, Blocker> {
    let names = &view.cluster.names;
    let content = &genesis.genesis;
    let chain = content.chain_id().to_string();

    // A chain that this CretoCluster has run is repaired. Any other is adopted whole or not at all.
    let is_running_here = view.cluster.status.bootstrapped
        && view.cluster.status.chain_id.as_deref() == Some(chain.as_str());

    // Other owners, or machines outside of Kubernetes, may run some of the validators. In a chain
    // of one owner they do not run all of them.
    let is_pod = |name: &str| names.ordinal(name).is_some();
    let may_be_others = view.cluster.spec.owners().is_some()
        || content.members.iter().any(|member| is_pod(&member.name));
    let ours = content.members.iter().filter(|member| is_pod(&member.name) || !may_be_others);
    let misnamed = ours.enumerate().find(|(position, member)| names.pod(*position) != member.name);
    if let Some((ordinal, found)) = misnamed {
        return refuse(
            TerminalReason::GenesisInvalid,
            format!(
                "ConfigMap {} names validator {} where {} belongs: it is another cluster's \
                genesis; restore the original",
                names.genesis(),
                found.name,
                names.pod(ordinal)
            ),
        );
    }

    // `latest` may mean another backup now than it did for an earlier CretoCluster.
    let id =
        view.cluster.spec.bootstrap.as_ref().and_then(|bootstrap| bootstrap.recovery.id.as_deref());
    let may_have_moved = id == Some("latest") && created_for != view.cluster.uid;
    if !is_running_here && (may_have_moved || !recovery::is_requested(view, content)) {
        let source = view.restored_from.as_ref().map(|from| format!(" but from {from}"));
        return refuse(
            TerminalReason::LeftOver,
            format!(
                "chain {chain} was retained from an earlier CretoCluster of this name, and was not \
                restored from the backup and point in spec.bootstrap{}; choose another \
                metadata.name, remove spec.bootstrap to keep the retained chain, or delete its \
                volumes, ConfigMap {} and its admin key",
                source.unwrap_or_default(),
                names.genesis()
            ),
        );
    }

    // Without `spec.members`, the operator would remove the validators of the other owners.
    if !is_running_here && content.admins.keys.len() > 1 && view.cluster.spec.owners().is_none() {
        return refuse(
            TerminalReason::LeftOver,
            format!(
                "chain {chain} of an earlier CretoCluster of this name was retained, and has \
                several owners; set spec.members as it was, with chain: {}, or choose another \
                metadata.name",
                content.chain_name
            ),
        );
    }

    let foreign: Vec<&str> = member_volumes(view)
        .filter(|volume| volume.cluster_uid.as_deref() != Some(created_for))
        .map(|volume| volume.name.as_str())
        .collect();
    if !foreign.is_empty() && !is_running_here {
        return refuse(
            TerminalReason::PartsMissing,
            format!(
                "PersistentVolumeClaim {} is not of the retained chain {chain}; restore the \
                original volumes; a claim that was created manually for one of them needs the \
                label {CLUSTER_UID}={created_for}",
                foreign.join(", ")
            ),
        );
    }

    let missing: Vec<String> = view
        .validators()
        .into_iter()
        .filter(|ordinal| !view.volumes.contains_key(ordinal))
        .map(|ordinal| names.volume(ordinal))
        .collect();
    // With several owners, the others have the chain, and decide about the key of an empty volume.
    if !missing.is_empty() && !is_running_here && view.cluster.spec.owners().is_none() {
        return refuse(
            TerminalReason::PartsMissing,
            format!(
                "ConfigMap {} holds the genesis of chain {chain}, but PersistentVolumeClaim {} is \
                missing; restore the volumes; if they are lost and the others are a quorum, create \
                empty claims of these names with the label {CLUSTER_UID}={created_for}, and these \
                validators get new keys; or delete {} and the remaining volumes to start a new, \
                empty chain",
                names.genesis(),
                missing.join(", "),
                if view.cluster.brings_admin_key() {
                    format!("ConfigMap {}", names.genesis())
                } else {
                    format!("ConfigMap {}, Secret {}", names.genesis(), names.admin_key())
                }
            ),
        );
    }

    // The chain may have replaced the admin key that its genesis names.
    let admins = view.epoch.as_ref().map_or(&content.admins, |epoch| &epoch.validators.admins);
    let is_known = matches!(&view.admin_key, AdminKey::Present { key, .. } if admins.holds(key));
    // An owner without a validator may have been admitted in an epoch that it does not know yet.
    let is_new = view.cluster.spec.owners().is_some() && !view.confirms_epoch(false) && !is_known;
    let admins_unproven = is_new || view.lacks_epochs();

    let loss = match view.cluster.spec.owners() {
        Some(_) => "this owner signs no change of the chain's members",
        None => "nobody can change the chain's members",
    };
    let unknown_key = match &view.admin_key {
        AdminKey::Present { key, .. } if !is_known && !admins_unproven => Some(key.fingerprint()),
        _ => None,
    };
    let next_admin = unknown_key.filter(|_| view.cluster.spec.keys.replaces_admin());
    let admin_key_lost = if let Some(key) = unknown_key
        && next_admin.is_none()
    {
        let admins: Vec<String> =
            admins.keys.iter().map(|key| key.fingerprint().to_string()).collect();
        let holder = match view.cluster.signer_key {
            Some(_) => "the signer of spec.keys.admin".to_string(),
            None => format!("Secret {}", view.cluster.admin_secret()),
        };
        let wrong = format!(
            "{holder} holds admin key {key}, but chain {chain} has {}; {loss} until that key is \
            back, or spec.keys.admin.replaces or replacesSigner names who has it",
            admins.join(", ")
        );
        Some((TerminalReason::AdminKeyWrong, wrong))
    } else {
        fault(&view.admin_key).map(|cause| {
            let lost = format!(
                "Secret {} with the admin key of chain {chain} cannot be used: {cause}; the chain \
                keeps running, but {loss}; restore the Secret from a backup, no new key is \
                generated",
                view.cluster.admin_secret()
            );
            (TerminalReason::AdminKeyMissing, lost)
        })
    };
    if let Some((reason, lost)) = &admin_key_lost
        && !is_running_here
    {
        return refuse(*reason, lost.clone());
    }

    Ok(ChainIdentity {
        cluster_uid: created_for.to_owned(),
        control: control(view)?,
        genesis: Some(Arc::clone(genesis)),
        admin_key_lost: admin_key_lost.map(|(reason, message)| TerminalError { reason, message }),
        admins_unproven,
        next_admin,
    })
}

/// Returns those of the validators' volumes that exist.
fn member_volumes(view: &ClusterView) -> impl Iterator<Item = &crate::cluster::view::Volume> {
    view.validators().into_iter().filter_map(|ordinal| view.volumes.get(&ordinal))
}

/// Decides for a cluster without a genesis: a new chain may be bootstrapped, if nothing is left of
/// an earlier one.
fn new_chain(view: &ClusterView) -> Result<ChainIdentity, Blocker> {
    let names = &view.cluster.names;
    let uid = &view.cluster.uid;
    if view.cluster.status.bootstrapped {
        return refuse(
            TerminalReason::GenesisMissing,
            format!(
                "ConfigMap {} with the genesis of chain {} is gone, and no node can supply it; \
                 bring a node back, or restore the ConfigMap from a backup; no second chain is \
                 created under this name",
                names.genesis(),
                view.cluster.status.chain_id.as_deref().unwrap_or("(unknown)")
            ),
        );
    }

    if view.cluster.brings_admin_key()
        && let Some(cause) = fault(&view.admin_key)
    {
        return refuse(
            TerminalReason::AdminKeyMissing,
            format!(
                "Secret {} of spec.keys.admin cannot be used: {cause}; create it with 32 random \
                bytes under the key \"seed\", and keep a copy",
                view.cluster.admin_secret()
            ),
        );
    }

    let mut left_over: Vec<String> = member_volumes(view)
        .filter(|volume| volume.cluster_uid.as_deref() != Some(uid))
        .map(|volume| format!("PersistentVolumeClaim {}", volume.name))
        .collect();
    let has_admin_key = match &view.admin_key {
        AdminKey::Present { created_for, .. } if created_for.as_deref() == Some(uid) => true,
        AdminKey::Missing | AdminKey::Terminating => false,
        AdminKey::Present { .. } | AdminKey::Unreadable(_) => {
            left_over.push(format!("Secret {}", names.admin_key()));
            false
        }
    };
    if !left_over.is_empty() {
        return refuse(
            TerminalReason::LeftOver,
            format!(
                "{} of an earlier CretoCluster of this name is left over, but ConfigMap {} with \
                its genesis is missing; restore the ConfigMap to continue that chain, or delete \
                what is left over to start a new, empty one",
                left_over.join(", "),
                names.genesis()
            ),
        );
    }

    for (ordinal, report) in &view.reports {
        if let crate::cluster::view::Report::Attested(crate::cluster::view::Attested {
            chain_id: Some(chain),
            ..
        }) = report
        {
            return refuse(
                TerminalReason::VolumesHoldChain,
                format!(
                    "the volume {} holds chain {chain}, but ConfigMap {} with its genesis is \
                    missing; restore the ConfigMap to continue that chain, or delete the volumes \
                    to start a new, empty one",
                    names.volume(*ordinal),
                    names.genesis()
                ),
            );
        }
    }

    if !has_admin_key {
        return Err(Blocker::NoAdminKey);
    }
    let control = control(view)?;
    Ok(ChainIdentity {
        cluster_uid: uid.clone(),
        control,
        genesis: None,
        admin_key_lost: None,
        admins_unproven: false,
        next_admin: None,
    })
}

#[cfg(test)]
mod tests;
