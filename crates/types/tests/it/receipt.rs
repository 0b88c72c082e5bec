//! A receipt proves its claim to anybody with the genesis, and proves nothing once a byte was
//! altered.

use cretoai_test_support::objects::{
    Check, Key, certificate, checkpoint_certificate, genesis, hash, tip,
};
use cretoai_types::{
    CheckedVertex, CheckpointState, Domain, Epoch, EpochChain, EpochError, EpochPin, EpochStep,
    Genesis, MerklePath, NodeId, NotAPin, Outcome, OutcomeLeaf, Payload, Phase, PinError, Proposal,
    Receipt, ReceiptError, ReceiptProof, Record, Sequence, SignedHeader, Tip, Topic, Validators,
    Verifier, View, encode, merkle_root, outcome_leaves, outcomes_root,
};

/// One record with five payloads of every outcome, on top of `previous`.
#[derive(Clone)]
struct Decision {
    domain: Domain,
    record: Record,
    leaves: Vec<OutcomeLeaf>,
    vertices: Vec<CheckedVertex>,
}

fn proposal(previous: cretoai_types::Hash, sequence: u64) -> Proposal {
    Proposal {
        sequence: Sequence(sequence),
        prev: previous,
        time_ms: cretoai_test_support::objects::CREATED_MS + sequence,
        origin_view: View(0),
        cut: vec![tip(sequence, hash("tip")); 4],
    }
}

fn decision(
    genesis: &Genesis,
    epoch: u64,
    previous: cretoai_types::Hash,
    sequence: u64,
) -> Decision {
    let domain = Domain { chain_id: genesis.chain_id(), epoch: Epoch(epoch) };
    let payload = |number: u8| Payload {
        topic: number.is_multiple_of(2).then(|| Topic::new("orders").unwrap()),
        ..cretoai_test_support::objects::payload(number, 10)
    };
    let vertex = |numbers: &[u8]| {
        CheckedVertex::seal(
            &domain,
            &Key::member(0),
            NodeId(0),
            Tip::default(),
            Vec::new(),
            1,
            numbers.iter().copied().map(payload).collect(),
            Vec::new(),
        )
    };
    let vertices = [vertex(&[1, 2]), vertex(&[]), vertex(&[3, 4, 5])];
    let outcomes: [&[Outcome]; 3] = [
        &[Outcome::Executed, Outcome::Duplicate { executed_at: Sequence(3) }],
        &[],
        &[Outcome::Expired, Outcome::Early, Outcome::Crowded],
    ];
    let leaves = outcome_leaves(vertices.iter().zip(outcomes));
    let record = Record {
        proposal: proposal(previous, sequence),
        vertices: vertices.iter().map(CheckedVertex::id).collect(),
        outcomes: outcomes_root(&leaves),
    };
    Decision { domain, record, leaves, vertices: vertices.into() }
}

/// A receipt for the payload at `index`, proven by the decision `gap` records later.
fn by_commit(genesis: &Genesis, index: u32, gap: u64) -> Receipt {
    let decision = decision(genesis, 0, hash("before"), 7);
    let mut chain_hash = decision.record.chain_hash(&decision.domain);
    let mut following = Vec::new();
    for sequence in 8..8 + gap {
        let link = self::decision(genesis, 0, chain_hash, sequence).record.link(&decision.domain);
        chain_hash = link.chain_hash(chain_hash, Sequence(sequence));
        following.push(link);
    }
    let next = proposal(chain_hash, 8 + gap);
    let certificate = certificate(
        genesis.chain_id(),
        &genesis.validators(),
        Phase::Commit,
        2,
        next.sequence.0,
        next.digest(&decision.domain),
        &[0, 2, 3],
    );
    receipt(genesis, decision, index, following, ReceiptProof::Commit { next, certificate })
}

fn receipt(
    genesis: &Genesis,
    decision: Decision,
    index: u32,
    following: Vec<cretoai_types::RecordLink>,
    proof: ReceiptProof,
) -> Receipt {
    let hashes: Vec<_> = decision.leaves.iter().map(OutcomeLeaf::hash).collect();
    Receipt {
        chain_id: genesis.chain_id(),
        epochs: Vec::new(),
        sequence: decision.record.proposal.sequence,
        leaf: decision.leaves[index as usize].clone(),
        path: MerklePath::of(&hashes, index).unwrap(),
        previous: decision.record.proposal.prev,
        record: decision.record.link(&decision.domain),
        following,
        proof,
    }
}

