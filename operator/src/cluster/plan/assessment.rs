//! The facts that planning establishes about a cluster, from which its status is derived.
//!
//! An [`Assessment`] holds neither the planned steps nor their outcome. Its fields use these terms:
//! the genesis is a chain's first document; a validator is a node that votes; an epoch is a period
//! with one set of validators and keys; an attested node has proved its pod and its key.
//!
//! A quorum is the number of validators that a decision needs, and a payload is one write of a
//! client. The gateway is the proxy through which clients reach the nodes. A cluster hibernates
//! when all its pods are stopped and its volumes stay. A standby has no chain, and waits for a
//! restore.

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

/// The lifecycle stage of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// The bootstrap waits for a deletion, such as that of an earlier CretoCluster's objects.
    Terminating(String),
    /// No retry fixes the problem, so a person has to decide.
    Refused(TerminalError),
    /// There is no genesis yet. The message says what the bootstrap waits for.
    Bootstrapping(String),
    /// The chain exists.
    Bootstrapped,
}

/// The state of a restore from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// The restore Job has been started, and some node has no record yet.
    Starting,
    /// The nodes receive records, or have all of them.
    Running,
    /// Something that may be temporary blocks the restore, such as an unscheduled pod.
    Blocked,
    /// The restore Job failed, or the spec names no usable backup.
    Failed,
}

/// The warning of a restore's Job that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreWarning {
    /// The text for the condition, which says what the nodes lack.
    pub message: String,
    /// The kind, which decides the reason of the condition.
    pub kind: WarningKind,
}

/// The most serious finding in a [`RestoreWarning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// The restore may have lost records.
    RolledBack,
    /// No record is lost, but the Job's test write to the cluster's backup destination has failed.
    Unwritable,
    /// The nodes lack only the older records. A short restore, which restores only the newest ones,
    /// leaves them in the bucket.
    Short,
    /// No write to the destination was tested.
    Untested,
}

/// What a reconcile has found out about the chain. The status is derived from it.
#[derive(Clone, Debug, PartialEq)]
pub struct Assessment {
    /// The lifecycle stage.
    pub stage: Stage,
    /// The chain that the pods belong to.
    pub identity: Option<ChainIdentity>,
    /// The validators, and whether each participates in consensus.
    pub participation: Participation,
    /// Whether the status names a later epoch than the nodes have proven to this operator.
    /// `participation` may then have outdated validators or keys.
    pub lacks_epochs: bool,
    /// For how many milliseconds payloads have waited without a decision.
    pub waiting_ms: u64,
    /// How far the time in the chain's records is ahead of the validators' clocks, in milliseconds.
    pub time_ahead_ms: u64,
    /// The fault of the operator's clock, if it has one.
    pub clock_fault: Option<String>,
    /// Why the control key cannot be created. Without it no node can be polled, and no pod created.
    pub control_key_waits: Option<String>,
    /// Pods that were not created from the newest template.
    pub outdated: Vec<String>,
    /// The image of the StatefulSet, if that is up to date and its controller has observed it.
    pub settled_image: Option<String>,
    /// The newest protocol version that this image supports, once all pods run it.
    pub supported_protocol: Option<u32>,
    /// The chain's protocol version.
    pub protocol: Option<u32>,
    /// Why `spec.image` is not rolled out, or which image in use is too old.
    pub image_held: Option<String>,
    /// The validators' reports of their volumes.
    pub storage: Vec<StorageStatus>,
    /// The ordinals of the volumes that have nothing free above their reserve, the space that a
    /// node keeps unused.
    pub(crate) full_volumes: Vec<usize>,
    /// Why an outdated pod is not replaced now.
    pub rollout_waits: Option<Denial>,
    /// Whether the StatefulSet is outdated, or its controller has not observed its newest template.
    pub stateful_set_pending: bool,
    /// When the first pod template after the last proven one was applied, in Unix milliseconds. A
    /// template is proven once a validator has participated with it for a while.
    pub unproven_since: Option<u64>,
    /// Validators whose pods are missing or new, and which are expected to participate again.
    pub returning: Vec<String>,
    /// Whether a returning validator's container has restarted, so that it must be ready for
    /// longer.
    pub returning_restarted: bool,
    /// A returning member has to be ready for this many milliseconds.
    pub min_ready_ms: u64,
    /// Validators that do not run the newest settings yet.
    pub behind: Vec<String>,
    /// The number of pods that were created from the newest template.
    pub updated: usize,
    /// The error if someone else's objects have names that this cluster needs.
    pub name_conflict: Option<TerminalError>,
    /// Owned objects that are being deleted. They are recreated afterwards.
    pub terminating_objects: Vec<String>,
    /// Why the StatefulSet creates no pods.
    pub pods_refused: Option<Failure>,
    /// Groups of validators that share a host whose loss would break the quorum.
    pub shared_hosts: Vec<String>,
    /// Groups of validators that share a zone whose loss would break the quorum.
    pub shared_zones: Vec<String>,
    /// Whether the zone of every pod is known.
    pub zones_known: bool,
    /// Pods that have the nodes' labels but are not nodes.
    pub foreign_pods: Vec<String>,
    /// The owners of a multi-owner chain.
    pub owners: Vec<OwnerStatus>,
    /// The state of the restore, once all nodes are attested.
    pub restore: Option<Restore>,
    /// What the restore that completes now leaves out.
    pub restore_warning: Option<RestoreWarning>,
    /// How many pods are still there, if the cluster hibernates.
    pub hibernation: Option<usize>,
    /// The state of the drain, if there is one: before it hibernates, the cluster refuses clients
    /// and waits until the bucket has all records.
    pub drain: Option<drain::Drain>,
    /// Whether nothing is left of a chain that `kubectl creto restore --lost-quorum` replaces, so
    /// that its status has to go.
    pub is_discarded: bool,
    /// The version of the nodes at bootstrap, if the genesis records it.
    pub bootstrap_version: Option<String>,
    /// The maintenance window that all outdated pods wait for.
    pub window_waits: Option<String>,
    /// The maintenance window that a new default image of the gateway waits for.
    pub gateway_window_waits: Option<String>,
    /// Pods whose file systems grow only when they restart.
    pub awaiting_restart: Vec<String>,
    /// The progress of membership changes.
    pub membership: Membership,
    /// The gateway's pods, if there is to be a gateway.
    pub gateway: Option<GatewayStatus>,
    /// Why the gateway does not serve clients as the spec asks.
    pub unready: Option<GatewayNotReady>,
    /// Whether the gateway's newest pod template refuses writes, because no person has saved the
    /// generated backup key yet.
    pub gateway_holds_writes: bool,
    /// How many OIDC entries of the gateway admit every customer of a shared issuer, if known.
    pub gateway_warnings: Option<u32>,
    /// Why the Service for clients does not let them in from outside yet.
    pub service_waits: Option<String>,
    /// Measurements of the disks, clocks and network of the nodes that this reconcile attested.
    pub preflight: Option<Preflight>,
    /// Why optional objects that the spec asks for are missing or ineffective, keyed by their API.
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
    /// Returns true if a member's free space is below its reserve.
    ///
    /// A node that has fallen behind for that reason does not report `storageLow`, so only the
    /// report of its volume shows it.
    pub(crate) fn is_full(&self, member: &cretoai_roster::participation::Member) -> bool {
        let has_no_space =
            member.ordinal.is_some_and(|ordinal| self.full_volumes.contains(&ordinal));
        member
            .report
            .as_ref()
            .is_some_and(|report| report.storage_low || (!report.ready && has_no_space))
    }

