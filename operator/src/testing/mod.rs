//! A world without Kubernetes: objects, volumes, pods and nodes in memory, moved by the plan's own
//! steps.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod chain;
mod steps;
mod ticks;
mod view;

use crate::{
    cluster::{
        plan::{Plan, plan},
        view::Ceremony,
    },
    resources::{
        self, Key, Kind,
        backup::jobs::{JobBuilder, owner},
    },
    spec::{Cluster, Settings},
    timing::Timing,
};
use cretoai_control::{
    api::{NodeStatus, PeerStatus, RecentRecord, Role},
    keys::SecretKey,
};
use cretoai_crds::{
    AccessRecord, Continuous, CretoCluster, CretoClusterSpec, Gateway,
    safeguards::state_implied_opt_outs,
};
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Genesis, GenesisMember, Hash, Offer, SignedGenesis, Version};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Each simulated step builds all of a cluster's objects, which this allocator does faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) fn settings() -> Settings {
    Settings {
        node_image: "localhost/cretoai-node:1".into(),
        gateway_image: "localhost/cretoai-api:1".into(),
        operator_namespace: "creto-system".into(),
        platform_users: false,
        listen_ip: std::net::Ipv4Addr::UNSPECIFIED.into(),
        timing: Timing::PRODUCTION,
    }
}

pub(crate) fn resource(spec: Value) -> CretoCluster {
    let spec: CretoClusterSpec = serde_json::from_value(spec).unwrap();
    let mut resource = CretoCluster::new("prod", spec);
    resource.metadata.namespace = Some("apps".into());
    resource.metadata.uid = Some("uid-1".into());
    resource.metadata.generation = Some(1);
    resource
}

/// Returns `resource` with everything turned off that its spec does not mention.
///
/// Most tests are about one part of a cluster, and would otherwise have to run all the others.
pub(crate) fn opted_out(resource: &CretoCluster) -> CretoCluster {
    let mut resource = resource.clone();
    let spec = &mut resource.spec;
    state_implied_opt_outs(spec);
    let api =
        spec.api.get_or_insert_with(|| Gateway { disabled: Some(true), ..Gateway::default() });
    api.access_record.get_or_insert(AccessRecord::Off);
    if let Some(backup) = &mut spec.backup {
        backup.suspend |= backup.schedule.is_none();
        backup.wait_for_restore.get_or_insert(false);
        let disabled = Continuous { disabled: Some(true), ..Continuous::default() };
        backup.continuous.get_or_insert(disabled).fence.get_or_insert(false);
    }
    resource
}

pub(crate) fn cluster(spec: Value) -> Cluster {
    Cluster::new(&opted_out(&resource(spec))).unwrap()
}

/// The common part of the Jobs of backup `b`, at the place that the spec names.
pub(crate) fn builder<'a>(cluster: &'a Cluster, settings: &'a Settings) -> JobBuilder<'a> {
    JobBuilder {
        cluster,
        settings,
        destination: &cluster.spec.backup.as_ref().unwrap().destination,
        image: "node:1",
        chain_id: "ff",
        name: "b",
        owner: owner("b", "uid"),
    }
}

/// A node's account: its chain hashes are `family-sequence`.
pub(crate) fn report(name: &str, sequence: u64, family: &str) -> NodeStatus {
    let hash = |sequence: u64| format!("{family}-{sequence}");
    let recent = (sequence.saturating_sub(63).max(1)..=sequence)
        .map(|sequence| RecentRecord { sequence, chain_hash: hash(sequence) });
    NodeStatus {
        name: name.into(),
        node_id: Some(0),
        role: Role::Validator,
        active: true,
        leader: Some("prod-0".into()),
        sequence,
        chain_hash: hash(sequence),
        first: 1,
        peers: (0..31).map(|ordinal| peer(&format!("prod-{ordinal}"), sequence)).collect(),
        recent: recent.collect(),
        version: "0.9.0".into(),
        ready: true,
        ..NodeStatus::default()
    }
}

