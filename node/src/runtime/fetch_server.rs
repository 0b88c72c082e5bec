//! Answers peers' fetches from the store, on its own thread: a peer that is behind must never slow
//! down a vote. The thread also judges the orders of the admins that nodes hand in which are no
//! members.
//!
//! The rule: no peer's fetches delay another's. Each peer has its own line, the lines are served in
//! turn, and a peer that used up its rate is not even queued.

use super::{fair_queue::Fair, outbox::Outbox, reconfig::Orders};
use crate::{
    guest::is_guest,
    process::safety::or_stop,
    storage::{PeerServer, Storage, StorageError},
    sync::lock,
};
use cretoai_archive::Block;
use cretoai_consensus::Message;
use cretoai_types::NodeId;
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Condvar, Mutex, PoisonError, Weak},
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// The most waiting requests of one peer. A peer that is behind asks for every lane at once.
const MAX_WAITING: usize = 32;

/// An order waits behind fewer requests of its peer, because orders are large.
const MAX_BEFORE_ORDER: usize = 4;

/// Bytes a second that one member may fetch. Guests share the rate of one.
const RATE: u64 = 64 << 20;

/// The cost of a request beside its answer: it reads the disk even when it finds nothing.
const REQUEST_COST: usize = 64 << 10;

/// An order counts like an answer of so many bytes: it costs several signatures, and an honest node
/// hands in one within some seconds.
const ORDER_COST: usize = 4 << 20;

/// The number of peers whose use is remembered. Guests come and go with new numbers.
const MAX_BUCKETS: usize = 64;

/// A token bucket that holds one second of [`RATE`]. One answer may overdraw it.
struct Bucket {
    bytes: i64,
    filled: Instant,
}

impl Bucket {
    fn full() -> Self {
        Self { bytes: RATE as i64, filled: Instant::now() }
    }

    fn refill(&mut self) {
        let elapsed = self.filled.elapsed().min(Duration::from_secs(1));
        self.filled = Instant::now();
        self.bytes = (self.bytes + (elapsed.as_secs_f64() * RATE as f64) as i64).min(RATE as i64);
    }

    /// Whether its peer asked for something within the last second.
    fn is_used(&self) -> bool {
        self.filled.elapsed() < Duration::from_secs(1)
    }
}

#[derive(Default)]
struct Waiting {
    requests: Fair<NodeId, Message>,
    buckets: HashMap<NodeId, Bucket>,
    closed: bool,
}

impl Waiting {
    fn bucket(&mut self, peer: NodeId) -> &mut Bucket {
        if self.buckets.len() >= MAX_BUCKETS {
            // A peer that asked for nothing in a second has a full bucket again.
            self.buckets.retain(|_, bucket| bucket.is_used());
        }
        self.buckets.entry(peer).or_insert_with(Bucket::full)
    }

    /// Takes bytes from a peer's bucket. Those of a guest count once for each guest that asked for
    /// something within the last second.
    fn charge(&mut self, peer: NodeId, bytes: usize) {
        let guests = self.buckets.iter().filter(|(id, bucket)| is_guest(**id) && bucket.is_used());
        let sharing = if is_guest(peer) { guests.count().max(1) } else { 1 };
        let bytes = i64::try_from(bytes.saturating_mul(sharing)).unwrap_or(i64::MAX);
        let bucket = self.bucket(peer);
        bucket.bytes = bucket.bytes.saturating_sub(bytes);
    }
}

/// The waiting requests of peers: [`Message::FetchRecords`], [`Message::FetchLane`] or
/// [`Message::FetchBranch`], for example, or a [`Message::Order`].
#[derive(Default)]
pub(super) struct Requests {
    waiting: Mutex<Waiting>,
    filled: Condvar,
}

