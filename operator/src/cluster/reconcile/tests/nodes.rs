//! Fake nodes with real keys, and a chain that validates reconfigurations as the real one does.
//!
//! A reconfiguration is a signed change of the validators, the admins or the protocol version. Each
//! one begins a new epoch.

use super::crash_injector::CrashInjector;
use crate::nodes::{Connector, Contact, NodeClient, NodeError};
use async_trait::async_trait;
use cretoai_control::{
    api::{Attestation, NodeStatus, Preflight, Role, encode_base64},
    archive::ArchiveClient,
    client::ControlError,
    keys::{MlDsa87, SecretKey},
    report::{NodeReport, StorageStatus},
};
use cretoai_types::{
    AdminPolicy, ChainState, Change, CheckpointCertificate, CheckpointState, Epoch, EpochStep,
    GENESIS_PROTOCOL, Genesis, Hash, NodeId, PublicKey, Ready, Reconfig, Sequence, Signature,
    SignedGenesis, SignedReconfig, Validators,
};
use http::StatusCode;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

/// The chain that the validators agree on.
pub(super) struct Chain {
    id: Hash,
    state: ChainState,
    validators: Validators,
    ends: Vec<EpochStep>,
}

/// The fake nodes. The one with ordinal `n` has the address 233.252.0.`n`.
#[derive(Clone)]
pub(super) struct Nodes {
    pub(super) keys: Vec<SecretKey>,
    /// The ID of the chain that each node is on, by ordinal.
    pub(super) chains: Arc<Mutex<BTreeMap<usize, String>>>,
    pub(super) chain: Arc<Mutex<Option<Chain>>>,
    pub(super) genesis: Arc<Mutex<Option<SignedGenesis>>>,
    /// The members that every node reports as suspected.
    pub(super) suspected: Arc<Mutex<Vec<String>>>,
    /// How many nodes, counted from the first, support the protocol version `newest`.
    pub(super) newer: Arc<Mutex<usize>>,
    /// The protocol version that the newer nodes support.
    pub(super) newest: Arc<Mutex<u32>>,
    pub(super) version: &'static str,
    /// The node that is still opening its store.
    pub(super) opening: Option<usize>,
    pub(super) storage: Option<StorageStatus>,
    /// The ordinal of the pod whose token `prod-3` presents instead of its own.
    pub(super) posing_as: Option<usize>,
    /// The node that no datagram reaches.
    pub(super) deaf: Option<usize>,
    /// Whether all nodes reject requests for the proof of an epoch.
    pub(super) busy: bool,
    /// Whether the nodes report that they refuse all clients but a gateway.
    pub(super) are_closed: bool,
    /// How far all clocks are ahead of the operator's.
    pub(super) clock_ahead_ms: i64,
    /// Kills the operator after one of its calls.
    pub(super) crash_injector: Arc<CrashInjector>,
    /// The responses of the other pods, by path.
    pub(super) pod_reports: Arc<Mutex<BTreeMap<&'static str, Value>>>,
}

fn ordinal(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else { panic!() };
    usize::from(address.ip().octets()[3])
}

impl Nodes {
    pub(super) fn new() -> Self {
        Self {
            keys: (0..5).map(|i| crate::testing::key(10 + i)).collect(),
            chains: Arc::default(),
            chain: Arc::default(),
            genesis: Arc::default(),
            suspected: Arc::default(),
            newer: Arc::default(),
            newest: Arc::new(Mutex::new(2)),
            version: "0.9.0",
            opening: None,
            storage: None,
            posing_as: None,
            deaf: None,
            busy: false,
            are_closed: false,
            clock_ahead_ms: 0,
            crash_injector: Arc::default(),
            pod_reports: Arc::default(),
        }
    }

    /// Adds a second owner, who has to sign every reconfiguration too.
    pub(super) fn add_second_owner(&self) {
        let mut chain = self.chain.lock().unwrap();
        let admins = &mut chain.as_mut().unwrap().validators.admins;
        admins.keys.push(crate::testing::key(90).public_key().clone());
        admins.required = 2;
    }

    /// Returns the newest protocol version that a node supports.
    fn newest_protocol(&self, ordinal: usize) -> u32 {
        if ordinal < *self.newer.lock().unwrap() {
            *self.newest.lock().unwrap()
        } else {
            GENESIS_PROTOCOL
        }
    }

    /// Returns the protocol version in force.
    pub(super) fn protocol(&self) -> u32 {
        self.chain.lock().unwrap().as_ref().unwrap().validators.protocol
    }

    /// Returns the current admins of the chain.
    pub(super) fn admins(&self) -> AdminPolicy {
        self.chain.lock().unwrap().as_ref().unwrap().validators.admins.clone()
    }

