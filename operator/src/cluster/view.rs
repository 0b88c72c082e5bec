//! The input of one pass: [`crate::cluster::observe`] fills it, and the pure functions read it.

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

/// A smaller difference between the operator's clock and the nodes' decides nothing.
const CLOCK_OFF_MS: u64 = 5_000;

/// The input of one pass.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The validated cluster.
    pub cluster: Cluster,
    /// The admin key's Secret.
    pub admin_key: AdminKey,
    /// The fingerprint of the control key, if there is one, or why its Secret cannot be used.
    pub control_key: Result<Option<Hash>, String>,
    /// Whether the Secret of the control key is about to go. No other one can be made before that.
    pub control_key_terminating: bool,
    /// The fingerprint of the gateway's key, if there is one that can be used.
    pub gateway_key: Option<Hash>,
    /// The genesis' ConfigMap.
    pub genesis: GenesisConfigMap,
    /// The restore request that is recorded on the genesis.
    pub restored_from: Option<String>,
    /// The safeguards that are recorded on the genesis, as JSON.
    pub noted_safeguards: Option<String>,
    /// The version of the nodes at bootstrap, if the genesis records it.
    pub bootstrap_version: Option<String>,
    /// Whether a pod of the gateway is left, even a terminating one, while the cluster drains.
    pub gateway_remains: bool,
    /// Whether no archiver has confirmed yet that the bucket has the current client list.
    pub awaits_client_list: bool,
    /// The status of the CretoBackup that `spec.bootstrap` names, until the chain exists.
    pub recovery_backup: Option<CretoBackupStatus>,
    /// The files of the chain's owners, if there are several.
    pub ceremony: Ceremony,
    /// The newest epoch that is proven, once the chain is born.
    pub epoch: Option<Arc<ProvenEpoch>>,
    /// Volume claims with names of this cluster.
    pub volumes: BTreeMap<usize, Volume>,
    /// The objects that stand under the names of ours.
    pub live: BTreeMap<Key, Value>,
    /// The APIs of optional objects that the API server has, among those that the spec needs.
    pub apis: BTreeSet<&'static str>,
    /// Pods of the live StatefulSet, by ordinal.
    pub pods: BTreeMap<usize, Pod>,
    /// Pods that have the nodes' labels but are not nodes of this cluster.
    pub foreign_pods: Vec<ForeignPod>,
    /// Why the API server lets the StatefulSet create no pods, in its own words: a quota, a missing
    /// PriorityClass, an admission policy.
    pub pods_refused: Option<String>,
    /// Why a pod of the gateway is not ready, as Kubernetes tells it.
    pub gateway_failure: Option<String>,
    /// How many OIDC entries of the gateway admit every customer of a shared issuer, if known.
    pub gateway_warnings: Option<u32>,
    /// The gateways and backup pods that may not support protocol 4, while that is asked for.
    pub before_protocol_4: Vec<String>,
    /// Whether the validators' Nodes are known to be in several zones, and none runs on a Node
    /// without a zone. It is read only if [`Self::is_sized_for_zones`].
    pub has_several_zones: bool,
    /// Whether it is known that no Node at all has a zone. It is read only for `spec.zones`.
    pub lacks_zones: bool,
    /// The storage class that the spec names, if it is known not to exist.
    pub missing_class: Option<String>,
    /// Whether the last order failed, so that none is in force, and is given again later.
    pub reconfiguration_failed: bool,
    /// The nodes' answers in this pass, by ordinal. A pod without address has no entry.
    pub reports: BTreeMap<usize, Report>,
    /// The nodes' reports of their volumes, by ordinal.
    pub storage: BTreeMap<usize, StorageStatus>,
    /// The older records of each node that responded.
    pub histories: BTreeMap<usize, cretoai_roster::report::History>,
    /// From the questions to the last answer, by the operator's clock, in Unix milliseconds.
    pub polled_ms: Range<u64>,
}

/// The Secret with the admin key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminKey {
    /// There is none.
    Missing,
    /// It belongs to an earlier CretoCluster and is about to go.
    Terminating,
    /// It holds no key; the sentence says why.
    Unreadable(String),
    /// It is there.
    Present {
        /// The public key that follows from the seed.
        key: PublicKey,
        /// UID of the CretoCluster that it was made for. If the user brings the key, that is the
        /// present one.
        created_for: Option<String>,
        /// Whether it goes with this CretoCluster.
        owned: bool,
    },
}

