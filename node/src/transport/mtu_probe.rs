//! Whether datagrams pass between nodes that wait for their genesis, and how long they may be.
//!
//! A waiting node binds the port of the members' network before QUIC needs it. It answers the
//! questions of others there, and asks the nodes that the holder of the control key names. The
//! socket closes when the genesis comes.
//!
//! The rule: an answer is never longer than its question, and a second has a limit of answers. So
//! nobody can turn a waiting node against a third party. One address gets a tenth of the answers, so
//! that a stranger does not use up those for other nodes.

use super::{TransportError, accept::network_of, quic};
use cretoai_control::api::NEEDED_DATAGRAM;
use quinn::{
    AsyncUdpSocket,
    udp::{RecvMeta, Transmit},
};
use std::{
    collections::{BTreeMap, HashMap},
    future::poll_fn,
    io::IoSliceMut,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

/// The first bytes of a question and of an answer. A question that comes late reaches QUIC's
/// socket, which takes it for a STUN message by its first byte and drops it.
const QUESTION: [u8; 16] = *b"\0creto question\0";
const ANSWER: [u8; 16] = *b"\0creto answer\0\0\0";
/// The bytes that say what a datagram is: one of the above, and the number of the question.
const HEADER: usize = 24;
/// The lengths of questions: one that passes wherever any datagram does, the least that QUIC needs,
/// and the most that an Ethernet carries.
const LENGTHS: [u16; 3] = [100, NEEDED_DATAGRAM, 1_452];
/// How long a question waits before it is sent again.
const PAUSE: Duration = Duration::from_millis(25);
/// How often a question is sent.
const TIMES: usize = 16;
/// How often a question is sent that is longer than QUIC needs. Many networks carry none of them,
/// and no chain should wait for that.
const TIMES_LONG: usize = 2;
/// Answers in a second: about ten times those that the largest chain needs.
const ANSWERS: u32 = 1_000;
/// Those of them for one address.
const ANSWERS_OF_ADDRESS: u32 = 100;
/// The system may hand over several datagrams of one sender as one.
const BUFFER: usize = 1 << 16;

/// The number of a question. Only a node that got the question can repeat it.
type Number = [u8; 8];

/// The port of the members' network, until the genesis comes.
pub struct Datagrams {
    port: Port,
    asked: mpsc::Receiver<Asked>,
}

/// Has a waiting node ask others.
pub struct Asker(mpsc::Sender<Asked>);

/// Nodes to ask, and where to tell the result.
struct Asked {
    peers: Vec<SocketAddr>,
    tell: oneshot::Sender<Vec<u16>>,
}

impl Asker {
    /// The length of the longest datagram that each of these nodes answered, or 0. Takes 0.4 s if
    /// one of them does not answer, and as long as the answers need if all do. Nothing once the
    /// node has a genesis.
    pub async fn ask(&self, peers: Vec<SocketAddr>) -> Option<Vec<u16>> {
        let (tell, told) = oneshot::channel();
        self.0.send(Asked { peers, tell }).await.ok()?;
        told.await.ok()
    }
}

impl Datagrams {
    /// Binds the port.
    ///
    /// # Errors
    /// [`TransportError::Bind`].
    pub fn bind(listen: SocketAddr) -> Result<(Self, Asker), TransportError> {
        let rate = Rate::new(Instant::now());
        let port = Port { socket: quic::socket(listen)?, buffer: vec![0; BUFFER], rate };
        let (asker, asked) = mpsc::channel(1);
        Ok((Self { port, asked }, Asker(asker)))
    }

    /// Answers and asks until `end`. Then the port is free.
    pub async fn serve(mut self, end: impl Future<Output = ()>) {
        tokio::select! {
            () = end => {}
            () = self.run() => {}
        }
    }

    /// Never returns.
    async fn run(&mut self) {
        loop {
            let mut nothing_asked = Round::default();
            tokio::select! {
                Some(Asked { peers, tell }) = self.asked.recv() => {
                    if tell.send(self.port.ask(&peers).await).is_err() {
                        tracing::debug!("the UDP probe was cancelled");
                    }
                }
                () = self.port.receive(&mut nothing_asked) => {}
            }
        }
    }
}

/// Questions to other nodes.
#[derive(Default)]
struct Round {
    /// Those without an answer: which node, and the length.
    open: BTreeMap<Number, (usize, u16)>,
    /// The length of the longest one that each node answered.
    longest: Vec<u16>,
}

impl Round {
    fn answered(&mut self, number: Number) {
        if let Some((node, length)) = self.open.remove(&number)
            && let Some(longest) = self.longest.get_mut(node)
        {
            *longest = length.max(*longest);
        }
    }
}

/// The socket.
struct Port {
    socket: Arc<dyn AsyncUdpSocket>,
    buffer: Vec<u8>,
    rate: Rate,
}

impl Port {
    async fn ask(&mut self, peers: &[SocketAddr]) -> Vec<u16> {
        let questions = (0..peers.len())
            .flat_map(|node| LENGTHS.map(|length| (rand::random(), (node, length))));
        let mut round = Round { open: questions.collect(), longest: vec![0; peers.len()] };
        for sent in 0..TIMES {
            let suffices = round.open.values().all(|(_, length)| *length > NEEDED_DATAGRAM);
            if round.open.is_empty() || (suffices && sent >= TIMES_LONG) {
                break;
            }
            for (number, (node, length)) in &round.open {
                if let Some(peer) = peers.get(*node) {
                    self.send(*peer, &datagram(QUESTION, *number, usize::from(*length)));
                }
            }
            let answers = async {
                while !round.open.is_empty() {
                    self.receive(&mut round).await;
                }
            };
            // Missing answers are asked for again.
            drop(timeout(PAUSE, answers).await);
        }
        round.longest
    }

    /// Reads once: answers questions, and notes answers.
    async fn receive(&mut self, round: &mut Round) {
        let mut meta = [RecvMeta::default()];
        let read = poll_fn(|context| {
            let mut buffers = [IoSliceMut::new(&mut self.buffer)];
            self.socket.poll_recv(context, &mut buffers, &mut meta)
        });
        if let Err(error) = read.await {
            tracing::debug!(%error, "failed to receive a datagram");
            sleep(PAUSE).await;
            return;
        }
        let [meta] = meta;
        let datagrams = self.buffer.get(..meta.len).unwrap_or_default();
        for received in datagrams.chunks(meta.stride.max(1)) {
            match parse(received) {
                Some((QUESTION, number)) if self.rate.allows(meta.addr.ip(), Instant::now()) => {
                    self.send(meta.addr, &datagram(ANSWER, number, HEADER));
                }
                Some((ANSWER, number)) => round.answered(number),
                _ => {}
            }
        }
    }

    /// Sends a datagram, or loses it as any network may.
    fn send(&self, to: SocketAddr, contents: &[u8]) {
        let transmit =
            Transmit { destination: to, ecn: None, contents, segment_size: None, src_ip: None };
        if let Err(error) = self.socket.try_send(&transmit) {
            tracing::debug!(%error, %to, "failed to send a datagram");
        }
    }
}

/// The answers that are left in a second, and those that each network got.
struct Rate {
    since: Instant,
    left: u32,
    given: HashMap<IpAddr, u32>,
}

impl Rate {
    fn new(since: Instant) -> Self {
        Self { since, left: ANSWERS, given: HashMap::new() }
    }

    fn allows(&mut self, asks: IpAddr, now: Instant) -> bool {
        if now.duration_since(self.since) >= Duration::from_secs(1) {
            *self = Self::new(now);
        }
        if self.left == 0 {
            return false;
        }
        let given = self.given.entry(network_of(asks)).or_default();
        let allows = *given < ANSWERS_OF_ADDRESS;
        if allows {
            *given += 1;
            self.left -= 1;
        }
        allows
    }
}

fn datagram(kind: [u8; 16], number: Number, length: usize) -> Vec<u8> {
    let mut datagram = [kind.as_slice(), &number].concat();
    datagram.resize(length, 0);
    datagram
}

fn parse(datagram: &[u8]) -> Option<([u8; 16], Number)> {
    let (kind, rest) = datagram.split_first_chunk()?;
    Some((*kind, *rest.first_chunk()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use std::{future::pending, net};
    use tokio::net::UdpSocket;

    /// A waiting node that nobody serves yet, and its address.
    fn waiting() -> (Datagrams, Asker, SocketAddr) {
        let (datagrams, asker) = Datagrams::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = datagrams.port.socket.local_addr().unwrap();
        (datagrams, asker, address)
    }

    /// A node behind a network that loses datagrams of more than `most` bytes.
    async fn behind(most: usize) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 2_000];
            loop {
                let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
                let question = parse(&buffer[..length]).filter(|_| length <= most);
                if let Some((QUESTION, number)) = question {
                    socket.send_to(&datagram(ANSWER, number, HEADER), from).await.unwrap();
                }
            }
        });
        address
    }

    #[tokio::test]
    async fn a_node_tells_how_long_a_datagram_each_other_one_answers() {
        let (asking, asker, _) = waiting();
        let (other, _asks_nobody, address) = waiting();
        tokio::spawn(asking.serve(pending()));
        tokio::spawn(other.serve(pending()));
        let peers = vec![address, behind(1_300).await, behind(1_000).await, behind(0).await];
        let mut longest = None;
        // On a busy machine an answer may be late.
        for _ in 0..50 {
            longest = asker.ask(peers.clone()).await;
            if longest == Some(vec![1_452, 1_200, 100, 0]) {
                return;
            }
        }
        panic!("{longest:?}");
    }

    #[tokio::test]
    async fn only_a_question_is_answered_and_with_no_more_bytes_than_it_has() {
        let (node, _asks_nobody, address) = waiting();
        tokio::spawn(node.serve(pending()));
        let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let question = datagram(QUESTION, [7; 8], HEADER);
        for packet in [
            b"hello".to_vec(),
            question[..HEADER - 1].to_vec(),
            datagram(ANSWER, [1; 8], 100),
            question,
        ] {
            stranger.send_to(&packet, address).await.unwrap();
        }
        let mut buffer = [0; 2_000];
        let length = stranger.recv(&mut buffer).await.unwrap();
        assert_eq!(buffer[..length], datagram(ANSWER, [7; 8], HEADER));
    }

    #[test]
    fn a_second_has_a_limit_of_answers() {
        let began = Instant::now();
        let mut rate = Rate::new(began);
        let mut answered = |now| {
            let asks = |n: u32| IpAddr::from([10, 0, 0, (n % 20) as u8]);
            (0..2 * ANSWERS).filter(|n| rate.allows(asks(*n), now)).count()
        };
        assert_eq!(answered(began), 1_000);
        assert_eq!(answered(began + Duration::from_millis(999)), 0);
        assert_eq!(answered(began + Duration::from_secs(1)), 1_000);
    }

    #[test]
    fn a_stranger_leaves_answers_for_other_nodes() {
        let now = Instant::now();
        let mut rate = Rate::new(now);
        let [stranger, node] = [1, 2].map(|n: u8| IpAddr::from([10, 0, 0, n]));
        assert_eq!((0..2 * ANSWERS).filter(|_| rate.allows(stranger, now)).count(), 100);
        assert!(rate.allows(node, now));
    }

    #[tokio::test]
    async fn the_port_is_free_once_the_genesis_is_there() {
        let (node, asker, address) = waiting();
        assert!(net::UdpSocket::bind(address).is_err());
        node.serve(async {}).await;
        assert!(net::UdpSocket::bind(address).is_ok());
        assert_eq!(asker.ask(vec![address]).await, None);
    }
}
