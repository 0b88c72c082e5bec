//! Merges small adjacent segments, so that the number of files follows the size of the history and
//! not its age. Merging is size-tiered: a byte is copied about three times.

use super::{catalog::OpenSegment, settings::Sealing};
use crate::sync::lock;
use crate::{Storage, StorageError, db::background};
use cretoai_archive::{Block, Frame, SegmentInfo};
use cretoai_types::{NodeId, Sequence};
use rocksdb::WriteBatch;
use std::{collections::BTreeSet, ops::Range, sync::Arc};

/// The number of segments of a similar size that are merged.
const FAN_IN: usize = 8;
/// The most segments in one merge, which has them all open.
const MAX_SOURCES: usize = 64;

/// Chooses the positions to merge. `None` stands for a gap or a damaged segment. With `is_eager`,
/// any two small neighbours qualify.
pub(crate) fn choose(sizes: &[Option<u64>], target: u64, is_eager: bool) -> Option<Range<usize>> {
    (0..sizes.len()).find_map(|start| {
        let small = sizes[start..].iter().map_while(|size| size.filter(|size| *size < target / 2));
        let (mut count, mut total, mut largest) = (0, 0, 0);
        for size in small.take(MAX_SOURCES) {
            if total + size > target {
                break;
            }
            (count, total, largest) = (count + 1, total + size, size.max(largest));
        }
        let is_tier = count >= FAN_IN && largest <= total / 2;
        let is_due = is_eager || is_tier || total >= target / 2 || count == MAX_SOURCES;
        (count > 1 && is_due).then_some(start..start + count)
    })
}

impl Storage {
    /// Does one merge, if one is due. Returns whether it did.
    pub(super) fn merge_next(
        &self,
        sealing: &Sealing,
        is_eager: bool,
    ) -> Result<bool, StorageError> {
        let mut run: Vec<Option<Arc<SegmentInfo>>> = Vec::new();
        {
            let (catalog, mut next) = (lock(&self.segments.catalog), Sequence(0));
            let first_kept = self.pruned().unwrap_or_default();
            for info in catalog.since(Sequence(0)) {
                if std::mem::replace(&mut next, info.last.next()) != info.first {
                    run.push(None);
                }
                let is_whole = info.first >= first_kept && !catalog.damaged.contains(&info.last);
                run.push(is_whole.then(|| Arc::clone(info)));
            }
        }
        let sizes: Vec<_> = run.iter().map(|info| info.as_ref().map(|info| info.bytes)).collect();
        let Some(chosen) = choose(&sizes, sealing.segment_bytes, is_eager) else {
            return Ok(false);
        };
        let bytes: u64 = sizes[chosen.clone()].iter().flatten().sum();
        let free = self.free_bytes().map_err(|e| self.in_folder(e))?;
        if free < sealing.reserve.saturating_add(bytes) {
            return Ok(false);
        }
        let mut sources = Vec::new();
        for info in run[chosen].iter().flatten() {
            // Retention may have pruned it meanwhile.
            let Some(source) = self.segment(info.first)? else { return Ok(true) };
            sources.push(source);
        }
        let merge = || {
            let mut new = self.create_segment()?;
            let failed = |error| self.segment_write_failed(error);
            for (position, source) in sources.iter().enumerate() {
                let damaged = |error| self.segment_failed(&source.entry, error);
                let continued = self.continued_lanes(source, &sources[position + 1..])?;
                let domain = source.block_info(source.info().blocks - 1).map_err(damaged)?.domain;
                for block in source.blocks(source.entry.first, source.entry.last) {
                    let block = block.map_err(damaged)?;
                    if block.info().domain != domain || !ends_lane(&block, source, &continued) {
                        new.writer.append(&block).map_err(failed)?;
                        continue;
                    }
                    for frame in block.frames().map_err(damaged)? {
                        new.writer.push(domain, unsigned(frame, &continued)).map_err(failed)?;
                    }
                }
            }
            self.stage_segment(new, |_| Ok(()))
        };
        let staged = background::run(merge).map_err(|e| self.in_folder(e))??;
        if sources.last().is_some_and(|last| last.entry.chain_hash != staged.info.chain_hash) {
            let what = "a merge changed the chain hash".to_owned();
            return Err(StorageError::Seal { path: self.path.clone(), what });
        }
        let pruning = lock(&self.pruning);
        self.install_segment(staged, WriteBatch::default(), &pruning)?;
        self.free_segments(&pruning).map(|()| true)
    }

    /// The lanes that `later` segments continue within the epoch in which `source` ends. Their
    /// last vertices in `source` no longer need a signature.
    fn continued_lanes(
        &self,
        source: &OpenSegment,
        later: &[Arc<OpenSegment>],
    ) -> Result<BTreeSet<NodeId>, StorageError> {
        let last_domain = |segment: &OpenSegment| {
            let info = segment.block_info(segment.info().blocks - 1);
            info.map(|info| info.domain).map_err(|e| self.segment_failed(&segment.entry, e))
        };
        let (domain, mut authors) = (last_domain(source)?, BTreeSet::new());
        for segment in later {
            if last_domain(segment)? != domain {
                break;
            }
            authors.extend(segment.info().lanes.iter().map(|(_, lane)| lane.author));
        }
        Ok(authors)
    }
}

/// Whether a block has the last vertex of one of these lanes in its segment, and can be rewritten
/// on its own. Its certificate makes the signatures redundant.
fn ends_lane(block: &Block, segment: &OpenSegment, authors: &BTreeSet<NodeId>) -> bool {
    let info = block.info();
    let ends = |author, last| {
        segment.info().lanes.iter().any(|(_, lane)| (lane.author, lane.last) == (author, last))
    };
    let mut lanes = info.lanes.iter().filter(|lane| authors.contains(&lane.author));
    info.certified && info.starts_record() && lanes.any(|lane| ends(lane.author, lane.last))
}

fn unsigned(frame: Frame, authors: &BTreeSet<NodeId>) -> Frame {
    match frame {
        Frame::Vertex(it) if authors.contains(&it.vertex.header.author) => {
            Frame::of_vertex(cretoai_types::CompactVertex::from(it.vertex).unsigned(), it.outcomes)
        }
        frame => frame,
    }
}

#[cfg(test)]
mod tests {
    use super::choose;

    #[test]
    fn merging_bounds_file_count_and_write_amplification() {
        const TARGET: u64 = 64 << 20;
        for sealed in [30 << 10, 400 << 10, 6 << 20, 40 << 20] {
            let (mut sizes, mut copied) = (Vec::new(), 0);
            for count in 1..=1_500 {
                sizes.push(Some(sealed));
                while let Some(chosen) = choose(&sizes, TARGET, false) {
                    let merged: u64 = sizes[chosen.clone()].iter().flatten().sum();
                    assert!(merged <= TARGET);
                    copied += merged;
                    sizes.splice(chosen, [Some(merged)]);
                }
                assert!(sizes.len() as u64 <= count * sealed / (TARGET / 2) + 32, "{sealed}");
            }
            assert!(copied <= 8 * 1_500 * sealed, "{sealed}: {}", copied / (1_500 * sealed));
        }
    }

    #[test]
    fn merge_never_spans_a_gap() {
        assert_eq!(choose(&[Some(1), None, Some(1)], 100, true), None);
        assert_eq!(choose(&[Some(1), None, Some(1), Some(1)], 100, true), Some(2..4));
    }
}
