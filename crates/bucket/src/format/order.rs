//! The stored form of an erasure order, and its name.

use cretoai_erasure::RecordedOrder;
use cretoai_types::{Hash, encode};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The largest size of a payload, and so of an order.
const MAX_BYTES: u64 = 1 << 20;

/// The chain that recorded an order, and the order. Its Borsh encoding is stored.
pub(crate) type ChainOrder = (Hash, RecordedOrder);

/// The name of an order under any key: `SEQUENCE-LAST-CHAIN-BYTES-HASH`. It says where to find the
/// order again, and which records it may hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct OrderName {
    /// The sequence of the record that has the order.
    pub sequence: u64,
    /// The last record that it applies to.
    pub last: u64,
    /// The chain that recorded it.
    pub chain_id: Hash,
    /// The size of the order's encoding.
    pub(crate) bytes: u64,
    /// The hash of that encoding.
    pub(crate) hash: Hash,
}

impl OrderName {
    pub(crate) fn of(stored @ (chain_id, recorded): &ChainOrder) -> Self {
        let spans = recorded.order.targets.iter().flat_map(|target| &target.spans);
        let content = encode(stored);
        Self {
            sequence: recorded.sequence,
            last: spans.map(|span| span.last.0).fold(0, u64::max),
            chain_id: *chain_id,
            bytes: content.len() as u64,
            hash: Hash::of_bytes(&content),
        }
    }

    /// Parses a name, and accepts only the spelling that `Display` writes.
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let name = Self {
            sequence: parts.next()?.parse().ok()?,
            last: parts.next()?.parse().ok()?,
            chain_id: parts.next()?.parse().ok()?,
            bytes: parts.next()?.parse().ok()?,
            hash: parts.next()?.parse().ok()?,
        };
        (name.bytes <= MAX_BYTES && name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for OrderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sequence, last, chain_id, bytes, hash } = self;
        write!(f, "{sequence}-{last}-{chain_id}-{bytes}-{hash}")
    }
}

impl From<OrderName> for String {
    fn from(name: OrderName) -> Self {
        name.to_string()
    }
}

impl FromStr for OrderName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| format!("{text:?} is not the name of an erasure order"))
    }
}

impl TryFrom<String> for OrderName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}