fn state(epoch: u64, sequence: u64, chain_hash: cretoai_types::Hash) -> CheckpointState {
    CheckpointState {
        epoch: Epoch(epoch),
        sequence: Sequence(sequence),
        chain_hash,
        tips: vec![tip(9, hash("tip")); 4],
        root: hash("root"),
        successor: None,
    }
}

/// A receipt of epoch 1, whose validators the end of epoch 0 names, proven by a checkpoint.
fn by_checkpoint(genesis: &Genesis) -> Receipt {
    let old = genesis.validators();
    let next = Validators { epoch: Epoch(1), first: 2, ..old };
    let end = CheckpointState {
        successor: Some(next.hash()),
        ..state(0, 100, hash("the end of epoch 0"))
    };
    let step = EpochStep {
        certificate: checkpoint_certificate(genesis.chain_id(), &end, &[0, 1, 3]),
        validators: next,
    };
    let decision = decision(genesis, 1, hash("before"), 128);
    let chain_hash = decision.record.chain_hash(&decision.domain);
    let proof = checkpoint_certificate(genesis.chain_id(), &state(1, 128, chain_hash), &[1, 2, 3]);
    Receipt {
        epochs: vec![step],
        ..receipt(genesis, decision, 0, Vec::new(), ReceiptProof::Checkpoint(proof))
    }
}

#[test]
fn every_outcome_is_proven_by_the_next_decision_or_a_later_one() {
    let genesis = genesis(4);
    let said = [
        "executed, at",
        "had executed at sequence 3",
        "expired: not final",
        "too early: not final",
        "found no room: not final",
    ];
    for (index, said) in (0..).zip(said) {
        for gap in [0, 1, 5] {
            let receipt = by_commit(&genesis, index, gap);
            assert_eq!(receipt.verify(&genesis, &Check), Ok(()));
            assert_eq!(receipt.is_final(), index < 2);
            let text = receipt.to_string();
            assert!(text.contains(said) && text.contains("at sequence 7"), "{text}");
            assert_eq!(text.contains("of topic \"orders\""), index == 1 || index == 3, "{text}");
            assert_eq!(Receipt::decode(&receipt.encode()), Ok(receipt));
        }
    }
}

#[test]
fn a_checkpoint_proves_and_epochs_are_followed_from_the_genesis() {
    let genesis = genesis(4);
    let good = by_checkpoint(&genesis);
    assert_eq!(good.verify(&genesis, &Check), Ok(()));
    let mut skipped = good.clone();
    skipped.epochs.clear();
    assert!(matches!(skipped.verify(&genesis, &Check), Err(ReceiptError::Epoch { .. })));
    let mut twice = good.clone();
    twice.epochs.push(good.epochs[0].clone());
    assert!(matches!(twice.verify(&genesis, &Check), Err(ReceiptError::Epoch { .. })));
    let mut others = good;
    others.epochs[0].validators.first = 1;
    assert!(matches!(others.verify(&genesis, &Check), Err(ReceiptError::Epoch { .. })));
}

#[test]
fn a_record_and_its_receipts_verify_without_the_bytes_of_its_payloads() {
    let genesis = genesis(4);
    let mut kept = decision(&genesis, 0, hash("before"), 7);
    let header = |vertex: &CheckedVertex| SignedHeader {
        header: vertex.header().clone(),
        signature: vertex.vertex().signature.clone(),
    };
    let headers: Vec<_> = std::mem::take(&mut kept.vertices).iter().map(header).collect();
    let mut ids = kept.leaves.iter().map(|leaf| leaf.payload);
    for ((signed, payloads), id) in headers.iter().zip([2, 0, 3]).zip(&kept.record.vertices) {
        let SignedHeader { header, signature } = signed;
        let message = header.signing_message(&kept.domain);
        assert!(Check.verify(&Key::member(0).0, &message, signature));
        assert_eq!(header.id(&kept.domain), *id);
        let ids: Vec<_> = ids.by_ref().take(payloads).collect();
        assert_eq!(merkle_root(&ids), header.payload_root);
    }
    let certified = state(0, 7, kept.record.chain_hash(&kept.domain));
    let certificate = checkpoint_certificate(genesis.chain_id(), &certified, &[0, 1, 2]);
    let mut bytes = [encode(&headers), encode(&kept.record)].concat();
    for index in 0..5 {
        let proof = ReceiptProof::Checkpoint(certificate.clone());
        let receipt = receipt(&genesis, kept.clone(), index, Vec::new(), proof);
        assert_eq!(receipt.verify(&genesis, &Check), Ok(()));
        bytes.extend(receipt.encode());
    }
    for number in 1_u8..=5 {
        let data = cretoai_test_support::objects::payload(number, 10).data;
        assert!(!bytes.windows(10).any(|window| window == data), "payload {number}");
    }
}

