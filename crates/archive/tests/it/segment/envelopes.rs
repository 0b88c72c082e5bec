//! Block version 2 predicts envelopes, and loses no byte of any payload.

use super::chain::{Chain, Random, mixed};
use cretoai_archive::{
    Block,
    BlockVersion::{V1, V2},
    Blocks, Frame, Segment, SegmentFrames,
};
use cretoai_entry::Metadata;
use cretoai_types::{Sequence, Topic};

pub fn metadata(position: usize, content_type: &str, subject: Option<&str>) -> Metadata {
    Metadata {
        id: format!("{:024x}-{position}", position / 300),
        sender: "billing".into(),
        content_type: content_type.into(),
        subject: subject.map(String::from),
        ..Metadata::default()
    }
}

/// Every form that the intake writes, and a raw payload.
pub fn all_forms() -> Vec<Vec<u8>> {
    let events: [&[u8]; 6] = [
        br#" {"path":"/orders/17","sha256":"0","size":1,"data":{}}"#,
        "GET /orders/17 \"ä\" \\ \t\r\n\x08\x0c\x1b\x7f".as_bytes(),
        br#""/orders/17""#,
        b"7",
        b"",
        b"\xff",
    ];
    let mut forms = vec![b"raw".to_vec()];
    for content_type in ["application/json", "text/plain"] {
        for subject in [None, Some("/orders/17"), Some("orders"), Some("a \"b\""), Some("")] {
            for event in events {
                forms.extend(metadata(forms.len(), content_type, subject).inline(event));
            }
        }
    }
    let attributes = [("source".into(), "/shop".into())].into();
    let other = Metadata { attributes, ..metadata(1_000, "text/plain", None) };
    forms.extend(other.inline(b"x").into_iter().chain(other.parts(b"x")));
    forms.extend([other.withheld(b"x", b"salt"), other.in_parts(b"x", &[])]);
    forms
}

fn chain_of(vertices: Vec<Vec<Vec<u8>>>) -> Chain {
    let mut chain = Chain::new();
    chain.topic = Topic::new("audit").ok();
    chain.decide(vertices, false);
    chain
}

fn frames(bytes: &[u8]) -> Vec<Frame> {
    SegmentFrames::new(bytes).collect::<Result<_, _>>().unwrap()
}

fn blocks(bytes: &[u8]) -> Vec<Block> {
    Blocks::new(bytes).map(Result::unwrap).collect()
}

#[test]
fn envelope_of_json_or_text_costs_under_4_bytes() {
    let mut source = Chain::new();
    let lines: Vec<_> = (0..400).map(|_| String::from_utf8(source.line()).unwrap()).collect();
    let bare = chain_of(vec![lines.iter().map(|line| line.clone().into_bytes()).collect()]);
    for content_type in ["application/json", "text/plain"] {
        let entry = |(position, line): (usize, &String)| {
            let path = line.split('"').find(|value| value.starts_with("/api"));
            metadata(position, content_type, path).inline(line.as_bytes()).unwrap()
        };
        let chain = chain_of(vec![lines.iter().enumerate().map(entry).collect()]);
        let sizes = [bare.segment(), chain.segment(), chain.segment_in(V2)];
        let [bare, old, new] = sizes.map(|segment| segment.len() / lines.len());
        assert!(new < bare + 4 && new + 40 < old, "{content_type}: {bare}, {old}, {new}");
    }
}

