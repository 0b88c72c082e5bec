use super::{
    chain::{Chain, Random},
    format::golden_chain,
};
use cretoai_archive::{Blocks, Segment, SegmentError, SegmentFrames};
use cretoai_types::Sequence;

fn verify(bytes: &[u8]) -> Result<(), SegmentError> {
    Segment::open(bytes)?.verify(|_| Ok(()))
}

#[test]
fn every_changed_byte_and_every_truncation_is_detected() {
    let mut chain = Chain::new();
    chain.log(2);
    let (bytes, mut random) = (chain.segment(), Random::new(b"bits"));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << random.below(8);
        assert!(matches!(verify(&damaged), Err(SegmentError::Damaged { .. })), "byte {at}");
        assert!(matches!(verify(&bytes[..at]), Err(SegmentError::Damaged { .. })), "length {at}");
    }
}

#[test]
fn damaged_segment_gives_an_error_or_the_original_records() {
    let chain = golden_chain();
    let (bytes, frames) = (chain.segment(), chain.frames_of(1, u64::MAX));
    let intact = Segment::open(&bytes).unwrap();
    let (decoded, certificate) = (intact.decode(0).unwrap(), &chain.lineage.0[0].checkpoint);
    for seed in 0..300_u32 {
        let mut random = Random::new(&seed.to_le_bytes());
        let mut damaged = bytes.clone();
        let start = random.below(bytes.len());
        let range = start..bytes.len().min(start + 1 + random.below(4_096));
        match seed % 3 {
            0 => damaged[range].fill(0),
            1 => damaged[range.clone()].copy_from_slice(&random.bytes(range.len())),
            _ => drop(damaged.drain(range)),
        }
        assert!(damaged == bytes || verify(&damaged).is_err(), "seed {seed}");
        let read: Vec<_> = SegmentFrames::new(damaged.as_slice()).map_while(Result::ok).collect();
        assert!(frames.starts_with(&read), "seed {seed}");
        let Ok(segment) = Segment::open(&damaged) else { continue };
        assert!(segment.decode(0).ok().is_none_or(|it| it == decoded), "seed {seed}");
        let found = segment.certificate_from(Sequence(1)).ok();
        assert!(found.is_none_or(|it| it == *certificate), "seed {seed}");
    }
}

#[test]
fn damaged_certificate_does_not_affect_record_lookups() {
    let mut bytes = golden_chain().segment();
    let at = bytes.len() - 2_000;
    bytes[at] ^= 1;
    let segment = Segment::open(bytes).unwrap();
    assert_eq!(segment.decode(0).unwrap().records.len(), 8);
    assert!(matches!(segment.certificate_from(Sequence(1)), Err(SegmentError::Damaged { .. })));
}

#[test]
fn changed_header_with_a_valid_checksum_is_rejected() {
    let chain = golden_chain();
    let block = Blocks::new(chain.segment().as_slice()).next().unwrap().unwrap();
    let bytes = block.as_bytes();
    let end = 8 + u32::from_le_bytes(bytes[4..8].try_into().unwrap()) as usize - 4;
    for (at, bit) in (8..end).flat_map(|at| [(at, 1), (at, 0x80)]) {
        let mut changed = bytes.to_vec();
        changed[at] ^= bit;
        let checksum = crc32fast::hash(&changed[8..end]);
        changed[end..end + 4].copy_from_slice(&checksum.to_le_bytes());
        let block = Blocks::new(changed.as_slice()).next().unwrap();
        assert!(block.and_then(|block| chain.replay().take_block(&block)).is_err(), "byte {at}");
    }
}
