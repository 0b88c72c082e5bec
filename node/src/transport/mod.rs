//! Frames between the members of an epoch, over QUIC.
//!
//! Every node sends on connections that it dialled and receives on those that it accepted. A pair
//! of nodes therefore has two connections, no tie to break, and a restarted node is heard as soon
//! as it dials. Each connection carries one unidirectional stream per [`Class`], votes before data
//! before bulk. The members change with the epochs ([`Transport::open_epoch`]). If the
//! configuration does not name a member's address, this node dials the address that the member
//! dials from, because one socket does both.
//!
//! A *guest* is not a member. It is a node of an earlier epoch that must learn that its epoch
//! ended, or a learner whose key the operator named ([`Transport::admit`]). A guest has a number
//! that no member has (`guest.rs`), may only ask for data that proves itself and hand in orders of
//! the admins, and is answered on the connection that it dialled, on one bulk stream.
//!
//! The members may have other keys by now than in the epoch that this node is in. It learns them
//! from whoever proves the ends of the epochs since then (`epoch_sync.rs`).
//!
//! If the configuration does not name all members, multicast DNS or a DHT finds them
//! ([`Transport::find`]), and they tell each other their addresses. Members behind NATs that cannot
//! dial each other do so over a relay (`nat/`) until a direct path works.
//!
//! Before there is a genesis, nodes try on the same port whether datagrams pass between them
//! ([`Datagrams`]).
//!
//! The rules: both ends prove the key of a member or guest, with X25519MLKEM768 and ML-DSA-87 and
//! no early data, before a byte is read. Ends of epochs are the exception: they prove themselves,
//! and are read from a node with any key. Sending never blocks: a frame that exceeds a bound, or
//! has no connection, is dropped and counted, and the protocol repairs the loss. Each peer has its
//! own budget for frames on their way to the engine, the readers of all streams take turns, and a
//! peer that sends signatures which do not verify is shut out for a while. A flood therefore slows
//! down only its sender.
//!
//! All of it runs on its own threads, so that no request of a client or stranger at the other ports
//! delays a vote.

mod accept;
mod dial;
mod discovery;
mod epoch_sync;
mod history;
mod mtu_probe;
mod nat;
mod peers;
mod queue;
mod quic;
mod read;
mod socket;
#[cfg(test)]
mod testing;

use crate::{
    metrics::{Metrics, Port},
    process::cpus::half_of_processors,
    sync::lock,
};
use bytes::Bytes;
use cretoai_consensus::Urgency;
use cretoai_control::{api::NatStatus, keys::SecretKey, peer_address::PeerAddress, tls::TlsError};
use cretoai_types::{Hash, MAX_FRAME, Member, NodeId, PublicKey};
use discovery::address_book::AddressBook;
pub use discovery::sources::Seeker;
use epoch_sync::Epochs;
pub use epoch_sync::KnownEpochs;
use futures::FutureExt;
pub use mtu_probe::{Asker, Datagrams};
use nat::external_address::Reach;
use nat::stun::Stun;
use peers::{Peer, Peers};
use std::{
    collections::{HashMap, HashSet},
    io,
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::{
    runtime::{Handle, Runtime},
    sync::{Notify, OwnedSemaphorePermit, watch},
    task::JoinSet,
};

/// The ALPN name of the members' protocol.
pub const ALPN: &[u8] = b"cretoai/1";
/// The same protocol between nodes that also read a [`cretoai_archive::PackedVertex`].
const PACKED_ALPN: &[u8] = b"cretoai/1+packed";
/// The ALPN name of a question for the ends of epochs.
const EPOCHS_ALPN: &[u8] = b"cretoai-epochs/1";
/// The ALPN name of a connection with requests for old records.
const HISTORY_ALPN: &[u8] = b"cretoai-history/1+keep-alive";

/// The largest frame. It is the protocol's limit, because a node has to fit the records that came
/// in one frame into one again.
pub const MAX_FRAME_BYTES: usize = MAX_FRAME;

/// How many times its length a frame may take in memory once it is decoded. A payload of one byte
/// has 30 bytes in a frame, and about 100 in memory. A liar may send payloads where votes belong.
const GROWTH: usize = 4;

/// How long a member whose last address is known waits to be dialled while DNS does not answer.
const DNS_ANSWER: Duration = Duration::from_millis(500);

/// The urgency of a frame. Each class has its own stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Votes, acknowledgements, status.
    Vote,
    /// New vertices.
    Data,
    /// Answers to fetches.
    Bulk,
}

