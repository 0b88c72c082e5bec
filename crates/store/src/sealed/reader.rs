//! Reads sealed records. Each read returns `None` for data that is in the tail or pruned.

use super::{
    Segments,
    catalog::{Catalog, OpenSegment},
    names::name,
};
use crate::{
    error::{StorageError, undamaged},
    recovery::files::is_lost,
    schema::rows::{Finalized, StoredRecord},
    sync::lock,
};
use cretoai_archive::{Block, Decoded, Segment, SegmentError, SegmentInfo, StoredVertex};
use cretoai_types::{CheckpointCertificate, Height, NodeId, Sequence, Tip, VALIDITY_WINDOW_MS};
use std::{
    fs::File,
    io::ErrorKind,
    ops::{Range, RangeInclusive},
    sync::{Arc, Mutex, atomic::Ordering},
};

/// The block in which a record begins.
struct Start {
    segment: Arc<OpenSegment>,
    number: u32,
    block: Arc<Decoded>,
}

/// Returns true if two segments have the same records. They may still differ in their blocks,
/// signatures and certificates.
pub(crate) fn has_same_records(one: &SegmentInfo, other: &SegmentInfo) -> bool {
    (one.first, one.last, one.chain_hash) == (other.first, other.last, other.chain_hash)
}

impl Segments {
    /// Returns true if a payload that expires at `valid_until_ms` can have executed in the sealed
    /// records `first..=last`. The catalog has the times of their segments, so no file is read.
    pub(crate) fn may_execute_in(
        &self,
        valid_until_ms: u64,
        first: Sequence,
        last: Sequence,
    ) -> bool {
        let catalog = lock(&self.catalog);
        let earliest_ms = catalog.containing(first).map_or(0, |info| info.first_time_ms);
        let latest_ms = catalog.containing(last).map_or(u64::MAX, |info| info.last_time_ms);
        let window = earliest_ms..=latest_ms.saturating_add(VALIDITY_WINDOW_MS);
        (window.contains(&valid_until_ms) || planted!(GapFailsEveryLookup))
            && !planted!(GapHidesPayloads)
    }

    /// Returns an upper bound of the bytes that pruned records still take in segments.
    pub(crate) fn untrimmed_bytes(&self) -> Result<u64, StorageError> {
        let Some(first) = self.chain.pruned() else { return Ok(0) };
        let (whole, partial) = {
            let catalog = lock(&self.catalog);
            let pruned = catalog.since(Sequence(0)).take_while(|info| info.last < first);
            let partial = catalog.containing(first).filter(|info| info.first < first).cloned();
            (pruned.map(|info| info.bytes).sum::<u64>(), partial)
        };

        let Some(info) = partial else { return Ok(whole) };
        let read = || {
            let before = self.segment(first)?.map(|segment| segment.bytes_before(first));
            before.transpose().map_err(|error| self.segment_failed(&info, error))
        };
        Ok(whole + undamaged(read())?.unwrap_or(info.bytes))
    }

    /// Returns all segments, in order. The first may begin with pruned records.
    #[must_use]
    pub fn list(&self) -> Vec<SegmentInfo> {
        lock(&self.catalog).since(Sequence(0)).map(|info| SegmentInfo::clone(info)).collect()
    }

    /// Returns the segments that were found damaged or missing, and have not been replaced since.
    #[must_use]
    pub fn damaged_segments(&self) -> Vec<SegmentInfo> {
        let catalog = lock(&self.catalog);
        let damaged = catalog.damaged.iter().filter_map(|last| catalog.containing(*last));
        damaged.map(|info| SegmentInfo::clone(info)).collect()
    }

    /// Returns the newest sealed record, or 0.
    #[must_use]
    pub fn sealed(&self) -> Sequence {
        lock(&self.catalog).newest().map_or(Sequence(0), |info| info.last)
    }

    pub(crate) fn is_sealed(&self, sequence: Sequence) -> bool {
        lock(&self.catalog).containing(sequence).is_some()
    }

    /// Returns true if a segment is still in the catalog. A merge, a trim, healing or retention may
    /// have replaced or deleted it.
    pub(crate) fn is_registered(&self, info: &SegmentInfo) -> bool {
        lock(&self.catalog).containing(info.last).is_some_and(|current| **current == *info)
    }

    /// Opens the segment that contains a retained record.
    ///
    /// # Errors
    /// When its file is missing or cannot be opened.
    pub fn segment(&self, sequence: Sequence) -> Result<Option<Arc<OpenSegment>>, StorageError> {
        if self.chain.is_pruned(sequence) {
            return Ok(None);
        }
        self.open_segment(|catalog| catalog.containing(sequence))
    }

