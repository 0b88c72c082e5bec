//! The assembly of a receipt, which servers and the extract writer share.

use cretoai_types::{
    Domain, EpochStep, Hash, MerklePath, OutcomeLeaf, Receipt, ReceiptProof, Record, RecordLink,
    Sequence,
};

/// The proof that an outcome is in a record. A certificate of that record makes it a receipt.
#[derive(Clone, Debug)]
pub struct Inclusion {
    chain_id: Hash,
    sequence: Sequence,
    leaf: OutcomeLeaf,
    path: MerklePath,
    previous: Hash,
    record: RecordLink,
}

impl Inclusion {
    /// Proves the outcome at `index` among all `leaves` of a record, if there is one.
    #[must_use]
    pub fn new(
        domain: Domain,
        record: &Record,
        leaves: &[OutcomeLeaf],
        index: u32,
    ) -> Option<Self> {
        let hashes: Vec<Hash> = leaves.iter().map(OutcomeLeaf::hash).collect();
        Some(Self {
            chain_id: domain.chain_id,
            sequence: record.proposal.sequence,
            leaf: leaves.get(index as usize)?.clone(),
            path: MerklePath::of(&hashes, index)?,
            previous: record.proposal.prev,
            record: record.link(&domain),
        })
    }

    /// Returns the id of the payload whose outcome is proved.
    #[must_use]
    pub const fn payload(&self) -> Hash {
        self.leaf.payload
    }

    /// Completes the receipt without verifying it. `following` leads from the record to `proof`,
    /// and `epochs` from the genesis to the record's epoch; a short receipt has no epochs.
    #[must_use]
    pub fn into_receipt(
        self,
        epochs: Vec<EpochStep>,
        following: Vec<RecordLink>,
        proof: ReceiptProof,
    ) -> Receipt {
        let Self { chain_id, sequence, leaf, path, previous, record } = self;
        Receipt { chain_id, epochs, sequence, leaf, path, previous, record, following, proof }
    }
}
