//! Parses the frames of a decompressed body without copying their payloads.

use crate::{Frame, MAX_FRAME};
use borsh::BorshDeserialize;
use bytes::Bytes;
use cretoai_types::{Payload, Signature, Topic, VertexHeader};
use std::{ops::Range, sync::Arc};

/// The tags of [`Frame::Vertex`] and [`Frame::Unsigned`].
const SIGNED: u8 = 1;
const UNSIGNED: u8 = 3;
/// The encoded length of a payload without topic and data.
const MIN_PAYLOAD: usize = 16 + 8 + 1 + 4;

/// A [`Payload`] that shares the memory of its block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPayload {
    key: [u8; 16],
    pub(super) valid_until_ms: u64,
    topic: Option<Arc<Topic>>,
    data: Bytes,
}

impl StoredPayload {
    /// Returns the topic.
    #[must_use]
    pub fn topic(&self) -> Option<&Topic> {
        self.topic.as_deref()
    }

    /// Returns the data.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns an owned copy.
    #[must_use]
    pub fn to_payload(&self) -> Payload {
        let (topic, data) = (self.topic().cloned(), self.data.to_vec());
        Payload { key: self.key, valid_until_ms: self.valid_until_ms, topic, data }
    }

    /// Overwrites `target`, and reuses its allocations.
    pub fn copy_to(&self, target: &mut Payload) {
        (target.key, target.valid_until_ms) = (self.key, self.valid_until_ms);
        if target.topic.as_ref() != self.topic() {
            target.topic = self.topic().cloned();
        }
        self.data().clone_into(&mut target.data);
    }

    pub(super) fn encoded_len(&self) -> usize {
        MIN_PAYLOAD + self.topic().map_or(0, |topic| 4 + topic.as_str().len()) + self.data.len()
    }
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

/// Returns the frames that [`crate::Frames`] would, or `None` if one is malformed. `visit` gets the
/// range of each payload in `body`, and its data.
pub(super) fn parse<'b>(
    body: &'b Bytes,
    mut visit: impl FnMut(Range<usize>, &'b [u8]),
) -> Option<Vec<SplitFrame<StoredPayload>>> {
    let (mut unread, mut frames, mut last_topic) = (&body[..], Vec::new(), None);
    while !unread.is_empty() {
        let encoded = take_list(&mut unread).filter(|frame| frame.len() <= MAX_FRAME)?;
        let (&tag, mut rest) = encoded.split_first()?;
        if tag != SIGNED && tag != UNSIGNED {
            frames.push(SplitFrame { frame: borsh::from_slice(encoded).ok()?, payloads: vec![] });
            continue;
        }
        VertexHeader::deserialize(&mut rest).ok()?;
        rest.split_off(..if tag == SIGNED { Signature::SIZE } else { 0 })?;
        let head = encoded.get(..encoded.len() - rest.len())?;
        let count = u32::from_le_bytes(take_array(&mut rest)?) as usize;
        let mut payloads = Vec::with_capacity(count.min(rest.len() / MIN_PAYLOAD));
        let end = body.len() - unread.len();
        for _ in 0..count {
            let (start, key) = (end - rest.len(), take_array(&mut rest)?);
            let valid_until_ms = u64::from_le_bytes(take_array(&mut rest)?);
            let topic = match take_array(&mut rest)? {
                [0] => None,
                [1] => Some(intern(take_list(&mut rest)?, &mut last_topic)?),
                _ => return None,
            };
            let data = take_list(&mut rest)?;
            visit(start..end - rest.len(), data);
            payloads.push(StoredPayload { key, valid_until_ms, topic, data: body.slice_ref(data) });
        }
        let frame = borsh::from_slice(&[head, &0_u32.to_le_bytes(), rest].concat()).ok()?;
        frames.push(SplitFrame { frame, payloads });
    }
    Some(frames)
}

/// Consecutive payloads usually have the same topic, and then share it.
fn intern(name: &[u8], last: &mut Option<Arc<Topic>>) -> Option<Arc<Topic>> {
    if last.as_ref().is_none_or(|topic| topic.as_str().as_bytes() != name) {
        *last = Some(Arc::new(Topic::new(str::from_utf8(name).ok()?).ok()?));
    }
    last.clone()
}
