//! Signatures are verified where messages are read: in parallel, and at the cost of the peer that
//! sent them.
//!
//! The rule: whether a signature verifies depends on the key, the message and the signature alone.
//! The reader of a peer's stream notes the triples that it verified. The engine's verifier believes
//! a note only for the very triple that the engine asks about. It verifies every other signature
//! itself, such as those in certificates, in votes that the engine kept for a later view, and of
//! keys of another epoch.

use crate::{guest::is_guest, sync::lock};
use cretoai_archive::PackedVertex;
use cretoai_consensus::{Message, NewView, Urgency, engine::Write};
use cretoai_types::{
    Domain, Epoch, Hash, NodeId, Phase, PublicKey, Sequence, Signature, Validators, Verifier,
};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// The number of signatures a second that the readers verify for all peers: half a processor's
/// work. Each member has an equal share, and at least [`LEAST_SHARE`]. It has as much again for
/// answers to fetches, so that its votes count while it helps a node that is behind.
const ALL_SHARES: u32 = 8_000;
/// More than an honest member needs for votes and new vertices: it makes at most 166 decisions a
/// second, with two votes and about two vertices each.
const LEAST_SHARE: u32 = 1_000;
/// Unpacking this much of a vertex costs about as much as verifying a signature.
const UNPACKED_BYTES_PER_SIGNATURE: usize = 64 << 10;

/// A member saves up the share that it did not use, for so long. While this node's engine or disk
/// stalls, what honest members send waits in their connections, and then comes at once. Their
/// buffers hold less than that.
const SAVED: Duration = Duration::from_secs(4);

/// A key, a message and a signature that verifies. The bytes of key and signature are those of the
/// validators and of the message at hand, and no copies.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Proven {
    key: PublicKey,
    message: Vec<u8>,
    signature: Signature,
}

/// Why a message does not reach the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unheard {
    /// Its signature does not verify. No honest node passes such a message on.
    Forged,
    /// Its sender used up its share.
    Flood,
}

/// The signature that a message depends on.
struct Signed<'m> {
    epoch: Epoch,
    signer: NodeId,
    message: Vec<u8>,
    signature: &'m Signature,
}

/// The state that the readers of all streams share.
pub(super) struct Readers<V> {
    chain_id: Hash,
    verifier: V,
    validators: Mutex<Arc<Validators>>,
    /// Votes up to this place are no longer of use. See [`place`].
    settled: AtomicU64,
    /// The use that each member made of its share, as the time at which it is made good: for
    /// answers to fetches, and for all else.
    used: Mutex<HashMap<(NodeId, bool), Instant>>,
}

/// The place of a vote in the order in which votes become needless.
const fn place(sequence: Sequence, phase: Phase) -> u64 {
    sequence.0.saturating_mul(2).saturating_add(matches!(phase, Phase::Commit) as u64)
}

impl<V: Verifier> Readers<V> {
    pub(super) fn new(chain_id: Hash, validators: Arc<Validators>, verifier: V) -> Self {
        let validators = Mutex::new(validators);
        let settled = AtomicU64::new(0);
        Self { chain_id, verifier, validators, settled, used: Mutex::default() }
    }

    /// An epoch begins.
    pub(super) fn opened(&self, validators: &Arc<Validators>) {
        *lock(&self.validators) = Arc::clone(validators);
        lock(&self.used).clear();
    }

    /// Charges the work of unpacking a frame to its sender's share, if the frame is a packed vertex.
    /// Returns whether the frame may be decoded. A guest has no share, because it sends no vertices.
    pub(super) fn may_unpack(&self, from: NodeId, frame: &[u8]) -> bool {
        if !PackedVertex::has_magic(frame) {
            return true;
        }
        // The decoder refuses a malformed frame at once.
        let bytes = PackedVertex::parse(frame).map_or(0, PackedVertex::unpacked_len);
        let members = lock(&self.validators).members.len();
        let mut signatures = 0..bytes.div_ceil(UNPACKED_BYTES_PER_SIGNATURE);
        !is_guest(from) && signatures.all(|_| self.has_share(from, false, members))
    }

    /// Takes one signature of a peer's share. Returns whether there was one left.
    fn has_share(&self, from: NodeId, is_answer: bool, members: usize) -> bool {
        let share = ALL_SHARES / u32::try_from(members).unwrap_or(u32::MAX).max(1);
        let each = Duration::from_secs(1) / share.max(LEAST_SHARE);
        let now = Instant::now();
        let mut used = lock(&self.used);
        let even = used.entry((from, is_answer)).or_insert(now);
        *even = now.max(*even);
        let has_share = even.duration_since(now) < SAVED;
        if has_share {
            *even += each;
        }
        has_share
    }

