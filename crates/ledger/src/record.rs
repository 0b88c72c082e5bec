//! One record, read a vertex at a time.
//!
//! A source lends its payloads in the form in which it holds them, so a scan of whole blocks copies
//! and hashes only the payloads that it returns.

use cretoai_archive::{PackedEnvelope, StoredPayload};
use cretoai_entry::{Cursor, ExecutedPayload};
use cretoai_search::{PackedPayload, PayloadBuffer, PayloadForm, ScanPayload};
use cretoai_types::{
    DecodeError, Domain, EncodedPayload, Hash, Height, NodeId, Outcome, OutcomeLeaf, Payload,
    Record, Topic, VertexHeader,
};
use std::{
    borrow::Cow,
    ops::{ControlFlow, Range},
};

/// A record whose vertices are read on demand.
pub trait RecordData {
    /// The error of a read.
    type Error;

    /// Returns the record without its vertices.
    fn head(&self) -> Head<'_>;

    /// Counts the payloads of all vertices, whatever their outcomes.
    ///
    /// # Errors
    /// As [`Self::scan`].
    fn payload_count(&self) -> Result<u32, Self::Error>;

    /// Passes the vertices that `selection` includes to `visit`, in order, until that breaks. Other
    /// vertices should not be read or decompressed.
    ///
    /// # Errors
    /// `visit` failed, or a selected vertex is damaged or was pruned after the record was opened.
    /// No selected vertex is skipped.
    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, Self::Error>) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error>;
}

/// A record without its vertices.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// The chain and epoch that decided the record. After a restore it may be an ancestor chain.
    pub domain: Domain,
    /// The record.
    pub record: &'a Record,
    /// The chain hash after the record.
    pub chain_hash: Hash,
}

/// The vertices of a record that a scan needs. Payload indexes count through the whole record.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// Every vertex, including empty ones.
    All,
    /// The vertices that hold a payload at or after this index.
    From(u32),
    /// The vertices that hold a payload at one of these sorted indexes.
    At(&'a [u32]),
    /// The vertex at this height of a lane.
    Slot(NodeId, Height),
}

impl Selection<'_> {
    /// Whether a block with these payload indexes may hold a selected vertex.
    #[must_use]
    pub fn overlaps(self, indexes: &Range<u32>) -> bool {
        match self {
            Self::All | Self::Slot(..) => true,
            Self::From(first) => indexes.start.max(first) < indexes.end,
            Self::At(wanted) => {
                let next = wanted.get(wanted.partition_point(|index| *index < indexes.start));
                next.is_some_and(|index| *index < indexes.end)
            }
        }
    }

    /// Whether the vertex in this slot, with these payload indexes, is selected.
    #[must_use]
    pub fn includes(self, slot: (NodeId, Height), indexes: &Range<u32>) -> bool {
        match self {
            Self::Slot(lane, height) => slot == (lane, height),
            _ => self.overlaps(indexes),
        }
    }

    /// Implements [`RecordData::scan`] for a record that is in memory.
    ///
    /// # Errors
    /// `visit` failed.
    pub fn scan<'v, E: 'v>(
        self,
        vertices: impl Iterator<Item = (&'v VertexHeader, Payloads<'v, E>, &'v [Outcome])>,
        mut visit: impl FnMut(VertexRef<'_, E>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let mut first_index = 0;
        for (header, payloads, outcomes) in vertices {
            let end = first_index + outcomes.len() as u32;
            if self.includes((header.author, header.height), &(first_index..end))
                && visit(VertexRef { header, first_index, payloads, outcomes })?.is_break()
            {
                break;
            }
            first_index = end;
        }
        Ok(())
    }
}

/// The payloads of a vertex, in the form in which the source holds them.
pub enum Payloads<'a, E> {
    /// Decoded payloads.
    Decoded(&'a [Payload]),
    /// Decoded payloads, and the id of each.
    Hashed(&'a [Payload], &'a [Hash]),
    /// Payloads that share the memory of their block.
    Stored(&'a [StoredPayload]),
    /// Encoded payloads, and the source's error for one that cannot be decoded.
    Encoded(&'a [EncodedPayload<'a>], &'a dyn Fn(&DecodeError) -> E),
}

/// A vertex that a source lends to a scan.
pub struct VertexRef<'a, E> {
    /// The header of the vertex.
    pub header: &'a VertexHeader,
    /// The index of its first payload in the record.
    pub first_index: u32,
    /// The payloads, in order.
    pub payloads: Payloads<'a, E>,
    /// The outcome of each payload.
    pub outcomes: &'a [Outcome],
}

impl<'a, E> VertexRef<'a, E> {
    /// Iterates over the payloads without decoding or hashing them.
    pub fn iter(&self) -> impl Iterator<Item = PayloadRef<'a, E>> {
        self.outcomes.iter().enumerate().map_while(|(position, &outcome)| {
            let body = match self.payloads {
                Payloads::Decoded(all) => Body::Decoded(all.get(position)?, None),
                Payloads::Hashed(all, ids) => Body::Decoded(all.get(position)?, ids.get(position)),
                Payloads::Stored(all) => Body::Stored(all.get(position)?),
                Payloads::Encoded(all, damaged) => Body::Encoded(all.get(position)?, damaged),
            };
            Some(PayloadRef { index: self.first_index + position as u32, outcome, body })
        })
    }
}

