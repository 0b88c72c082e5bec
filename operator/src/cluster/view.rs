//! The input of one reconcile: [`crate::cluster::observe`] fills it, and the plan and the status
//! read it. Nothing here does I/O.
//!
//! A chain is the replicated ledger. A node is the server in one pod of the StatefulSet, and a
//! validator is a node that votes. The gateway is the HTTP API in front of them. The genesis is the
//! signed document that names the first validators, and creating it is the bootstrap. The admin key
//! signs the genesis and each reconfiguration, which is a change of the validators or admins.
//!
//! The operator learns the current validators from epochs. The genesis begins epoch 0. Each
//! reconfiguration begins a new epoch, which is proven once its signatures are verified from the
//! genesis on. A proven epoch is confirmed once enough nodes report it as their current one.
//!
//! Nodes may lie, so a fact about the chain is believed only if `w` of them report it. `w` is the
//! weak quorum: so many validators that one of them is honest.
//!
//! The protocol version selects the chain's rules, and is independent of the software's release.
//! Protocol 4 lets six validators decide with four votes, so that they can lose one of three zones.

use crate::{
    failure::Failure,
    names::{BASE_TEMPLATE, CONFIG_HASH, MANAGER, NODE_CONTAINER, ZONE},
    resources::key::{Key, Kind},
    spec::Cluster,
};
use cretoai_control::{
    api::{NodeStatus, Role},
    report::StorageStatus,
};
use cretoai_crds::CretoBackupStatus;
use cretoai_roster::{epoch::ProvenEpoch, roster};
use cretoai_types::{
    AdminSignatures, FaultModel, GENESIS_PROTOCOL, Hash, MAX_MEMBERS, Offer, PROTOCOL_4, PublicKey,
    Quorum, Signature, SignedGenesis, SignedReconfig, Validators, believed,
};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::Range,
    sync::Arc,
};

/// The operator's clock is reported as wrong only if it differs from the nodes' by more than this.
const CLOCK_OFF_MS: u64 = 5_000;

/// The fewest validators that survive the loss of a zone, under protocol 4.
const ZONE_TOLERANT_REPLICAS: usize = 6;

/// What is known about the release of the gateway's image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayImage {
    /// It is the default image, or a pod of `spec.api.image` has shown a supported release.
    Supported,
    /// No pod of `spec.api.image` has responded in this reconcile.
    Unknown,
    /// `spec.api.image` is too old, as this error message says.
    TooOld(String),
}

impl GatewayImage {
    /// Returns the error message if the image is known to be too old.
    #[must_use]
    pub fn too_old_message(&self) -> Option<String> {
        match self {
            Self::TooOld(message) => Some(message.clone()),
            Self::Supported | Self::Unknown => None,
        }
    }
}

