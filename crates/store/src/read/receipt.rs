//! Receipts, made from the records and proofs in the store.

use crate::{History, StorageError};
use cretoai_ledger::Receipted;
use cretoai_types::{Epoch, EpochStep, Genesis, Hash, encode};

impl History {
    /// The long receipt for the newest outcome of a payload. Reads all earlier epochs.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn receipt(&self, genesis: &Genesis, payload: &Hash) -> Result<Receipted, StorageError> {
        let mut receipted = self.short_receipt(genesis, payload)?;
        if let Receipted::Ready(receipt) = &mut receipted
            && receipt.is_short()
        {
            receipt.epochs = self.epochs_before(genesis, receipt.epoch())?;
        }
        Ok(receipted)
    }

    /// The receipt for the newest outcome of a payload, without its epochs unless it is from an
    /// older chain. Reads the vertices of one record, and the records up to the next proof.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn short_receipt(
        &self,
        genesis: &Genesis,
        payload: &Hash,
    ) -> Result<Receipted, StorageError> {
        cretoai_ledger::receipt(&self.source(genesis.chain_id()), payload)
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
                step.ok_or_else(|| self.damaged(format!("the end of epoch {ended} is missing")))?,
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
        let (mut steps, mut taken, mut ended) = (Vec::new(), 0, first);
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