#[test]
fn envelope_round_trips_after_any_edit() {
    let edits = ["", "\"", "\\", "0", "+", "-", "}", ",", "A", "99999999999", r#","subject":""#];
    let original = |content_type| metadata(9, content_type, Some("b")).inline(b"{\"a\":\"b\"}\n");
    let mut vertices = vec![all_forms()];
    for original in ["application/json", "text/plain"].into_iter().filter_map(original) {
        for at in 0..original.len() {
            let edit =
                |edit: &str, end| [&original[..at], edit.as_bytes(), &original[end..]].concat();
            let edited = edits.into_iter().flat_map(|text| [edit(text, at), edit(text, at + 1)]);
            vertices.push(edited.chain([original.clone(), edit("}", original.len())]).collect());
        }
    }
    let chain = chain_of(vertices);
    let segment = chain.segment_in(V2);
    assert!(blocks(&segment).iter().all(|block| block.version() == V2));
    assert!(frames(&segment) == chain.frames_of(1, 1));
}

#[test]
fn transcoding_gives_the_bytes_of_the_other_encoder_and_clipping_keeps_the_version() {
    let mut chain = mixed();
    assert!(chain.segment_in(V2) == chain.segment(), "raw payloads stay in version 1");
    chain.decide(vec![all_forms(); 2], true);
    chain.decide(vec![all_forms()], false);
    chain.certify(None);
    let [old, new] = [V1, V2].map(|version| blocks(&chain.segment_in(version)).pop().unwrap());
    assert!(old.clone().transcode(V2).unwrap().as_bytes() == new.as_bytes());
    assert!(new.clone().downgrade(V1).unwrap().as_bytes() == old.as_bytes());
    let last = chain.sequence;
    for (block, version) in [(old, V1), (new, V2)] {
        let clipped = block.clip(last, last).unwrap();
        assert_eq!(clipped.version(), version);
        assert_eq!(clipped.frames().unwrap(), chain.frames_of(last.0, last.0));
    }
}

#[test]
fn decoded_payloads_are_equal_in_both_versions_and_share_one_topic() {
    let chain = chain_of(vec![all_forms(), vec![all_forms().remove(1)]]);
    let [old, new] =
        [V1, V2].map(|version| blocks(&chain.segment_in(version))[0].decode().unwrap());
    assert!(old == new);
    let packed =
        Vec::from_iter(new.vertices[0].payloads.iter().filter(|it| it.envelope().is_some()));
    assert!(packed.len() > 40);
    for pair in packed.windows(2) {
        assert!(std::ptr::eq(pair[0].topic().unwrap(), pair[1].topic().unwrap()));
    }
}

/// Changes the decompressed body of a block without a certificate, and corrects the checksums.
fn with_body(block: &Block, change: impl FnOnce(&mut Vec<u8>)) -> Block {
    let bytes = block.as_bytes();
    let end = 8 + u32::from_le_bytes(bytes[4..8].try_into().unwrap()) as usize;
    let mut plain = vec![0; block.decompressed_len()];
    let length = zstd_safe::decompress(plain.as_mut_slice(), &bytes[end..]).unwrap();
    plain.truncate(length);
    change(&mut plain);
    let mut body = vec![0; zstd_safe::compress_bound(plain.len())];
    let length = zstd_safe::compress(body.as_mut_slice(), &plain, 1).unwrap();
    let fields = [length as u32, crc32fast::hash(&body[..length]), 0, 0].map(u32::to_le_bytes);
    let header = [&bytes[..end - 20], &fields.concat()].concat();
    let checksum = crc32fast::hash(&header[8..]).to_le_bytes();
    blocks(&[&header, &checksum[..], &body[..length]].concat()).remove(0)
}

#[test]
fn forged_sections_fail_the_replay_or_give_the_original_frames() {
    let mut chain = chain_of(vec![all_forms().into_iter().step_by(3).collect()]);
    let block = blocks(&chain.segment_in(V2)).remove(0);
    chain.certify(None);
    assert!(chain.replay().take_block(&with_body(&block, |_| {})).is_ok());
    assert!(with_body(&block, |body| body.push(0)).frames().is_err());
    let (original, mut random) = (block.frames().unwrap(), Random::new(b"sections"));
    for round in 0..1_500 {
        let forged = with_body(&block, |body| {
            let at = random.below(body.len());
            body[at] ^= 1 << random.below(8);
        });
        // Transcoding restores the whole body, and decoding leaves the envelopes packed.
        let restored = forged.clone().transcode(V1).and_then(|block| block.frames());
        assert!(restored.ok() == forged.frames().ok(), "round {round}");
        if forged.frames().is_ok_and(|frames| frames != original) {
            assert!(chain.replay().take_block(&forged).is_err(), "round {round}");
        }
    }
}

/// Users have such files: this one must never be regenerated. Its certificate pins every byte of
/// the payloads, whatever the intake writes today.
#[test]
fn golden_segment_of_version_2_still_verifies() {
    let path = "tests/it/segment/golden-2.segment";
    let segment = Segment::open(std::fs::File::open(path).unwrap()).unwrap();
    let mut chain = Chain::new();
    chain.lineage.0[0].checkpoint = segment.certificate_from(Sequence(1)).unwrap();
    let mut replay = chain.replay();
    segment.verify(|block| replay.take_block(block).map(drop)).unwrap();
    replay.finish().unwrap();
    assert_eq!((segment.block(0).unwrap().version(), segment.info().payloads), (V2, 67));
}
