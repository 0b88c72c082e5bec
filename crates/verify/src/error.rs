//! Why a file proves nothing. Each message includes its cause, so no error has a source.

use cretoai_types::{Epoch, EpochError, GenesisError, Hash, PinError, ReceiptError, Sequence};
use std::{io, path::PathBuf};

/// Why verification failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The bytes are not a genesis.
    #[error("it is not a genesis: {0}")]
    NotAGenesis(String),
    /// The genesis breaks a rule or lacks signatures.
    #[error("the genesis does not verify: {0}")]
    Genesis(GenesisError),
    /// The receipt is malformed or false.
    #[error(transparent)]
    Receipt(#[from] ReceiptError),
    /// The bytes are not a proof file.
    #[error("it is not a valid proof file: {0}")]
    NotAProof(String),
    /// The bytes are not a trust file.
    #[error("it is not a valid trust file: {0}")]
    NotEpochs(String),
    /// A trust file starts after the genesis, and no pin names one of its epochs.
    #[error(
        "it starts at epoch {0} and not at the genesis, so it needs the pin of one of its epochs; \
         pass the --pin that it was saved with"
    )]
    NeedsPin(Epoch),
    /// A short receipt is from an epoch after all known ones.
    #[error(
        "it is a short receipt, and needs the validators of epoch {0}, of which a pin has only \
         the hash; save or update a trust file with `cretoai epochs --file FILE`, and pass it with \
         --epochs. To start that file at a pin of epoch {0} or earlier, add `--from-pin --pin PIN`"
    )]
    UnknownEpoch(Epoch),
    /// A short receipt is from before the pin at which the trust file starts.
    #[error(
        "it is a short receipt of epoch {0}, but the trust file starts at a later pin; save a \
         complete one with `cretoai epochs --file NEW`, and pass it with --epochs"
    )]
    BeforePin(Epoch),
    /// The proposal in a proof file is not that of the receipt's record.
    #[error("its time is not that of the record")]
    Time,
    /// A proof file wraps the receipt of a copy that did not execute.
    #[error("its receipt does not show that the payload executed")]
    NotExecuted,
    /// The receipt contradicts known epochs.
    #[error(transparent)]
    Epochs(#[from] EpochError),
    /// The epochs contradict the pin.
    #[error(transparent)]
    Pin(#[from] PinError),
    /// Data cannot be compared with a plain receipt.
    #[error(
        "a plain receipt lacks the key and validity that tie data to a payload id; use the proof \
         file that `cretoai receipt` saves beside it"
    )]
    NoProof,
    /// The data does not hash to the payload's id.
    #[error("the data is not that of payload {0}; the data or the proof file was changed")]
    OtherData(Hash),
    /// An extract is malformed, incomplete or changed.
    #[error("{0}")]
    Extract(String),
    /// An extract is of another topic or period than the caller expects.
    #[error("{0}")]
    OtherScope(String),
    /// An extract claims to be restored from the trusted chain, and its own genesis is unknown.
    #[error(
        "it is from chain {chain}, but the genesis is that of chain {trusted}, from which it \
         claims to be restored; ask for the new genesis, and pass it as --restored"
    )]
    NeedsGenesis {
        /// The extract's chain.
        chain: Hash,
        /// The chain of the given genesis.
        trusted: Hash,
    },
    /// An otherwise valid extract has so many erased rows, and the caller has not allowed any.
    #[error("the content of {0} of its payloads is erased; set allow_erased to accept that")]
    Erased(u64),
    /// A file of anchors, a policy or a record proof is malformed or changed.
    #[error("{0}")]
    Anchors(String),
    /// The file contradicts an earlier file or an anchor.
    #[error("{0}")]
    Conflict(String),
    /// A record is dated before the start or after the end of its epoch.
    #[error("record {0} is dated outside its epoch")]
    OutsideEpoch(Sequence),
}

/// A failure of a `verify` command, with the file that caused it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file cannot be read.
    #[error("reading {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The file does not verify.
    #[error("{} proves nothing: {error}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: Error,
    },
    /// The payloads of an extract cannot be written.
    #[error("writing the entries: {0}")]
    Write(io::Error),
    /// The receipt is valid, but not known to be part of the restored chain.
    #[error("{report}but {restored}")]
    NotKept {
        /// What the receipt proves, with a final line break.
        report: String,
        /// What is known about the restored chain.
        restored: crate::Restored,
    },
}

impl Error {
    /// Names the file that caused the error.
    pub fn of(self, path: impl Into<PathBuf>) -> FileError {
        FileError::Invalid { path: path.into(), error: self }
    }
}