    /// Collects the facts that do not depend on the steps. The other fields get placeholders, which
    /// planning overwrites. That includes `stage`, which stays `Bootstrapped` unless something
    /// keeps the chain from running.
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
            // `held_image` also judges the running image if the spec names none, but its message is
            // about `spec.image`.
            image_held: held_image(view)
                .filter(|_| view.cluster.spec.image.is_some())
                .map(|held| held.message)
                .or_else(|| too_old_image_message(view))
                .or_else(|| view.gateway_image.too_old_message()),
            storage: view.storage.values().copied().collect(),
            full_volumes: (view.storage.iter())
                .filter_map(|(ordinal, storage)| (storage.available_bytes == 0).then_some(*ordinal))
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
            pods_refused: view
                .pods_refused
                .as_ref()
                .map(|message| Failure::of_creation("pods", message)),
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
            // The gateway of a chain that is being replaced is stopped on purpose.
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
                // The TokenReview by which the node is attested has failed.
                Report::Unreviewed(failure) => failure.rejection(),
                _ => None,
            }),
        }
    }

    /// Keeps what only an `earlier` round of the same reconcile could see.
    ///
    /// A reconcile may observe, plan and apply several times. The round after the bootstrap has
    /// neither the preflight measurements nor the restore.
    #[must_use]
    pub(crate) fn after(self, earlier: Self) -> Self {
        let preflight = self.preflight.or(earlier.preflight);
        Self {
            preflight,
            restore_warning: self.restore_warning.or(earlier.restore_warning),
            ..self
        }
    }

    /// Returns the error that needs a person's decision, if there is one.
    #[must_use]
    pub const fn terminal_error(&self) -> Option<&TerminalError> {
        match &self.stage {
            Stage::Refused(error) => Some(error),
            _ => self.name_conflict.as_ref(),
        }
    }
}

/// Returns the live objects that have names which the cluster needs, and this kind of `owner`.
pub(super) fn objects_of(view: &ClusterView, owner: Owner) -> Vec<(&Key, &Value)> {
    // A name that only a gateway needs may be somebody else's while there is none.
    let optional = resources::gateway_keys(&view.cluster);
    let is_needed = |key: &Key| view.cluster.spec.api.is_some() || !optional.contains(key);

    let needed = view.live.iter().filter(|(key, _)| is_needed(key) && !key.kind.is_optional());
    needed.filter(|(_, live)| resources::owner_of(live, &view.cluster) == owner).collect()
}
