//! The last record of each epoch, without its payloads.
//!
//! | key in `consensus` | value | how long |
//! |---|---|---|
//! | `epoch-end/` chain hash | the header of the record with that chain hash | for ever |
//!
//! An epoch's certificate does not say when the epoch ended, but the header that hashes to it does.
//! A row exists only for a record that is not here: retention writes it in the batch that deletes
//! the record, and a backfill or a restore brings the rows of the records that it leaves out.

use crate::{CONSENSUS, History, Storage, StorageError, error::undamaged};
use cretoai_archive::Lineage;
use cretoai_types::{CheckpointState, Epoch, EpochStep, Hash, Sequence, encode};
use cretoai_verify::anchor::RecordHeader;
use rocksdb::WriteBatch;
use std::collections::BTreeSet;

fn key(end: &CheckpointState) -> Vec<u8> {
    [b"epoch-end/".as_slice(), &end.chain_hash.0].concat()
}

impl History {
    /// Returns the header of the record that leads to `end`, which is the last state of an epoch of
    /// the chain `chain_id`.
    ///
    /// # Errors
    /// When the store cannot be read.
    #[doc(hidden)]
    pub fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: &CheckpointState,
    ) -> Result<Option<RecordHeader>, StorageError> {
        // The row is read last, because it appears in the batch that deletes the record.
        let stored = undamaged(self.record_at(end.sequence))?;
        let header = stored.map(|stored| RecordHeader::of(stored.epoch, &stored.record));
        match header.filter(|header| header.leads_to(chain_id, end)) {
            None => self.get(CONSENSUS, &key(end)),
            header => Ok(header),
        }
    }

    /// Returns the ends of the epochs of an older chain, if the store has its certificates.
    ///
    /// # Errors
    /// When the store cannot be read.
    #[doc(hidden)]
    pub fn older_epochs(&self, chain_id: Hash) -> Result<Option<&[EpochStep]>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.epochs.as_slice()))
    }

    /// Returns the header for each epoch that has ended, in this chain and in older ones.
    pub(crate) fn epoch_end_records(&self) -> Result<Vec<Option<RecordHeader>>, StorageError> {
        let lineage = self.lineage()?;
        let ends = lineage.epoch_ends().into_iter();
        ends.map(|(chain_id, end)| self.epoch_end_record(chain_id, end)).collect()
    }
}

impl Storage {
    /// Keeps the headers of those `epochs` that end at or before the record `last`, which the same
    /// batch deletes. Each epoch comes with the id of its chain.
    pub(crate) fn keep_epoch_ends(
        &self,
        batch: &mut WriteBatch,
        epochs: &BTreeSet<(Hash, Epoch)>,
        last: Sequence,
    ) -> Result<(), StorageError> {
        for &(chain_id, epoch) in epochs {
            let certificate = match self.older_epochs(chain_id)? {
                Some(steps) => steps.get(epoch.0 as usize).map(|step| step.certificate.clone()),
                None => undamaged(self.epoch_certificate(epoch))?,
            };
            if let Some(end) = certificate.map(|it| it.state).filter(|end| end.sequence <= last)
                && let Some(header) = undamaged(self.epoch_end_record(chain_id, &end))?
            {
                self.put(batch, CONSENSUS, &key(&end), &encode(&header))?;
            }
        }
        Ok(())
    }

    /// Stores those of `headers` that end an epoch of a verified `lineage`.
    ///
    /// # Errors
    /// When the store cannot be written.
    #[doc(hidden)]
    pub fn import_epoch_ends(
        &self,
        lineage: &Lineage,
        headers: &[RecordHeader],
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        for (chain_id, end) in lineage.epoch_ends() {
            if let Some(header) = headers.iter().find(|header| header.leads_to(chain_id, end)) {
                self.put(&mut batch, CONSENSUS, &key(end), &encode(header))?;
            }
        }
        self.commit(batch, true)
    }
}
