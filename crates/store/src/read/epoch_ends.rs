//! Reads the header of the last record of each epoch, which outlives the record.
//!
//! | key in `consensus` | value | how long |
//! |---|---|---|
//! | `epoch-end/` chain hash | the header of the record with that chain hash | for ever |
//!
//! An epoch's certificate does not say when the epoch ended, but the header that hashes to it does.
//! A row exists only for a record that is not here: retention writes it in the batch that deletes
//! the record, and a backfill or a restore brings the rows of the records that it leaves out.

use super::History;
use crate::{
    error::{StorageError, undamaged},
    schema::{CONSENSUS, keys::epoch_end_key},
};
use cretoai_types::{CheckpointState, Hash};
use cretoai_verify::anchor::RecordHeader;

impl History {
    /// Returns the header of the record that leads to `end`, which is the last state of an epoch of
    /// the chain `chain_id`.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: &CheckpointState,
    ) -> Result<Option<RecordHeader>, StorageError> {
        // The row is read last, because it appears in the batch that deletes the record.
        let stored = undamaged(self.record_at(end.sequence))?;
        let header = stored.map(|stored| RecordHeader::of(stored.epoch, &stored.record));
        match header.filter(|header| header.leads_to(chain_id, end)) {
            None => self.db.get(CONSENSUS, &epoch_end_key(end)),
            header => Ok(header),
        }
    }

    /// Returns the header for each epoch that has ended, in this chain and in older ones.
    pub(crate) fn epoch_end_records(&self) -> Result<Vec<Option<RecordHeader>>, StorageError> {
        let lineage = self.chain.lineage()?;
        let ends = lineage.epoch_ends().into_iter();
        ends.map(|(chain_id, end)| self.epoch_end_record(chain_id, end)).collect()
    }
}
