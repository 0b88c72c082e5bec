//! Proof of later epochs, from node to node.
//!
//! A node that is new, or was away for long, knows the members of an epoch that ended long ago. By
//! now each of them may have another key or have left the chain, and this node would take every
//! present member for a stranger. So it asks a node whose key it does not know for the ends of the
//! epochs since then. The members of each epoch signed for those of the next one.
//!
//! The rule: nothing else is read from a node with an unknown key, and an end counts only if a
//! quorum of the epoch before signed it. One honest answer therefore suffices, and a liar costs a
//! few verifications. Only members and guests are answered.

use super::{EPOCHS_ALPN, Shared, Transport, TransportError, lock, peers::Peer, quic};
use crate::metrics::Port;
use borsh::BorshDeserialize;
use cretoai_control::{
    keys::{MlDsa87, SecretKey},
    tls::Expect,
};
use cretoai_types::{Epoch, EpochStep, Hash, Member, PublicKey, Validators, encode};
use quinn::Connection;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

/// The largest answer. The one who answers reads half as much from the store, because the last end
/// may go beyond.
const MAX_ANSWER: usize = 1 << 20;
/// The time for a question with its answer.
const LIMIT: Duration = Duration::from_secs(5);
/// The shortest time between two questions to one address.
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// How long present members keep the places of an epoch that ended, if others wait for a place and
/// this node executes nothing. The engine asks for a snapshot again within this time.
const TURN: Duration = Duration::from_secs(30);

/// Reads the ends of epochs from one on, at most so many bytes, but at least one if there is one.
pub type ReadEnds = Box<dyn Fn(Epoch, usize) -> Vec<EpochStep> + Send>;

/// What a node knows of the epochs of its chain.
pub struct KnownEpochs {
    /// The chain.
    pub chain_id: Hash,
    /// The name of this node.
    pub name: String,
    /// The validators of the epoch that the node is in.
    pub validators: Arc<Validators>,
    /// The ends of epochs in the node's store, for nodes that ask.
    pub ends: ReadEnds,
}

/// The epochs of the chain, as far as they are proven to this node.
pub(super) struct Epochs {
    chain_id: Hash,
    own_key: PublicKey,
    own_name: String,
    /// For connections that ask. Such a connection takes any key, and the answer proves itself.
    client: quinn::ClientConfig,
    known: Mutex<Known>,
    asked: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Nothing once the node stops, because nobody may read the store then.
    ends: Mutex<Option<ReadEnds>>,
}

struct Known {
    /// The validators of the epoch that this node is in.
    own: Arc<Validators>,
    /// The validators of the latest proven epoch.
    newest: Arc<Validators>,
    /// How many times the places went on to the next members.
    turns: usize,
    /// The latest executed sequence, as the metrics show it.
    executed: i64,
    /// The time of the last change.
    since: Instant,
}

impl Known {
    fn new(own: Arc<Validators>, newest: Arc<Validators>) -> Self {
        Self { own, newest, turns: 0, executed: 0, since: Instant::now() }
    }

    /// The members of this node's epoch with the keys that they have now. The place of a member
    /// that left goes to one that joined later, because that one has the same records. So does the
    /// place of a member with this node's name: its volume is lost, and this node is to replace it.
    /// If more members are present than there are places, they have them in turn, each always the
    /// same one: under several ids, the engine would count one member several times.
    fn members(&self, own_key: &PublicKey, own_name: &str) -> Vec<Member> {
        let is_other = |member: &&Member| member.key != *own_key && member.name != own_name;
        let has_joined = |member: &&Member| self.own.member(member.id).is_none();
        let mut joined = self.newest.members.iter().filter(has_joined).filter(is_other);
        let places = self.own.members.iter().filter(|place| place.key != *own_key);
        let present = places.map(|place| {
            let same = self.newest.member(place.id);
            same.filter(is_other).or_else(|| joined.next()).or(same).unwrap_or(place)
        });
        let mut holders: Vec<&Member> = present.collect();
        let places = holders.len();
        holders.extend(joined);
        let mut places_of_others = 0..places;
        let held = |place: &Member| {
            let at = if place.key == *own_key { None } else { places_of_others.next() };
            let holder = at.and_then(|at| {
                let turns = (holders.len() - at).div_ceil(places);
                holders.get(at + self.turns % turns * places).copied()
            });
            Member { id: place.id, ..holder.unwrap_or(place).clone() }
        };
        self.own.members.iter().map(held).collect()
    }
}

