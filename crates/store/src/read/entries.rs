//! The executed payloads of a record that have a topic, with their data.

use super::History;
use crate::error::StorageError;
use cretoai_entry::{EntryView, ExecutedPayload};
use cretoai_ledger::{RecordData, RecordSource, rebuilding};
use cretoai_search::ScanPayload;
use cretoai_types::{Hash, Sequence};

impl History {
    /// Calls `each` with the entries of a record, in order. With `wanted`, which is
    /// sorted, only with those at these positions, and other vertices are not read. Returns the
    /// record's chain hash, or nothing if this node does not have the record.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn entries(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, StorageError> {
        self.executed(chain_id, sequence, wanted, &mut |payload| {
            payload.view().into_iter().for_each(&mut *each)
        })
    }

    /// As [`Self::entries`], with whole payloads.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn executed(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Result<Option<Hash>, StorageError> {
        self.executed_as_stored(chain_id, sequence, wanted, &mut rebuilding(each))
    }

    /// As [`Self::executed`], but rebuilds no envelope that a block has packed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn executed_as_stored(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ScanPayload<'_>),
    ) -> Result<Option<Hash>, StorageError> {
        let Some(record) = self.source(chain_id).record(sequence)? else { return Ok(None) };
        // The bound is read after the record, whose write raised it first.
        if sequence <= self.topics.last_with_topic() {
            cretoai_ledger::executed_as_stored(&record, wanted, each)?;
        }
        Ok(Some(record.head().chain_hash))
    }
}
