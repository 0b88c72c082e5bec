//! Reads the frames of one connection.

use super::{
    Budget, Class, GROWTH, Heard, Inbound, MAX_FRAME_BYTES, Shared,
    discovery::gossip,
    peers::{Peer, Violation},
};
use bytes::{BufMut, Bytes, BytesMut};
use cretoai_archive::PackedVertex;
use quinn::{Connection, ReadExactError, RecvStream};
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::Semaphore,
    task::JoinSet,
};

/// The number of frames that are taken from a stream before the other peers' readers have their
/// turn. Each frame may cost the verification of a signature. A packed vertex ends the turn.
const TURN: usize = 8;

/// Hands over the frames of the connection's streams, one stream of each allowed class, until the
/// connection ends. `first` came already.
pub(super) async fn streams(
    shared: &Arc<Shared>,
    peer: &Arc<Peer>,
    connection: &Connection,
    allowed: &'static [Class],
    first: Option<RecvStream>,
) -> Violation {
    let mut readers = JoinSet::new();
    if let Some(first) = first {
        readers.spawn(first_byte(shared.clone(), peer.clone(), allowed, first));
    }
    let mut seen = [false; 3];
    loop {
        tokio::select! {
            stream = connection.accept_uni() => match stream {
                // QUIC itself allows no more than one stream per class at a time.
                Ok(stream) => {
                    readers.spawn(first_byte(shared.clone(), peer.clone(), allowed, stream));
                }
                Err(_) => return Violation::Ended,
            },
            Some(ended) = readers.join_next() => match ended {
                Ok(Read::Opened { class, stream, budget }) => {
                    if std::mem::replace(seen.get_mut(class.index()).unwrap_or(&mut false), true) {
                        let detail = format!("a second stream for {}", class.label());
                        return Violation::Broke { rule: "stream", detail };
                    }
                    readers.spawn(frames(shared.clone(), peer.clone(), class, stream, budget));
                }
                Ok(Read::Told) => {}
                Ok(Read::Closed(violation)) => return violation,
                Err(_) => return Violation::Ended,
            },
        }
    }
}

/// The result of a reader task.
enum Read {
    Opened {
        class: Class,
        stream: RecvStream,
        budget: Arc<Semaphore>,
    },
    /// The peer sent address records.
    Told,
    Closed(Violation),
}

/// The first byte of a stream.
async fn first_byte(
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    allowed: &'static [Class],
    mut stream: RecvStream,
) -> Read {
    let mut byte = [0];
    if stream.read_exact(&mut byte).await.is_err() {
        return Read::Closed(Violation::Ended);
    }
    let [byte] = byte;
    if byte == gossip::BOOK && allowed.len() == Class::ALL.len() {
        if peer.is_guest() {
            // The peer was a member until now, and does not know yet that it no longer is.
            return Read::Told;
        }
        return gossip::hear(&shared, &peer, stream).await.map_or(Read::Told, Read::Closed);
    }
    let class = Class::from_byte(byte).filter(|class| allowed.contains(class));
    let budget = class.and_then(|class| peer.budgets.get(class.index()).cloned());
    match class.zip(budget) {
        Some((class, budget)) => Read::Opened { class, stream, budget },
        None => Read::Closed(Violation::Broke {
            rule: "stream",
            detail: format!("a stream of unknown class {byte}"),
        }),
    }
}

/// All further frames of a stream.
async fn frames(
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    class: Class,
    mut stream: RecvStream,
    budget: Arc<Semaphore>,
) -> Read {
    let from = peer.id;
    for taken in 1_usize.. {
        let mut length = [0; 4];
        match stream.read_exact(&mut length).await {
            Ok(()) => {}
            Err(ReadExactError::FinishedEarly(_) | ReadExactError::ReadError(_)) => {
                return Read::Closed(Violation::Ended);
            }
        }
        let length = u32::from_be_bytes(length) as usize;
        if length == 0 || length > MAX_FRAME_BYTES {
            let detail = format!(
                "a {} frame of {length} bytes; 1 to {MAX_FRAME_BYTES} are allowed",
                class.label()
            );
            return Read::Closed(Violation::Broke { rule: "frame_size", detail });
        }
        let Ok(mut permit) = budget.clone().acquire_many_owned(memory_kib(length)).await else {
            return Read::Closed(Violation::Ended);
        };
        let Some(frame) = read_frame(&mut stream, length).await else {
            return Read::Closed(Violation::Ended);
        };

        // A packed vertex is charged as if it had come unpacked.
        let is_packed = PackedVertex::has_magic(&frame);
        if is_packed && let Ok(packed) = PackedVertex::parse(&frame) {
            let more = memory_kib(packed.unpacked_len()).saturating_sub(memory_kib(length));
            let Ok(more) = budget.clone().acquire_many_owned(more).await else {
                return Read::Closed(Violation::Ended);
            };
            permit.merge(more);
        }

        if peer.is_shut_out() {
            // The engine shut it out, or its other connection did.
            return Read::Closed(Violation::Ended);
        }
        shared.metrics.received_from(from, length as u64);
        let frame = Inbound::Frame { from, frame, budget: Budget(permit) };
        if (shared.inbound)(frame) == Heard::Forged && peer.strike() {
            let detail = "signatures that do not verify".to_owned();
            return Read::Closed(Violation::Broke { rule: "bad_signatures", detail });
        }
        if is_packed || taken.is_multiple_of(TURN) {
            tokio::task::yield_now().await;
        }
    }
    Read::Closed(Violation::Ended)
}

/// Returns the memory of a decoded frame. One KiB is for the bookkeeping, so that many small frames
/// are bounded as well.
fn memory_kib(frame_bytes: usize) -> u32 {
    u32::try_from(1 + frame_bytes * GROWTH / 1024).unwrap_or(u32::MAX)
}

/// Reads exactly `length` bytes, or returns `None` if the stream ends first. Unlike `read_exact`,
/// it needs no zeroed buffer.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin), length: usize) -> Option<Bytes> {
    let mut frame = BytesMut::with_capacity(length).limit(length);
    while frame.has_remaining_mut() {
        if stream.read_buf(&mut frame).await.ok()? == 0 {
            return None;
        }
    }
    Some(frame.into_inner().freeze())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_types::{Payload, encode};

    /// Bytes that an allocator adds to the smallest allocation.
    const ALLOCATION: usize = 32;

    #[tokio::test]
    async fn a_frame_is_read_to_its_length_however_the_stream_is_split() {
        let mut stream = AsyncReadExt::chain(&b"ab"[..], &b"cdefg"[..]);
        assert_eq!(read_frame(&mut stream, 3).await, Some(Bytes::from_static(b"abc")));
        assert_eq!(read_frame(&mut stream, 2).await, Some(Bytes::from_static(b"de")));
        assert_eq!(read_frame(&mut stream, 3).await, None, "only two bytes are left");
    }

    #[test]
    fn the_budget_of_a_peer_covers_its_frames_as_they_are_in_memory() {
        let payload = Payload { key: [0; 16], valid_until_ms: 0, topic: None, data: vec![0] };
        let in_memory = size_of::<Payload>() + ALLOCATION;
        assert!(in_memory <= GROWTH * encode(&payload).len(), "{in_memory}");
        // The largest frame always has a place, or its stream would wait for ever.
        for class in Class::ALL {
            assert!(MAX_FRAME_BYTES * GROWTH / 1024 < class.budget_kib());
        }
    }
}
