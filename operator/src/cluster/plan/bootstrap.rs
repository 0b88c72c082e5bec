//! Decides whether a new chain may start, and plans the delivery of its genesis.
//!
//! The genesis is the chain's immutable first document. It lists the keys of the validators (the
//! nodes that vote), and the admin key signs it. So it is created only after every node is
//! attested, which means that the node has proved which pod it runs in and which key it holds.
//!
//! The bootstrap is the start of the chain. A quorum is the number of validators that a decision
//! needs. A ledger is a chain together with the chains that it was restored from, and the backup
//! destination is the bucket that holds its backups.

use super::step::Step;
use crate::{
    chain_identity::ChainIdentity,
    cluster::{
        members::Participation,
        preflight::Preflight,
        view::{AdminKey, Attested, ClusterView, Report},
    },
    nodes::Contact,
    spec::control_address,
};
use cretoai_crds::PreflightPolicy;
use cretoai_types::{GenesisMember, PublicKey, SignedGenesis};
use std::sync::Arc;

/// The reason why there is no genesis yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BootstrapWait {
    /// The admin key, which signs the genesis, is missing.
    #[error("waiting for the admin key")]
    AdminKey,
    /// Not every validator is attested.
    #[error("{attested} of {of} nodes are attested; waiting for {}", .waits.join(", "))]
    Nodes {
        /// The number of attested nodes.
        attested: usize,
        /// The number of validators.
        of: usize,
        /// The pods that are not attested, each with the reason.
        waits: Vec<String>,
    },
    /// The spec asks to wait for a restore, and no search has yet shown that the backup destination
    /// holds no earlier ledger of this cluster.
    #[error("{0}")]
    Destination(String),
    /// The spec declares a standby, which only a restore gives a chain.
    #[error("standing by for `kubectl creto restore`; {0}")]
    Standby(String),
    /// Some pod is outdated, and replacing it after the bootstrap would break the quorum.
    #[error("all nodes are attested; waiting until their pods are of the newest template")]
    Template,
    /// The spec asks for better disks, clocks or a better network.
    #[error(
        "all nodes are attested, but spec.preflight is Require (a disk is measured when its pod \
         starts); {0}"
    )]
    Preflight(String),
    /// The spec asks for measurements, and no node has made any yet.
    #[error(
        "all nodes are attested, but spec.preflight is Require, and they measured nothing; see \
         their logs, and check that their volumes can be written"
    )]
    Unmeasured,
}

/// Returns the admin key and the members for the genesis, if this reconcile attested all of them.
///
/// `pods_are_current` says whether all pods have the newest template. `preflight` holds the
/// measurements of their hosts and their network.
///
/// # Errors
/// Returns the reason why the chain cannot start yet.
pub(super) fn attested(
    view: &ClusterView,
    identity: &ChainIdentity,
    participation: &Participation,
    pods_are_current: bool,
    preflight: Option<&Preflight>,
) -> Result<(PublicKey, Vec<GenesisMember>), BootstrapWait> {
    let AdminKey::Present { key: admin_key, .. } = &view.admin_key else {
        return Err(BootstrapWait::AdminKey);
    };

    let mut members = Vec::new();
    let mut waits = Vec::new();
    for ordinal in 0..view.cluster.replicas {
        let name = view.cluster.names.pod(ordinal);
        let volume_is_ours = view.volumes.get(&ordinal).is_some_and(|volume| {
            volume.cluster_uid.as_deref() == Some(identity.cluster_uid.as_str())
        });
        let pod_is_live = view.pods.get(&ordinal).is_some_and(|pod| !pod.terminating);
        match view.reports.get(&ordinal) {
            // `chain_id: None` means that the volume holds no chain yet. `possession` is the node's
            // proof that it holds the key.
            Some(Report::Attested(Attested { key, possession, chain_id: None, .. }))
                if volume_is_ours && pod_is_live =>
            {
                members.push(GenesisMember { name, key: key.clone(), proof: possession.clone() });
            }
            _ => {
                let reason = participation
                    .at(ordinal)
                    .and_then(|member| member.message.as_ref())
                    .map(|reason| format!(" ({reason})"))
                    .unwrap_or_default();
                waits.push(format!("{name}{reason}"));
            }
        }
    }

    if !waits.is_empty() {
        return Err(BootstrapWait::Nodes {
            attested: members.len(),
            of: view.cluster.replicas,
            waits,
        });
    }

    if view.cluster.awaits_destination() {
        let message = view.cluster.earlier_ledger().map(|condition| condition.message.as_str());
        let message = message.unwrap_or("searching for an earlier ledger").to_owned();
        let is_standby = view.cluster.is_standby();
        return Err(if is_standby {
            BootstrapWait::Standby(message)
        } else {
            BootstrapWait::Destination(message)
        });
    }

    if !pods_are_current {
        return Err(BootstrapWait::Template);
    }
    if view.cluster.spec.preflight == PreflightPolicy::Require {
        let measured = preflight.ok_or(BootstrapWait::Unmeasured)?;
        if !measured.passed() {
            return Err(BootstrapWait::Preflight(measured.message.clone()));
        }
    }
    Ok((admin_key.clone(), members))
}

/// Plans to send the genesis to each of its members that has proved its key and has no chain yet.
///
/// The pod that this plan replaces is skipped: with the genesis it would vote, and its removal
/// would no longer be harmless.
pub(super) fn pushes(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    replaced: Option<&Step>,
) -> Vec<Step> {
    let is_replaced = |candidate: usize| match replaced {
        Some(Step::ReplacePod { ordinal, .. }) => *ordinal == candidate,
        _ => false,
    };
    let ordinal = |name: &str| view.cluster.names.ordinal(name);

    let members = genesis.genesis.members.iter();
    members
        .filter_map(|member| Some((ordinal(&member.name)?, member)))
        .filter(|(ordinal, _)| !is_replaced(*ordinal))
        .filter_map(|(ordinal, member)| {
            // A `Status` comes only from a node that has proved the key which the chain names for
            // it.
            let Some(Report::Status(status)) = view.reports.get(&ordinal) else { return None };
            let ip = view.pods.get(&ordinal)?.ip?;
            let address = control_address(ip);
            let to = Contact { pod: member.name.clone(), address, key: member.key.clone() };
            status.chain_id.is_none().then(|| Step::PushGenesis {
                to,
                genesis: Arc::clone(genesis),
                learner: false,
            })
        })
        .collect()
}