impl Transport {
    /// Lets this node learn from others who the members of later epochs are, and tell others.
    ///
    /// # Errors
    /// [`TransportError`] if the key cannot be used for TLS.
    pub fn follow_epochs(&self, key: &SecretKey, known: KnownEpochs) -> Result<(), TransportError> {
        let KnownEpochs { chain_id, name, validators, ends } = known;
        let epochs = Epochs {
            chain_id,
            own_key: key.public_key().clone(),
            own_name: name,
            client: client(key)?,
            known: Mutex::new(Known::new(Arc::clone(&validators), validators)),
            asked: Mutex::default(),
            ends: Mutex::new(Some(ends)),
        };
        self.shared.epochs.get_or_init(|| epochs);
        Ok(())
    }

    /// Lets the present members take turns while this node is in an epoch that ended. Those that
    /// have the places may be down, or answer nothing. Only a node with an engine may call this: it
    /// asks again when a change of places ends connections.
    pub fn take_turns(&self) {
        // The task runs on the threads of the members' network, like all others.
        let _within = self.threads.0.as_ref().map(tokio::runtime::Runtime::enter);
        let turns = take_turns(Arc::clone(&self.shared));
        lock(&self.tasks).spawn(Arc::clone(&self.shared).needs(turns));
    }

    /// The node enters an epoch with these validators. There may be later ones already.
    pub fn open_epoch(&self, validators: &Arc<Validators>) {
        let Some(epochs) = self.shared.epochs.get() else {
            return self.set_members(&validators.members);
        };
        let mut known = lock(&epochs.known);
        known.own = Arc::clone(validators);
        known.since = Instant::now();
        if known.newest.epoch <= validators.epoch {
            known.newest = Arc::clone(validators);
        }
        self.set_members(&known.members(&epochs.own_key, &epochs.own_name));
    }
}

impl Epochs {
    /// Reads the store no more. Waits for a read that is under way.
    pub(super) fn close(&self) {
        *lock(&self.ends) = None;
    }

    fn read_ends(&self, first: Epoch) -> Vec<EpochStep> {
        lock(&self.ends).as_ref().map(|ends| ends(first, MAX_ANSWER / 2)).unwrap_or_default()
    }

    /// Whether the node at an address may be asked now. Notes the question.
    fn is_due(&self, target: SocketAddr) -> bool {
        let mut asked = lock(&self.asked);
        asked.retain(|_, at| at.elapsed() < ASK_AGAIN);
        match asked.entry(target) {
            Entry::Occupied(_) => false,
            Entry::Vacant(place) => {
                place.insert(Instant::now());
                true
            }
        }
    }

    /// Gives the places of an epoch that ended to the next present members, if it is time. A change
    /// of places ends connections, so members that send records keep theirs.
    fn pass_places(&self, shared: &Shared, now: Instant) {
        let mut known = lock(&self.known);
        let executed = shared.metrics.sequence.get();
        if known.executed != executed {
            known.executed = executed;
            known.since = now;
        }
        let is_behind = known.own.epoch < known.newest.epoch;
        if is_behind && now.saturating_duration_since(known.since) >= TURN {
            known.turns += 1;
            known.since = now;
            shared.set_members(&known.members(&self.own_key, &self.own_name));
        }
    }

    /// Asks for the ends of epochs after the latest proven one. Returns whether there was one.
    async fn learn(
        &self,
        shared: &Shared,
        endpoint: &quinn::Endpoint,
        target: SocketAddr,
    ) -> anyhow::Result<bool> {
        let before = Arc::clone(&lock(&self.known).newest);
        let mut answer = Vec::new();
        let fetched = self.fetch(endpoint, target, before.epoch, &mut answer);
        let fetched = tokio::time::timeout(LIMIT, fetched).await;
        let mut newest = Arc::clone(&before);
        // Over a slow link the time may end within the answer. What came counts, and the next
        // question goes on from there.
        for end in whole_ends(&answer) {
            end.verify(self.chain_id, &newest, &MlDsa87)?;
            newest = Arc::new(end.validators);
        }
        if newest.epoch == before.epoch {
            fetched??;
            return Ok(false);
        }
        let mut known = lock(&self.known);
        if newest.epoch > known.newest.epoch {
            tracing::info!(
                own = known.own.epoch.0,
                newest = newest.epoch.0,
                "verified later epochs; syncing from their members"
            );
            known.newest = newest;
            known.since = Instant::now();
            shared.set_members(&known.members(&self.own_key, &self.own_name));
        }
        Ok(true)
    }