    /// Validates a reconfiguration as the real chain does, and begins the next epoch.
    fn execute(&self, reconfig: &SignedReconfig) -> Result<(), NodeError> {
        let mut chain = self.chain.lock().unwrap();
        let chain = chain.as_mut().unwrap();
        let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap();
        let next = chain
            .state
            .judge_reconfig(reconfig, chain.id, &chain.validators, now, &MlDsa87)
            .map_err(|error| refused(error.to_string()))?;
        self.begin_epoch(chain, next);
        Ok(())
    }

    /// Advances the chain by `count` epochs, all with the current validators.
    pub(super) fn advance_epochs(&self, count: usize) {
        let mut chain = self.chain.lock().unwrap();
        let chain = chain.as_mut().unwrap();
        for _ in 0..count {
            let mut next = chain.validators.clone();
            next.epoch = next.epoch.next();
            self.begin_epoch(chain, next);
        }
    }

    /// Begins an epoch in which `prod-0` has another key.
    pub(super) fn rotate_first(&mut self) {
        let next = self.keys[4].public_key().clone();
        {
            let mut chain = self.chain.lock().unwrap();
            let chain = chain.as_mut().unwrap();
            let mut validators = chain.validators.clone();
            validators.epoch = validators.epoch.next();
            validators.members[0].key = next;
            self.begin_epoch(chain, validators);
        }
        self.keys.swap(0, 4);
    }

    /// Ends the epoch with a certificate that names the `next` validators, and begins theirs.
    fn begin_epoch(&self, chain: &mut Chain, next: Validators) {
        let state = CheckpointState {
            epoch: chain.validators.epoch,
            sequence: Sequence(3),
            chain_hash: Hash::ZERO,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: Some(next.hash()),
        };
        let message = state.signing_message(chain.id);
        let signatures = chain.validators.members.iter().map(|member| {
            let key = self.keys.iter().find(|key| *key.public_key() == member.key).unwrap();
            (member.id, key.sign(&message))
        });
        let certificate = CheckpointCertificate { signatures: signatures.collect(), state };

        chain.state = chain.state.opened(&chain.validators, &next);
        chain.ends.push(EpochStep { certificate, validators: next.clone() });
        chain.validators = next;
    }
}

#[async_trait]
impl Connector for Nodes {
    async fn pod_status(&self, _: std::net::IpAddr, path: &str) -> anyhow::Result<Option<Value>> {
        Ok(self.pod_reports.lock().unwrap().get(path).cloned())
    }

    /// These nodes have no archive. Nothing can listen on port 0, so every request is refused.
    fn archive(&self, control: SecretKey, _: SocketAddr, _: Option<Hash>) -> ArchiveClient {
        ArchiveClient::unpinned(control, SocketAddr::from(([127, 0, 0, 1], 0)))
    }

    fn connect(&self, _control: &SecretKey) -> Result<Arc<dyn NodeClient>, NodeError> {
        Ok(Arc::new(self.clone()))
    }
}

/// Returns the error of a node that rejects a request.
fn refused(message: String) -> NodeError {
    let address = SocketAddr::from(([233, 252, 0, 0], 9000));
    let code = "refused".to_string();
    ControlError::Refused { address, status: StatusCode::CONFLICT, code, message }.into()
}

#[async_trait]
impl NodeClient for Nodes {
    async fn attest(
        &self,
        address: SocketAddr,
        _nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), NodeError> {
        let ordinal = ordinal(address);
        let token_of = self.posing_as.filter(|_| ordinal == 3).unwrap_or(ordinal);
        let key = &self.keys[ordinal];
        let name = format!("prod-{ordinal}");
        let possession = key.sign(&Genesis::possession_message(chain_name, &name));
        let attestation = Attestation {
            public_key: encode_base64(key.public_key().as_bytes()),
            pod_name: name,
            pod_uid: format!("pod-{ordinal}"),
            cluster_uid: "uid-1".into(),
            proof: String::new(),
            possession: encode_base64(possession.as_bytes()),
            token: format!("prod-{token_of}/pod-{token_of}"),
            chain_id: self.chains.lock().unwrap().get(&ordinal).cloned(),
            version: self.version.into(),
            preflight: Some(Preflight { clock_ms: 0, synced_write_ms: 70 }),
        };
        Ok((key.public_key().clone(), attestation))
    }

    async fn datagrams(&self, _: &Contact, peers: &[SocketAddr]) -> Result<Vec<u16>, NodeError> {
        assert!(peers.iter().all(|peer| peer.port() == 9001), "{peers:?}");
        let longest = |peer: &SocketAddr| if self.deaf == Some(ordinal(*peer)) { 0 } else { 1_452 };
        Ok(peers.iter().map(longest).collect())
    }