/// The ConfigMap with the genesis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GenesisConfigMap {
    /// There is none.
    Missing,
    /// It belongs to an earlier CretoCluster and is about to go.
    Terminating,
    /// It holds no genesis that verifies; the sentence says why.
    Unreadable(String),
    /// The key that it names as admin signed it.
    Present {
        /// The genesis.
        genesis: Arc<SignedGenesis>,
        /// Whether the ConfigMap is there. If it is not, a node of the living chain gave the
        /// genesis.
        stored: bool,
        /// UID of the CretoCluster that it was made for.
        created_for: String,
        /// Whether it goes with this CretoCluster.
        owned: bool,
        /// The ordinals of the pods that were validators when the epoch changed last, if it ever
        /// did.
        validators: Option<BTreeSet<usize>>,
        /// The image that all nodes ran last, if that was noted.
        image: Option<String>,
    },
}

/// The files that the owners of a chain exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ceremony {
    /// The validators and the admin key of each owner.
    pub offers: Vec<Offer>,
    /// Signatures of admins under the genesis or under orders. Some may belong to an earlier genesis
    /// or order.
    pub signatures: AdminSignatures,
    /// The consents of other keys that orders concern.
    pub consents: Vec<Signature>,
    /// Geneses of living chains, for an owner who joins. None of them is verified.
    pub geneses: Vec<Arc<SignedGenesis>>,
    /// Orders to change the validators or the owners, by the name of the file. One may be this
    /// owner's.
    pub orders: BTreeMap<String, SignedReconfig>,
    /// The names of files that hold none of the above.
    pub unreadable: Vec<String>,
}

/// A volume claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its StorageClass.
    pub class: Option<String>,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// UID of the chain's first CretoCluster, from the label that only our StatefulSets set.
    pub cluster_uid: Option<String>,
    /// The size that it asks for.
    pub size: String,
    /// Whether its volume is still smaller than that.
    pub awaiting_expansion: bool,
    /// Since when its volume has grown and its file system has not, in Unix milliseconds.
    pub resize_pending_ms: Option<u64>,
    /// The size of its volume, if it has one.
    pub capacity: Option<String>,
    /// Whether there is no volume behind it yet. Often there is none until its pod has a host.
    pub pending: bool,
    /// Why it gets no volume although its pod waits for one, in the words of its newest Event.
    pub provisioning_failure: Option<String>,
    /// Whether it goes with this CretoCluster.
    pub owned: bool,
    /// Whether it is about to go.
    pub terminating: bool,
    /// Whether its validator left the chain.
    pub retired: bool,
}

/// A pod of the live StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// Its annotation [`BASE_TEMPLATE`].
    pub stamp: Option<String>,
    /// Its name.
    pub name: String,
    /// Its UID: the precondition of everything that we do to it.
    pub uid: String,
    /// Its address.
    pub ip: Option<IpAddr>,
    /// Revision of the template that it was made from.
    pub revision: Option<String>,
    /// Whether its container runs.
    pub running: bool,
    /// Whether the kubelet says that it is ready.
    pub ready: bool,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// When it should be gone, if it is being deleted, in Unix milliseconds.
    pub deletion_deadline_ms: Option<u64>,
    /// What keeps it although it is being deleted.
    pub finalizers: Vec<String>,
    /// The sequence at which a person allows its node to rejoin from a snapshot.
    pub rejoin_at: Option<u64>,
    /// Its fault, as Kubernetes tells it.
    pub failure: Option<String>,
    /// When it was made, in Unix milliseconds.
    pub created_ms: Option<u64>,
    /// Since when it is ready, in Unix milliseconds.
    pub ready_since_ms: Option<u64>,
    /// How often its container was started again.
    pub restarts: u32,
    /// The host that it runs on.
    pub host: Option<String>,
    /// The zone of that host, if it has one and the operator may read it.
    pub zone: Option<String>,
    /// Whether the scheduler has found no host for it.
    pub is_unschedulable: bool,
}

/// A pod that has the nodes' labels but is not a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignPod {
    /// Its name.
    pub name: String,
    /// Whether the PodDisruptionBudget counts it as healthy.
    pub in_budget: bool,
}

/// A node's answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// Before birth: who it is, checked against the API server.
    Attested(Attested),
    /// After birth: how it is. It proved the key that the chain names for it.
    Status(Box<NodeStatus>),
    /// After birth: a node whose key is no validator's. It was attested as before birth.
    JoiningNode(Box<JoiningNode>),
    /// No answer in time, or none that can be judged yet; the sentence says what happened.
    Silent(String),
    /// An answer that cannot be judged, because the review of the pod's token has failed.
    Unreviewed(Failure),
    /// Its pod refused the connection; the sentence says how.
    NotServing(String),
    /// An answer that proves that it is not who it should be; the sentence says how.
    Refused(String),
}