/// All that one reconcile has observed of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The validated cluster.
    pub cluster: Cluster,
    /// The state of the admin key's Secret.
    pub admin_key: AdminKey,
    /// The fingerprint of the control key, with which the operator authenticates to the nodes, or
    /// why its Secret cannot be used.
    pub control_key: Result<Option<Hash>, String>,
    /// Whether the control key's Secret is terminating. No other one can be created until it is
    /// gone.
    pub control_key_terminating: bool,
    /// The fingerprint of the gateway's key, if there is one that can be used.
    pub gateway_key: Option<Hash>,
    /// The state of the genesis ConfigMap.
    pub genesis: GenesisConfigMap,
    /// Which backup the chain was restored from, as an annotation on the genesis ConfigMap records
    /// the request in JSON.
    pub restored_from: Option<String>,
    /// The settings that protect the ledger, as the genesis ConfigMap records them in JSON.
    pub noted_safeguards: Option<String>,
    /// The version of the nodes at bootstrap, if the genesis records it.
    pub bootstrap_version: Option<String>,
    /// Whether a pod of the gateway is left, even a terminating one, while the cluster drains.
    /// Draining precedes hibernation: the cluster refuses clients until its last record is
    /// archived.
    pub gateway_remains: bool,
    /// Whether no archiver has confirmed yet that the bucket has the current client list. The
    /// archiver copies the ledger to a bucket, together with that list of whom the gateway admits.
    /// A drain waits for this, so that a restore does not admit a revoked client again.
    pub awaits_client_list: bool,
    /// The status of the CretoBackup that `spec.bootstrap` names, until the chain exists.
    pub recovery_backup: Option<CretoBackupStatus>,
    /// The files of the chain's owners, if there are several.
    pub ceremony: Ceremony,
    /// The newest proven epoch, once the chain is bootstrapped.
    pub epoch: Option<Arc<ProvenEpoch>>,
    /// The volume claims that have the names of this cluster's volumes, by ordinal.
    pub volumes: BTreeMap<usize, Volume>,
    /// The existing objects that have the names of this cluster's objects, whoever owns them.
    pub live: BTreeMap<Key, Value>,
    /// The APIs of optional objects that the API server has, among those that the spec needs.
    pub apis: BTreeSet<&'static str>,
    /// Pods of the live StatefulSet, by ordinal.
    pub pods: BTreeMap<usize, Pod>,
    /// Pods that have the nodes' labels but are not nodes of this cluster.
    pub foreign_pods: Vec<ForeignPod>,
    /// The API server's message if it rejects the StatefulSet's pods, for example because of a
    /// quota, a missing PriorityClass or an admission policy.
    pub pods_refused: Option<String>,
    /// Why a pod of the gateway is not ready, according to Kubernetes.
    pub gateway_failure: Option<String>,
    /// How many OIDC entries of the gateway admit every customer of a shared issuer, if known. Such
    /// an issuer signs tokens for many organizations.
    pub gateway_warnings: Option<u32>,
    /// Whether this operator supports the release of the gateway's image.
    pub gateway_image: GatewayImage,
    /// Whether the validators' Nodes are known to be in several zones, and none runs on a Node
    /// without a zone. It is read only if [`Self::is_sized_for_zones`].
    pub has_several_zones: bool,
    /// Whether it is known that no Node at all has a zone. It is read only for `spec.zones`.
    pub lacks_zones: bool,
    /// The storage class that the spec names, if it is known not to exist.
    pub missing_class: Option<String>,
    /// Whether the last reconfiguration failed, so that none is in force. It is retried later.
    pub reconfiguration_failed: bool,
    /// The nodes' responses in this reconcile, by ordinal. A pod without an address has no entry.
    pub reports: BTreeMap<usize, Report>,
    /// The nodes' reports of their volumes, by ordinal.
    pub storage: BTreeMap<usize, StorageStatus>,
    /// Which older records each node holds, by ordinal, for the nodes that responded.
    pub histories: BTreeMap<usize, cretoai_roster::report::History>,
    /// The time from the start of the poll to its last response, by the operator's clock, in Unix
    /// milliseconds.
    pub polled_ms: Range<u64>,
}

/// The state of the Secret with the admin key. The Secrets of the other keys are parsed into this
/// type too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminKey {
    /// The Secret does not exist.
    Missing,
    /// The Secret is being deleted, or belongs to an earlier CretoCluster and is about to be.
    Terminating,
    /// The Secret holds no key, for the given reason.
    Unreadable(String),
    /// The key is usable.
    Present {
        /// The public key that follows from the seed, the 32 secret bytes in the Secret.
        key: PublicKey,
        /// UID of the CretoCluster that the key was created for. If the user supplies the key, that
        /// is the current one.
        created_for: Option<String>,
        /// Whether the Secret is deleted with this CretoCluster.
        owned: bool,
    },
}

/// The state of the ConfigMap with the genesis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GenesisConfigMap {
    /// The ConfigMap does not exist.
    Missing,
    /// The ConfigMap is being deleted, or belongs to an earlier CretoCluster and is about to be.
    Terminating,
    /// The ConfigMap holds no genesis that verifies, for the given reason.
    Unreadable(String),
    /// There is a genesis, signed by the admins that it names.
    Present {
        /// The genesis.
        genesis: Arc<SignedGenesis>,
        /// Whether the ConfigMap exists. If not, a node of the running chain supplied the genesis.
        stored: bool,
        /// UID of the CretoCluster that the genesis was created for.
        created_for: String,
        /// Whether the ConfigMap is deleted with this CretoCluster.
        owned: bool,
        /// The ordinals of the pods that were validators when the epoch changed last, if it ever
        /// did.
        validators: Option<BTreeSet<usize>>,
        /// The image that all nodes ran last, if that was recorded.
        image: Option<String>,
    },
}

