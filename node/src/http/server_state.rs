//! The state that all ports share: the identity, the store before the chain begins, and the ledger
//! once it runs.

use super::door::Door;
use crate::{
    backup::{export::Archive, import::Restore},
    identity::Identity,
    metrics::Metrics,
    process::version::VERSION,
    runtime::handle::{GenesisRefused, GenesisStore, NodeHandle},
    sync::lock,
    transport::Asker,
};
use anyhow::Context;
use cretoai_control::{
    api::{NodeStatus, Preflight, Role},
    keys::{MlDsa87, SecretKey},
    report::NodeReport,
};
use cretoai_http_api::unix_ms;
use cretoai_types::{GenesisError, Hash, NodeId, SignedGenesis};
use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// This node's identity, from its pod template and its volume.
#[derive(Clone)]
pub struct Identification {
    /// The validator's name: the pod's.
    pub name: String,
    /// The pod's UID; empty outside Kubernetes.
    pub pod_uid: String,
    /// The UID of the CretoCluster; empty outside Kubernetes.
    pub cluster_uid: String,
    /// The fingerprint of the control key, the only one that may use the control port. The key
    /// belongs to the operator of this node, and has no rights on the chain.
    pub control: Option<Hash>,
    /// The file of the projected ServiceAccount token, if there is one.
    pub token_path: Option<PathBuf>,
}

/// The state behind every port.
pub struct ServerState {
    /// This node's identity.
    pub identification: Identification,
    /// The node's key.
    pub key: SecretKey,
    /// The counters.
    pub metrics: Arc<Metrics>,
    genesis_store: Arc<dyn GenesisStore>,
    identity: OnceLock<Identity>,
    synced_write: OnceLock<Duration>,
    asker: OnceLock<Asker>,
    door: OnceLock<Door>,
    config: Mutex<Option<Hash>>,
    ledger: OnceLock<Arc<dyn NodeHandle>>,
    arrived: watch::Sender<bool>,
    leaving: AtomicBool,
}

/// The reason to refuse an offered genesis.
#[derive(Debug, thiserror::Error)]
pub enum GenesisOfferError {
    /// The genesis is not valid.
    #[error("this genesis is not valid: {0}")]
    Invalid(#[from] GenesisError),
    /// The genesis does not name this node.
    #[error(
        "this genesis does not name validator {name} with key {fingerprint}; attest this pod again \
         and put its key into the genesis, or offer it with as=learner"
    )]
    NotAMember {
        /// This node's name.
        name: String,
        /// This node's key.
        fingerprint: Hash,
    },
    /// The store refused.
    #[error(transparent)]
    Refused(#[from] GenesisRefused),
}

impl ServerState {
    /// A node without a running ledger.
    #[must_use]
    pub fn new(
        identification: Identification,
        key: SecretKey,
        metrics: Arc<Metrics>,
        genesis_store: Arc<dyn GenesisStore>,
    ) -> Arc<Self> {
        let arrived = watch::Sender::new(genesis_store.chain_id().is_some());
        Arc::new(Self {
            identification,
            key,
            metrics,
            genesis_store,
            identity: OnceLock::new(),
            synced_write: OnceLock::new(),
            asker: OnceLock::new(),
            door: OnceLock::new(),
            config: Mutex::default(),
            ledger: OnceLock::new(),
            arrived,
            leaving: AtomicBool::new(false),
        })
    }

    /// Lets this node make itself a next key.
    pub fn set_identity(&self, identity: Identity) {
        if self.identity.set(identity).is_err() {
            tracing::error!("the identity was set twice; keeping the first");
        }
    }

    /// Stores the time of a synced write, which attestations tell.
    pub fn set_synced_write(&self, time: Duration) {
        if self.synced_write.set(time).is_err() {
            tracing::error!("the disk was measured twice; keeping the first result");
        }
    }

    /// Lets the operator find out which other waiting nodes this one reaches by UDP.
    pub fn set_asker(&self, asker: Asker) {
        if self.asker.set(asker).is_err() {
            tracing::error!("the UDP port was bound twice; keeping the first socket");
        }
    }

    /// Asks other waiting nodes by UDP, while this one waits, too.
    pub fn asker(&self) -> Option<&Asker> {
        self.asker.get()
    }

    /// Lets the operator choose whom port 8080 serves.
    pub fn set_door(&self, door: Door) {
        if self.door.set(door).is_err() {
            tracing::error!("the gateway access check was set twice; keeping the first");
        }
    }

    /// Names the configuration that this node runs from now on.
    pub fn set_config(&self, hash: Hash) {
        *lock(&self.config) = Some(hash);
    }

    /// Whom port 8080 serves, if there is a choice.
    pub fn door(&self) -> Option<&Door> {
        self.door.get()
    }

