//! Reads a segment by offset.

use super::{
    Block, BlockInfo, Decoded, PREFIX, SegmentError, SegmentInfo,
    block::Header,
    checked, damaged,
    index::{END_MAGIC, FOOTER, IndexBuilder, MAX_TRAILER, column, entry_bytes, parse_trailer},
};
use cretoai_types::{CheckpointCertificate, Hash, Height, NodeId, Sequence};
use std::{io, sync::Arc};

/// Immutable bytes that can be read by offset: a file, memory, or an object in a bucket.
pub trait ReadAt {
    /// The size in bytes.
    ///
    /// # Errors
    /// The source cannot be read.
    fn size(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// The source cannot be read, or ends too early.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

#[cfg(unix)]
impl ReadAt for std::fs::File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(self, buffer, offset)
    }
}

impl ReadAt for [u8] {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}

impl ReadAt for Vec<u8> {
    fn size(&self) -> io::Result<u64> {
        self.as_slice().size()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.as_slice().read_at(offset, buffer)
    }
}

impl<T: ReadAt + ?Sized> ReadAt for &T {
    fn size(&self) -> io::Result<u64> {
        T::size(self)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        T::read_at(self, offset, buffer)
    }
}

impl<T: ReadAt + ?Sized> ReadAt for Arc<T> {
    fn size(&self) -> io::Result<u64> {
        T::size(self)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        T::read_at(self, offset, buffer)
    }
}

fn read(source: &impl ReadAt, offset: u64, length: usize) -> Result<Vec<u8>, SegmentError> {
    let mut bytes = vec![0; length];
    match source.read_at(offset, &mut bytes) {
        Ok(()) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(damaged(offset, "it is truncated"))
        }
        Err(error) => Err(error.into()),
    }
}

/// One index entry.
struct Entry(Vec<u64>);

impl Entry {
    fn get(&self, column: usize) -> u64 {
        self.0.get(column).copied().unwrap_or_default()
    }
}

/// A block's header and the offsets of its parts.
struct Located {
    header: Header,
    start: u64,
    body: u64,
}

/// An open segment. It holds only the trailer in memory.
///
/// Every method fails with [`SegmentError::Damaged`] if the bytes that it reads are damaged.
#[derive(Debug)]
pub struct Segment<R> {
    source: R,
    info: SegmentInfo,
    /// Where the blocks end and the index begins.
    index: u64,
}

impl<R: ReadAt> Segment<R> {
    /// Reads the trailer.
    ///
    /// # Errors
    /// The source cannot be read, is truncated, or is no segment.
    pub fn open(source: R) -> Result<Self, SegmentError> {
        let size = source.size()?;
        let footer = size.saturating_sub(FOOTER as u64);
        let missing = || damaged(footer, "it does not end with a valid trailer");
        let length = match read(&source, footer, FOOTER)?.split_first_chunk() {
            Some((length, magic)) if magic == END_MAGIC => u32::from_le_bytes(*length) as usize,
            _ => return Err(missing()),
        };
        let trailer = footer.checked_sub(length as u64).filter(|_| length <= MAX_TRAILER);
        let trailer = trailer.ok_or_else(missing)?;
        let info = parse_trailer(&read(&source, trailer, length)?).ok_or_else(missing)?;
        let entries = u64::from(info.blocks) * entry_bytes(&info) as u64;
        let index = trailer.checked_sub(entries + 2 * PREFIX as u64).filter(|_| info.bytes == size);
        Ok(Self { index: index.ok_or_else(missing)?, source, info })
    }

    /// The trailer.
    pub const fn info(&self) -> &SegmentInfo {
        &self.info
    }

    /// The underlying bytes.
    pub const fn source(&self) -> &R {
        &self.source
    }

