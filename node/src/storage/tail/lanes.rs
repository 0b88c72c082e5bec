//! Vertices and their metadata. Each lane is one range of keys.
//!
//! | family | key | value |
//! |---|---|---|
//! | `vertices` | place | [`Vertex`], or where it lies: see `vertex_files` |
//! | `edges` | place, place of a parent in another lane | nothing |
//! | `metadata` | place | [`VertexMetadata`], once the vertex is decided |
//! | `index_height` | place | nothing |
//! | `index_timestamp` | the author's timestamp (ms), place | nothing |
//!
//! A place is (author, height, vertex id). The parent in the own lane is one height below. A vertex
//! is written once and never moved: a decision adds a row in `metadata` and rewrites nothing. The
//! old part of a lane is therefore one range of each family.
//!
//! An author may claim any time, and name parents that there will never be. So retention deletes
//! the rows of `index_timestamp` one by one, and the key of an edge begins with the vertex itself.
//!
//! The rule for leftovers, which are losing branches and vertices that were undecided when their
//! epoch ended: a vertex is deleted once a stable checkpoint decided its height without it. The
//! checkpoint before the newest one counts, because everything that it covers is in the database
//! already, and not in the batch that is being written.

use crate::storage::{
    CONSENSUS, EDGES, Extent, INDEX_HEIGHT, INDEX_TIMESTAMP, METADATA, Storage, StorageError,
    VERTICES,
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{CheckedVertex, Hash, Height, NodeId, Sequence, Tip, Vertex, decode, encode};
use rocksdb::{DBPinnableSlice, Direction, IteratorMode, WriteBatch};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

/// The key of the heights up to which leftovers of each lane were deleted.
const SWEPT: &[u8] = b"swept";

/// The place of a vertex in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct VertexMetadata {
    /// The sequence that made it final.
    pub finalized: Sequence,
    /// Its position among the vertices of that sequence.
    pub index: u32,
}

/// The encoding of a vertex, where it was read to.
pub(in crate::storage) enum Encoded<'db> {
    Row(DBPinnableSlice<'db>),
    Extent(Vec<u8>),
}

impl Deref for Encoded<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Row(bytes) => bytes,
            Self::Extent(bytes) => bytes,
        }
    }
}

/// The key of a vertex: its author, height and id.
pub(in crate::storage) type Place = [u8; 44];

pub(in crate::storage) fn place(author: NodeId, tip: Tip) -> Place {
    let mut key = [0; 44];
    let (slot, id) = key.split_at_mut(12);
    slot.copy_from_slice(&slot_of(author, tip.height));
    id.copy_from_slice(&tip.id.0);
    key
}

