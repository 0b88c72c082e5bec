//! Projects the size of an audit's bundle from the chain's pace.
//!
//! A monitor sees no payload, so the result is a lower bound: the hashes and signatures, which do
//! not compress.

use cretoai_verify::anchor::{Observation, Policy};

/// The length that an open period is taken to have.
const YEAR_MS: u64 = 365 * 86_400_000;
/// A shorter time says too little about the pace.
const MIN_OBSERVED_MS: u64 = 60_000;
/// The previous chain hash and the root of the vertices.
const RECORD_BYTES: u64 = 64;
/// A larger bundle is hard to hand over and to verify.
const LARGE_BYTES: u64 = 5_000_000_000;
const ED25519_BYTES: u64 = 64;
const ML_DSA_44_BYTES: u64 = 2_420;

pub(crate) struct Projection {
    length_ms: Option<u64>,
    topics: u64,
    cosignature_bytes: u64,
}

impl Projection {
    pub(crate) fn new(
        length_ms: Option<u64>,
        topics: usize,
        policy: Option<&Policy>,
        max_delay_ms: u64,
    ) -> Self {
        let witnesses = policy.into_iter().flat_map(Policy::witnesses);
        let each: u64 = witnesses
            .map(
                |witness| {
                    if witness.key.is_post_quantum() { ML_DSA_44_BYTES } else { ED25519_BYTES }
                },
            )
            .sum();
        // A bundle keeps one cosignature in two thirds of the delay, and the archiver one in 3 min.
        let rounds = length_ms.unwrap_or(YEAR_MS) / (max_delay_ms / 3 * 2).max(180_000);
        Self { length_ms, topics: topics as u64, cosignature_bytes: each.saturating_mul(rounds) }
    }

    /// The bytes at the pace between two polls.
    pub(crate) fn bytes(&self, first: Observation, last: Observation) -> Option<u64> {
        let observed_ms =
            last.seen_ms.checked_sub(first.seen_ms).filter(|ms| *ms >= MIN_OBSERVED_MS)?;
        let records = last.anchor.sequence.0.checked_sub(first.anchor.sequence.0)?;
        let records = u128::from(records) * u128::from(self.length_ms.unwrap_or(YEAR_MS))
            / u128::from(observed_ms);
        u64::try_from(records)
            .ok()?
            .checked_mul(RECORD_BYTES * self.topics)?
            .checked_add(self.cosignature_bytes)
    }

    /// Advice while the audit can still be arranged differently.
    pub(crate) fn warning(bytes: u64) -> Option<&'static str> {
        (bytes > LARGE_BYTES).then_some(
            "at this pace the bundle will exceed 5 GB; agree on shorter periods, or ask the owner \
             for a chain with only the audited topics",
        )
    }

    pub(crate) fn describe(&self, bytes: u64) -> String {
        let whose = if self.length_ms.is_some() { "the" } else { "a year's" };
        let units = [("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
        let (unit, size) =
            units.into_iter().find(|(_, size)| bytes >= 10 * size).unwrap_or(("bytes", 1));
        format!(
            "at this pace {whose} bundle will have at least {} {unit}, plus the audited events \
             and {} bytes for each event of any topic\n",
            bytes / size,
            32 * self.topics
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::{Hash, Sequence};
    use cretoai_verify::anchor::Anchor;

    #[test]
    fn year_at_three_records_a_second_gets_a_warning() {
        let seen = |sequence, seen_ms| {
            let anchor = Anchor::new(Hash::ZERO, Sequence(sequence), Hash::ZERO, seen_ms);
            Observation::new(0, seen_ms, anchor)
        };
        let year = Projection::new(None, 1, None, 900_000);
        for (records, warns) in [(120, false), (180, true)] {
            let bytes = year.bytes(seen(0, 0), seen(records, 60_000));
            assert_eq!(bytes.and_then(Projection::warning).is_some(), warns);
        }
    }
}
