//! A test takes the whole archive of a real chain. Others refuse every change of it by name.

use cretoai_archive::{
    ArchiveError, ChainProof, Frame, FrameError, Frames, Lineage, MAX_FRAME, OrderedVertex, Replay,
};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_types::{
    AdminPolicy, CheckedVertex, CheckpointCertificate, CheckpointState, Domain, Epoch, EpochStep,
    Genesis, GenesisMember, Hash, NodeId, Outcome, Payload, Proposal, Record, Sequence,
    SignedGenesis, Tip, Validators, View, outcome_leaves, outcomes_root,
};
use std::sync::Arc;

const RECORDS: u64 = 4;

/// A chain of one validator, whose records have two vertices each.
struct Chain {
    id: Hash,
    lineage: Lineage,
    frames: Vec<Frame>,
}

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

fn chain() -> Chain {
    let (validator, admin) = (key(1), key(9));
    let proof = validator.sign(&Genesis::possession_message("test", "a"));
    let member = GenesisMember { name: "a".into(), key: validator.public_key().clone(), proof };
    let admins = AdminPolicy::one(admin.public_key().clone());
    let genesis = SignedGenesis::sign(Genesis::new("test", admins, vec![member], 1_000), &[&admin]);
    let id = genesis.genesis.chain_id();
    let domain = Domain { chain_id: id, epoch: Epoch(0) };
    let (mut tip, mut prev, mut frames) = (Tip::default(), id, Vec::new());
    for sequence in (1..=RECORDS).map(Sequence) {
        let mut ordered = Vec::new();
        for half in 0..2 {
            let data = vec![half + 1; 100];
            let payload =
                Payload { key: [half; 16], valid_until_ms: sequence.0, topic: None, data };
            let vertex = CheckedVertex::seal(
                &domain,
                &validator,
                NodeId(0),
                tip,
                vec![],
                1_000,
                vec![payload],
                vec![],
            );
            tip = vertex.tip();
            ordered.push((vertex, [Outcome::Executed]));
        }
        let leaves = outcome_leaves(ordered.iter().map(|(vertex, it)| (vertex, it.as_slice())));
        let proposal = Proposal {
            sequence,
            prev,
            time_ms: 1_000 + sequence.0,
            origin_view: View(0),
            cut: vec![tip],
        };
        let vertices = ordered.iter().map(|(vertex, _)| vertex.id()).collect();
        let record = Record { proposal, vertices, outcomes: outcomes_root(&leaves) };
        prev = record.chain_hash(&domain);
        frames.push(Frame::Record(record));
        frames.extend(ordered.into_iter().map(|(vertex, outcomes)| {
            let (vertex, outcomes) = (vertex.vertex().clone(), outcomes.to_vec());
            Frame::Vertex(Box::new(OrderedVertex { vertex, outcomes }))
        }));
    }
    let checkpoint = checkpoint(id, RECORDS, prev, &validator);
    frames.push(Frame::Checkpoint(Box::new(checkpoint.clone())));
    let proof = ChainProof { genesis, epochs: vec![], checkpoint: Some(checkpoint) };
    Chain { id, lineage: Lineage(vec![proof]), frames }
}

fn checkpoint(id: Hash, sequence: u64, chain_hash: Hash, by: &SecretKey) -> CheckpointCertificate {
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(sequence),
        chain_hash,
        tips: vec![],
        root: Hash::ZERO,
        successor: None,
    };
    signed(id, state, by)
}

fn signed(id: Hash, state: CheckpointState, by: &SecretKey) -> CheckpointCertificate {
    let signature = by.sign(&state.signing_message(id));
    CheckpointCertificate { state, signatures: vec![(NodeId(0), signature)] }
}

impl Chain {
    fn replay(&self) -> Result<u64, ArchiveError> {
        let mut replay = Replay::begin(&self.lineage, self.id, Arc::new(MlDsa87))?;
        for frame in &self.frames {
            replay.take(frame.clone())?;
        }
        replay.finish()?;
        Ok(replay.payloads())
    }

    /// The refusal after a change.
    fn refusal(mut self, change: impl FnOnce(&mut Self)) -> ArchiveError {
        change(&mut self);
        self.replay().expect_err("the change must be refused")
    }

