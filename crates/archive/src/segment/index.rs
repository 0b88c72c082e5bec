//! The index and the trailer of a segment. Both follow from the block headers.
//!
//! Index entries have a fixed width and their own checksum, and every column is sorted. A reader
//! therefore searches the index where it is stored, and holds none of it in memory.

use super::{
    Block, BlockInfo, CHECKSUM, INDEX_MAGIC, PREFIX, SegmentError, SegmentInfo, TRAILER_MAGIC,
    narrow, skippable, with_checksum,
};
use cretoai_types::{decode, encode};

/// The last bytes of a segment. The length of the trailer's content precedes them.
pub(super) const END_MAGIC: [u8; 8] = *b"CRETOSG1";
pub(super) const FOOTER: usize = 4 + END_MAGIC.len();
pub(super) const MAX_LANES: usize = 4_096;
pub(super) const MAX_TRAILER: usize = 256 << 10;

/// The columns of an index entry. Each describes the segment up to the end of the entry's block.
pub(super) mod column {
    /// Where the block starts.
    pub(in crate::segment) const OFFSET: usize = 0;
    /// The last record.
    pub(in crate::segment) const SEQUENCE: usize = 1;
    /// The vertices of that record so far, or `u64::MAX` once it is complete.
    pub(in crate::segment) const VERTICES: usize = 2;
    /// The time of that record.
    pub(in crate::segment) const TIME: usize = 3;
    /// The newest record with a certificate, or 0.
    pub(in crate::segment) const CERTIFIED: usize = 4;
    /// From here on, the height of each lane in the trailer's order, or 0.
    pub(in crate::segment) const LANES: usize = 5;
}

/// The width of an index entry, in bytes.
pub(super) const fn entry_bytes(info: &SegmentInfo) -> usize {
    8 * (column::LANES + info.lanes.len()) + CHECKSUM
}

/// Parses a trailer's content, including its checksum.
pub(super) fn parse_trailer(bytes: &[u8]) -> Option<SegmentInfo> {
    let info: SegmentInfo = decode(super::checked(bytes)?).ok()?;
    (info.blocks > 0 && info.first <= info.last && info.lanes.len() <= MAX_LANES).then_some(info)
}

/// Checks that blocks are consecutive, and collects their index.
#[derive(Debug, Default)]
pub(super) struct IndexBuilder {
    /// The trailer so far, and the last block.
    state: Option<(SegmentInfo, BlockInfo)>,
    entries: Vec<Vec<u64>>,
}

impl IndexBuilder {
    /// The size of the blocks so far.
    pub(super) fn bytes(&self) -> u64 {
        self.state.as_ref().map_or(0, |(segment, _)| segment.bytes)
    }

    /// The number of lanes so far.
    pub(super) fn lanes(&self) -> usize {
        self.state.as_ref().map_or(0, |(segment, _)| segment.lanes.len())
    }

    pub(super) fn add(&mut self, block: &Block) -> Result<(), SegmentError> {
        let info = block.info();
        match &self.state {
            Some((_, last)) => last.check_followed_by(info)?,
            None if info.starts_record() => {}
            None => return Err(info.out_of_order()),
        }
        let (segment, last) = self.state.get_or_insert_with(|| (empty(info), info.clone()));
        let offset = segment.bytes;
        last.clone_from(info);
        (segment.last, segment.chain_hash) = (info.last, info.chain_hash);
        segment.last_time_ms = info.last_time_ms;
        segment.payloads = segment.payloads.saturating_add(info.payloads);
        segment.blocks = narrow(self.entries.len() + 1)?;
        segment.bytes += block.as_bytes().len() as u64;
        segment.certified = info.certified.then_some(info.last).or(segment.certified);
        for range in &info.lanes {
            let key = (info.domain.chain_id, range.author);
            match segment.lanes.iter_mut().find(|(chain, lane)| (*chain, lane.author) == key) {
                Some((_, lane)) => lane.include(*range),
                None => segment.lanes.push((key.0, *range)),
            }
        }
        if segment.lanes.len() > MAX_LANES {
            return Err(SegmentError::Invalid(format!(
                "a segment holds at most {MAX_LANES} lanes"
            )));
        }
        let so_far = u64::from(info.skipped) + u64::from(info.vertices);
        let vertices = if info.ends_record() { u64::MAX } else { so_far };
        let certified = segment.certified.map_or(0, |sequence| sequence.0);
        let mut entry = vec![offset, info.last.0, vertices, info.last_time_ms, certified];
        entry.extend(segment.lanes.iter().map(|(_, lane)| lane.last.0));
        self.entries.push(entry);
        Ok(())
    }

    /// The encoded index and trailer.
    pub(super) fn finish(self) -> Result<(Vec<u8>, SegmentInfo), SegmentError> {
        let Some((mut segment, last)) = self.state else {
            return Err(SegmentError::Invalid("a segment needs at least one record".to_owned()));
        };
        if !last.ends_record() {
            return Err(SegmentError::Invalid(format!("record {} is incomplete", last.last)));
        }
        let mut index = Vec::new();
        for mut entry in self.entries {
            entry.resize(column::LANES + segment.lanes.len(), 0);
            index.extend(with_checksum(entry.into_iter().flat_map(u64::to_le_bytes).collect()));
        }
        let length = borsh::object_length(&segment)? + CHECKSUM;
        segment.bytes += (PREFIX + index.len() + PREFIX + length + FOOTER) as u64;
        let mut trailer = with_checksum(encode(&segment));
        trailer.extend(narrow(length)?.to_le_bytes());
        trailer.extend(END_MAGIC);
        let bytes = [skippable(INDEX_MAGIC, &index)?, skippable(TRAILER_MAGIC, &trailer)?].concat();
        Ok((bytes, segment))
    }
}

/// The trailer of a segment that is about to get its first block.
const fn empty(first: &BlockInfo) -> SegmentInfo {
    SegmentInfo {
        first: first.first,
        last: first.last,
        previous: first.previous,
        chain_hash: first.chain_hash,
        first_time_ms: first.first_time_ms,
        last_time_ms: first.last_time_ms,
        payloads: 0,
        blocks: 0,
        bytes: 0,
        certified: None,
        lanes: Vec::new(),
    }
}