/// The beginning of the keys of all vertices with one author and height.
pub(in crate::storage) fn slot_of(author: NodeId, height: Height) -> [u8; 12] {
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

/// The key of a vertex by the time that its author claims.
fn time_of(vertex: &Vertex, own: &Place) -> Vec<u8> {
    [vertex.header.timestamp_ms.to_be_bytes().as_slice(), own].concat()
}

/// The rows that lead to a vertex.
fn indices(vertex: &Vertex, own: &Place) -> Vec<(&'static str, Vec<u8>)> {
    let links = vertex.header.links.iter();
    let edges = links.map(|link| (EDGES, [own.as_slice(), &place(link.author, link.tip)].concat()));
    edges.chain([(INDEX_HEIGHT, own.to_vec()), (INDEX_TIMESTAMP, time_of(vertex, own))]).collect()
}

impl Storage {
    pub(in crate::storage) fn put_vertex(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
    ) -> Result<(), StorageError> {
        self.put_rows(batch, vertex, &encode(vertex.vertex()))
    }

    /// Writes the rows of a vertex. `row` is its own: the vertex, or its extent.
    pub(in crate::storage) fn put_rows(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        row: &[u8],
    ) -> Result<(), StorageError> {
        self.metrics.vertices_stored.inc();
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, VERTICES, &own, row)?;
        for (family, key) in indices(vertex.vertex(), &own) {
            self.metrics.edges_stored.inc_by(u64::from(family == EDGES));
            self.put(batch, family, &key, &[])?;
        }
        Ok(())
    }

    /// Writes a vertex of a chain that this one continues. The height index is left out: it serves
    /// the lanes of this chain, which begin anew.
    pub(in crate::storage) fn put_past(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, VERTICES, &own, &encode(vertex.vertex()))?;
        for (family, key) in indices(vertex.vertex(), &own) {
            if family != INDEX_HEIGHT {
                self.put(batch, family, &key, &[])?;
            }
        }
        self.put_decided(batch, vertex, metadata)
    }

    /// Notes that a decision made a vertex final.
    pub(in crate::storage) fn put_decided(
        &self,
        batch: &mut WriteBatch,
        vertex: &CheckedVertex,
        metadata: VertexMetadata,
    ) -> Result<(), StorageError> {
        let own = place(vertex.header().author, vertex.tip());
        self.put(batch, METADATA, &own, &encode(&metadata))
    }

    /// A vertex by its place.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn vertex(&self, author: NodeId, tip: Tip) -> Result<Option<Vertex>, StorageError> {
        if let Some(waiting) = self.vertex_files.waiting(author, tip) {
            return Ok(Some(waiting.vertex().clone()));
        }
        let bytes = self.encoded(&place(author, tip))?;
        bytes.map(|bytes| decode(&bytes).map_err(|e| self.unreadable(&e))).transpose()
    }

    /// The encoding of a vertex that has its rows.
    pub(in crate::storage) fn encoded(
        &self,
        place: &[u8],
    ) -> Result<Option<Encoded<'_>>, StorageError> {
        self.metrics.vertices_read.inc();
        let family = self.family(VERTICES)?;
        let row = || self.db.get_pinned_cf(&family, place).map_err(|e| self.failed(e));
        let Some(found) = row()? else { return Ok(None) };
        let Some(extent) = Extent::of(&found) else { return Ok(Some(Encoded::Row(found))) };
        match self.read_extent(extent)? {
            Some(bytes) => Ok(Some(Encoded::Extent(bytes))),
            None if row()?.as_deref() == Some(&found) => Err(self.lacks_file(extent)),
            // Retention has deleted the vertex since, or has moved it out of its file.
            None => self.encoded(place),
        }
    }

    /// A vertex that a record names and that must be here.
    pub(in crate::storage) fn vertex_of(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
    ) -> Result<Vertex, StorageError> {
        let bytes = self.encoded_vertex(sequence, author, tip)?;
        decode(&bytes).map_err(|e| self.unreadable(&e))
    }

    /// The encoding of such a vertex.
    pub(in crate::storage) fn encoded_vertex(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
    ) -> Result<Encoded<'_>, StorageError> {
        let missing =
            || self.missing(sequence, format!("vertex {} of sequence {sequence}", tip.id));
        self.encoded(&place(author, tip))?.ok_or_else(missing)
    }

    /// The place of a vertex in the chain, if a sequence decided it.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn metadata(
        &self,
        author: NodeId,
        tip: Tip,
    ) -> Result<Option<VertexMetadata>, StorageError> {
        self.get(METADATA, &place(author, tip))
    }

    /// The vertices in a slot of a lane: one, or more if their author forked or an epoch ended.
    pub(in crate::storage) fn slot(
        &self,
        author: NodeId,
        height: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        self.slots(author, height, height)
    }

    /// The vertices of a lane from one height up to another, by height.
    pub(in crate::storage) fn slots(
        &self,
        author: NodeId,
        first: Height,
        last: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let prefix = slot_of(author, first);
        let mut tips = self.vertex_files.waiting_at(author, first..=last);
        let from = IteratorMode::From(&prefix, Direction::Forward);
        for entry in self.db.iterator_cf(&self.family(INDEX_HEIGHT)?, from) {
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

    /// Deletes the vertices that no decision will ever name. This is called when a checkpoint
    /// becomes stable, before it replaces the previous one.
    pub(in crate::storage) fn delete_leftovers(
        &self,
        batch: &mut WriteBatch,
    ) -> Result<(), StorageError> {
        let Some((stable, genesis)) = self.stable()?.zip(self.genesis()?) else { return Ok(()) };
        let Some(validators) = self.validators(&genesis.genesis, stable.state.epoch)? else {
            return Ok(());
        };
        let tips = stable.state.tips.iter().map(|tip| tip.height);
        let tips: BTreeMap<NodeId, Height> = validators.ids().zip(tips).collect();
        let swept: BTreeMap<NodeId, Height> = self.get(CONSENSUS, SWEPT)?.unwrap_or_default();
        if tips == swept {
            return Ok(());
        }
        for author in swept.keys().chain(tips.keys().filter(|author| !swept.contains_key(author))) {
            let from = swept.get(author).copied().unwrap_or_default();
            // Nothing more is decided in the lane of a validator that left.
            let up_to = tips.get(author).copied().unwrap_or(Height(u64::MAX));
            for tip in self.undecided(*author, from, up_to)? {
                self.delete_vertex(batch, *author, tip)?;
            }
        }
        self.put(batch, CONSENSUS, SWEPT, &encode(&tips))
    }

    /// The vertices of a lane above a height and up to another that no sequence decided.
    fn undecided(
        &self,
        author: NodeId,
        above: Height,
        up_to: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let first = slot_of(author, above.next());
        let rows = |family| -> Result<_, StorageError> {
            let from = IteratorMode::From(&first, Direction::Forward);
            Ok(self.db.iterator_cf(&self.family(family)?, from))
        };
        let (stored, mut decided) = (rows(INDEX_HEIGHT)?, rows(METADATA)?);
        let mut next = decided.next().transpose().map_err(|e| self.failed(e))?;
        let mut found = Vec::new();
        // Both families have the same order.
        for entry in stored {
            let (key, _) = entry.map_err(|e| self.failed(e))?;
            let Some(tip) = read_place(author, &key).filter(|tip| tip.height <= up_to) else {
                break;
            };
            while next.as_ref().is_some_and(|(decided, _)| *decided < key) {
                next = decided.next().transpose().map_err(|e| self.failed(e))?;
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
    pub(in crate::storage) fn delete_past(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        tips: &[(NodeId, Tip)],
        next_id: NodeId,
    ) -> Result<(), StorageError> {
        if self.past()?.is_empty() {
            return Ok(());
        }
        let mut delete = |from: &[u8], to: &[u8]| -> Result<(), StorageError> {
            for family in [VERTICES, EDGES, METADATA] {
                batch.delete_range_cf(&self.family(family)?, from, to);
            }
            Ok(())
        };
        delete(&slot_of(next_id, Height(0)), &[u8::MAX])?;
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
                // The keys of its edges begin with its own key.
                from = [place.as_slice(), &[u8::MAX; 45]].concat();
            }
            delete(&from, &slot_of(NodeId(author.0 + 1), Height(0)))?;
        }
        Ok(())
    }

    /// Deletes the one row of a vertex that lies in no range of its lane.
    pub(in crate::storage) fn delete_time(
        &self,
        batch: &mut WriteBatch,
        author: NodeId,
        tip: Tip,
        vertex: &Vertex,
    ) -> Result<(), StorageError> {
        batch.delete_cf(&self.family(INDEX_TIMESTAMP)?, time_of(vertex, &place(author, tip)));
        Ok(())
    }

    /// Deletes one vertex with all its rows.
    pub(in crate::storage) fn delete_vertex(
        &self,
        batch: &mut WriteBatch,
        author: NodeId,
        tip: Tip,
    ) -> Result<(), StorageError> {
        let Some(vertex) = self.vertex(author, tip)? else { return Ok(()) };
        let own = place(author, tip);
        batch.delete_cf(&self.family(VERTICES)?, own);
        batch.delete_cf(&self.family(METADATA)?, own);
        for (family, key) in indices(&vertex, &own) {
            batch.delete_cf(&self.family(family)?, key);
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
