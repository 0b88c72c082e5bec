//! Describes the ranges of records that the bucket must hold, but cannot supply.

use super::{Cause, Span};
use crate::format::key::OLD_KEYS;
use serde::Serialize;
use std::fmt;

/// Consecutive records that cannot be read for one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Hole {
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The reason why the records cannot be read.
    #[serde(flatten)]
    pub cause: Cause,
    /// The path of the first object concerned, if any backup names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// Whether an administrator has accepted the loss.
    pub accepted: bool,
}

impl Hole {
    /// Returns the holes in consecutive spans. Neighbours form one hole if they have the same
    /// fault, and are either both accepted or both not.
    pub(super) fn among(spans: &[Span]) -> Vec<Self> {
        let state = |span: &Span| (span.fault, span.is_accepted);
        let runs = spans.chunk_by(|one, next| state(one) == state(next));
        let holes = runs.filter_map(|run| {
            let oldest = run.first()?;
            let newest = run.last()?;
            Some(Self {
                first: oldest.first,
                last: newest.last,
                cause: oldest.fault?,
                object: oldest.path().map(String::from),
                accepted: oldest.is_accepted,
            })
        });
        holes.collect()
    }
}

/// States the range, the cause and the next step. Status messages are truncated, so the object's
/// long path is left to `cretoai-backup repair`.
impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, .. } = *self;
        let next = last.saturating_add(1);
        match self.cause {
            Cause::NoBackup if first == 1 => write!(
                f,
                "no backup here has records 1 to {last}; keep any earlier destination until \
                 the archiver or `cretoai-backup copy` has brought them, or run \
                 `cretoai-backup repair`"
            ),
            Cause::NoBackup => write!(
                f,
                "no backup has the records between sequences {} and {next}; run \
                 `cretoai-backup repair`, or copy them from an earlier destination",
                first - 1
            ),
            Cause::Missing => write!(
                f,
                "an object with records {first} to {last} is missing; run `cretoai-backup repair`"
            ),
            Cause::Unreadable => write!(
                f,
                "an object with records {first} to {last} is damaged, keeps failing or is in an \
                 archive storage class; run `cretoai-backup repair`"
            ),
            Cause::Encrypted(key) => write!(
                f,
                "records before {next} are encrypted with key {key}, from {first} on; add it to \
                 {OLD_KEYS}"
            ),
        }
    }
}
