//! The writes of a turn come back after a start, stay as long as they must, and can be served to
//! peers.

mod deletion;
mod files;
mod lookups;
mod recovery;
mod rows;
mod segments;
mod serving;
mod thinning;
mod torn;

use cretoai_consensus::{
    MAX_RECORDS, Message,
    engine::{Execution, Recovered, Turn, Write},
};
use cretoai_control::keys::SecretKey;
use cretoai_store::Storage;
use cretoai_store_harness::open;
use cretoai_types::{
    AdminPolicy, Ballot, Certificate, ChainState, CheckedVertex, CheckpointCertificate,
    CheckpointState, Domain, Epoch, Genesis, GenesisMember, Hash, MAX_FRAME, NodeId, Outcome,
    Payload, Phase, Proof, Proposal, Record, Sequence, Signature, SignedGenesis, Snapshot, Tip,
    Validators, View, Vote, encode,
};
use std::sync::Arc;

struct Disk {
    folder: tempfile::TempDir,
    storage: Storage,
    genesis: Genesis,
    state: ChainState,
    validators: Arc<Validators>,
}

fn signature(byte: u8) -> Signature {
    Signature::from([byte; Signature::SIZE])
}

fn key(n: u8) -> SecretKey {
    SecretKey::from_seed(&[n; 32]).unwrap()
}

