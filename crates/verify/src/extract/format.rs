//! The file format: magic bytes, a version, and frames with a length prefix.
//!
//! ```text
//! scope, receipt, older geneses,
//! { record head, { leaf and content } for each outcome } for each record
//! ```
//!
//! Version 2 announces erased rows, so that older verifiers refuse the file by its version. This
//! verifier goes by the rows alone: an order can arrive after a download's header was sent.

use super::erased::Erasure;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Epoch, Genesis, Hash, Outcome, OutcomeLeaf, Payload, Proposal, Receipt, Record, TaggedHasher,
    Topic, encode, merkle_root,
};
use jiff::Timestamp;
use std::io::{self, Write};

/// The first bytes of an extract.
pub const EXTRACT_MAGIC: &[u8] = b"creto extract";
pub(super) const VERSION: u8 = 1;
pub(super) const ERASED_VERSION: u8 = 2;

/// The magic bytes and the version of an extract with or without erased rows.
#[must_use]
pub fn preamble(has_erased: bool) -> Vec<u8> {
    [EXTRACT_MAGIC, &[if has_erased { ERASED_VERSION } else { VERSION }]].concat()
}

/// What follows a leaf. The first two variants encode as an optional [`Content`].
#[derive(BorshSerialize, BorshDeserialize)]
pub(super) enum Body {
    Absent,
    Content(Content),
    Erased(Erasure),
}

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

    /// Returns the frame of an outcome in a record of this time. `load` supplies the payload if the
    /// scope selects it.
    ///
    /// # Errors
    /// `load` failed.
    pub fn leaf_frame<E>(
        &self,
        leaf: &OutcomeLeaf,
        time_ms: u64,
        load: impl FnOnce() -> Result<Payload, E>,
    ) -> Result<Vec<u8>, E> {
        let payload = self.selects(leaf, time_ms).then(load).transpose()?;
        Ok(frame(&(leaf, payload.map(Content::from))))
    }

    /// As [`Self::leaf_frame`], for a hidden payload. Outside the scope the two frames are equal.
    #[must_use]
    pub fn erased_frame(&self, leaf: &OutcomeLeaf, time_ms: u64, erasure: Erasure) -> Vec<u8> {
        let body = if self.selects(leaf, time_ms) { Body::Erased(erasure) } else { Body::Absent };
        frame(&(leaf, body))
    }

    /// Detects damage that would turn the scope into another true one. It authenticates nothing.
    pub(super) fn checksum(&self) -> Hash {
        TaggedHasher::new("creto extract v1").with(self).finish()
    }
}

/// Parses an end of a period with [`crate::time::parse_at`] and the local clock.
///
/// # Errors
/// A sentence that names the accepted forms.
pub fn parse_time(text: &str) -> Result<u64, String> {
    crate::time::parse_at(text, Timestamp::now().as_millisecond().unsigned_abs())
}

/// The scope and the receipt of an extract, unverified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The topic and the period.
    pub scope: Scope,
    /// The receipt from the last record.
    pub receipt: Receipt,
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

impl RecordHead {
    /// Returns the head of a record that has `leaves` outcomes.
    #[must_use]
    pub fn new(epoch: Epoch, record: &Record, leaves: u32) -> Self {
        let (proposal, vertices) = (record.proposal.clone(), merkle_root(&record.vertices));
        Self { epoch, proposal, vertices, leaves }
    }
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

impl From<Payload> for Content {
    fn from(Payload { key, valid_until_ms, data, .. }: Payload) -> Self {
        Self { key, valid_until_ms, data }
    }
}

/// Writes everything that precedes the first record. `older` are the geneses of the chains that the
/// receipt's chain continues, newest first.
///
/// # Errors
/// The writer's.
pub fn write_header(
    out: &mut impl Write,
    scope: &Scope,
    receipt: &Receipt,
    older: &[&Genesis],
) -> io::Result<()> {
    write_header_with(out, scope, receipt, older, false)
}

/// As [`write_header`]. `has_erased` is whether an erased row will follow.
///
/// # Errors
/// The writer's.
pub fn write_header_with(
    out: &mut impl Write,
    scope: &Scope,
    receipt: &Receipt,
    older: &[&Genesis],
    has_erased: bool,
) -> io::Result<()> {
    out.write_all(&preamble(has_erased))?;
    out.write_all(&frame(&(scope, scope.checksum())))?;
    // Borsh prefixes a vector of bytes with its length, which makes it a frame.
    receipt.encode().serialize(out)?;
    out.write_all(&frame(&older))
}

/// The frame of a [`RecordHead`], or of a pair of an [`OutcomeLeaf`] and an optional [`Content`].
#[must_use]
pub fn frame(value: &impl BorshSerialize) -> Vec<u8> {
    encode(&encode(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_or_rfc_3339_and_round_up() {
        let midnight = 1_772_323_200_000;
        assert_eq!(parse_time("2026-03-01"), Ok(midnight));
        assert_eq!(parse_time(" 2026-03-01 01:00:00+01:00\n"), Ok(midnight));
        assert_eq!(parse_time("2026-03-01T00:00:00.0001Z"), Ok(midnight + 1));
        for wrong in ["2026-03-01T25:00:00", "2026-02-30", "01.03.2026", "1969-12-31", ""] {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
    }
}
