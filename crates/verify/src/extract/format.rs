//! The file format: magic bytes, a version, and frames with a length prefix.
//!
//! ```text
//! scope, receipt, { record head, { leaf and content } for each outcome } for each record
//! ```

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Epoch, Hash, Outcome, OutcomeLeaf, Proposal, Receipt, TaggedHasher, Topic, encode,
};
use std::io::{self, Write};

/// The first bytes of an extract.
pub const EXTRACT_MAGIC: &[u8] = b"creto extract";
pub(super) const VERSION: u8 = 1;

/// The topic and the period that an extract claims to cover.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Scope {
    /// The topic.
    pub topic: Topic,
    /// The start of the period in Unix milliseconds, inclusive.
    pub since_ms: u64,
    /// The end of the period, exclusive. Without one, the extract ends with its last record.
    pub until_ms: Option<u64>,
}

impl Scope {
    /// Whether an extract must hold the payload of this outcome, in a record of this time.
    #[must_use]
    pub fn selects(&self, leaf: &OutcomeLeaf, time_ms: u64) -> bool {
        leaf.outcome == Outcome::Executed
            && leaf.topic.as_ref() == Some(&self.topic)
            && self.since_ms <= time_ms
            && self.until_ms.is_none_or(|until| time_ms < until)
    }

    /// Detects damage that would turn the scope into another true one. It authenticates nothing.
    pub(super) fn checksum(&self) -> Hash {
        TaggedHasher::new("creto extract v1").with(self).finish()
    }
}

/// A record without its outcomes, which follow in one frame each.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct RecordHead {
    /// The epoch that decided the record.
    pub epoch: Epoch,
    /// The proposal, which has the sequence, the previous chain hash and the time.
    pub proposal: Proposal,
    /// The Merkle root of the record's vertex ids.
    pub vertices: Hash,
    /// The number of outcomes.
    pub leaves: u32,
}

/// The fields of a payload that its leaf lacks.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Content {
    /// The idempotency key.
    pub key: [u8; 16],
    /// The end of the validity, in Unix milliseconds.
    pub valid_until_ms: u64,
    /// The data.
    pub data: Vec<u8>,
}

/// Writes everything that precedes the first record.
///
/// # Errors
/// The writer's.
pub fn write_header(out: &mut impl Write, scope: &Scope, receipt: &Receipt) -> io::Result<()> {
    out.write_all(EXTRACT_MAGIC)?;
    out.write_all(&[VERSION])?;
    write_frame(out, &(scope, scope.checksum()))?;
    // Borsh prefixes a vector of bytes with its length, which makes it a frame.
    receipt.encode().serialize(out)
}

/// Writes a [`RecordHead`], or a pair of an [`OutcomeLeaf`] and an optional [`Content`].
///
/// # Errors
/// The writer's.
pub fn write_frame(out: &mut impl Write, value: &impl BorshSerialize) -> io::Result<()> {
    encode(value).serialize(out)
}
