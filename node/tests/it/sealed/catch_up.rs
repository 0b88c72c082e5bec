//! Catch-up transfers sealed records as the blocks of their segments.

use cretoai_consensus::{MAX_FETCHED_BYTES, Message, response::size_of};
use cretoai_node::{frames::FrameDecoder, storage::Storage};
use cretoai_store_harness::{EACH_INTERVAL, grow, raised_chain, seal_all};
use cretoai_types::{CompactVertex, NodeId, Sequence};

const PEER: NodeId = NodeId(0);
const REQUEST: Message =
    Message::FetchVertices { from: Sequence(1), skip: 0, to: Sequence(1), bytes: 1 };

fn unsigned(messages: impl IntoIterator<Item = Message>) -> Vec<CompactVertex> {
    let vertices = messages.into_iter().flat_map(|message| match message {
        Message::Vertices(vertices) => vertices,
        other => panic!("{other:?}"),
    });
    vertices.map(CompactVertex::unsigned).collect()
}

/// The number of blocks in a response, and all of its vertices.
fn fetch(
    storage: &Storage,
    from: u64,
    skip: u32,
    to: u64,
    bytes: u32,
) -> (usize, Vec<CompactVertex>) {
    let decoder = FrameDecoder::default();
    decoder.expect_response(PEER, &REQUEST);
    let (blocks, rest) =
        storage.peer_server().blocks_and_vertices(Sequence(from), skip, Sequence(to), bytes);
    let decoded = blocks.iter().map(|it| decoder.decode(PEER, it.as_bytes()).unwrap().unwrap());
    (blocks.len(), unsigned(decoded.chain(rest)))
}

#[test]
fn response_from_any_vertex_has_the_requested_size_and_no_gap() {
    let mut cluster = raised_chain();
    seal_all(&cluster.validators[0].storage, &EACH_INTERVAL);
    grow(&mut cluster, 24..28);
    let storage = &cluster.validators[0].storage;
    let (sealed, last) = (storage.segments().sealed().0, cluster.validators[0].engine.executed().0);
    assert!(20 <= sealed && sealed < last);
    for from in 1..=last {
        let count = storage.decision(Sequence(from)).unwrap().unwrap().record.vertices.len();
        for skip in 0..count as u32 {
            for bytes in [1, 150_000, MAX_FETCHED_BYTES as u32] {
                let plain = storage.peer_server().certified_vertices(
                    Sequence(from),
                    skip,
                    Sequence(last),
                    bytes,
                );
                let wanted = unsigned(plain);
                let (blocks, vertices) = fetch(storage, from, skip, last, bytes);
                assert_eq!(blocks > 0, from <= sealed, "record {from}");
                let start = vertices.iter().position(|it| *it == wanted[0]).unwrap();
                assert!(vertices[start..].starts_with(&wanted), "{from}, {skip}, {bytes}");
                let surplus = vertices[start + wanted.len()..].iter();
                let surplus: usize =
                    surplus.map(|it| size_of(it.header.payload_bytes as usize)).sum();
                assert!(surplus < 400_000, "more than a block: {surplus}");
            }
        }
    }
    assert_eq!(fetch(storage, last + 1, 0, u64::MAX, u32::MAX), (0, vec![]));
    assert_eq!(fetch(storage, 1, u32::MAX, 0, u32::MAX), (0, vec![]));
}

#[test]
fn blocks_are_decoded_only_from_the_asked_peer_and_up_to_a_limit() {
    let cluster = raised_chain();
    let storage = &cluster.validators[0].storage;
    seal_all(storage, &EACH_INTERVAL);
    let (blocks, _) = storage.peer_server().blocks_and_vertices(
        Sequence(1),
        0,
        storage.segments().sealed(),
        u32::MAX,
    );
    let block = blocks.iter().max_by_key(|block| block.decompressed_len()).unwrap();
    let (frame, decoder) = (block.as_bytes(), FrameDecoder::default());
    decoder.expect_response(PEER, &Message::Recall);
    assert_eq!(decoder.decode(PEER, frame).unwrap(), None);

    (0..10).for_each(|_| decoder.expect_response(PEER, &REQUEST));
    assert_eq!(decoder.decode(NodeId(1), frame).unwrap(), None);
    assert!(decoder.decode(PEER, &frame[..frame.len() - 1]).is_err());
    assert!(decoder.decode(PEER, &[frame, &[0]].concat()).is_err());
    let decoded = std::iter::from_fn(|| decoder.decode(PEER, frame).unwrap()).take(1_000).count();
    assert_eq!(decoded, 4 * MAX_FETCHED_BYTES / block.decompressed_len());
}