    async fn put_genesis(
        &self,
        to: &Contact,
        genesis: &SignedGenesis,
        learner: bool,
    ) -> Result<(), NodeError> {
        self.genesis.lock().unwrap().get_or_insert_with(|| genesis.clone());
        let genesis = &genesis.genesis;
        let is_member = genesis.members.iter().any(|member| member.key == to.key);
        if is_member == learner {
            return Err(refused("not its genesis".into()));
        }

        let id = genesis.chain_id();
        self.chains.lock().unwrap().insert(ordinal(to.address), id.to_string());
        self.chain.lock().unwrap().get_or_insert_with(|| Chain {
            id,
            state: ChainState::at_genesis(genesis),
            validators: genesis.validators(),
            ends: Vec::new(),
        });
        self.crash_injector.count_call().await;
        Ok(())
    }

    async fn genesis(&self, _address: SocketAddr) -> Result<SignedGenesis, NodeError> {
        self.genesis.lock().unwrap().clone().ok_or_else(|| refused("no genesis yet".into()))
    }

    async fn identify(&self, address: SocketAddr) -> Result<(PublicKey, NodeStatus), NodeError> {
        let ordinal = ordinal(address);
        let mut status = crate::testing::report(&format!("prod-{ordinal}"), 5, "h");
        status.chain_id = self.chains.lock().unwrap().get(&ordinal).cloned();
        status.role = if status.chain_id.is_some() { Role::Validator } else { Role::Waiting };
        status.ready = status.chain_id.is_some();
        status.version = self.version.into();
        status.key_fingerprint = self.keys[ordinal].public_key().fingerprint().to_string();
        let clock_ms = Timestamp::now().as_millisecond() + self.clock_ahead_ms;
        status.clock_ms = Some(u64::try_from(clock_ms).unwrap());
        status.suspected.clone_from(&self.suspected.lock().unwrap());
        status.protocol = Some(self.newest_protocol(ordinal)).filter(|newest| *newest > 1);
        status.gateway = self.are_closed.then(|| Hash::ZERO.to_string());

        // Other members of the chain are nodes of other owners.
        let others = ["bob-0", "carol-0", "dave-0"];
        status.peers.extend(others.map(|name| crate::testing::peer(name, 5)));
        if let Some(chain) = self.chain.lock().unwrap().as_ref() {
            status.epoch = chain.validators.epoch.0;
            status.stable = 5;
        }
        if self.opening == Some(ordinal) {
            status.role = Role::Waiting;
            status.ready = false;
            status.protocol = None;
        }
        Ok((self.keys[ordinal].public_key().clone(), status))
    }

    async fn report(&self, address: SocketAddr) -> Result<(PublicKey, NodeReport), NodeError> {
        let (key, status) = self.identify(address).await?;
        Ok((key, NodeReport { storage: self.storage, ..status.into() }))
    }

    async fn epoch_ends(
        &self,
        _address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, NodeError> {
        if self.busy {
            return Err(refused("too many requests".into()));
        }

        let chain = self.chain.lock().unwrap();
        let ends = chain.as_ref().map(|chain| chain.ends.clone()).unwrap_or_default();
        // One at a time, as if they were long.
        Ok(ends.into_iter().skip(usize::try_from(first.0).unwrap()).take(1).collect())
    }

    async fn admit_learners(&self, _: &Contact, _: &[PublicKey]) -> Result<(), NodeError> {
        Ok(())
    }

    async fn rejoin(&self, _: &Contact, _: u64) -> Result<(), NodeError> {
        Ok(())
    }

    async fn admit_gateway(&self, _: &Contact, _: Option<Hash>) -> Result<(), NodeError> {
        Ok(())
    }

    async fn consent(
        &self,
        node: &Contact,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), NodeError> {
        let newest = self.newest_protocol(ordinal(node.address));
        if matches!(change, Change::Upgrade { protocol } if *protocol > newest) {
            return Err(refused("run a newer release first".into()));
        }

        let chain = self.chain.lock().unwrap();
        let chain = chain.as_ref().unwrap();
        let (sequence, chain_hash) = *chain.state.known.back().unwrap();
        let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap();
        let ready = Ready { sequence, chain_hash, valid_until_ms: now + 30_000 };
        let ready = change.joins().then_some(ready);
        let message = Reconfig::new(epoch, 0, change.clone()).consent_message(chain.id, ready);
        Ok((ready, self.keys[ordinal(node.address)].sign(&message)))
    }

    async fn rotate(
        &self,
        _: &Contact,
        _: Epoch,
        _: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), NodeError> {
        Err(refused("these nodes keep their keys".into()))
    }

    async fn reconfigure(&self, _: &Contact, reconfig: &SignedReconfig) -> Result<(), NodeError> {
        self.execute(reconfig)?;
        self.crash_injector.count_call().await;
        Ok(())
    }
}
