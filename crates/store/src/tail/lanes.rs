//! Reads and writes vertices and their metadata. A *lane* holds the vertices of one author, and is
//! one range of keys.
//!
//! | family | key | value |
//! |---|---|---|
//! | `vertices` | place | the vertex, or where it lies: see `vertex_files` |
//! | `metadata` | place | [`VertexMetadata`], once the vertex is decided |
//! | `index_height` | place | nothing |
//!
//! A place is (author, height, vertex id). The parent in the own lane is one height below. A vertex
//! is written once, and a decision only adds a row in `metadata`. The old part of a lane is
//! therefore one range of each family, which sealing or retention deletes.
//!
//! Some vertices are never decided: losing branches of a fork, and vertices that were undecided
//! when their epoch ended. Such a *leftover* is deleted once a stable checkpoint has decided its
//! height without it. The checkpoint before the newest one is used, because everything that it
//! covers is in the database already, and not in the batch that is being written.

use super::{
    Tail,
    keys::{Place, place, read_place, slot_of},
    vertex_files::Extent,
};
use crate::{
    error::StorageError,
    schema::{INDEX_HEIGHT, METADATA, VERTICES, WITH_SEGMENTS},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CheckedVertex, CompactVertex, DecodeError, Height, NodeId, Sequence, Tip, Vertex, decode,
    encode,
};
use rocksdb::{
    DB, DBIteratorWithThreadMode, DBPinnableSlice, IteratorMode, ReadOptions, WriteBatch,
};
use std::ops::{Deref, Range};

/// The column families that have a row for each vertex.
const PER_VERTEX: [&str; 3] = [VERTICES, METADATA, INDEX_HEIGHT];

/// Precedes the [`CompactVertex`] in the row of an unsigned vertex. A [`Vertex`] begins with its
/// epoch, which is never this large.
const UNSIGNED: [u8; 8] = [u8::MAX; 8];

/// The position of a decided vertex in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct VertexMetadata {
    /// The sequence that finalized the vertex.
    pub finalized: Sequence,
    /// The vertex's position among the vertices of that sequence.
    pub index: u32,
}

/// An encoded vertex, either pinned in RocksDB or in a buffer of its own.
pub(crate) enum Encoded<'db> {
    Row(DBPinnableSlice<'db>),
    Owned(Vec<u8>),
}

impl Encoded<'_> {
    /// Returns true if these bytes encode a signed [`Vertex`].
    pub(crate) fn is_signed(&self) -> bool {
        !self.starts_with(&UNSIGNED)
    }

    pub(crate) fn decode(&self) -> Result<CompactVertex, DecodeError> {
        match self.strip_prefix(UNSIGNED.as_slice()) {
            Some(compact) => decode(compact),
            None => decode::<Vertex>(self).map(CompactVertex::from),
        }
    }
}

impl Deref for Encoded<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Row(bytes) => bytes,
            Self::Owned(bytes) => bytes,
        }
    }
}

impl Tail {
    /// Returns a vertex of the tail, including one whose rows still wait for an fsync.
    pub(crate) fn tail_vertex(
        &self,
        author: NodeId,
        tip: Tip,
    ) -> Result<Option<CompactVertex>, StorageError> {
        if let Some(waiting) = self.vertex_files.waiting(author, tip) {
            return Ok(Some(waiting.to_compact()));
        }
        let bytes = self.encoded(&place(author, tip))?;
        bytes.map(|bytes| bytes.decode().map_err(|e| self.db.unreadable(&e))).transpose()
    }

    /// Returns the encoding of a vertex whose rows are written, from its row or from its vertex
    /// file.
    pub(crate) fn encoded(&self, place: &[u8]) -> Result<Option<Encoded<'_>>, StorageError> {
        self.db.metrics.vertices_read.inc();
        let family = self.db.family(VERTICES)?;
        let read_row =
            || self.db.rocks.get_pinned_cf(&family, place).map_err(|e| self.db.failed(e));
        let Some(row) = read_row()? else { return Ok(None) };
        let Some(extent) = Extent::of(&row) else { return Ok(Some(Encoded::Row(row))) };

