//! The proof file: a receipt with the preimages of its payload id and of its record's digest.
//!
//! Nothing in it is signed anew. The receipt commits to both hashes, so every field is checked by
//! recomputing them.

use crate::{Document, Error, Match};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{FileKind, PROOF_MAGIC, Payload, Proposal, Receipt, Version, encode};

/// A proof file, after its magic bytes.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Proof {
    version: Version<1>,
    /// The payload's idempotency key.
    pub key: [u8; 16],
    /// The end of the payload's validity, in Unix milliseconds.
    pub valid_until_ms: u64,
    /// The record's proposal, which has its time. It is absent if no server could provide it.
    pub proposal: Option<Proposal>,
    receipt_version: Version<1>,
    /// The receipt. With its version, it is the unchanged end of the file.
    pub receipt: Receipt,
}

impl Proof {
    /// Wraps a receipt.
    #[must_use]
    pub const fn new(
        receipt: Receipt,
        key: [u8; 16],
        valid_until_ms: u64,
        proposal: Option<Proposal>,
    ) -> Self {
        Self { version: Version, key, valid_until_ms, proposal, receipt_version: Version, receipt }
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [PROOF_MAGIC, &encode(self)].concat()
    }

    /// Reads a proof file without verifying it.
    ///
    /// # Errors
    /// [`Error::NotAProof`], which says what is wrong with the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        FileKind::Proof.decode(bytes).map_err(|error| Error::NotAProof(error.reason))
    }

    /// How the receipt's payload holds a document, if it does.
    #[must_use]
    pub fn matches(&self, document: &Document) -> Option<Match> {
        let Receipt { chain_id, leaf, .. } = &self.receipt;
        document.candidates().find_map(|(how, data)| {
            let payload = Payload {
                key: self.key,
                valid_until_ms: self.valid_until_ms,
                topic: leaf.topic.clone(),
                data: data.to_vec(),
            };
            (payload.id(*chain_id) == leaf.payload).then_some(how)
        })
    }
}