/// A member as a node hears it that is connected to it.
pub(crate) fn peer(name: &str, sequence: u64) -> PeerStatus {
    PeerStatus { name: name.into(), connected: true, sequence, last_seen_ms: Some(100) }
}

pub(crate) fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

/// The offer of another owner for the chain `trade`. The admin key has this `seed`, and its nodes
/// have the following ones.
pub(crate) fn offer(owner: &str, seed: u8, count: u8) -> Offer {
    let member = |ordinal: u8| {
        let (name, key) = (format!("{owner}-{ordinal}"), key(seed + 1 + ordinal));
        let proof = key.sign(&Genesis::possession_message("trade", &name));
        GenesisMember { name, key: key.public_key().clone(), proof }
    };
    Offer {
        version: Version,
        chain_name: "trade".into(),
        admin: key(seed).public_key().clone(),
        members: (0..count).map(member).collect(),
        made_ms: 1_800_000_000_000,
    }
}

/// The content of a volume.
#[derive(Clone)]
pub(crate) struct Disk {
    pub(crate) cluster_uid: Option<String>,
    pub(crate) key: SecretKey,
    pub(crate) chain: Option<String>,
    pub(crate) sequence: u64,
    /// The key that takes the place of the other when the node starts.
    pub(crate) next: Option<SecretKey>,
    /// The epoch that it knows.
    pub(crate) epoch: u64,
    /// Whether it goes with the CretoCluster.
    pub(crate) owned: bool,
    /// Whether it is marked as that of a validator that left.
    pub(crate) retired: bool,
    /// The gateway's key, if port 8080 serves it alone.
    pub(crate) gateway: Option<Hash>,
}

/// A pod, as it really is.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) uid: String,
    pub(crate) revision: String,
    pub(crate) up: bool,
    /// The control key that it admits.
    pub(crate) admits: String,
    /// Whether the operator reaches it.
    pub(crate) reachable: bool,
    /// Whether its peers hear it.
    pub(crate) isolated: bool,
    /// Ticks until it is up.
    pub(crate) starting: u32,
    /// When it was made.
    pub(crate) created_ms: u64,
    /// Since when the kubelet calls it ready.
    pub(crate) ready_since_ms: Option<u64>,
    /// How often its container was started again.
    pub(crate) restarts: u32,
    /// Ticks until it is gone, once it is being deleted; it answers and votes until then.
    pub(crate) terminating: Option<u32>,
}

/// Everything outside the operator.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) resource: CretoCluster,
    pub(crate) admin: Option<(SecretKey, Option<String>, bool)>,
    pub(crate) control: Option<SecretKey>,
    pub(crate) gateway: Option<SecretKey>,
    pub(crate) genesis: Option<(Arc<SignedGenesis>, String, bool)>,
    pub(crate) live: BTreeMap<Key, Value>,
    pub(crate) disks: BTreeMap<usize, Disk>,
    pub(crate) pods: BTreeMap<usize, Running>,
    pub(crate) bootstraps: u32,
    /// The chain's epochs, once it is born.
    epochs: Vec<ProvenEpoch>,
    /// The validators that are noted on the genesis.
    pub(crate) noted: Option<BTreeSet<usize>>,
    /// The image that is noted there.
    noted_image: Option<String>,
    /// The safeguards that are noted there.
    noted_safeguards: Option<String>,
    /// Keys that may copy the chain.
    pub(crate) admitted: BTreeSet<Hash>,
    /// Keys against which the chain holds proof.
    pub(crate) accused: BTreeSet<Hash>,
    /// The files of the chain's owners.
    pub(crate) ceremony: Ceremony,
    /// The validators of other owners that take part.
    pub(crate) others: BTreeSet<String>,
    /// Keys of machines outside of Kubernetes that copy the chain.
    pub(crate) guests: BTreeSet<Hash>,
    /// Pods whose volumes go with them.
    doomed: BTreeSet<usize>,
    /// The time.
    pub(crate) now_ms: u64,
    counter: u64,
}