impl Disk {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let storage = open(folder.path());
        let member = |n: u8| GenesisMember {
            name: format!("node-{n}"),
            key: key(n).public_key().clone(),
            proof: signature(n),
        };
        let admins = AdminPolicy::one(key(99).public_key().clone());
        let genesis = Genesis::new("test", admins, (0..4).map(member).collect(), 1_000);
        let signed = SignedGenesis { genesis: genesis.clone(), signatures: vec![] };
        storage.signer().put_genesis(&signed, Hash([1; 32])).unwrap();
        let state = ChainState::at_genesis(&genesis);
        let validators = Arc::new(genesis.validators());
        Self { folder, storage, genesis, state, validators }
    }

    fn write(&self, writes: Vec<Write>) {
        self.storage.log().write(&Turn { writes, sync: true, ..Turn::default() }).unwrap();
    }

    fn restart(self) -> (Self, Recovered) {
        let Self { folder, storage, genesis, state, validators } = self;
        drop(storage);
        let storage = open(folder.path());
        let recovered = storage.log().recover(&genesis, key(0).public_key()).unwrap();
        (Self { folder, storage, genesis, state, validators }, recovered)
    }

    fn domain(&self) -> Domain {
        Domain { chain_id: self.genesis.chain_id(), epoch: self.validators.epoch }
    }

    fn proposal(&self) -> Proposal {
        let (sequence, prev) = (self.state.sequence.next(), self.state.chain_hash);
        Proposal {
            sequence,
            prev,
            time_ms: self.state.time_ms + 1,
            origin_view: View(0),
            cut: self.state.tips.clone(),
        }
    }

    fn vote(&self, phase: Phase, sequence: u64) -> Vote {
        let ballot = Ballot {
            epoch: self.validators.epoch,
            phase,
            view: View(2),
            sequence: Sequence(sequence),
            digest: Hash([4; 32]),
            voter: NodeId(0),
        };
        Vote { ballot, signature: signature(9) }
    }

    fn certificate(&self, phase: Phase, sequence: Sequence, voters: u32) -> Certificate {
        let votes = (0..voters).map(|id| (NodeId(id), signature(id as u8))).collect();
        Certificate {
            epoch: self.validators.epoch,
            phase,
            view: View(0),
            sequence,
            digest: Hash([5; 32]),
            votes,
        }
    }

    fn checkpoint(&self, successor: Option<Hash>) -> Arc<CheckpointCertificate> {
        let state = CheckpointState {
            epoch: self.validators.epoch,
            sequence: self.state.sequence,
            chain_hash: self.state.chain_hash,
            tips: self.state.tips.clone(),
            root: self.state.root(&self.validators),
            successor,
        };
        Arc::new(CheckpointCertificate { state, signatures: vec![(NodeId(1), signature(1))] })
    }

    /// The next execution; `padding` makes its record large.
    fn execution(&mut self, prove: bool, padding: usize) -> Arc<Execution> {
        let record = Record {
            proposal: self.proposal(),
            vertices: vec![Hash([7; 32]); padding],
            outcomes: Hash([8; 32]),
        };
        let sequence = record.proposal.sequence;
        let chain_hash = record.chain_hash(&self.domain());
        let time_ms = record.proposal.time_ms;
        let tips = self.state.tips.clone();
        let validators = Arc::clone(&self.validators);
        self.state.executed(&validators, sequence, View(0), chain_hash, time_ms, tips);
        let proof = prove.then(|| Proof::Commit(self.certificate(Phase::Commit, sequence, 3)));
        Arc::new(Execution {
            epoch: self.validators.epoch,
            record,
            chain_hash,
            proof,
            vertices: vec![],
            state: self.state.clone(),
            evidence: vec![],
            successor: None,
        })
    }

    fn execute(&mut self, prove: bool, padding: usize) {
        let execution = self.execution(prove, padding);
        self.write(vec![Write::Execution(execution)]);
    }

    /// The next epoch begins without the last member.
    fn begin_epoch_without_last(&mut self) {
        let mut next = self.validators.as_ref().clone();
        next.epoch = next.epoch.next();
        next.members.pop();
        let validators = Arc::new(next);
        let certificate = self.checkpoint(Some(validators.hash()));
        let state = self.state.opened(&self.validators, &validators);
        (self.validators, self.state) = (Arc::clone(&validators), state.clone());
        self.write(vec![Write::Epoch { certificate, validators, state: Box::new(state) }]);
    }

    /// A snapshot of the newest state, from which a node begins anew.
    fn snapshot(&self) -> Write {
        let certificate = self.checkpoint(None).as_ref().clone();
        Write::Snapshot(Arc::new(Snapshot { certificate, state: self.state.clone() }))
    }

    /// Begins at a snapshot of the newest state, and forgets the records before it.
    fn begin_here(&self) {
        self.write(vec![self.snapshot()]);
    }

    /// Every record that is there can be served: in answers that fit, each of which ends with a
    /// proof.
    fn serves_everything_up_to(&self, last: u64) {
        for from in 1..=last {
            match self.storage.peer_server().records(Epoch(0), Sequence(from)).unwrap() {
                Some(message @ Message::Records { .. }) => {
                    assert!(encode(&message).len() <= MAX_FRAME, "from {from}");
                    let Message::Records { epoch, records, proof } = message else {
                        unreachable!()
                    };
                    assert_eq!((epoch, records[0].proposal.sequence), (Epoch(0), Sequence(from)));
                    assert!(records.len() <= MAX_RECORDS);
                    assert_eq!(
                        records.last().unwrap().proposal.sequence,
                        proof.sequence(),
                        "from {from}"
                    );
                }
                other => panic!("from {from}: {other:?}"),
            }
        }
    }
}

/// A vertex with this payload alone.
fn carrying(disk: &Disk, author: u8, payload: &Payload) -> Arc<CheckedVertex> {
    Arc::new(CheckedVertex::seal(
        &disk.domain(),
        &key(author),
        NodeId(author.into()),
        Tip::default(),
        vec![],
        1_001,
        vec![payload.clone()],
        vec![],
    ))
}

/// Decisions that order the same payload, one after the other.
fn ordering(disk: &mut Disk, payload: &Payload, outcomes: &[Outcome]) -> Vec<Write> {
    (0..)
        .zip(outcomes)
        .map(|(author, outcome)| {
            let vertices = vec![(carrying(disk, author, payload), vec![*outcome])];
            let execution = Arc::unwrap_or_clone(disk.execution(true, 1));
            Write::Execution(Arc::new(Execution { vertices, ..execution }))
        })
        .collect()
}
