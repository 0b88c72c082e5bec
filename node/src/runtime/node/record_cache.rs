//! The newest large records, as the engine executed them.
//!
//! The search index and each gateway's stream read every record soon after its decision. From the
//! store, each would decompress its vertices and hash its payloads again.

use cretoai_consensus::engine::Execution;
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_store::StorageError;
use cretoai_types::{Domain, Hash, Sequence};
use std::{
    collections::VecDeque,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

const MAX_BYTES: usize = 16 << 20;
const MAX_AGE: Duration = Duration::from_millis(500);
/// A record with fewer payloads is cheap to read from the store.
const MIN_PAYLOADS: usize = 32;

#[derive(Default)]
pub(super) struct RecordCache {
    records: VecDeque<(Instant, Arc<Execution>)>,
    bytes: usize,
}

impl RecordCache {
    /// Adds the records of a turn, which are in the store, and evicts old ones.
    pub(super) fn update(&mut self, now: Instant, executions: &[Arc<Execution>]) {
        for record in executions {
            if payload_count(record) >= MIN_PAYLOADS {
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

fn payload_count(execution: &Execution) -> usize {
    execution.vertices.iter().map(|(_, outcomes)| outcomes.len()).sum()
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
        Ok(payload_count(&self.execution) as u32)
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