        match self.read_extent(extent)? {
            Some(bytes) => Ok(Some(Encoded::Owned(bytes))),
            None if read_row()?.as_deref() == Some(&row) => Err(self.lacks_file(extent)),
            // The vertex was sealed, pruned or moved out of its file meanwhile.
            None => self.encoded(place),
        }
    }

    /// Iterates over a family's rows for the heights `first..=last` of a lane. The upper bound
    /// keeps the iterator from skipping through the tombstones of the next lane.
    pub(crate) fn lane_rows(
        &self,
        family: &'static str,
        author: NodeId,
        first: Height,
        last: Height,
    ) -> Result<DBIteratorWithThreadMode<'_, DB>, StorageError> {
        let mut options = ReadOptions::default();
        let end = [slot_of(author, last.max(first)).as_slice(), &[u8::MAX; 33]].concat();
        options.set_iterate_range(slot_of(author, first).to_vec()..end);
        Ok(self.db.rocks.iterator_cf_opt(&self.db.family(family)?, options, IteratorMode::Start))
    }

    /// Returns the tail's vertices of a lane with heights in `first..=last`, by height.
    pub(crate) fn tail_slots(
        &self,
        author: NodeId,
        first: Height,
        last: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let mut tips = self.vertex_files.waiting_at(author, first..=last);
        for entry in self.lane_rows(INDEX_HEIGHT, author, first, last)? {
            let (key, _) = entry.map_err(|e| self.db.failed(e))?;
            match read_place(author, &key) {
                Some(tip) if tip.height <= last => tips.push(tip),
                _ => break,
            }
        }

        tips.sort_unstable_by_key(|tip| (tip.height, tip.id));
        tips.dedup();
        Ok(tips)
    }

    pub(crate) fn put_vertex(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
    ) -> Result<(), StorageError> {
        self.put_rows(batch, vertex, &self.row_of(vertex)?)
    }

    /// Encodes a vertex. Raises the format for one without a signature.
    pub(crate) fn row_of(&self, vertex: &CheckedVertex) -> Result<Vec<u8>, StorageError> {
        if vertex.signature().is_some() {
            return Ok(encode(vertex.vertex()));
        }
        self.db.raise_format(WITH_SEGMENTS)?;
        let Vertex { header, payloads, items, .. } = vertex.vertex();
        // The encoding of a `CompactVertex`, without a copy of the payloads.
        Ok(encode(&(UNSIGNED, header, None::<()>, payloads, items)))
    }

    /// Writes the rows of a vertex. `row` is its value in `vertices`: the vertex itself, or its
    /// extent.
    pub(super) fn put_rows(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        row: &[u8],
    ) -> Result<(), StorageError> {
        self.db.metrics.vertices_stored.inc();
        let key = place(vertex.header().author, vertex.tip());
        self.db.put(batch, VERTICES, &key, row)?;
        self.db.metrics.edges_stored.inc_by(vertex.header().links.len() as u64);
        self.db.put(batch, INDEX_HEIGHT, &key, &[])
    }

    /// Writes a vertex of an ancestor chain. The height index is left out, because it serves the
    /// lanes of this chain, which start anew.
    pub(crate) fn put_past(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let key = place(vertex.header().author, vertex.tip());
        self.db.put(batch, VERTICES, &key, &self.row_of(vertex)?)?;
        self.put_decided(batch, vertex, metadata)
    }

    /// Notes that a decision made a vertex final.
    pub(crate) fn put_decided(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let key = place(vertex.header().author, vertex.tip());
        self.db.put(batch, METADATA, &key, &encode(&metadata))
    }

    /// Returns the number of bytes that a vertex takes in the tail.
    pub(crate) fn stored_size(&self, place: &Place) -> Result<u64, StorageError> {
        let row = self.db.rocks.get_pinned_cf(&self.db.family(VERTICES)?, place);
        let row = row.map_err(|e| self.db.failed(e))?;
        Ok(row.map_or(0, |row| {
            Extent::of(&row).map_or(row.len() as u64, |extent| extent.length().into())
        }))
    }

    /// Deletes all rows of one vertex.
    pub(crate) fn delete_rows(
        &self,
        batch: &mut WriteBatch,
        place: &Place,
    ) -> Result<(), StorageError> {
        for family in PER_VERTEX {
            batch.delete_cf(&self.db.family(family)?, place);
        }
        Ok(())
    }

    /// Deletes the rows of all vertices at some heights of a lane.
    pub(crate) fn delete_heights(
        &self,
        batch: &mut WriteBatch,
        author: NodeId,
        heights: Range<Height>,
    ) -> Result<(), StorageError> {
        let from = slot_of(author, heights.start);
        let to = slot_of(author, heights.end);
        for family in PER_VERTEX.into_iter().filter(|_| from < to) {
            batch.delete_range_cf(&self.db.family(family)?, from, to);
        }
        Ok(())
    }
}
