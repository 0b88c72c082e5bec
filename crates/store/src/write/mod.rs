//! Writes and deletes records. The rows of a record and of its indexes share one batch, whether the
//! record comes from consensus or from an import.

pub(crate) mod import;
pub(crate) mod indexer;
pub(crate) mod restore;

use crate::{
    chain::{Chain, base::Base},
    db::Database,
    error::StorageError,
    ids::IdIndex,
    proofs::Proofs,
    schema::{CONSENSUS, FINALIZED, keys::BASE, rows::Finalized},
    tail::{Tail, lanes::VertexMetadata, recent::RecentPayloads},
    topics::TopicIndex,
};
use cretoai_types::{CheckedVertex, Height, NodeId, Sequence, Tip, encode};
use indexer::Indexer;
use rocksdb::WriteBatch;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

fn heights(tips: &[(NodeId, Tip)]) -> impl Iterator<Item = (NodeId, Height)> + '_ {
    tips.iter().map(|(id, tip)| (*id, tip.height))
}

/// Adds a record with all its index rows to a batch, or the deletion of a prefix of the records.
pub(crate) struct RecordWriter {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    recent: Arc<RecentPayloads>,
    proofs: Arc<Proofs>,
    topics: Arc<TopicIndex>,
    ids: Arc<IdIndex>,
}

impl RecordWriter {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        recent: &Arc<RecentPayloads>,
        proofs: &Arc<Proofs>,
        topics: &Arc<TopicIndex>,
        ids: &Arc<IdIndex>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            recent: Arc::clone(recent),
            proofs: Arc::clone(proofs),
            topics: Arc::clone(topics),
            ids: Arc::clone(ids),
        }
    }

    /// Deletes all records up to `base`, and the vertices that they finalized.
    ///
    /// Keys below the previous base are left out, so that range tombstones do not overlap. A
    /// validator that joined after the previous base and left before this one has a tip in neither,
    /// so `authors` must name it.
    pub(crate) fn delete_below(
        &self,
        batch: &mut WriteBatch,
        base: &Base,
        authors: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), StorageError> {
        let before = self.chain.base()?;
        let first = before.as_ref().map_or(Sequence(0), |before| before.sequence.next());
        let records = first.0.to_be_bytes()..base.sequence.next().0.to_be_bytes();
        batch.delete_range_cf(&self.db.family(FINALIZED)?, records.start, records.end);
        self.proofs.delete_proofs(batch, base.sequence)?;

        let tips: BTreeMap<NodeId, Height> = heights(&base.tips).collect();
        let ids = tips.last_key_value().into_iter().flat_map(|(last, _)| 0..=last.0);
        let deleted_up_to: BTreeMap<NodeId, Height> = match &before {
            Some(before) if !before.tips.is_empty() => heights(&before.tips).collect(),
            _ => ids.map(|id| (NodeId(id), Height(0))).collect(),
        };

        let named = deleted_up_to.keys().chain(tips.keys()).copied();
        let authors: BTreeSet<NodeId> = named.chain(authors).collect();
        for author in authors {
            let from = deleted_up_to.get(&author).copied().unwrap_or_default().next();
            // Nothing more is decided in the lane of a validator that left.
            let end = tips.get(&author).map_or(Height(u64::MAX), |tip| tip.next());
            self.tail.delete_heights(batch, author, from..end)?;
        }

        // The base is published before the batch is written. Otherwise a reader could mistake a
        // deleted record for one that never existed.
        self.chain.publish_base(base.sequence);
        self.db.put(batch, CONSENSUS, BASE, &encode(base))
    }

    /// Adds the record of a decision to `batch`, with the index rows of its vertices and payloads.
    pub(crate) fn put_finalized<'v>(
        &self,
        batch: &mut WriteBatch,
        indexer: &mut Indexer,
        finalized: &Finalized,
        vertices: impl Iterator<Item = &'v CheckedVertex> + Clone,
    ) -> Result<(), StorageError> {
        self.recent.put_recent(batch, finalized, vertices.clone())?;

        let sequence = finalized.record.proposal.sequence;
        let payloads = vertices.clone().flat_map(|vertex| &vertex.vertex().payloads);
        self.topics.put_topics(batch, sequence, payloads)?;

        for (index, (vertex, outcomes)) in (0..).zip(vertices.zip(&finalized.outcomes)) {
            self.tail.put_decided(batch, vertex, VertexMetadata { finalized: sequence, index })?;
            indexer.add(&self.ids, (sequence, index), vertex.payloads(), outcomes)?;
        }

        indexer.flush(&self.ids, batch)?;
        self.db.put(batch, FINALIZED, &sequence.0.to_be_bytes(), &encode(finalized))
    }
}