impl Class {
    /// Every class, most urgent first.
    pub const ALL: [Self; 3] = [Self::Vote, Self::Data, Self::Bulk];

    const fn index(self) -> usize {
        self as usize
    }

    /// The first byte of a stream of this class.
    const fn byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.byte() == byte)
    }

    /// QUIC sends streams with a higher number first.
    const fn priority(self) -> i32 {
        match self {
            Self::Vote => 2,
            Self::Data => 1,
            Self::Bulk => 0,
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Data => "data",
            Self::Bulk => "bulk",
        }
    }

    /// The most KiB of one peer between the socket and the engine.
    const fn budget_kib(self) -> usize {
        match self {
            Self::Vote | Self::Bulk => 4 * 1024,
            Self::Data => 8 * 1024,
        }
    }
}

impl From<Urgency> for Class {
    fn from(urgency: Urgency) -> Self {
        match urgency {
            Urgency::Vote => Self::Vote,
            Urgency::Data => Self::Data,
            Urgency::Bulk => Self::Bulk,
        }
    }
}

/// An event of the network.
#[derive(Debug)]
pub enum Inbound {
    /// This node's connection to this member is up. Frames that were sent before are lost.
    Connected(NodeId),
    /// The measured round trip to this member, from time to time.
    RoundTrip(NodeId, Duration),
    /// This node's connection to this member is gone.
    Disconnected(NodeId),
    /// A member sent this.
    Frame {
        /// The member, proven by its key.
        from: NodeId,
        /// The bytes, not yet decoded.
        frame: Bytes,
        /// The sender's share of this node's memory. Dropping it lets the member send more.
        budget: Budget,
    },
    /// A part of the network ended, and the node did not close it. The node may hear nobody any
    /// more.
    Ended,
}

/// The node's judgement of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// An honest node may say this.
    Fair,
    /// A signature in the frame does not verify. Too many such frames close the channel.
    Forged,
}

/// A part of a member's budget, given back when dropped.
#[derive(Debug)]
pub struct Budget(#[allow(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

impl Budget {
    /// A budget of these permits.
    #[must_use]
    pub const fn of(permits: OwnedSemaphorePermit) -> Self {
        Self(permits)
    }
}

/// The reason why the transport could not start.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The UDP port cannot be bound.
    #[error(
        "UDP {address} cannot be bound: {source}; is another node running here, or \
         network.quic_port taken?"
    )]
    Bind {
        /// Where.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The threads cannot be started.
    #[error("cannot start the peer transport's threads: {0}")]
    Threads(io::Error),
    /// The key cannot be used for TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// QUIC does not take the TLS configuration.
    #[error("QUIC set-up: {0}")]
    Quic(String),
}

/// The members' network. Lives until [`Transport::shutdown`].
pub struct Transport {
    shared: Arc<Shared>,
    endpoint: quinn::Endpoint,
    tasks: Mutex<JoinSet<()>>,
    /// The configured addresses. A task dials each of them.
    dialled: Mutex<HashSet<PeerAddress>>,
    threads: Threads,
    /// Until it is used.
    stun: Mutex<Option<Stun>>,
}

/// The state that all tasks of a transport share.
struct Shared {
    peers: Arc<Peers>,
    book: AddressBook,
    /// Empty as long as this node neither learns of later epochs nor tells others.
    epochs: OnceLock<Epochs>,
    history: OnceLock<history::History>,
    metrics: Arc<Metrics>,
    inbound: Box<dyn Fn(Inbound) -> Heard + Send + Sync>,
    /// The last addresses of the names in the configuration. Members are there.
    expected: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
    reach: watch::Sender<Reach>,
    /// A member that we cannot reach has just reached us: dial at once.
    wake: Notify,
    closing: watch::Sender<bool>,
}

impl Shared {
    fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// The addresses to which a name of the configuration leads, or led when it last resolved. DNS
    /// may be down while the members are where they were.
    async fn resolve(&self, address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
        let asked = address.clone();
        self.look_up(address.to_string(), async move { asked.resolve().await }).await
    }

