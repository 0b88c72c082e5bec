//! A chain with one validator that serves its own archive. A clone that grows differently is a
//! fork.

use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{
    BlockEncoder, ChainProof, Frame, Increment, Lineage, OrderedVertex, Tail, TailRecord,
};
use cretoai_backup::archiver::LiveSource;
use cretoai_bucket::{
    BackupError,
    commands::{
        create::{ArchiveSource, Created, Subject, create},
        verify::verify,
    },
    repository::Repository,
};
use cretoai_control::{archive::ArchiveInfo, client::ControlError, keys::SecretKey};
use cretoai_types::{
    AdminPolicy, Certificate, CheckedVertex, CheckpointCertificate, CheckpointState, Domain, Epoch,
    EpochPin, EpochStep, Genesis, GenesisMember, Hash, NodeId, Origin, Outcome, Payload, Phase,
    Proposal, Record, Sequence, SignedGenesis, Tip, Topic, Validators, Version, View, encode,
    outcome_leaves, outcomes_root,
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
    /// Whether the chain is at protocol 2, so that its archive is segment blocks.
    pub is_raised: bool,
    /// The most records in an object of blocks, which may then lack a certificate.
    pub object_records: usize,
    pub topic: Option<Topic>,
    /// Record n is n milliseconds later than this.
    pub start_ms: u64,
    /// What the node has after its checkpoint.
    pub tail: Option<Tail>,
    key: SecretKey,
    validators: Validators,
    tip: Tip,
    proof: ChainProof,
    ancestors: Vec<ChainProof>,
    records: Vec<(Domain, Vec<Frame>)>,
}

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

impl Chain {
    /// An empty chain. Every call returns one with the same ID.
    pub fn new() -> Self {
        static EMPTY: LazyLock<Chain> = LazyLock::new(|| Chain::bootstrap(1_000));
        EMPTY.clone()
    }

    /// An empty chain whose ID depends on `created_ms`.
    pub fn bootstrap(created_ms: u64) -> Self {
        let (key, admin) = (key(1), key(9));
        let proof = key.sign(&Genesis::possession_message("test", "a"));
        let member = GenesisMember { name: "a".into(), key: key.public_key().clone(), proof };
        let admins = AdminPolicy::one(admin.public_key().clone());
        let genesis = Genesis::new("test", admins, vec![member], created_ms);
        let (id, validators) = (genesis.chain_id(), genesis.validators());
        let genesis = SignedGenesis::sign(genesis, &[&admin]);
        let proof = ChainProof { genesis, epochs: Vec::new(), checkpoint: None };
        let (tip, records) = (Tip::default(), Vec::new());
        Self {
            id,
            hash: id,
            first: 1,
            is_raised: false,
            object_records: usize::MAX,
            topic: None,
            start_ms: 1_000,
            tail: None,
            key,
            validators,
            tip,
            proof,
            ancestors: Vec::new(),
            records,
        }
    }

    /// An empty chain at protocol 2.
    pub fn raised() -> Self {
        Self { is_raised: true, ..Self::new() }
    }

    /// A new chain that continues this one.
    pub fn restored(&self) -> Self {
        self.restored_at(self.genesis().created_ms)
    }

    /// As [`Self::restored`], with the time in its genesis.
    pub fn restored_at(&self, created_ms: u64) -> Self {
        let (mut genesis, checkpoint) = (self.genesis().clone(), self.checkpoint(None));
        genesis.created_ms = created_ms;
        genesis.origin = Some(Origin { chain_id: self.id, checkpoint, time_ms: 1_000 });
        let (id, validators) = (genesis.chain_id(), genesis.validators());
        let genesis = SignedGenesis::sign(genesis, &[&key(9)]);
        let proof = ChainProof { genesis, epochs: Vec::new(), checkpoint: None };
        let ancestors = self.ancestors.iter().chain([&self.proof]).cloned().collect();
        Self {
            id,
            hash: id,
            key: key(1),
            validators,
            tip: Tip::default(),
            proof,
            ancestors,
            tail: None,
            ..self.clone()
        }
    }

