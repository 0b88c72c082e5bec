//! Decides which chain the pods of a CretoCluster belong to. The plan starts from this decision,
//! which depends only on the observed objects, never on in-memory state.
//!
//! A chain is the ledger that the validators (the voting pods) replicate, and to bootstrap it is to
//! create it. It consists of the validators' volumes, its genesis (the signed document that names
//! the first validators) and its admin key (which signs changes of the validators). These parts are
//! retained or deleted together. If all exist, a new CretoCluster of the same name adopts them and
//! the chain continues. If some are missing or left over, nothing is done, and the error names
//! them.
//!
//! A chain may have several owners: parties that each run some of its validators and hold one of
//! its admin keys. `spec.owners()` is `Some` for such a chain, which `spec.members` declares.
//!
//! There are three cases:
//!
//! 1. There is no genesis. A new chain may start, unless parts of an earlier one are left.
//! 2. There is a genesis, and the status names its chain. The chain runs here, so a missing volume
//!    or admin key does not block it.
//! 3. There is a genesis that the status does not name, usually because it was retained from a
//!    deleted CretoCluster. It is adopted only if all checks pass.
//!
//! Invariant: an empty chain never replaces existing data.

pub(crate) mod recovery;

use crate::{
    chain_identity::{ChainIdentity, TerminalError, TerminalReason},
    cluster::view::{AdminKey, ClusterView, GenesisConfigMap},
    names::CLUSTER_UID,
};
use cretoai_types::{Genesis, Hash, SignedGenesis};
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
    let terminating = terminating_parts(view);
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

/// Names the parts of the chain that are being deleted.
fn terminating_parts(view: &ClusterView) -> Vec<String> {
    let mut parts = Vec::new();
    if view.admin_key == AdminKey::Terminating {
        parts.push(format!("Secret {}", view.cluster.admin_secret()));
    }
    if view.genesis == GenesisConfigMap::Terminating {
        parts.push(format!("ConfigMap {}", view.cluster.names.genesis()));
    }

    let volumes = member_volumes(view).filter(|volume| volume.terminating);
    parts.extend(volumes.map(|volume| format!("PersistentVolumeClaim {}", volume.name)));
    parts
}

/// Returns the fingerprint of the control key, with which the operator authenticates to the nodes.
/// It is `None` until that key is generated.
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
    let content = &genesis.genesis;
    let chain = content.chain_id().to_string();

    // A chain that this CretoCluster has run is repaired. Any other is adopted whole or not at all.
    let is_running_here = view.cluster.status.bootstrapped
        && view.cluster.status.chain_id.as_deref() == Some(chain.as_str());

    check_validator_names(view, content)?;
    if !is_running_here {
        check_restore_request(view, content, &chain, created_for)?;
        check_owners(view, content, &chain)?;
        check_volumes(view, &chain, created_for)?;
    }

    // A running chain continues without its admin key, but no chain is adopted without it.
    let AdminKeyCheck { admin_key_lost, admins_unproven, next_admin } =
        check_admin_key(view, content, &chain);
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

/// Refuses the genesis of another cluster: our validators in it must be named like our pods, in the
/// order of their ordinals.
fn check_validator_names(view: &ClusterView, content: &Genesis) -> Result<(), Blocker> {
    let names = &view.cluster.names;

    // Other owners, or machines outside of Kubernetes, may run some of the validators. Those are
    // skipped. But a chain of one owner has at least one pod here, so if no name is a pod's,
    // nothing is skipped and the first name is refused.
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
    Ok(())
}

