//! The proof of one record, which a monitor fetches and keeps.

use crate::{
    Error, TrustFile,
    record::{Anchor, RecordHeader},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    Domain, EpochStep, Phase, Receipt, ReceiptError, ReceiptProof, RecordLink, Sequence, decode,
    encode,
};

/// The first bytes of a [`RecordProof`], with its version.
pub const RECORD_MAGIC: &[u8] = b"creto record\x01";

/// A record and its certificate. Unlike a receipt, it names no payload or topic.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[non_exhaustive]
pub struct RecordProof {
    /// The record.
    pub header: RecordHeader,
    /// The records up to a certificate, and that certificate. Servers have one for each record
    /// that executed a payload.
    pub certificate: Option<(Vec<RecordLink>, ReceiptProof)>,
    /// The ends of earlier epochs. Servers leave them out.
    pub epochs: Vec<EpochStep>,
}

impl RecordProof {
    /// A record with the certificate of one of its receipts.
    #[must_use]
    pub fn new(header: RecordHeader, receipt: Option<Receipt>) -> Self {
        Self { header, certificate: receipt.map(|it| (it.following, it.proof)), epochs: Vec::new() }
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [RECORD_MAGIC, &encode(self)].concat()
    }

    /// Reads the bytes without verifying them.
    ///
    /// # Errors
    /// They are something else.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let proof = bytes.strip_prefix(RECORD_MAGIC).and_then(|rest| decode(rest).ok());
        proof.ok_or_else(|| Error::Anchors("it is not a record proof".into()))
    }

    /// Verifies that a quorum signed the record within its epoch.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify(&self, trust: &TrustFile) -> Result<Anchor, Error> {
        let (chain_id, epoch) = (trust.chain().chain_id(), self.header.epoch);
        let unsigned = || Error::Anchors("the record has no certificate".into());
        let (following, proof) = self.certificate.as_ref().ok_or_else(unsigned)?;
        let validators = trust.validators(epoch).ok_or(Error::UnknownEpoch(epoch))?;
        let anchor = self.header.anchor(chain_id);
        let (mut sequence, mut hash) = (anchor.sequence, anchor.chain_hash);
        trust.chain().check_record(epoch, sequence, hash)?;
        for link in following {
            sequence = Sequence(sequence.0.saturating_add(1));
            hash = link.chain_hash(hash, sequence);
        }
        let signed = match proof {
            ReceiptProof::Commit { next, certificate }
                if next.prev == hash
                    && certificate.phase == Phase::Commit
                    && certificate.digest == next.digest(&Domain { chain_id, epoch }) =>
            {
                certificate.verify(chain_id, validators, &MlDsa87)
            }
            ReceiptProof::Checkpoint(certificate) if certificate.state.chain_hash == hash => {
                certificate.verify(chain_id, validators, &MlDsa87)
            }
            _ => return Err(ReceiptError::OtherRecord.into()),
        };
        signed.map_err(ReceiptError::Certificate)?;
        Ok(anchor)
    }
}
