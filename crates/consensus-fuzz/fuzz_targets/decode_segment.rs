//! A segment, a block stream or a backup object of protocol 1: never a panic. Frames that the
//! writer accepts are read back unchanged.

#![no_main]

use cretoai_archive::{Blocks, Frames, Segment, SegmentFrames, Writer};
use cretoai_types::{Domain, Epoch, Hash, Height, NodeId, Sequence};
use libfuzzer_sys::fuzz_target;

fn read(bytes: &[u8]) {
    SegmentFrames::new(bytes).take(100_000).for_each(drop);
    for block in Blocks::new(bytes).flatten() {
        let (_decoded, last) = (block.decode(), block.info().last);
        let _clipped = block.clip(last, last);
    }
    let Ok(segment) = Segment::open(bytes) else { return };
    let info = segment.info();
    let _verified = segment.verify(|block| block.frames().map(drop));
    let _found = (segment.find(info.last), segment.find_time(info.last_time_ms), segment.decode(0));
    let _lane = segment.find_lane(info.previous, NodeId(0), Height(1));
    let _certificate = segment.certificate_from(info.first);
    segment.blocks(Sequence(2), info.last).for_each(drop);
}

/// Makes the first block's header checksum match, so that mutations reach the code behind it.
fn with_valid_header(bytes: &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(bytes.get(4..8)?.try_into().ok()?) as usize;
    let mut bytes = bytes.to_vec();
    let (header, checksum) = bytes.get_mut(8..8 + length)?.split_last_chunk_mut()?;
    *checksum = crc32fast::hash(header).to_le_bytes();
    Some(bytes)
}

fuzz_target!(|bytes: &[u8]| {
    read(bytes);
    with_valid_header(bytes).inspect(|bytes| read(bytes));

    let frames: Vec<_> = Frames::of(bytes).flatten().collect();
    let (domain, mut writer) =
        (Domain { chain_id: Hash::ZERO, epoch: Epoch(0) }, Writer::new(vec![]));
    let pushed = frames.iter().try_for_each(|frame| writer.push(domain, frame.clone()));
    let Ok((written, _)) = pushed.and_then(|()| writer.finish()) else { return };
    let read: Result<Vec<_>, _> = SegmentFrames::new(written.as_slice()).collect();
    assert_eq!(read.expect("a written segment"), frames);
});
