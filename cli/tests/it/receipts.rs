//! The test vectors of receipts, which the clients in all languages share: `clients/vectors`.
//!
//! The rule: every client accepts the same receipts with the same sentence, and refuses the same
//! others. A refused vector has valid signatures of the chain's validators, and breaks one rule.
//!
//! The files are fixed, because receipts have to verify for ever. With `CRETO_WRITE_VECTORS=1` this
//! test writes new vectors, and leaves existing files alone.

use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_test_support::paths;
use cretoai_types::{
    AdminPolicy, Ballot, Certificate, CheckpointCertificate, CheckpointState, Domain, Epoch,
    EpochStep, Genesis, GenesisMember, Hash, Height, Member, MerklePath, NodeId, Outcome,
    OutcomeLeaf, Phase, Proposal, Receipt, ReceiptProof, RecordLink, Sequence, Signature,
    SignedGenesis, Signer, Tip, Topic, Validators, View, outcomes_root,
};
use serde_json::{Map, Value, json};
use std::{fs, path::PathBuf};

fn folder() -> PathBuf {
    paths::from_package("../clients/vectors").into()
}

fn key(number: u32) -> SecretKey {
    SecretKey::from_seed(&[u8::try_from(number + 1).unwrap(); 32]).unwrap()
}

fn hash(text: &str) -> Hash {
    Hash::of_bytes(text.as_bytes())
}

/// A chain whose validators have the keys 0, 1 and so on. Its genesis is a file: signatures are
/// randomised, so a second genesis would make another chain.
struct Chain(SignedGenesis);

impl Chain {
    fn of(members: u32) -> Self {
        let file = folder().join(format!("{members}.genesis"));
        if !file.exists() {
            fs::write(&file, Self::genesis(members).encode()).unwrap();
        }
        Self(SignedGenesis::decode(&fs::read(file).unwrap()).unwrap())
    }

    fn genesis(members: u32) -> SignedGenesis {
        let admin = SecretKey::from_seed(&[0; 32]).unwrap();
        let name = format!("vectors-{members}");
        let member = |number: u32| {
            let (key, pod) = (key(number), format!("{name}-{number}"));
            let proof = key.sign(&Genesis::possession_message(&name, &pod));
            GenesisMember { name: pod, key: key.public_key().clone(), proof }
        };
        let policy = AdminPolicy::one(admin.public_key().clone());
        let members = (0..members).map(member).collect();
        let genesis = Genesis::new(name.clone(), policy, members, 1_790_000_000_000);
        SignedGenesis::sign(genesis, &[&admin])
    }

    fn domain(&self, epoch: u64) -> Domain {
        Domain { chain_id: self.0.genesis.chain_id(), epoch: Epoch(epoch) }
    }

    fn signed(
        &self,
        voters: &[u32],
        message: impl Fn(NodeId) -> Vec<u8>,
    ) -> Vec<(NodeId, Signature)> {
        let sign =
            |voter: &u32| (NodeId(*voter), Signer::sign(&key(*voter), &message(NodeId(*voter))));
        voters.iter().map(sign).collect()
    }

    fn checkpoint(&self, state: &CheckpointState, voters: &[u32]) -> CheckpointCertificate {
        let message = state.signing_message(self.domain(0).chain_id);
        CheckpointCertificate {
            state: state.clone(),
            signatures: self.signed(voters, |_| message.clone()),
        }
    }

    /// The decision of the proposal that follows a record with this chain hash.
    fn commit(
        &self,
        chain_hash: Hash,
        sequence: u64,
        phase: Phase,
        voters: &[u32],
    ) -> ReceiptProof {
        let next = proposal(chain_hash, sequence);
        let (epoch, view, sequence) = (Epoch(0), View(2), next.sequence);
        let digest = next.digest(&self.domain(0));
        let message = |voter| {
            let ballot = Ballot { epoch, phase, view, sequence, digest, voter };
            ballot.signing_message(self.domain(0).chain_id)
        };
        let votes = self.signed(voters, message);
        let certificate = Certificate { epoch, phase, view, sequence, digest, votes };
        ReceiptProof::Commit { next, certificate }
    }

