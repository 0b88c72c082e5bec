//! Finds the intact blocks of a damaged segment file, without its index or trailer.

use super::{
    Segments,
    names::{name, range_of},
};
use cretoai_archive::{Block, BlockInfo, Blocks, SegmentInfo};
use cretoai_types::Sequence;
use std::{
    fs::File,
    io::{Seek, SeekFrom},
    os::unix::fs::FileExt,
    sync::Arc,
};

/// The search for the next block reads aligned pages, so that a bad sector hides only its own.
const PAGE: u64 = 4_096;
const MAGIC: usize = 4;

/// A record, and the position of a vertex in it.
pub(crate) type Position = (Sequence, u32);

pub(crate) const fn start_of(block: &BlockInfo) -> Position {
    (block.first, block.skipped)
}

/// Returns the position after a block.
pub(crate) fn end_of(block: &BlockInfo) -> Position {
    if block.ends_record() {
        return (block.last.next(), 0);
    }
    (block.last, block.skipped.saturating_add(block.vertices))
}

fn read(mut file: &File, offset: u64) -> Option<Block> {
    file.seek(SeekFrom::Start(offset)).ok()?;
    Blocks::new(file).next()?.ok()
}

/// Returns the first offset from `from` on within its page at which a block may start, or else the
/// start of the next page.
fn next_magic(file: &File, from: u64) -> u64 {
    let rest = PAGE - from % PAGE;
    let mut bytes = vec![0; rest as usize + MAGIC - 1];
    let read = file.read_at(&mut bytes, from).unwrap_or(0);
    bytes.truncate(read);
    from + bytes.windows(MAGIC).position(Block::has_magic).map_or(rest, |at| at as u64)
}

/// The blocks of a damaged segment whose checksums match. Their content is not verified.
pub(crate) struct Salvage {
    /// The header of each block, with its file and offset.
    blocks: Vec<(BlockInfo, (Arc<File>, u64))>,
}

impl Salvage {
    /// Scans the file of a segment, and any orphan that a merge of its records left.
    pub(crate) fn scan(segments: &Segments, segment: &SegmentInfo) -> Option<Self> {
        let overlaps = |(first, last)| first <= segment.last && segment.first <= last;
        let mut names = segments.segment_names().ok()?;
        names.retain(|file_name| range_of(file_name).is_some_and(overlaps));
        names.sort_by_key(|file_name| *file_name != name(segment));

        let mut blocks = Vec::new();
        let files = names.iter().flat_map(|file_name| File::open(segments.segment_path(file_name)));
        for file in files.map(Arc::new) {
            let size = file.metadata().ok()?.len();
            let mut offset = 0;
            while offset < size {
                let Some(block) = read(&file, offset) else {
                    offset = next_magic(&file, offset + 1);
                    continue;
                };
                if segment.first <= block.info().first && block.info().last <= segment.last {
                    blocks.push((block.info().clone(), (Arc::clone(&file), offset)));
                }
                offset += block.as_bytes().len() as u64;
            }
        }
        Some(Self { blocks })
    }

    /// Reads the block that contains `position`.
    pub(crate) fn block_at(&self, position: Position) -> Option<Block> {
        let contains = |info: &BlockInfo| (start_of(info)..end_of(info)).contains(&position);
        let (_, (file, offset)) = self.blocks.iter().find(|(info, _)| contains(info))?;
        read(file, *offset)
    }

    /// Returns the last record of the hole that starts at `position`, or `None` if no intact block
    /// follows it.
    pub(crate) fn hole_end(&self, position: Position) -> Option<Sequence> {
        let starts = self.blocks.iter().map(|(info, _)| start_of(info));
        let (record, vertex) = starts.filter(|start| *start > position).min()?;
        Some(Sequence(record.0 - u64::from(vertex == 0)))
    }
}