    pub fn genesis(&self) -> &Genesis {
        &self.proof.genesis.genesis
    }

    pub fn pin(&self) -> EpochPin {
        EpochPin::of(&self.validators)
    }

    /// Appends records with one payload of `content` each, and signs a checkpoint.
    pub fn grow(&mut self, records: u64, content: u8) -> &mut Self {
        self.append(records, &[content; 100])
    }

    pub fn append(&mut self, records: u64, data: &[u8]) -> &mut Self {
        for _ in 0..records {
            let (key, valid_until_ms) = ([data[0]; 16], self.records.len() as u64 + 1);
            let (topic, data) = (self.topic.clone(), data.to_vec());
            self.add_record(vec![vec![Payload { key, valid_until_ms, topic, data }]]);
        }
        self.certify()
    }

    /// Appends a record that has a vertex for each list of payloads.
    pub fn add_record(&mut self, lists: Vec<Vec<Payload>>) {
        let domain = Domain { chain_id: self.id, epoch: self.validators.epoch };
        let sequence = Sequence(self.records.len() as u64 + 1);
        let seal = |payloads: Vec<Payload>| {
            let (author, tip, outcomes) =
                (NodeId(0), self.tip, vec![Outcome::Executed; payloads.len()]);
            let vertex =
                CheckedVertex::seal(&domain, &self.key, author, tip, vec![], 1, payloads, vec![]);
            self.tip = vertex.tip();
            (vertex, outcomes)
        };
        let sealed: Vec<_> = lists.into_iter().map(seal).collect();
        let leaves = outcome_leaves(sealed.iter().map(|(vertex, own)| (vertex, own.as_slice())));
        let proposal = Proposal {
            sequence,
            prev: self.hash,
            time_ms: self.start_ms + sequence.0,
            origin_view: View(0),
            cut: vec![self.tip],
        };
        let vertices = sealed.iter().map(|(vertex, _)| vertex.id()).collect();
        let record = Record { proposal, vertices, outcomes: outcomes_root(&leaves) };
        self.hash = record.chain_hash(&domain);
        let frames = sealed.into_iter().map(|(vertex, outcomes)| {
            Frame::Vertex(Box::new(OrderedVertex { vertex: vertex.vertex().clone(), outcomes }))
        });
        self.records.push((domain, [Frame::Record(record)].into_iter().chain(frames).collect()));
    }

    /// Signs a checkpoint, which also ends an object.
    pub fn certify(&mut self) -> &mut Self {
        self.proof.checkpoint = Some(self.checkpoint(None));
        self.keep(self.checkpoint(None));
        self
    }

    /// Returns a node that has further records with commit certificates, and no checkpoint for them.
    #[allow(dead_code, reason = "the benchmark of scale does not need it")]
    pub fn survivor(&self, records: u64) -> Self {
        let later = self.clone().grow(records, 0).records.split_off(self.records.len());
        let executed = Sequence(self.records.len() as u64 + records);
        let records = later.into_iter().map(|(domain, frames)| {
            let Frame::Record(Record { proposal, .. }) = frames[0].clone() else { panic!() };
            let (epoch, sequence, digest) =
                (domain.epoch, proposal.sequence, proposal.digest(&domain));
            let mut certificate = Certificate {
                epoch,
                phase: Phase::Commit,
                view: View(0),
                sequence,
                digest,
                votes: vec![],
            };
            let message = certificate.ballot(NodeId(0), NodeId(0)).signing_message(self.id);
            certificate.votes.push((NodeId(0), self.key.sign(&message)));
            let vertices = frames.into_iter().filter_map(Frame::into_vertex).collect();
            TailRecord { proposal, vertices, certificate: Some(certificate) }
        });
        let (validators, records) = (self.validators.clone(), records.collect());
        let tail = Tail { version: Version, chain_id: self.id, executed, validators, records };
        Self { tail: Some(tail), ..self.clone() }
    }

    /// Raises the chain to protocol 3, in a new epoch.
    pub fn raise(&mut self) -> &mut Self {
        self.validators.protocol = 3;
        self.rotate(1)
    }