    /// A receipt for one of the five payloads of sequence 7, with `following` records before the
    /// proof.
    fn receipt(
        &self,
        index: u32,
        following: u64,
        prove: impl FnOnce(Hash, u64) -> ReceiptProof,
    ) -> Receipt {
        let outcomes = [
            Outcome::Executed,
            Outcome::Duplicate { executed_at: Sequence(3) },
            Outcome::Expired,
            Outcome::Early,
            Outcome::Crowded,
        ];
        let leaf = |(index, outcome): (u32, Outcome)| OutcomeLeaf {
            index,
            topic: (index % 2 == 1).then(|| Topic::new("übung").unwrap()),
            payload: hash(&format!("payload {index}")),
            outcome,
        };
        let leaves: Vec<OutcomeLeaf> = (0..).zip(outcomes).map(leaf).collect();
        let hashes: Vec<Hash> = leaves.iter().map(OutcomeLeaf::hash).collect();
        let previous = hash("the chain hash before");
        let link = |sequence: u64, outcomes| RecordLink {
            digest: hash(&format!("proposal {sequence}")),
            vertices: hash(&format!("vertices {sequence}")),
            outcomes,
        };
        let record = link(7, outcomes_root(&leaves));
        let mut chain_hash = record.chain_hash(previous, Sequence(7));
        let after = 8..8 + following;
        let following: Vec<RecordLink> = after.clone().map(|s| link(s, hash("outcomes"))).collect();
        for (sequence, link) in after.clone().zip(&following) {
            chain_hash = link.chain_hash(chain_hash, Sequence(sequence));
        }
        Receipt {
            chain_id: self.domain(0).chain_id,
            epochs: Vec::new(),
            sequence: Sequence(7),
            leaf: leaves[index as usize].clone(),
            path: MerklePath::of(&hashes, index).unwrap(),
            previous,
            record,
            following,
            proof: prove(chain_hash, after.end),
        }
    }

    /// Epoch 1, in which validator 5 has taken the place of validator 0, and the step to it.
    fn next_epoch(&self, voters: &[u32]) -> EpochStep {
        let old = self.0.genesis.validators();
        let new = key(5).public_key().clone();
        let new = Member { id: NodeId(5), name: "new".into(), key: new, since: Epoch(1) };
        let members = old.members.iter().skip(1).cloned().chain([new]).collect();
        let validators = Validators { epoch: Epoch(1), members, next_id: NodeId(6), ..old };
        let state = state(0, 5, hash("the end"), Some(validators.hash()));
        EpochStep { certificate: self.checkpoint(&state, voters), validators }
    }
}

fn proposal(prev: Hash, sequence: u64) -> Proposal {
    let cut = vec![Tip { height: Height(sequence), id: hash("tip") }; 2];
    let (sequence, time_ms) = (Sequence(sequence), 1_790_000_001_000);
    Proposal { sequence, prev, time_ms, origin_view: View(2), cut }
}

fn state(epoch: u64, sequence: u64, chain_hash: Hash, successor: Option<Hash>) -> CheckpointState {
    CheckpointState {
        epoch: Epoch(epoch),
        sequence: Sequence(sequence),
        chain_hash,
        tips: vec![Tip { height: Height(1), id: hash("tip") }],
        root: hash("root"),
        successor,
    }
}

