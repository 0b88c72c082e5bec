//! What a reconcile has found, as opposed to what it is to do, and to what it has done.

use super::{
    Membership,
    downgrade::{held_image, too_old_image_message},
    drain, owners, replacement, volumes,
};
use crate::{
    chain_identity::{ChainIdentity, TerminalError},
    cluster::{
        members::{self, Participation},
        preflight::{Preflight, preflight},
        repair,
        view::{ClusterView, Report},
    },
    failure::Failure,
    resources::{self, GatewayNotReady, Key, Owner},
    spec::Settings,
};
use cretoai_control::report::StorageStatus;
use cretoai_crds::{GatewayStatus, OwnerStatus, conditions::Rejection};
use cretoai_roster::budget::Denial;
use serde_json::Value;
use std::collections::BTreeMap;

/// Where the cluster stands.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// Something of an earlier CretoCluster still has to go.
    Terminating(String),
    /// A person has to decide.
    Refused(TerminalError),
    /// No genesis yet; the sentence says what it waits for.
    Bootstrapping(String),
    /// The chain exists.
    Bootstrapped,
}

/// How a restore is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// Its Job has been started, and no node has a record yet.
    Starting,
    /// The nodes receive records, or have all of them.
    Running,
    /// Something holds it up that may pass, such as an unscheduled pod.
    Blocked,
    /// Its Job failed, or the spec names no usable backup.
    Failed,
}

/// The warning of a restore's Job that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreWarning {
    /// What the nodes have not got.
    pub message: String,
    /// The kind, which decides the reason of the condition.
    pub kind: WarningKind,
}

/// The most serious finding in a [`RestoreWarning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// The restore may have lost records.
    RolledBack,
    /// No record is lost, but the test write to the destination has failed.
    Unwritable,
    /// The nodes lack only the older records, which a short restore leaves in the bucket.
    Short,
    /// No write to the destination was tested.
    Untested,
}

