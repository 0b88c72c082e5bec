//! Deletes the vertices that no decision will ever order. `tail::lanes` explains which those are.

use super::ConsensusLog;
use crate::{
    error::StorageError,
    ids::catalog::ID_CATALOG,
    schema::{CONSENSUS, INDEX_HEIGHT, METADATA, VERTICES},
    tail::keys::{place, read_place, slot_of},
};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{Height, NodeId, Tip, encode};
use rocksdb::WriteBatch;
use std::collections::{BTreeMap, BTreeSet};

/// The key of the row that holds, for each lane, the height up to which undecided vertices have
/// been deleted.
const SWEPT: &[u8] = b"swept";

impl ConsensusLog {
    /// Deletes the undecided vertices up to the tips of the stored stable checkpoint. Call it when
    /// a new checkpoint becomes stable, before that one replaces the stored one.
    pub(super) fn delete_leftovers(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let Some((stable, genesis)) = self.chain.stable()?.zip(self.chain.genesis()?) else {
            return Ok(());
        };
        let Some(validators) = self.chain.validators(&genesis.genesis, stable.state.epoch)? else {
            return Ok(());
        };

        let tips = stable.state.tips.iter().map(|tip| tip.height);
        let tips: BTreeMap<NodeId, Height> = validators.ids().zip(tips).collect();
        let swept: BTreeMap<NodeId, Height> = self.db.get(CONSENSUS, SWEPT)?.unwrap_or_default();
        if tips == swept {
            return Ok(());
        }

        let new_authors = tips.keys().filter(|author| !swept.contains_key(author));
        for author in swept.keys().chain(new_authors) {
            let from = swept.get(author).copied().unwrap_or_default();
            // Nothing more is decided in the lane of a validator that left.
            let up_to = tips.get(author).copied().unwrap_or(Height(u64::MAX));
            for tip in self.undecided(*author, from, up_to)? {
                self.tail.delete_rows(batch, &place(*author, tip))?;
            }
        }
        self.db.put(batch, CONSENSUS, SWEPT, &encode(&tips))
    }

    /// Returns the undecided vertices of a lane with heights `above` < h <= `up_to`.
    fn undecided(
        &self,
        author: NodeId,
        above: Height,
        up_to: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let rows = |family| self.tail.lane_rows(family, author, above.next(), up_to);
        let stored = rows(INDEX_HEIGHT)?;
        let mut decided = rows(METADATA)?;
        let mut next_decided = decided.next().transpose().map_err(|e| self.db.failed(e))?;
        let mut undecided = Vec::new();

        // Both column families have the same key order, so one merge pass finds the difference.
        for entry in stored {
            let (key, _) = entry.map_err(|e| self.db.failed(e))?;
            let Some(tip) = read_place(author, &key).filter(|tip| tip.height <= up_to) else {
                break;
            };
            while next_decided.as_ref().is_some_and(|(decided, _)| *decided < key) {
                next_decided = decided.next().transpose().map_err(|e| self.db.failed(e))?;
            }
            if next_decided.as_ref().is_none_or(|(decided, _)| *decided != key) {
                undecided.push(tip);
            }
        }
        Ok(undecided)
    }

    /// Deletes the vertices of ancestor chains above `tips`. They share their key ranges with this
    /// chain, whose lanes started anew.
    ///
    /// The undecided vertices of this chain stay, including those that `turn` writes. Assumes that
    /// the store has no vertex of this chain from a validator with an id of `next_id` or higher.
    pub(super) fn delete_past(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        tips: &[(NodeId, Tip)],
        next_id: NodeId,
    ) -> Result<(), StorageError> {
        if self.chain.past()?.is_empty() {
            return Ok(());
        }

        let mut delete = |from: &[u8], to: &[u8]| -> Result<(), StorageError> {
            for family in [VERTICES, METADATA] {
                batch.delete_range_cf(&self.db.family(family)?, from, to);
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

            // Delete the key ranges between the vertices that stay.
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
