//! The birth of a chain: the genesis, and the members that still need it.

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
    /// The admin key signs it.
    #[error("waiting for the admin key")]
    AdminKey,
    /// Not every validator is attested.
    #[error("{attested} of {of} nodes are attested; waiting for {}", .waits.join(", "))]
    Nodes {
        /// The number of those that are.
        attested: usize,
        /// The number of validators.
        of: usize,
        /// The others, each with the reason.
        waits: Vec<String>,
    },
    /// The backup destination may hold a ledger to restore.
    #[error("{0}")]
    Destination(String),
    /// The spec declares a standby, which only a restore gives a chain.
    #[error("standing by for `kubectl creto restore`; {0}")]
    Standby(String),
    /// A pod that is replaced after the birth would take the quorum away.
    #[error("all nodes are attested; waiting until their pods are of the newest template")]
    Template,
    /// The spec asks for better disks, clocks or a better network.
    #[error(
        "all nodes are attested, but spec.preflight is Require (a disk is measured when its pod \
         starts); {0}"
    )]
    Preflight(String),
    /// The spec asks for measurements, which nodes of an earlier version do not make.
    #[error(
        "all nodes are attested, but spec.preflight is Require, and they measured nothing; choose \
         a newer spec.image"
    )]
    Unmeasured,
}

/// The admin key and the validators, if this pass attested each of them. `preflight` is what it
/// found out about their hosts and their network.
///
/// # Errors
/// The reason why the chain does not begin yet.
pub(super) fn attested(
    view: &ClusterView,
    identity: &ChainIdentity,
    participation: &Participation,
    current: bool,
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
        let pod_is_current = view.pods.get(&ordinal).is_some_and(|pod| !pod.terminating);
        match view.reports.get(&ordinal) {
            Some(Report::Attested(Attested { key, possession, chain_id: None, .. }))
                if volume_is_ours && pod_is_current =>
            {
                members.push(GenesisMember { name, key: key.clone(), proof: possession.clone() });
            }
            _ => {
                let why = participation
                    .at(ordinal)
                    .and_then(|member| member.message.as_ref())
                    .map(|why| format!(" ({why})"))
                    .unwrap_or_default();
                waits.push(format!("{name}{why}"));
            }
        }
    }
    if !waits.is_empty() {
        let (attested, of) = (members.len(), view.cluster.replicas);
        return Err(BootstrapWait::Nodes { attested, of, waits });
    }
    if view.cluster.awaits_destination() {
        let found = view.cluster.earlier_ledger().map(|condition| condition.message.as_str());
        let found = found.unwrap_or("searching for an earlier ledger").to_owned();
        let is_standby = view.cluster.is_standby();
        return Err(if is_standby {
            BootstrapWait::Standby(found)
        } else {
            BootstrapWait::Destination(found)
        });
    }
    if !current {
        return Err(BootstrapWait::Template);
    }
    if view.cluster.spec.preflight == PreflightPolicy::Require {
        let found = preflight.ok_or(BootstrapWait::Unmeasured)?;
        if !found.passed() {
            return Err(BootstrapWait::Preflight(found.message.clone()));
        }
    }
    Ok((admin_key.clone(), members))
}

/// Members that proved their key and have no chain yet. Not the one that this very plan replaces:
/// with the genesis it would be a voter, and free to be taken away no more.
pub(super) fn pushes(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    replaced: Option<&Step>,
) -> Vec<Step> {
    let goes =
        |at: usize| matches!(replaced, Some(Step::ReplacePod { ordinal, .. }) if *ordinal == at);
    let ordinal = |name: &str| view.cluster.names.ordinal(name);
    let members = genesis.genesis.members.iter();
    members
        .filter_map(|member| Some((ordinal(&member.name)?, member)))
        .filter(|(ordinal, _)| !goes(*ordinal))
        .filter_map(|(ordinal, member)| {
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