    /// Opens the segment that `find` selects in the catalog, or takes it from the cache. Retries if
    /// the segment is replaced meanwhile.
    fn open_segment(
        &self,
        find: impl Fn(&Catalog) -> Option<&Arc<SegmentInfo>>,
    ) -> Result<Option<Arc<OpenSegment>>, StorageError> {
        let current = || find(&lock(&self.catalog)).cloned();
        while let Some(entry) = current() {
            let cached = lock(&self.open).get(&entry.last);
            if let Some(open) = cached.filter(|open| Arc::ptr_eq(&open.entry, &entry)) {
                return Ok(Some(open));
            }

            let file = match File::open(self.segment_path(&name(&entry))) {
                Ok(file) => file,
                // A merge or retention removed it after the lookup.
                Err(_) if current().is_none_or(|now| !Arc::ptr_eq(&now, &entry)) => continue,
                Err(error) if error.kind() == ErrorKind::NotFound || is_lost(&error) => {
                    return Err(self.segment_damaged(&entry, error.to_string()));
                }
                Err(error) => return Err(self.db.io_failed(error)),
            };

            let segment = Segment::open(file).map_err(|e| self.segment_failed(&entry, e))?;
            if !has_same_records(segment.info(), &entry) {
                return Err(self.segment_damaged(&entry, "it contains other records".to_owned()));
            }

            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let open = Arc::new(OpenSegment { segment, entry, id, hint: Mutex::default() });
            lock(&self.open).insert(open.entry.last, Arc::clone(&open), 1);
            return Ok(Some(open));
        }
        Ok(None)
    }

    /// Maps the error of a read of a segment, and reports damage to [`Self::damaged_segments`].
    pub fn segment_failed(&self, info: &SegmentInfo, error: SegmentError) -> StorageError {
        match error {
            SegmentError::Io(source) if !is_lost(&source) => self.db.io_failed(source),
            error => self.segment_damaged(info, error.to_string()),
        }
    }

    /// Marks a segment as damaged if it is still in the catalog, and returns the error for it.
    pub(crate) fn segment_damaged(&self, info: &SegmentInfo, what: String) -> StorageError {
        let is_new = {
            let mut catalog = lock(&self.catalog);
            let current =
                catalog.containing(info.last).map(|current| (current.first, current.last));
            current == Some((info.first, info.last)) && catalog.damaged.insert(info.last)
        };

        // The next read opens the file again, in case an intact copy has taken its place.
        lock(&self.open).remove(&info.last);
        let path = self.segment_path(&name(info));
        let error = StorageError::Segment { path, first: info.first, last: info.last, what };
        if is_new {
            tracing::error!(%error, "a segment is damaged");
        }
        error
    }

    /// Returns a decoded block, from the cache if possible.
    fn decoded(&self, segment: &OpenSegment, number: u32) -> Result<Arc<Decoded>, StorageError> {
        self.cached_or(segment, number, || segment.decode(number))
    }

    fn cached_or(
        &self,
        segment: &OpenSegment,
        number: u32,
        decode: impl FnOnce() -> Result<Decoded, SegmentError>,
    ) -> Result<Arc<Decoded>, StorageError> {
        let key = (segment.id, number);
        if let Some(block) = lock(&self.blocks).get(&key) {
            return Ok(block);
        }
        let block = Arc::new(decode().map_err(|e| self.segment_failed(&segment.entry, e))?);
        lock(&self.blocks).insert(key, Arc::clone(&block), block.weight());
        Ok(block)
    }

    /// Decodes the block that a search of the index must have found.
    fn decode_located(
        &self,
        segment: &OpenSegment,
        number: Result<Option<u32>, SegmentError>,
    ) -> Result<(u32, Arc<Decoded>), StorageError> {
        let number = number.map_err(|e| self.segment_failed(&segment.entry, e))?;
        let number = number.ok_or_else(|| self.incomplete(segment))?;
        Ok((number, self.decoded(segment, number)?))
    }

    fn incomplete(&self, segment: &OpenSegment) -> StorageError {
        self.segment_damaged(&segment.entry, "a record or vertex is missing in it".to_owned())
    }

    /// Finds and decodes the block in which a record begins.
    fn start_of(&self, sequence: Sequence) -> Result<Option<Start>, StorageError> {
        let Some(segment) = self.segment(sequence)? else { return Ok(None) };
        let hint = lock(&segment.hint).clone().filter(|(records, _)| records.contains(&sequence));
        let number = hint.map_or_else(|| segment.find(sequence), |(_, number)| Ok(Some(number)));

        let (number, block) = self.decode_located(&segment, number)?;
        let first = block.records.first().map(|(record, _)| record.proposal.sequence);
        *lock(&segment.hint) = first.map(|first| (first..=block.info.last, number));
        Ok(Some(Start { segment, number, block }))
    }

