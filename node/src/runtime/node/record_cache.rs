//! The newest large records, as the engine executed them.
//!
//! The search index and each gateway's stream read every record soon after its decision. From the
//! store, each would decompress its vertices and hash its payloads again.

use cretoai_consensus::engine::Execution;
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_store::StorageError;
use cretoai_types::{Domain, Hash, Outcome, Sequence};
use std::{
    collections::VecDeque,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

const MAX_BYTES: usize = 16 << 20;
const MAX_AGE: Duration = Duration::from_millis(500);
/// A record with fewer entries is cheap to read from the store.
const MIN_ENTRIES: usize = 32;

#[derive(Default)]
pub(super) struct RecordCache {
    records: VecDeque<(Instant, Arc<Execution>)>,
    bytes: usize,
}

impl RecordCache {
    /// Adds the records of a turn, which are in the store, and evicts old ones.
    pub(super) fn update(&mut self, now: Instant, executions: &[Arc<Execution>]) {
        for record in executions {
            if entry_count(record) >= MIN_ENTRIES {
                self.bytes += weight(record);
                self.records.push_back((now, Arc::clone(record)));
            }
        }
        while let Some((added, oldest)) = self.records.front()
            && (self.bytes > MAX_BYTES || now - *added > MAX_AGE)
        {
            self.bytes -= weight(oldest);
            self.records.pop_front();
        }
    }

    pub(super) fn get(&self, chain_id: Hash, sequence: Sequence) -> Option<CachedRecord> {
        let mut records = self.records.iter().rev().map(|(_, record)| record);
        let execution = records.find(|found| found.record.proposal.sequence == sequence)?;
        Some(CachedRecord { chain_id, execution: Arc::clone(execution) })
    }
}

fn weight(execution: &Execution) -> usize {
    execution.vertices.iter().map(|(vertex, _)| vertex.weight()).sum()
}

/// Counts the executed payloads that have a topic.
fn entry_count(execution: &Execution) -> usize {
    let vertices = execution.vertices.iter();
    vertices
        .flat_map(|(vertex, outcomes)| vertex.vertex().payloads.iter().zip(outcomes))
        .filter(|(payload, outcome)| **outcome == Outcome::Executed && payload.topic.is_some())
        .count()
}

pub(super) struct CachedRecord {
    chain_id: Hash,
    execution: Arc<Execution>,
}

impl RecordData for CachedRecord {
    type Error = StorageError;

    fn head(&self) -> Head<'_> {
        let Execution { epoch, ref record, chain_hash, .. } = *self.execution;
        Head { domain: Domain { chain_id: self.chain_id, epoch }, record, chain_hash }
    }

    fn payload_count(&self) -> Result<u32, StorageError> {
        Ok(self.execution.vertices.iter().map(|(_, outcomes)| outcomes.len() as u32).sum())
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, StorageError>) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        let vertices = self.execution.vertices.iter().map(|(vertex, outcomes)| {
            let payloads = Payloads::Hashed(&vertex.vertex().payloads, vertex.payload_ids());
            (vertex.header(), payloads, &outcomes[..])
        });
        selection.scan(vertices, visit)
    }
}