    /// Asks for the ends of epochs from `first` on, and appends the answer as it comes.
    async fn fetch(
        &self,
        endpoint: &quinn::Endpoint,
        target: SocketAddr,
        first: Epoch,
        answer: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let connection = endpoint.connect_with(self.client.clone(), target, "creto")?.await?;
        let mut question = connection.open_uni().await?;
        question.write_all(&first.0.to_be_bytes()).await?;
        question.finish()?;
        let mut stream = connection.accept_uni().await?;
        while let Some(piece) = stream.read_chunk(MAX_ANSWER, true).await? {
            anyhow::ensure!(
                answer.len() + piece.bytes.len() <= MAX_ANSWER,
                "the response is too large"
            );
            answer.extend_from_slice(&piece.bytes);
        }
        connection.close(quic::CLOSE_SUPERFLUOUS, b"answered");
        Ok(())
    }
}

/// The whole ends of epochs at the beginning of an answer: an encoded list, or a part of one.
fn whole_ends(answer: &[u8]) -> Vec<EpochStep> {
    // Their number comes first.
    let mut rest = answer.get(size_of::<u32>()..).unwrap_or_default();
    std::iter::from_fn(|| EpochStep::deserialize(&mut rest).ok()).collect()
}

/// The configuration for asking a node with any key. It sends no more than an answer, even if this
/// node has not begun to read.
fn client(key: &SecretKey) -> Result<quinn::ClientConfig, TransportError> {
    quic::client(key, Expect::Any, &[EPOCHS_ALPN], MAX_ANSWER as u32)
}

async fn take_turns(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(TURN / 10) => {}
            () = shared.closed() => return,
        }
        if let Some(epochs) = shared.epochs.get() {
            epochs.pass_places(&shared, Instant::now());
        }
    }
}

/// Asks a node that showed an unknown key for the ends of epochs. Returns whether this node knows
/// later members than before.
pub(super) async fn ask(shared: &Shared, endpoint: &quinn::Endpoint, target: SocketAddr) -> bool {
    let Some(epochs) = shared.epochs.get().filter(|epochs| epochs.is_due(target)) else {
        return false;
    };
    let mut has_learnt = false;
    loop {
        match epochs.learn(shared, endpoint, target).await {
            // There may be more than fits into one answer.
            Ok(true) => has_learnt = true,
            Ok(false) => return has_learnt,
            Err(error) => {
                tracing::debug!(address = %target, %error, "an unknown peer proved no later epoch");
                return has_learnt;
            }
        }
    }
}

/// Answers a member or guest that asks for the ends of epochs.
pub(super) async fn answer(shared: &Arc<Shared>, peer: &Peer, connection: &Connection) {
    let Ok(_place) = peer.questions.try_acquire() else {
        connection.close(quic::CLOSE_SUPERFLUOUS, b"too many concurrent requests");
        return shared.metrics.refused(Port::Quic, "busy");
    };
    let answered = tokio::time::timeout(LIMIT, tell(shared, peer, connection)).await;
    if let Err(error) = answered.map_err(anyhow::Error::from).flatten() {
        tracing::debug!(peer = peer.name, %error, "failed to fetch epoch-change certificates");
    }
}