    /// The only key that port 8080 serves, if there is one.
    pub fn gateway(&self) -> Option<Hash> {
        self.door()?.gateway()
    }

    /// The measurements of this node, if it made any.
    pub fn preflight(&self) -> Option<Preflight> {
        let time = self.synced_write.get()?;
        let synced_write_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Some(Preflight { clock_ms: unix_ms(), synced_write_ms })
    }

    /// The key that will replace this node's key. Reads or writes the disk.
    ///
    /// # Errors
    /// When there is no such key and none can be made.
    pub fn next_key(&self) -> anyhow::Result<SecretKey> {
        self.identity.get().context("this node keeps no keys")?.next_key()
    }

    /// Has clients connect elsewhere from now on, because this node is about to stop.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Whether the node is about to stop.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// The ledger, once it runs.
    pub fn ledger(&self) -> Option<&Arc<dyn NodeHandle>> {
        self.ledger.get()
    }

    /// Serves clients from now on.
    pub fn set_ledger(&self, ledger: Arc<dyn NodeHandle>) {
        if self.ledger.set(ledger).is_err() {
            tracing::error!("the ledger was started twice; keeping the first");
        }
    }

    /// The chain that the volume holds.
    pub fn chain_id(&self) -> Option<Hash> {
        self.genesis_store.chain_id()
    }

    /// The genesis of that chain.
    pub fn genesis(&self) -> Option<SignedGenesis> {
        self.genesis_store.genesis()
    }

    /// The archive, where there is a store.
    pub fn archive(&self) -> Option<&Archive> {
        self.genesis_store.archive()
    }

    /// The way for the archive of another chain, where there is a store.
    pub fn restore(&self) -> Option<&Restore> {
        self.genesis_store.restore()
    }

    /// Waits until the store holds a genesis.
    pub async fn genesis_arrived(&self) {
        let mut arrived = self.arrived.subscribe();
        // An error means that the sender is gone; it lives as long as `self`.
        if arrived.wait_for(|arrived| *arrived).await.is_err() {}
    }

    /// Checks an offered genesis and writes it. Unless this node is to be a learner, the genesis
    /// must name it and prove its consent. Blocks: signatures are verified and the disk is written.
    ///
    /// # Errors
    /// [`GenesisOfferError`].
    pub fn offer_genesis(
        &self,
        signed: SignedGenesis,
        learner: bool,
    ) -> Result<(), GenesisOfferError> {
        signed.verify(&MlDsa87)?;
        if !learner && self.own_id(&signed).is_none() {
            return Err(GenesisOfferError::NotAMember {
                name: self.identification.name.clone(),
                fingerprint: self.key.public_key().fingerprint(),
            });
        }
        self.genesis_store.accept_genesis(signed)?;
        self.arrived.send_replace(true);
        Ok(())
    }

    /// This node's id in a genesis, if it is a member by name and key.
    #[must_use]
    pub fn own_id(&self, signed: &SignedGenesis) -> Option<NodeId> {
        let own = |member: &cretoai_types::Member| {
            member.name == self.identification.name && member.key == *self.key.public_key()
        };
        signed.genesis.members().iter().find(|member| own(member)).map(|member| member.id)
    }

    /// The node's account of itself, with or without a ledger.
    pub fn status(&self) -> NodeStatus {
        self.report().status
    }

    /// The response to `GET /v1/status`.
    pub fn report(&self) -> NodeReport {
        let gateway = self.gateway().map(|key| key.to_string());
        let config = lock(&self.config).map(|hash| hash.to_string());
        if let Some(ledger) = self.ledger() {
            let mut report = ledger.report();
            if let Some((storage, archive)) = report.storage.as_mut().zip(self.archive()) {
                storage.pending_tail = archive.tails().oldest();
            }
            return NodeReport {
                status: NodeStatus { gateway, config, ..report.status },
                ..report
            };
        }
        let chain_id = self.chain_id();
        let waiting_for = match chain_id {
            None if self.identification.pod_uid.is_empty() => {
                "waiting for a genesis; create a chain with `cretoai-node init`, or copy the \
                 genesis of an existing one into this node's data directory and restart it"
            }
            None => "waiting for the operator to attest this pod and hand it the genesis",
            Some(_) => "opening the ledger, which may take minutes after an upgrade",
        };
        NodeStatus {
            name: self.identification.name.clone(),
            key_fingerprint: self.key.public_key().fingerprint().to_string(),
            role: Role::Waiting,
            chain_id: chain_id.map(|id| id.to_string()),
            chain_hash: chain_id.unwrap_or(Hash::ZERO).to_string(),
            gateway,
            config,
            version: VERSION.into(),
            waiting_for: waiting_for.into(),
            ..NodeStatus::default()
        }
        .into()
    }
}