    /// Learns from the writes of a turn which votes the engine no longer needs. The writes need not
    /// be durable yet, because the engine itself verifies a vote that it needs after all.
    pub(super) fn settle(&self, writes: &[Write]) {
        let settled = writes.iter().filter_map(|write| match write {
            Write::Vote { vote, .. } if vote.ballot.phase == Phase::Commit => {
                Some(place(vote.ballot.sequence, Phase::Prepare))
            }
            Write::Execution(execution) => {
                Some(place(execution.record.proposal.sequence, Phase::Commit))
            }
            _ => None,
        });
        if let Some(settled) = settled.max() {
            self.settled.fetch_max(settled, Relaxed);
        }
    }

    /// Verifies the signature that a message depends on. The result is nothing if the message has
    /// no such signature, is no longer of use, or names another epoch than this node's. The engine
    /// then decides what happens to the message. It also verifies answers to fetches beyond the
    /// share, because a node that is behind needs many.
    ///
    /// # Errors
    /// The message is not for the engine. An epoch has one key for each member, so the verdict is
    /// final.
    pub(super) fn check(&self, from: NodeId, message: &Message) -> Result<Option<Proven>, Unheard> {
        if let Message::Vote(vote) = message
            && place(vote.ballot.sequence, vote.ballot.phase) <= self.settled.load(Relaxed)
        {
            return Ok(None);
        }
        let validators = Arc::clone(&lock(&self.validators));
        let Some(signed) = self.signed(message, &validators) else { return Ok(None) };
        if signed.epoch != validators.epoch {
            return Ok(None);
        }
        let is_answer = message.urgency() == Urgency::Bulk;
        if !self.has_share(from, is_answer, validators.members.len()) {
            return if is_answer { Ok(None) } else { Err(Unheard::Flood) };
        }
        let Some(member) = validators.member(signed.signer) else { return Err(Unheard::Forged) };
        if !self.verifier.verify(&member.key, &signed.message, signed.signature) {
            return Err(Unheard::Forged);
        }
        let (key, signature) = (member.key.clone(), signed.signature.clone());
        Ok(Some(Proven { key, message: signed.message, signature }))
    }

    fn signed<'m>(&self, message: &'m Message, validators: &Validators) -> Option<Signed<'m>> {
        let chain_id = self.chain_id;
        let (epoch, signer, message, signature) = match message {
            Message::Vote(vote) | Message::PrePrepare { vote, .. } => {
                let ballot = &vote.ballot;
                (ballot.epoch, ballot.voter, ballot.signing_message(chain_id), &vote.signature)
            }
            Message::Vertex(vertex) | Message::Fetched(vertex) => {
                let header = &vertex.header;
                let domain = Domain { chain_id, epoch: header.epoch };
                (header.epoch, header.author, header.signing_message(&domain), &vertex.signature)
            }
            Message::Checkpoint(own) => {
                let state = &own.state;
                (state.epoch, own.node, state.signing_message(chain_id), &own.signature)
            }
            Message::ViewChange(change) => {
                let head = &change.head;
                (head.epoch, head.node, head.signing_message(chain_id), &change.signature)
            }
            Message::NewView(new_view) => {
                let NewView { epoch, view, heads, signature, .. } = new_view.as_ref();
                let message = NewView::bytes_to_sign(*epoch, *view, heads, chain_id);
                (*epoch, validators.leader(*view), message, signature)
            }
            _ => return None,
        };
        Some(Signed { epoch, signer, message, signature })
    }
}

/// The engine's verifier.
pub(super) struct Believing<V> {
    verifier: V,
    /// The reader's result for the current message.
    proven: Mutex<Option<Proven>>,
}

impl<V: Verifier> Believing<V> {
    pub(super) const fn new(verifier: V) -> Self {
        Self { verifier, proven: Mutex::new(None) }
    }

    /// Sets the verified triple of the message that the engine handles next.
    pub(super) fn about(&self, proven: Option<Proven>) {
        *lock(&self.proven) = proven;
    }
}

