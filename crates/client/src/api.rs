//! The JSON of port 8080: nodes and gateways write it, clients read it.
//!
//! The objects that port 9000 shares, a node's status and a problem, are in `cretoai_control::api`.

use cretoai_control::api::{decode_base64, encode_base64};
use cretoai_types::{Hash, NodeId, Outcome, Payload, Sequence, Tip, Topic};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub use cretoai_control::api::{NodeStatus, Problem};

/// The place that a decision gave to a payload, and the payload's outcome there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The decision's sequence.
    pub sequence: Sequence,
    /// The payload's position in that decision, from 0.
    pub index: u32,
    /// The chain hash of that decision.
    pub chain_hash: Hash,
    /// The decision's time, Unix milliseconds.
    pub time_ms: u64,
    /// The payload's outcome.
    pub outcome: Outcome,
}

/// Whether a payload executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Finality {
    /// The payload executed.
    Final,
    /// The payload may still execute.
    Pending,
}

/// The word for an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum OutcomeWord {
    /// The payload took effect.
    Executed,
    /// The payload had taken effect before.
    Duplicate,
    /// The payload was ordered too late and never takes effect.
    Expired,
    /// The payload was ordered too early and may be ordered again.
    Early,
    /// The payload's lane was full; it is ordered again.
    Crowded,
}

impl OutcomeWord {
    /// The word in JSON and in headers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Executed => "executed",
            Self::Duplicate => "duplicate",
            Self::Expired => "expired",
            Self::Early => "early",
            Self::Crowded => "crowded",
        }
    }

    /// The outcome; a duplicate also needs the sequence that executed it.
    #[must_use]
    pub fn outcome(self, executed_at: Option<u64>) -> Option<Outcome> {
        Some(match self {
            Self::Executed => Outcome::Executed,
            Self::Duplicate => Outcome::Duplicate { executed_at: Sequence(executed_at?) },
            Self::Expired => Outcome::Expired,
            Self::Early => Outcome::Early,
            Self::Crowded => Outcome::Crowded,
        })
    }
}

impl From<Outcome> for OutcomeWord {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Executed => Self::Executed,
            Outcome::Duplicate { .. } => Self::Duplicate,
            Outcome::Expired => Self::Expired,
            Outcome::Early => Self::Early,
            Outcome::Crowded => Self::Crowded,
        }
    }
}

/// The sequence that executed a duplicate.
#[must_use]
pub const fn executed_at(outcome: Outcome) -> Option<u64> {
    match outcome {
        Outcome::Duplicate { executed_at } => Some(executed_at.0),
        _ => None,
    }
}

/// The state of a payload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PayloadStatus {
    /// The payload's id, 64 hexadecimal digits.
    pub id: String,
    /// `final` if the payload executed, `pending` if it may still execute.
    pub status: Finality,
    /// `executed`; `duplicate` for a repeated submission of an executed payload; `crowded` for a
    /// pending payload whose lane was full, and which is ordered again.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub outcome: Option<OutcomeWord>,
    /// The decision that ordered it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sequence: Option<u64>,
    /// Its position in that decision, from 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub index: Option<u32>,
    /// The chain hash of that decision, 64 hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub chain_hash: Option<String>,
    /// The time of that decision, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time_ms: Option<u64>,
    /// For a duplicate, the sequence that executed it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub executed_at: Option<u64>,
    /// The time from the arrival of a submission to its outcome, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub latency_ms: Option<f64>,
    /// The key that is part of the id, 32 hexadecimal digits. A key that was submitted in another
    /// form is shown in this one, and a retry may send either.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub idempotency_key: Option<String>,
    /// The end of the payload's validity, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub valid_until: Option<u64>,
    /// Its topic, when it was looked up.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic: Option<String>,
    /// The payload in Base64, when it was looked up.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub data: Option<String>,
}

impl PayloadStatus {
    /// A payload that was accepted and is not ordered yet.
    #[must_use]
    pub fn pending(id: &Hash) -> Self {
        Self {
            id: id.to_string(),
            status: Finality::Pending,
            outcome: None,
            sequence: None,
            index: None,
            chain_hash: None,
            time_ms: None,
            executed_at: None,
            latency_ms: None,
            idempotency_key: None,
            valid_until: None,
            topic: None,
            data: None,
        }
    }