enum Body<'a, E> {
    Decoded(&'a Payload, Option<&'a Hash>),
    Stored(&'a StoredPayload),
    Encoded(&'a EncodedPayload<'a>, &'a dyn Fn(&DecodeError) -> E),
}

/// A payload of a [`VertexRef`].
pub struct PayloadRef<'a, E> {
    /// The index of the payload in its record.
    pub index: u32,
    /// The outcome of the payload there.
    pub outcome: Outcome,
    body: Body<'a, E>,
}

impl<'a, E> PayloadRef<'a, E> {
    /// Returns the topic, which needs no decoding.
    #[must_use]
    pub fn topic(&self) -> Option<&'a Topic> {
        match self.body {
            Body::Decoded(payload, _) => payload.topic.as_ref(),
            Body::Stored(payload) => payload.topic(),
            Body::Encoded(payload, _) => payload.topic.as_ref(),
        }
    }

    /// Returns the Merkle leaf. This hashes the payload unless the source knows its id.
    #[must_use]
    pub fn leaf(&self, chain_id: Hash) -> OutcomeLeaf {
        self.leaf_with(match self.body {
            Body::Decoded(_, Some(id)) => *id,
            Body::Decoded(payload, None) => payload.id(chain_id),
            Body::Stored(payload) => payload.to_payload().id(chain_id),
            Body::Encoded(payload, _) => payload.id(chain_id),
        })
    }

    /// Returns the Merkle leaf for the payload's id.
    pub(crate) fn leaf_with(&self, payload: Hash) -> OutcomeLeaf {
        let (index, topic, outcome) = (self.index, self.topic().cloned(), self.outcome);
        OutcomeLeaf { index, topic, payload, outcome }
    }

    /// Returns the payload with its data.
    ///
    /// # Errors
    /// The stored encoding is damaged.
    pub fn decode(&self) -> Result<Cow<'a, Payload>, E> {
        match self.body {
            Body::Decoded(payload, _) => Ok(Cow::Borrowed(payload)),
            Body::Stored(payload) => Ok(Cow::Owned(payload.to_payload())),
            Body::Encoded(payload, damaged) => {
                payload.decode().map(Cow::Owned).map_err(|error| damaged(&error))
            }
        }
    }
}

/// A payload of a block, with its packed envelope.
struct Packed<'a>(&'a StoredPayload, &'a PackedEnvelope);

impl PackedPayload for Packed<'_> {
    fn topic(&self) -> Option<&Topic> {
        self.0.topic()
    }

    fn write_head(&self, output: &mut Vec<u8>) {
        self.1.write_head(output);
    }

    fn members(&self) -> [&[u8]; 3] {
        self.1.members()
    }

    fn data(&self) -> &[u8] {
        self.1.data()
    }

    fn is_text(&self) -> bool {
        self.1.is_text()
    }

    fn digest(&self) -> [u8; 32] {
        *self.1.digest()
    }

    fn copy_to(&self, target: &mut Payload) {
        self.0.copy_to(target);
    }
}

/// Wraps a visitor of whole payloads as one for [`executed_as_stored`].
pub fn rebuilding(mut each: impl FnMut(ExecutedPayload<'_>)) -> impl FnMut(ScanPayload<'_>) {
    let mut buffer = PayloadBuffer::default();
    move |payload| each(buffer.load(payload))
}

/// Passes the executed payloads that have a topic to `each`, in order. `wanted` limits them to
/// these indexes, which are sorted and distinct.
///
/// # Errors
/// As [`RecordData::scan`].
pub fn executed<R: RecordData>(
    record: &R,
    wanted: Option<&[u32]>,
    each: &mut dyn FnMut(ExecutedPayload<'_>),
) -> Result<(), R::Error> {
    executed_as_stored(record, wanted, &mut rebuilding(each))
}

/// As [`executed`], but rebuilds no envelope that a block has packed.
///
/// # Errors
/// As [`RecordData::scan`].
pub fn executed_as_stored<R: RecordData>(
    record: &R,
    wanted: Option<&[u32]>,
    each: &mut dyn FnMut(ScanPayload<'_>),
) -> Result<(), R::Error> {
    let Head { domain: Domain { chain_id, .. }, record: Record { proposal, .. }, .. } =
        record.head();
    let mut buffer = Payload { key: [0; 16], valid_until_ms: 0, topic: None, data: Vec::new() };
    record.scan(wanted.map_or(Selection::All, Selection::At), |vertex| {
        let mut left = wanted.map(|all| &all[all.partition_point(|at| *at < vertex.first_index)..]);
        for payload in vertex.iter() {
            let is_wanted = left.as_mut().is_none_or(|left| {
                let rest = left.strip_prefix(&[payload.index]);
                rest.map(|rest| *left = rest).is_some()
            });
            if payload.outcome == Outcome::Executed && payload.topic().is_some() && is_wanted {
                let at = Cursor { sequence: proposal.sequence.0, index: payload.index };
                let time_ms = proposal.time_ms;
                let mut pass =
                    |form: PayloadForm<'_>| each(ScanPayload { chain_id, at, time_ms, form });
                match payload.body {
                    Body::Stored(stored) => match stored.envelope() {
                        Some(envelope) => pass(PayloadForm::Packed(&Packed(stored, envelope))),
                        None => {
                            stored.copy_to(&mut buffer);
                            pass(PayloadForm::Whole(&buffer));
                        }
                    },
                    _ => pass(PayloadForm::Whole(&*payload.decode()?)),
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}
