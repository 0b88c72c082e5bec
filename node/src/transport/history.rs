//! Requests for old records, to backfill or to heal a segment, each on a connection of its own.
//!
//! The protocol has its own ALPN name, so a release without it refuses the handshake and never sees
//! a request. Requests and responses are opaque here; the receiver verifies every response.

use super::{HISTORY_ALPN, Shared, Transport, TransportError, lock, peers::Peer, quic};
use crate::metrics::Port;
use cretoai_control::{keys::SecretKey, tls::Expect};
use cretoai_types::NodeId;
use quinn::Connection;
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

const MAX_REQUEST: usize = 64;
/// A page of 1 MiB, and the block that ends it.
const MAX_RESPONSE: usize = (1 << 20) + cretoai_archive::MAX_BLOCK + 64;
/// Votes share the socket and the link, and queue behind what is in flight.
const RECEIVE_WINDOW: u32 = 256 << 10;
/// The time for a request with its response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before each response, which limits the share of disk and link that a peer can take.
const PACING: Duration = Duration::from_millis(50);

/// Reads the response to a request from the store.
type Respond = Box<dyn Fn(&[u8]) -> Vec<u8> + Send>;

pub(super) struct History {
    client: quinn::ClientConfig,
    /// `None` once the node stops, because nothing may read the store then.
    respond: Mutex<Option<Respond>>,
}

impl History {
    /// Stops reading the store. Waits for a read in progress.
    pub(super) fn close(&self) {
        *lock(&self.respond) = None;
    }
}

/// Another member, as a source of history.
pub(crate) struct HistoryPeer {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// `None` while it is not connected.
    pub(crate) address: Option<SocketAddr>,
}

impl Transport {
    /// Serves peers' history requests with `respond`, and enables [`Self::fetch_history`].
    pub(crate) fn serve_history(
        &self,
        key: &SecretKey,
        respond: Respond,
    ) -> Result<(), TransportError> {
        let client = quic::client(key, Expect::Any, HISTORY_ALPN, RECEIVE_WINDOW)?;
        self.shared.history.get_or_init(|| History { client, respond: Mutex::new(Some(respond)) });
        Ok(())
    }

    /// The addresses of the members to which this node is connected.
    pub(crate) fn member_addresses(&self) -> Vec<SocketAddr> {
        self.history_peers().into_iter().filter_map(|peer| peer.address).collect()
    }

    /// The other members, connected or not.
    pub(crate) fn history_peers(&self) -> Vec<HistoryPeer> {
        let describe = |peer: &Arc<Peer>| HistoryPeer {
            id: peer.id,
            name: peer.name.clone(),
            address: peer.is_reached(true).then(|| *lock(&peer.address)).flatten(),
        };
        self.shared.peers.members().iter().map(describe).collect()
    }

    /// Sends a history request, and returns the unverified response.
    pub(crate) async fn fetch_history(
        &self,
        target: SocketAddr,
        request: &[u8],
    ) -> anyhow::Result<Vec<u8>> {
        let Some(history) = self.shared.history.get() else { return Ok(Vec::new()) };
        let fetch = async {
            let connecting = self.endpoint.connect_with(history.client.clone(), target, "creto")?;
            let connection = connecting.await?;
            let mut stream = connection.open_uni().await?;
            stream.write_all(request).await?;
            stream.finish()?;
            let response = connection.accept_uni().await?.read_to_end(MAX_RESPONSE).await?;
            connection.close(quic::CLOSE_SUPERFLUOUS, b"done");
            anyhow::Ok(response)
        };
        tokio::time::timeout(TIMEOUT, fetch).await?
    }
}

/// Serves the request of a member or a non-voting peer.
pub(super) async fn serve(shared: &Arc<Shared>, peer: &Peer, connection: &Connection) {
    let Ok(_permit) = peer.questions.try_acquire() else {
        connection.close(quic::CLOSE_SUPERFLUOUS, b"too many concurrent requests");
        return shared.metrics.refused(Port::Quic, "busy");
    };
    let served = async {
        let request = connection.accept_uni().await?.read_to_end(MAX_REQUEST).await?;
        tokio::time::sleep(PACING).await;
        let shared = Arc::clone(shared);
        let read = move || Some(lock(&shared.history.get()?.respond).as_ref()?(&request));
        let response = tokio::task::spawn_blocking(read).await?.unwrap_or_default();
        let mut stream = connection.open_uni().await?;
        stream.write_all(&response).await?;
        stream.finish()?;
        // The peer closes the connection when it has read the response.
        connection.closed().await;
        anyhow::Ok(())
    };
    let served = tokio::time::timeout(TIMEOUT, served).await;
    if let Err(error) = served.map_err(anyhow::Error::from).flatten() {
        tracing::debug!(peer = peer.name, %error, "failed to serve a history request");
    }
}
