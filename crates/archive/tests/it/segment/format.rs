use super::chain::{Chain, mixed};
use cretoai_archive::{Blocks, Frame, Segment, SegmentError, SegmentFrames, Writer};
use cretoai_types::{Hash, Height, NodeId, Sequence};

fn frames(bytes: &[u8]) -> Vec<Frame> {
    SegmentFrames::new(bytes).collect::<Result<_, _>>().unwrap()
}

#[test]
fn segment_round_trips_and_is_a_zstd_stream() {
    let chain = mixed();
    let bytes = chain.segment();
    assert_eq!(frames(&bytes), chain.frames_of(1, u64::MAX));
    let segment = Segment::open(&bytes).unwrap();
    segment.verify(|_| Ok(())).unwrap();
    let info = segment.info();
    assert_eq!((info.first, info.last), (Sequence(1), chain.sequence));
    assert_eq!((info.previous, info.chain_hash), (chain.domain.chain_id, chain.chain_hash));
    assert_eq!((info.payloads, info.bytes), (130 + 10 + 45, bytes.len() as u64));
    assert!(zstd_safe::decompress(vec![0; 1 << 20].as_mut_slice(), &bytes).unwrap() > 500_000);
}

#[test]
fn index_finds_every_record_vertex_time_and_certificate() {
    let chain = mixed();
    let segment = Segment::open(chain.segment()).unwrap();
    let (mut sequence, mut position, mut uncertified) = (Sequence(0), 0, 1);
    for (domain, frame) in chain.frames.clone() {
        match frame {
            Frame::Record(record) => {
                (sequence, position) = (record.proposal.sequence, 0);
                let block = segment.find(sequence).unwrap();
                assert_eq!(segment.find_time(record.proposal.time_ms).unwrap(), block);
                let chain_hash = record.chain_hash(&domain);
                let decoded = segment.decode(block.unwrap()).unwrap();
                assert_eq!(decoded.record(sequence), Some(&(record, chain_hash)));
            }
            Frame::Checkpoint(certificate) => {
                for from in (uncertified..=sequence.0).map(Sequence) {
                    assert_eq!(segment.certificate_from(from).unwrap(), Some(*certificate.clone()));
                }
                uncertified = sequence.0 + 1;
            }
            frame => {
                let (vertex, outcomes) = frame.into_vertex().unwrap();
                let (author, height) = (vertex.header.author, vertex.header.height);
                let block = segment.find_vertex(sequence, position).unwrap();
                assert_eq!(segment.find_lane(domain.chain_id, author, height).unwrap(), block);
                let decoded = segment.decode(block.unwrap()).unwrap();
                let mut stored = decoded.vertices_of(sequence).iter();
                let stored = stored.find(|stored| stored.position == position).unwrap();
                assert_eq!(stored.id, vertex.header.id(&domain));
                assert_eq!((&stored.to_vertex(), &stored.outcomes), (&vertex, &outcomes));
                position += 1;
            }
        }
    }
    assert_ne!(segment.find(Sequence(72)).unwrap(), segment.find_vertex(Sequence(72), 4).unwrap());
    assert_eq!(segment.find(Sequence(0)).unwrap(), None);
    assert_eq!(segment.find(sequence.next()).unwrap(), None);
    assert_eq!(segment.find_time(u64::MAX).unwrap(), None);
    assert_eq!(segment.find_lane(Hash::ZERO, NodeId(0), Height(1)).unwrap(), None);
    assert_eq!(segment.certificate_from(sequence.next()).unwrap(), None);
}

#[test]
fn copied_blocks_keep_their_bytes_and_any_range_can_be_cut() {
    let chain = mixed();
    let bytes = chain.segment();
    let segment = Segment::open(&bytes).unwrap();
    let copy = |ranges: &[(u64, u64)]| {
        let mut writer = Writer::new(Vec::new());
        for (first, last) in ranges {
            for block in segment.blocks(Sequence(*first), Sequence(*last)) {
                writer.append(&block?)?;
            }
        }
        writer.finish().map(|(bytes, _)| bytes)
    };
    assert!(copy(&[(0, 64), (65, u64::MAX)]).unwrap() == bytes);
    for (first, last) in [(1, 1), (3, 64), (64, 72), (71, 71), (72, 72), (70, 100)] {
        assert_eq!(frames(&copy(&[(first, last)]).unwrap()), chain.frames_of(first, last));
    }
    for ranges in [[(1, 5), (7, 9)], [(1, 5), (5, 9)], [(200, 300), (9, 8)]] {
        assert!(matches!(copy(&ranges), Err(SegmentError::Invalid(_))), "{ranges:?}");
    }
}

