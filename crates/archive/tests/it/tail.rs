//! The records after the last checkpoint, as an honest or a Byzantine survivor supplies them.

use crate::segment::chain::{Chain, Check, key};
use cretoai_archive::{ChainProof, Frame, Tail, TailRecord};
use cretoai_types::{Certificate, Domain, Hash, NodeId, Outcome, Phase, Signer, Version, View};

/// Gives a record the votes of the first `voters` validators.
fn certify(tail: &mut Tail, record: usize, phase: Phase, voters: u8) {
    let (epoch, view, proposal) = (tail.validators.epoch, View(0), &tail.records[record].proposal);
    let (sequence, digest) =
        (proposal.sequence, proposal.digest(&Domain { chain_id: tail.chain_id, epoch }));
    let mut certificate = Certificate { epoch, phase, view, sequence, digest, votes: vec![] };
    for voter in 0..voters {
        let ballot = certificate.ballot(NodeId(voter.into()), tail.validators.leader(view));
        certificate
            .votes
            .push((ballot.voter, key(voter).sign(&ballot.signing_message(tail.chain_id))));
    }
    tail.records[record].certificate = Some(certificate);
}

/// Returns a chain whose first epoch ends at record 2, and its tail of records 3 to 5 with six
/// payloads each. Those of the last record are valid for `validity_ms`.
fn survivor(validity_ms: u64) -> (ChainProof, Tail) {
    let mut chain = Chain::new();
    chain.log(2);
    chain.validators.protocol = 2;
    chain.end_epoch();
    for validity_ms in [30_000, 30_000, validity_ms] {
        chain.validity_ms = validity_ms;
        chain.decide(vec![vec![vec![1]]; 6], false);
    }
    let records = (3..=5).map(|sequence| {
        let frames = chain.frames_of(sequence, sequence);
        let Frame::Record(record) = frames[0].clone() else { panic!() };
        let vertices = frames.into_iter().filter_map(Frame::into_vertex).collect();
        TailRecord { proposal: record.proposal, vertices, certificate: None }
    });
    let (chain_id, executed, records) = (chain.domain.chain_id, chain.sequence, records.collect());
    let mut tail =
        Tail { version: Version, chain_id, executed, validators: chain.validators, records };
    (0..3).for_each(|record| certify(&mut tail, record, Phase::Commit, 3));
    (ChainProof { epochs: Vec::new(), ..chain.lineage.0.remove(0) }, tail)
}

fn verified(chain: &ChainProof, tail: &Tail) -> Option<(u64, Vec<Hash>)> {
    let verified = tail.verify(chain, &Check)?;
    Some((verified.last, verified.payloads.iter().map(|payload| payload.id).collect()))
}

#[test]
fn survivor_can_shorten_its_tail_but_not_change_it() {
    type Lie = fn(&mut Tail);
    let lies: [(Lie, u64); 16] = [
        (|tail| certify(tail, 2, Phase::Prepare, 4), 5),
        (|tail| tail.records[0].certificate = None, 5),
        (|tail| tail.records[2].vertices.reverse(), 5),
        (|tail| tail.records[2].vertices[0].1[0] = Outcome::Expired, 5),
        (
            |tail| {
                let earlier = tail.records[0].vertices.clone();
                tail.records[2].vertices.extend(earlier);
            },
            5,
        ),
        (|tail| certify(tail, 2, Phase::Prepare, 3), 4),
        (|tail| certify(tail, 2, Phase::Commit, 2), 4),
        (|tail| tail.records[2].certificate.as_mut().unwrap().view = View(1), 4),
        (|tail| tail.records[2].proposal.time_ms += 1, 4),
        (|tail| tail.records[2].vertices.truncate(5), 4),
        (|tail| tail.records[2].vertices[0].0.payloads[0].data[0] = 2, 4),
        (|tail| tail.records[1].vertices[0].1[0] = Outcome::Expired, 4),
        (|tail| tail.records[0].vertices.reverse(), 3),
        (|tail| drop(tail.records.remove(1)), 3),
        (|tail| tail.validators.members.truncate(3), 2),
        (|tail| tail.chain_id = Hash::ZERO, 2),
    ];
    let (chain, honest) = survivor(30_000);
    for (number, (lie, last)) in lies.into_iter().enumerate() {
        let (mut forged, mut shorter) = (honest.clone(), honest.clone());
        lie(&mut forged);
        shorter.records.truncate(last as usize - 2);
        let found = verified(&chain, &forged);
        assert_eq!(found, verified(&chain, &shorter), "lie {number}");
        let extent = found.map_or((2, 0), |(last, ids)| (last, ids.len()));
        assert_eq!(extent, (last, 6 * shorter.records.len()), "lie {number}");
    }
}

#[test]
fn payload_outside_its_validity_does_not_execute_in_the_last_record() {
    let (chain, tail) = survivor(120_000);
    assert_eq!(verified(&chain, &tail).map(|(last, ids)| (last, ids.len())), Some((5, 12)));
}

#[test]
#[ignore = "writes crates/consensus-fuzz/seeds: run it when the format changes"]
fn writes_the_seed_of_the_fuzz_target() {
    let seeds = std::path::Path::new("../consensus-fuzz/seeds");
    let (chain, mut tail) = survivor(30_000);
    // Signatures are large, and a mutation of them reaches no new code.
    tail.records[..2].iter_mut().for_each(|record| record.certificate = None);
    for (vertex, _) in tail.records.iter_mut().flat_map(|record| &mut record.vertices) {
        *vertex = vertex.clone().unsigned();
    }
    assert!(verified(&chain, &tail).is_some());
    std::fs::create_dir_all(seeds.join("decode_tail")).unwrap();
    std::fs::write(seeds.join("decode_tail/00"), cretoai_types::encode(&tail)).unwrap();
    std::fs::write(seeds.join("decode_tail.chain"), cretoai_types::encode(&chain)).unwrap();
}
