//! A segment, a block stream, a packed vertex or a backup object of protocol 1: never a panic. Frames
//! that the writer accepts are read back unchanged, in both block versions, and so are packed vertices.

#![no_main]

use cretoai_archive::{BlockVersion, Blocks, Frame, Frames, PackedVertex, Segment, SegmentFrames, Writer};
use cretoai_types::{Domain, Epoch, Hash, Height, NodeId, Sequence, Vertex};
use libfuzzer_sys::fuzz_target;

const VERSIONS: [BlockVersion; 2] = [BlockVersion::V1, BlockVersion::V2];

fn read(bytes: &[u8]) {
    SegmentFrames::new(bytes).take(100_000).for_each(drop);
    for block in Blocks::new(bytes).flatten() {
        let (_decoded, last) = (block.decode(), block.info().last);
        if let Ok(frames) = block.frames() {
            for version in VERSIONS {
                let transcoded = block.clone().transcode(version).expect("a valid block");
                assert_eq!(transcoded.frames().expect("a transcoded block"), frames);
            }
        }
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

/// Makes the first block's checksums match, so that mutations reach the code behind them.
fn with_valid_checksums(bytes: &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(bytes.get(4..8)?.try_into().ok()?) as usize;
    let mut bytes = bytes.to_vec();
    let (header, rest) = bytes.get_mut(8..)?.split_at_mut_checked(length)?;
    let (header, checksum) = header.split_last_chunk_mut()?;
    // The header ends with the length and checksum of the body, and those of the certificate.
    if let [.., length, checksum, _, _] = header.as_rchunks_mut::<4>().1
        && let Some(body) = rest.get(..u32::from_le_bytes(*length) as usize)
    {
        *checksum = crc32fast::hash(body).to_le_bytes();
    }
    *checksum = crc32fast::hash(header).to_le_bytes();
    Some(bytes)
}

/// Checks that a packed vertex is read back unchanged.
fn pack(vertex: &Vertex) {
    if let Some(packed) = PackedVertex::encode(vertex).expect("compression") {
        let unpacked = PackedVertex::parse(&packed).and_then(PackedVertex::unpack);
        assert_eq!(&unpacked.expect("a packed vertex"), vertex);
    }
}

fuzz_target!(|bytes: &[u8]| {
    read(bytes);
    if let Ok(vertex) = PackedVertex::parse(bytes).and_then(PackedVertex::unpack) {
        pack(&vertex);
    }
    with_valid_checksums(bytes).inspect(|bytes| read(bytes));

    let frames: Vec<_> = Frames::of(bytes).flatten().collect();
    for frame in &frames {
        if let Frame::Vertex(signed) = frame {
            pack(&signed.vertex);
        }
    }
    let domain = Domain { chain_id: Hash::ZERO, epoch: Epoch(0) };
    let [old, new] = VERSIONS.map(|version| {
        let mut writer = Writer::with_version(vec![], version);
        frames.iter().try_for_each(|frame| writer.push(domain, frame.clone()))?;
        writer.finish()
    });
    assert_eq!(old.is_ok(), new.is_ok());
    for (written, _) in old.into_iter().chain(new) {
        let read: Result<Vec<_>, _> = SegmentFrames::new(written.as_slice()).collect();
        assert_eq!(read.expect("a written segment"), frames);
    }
});