    /// Waits for the answer of DNS, but not for long if the last one is known. The system repeats a
    /// lost question only after five seconds.
    async fn look_up(
        &self,
        name: String,
        answer: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let known = lock(&self.expected).get(&name).cloned();
        let expected = Arc::clone(&self.expected);
        // An answer that comes too late counts at the next attempt.
        let answered = tokio::spawn(async move {
            let answer = answer.await;
            if let Ok(addresses) = &answer {
                lock(&expected).insert(name, addresses.clone());
            }
            answer
        });
        let Some(known) = known else { return answered.await? };
        match tokio::time::timeout(DNS_ANSWER, answered).await {
            Ok(Ok(Ok(addresses))) => Ok(addresses),
            _ => Ok(known),
        }
    }

    /// Whether a name of the configuration led to this address, or a member signed for it. A relay
    /// passes on what comes from such addresses alone.
    fn expects(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_there = |expected: &SocketAddr| expected.ip().to_canonical() == address;
        nat::turn::is_behind_relay(address)
            || lock(&self.expected).values().flatten().any(is_there)
            || self.book.hosts().contains(&address)
    }

    /// Whether packets to this address of a peer go over a relay.
    fn is_relayed(&self, peer: &Peer, address: SocketAddr) -> bool {
        nat::turn::is_behind_relay(address.ip()) || self.book.is_relayed(&peer.fingerprint, address)
    }

    fn set_members(&self, members: &[Member]) {
        self.peers.set_members(members);
        self.book.keep(members.iter().map(|member| member.key.fingerprint()).collect());
        self.wake.notify_waiters();
    }

    /// Resolves when the transport closes.
    async fn closed(&self) {
        let mut closing = self.closing.subscribe();
        // An error means that the sender is gone, so the transport is closed.
        if closing.wait_for(|closing| *closing).await.is_err() {}
    }

    /// Runs a part of the network that ends only when the transport closes. QUIC gives up for good
    /// after an error of the socket, and any part may panic. The node would otherwise look alive.
    async fn needs(self: Arc<Self>, part: impl Future<Output = ()>) {
        let panicked = AssertUnwindSafe(part).catch_unwind().await.is_err();
        if !self.is_closing() {
            tracing::error!(panicked, "a peer transport task stopped");
            (self.inbound)(Inbound::Ended);
        }
    }
}

