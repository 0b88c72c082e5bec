//! The bucket's errors as API errors.

use crate::BackupError;
use cretoai_http_api::{ApiError, history::HistoryFault};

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
        BackupError::Settings(_) => (HistoryFault::Unavailable, "has no verified backup"),
        _ => (HistoryFault::Unavailable, "cannot be read from the bucket"),
    };
    fault.error(format!("{what} {why}"))
}