    fn record_in(&self, start: &Start, sequence: Sequence) -> Result<StoredRecord, StorageError> {
        let found = start.block.record(sequence).cloned();
        let (record, chain_hash) = found.ok_or_else(|| self.incomplete(&start.segment))?;
        Ok(StoredRecord { epoch: start.block.info.domain.epoch, record, chain_hash })
    }

    pub(crate) fn sealed_record(
        &self,
        sequence: Sequence,
    ) -> Result<Option<StoredRecord>, StorageError> {
        self.start_of(sequence)?.map(|start| self.record_in(&start, sequence)).transpose()
    }

    /// Reads a decision with its outcomes, which may span several blocks.
    pub(crate) fn sealed_finalized(
        &self,
        sequence: Sequence,
    ) -> Result<Option<Finalized>, StorageError> {
        let Some(start) = self.start_of(sequence)? else { return Ok(None) };
        let StoredRecord { epoch, record, chain_hash } = self.record_in(&start, sequence)?;

        let Start { segment, mut number, mut block } = start;
        let mut places = Vec::new();
        let mut outcomes = Vec::new();
        loop {
            for stored in block.vertices_of(sequence) {
                places.push((stored.header.author, stored.header.height));
                outcomes.push(stored.outcomes.clone());
            }
            if block.info.last > sequence || block.info.ends_record() {
                return Ok(Some(Finalized { epoch, record, chain_hash, places, outcomes }));
            }
            number += 1;
            block = self.decoded(&segment, number)?;
        }
    }

    /// Counts the payloads of a record. Only its first block is decompressed.
    pub(crate) fn sealed_payload_count(
        &self,
        sequence: Sequence,
    ) -> Result<Option<u32>, StorageError> {
        let Some(Start { segment, mut number, block }) = self.start_of(sequence)? else {
            return Ok(None);
        };

        let vertices = block.vertices_of(sequence).iter();
        let mut count: u32 = vertices.map(|stored| stored.outcomes.len() as u32).sum();
        let mut is_last = block.info.last > sequence || block.info.ends_record();
        while !is_last {
            number += 1;
            let info = segment.block_info(number);
            let info = info.map_err(|error| self.segment_failed(&segment.entry, error))?;
            count = count.saturating_add(info.payloads as u32);
            is_last = info.ends_record();
        }
        Ok(Some(count))
    }

    /// Visits the vertices of a record whose range of payload indexes `is_selected` accepts, each
    /// with its first index. Returns false if the record is in no segment.
    ///
    /// Of a record's later blocks, only those with such a vertex are decompressed.
    pub(crate) fn visit_sealed(
        &self,
        sequence: Sequence,
        is_selected: impl Fn(Range<u32>) -> bool,
        mut visit: impl FnMut(u32, &StoredVertex),
    ) -> Result<bool, StorageError> {
        let Some(Start { segment, mut number, block }) = self.start_of(sequence)? else {
            return Ok(false);
        };

        let mut visit_block = |mut index: u32, block: &Decoded| {
            for stored in block.vertices_of(sequence) {
                let end = index + stored.outcomes.len() as u32;
                if is_selected(index..end) {
                    self.db.metrics.vertices_read.inc();
                    visit(index, stored);
                }
                index = end;
            }
            index
        };

        let mut index = visit_block(0, &block);
        let mut is_last = block.info.ends_record();
        while !is_last && is_selected(index..u32::MAX) {
            number += 1;
            let info =
                segment.block_info(number).map_err(|e| self.segment_failed(&segment.entry, e))?;
            let end = index.saturating_add(info.payloads as u32);
            if is_selected(index..end) {
                visit_block(index, &*self.decoded(&segment, number)?);
            }
            index = end;
            is_last = info.ends_record();
        }
        Ok(true)
    }

    /// Reads the vertex at a position of a record.
    pub(crate) fn sealed_vertex_at<T>(
        &self,
        sequence: Sequence,
        position: u32,
        read: impl FnOnce(&StoredVertex) -> T,
    ) -> Result<Option<T>, StorageError> {
        let Some(segment) = self.segment(sequence)? else { return Ok(None) };
        let (_, block) = self.decode_located(&segment, segment.find_vertex(sequence, position))?;
        let found = block.vertices_of(sequence).iter().find(|stored| stored.position == position);
        self.db.metrics.vertices_read.inc();
        found.map(read).ok_or_else(|| self.incomplete(&segment)).map(Some)
    }

    /// Returns the block with the vertex at a position of a record, both as stored and decoded.
    /// Returns `None` if it also holds pruned records.
    pub(crate) fn sealed_block(
        &self,
        sequence: Sequence,
        position: u32,
    ) -> Result<Option<(Block, Arc<Decoded>)>, StorageError> {
        let Some(segment) = self.segment(sequence)? else { return Ok(None) };
        let failed = |error| self.segment_failed(&segment.entry, error);
        let number = segment.find_vertex(sequence, position).map_err(failed)?;
        let number = number.ok_or_else(|| self.incomplete(&segment))?;
        let block = segment.block(number).map_err(failed)?;
        let decoded = self.cached_or(&segment, number, || block.decode())?;
        Ok((!self.chain.is_pruned(decoded.info.first)).then_some((block, decoded)))
    }

