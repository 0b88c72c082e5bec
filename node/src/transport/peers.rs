//! The nodes that may connect: the members of the epoch, and guests.

use super::{Class, lock, queue::Outgoing};
use crate::guest::{FIRST_GUEST, is_guest};
use cretoai_types::{Hash, Member, NodeId, PublicKey};
use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, Semaphore, watch};

/// The most keys that may connect as guests. A new one replaces the oldest.
const MAX_ADMITTED: usize = 64;
/// The most connected guests.
const MAX_GUESTS: usize = 8;
/// How long a key may connect as a guest once it was admitted, or its member left. The operator
/// admits learners again and again. The node of a former member learns meanwhile that its epoch
/// ended. Perhaps its key was replaced because others know it.
const GUEST_LIFETIME: Duration = Duration::from_secs(3_600);
/// How often the key of a connected peer is looked up again.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// The most connections on which a peer asks for epochs or history. Each makes this node hold what
/// a connection may carry unread. The second one is for a peer that has just closed the first.
const MAX_QUESTIONS: usize = 2;
/// The most connections on which a peer has not opened a stream yet. An honest one dials fewer
/// addresses at a time, and opens streams at only one of them.
const MAX_UNOPENED: usize = 16;
/// The number of invalid signatures within [`STRIKES_WITHIN`] after which a channel is closed. An
/// honest node sends none, because it verifies every signature that it passes on.
const MAX_STRIKES: u32 = 32;
const STRIKES_WITHIN: Duration = Duration::from_secs(10);
/// How long a peer stays shut out the first time. Each further time doubles it.
const FIRST_SHUT_OUT: Duration = Duration::from_secs(10);
/// A peer that was not shut out for so long begins anew.
const FORGIVEN_AFTER: Duration = Duration::from_secs(3_600);
const LONGEST_SHUT_OUT: Duration = Duration::from_secs(300);

/// The reason why this node closes a peer's connection.
pub(super) enum Violation {
    /// The stream or the connection ended by itself.
    Ended,
    /// The peer broke this rule.
    Broke { rule: &'static str, detail: String },
}

/// The invalid signatures of a peer.
#[derive(Default)]
struct Strikes {
    count: u32,
    since: Option<Instant>,
    shut_out: Option<(Instant, Duration)>,
}

impl Strikes {
    /// A signature did not verify. Says whether the channel is to be closed.
    fn strike(&mut self, now: Instant) -> bool {
        if self.since.is_none_or(|since| now.duration_since(since) > STRIKES_WITHIN) {
            (self.since, self.count) = (Some(now), 0);
        }
        self.count += 1;
        if self.count < MAX_STRIKES {
            return false;
        }
        let last = self.shut_out.filter(|(at, _)| now.duration_since(*at) < FORGIVEN_AFTER);
        let length = last.map_or(FIRST_SHUT_OUT, |(_, length)| length * 2).min(LONGEST_SHUT_OUT);
        (self.since, self.count, self.shut_out) = (None, 0, Some((now, length)));
        true
    }

    fn is_shut_out(&self, now: Instant) -> bool {
        self.shut_out.is_some_and(|(at, length)| now.duration_since(at) < length)
    }
}

/// Another node.
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) name: String,
    key: PublicKey,
    /// The fingerprint of the peer's key.
    pub(super) fingerprint: Hash,
    /// The queue of frames for the peer.
    pub(super) outgoing: Mutex<Option<Arc<Outgoing>>>,
    /// The address of this node's newest connection to it.
    pub(super) address: Mutex<Option<std::net::SocketAddr>>,
    /// Its connection to us.
    pub(super) accepted: Mutex<Option<quinn::Connection>>,
    /// Notified when the peer has connected to this node.
    pub(super) arrived: Notify,
    pub(super) budgets: [Arc<Semaphore>; 3],
    /// The places for connections on which the peer asks for the ends of epochs.
    pub(super) questions: Semaphore,
    /// The places for its connections without a stream.
    pub(super) unopened: Semaphore,
    strikes: Mutex<Strikes>,
    /// Turns true when the peer changes between member, guest and stranger. Its connections then
    /// end, and it may come back in its new part.
    left: watch::Sender<bool>,
}

impl Peer {
    fn new(id: NodeId, name: String, key: PublicKey) -> Arc<Self> {
        Arc::new(Self {
            id,
            name,
            fingerprint: key.fingerprint(),
            key,
            outgoing: Mutex::new(None),
            address: Mutex::new(None),
            accepted: Mutex::new(None),
            arrived: Notify::new(),
            budgets: Class::ALL.map(|class| Arc::new(Semaphore::new(class.budget_kib()))),
            questions: Semaphore::new(MAX_QUESTIONS),
            unopened: Semaphore::new(MAX_UNOPENED),
            strikes: Mutex::default(),
            left: watch::Sender::new(false),
        })
    }

    pub(super) fn is_guest(&self) -> bool {
        is_guest(self.id)
    }

    /// Whether this node has a connection to the peer: any, or only a direct one.
    pub(super) fn is_reached(&self, even_relayed: bool) -> bool {
        let outgoing = lock(&self.outgoing);
        outgoing.as_ref().is_some_and(|outgoing| even_relayed || !outgoing.relayed)
    }

