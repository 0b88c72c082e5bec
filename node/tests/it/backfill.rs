//! A validator that joined after a restore copies the restored history from its peers.

use crate::{
    cluster::{addresses, http, until},
    process::{Process, admin, start_member},
    pruned::until as valid_until,
    restored::{Archived, archived, archived_with, joined_later},
    store::{Cluster, open, payload},
};
use cretoai_archive::Frame;
use cretoai_consensus::engine::{Turn, Write};
use cretoai_control::keys::MlDsa87;
use cretoai_node::storage::{Backfill, Receipted, Storage};
use cretoai_types::{Genesis, Hash, Outcome, Payload, Sequence, SignedGenesis, decode, encode};
use std::path::Path;

/// The genesis of a chain that continues `old`, a restored store, and one that joined later.
fn stores(old: &Archived, directory: &Path) -> (Genesis, Storage, Storage) {
    let genesis = old.successor(&[[1; 32]]);
    let signed = SignedGenesis { genesis: genesis.clone(), signatures: Vec::new() };
    let [restored, joined] = ["restored", "joined"].map(|name| open(&directory.join(name)));
    old.restore(&restored);
    for storage in [&restored, &joined] {
        storage.put_genesis(&signed, Hash([1; 32])).unwrap();
    }
    (genesis, restored, joined)
}

fn step(backfill: &mut Backfill, from: &Storage, into: &Storage) {
    let response = backfill.request().map(|request| from.serve_backfill(&request).unwrap());
    backfill.step(into, &response.unwrap_or_default()).unwrap();
}

#[test]
fn interrupted_backfill_ends_with_the_rows_of_a_restored_store() {
    // Several pages, a record that spans pages, and a payload that does not execute.
    let large = (0..40).map(|n| Payload { data: vec![n; 100_000], ..valid_until(40, 0) });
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
        assert_eq!(joined.verify(&genesis, |_, _| {}).unwrap().faults, Vec::<String>::new());
        assert_eq!(joined.pruned().unwrap_or(Sequence(1)), joined.first().unwrap());
        if backfill.is_done() {
            assert!(steps > 4, "{steps}");
            break;
        }
        if steps == 0 || steps == 2 {
            assert!(joined.pruned().is_some());
            drop(joined);
            joined = open(&directory.path().join("joined"));
            backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
        }
    }
    assert_eq!((joined.first().unwrap(), joined.base().unwrap()), (Sequence(1), None));
    assert_eq!(joined.restored().unwrap(), restored.restored().unwrap());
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
    for lineage in [Vec::new(), vec![1, 2, 3], encode(&archived(3).lineage)] {
        assert!(backfill.step(&joined, &lineage).is_err());
        assert_eq!(joined.restored().unwrap(), None);
        backfill.reset();
    }
    step(&mut backfill, &restored, &joined);

    let page = restored.serve_backfill(&backfill.request().unwrap()).unwrap();
    let forgeries: [fn(&mut Frame) -> bool; 5] = [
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
        let mut frames: Vec<Frame> = decode(&page).unwrap();
        frames.retain_mut(forge);
        assert!(backfill.step(&joined, &encode(&frames)).is_err(), "forgery {number}");
        assert_eq!(joined.finalized(genesis.opening()).unwrap(), None);
        backfill.reset();
    }
    // A peer that withholds the checkpoints cannot prevent receipts.
    let mut frames: Vec<Frame> = decode(&page).unwrap();
    frames.retain(|frame| !matches!(frame, Frame::Checkpoint(_)));
    backfill.step(&joined, &encode(&frames)).unwrap();
    assert_eq!(joined.first().unwrap(), Sequence(1));
    let receipt = joined.receipt(&genesis, &valid_until(40, 0).id(old.chain_id)).unwrap();
    assert!(matches!(receipt, Receipted::Ready(_)));
}

#[test]
fn joining_at_a_snapshot_ends_the_backfill() {
    let (old, directory) = (archived(20), tempfile::tempdir().unwrap());
    let (genesis, restored, joined) = stores(&old, directory.path());
    let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
    step(&mut backfill, &restored, &joined);
    let mut state = joined.state(&genesis).unwrap();
    state.sequence = Sequence(1_024);
    let certificate = genesis.origin.clone().unwrap().checkpoint;
    let snapshot = Write::Snapshot(cretoai_types::Snapshot { certificate, state }.into());
    joined.write(&Turn { writes: vec![snapshot], sync: true, ..Turn::default() }).unwrap();
    step(&mut backfill, &restored, &joined);
    assert!(backfill.is_done() && Backfill::resume(&joined, &genesis).unwrap().is_none());
    assert_eq!(joined.first().unwrap(), Sequence(1_025));
    assert_eq!(joined.finalized(genesis.opening()).unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validators_that_joined_after_a_restore_serve_the_restored_payloads() {
    let volume = tempfile::tempdir().unwrap();
    let (_, signed) = joined_later(volume.path());
    let all = addresses(4);
    let start = |n| start_member(n, volume.path(), &all, &admin(), "");
    let _running: Vec<Process> = (0..4).map(start).collect();
    let old = valid_until(40, 0);
    let id = old.id(signed.genesis.origin.unwrap().chain_id);
    for node in &all[..3] {
        let request = format!("GET /v1/payloads/{id}");
        let served = async || {
            let (status, body) = crate::cluster::try_http(node.clients, &request, b"").await?;
            (status == 200).then_some(body)
        };
        assert_eq!(until("a restored payload", served).await, old.data);
        let (status, page) = http(node.clients, "GET /v1/records?from=1", b"").await;
        let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
        assert_eq!((status, &page["records"][0]["sequence"]), (200, &1.into()));
    }
}
