//! A node that started from a snapshot copies the older records.

use super::{faults, ids::id_files};
use cretoai_archive::Frame;
use cretoai_control::keys::MlDsa87;
use cretoai_store::{Backfill, PeerLacksRecords, Receipted, Retention, Storage, Watermark};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, SEEDS, WALL, archived, cluster, convict_fourth, decide, forged,
    genesis, payload, put_genesis, seal_all, settle, short_intervals, until,
};
use cretoai_types::{Change, Epoch, Payload, Sequence, encode};
use std::time::Duration;

/// Decides about `records` in two epochs without the fourth node, which then takes a snapshot.
fn joined(mut cluster: Cluster, records: u32) -> Cluster {
    cluster.validators[3].down = true;
    let offset = (cluster.genesis.created_ms - WALL) / 1_000;
    let valid = |seconds: u64| move |n: u32| until(offset + seconds, n);
    let expired = Payload { valid_until_ms: 1, ..payload(7, 10) };
    decide(&mut cluster, (0..20).map(valid(40)).chain([expired]));
    cluster.order(Change::SetParameters(cluster.genesis.parameters));
    cluster.run_until("epoch 1", |it| {
        it.validators[..3].iter().all(|it| it.engine.epoch() == Epoch(1))
    });
    decide(&mut cluster, (20..records).map(valid(40)));
    for (pause, seconds) in [(35, 80), (70, 150)] {
        cluster.at += Duration::from_secs(pause);
        decide(&mut cluster, (0..10).map(valid(seconds)));
    }
    let target = cluster.validators[0].engine.executed();
    cluster.restart(3);
    cluster.run_until("the fourth has caught up", |it| it.all_at_least(target));
    settle(&mut cluster);
    seal_all(&cluster.validators[0].storage, &EACH_INTERVAL);
    let status = cluster.validators[3].storage.backfill().backfill_status().unwrap();
    assert!(status.copied_records == 0 && status.remaining_records > records.into());
    cluster
}

fn new_chain() -> Cluster {
    cluster(&short_intervals(genesis(&SEEDS, WALL), 2))
}

fn step(backfill: &mut Backfill, from: &Storage, into: &Storage) {
    let response =
        backfill.request().map(|request| from.peer_server().serve_history(&request).unwrap());
    backfill.step(into, &response.unwrap_or_default()).unwrap();
}

/// Backfills the fourth node, restarts it after each range, and compares it with the first.
fn backfill_with_restarts(cluster: &mut Cluster) {
    let (genesis, joined_ms) = (cluster.genesis.clone(), cluster.recover(3).joined_ms);
    let mut ranges = 0;
    while let Some(mut backfill) =
        Backfill::resume(&cluster.validators[3].storage, &genesis).unwrap()
    {
        // One peer has segments and the other has rows.
        let [peer, own] = [ranges % 2, 3].map(|n| &cluster.validators[n].storage);
        let before = own.chain().pruned();
        while !backfill.is_done() && own.chain().pruned() == before {
            assert!(own.backfill().backfill_status().is_some());
            step(&mut backfill, peer, own);
        }
        assert_eq!(own.backfill().backfill_status().is_none(), backfill.is_done());
        let base = own.chain().base().unwrap().unwrap();
        let record =
            peer.record_at(base.sequence).unwrap().filter(|_| base.sequence > genesis.opening());
        let tips: Vec<_> = base.tips.iter().map(|(_, tip)| *tip).collect();
        assert_eq!(tips, record.map(|it| it.record.proposal.cut).unwrap_or_default());
        assert_eq!(faults(own, &genesis), Vec::<String>::new());
        seal_all(own, &EACH_INTERVAL);
        cluster.restart(3);
        ranges += 1;
    }
    assert!(ranges > 2 && joined_ms.is_some() && cluster.recover(3).joined_ms == joined_ms);
    let [peer, own] = [0, 3].map(|n| &cluster.validators[n].storage);
    assert_eq!((own.chain().first().unwrap(), own.chain().pruned()), (Sequence(1), None));
    assert_eq!(own.backfill().missing_records(), None);
    assert_eq!(own.chain().restored().unwrap(), peer.chain().restored().unwrap());
    for sequence in (1..=cluster.validators[3].engine.executed().0).map(Sequence) {
        assert_eq!(own.finalized(sequence).unwrap(), peer.finalized(sequence).unwrap());
        for leaf in peer.decided(genesis.chain_id(), sequence, None).unwrap().unwrap().outcomes {
            assert_eq!(own.location(&leaf.payload).unwrap(), peer.location(&leaf.payload).unwrap());
            let Receipted::Ready(receipt) = own.receipt(&genesis, &leaf.payload).unwrap() else {
                panic!("record {sequence} has no receipt")
            };
            assert!(sequence <= genesis.opening() || receipt.verify(&genesis, &MlDsa87).is_ok());
        }
    }
}

#[test]
fn backfilled_store_equals_its_peers_and_serves_a_full_replay() {
    let mut cluster = joined(new_chain(), 140);
    backfill_with_restarts(&mut cluster);
    let target = cluster.validators[3].engine.executed();
    cluster.drops = |it| matches!(it, cretoai_consensus::Message::FetchSnapshot { .. });
    cluster.validators[..2].iter_mut().for_each(|it| it.down = true);
    cluster.wipe(2);
    cluster.run_until("a replay from the backfilled node", |it| it.all_at_least(target));
}

#[test]
fn backfill_continues_into_the_chain_before_a_restore() {
    let old = archived(20);
    let genesis = short_intervals(old.successor(&SEEDS), 2);
    let mut cluster = Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| {
        old.restore(storage);
        put_genesis(storage, &genesis);
    });
    cluster.wipe(3);
    backfill_with_restarts(&mut joined(cluster, 50));
}

