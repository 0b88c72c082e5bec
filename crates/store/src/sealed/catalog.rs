//! The in-memory catalog of segments, and the handle of an open segment.

use cretoai_archive::{Segment, SegmentInfo};
use cretoai_types::{Hash, Height, NodeId, Sequence};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    ops::{Deref, RangeInclusive},
    sync::{Arc, Mutex},
};

/// The segments of a store. They do not overlap, but tail rows may lie between them.
#[derive(Default)]
pub(crate) struct Catalog {
    by_last: BTreeMap<Sequence, Arc<SegmentInfo>>,
    /// From chain, author and last height to the first height and the segment's last sequence.
    lanes: BTreeMap<(Hash, NodeId, Height), (Height, Sequence)>,
    /// The last sequences of the segments that a read found damaged.
    pub(crate) damaged: BTreeSet<Sequence>,
    pub(crate) bytes: u64,
    pub(crate) records: u64,
}

const fn records_in(info: &SegmentInfo) -> u64 {
    info.last.0 + 1 - info.first.0
}

impl Catalog {
    pub(super) fn insert(&mut self, info: Arc<SegmentInfo>) {
        for (chain_id, lane) in &info.lanes {
            self.lanes.insert((*chain_id, lane.author, lane.last), (lane.first, info.last));
        }
        self.bytes += info.bytes;
        self.records += records_in(&info);
        self.by_last.insert(info.last, info);
    }

    pub(super) fn remove(&mut self, last: Sequence) {
        let Some(info) = self.by_last.remove(&last) else { return };
        for (chain_id, lane) in &info.lanes {
            self.lanes.remove(&(*chain_id, lane.author, lane.last));
        }
        self.bytes -= info.bytes;
        self.records -= records_in(&info);
        self.damaged.remove(&last);
    }

    pub(super) fn replace(&mut self, old: &[Arc<SegmentInfo>], new: &[Arc<SegmentInfo>]) {
        old.iter().for_each(|info| self.remove(info.last));
        new.iter().for_each(|info| self.insert(Arc::clone(info)));
    }

    pub(crate) fn count(&self) -> usize {
        self.by_last.len()
    }

    pub(super) fn newest(&self) -> Option<&Arc<SegmentInfo>> {
        self.by_last.values().next_back()
    }

    /// Iterates over the segments that end at or after `sequence`, in order.
    pub(crate) fn since(&self, sequence: Sequence) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.by_last.range(sequence..).map(|(_, info)| info)
    }

    pub(crate) fn containing(&self, sequence: Sequence) -> Option<&Arc<SegmentInfo>> {
        self.since(sequence).next().filter(|info| info.first <= sequence)
    }

    /// Returns the segment with the vertex that was ordered at a height of a lane.
    pub(super) fn with_height(
        &self,
        chain_id: Hash,
        author: NodeId,
        height: Height,
    ) -> Option<&Arc<SegmentInfo>> {
        let lane = (chain_id, author, height)..=(chain_id, author, Height(u64::MAX));
        let (_, (first, last)) = self.lanes.range(lane).next()?;
        self.by_last.get(last).filter(|_| *first <= height)
    }
}

/// An open segment file. It stays readable after a merge or retention has deleted it.
pub struct OpenSegment {
    pub(super) segment: Segment<File>,
    pub(crate) entry: Arc<SegmentInfo>,
    /// Identifies this segment's blocks in the cache.
    pub(super) id: u64,
    /// The records that begin in the block that was used last, and its number. Sequential reads
    /// then skip the index.
    pub(super) hint: Mutex<Option<(RangeInclusive<Sequence>, u32)>>,
}

impl Deref for OpenSegment {
    type Target = Segment<File>;

    fn deref(&self) -> &Segment<File> {
        &self.segment
    }
}