/// Refuses a retained chain that is not the result of the restore that `spec.bootstrap` requests.
///
/// Otherwise a user who asks for a backup would silently get whatever chain was left behind.
fn check_restore_request(
    view: &ClusterView,
    content: &Genesis,
    chain: &str,
    created_for: &str,
) -> Result<(), Blocker> {
    let names = &view.cluster.names;

    // The backup id `latest` may mean another backup now than it did for an earlier CretoCluster.
    let id =
        view.cluster.spec.bootstrap.as_ref().and_then(|bootstrap| bootstrap.recovery.id.as_deref());
    let may_have_moved = id == Some("latest") && created_for != view.cluster.uid;
    if may_have_moved || !recovery::is_requested(view, content) {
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
    Ok(())
}

/// Refuses a retained chain with several admin keys, and so several owners, unless the spec says so
/// too. Without `spec.members`, the operator would remove the validators of the other owners.
fn check_owners(view: &ClusterView, content: &Genesis, chain: &str) -> Result<(), Blocker> {
    if content.admins.keys.len() > 1 && view.cluster.spec.owners().is_none() {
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
    Ok(())
}

/// Refuses a retained chain if a validator's volume claim is of another chain, or is missing. A
/// claim belongs to the chain if its label `CLUSTER_UID` has the value `created_for`.
fn check_volumes(view: &ClusterView, chain: &str, created_for: &str) -> Result<(), Blocker> {
    let names = &view.cluster.names;

    let foreign: Vec<&str> = member_volumes(view)
        .filter(|volume| volume.cluster_uid.as_deref() != Some(created_for))
        .map(|volume| volume.name.as_str())
        .collect();
    if !foreign.is_empty() {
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
    // A missing claim is tolerated if there are several owners. The others still have the chain,
    // and decide whether to accept the new key of a node that starts with an empty volume.
    if !missing.is_empty() && view.cluster.spec.owners().is_none() {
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
    Ok(())
}

/// How the configured admin key relates to the chain's admins.
struct AdminKeyCheck {
    /// The reason and the message, if the key is unusable or is no admin's.
    admin_key_lost: Option<(TerminalReason, String)>,
    /// Whether the chain's current admins are not known yet.
    admins_unproven: bool,
    /// The key's fingerprint, if it is to replace the chain's current admin key.
    next_admin: Option<Hash>,
}

/// Compares the configured admin key with the admins of the newest proven epoch. An epoch is a
/// period with fixed validators and admins, and is proven once its signatures are verified.
fn check_admin_key(view: &ClusterView, content: &Genesis, chain: &str) -> AdminKeyCheck {
    // The chain may have replaced the admin key that its genesis names.
    let admins = view.epoch.as_ref().map_or(&content.admins, |epoch| &epoch.validators.admins);
    let is_admin = matches!(&view.admin_key, AdminKey::Present { key, .. } if admins.holds(key));

    // `admins` may be outdated, and then a key that is not among them need not be wrong. That
    // happens in two ways. An owner without a validator may have been admitted in an epoch that it
    // does not know yet, which is possible until enough validators report the proven epoch as their
    // current one (`confirms_epoch`). Or the status names a later epoch than the nodes have proven
    // to this operator (`lacks_epochs`).
    let needs_stable_checkpoint = false;
    let may_be_new_owner = view.cluster.spec.owners().is_some()
        && !view.confirms_epoch(needs_stable_checkpoint)
        && !is_admin;
    let admins_unproven = may_be_new_owner || view.lacks_epochs();

    let loss = match view.cluster.spec.owners() {
        Some(_) => "this owner signs no change of the chain's members",
        None => "nobody can change the chain's members",
    };
    let unknown_key = match &view.admin_key {
        AdminKey::Present { key, .. } if !is_admin && !admins_unproven => Some(key.fingerprint()),
        _ => None,
    };

    // To replace the admin key, the user configures the new key and names the holder of the current
    // one in `spec.keys.admin.replaces` or `replacesSigner`. So a key that is no admin's is the
    // next one if the spec has such a field. Otherwise it is wrong.
    let next_admin = if view.cluster.spec.keys.replaces_admin() { unknown_key } else { None };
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

    AdminKeyCheck { admin_key_lost, admins_unproven, next_admin }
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

    // A generated key counts only if it was generated for this very CretoCluster. A key that the
    // user supplies always does.
    let has_admin_key = match &view.admin_key {
        AdminKey::Present { created_for, .. } => created_for.as_deref() == Some(uid),
        _ => false,
    };
    check_nothing_left_over(view, has_admin_key)?;
    check_volumes_are_empty(view)?;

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

/// Refuses a new chain while volume claims or the admin key of an earlier CretoCluster exist.
/// `has_admin_key` says that the admin key is usable, and was created for this CretoCluster.
fn check_nothing_left_over(view: &ClusterView, has_admin_key: bool) -> Result<(), Blocker> {
    let uid = &view.cluster.uid;
    let names = &view.cluster.names;

    let mut left_over: Vec<String> = member_volumes(view)
        .filter(|volume| volume.cluster_uid.as_deref() != Some(uid))
        .map(|volume| format!("PersistentVolumeClaim {}", volume.name))
        .collect();
    let secret_exists =
        matches!(view.admin_key, AdminKey::Present { .. } | AdminKey::Unreadable(_));
    if secret_exists && !has_admin_key {
        left_over.push(format!("Secret {}", names.admin_key()));
    }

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
    Ok(())
}

/// Refuses a new chain if a node reports that its volume holds one, whatever the claim's labels
/// say.
fn check_volumes_are_empty(view: &ClusterView) -> Result<(), Blocker> {
    let names = &view.cluster.names;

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
    Ok(())
}

#[cfg(test)]
mod tests;