/// The files by which the owners of a shared chain agree on its genesis and its changes. Each owner
/// runs some of the validators and holds one of the admin keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ceremony {
    /// The offers, in which each owner names its validators and its admin key.
    pub offers: Vec<Offer>,
    /// The admins' signatures of the genesis or of reconfigurations. Some may belong to an earlier
    /// one.
    pub signatures: AdminSignatures,
    /// The signatures by which keys other than the admins' agree to a reconfiguration that concerns
    /// them, such as the key of an owner who joins.
    pub consents: Vec<Signature>,
    /// Geneses of running chains, for an owner who joins. None of them is verified.
    pub geneses: Vec<Arc<SignedGenesis>>,
    /// Proposed changes of the validators or the owners, by file name. One may be this owner's.
    pub orders: BTreeMap<String, SignedReconfig>,
    /// The names of files that hold none of the above.
    pub unreadable: Vec<String>,
}

/// The PersistentVolumeClaim of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The claim's StorageClass.
    pub class: Option<String>,
    /// The claim's name.
    pub name: String,
    /// The claim's UID.
    pub uid: String,
    /// UID of the chain's first CretoCluster, from the label that only our StatefulSets set.
    pub cluster_uid: Option<String>,
    /// The requested size.
    pub size: String,
    /// Whether the volume is still smaller than requested.
    pub awaiting_expansion: bool,
    /// Since when the volume has grown and its file system has not, in Unix milliseconds.
    pub resize_pending_ms: Option<u64>,
    /// The size of the bound volume, if there is one.
    pub capacity: Option<String>,
    /// Whether the claim is not bound yet. Often it is not until its pod is scheduled.
    pub pending: bool,
    /// Why the claim gets no volume although its pod waits for one, from its newest Event.
    pub provisioning_failure: Option<String>,
    /// Whether the claim is deleted with this CretoCluster.
    pub owned: bool,
    /// Whether the claim is being deleted, or is about to be.
    pub terminating: bool,
    /// Whether the claim's validator has left the chain.
    pub retired: bool,
}

/// A pod of the live StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// The annotation [`BASE_TEMPLATE`], by which the operator marks a pod as up to date. The
    /// operator sets this stamp before a change of the template that needs no restart.
    pub stamp: Option<String>,
    /// The pod's name.
    pub name: String,
    /// The pod's UID, which is the precondition of its eviction or deletion.
    pub uid: String,
    /// The pod's IP address, while its phase is Running.
    pub ip: Option<IpAddr>,
    /// The revision of the template that the pod was created from.
    pub revision: Option<String>,
    /// Whether the node's container runs.
    pub running: bool,
    /// Whether the kubelet reports the pod as ready.
    pub ready: bool,
    /// Whether the pod is being deleted.
    pub terminating: bool,
    /// When a terminating pod should be gone, in Unix milliseconds.
    pub deletion_deadline_ms: Option<u64>,
    /// The finalizers, which keep a terminating pod from disappearing.
    pub finalizers: Vec<String>,
    /// A person's permission, from an annotation, for the node to give up its records and continue
    /// from a snapshot. It holds only while this is the sequence (number) of the node's newest
    /// record.
    pub rejoin_at: Option<u64>,
    /// Why the pod does not run, according to Kubernetes.
    pub failure: Option<String>,
    /// When the pod was created, in Unix milliseconds.
    pub created_ms: Option<u64>,
    /// Since when the pod is ready, in Unix milliseconds.
    pub ready_since_ms: Option<u64>,
    /// How often the node's container was restarted.
    pub restarts: u32,
    /// The Kubernetes Node that the pod is scheduled on.
    pub host: Option<String>,
    /// The zone of that host, if it has one and the operator may read it.
    pub zone: Option<String>,
    /// Whether the scheduler has found no host for it.
    pub is_unschedulable: bool,
}