impl Requests {
    /// Queues a request.
    ///
    /// # Errors
    /// A fixed word for the reason why it is dropped. The peer asks another node after a while.
    pub(super) fn push(&self, from: NodeId, request: Message) -> Result<(), &'static str> {
        let mut waiting = lock(&self.waiting);
        if waiting.closed {
            return Err("stopping");
        }
        let bucket = waiting.bucket(from);
        bucket.refill();
        if bucket.bytes <= 0 {
            return Err("rate");
        }
        let is_order = matches!(request, Message::Order(_));
        let most = if is_order { MAX_BEFORE_ORDER } else { MAX_WAITING };
        if waiting.requests.of(from) >= most {
            return Err("queue_full");
        }
        waiting.requests.push(from, request);
        drop(waiting);
        self.filled.notify_one();
        Ok(())
    }

    /// The next request, charged to its peer. Nothing when the queue is closed.
    fn next(&self) -> Option<(NodeId, Message)> {
        let mut waiting = lock(&self.waiting);
        loop {
            if waiting.closed {
                return None;
            }
            let Some((from, request)) = waiting.requests.pop() else {
                waiting = self.filled.wait(waiting).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let bucket = waiting.bucket(from);
            bucket.refill();
            if bucket.bytes > 0 {
                waiting.charge(from, REQUEST_COST);
                return Some((from, request));
            }
        }
    }

    fn charge(&self, peer: NodeId, bytes: usize) {
        lock(&self.waiting).charge(peer, bytes);
    }

    /// Takes no more requests, and ends the thread.
    pub(super) fn close(&self) {
        lock(&self.waiting).closed = true;
        self.filled.notify_all();
    }
}

/// Starts the thread. It ends when the requests are closed, and does not keep the outbox alive.
pub(super) fn spawn(
    requests: Arc<Requests>,
    storage: Arc<Storage>,
    orders: Arc<Orders>,
    outbox: Weak<dyn Outbox>,
) -> io::Result<JoinHandle<()>> {
    let serve = move || {
        while let Some((from, message)) = requests.next() {
            if let Message::Order(order) = message {
                requests.charge(from, ORDER_COST);
                if let Err(why) = orders.hear(*order) {
                    tracing::debug!(peer = from.0, %why, "rejected a reconfiguration");
                }
                continue;
            }
            let Some(outbox) = outbox.upgrade() else { break };
            let say = |answer| requests.charge(from, outbox.answer(from, answer));
            // The store decoded the block, however few bytes it has on the wire.
            let send_block = |block: Block| {
                requests
                    .charge(from, outbox.send_block(from, &block).max(block.decompressed_len()));
            };
            if let Err(error) = answer(storage.peer_server(), &message, say, send_block) {
                tracing::debug!(%error, "cannot serve a peer's fetch request");
            }
        }
    };
    cretoai_serve::threads::named("creto-serve").spawn(move || or_stop("creto-serve", serve))
}