/// What a reconcile has found out about the chain. The status is derived from it.
#[derive(Clone, Debug, PartialEq)]
pub struct Assessment {
    /// Where the cluster stands.
    pub stage: Stage,
    /// Which chain its pods belong to.
    pub identity: Option<ChainIdentity>,
    /// The members, and whether each takes part.
    pub participation: Participation,
    /// Whether there was a later epoch than that of `participation`, with other validators or keys.
    pub lacks_epochs: bool,
    /// For how many milliseconds payloads have waited without a decision.
    pub waiting_ms: u64,
    /// How far chain time is ahead of the validators' clocks, in milliseconds.
    pub time_ahead_ms: u64,
    /// The fault of the operator's clock, if it has one.
    pub clock_fault: Option<String>,
    /// Why no control key can be made. Without it no node can be asked, and no pod made.
    pub control_key_waits: Option<String>,
    /// Pods that were not made from the newest template.
    pub outdated: Vec<String>,
    /// The image of the StatefulSet, if it is as wanted and its controller has seen that.
    pub settled_image: Option<String>,
    /// The newest protocol version that this image supports, once all pods run it.
    pub supported_protocol: Option<u32>,
    /// The chain's protocol version.
    pub protocol: Option<u32>,
    /// Why `spec.image` is not rolled out.
    pub image_held: Option<String>,
    /// The validators' reports of their volumes.
    pub storage: Vec<StorageStatus>,
    /// The ordinals of the volumes that have nothing free above their reserve.
    pub(crate) full_volumes: Vec<usize>,
    /// Why an outdated pod is not replaced now.
    pub rollout_waits: Option<Denial>,
    /// Whether the StatefulSet is not as wanted yet, or its controller has not seen its newest
    /// template.
    pub stateful_set_pending: bool,
    /// When the first template since the last proven one was made, in Unix milliseconds.
    pub unproven_since: Option<u64>,
    /// Members that are about to take part again.
    pub returning: Vec<String>,
    /// Whether the container of one of them was restarted, so that it has to be ready for longer.
    pub returning_restarted: bool,
    /// A returning member has to be ready for this many milliseconds.
    pub min_ready_ms: u64,
    /// Validators that do not run the newest settings yet.
    pub behind: Vec<String>,
    /// Pods that were made from the newest template.
    pub updated: usize,
    /// Why objects of ours are not there, if somebody else's have their names.
    pub name_conflict: Option<TerminalError>,
    /// Objects of ours that are being deleted. They are made again afterwards.
    pub terminating_objects: Vec<String>,
    /// Why the StatefulSet creates no pods.
    pub pods_refused: Option<Failure>,
    /// Members that share a host, so many that its loss takes the quorum.
    pub shared_hosts: Vec<String>,
    /// Members that share a zone, so many that its loss takes the quorum.
    pub shared_zones: Vec<String>,
    /// Whether the zone of every pod is known.
    pub zones_known: bool,
    /// Pods that have the nodes' labels but are not nodes.
    pub foreign_pods: Vec<String>,
    /// The owners of a multi-owner chain.
    pub owners: Vec<OwnerStatus>,
    /// How the restore is doing, once all nodes are attested.
    pub restore: Option<Restore>,
    /// What the restore that completes now leaves out.
    pub restore_warning: Option<RestoreWarning>,
    /// How many pods are still there, if the cluster hibernates.
    pub hibernation: Option<usize>,
    /// How far the cluster has come, if it drains.
    pub drain: Option<drain::Drain>,
    /// Whether nothing is left of a chain that is being replaced, so that its status has to go.
    pub is_discarded: bool,
    /// The version of the nodes at bootstrap, if the genesis records it.
    pub bootstrap_version: Option<String>,
    /// The maintenance window that all outdated pods wait for.
    pub window_waits: Option<String>,
    /// The maintenance window that a new default image of the gateway waits for.
    pub gateway_window_waits: Option<String>,
    /// Pods whose file systems grow only when they restart.
    pub awaiting_restart: Vec<String>,
    /// Changes among the validators.
    pub membership: Membership,
    /// The gateway's pods, if there is to be a gateway.
    pub gateway: Option<GatewayStatus>,
    /// Why the gateway does not serve clients as the spec asks.
    pub unready: Option<GatewayNotReady>,
    /// Whether the gateway's newest pod template refuses writes for an unsaved backup key.
    pub gateway_holds_writes: bool,
    /// How many OIDC entries of the gateway admit every customer of a shared issuer, if known.
    pub gateway_warnings: Option<u32>,
    /// Why the Service for clients does not let them in from outside yet.
    pub service_waits: Option<String>,
    /// Disks, clocks and the network of nodes that were attested in this pass.
    pub preflight: Option<Preflight>,
    /// Why optional objects that the spec asks for are not made or of no use, by their API.
    pub unavailable: BTreeMap<&'static str, String>,
    /// The size of the smallest volume of a validator.
    pub volume_size: Option<String>,
    /// Volume claims whose volumes have not grown yet.
    pub awaiting_expansion: Vec<String>,
    /// Claims of validators that have another class than the spec names.
    pub outdated_claims: Vec<String>,
    /// The validators' claims that are being deleted under running pods, with advice.
    pub deleted_claims: Option<String>,
    /// A validator's claim that its storage class will never bind, with advice.
    pub unbound_claim: Option<String>,
    /// The storage class that the spec names, if it does not exist.
    pub missing_class: Option<String>,
    /// Whether the nodes of a standby are attested, so that only a restore is missing.
    pub is_standby_ready: bool,
    /// A rejected request that keeps a node from being attested, or the restore from starting.
    pub bootstrap_rejection: Option<Rejection>,
}

impl Assessment {
    /// Whether a member's disk is below its reserve. One that has fallen behind for that reason
    /// does not say `storageLow`, so only the report of its volume shows it.
    pub(crate) fn is_full(&self, member: &cretoai_roster::participation::Member) -> bool {
        let has_no_space = member.ordinal.is_some_and(|it| self.full_volumes.contains(&it));
        member.report.as_ref().is_some_and(|it| it.storage_low || (!it.ready && has_no_space))
    }