/// A pod that has the nodes' labels but is not a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignPod {
    /// The pod's name.
    pub name: String,
    /// Whether the PodDisruptionBudget counts it as healthy.
    pub in_budget: bool,
}

/// The result of polling one node.
///
/// A node is attested if it has proven which key it holds, and a TokenReview has confirmed which
/// pod it runs in.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// Before the bootstrap: the node's identity, checked against the API server.
    Attested(Attested),
    /// After the bootstrap: the status of a node that proved the key that the chain names for it.
    Status(Box<NodeStatus>),
    /// After the bootstrap: an attested node whose key is no validator's.
    JoiningNode(Box<JoiningNode>),
    /// There was no response in time, or none that can be evaluated yet, for the given reason.
    Silent(String),
    /// The response cannot be evaluated, because the TokenReview request has failed.
    Unreviewed(Failure),
    /// The pod refused the connection, with the given error.
    NotServing(String),
    /// The response proves that the node is not the expected one, for the given reason.
    Refused(String),
}

/// A node that is to become a validator, or to replace one that lost its volume.
#[derive(Clone, Debug, PartialEq)]
pub struct JoiningNode {
    /// The node's key, proven in this reconcile.
    pub key: PublicKey,
    /// The status that the node reports.
    pub status: NodeStatus,
}

/// A node's preflight measurements, taken before the bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measurements {
    /// The median time of a synced write to its volume, in milliseconds.
    pub synced_write_ms: u64,
    /// The time by which its clock is ahead of the operator's, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The length in bytes of the longest datagram that each other pod answered, or 0, by ordinal.
    /// Empty if none was sent.
    pub datagrams: BTreeMap<usize, u16>,
}

/// A node's identity, proven in this reconcile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attested {
    /// The node's key.
    pub key: PublicKey,
    /// The node's proof that it holds the key, which goes into the genesis.
    pub possession: Signature,
    /// The chain that the node's volume holds, if any.
    pub chain_id: Option<String>,
    /// The release that the node runs.
    pub version: String,
    /// The node's measurements, if it took any.
    pub measured: Option<Measurements>,
}

impl ClusterView {
    /// Gives the newest revision to the pods whose template differs from it only in inherited
    /// metadata, or in whether the spread over zones is required. A pod that cannot be scheduled
    /// keeps its revision, because it may need the newest template.
    ///
    /// Only this view changes, so that the plan does not restart these pods. They are recognized by
    /// their stamp, which has to name the StatefulSet's current `base`: the hash of its template
    /// without those two settings.
    pub(crate) fn adopt_stamped_pods(&mut self) {
        let Some(set) = self.stateful_set() else { return };
        let Some((base, revision)) = set.annotation(BASE_TEMPLATE).zip(set.revision()) else {
            return;
        };
        let base = base.to_owned();
        let revision = revision.to_owned();

        let stamped = self.pods.values_mut().filter(|pod| pod.stamp == Some(pod.stamp_for(&base)));
        for pod in stamped.filter(|pod| !pod.is_unschedulable) {
            pod.revision = Some(revision.clone());
        }
    }

    /// Returns true if the ledger is meant to survive the loss of a zone, and leaves the spread of
    /// its pods to the operator.
    ///
    /// That takes six validators under protocol 4. Volumes are placed before the genesis exists, so
    /// a new chain counts as one of protocol 4 unless the user has pinned another version with an
    /// annotation. A user who asks for two or more zones, or pins protocol 4, gets the spread with
    /// any number of validators.
    #[must_use]
    pub fn is_sized_for_zones(&self) -> bool {
        let Cluster { spec, status, replicas, protocol: pinned, .. } = &self.cluster;
        let protocol =
            if status.bootstrapped { self.protocol() } else { pinned.or(Some(PROTOCOL_4)) };
        let is_requested = spec.zones >= Some(2) || *pinned >= Some(PROTOCOL_4);
        spec.topology_spread_constraints.is_empty()
            && (is_requested
                || (*replicas >= ZONE_TOLERANT_REPLICAS && protocol >= Some(PROTOCOL_4)))
    }

