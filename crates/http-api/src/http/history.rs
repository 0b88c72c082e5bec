//! The headers and errors that a gateway and a history reader exchange beside the API itself.
//!
//! The ledger is a *chain* of *records*, each numbered by its *sequence*. Nodes *prune* (delete)
//! their oldest records, which stay in the *archive*, a set of objects in a bucket. The *history
//! reader* serves those to the *gateway*, the proxy that clients talk to. Records can also *expire*
//! from the archive, and are then gone for good.
//!
//! The archive consists of *objects*, immutable files that each hold a range of records, and that
//! may be encrypted. The *archiver* is the process that writes them.

use crate::http::error::ApiError;
use axum::http::StatusCode;
use cretoai_types::{Hash, Sequence};
use std::{fmt, ops::RangeInclusive};

/// The range of records in the archive from which a history reader served a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryRange {
    /// The ID of the newest chain. Each restore from a backup starts a new one.
    pub chain_id: Hash,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The running hash over all records up to the last.
    pub chain_hash: Hash,
    /// Whether the records before the first have expired.
    pub expired: bool,
}

impl fmt::Display for HistoryRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { chain_id, first, last, chain_hash, expired } = self;
        write!(f, "{chain_id} {first} {last} {chain_hash} {expired}")
    }
}

impl HistoryRange {
    /// The response header that carries the range.
    pub const HEADER: &str = "x-creto-history";
    /// The request header with the last sequence that the nodes have pruned. The gateway needs the
    /// archive to reach that far, or some records are in neither place.
    pub const NEEDED: &str = "x-creto-history-needed";
    /// The request header that limits the lookup of a client's submission to the records in which
    /// it can be. A submission is stored only within its validity window, which ends at this time.
    pub const VALID_UNTIL: &str = "x-creto-history-valid-until";

    /// Parses the header. Later versions may append words.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self {
            chain_id: words.next()?.parse().ok()?,
            first: words.next()?.parse().ok()?,
            last: words.next()?.parse().ok()?,
            chain_hash: words.next()?.parse().ok()?,
            expired: words.next()?.parse().ok()?,
        })
    }

    /// Returns the error for a record before the first: 410 if it has expired, and otherwise 404.
    #[must_use]
    pub fn out_of_range(&self, field: &'static str) -> ApiError {
        let first = Sequence(self.first);
        if !self.expired {
            return ApiError::pruned(field, first);
        }
        ApiError::new(
            StatusCode::GONE,
            "records_expired",
            format!("records before {first} have expired"),
        )
        .field(field)
        .fix(format!("start at {first}"))
    }
}

/// The ranges of records that the archive has lost, and whose loss an administrator has accepted.
/// The oldest is first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostRanges(Vec<RangeInclusive<u64>>);

impl LostRanges {
    /// The response header that carries them, as `FIRST-LAST` separated by commas.
    pub const HEADER: &str = "x-creto-history-lost";
    /// The most ranges that are listed. A search that reaches a further one fails instead of
    /// skipping it.
    const LIMIT: usize = 64;

    /// Creates the list from ranges that are ordered and do not overlap.
    pub fn new(ranges: impl IntoIterator<Item = RangeInclusive<u64>>) -> Self {
        Self(ranges.into_iter().take(Self::LIMIT).collect())
    }

    /// Parses the header. It leaves out what is malformed, so that reads of such a range fail.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self::new(text.split(',').filter_map(|range| {
            let (first, last) = range.split_once('-')?;
            Some(first.parse().ok()?..=last.parse().ok()?)
        }))
    }

    /// Returns the ranges.
    #[must_use]
    pub fn ranges(&self) -> &[RangeInclusive<u64>] {
        &self.0
    }
}

impl fmt::Display for LostRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.0.iter().map(|range| format!("{}-{}", range.start(), range.end()));
        f.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

/// Returns the error for records whose loss an administrator has accepted.
#[must_use]
pub fn records_lost(records: &RangeInclusive<u64>) -> ApiError {
    let first = records.start();
    let last = records.end();
    let detail =
        format!("records {first} to {last} are lost, and an administrator has accepted that");
    ApiError::new(StatusCode::GONE, "records_lost", detail)
        .fix(format!("read the records before {first}, or those after {last}"))
}

/// Why pruned records cannot be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryFault {
    /// The reader or the bucket does not respond.
    Unavailable,
    /// Too many objects have no summary, which is their search index.
    Indexing,
    /// An object is not in the bucket.
    Missing,
    /// An object does not match its hash.
    Damaged,
    /// An object is in a cold storage class of the bucket, from which it cannot be read directly.
    Archived,
    /// An object is encrypted with a key that is not in the *key ring*, the backup keys that the
    /// reader was given.
    Encrypted,
    /// An object or the archive is of another history: its records are not those that the chain
    /// continues.
    Forked,
    /// The archive ends before the nodes' first record.
    Gap,
}

impl HistoryFault {
    /// Returns the error code and the fix of this fault.
    const fn code_and_fix(self) -> (&'static str, &'static str) {
        match self {
            Self::Unavailable => ("history_unavailable", "retry, or see the history reader's log"),
            Self::Indexing => ("history_indexing", "retry once the archiver has written summaries"),
            Self::Missing => {
                ("history_missing", "run `cretoai-backup check`, and recover what it names")
            }
            Self::Damaged => ("history_damaged", "recover it from an object version or a replica"),
            Self::Archived => ("history_archived", "restore it to a readable storage class"),
            Self::Encrypted => ("history_encrypted", "add its key to CRETO_BACKUP_OLD_KEYS"),
            Self::Forked => ("history_forked", "keep the bucket, and run `cretoai-backup verify`"),
            Self::Gap => ("history_gap", "check the archiver, and prune only archived records"),
        }
    }

    /// Returns the fault that has this error code, if any.
    #[must_use]
    pub fn of(code: &str) -> Option<Self> {
        use HistoryFault::{
            Archived, Damaged, Encrypted, Forked, Gap, Indexing, Missing, Unavailable,
        };
        let all = [Unavailable, Indexing, Missing, Damaged, Archived, Encrypted, Forked, Gap];
        all.into_iter().find(|fault| fault.code_and_fix().0 == code)
    }

    /// Returns the 503 that reports this fault.
    pub fn error(self, detail: impl Into<String>) -> ApiError {
        let (code, fix) = self.code_and_fix();
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, detail).fix(fix).retry_after_ms(5_000)
    }
}

/// Returns true if a stream must end with this error, instead of waiting for it to pass. That holds
/// for records that are gone (410), and for every history fault but `Unavailable`.
pub(crate) fn ends_stream(error: &ApiError) -> bool {
    error.status() == StatusCode::GONE
        || HistoryFault::of(error.code()).is_some_and(|fault| fault != HistoryFault::Unavailable)
}
