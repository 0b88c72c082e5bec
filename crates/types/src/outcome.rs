//! The outcomes of the payloads that a decision ordered, in the form to which the chain hash
//! commits. Outcomes follow from the chain alone, so they are equal on all honest nodes.

use crate::{
    hash::{Hash, Tag},
    ids::Sequence,
    merkle::merkle_root,
    topic::Topic,
    vertex::CheckedVertex,
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::sync::LazyLock;

/// The outcome of a payload that a decision ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Outcome {
    /// The payload took effect in this decision.
    Executed,
    /// The payload took effect in an earlier decision.
    Duplicate {
        /// The sequence of the earlier decision.
        executed_at: Sequence,
    },
    /// The decision's time is after the payload's `valid_until`, so it can no longer take effect.
    /// This is about one copy: another copy may have executed in an earlier decision.
    Expired,
    /// The payload's `valid_until` is more than [`crate::VALIDITY_WINDOW_MS`] after the
    /// decision's time.
    /// This is not final: the payload may be ordered again.
    Early,
    /// The lane has used up its share of the executed payloads that are remembered. This is not
    /// final: this lane may order the payload again later, or another lane may.
    Crowded,
}

impl Outcome {
    /// Whether no later decision can change the outcome. The first such outcome of a payload is
    /// its result. A receipt does not show that its copy was the first, so readers of receipts use
    /// [`Receipt::is_final`](crate::Receipt::is_final).
    #[must_use]
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Early | Self::Crowded)
    }
}

/// The leaf for one payload in the tree whose root is
/// [`Record::outcomes`](crate::Record::outcomes).
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct OutcomeLeaf {
    /// The payload's position among all that the sequence ordered, from 0.
    pub index: u32,
    /// The payload's topic.
    pub topic: Option<Topic>,
    /// The payload's id.
    pub payload: Hash,
    /// The payload's outcome.
    pub outcome: Outcome,
}

static LEAF: LazyLock<Tag> = LazyLock::new(|| Tag::new("creto outcome v1"));

impl OutcomeLeaf {
    /// The hash of the leaf.
    #[must_use]
    pub fn hash(&self) -> Hash {
        LEAF.hasher().with(self).finish()
    }
}

/// The leaves of a record: the payloads of each vertex with their outcomes, in the order of
/// execution.
pub fn outcome_leaves<'v>(
    vertices: impl IntoIterator<Item = (&'v CheckedVertex, &'v [Outcome])>,
) -> Vec<OutcomeLeaf> {
    let payloads =
        vertices.into_iter().flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes));
    (0..)
        .zip(payloads)
        .map(|(index, ((payload, content), outcome))| OutcomeLeaf {
            index,
            topic: content.topic.clone(),
            payload,
            outcome: *outcome,
        })
        .collect()
}

/// The root of the tree over a record's leaves.
#[must_use]
pub fn outcomes_root(leaves: &[OutcomeLeaf]) -> Hash {
    merkle_root(&LEAF.hash_all(leaves.iter()))
}

/// The numbers that stand for outcomes other than duplicates, which have the numbers above them.
const PACKED: [Outcome; 4] =
    [Outcome::Executed, Outcome::Expired, Outcome::Early, Outcome::Crowded];

/// The outcomes of a sequence in one byte each, or a few for a duplicate: its distance to the
/// decision that executed it. Those of the largest decision fit one frame.
#[must_use]
pub fn pack_outcomes<'o>(
    sequence: Sequence,
    outcomes: impl IntoIterator<Item = &'o Outcome>,
) -> Vec<u8> {
    let mut packed = Vec::new();
    for outcome in outcomes {
        let known = (0..).zip(PACKED).find(|(_, known)| known == outcome);
        let mut number = match (known, outcome) {
            (None, Outcome::Duplicate { executed_at }) => {
                (PACKED.len() as u64).saturating_add(sequence.0.saturating_sub(executed_at.0))
            }
            (known, _) => known.map_or(0, |(number, _)| number),
        };
        // Seven bits in a byte, the lowest first.
        while number >= 0x80 {
            packed.push(number as u8 | 0x80);
            number >>= 7;
        }
        packed.push(number as u8);
    }
    packed
}

/// Reads `count` outcomes of a sequence from all of `packed`, or nothing if these are others.
#[must_use]
pub fn unpack_outcomes(sequence: Sequence, packed: &[u8], count: usize) -> Option<Vec<Outcome>> {
    let mut bytes = packed.iter();
    let mut outcomes = Vec::with_capacity(count.min(packed.len()));
    for _ in 0..count {
        let (mut number, mut shift) = (0_u64, 0);
        loop {
            let byte = *bytes.next()?;
            number |= u64::from(byte & 0x7F).checked_shl(shift)?;
            shift += 7;
            if byte < 0x80 {
                break;
            }
        }
        outcomes.push(match usize::try_from(number).ok().and_then(|nth| PACKED.get(nth)) {
            Some(outcome) => *outcome,
            None => {
                let distance = number - PACKED.len() as u64;
                Outcome::Duplicate { executed_at: Sequence(sequence.0.checked_sub(distance)?) }
            }
        });
    }
    bytes.next().is_none().then_some(outcomes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_outcomes_read_back_and_nothing_else_does() {
        let at = |sequence| Outcome::Duplicate { executed_at: Sequence(sequence) };
        let outcomes = [PACKED.as_slice(), &[at(1_000), at(999), at(876), at(0)]].concat();
        let packed = pack_outcomes(Sequence(1_000), &outcomes);
        assert_eq!(packed.len(), 4 + 1 + 1 + 2 + 2);
        let unpack = |packed: &[u8], count| unpack_outcomes(Sequence(1_000), packed, count);
        assert_eq!(unpack(&packed, outcomes.len()), Some(outcomes.clone()));
        assert_eq!(unpack(&packed, outcomes.len() - 1), None, "left over");
        assert_eq!(unpack(&packed, usize::MAX), None, "too few");
        assert_eq!(unpack(&[0xFF; 12], 1), None, "a number without an end");
        assert_eq!(unpack(&[0xFF, 0x7F], 1), None, "before the first sequence");
    }
}
