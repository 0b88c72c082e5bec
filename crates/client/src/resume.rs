//! The place at which a reader goes on after the ledger was restored from a backup.

use crate::Answer;
use hyper::{HeaderMap, StatusCode, header::HeaderName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The header that names the chain of the positions in a response.
pub const CHAIN_HEADER: HeaderName = HeaderName::from_static("x-creto-chain");

/// The member `resume` of the refusal `chain_restored`. It displays as a warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResumePoint {
    /// The ID of the restored chain.
    pub chain: String,
    /// The first record that the restore has not taken from the reader's chain.
    pub from: u64,
}

impl ResumePoint {
    /// Creates a point from the new chain and its first record.
    #[must_use]
    pub const fn new(chain: String, from: u64) -> Self {
        Self { chain, from }
    }

    /// Returns the point that a response names, if it refuses a position from before a restore.
    pub(crate) fn of(response: &Answer) -> Option<Self> {
        #[derive(Deserialize)]
        struct Refusal {
            resume: ResumePoint,
        }
        (response.status == StatusCode::CONFLICT).then_some(())?;
        serde_json::from_slice(&response.body).ok().map(|refusal: Refusal| refusal.resume)
    }
}

impl fmt::Display for ResumePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the ledger was restored; resuming at record {} of chain {}. What was read from that \
             record on is gone, or comes again under other IDs",
            self.from, self.chain
        )
    }
}

/// Returns the chain that a response names.
pub(crate) fn chain_of(headers: &HeaderMap) -> Option<&str> {
    headers.get(CHAIN_HEADER)?.to_str().ok()
}
