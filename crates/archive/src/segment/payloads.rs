//! Parses the frames of a decompressed body without copying their payloads.

use super::PackedEnvelope;
use crate::{Frame, MAX_FRAME};
use borsh::BorshDeserialize;
use bytes::Bytes;
use cretoai_types::{Payload, Signature, Topic, VertexHeader};
use std::{ops::Range, sync::Arc};

/// The tags of [`Frame::Vertex`] and [`Frame::Unsigned`].
pub(super) const SIGNED: u8 = 1;
const UNSIGNED: u8 = 3;
/// The encoded length of a payload without topic and data.
pub(super) const MIN_PAYLOAD: usize = 16 + 8 + 1 + 4;

/// A [`Payload`] that shares the memory of its block.
#[derive(Clone, Debug)]
pub struct StoredPayload {
    key: [u8; 16],
    pub(super) valid_until_ms: u64,
    topic: Option<Arc<Topic>>,
    data: Data,
}

#[derive(Clone, Debug)]
enum Data {
    Literal(Bytes),
    Packed(PackedEnvelope),
}

impl StoredPayload {
    pub(super) const fn packed(
        key: [u8; 16],
        valid_until_ms: u64,
        topic: Option<Arc<Topic>>,
        envelope: PackedEnvelope,
    ) -> Self {
        Self { key, valid_until_ms, topic, data: Data::Packed(envelope) }
    }

    /// Returns the topic.
    #[must_use]
    pub fn topic(&self) -> Option<&Topic> {
        self.topic.as_deref()
    }

    /// Returns the envelope, if the block stores it in pieces.
    #[must_use]
    pub const fn envelope(&self) -> Option<&PackedEnvelope> {
        match &self.data {
            Data::Literal(_) => None,
            Data::Packed(envelope) => Some(envelope),
        }
    }

    /// Returns an owned copy. The first copy of a packed envelope hashes its event.
    #[must_use]
    pub fn to_payload(&self) -> Payload {
        let mut payload = Payload { key: self.key, valid_until_ms: 0, topic: None, data: vec![] };
        self.copy_to(&mut payload);
        payload
    }

    /// Overwrites `target`, and reuses its allocations.
    pub fn copy_to(&self, target: &mut Payload) {
        (target.key, target.valid_until_ms) = (self.key, self.valid_until_ms);
        if target.topic.as_ref() != self.topic() {
            target.topic = self.topic().cloned();
        }
        target.data.clear();
        match &self.data {
            Data::Literal(data) => target.data.extend_from_slice(data),
            Data::Packed(envelope) => envelope.write(&mut target.data),
        }
    }

    pub(super) fn encoded_len(&self) -> usize {
        let data = match &self.data {
            Data::Literal(data) => data.len(),
            Data::Packed(envelope) => envelope.encoded_len(),
        };
        MIN_PAYLOAD + self.topic().map_or(0, |topic| 4 + topic.as_str().len()) + data
    }

    /// An estimate of the bytes that it takes in its decompressed block.
    pub(super) fn weight(&self) -> usize {
        self.envelope().map_or_else(|| self.encoded_len(), PackedEnvelope::weight)
    }
}

/// Payloads are equal however their blocks store them.
impl PartialEq for StoredPayload {
    fn eq(&self, other: &Self) -> bool {
        self.to_payload() == other.to_payload()
    }
}

impl Eq for StoredPayload {}

/// A payload that was taken out of a body.
pub(super) struct Omitted {
    /// Its position among the remaining bytes.
    pub(super) offset: usize,
    pub(super) encoded_len: usize,
    pub(super) payload: StoredPayload,
}

/// A frame whose payloads are held separately.
pub(super) struct SplitFrame<P> {
    pub(super) frame: Frame,
    pub(super) payloads: Vec<P>,
}

fn payloads_of(frame: &mut Frame) -> Option<&mut Vec<Payload>> {
    match frame {
        Frame::Vertex(signed) => Some(&mut signed.vertex.payloads),
        Frame::Unsigned(unsigned) => Some(&mut unsigned.payloads),
        Frame::Record(_) | Frame::Checkpoint(_) => None,
    }
}

impl SplitFrame<Payload> {
    pub(super) fn new(mut frame: Frame) -> Self {
        Self { payloads: payloads_of(&mut frame).map(std::mem::take).unwrap_or_default(), frame }
    }

