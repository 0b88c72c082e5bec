//! Reads the *entries* of a record: its executed payloads that have a topic.

use super::History;
use crate::error::StorageError;
use cretoai_entry::{EntryView, ExecutedPayload};
use cretoai_ledger::{RecordData, RecordSource, rebuilding};
use cretoai_search::ScanPayload;
use cretoai_types::{Hash, Sequence};

impl History {
    /// Calls `visit` with the entries of a record, in order. Returns the record's chain hash, or
    /// `None` if this node does not have the record.
    ///
    /// If `positions` is given, which must be sorted, only those entries are visited, and other
    /// vertices are not read.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn entries(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        positions: Option<&[u32]>,
        visit: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, StorageError> {
        self.executed(chain_id, sequence, positions, &mut |payload| {
            payload.view().into_iter().for_each(&mut *visit)
        })
    }

    /// Visits the same entries as [`Self::entries`], but passes each as a whole payload.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn executed(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        positions: Option<&[u32]>,
        visit: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Result<Option<Hash>, StorageError> {
        self.executed_as_stored(chain_id, sequence, positions, &mut rebuilding(visit))
    }

    /// Visits the same payloads as [`Self::executed`], but does not rebuild the envelopes that a
    /// block has packed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn executed_as_stored(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        positions: Option<&[u32]>,
        visit: &mut dyn FnMut(ScanPayload<'_>),
    ) -> Result<Option<Hash>, StorageError> {
        let Some(record) = self.source(chain_id).record(sequence)? else { return Ok(None) };
        // The bound is read after the record, whose write raised it first.
        if sequence <= self.topics.last_with_topic() {
            cretoai_ledger::executed_as_stored(&record, positions, visit)?;
        }
        Ok(Some(record.head().chain_hash))
    }
}