/// Says the answers to a request. A vertex of a lane leaves before the next one is read, because a
/// busy machine may need longer for all of them than the peer waits for the first.
fn answer(
    server: &PeerServer,
    request: &Message,
    mut say: impl FnMut(Message),
    send_block: impl FnMut(Block),
) -> Result<(), StorageError> {
    match request {
        Message::FetchRecords { epoch, from } => {
            server.raise(*epoch)?.into_iter().for_each(&mut say);
            server.records(*epoch, *from)?.into_iter().for_each(say);
        }
        Message::FetchRanges { epoch, from } => {
            server.ranges(*epoch, *from)?.into_iter().for_each(say);
        }
        Message::FetchVertices { from, skip, to, bytes } => {
            let (blocks, vertices) = server.blocks_and_vertices(*from, *skip, *to, *bytes);
            blocks.into_iter().for_each(send_block);
            vertices.into_iter().for_each(say);
        }
        Message::FetchLane { author, above, up_to } => {
            for vertex in server.lane(*author, *above, *up_to)? {
                say(vertex?);
            }
        }
        Message::FetchBranch { author, tip, above } => {
            server.branch(*author, *tip, *above)?.into_iter().for_each(say);
        }
        Message::FetchSnapshot { epoch, above } => {
            server.way_to_snapshot(*epoch, *above)?.into_iter().for_each(say);
        }
        Message::FetchOutcomes { from } => {
            server.packed_outcomes(*from)?.into_iter().for_each(say);
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use crate::{guest::FIRST_GUEST, metrics::Metrics, storage::StorageOptions};
    use cretoai_consensus::engine::{Turn, Write};
    use cretoai_control::keys::SecretKey;
    use cretoai_types::{
        Change, CheckedVertex, Domain, Epoch, Hash, Height, Reconfig, Sequence, SignedReconfig, Tip,
    };

    fn fetch(from: u64) -> Message {
        Message::FetchRecords { epoch: Epoch(0), from: Sequence(from) }
    }

    #[test]
    fn a_peer_that_asks_for_much_leaves_the_others_their_turn() {
        let requests = Requests::default();
        let taken = (0..1_000).filter(|n| requests.push(NodeId(1), fetch(*n)).is_ok()).count();
        assert_eq!(taken, MAX_WAITING);
        assert_eq!(requests.push(NodeId(1), fetch(0)), Err("queue_full"));
        requests.push(NodeId(2), fetch(7)).unwrap();
        let served: Vec<u32> = (0..2).map(|_| requests.next().unwrap().0.0).collect();
        assert_eq!(served, [1, 2]);
        // One that used up its rate is not queued, and the others are.
        requests.charge(NodeId(3), 2 * RATE as usize);
        assert_eq!(requests.push(NodeId(3), fetch(1)), Err("rate"));
        requests.push(NodeId(2), fetch(8)).unwrap();
        requests.close();
        assert_eq!(requests.push(NodeId(2), fetch(9)), Err("stopping"));
        assert!(requests.next().is_none());
    }

    #[test]
    fn guests_share_the_rate_of_one_member() {
        let [alone, one, other] = [0, 1, 2].map(|n| NodeId(FIRST_GUEST + n));
        // One guest may use all of the rate, and one of two has no more than half.
        let most = 3 * RATE as usize / 4;
        for (guests, expected) in [(vec![alone], Ok(())), (vec![one, other], Err("rate"))] {
            let requests = Requests::default();
            guests.iter().for_each(|guest| requests.push(*guest, fetch(0)).unwrap());
            requests.charge(guests[0], most);
            assert_eq!(requests.push(guests[0], fetch(1)), expected);
        }
    }

    #[test]
    fn few_orders_of_a_peer_wait() {
        let reconfig = Reconfig::new(Epoch(0), 0, Change::Remove { id: NodeId(0) });
        let order = SignedReconfig { reconfig, admins: vec![], ready: None, consents: vec![] };
        let requests = Requests::default();
        let push = || requests.push(NodeId(1), Message::Order(Box::new(order.clone())));
        assert_eq!((0..100).filter(|_| push().is_ok()).count(), MAX_BEFORE_ORDER);
        requests.push(NodeId(1), fetch(0)).unwrap();
    }

    #[test]
    fn each_vertex_of_an_answer_leaves_before_the_next_one_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(Metrics::new().unwrap());
        let storage = Storage::open(folder.path(), options, Arc::clone(&metrics)).unwrap();
        let domain = Domain { chain_id: Hash::ZERO, epoch: Epoch(0) };
        let key = SecretKey::from_seed(&[1; 32]).unwrap();
        let (author, mut tip) = (NodeId(0), Tip::default());
        let seal = |_| {
            let (links, payloads, items) = (vec![], vec![], vec![]);
            let vertex = CheckedVertex::seal(&domain, &key, author, tip, links, 1, payloads, items);
            tip = vertex.tip();
            Write::Vertex(Arc::new(vertex))
        };
        let writes = (0..3).map(seal).collect();
        storage.log().write(&Turn { writes, ..Turn::default() }).unwrap();
        let request = Message::FetchLane { author, above: Height(0), up_to: tip.height };
        let mut read = vec![];
        answer(storage.peer_server(), &request, |_| read.push(metrics.vertices_read.get()), drop)
            .unwrap();
        assert_eq!(read, [1, 2, 3]);
    }
}
