//! The newest large records, as the engine executed them.
//!
//! The search index and each gateway's stream read every record soon after its decision. From the
//! store, each would decompress its vertices and hash its payloads again.

use crate::storage::Decided;
use cretoai_consensus::engine::Execution;
use cretoai_entry::{Cursor, ExecutedPayload};
use cretoai_types::{Hash, Outcome, Payload, Sequence, Topic, outcome_leaves};
use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

const MAX_BYTES: usize = 16 << 20;
const MAX_AGE: Duration = Duration::from_millis(500);
/// A record with fewer entries is cheap to read from the store.
const MIN_ENTRIES: usize = 32;

#[derive(Default)]
pub(super) struct RecordCache {
    records: VecDeque<(Instant, CachedRecord)>,
    bytes: usize,
}

impl RecordCache {
    /// Adds the records of a turn, which are in the store, and evicts old ones.
    pub(super) fn update(&mut self, now: Instant, executions: &[Arc<Execution>]) {
        for record in executions.iter().cloned().map(CachedRecord) {
            if record.entries().count() >= MIN_ENTRIES {
                self.bytes += record.weight();
                self.records.push_back((now, record));
            }
        }
        while let Some((added, oldest)) = self.records.front()
            && (self.bytes > MAX_BYTES || now - *added > MAX_AGE)
        {
            self.bytes -= oldest.weight();
            self.records.pop_front();
        }
    }

    pub(super) fn get(&self, sequence: Sequence) -> Option<CachedRecord> {
        let mut records = self.records.iter().rev().map(|(_, record)| record);
        records.find(|it| it.0.record.proposal.sequence == sequence).cloned()
    }
}

#[derive(Clone)]
pub(super) struct CachedRecord(Arc<Execution>);

impl CachedRecord {
    fn weight(&self) -> usize {
        self.0.vertices.iter().map(|(vertex, _)| vertex.weight()).sum()
    }

    /// The executed payloads that have a topic, with their positions.
    fn entries(&self) -> impl Iterator<Item = (u32, &Payload)> {
        let vertices = self.0.vertices.iter();
        let all = vertices.flat_map(|(it, outcomes)| it.vertex().payloads.iter().zip(outcomes));
        (0..).zip(all).filter_map(|(index, (payload, outcome))| {
            (*outcome == Outcome::Executed && payload.topic.is_some()).then_some((index, payload))
        })
    }

    /// As [`crate::storage::History::executed`], for all positions.
    pub(super) fn executed(
        &self,
        chain_id: Hash,
        each: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Hash {
        let proposal = &self.0.record.proposal;
        for (index, payload) in self.entries() {
            let at = Cursor { sequence: proposal.sequence.0, index };
            each(ExecutedPayload { chain_id, at, time_ms: proposal.time_ms, payload });
        }
        self.0.chain_hash
    }

    /// As [`crate::storage::History::decided`].
    pub(super) fn decided(&self, topic: Option<&Topic>) -> Decided {
        let Execution { epoch, record, chain_hash, vertices, .. } = &*self.0;
        let mut outcomes = outcome_leaves(vertices.iter().map(|(it, all)| (&**it, &all[..])));
        let payloads = outcomes.len();
        outcomes.retain(|leaf| topic.is_none() || leaf.topic.as_ref() == topic);
        Decided {
            sequence: record.proposal.sequence,
            epoch: *epoch,
            chain_hash: *chain_hash,
            time_ms: record.proposal.time_ms,
            lanes: record.proposal.cut.iter().map(|tip| tip.height.0).collect(),
            outcomes,
            payloads,
            bytes: vertices.iter().map(|(it, _)| it.header().payload_bytes as usize).sum(),
        }
    }
}