    /// Counts an invalid signature on the peer's channel. Returns whether the channel has to be
    /// closed.
    pub(super) fn strike(&self) -> bool {
        lock(&self.strikes).strike(Instant::now())
    }

    /// Whether it may not connect for a while.
    pub(super) fn is_shut_out(&self) -> bool {
        lock(&self.strikes).is_shut_out(Instant::now())
    }

    /// Resolves when the peer changes between member, guest and stranger.
    pub(super) async fn left(&self) {
        let mut left = self.left.subscribe();
        // The sender lives as long as `self`.
        if left.wait_for(|left| *left).await.is_err() {}
    }
}

/// All nodes that this node talks to.
pub(super) struct Peers {
    own: PublicKey,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The other members.
    members: BTreeMap<NodeId, Arc<Peer>>,
    /// The keys that may connect as guests, and until when.
    admitted: VecDeque<(PublicKey, Instant)>,
    guests: BTreeMap<NodeId, Arc<Peer>>,
    next_guest: u32,
}

/// The node at the other end of a connection, as its key shows.
pub(super) enum RemoteNode {
    Myself,
    Peer(Arc<Peer>),
    Stranger,
}

impl Peers {
    pub(super) fn new(own: PublicKey, members: &[Member]) -> Self {
        let peers = Self { own, known: Mutex::default() };
        peers.set_members(members);
        peers
    }

    pub(super) fn set_members(&self, members: &[Member]) {
        let mut known = lock(&self.known);
        let mut old = std::mem::take(&mut known.members);
        for member in members.iter().filter(|member| member.key != self.own) {
            let kept = old.remove(&member.id);
            let kept = match kept {
                Some(peer) if peer.key == member.key => peer,
                replaced => {
                    if let Some(peer) = replaced {
                        old.insert(peer.id, peer);
                    }
                    Peer::new(member.id, member.name.clone(), member.key.clone())
                }
            };
            known.members.insert(member.id, kept);
        }
        for peer in old.into_values() {
            peer.left.send_replace(true);
            known.admit(peer.key.clone());
        }
        // A guest that is a member now comes back as one.
        let joined = |key: &PublicKey| members.iter().any(|member| member.key == *key);
        known.guests.retain(|_, guest| {
            let stays = !joined(&guest.key);
            if !stays {
                guest.left.send_replace(true);
            }
            stays
        });
    }

    /// Lets the holders of these keys connect as guests for a while.
    pub(super) fn admit(&self, keys: impl IntoIterator<Item = PublicKey>) {
        let mut known = lock(&self.known);
        for key in keys {
            known.admit(key);
        }
    }

    /// Whether the holder of a key may connect.
    pub(super) fn admits(&self, key: &PublicKey) -> bool {
        // The node's own key is admitted, too: a node that dials itself learns that, and closes the
        // connection.
        *key == self.own || lock(&self.known).admits(key, Instant::now())
    }

    /// Resolves when a connected peer may no longer connect.
    pub(super) async fn expired(&self, peer: &Peer) {
        while self.admits(&peer.key) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// The owner of a key. A guest gets its number here, and keeps it while its key may connect.
    /// Under a new one it would have an unused rate, and further places for its requests.
    pub(super) fn who(&self, key: &PublicKey) -> RemoteNode {
        if *key == self.own {
            return RemoteNode::Myself;
        }
        let (mut known, now) = (lock(&self.known), Instant::now());
        if let Some(member) = known.members.values().find(|member| member.key == *key) {
            return RemoteNode::Peer(Arc::clone(member));
        }
        if !known.admits(key, now) {
            return RemoteNode::Stranger;
        }
        let Known { admitted, guests, next_guest, .. } = &mut *known;
        // Only this list still holds a guest that left.
        let is_here = |guest: &Arc<Peer>| Arc::strong_count(guest) > 1;
        let may_come = |guest: &Arc<Peer>| {
            admitted.iter().any(|(holder, until)| guest.key == *holder && now < *until)
        };
        guests.retain(|_, guest| is_here(guest) || may_come(guest));
        let others = guests.values().filter(|guest| guest.key != *key && is_here(guest));
        if others.count() >= MAX_GUESTS {
            return RemoteNode::Stranger;
        }
        if let Some(guest) = guests.values().find(|guest| guest.key == *key) {
            return RemoteNode::Peer(Arc::clone(guest));
        }
        let id = NodeId(FIRST_GUEST + *next_guest % FIRST_GUEST);
        *next_guest = next_guest.wrapping_add(1);
        let guest = Peer::new(id, format!("guest {}", key.fingerprint()), key.clone());
        guests.insert(id, Arc::clone(&guest));
        RemoteNode::Peer(guest)
    }

    /// A member or guest.
    pub(super) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        let known = lock(&self.known);
        known.members.get(&id).or_else(|| known.guests.get(&id)).cloned()
    }

    /// The connected guests.
    pub(super) fn guests(&self) -> Vec<Arc<Peer>> {
        let known = lock(&self.known);
        known.guests.values().filter(|guest| guest.is_reached(true)).cloned().collect()
    }

