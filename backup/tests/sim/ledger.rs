//! The true ledger: certified records of a chain with one validator, and of its ancestors.

use aws_lc_rs::{
    encoding::AsRawBytes,
    signature::{KeyPair, ML_DSA_87_SIGNING, PqdsaKeyPair},
};
use cretoai_archive::{BlockEncoder, BlockVersion, ChainProof, Frame, Lineage, Tail, TailRecord};
use cretoai_erasure::{Order, SignedOrder};
use cretoai_mldsa::{ExpandedKey, SECRET_KEY};
use cretoai_types::{
    AdminPolicy, Certificate, CheckedVertex, CheckpointCertificate, CheckpointState, Domain, Epoch,
    EpochStep, Genesis, GenesisMember, Hash, NodeId, Origin, Outcome, Payload, Phase, Proposal,
    PublicKey, Record, Sequence, Signature, SignedGenesis, Signer, Tip, Version, View,
    outcome_leaves, outcomes_root,
};
use std::{collections::BTreeMap, sync::LazyLock};

/// The content of every event.
pub const EVENT: &[u8] = b"an event";

/// An epoch ends at each checkpoint whose sequence is a multiple of this.
const EPOCH_RECORDS: u64 = 5;

static VALIDATOR: LazyLock<Key> = LazyLock::new(|| Key::new(1));
/// The key of the validator in odd epochs.
static SUCCESSOR: LazyLock<Key> = LazyLock::new(|| Key::new(3));
static ADMIN: LazyLock<Key> = LazyLock::new(|| Key::new(2));

/// Signs deterministically. Objects are named by their hash, so hedged signatures would change the
/// order of listings from run to run.
struct Key {
    public: PublicKey,
    expanded: ExpandedKey,
    secret: [u8; SECRET_KEY],
}

impl Key {
    fn new(seed: u8) -> Self {
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, &[seed; 32]).unwrap();
        let public: &[u8] = pair.public_key().as_ref();
        Self {
            public: PublicKey::from_slice(public).unwrap(),
            expanded: ExpandedKey::new(public.try_into().unwrap()),
            secret: pair.private_key().as_raw_bytes().unwrap().as_ref().try_into().unwrap(),
        }
    }
}

impl Signer for Key {
    fn public_key(&self) -> &PublicKey {
        &self.public
    }

    fn sign(&self, message: &[u8]) -> Signature {
        self.expanded.sign_deterministic(&self.secret, message).unwrap().into()
    }
}

fn validator_key(epoch: Epoch) -> &'static Key {
    if epoch.0.is_multiple_of(2) { &VALIDATOR } else { &SUCCESSOR }
}

#[derive(Clone)]
pub struct Entry {
    pub record: Record,
    pub chain_hash: Hash,
    pub certificate: Option<CheckpointCertificate>,
    pub is_event: bool,
    domain: Domain,
    vertex: Frame,
}

#[derive(Clone)]
pub struct Ledger {
    pub chain_id: Hash,
    pub has_epochs: bool,
    genesis: SignedGenesis,
    epochs: Vec<EpochStep>,
    ancestors: Vec<ChainProof>,
    tip: Tip,
    entries: Vec<Entry>,
    /// The encoded blocks from a sequence to the next certificate, and their last sequence.
    encoded: BTreeMap<u64, (Vec<u8>, u64)>,
}

impl Ledger {
    pub fn new(now_ms: u64, protocol: u32) -> Self {
        let proof = VALIDATOR.sign(&Genesis::possession_message("sim", "a"));
        let member = GenesisMember { name: "a".into(), key: VALIDATOR.public.clone(), proof };
        let admins = AdminPolicy::one(ADMIN.public.clone());
        let genesis = Genesis { protocol, ..Genesis::new("sim", admins, vec![member], now_ms) };
        Self {
            chain_id: genesis.chain_id(),
            genesis: SignedGenesis::sign(genesis, &[&*ADMIN]),
            has_epochs: false,
            epochs: Vec::new(),
            ancestors: Vec::new(),
            tip: Tip::default(),
            entries: Vec::new(),
            encoded: BTreeMap::new(),
        }
    }

    pub const fn protocol(&self) -> u32 {
        self.genesis.genesis.protocol
    }

