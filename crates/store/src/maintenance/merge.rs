//! Merges small adjacent segments, so that the number of files follows the size of the history and
//! not its age. Merging is size-tiered: a byte is copied about three times.

use crate::{
    chain::Chain,
    db::{Database, background},
    error::StorageError,
    reclaim::Reclaimer,
    sealed::{
        Segments, catalog::OpenSegment, files::SegmentWriter, settings::Sealing, tiering::choose,
    },
};
use cretoai_archive::{Block, Frame, SegmentInfo};
use cretoai_types::{NodeId, Sequence};
use rocksdb::WriteBatch;
use std::{collections::BTreeSet, sync::Arc};

/// Returns true if `block` has the segment's last vertex in the lane of one of `authors`, and can
/// be rewritten on its own. Its certificate makes the signatures redundant.
fn ends_lane(block: &Block, segment: &OpenSegment, authors: &BTreeSet<NodeId>) -> bool {
    let info = block.info();
    let ends = |author, last| {
        segment.info().lanes.iter().any(|(_, lane)| (lane.author, lane.last) == (author, last))
    };
    let mut lanes = info.lanes.iter().filter(|lane| authors.contains(&lane.author));
    info.certified && info.starts_record() && lanes.any(|lane| ends(lane.author, lane.last))
}

/// Removes the signature from a vertex frame in the lane of one of `authors`.
fn unsigned(frame: Frame, authors: &BTreeSet<NodeId>) -> Frame {
    match frame {
        Frame::Vertex(signed) if authors.contains(&signed.vertex.header.author) => {
            let vertex = cretoai_types::CompactVertex::from(signed.vertex).unsigned();
            Frame::of_vertex(vertex, signed.outcomes)
        }
        frame => frame,
    }
}

/// Merges runs of small segments.
pub(crate) struct SegmentMerger {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    reclaimer: Arc<Reclaimer>,
}

impl SegmentMerger {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        reclaimer: &Arc<Reclaimer>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            reclaimer: Arc::clone(reclaimer),
        }
    }

    /// Merges one run of segments, if one is due and the disk has space for it. Returns true if
    /// there may be more to do.
    pub(super) fn merge_next(
        &self,
        sealing: &Sealing,
        is_eager: bool,
    ) -> Result<bool, StorageError> {
        // `None` ends a run: at a gap, and at a segment that is damaged or partly pruned.
        let mut run: Vec<Option<Arc<SegmentInfo>>> = Vec::new();
        {
            let catalog = self.segments.catalog();
            let mut next = Sequence(0);
            let first_kept = self.chain.pruned().unwrap_or_default();
            for info in catalog.since(Sequence(0)) {
                if std::mem::replace(&mut next, info.last.next()) != info.first {
                    run.push(None);
                }
                let is_mergeable =
                    info.first >= first_kept && !catalog.damaged.contains(&info.last);
                run.push(is_mergeable.then(|| Arc::clone(info)));
            }
        }

        let sizes: Vec<_> = run.iter().map(|info| info.as_ref().map(|info| info.bytes)).collect();
        let Some(chosen) = choose(&sizes, sealing.segment_bytes, is_eager) else {
            return Ok(false);
        };

        let bytes: u64 = sizes[chosen.clone()].iter().flatten().sum();
        let free = self.db.free_bytes().map_err(|e| self.db.io_failed(e))?;
        if free < sealing.reserve.saturating_add(bytes) {
            return Ok(false);
        }

        let mut sources = Vec::new();
        for info in run[chosen].iter().flatten() {
            // Retention may have pruned it meanwhile.
            let Some(source) = self.segments.segment(info.first)? else { return Ok(true) };
            sources.push(source);
        }

        let merge = || {
            let mut merged = self.segment_writer.create_segment()?;
            let failed = |error| self.segment_writer.segment_write_failed(error);
            for (position, source) in sources.iter().enumerate() {
                let damaged = |error| self.segments.segment_failed(&source.entry, error);
                let continued = self.continued_lanes(source, &sources[position + 1..])?;
                let domain = source.block_info(source.info().blocks - 1).map_err(damaged)?.domain;
                for block in source.blocks(source.entry.first, source.entry.last) {
                    let block = block.map_err(damaged)?;
                    if block.info().domain != domain || !ends_lane(&block, source, &continued) {
                        merged.writer.append(&block).map_err(failed)?;
                        continue;
                    }
                    for frame in block.frames().map_err(damaged)? {
                        merged.writer.push(domain, unsigned(frame, &continued)).map_err(failed)?;
                    }
                }
            }
            self.segment_writer.stage_segment(merged, |_| Ok(()))
        };

        let staged = background::run(merge).map_err(|e| self.db.io_failed(e))??;
        if sources.last().is_some_and(|last| last.entry.chain_hash != staged.info.chain_hash) {
            let what = "a merge changed the chain hash".to_owned();
            return Err(StorageError::Seal { path: self.db.path.clone(), what });
        }

        let pruning = self.chain.lock_pruning();
        self.segment_writer.install_segment(staged, WriteBatch::default(), &pruning)?;
        self.reclaimer.free_segments(&pruning).map(|()| true)
    }

    /// Returns the lanes that `later` segments continue within the epoch in which `source` ends.
    /// Their last vertices in `source` no longer need a signature.
    fn continued_lanes(
        &self,
        source: &OpenSegment,
        later: &[Arc<OpenSegment>],
    ) -> Result<BTreeSet<NodeId>, StorageError> {
        let last_domain = |segment: &OpenSegment| {
            let info = segment.block_info(segment.info().blocks - 1);
            info.map(|info| info.domain)
                .map_err(|e| self.segments.segment_failed(&segment.entry, e))
        };

        let domain = last_domain(source)?;
        let mut authors = BTreeSet::new();
        for segment in later {
            if last_domain(segment)? != domain {
                break;
            }
            authors.extend(segment.info().lanes.iter().map(|(_, lane)| lane.author));
        }
        Ok(authors)
    }
}
