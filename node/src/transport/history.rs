//! Requests for old records, to backfill or to heal a segment, on a connection of their own.
//!
//! The protocol has its own ALPN name. Requests and responses are opaque here; the receiver
//! verifies every response.

use super::{HISTORY_ALPN, Shared, Transport, TransportError, lock, peers::Peer, quic};
use crate::metrics::Port;
use cretoai_control::{keys::SecretKey, tls::Expect};
use cretoai_types::NodeId;
use quinn::{Connection, RecvStream};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep_until, timeout};

const MAX_REQUEST: usize = 64;
/// A page of 1 MiB, and the block that ends it.
const MAX_RESPONSE: usize = (1 << 20) + cretoai_archive::MAX_BLOCK + 64;
/// Votes share the socket and the link, and queue behind what is in flight.
const RECEIVE_WINDOW: u32 = 256 << 10;
/// The time for a request with its response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection waits for its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection serves no request after this time, so that a removed member loses its access.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The bytes per second that all peers together may take of this node's disk and link.
const BYTES_PER_SECOND: u32 = 32 << 20;
/// A smaller response counts as this many bytes, because finding it may have read a whole block.
const MIN_CHARGE: usize = 256 << 10;

/// Reads the response to a request from the store.
type Respond = Box<dyn Fn(&[u8]) -> Vec<u8> + Send>;

/// Spaces responses out to [`BYTES_PER_SECOND`].
struct RateLimit {
    next: Instant,
}

impl RateLimit {
    /// Returns the time at which a response of this size may start.
    fn reserve(&mut self, now: Instant, bytes: usize) -> Instant {
        let start = self.next.max(now);
        self.next = start + Duration::from_secs(bytes.max(MIN_CHARGE) as u64) / BYTES_PER_SECOND;
        start
    }
}

pub(super) struct History {
    client: quinn::ClientConfig,
    /// The connection of the last request, while no other request uses it.
    idle: Mutex<Option<(SocketAddr, Connection)>>,
    limit: Mutex<RateLimit>,
    /// `None` once the node stops, because nothing may read the store then.
    respond: Mutex<Option<Respond>>,
}

impl History {
    /// Stops reading the store. Waits for a read in progress.
    pub(super) fn close(&self) {
        *lock(&self.respond) = None;
        *lock(&self.idle) = None;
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
        let client = quic::client(key, Expect::Any, &[HISTORY_ALPN], RECEIVE_WINDOW)?;
        self.shared.history.get_or_init(|| History {
            client,
            idle: Mutex::default(),
            limit: Mutex::new(RateLimit { next: Instant::now() }),
            respond: Mutex::new(Some(respond)),
        });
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
            let idle = lock(&history.idle).take().filter(|(address, _)| *address == target);
            // The peer may have closed the connection meanwhile.
            if let Some((_, connection)) = idle
                && let Ok(response) = exchange(&connection, request).await
            {
                return Ok((connection, response));
            }
            let connecting = self.endpoint.connect_with(history.client.clone(), target, "creto")?;
            let connection = connecting.await?;
            let response = exchange(&connection, request).await?;
            anyhow::Ok((connection, response))
        };
        let (connection, response) = timeout(TIMEOUT, fetch).await??;
        *lock(&history.idle) = Some((target, connection));
        Ok(response)
    }
}

async fn exchange(connection: &Connection, request: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut stream = connection.open_uni().await?;
    stream.write_all(request).await?;
    stream.finish()?;
    Ok(connection.accept_uni().await?.read_to_end(MAX_RESPONSE).await?)
}

/// Serves the requests of a member or a non-voting peer, one at a time.
pub(super) async fn serve(shared: &Arc<Shared>, peer: &Peer, connection: &Connection) {
    let Ok(_permit) = peer.questions.try_acquire() else {
        connection.close(quic::CLOSE_SUPERFLUOUS, b"too many concurrent requests");
        return shared.metrics.refused(Port::Quic, "busy");
    };
    let opened = Instant::now();
    while let Ok(Ok(request)) = timeout(IDLE_TIMEOUT, connection.accept_uni()).await
        && opened.elapsed() < MAX_AGE
    {
        let served = timeout(TIMEOUT, respond(shared, connection, request)).await;
        if let Err(error) = served.map_err(anyhow::Error::from).flatten() {
            tracing::debug!(peer = peer.name, %error, "failed to serve a history request");
            break;
        }
    }
    connection.close(quic::CLOSE_SUPERFLUOUS, b"done");
}

async fn respond(
    shared: &Arc<Shared>,
    connection: &Connection,
    mut request: RecvStream,
) -> anyhow::Result<()> {
    let (request, reader) = (request.read_to_end(MAX_REQUEST).await?, Arc::clone(shared));
    let read = move || Some(lock(&reader.history.get()?.respond).as_ref()?(&request));
    let response = tokio::task::spawn_blocking(read).await?.unwrap_or_default();
    if let Some(history) = shared.history.get() {
        let start = lock(&history.limit).reserve(Instant::now(), response.len());
        sleep_until(start).await;
    }
    let mut stream = connection.open_uni().await?;
    stream.write_all(&response).await?;
    stream.finish()?;
    // On a slow link, the idle timeout must not start before the response has arrived.
    stream.stopped().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::transport::testing::{ANY, key, start};

    #[test]
    fn rate_limit_counts_bytes_and_saves_nothing_up() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let mut limit = RateLimit { next: now };
        for at in [now, now + 9 * second] {
            assert_eq!(limit.reserve(at, BYTES_PER_SECOND as usize), at);
            assert_eq!(limit.reserve(at, 0), at + second);
            assert!(limit.reserve(at, 0) > at + second, "an empty response counts too");
        }
    }

    #[tokio::test]
    async fn pages_share_a_connection_and_a_closed_one_is_replaced() {
        let [client, server] = [0, 1].map(|member| {
            let transport = start(member, 2, ANY);
            transport.serve_history(&key(member), Box::new(<[u8]>::to_vec)).unwrap();
            transport
        });
        let address = server.endpoint.local_addr().unwrap();
        let fetch = async |page: u8| {
            assert_eq!(client.fetch_history(address, &[page]).await.unwrap(), [page]);
            lock(&client.shared.history.get().unwrap().idle).clone().unwrap().1
        };
        let first = fetch(0).await;
        for page in 1..10 {
            assert_eq!(fetch(page).await.stable_id(), first.stable_id());
        }
        first.close(quic::CLOSE_SUPERFLUOUS, b"");
        assert_ne!(fetch(10).await.stable_id(), first.stable_id());
    }
}