    /// The fingerprints of the other members without a connection.
    pub(super) fn missing(&self) -> Vec<Hash> {
        let known = lock(&self.known);
        let missing = known.members.values().filter(|peer| !peer.is_reached(true));
        missing.map(|peer| peer.fingerprint).collect()
    }

    /// Whether another member is connected to this node from an address.
    pub(super) fn is_heard_from(&self, address: SocketAddr) -> bool {
        let comes_from = |peer: &Arc<Peer>| {
            lock(&peer.accepted).as_ref().is_some_and(|from| from.remote_address() == address)
        };
        self.members().iter().any(comes_from)
    }

    /// The other members that this node reaches only over a relay.
    pub(super) fn relayed(&self) -> Vec<Arc<Peer>> {
        let known = lock(&self.known);
        let relayed =
            known.members.values().filter(|peer| peer.is_reached(true) && !peer.is_reached(false));
        relayed.cloned().collect()
    }

    /// The key of another member.
    pub(super) fn key_of(&self, fingerprint: &Hash) -> Option<PublicKey> {
        let known = lock(&self.known);
        let mut members = known.members.values();
        members.find(|peer| peer.fingerprint == *fingerprint).map(|peer| peer.key.clone())
    }

    /// The other members.
    pub(super) fn members(&self) -> Vec<Arc<Peer>> {
        lock(&self.known).members.values().cloned().collect()
    }
}

impl Known {
    fn admit(&mut self, key: PublicKey) {
        self.admitted.retain(|(known, _)| *known != key);
        if self.admitted.len() >= MAX_ADMITTED {
            self.admitted.pop_front();
        }
        self.admitted.push_back((key, Instant::now() + GUEST_LIFETIME));
    }

    fn admits(&self, key: &PublicKey, now: Instant) -> bool {
        let is_guest = |(admitted, until): &(PublicKey, Instant)| admitted == key && now < *until;
        self.members.values().any(|member| member.key == *key) || self.admitted.iter().any(is_guest)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_control::keys::SecretKey;
    use cretoai_types::Epoch;

    #[test]
    fn the_key_of_a_member_that_left_opens_nothing_after_a_while() {
        let key = |n: u8| SecretKey::from_seed(&[n; 32]).unwrap().public_key().clone();
        let member = |n: u8| Member {
            id: NodeId(n.into()),
            name: format!("node-{n}"),
            key: key(n),
            since: Epoch(0),
        };
        let peers = Peers::new(key(0), &[1, 2].map(member));
        peers.set_members(&[member(1)]);
        // The operator sees the old key until its node starts again, and takes it for a learner's.
        peers.admit([key(2), key(3)]);
        let admitted = |at: Instant| [1, 2, 3].map(|n| lock(&peers.known).admits(&key(n), at));
        let now = Instant::now();
        assert_eq!(admitted(now), [true; 3]);
        assert_eq!(admitted(now + GUEST_LIFETIME), [true, false, false]);
    }

    #[test]
    fn a_guest_that_comes_back_has_its_number_again_whoever_came_meanwhile() {
        let key = |n: u8| SecretKey::from_seed(&[n; 32]).unwrap().public_key().clone();
        let peers = Peers::new(key(0), &[]);
        peers.admit((1..=10).map(key));
        let come = |n: u8| match peers.who(&key(n)) {
            RemoteNode::Peer(guest) => Some(guest),
            RemoteNode::Myself | RemoteNode::Stranger => None,
        };
        // Each of them leaves at once.
        let numbers = || (1..=10).map(|n| come(n).unwrap().id).collect::<Vec<_>>();
        assert_eq!(numbers(), numbers());
        // Only those that are here take places.
        let here: Vec<_> = (1..=10).filter_map(come).collect();
        assert_eq!(here.len(), MAX_GUESTS);
        assert!(come(10).is_none() && come(1).is_some());
    }

    #[test]
    fn many_bad_signatures_shut_a_peer_out_for_longer_each_time_and_few_never() {
        let began = Instant::now();
        let after = |seconds| began + Duration::from_secs(seconds);
        let mut rare = Strikes::default();
        assert!((0..200).all(|n| !rare.strike(after(n))), "one a second is no flood");
        let mut flood = Strikes::default();
        let closed = |flood: &mut Strikes, at| (0..MAX_STRIKES).any(|_| flood.strike(at));
        assert!(closed(&mut flood, began));
        assert!(flood.is_shut_out(after(9)) && !flood.is_shut_out(after(10)));
        assert!(closed(&mut flood, after(10)));
        assert!(flood.is_shut_out(after(29)) && !flood.is_shut_out(after(30)));
        for n in 1..20 {
            assert!(closed(&mut flood, after(1_000 * n)));
        }
        assert!(flood.is_shut_out(after(19_299)) && !flood.is_shut_out(after(19_300)));
        let later = 19_000 + FORGIVEN_AFTER.as_secs();
        assert!(closed(&mut flood, after(later)));
        assert!(flood.is_shut_out(after(later + 9)) && !flood.is_shut_out(after(later + 10)));
    }
}