    /// A payload that a decision ordered.
    #[must_use]
    pub fn ordered(id: &Hash, place: &Place) -> Self {
        Self {
            status: if place.outcome.is_final() { Finality::Final } else { Finality::Pending },
            outcome: Some(place.outcome.into()),
            sequence: Some(place.sequence.0),
            index: Some(place.index),
            chain_hash: Some(place.chain_hash.to_string()),
            time_ms: Some(place.time_ms),
            executed_at: executed_at(place.outcome),
            ..Self::pending(id)
        }
    }

    /// Adds the key and the time that a client repeats in every retry.
    #[must_use]
    pub fn named(mut self, key: [u8; 16], valid_until_ms: u64) -> Self {
        self.idempotency_key = Some(hex::encode(key));
        self.valid_until = Some(valid_until_ms);
        self
    }

    /// Adds the time from the submission to the outcome.
    #[must_use]
    pub fn after(mut self, latency: Duration) -> Self {
        self.latency_ms = Some((latency.as_secs_f64() * 1e6).round() / 1e3);
        self
    }

    /// Adds all fields of the payload.
    #[must_use]
    pub fn with(self, payload: &Payload) -> Self {
        let mut status = self.named(payload.key, payload.valid_until_ms);
        status.topic = payload.topic.as_ref().map(|topic| topic.as_str().to_owned());
        status.data = Some(encode_base64(&payload.data));
        status
    }

    /// Whether the payload executed, here or by an earlier submission.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.status == Finality::Final
    }

    /// Its place, if it was ordered.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        Some(Place {
            sequence: Sequence(self.sequence?),
            index: self.index?,
            chain_hash: self.chain_hash.as_ref()?.parse().ok()?,
            time_ms: self.time_ms?,
            outcome: self.outcome?.outcome(self.executed_at)?,
        })
    }

    /// The payload, if all of it is here.
    #[must_use]
    pub fn payload(&self) -> Option<Payload> {
        let topic = match &self.topic {
            Some(topic) => Some(Topic::new(topic.as_str()).ok()?),
            None => None,
        };
        Some(Payload {
            key: hex::decode(self.idempotency_key.as_ref()?).ok()?.try_into().ok()?,
            valid_until_ms: self.valid_until?,
            topic,
            data: decode_base64(self.data.as_ref()?)?,
        })
    }
}

/// Several payloads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"payloads": [{"data": "aGVsbG8="}]})))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Batch {
    /// 1 to 256 payloads.
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 256))]
    pub payloads: Vec<BatchedPayload>,
}

/// A payload as JSON, alone or in a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"data": "aGVsbG8="})))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BatchedPayload {
    /// Its bytes in Base64.
    pub data: String,
    /// The topic under which it is filed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic: Option<String>,
    /// The same as the header `Idempotency-Key`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub idempotency_key: Option<String>,
    /// The same as the header `Valid-Until`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub valid_until: Option<u64>,
}

/// The results of a batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct BatchAnswers {
    /// One for each payload, in the order of the request.
    pub answers: Vec<BatchAnswer>,
}

/// The result for one payload of a batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct BatchAnswer {
    /// The status code that a request with this payload alone would have got.
    pub status: u16,
    /// The payload's state, if it was accepted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub payload: Option<PayloadStatus>,
    /// The reason, if it was refused.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub problem: Option<Problem>,
}

/// A decision, with the payloads that it ordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RecordView {
    /// The decision's sequence.
    pub sequence: u64,
    /// Its epoch.
    pub epoch: u64,
    /// Its chain hash, 64 hexadecimal digits.
    pub chain_hash: String,
    /// Its time, Unix milliseconds.
    pub time_ms: u64,
    /// The height that it reached in the lane of each member, in order of the members' ids.
    #[serde(default)]
    pub lanes: Vec<u64>,
    /// Its payloads, in order.
    pub payloads: Vec<OrderedPayload>,
}