#[test]
fn writer_rejects_missing_and_repeated_frames() {
    let mut chain = Chain::new();
    chain.log(3);
    chain.certify(None);
    let orders: [&[usize]; 6] = [&[1], &[0], &[0, 2], &[0, 1, 1], &[0, 1, 4, 5], &[0, 1, 6]];
    for order in orders {
        let mut writer = Writer::new(Vec::new());
        let pushed = order.iter().try_for_each(|at| {
            let (domain, frame) = chain.frames[*at].clone();
            writer.push(domain, frame)
        });
        let result = pushed.and_then(|()| writer.finish());
        assert!(matches!(result, Err(SegmentError::Invalid(_))), "{order:?}");
    }
}

#[test]
fn frames_with_wrong_hashes_round_trip_unchanged() {
    let mut chain = Chain::new();
    chain.log(1);
    let Frame::Unsigned(vertex) = &mut chain.frames[1].1 else { panic!() };
    vertex.header.payload_root = Hash([7; 32]);
    vertex.header.payload_bytes = u32::MAX;
    vertex.header.height = Height(u64::MAX);
    vertex.outcomes.clear();
    assert_eq!(frames(&chain.segment()), chain.frames_of(1, 1));
}

#[test]
fn one_log_line_per_record_takes_under_400_bytes() {
    let mut chain = Chain::new();
    let line = (0..100).map(|_| chain.line().len()).sum::<usize>() / 100;
    assert!((280..=300).contains(&line), "{line}");
    chain.log(640);
    let each = chain.segment().len() / 640;
    println!("{each} B per payload of {line} B");
    assert!(each < 400, "{each}");
}

#[test]
fn full_vertices_take_less_than_their_payloads_or_barely_more() {
    let mut chain = Chain::new();
    for _ in 0..64 {
        let vertices = (0..3).map(|_| (0..2).map(|_| chain.line()).collect()).collect();
        chain.decide(vertices, false);
    }
    chain.certify(None);
    let each = chain.segment().len() / (64 * 6);
    println!("{each} B per payload at six payloads per record");
    assert!(each < 200, "{each}");

    let mut chain = Chain::new();
    let vertices = (0..8).map(|_| (0..4).map(|_| chain.random.bytes(60_000)).collect()).collect();
    chain.decide(vertices, false);
    let bytes = chain.segment();
    assert!(bytes.len() < 8 * 4 * 60_000 * 101 / 100, "{}", bytes.len());
    assert!(Blocks::new(bytes.as_slice()).all(|block| block.unwrap().as_bytes().len() < 256 << 10));
}

#[test]
fn protocol_1_object_is_read_by_the_same_reader() {
    let mut chain = Chain::new();
    for _ in 0..80 {
        let line = chain.line();
        chain.decide(vec![vec![line]], true);
    }
    let plain: Vec<u8> = chain.frames.iter().flat_map(|(_, frame)| frame.to_bytes()).collect();
    let pack = |plain: &[u8]| {
        let mut packed = vec![0; zstd_safe::compress_bound(plain.len())];
        let length = zstd_safe::compress(packed.as_mut_slice(), plain, 3).unwrap();
        packed[..length].to_vec()
    };
    let packed = pack(&plain);
    assert_eq!(frames(&packed), chain.frames_of(1, 80));
    let trailing = [packed.as_slice(), &[0]].concat();
    for damaged in [&packed[..packed.len() - 1], &trailing, &pack(&plain[..plain.len() - 1])] {
        let last = SegmentFrames::new(damaged).last();
        assert!(matches!(last, Some(Err(SegmentError::Damaged { .. }))));
    }
}

pub fn golden_chain() -> Chain {
    let mut chain = Chain::new();
    chain.log(6);
    let vertices = (0..3).map(|count| (0..count * 5).map(|_| chain.line()).collect()).collect();
    chain.decide(vertices, false);
    chain.decide(vec![vec![b"signed".to_vec()]], true);
    chain.certify(None);
    chain
}

/// Users have such files: this one must never be regenerated. Another zstd release may compress
/// differently, so the test pins the reader, and the index that the writer derives from blocks.
#[test]
fn golden_segment_still_decodes() {
    let path = "tests/it/segment/golden.segment";
    let segment = Segment::open(std::fs::File::open(path).unwrap()).unwrap();
    let chain = golden_chain();
    let mut replay = chain.replay();
    segment.verify(|block| replay.take_block(block).map(drop)).unwrap();
    replay.finish().unwrap();
    assert_eq!(frames(&std::fs::read(path).unwrap()), chain.frames_of(1, u64::MAX));
}