    /// Returns the image that the nodes of the running chain ran last, in preference to one that
    /// somebody wrote into the template. Returns `None` before the bootstrap.
    #[must_use]
    pub fn running_image(&self) -> Option<&str> {
        let GenesisConfigMap::Present { image: recorded, .. } = &self.genesis else { return None };
        let known = self.cluster.status.image.as_deref().or(recorded.as_deref());
        known.or_else(|| self.stateful_set()?.image())
    }

    /// Returns the chain's protocol version. The last status supplies it while the newest epoch is
    /// not confirmed.
    #[must_use]
    pub fn protocol(&self) -> Option<u32> {
        let known =
            self.cluster.status.protocol_version.and_then(|version| u32::try_from(version).ok());
        let proven = if self.is_epoch_confirmed() { self.epoch.as_ref() } else { None };
        known.max(proven.map(|epoch| epoch.validators.protocol))
    }

    /// Returns the newest protocol version that the validator in this pod supports. A node reports
    /// none before it has opened its store.
    #[must_use]
    pub fn supported_protocol(&self, ordinal: usize) -> Option<u32> {
        let Report::Status(status) = self.reports.get(&ordinal)? else { return None };
        // A node that runs the chain and names no version is taken to support only the first.
        (status.role != Role::Waiting).then(|| status.protocol.unwrap_or(1))
    }

    /// Returns the ordinals of the pods that are validators, as far as is known.
    ///
    /// These are the validators of the genesis, until the nodes prove a later epoch or an
    /// annotation on the genesis records one. Before the bootstrap, they are the pods that the spec
    /// asks for.
    #[must_use]
    pub fn validators(&self) -> BTreeSet<usize> {
        let GenesisConfigMap::Present { genesis, validators: recorded, .. } = &self.genesis else {
            return (0..self.cluster.replicas).collect();
        };
        let later = self.epoch.as_ref().filter(|epoch| epoch.validators.epoch.0 > 0);

        // Members of other owners have no pods here, and so no ordinal.
        let ordinal = |name: &str| self.cluster.names.ordinal(name);
        let proven = later.map(|epoch| {
            epoch.validators.members.iter().filter_map(|member| ordinal(&member.name)).collect()
        });
        let members = &genesis.genesis.members;
        let of_genesis = || members.iter().filter_map(|member| ordinal(&member.name)).collect();

        // The annotation wins while the proven epoch is known to be outdated.
        let recorded = recorded.clone();
        let known = if self.lacks_epochs() { recorded.or(proven) } else { proven.or(recorded) };
        known.unwrap_or_else(of_genesis)
    }

    /// Returns true if the status names a later epoch than any that a node has proven to this
    /// operator. The validators, their keys and the admins may then differ from those that it
    /// knows.
    #[must_use]
    pub fn lacks_epochs(&self) -> bool {
        let in_status = self.cluster.status.epoch.and_then(|epoch| u64::try_from(epoch).ok());
        let proven = self.epoch.as_ref().map_or(0, |epoch| epoch.validators.epoch.0);
        in_status.is_some_and(|in_status| in_status > proven)
    }

    /// Returns true if a pod is not terminating yet, but its claim is. Ending the pod would then
    /// destroy its volume.
    #[must_use]
    pub fn loses_volume(&self, ordinal: usize) -> bool {
        self.volumes.get(&ordinal).is_some_and(|volume| volume.terminating)
            && self.pods.get(&ordinal).is_some_and(|pod| !pod.terminating)
    }

    /// Returns the quorum sizes of the chain.
    ///
    /// Validators that are no pods here are known only from the epoch, so a chain that has any
    /// takes its quorum from there. So does any chain with a proven epoch after the first, unless
    /// that epoch is known to be outdated. Otherwise the quorum is computed from the number of pods
    /// that are validators.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        let is_pod = |name: &str| self.cluster.names.ordinal(name).is_some();
        let is_shared = |epoch: &&Arc<ProvenEpoch>| {
            let mut members = epoch.validators.members.iter();
            self.cluster.spec.members.is_some() || members.any(|member| !is_pod(&member.name))
        };
        let is_known =
            |epoch: &&Arc<ProvenEpoch>| epoch.validators.epoch.0 > 0 && !self.lacks_epochs();

