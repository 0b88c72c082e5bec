//! A simulated cluster for tests of the plan and the status, without an API server.
//!
//! A [`World`] holds objects, volumes, pods and the chain in memory. `view` shows it as a reconcile
//! would observe it, `steps` applies the steps of a plan to it, `ticks` advances time, and `chain`
//! models the validators. This file also has fixtures for specs and node reports.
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

/// Returns the CretoCluster `apps/prod` with this spec.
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

/// Returns the validated cluster of `spec`, with everything turned off that it does not mention.
pub(crate) fn cluster(spec: Value) -> Cluster {
    Cluster::new(&opted_out(&resource(spec))).unwrap()
}

/// Returns the builder for the Jobs of backup `b`, with the spec's destination.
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

/// Returns the status of a healthy validator. Its chain hashes are `{family}-{sequence}`, so nodes
/// of different families disagree.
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

/// Returns a peer as a node that is connected to it reports it.
pub(crate) fn peer(name: &str, sequence: u64) -> PeerStatus {
    PeerStatus { name: name.into(), connected: true, sequence, last_seen_ms: Some(100) }
}

pub(crate) fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

/// Returns another owner's offer of keys for the genesis of the shared chain `trade`. The admin key
/// has this `seed`, and the owner's `count` nodes have the following ones.
pub(crate) fn offer(owner: &str, seed: u8, count: u8) -> Offer {
    let member = |ordinal: u8| {
        let name = format!("{owner}-{ordinal}");
        let key = key(seed + 1 + ordinal);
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
    /// The key that replaces the current one when the node restarts.
    pub(crate) next: Option<SecretKey>,
    /// The newest epoch that the node knows.
    pub(crate) epoch: u64,
    /// Whether the volume is deleted with the CretoCluster.
    pub(crate) owned: bool,
    /// Whether the volume is marked as that of a validator that left.
    pub(crate) retired: bool,
    /// The gateway's key, if the client port admits only that key.
    pub(crate) gateway: Option<Hash>,
}

/// The true state of a pod, of which the operator may see only a part.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) uid: String,
    pub(crate) revision: String,
    pub(crate) up: bool,
    /// The fingerprint of the control key that the node admits.
    pub(crate) admits: String,
    /// Whether the operator can reach the node.
    pub(crate) reachable: bool,
    /// Whether the node is cut off from its peers.
    pub(crate) isolated: bool,
    /// The ticks until the node is up.
    pub(crate) starting: u32,
    /// When the pod was created.
    pub(crate) created_ms: u64,
    /// Since when the kubelet has reported the pod as ready.
    pub(crate) ready_since_ms: Option<u64>,
    /// How often the container was restarted.
    pub(crate) restarts: u32,
    /// The ticks until a deleted pod is gone. It responds and votes until then.
    pub(crate) terminating: Option<u32>,
}

/// Everything outside the operator.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) resource: CretoCluster,
    /// The admin key, the UID that it was created for, and whether the CretoCluster owns its
    /// Secret.
    pub(crate) admin: Option<(SecretKey, Option<String>, bool)>,
    pub(crate) control: Option<SecretKey>,
    pub(crate) gateway: Option<SecretKey>,
    /// The genesis, the UID that it was created for, and whether the CretoCluster owns its
    /// ConfigMap.
    pub(crate) genesis: Option<(Arc<SignedGenesis>, String, bool)>,
    pub(crate) live: BTreeMap<Key, Value>,
    pub(crate) disks: BTreeMap<usize, Disk>,
    pub(crate) pods: BTreeMap<usize, Running>,
    /// How often a genesis was created.
    pub(crate) bootstraps: u32,
    /// The chain's epochs, one for each set of validators, once it is bootstrapped.
    epochs: Vec<ProvenEpoch>,
    /// The validators in the annotation on the genesis.
    pub(crate) noted: Option<BTreeSet<usize>>,
    /// The image in the annotation on the genesis.
    noted_image: Option<String>,
    /// The safeguards in the annotation on the genesis.
    noted_safeguards: Option<String>,
    /// The keys of learners, which may copy the chain without voting.
    pub(crate) admitted: BTreeSet<Hash>,
    /// The keys against which the chain holds proof of misbehaviour.
    pub(crate) accused: BTreeSet<Hash>,
    /// The files that the owners of a shared chain exchange.
    pub(crate) ceremony: Ceremony,
    /// The validators of other owners that take part.
    pub(crate) others: BTreeSet<String>,
    /// Keys of machines outside of Kubernetes that copy the chain.
    pub(crate) guests: BTreeSet<Hash>,
    /// The pods whose volumes are deleted with them.
    doomed: BTreeSet<usize>,
    /// The simulated time, in Unix milliseconds.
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

    /// Returns a world whose chain is bootstrapped and whose nodes all participate.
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

    /// Returns a number that this world has not used before.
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

    /// Alternates reconciles and ticks, without faults.
    pub(crate) fn settle(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for step in self.plan().steps {
                self.take(&step);
            }
            self.tick();
        }
    }

    /// Returns true if a volume is gone, or will be deleted with its pod.
    pub(crate) fn loses_a_volume(&self) -> bool {
        !self.doomed.is_empty() || self.pods.keys().any(|ordinal| !self.disks.contains_key(ordinal))
    }

    /// Deletes and recreates the CretoCluster. The retained objects stay.
    pub(crate) fn recreate(&mut self) {
        self.resource.metadata.uid = Some(format!("uid-{}", 1000 + self.fresh()));
        self.resource.status = None;
        self.live.clear();
        self.pods.clear();
        self.control = None;
    }
}

/// Renders all objects of a cluster before its chain is bootstrapped.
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
        requires_zone_spread: false,
        min_zones: None,
    };
    resources::all(&params).into_iter().map(|desired| (desired.key, desired.object)).collect()
}