    fn vertex(&mut self, at: usize) -> &mut OrderedVertex {
        match &mut self.frames[at] {
            Frame::Vertex(vertex) => vertex,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_whole_archive_is_taken_and_can_be_gone_on_with() {
    let chain = chain();
    assert_eq!(chain.replay(), Ok(2 * RECORDS));
    // The replay begins at the second record, as after a backup or an interrupted restore.
    let Frame::Record(second) = &chain.frames[3] else { panic!() };
    let replay = Replay::begin(&chain.lineage, chain.id, Arc::new(MlDsa87)).unwrap();
    let mut replay = replay.after(Sequence(1), second.proposal.prev, 2);
    chain.frames[3..].iter().for_each(|frame| drop(replay.take(frame.clone()).unwrap()));
    assert_eq!((replay.finish(), replay.payloads()), (Ok(()), 2 * RECORDS));
}

#[test]
fn an_archive_can_end_at_an_earlier_checkpoint() {
    let mut chain = chain();
    // The chain has gone on in another epoch since.
    let proof = &mut chain.lineage.0[0];
    let mut end = proof.checkpoint.take().unwrap().state;
    let validators = Validators { epoch: Epoch(1), ..proof.genesis.genesis.validators() };
    let later = CheckpointState { epoch: Epoch(1), sequence: Sequence(9), ..end.clone() };
    proof.checkpoint = Some(signed(chain.id, later, &key(1)));
    end.successor = Some(validators.hash());
    let certificate = signed(chain.id, end, &key(1));
    proof.epochs.push(EpochStep { certificate, validators });
    assert_eq!(chain.lineage.verify(chain.id, &MlDsa87).unwrap().len(), 2);

    let Frame::Record(third) = &chain.frames[6] else { panic!() };
    let second = checkpoint(chain.id, 2, third.proposal.prev, &key(1));
    chain.lineage = chain.lineage.up_to(second);
    chain.frames.truncate(6);
    assert_eq!(chain.replay(), Ok(4));
}

#[test]
fn what_is_missing_or_too_much_is_named() {
    let is_short = ArchiveError::Short { found: Sequence(3), expected: Sequence(4) };
    assert_eq!(chain().refusal(|it| it.frames.truncate(9)), is_short);
    assert_eq!(chain().refusal(|it| it.frames.truncate(10)), ArchiveError::Incomplete(Sequence(4)));
    let gap = chain().refusal(|it| drop(it.frames.drain(3..6)));
    assert_eq!(gap, ArchiveError::Gap { expected: Sequence(2), found: Sequence(3) });
    let cut = chain().refusal(|it| drop(it.frames.remove(4)));
    assert_eq!(cut, ArchiveError::OtherVertex { sequence: Sequence(2), position: 0 });
    // Certificates of an older state prove no newer record.
    let old = chain().refusal(|it| {
        let Frame::Record(fourth) = &it.frames[9] else { panic!() };
        let older = checkpoint(it.id, 3, fourth.proposal.prev, &key(1));
        it.lineage.0[0].checkpoint = Some(older);
    });
    assert_eq!(old, ArchiveError::Unproven(Sequence(4)));
}

#[test]
fn what_was_changed_is_named() {
    let sequence = Sequence(2);
    let data = chain().refusal(|it| it.vertex(4).vertex.payloads[0].data[0] ^= 1);
    assert!(matches!(data, ArchiveError::Vertex { position: 0, .. }), "{data}");
    let outcome = chain().refusal(|it| it.vertex(5).outcomes[0] = Outcome::Expired);
    assert_eq!(outcome, ArchiveError::Outcomes(sequence));
    let order = chain().refusal(|it| it.frames.swap(4, 5));
    assert_eq!(order, ArchiveError::OtherVertex { sequence, position: 0 });
    // A record whose hashes fit each other leads to another history.
    let time = chain().refusal(|it| {
        if let Frame::Record(record) = &mut it.frames[3] {
            record.proposal.time_ms += 1;
        }
    });
    assert_eq!(time, ArchiveError::OtherHistory(Sequence(3)));
    let last = chain().refusal(|it| {
        if let Frame::Record(record) = &mut it.frames[9] {
            record.proposal.time_ms += 1;
        }
    });
    assert!(matches!(last, ArchiveError::Diverged { .. }), "{last}");
}

#[test]
fn only_the_chain_that_was_asked_for_and_its_validators_are_believed() {
    let other = chain().refusal(|it| it.id = Hash([7; 32]));
    assert!(matches!(other, ArchiveError::OtherChain { .. }), "{other}");
    let forged = chain().refusal(|it| {
        let state = it.lineage.0[0].checkpoint.as_ref().unwrap().state.clone();
        let forged = checkpoint(it.id, RECORDS, state.chain_hash, &key(2));
        it.lineage.0[0].checkpoint = Some(forged);
    });
    assert!(matches!(forged, ArchiveError::Checkpoint { .. }), "{forged}");
    // A chain that continues nothing comes after another one.
    let mixed = chain().refusal(|it| it.lineage.0.push(it.lineage.0[0].clone()));
    assert!(matches!(mixed, ArchiveError::Origin { .. }), "{mixed}");
    assert_eq!(chain().refusal(|it| it.lineage.0.clear()), ArchiveError::Empty);
}

#[test]
fn frames_are_read_whole_or_not_at_all() {
    let frames = chain().frames;
    let bytes: Vec<u8> = frames.iter().flat_map(Frame::to_bytes).collect();
    let read: Result<Vec<Frame>, FrameError> = Frames::of(&bytes).collect();
    assert_eq!(read.unwrap(), frames);
    let cut: Vec<_> = Frames::of(&bytes[..bytes.len() - 1]).collect();
    assert_eq!((cut.len(), cut.last()), (frames.len(), Some(&Err(FrameError::Cut))));
    let long = [&(MAX_FRAME as u32 + 1).to_le_bytes(), [0; 9].as_slice()].concat();
    assert_eq!(Frame::read(&long), Err(FrameError::Length(MAX_FRAME + 1)));
}
