//! The operator's client for the control port of the nodes, behind traits so that tests need no
//! network.
//!
//! A reconcile polls the nodes through it while it observes, and instructs them while it applies
//! its steps. An epoch is the period of one set of validators, and a reconfiguration is the signed
//! change that ends it. A learner is a node that copies the chain without voting.
//!
//! The validators are the nodes that vote on the chain, the ledger. The genesis is the signed file
//! that starts it, and a new node waits until it is given one. Each node has its own key, which it
//! proves in the TLS handshake, and the operator proves the cluster's control key. A request to a
//! `Contact` fails unless the node has the expected key. A request to a bare address accepts any
//! key.

use crate::names::METRICS_PORT;
use async_trait::async_trait;
use cretoai_client::{Credentials, Server};
use cretoai_control::{
    api::{Attestation, NodeStatus},
    archive::ArchiveClient,
    client::{ControlClient, ControlError},
    keys::SecretKey,
    report::NodeReport,
};
use cretoai_types::{
    Change, Epoch, EpochStep, Hash, NodeId, PublicKey, Ready, Signature, SignedGenesis,
    SignedReconfig,
};
use serde_json::Value;
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// The timeout of one request. It is short, because a reconcile polls all nodes at once and the
/// status should be fresh.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The failure of a request to a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node did not respond within [`REQUEST_TIMEOUT`].
    #[error("{0} did not respond within {limit} s", limit = REQUEST_TIMEOUT.as_secs())]
    Timeout(SocketAddr),
    /// The request failed, or the node rejected it.
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// The address of a node whose key is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The name of the node's pod.
    pub pod: String,
    /// The address of the node's control port.
    pub address: SocketAddr,
    /// The key that the node must prove to hold.
    pub key: PublicKey,
}

/// A client for the nodes of one cluster.
#[async_trait]
pub trait NodeClient: Send + Sync {
    /// Requests the attestation of the node at `address`, and returns it with the node's key.
    ///
    /// An attestation is the node's signed statement of which pod it is. It is verified to come
    /// from that key and to cover `nonce`. In it the node agrees to be a validator of the chain
    /// `chain_name`.
    async fn attest(
        &self,
        address: SocketAddr,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), NodeError>;

    /// Makes a node that waits for its genesis send datagrams to `peers`, which wait too. Returns
    /// for each peer the length of the longest datagram that it responded to, or 0.
    ///
    /// This tests the network before a chain starts, because validators talk over UDP.
    async fn datagrams(&self, from: &Contact, peers: &[SocketAddr]) -> Result<Vec<u16>, NodeError>;

    /// Gives the node its genesis. With `learner`, the node follows a chain that it is no member
    /// of.
    async fn put_genesis(
        &self,
        to: &Contact,
        genesis: &SignedGenesis,
        learner: bool,
    ) -> Result<(), NodeError>;

    /// Fetches the genesis of the node at `address`. The caller has to verify it.
    async fn genesis(&self, address: SocketAddr) -> Result<SignedGenesis, NodeError>;

    /// Returns the key that the node at `address` proves to hold, and its status.
    async fn identify(&self, address: SocketAddr) -> Result<(PublicKey, NodeStatus), NodeError>;

    /// Returns the node's proven key, and its status together with its storage figures.
    async fn report(&self, address: SocketAddr) -> Result<(PublicKey, NodeReport), NodeError> {
        self.identify(address).await.map(|(key, status)| (key, status.into()))
    }

    /// Fetches the ends of the epochs from `first` on, by which the operator follows the changes of
    /// the validators. Each carries its own proof, so the node need not be trusted.
    async fn epoch_ends(
        &self,
        address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, NodeError>;

    /// Lets the holders of `learners` connect to the node and copy the chain.
    async fn admit_learners(&self, to: &Contact, learners: &[PublicKey]) -> Result<(), NodeError>;

    /// Permits the node to discard its records and start again from a snapshot, a copy of the state
    /// that it gets from other nodes. The permission holds only while `sequence` is the number of
    /// its newest record, so a repeated request deletes no later ones.
    async fn rejoin(&self, to: &Contact, sequence: u64) -> Result<(), NodeError>;

    /// Restricts the node's client port to the gateway, the HTTP server in front of the nodes,
    /// whose key has the fingerprint `key`. With `None`, it opens the port to all.
    async fn admit_gateway(&self, to: &Contact, key: Option<Hash>) -> Result<(), NodeError>;

    /// Requests the consent to a reconfiguration from the node whose key `change` adds.
    ///
    /// Returns the node's signature. If the change makes the node a validator, it also returns a
    /// `Ready`, a recent hash of the chain by which the node shows that it has caught up.
    async fn consent(
        &self,
        of: &Contact,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), NodeError>;

    /// Requests the key that is to replace a validator's present one, and the signatures of both
    /// keys on that rotation.
    async fn rotate(
        &self,
        of: &Contact,
        epoch: Epoch,
        id: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), NodeError>;

    /// Submits a signed reconfiguration to the node.
    async fn reconfigure(&self, to: &Contact, reconfig: &SignedReconfig) -> Result<(), NodeError>;
}

/// Connects to the pods of a cluster.
#[async_trait]
pub trait Connector: Send + Sync {
    /// Returns a client that authenticates with the cluster's control key.
    ///
    /// # Errors
    /// If the key cannot be used.
    fn connect(&self, control: &SecretKey) -> Result<Arc<dyn NodeClient>, NodeError>;

