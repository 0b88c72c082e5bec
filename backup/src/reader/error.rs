//! The bucket's errors as API errors.

use cretoai_bucket::BackupError;
use cretoai_history::ReadError;
use cretoai_http_api::{
    ApiError,
    history::{HistoryFault, HistoryRange, records_lost},
};
use cretoai_types::Sequence;

/// Converts the error of a read of the archive that has this `range`.
pub(super) fn api_error(range: HistoryRange, error: &ReadError) -> ApiError {
    match error {
        ReadError::Object { object, source, .. } => describe(object, source),
        ReadError::Lost { first, last } => records_lost(&(*first..=*last)),
        ReadError::OutOfRange(sequence) if *sequence < range.first => {
            range.out_of_range("sequence")
        }
        ReadError::OutOfRange(sequence) => ApiError::unknown_record(Sequence(*sequence)),
        ReadError::Uncertified(_) => HistoryFault::Damaged.error(error.to_string()),
        ReadError::Unsummarized(_) => HistoryFault::Indexing.error(error.to_string()),
        ReadError::TimedOut => HistoryFault::Unavailable.error(error.to_string()),
        ReadError::Internal(why) => ApiError::internal(why),
    }
}

/// Logs an error, and names it for clients, who do not learn the bucket's address.
pub(super) fn describe(what: &str, error: &BackupError) -> ApiError {
    tracing::warn!(what, %error, "cannot read history");
    let (fault, why) = match error {
        BackupError::Missing(_) => (HistoryFault::Missing, "is missing from the bucket"),
        BackupError::Archived(_) => (HistoryFault::Archived, "is in an archive storage class"),
        BackupError::Damaged { .. } => (HistoryFault::Damaged, "is damaged"),
        BackupError::Refused { .. } | BackupError::Conflict { .. } | BackupError::Pin { .. } => {
            (HistoryFault::Forked, "contradicts the certified chain")
        }
        BackupError::Key { .. } => (HistoryFault::Encrypted, "needs a key that the reader lacks"),
        BackupError::OrderLost(_) => (HistoryFault::Damaged, "has lost an erasure order"),
        BackupError::Settings(_) => (HistoryFault::Unavailable, "has no verified backup"),
        _ => (HistoryFault::Unavailable, "cannot be read from the bucket"),
    };
    fault.error(format!("{what} {why}"))
}