impl World {
    pub(crate) fn new(spec: Value) -> Self {
        Self {
            resource: resource(spec),
            admin: None,
            control: None,
            gateway: None,
            genesis: None,
            live: BTreeMap::new(),
            disks: BTreeMap::new(),
            pods: BTreeMap::new(),
            bootstraps: 0,
            epochs: Vec::new(),
            noted: None,
            noted_image: None,
            noted_safeguards: None,
            admitted: BTreeSet::new(),
            accused: BTreeSet::new(),
            ceremony: Ceremony::default(),
            others: BTreeSet::new(),
            guests: BTreeSet::new(),
            doomed: BTreeSet::new(),
            now_ms: 1_800_000_000_000,
            counter: 0,
        }
    }

    /// A world whose chain is born and whose nodes all take part.
    pub(crate) fn alive(replicas: usize) -> Self {
        let mut world = Self::new(json!({ "replicas": replicas }));
        world.settle(60);
        assert!(
            world.genesis.is_some() && world.participating() == replicas,
            "the world must come alive"
        );
        world.remember();
        world
    }

    /// Writes what the operator would have written into the status.
    pub(crate) fn remember(&mut self) {
        let view = self.view();
        let plan = plan(&view, &settings(), self.now_ms);
        let now = self.now();
        self.resource.status = Some(crate::cluster::status::derive(
            &view.cluster,
            &plan.assessment,
            &Default::default(),
            now,
        ));
    }

    fn cluster(&self) -> Cluster {
        Cluster::new(&opted_out(&self.resource)).unwrap()
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(i64::try_from(self.now_ms).unwrap()).unwrap()
    }

    fn fresh(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn stateful_set(&self) -> Option<&Value> {
        self.live.get(&Key { kind: Kind::StatefulSet, name: "prod".into() })
    }

    fn revision(&self) -> Option<String> {
        let template = self.stateful_set()?.pointer("/spec/template")?;
        Some(Hash::of_bytes(template.to_string().as_bytes()).to_string().chars().take(10).collect())
    }

    fn fresh_key(&mut self) -> SecretKey {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&(1_000 + self.fresh()).to_le_bytes());
        SecretKey::from_seed(&seed).unwrap()
    }

    pub(crate) fn plan(&self) -> Plan {
        plan(&self.view(), &settings(), self.now_ms)
    }

    /// Ticks and passes without faults.
    pub(crate) fn settle(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for step in self.plan().steps {
                self.take(&step);
            }
            self.tick();
        }
    }

    /// Whether a volume is gone, or goes with its pod.
    pub(crate) fn loses_a_volume(&self) -> bool {
        !self.doomed.is_empty() || self.pods.keys().any(|ordinal| !self.disks.contains_key(ordinal))
    }

    /// The CretoCluster is deleted and made again; what is retained stays.
    pub(crate) fn recreate(&mut self) {
        self.resource.metadata.uid = Some(format!("uid-{}", 1000 + self.fresh()));
        self.resource.status = None;
        self.live.clear();
        self.pods.clear();
        self.control = None;
    }
}

/// All objects of a cluster before its chain is born.
pub(crate) fn objects(spec: Value) -> BTreeMap<Key, Value> {
    objects_of(&cluster(spec))
}

pub(crate) fn objects_of(cluster: &Cluster) -> BTreeMap<Key, Value> {
    let identity = crate::chain_identity::ChainIdentity {
        cluster_uid: "uid-1".into(),
        control: Some(key(1).public_key().fingerprint()),
        genesis: None,
        admin_key_lost: None,
        admins_unproven: false,
        next_admin: None,
    };
    let settings = settings();
    let params = resources::RenderParams {
        cluster,
        identity: &identity,
        settings: &settings,
        pod_count: cluster.replicas,
        quorum: cluster.quorum(),
        others: 0,
        foreign_pods: 0,
        gateway_key: None,
        gateway_pin: None,
        gateway_serves: false,
        service_waits: false,
        running_image: None,
        kept_image: None,
        kept_gateway_image: None,
        numeric_target_port: false,
        claim_size: None,
        running_config: None,
        nodes_reload: true,
        requires_zone_spread: false,
        min_zones: None,
    };
    resources::all(&params).into_iter().map(|desired| (desired.key, desired.object)).collect()
}