impl<V: Verifier> Verifier for Believing<V> {
    fn verify(&self, key: &PublicKey, message: &[u8], signature: &Signature) -> bool {
        let is_proven = lock(&self.proven).as_ref().is_some_and(|proven| {
            (&proven.key, proven.message.as_slice(), &proven.signature) == (key, message, signature)
        });
        is_proven || self.verifier.verify(key, message, signature)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_consensus::ViewChange;
    use cretoai_control::keys::{MlDsa87, SecretKey};
    use cretoai_types::{
        AdminPolicy, Ballot, CheckedVertex, Checkpoint, CheckpointState, FaultModel, Member,
        PROTOCOL, Parameters, Tip, View, ViewChangeHead, Vote,
    };

    const CHAIN: Hash = Hash([7; 32]);

    fn key(n: u8) -> SecretKey {
        SecretKey::from_seed(&[n; 32]).unwrap()
    }

    fn validators(epoch: u64) -> Arc<Validators> {
        let member = |n: u8| Member {
            id: NodeId(n.into()),
            name: format!("node-{n}"),
            key: key(n).public_key().clone(),
            since: Epoch(0),
        };
        Arc::new(Validators {
            epoch: Epoch(epoch),
            members: (0..4).map(member).collect(),
            next_id: NodeId(4),
            admins: AdminPolicy::one(key(9).public_key().clone()),
            fault_model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            protocol: PROTOCOL,
            first: 0,
        })
    }

    fn vote(phase: Phase, sequence: u64, signer: u8) -> Vote {
        let ballot = Ballot {
            epoch: Epoch(0),
            phase,
            view: View(0),
            sequence: Sequence(sequence),
            digest: Hash([4; 32]),
            voter: NodeId(1),
        };
        Vote { ballot, signature: key(signer).sign(&ballot.signing_message(CHAIN)) }
    }

    /// One message of each kind that is signed, by `signer` in the name of member 1.
    fn messages(signer: u8) -> Vec<Message> {
        let signer = key(signer);
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence: Sequence(64),
            chain_hash: CHAIN,
            tips: vec![],
            root: CHAIN,
            successor: None,
        };
        let head = ViewChangeHead {
            epoch: Epoch(0),
            view: View(1),
            node: NodeId(1),
            executed: Sequence(0),
            chain_hash: CHAIN,
            prepared: None,
        };
        let domain = Domain { chain_id: CHAIN, epoch: Epoch(0) };
        let vertex = CheckedVertex::seal(
            &domain,
            &signer,
            NodeId(1),
            Tip::default(),
            vec![],
            1,
            vec![],
            vec![],
        );
        let vertex = Arc::new(vertex.vertex().clone());
        let signature = signer.sign(&state.signing_message(CHAIN));
        let checkpoint = Checkpoint { state, node: NodeId(1), signature };
        let signature = signer.sign(&head.signing_message(CHAIN));
        let change = ViewChange { head: head.into(), signature, proof: None, prepared: None };
        let signature = signer.sign(&NewView::bytes_to_sign(Epoch(0), View(1), &[], CHAIN));
        let new_view = NewView {
            epoch: Epoch(0),
            view: View(1),
            heads: vec![],
            proof: None,
            prepared: None,
            signature,
        };
        let ballot = vote(Phase::Commit, 1, 1).ballot;
        let signature = signer.sign(&ballot.signing_message(CHAIN));
        vec![
            Message::Vote(Vote { ballot, signature }),
            Message::Vertex(Arc::clone(&vertex)),
            Message::Fetched(vertex),
            Message::Checkpoint(checkpoint),
            Message::ViewChange(Arc::new(change)),
            Message::NewView(Arc::new(new_view)),
        ]
    }

    #[test]
    fn whatever_is_signed_is_proven_or_forged_before_the_engine_sees_it() {
        let readers = Readers::new(CHAIN, validators(0), MlDsa87);
        for message in messages(1) {
            assert!(matches!(readers.check(NodeId(1), &message), Ok(Some(_))), "{message:?}");
        }
        for message in messages(2) {
            assert_eq!(readers.check(NodeId(1), &message), Err(Unheard::Forged), "{message:?}");
        }
        // Another epoch may have another key for the same member: the engine judges.
        readers.opened(&validators(1));
        for message in messages(2) {
            assert_eq!(readers.check(NodeId(1), &message), Ok(None), "{message:?}");
        }
        assert_eq!(readers.check(NodeId(1), &Message::Recall), Ok(None));
    }

    /// A verifier that accepts every signature, and counts its calls.
    #[derive(Default)]
    struct Counting(AtomicU64);

    impl Verifier for Counting {
        fn verify(&self, _: &PublicKey, _: &[u8], _: &Signature) -> bool {
            self.0.fetch_add(1, Relaxed);
            true
        }
    }

    impl<V> Readers<V> {
        fn used_up(&self, peer: NodeId, is_answer: bool) {
            lock(&self.used).insert((peer, is_answer), Instant::now() + 60 * SAVED);
        }
    }

    #[test]
    fn what_a_member_sent_while_this_node_stalled_is_no_flood() {
        let readers = Readers::new(CHAIN, validators(0), Counting::default());
        // The signatures of 500 decisions, each with two votes and about two vertices: 3 s of them.
        assert!((0..500 * 4).all(|_| readers.has_share(NodeId(1), false, 31)));
    }

