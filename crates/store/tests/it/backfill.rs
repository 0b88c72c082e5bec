//! A validator that joined after a restore copies the restored history from its peers.

use cretoai_archive::Frame;
use cretoai_consensus::engine::{Turn, Write};
use cretoai_control::keys::MlDsa87;
use cretoai_store::{Backfill, PeerLacksRecords, Receipted, Storage};
use cretoai_store_harness::{
    Archived, Cluster, archived, archived_with, forged, open, payload, until as valid_until,
};
use cretoai_types::{Genesis, Hash, Outcome, Payload, Sequence, SignedGenesis, encode};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::path::Path;

/// The genesis of a chain that continues `old`, a restored store, and one that joined later.
fn stores(old: &Archived, directory: &Path) -> (Genesis, Storage, Storage) {
    let genesis = old.successor(&[[1; 32]]);
    let signed = SignedGenesis { genesis: genesis.clone(), signatures: Vec::new() };
    let [restored, joined] = ["restored", "joined"].map(|name| open(&directory.join(name)));
    old.restore(&restored);
    for storage in [&restored, &joined] {
        storage.signer().put_genesis(&signed, Hash([1; 32])).unwrap();
    }
    (genesis, restored, joined)
}

pub(crate) fn step(backfill: &mut Backfill, from: &Storage, into: &Storage) {
    let response =
        backfill.request().map(|request| from.peer_server().serve_history(&request).unwrap());
    backfill.step(into, &response.unwrap_or_default()).unwrap();
}

#[test]
fn interrupted_backfill_ends_with_the_rows_of_a_restored_store() {
    // Several pages, a record that spans pages, and a payload that does not execute.
    let mut random = StdRng::seed_from_u64(1);
    let large = (0..40).map(|_| {
        let mut data = vec![0; 100_000];
        random.fill_bytes(&mut data);
        Payload { data, ..valid_until(40, 0) }
    });
    let expired = Payload { valid_until_ms: 1, ..payload(7, 10) };
    let payloads: Vec<Payload> = large.chain([expired]).collect();
    let old = archived_with(|cluster: &mut Cluster| {
        for (n, payload) in payloads.iter().enumerate() {
            cluster.submit(n % 4, payload);
            (0..if n < 20 { 0 } else { 6 }).for_each(|_| cluster.step());
        }
        let ids: Vec<Hash> = payloads.iter().map(|it| it.id(cluster.genesis.chain_id())).collect();
        cluster.run_until("all are decided", |cluster| {
            ids.iter().all(|id| cluster.validators[0].storage.location(id).unwrap().is_some())
        });
    });
    let directory = tempfile::tempdir().unwrap();
    let (genesis, restored, mut joined) = stores(&old, directory.path());
    assert!(Backfill::resume(&restored, &genesis).unwrap().is_none());
    let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
    for steps in 0.. {
        step(&mut backfill, &restored, &joined);
        assert_eq!(
            joined.verifier().verify(&genesis, |_, _| {}).unwrap().faults,
            Vec::<String>::new()
        );
        assert_eq!(joined.chain().pruned().unwrap_or(Sequence(1)), joined.chain().first().unwrap());
        if backfill.is_done() {
            assert!(steps > 4, "{steps}");
            break;
        }
        if steps == 0 || steps == 2 {
            assert!(joined.chain().pruned().is_some());
            drop(joined);
            joined = open(&directory.path().join("joined"));
            backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
        }
    }
    assert_eq!(
        (joined.chain().first().unwrap(), joined.chain().base().unwrap()),
        (Sequence(1), None)
    );
    assert_eq!(joined.chain().restored().unwrap(), restored.chain().restored().unwrap());
    assert!(Backfill::resume(&joined, &genesis).unwrap().is_none());
    let old_genesis = &old.lineage.0[0].genesis.genesis;
    for id in payloads.iter().map(|payload| payload.id(old.chain_id)) {
        assert_eq!(joined.location(&id).unwrap(), restored.location(&id).unwrap());
        let Receipted::Ready(receipt) = joined.receipt(&genesis, &id).unwrap() else { panic!() };
        receipt.verify(old_genesis, &MlDsa87).unwrap();
    }
}

