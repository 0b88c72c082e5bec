//! The writer's extracts verify, for any period of a history with a restore.

use cretoai_control::keys::SecretKey;
use cretoai_types::{
    AdminPolicy, CheckpointCertificate, CheckpointState, Domain, Epoch, Genesis, GenesisMember,
    NodeId, Origin, Outcome, OutcomeLeaf, Payload, Proposal, Record, Sequence, Topic, View,
    outcomes_root,
};
use cretoai_verify::{
    Error, FileError, Options,
    extract::{Erasure, Scope, Writer, preamble},
};
use std::io::Cursor;

/// A record, its payloads and its certificate.
type Decision = (Domain, Record, Vec<Payload>, CheckpointCertificate);

fn key() -> SecretKey {
    SecretKey::from_seed(&[1; 32]).unwrap()
}

fn topic() -> Topic {
    Topic::new("audit").unwrap()
}

/// A chain of six records, each at ten times its sequence. Every third one is empty; the others
/// have one payload of the topic, whose data is the sequence, and one without a topic.
fn chain(origin: Option<Origin>) -> (Genesis, Vec<Decision>) {
    let key = key();
    let proof = key.sign(&Genesis::possession_message("chain", "node"));
    let member = GenesisMember { name: "node".into(), key: key.public_key().clone(), proof };
    let admins = AdminPolicy::one(key.public_key().clone());
    let genesis = Genesis { origin, ..Genesis::new("chain", admins, vec![member], 0) };
    let domain = Domain { chain_id: genesis.chain_id(), epoch: Epoch(0) };
    let mut prev = domain.chain_id;
    let decide = |number: u64| {
        let payload =
            |topic| Payload { key: [0; 16], valid_until_ms: 0, topic, data: vec![number as u8] };
        let mut payloads = vec![payload(None), payload(Some(topic()))];
        payloads.retain(|_| !number.is_multiple_of(3));
        let leaf = |(index, payload): (u32, &Payload)| OutcomeLeaf {
            index,
            topic: payload.topic.clone(),
            payload: payload.id(domain.chain_id),
            outcome: Outcome::Executed,
        };
        let outcomes = outcomes_root(&(0..).zip(&payloads).map(leaf).collect::<Vec<_>>());
        let (sequence, time_ms) = (Sequence(number), 10 * number);
        let proposal = Proposal { sequence, prev, time_ms, origin_view: View(0), cut: Vec::new() };
        let record = Record { proposal, vertices: Vec::new(), outcomes };
        prev = record.chain_hash(&domain);
        let (epoch, tips) = (domain.epoch, Vec::new());
        let state = CheckpointState {
            epoch,
            sequence,
            chain_hash: prev,
            tips,
            root: prev,
            successor: None,
        };
        let signatures = vec![(NodeId(0), key.sign(&state.signing_message(domain.chain_id)))];
        (domain, record, payloads, CheckpointCertificate { state, signatures })
    };
    let decisions = (genesis.opening().0 + 1..).take(6).map(decide).collect();
    (genesis, decisions)
}

#[test]
fn written_extract_has_exactly_the_certified_payloads_of_its_period() {
    let (old, mut history) = chain(None);
    let checkpoint = history[5].3.clone();
    let (new, later) = chain(Some(Origin { chain_id: old.chain_id(), checkpoint, time_ms: 65 }));
    history.extend(later);
    let chains = [(&old, &[][..]), (&new, &[][..])];
    let ends = (0..=130).step_by(10).map(Some).chain([None]);
    for (since_ms, until_ms) in ends.flat_map(|end| (0..=100).step_by(5).map(move |it| (it, end))) {
        if until_ms.is_some_and(|until| until <= since_ms) {
            continue;
        }
        let scope = Scope { topic: topic(), since_ms, until_ms };
        let mut writer = Writer::new(scope, &chains, Cursor::new(Vec::new()));
        for (domain, record, payloads, certificate) in &history {
            writer.record(*domain, record).unwrap();
            for payload in payloads {
                writer.payload(payload.id(domain.chain_id), payload, Outcome::Executed).unwrap();
            }
            // The origin certifies record 6, and nothing certifies 11 and 12.
            if [3, 10].contains(&record.proposal.sequence.0) {
                writer.certificate(certificate).unwrap();
            }
        }
        let (mut file, mut found) = (Vec::new(), Vec::new());
        let written = writer.finish(false, &mut file).unwrap();
        let genesis = if written.chain_id == new.chain_id() { &new } else { &old };
        let verified = Options::default().verify_extract("x".as_ref(), &file[..], genesis, |it| {
            found.push(u64::from(it.data[0]));
            Ok(())
        });
        let period = since_ms..until_ms.unwrap_or(u64::MAX);
        assert_eq!(verified.unwrap().scope.until_ms, until_ms.filter(|until| *until <= 100));
        let expected = (1..=10).filter(|n| n % 3 != 0 && period.contains(&(10 * n)));
        assert_eq!(found, expected.collect::<Vec<u64>>(), "{period:?}");
    }
    let scope = Scope { topic: topic(), since_ms: 0, until_ms: None };
    assert!(
        Writer::new(scope, &chains, Cursor::new(Vec::new())).finish(false, &mut vec![]).is_err()
    );
}