    /// The facts that do not depend on the steps. Planning adds the others.
    pub(super) fn new(
        view: &ClusterView,
        settings: &Settings,
        identity: Option<ChainIdentity>,
        name_conflict: Option<TerminalError>,
        now_ms: u64,
    ) -> Self {
        let participation = members::evaluate_participation(view, now_ms);
        let voters = participation.members.iter().filter(|member| member.votes());
        let drain = drain::assess(view, voters.map(|member| member.name.as_str()), now_ms);
        Self {
            stage: Stage::Bootstrapped,
            identity,
            participation,
            lacks_epochs: view.lacks_epochs(),
            waiting_ms: view.waiting_ms(),
            time_ahead_ms: view.time_ahead_ms(),
            clock_fault: view.clock_fault(),
            control_key_waits: None,
            outdated: Vec::new(),
            rollout_waits: None,
            settled_image: None,
            supported_protocol: None,
            protocol: view.protocol(),
            image_held: held_image(view)
                .filter(|_| view.cluster.spec.image.is_some())
                .map(|held| held.message)
                .or_else(|| too_old_image_message(view)),
            storage: view.storage.values().copied().collect(),
            full_volumes: (view.storage.iter())
                .filter_map(|(ordinal, it)| (it.available_bytes == 0).then_some(*ordinal))
                .collect(),
            stateful_set_pending: true,
            unproven_since: None,
            returning: Vec::new(),
            returning_restarted: false,
            min_ready_ms: settings.timing.min_ready_ms,
            behind: Vec::new(),
            updated: 0,
            name_conflict,
            terminating_objects: objects_of(view, Owner::Terminating)
                .iter()
                .map(|(key, _)| key.to_string())
                .collect(),
            pods_refused: view.pods_refused.as_ref().map(|why| Failure::of_creation("pods", why)),
            shared_hosts: Vec::new(),
            shared_zones: Vec::new(),
            zones_known: !view.pods.is_empty() && view.pods.values().all(|pod| pod.zone.is_some()),
            foreign_pods: view.foreign_pods.iter().map(|pod| pod.name.clone()).collect(),
            owners: owners::listed(view),
            restore: None,
            restore_warning: None,
            hibernation: None,
            drain,
            is_discarded: replacement::is_discarded(view),
            bootstrap_version: view.bootstrap_version.clone(),
            window_waits: None,
            gateway_window_waits: None,
            awaiting_restart: Vec::new(),
            membership: Membership::default(),
            gateway: resources::gateway_status(&view.cluster, &view.live),
            unready: resources::unready(
                &view.cluster,
                &view.live,
                view.gateway_failure.as_deref(),
                now_ms,
            )
            .filter(|_| !view.cluster.is_being_replaced()),
            gateway_holds_writes: resources::gateway_holds_writes(&view.cluster, &view.live),
            gateway_warnings: view.gateway_warnings,
            service_waits: resources::unexposed(&view.cluster, &view.live),
            preflight: preflight(view),
            unavailable: repair::unavailable(view),
            volume_size: volumes::smallest(view),
            awaiting_expansion: volumes::awaiting_expansion(view),
            outdated_claims: volumes::of_another_class(view),
            deleted_claims: volumes::deleted(view),
            unbound_claim: volumes::unbound(view),
            missing_class: view.missing_class.clone(),
            is_standby_ready: false,
            bootstrap_rejection: view.reports.values().find_map(|report| match report {
                Report::Unreviewed(failure) => failure.rejection(),
                _ => None,
            }),
        }
    }

    /// Keeps what only an `earlier` round of the same reconcile could see: the round after the
    /// bootstrap has neither the preflight measurements nor the restore.
    #[must_use]
    pub(crate) fn after(self, earlier: Self) -> Self {
        let preflight = self.preflight.or(earlier.preflight);
        Self {
            preflight,
            restore_warning: self.restore_warning.or(earlier.restore_warning),
            ..self
        }
    }

    /// The refusal about which a person has to decide.
    #[must_use]
    pub const fn terminal_error(&self) -> Option<&TerminalError> {
        match &self.stage {
            Stage::Refused(refusal) => Some(refusal),
            _ => self.name_conflict.as_ref(),
        }
    }
}

/// The objects under our names that have this owner.
pub(super) fn objects_of(view: &ClusterView, owner: Owner) -> Vec<(&Key, &Value)> {
    // A name that only a gateway needs may be somebody else's while there is none.
    let optional = resources::gateway_keys(&view.cluster);
    let needed = |key: &Key| view.cluster.spec.api.is_some() || !optional.contains(key);
    let needed = view.live.iter().filter(|(key, _)| needed(key) && !key.kind.is_optional());
    needed.filter(|(_, live)| resources::owner_of(live, &view.cluster) == owner).collect()
}
