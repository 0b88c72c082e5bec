//! Converts times between k8s-openapi and the other crates, which use another major version of jiff.
//!
//! Flags must use the parsers here. Clap accepts a parser of the other version when it compiles,
//! and panics when the flag is read.

use cretoai_bucket::{BackupError, format::point};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// Parses an age, such as `30m`.
pub(crate) fn age(text: &str) -> Result<SignedDuration, &'static str> {
    let age = cretoai_args::duration::age(text)?;
    Ok(SignedDuration::new(age.as_secs(), age.subsec_nanos()))
}

/// Parses a time, such as `2026-12-17T16:45:00Z` or `2h`.
pub(crate) fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    to_kubernetes(point::parse_timestamp(text)?).map_err(|error| error.to_string())
}

/// Converts a time of the archive.
pub(crate) fn to_kubernetes(time: jiff::Timestamp) -> Result<Timestamp, BackupError> {
    Timestamp::from_nanosecond(time.as_nanosecond())
        .map_err(|error| BackupError::Settings(error.to_string()))
}

/// Converts a time of a Kubernetes object.
pub(crate) fn from_kubernetes(time: Timestamp) -> Result<jiff::Timestamp, BackupError> {
    jiff::Timestamp::from_nanosecond(time.as_nanosecond())
        .map_err(|error| BackupError::Settings(error.to_string()))
}
