use super::{RECORDS, Volumes};
use crate::{
    cluster::{Addresses, addresses, try_http, until},
    process::{Process, admin, start_member, start_member_with},
};
use cretoai_archive::Frame;
use cretoai_node::storage::{Healing, Storage};
use cretoai_store_harness::forged;
use cretoai_types::{Hash, Outcome, Sequence};
use std::{fs, path::Path};

const DAY_MS: u64 = 86_400_000;
/// Keeps a node's records in its tail.
const UNSEALED: &str = "seal_records = 1000000\nseal_after_secs = 1000000000";

/// Changes a byte in the body of the first block.
fn corrupt(segment: &Path) {
    let mut bytes = fs::read(segment).unwrap();
    bytes[400] ^= 1;
    fs::write(segment, bytes).unwrap();
}

async fn until_metric(node: Addresses, name: &str, holds: impl Fn(f64) -> bool) {
    until(name, async || {
        let text = String::from_utf8(try_http(node.metrics, "GET /metrics", b"").await?.1).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        holds(value.parse().unwrap()).then_some(())
    })
    .await;
}

/// Scrubs until nothing is left to do, and returns the bytes read.
fn scrub(storage: &Storage, now_ms: u64) -> usize {
    let mut read = 0;
    let mut count = |bytes: usize| {
        read += bytes;
        true
    };
    while storage.scrubber().scrub(now_ms, DAY_MS, &mut count).unwrap() {}
    read
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_and_missing_segments_are_replaced_from_peers() {
    let (volumes, all) = (Volumes::new(2), addresses(4));
    let start = |n, storage| start_member(n, volumes.directory.path(), &all, &admin(), storage);
    let [scrubbed, missing, read] = [0, 1, 2].map(|n| volumes.seal(n));
    corrupt(&scrubbed);
    fs::remove_file(missing).unwrap();
    corrupt(&read);

    // The scrub finds the damage. Its only peer lacks the same records.
    let mut running: Vec<Process> = vec![start(0, ""), start(1, "")];
    for node in &all[..2] {
        until_metric(*node, "cretoai_segment_heal_failures_total", |it| it > 0.0).await;
        until_metric(*node, "cretoai_segments_damaged", |it| it == 1.0).await;
    }
    until_metric(all[0], "cretoai_scrub_completed_timestamp_seconds", |it| it > 0.0).await;

    // Without a scrub, a read finds it.
    running.extend([start(3, UNSEALED), start(2, "scrub_mb_per_sec = 0")]);
    volumes.until_served(all[2], 1).await;
    for node in &all[..3] {
        until_metric(*node, "cretoai_segments_healed_total", |it| it == 1.0).await;
        until_metric(*node, "cretoai_segments_damaged", |it| it == 0.0).await;
        volumes.until_served(*node, 1).await;
    }
    drop(running);
    for n in 0..3 {
        let verified = volumes.store(n).verifier().verify(&volumes.genesis, |_, _| {}).unwrap();
        assert_eq!((verified.faults, verified.decisions >= RECORDS), (vec![], true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookup_gets_503_until_a_lost_id_file_is_rebuilt() {
    let (volumes, all) = (Volumes::new(3), addresses(4));
    let start = |n| start_member(n, volumes.directory.path(), &all, &admin(), "");
    // Without its segment, the file cannot be rebuilt until a peer is there.
    let segment = volumes.seal(0);
    fs::remove_file(segment.with_extension("ids")).unwrap();
    corrupt(&segment);
    let _alone = start(0);
    let get = async |route: &str, id: Hash, is_stale: bool| {
        let request = format!("GET /v1/{route}/{id}?stale={is_stale}");
        let (status, body) = try_http(all[0].clients, &request, b"").await?;
        Some((status, String::from_utf8_lossy(&body).contains("payload ids of records 1 to")))
    };
    until_metric(all[0], "cretoai_segments_damaged", |it| it == 1.0).await;
    until("the gap", async || {
        get("payloads", Hash::ZERO, true).await.filter(|(_, is_gap)| *is_gap)
    })
    .await;
    for route in ["payloads", "receipts"] {
        for id in [volumes.id(1), Hash::ZERO] {
            assert_eq!(get(route, id, true).await, Some((503, true)));
        }
    }
    let _peers = [1, 2].map(start);
    volumes.until_served(all[0], 1).await;
    // One peer heals the segment, but the node reports absence only once it has heard from two.
    let is_absent = |response: &(u16, bool)| *response == (404, false);
    until("absence", async || get("payloads", Hash::ZERO, false).await.filter(is_absent)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trusted_checkpoint_in_a_damaged_segment_is_checked_after_healing() {
    let (volumes, all) = (Volumes::new(2), addresses(4));
    let chain_hash = volumes.store(0).record_at(Sequence(1)).unwrap().unwrap().chain_hash;
    let start = |n, trusted: Hash| {
        corrupt(&volumes.seal(n));
        let section = format!("[consensus]\ntrusted_checkpoint = '1:{trusted}'");
        start_member_with(n, volumes.directory.path(), &all, &admin(), |toml| toml + &section)
    };
    let (_trusting, mut distrusting) = (start(0, chain_hash), start(1, Hash::ZERO));
    for node in &all[..2] {
        until_metric(*node, "cretoai_segments_damaged", |it| it == 1.0).await;
    }
    let _peer = start_member(2, volumes.directory.path(), &all, &admin(), "");
    assert!(!distrusting.ended().await.success());
    assert_eq!(volumes.store(1).record_at(Sequence(1)).unwrap().unwrap().chain_hash, chain_hash);
    // Two validators are left, which is no quorum.
    volumes.until_read(all[0], 1, true).await;
}

#[test]
fn scrub_resumes_after_a_restart_and_healing_accepts_only_the_own_history() {
    let volumes = Volumes::new(2);
    let segment = volumes.seal(0);
    volumes.seal(1);
    let storage = volumes.store(0);
    assert!(
        storage.scrubber().scrub(0, DAY_MS, |_| false).unwrap(),
        "an interrupted segment is read again"
    );
    assert!(storage.scrubber().scrub(0, DAY_MS, |_| true).unwrap());
    drop(storage);
    let storage = volumes.store(0);
    let (resumed, early, due) = (scrub(&storage, 1), scrub(&storage, 2), scrub(&storage, DAY_MS));
    assert!(resumed < due && early == 0, "{resumed} {early} {due}");
    assert_eq!(storage.segments().damaged_segments(), []);

    // Damage stays known across a restart, although no pass is due.
    corrupt(&segment);
    scrub(&storage, 2 * DAY_MS);
    drop(storage);
    let storage = volumes.store(0);
    scrub(&storage, 2 * DAY_MS + 1);
    let [damaged] = &storage.segments().damaged_segments()[..] else { panic!() };

    let peer = volumes.store(1);
    let healing = || Healing::new(&storage, damaged).unwrap();
    let response = peer.peer_server().serve_history(&healing().request()).unwrap();
    let forgeries: [fn(&mut Frame) -> bool; 4] = [
        |frame| {
            let Frame::Unsigned(vertex) = frame else { return true };
            vertex.payloads.iter_mut().for_each(|payload| payload.data[0] ^= 1);
            true
        },
        |frame| {
            let Frame::Unsigned(vertex) = frame else { return true };
            vertex.outcomes.fill(Outcome::Expired);
            true
        },
        |frame| {
            let Frame::Record(record) = frame else { return true };
            record.proposal.time_ms += u64::from(record.proposal.sequence.0 == RECORDS);
            true
        },
        |frame| !matches!(frame, Frame::Record(record) if record.proposal.sequence == Sequence(1)),
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        assert!(healing().step(&storage, &forged(&response, forge)).is_err(), "forgery {number}");
        assert_eq!(storage.segments().damaged_segments().len(), 1);
    }
    // The last resort keeps the readable certificates that a peer withholds.
    let withheld = forged(&response, |frame| !matches!(frame, Frame::Checkpoint(_)));
    let mut last_resort = healing();
    last_resort.allow_gaps(&storage);
    assert!(last_resort.step(&storage, &withheld).unwrap());
    let healed = storage.segments().segment(Sequence(1)).unwrap().unwrap();
    assert_eq!(healed.certificate_from(Sequence(1)).unwrap().unwrap().state.sequence.0, 128);
    scrub(&storage, 3 * DAY_MS);
    assert_eq!(storage.segments().damaged_segments(), []);
    assert_eq!(storage.finalized(Sequence(1)).unwrap(), peer.finalized(Sequence(1)).unwrap());
    let files = fs::read_dir(segment.parent().unwrap()).unwrap().count();
    assert_eq!(files, storage.segments().list().len(), "no temporary file is left");
}