        let proven = self.epoch.as_ref().map(|epoch| epoch.validators.protocol);
        let protocol = self.protocol().max(proven).unwrap_or(GENESIS_PROTOCOL);

        let epoch = self.epoch.as_ref().filter(|epoch| is_shared(epoch) || is_known(epoch));
        epoch.map_or_else(
            || Quorum::of_protocol(self.validators().len(), FaultModel::Byzantine, protocol),
            |epoch| epoch.validators.quorum(),
        )
    }

    /// Returns true if a key is or was a validator's or an admin's. The chain never accepts it
    /// again.
    #[must_use]
    pub fn is_key_used(&self, key: &PublicKey) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| epoch.used.contains(&key.fingerprint()))
    }

    /// Returns true if `w` validators report the proven epoch, so that no later one is hidden from
    /// the operator. With `stable`, they must also report a stable checkpoint in that epoch, which
    /// is a state of the ledger that a quorum has signed.
    #[must_use]
    pub fn confirms_epoch(&self, stable: bool) -> bool {
        let Some(epoch) = &self.epoch else { return false };
        let number = epoch.validators.epoch.0;

        let confirms = |report: &&Report| match report {
            Report::Status(status) => {
                // No change precedes the first epoch, so it needs no checkpoint.
                let is_stable = number == 0 || status.stable > epoch.opened_at.0;
                status.epoch == number && (!stable || is_stable)
            }
            _ => false,
        };
        self.reports.values().filter(confirms).count() >= self.needed(&epoch.validators)
    }

    /// Returns true if `w` validators are in the proven epoch.
    fn is_epoch_confirmed(&self) -> bool {
        let needs_stable_checkpoint = false;
        self.confirms_epoch(needs_stable_checkpoint)
    }

    /// Returns true if `w` validators have a stable checkpoint in the proven epoch, which shows
    /// that the chain continues with that epoch's validators.
    fn is_epoch_stable(&self) -> bool {
        let needs_stable_checkpoint = true;
        self.confirms_epoch(needs_stable_checkpoint)
    }

    /// Returns how many nodes have to report a fact for it to be believed.
    ///
    /// That is `w`, or one if the pods here are fewer than a quorum: the chain can then make
    /// progress while fewer than `w` of them respond.
    #[must_use]
    pub fn needed(&self, validators: &Validators) -> usize {
        roster::needed(validators, |name| self.cluster.names.ordinal(name).is_some())
    }

    /// Returns for how many milliseconds `w` validators have had payloads waiting, without an
    /// outcome for any of their clients. A payload is one write of a client.
    ///
    /// Here and below, `believed` returns the largest value that `needed` of the reports reach, so
    /// that a lying node cannot inflate it. With fewer reports, it returns `None`.
    #[must_use]
    pub fn waiting_ms(&self) -> u64 {
        let Some(epoch) = &self.epoch else { return 0 };
        let waits = self.reports.values().filter_map(|report| match report {
            Report::Status(status) => Some(status.waiting_ms),
            _ => None,
        });

        believed(waits, self.needed(&epoch.validators)).unwrap_or_default()
    }

    /// Returns how far chain time, the timestamp that the validators agree on for each record, is
    /// ahead of the clocks of `w` validators, in milliseconds.
    #[must_use]
    pub fn time_ahead_ms(&self) -> u64 {
        let Some(epoch) = &self.epoch else { return 0 };
        let leads = self.reports.values().filter_map(|report| match report {
            Report::Status(status) => Some(status.time_ms.saturating_sub(status.clock_ms?)),
            _ => None,
        });

        believed(leads, self.needed(&epoch.validators)).unwrap_or_default()
    }

    /// Returns a message if the operator's clock is wrong: `w` validators report a time that is
    /// well outside the interval of the poll.
    #[must_use]
    pub fn clock_fault(&self) -> Option<String> {
        let needed = self.needed(&self.epoch.as_ref()?.validators);
        let clocks = self.reports.values().filter_map(|report| match report {
            Report::Status(status) => status.clock_ms,
            _ => None,
        });
        let clocks: Vec<u64> = clocks.collect();

        let Range { start, end } = self.polled_ms;
        let behind_ms = believed(clocks.iter().map(|clock| clock.saturating_sub(end)), needed)?;
        let ahead_ms = believed(clocks.iter().map(|clock| start.saturating_sub(*clock)), needed)?;

        let direction = if behind_ms > ahead_ms { "behind" } else { "ahead of" };
        let off_ms = behind_ms.max(ahead_ms);
        (off_ms > CLOCK_OFF_MS).then(|| {
            format!(
                "the operator's clock is {} s {direction} those of {needed} validators or more; \
                 synchronise the clocks of the hosts, because the operator counts by its own for \
                 how long a pod has been ready or absent",
                off_ms / 1_000
            )
        })
    }

    /// Returns the names of the volume claims that somebody else created, by ordinal. New pods
    /// would get them because of their names, and write to their volumes.
    #[must_use]
    pub fn foreign_claims(&self) -> BTreeMap<usize, &str> {
        // The claim of a validator is never foreign, because a person may have recreated it.
        let validators = match self.genesis {
            GenesisConfigMap::Present { .. } => self.validators(),
            _ => BTreeSet::new(),
        };

        let foreign = self.volumes.iter().filter(|(ordinal, volume)| {
            let is_needed = **ordinal < self.cluster.replicas && !validators.contains(*ordinal);
            let is_ours = volume.cluster_uid.is_some() || volume.owned || volume.retired;
            is_needed && !is_ours && !volume.terminating
        });
        foreign.map(|(ordinal, volume)| (*ordinal, volume.name.as_str())).collect()
    }

    /// Returns how many pods the StatefulSet should have.
    ///
    /// That covers every validator, and the pods that the spec asks for up to the first one that
    /// would get a foreign volume. The pod of a validator that left stays until the others have
    /// proven that they continue without it, and until its volume is marked as retired.
    #[must_use]
    pub fn pod_count(&self) -> usize {
        let count_covering =
            |ordinals: &mut dyn Iterator<Item = usize>| ordinals.max().map_or(0, |top| top + 1);
        let foreign = self.foreign_claims();
        let requested =
            foreign.first_key_value().map_or(self.cluster.replicas, |(first, _)| *first);
        let needed = requested.max(count_covering(&mut self.validators().into_iter()));

        // The live count is capped, because anybody may have scaled the StatefulSet.
        let live = self.stateful_set().and_then(StatefulSet::replicas).unwrap_or_default();
        let live = live.min(MAX_MEMBERS);

        if !matches!(self.genesis, GenesisConfigMap::Present { .. }) {
            return self.cluster.replicas;
        }
        // A later epoch may have more validators, so no pod goes until the epoch is confirmed.
        let epoch = match &self.epoch {
            Some(epoch) if self.is_epoch_confirmed() => epoch,
            _ => return needed.max(live),
        };

        // `epoch.left` names the validators that the last reconfiguration removed. Their pods are
        // kept if they still exist, but are never created again, hence the `min(live)`.
        let is_retired =
            |ordinal: &usize| self.volumes.get(ordinal).is_none_or(|volume| volume.retired);
        let must_stay = |ordinal: &usize| !self.is_epoch_stable() || !is_retired(ordinal);
        let left = epoch.left.iter().filter_map(|name| self.cluster.names.ordinal(name));
        needed.max(count_covering(&mut left.filter(must_stay)).min(live))
    }

    /// Returns the revision that pods should have, once the StatefulSet controller has seen the
    /// newest template.
    #[must_use]
    pub fn revision(&self) -> Option<&str> {
        self.stateful_set().and_then(StatefulSet::revision)
    }

    /// Returns the live object with the name of this cluster's StatefulSet.
    #[must_use]
    pub fn stateful_set(&self) -> Option<StatefulSet<'_>> {
        let key = Key { kind: Kind::StatefulSet, name: self.cluster.names.cluster.clone() };
        self.live.get(&key).map(StatefulSet)
    }
}