    /// Returns a client for the archive of the node at `address`, the interface through which a
    /// backup reads its records and a restore writes them. The node must prove the key with the
    /// fingerprint `node` if one is given.
    fn archive(&self, control: SecretKey, address: SocketAddr, node: Option<Hash>)
    -> ArchiveClient;

    /// Reads `path` from the status port of a pod that is not a node: a gateway, the archiver
    /// (which uploads new records to the bucket) or a history reader (which serves old ones from
    /// there). Returns `None` if its image has no such route.
    async fn pod_status(&self, ip: IpAddr, path: &str) -> anyhow::Result<Option<Value>>;
}

/// The [`Connector`] that uses the real network.
#[derive(Clone, Copy, Debug, Default)]
pub struct Network;

#[async_trait]
impl Connector for Network {
    async fn pod_status(&self, ip: IpAddr, path: &str) -> anyhow::Result<Option<Value>> {
        let address = format!("http://{}", SocketAddr::new(ip, METRICS_PORT));
        let server = Server::new(&address, &Credentials::default())?;
        let response = server.get_json(path, REQUEST_TIMEOUT).await?;
        Ok(if response.status == 404 { None } else { Some(response.json()?) })
    }

    fn connect(&self, control: &SecretKey) -> Result<Arc<dyn NodeClient>, NodeError> {
        Ok(Arc::new(ControlClient::new(control)?))
    }

    fn archive(
        &self,
        control: SecretKey,
        address: SocketAddr,
        node: Option<Hash>,
    ) -> ArchiveClient {
        match node {
            Some(node) => ArchiveClient::new(control, address, node),
            None => ArchiveClient::unpinned(control, address),
        }
    }
}

async fn with_timeout<T>(
    address: SocketAddr,
    call: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, NodeError> {
    let response = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
    Ok(response.map_err(|_| NodeError::Timeout(address))??)
}

// No call below is recursive: `ControlClient` has inherent methods of the same names, and those
// take precedence. This implementation only adds the timeout.
#[async_trait]
impl NodeClient for ControlClient {
    async fn attest(
        &self,
        address: SocketAddr,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), NodeError> {
        with_timeout(address, self.attest(address, nonce, chain_name)).await
    }

    async fn datagrams(&self, from: &Contact, peers: &[SocketAddr]) -> Result<Vec<u16>, NodeError> {
        with_timeout(from.address, self.datagrams(from.address, &from.key, peers)).await
    }

    async fn put_genesis(
        &self,
        to: &Contact,
        genesis: &SignedGenesis,
        learner: bool,
    ) -> Result<(), NodeError> {
        let address = to.address;
        if learner {
            with_timeout(address, self.put_genesis_to_learner(address, &to.key, genesis)).await
        } else {
            with_timeout(address, self.put_genesis(address, &to.key, genesis)).await
        }
    }

    async fn genesis(&self, address: SocketAddr) -> Result<SignedGenesis, NodeError> {
        with_timeout(address, self.genesis(address)).await
    }

    async fn identify(&self, address: SocketAddr) -> Result<(PublicKey, NodeStatus), NodeError> {
        with_timeout(address, self.identify(address)).await
    }

    async fn report(&self, address: SocketAddr) -> Result<(PublicKey, NodeReport), NodeError> {
        with_timeout(address, self.report(address)).await
    }

    async fn epoch_ends(
        &self,
        address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, NodeError> {
        with_timeout(address, self.epoch_ends(address, first)).await
    }

    async fn admit_learners(&self, to: &Contact, learners: &[PublicKey]) -> Result<(), NodeError> {
        with_timeout(to.address, self.admit_learners(to.address, &to.key, learners)).await
    }

    async fn rejoin(&self, to: &Contact, sequence: u64) -> Result<(), NodeError> {
        with_timeout(to.address, self.rejoin(to.address, &to.key, sequence)).await
    }

    async fn admit_gateway(&self, to: &Contact, key: Option<Hash>) -> Result<(), NodeError> {
        with_timeout(to.address, self.admit_gateway(to.address, &to.key, key)).await
    }

    async fn consent(
        &self,
        of: &Contact,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), NodeError> {
        with_timeout(of.address, self.consent(of.address, &of.key, epoch, change)).await
    }

    async fn rotate(
        &self,
        of: &Contact,
        epoch: Epoch,
        id: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), NodeError> {
        with_timeout(of.address, self.rotate(of.address, &of.key, epoch, id)).await
    }

    async fn reconfigure(&self, to: &Contact, reconfig: &SignedReconfig) -> Result<(), NodeError> {
        with_timeout(to.address, self.reconfigure(to.address, &to.key, reconfig)).await
    }
}