#[test]
fn forged_or_incomplete_responses_store_nothing() {
    let (old, directory) = (archived(20), tempfile::tempdir().unwrap());
    let (genesis, restored, joined) = stores(&old, directory.path());
    let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
    let other = encode(&Some(encode(&archived(3).lineage)));
    for lineage in [Vec::new(), vec![1, 2, 3], encode(&None::<Vec<u8>>), other] {
        assert!(backfill.step(&joined, &lineage).is_err());
        assert_eq!(joined.chain().restored().unwrap(), None);
        backfill.reset();
    }
    step(&mut backfill, &restored, &joined);

    let page = restored.peer_server().serve_history(&backfill.request().unwrap()).unwrap();
    let forgeries: [fn(&mut Frame) -> bool; 6] = [
        // This store is at protocol 1, so it must not get a vertex without a signature.
        |frame| {
            if let Some((vertex, outcomes)) = frame.clone().into_vertex() {
                *frame = Frame::of_vertex(vertex.unsigned(), outcomes);
            }
            true
        },
        |frame| !matches!(frame, Frame::Vertex(_)),
        |frame| {
            let Frame::Checkpoint(certificate) = frame else { return true };
            certificate.signatures.pop().is_some() && certificate.signatures.pop().is_some()
        },
        |frame| {
            let Frame::Record(record) = frame else { return true };
            record.proposal.time_ms += 1;
            true
        },
        |frame| {
            let Frame::Vertex(ordered) = frame else { return true };
            ordered.outcomes.fill(Outcome::Expired);
            true
        },
        |frame| {
            let Frame::Vertex(ordered) = frame else { return true };
            ordered.vertex.payloads.iter_mut().for_each(|payload| payload.data[0] ^= 1);
            true
        },
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        assert!(backfill.step(&joined, &forged(&page, forge)).is_err(), "forgery {number}");
        assert_eq!(joined.finalized(genesis.opening()).unwrap(), None);
        backfill.reset();
    }
    // A peer that withholds the checkpoints cannot prevent receipts.
    let withheld = forged(&page, |frame| !matches!(frame, Frame::Checkpoint(_)));
    backfill.step(&joined, &withheld).unwrap();
    assert!(!joined.chain().is_compact().unwrap());
    assert_eq!(joined.chain().first().unwrap(), Sequence(1));
    let receipt = joined.receipt(&genesis, &valid_until(40, 0).id(old.chain_id)).unwrap();
    assert!(matches!(receipt, Receipted::Ready(_)));
}

#[test]
fn backfill_under_protocol_2_writes_segments_down_to_the_peers_first_record() {
    let (old, directory) = (archived(200), tempfile::tempdir().unwrap());
    let genesis = Genesis { protocol: 2, ..old.successor(&[[1; 32]]) };
    let signed = SignedGenesis { genesis: genesis.clone(), signatures: Vec::new() };
    for first in [1, 30] {
        let store = |name: &str| open(&directory.path().join(format!("{name}-{first}")));
        let (restored, joined) = (store("restored"), store("joined"));
        old.restore_sealed(&restored, Sequence(first));
        for storage in [&restored, &joined] {
            storage.signer().put_genesis(&signed, Hash([1; 32])).unwrap();
        }
        let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
        while !backfill.is_done() {
            let response =
                backfill.request().map(|it| restored.peer_server().serve_history(&it).unwrap());
            if let Err(error) = backfill.step(&joined, &response.unwrap_or_default()) {
                assert!(first > 1 && error.is::<PeerLacksRecords>(), "{error}");
                backfill.skip_missing(&joined).unwrap();
            }
        }
        assert!(Backfill::resume(&joined, &genesis).unwrap().is_none());
        assert!(joined.segments().list().len() > 1);
        assert_eq!(joined.backfill().missing_records(), (first > 1).then_some(first - 1));
        for storage in [&restored, &joined] {
            assert_eq!(storage.chain().first().unwrap(), Sequence(first));
            assert_eq!(
                storage.verifier().verify(&genesis, |_, _| {}).unwrap().faults,
                Vec::<String>::new()
            );
            for n in 0..200 {
                let id = valid_until(40, n).id(old.chain_id);
                assert_eq!(storage.location(&id).unwrap().is_some(), u64::from(n) + 1 >= first);
            }
            for n in [29, 199] {
                let receipt = storage.receipt(&genesis, &valid_until(40, n).id(old.chain_id));
                let Receipted::Ready(receipt) = receipt.unwrap() else { panic!("payload {n}") };
                receipt.verify(&old.lineage.0[0].genesis.genesis, &MlDsa87).unwrap();
            }
        }
    }
}

#[test]
fn snapshot_under_protocol_1_ends_the_backfill() {
    let (old, directory) = (archived(20), tempfile::tempdir().unwrap());
    let (genesis, restored, joined) = stores(&old, directory.path());
    let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
    step(&mut backfill, &restored, &joined);
    let mut state = joined.chain().state(&genesis).unwrap();
    state.sequence = Sequence(1_024);
    let certificate = genesis.origin.clone().unwrap().checkpoint;
    let snapshot = Write::Snapshot(cretoai_types::Snapshot { certificate, state }.into());
    joined.log().write(&Turn { writes: vec![snapshot], sync: true, ..Turn::default() }).unwrap();
    step(&mut backfill, &restored, &joined);
    assert!(backfill.is_done() && Backfill::resume(&joined, &genesis).unwrap().is_none());
    assert_eq!(joined.chain().first().unwrap(), Sequence(1_025));
    assert_eq!(joined.finalized(genesis.opening()).unwrap(), None);
}
