//! The format of an order, and the rules by which it is valid.

use crate::{
    PROTECTED_TOPICS,
    target::{MAX_SPANS, MAX_TOPICS, Target},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    AdminSignatures, Hash, ORDER_VALID_MS, PROTOCOL_3, TaggedHasher, TooFewAdmins, Topic,
    Validators, Verifier, decode, encode, quoted, signing_message,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The start of an order's payload: a name and the version of the format.
const MAGIC: &[u8] = b"creto erasure\x01";
/// The names of the reasons, by their codes.
pub const REASONS: [&str; 5] = ["other", "secret", "personal-data", "wrong-import", "legal"];
/// How far an order's time may be ahead of its record's.
pub const CLOCK_SKEW_MS: u64 = 60_000;

/// What an order does. Of two orders with the same time, the greater verb wins.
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
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Serve the content again.
    Show,
    /// Withhold the content.
    Hide,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Show => "show",
            Self::Hide => "hide",
        })
    }
}

/// The reason that the admins claim. It is a code, because free text could repeat the content.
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
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// None of the others.
    Other,
    /// A password, key or token.
    Secret,
    /// Data about a person.
    PersonalData,
    /// Events that do not belong in the topic.
    WrongImport,
    /// A legal obligation.
    Legal,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REASONS[*self as usize])
    }
}

/// What the admins sign, together with the chain id.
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
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// The time of the order, Unix milliseconds. For each position, the latest order wins.
    pub time_ms: u64,
    /// What it does.
    pub verb: Verb,
    /// Why.
    pub reason: Reason,
    /// The payloads that it applies to.
    pub targets: Vec<Target>,
}

/// Writes the order as in `hide (secret) "audit" 12-3..14-0`.
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}) {}", self.verb, self.reason, self.describe_targets())
    }
}

/// Why an order has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOrder {
    /// The bytes are not an order of this version.
    #[error("it is not an erasure order of version 1")]
    Malformed,
    /// A release that ignores orders could still run the chain.
    #[error("hiding needs protocol version 3, and the chain runs version {0}")]
    Protocol(u32),
    /// It was signed for another chain.
    #[error("it is for chain {0}")]
    OtherChain(Hash),
    /// Its time is too far from that of its record.
    #[error("it is older than seven days, or dated in the future")]
    Time,
    /// It has no span, or too many.
    #[error("an order has 1 to {MAX_SPANS} spans in at most {MAX_TOPICS} topics")]
    Size,
    /// It names an invalid or protected topic.
    #[error("topic {0:?} cannot be hidden")]
    Topic(String),
    /// A span is reversed, or does not end before the order's record.
    #[error("span {0} is reversed, or reaches past the newest record")]
    Span(String),
    /// Too few admins signed it.
    #[error(transparent)]
    Signatures(#[from] TooFewAdmins),
}

impl Order {
    /// Returns the bytes that each admin signs.
    #[must_use]
    pub fn message(&self, chain_id: Hash) -> Vec<u8> {
        signing_message(TaggedHasher::new("creto erasure v1").with(&chain_id).with(self).finish())
    }

    /// Returns the targets as they were signed, as in `"audit" 1-0..1-3 4-0..4-0; "web" 2-1..2-1`.
    #[must_use]
    pub fn describe_targets(&self) -> String {
        let targets = self.targets.iter().map(|Target { topic, spans }| {
            let spans = spans.iter().map(|span| String::from(*span));
            [quoted(topic)].into_iter().chain(spans).collect::<Vec<_>>().join(" ")
        });
        targets.collect::<Vec<_>>().join("; ")
    }

    /// Checks the targets of an order in the record `sequence`.
    ///
    /// # Errors
    /// The first rule that they break.
    pub fn check_targets(targets: &[Target], sequence: u64) -> Result<(), InvalidOrder> {
        let mut spans = targets.iter().flat_map(|target| &target.spans);
        if targets.len() > MAX_TOPICS || !(1..=MAX_SPANS).contains(&spans.clone().count()) {
            return Err(InvalidOrder::Size);
        }
        for Target { topic, .. } in targets {
            if Topic::new(topic).is_err() || PROTECTED_TOPICS.contains(&topic.as_str()) {
                return Err(InvalidOrder::Topic(topic.clone()));
            }
        }
        let invalid = spans.find(|span| span.first > span.last || span.last.0 >= sequence);
        invalid.map_or(Ok(()), |span| Err(InvalidOrder::Span((*span).into())))
    }
}

/// An order as a payload holds it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedOrder {
    /// The chain in which it is valid.
    pub chain_id: Hash,
    /// The order.
    pub order: Order,
    /// The admins' signatures of [`Order::message`].
    pub signatures: AdminSignatures,
}

impl SignedOrder {
    /// Returns the data of its payload.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [MAGIC, &encode(self)].concat()
    }

    /// Reads the data of a payload without verifying it.
    #[must_use]
    pub fn decode(data: &[u8]) -> Option<Self> {
        decode(data.strip_prefix(MAGIC)?).ok()
    }
}

/// The record in which a payload of [`crate::TOPIC`] executed.
#[derive(Clone, Copy, Debug)]
pub struct OrderContext<'a> {
    /// The chain that decided the record.
    pub chain_id: Hash,
    /// The validators of the record's epoch.
    pub validators: &'a Validators,
    /// The sequence of the record.
    pub sequence: u64,
    /// The time of the record, Unix milliseconds.
    pub time_ms: u64,
}

impl OrderContext<'_> {
    /// Verifies the data of a payload. Callers pass only each lane's first executed payload of the
    /// topic in a record, which bounds the work that a Byzantine validator can cause.
    ///
    /// # Errors
    /// The payload has no effect.
    pub fn verify(
        &self,
        data: &[u8],
        verifier: &dyn Verifier,
    ) -> Result<RecordedOrder, InvalidOrder> {
        if self.validators.protocol < PROTOCOL_3 {
            return Err(InvalidOrder::Protocol(self.validators.protocol));
        }
        let signed = SignedOrder::decode(data);
        let SignedOrder { chain_id, order, signatures } = signed.ok_or(InvalidOrder::Malformed)?;
        if chain_id != self.chain_id {
            return Err(InvalidOrder::OtherChain(chain_id));
        }
        let window = self.time_ms.saturating_sub(ORDER_VALID_MS)
            ..=self.time_ms.saturating_add(CLOCK_SKEW_MS);
        if !window.contains(&order.time_ms) {
            return Err(InvalidOrder::Time);
        }
        Order::check_targets(&order.targets, self.sequence)?;
        self.validators.admins.verify(&order.message(chain_id), &signatures, verifier)?;
        Ok(RecordedOrder { sequence: self.sequence, recorded_ms: self.time_ms, order })
    }
}

/// A valid order, and the record that has it.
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
#[serde(rename_all = "camelCase")]
pub struct RecordedOrder {
    /// The sequence of the record.
    pub sequence: u64,
    /// The time of the record, Unix milliseconds.
    pub recorded_ms: u64,
    /// The order.
    #[serde(flatten)]
    pub order: Order,
}

/// The response at [`crate::PATH`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderList {
    /// The orders, by ascending sequence.
    pub orders: Vec<RecordedOrder>,
    /// Present if this node may have been backed up: the last sequence that a verified
    /// backup is known to have, or 0. Only the control port reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived: Option<u64>,
}