async fn tell(shared: &Arc<Shared>, peer: &Peer, connection: &Connection) -> anyhow::Result<()> {
    let question = connection.accept_uni().await?.read_to_end(size_of::<u64>()).await?;
    let first = Epoch(u64::from_be_bytes(question.as_slice().try_into()?));
    // A peer that asks again and again makes this node hold no more than its frames may.
    let [_, _, bulk] = &peer.budgets;
    let _room = bulk.acquire_many((MAX_ANSWER / 1024) as u32).await?;
    let ends = tokio::task::spawn_blocking({
        let shared = Arc::clone(shared);
        move || shared.epochs.get().map(|epochs| epochs.read_ends(first)).unwrap_or_default()
    });
    let mut answer = connection.open_uni().await?;
    answer.write_all(&encode(&ends.await?)).await?;
    answer.finish()?;
    // The other end closes the connection when it has read the answer.
    connection.closed().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::transport::testing::{ANY, key as secret, start_among};
    use cretoai_types::{
        AdminPolicy, CheckpointCertificate, CheckpointState, FaultModel, NodeId, PROTOCOL,
        Parameters, Sequence,
    };

    fn key(n: u8) -> PublicKey {
        secret(n).public_key().clone()
    }

    /// An epoch whose members have these ids and keys.
    fn epoch(number: u64, members: &[(u32, u8)]) -> Arc<Validators> {
        let member = |(id, n): &(u32, u8)| Member {
            id: NodeId(*id),
            name: format!("node-{id}"),
            key: key(*n),
            since: Epoch(0),
        };
        Arc::new(Validators {
            epoch: Epoch(number),
            members: members.iter().map(member).collect(),
            next_id: NodeId(9),
            admins: AdminPolicy::one(key(99)),
            fault_model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            protocol: PROTOCOL,
            first: 0,
        })
    }

    /// A node in an epoch with these validators, of which it may be one.
    fn follower(n: u8, validators: &Arc<Validators>) -> Arc<Transport> {
        let transport = start_among(n, &validators.members, ANY);
        let known = KnownEpochs {
            chain_id: Hash([7; 32]),
            name: format!("node-{n}"),
            validators: Arc::clone(validators),
            ends: Box::new(|_, _| vec![]),
        };
        transport.follow_epochs(&secret(n), known).unwrap();
        transport
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_stranger_that_is_asked_sends_no_more_than_an_answer() {
        let [own, other] = [5, 6].map(secret);
        let start =
            |key: &SecretKey| quic::endpoint(ANY, key, Arc::new(|_: &PublicKey| true)).unwrap();
        let ((node, _first), (stranger, _second)) = (start(&own), start(&other));
        let to = stranger.local_addr().unwrap();
        let asking = node.connect_with(client(&own).unwrap(), to, "creto").unwrap();
        let (asking, asked) =
            tokio::join!(asking, async { stranger.accept().await.unwrap().await });
        let (_unread, asked) = (asking.unwrap(), asked.unwrap());
        let mut answer = asked.open_uni().await.unwrap();
        let sent = answer.write(&vec![0; 2 * MAX_ANSWER]).await.unwrap();
        assert_eq!(sent, MAX_ANSWER);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ends_that_come_in_time_count_although_the_answer_takes_longer() {
        let chain_id = Hash([7; 32]);
        let members = [(0, 0), (1, 1), (2, 2), (3, 3)];
        let (before, after) = (epoch(0, &members), epoch(1, &members));
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence: Sequence(64),
            chain_hash: chain_id,
            tips: vec![],
            root: chain_id,
            successor: Some(after.hash()),
        };
        let message = state.signing_message(chain_id);
        let signatures = (0..3_u8).map(|n| (NodeId(n.into()), secret(n).sign(&message))).collect();
        let certificate = CheckpointCertificate { state, signatures };
        let end = EpochStep { certificate, validators: after.as_ref().clone() };
        let mut answer = encode(&vec![end.clone(), end]);
        answer.truncate(answer.len() - 1);

        // The rest of each answer never comes.
        let (slow, _stun) =
            quic::endpoint(ANY, &secret(9), Arc::new(|_: &PublicKey| true)).unwrap();
        let to = slow.local_addr().unwrap();
        tokio::spawn(async move {
            let mut held = vec![];
            while let Some(asking) = slow.accept().await {
                let connection = asking.await.unwrap();
                let mut stream = connection.open_uni().await.unwrap();
                stream.write_all(&answer).await.unwrap();
                held.push((connection, stream));
            }
        });
        let transport = follower(0, &before);
        let epochs = transport.shared.epochs.get().unwrap();
        // A busy machine may need more than one try.
        for _ in 0..10 {
            let learnt = epochs.learn(&transport.shared, &transport.endpoint, to).await;
            if learnt.is_ok_and(|has_learnt| has_learnt) {
                break;
            }
        }
        assert_eq!(lock(&epochs.known).newest.epoch, Epoch(1));
    }

    #[test]
    fn a_present_member_stands_in_for_each_that_has_left() {
        let present = |newest: &[(u32, u8)]| -> Vec<(NodeId, PublicKey)> {
            let own = epoch(0, &[(0, 0), (1, 1), (2, 2), (3, 3)]);
            let known = Known::new(own, epoch(7, newest));
            let members = known.members(&key(0), "node-0");
            members.into_iter().map(|member| (member.id, member.key)).collect()
        };
        let keys = |keys: [u8; 4]| (0..).map(NodeId).zip(keys.map(key)).collect::<Vec<_>>();
        assert_eq!(present(&[(0, 0), (1, 11), (2, 2), (3, 13)]), keys([0, 11, 2, 13]));
        assert_eq!(present(&[(3, 13), (4, 4), (5, 5), (6, 6)]), keys([0, 4, 5, 13]));
        // This node's place stays its own, also when the chain knows another key for it.
        assert_eq!(present(&[(0, 10), (4, 4)]), keys([0, 4, 2, 3]));
    }

    #[test]
    fn a_node_that_replaces_the_first_validator_copies_the_chain_from_a_later_one() {
        let first = |newest: &[(u32, u8)]| {
            let known = Known::new(epoch(0, &[(0, 0)]), epoch(3, newest));
            let members = known.members(&key(9), "node-0");
            members.into_iter().map(|member| (member.id, member.key)).collect::<Vec<_>>()
        };
        assert_eq!(first(&[(0, 0), (1, 1), (2, 2), (3, 3)]), [(NodeId(0), key(1))]);
        assert_eq!(first(&[(0, 0)]), [(NodeId(0), key(0))], "nobody else has the chain");
    }

    #[test]
    fn the_present_members_have_too_few_places_in_turn_and_this_node_keeps_its_own() {
        let present = |newest: &[(u32, u8)], turns: usize| {
            let own = epoch(0, &[(0, 0), (1, 1), (2, 2)]);
            let known = Known { turns, ..Known::new(own, epoch(7, newest)) };
            let members = known.members(&key(1), "node-1");
            members.into_iter().map(|member| member.key).collect::<Vec<_>>()
        };
        let more = [(0, 0), (1, 1), (2, 2), (3, 3)];
        assert_eq!(present(&more, 0), [0, 1, 2].map(key));
        assert_eq!(present(&more, 1), [3, 1, 2].map(key));
        assert_eq!(present(&more, 2), [0, 1, 2].map(key));
        assert_eq!(present(&more[..3], 1), [0, 1, 2].map(key), "nobody waits for a place");
    }

    #[test]
    fn a_member_that_stands_in_for_others_is_heard_under_one_id() {
        let more: Vec<(u32, u8)> = (1..11).map(|n| (n.into(), n)).collect();
        let (own, newest) = (epoch(0, &[(0, 0), (1, 1), (2, 2), (3, 3)]), epoch(7, &more));
        let mut heard = BTreeMap::new();
        for turns in 0..12 {
            let known = Known { turns, ..Known::new(Arc::clone(&own), Arc::clone(&newest)) };
            for member in known.members(&key(99), "node-99") {
                let id = heard.entry(member.key.fingerprint()).or_insert(member.id);
                assert_eq!(*id, member.id, "in turn {turns}");
            }
        }
        assert_eq!(heard.len(), more.len(), "each has its turn");
    }

    #[test]
    fn a_node_keeps_its_sources_while_it_executes_their_records() {
        let newcomer = follower(4, &epoch(0, &[(0, 0)]));
        let (shared, epochs) = (&newcomer.shared, newcomer.shared.epochs.get().unwrap());
        lock(&epochs.known).newest = epoch(3, &[(0, 0), (1, 1)]);
        let mut now = Instant::now();
        for (executed, holder) in [(100, 0), (200, 0), (200, 1)] {
            now += TURN;
            shared.metrics.sequence.set(executed);
            epochs.pass_places(shared, now);
            let source = shared.peers.get(NodeId(0)).unwrap();
            assert_eq!(source.fingerprint, key(holder).fingerprint());
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_first_validator_that_is_down_or_silent_keeps_no_newcomer_out() {
        let (first, present) = (epoch(0, &[(0, 0)]), epoch(3, &[(0, 0), (1, 1), (2, 2), (3, 3)]));
        for is_down in [true, false] {
            let newcomer = follower(4, &first);
            let (shared, epochs) = (&newcomer.shared, newcomer.shared.epochs.get().unwrap());
            lock(&epochs.known).newest = Arc::clone(&present);
            let start = |n| start_among(n, &present.members, ANY);
            let running: Vec<_> = (u8::from(is_down)..4).map(start).collect();
            for node in &running {
                node.admit([key(4)]);
                let port = node.local_addr().unwrap().port();
                newcomer.dial([format!("/ip4/127.0.0.1/udp/{port}/quic").parse().unwrap()]);
            }
            let until_reached = async || {
                while !shared.peers.missing().is_empty() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            if !is_down {
                until_reached().await;
            }
            let mut now = Instant::now();
            for holder in 1..4 {
                now += TURN;
                epochs.pass_places(shared, now);
                until_reached().await;
                let reached = shared.peers.get(NodeId(0)).unwrap();
                assert_eq!(reached.fingerprint, key(holder).fingerprint());
            }
        }
    }
}
