//! Reads the certificates that end epochs. They are kept for ever.

use super::Chain;
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{epoch_certificate_key, epoch_end_key},
    },
};
use cretoai_archive::Lineage;
use cretoai_types::{
    CheckpointCertificate, Epoch, EpochStep, Genesis, Height, NodeId, SignedGenesis, encode,
};
use cretoai_verify::anchor::RecordHeader;
use rocksdb::WriteBatch;

impl Chain {
    /// Stores those of `headers` that end an epoch of a verified `lineage`.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn import_epoch_ends(
        &self,
        lineage: &Lineage,
        headers: &[RecordHeader],
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        for (chain_id, end) in lineage.epoch_ends() {
            if let Some(header) = headers.iter().find(|header| header.leads_to(chain_id, end)) {
                self.db.put(&mut batch, CONSENSUS, &epoch_end_key(end), &encode(header))?;
            }
        }
        self.db.commit(batch, true)
    }

    /// Returns the checkpoint certificate that ended `epoch`.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_certificate(
        &self,
        epoch: Epoch,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        self.db.get(CONSENSUS, &epoch_certificate_key(epoch))
    }

    /// Returns the last height in the lane of a validator that left the chain. This works even if
    /// all records of the lane are pruned, because the ends of all epochs are kept.
    pub(crate) fn end_of_lane(&self, author: NodeId) -> Result<Option<Height>, StorageError> {
        let Some(SignedGenesis { genesis, .. }) = self.genesis()? else { return Ok(None) };
        let has_left = |epoch: u64| -> Result<bool, StorageError> {
            let validators = self.validators(&genesis, Epoch(epoch))?;
            Ok(validators.is_some_and(|validators| {
                author < validators.next_id && validators.member(author).is_none()
            }))
        };

        let mut low = 0_u64;
        let mut high = self.state(&genesis)?.epoch.0;
        if !has_left(high)? {
            return Ok(None);
        }

        // An id is never used again, so a binary search finds the first epoch without the
        // validator.
        while low < high {
            let middle = low.midpoint(high);
            if has_left(middle)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }

        let last_epoch = Epoch(low.saturating_sub(1));
        let validators = self.validators(&genesis, last_epoch)?;
        let position = validators.and_then(|validators| validators.position(author));
        let end = position.zip(self.epoch_certificate(last_epoch)?);
        Ok(end.and_then(|(lane, end)| Some(end.state.tips.get(lane)?.height)))
    }

    /// Returns the ends of all epochs before `epoch`, and reports damage if one is missing.
    pub(crate) fn epochs_before(
        &self,
        genesis: &Genesis,
        epoch: Epoch,
    ) -> Result<Vec<EpochStep>, StorageError> {
        let mut steps = Vec::new();
        for ended in (0..epoch.0).map(Epoch) {
            let step = self.epoch_end(genesis, ended)?;
            let missing = || self.db.damaged(format!("the end of epoch {ended} is missing"));
            steps.push(step.ok_or_else(missing)?);
        }
        Ok(steps)
    }

    /// Returns the ends of the epochs from `first` on, as many as fit in `bytes`. The first one is
    /// returned even if it does not fit.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_ends(
        &self,
        genesis: &Genesis,
        first: Epoch,
        bytes: usize,
    ) -> Result<Vec<EpochStep>, StorageError> {
        let mut steps = Vec::new();
        let mut total_bytes = 0;
        let mut ended = first;
        while let Some(step) = self.epoch_end(genesis, ended)? {
            total_bytes += encode(&step).len();
            if total_bytes > bytes && !steps.is_empty() {
                break;
            }
            steps.push(step);
            ended = ended.next();
        }
        Ok(steps)
    }

    /// Returns the certificate that ended an epoch, with the validators of the next one.
    fn epoch_end(
        &self,
        genesis: &Genesis,
        ended: Epoch,
    ) -> Result<Option<EpochStep>, StorageError> {
        let Some(certificate) = self.epoch_certificate(ended)? else { return Ok(None) };
        let validators = self.validators(genesis, ended.next())?;
        Ok(validators.map(|validators| EpochStep { certificate, validators }))
    }
}