#[test]
fn an_altered_byte_anywhere_proves_nothing() {
    let genesis = genesis(4);
    for receipt in [by_commit(&genesis, 3, 2), by_checkpoint(&genesis)] {
        let bytes = receipt.encode();
        for at in 0..bytes.len() {
            for flip in [0x01, 0x80] {
                let mut altered = bytes.clone();
                altered[at] ^= flip;
                let verdict =
                    Receipt::decode(&altered).and_then(|receipt| receipt.verify(&genesis, &Check));
                // The test's signatures have a tag of 32 bytes. The padding to the size of real
                // signatures is not signed.
                let padding = verdict.is_ok() && bytes[at] == 0;
                assert!(verdict.is_err() || padding, "byte {at} of {}", bytes.len());
            }
        }
        for length in 0..bytes.len() {
            assert!(Receipt::decode(&bytes[..length]).is_err(), "cut to {length}");
        }
        assert!(Receipt::decode(&[bytes.as_slice(), &[0]].concat()).is_err());
    }
}

#[test]
fn what_does_not_belong_together_proves_nothing() {
    let genesis = genesis(4);
    let good = by_commit(&genesis, 0, 1);
    let other = cretoai_test_support::objects::genesis(7);
    assert!(matches!(good.verify(&other, &Check), Err(ReceiptError::OtherChain { .. })));
    let mut moved = good.clone();
    moved.leaf.index = 1;
    assert_eq!(moved.verify(&genesis, &Check), Err(ReceiptError::Outcome));
    let mut executed = by_commit(&genesis, 4, 1);
    executed.leaf.outcome = Outcome::Executed;
    assert_eq!(executed.verify(&genesis, &Check), Err(ReceiptError::Outcome));
    let mut later = good.clone();
    later.sequence = Sequence(8);
    assert_eq!(later.verify(&genesis, &Check), Err(ReceiptError::OtherRecord));
    let mut last = good.clone();
    last.sequence = Sequence(u64::MAX);
    assert_eq!(last.verify(&genesis, &Check), Err(ReceiptError::OtherRecord));
    let mut prepared = good;
    let ReceiptProof::Commit { certificate, .. } = &mut prepared.proof else { unreachable!() };
    certificate.phase = Phase::Prepare;
    assert_eq!(prepared.verify(&genesis, &Check), Err(ReceiptError::OtherRecord));
}

#[test]
fn another_version_is_refused_by_name() {
    let mut bytes = by_commit(&genesis(4), 0, 0).encode();
    assert_eq!(bytes[0], 1);
    bytes[0] = 2;
    let error = Receipt::decode(&bytes).unwrap_err();
    assert_eq!(error, ReceiptError::Version(2));
    assert!(error.to_string().contains("version 2"), "{error}");
    assert!(Receipt::decode(&[]).is_err());
}

#[test]
fn a_receipt_outlives_the_restore_of_its_chain() {
    let old = genesis(4);
    let receipt = by_commit(&old, 0, 0);
    let restored = |sequence| Genesis {
        origin: Some(cretoai_test_support::objects::origin(sequence)),
        ..genesis(4)
    };
    assert_eq!(receipt.verify(&old, &Check), Ok(()));
    assert!(matches!(receipt.verify(&restored(7), &Check), Err(ReceiptError::OtherChain { .. })));
    assert!(receipt.is_kept_by(&restored(7)));
    assert!(!receipt.is_kept_by(&restored(6)), "the backup is older than the payload");
    assert!(!receipt.is_kept_by(&old));
    let mut of_another = restored(7);
    of_another.origin.as_mut().unwrap().chain_id = hash("another");
    assert!(!receipt.is_kept_by(&of_another));
}

