//! A deterministic chain of four validators. Its signatures are hashes of full size, so they are
//! cheap and do not compress.

use cretoai_archive::{BlockVersion, ChainProof, Frame, Lineage, Replay, Writer};
use cretoai_types::{
    AdminPolicy, CheckedVertex, CheckpointCertificate, CheckpointState, CompactVertex, Domain,
    Epoch, EpochStep, Genesis, GenesisMember, Hash, Link, NodeId, Outcome, Payload, Proposal,
    PublicKey, Record, Sequence, Signature, SignedGenesis, Signer, Tip, Topic, Validators,
    Verifier, View, outcome_leaves, outcomes_root,
};
use std::sync::Arc;

pub struct Random(blake3::OutputReader);

impl Random {
    pub fn new(seed: &[u8]) -> Self {
        Self(blake3::Hasher::new().update(seed).finalize_xof())
    }

    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        self.bytes(N).try_into().unwrap()
    }

    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.fill(&mut bytes);
        bytes
    }

    pub fn below(&mut self, limit: usize) -> usize {
        (u64::from_le_bytes(self.array()) % limit as u64) as usize
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }
}

pub struct Key(PublicKey);

pub fn key(number: u8) -> Key {
    Key(PublicKey::from([number; PublicKey::SIZE]))
}

fn signature(key: &PublicKey, message: &[u8]) -> Signature {
    let seed = [&key.as_bytes()[..1], message].concat();
    Signature::from(Random::new(&seed).array::<{ Signature::SIZE }>())
}

impl Signer for Key {
    fn public_key(&self) -> &PublicKey {
        &self.0
    }

    fn sign(&self, message: &[u8]) -> Signature {
        signature(&self.0, message)
    }
}

pub struct Check;

impl Verifier for Check {
    fn verify(&self, key: &PublicKey, message: &[u8], signed: &Signature) -> bool {
        signature(key, message) == *signed
    }
}

pub struct Chain {
    pub domain: Domain,
    pub lineage: Lineage,
    pub frames: Vec<(Domain, Frame)>,
    pub random: Random,
    pub sequence: Sequence,
    pub chain_hash: Hash,
    pub validators: Validators,
    pub topic: Option<Topic>,
    /// How long new payloads are valid.
    pub validity_ms: u64,
    time_ms: u64,
    tips: Vec<Tip>,
}

impl Chain {
    pub fn new() -> Self {
        let member = |number: u8| {
            let name = format!("m-{number}");
            let proof = key(number).sign(&Genesis::possession_message("test", &name));
            GenesisMember { name, key: key(number).0, proof }
        };
        let (time_ms, admins) = (1_790_000_000_000, AdminPolicy::one(key(9).0));
        let genesis = Genesis::new("test", admins, (0..4).map(member).collect(), time_ms);
        let (chain_id, validators) = (genesis.chain_id(), genesis.validators());
        let genesis = SignedGenesis::sign(genesis, &[&key(9)]);
        Self {
            domain: Domain { chain_id, epoch: Epoch(0) },
            lineage: Lineage(vec![ChainProof { genesis, epochs: vec![], checkpoint: None }]),
            frames: Vec::new(),
            random: Random::new(b"chain"),
            sequence: Sequence(0),
            chain_hash: chain_id,
            validators,
            topic: None,
            validity_ms: 120_000,
            time_ms,
            tips: vec![Tip::default(); 4],
        }
    }

    /// An access log line of about 290 bytes.
    pub fn line(&mut self) -> Vec<u8> {
        let (random, ms) = (&mut self.random, self.time_ms);
        format!(
            "{{\"timestamp\":\"2026-09-21T{:02}:{:02}:{:02}.{:03}Z\",\"level\":\"{}\",\
             \"service\":\"{}\",\"trace_id\":\"{:032x}\",\"user\":\"user-{}\",\"method\":\"{}\",\
             \"path\":\"/api/v1/{}/{}\",\"status\":{},\"duration_ms\":{},\
             \"client_ip\":\"10.0.{}.{}\",\"message\":\"request completed\"}}",
            ms / 3_600_000 % 24,
            ms / 60_000 % 60,
            ms / 1_000 % 60,
            ms % 1_000,
            random.pick(&["info", "info", "info", "warn"]),
            random.pick(&["checkout-service", "billing-service", "identity-service"]),
            u128::from_le_bytes(random.array()),
            random.below(100_000),
            random.pick(&["GET", "POST", "PUT"]),
            random.pick(&["orders", "invoices", "sessions"]),
            random.below(1_000_000),
            random.pick(&["200", "200", "201", "404"]),
            random.below(900),
            random.below(256),
            random.below(256),
        )
        .into_bytes()
    }

