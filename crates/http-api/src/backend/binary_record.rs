//! The compact encodings in which a gateway may request a node's server-sent stream of records.
//!
//! A record is one numbered block of the ledger. It lists the IDs of the payloads (clients'
//! submissions) that it ordered, each with its topic (a label) and its outcome (whether it was
//! stored). A gateway is the proxy that follows the streams of several nodes, and compares them,
//! because a single node may be faulty or lie (be *Byzantine*).
//!
//! The gateway names a form in `Accept`. A node that does not know that form sends JSON, as to any
//! other reader. The data of a binary event is a [`BinaryRecord`] in Borsh and Base64. A hash event
//! has the BLAKE3 hash of that text, so one node can send the payload IDs and the others confirm
//! them.

use axum::http::{HeaderMap, header::ACCEPT};
use base64::{Engine, engine::general_purpose::STANDARD};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_client::api::RecordView;
use cretoai_ledger::{Decided, ordered_payload};
use cretoai_types::{Hash, Outcome, OutcomeLeaf, Topic, decode, encode, read_list};
use std::io::{self, Write};

/// A record with fewer payloads is never replaced by its hash. That would save few bytes, and the
/// gateway would have to wait for the one node that sends the record.
const MIN_HASHED_PAYLOADS: usize = 128;
/// No record has as many payloads. The limit bounds the memory for the record of a Byzantine node.
const MAX_PAYLOADS: usize = 1 << 18;

/// A form of the stream other than JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamForm {
    /// Each record is binary.
    Binary,
    /// A large record is replaced by its hash.
    Hash,
}

impl StreamForm {
    /// Returns the name of the form, which is also the type of its server-sent events.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Hash => "hash",
        }
    }

    /// Returns the media type that requests this form in `Accept`.
    #[must_use]
    pub fn media_type(self) -> String {
        format!("text/event-stream;records={}", self.name())
    }

    /// Returns the form that `Accept` names exactly, or `None` if the stream is to be JSON.
    pub(crate) fn requested(headers: &HeaderMap) -> Option<Self> {
        let accepted = headers.get(ACCEPT)?;
        [Self::Binary, Self::Hash].into_iter().find(|form| *accepted == form.media_type())
    }

    /// Appends the server-sent event of a record to `events`.
    pub(crate) fn write_event(self, record: &BinaryRecord, events: &mut Vec<u8>) -> io::Result<()> {
        let text = STANDARD.encode(encode(record));
        let is_hashed = self == Self::Hash && record.payload_count() >= MIN_HASHED_PAYLOADS;
        let (form, data) = if is_hashed {
            (Self::Hash, Hash::of_bytes(text.as_bytes()).to_string())
        } else {
            (Self::Binary, text)
        };
        write!(events, "id: {}\nevent: {}\ndata: {data}\n\n", record.sequence, form.name())
    }
}

/// Consecutive payloads with the same topic and outcome.
#[derive(Debug, BorshSerialize, BorshDeserialize)]
struct Run {
    topic: Option<Topic>,
    outcome: Outcome,
    ids: Vec<Hash>,
}

/// A record with all its payloads.
#[derive(Debug, BorshSerialize, BorshDeserialize)]
pub struct BinaryRecord {
    /// The record's number in the ledger.
    sequence: u64,
    /// The number of the set of validators (voting nodes) that decided the record.
    epoch: u64,
    /// The running hash over all records up to this one.
    chain_hash: Hash,
    time_ms: u64,
    /// How far the record has ordered each validator's lane, which is its own chain of blocks.
    lanes: Vec<u64>,
    #[borsh(deserialize_with = "read_list::<MAX_PAYLOADS, _, _>")]
    runs: Vec<Run>,
}

/// Groups payloads into runs, so that a repeated topic and outcome are encoded only once.
fn runs_of(leaves: impl IntoIterator<Item = OutcomeLeaf>) -> Vec<Run> {
    let mut runs = Vec::<Run>::new();
    for OutcomeLeaf { topic, payload, outcome, .. } in leaves {
        match runs.last_mut() {
            Some(run) if run.topic == topic && run.outcome == outcome => run.ids.push(payload),
            _ => runs.push(Run { topic, outcome, ids: vec![payload] }),
        }
    }
    runs
}

