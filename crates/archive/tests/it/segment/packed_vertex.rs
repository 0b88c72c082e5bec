//! A packed vertex is read back unchanged, and a forged one stays within the limits of a frame.

use super::{
    chain::{Chain, Random},
    envelopes::{all_forms, metadata},
};
use cretoai_archive::{Frame, PackedVertex, SegmentError};
use cretoai_types::{MAX_FRAME, Topic, Vertex, encode};

/// The magic number and the unpacked length.
const HEADER_BYTES: usize = 8;

fn vertex_of(payloads: Vec<Vec<u8>>) -> Vertex {
    let mut chain = Chain::new();
    chain.topic = Topic::new("audit").ok();
    chain.decide(vec![payloads], true);
    let Some((_, Frame::Vertex(signed))) = chain.frames.pop() else { panic!("no signed vertex") };
    signed.vertex
}

fn entries(count: usize) -> Vec<Vec<u8>> {
    let mut source = Chain::new();
    let entry = |position| metadata(position, "application/json", None).inline(&source.line());
    (0..count).filter_map(entry).collect()
}

fn unpack(bytes: &[u8]) -> Result<Vertex, SegmentError> {
    PackedVertex::parse(bytes)?.unpack()
}

/// Changes the decompressed body of a packed vertex.
fn with_body(packed: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let (header, body) = packed.split_at(HEADER_BYTES);
    let mut plain = vec![0; MAX_FRAME];
    let length = zstd_safe::decompress(plain.as_mut_slice(), body).unwrap();
    plain.truncate(length);
    change(&mut plain);

    let mut body = vec![0; zstd_safe::compress_bound(plain.len())];
    let length = zstd_safe::compress(body.as_mut_slice(), &plain, 1).unwrap();
    [header, &body[..length]].concat()
}

#[test]
fn batch_of_log_lines_takes_a_fifth_of_its_bytes() {
    let vertex = vertex_of(entries(400));
    let packed = PackedVertex::encode(&vertex).unwrap().unwrap();
    assert!(5 * packed.len() < encode(&vertex).len(), "{} bytes", packed.len());
    assert!(unpack(&packed).unwrap() == vertex);
}

#[test]
fn every_form_of_payload_is_read_back_even_with_a_wrong_digest() {
    let honest = metadata(0, "text/plain", None).inline(b"paid").unwrap();
    let imitation = String::from_utf8(honest).unwrap().replace("paid", "void").into_bytes();
    let vertex = vertex_of([all_forms(), vec![imitation], entries(30)].concat());
    assert!(unpack(&PackedVertex::encode(&vertex).unwrap().unwrap()).unwrap() == vertex);
}

#[test]
fn small_vertex_and_one_without_entries_are_not_packed() {
    for payloads in [entries(3), vec![vec![b'a'; 60_000]]] {
        assert_eq!(PackedVertex::encode(&vertex_of(payloads)).unwrap(), None);
    }
}

#[test]
fn wrong_sizes_are_refused() {
    let packed = PackedVertex::encode(&vertex_of(entries(40))).unwrap().unwrap();
    let length = PackedVertex::parse(&packed).unwrap().unpacked_len();
    let claiming = |length: usize| {
        [&packed[..4], &(length as u32).to_le_bytes(), &packed[HEADER_BYTES..]].concat()
    };
    assert!(PackedVertex::parse(&claiming(MAX_FRAME + 1)).is_err());
    for wrong in [0, length - 1, length + 1, MAX_FRAME] {
        assert!(unpack(&claiming(wrong)).is_err(), "{wrong} bytes");
    }

    for end in (0..packed.len()).step_by(97) {
        assert!(unpack(&packed[..end]).is_err(), "cut after {end} bytes");
    }
    assert!(unpack(&with_body(&packed, |body| body.push(0))).is_err());
}

#[test]
fn few_bytes_cannot_stand_for_a_large_vertex() {
    let packed = PackedVertex::encode(&vertex_of(entries(40))).unwrap().unwrap();
    let zeros = with_body(&packed, |body| body.fill(0));
    assert!(PackedVertex::parse(&zeros).is_err());
}

#[test]
fn forged_body_is_refused_or_fails_the_check_of_the_vertex() {
    let vertex = vertex_of([all_forms(), entries(20)].concat());
    let packed = PackedVertex::encode(&vertex).unwrap().unwrap();
    let (domain, mut random) = (Chain::new().domain, Random::new(b"packed"));
    let mut changed_payloads = 0;
    for round in 0..1_000 {
        let forged = with_body(&packed, |body| {
            let at = random.below(body.len());
            body[at] ^= 1 << random.below(8);
        });
        if let Ok(other) = unpack(&forged)
            && other.payloads != vertex.payloads
        {
            changed_payloads += 1;
            let compact = cretoai_types::CompactVertex::from(other);
            assert!(compact.verify_body(&domain).is_err(), "round {round}");
        }
    }
    assert!(changed_payloads > 100, "{changed_payloads}");
}