    #[test]
    fn a_flood_of_signatures_that_verify_costs_the_share_of_its_sender_and_no_more() {
        let readers = Readers::new(CHAIN, validators(0), Counting::default());
        let message = Message::Vote(vote(Phase::Commit, 1, 1));
        let proven = |from| matches!(readers.check(NodeId(from), &message), Ok(Some(_)));
        let began = Instant::now();
        let count = (0..20_000).filter(|_| proven(1)).count();
        let saved = SAVED.as_secs() as usize;
        let shares = saved + 1 + began.elapsed().as_secs() as usize;
        assert!((2_000 * saved..=2_000 * shares).contains(&count), "{count} of {shares} s");
        assert_eq!(readers.verifier.0.load(Relaxed), count as u64);
        assert!(proven(2), "another peer has its own share");
        // Beyond the share only answers to fetches reach the engine, which then verifies them.
        let signed = messages(1);
        let [_, vertex, fetched, ..] = &signed[..] else { panic!() };
        let check = |message: &Message| readers.check(NodeId(1), message);
        readers.used_up(NodeId(1), true);
        assert_eq!(check(fetched), Ok(None));
        readers.opened(&validators(0));
        assert!(matches!(check(vertex), Ok(Some(_))), "a new epoch, a new share");
        readers.used_up(NodeId(1), false);
        assert_eq!(check(&message), Err(Unheard::Flood));
        assert_eq!(check(vertex), Err(Unheard::Flood));
        assert!(matches!(check(fetched), Ok(Some(_))), "answers have a share of their own");
    }

    #[test]
    fn packed_vertices_cost_the_share_of_their_sender_before_they_are_unpacked() {
        let readers = Readers::new(CHAIN, validators(0), Counting::default());
        let unpacked_len = 8 * UNPACKED_BYTES_PER_SIGNATURE as u32;
        let packed = [&b"\xfeCV2"[..], &unpacked_len.to_le_bytes(), &[0; Signature::SIZE]].concat();

        let began = Instant::now();
        let count = (0..4_000).filter(|_| readers.may_unpack(NodeId(1), &packed)).count();
        let saved = SAVED.as_secs() as usize;
        let shares = saved + 1 + began.elapsed().as_secs() as usize;
        assert!((250 * saved..=250 * shares).contains(&count), "{count} of {shares} s");
        assert!(readers.may_unpack(NodeId(1), b"any other frame"));
        assert!(readers.may_unpack(NodeId(2), &packed), "another peer has its own share");
    }

    #[test]
    fn votes_that_nobody_needs_cost_nothing() {
        let readers = Readers::new(CHAIN, validators(0), MlDsa87);
        let check =
            |phase, sequence| readers.check(NodeId(1), &Message::Vote(vote(phase, sequence, 1)));
        readers.settle(&[Write::Vote { vote: vote(Phase::Commit, 5, 1), proposed: None }]);
        assert_eq!(check(Phase::Prepare, 5), Ok(None));
        assert!(matches!(check(Phase::Commit, 5), Ok(Some(_))));
        assert!(matches!(check(Phase::Prepare, 6), Ok(Some(_))));
    }

    /// A verifier that accepts no signature.
    struct Nobody;

    impl Verifier for Nobody {
        fn verify(&self, _: &PublicKey, _: &[u8], _: &Signature) -> bool {
            false
        }
    }

    #[test]
    fn the_engine_believes_what_is_proven_of_the_message_at_hand_and_nothing_else() {
        let readers = Readers::new(CHAIN, validators(0), MlDsa87);
        let [first, second] = [1, 2].map(|sequence| vote(Phase::Commit, sequence, 1));
        let proven = readers.check(NodeId(1), &Message::Vote(first.clone())).unwrap();
        let believing = Believing::new(Nobody);
        let verifies = |vote: &Vote| vote.verifies(CHAIN, &validators(0), &believing);
        assert!(!verifies(&first));
        believing.about(proven);
        assert!(verifies(&first) && !verifies(&second));
        let [mut ballot, mut signature] = [first.clone(), first.clone()];
        ballot.ballot.digest = Hash([5; 32]);
        let mut bytes = first.signature.as_bytes().to_vec();
        bytes[4_000] ^= 1;
        signature.signature = Signature::from_slice(&bytes).unwrap();
        assert!(!verifies(&ballot) && !verifies(&signature));
        assert!(!believing.verify(key(2).public_key(), b"", &first.signature));
        believing.about(None);
        assert!(!verifies(&first));
        // Where nothing is proven it verifies by itself.
        assert!(first.verifies(CHAIN, &validators(0), &Believing::new(MlDsa87)));
    }
}
