//! Builds the responses of protocol 2 from what a store reads. The node and the simulator share it.
//!
//! Every message fits one frame, and reading stops as soon as a response is full.

use crate::message::{MAX_FETCHED_BYTES, MAX_RANGES, Message, Range};
use cretoai_types::{
    CompactVertex, Epoch, EpochStep, MAX_FRAME, PROTOCOL_2, Sequence, items_bytes,
};
use std::collections::BTreeSet;

/// An upper bound on the bytes of a message besides its list.
const HEAD: usize = 16;

/// What a vertex counts in [`Message::FetchVertices`] besides its payloads and system items.
const VERTEX_OVERHEAD: usize = 1_024;

/// The most epoch-change certificates in one response. The requester asks again from the last.
const MAX_STEPS: usize = 8;

/// What a vertex counts against the size of a response, with or without its signature.
#[must_use]
pub const fn size_of(body_bytes: usize) -> usize {
    body_bytes + VERTEX_OVERHEAD
}

fn encoded_len(value: &impl borsh::BorshSerialize) -> usize {
    borsh::object_length(value).unwrap_or(MAX_FRAME)
}

/// The response to [`Message::FetchRanges`]. `read` returns the response to
/// [`Message::FetchRecords`] from a sequence on, ending at the first retained checkpoint.
///
/// # Errors
/// The first range cannot be read. A later error only ends the response.
pub fn ranges<E>(
    mut from: Sequence,
    mut read: impl FnMut(Sequence) -> Result<Option<Message>, E>,
) -> Result<Option<Message>, E> {
    let (epoch, first) = match read(from)? {
        Some(Message::Records { epoch, records, proof }) => (epoch, Range { records, proof }),
        other => return Ok(other),
    };
    let (mut last, mut bytes) = (encoded_len(&first), HEAD);
    bytes += last;
    from = first.proof.sequence().next();
    let mut ranges = vec![first];
    // The next range is probably as large as the last one.
    while ranges.len() < MAX_RANGES && bytes + last <= MAX_FRAME {
        let Ok(Some(Message::Records { records, proof, .. })) = read(from) else { break };
        let range = Range { records, proof };
        last = encoded_len(&range);
        bytes += last;
        if bytes > MAX_FRAME {
            break;
        }
        from = range.proof.sequence().next();
        ranges.push(range);
    }
    Ok(Some(match <[Range; 1]>::try_from(ranges) {
        Ok([Range { records, proof }]) => Message::Records { epoch, records, proof },
        Err(ranges) => Message::Ranges { epoch, ranges },
    }))
}

/// The response to [`Message::FetchVertices`]: about `bytes` of the vertices. Only each lane's last
/// one keeps its signature, which the requester needs to respond to [`Message::Recall`].
pub fn vertices(stored: impl IntoIterator<Item = CompactVertex>, bytes: u32) -> Vec<Message> {
    let mut left = MAX_FETCHED_BYTES.min(bytes as usize);
    let mut vertices = Vec::new();
    for vertex in stored {
        let body_bytes = vertex.header.payload_bytes as usize + items_bytes(&vertex.items);
        left = left.saturating_sub(size_of(body_bytes));
        vertices.push(vertex);
        if left == 0 {
            break;
        }
    }
    let mut lanes = BTreeSet::new();
    for vertex in vertices.iter_mut().rev() {
        if !lanes.insert(vertex.header.author) {
            vertex.signature = None;
        }
    }
    let (mut frames, mut room) = (Vec::<Vec<CompactVertex>>::new(), 0);
    for vertex in vertices {
        let length = encoded_len(&vertex);
        match frames.last_mut() {
            Some(frame) if length <= room => frame.push(vertex),
            _ => {
                frames.push(vec![vertex]);
                room = MAX_FRAME - HEAD;
            }
        }
        room = room.saturating_sub(length);
    }
    frames.into_iter().map(Message::Vertices).collect()
}

/// The epoch-change certificates that lead from `epoch`, which runs protocol 1, to protocol 2. A
/// node of a raised chain sends them before its response to [`Message::FetchRecords`].
pub fn raise(epoch: Epoch, mut read: impl FnMut(Epoch) -> Option<EpochStep>) -> Vec<Message> {
    let mut steps = Vec::new();
    for step in (epoch.0..u64::MAX).take(MAX_STEPS).map_while(|ended| read(Epoch(ended))) {
        let is_raised = step.validators.protocol >= PROTOCOL_2;
        steps.push(Message::EpochEnd(Box::new(step)));
        if is_raised {
            break;
        }
    }
    steps
}