/// A node that is to become a validator, or to take the place of one that lost its volume.
#[derive(Clone, Debug, PartialEq)]
pub struct JoiningNode {
    /// Its key, proven in this pass.
    pub key: PublicKey,
    /// How it is.
    pub status: NodeStatus,
}

/// A node's measurements.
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

/// A node's identity, proven in this pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attested {
    /// Its key.
    pub key: PublicKey,
    /// The proof that goes into the genesis.
    pub possession: Signature,
    /// The chain that its volume holds.
    pub chain_id: Option<String>,
    /// Its version.
    pub version: String,
    /// Its measurements, if it made any.
    pub measured: Option<Measurements>,
}

impl ClusterView {
    /// Gives the newest revision to the pods whose template differs from it only in inherited
    /// metadata, or in whether the spread over zones is required. A pod that cannot be scheduled
    /// keeps its revision, because it may need the newest template.
    pub(crate) fn adopt_stamped_pods(&mut self) {
        let Some(set) = self.stateful_set() else { return };
        let Some((base, revision)) = set.annotation(BASE_TEMPLATE).zip(set.revision()) else {
            return;
        };
        let (base, revision) = (base.to_owned(), revision.to_owned());
        let stamped = self.pods.values_mut().filter(|pod| pod.stamp == Some(pod.stamp_for(&base)));
        for pod in stamped.filter(|pod| !pod.is_unschedulable) {
            pod.revision = Some(revision.clone());
        }
    }

    /// Whether the ledger is meant to survive the loss of a zone, and leaves the spread of its pods
    /// to the operator.
    ///
    /// That takes six validators under protocol 4. Volumes are placed before the genesis exists, so
    /// a new chain counts as one of protocol 4 unless it is pinned.
    #[must_use]
    pub fn is_sized_for_zones(&self) -> bool {
        let Cluster { spec, status, replicas, protocol: pinned, .. } = &self.cluster;
        let protocol =
            if status.bootstrapped { self.protocol() } else { pinned.or(Some(PROTOCOL_4)) };
        let is_asked_for = spec.zones >= Some(2) || *pinned >= Some(PROTOCOL_4);
        spec.topology_spread_constraints.is_empty()
            && (is_asked_for || (*replicas >= 6 && protocol >= Some(PROTOCOL_4)))
    }

    /// The image that the nodes of the living chain ran last, and not one that somebody wrote into
    /// the template. Before birth no node ran the one in the template.
    #[must_use]
    pub fn running_image(&self) -> Option<&str> {
        let GenesisConfigMap::Present { image: noted, .. } = &self.genesis else { return None };
        let known = self.cluster.status.image.as_deref().or(noted.as_deref());
        known.or_else(|| self.stateful_set()?.image())
    }

    /// The chain's protocol version. The status knows it while no node proves the newest epoch.
    #[must_use]
    pub fn protocol(&self) -> Option<u32> {
        let known = self.cluster.status.protocol_version.and_then(|it| u32::try_from(it).ok());
        let proven = self.epoch.as_ref().filter(|_| self.confirms_epoch(false));
        known.max(proven.map(|epoch| epoch.validators.protocol))
    }

    /// The newest protocol version that the validator in this pod supports. It reports none before
    /// it has opened its store.
    #[must_use]
    pub fn supported_protocol(&self, ordinal: usize) -> Option<u32> {
        let Report::Status(status) = self.reports.get(&ordinal)? else { return None };
        (status.role != Role::Waiting).then(|| status.protocol.unwrap_or(1))
    }