impl From<Decided> for BinaryRecord {
    fn from(decided: Decided) -> Self {
        let Decided { sequence, epoch, chain_hash, time_ms, lanes, outcomes, .. } = decided;
        let runs = runs_of(outcomes);
        Self { sequence: sequence.0, epoch: epoch.0, chain_hash, time_ms, lanes, runs }
    }
}

impl BinaryRecord {
    /// Converts the JSON view of a record, which must list all payloads, because the binary form
    /// has no indexes and `parse` numbers them from 0. Returns `None` if it is malformed.
    pub(crate) fn of_view(view: RecordView) -> Option<Self> {
        let leaves = view.payloads.iter().map(|payload| {
            Some(OutcomeLeaf {
                index: payload.index,
                topic: payload.topic.as_deref().map(Topic::new).transpose().ok()?,
                payload: payload.id.parse().ok()?,
                outcome: payload.outcome.outcome(payload.executed_at)?,
            })
        });
        let runs = runs_of(leaves.collect::<Option<Vec<_>>>()?);

        let RecordView { sequence, epoch, chain_hash, time_ms, lanes, .. } = view;
        Some(Self { sequence, epoch, chain_hash: chain_hash.parse().ok()?, time_ms, lanes, runs })
    }

    fn payload_count(&self) -> usize {
        self.runs.iter().map(|run| run.ids.len()).sum()
    }

    /// Decodes the data of a binary event. Returns `None` if it is malformed or too large.
    #[must_use]
    pub fn parse(data: &str) -> Option<RecordView> {
        let record: Self = decode(&STANDARD.decode(data).ok()?).ok()?;
        let count = record.payload_count();
        if count > MAX_PAYLOADS {
            return None;
        }

        let mut payloads = Vec::with_capacity(count);
        for Run { topic, outcome, ids } in record.runs {
            for payload in ids {
                let index = payloads.len() as u32;
                let topic = topic.clone();
                payloads.push(ordered_payload(OutcomeLeaf { index, topic, payload, outcome }));
            }
        }

        let Self { sequence, epoch, chain_hash, time_ms, lanes, .. } = record;
        let chain_hash = chain_hash.to_string();
        Some(RecordView { sequence, epoch, chain_hash, time_ms, lanes, payloads })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::Sequence;

    fn view(payloads: u32) -> RecordView {
        let leaf = |index: u32| OutcomeLeaf {
            index,
            topic: [None, Some("a"), Some("ü")][index as usize / 7 % 3]
                .map(|name| name.parse().unwrap()),
            payload: Hash::of_bytes(&index.to_le_bytes()),
            outcome: match index % 50 {
                3 => Outcome::Expired,
                4 | 5 => Outcome::Duplicate { executed_at: Sequence(index.into()) },
                _ => Outcome::Executed,
            },
        };
        RecordView {
            sequence: 9,
            epoch: 1,
            chain_hash: Hash([7; 32]).to_string(),
            time_ms: 5,
            lanes: vec![1, 2],
            payloads: (0..payloads).map(leaf).map(ordered_payload).collect(),
        }
    }

    /// Returns the name and the data of a record's event.
    fn event(form: StreamForm, view: RecordView) -> (String, String) {
        let mut text = Vec::new();
        form.write_event(&BinaryRecord::of_view(view).unwrap(), &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let rest = text.strip_prefix("id: 9\nevent: ").unwrap().trim_end();
        rest.split_once("\ndata: ").map(|(name, data)| (name.into(), data.into())).unwrap()
    }

    #[test]
    fn binary_event_has_the_record_and_only_a_large_one_is_hashed() {
        for payloads in [0, 1, 127, 128, 500] {
            let (name, data) = event(StreamForm::Binary, view(payloads));
            assert_eq!((&*name, BinaryRecord::parse(&data)), ("binary", Some(view(payloads))));

            let hash = ("hash".into(), Hash::of_bytes(data.as_bytes()).to_string());
            let expected = if payloads < 128 { (name, data) } else { hash };
            assert_eq!(event(StreamForm::Hash, view(payloads)), expected);
        }
    }

    #[test]
    fn truncated_or_oversized_record_is_refused() {
        let (_, data) = event(StreamForm::Binary, view(3));
        assert!((0..data.len()).all(|end| BinaryRecord::parse(&data[..end]).is_none()));

        let mut record = BinaryRecord::of_view(view(1)).unwrap();
        record.runs[0].ids = vec![Hash::ZERO; MAX_PAYLOADS + 1];
        assert_eq!(BinaryRecord::parse(&STANDARD.encode(encode(&record))), None);
    }
}