/// All vectors by name: the receipt, the number of validators, and the rule that it breaks, if any.
fn vectors() -> Vec<(&'static str, u32, Receipt, Option<&'static str>)> {
    let (one, four) = (Chain::of(1), Chain::of(4));
    let commit = |phase, voters: &'static [u32]| {
        let four = &four;
        move |chain_hash, sequence| four.commit(chain_hash, sequence, phase, voters)
    };
    let checkpoint = |epoch, voters: &'static [u32]| {
        let four = &four;
        move |chain_hash, end: u64| {
            let state = state(epoch, end - 1, chain_hash, None);
            ReceiptProof::Checkpoint(four.checkpoint(&state, voters))
        }
    };
    let later = |voters, step: &[u32]| Receipt {
        epochs: vec![four.next_epoch(step)],
        ..four.receipt(0, 0, checkpoint(1, voters))
    };
    let lone = |chain_hash, sequence| one.commit(chain_hash, sequence, Phase::Commit, &[0]);
    let moved = |receipt: Receipt, index| Receipt {
        leaf: OutcomeLeaf { index, ..receipt.leaf },
        ..receipt
    };
    let other =
        |_, sequence| four.commit(hash("another record"), sequence, Phase::Commit, &[0, 1, 3]);
    vec![
        ("executed", 1, one.receipt(0, 0, lone), None),
        ("duplicate", 4, four.receipt(1, 2, commit(Phase::Commit, &[0, 2, 3])), None),
        ("next-epoch", 4, later(&[1, 3, 5], &[0, 1, 2]), None),
        (
            "too-few-voters",
            4,
            four.receipt(0, 0, commit(Phase::Commit, &[0, 2])),
            Some("a quorum of four has three members"),
        ),
        (
            "one-voter-thrice",
            4,
            four.receipt(0, 0, commit(Phase::Commit, &[2, 2, 2])),
            Some("the members of a quorum are distinct"),
        ),
        (
            "only-prepared",
            4,
            four.receipt(0, 0, commit(Phase::Prepare, &[0, 1, 3])),
            Some("only COMMITs decide"),
        ),
        (
            "another-record",
            4,
            four.receipt(0, 0, other),
            Some("the decided proposal names the chain hash of the record"),
        ),
        (
            "moved",
            1,
            moved(one.receipt(0, 0, lone), 1),
            Some("a payload has the position that its path proves"),
        ),
        (
            "former-validator",
            4,
            later(&[0, 1, 3], &[0, 1, 2]),
            Some("only validators of the record's epoch sign for it"),
        ),
        (
            "early-successors",
            4,
            later(&[1, 3, 5], &[1, 2, 5]),
            Some("the validators of an epoch name those of the next one"),
        ),
    ]
}

fn write_missing() {
    let mut index = Map::new();
    for (name, members, receipt, rule) in vectors() {
        let file = folder().join(format!("{name}.receipt"));
        if !file.exists() {
            fs::write(&file, receipt.encode()).unwrap();
        }
        let genesis = format!("{members}.genesis");
        let entry = match rule {
            None => json!({ "genesis": genesis, "says": receipt.to_string() }),
            Some(rule) => json!({ "genesis": genesis, "breaks": rule }),
        };
        index.insert(name.to_owned(), entry);
    }
    let text = serde_json::to_string_pretty(&index).unwrap() + "\n";
    fs::write(folder().join("vectors.json"), text).unwrap();
}

fn verify(bytes: &[u8], genesis: &Genesis) -> Result<String, String> {
    let receipt = Receipt::decode(bytes).map_err(|error| error.to_string())?;
    receipt.verify(genesis, &MlDsa87).map_err(|error| error.to_string())?;
    Ok(receipt.to_string())
}

#[test]
fn every_vector_is_accepted_or_refused_as_it_says() {
    if std::env::var_os("CRETO_WRITE_VECTORS").is_some() {
        write_missing();
    }
    let index = fs::read(folder().join("vectors.json")).unwrap();
    let index: Map<String, Value> = serde_json::from_slice(&index).unwrap();
    assert_eq!(index.len(), vectors().len());
    for (name, vector) in index {
        let bytes = fs::read(folder().join(format!("{name}.receipt"))).unwrap();
        let genesis = fs::read(folder().join(vector["genesis"].as_str().unwrap())).unwrap();
        let genesis = SignedGenesis::decode(&genesis).unwrap();
        assert_eq!(genesis.verify(&MlDsa87), Ok(()));
        let verdict = verify(&bytes, &genesis.genesis);
        assert_eq!(verdict.as_deref().ok(), vector["says"].as_str(), "{name}: {verdict:?}");
        if verdict.is_err() {
            continue;
        }
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 1;
            assert!(verify(&altered, &genesis.genesis).is_err(), "{name}: byte {at}");
        }
    }
}