    /// The ordinals of the pods that are validators, as far as is known: those of the genesis until
    /// the nodes, or a note on the genesis, tell a later epoch. Before birth those of the spec.
    #[must_use]
    pub fn validators(&self) -> BTreeSet<usize> {
        let GenesisConfigMap::Present { genesis, validators: noted, .. } = &self.genesis else {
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
        let noted = noted.clone();
        let known = if self.lacks_epochs() { noted.or(proven) } else { proven.or(noted) };
        known.unwrap_or_else(of_genesis)
    }

    /// Whether the status tells of a later epoch than the newest one that a node has proven to this
    /// operator. The validators, their keys and the admins may then be others than it knows.
    #[must_use]
    pub fn lacks_epochs(&self) -> bool {
        let told = self.cluster.status.epoch.and_then(|epoch| u64::try_from(epoch).ok());
        let proven = self.epoch.as_ref().map_or(0, |epoch| epoch.validators.epoch.0);
        told.is_some_and(|told| told > proven)
    }

    /// Whether a pod that nobody ends yet has a volume that would be gone with it, because the claim
    /// is being deleted.
    #[must_use]
    pub fn loses_volume(&self, ordinal: usize) -> bool {
        self.volumes.get(&ordinal).is_some_and(|volume| volume.terminating)
            && self.pods.get(&ordinal).is_some_and(|pod| !pod.terminating)
    }

    /// How many of these validators a decision needs. Those that are no pods here are in the epoch
    /// alone.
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

    /// Whether a key is or was a validator's or an admin's. The chain never takes it again.
    #[must_use]
    pub fn is_key_used(&self, key: &PublicKey) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| epoch.used.contains(&key.fingerprint()))
    }

    /// Whether `w` validators report the epoch that is proven, so that no later one is hidden from
    /// us; and, with `stable`, a stable checkpoint of it.
    #[must_use]
    pub fn confirms_epoch(&self, stable: bool) -> bool {
        let Some(epoch) = &self.epoch else { return false };
        let number = epoch.validators.epoch.0;
        let confirms = |report: &&Report| match report {
            Report::Status(status) => {
                status.epoch == number
                    && (!stable || number == 0 || status.stable > epoch.opened_at.0)
            }
            _ => false,
        };
        self.reports.values().filter(confirms).count() >= self.needed(&epoch.validators)
    }

    /// How many nodes have to say something so that it is believed.
    #[must_use]
    pub fn needed(&self, validators: &Validators) -> usize {
        roster::needed(validators, |name| self.cluster.names.ordinal(name).is_some())
    }

    /// For how many milliseconds payloads have waited at `w` validators, of which none had an outcome
    /// for its clients.
    #[must_use]
    pub fn waiting_ms(&self) -> u64 {
        let Some(epoch) = &self.epoch else { return 0 };
        let waits = self.reports.values().filter_map(|report| match report {
            Report::Status(status) => Some(status.waiting_ms),
            _ => None,
        });
        believed(waits, self.needed(&epoch.validators)).unwrap_or_default()
    }

    /// How far chain time is ahead of the clocks of `w` validators, in milliseconds.
    #[must_use]
    pub fn time_ahead_ms(&self) -> u64 {
        let Some(epoch) = &self.epoch else { return 0 };
        let leads = self.reports.values().filter_map(|report| match report {
            Report::Status(status) => Some(status.time_ms.saturating_sub(status.clock_ms?)),
            _ => None,
        });
        believed(leads, self.needed(&epoch.validators)).unwrap_or_default()
    }

    /// The fault of the operator's clock, if `w` validators say a time that it never was while
    /// they answered.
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
        let way = if behind_ms > ahead_ms { "behind" } else { "ahead of" };
        let off_ms = behind_ms.max(ahead_ms);
        (off_ms > CLOCK_OFF_MS).then(|| {
            format!(
                "the operator's clock is {} s {way} those of {needed} validators or more; \
                 synchronise the clocks of the hosts, because the operator counts by its own for \
                 how long a pod has been ready or absent",
                off_ms / 1_000
            )
        })
    }

    /// The names of volume claims that somebody else made, by ordinal. New pods would get them
    /// because of their names, and write to their volumes.
    #[must_use]
    pub fn foreign_claims(&self) -> BTreeMap<usize, &str> {
        // The claim of a validator may have been put back by hand.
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

    /// How many pods there are to be: those that the spec asks for, up to the first one that would
    /// get the volume of somebody else, and every validator. The pod of a validator that left stays
    /// until the others have proven that they go on without it, and until its volume is marked.
    #[must_use]
    pub fn pod_count(&self) -> usize {
        let end =
            |ordinals: &mut dyn Iterator<Item = usize>| ordinals.max().map_or(0, |top| top + 1);
        let foreign = self.foreign_claims();
        let asked = foreign.first_key_value().map_or(self.cluster.replicas, |(first, _)| *first);
        let needed = asked.max(end(&mut self.validators().into_iter()));
        // Anybody may have scaled the StatefulSet.
        let live = self.stateful_set().and_then(StatefulSet::replicas).unwrap_or_default();
        let live = live.min(MAX_MEMBERS);
        if !matches!(self.genesis, GenesisConfigMap::Present { .. }) {
            return self.cluster.replicas;
        }
        let Some(epoch) = self.epoch.as_ref().filter(|_| self.confirms_epoch(false)) else {
            return needed.max(live);
        };
        let marked = |ordinal: &usize| self.volumes.get(ordinal).is_none_or(|one| one.retired);
        let held = |ordinal: &usize| !self.confirms_epoch(true) || !marked(ordinal);
        let left = epoch.left.iter().filter_map(|name| self.cluster.names.ordinal(name));
        needed.max(end(&mut left.filter(held)).min(live))
    }

    /// The revision that pods should have, once the StatefulSet controller has seen the newest
    /// template.
    #[must_use]
    pub fn revision(&self) -> Option<&str> {
        self.stateful_set().and_then(StatefulSet::revision)
    }

    /// The live StatefulSet, if it is this CretoCluster's.
    #[must_use]
    pub fn stateful_set(&self) -> Option<StatefulSet<'_>> {
        let key = Key { kind: Kind::StatefulSet, name: self.cluster.names.cluster.clone() };
        self.live.get(&key).map(StatefulSet)
    }
}

