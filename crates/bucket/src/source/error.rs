//! The errors of a read of archived records.

use super::catalog::Span;
use crate::BackupError;

/// The reason why a [`Scan`](super::Scan) failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An object or its summary is lost, damaged or unreachable.
    #[error("{object}: {source}")]
    Object {
        /// The name of the object and its records, without the bucket's address.
        object: String,
        /// The cause.
        source: Box<BackupError>,
    },
    /// The record is before the first or after the last one of the archive.
    #[error("record {0} is not in the archive")]
    OutOfRange(u64),
    /// No certificate follows the record.
    #[error("no certificate in the archive covers record {0}")]
    Uncertified(u64),
    /// The request met too many objects without a summary.
    #[error("{0} has no summary yet")]
    Unsummarized(String),
    /// The request exceeded its deadline.
    #[error("reading the bucket timed out")]
    TimedOut,
    /// An invariant of the reader does not hold.
    #[error("{0}")]
    Internal(String),
}

impl ReadError {
    pub(super) fn of(span: &Span, source: BackupError) -> Self {
        Self::Object { object: span.to_string(), source: Box::new(source) }
    }
}