#[test]
fn margin_ends_at_its_last_payload_and_crosses_no_restore() {
    let (old, mut history) = chain(None);
    let checkpoint = history[5].3.clone();
    let (new, later) = chain(Some(Origin { chain_id: old.chain_id(), checkpoint, time_ms: 65 }));
    history.extend(later);
    let chains = [(&old, &[][..]), (&new, &[][..])];
    for (margin_ms, last_ms) in [(0, 20), (25, 20), (26, 40), (1_000, 50)] {
        let scope = Scope { topic: topic(), since_ms: 0, until_ms: Some(15) };
        let mut writer =
            Writer::new(scope, &chains, Cursor::new(Vec::new())).with_margin(margin_ms);
        for (domain, record, payloads, certificate) in &history {
            writer.record(*domain, record).unwrap();
            for payload in payloads {
                writer.payload(payload.id(domain.chain_id), payload, Outcome::Executed).unwrap();
            }
            writer.certificate(certificate).unwrap();
        }
        assert!(writer.is_complete());
        let mut file = Vec::new();
        writer.finish(false, &mut file).unwrap();
        let summary = Options::default().verify_extract("x".as_ref(), &file[..], &old, |_| Ok(()));
        assert_eq!(summary.unwrap().last_time_ms, last_ms, "{margin_ms}");
    }
}

#[test]
fn hidden_payload_changes_only_an_extract_that_has_its_row() {
    let (genesis, history) = chain(None);
    let (chains, erasure) = ([(&genesis, &[][..])], Erasure { order: Sequence(9), reason: 1 });
    let write = |hidden: (u64, usize)| {
        let scope = Scope { topic: topic(), since_ms: 15, until_ms: None };
        let mut writer = Writer::new(scope, &chains, Cursor::new(Vec::new()));
        for (sequence, (domain, record, payloads, certificate)) in (1..).zip(&history) {
            writer.record(*domain, record).unwrap();
            for (index, payload) in payloads.iter().enumerate() {
                let id = payload.id(domain.chain_id);
                if hidden == (sequence, index) {
                    writer.erased(id, payload.topic.clone(), Outcome::Executed, erasure).unwrap();
                } else {
                    writer.payload(id, payload, Outcome::Executed).unwrap();
                }
            }
            if sequence == 4 {
                writer.certificate(certificate).unwrap();
            }
        }
        let mut file = Vec::new();
        writer.finish(false, &mut file).unwrap();
        file
    };
    let plain = write((0, 0));
    assert!(plain.starts_with(&preamble(false)));
    // Before the period, of another topic, and after the last certificate.
    for outside in [(1, 1), (2, 0), (5, 1)] {
        assert!(write(outside) == plain, "{outside:?}");
    }
    for sequence in [2, 4] {
        let file = write((sequence, 1));
        assert!(file.starts_with(&preamble(true)));
        let verify = |options: Options| {
            options.verify_extract("x".as_ref(), &file[..], &genesis, |_| Ok(()))
        };
        let refusal = verify(Options::default()).unwrap_err();
        assert!(matches!(refusal, FileError::Invalid { error: Error::Erased(1), .. }));
        let summary = verify(Options::default().allowing_erased()).unwrap();
        let row = summary.erased().listed[0];
        assert_eq!((summary.payloads, summary.erased().count), (2, 1));
        assert_eq!((row.sequence.0, row.index, row.erasure), (sequence, 1, erasure));
    }
}
