//! The operator's calls to nodes, behind a trait, so that tests need no network.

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

/// How long one question may take. Short, since a pass asks all nodes at once and its status should
/// be fresh.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node gave no answer that counts.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// No answer came within [`REQUEST_TIMEOUT`].
    #[error("{0} did not respond within {limit} s", limit = REQUEST_TIMEOUT.as_secs())]
    Timeout(SocketAddr),
    /// The call failed, or the node refused.
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// A node that is known by its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Its pod.
    pub pod: String,
    /// The address of its control port.
    pub address: SocketAddr,
    /// The key that it must prove.
    pub key: PublicKey,
}

/// Nodes of one cluster.
#[async_trait]
pub trait NodeClient: Send + Sync {
    /// Attests the node at `address`. The answer is proven to be the key's own, for this nonce, and
    /// agrees to be a validator of the chain with this name.
    async fn attest(
        &self,
        address: SocketAddr,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), NodeError>;

    /// Has the node, which waits for its genesis, send datagrams to others that wait, too. Returns
    /// the length of the longest one that each of them answered, or 0.
    async fn datagrams(&self, from: &Contact, peers: &[SocketAddr]) -> Result<Vec<u16>, NodeError>;

    /// Gives the node its genesis, to follow the chain as a learner if it is none of its members.
    async fn put_genesis(
        &self,
        to: &Contact,
        genesis: &SignedGenesis,
        learner: bool,
    ) -> Result<(), NodeError>;

    /// The genesis that the node at `address` holds. It has to be verified.
    async fn genesis(&self, address: SocketAddr) -> Result<SignedGenesis, NodeError>;

    /// The status of the node at `address`, and the key that it proves.
    async fn identify(&self, address: SocketAddr) -> Result<(PublicKey, NodeStatus), NodeError>;

    /// Like [`Self::identify`], with the node's storage figures.
    async fn report(&self, address: SocketAddr) -> Result<(PublicKey, NodeReport), NodeError> {
        self.identify(address).await.map(|(key, status)| (key, status.into()))
    }

    /// The ends of epochs from `first` on, which prove themselves.
    async fn epoch_ends(
        &self,
        address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, NodeError>;

    /// Lets the holders of `learners` connect to the node and copy the chain.
    async fn admit_learners(&self, to: &Contact, learners: &[PublicKey]) -> Result<(), NodeError>;

    /// Lets the node give up its records for a snapshot, while `sequence` is its newest.
    async fn rejoin(&self, to: &Contact, sequence: u64) -> Result<(), NodeError>;

    /// Has port 8080 of the node serve the holder of this key alone, or everybody.
    async fn admit_gateway(&self, to: &Contact, key: Option<Hash>) -> Result<(), NodeError>;

    /// Asks the node whose key `change` brings in for its part of the order.
    async fn consent(
        &self,
        of: &Contact,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), NodeError>;

    /// Asks a validator for its next key, and for the signatures of both keys under the order.
    async fn rotate(
        &self,
        of: &Contact,
        epoch: Epoch,
        id: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), NodeError>;

    /// Hands in an order to change the validators.
    async fn reconfigure(&self, to: &Contact, order: &SignedReconfig) -> Result<(), NodeError>;
}

/// The way to the pods of a cluster.
#[async_trait]
pub trait Connector: Send + Sync {
    /// The client.
    ///
    /// # Errors
    /// If the key cannot be used.
    fn connect(&self, control: &SecretKey) -> Result<Arc<dyn NodeClient>, NodeError>;

    /// Returns a client for the archive of the node at `address`, which must prove the key `node`
    /// if one is given.
    fn archive(&self, control: SecretKey, address: SocketAddr, node: Option<Hash>)
    -> ArchiveClient;

    /// Reads `path` from the status port of a gateway, archiver or history reader. Returns `None`
    /// if its image has no such route.
    async fn pod_status(&self, ip: IpAddr, path: &str) -> anyhow::Result<Option<Value>>;
}

/// Real nodes.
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

async fn in_time<T>(
    address: SocketAddr,
    call: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, NodeError> {
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
    Ok(answer.map_err(|_| NodeError::Timeout(address))??)
}

#[async_trait]
impl NodeClient for ControlClient {
    async fn attest(
        &self,
        address: SocketAddr,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), NodeError> {
        in_time(address, self.attest(address, nonce, chain_name)).await
    }

    async fn datagrams(&self, from: &Contact, peers: &[SocketAddr]) -> Result<Vec<u16>, NodeError> {
        in_time(from.address, self.datagrams(from.address, &from.key, peers)).await
    }

    async fn put_genesis(
        &self,
        to: &Contact,
        genesis: &SignedGenesis,
        learner: bool,
    ) -> Result<(), NodeError> {
        let address = to.address;
        if learner {
            in_time(address, self.put_genesis_to_learner(address, &to.key, genesis)).await
        } else {
            in_time(address, self.put_genesis(address, &to.key, genesis)).await
        }
    }

    async fn genesis(&self, address: SocketAddr) -> Result<SignedGenesis, NodeError> {
        in_time(address, self.genesis(address)).await
    }

    async fn identify(&self, address: SocketAddr) -> Result<(PublicKey, NodeStatus), NodeError> {
        in_time(address, self.identify(address)).await
    }

    async fn report(&self, address: SocketAddr) -> Result<(PublicKey, NodeReport), NodeError> {
        in_time(address, self.report(address)).await
    }

    async fn epoch_ends(
        &self,
        address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, NodeError> {
        in_time(address, self.epoch_ends(address, first)).await
    }

    async fn admit_learners(&self, to: &Contact, learners: &[PublicKey]) -> Result<(), NodeError> {
        in_time(to.address, self.admit_learners(to.address, &to.key, learners)).await
    }

    async fn rejoin(&self, to: &Contact, sequence: u64) -> Result<(), NodeError> {
        in_time(to.address, self.rejoin(to.address, &to.key, sequence)).await
    }

    async fn admit_gateway(&self, to: &Contact, key: Option<Hash>) -> Result<(), NodeError> {
        in_time(to.address, self.admit_gateway(to.address, &to.key, key)).await
    }

    async fn consent(
        &self,
        of: &Contact,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), NodeError> {
        in_time(of.address, self.consent(of.address, &of.key, epoch, change)).await
    }

    async fn rotate(
        &self,
        of: &Contact,
        epoch: Epoch,
        id: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), NodeError> {
        in_time(of.address, self.rotate(of.address, &of.key, epoch, id)).await
    }

    async fn reconfigure(&self, to: &Contact, order: &SignedReconfig) -> Result<(), NodeError> {
        in_time(to.address, self.reconfigure(to.address, &to.key, order)).await
    }
}
