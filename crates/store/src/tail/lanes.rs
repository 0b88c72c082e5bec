//! Vertices and their metadata. Each lane is one range of keys.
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
//! The rule for leftovers, which are losing branches and vertices that were undecided when their
//! epoch ended: a vertex is deleted once a stable checkpoint decided its height without it. The
//! checkpoint before the newest one counts, because everything that it covers is in the database
//! already, and not in the batch that is being written.

use crate::{
    CONSENSUS, ConsensusLog, Extent, History, INDEX_HEIGHT, METADATA, Storage, StorageError,
    VERTICES, WITH_SEGMENTS, ids::catalog::ID_CATALOG,
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{
    CheckedVertex, CompactVertex, DecodeError, Hash, Height, NodeId, Sequence, Tip, Vertex, decode,
    encode,
};
use rocksdb::{
    DB, DBIteratorWithThreadMode, DBPinnableSlice, IteratorMode, ReadOptions, WriteBatch,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, Range},
};

/// The key of the heights up to which leftovers of each lane were deleted.
const SWEPT: &[u8] = b"swept";

/// The column families that have a row for each vertex.
const PER_VERTEX: [&str; 3] = [VERTICES, METADATA, INDEX_HEIGHT];

/// Precedes the [`CompactVertex`] in the row of an unsigned vertex. A [`Vertex`] begins with its
/// epoch, which is never this large.
const UNSIGNED: [u8; 8] = [u8::MAX; 8];

/// The place of a vertex in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct VertexMetadata {
    /// The sequence that made it final.
    pub finalized: Sequence,
    /// Its position among the vertices of that sequence.
    pub index: u32,
}

/// The encoding of a vertex, where it was read to.
pub(crate) enum Encoded<'db> {
    Row(DBPinnableSlice<'db>),
    Owned(Vec<u8>),
}

impl Encoded<'_> {
    /// Whether these bytes encode a [`Vertex`].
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

/// The key of a vertex: its author, height and id.
pub(crate) type Place = [u8; 44];

pub(crate) fn place(author: NodeId, tip: Tip) -> Place {
    let mut key = [0; 44];
    let (slot, id) = key.split_at_mut(12);
    slot.copy_from_slice(&slot_of(author, tip.height));
    id.copy_from_slice(&tip.id.0);
    key
}

/// The beginning of the keys of all vertices with one author and height.
pub(crate) fn slot_of(author: NodeId, height: Height) -> [u8; 12] {
    let mut key = [0; 12];
    let (lane, rest) = key.split_at_mut(4);
    lane.copy_from_slice(&author.0.to_be_bytes());
    rest.copy_from_slice(&height.0.to_be_bytes());
    key
}

/// The vertex that a key names, if it is of this author.
fn read_place(author: NodeId, key: &[u8]) -> Option<Tip> {
    let rest = key.strip_prefix(author.0.to_be_bytes().as_slice())?;
    let (height, id) = rest.split_first_chunk()?;
    Some(Tip { height: Height(u64::from_be_bytes(*height)), id: Hash(id.try_into().ok()?) })
}

impl History {
    /// A vertex that is in the tail.
    pub(crate) fn tail_vertex(
        &self,
        author: NodeId,
        tip: Tip,
    ) -> Result<Option<CompactVertex>, StorageError> {
        if let Some(waiting) = self.vertex_files.waiting(author, tip) {
            return Ok(Some(waiting.to_compact()));
        }
        let bytes = self.encoded(&place(author, tip))?;
        bytes.map(|bytes| bytes.decode().map_err(|e| self.unreadable(&e))).transpose()
    }