/// A payload as a decision ordered it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct OrderedPayload {
    /// Its position in the decision, from 0.
    pub index: u32,
    /// Its id, under which it can be looked up.
    pub id: String,
    /// Its topic.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic: Option<String>,
    /// `executed`, or the reason why it did not execute: `duplicate`, `expired`, `early` or
    /// `crowded`.
    pub outcome: OutcomeWord,
    /// For a duplicate, the sequence that executed it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub executed_at: Option<u64>,
}

impl RecordView {
    /// The place of one of its payloads.
    #[must_use]
    pub fn place(&self, payload: &OrderedPayload) -> Option<Place> {
        Some(Place {
            sequence: Sequence(self.sequence),
            index: payload.index,
            chain_hash: self.chain_hash.parse().ok()?,
            time_ms: self.time_ms,
            outcome: payload.outcome.outcome(payload.executed_at)?,
        })
    }
}

/// A page of records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RecordPage {
    /// The records in order. Only a topic leaves gaps.
    pub records: Vec<RecordView>,
    /// The first sequence after this page. It may not be decided yet.
    pub next: u64,
    /// The newest sequence, if the page begins after the next decision.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub newest: Option<u64>,
}

/// A vertex that a decision ordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct VertexView {
    /// The id of its author, whose lane it is in.
    pub author: u32,
    /// Its height there.
    pub height: u64,
    /// Its id, 64 hexadecimal digits.
    pub id: String,
    /// The sequence that ordered it.
    pub sequence: u64,
    /// The time of sealing as its author claims it, Unix milliseconds.
    pub timestamp_ms: u64,
    /// Its payloads, in order, with their positions in the decision.
    pub payloads: Vec<OrderedPayload>,
    /// The author's previous vertex. Absent at height 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<VertexLink>,
    /// The newest vertices of other lanes that the author held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Vec<VertexLink>>,
}

/// A reference to a vertex, which is served at `/v1/vertices/{author}/{height}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VertexLink {
    /// The id of the validator in whose lane the vertex is.
    pub author: u32,
    /// The vertex's height in that lane.
    pub height: u64,
    /// The vertex's hash, 64 hexadecimal digits.
    pub id: String,
}

impl VertexLink {
    /// Returns a link to the given vertex of a lane, or `None` at height 0, where there is no
    /// vertex.
    #[must_use]
    pub fn to(author: NodeId, Tip { height, id }: Tip) -> Option<Self> {
        (height.0 > 0).then(|| Self { author: author.0, height: height.0, id: id.to_string() })
    }
}

/// The validators of an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ValidatorList {
    /// The epoch.
    pub epoch: u64,
    /// Its validators, in order of their ids.
    pub validators: Vec<ValidatorView>,
}

/// A validator of an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ValidatorView {
    /// Its id, which is also the number of its lane.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// BLAKE3 of its public key, 64 hexadecimal digits.
    pub key_fingerprint: String,
}

/// A page of the evidence that counted against validators, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EvidenceList {
    /// The chain id, 64 hex digits.
    pub chain_id: String,
    /// The number of pieces of evidence in all.
    pub total: u64,
    /// At most 64 pieces.
    pub items: Vec<EvidenceItem>,
    /// The number for the next `from`, if there are more.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<u64>,
}

/// One proof that a validator broke a rule. It verifies without anything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EvidenceItem {
    /// The chain id, 64 hex digits.
    pub chain_id: String,
    /// The number among all evidence that counted, from 0. It is equal on all nodes.
    pub number: u64,
    /// The sequence whose execution counted it.
    pub sequence: u64,
    /// The epoch of the offence.
    pub epoch: u64,
    /// The validator that committed the offence.
    pub accused: Accused,
    /// The kind of offence, a fixed word.
    pub kind: String,
    /// The view of conflicting votes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub view: Option<u64>,
    /// The sequence of conflicting votes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub voted_sequence: Option<u64>,
    /// The height of conflicting vertices.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub height: Option<u64>,
    /// The two signed objects: base64 of the canonical encoding of `Evidence`.
    pub evidence: String,
}

/// A validator as it was in the epoch of an offence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Accused {
    /// The validator's id.
    pub id: u32,
    /// The validator's name.
    pub name: String,
    /// The validator's ML-DSA-87 public key, hexadecimal.
    pub key: String,
}
