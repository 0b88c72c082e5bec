//! A chain with one validator that serves its own archive. A clone that grows differently is a
//! fork.

use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{ChainProof, Frame, Lineage, OrderedVertex};
use cretoai_backup::{
    BackupError,
    create::{ArchiveSource, Created, Subject, create},
    repository::Repository,
    verify::verify,
};
use cretoai_control::{client::ControlError, keys::SecretKey};
use cretoai_types::{
    AdminPolicy, CheckedVertex, CheckpointCertificate, CheckpointState, Domain, Epoch, EpochPin,
    EpochStep, Genesis, GenesisMember, Hash, NodeId, Outcome, Payload, Proposal, Record, Sequence,
    SignedGenesis, Tip, Validators, View, encode, outcome_leaves, outcomes_root,
};
use jiff::{SignedDuration, Timestamp};
use std::sync::{
    LazyLock,
    atomic::{AtomicI64, Ordering},
};

const RECORDS_PER_SEGMENT: usize = 2;

#[derive(Clone)]
pub struct Chain {
    pub id: Hash,
    pub hash: Hash,
    /// The first record that the node has not pruned.
    pub first: u64,
    key: SecretKey,
    validators: Validators,
    tip: Tip,
    proof: ChainProof,
    records: Vec<Vec<u8>>,
}

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

impl Chain {
    /// An empty chain. Every call returns one with the same ID.
    pub fn new() -> Self {
        static EMPTY: LazyLock<Chain> = LazyLock::new(Chain::bootstrap);
        EMPTY.clone()
    }

    fn bootstrap() -> Self {
        let (key, admin) = (key(1), key(9));
        let proof = key.sign(&Genesis::possession_message("test", "a"));
        let member = GenesisMember { name: "a".into(), key: key.public_key().clone(), proof };
        let admins = AdminPolicy::one(admin.public_key().clone());
        let genesis = Genesis::new("test", admins, vec![member], 1_000);
        let (id, validators) = (genesis.chain_id(), genesis.validators());
        let genesis = SignedGenesis::sign(genesis, &[&admin]);
        let proof = ChainProof { genesis, epochs: Vec::new(), checkpoint: None };
        let (tip, records) = (Tip::default(), Vec::new());
        Self { id, hash: id, first: 1, key, validators, tip, proof, records }
    }

    pub fn pin(&self) -> EpochPin {
        EpochPin::of(&self.validators)
    }

    /// Appends records with one payload of `content` each, and signs a checkpoint.
    pub fn grow(&mut self, records: u64, content: u8) -> &mut Self {
        let domain = Domain { chain_id: self.id, epoch: self.validators.epoch };
        for _ in 0..records {
            let sequence = Sequence(self.records.len() as u64 + 1);
            let (key, data) = ([content; 16], vec![content; 100]);
            let payloads = vec![Payload { key, valid_until_ms: sequence.0, topic: None, data }];
            let (author, tip) = (NodeId(0), self.tip);
            let vertex =
                CheckedVertex::seal(&domain, &self.key, author, tip, vec![], 1, payloads, vec![]);
            self.tip = vertex.tip();
            let outcomes = vec![Outcome::Executed];
            let leaves = outcome_leaves([(&vertex, outcomes.as_slice())]);
            let proposal = Proposal {
                sequence,
                prev: self.hash,
                time_ms: 1_000 + sequence.0,
                origin_view: View(0),
                cut: vec![self.tip],
            };
            let vertices = vec![vertex.id()];
            let record = Record { proposal, vertices, outcomes: outcomes_root(&leaves) };
            self.hash = record.chain_hash(&domain);
            let vertex = Box::new(OrderedVertex { vertex: vertex.vertex().clone(), outcomes });
            let frames = [Frame::Record(record), Frame::Vertex(vertex)];
            self.records.push(frames.iter().flat_map(Frame::to_bytes).collect());
        }
        self.proof.checkpoint = Some(self.checkpoint(None));
        self
    }

    /// Ends the epoch, and replaces the validator's key.
    pub fn rotate(&mut self, seed: u8) -> &mut Self {
        self.grow(1, 0);
        let mut next = self.validators.clone();
        next.epoch = Epoch(next.epoch.0 + 1);
        next.members[0].key = key(seed).public_key().clone();
        let certificate = self.checkpoint(Some(next.hash()));
        self.proof.epochs.push(EpochStep { certificate, validators: next.clone() });
        (self.key, self.validators) = (key(seed), next);
        self.grow(1, 0)
    }

    fn checkpoint(&self, successor: Option<Hash>) -> CheckpointCertificate {
        let state = CheckpointState {
            epoch: self.validators.epoch,
            sequence: Sequence(self.records.len() as u64),
            chain_hash: self.hash,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor,
        };
        let signature = self.key.sign(&state.signing_message(self.id));
        CheckpointCertificate { state, signatures: vec![(NodeId(0), signature)] }
    }

    pub async fn backup(&self, to: &Repository, cluster: &str) -> Result<Created, BackupError> {
        // IDs sort by their time in milliseconds.
        static TICK: AtomicI64 = AtomicI64::new(-60_000);
        let tick = SignedDuration::from_millis(TICK.fetch_add(2, Ordering::Relaxed));
        let (cluster, node) = (cluster.to_owned(), "a".to_owned());
        let subject =
            Subject { chain_id: self.id, cluster, node, opened_at: Timestamp::now() + tick };
        create(self, to, subject).await
    }

    pub async fn verified_backup(&self, to: &Repository, cluster: &str) -> String {
        let id = self.backup(to, cluster).await.unwrap().id;
        verify(to, &id, None).await.unwrap();
        id
    }
}

#[async_trait]
impl ArchiveSource for Chain {
    async fn lineage(&self) -> Result<Bytes, ControlError> {
        Ok(encode(&Lineage(vec![self.proof.clone()])).into())
    }

    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        if from < self.first {
            return Err(ControlError::Refused {
                address: ([127, 0, 0, 1], 9000).into(),
                status: http::StatusCode::NOT_FOUND,
                code: "pruned".into(),
                message: "the record was pruned".into(),
            });
        }
        let records = self.records.iter().skip(from as usize - 1).take(RECORDS_PER_SEGMENT);
        Ok(records.flatten().copied().collect())
    }
}
