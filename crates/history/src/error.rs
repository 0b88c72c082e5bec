//! The errors of a read of archived records.

use crate::catalog::Span;
use cretoai_bucket::BackupError;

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
        /// Whether the object is lost or damaged although the catalog lists it as intact.
        is_new_damage: bool,
    },
    /// The records are in a hole that an administrator has accepted.
    #[error("records {first} to {last} are lost, and an administrator has accepted that")]
    Lost {
        /// The first sequence of the span that was needed.
        first: u64,
        /// The last sequence of that span.
        last: u64,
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
    /// The request exceeded its deadline, or its client has left.
    #[error("reading the bucket timed out")]
    TimedOut,
    /// An invariant of the reader does not hold.
    #[error("{0}")]
    Internal(String),
}

impl ReadError {
    /// Describes the failure to read the object of `span`.
    pub(crate) fn of(span: &Span, source: BackupError) -> Self {
        if span.is_accepted && !source.is_outage() {
            return Self::Lost { first: span.first, last: span.last };
        }
        let is_new_damage = span.fault.is_none() && source.is_unreadable();
        Self::Object { object: span.to_string(), is_new_damage, source: Box::new(source) }
    }

    /// Describes the failure to read a page of a manifest.
    pub(crate) fn of_page(source: BackupError) -> Self {
        Self::Object {
            object: "a page of the manifest".to_owned(),
            is_new_damage: source.is_unreadable(),
            source: Box::new(source),
        }
    }

    /// Returns true if the error concerns one object, so that others may still be read.
    #[must_use]
    pub fn is_local(&self) -> bool {
        match self {
            Self::Object { source, .. } => !source.is_outage(),
            Self::Lost { .. } => true,
            _ => false,
        }
    }
}