    /// The encoding of a vertex that has its rows.
    pub(crate) fn encoded(&self, place: &[u8]) -> Result<Option<Encoded<'_>>, StorageError> {
        self.metrics.vertices_read.inc();
        let family = self.family(VERTICES)?;
        let row = || self.db.get_pinned_cf(&family, place).map_err(|e| self.failed(e));
        let Some(found) = row()? else { return Ok(None) };
        let Some(extent) = Extent::of(&found) else { return Ok(Some(Encoded::Row(found))) };
        match self.read_extent(extent)? {
            Some(bytes) => Ok(Some(Encoded::Owned(bytes))),
            None if row()?.as_deref() == Some(&found) => Err(self.lacks_file(extent)),
            // The vertex was sealed, pruned or moved out of its file meanwhile.
            None => self.encoded(place),
        }
    }

    /// The rows of a family for some heights of a lane. The bound keeps an iterator out of the
    /// deleted rows of the next lane.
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
        Ok(self.db.iterator_cf_opt(&self.family(family)?, options, IteratorMode::Start))
    }

    /// The tail's vertices of a lane from one height up to another, by height.
    pub(crate) fn tail_slots(
        &self,
        author: NodeId,
        first: Height,
        last: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let mut tips = self.vertex_files.waiting_at(author, first..=last);
        for entry in self.lane_rows(INDEX_HEIGHT, author, first, last)? {
            let (key, _) = entry.map_err(|e| self.failed(e))?;
            match read_place(author, &key) {
                Some(tip) if tip.height <= last => tips.push(tip),
                _ => break,
            }
        }
        tips.sort_unstable_by_key(|tip| (tip.height, tip.id));
        tips.dedup();
        Ok(tips)
    }
}

impl ConsensusLog<'_> {
    /// Deletes the vertices that no decision will ever name. This is called when a checkpoint
    /// becomes stable, before it replaces the previous one.
    pub(crate) fn delete_leftovers(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let Some((stable, genesis)) = self.store.stable()?.zip(self.store.genesis()?) else {
            return Ok(());
        };
        let Some(validators) = self.store.validators(&genesis.genesis, stable.state.epoch)? else {
            return Ok(());
        };
        let tips = stable.state.tips.iter().map(|tip| tip.height);
        let tips: BTreeMap<NodeId, Height> = validators.ids().zip(tips).collect();
        let swept: BTreeMap<NodeId, Height> = self.store.get(CONSENSUS, SWEPT)?.unwrap_or_default();
        if tips == swept {
            return Ok(());
        }
        for author in swept.keys().chain(tips.keys().filter(|author| !swept.contains_key(author))) {
            let from = swept.get(author).copied().unwrap_or_default();
            // Nothing more is decided in the lane of a validator that left.
            let up_to = tips.get(author).copied().unwrap_or(Height(u64::MAX));
            for tip in self.undecided(*author, from, up_to)? {
                self.store.delete_rows(batch, &place(*author, tip))?;
            }
        }
        self.store.put(batch, CONSENSUS, SWEPT, &encode(&tips))
    }

    /// The vertices of a lane above a height and up to another that no sequence decided.
    fn undecided(
        &self,
        author: NodeId,
        above: Height,
        up_to: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let rows = |family| self.store.lane_rows(family, author, above.next(), up_to);
        let (stored, mut decided) = (rows(INDEX_HEIGHT)?, rows(METADATA)?);
        let mut next = decided.next().transpose().map_err(|e| self.store.failed(e))?;
        let mut found = Vec::new();
        // Both families have the same order.
        for entry in stored {
            let (key, _) = entry.map_err(|e| self.store.failed(e))?;
            let Some(tip) = read_place(author, &key).filter(|tip| tip.height <= up_to) else {
                break;
            };
            while next.as_ref().is_some_and(|(decided, _)| *decided < key) {
                next = decided.next().transpose().map_err(|e| self.store.failed(e))?;
            }
            if next.as_ref().is_none_or(|(decided, _)| *decided != key) {
                found.push(tip);
            }
        }
        Ok(found)
    }

    /// Deletes what stands above these tips of the chains that this one continues, whose lanes began
    /// anew. The undecided vertices of this chain stay, also those that this turn writes. This chain
    /// has no vertex here of a validator with the id `next_id` or a higher one.
    pub(crate) fn delete_past(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        tips: &[(NodeId, Tip)],
        next_id: NodeId,
    ) -> Result<(), StorageError> {
        if self.store.past()?.is_empty() {
            return Ok(());
        }
        let mut delete = |from: &[u8], to: &[u8]| -> Result<(), StorageError> {
            for family in [VERTICES, METADATA] {
                batch.delete_range_cf(&self.store.family(family)?, from, to);
            }
            Ok(())
        };
        delete(&slot_of(next_id, Height(0)), &[ID_CATALOG])?;
        for (author, decided) in tips.iter().filter(|(author, _)| *author < next_id) {
            let written = turn.writes.iter().filter_map(|write| match write {
                Write::Vertex(vertex) if vertex.header().author == *author => Some(vertex.tip()),
                _ => None,
            });
            let stored = self.undecided(*author, decided.height, Height(u64::MAX))?;
            let kept = stored.into_iter().chain(written).filter(|tip| tip.height > decided.height);
            let kept: BTreeSet<_> = kept.map(|tip| place(*author, tip)).collect();
            let mut from = slot_of(*author, decided.height.next()).to_vec();
            for place in &kept {
                delete(&from, place)?;
                from = [place.as_slice(), &[0]].concat();
            }
            delete(&from, &slot_of(NodeId(author.0 + 1), Height(0)))?;
        }
        Ok(())
    }
}