impl Pod {
    /// The value of [`BASE_TEMPLATE`]. With the UID in it, no edited template can supply it.
    pub(crate) fn stamp_for(&self, base: &str) -> String {
        format!("{base}/{}", self.uid)
    }
}

/// Reads a live StatefulSet.
#[derive(Clone, Copy, Debug)]
pub struct StatefulSet<'a>(&'a Value);

impl<'a> StatefulSet<'a> {
    pub(crate) const fn new(object: &'a Value) -> Self {
        Self(object)
    }

    fn text(self, pointer: &str) -> Option<&'a str> {
        self.0.pointer(pointer).and_then(Value::as_str)
    }

    /// Its UID.
    #[must_use]
    pub fn uid(self) -> Option<&'a str> {
        self.text("/metadata/uid")
    }

    /// The image of the nodes in its template. Webhooks may put other containers before theirs.
    #[must_use]
    pub fn image(self) -> Option<&'a str> {
        let containers = self.0.pointer("/spec/template/spec/containers")?.as_array()?;
        let node = containers.iter().find(|container| container["name"] == NODE_CONTAINER)?;
        node.get("image")?.as_str()
    }

    /// One of its annotations.
    #[must_use]
    pub fn annotation(self, key: &str) -> Option<&'a str> {
        self.0.get("metadata")?.get("annotations")?.get(key)?.as_str()
    }

    /// When an operator changed it last, in Unix milliseconds. Its template is no newer.
    #[must_use]
    pub fn changed_ms(self) -> Option<u64> {
        let writers = self.0.pointer("/metadata/managedFields")?.as_array()?.iter();
        let ours = writers.filter(|writer| writer["manager"] == MANAGER);
        let times = ours.filter_map(|writer| writer["time"].as_str()?.parse::<Timestamp>().ok());
        u64::try_from(times.max()?.as_millisecond()).ok()
    }

    /// How many pods it makes.
    #[must_use]
    pub fn replicas(self) -> Option<usize> {
        usize::try_from(self.0.pointer("/spec/replicas")?.as_u64()?).ok()
    }

    /// The hash of the configuration in its pod template.
    #[must_use]
    pub fn config(self) -> Option<&'a str> {
        self.0.pointer("/spec/template/metadata/annotations")?.get(CONFIG_HASH)?.as_str()
    }

    /// Whether its pod template requires a spread over zones.
    #[must_use]
    pub fn requires_zone_spread(self) -> bool {
        let constraints = self.0.pointer("/spec/template/spec/topologySpreadConstraints");
        let mut constraints = constraints.and_then(Value::as_array).into_iter().flatten();
        constraints
            .any(|it| it["topologyKey"] == ZONE && it["whenUnsatisfiable"] == "DoNotSchedule")
    }

    /// The least number of zones that its pods wait for.
    #[must_use]
    pub fn min_zones(self) -> Option<i64> {
        let constraints = self.0.pointer("/spec/template/spec/topologySpreadConstraints")?;
        let over_zones = constraints.as_array()?.iter().find(|one| one["topologyKey"] == ZONE)?;
        over_zones["minDomains"].as_i64()
    }

    /// The size in its claim template.
    #[must_use]
    pub fn claim_size(self) -> Option<&'a str> {
        self.text("/spec/volumeClaimTemplates/0/spec/resources/requests/storage")
    }

    /// The revision that pods should have, once the StatefulSet controller has seen the newest
    /// template.
    #[must_use]
    pub fn revision(self) -> Option<&'a str> {
        let seen = self.0.pointer("/status/observedGeneration")?.as_i64()?;
        let newest = self.0.pointer("/metadata/generation")?.as_i64()?;
        if seen >= newest { self.text("/status/updateRevision") } else { None }
    }
}