    /// Reads a vertex that a record names.
    pub(crate) fn sealed_vertex_of<T>(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
        read: impl FnOnce(&StoredVertex) -> T,
    ) -> Result<Option<T>, StorageError> {
        let Some(Start { segment, mut block, .. }) = self.start_of(sequence)? else {
            return Ok(None);
        };

        let has_id = |stored: &&StoredVertex| stored.id == tip.id;
        if !block.vertices_of(sequence).iter().any(|stored| has_id(&stored)) {
            let number = segment.find_lane(block.info.domain.chain_id, author, tip.height);
            (_, block) = self.decode_located(&segment, number)?;
        }

        let found = block.vertices_of(sequence).iter().find(has_id);
        found.map(read).ok_or_else(|| self.incomplete(&segment)).map(Some)
    }

    /// Reads the vertex that this chain ordered at a height of a lane.
    pub(crate) fn sealed_slot<T>(
        &self,
        author: NodeId,
        height: Height,
        read: impl FnOnce(&StoredVertex) -> T,
    ) -> Result<Option<T>, StorageError> {
        let retained =
            |stored: &StoredVertex| (!self.chain.is_pruned(stored.sequence)).then(|| read(stored));
        Ok(self.sealed_slot_with_pruned(author, height, retained)?.flatten())
    }

    /// Reads the vertex at a height of a lane, even if it is pruned but still in its segment.
    pub(crate) fn sealed_slot_with_pruned<T>(
        &self,
        author: NodeId,
        height: Height,
        read: impl FnOnce(&StoredVertex) -> T,
    ) -> Result<Option<T>, StorageError> {
        let Some(chain_id) = self.chain.chain_id()? else { return Ok(None) };
        let segment = self.open_segment(|catalog| catalog.with_height(chain_id, author, height))?;
        let Some(segment) = segment else { return Ok(None) };
        let (_, block) =
            self.decode_located(&segment, segment.find_lane(chain_id, author, height))?;

        let slot = |stored: &StoredVertex| (stored.header.author, stored.header.height);
        let found = block.vertices.iter().find(|stored| slot(stored) == (author, height));
        let found = found.ok_or_else(|| self.incomplete(&segment))?;
        Ok(Some(read(found)))
    }

    /// Returns bounds for the first retained record at or after `time_ms`, from the catalog and one
    /// segment index. A search within them decodes one block, and no damage elsewhere affects it.
    ///
    /// # Errors
    /// When the segment that covers the time cannot be read.
    pub fn time_bounds(&self, time_ms: u64) -> Result<RangeInclusive<Sequence>, StorageError> {
        let first_kept = self.chain.pruned().unwrap_or_default();
        let mut low = first_kept;
        let mut next = None;
        for info in lock(&self.catalog).since(first_kept) {
            if info.last_time_ms >= time_ms {
                next = Some(Arc::clone(info));
                break;
            }
            low = info.last.next();
        }

        let Some(next) = next else { return Ok(low..=Sequence(u64::MAX)) };
        if next.first_time_ms >= time_ms {
            return Ok(low..=next.first.max(low));
        }

        let Some(segment) = self.segment(next.last)? else { return Ok(low..=Sequence(u64::MAX)) };
        let failed = |error| self.segment_failed(&segment.entry, error);
        let number = segment.find_time(time_ms).map_err(failed)?;
        let block = segment.block_info(number.ok_or_else(|| self.incomplete(&segment))?);
        let block = block.map_err(failed)?;
        Ok(block.first.max(low)..=block.last.max(low))
    }

    /// Returns the first sealed checkpoint certificate in `first..=last`.
    pub(crate) fn sealed_checkpoint(
        &self,
        mut first: Sequence,
        last: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        while first <= last
            && let Some(segment) = self.segment(first)?
        {
            let found = segment.certificate_from(first);
            if let Some(found) = found.map_err(|e| self.segment_failed(&segment.entry, e))? {
                return Ok(Some(found).filter(|found| found.state.sequence <= last));
            }
            first = segment.entry.last.next();
        }
        Ok(None)
    }

    /// Returns the sealed checkpoint certificate of exactly this sequence.
    pub(crate) fn sealed_checkpoint_at(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        // A certificate ends its block, so most records need no further read.
        match self.start_of(sequence)? {
            Some(start) if start.block.info.last == sequence => {
                self.sealed_checkpoint(sequence, sequence)
            }
            _ => Ok(None),
        }
    }
}
