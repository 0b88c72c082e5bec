//! The positions that an order applies to.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};

/// The most spans in an order. With ten signatures it then still fits into a payload.
pub const MAX_SPANS: usize = 3_000;
/// The most topics in an order.
pub const MAX_TOPICS: usize = 64;

/// The sequence of a record, and the index of a payload in it.
pub type Position = (u64, u32);

/// Numbers the positions in their order.
pub(crate) const fn number((sequence, index): Position) -> u128 {
    (sequence as u128) << 32 | index as u128
}

/// An inclusive range of positions. Its text is `12-3..14-0`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Span {
    /// The first position.
    pub first: Position,
    /// The last position.
    pub last: Position,
}

impl From<Span> for String {
    fn from(Span { first, last }: Span) -> Self {
        format!("{}-{}..{}-{}", first.0, first.1, last.0, last.1)
    }
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let position = |text: &str| {
            let (sequence, index) = text.split_once('-')?;
            Some((sequence.parse().ok()?, index.parse().ok()?))
        };
        text.split_once("..")
            .and_then(|(first, last)| Some(Self { first: position(first)?, last: position(last)? }))
            .ok_or_else(|| format!("{text:?} is not a span, such as 12-3..14-0"))
    }
}

/// The payloads of one topic in some spans. Payloads of other topics there are not affected.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
)]
pub struct Target {
    /// The topic.
    pub topic: String,
    /// The spans.
    pub spans: Vec<Span>,
}

impl Target {
    /// Returns the target of these ascending positions. Adjacent ones share a span.
    pub fn new(topic: impl Into<String>, positions: impl IntoIterator<Item = Position>) -> Self {
        let mut spans: Vec<Span> = Vec::new();
        for at in positions {
            match spans.last_mut() {
                Some(Span { last, .. }) if (last.0, last.1.saturating_add(1)) == at => *last = at,
                _ => spans.push(Span { first: at, last: at }),
            }
        }
        Self { topic: topic.into(), spans }
    }
}
