//! A node that attacks, for tests of whole clusters. Only with the feature `byzantine`, which no
//! image has.
//!
//! It runs an honest engine and changes what leaves it; nothing is signed with another's key.
//! `CRETO_BYZANTINE` names what it does, separated by commas:
//!
//! | word | attack |
//! |---|---|
//! | `equivocate` | as leader it proposes one decision to peers with an even id and another to those with an odd one, and commits both to everybody; it forks its lane alike |
//! | `withhold` | it sends its vertices to all but one peer, and does not answer that peer's fetches |
//! | `lie-catch-up` | it answers fetches with altered records, broken proofs and altered vertices |
//! | `flood` | from 5 s after the first decision on it sends 2,000 votes a second to each peer that nobody signed |

use crate::{runtime::outbox::Outbox, sync::lock};
use anyhow::bail;
use cretoai_consensus::{Message, Status, engine::Recipient};
use cretoai_control::keys::SecretKey;
use cretoai_types::{
    Ballot, CheckedVertex, Domain, Hash, NodeId, Payload, Phase, Proof, Proposal, Sequence,
    Signature, Signer, Tip, Validators, Vertex, View, Vote,
};
use std::{
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The environment variable that names the attacks.
const VARIABLE: &str = "CRETO_BYZANTINE";

/// Votes a second that `flood` sends to each peer.
const FLOOD: u64 = 2_000;
/// How long after the chain's first decision the flood begins.
const FLOOD_AFTER: Duration = Duration::from_secs(5);
/// The interval between parts of the flood.
const FLOOD_EVERY: Duration = Duration::from_millis(5);

/// Puts the attacks that the environment names before an outbox, and warns in the log as loudly as
/// possible.
pub(crate) fn before(
    outbox: Arc<dyn Outbox>,
    key: &SecretKey,
    chain_id: Hash,
    validators: &Arc<Validators>,
) -> anyhow::Result<Arc<dyn Outbox>> {
    let words = std::env::var(VARIABLE).unwrap_or_default();
    if words.is_empty() {
        return Ok(outbox);
    }
    tracing::error!(
        attacks = words,
        "THIS NODE ATTACKS ITS CLUSTER: {VARIABLE} is set. It is for tests only"
    );
    let signer = Arc::new(SecretKey::from_seed(key.seed())?);
    let attack = Attack::of(&words, signer, chain_id)?;
    let attacker = Arc::new(Attacker {
        outbox,
        attack,
        validators: Mutex::new(Arc::clone(validators)),
        place: Mutex::new(None),
    });
    if attacker.attack.flood {
        let attacker = Arc::downgrade(&attacker);
        cretoai_serve::threads::named("creto-flood").spawn(move || flood(&attacker))?;
    }
    Ok(attacker)
}

/// An outbox that attacks.
struct Attacker {
    outbox: Arc<dyn Outbox>,
    attack: Attack,
    validators: Mutex<Arc<Validators>>,
    /// The node's newest Status, and the time of its first decision.
    place: Mutex<Option<(Status, Instant)>>,
}

impl Outbox for Attacker {
    fn say(&self, to: Recipient, message: &Message) {
        if let Some(status) = message.status()
            && status.executed > Sequence(0)
        {
            let mut place = lock(&self.place);
            let since = place.as_ref().map_or_else(Instant::now, |(_, since)| *since);
            *place = Some((status.clone(), since));
        }
        let validators = Arc::clone(&lock(&self.validators));
        let recipients = match to {
            Recipient::All => self.attack.others(&validators),
            Recipient::One(peer) => vec![peer],
        };
        for peer in recipients {
            for message in self.attack.tamper(&validators, peer, message) {
                self.outbox.say(Recipient::One(peer), &message);
            }
        }
    }

    fn answer(&self, to: NodeId, answer: Message) -> usize {
        let validators = Arc::clone(&lock(&self.validators));
        let lie = self.attack.lie(&validators, to, answer);
        lie.map_or(0, |answer| self.outbox.answer(to, answer))
    }

    fn send_block(&self, to: NodeId, block: &cretoai_archive::Block) -> usize {
        crate::frames::vertices_of(block).map_or(0, |vertices| self.answer(to, vertices))
    }

    fn opened(&self, validators: &Arc<Validators>) {
        *lock(&self.validators) = Arc::clone(validators);
        self.outbox.opened(validators);
    }
}

/// Sends votes with invalid signatures for as long as the node lives.
fn flood(attacker: &Weak<Attacker>) {
    let mut due = 0;
    let mut last = Instant::now();
    loop {
        std::thread::sleep(FLOOD_EVERY);
        let Some(attacker) = attacker.upgrade() else { return };
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed();
        let place = lock(&attacker.place).clone();
        let Some((status, _)) = place.filter(|(_, since)| since.elapsed() > FLOOD_AFTER) else {
            continue;
        };
        // The number is in thousandths of a vote, and never more than the votes of a tenth of a
        // second.
        due = (due + FLOOD * elapsed.as_micros() as u64 / 1_000).min(FLOOD * 100);
        let validators = Arc::clone(&lock(&attacker.validators));
        let others = attacker.attack.others(&validators);
        while due >= 1_000 {
            due -= 1_000;
            let vote = attacker.attack.unsigned(&validators, &status);
            for peer in &others {
                attacker.outbox.say(Recipient::One(*peer), &vote);
            }
        }
    }
}

/// The attacks.
struct Attack {
    signer: Arc<dyn Signer>,
    chain_id: Hash,
    equivocate: bool,
    withhold: bool,
    lie_catch_up: bool,
    flood: bool,
    /// The newest two proposals that it made for one place.
    twins: Mutex<Option<Twins>>,
    lies: AtomicU64,
}

#[derive(Clone, Copy)]
struct Twins {
    view: View,
    sequence: Sequence,
    even: Hash,
    odd: Hash,
}

impl Attack {
    /// The attacks that `words` names.
    fn of(words: &str, signer: Arc<dyn Signer>, chain_id: Hash) -> anyhow::Result<Self> {
        let mut attack = Self {
            signer,
            chain_id,
            equivocate: false,
            withhold: false,
            lie_catch_up: false,
            flood: false,
            twins: Mutex::new(None),
            lies: AtomicU64::new(0),
        };
        for word in words.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            match word {
                "equivocate" => attack.equivocate = true,
                "withhold" => attack.withhold = true,
                "lie-catch-up" => attack.lie_catch_up = true,
                "flood" => attack.flood = true,
                _ => bail!(
                    "{VARIABLE} names {word:?}; it knows equivocate, withhold, lie-catch-up and \
                     flood"
                ),
            }
        }
        Ok(attack)
    }

    /// This node's id, if it is a member.
    fn own(&self, validators: &Validators) -> Option<NodeId> {
        validators.by_key(self.signer.public_key()).map(|member| member.id)
    }

    /// All members but itself.
    fn others(&self, validators: &Validators) -> Vec<NodeId> {
        let own = self.own(validators);
        validators.ids().filter(|id| Some(*id) != own).collect()
    }

    /// A vote for the next decision that looks genuine until its signature is verified. Each one is
    /// for another digest.
    fn unsigned(&self, validators: &Validators, status: &Status) -> Message {
        let lie = self.lies.fetch_add(1, Ordering::Relaxed);
        let ballot = Ballot {
            epoch: status.epoch,
            phase: if lie.is_multiple_of(2) { Phase::Commit } else { Phase::Prepare },
            view: status.view,
            sequence: Sequence(status.executed.0 + 1 + lie / 2 % 2),
            digest: Hash::of_bytes(&lie.to_le_bytes()),
            voter: self.own(validators).unwrap_or_default(),
        };
        let signature = Signature::from([lie as u8; Signature::SIZE]);
        Message::Vote(Vote { ballot, signature })
    }

    /// The messages that go to `to` in place of an honest message of the engine.
    fn tamper(&self, validators: &Validators, to: NodeId, message: &Message) -> Vec<Message> {
        match (self.own(validators), message) {
            (Some(own), Message::Vertex(vertex)) if vertex.header.author == own => {
                self.vertex(validators, to, vertex)
            }
            (Some(_), Message::PrePrepare { proposal, vote }) if self.equivocate => {
                self.proposal(to, proposal, vote)
            }
            (Some(_), Message::Vote(vote)) if self.equivocate => self.votes(to, vote),
            (_, other) => vec![other.clone()],
        }
    }

    /// The message that goes to `to` in place of an honest answer to a fetch.
    fn lie(&self, validators: &Validators, to: NodeId, answer: Message) -> Option<Message> {
        if self.withhold && self.is_victim(validators, to) {
            return None;
        }
        Some(if self.lie_catch_up { self.altered(answer) } else { answer })
    }

    fn altered(&self, answer: Message) -> Message {
        let lie = self.lies.fetch_add(1, Ordering::Relaxed);
        match answer {
            Message::Records { epoch, mut records, mut proof } => {
                match (lie % 4, &mut proof) {
                    (0, _) => records.iter_mut().for_each(|record| {
                        record.vertices.push(Hash::of_bytes(&lie.to_le_bytes()))
                    }),
                    (1, _) => records.iter_mut().for_each(|record| record.proposal.time_ms += 1),
                    (_, Proof::Commit(certificate)) => {
                        certificate.digest = Hash::of_bytes(&lie.to_le_bytes())
                    }
                    (_, Proof::Checkpoint(certificate)) => {
                        certificate.state.chain_hash = Hash::of_bytes(&lie.to_le_bytes())
                    }
                }
                Message::Records { epoch, records, proof }
            }
            Message::Ranges { epoch, mut ranges } => {
                let records = ranges.iter_mut().flat_map(|range| &mut range.records);
                records.for_each(|record| record.proposal.time_ms += 1);
                Message::Ranges { epoch, ranges }
            }
            Message::Vertices(mut vertices) => {
                let payloads = vertices.iter_mut().flat_map(|vertex| &mut vertex.payloads);
                payloads.for_each(|payload| payload.valid_until_ms ^= 1);
                Message::Vertices(vertices)
            }
            Message::Fetched(vertex) => {
                let mut vertex = Arc::unwrap_or_clone(vertex);
                match vertex.payloads.iter_mut().find_map(|payload| payload.data.first_mut()) {
                    Some(byte) => *byte ^= 1,
                    None => vertex.header.timestamp_ms += 1,
                }
                Message::Fetched(Arc::new(vertex))
            }
            Message::Stable(certificate) => {
                let mut certificate = Arc::unwrap_or_clone(certificate);
                certificate.state.chain_hash = Hash::of_bytes(&lie.to_le_bytes());
                Message::Stable(Arc::new(certificate))
            }
            other => other,
        }
    }

    /// The peer that sees nothing of this node's lane: the one after it.
    fn is_victim(&self, validators: &Validators, to: NodeId) -> bool {
        let own = validators
            .by_key(self.signer.public_key())
            .and_then(|member| validators.position(member.id));
        let next = own.and_then(|position| {
            validators.id_at((position + 1) % validators.members.len().max(1))
        });
        next == Some(to)
    }

    fn vertex(&self, validators: &Validators, to: NodeId, vertex: &Arc<Vertex>) -> Vec<Message> {
        if self.withhold && self.is_victim(validators, to) {
            return Vec::new();
        }
        if !self.equivocate || to.0.is_multiple_of(2) {
            return vec![Message::Vertex(Arc::clone(vertex))];
        }
        let header = &vertex.header;
        let Some(below) = header.height.0.checked_sub(1) else { return Vec::new() };
        let previous = Tip { height: cretoai_types::Height(below), id: header.parent };
        let payload = Payload {
            key: [0xba; 16],
            valid_until_ms: header.timestamp_ms + 20_000,
            topic: None,
            data: b"the other branch".to_vec(),
        };
        let domain = Domain { chain_id: self.chain_id, epoch: header.epoch };
        let links = header.links.clone();
        let fork = CheckedVertex::seal(
            &domain,
            &*self.signer,
            header.author,
            previous,
            links,
            header.timestamp_ms,
            vec![payload],
            Vec::new(),
        );
        vec![Message::Vertex(Arc::new(fork.vertex().clone()))]
    }

    fn proposal(&self, to: NodeId, proposal: &Proposal, vote: &Vote) -> Vec<Message> {
        let Ballot { epoch, view, sequence, digest, .. } = vote.ballot;
        let mut other = proposal.clone();
        other.time_ms += 1;
        let twin = other.digest(&Domain { chain_id: self.chain_id, epoch });
        *lock(&self.twins) = Some(Twins { view, sequence, even: digest, odd: twin });
        let told = if to.0.is_multiple_of(2) {
            Message::PrePrepare { proposal: proposal.clone(), vote: vote.clone() }
        } else {
            Message::PrePrepare {
                proposal: other,
                vote: self.signed(Ballot { digest: twin, ..vote.ballot }),
            }
        };
        // The COMMITs follow at once, because the attacker's engine will see no quorum for either
        // proposal.
        let commit = self.signed(Ballot { phase: Phase::Commit, ..vote.ballot });
        std::iter::once(told).chain(self.votes(to, &commit)).collect()
    }

    /// Commits both of two proposals to every peer, first the one that the peer knows.
    fn votes(&self, to: NodeId, vote: &Vote) -> Vec<Message> {
        let twins = *lock(&self.twins);
        let here = |twins: &Twins| {
            (twins.view, twins.sequence) == (vote.ballot.view, vote.ballot.sequence)
        };
        match twins.filter(here) {
            Some(Twins { even, odd, .. }) if vote.ballot.phase == Phase::Commit => {
                let digests = if to.0.is_multiple_of(2) { [even, odd] } else { [odd, even] };
                digests
                    .map(|digest| Message::Vote(self.signed(Ballot { digest, ..vote.ballot })))
                    .to_vec()
            }
            _ => vec![Message::Vote(vote.clone())],
        }
    }

    fn signed(&self, ballot: Ballot) -> Vote {
        Vote { ballot, signature: self.signer.sign(&ballot.signing_message(self.chain_id)) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_control::keys::MlDsa87;
    use cretoai_types::{
        AdminPolicy, Epoch, Evidence, FaultModel, Height, Member, OffenceKind, PROTOCOL,
        Parameters, SignedHeader,
    };

    const CHAIN: Hash = Hash([7; 32]);

    fn setting(words: &str) -> (Attack, Validators) {
        let keys: Vec<SecretKey> =
            (1..=4).map(|n| SecretKey::from_seed(&[n; 32]).unwrap()).collect();
        let member = |(id, key): (u32, &SecretKey)| Member {
            id: NodeId(id),
            name: format!("node-{id}"),
            key: key.public_key().clone(),
            since: Epoch(0),
        };
        let validators = Validators {
            epoch: Epoch(0),
            members: (0..).zip(&keys).map(member).collect(),
            next_id: NodeId(4),
            admins: AdminPolicy::one(keys[0].public_key().clone()),
            fault_model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            protocol: PROTOCOL,
            first: 0,
        };
        (Attack::of(words, Arc::new(keys[0].clone()), CHAIN).unwrap(), validators)
    }

    fn sealed(attack: &Attack) -> Arc<Vertex> {
        let domain = Domain { chain_id: CHAIN, epoch: Epoch(0) };
        let vertex = CheckedVertex::seal(
            &domain,
            &*attack.signer,
            NodeId(0),
            Tip::default(),
            vec![],
            1_000,
            vec![],
            vec![],
        );
        Arc::new(vertex.vertex().clone())
    }

    #[test]
    fn what_it_signs_for_odd_and_even_peers_is_evidence_against_it() {
        let (attack, validators) = setting("equivocate");
        let vertex = sealed(&attack);
        let shown = |to| match attack
            .tamper(&validators, NodeId(to), &Message::Vertex(Arc::clone(&vertex)))
            .pop()
        {
            Some(Message::Vertex(vertex)) => {
                SignedHeader { header: vertex.header.clone(), signature: vertex.signature.clone() }
            }
            other => panic!("{other:?}"),
        };
        let fork = Evidence::Fork(Box::new(shown(1)), Box::new(shown(2)));
        assert_eq!(fork.offence().unwrap().kind, OffenceKind::Fork(Height(1)));
        assert!(fork.is_signed(CHAIN, &validators, &MlDsa87));

        let proposal = Proposal {
            sequence: Sequence(1),
            prev: CHAIN,
            time_ms: 1_000,
            origin_view: View(0),
            cut: vec![Tip::default(); 4],
        };
        let digest = proposal.digest(&Domain { chain_id: CHAIN, epoch: Epoch(0) });
        let ballot = Ballot {
            epoch: Epoch(0),
            phase: Phase::PrePrepare,
            view: View(0),
            sequence: Sequence(1),
            digest,
            voter: NodeId(0),
        };
        let message = Message::PrePrepare { proposal, vote: attack.signed(ballot) };
        let told = |to| match attack.tamper(&validators, NodeId(to), &message).into_iter().next() {
            Some(Message::PrePrepare { vote, .. }) => vote,
            other => panic!("{other:?}"),
        };
        assert_eq!(
            attack.tamper(&validators, NodeId(1), &message).len(),
            3,
            "with a COMMIT of both"
        );
        let proposals = Evidence::Votes(told(1), told(2));
        assert!(proposals.is_signed(CHAIN, &validators, &MlDsa87), "{:?}", proposals.offence());
        let commit = Message::Vote(attack.signed(Ballot { phase: Phase::Commit, ..ballot }));
        match attack.tamper(&validators, NodeId(1), &commit).as_slice() {
            [Message::Vote(a), Message::Vote(b)] => {
                assert!(Evidence::Votes(a.clone(), b.clone()).is_signed(
                    CHAIN,
                    &validators,
                    &MlDsa87
                ));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn it_withholds_from_one_peer_and_lies_to_all() {
        let (attack, validators) = setting("withhold");
        let message = Message::Vertex(sealed(&attack));
        let shown = |to| attack.tamper(&validators, NodeId(to), &message).len();
        assert_eq!([shown(1), shown(2), shown(3)], [0, 1, 1]);
        let (liar, _) = setting("lie-catch-up");
        let honest = Message::Fetched(sealed(&liar));
        assert_ne!(liar.lie(&validators, NodeId(2), honest.clone()), Some(honest));
        assert!(
            Attack::of("equivocates", Arc::new(SecretKey::from_seed(&[1; 32]).unwrap()), CHAIN)
                .is_err()
        );
    }
}