    /// Appends records that the node has pruned, without computing them.
    #[allow(dead_code, reason = "only the benchmark of scale needs it")]
    pub fn skip(&mut self, records: u64) -> &mut Self {
        let domain = Domain { chain_id: self.id, epoch: self.validators.epoch };
        self.records.resize(self.records.len() + records as usize, (domain, Vec::new()));
        self.first = self.records.len() as u64 + 1;
        self
    }

    /// Drops the certificate from the last record, as a node does with most of them.
    pub fn drop_certificate(&mut self) -> &mut Self {
        self.records.last_mut().unwrap().1.truncate(2);
        self
    }

    /// Keeps a certificate with the last record.
    fn keep(&mut self, certificate: CheckpointCertificate) {
        let frames = &mut self.records.last_mut().unwrap().1;
        frames.retain(|frame| !matches!(frame, Frame::Checkpoint(_)));
        frames.push(Frame::Checkpoint(Box::new(certificate)));
    }

    fn check_kept(&self, from: u64) -> Result<(), ControlError> {
        if from >= self.first {
            return Ok(());
        }
        Err(ControlError::Refused {
            address: ([127, 0, 0, 1], 9000).into(),
            status: http::StatusCode::NOT_FOUND,
            code: "pruned".into(),
            message: "the record was pruned".into(),
        })
    }

    /// Blocks without vertex signatures, from a record up to the next certificate.
    fn encode_blocks(&self, from: u64) -> Vec<u8> {
        let (mut encoder, mut blocks) = (BlockEncoder::default(), Vec::new());
        for (domain, frames) in
            self.records.iter().skip(from as usize - 1).take(self.object_records)
        {
            for frame in frames {
                let frame =
                    frame.clone().into_vertex().map_or(frame.clone(), |(mut vertex, outcomes)| {
                        vertex.signature = None;
                        Frame::of_vertex(vertex, outcomes)
                    });
                blocks.extend(encoder.push(*domain, frame).unwrap());
            }
            if matches!(frames.last(), Some(Frame::Checkpoint(_))) {
                break;
            }
        }
        blocks.extend(encoder.flush().unwrap());
        blocks.iter().flat_map(|block| block.as_bytes()).copied().collect()
    }

    /// Ends the epoch, and replaces the validator's key.
    pub fn rotate(&mut self, seed: u8) -> &mut Self {
        self.grow(1, 0);
        let mut next = self.validators.clone();
        next.epoch = Epoch(next.epoch.0 + 1);
        next.members[0].key = key(seed).public_key().clone();
        let certificate = self.checkpoint(Some(next.hash()));
        self.keep(certificate.clone());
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
        Ok(encode(&Lineage(self.ancestors.iter().chain([&self.proof]).cloned().collect())).into())
    }

    async fn tail(&self) -> Result<Option<Bytes>, ControlError> {
        Ok(self.tail.as_ref().map(|tail| encode(tail).into()))
    }

    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        self.check_kept(from)?;
        let records = self.records.iter().skip(from as usize - 1).take(RECORDS_PER_SEGMENT);
        Ok(records.flat_map(|(_, frames)| &frames[..2]).flat_map(Frame::to_bytes).collect())
    }

    async fn info(&self) -> Result<ArchiveInfo, ControlError> {
        let (blocks, end) = (self.is_raised, self.records.len() as u64);
        Ok(ArchiveInfo { blocks, first: self.first, end, requires_archived: false })
    }

    async fn blocks(&self, from: u64) -> Result<Bytes, ControlError> {
        self.check_kept(from)?;
        Ok(self.encode_blocks(from).into())
    }
}

#[async_trait]
impl LiveSource for Chain {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        self.check_kept(after + 1)?;
        let increment = Increment {
            chain_id: self.id,
            first: Sequence(self.first),
            epochs: self.proof.epochs.iter().skip(epoch as usize).cloned().collect(),
            checkpoint: self.proof.checkpoint.clone(),
            blocks: self.encode_blocks(after + 1),
        };
        Ok(encode(&increment).into())
    }
}
