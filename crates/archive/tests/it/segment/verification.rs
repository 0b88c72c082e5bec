use super::chain::{Chain, Check, mixed};
use cretoai_archive::{ArchiveError, Era, Frame, Increment, Replay, Segment};
use cretoai_types::{Epoch, Hash, Sequence, Signature};
use std::sync::Arc;

fn take_all(replay: &mut Replay, frames: Vec<Frame>) -> Result<(), ArchiveError> {
    frames.into_iter().try_for_each(|frame| replay.take(frame).map(drop))
}

fn previous(chain: &Chain, sequence: u64) -> Hash {
    let Frame::Record(record) = &chain.frames_of(sequence, sequence)[0] else { panic!() };
    record.proposal.prev
}

#[test]
fn records_are_certified_only_up_to_the_last_certificate() {
    let chain = mixed();
    let mut replay = chain.replay();
    let mut certified = Vec::new();
    let segment = Segment::open(chain.segment()).unwrap();
    segment
        .verify(|block| {
            replay.take_block(block)?;
            certified.push(replay.certified().unwrap().0);
            Ok(())
        })
        .unwrap();
    certified.dedup();
    assert_eq!(certified, [64, 73, 128, 133]);
    assert_eq!((replay.finish(), replay.payloads()), (Ok(()), segment.info().payloads));

    let mut replay = chain.replay();
    take_all(&mut replay, chain.frames_of(1, 63)).unwrap();
    assert_eq!((replay.sequence(), replay.certified()), (Sequence(63), None));
}

#[test]
fn changed_unsigned_vertex_and_wrong_kept_signature_are_rejected() {
    let chain = mixed();
    let refusal = |sequence: u64, change: &dyn Fn(&mut Frame)| {
        let mut frames = chain.frames_of(sequence, sequence);
        change(&mut frames[1]);
        let replay = chain.replay();
        let mut replay = replay.after(Sequence(sequence - 1), previous(&chain, sequence), 0);
        take_all(&mut replay, frames).unwrap_err()
    };
    let payload = refusal(2, &|frame| {
        let Frame::Unsigned(vertex) = frame else { panic!() };
        vertex.payloads[0].data[0] ^= 1;
    });
    assert!(matches!(payload, ArchiveError::Vertex { .. }), "{payload}");
    let header = refusal(2, &|frame| {
        let Frame::Unsigned(vertex) = frame else { panic!() };
        vertex.header.timestamp_ms += 1;
    });
    assert!(matches!(header, ArchiveError::OtherVertex { .. }), "{header}");
    let signature = refusal(73, &|frame| {
        let Frame::Vertex(ordered) = frame else { panic!() };
        ordered.vertex.signature = Signature::from([1; Signature::SIZE]);
    });
    assert!(matches!(signature, ArchiveError::Vertex { .. }), "{signature}");
}

#[test]
fn consistent_history_that_no_quorum_signed_is_never_certified() {
    let chain = mixed();
    let mut other = Chain::new();
    other.decide(vec![vec![b"another history".to_vec()]], false);
    other.log(62);
    other.decide(vec![], false);
    // A replay from mid-chain trusts the starting hash only until the next certificate.
    let start = |replay: Replay| replay.after(Sequence(9), previous(&other, 10), 0);
    let genesis = &chain.lineage.0[0].genesis.genesis;
    let era = Era::open(other.domain, genesis.validators(), Sequence(0), genesis.chain_id());
    for mut replay in [start(chain.replay()), start(Replay::of_eras(vec![era], Arc::new(Check)))] {
        take_all(&mut replay, other.frames_of(10, 64)).unwrap();
        let certificate = chain.frames_of(64, 64).pop().unwrap();
        assert_eq!(replay.take(certificate), Err(ArchiveError::OtherHistory(Sequence(64))));
        assert_eq!(replay.certified(), None);
    }
}

#[test]
fn increments_extend_a_replay_across_epochs() {
    let mut chain = Chain::new();
    let (mut replay, mut lineage) = (chain.replay(), chain.lineage.clone());
    for epochs in [0, 0, 2, 1, 0] {
        for _ in 0..epochs {
            chain.log(2);
            chain.end_epoch();
        }
        chain.log(3);
        let checkpoint = Some(chain.certify(None));
        let known = lineage.next_epoch().0 as usize;
        let epochs = chain.lineage.0[0].epochs[known..].to_vec();
        let chain_id = chain.domain.chain_id;
        let increment =
            Increment { chain_id, first: Sequence(1), epochs, checkpoint, blocks: vec![] };
        let mut forged = increment.clone();
        forged.checkpoint.as_mut().unwrap().state.chain_hash = Hash::ZERO;
        assert!(matches!(replay.extend(&forged), Err(ArchiveError::Checkpoint { .. })));
        for _ in 0..2 {
            replay.extend(&increment).unwrap();
            lineage.extend(&increment);
        }
        let frames = chain.frames_of(replay.sequence().0 + 1, u64::MAX);
        take_all(&mut replay, frames).unwrap();
        assert_eq!((replay.finish(), replay.certified()), (Ok(()), Some(chain.sequence)));
        assert!(lineage == chain.lineage);
    }
    assert_eq!(lineage.next_epoch(), Epoch(3));
}