    pub fn end(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The last sequence of the ancestors.
    pub fn opening(&self) -> u64 {
        self.genesis.genesis.opening().0
    }

    pub fn get(&self, sequence: u64) -> Option<&Entry> {
        self.entries.get(sequence.checked_sub(1)? as usize)
    }

    pub fn contains(&self, record: &Record) -> bool {
        self.get(record.proposal.sequence.0).is_some_and(|entry| entry.record == *record)
    }

    /// The sequences in `first..=last` that have a certificate.
    pub fn checkpoints(&self, first: u64, last: u64) -> Vec<u64> {
        let is_certified = |entry: &Entry| entry.certificate.is_some();
        (first..=last).filter(|sequence| self.get(*sequence).is_some_and(is_certified)).collect()
    }

    /// Returns the time of the next record. It is rounded down to the hour, because each request
    /// takes time. One more request in the product would otherwise change all later hashes, and
    /// with them the objects that a seed damages.
    pub fn next_time_ms(&self, now_ms: u64) -> u64 {
        let next = self.entries.last().map_or(0, |entry| entry.record.proposal.time_ms + 1);
        next.max(now_ms - now_ms % 3_600_000)
    }

    /// Appends `count` records with one payload each, and certifies the last.
    pub fn append(&mut self, count: u64, topic: &str, data: &[u8], now_ms: u64) {
        let epoch = Epoch(self.epochs.len() as u64);
        let (domain, signer) = (Domain { chain_id: self.chain_id, epoch }, validator_key(epoch));
        for _ in 0..count {
            let sequence = Sequence(self.end() + 1);
            let previous =
                self.entries.last().filter(|entry| entry.domain.chain_id == self.chain_id);
            let time_ms = self.next_time_ms(now_ms);
            let prev = previous.map_or(self.chain_id, |entry| entry.chain_hash);
            let payloads = vec![Payload {
                key: u128::from(sequence.0).to_le_bytes(),
                valid_until_ms: time_ms,
                topic: Some(topic.parse().unwrap()),
                data: data.to_vec(),
            }];
            let (lane, tip) = (NodeId(0), self.tip);
            let sealed =
                CheckedVertex::seal(&domain, signer, lane, tip, vec![], time_ms, payloads, vec![]);
            self.tip = sealed.tip();
            let (outcomes, cut) = (vec![Outcome::Executed], vec![self.tip]);
            let record = Record {
                proposal: Proposal { sequence, prev, time_ms, origin_view: View(0), cut },
                vertices: vec![sealed.id()],
                outcomes: outcomes_root(&outcome_leaves([(&sealed, outcomes.as_slice())])),
            };
            // Segments keep no signatures of vertices.
            let ordered =
                cretoai_archive::OrderedVertex { vertex: sealed.vertex().clone(), outcomes };
            let (mut vertex, outcomes) = Frame::Vertex(Box::new(ordered)).into_vertex().unwrap();
            vertex.signature = None;
            let (vertex, chain_hash) =
                (Frame::of_vertex(vertex, outcomes), record.chain_hash(&domain));
            self.entries.push(Entry {
                record,
                chain_hash,
                certificate: None,
                is_event: data.windows(EVENT.len()).any(|bytes| bytes == EVENT),
                domain,
                vertex,
            });
        }
        let next = (self.has_epochs && self.end().is_multiple_of(EPOCH_RECORDS)).then(|| {
            let mut next = self.genesis.genesis.validators();
            next.epoch = Epoch(epoch.0 + 1);
            next.members[0].key = validator_key(next.epoch).public.clone();
            next
        });
        let last = self.entries.last_mut().unwrap();
        let state = CheckpointState {
            epoch: domain.epoch,
            sequence: last.record.proposal.sequence,
            chain_hash: last.chain_hash,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: next.as_ref().map(|next| next.hash()),
        };
        let signatures = vec![(NodeId(0), signer.sign(&state.signing_message(self.chain_id)))];
        let certificate =
            last.certificate.insert(CheckpointCertificate { state, signatures }).clone();
        self.epochs.extend(next.map(|validators| EpochStep { certificate, validators }));
    }

    /// Returns two further records that have commit certificates, and no checkpoint.
    pub fn tail(&self) -> Tail {
        let (mut longer, first) = (self.clone(), self.genesis.genesis.validators());
        longer.append(2, "audit", EVENT, 0);
        let records = longer.entries[self.entries.len()..].iter().map(|entry| {
            let (proposal, epoch) = (entry.record.proposal.clone(), entry.domain.epoch);
            let (sequence, digest) = (proposal.sequence, proposal.digest(&entry.domain));
            let mut certificate = Certificate {
                epoch,
                phase: Phase::Commit,
                view: View(0),
                sequence,
                digest,
                votes: vec![],
            };
            let message = certificate.ballot(NodeId(0), NodeId(0)).signing_message(self.chain_id);
            certificate.votes.push((NodeId(0), validator_key(epoch).sign(&message)));
            let vertices = Vec::from_iter(entry.vertex.clone().into_vertex());
            TailRecord { proposal, vertices, certificate: Some(certificate) }
        });
        Tail {
            version: Version,
            chain_id: self.chain_id,
            executed: Sequence(longer.end()),
            validators: self.epochs.last().map_or(first, |step| step.validators.clone()),
            records: records.collect(),
        }
    }

    pub fn encode_order(&self, order: Order, is_signed: bool) -> Vec<u8> {
        let signatures =
            Vec::from_iter(is_signed.then(|| (0, ADMIN.sign(&order.message(self.chain_id)))));
        SignedOrder { chain_id: self.chain_id, order, signatures }.encode()
    }

    /// The certificates of a node whose newest checkpoint is `end`.
    pub fn lineage(&self, end: u64) -> Lineage {
        Lineage(self.ancestors.iter().cloned().chain([self.proof(end)]).collect())
    }

    /// The certificates of the running chain up to the checkpoint `end`.
    pub fn proof(&self, end: u64) -> ChainProof {
        let checkpoint =
            self.get(end).unwrap().certificate.clone().filter(|_| end > self.opening());
        let ended = self.epochs.iter().filter(|step| step.certificate.state.sequence.0 < end);
        ChainProof { genesis: self.genesis.clone(), epochs: ended.cloned().collect(), checkpoint }
    }

    /// Returns the blocks from `first` to the next certificate, and the sequence of that.
    pub fn blocks(&mut self, first: u64) -> &(Vec<u8>, u64) {
        // A raised node serves both versions until it has converted its segments.
        let protocol = if first.is_multiple_of(3) { 2 } else { self.protocol() };
        let version = BlockVersion::of_protocol(protocol);
        self.encoded.entry(first).or_insert_with(|| {
            let (mut encoder, mut blocks, mut last) = (BlockEncoder::new(version), Vec::new(), 0);
            for entry in &self.entries[first as usize - 1..] {
                let certificate = entry.certificate.clone().map(Box::new).map(Frame::Checkpoint);
                let frames = [Frame::Record(entry.record.clone()), entry.vertex.clone()];
                for frame in frames.into_iter().chain(certificate) {
                    blocks.extend(encoder.push(entry.domain, frame).unwrap());
                }
                last = entry.record.proposal.sequence.0;
                if entry.certificate.is_some() {
                    break;
                }
            }
            blocks.extend(encoder.flush().unwrap());
            (blocks.iter().map(|block| block.as_bytes()).collect::<Vec<_>>().concat(), last)
        })
    }

    /// Discards the records after the checkpoint `end`, and continues as a new chain.
    pub fn restore(&mut self, end: u64, now_ms: u64) {
        let (proof, now_ms) = (self.proof(end), self.next_time_ms(now_ms));
        let checkpoint = proof.checkpoint.clone().unwrap();
        let origin = Some(Origin { chain_id: self.chain_id, checkpoint, time_ms: now_ms });
        let genesis = Genesis { origin, created_ms: now_ms, ..self.genesis.genesis.clone() };
        self.ancestors.push(proof);
        (self.chain_id, self.tip) = (genesis.chain_id(), Tip::default());
        self.genesis = SignedGenesis::sign(genesis, &[&*ADMIN]);
        self.entries.truncate(end as usize);
        self.encoded.clear();
        self.epochs.clear();
    }
}