    /// Decides a record with these vertices, each in a random lane.
    pub fn decide(&mut self, vertices: Vec<Vec<Vec<u8>>>, signed: bool) {
        self.time_ms += 20 + self.random.below(160) as u64;
        let mut ordered = Vec::new();
        for data in vertices {
            let lane = self.random.below(4);
            let sealed_ms = self.time_ms - self.random.below(4) as u64;
            let payload = |data| Payload {
                key: self.random.array(),
                valid_until_ms: sealed_ms + self.validity_ms - self.random.below(3) as u64,
                topic: self.topic.clone(),
                data,
            };
            let payloads: Vec<_> = data.into_iter().map(payload).collect();
            let outcomes = vec![Outcome::Executed; payloads.len()];
            let links =
                (0..).zip(&self.tips).map(|(id, tip)| Link { author: NodeId(id), tip: *tip });
            let author = NodeId(lane as u32);
            let links = links.filter(|it| it.author != author && it.tip.height.0 > 0).collect();
            let (signer, parent) = (key(lane as u8), self.tips[lane]);
            let vertex = CheckedVertex::seal(
                &self.domain,
                &signer,
                author,
                parent,
                links,
                sealed_ms,
                payloads,
                vec![],
            );
            self.tips[lane] = vertex.tip();
            ordered.push((vertex, outcomes));
        }
        self.sequence = self.sequence.next();
        let proposal = Proposal {
            sequence: self.sequence,
            prev: self.chain_hash,
            time_ms: self.time_ms,
            origin_view: View(0),
            cut: self.tips.clone(),
        };
        let leaves = outcome_leaves(ordered.iter().map(|(vertex, it)| (vertex, it.as_slice())));
        let vertices = ordered.iter().map(|(vertex, _)| vertex.id()).collect();
        let record = Record { proposal, vertices, outcomes: outcomes_root(&leaves) };
        self.chain_hash = record.chain_hash(&self.domain);
        self.frames.push((self.domain, Frame::Record(record)));
        for (vertex, outcomes) in ordered {
            let vertex = CompactVertex::from(vertex.vertex().clone());
            let vertex = if signed { vertex } else { vertex.unsigned() };
            self.frames.push((self.domain, Frame::of_vertex(vertex, outcomes)));
        }
    }

    /// Decides records of one log line each, with a checkpoint every 64 records.
    pub fn log(&mut self, records: usize) {
        for _ in 0..records {
            let line = self.line();
            self.decide(vec![vec![line]], false);
            if self.sequence.0.is_multiple_of(64) {
                self.certify(None);
            }
        }
    }

    pub fn certify(&mut self, successor: Option<Hash>) -> CheckpointCertificate {
        let state = CheckpointState {
            epoch: self.domain.epoch,
            sequence: self.sequence,
            chain_hash: self.chain_hash,
            tips: self.tips.clone(),
            root: Hash(self.random.array()),
            successor,
        };
        let message = state.signing_message(self.domain.chain_id);
        let signatures = (0..3).map(|id| (NodeId(id.into()), key(id).sign(&message))).collect();
        let certificate = CheckpointCertificate { state, signatures };
        self.frames.push((self.domain, Frame::Checkpoint(Box::new(certificate.clone()))));
        self.lineage.0[0].checkpoint = Some(certificate.clone());
        certificate
    }

    /// Ends the epoch with the last record.
    pub fn end_epoch(&mut self) {
        self.validators.epoch = self.validators.epoch.next();
        let certificate = self.certify(Some(self.validators.hash()));
        let step = EpochStep { certificate, validators: self.validators.clone() };
        self.lineage.0[0].epochs.push(step);
        self.domain.epoch = self.validators.epoch;
    }

    pub fn replay(&self) -> Replay {
        Replay::begin(&self.lineage, self.domain.chain_id, Arc::new(Check)).unwrap()
    }

    pub fn segment(&self) -> Vec<u8> {
        self.segment_in(BlockVersion::V1)
    }

    pub fn segment_in(&self, version: BlockVersion) -> Vec<u8> {
        let mut writer = Writer::with_version(Vec::new(), version);
        for (domain, frame) in &self.frames {
            writer.push(*domain, frame.clone()).unwrap();
        }
        writer.finish().unwrap().0
    }

    /// The frames of the records `first..=last`.
    pub fn frames_of(&self, first: u64, last: u64) -> Vec<Frame> {
        let mut sequence = 0;
        let frames = self.frames.iter().map(|(_, frame)| frame).filter(|frame| {
            if let Frame::Record(record) = frame {
                sequence = record.proposal.sequence.0;
            }
            (first..=last).contains(&sequence)
        });
        frames.cloned().collect()
    }
}

/// Two epochs with every shape of record: empty, small, signed, and one that spans blocks.
pub fn mixed() -> Chain {
    let mut chain = Chain::new();
    chain.log(70);
    chain.decide(vec![], false);
    let large = (0..5).map(|_| vec![chain.random.bytes(50_000); 2]).collect();
    chain.decide(large, false);
    let several = (0..6).map(|count| (0..count * 3).map(|_| chain.line()).collect()).collect();
    chain.decide(several, true);
    chain.end_epoch();
    chain.log(60);
    chain.certify(None);
    chain
}
