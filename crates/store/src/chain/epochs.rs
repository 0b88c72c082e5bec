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
    #[doc(hidden)]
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

    /// The checkpoint that ended an epoch.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_certificate(
        &self,
        epoch: Epoch,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        self.db.get(CONSENSUS, &epoch_certificate_key(epoch))
    }

    /// The last height in the lane of a validator that left the chain. The ends of all epochs are
    /// kept, even if no record of the lane is.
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

        let last = Epoch(low.saturating_sub(1));
        let validators = self.validators(&genesis, last)?;
        let position = validators.and_then(|validators| validators.position(author));
        let end = position.zip(self.epoch_certificate(last)?);
        Ok(end.and_then(|(at, end)| Some(end.state.tips.get(at)?.height)))
    }

    /// The ends of all epochs before one.
    pub(crate) fn epochs_before(
        &self,
        genesis: &Genesis,
        epoch: Epoch,
    ) -> Result<Vec<EpochStep>, StorageError> {
        let mut steps = Vec::new();
        for ended in (0..epoch.0).map(Epoch) {
            let step = self.epoch_end(genesis, ended)?;
            steps.push(
                step.ok_or_else(|| {
                    self.db.damaged(format!("the end of epoch {ended} is missing"))
                })?,
            );
        }
        Ok(steps)
    }

    /// The ends of the epochs from `first` on, at most `bytes` bytes, but at least one if there is
    /// one.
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
        let mut taken = 0;
        let mut ended = first;
        while let Some(step) = self.epoch_end(genesis, ended)? {
            taken += encode(&step).len();
            if taken > bytes && !steps.is_empty() {
                break;
            }
            steps.push(step);
            ended = ended.next();
        }
        Ok(steps)
    }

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