impl Transport {
    /// Listens on `listen`, dials every address of `dial` for as long as it lives, and hands events
    /// to `inbound`. `inbound` must not block, and the members' budgets bound its events.
    ///
    /// # Errors
    /// [`TransportError`].
    pub fn start(
        listen: SocketAddr,
        key: &SecretKey,
        members: &[Member],
        dial: Vec<PeerAddress>,
        metrics: Arc<Metrics>,
        inbound: impl Fn(Inbound) -> Heard + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TransportError> {
        let (threads, within) = Threads::start().map_err(TransportError::Threads)?;
        let _within = within.enter();
        // A series that starts at 0 lets Prometheus see its first increase.
        for class in Class::ALL {
            metrics.dropped_frames.with_label_values(&[class.label()]).inc_by(0);
            metrics.sent_bytes.with_label_values(&[class.label()]).inc_by(0);
        }
        let peers = Arc::new(Peers::new(key.public_key().clone(), members));
        let admit = Arc::clone(&peers);
        let shared = Arc::new(Shared {
            peers,
            book: AddressBook::new(Arc::clone(&metrics)),
            epochs: OnceLock::new(),
            history: OnceLock::new(),
            metrics,
            inbound: Box::new(inbound),
            expected: Arc::default(),
            reach: watch::Sender::default(),
            wake: Notify::new(),
            closing: watch::Sender::new(false),
        });
        let (endpoint, stun) =
            quic::endpoint(listen, key, Arc::new(move |key: &PublicKey| admit.admits(key)))?;
        let mut tasks = JoinSet::new();
        tasks.spawn(shared.clone().needs(accept::run(shared.clone(), endpoint.clone())));
        let transport = Arc::new(Self {
            shared,
            endpoint,
            tasks: Mutex::new(tasks),
            dialled: Mutex::default(),
            threads,
            stun: Mutex::new(Some(stun)),
        });
        transport.dial(dial);
        Ok(transport)
    }

    /// Dials these addresses as well, until the transport is dropped. Addresses that already have a
    /// task get no second one, even if they had left the configuration meanwhile.
    pub fn dial(&self, addresses: impl IntoIterator<Item = PeerAddress>) {
        // All tasks that dial run on the threads of the members' network.
        let _within = self.threads.0.as_ref().map(Runtime::enter);
        let (mut tasks, mut dialled) = (lock(&self.tasks), lock(&self.dialled));
        for address in addresses {
            if dialled.insert(address.clone()) {
                let dial = dial::run(Arc::clone(&self.shared), self.endpoint.clone(), address);
                tasks.spawn(Arc::clone(&self.shared).needs(dial));
            }
        }
    }

    /// The address that it listens on.
    ///
    /// # Errors
    /// When the socket is gone.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Sets the members of the epoch that begins. Connections to remaining members stay. A member
    /// that leaves becomes a guest for a while.
    pub fn set_members(&self, members: &[Member]) {
        self.shared.set_members(members);
    }

    /// Lets the holders of these keys connect as guests for a while.
    pub fn admit(&self, keys: impl IntoIterator<Item = PublicKey>) {
        self.shared.peers.admit(keys);
    }

    /// Queues a frame for one peer. Never blocks: a frame without connection or room is dropped and
    /// counted.
    pub fn send(&self, to: NodeId, class: Class, frame: Bytes) {
        let outgoing = self.shared.peers.get(to).and_then(|peer| lock(&peer.outgoing).clone());
        let taken = frame.len() <= MAX_FRAME_BYTES
            && outgoing.is_some_and(|outgoing| outgoing.push(class, frame));
        if !taken {
            self.shared.metrics.dropped_frames.with_label_values(&[class.label()]).inc();
        }
    }

    /// Whether the connection to a peer has negotiated packed vertices.
    #[must_use]
    pub fn accepts_packed(&self, peer: NodeId) -> bool {
        let outgoing = self.shared.peers.get(peer).and_then(|peer| lock(&peer.outgoing).clone());
        outgoing.is_some_and(|outgoing| outgoing.accepts_packed)
    }

    /// Returns the other members.
    #[must_use]
    pub fn members(&self) -> Vec<NodeId> {
        self.shared.peers.members().iter().map(|peer| peer.id).collect()
    }

    /// Counts a frame that no honest node sends. After too many of them the peer's channel is
    /// closed and it stays out for a while. Returns whether that happened.
    pub fn strike(&self, from: NodeId) -> bool {
        let Some(peer) = self.shared.peers.get(from).filter(|peer| peer.strike()) else {
            return false;
        };
        if let Some(connection) = lock(&peer.accepted).take() {
            connection.close(quic::CLOSE_VIOLATION, b"signatures that do not verify");
        }
        self.shared.metrics.refused(Port::Quic, "bad_signatures");
        tracing::warn!(peer = peer.name, "temporarily banned a peer for protocol violations");
        true
    }

    /// Every other member, and whether there are connections in both directions.
    #[must_use]
    pub fn connected(&self) -> Vec<(NodeId, bool)> {
        let both = |peer: &Peer| lock(&peer.outgoing).is_some() && lock(&peer.accepted).is_some();
        self.shared.peers.members().iter().map(|peer| (peer.id, both(peer))).collect()
    }

    /// The connected guests, by the fingerprints of their keys.
    #[must_use]
    pub fn guests(&self) -> Vec<(NodeId, Hash)> {
        self.shared.peers.guests().iter().map(|guest| (guest.id, guest.fingerprint)).collect()
    }

    /// How this node is reached from outside, if it is configured to find out.
    #[must_use]
    pub fn nat(&self) -> Option<NatStatus> {
        let relayed = self.shared.peers.relayed();
        let relayed = relayed.iter().map(|peer| peer.name.clone()).collect();
        self.shared.reach.borrow().status(relayed)
    }

    /// Closes every connection and tells the peers, within a second. Queued frames are lost.
    pub async fn shutdown(&self) {
        self.shared.closing.send_replace(true);
        self.endpoint.close(quic::CLOSE_SHUTDOWN, b"this node is shutting down");
        if let Some(epochs) = self.shared.epochs.get() {
            epochs.close();
        }
        if let Some(history) = self.shared.history.get() {
            history.close();
        }
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        let ended = tokio::time::timeout(Duration::from_secs(1), async {
            self.endpoint.wait_idle().await;
            while tasks.join_next().await.is_some() {}
        });
        if ended.await.is_err() {
            tasks.shutdown().await;
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.shared.closing.send_replace(true);
        self.endpoint.close(quic::CLOSE_SHUTDOWN, b"this node is shutting down");
        // The peers should learn of the end, but the caller that drops the transport does not wait.
        let (endpoint, threads) = (self.endpoint.clone(), std::mem::take(&mut self.threads));
        let last = move || {
            threads.run(async { tokio::time::timeout(LAST_WORD, endpoint.wait_idle()).await });
        };
        if let Err(error) = cretoai_serve::threads::named("creto-net").spawn(last) {
            tracing::debug!(%error, "could not notify peers of the shutdown");
        }
    }
}

/// The most threads of the members' network.
const MAX_THREADS: usize = 4;
/// How long closing the connections may take if the owner does not wait for it.
const LAST_WORD: Duration = Duration::from_millis(500);

/// The threads of one transport.
#[derive(Default)]
struct Threads(Option<Runtime>);

impl Threads {
    fn start() -> io::Result<(Self, Handle)> {
        let runtime = cretoai_serve::threads::runtime()
            .worker_threads(half_of_processors().min(MAX_THREADS))
            .thread_name("creto-net")
            .build()?;
        let handle = runtime.handle().clone();
        Ok((Self(Some(runtime)), handle))
    }

    /// Runs a future to its end on a thread that may wait.
    fn run(&self, last: impl Future) {
        if let Some(runtime) = &self.0 {
            runtime.block_on(last);
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // The runtime may be dropped on a thread that must not wait for it.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{
        testing::{ANY, key, start},
        *,
    };
    use tokio::sync::mpsc;

    #[tokio::test]
    async fn strangers_keep_no_member_out_whose_address_only_its_own_words_tell() {
        let transport = start(0, 1, ANY);
        let shared = &transport.shared;
        let [member, stranger] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        shared.book.open(Hash([7; 32]));
        shared.book.announce(&key(8), &[SocketAddr::new(member, 9001)], &[]);
        assert!(shared.expects(member) && !shared.expects(stranger));
        let behind_relay = IpAddr::from([240, 0, 0, 1]);
        assert!(shared.expects(behind_relay), "the relay passes on nothing of strangers");
    }

    #[tokio::test]
    async fn an_address_that_comes_back_is_not_dialled_twice() {
        let peer: PeerAddress = "/ip4/127.0.0.1/udp/1/quic".parse().unwrap();
        let (dialled, metrics) = (vec![peer.clone()], Arc::new(Metrics::new().unwrap()));
        let transport = Transport::start(ANY, &key(0), &[], dialled, metrics, |_| Heard::Fair);
        let transport = transport.unwrap();
        let before = lock(&transport.tasks).len();
        transport.dial([peer]);
        assert_eq!(lock(&transport.tasks).len(), before);
    }

    #[tokio::test]
    async fn a_node_hears_that_its_network_ended_unless_it_closed_it() {
        let start = || {
            let (sender, events) = mpsc::unbounded_channel();
            let inbound = move |event: Inbound| {
                sender.send(event).unwrap();
                Heard::Fair
            };
            let (key, metrics) = (key(0), Arc::new(Metrics::new().unwrap()));
            let started = Transport::start(ANY, &key, &[], vec![], metrics, inbound);
            (started.unwrap(), events)
        };
        let (transport, mut events) = start();
        transport.shutdown().await;
        drop(transport);
        assert!(events.recv().await.is_none());

        let (transport, mut events) = start();
        // QUIC takes no more connections, as after an error of the socket.
        transport.endpoint.close(quic::CLOSE_SHUTDOWN, b"");
        let told = tokio::time::timeout(Duration::from_secs(60), events.recv()).await;
        assert!(matches!(told, Ok(Some(Inbound::Ended))), "{told:?}");
    }
}
