//! Reads the decided chain for clients and peers.

mod checked;
mod decisions;
mod entries;
mod epoch_ends;
mod extract;
mod lookup;
mod receipt;
mod records;
mod source;

use crate::{
    chain::Chain, db::Database, ids::IdIndex, proofs::Proofs, sealed::Segments, tail::Tail,
    topics::TopicIndex,
};
use std::sync::Arc;

/// Reads records, vertices, payloads and receipts, whether they are in the tail or in a segment.
pub struct History {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    proofs: Arc<Proofs>,
    topics: Arc<TopicIndex>,
    ids: Arc<IdIndex>,
}

impl History {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        proofs: &Arc<Proofs>,
        topics: &Arc<TopicIndex>,
        ids: &Arc<IdIndex>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            proofs: Arc::clone(proofs),
            topics: Arc::clone(topics),
            ids: Arc::clone(ids),
        }
    }
}