impl Storage {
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
        self.raise_format(WITH_SEGMENTS)?;
        let Vertex { header, payloads, items, .. } = vertex.vertex();
        // The encoding of a `CompactVertex`, without a copy of the payloads.
        Ok(encode(&(UNSIGNED, header, None::<()>, payloads, items)))
    }

    /// Writes the rows of a vertex. `row` is its own: the vertex, or its extent.
    pub(crate) fn put_rows(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        row: &[u8],
    ) -> Result<(), StorageError> {
        self.metrics.vertices_stored.inc();
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, VERTICES, &own, row)?;
        self.metrics.edges_stored.inc_by(vertex.header().links.len() as u64);
        self.put(batch, INDEX_HEIGHT, &own, &[])
    }

    /// Writes a vertex of a chain that this one continues. The height index is left out: it serves
    /// the lanes of this chain, which begin anew.
    pub(crate) fn put_past(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, VERTICES, &own, &self.row_of(vertex)?)?;
        self.put_decided(batch, vertex, metadata)
    }

    /// Notes that a decision made a vertex final.
    pub(crate) fn put_decided(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, METADATA, &own, &encode(&metadata))
    }

    /// The bytes that a vertex takes in the tail.
    pub(crate) fn stored_size(&self, place: &Place) -> Result<u64, StorageError> {
        let row = self.db.get_pinned_cf(&self.family(VERTICES)?, place);
        let row = row.map_err(|e| self.failed(e))?;
        Ok(row.map_or(0, |row| Extent::of(&row).map_or(row.len() as u64, |it| it.length().into())))
    }

    /// Deletes all rows of one vertex.
    pub(crate) fn delete_rows(
        &self,
        batch: &mut WriteBatch,
        place: &Place,
    ) -> Result<(), StorageError> {
        for family in PER_VERTEX {
            batch.delete_cf(&self.family(family)?, place);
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
        let (from, to) = (slot_of(author, heights.start), slot_of(author, heights.end));
        for family in PER_VERTEX.into_iter().filter(|_| from < to) {
            batch.delete_range_cf(&self.family(family)?, from, to);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn places_are_ordered_by_lane_and_height() {
        let tip = |height, id| Tip { height: Height(height), id: Hash([id; 32]) };
        let places = [
            (NodeId(1), tip(1, 9)),
            (NodeId(1), tip(255, 1)),
            (NodeId(1), tip(256, 0)),
            (NodeId(2), tip(0, 0)),
            (NodeId(256), tip(3, 3)),
        ];
        let keys = places.map(|(author, tip)| place(author, tip));
        assert!(keys.is_sorted());
        for ((author, tip), key) in places.into_iter().zip(keys) {
            assert_eq!(read_place(author, &key), Some(tip));
            assert_eq!(read_place(NodeId(author.0 + 1), &key), None);
        }
    }
}