impl Pod {
    /// Returns this pod's value for [`BASE_TEMPLATE`]. It includes the UID, so that no edited
    /// template can supply it.
    pub(crate) fn stamp_for(&self, base: &str) -> String {
        format!("{base}/{}", self.uid)
    }
}

/// Typed accessors for the JSON of a live StatefulSet.
#[derive(Clone, Copy, Debug)]
pub struct StatefulSet<'a>(&'a Value);

impl<'a> StatefulSet<'a> {
    pub(crate) const fn new(object: &'a Value) -> Self {
        Self(object)
    }

    fn text(self, pointer: &str) -> Option<&'a str> {
        self.0.pointer(pointer).and_then(Value::as_str)
    }

    /// Returns the StatefulSet's UID.
    #[must_use]
    pub fn uid(self) -> Option<&'a str> {
        self.text("/metadata/uid")
    }

    /// Returns the nodes' image in the pod template. Webhooks may put other containers before
    /// theirs.
    #[must_use]
    pub fn image(self) -> Option<&'a str> {
        let containers = self.0.pointer("/spec/template/spec/containers")?.as_array()?;
        let node = containers.iter().find(|container| container["name"] == NODE_CONTAINER)?;
        node.get("image")?.as_str()
    }

    /// Returns the value of one of the StatefulSet's annotations.
    #[must_use]
    pub fn annotation(self, key: &str) -> Option<&'a str> {
        self.0.get("metadata")?.get("annotations")?.get(key)?.as_str()
    }

    /// Returns when an operator last wrote the StatefulSet, in Unix milliseconds. Its template is
    /// no newer than that.
    #[must_use]
    pub fn changed_ms(self) -> Option<u64> {
        let writers = self.0.pointer("/metadata/managedFields")?.as_array()?.iter();
        let ours = writers.filter(|writer| writer["manager"] == MANAGER);
        let times = ours.filter_map(|writer| writer["time"].as_str()?.parse::<Timestamp>().ok());
        u64::try_from(times.max()?.as_millisecond()).ok()
    }

    /// Returns `spec.replicas`.
    #[must_use]
    pub fn replicas(self) -> Option<usize> {
        usize::try_from(self.0.pointer("/spec/replicas")?.as_u64()?).ok()
    }

    /// Returns the hash of the configuration in the pod template.
    #[must_use]
    pub fn config(self) -> Option<&'a str> {
        self.0.pointer("/spec/template/metadata/annotations")?.get(CONFIG_HASH)?.as_str()
    }

    /// Returns true if the pod template requires a spread over zones.
    #[must_use]
    pub fn requires_zone_spread(self) -> bool {
        let constraints = self.0.pointer("/spec/template/spec/topologySpreadConstraints");
        let mut constraints = constraints.and_then(Value::as_array).into_iter().flatten();
        constraints.any(|constraint| {
            constraint["topologyKey"] == ZONE && constraint["whenUnsatisfiable"] == "DoNotSchedule"
        })
    }

    /// Returns the least number of zones that the pods wait for.
    #[must_use]
    pub fn min_zones(self) -> Option<i64> {
        let constraints = self.0.pointer("/spec/template/spec/topologySpreadConstraints")?;
        let over_zones =
            constraints.as_array()?.iter().find(|constraint| constraint["topologyKey"] == ZONE)?;
        over_zones["minDomains"].as_i64()
    }

    /// Returns the size in the claim template.
    #[must_use]
    pub fn claim_size(self) -> Option<&'a str> {
        self.text("/spec/volumeClaimTemplates/0/spec/resources/requests/storage")
    }

    /// Returns the revision that pods should have, once the StatefulSet controller has seen the
    /// newest template.
    #[must_use]
    pub fn revision(self) -> Option<&'a str> {
        let observed = self.0.pointer("/status/observedGeneration")?.as_i64()?;
        let newest = self.0.pointer("/metadata/generation")?.as_i64()?;
        if observed >= newest { self.text("/status/updateRevision") } else { None }
    }
}