/// The end of the newest epoch of `steps` at `sequence`. `first` distinguishes the successors.
fn extended(genesis: &Genesis, steps: &[EpochStep], sequence: u64, first: u32) -> Vec<EpochStep> {
    let epoch = steps.len() as u64;
    let validators = Validators { epoch: Epoch(epoch + 1), first, ..genesis.validators() };
    let end = CheckpointState {
        successor: Some(validators.hash()),
        ..state(epoch, sequence, hash("an end"))
    };
    let certificate = checkpoint_certificate(genesis.chain_id(), &end, &[0, 1, 3]);
    [steps, &[EpochStep { certificate, validators }]].concat()
}

fn epochs(genesis: &Genesis, ends: &[(u64, u32)]) -> Result<EpochChain, ReceiptError> {
    let extend = |steps: Vec<_>, end: &(u64, u32)| extended(genesis, &steps, end.0, end.1);
    EpochChain::verify(genesis, &ends.iter().fold(Vec::new(), extend), &Check)
}

#[test]
fn pin_round_trips_as_text_and_rejects_other_text() {
    let pin = EpochPin { epoch: Epoch(12), validators: hash("validators") };
    assert_eq!(pin.to_string(), format!("12:{}", pin.validators));
    assert_eq!(format!(" {pin}\r\n").to_uppercase().parse(), Ok(pin));
    let hex = pin.validators;
    for text in ["", "12", "12:ab", &format!("{hex}"), &format!(":{hex}"), &format!("+1:{hex}")] {
        assert_eq!(text.parse::<EpochPin>(), Err(NotAPin), "{text}");
    }
}

#[test]
fn epoch_chain_satisfies_a_pin_only_with_the_pinned_validators() {
    let genesis = genesis(4);
    let chain = |ends: &[(u64, u32)]| epochs(&genesis, ends).unwrap();
    let pin = chain(&[(5, 1)]).newest();
    assert_eq!(chain(&[(5, 1), (9, 0)]).check_pin(pin), Ok(()));
    assert_eq!(chain(&[]).check_pin(pin), Err(PinError::Behind { pin, newest: Epoch(0) }));
    assert!(matches!(chain(&[(5, 2), (9, 0)]).check_pin(pin), Err(PinError::Mismatch { .. })));
    assert_eq!(chain(&[(5, 1)]).check_pin(EpochPin::of(&genesis.validators())), Ok(()));
    assert_eq!(pin.check_validators(&genesis.validators()), Ok(()));
    let other = Validators { epoch: Epoch(1), first: 2, ..genesis.validators() };
    assert!(pin.check_validators(&other).is_err());
}

#[test]
fn conflicting_epoch_chains_do_not_merge_even_if_one_is_longer() {
    let genesis = genesis(4);
    let chain = |ends: &[(u64, u32)]| epochs(&genesis, ends).unwrap();
    let mut known = chain(&[(5, 1)]);
    for other in [chain(&[(5, 2), (9, 0), (11, 0)]), chain(&[(6, 1), (9, 0)])] {
        assert_eq!(known.merge(&other), Err(EpochError::Conflict(Epoch(0))));
    }
    assert_eq!((known.merge(&chain(&[])), &known), (Ok(()), &chain(&[(5, 1)])));
    assert_eq!(known.merge(&chain(&[(5, 1), (9, 0)])), Ok(()));
    assert_eq!(known, chain(&[(5, 1), (9, 0)]));
    assert!(epochs(&genesis, &[(5, 1), (4, 0)]).is_err(), "an epoch ends before it starts");
}

#[test]
fn record_outside_its_epoch_is_refused() {
    let genesis = genesis(4);
    // The record is 7, and the certificate is that of sequence 9.
    let receipt = by_commit(&genesis, 0, 1);
    let check = |end| receipt.check_epochs(&epochs(&genesis, &[(end, 1)]).unwrap());
    assert_eq!(check(9), Ok(()));
    assert_eq!(check(8), Err(EpochError::Conflict(Epoch(0))));
    assert!(matches!(check(6), Err(EpochError::PastEnd { .. })));
    let mut early = by_checkpoint(&genesis);
    early.epochs = extended(&genesis, &[], 127, 2);
    assert_eq!(early.verify(&genesis, &Check), Ok(()));
    early.epochs = extended(&genesis, &[], 128, 2);
    assert!(matches!(early.verify(&genesis, &Check), Err(ReceiptError::Epoch { .. })));
}
