//! The reasons to refuse an archive.

use cretoai_types::{CertificateError, Epoch, GenesisError, Hash, Sequence, VertexError};

/// A reason to refuse an archive. Each error names the object that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The archive holds no chain.
    #[error("it holds no genesis")]
    Empty,
    /// The archive is of another chain than the caller asked for.
    #[error("it is of chain {found}, and chain {expected} was asked for")]
    OtherChain {
        /// The chain that it is of.
        found: Hash,
        /// The chain that was asked for.
        expected: Hash,
    },
    /// A genesis does not hold.
    #[error("the genesis of chain {chain} does not verify: {why}")]
    Genesis {
        /// The chain.
        chain: Hash,
        /// The reason.
        why: GenesisError,
    },
    /// A chain does not continue the one before it.
    #[error(
        "chain {chain} was not restored from the preceding chain at its last archived sequence"
    )]
    Origin {
        /// The chain.
        chain: Hash,
    },
    /// The validators of an epoch do not follow from those of the epoch before.
    #[error("the end of epoch {epoch} does not verify: {why}")]
    Epoch {
        /// The epoch.
        epoch: Epoch,
        /// The reason.
        why: String,
    },
    /// The newest checkpoint does not verify.
    #[error("the checkpoint of sequence {sequence} does not verify: {why}")]
    Checkpoint {
        /// Its sequence.
        sequence: Sequence,
        /// The reason.
        why: CertificateError,
    },
    /// A record is missing, or comes twice.
    #[error("record {expected} is missing: {found} comes in its place")]
    Gap {
        /// The record that should follow.
        expected: Sequence,
        /// The record that is there.
        found: Sequence,
    },
    /// The archive has a record beyond those that the certificates prove.
    #[error("record {0} is beyond what the newest checkpoint proves")]
    Unproven(Sequence),
    /// A record does not follow the one before it.
    #[error("record {0} does not continue the chain hash of the record before it")]
    OtherHistory(Sequence),
    /// A vertex comes where a record should, or the other way round.
    #[error("the vertices of record {0} are not complete")]
    Incomplete(Sequence),
    /// A vertex is not the one that the record names.
    #[error("vertex {position} of record {sequence} is not the one that the record names")]
    OtherVertex {
        /// The record.
        sequence: Sequence,
        /// The position of the vertex in the record.
        position: usize,
    },
    /// A vertex does not hold.
    #[error("vertex {position} of record {sequence} does not verify: {why}")]
    Vertex {
        /// The record.
        sequence: Sequence,
        /// The position of the vertex in the record.
        position: usize,
        /// The reason.
        why: VertexError,
    },
    /// The outcomes are not those to which the record commits.
    #[error("the outcomes of record {0} are not those that the chain decided")]
    Outcomes(Sequence),
    /// The records lead to another chain hash than a quorum signed.
    #[error("record {sequence} leads to chain hash {found}, and a quorum signed {certified}")]
    Diverged {
        /// The record.
        sequence: Sequence,
        /// The hash that follows from the records.
        found: Hash,
        /// The hash that a quorum signed.
        certified: Hash,
    },
    /// The archive ends before the sequence that its certificates prove.
    #[error("it ends at sequence {found}, and should go up to {expected}")]
    Short {
        /// The last whole record.
        found: Sequence,
        /// The sequence that the newest checkpoint proves.
        expected: Sequence,
    },
}
