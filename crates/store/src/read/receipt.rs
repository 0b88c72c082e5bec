//! Builds receipts from the stored records and proofs.

use super::History;
use crate::error::StorageError;
use cretoai_ledger::Receipted;
use cretoai_types::{Genesis, Hash};

impl History {
    /// Returns the long receipt for the newest outcome of a payload. Reads all earlier epochs.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn receipt(&self, genesis: &Genesis, payload: &Hash) -> Result<Receipted, StorageError> {
        let mut receipted = self.short_receipt(genesis, payload)?;
        if let Receipted::Ready(receipt) = &mut receipted
            && receipt.is_short()
        {
            receipt.epochs = self.chain.epochs_before(genesis, receipt.epoch())?;
        }
        Ok(receipted)
    }

    /// Returns the receipt for the newest outcome of a payload, without its epochs unless it is
    /// from an older chain. Reads the vertices of one record, and the records up to the next proof.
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
}