    /// The number of the block in which a record starts.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn find(&self, sequence: Sequence) -> Result<Option<u32>, SegmentError> {
        self.find_vertex(sequence, 0)
    }

    /// The number of the block with the vertex at `position` in a record. For a position beyond
    /// the record's vertices, it is the record's last block.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn find_vertex(
        &self,
        sequence: Sequence,
        position: u32,
    ) -> Result<Option<u32>, SegmentError> {
        if !(self.info.first..=self.info.last).contains(&sequence) {
            return Ok(None);
        }
        let wanted = (sequence.0, u64::from(position));
        self.search(|entry| (entry.get(column::SEQUENCE), entry.get(column::VERTICES)) > wanted)
    }

    /// The number of the block with the vertex at a height of a lane.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn find_lane(
        &self,
        chain_id: Hash,
        author: NodeId,
        height: Height,
    ) -> Result<Option<u32>, SegmentError> {
        let lane = self.info.lanes.iter().position(|(chain, lane)| {
            (*chain, lane.author) == (chain_id, author)
                && (lane.first..=lane.last).contains(&height)
        });
        lane.map_or(Ok(None), |lane| self.search(|it| it.get(column::LANES + lane) >= height.0))
    }

    /// The number of the first block with a record at or after a time.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn find_time(&self, time_ms: u64) -> Result<Option<u32>, SegmentError> {
        self.search(|entry| entry.get(column::TIME) >= time_ms)
    }

    /// The first certificate at or after a record. This decompresses nothing.
    ///
    /// # Errors
    /// The index or the certificate cannot be read.
    pub fn certificate_from(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, SegmentError> {
        let found = self.search(|entry| entry.get(column::CERTIFIED) >= sequence.0.max(1))?;
        let Some(number) = found else { return Ok(None) };
        let Located { header, start, body } = self.locate(number)?;
        let offset = body + header.body_bytes() as u64;
        header.certificate(&read(&self.source, offset, header.certificate_bytes())?, start)
    }

    /// The header of a block.
    ///
    /// # Errors
    /// There is no such block, or its header cannot be read.
    pub fn block_info(&self, number: u32) -> Result<BlockInfo, SegmentError> {
        Ok(self.locate(number)?.header.info)
    }

    /// The bytes of the blocks that hold a record before `sequence`, with their index entries.
    /// Removing those records frees no more than that.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn bytes_before(&self, sequence: Sequence) -> Result<u64, SegmentError> {
        let Some(mut number) = self.find(sequence.max(self.info.first))? else {
            return Ok(self.info.bytes);
        };
        number += u32::from(self.block_info(number)?.first < sequence);
        let start = if number < self.info.blocks { self.locate(number)?.start } else { self.index };
        Ok(start + u64::from(number) * entry_bytes(&self.info) as u64)
    }

    /// A block as it is stored.
    ///
    /// # Errors
    /// There is no such block, or it cannot be read.
    pub fn block(&self, number: u32) -> Result<Block, SegmentError> {
        let Located { header, start, body } = self.locate(number)?;
        let length = (body - start) as usize + header.body_bytes() + header.certificate_bytes();
        Block::new(header, read(&self.source, start, length)?, start)
    }

    /// The records and vertices of a block. This does not read its certificate.
    ///
    /// # Errors
    /// There is no such block, or it cannot be read.
    pub fn decode(&self, number: u32) -> Result<Decoded, SegmentError> {
        let Located { header, start, body } = self.locate(number)?;
        let frames = header.frames(&read(&self.source, body, header.body_bytes())?, start)?;
        Ok(Decoded::new(header.info, frames))
    }

    /// Blocks with exactly those records of `first..=last` that the segment has. Only the blocks at
    /// the ends of the range are encoded again. The iterator ends after an error.
    pub fn blocks(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> impl Iterator<Item = Result<Block, SegmentError>> + '_ {
        let (first, last) = (first.max(self.info.first), last.min(self.info.last));
        let mut next = if first <= last { self.find(first).transpose() } else { None };
        std::iter::from_fn(move || {
            Some(next.take()?.and_then(|number| {
                let block = self.block(number)?.clip(first, last)?;
                let is_last = block.info().last == last && block.info().ends_record();
                next = (!is_last).then(|| Ok(number + 1));
                Ok(block)
            }))
        })
    }

    /// Reads every byte: passes each block to `visit`, and checks that the blocks are consecutive
    /// and that the index and the trailer are exactly those that follow from them.
    ///
    /// # Errors
    /// The first damage, or the first error of `visit`.
    pub fn verify(
        &self,
        mut visit: impl FnMut(&Block) -> Result<(), SegmentError>,
    ) -> Result<(), SegmentError> {
        let mut index = IndexBuilder::default();
        for number in 0..self.info.blocks {
            let block = self.block(number)?;
            let offset = index.bytes();
            index.add(&block).map_err(|error| damaged(offset, error))?;
            // Otherwise short blocks could build an index that is far larger than the source.
            if index.lanes() > self.info.lanes.len() {
                return Err(damaged(offset, "the block has a lane that the trailer lacks"));
            }
            visit(&block)?;
        }
        let (expected, info) = index.finish().map_err(|error| damaged(self.index, error))?;
        if info != self.info || read(&self.source, self.index, expected.len())? != expected {
            return Err(damaged(self.index, "the index does not describe the blocks"));
        }
        Ok(())
    }

    fn entry(&self, number: u32) -> Result<Entry, SegmentError> {
        if number >= self.info.blocks {
            return Err(SegmentError::Invalid(format!("the segment has no block {number}")));
        }
        let width = entry_bytes(&self.info);
        let offset = self.index + PREFIX as u64 + u64::from(number) * width as u64;
        let bytes = read(&self.source, offset, width)?;
        let content = checked(&bytes);
        let content = content.ok_or_else(|| damaged(offset, "the index fails its checksum"))?;
        Ok(Entry(content.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()))
    }

    /// The first block whose entry satisfies `reached`, which holds for all later ones as well.
    fn search(&self, reached: impl Fn(&Entry) -> bool) -> Result<Option<u32>, SegmentError> {
        let (mut low, mut high) = (0, self.info.blocks);
        while low < high {
            let middle = low.midpoint(high);
            if reached(&self.entry(middle)?) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok((low < self.info.blocks).then_some(low))
    }

    fn locate(&self, number: u32) -> Result<Located, SegmentError> {
        let entry = self.entry(number)?;
        let start = entry.get(column::OFFSET);
        if start >= self.index {
            return Err(damaged(self.index, "the index points beyond the blocks"));
        }
        let prefix = read(&self.source, start, PREFIX)?.try_into().unwrap_or_default();
        let length = Header::length(prefix, start)?;
        let header = Header::parse(&read(&self.source, start + PREFIX as u64, length)?, start)?;
        if header.info.last.0 != entry.get(column::SEQUENCE) {
            return Err(damaged(start, "the block is not the one that the index names"));
        }
        Ok(Located { header, start, body: start + (PREFIX + length) as u64 })
    }
}