#[test]
fn snapshot_deletes_the_id_files_and_the_backfill_brings_them_back() {
    let old = archived(20);
    let genesis = short_intervals(old.successor(&SEEDS), 3);
    let mut cluster = Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| {
        old.restore(storage);
        put_genesis(storage, &genesis);
    });
    decide(&mut cluster, (900..904).map(|n| until(40, n)));
    settle(&mut cluster);
    seal_all(&cluster.validators[3].storage, &EACH_INTERVAL);
    assert!(!id_files(&cluster.validators[3].storage).is_empty());
    let mut cluster = joined(cluster, 50);
    assert!(id_files(&cluster.validators[3].storage).is_empty());
    backfill_with_restarts(&mut cluster);
    assert!(
        id_files(&cluster.validators[3].storage)[0].to_str().unwrap().contains("000000000001-")
    );
}

#[test]
fn forged_records_and_withheld_evidence_are_rejected() {
    let mut cluster = new_chain();
    convict_fourth(&mut cluster);
    let cluster = joined(cluster, 50);
    let [peer, own] = [0, 3].map(|n| &cluster.validators[n].storage);
    let mut backfill = Backfill::resume(own, &cluster.genesis).unwrap().unwrap();
    let (first, page) = (
        own.chain().pruned(),
        peer.peer_server().serve_history(&backfill.request().unwrap()).unwrap(),
    );
    let forgery = forged(&page, |frame| {
        if let Frame::Record(record) = frame {
            record.proposal.time_ms += 1;
        }
        true
    });
    assert!(backfill.step(own, &forgery).is_err() && own.chain().pruned() == first);

    // The ends of epochs and evidence are copied even if every peer has pruned their records.
    backfill.skip_missing(own).unwrap();
    let end = peer.chain().epoch_certificate(Epoch(0)).unwrap().unwrap().state;
    let header = |storage: &Storage| storage.epoch_end_record(cluster.genesis.chain_id(), &end);
    assert!(backfill.step(own, &[]).unwrap_err().is::<PeerLacksRecords>(), "no epoch ends");
    assert_eq!(header(own).unwrap(), None);
    step(&mut backfill, peer, own);
    assert_eq!(header(own).unwrap().unwrap(), header(peer).unwrap().unwrap());
    assert!(backfill.step(own, &[]).unwrap_err().is::<PeerLacksRecords>(), "no evidence");
    assert!(backfill.step(own, &encode(&Some(encode(&Vec::<u8>::new())))).is_err());
    assert!(own.evidence().lacks_evidence().unwrap());
    backfill.reset();
    step(&mut backfill, peer, own);
    assert!(!own.evidence().lacks_evidence().unwrap());
    assert_eq!(own.evidence().page(0, 9).unwrap(), peer.evidence().page(0, 9).unwrap());
}

fn copy_down_to(first: Sequence, cluster: &Cluster) -> Backfill {
    let [peer, own] = [0, 3].map(|n| &cluster.validators[n].storage);
    let resume = || Backfill::resume(own, &cluster.genesis).unwrap().unwrap();
    // A restart keeps the ranges short.
    while own.chain().first().unwrap() > first {
        step(&mut resume(), peer, own);
    }
    resume()
}

#[test]
fn retention_ends_a_backfill_that_is_stalled_or_whose_older_records_are_archived() {
    let cluster = joined(new_chain(), 400);
    let [peer, own] = [0, 3].map(|n| &cluster.validators[n].storage);
    let resume = || Backfill::resume(own, &cluster.genesis).unwrap();
    let (mut backfill, engine) =
        (copy_down_to(Sequence(129), &cluster), &cluster.validators[3].engine);
    let (last, chain_hash) = (engine.executed(), engine.chain_hash());
    let archive_from = |first: u64| {
        own.archive_guard()
            .set_watermark(0, Some(Watermark { first: Sequence(first), last, chain_hash }))
    };
    archive_from(1);
    assert_eq!(own.archive_guard().archived().unwrap(), Some(last));
    for (first, is_stalled, prunes) in [(100, false, false), (130, true, false), (100, true, true)]
    {
        archive_from(first);
        own.archive_guard().set_backfill_stalled(is_stalled);
        let retention = Retention { age_ms: Some(60_000), bytes: None };
        assert_eq!(own.pruner().prune_guarded(retention, u64::MAX, true).unwrap(), prunes);
        assert_eq!(backfill.skip_obsolete(own).unwrap(), prunes, "it needs no peer to end");
    }
    while !backfill.is_done() {
        step(&mut backfill, peer, own);
    }
    assert_eq!(
        (own.chain().first().unwrap(), own.backfill().backfill_status()),
        (Sequence(385), None)
    );
    assert_eq!(own.backfill().missing_records(), None);
    assert!(resume().is_none() && faults(own, &cluster.genesis).is_empty());
}

#[test]
fn missing_records_are_reported_across_a_restart_until_retention_passes_them() {
    let mut cluster = joined(new_chain(), 400);
    let [peer, own] = [0, 3].map(|n| &cluster.validators[n].storage);
    let mut backfill = copy_down_to(Sequence(129), &cluster);
    backfill.skip_missing(own).unwrap();
    while !backfill.is_done() {
        step(&mut backfill, peer, own);
    }
    assert_eq!(own.backfill().missing_records(), Some(128));
    cluster.restart(3);
    let own = &cluster.validators[3].storage;
    assert!(Backfill::resume(own, &cluster.genesis).unwrap().is_none());
    assert_eq!(own.backfill().missing_records(), Some(128));
    assert!(own.pruner().prune(Retention { age_ms: Some(60_000), bytes: None }).unwrap());
    assert_eq!(own.backfill().missing_records(), None);
}