    pub(super) fn join(mut self) -> Frame {
        if let Some(payloads) = payloads_of(&mut self.frame) {
            *payloads = self.payloads;
        }
        self.frame
    }
}

impl SplitFrame<StoredPayload> {
    pub(super) fn into_frame(self) -> Frame {
        let payloads = self.payloads.iter().map(StoredPayload::to_payload).collect();
        SplitFrame { frame: self.frame, payloads }.join()
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (array, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*array)
}

/// Takes a u32 length and that many bytes.
fn take_list<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = u32::from_le_bytes(take_array(bytes)?);
    bytes.split_off(..length as usize)
}

/// Takes the fields of a payload that lie between its key and its data.
pub(super) fn take_validity_and_topic(
    bytes: &mut &[u8],
    last_topic: &mut Option<Arc<Topic>>,
) -> Option<(u64, Option<Arc<Topic>>)> {
    let valid_until_ms = u64::from_le_bytes(take_array(bytes)?);
    let topic = match take_array(bytes)? {
        [0] => None,
        [1] => Some(intern(take_list(bytes)?, last_topic)?),
        _ => return None,
    };
    Some((valid_until_ms, topic))
}

/// Returns the frames that [`crate::Frames`] would, or `None` if one is malformed. `visit` gets the
/// range of each payload in `body`, and its data.
pub(super) fn parse<'b>(
    body: &'b Bytes,
    visit: impl FnMut(Range<usize>, &'b [u8]),
) -> Option<Vec<SplitFrame<StoredPayload>>> {
    parse_around(body, Vec::new(), visit)
}

/// As [`parse`], for a body from which some payloads were taken out. The lengths of its frames
/// still include them. Returns `None` if one of them does not lie where a payload begins.
pub(super) fn parse_around<'b>(
    body: &'b Bytes,
    omitted: Vec<Omitted>,
    mut visit: impl FnMut(Range<usize>, &'b [u8]),
) -> Option<Vec<SplitFrame<StoredPayload>>> {
    let (mut rest, mut frames, mut last_topic) = (&body[..], Vec::new(), None);
    let mut omitted = omitted.into_iter().peekable();
    while !rest.is_empty() {
        let length = u32::from_le_bytes(take_array(&mut rest)?) as usize;
        let (start, tag) = (rest, *rest.first().filter(|_| length <= MAX_FRAME)?);
        if tag != SIGNED && tag != UNSIGNED {
            let frame = borsh::from_slice(rest.split_off(..length)?).ok()?;
            frames.push(SplitFrame { frame, payloads: vec![] });
            continue;
        }
        rest.split_off_first()?;
        VertexHeader::deserialize(&mut rest).ok()?;
        rest.split_off(..if tag == SIGNED { Signature::SIZE } else { 0 })?;
        let head = start.get(..start.len() - rest.len())?;
        let count = u32::from_le_bytes(take_array(&mut rest)?) as usize;
        let room = rest.len().min(length) / MIN_PAYLOAD + omitted.len();
        let (mut payloads, mut omitted_bytes) = (Vec::with_capacity(count.min(room)), 0);
        for _ in 0..count {
            let offset = body.len() - rest.len();
            if let Some(next) = omitted.next_if(|next| next.offset == offset) {
                omitted_bytes += next.encoded_len;
                payloads.push(next.payload);
                continue;
            }
            let key = take_array(&mut rest)?;
            let (valid_until_ms, topic) = take_validity_and_topic(&mut rest, &mut last_topic)?;
            let data = take_list(&mut rest)?;
            visit(offset..body.len() - rest.len(), data);
            let data = Data::Literal(body.slice_ref(data));
            payloads.push(StoredPayload { key, valid_until_ms, topic, data });
        }
        let tail =
            rest.split_off(..length.checked_sub(start.len() - rest.len() + omitted_bytes)?)?;
        let frame = borsh::from_slice(&[head, &0_u32.to_le_bytes(), tail].concat()).ok()?;
        frames.push(SplitFrame { frame, payloads });
    }
    omitted.next().is_none().then_some(frames)
}

/// Consecutive payloads usually have the same topic, and then share it.
fn intern(name: &[u8], last: &mut Option<Arc<Topic>>) -> Option<Arc<Topic>> {
    if last.as_ref().is_none_or(|topic| topic.as_str().as_bytes() != name) {
        *last = Some(Arc::new(Topic::new(str::from_utf8(name).ok()?).ok()?));
    }
    last.clone()
}
