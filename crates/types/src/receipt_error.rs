//! The reasons for rejecting a receipt.

use crate::{certificate::CertificateError, hash::Hash, ids::Epoch, wire::DecodeError};

/// The version of the format, which is the first byte of an encoded receipt.
pub(crate) const VERSION: u8 = 1;

/// Why a receipt proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiptError {
    /// The receipt is of another version.
    #[error(
        "it is a receipt of version {0}, and this program reads version {VERSION}; use the program \
         of the release that made it"
    )]
    Version(u8),
    /// The bytes are not exactly one receipt.
    #[error("it is not a valid receipt: {}", .0.reason)]
    Encoding(DecodeError),
    /// The receipt is of another chain than the genesis.
    #[error("it is from chain {receipt}, but the genesis is that of chain {genesis}")]
    OtherChain {
        /// The chain id in the receipt.
        receipt: Hash,
        /// The chain id of the genesis.
        genesis: Hash,
    },
    /// The validators of an epoch do not follow from those of the epoch before, or the record lies
    /// outside its epoch.
    #[error("epoch {epoch} does not verify: {why}")]
    Epoch {
        /// The epoch.
        epoch: Epoch,
        /// The reason.
        why: String,
    },
    /// The path does not lead from the outcome to the record.
    #[error("the outcome is not one that the record commits to")]
    Outcome,
    /// The certificate covers other records.
    #[error("its certificate is about other records than its own")]
    OtherRecord,
    /// The certificate does not verify.
    #[error("its certificate does not verify: {0}")]
    Certificate(CertificateError),
}

// Not `#[from]`, which would make the cause a source and print it twice.
impl From<DecodeError> for ReceiptError {
    fn from(error: DecodeError) -> Self {
        Self::Encoding(error)
    }
}
