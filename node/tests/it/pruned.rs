//! Nodes join and rejoin a chain whose other members have pruned its beginning.

use crate::{
    cluster::{addresses, http, until as soon},
    http::now_ms,
    process::{self, Process, start_member},
};
use cretoai_control::{client::ControlClient, keys::SecretKey};
use cretoai_store_harness::{Cluster, admin, decide, genesis, payload, topic};
use cretoai_types::{Genesis, Payload, SignedGenesis};
use std::{path::Path, time::Duration};

/// These nodes prune without a backup.
const UNGUARDED_LIMIT: &str = "retention_mb = 1\nrequire_archived = false";

/// A chain of ten minutes ago in the volumes of the first three of four members. The fourth has
/// nothing but its key. Returns the keys, the genesis and the oldest payload.
pub(crate) fn inherited(volume: &Path) -> (Vec<SecretKey>, SignedGenesis, Payload) {
    inherited_by(3, 1, volume)
}

/// The same with so many volumes. The fourth ends after the record of the oldest payload.
fn inherited_by(
    volumes: usize,
    protocol: u32,
    volume: &Path,
) -> (Vec<SecretKey>, SignedGenesis, Payload) {
    let home = |n: usize| volume.join(format!("node-{n}"));
    let keys: Vec<SecretKey> =
        (0..4).map(|n| SecretKey::create(home(n).join("keys/identity.key")).unwrap()).collect();
    let began = now_ms() - 600_000;
    let seeds: Vec<_> = keys.iter().map(|key| *key.seed()).collect();
    let mut cluster = Cluster::on(Genesis { protocol, ..genesis(&seeds, began) }, seeds, |_| ());
    cluster.validators[3].down = volumes < 4;
    let large = |valid_s: u64| {
        let data = (0..8_192).map(|_| rand::random()).collect();
        Payload { valid_until_ms: began + valid_s * 1_000, data, ..payload(0, 0) }
    };
    let oldest = Payload { topic: Some(topic()), ..large(40) };
    decide(&mut cluster, [oldest.clone()].into_iter());
    cluster.validators[3].down = true;
    decide(&mut cluster, (1..330).map(|_| large(40)));
    cluster.at += Duration::from_secs(35);
    decide(&mut cluster, (0..70).map(|_| large(80)));
    let Cluster { validators, folder, genesis, .. } = cluster;
    let signed = SignedGenesis::sign(genesis, &[&admin()]);
    for (n, validator) in validators.into_iter().enumerate().take(volumes) {
        let owner = keys[n].public_key().fingerprint();
        validator.storage.signer().put_genesis(&signed, owner).unwrap();
        drop(validator);
        std::fs::rename(folder.path().join(n.to_string()), home(n).join("db")).unwrap();
    }
    (keys, signed, oldest)
}

/// Three processes go on with an old chain, and may keep a mebibyte of it. The fourth is empty. The
/// fifth is no member, like a node in place of a lost volume.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_member_and_a_new_node_join_others_that_deleted_the_beginning() {
    let volume = tempfile::tempdir().unwrap();
    let (keys, signed, oldest) = inherited(volume.path());
    let all = addresses(5);
    let control = process::admin();
    let start = |n, storage| start_member(n, volume.path(), &all, &control, storage);
    let mut running: Vec<Process> = (0..3).map(|n| start(n, UNGUARDED_LIMIT)).collect();
    for process in &running {
        process.ready().await;
    }
    let post = async |n: usize, data: &[u8]| {
        let answer = http(all[n].clients, "POST /v1/payloads?wait=20000", data).await;
        let json: serde_json::Value = serde_json::from_slice(&answer.1).unwrap();
        assert_eq!(answer.0, 200, "{json}");
        json["id"].as_str().unwrap().to_owned()
    };
    // With a record of today the snapshot is old enough to be served.
    post(0, b"today").await;
    let first = async |n: usize| {
        let status = http(all[n].clients, "GET /v1/status", b"").await.1;
        serde_json::from_slice::<serde_json::Value>(&status).unwrap()["first"].as_u64()
    };
    for n in 0..3 {
        soon("a shorter chain", async || (first(n).await? == 257).then_some(())).await;
    }

    running.push(start(3, ""));
    let client = ControlClient::new(&control).unwrap();
    let key = keys[3].public_key();
    soon("the genesis is taken", async || {
        client.put_genesis(all[3].control, key, &signed).await.ok()
    })
    .await;
    running[3].ready().await;
    assert_eq!(first(3).await, Some(385));
    let new = SecretKey::create(volume.path().join("node-4/keys/identity.key")).unwrap();
    let (learner, at, new) = (start(4, ""), all[4].control, new.public_key());
    soon("the new node takes the genesis", async || {
        client.put_genesis_to_learner(at, new, &signed).await.ok()
    })
    .await;
    for (own, member) in all.iter().zip(&keys) {
        let admitted = std::slice::from_ref(new);
        client.admit_learners(own.control, member.public_key(), admitted).await.unwrap();
    }
    soon("the new node follows", async || {
        let status = client.status(at, new).await.ok()?;
        (status.first >= 385).then_some(())
    })
    .await;
    drop(learner);
    // It is needed for a quorum now.
    drop(running.remove(0));
    let id = post(3, b"with its vote").await;
    let read = http(all[3].clients, &format!("GET /v1/payloads/{id}"), b"").await;
    assert_eq!(read, (200, b"with its vote".to_vec()));
    let id = oldest.id(signed.genesis.chain_id());
    let (status, told) = http(all[3].clients, &format!("GET /v1/payloads/{id}"), b"").await;
    let told = String::from_utf8(told).unwrap();
    assert!(status == 404 && told.contains("before 385 are pruned"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_retention_keeps_its_records_until_a_snapshot_is_allowed() {
    waits_and_rejoins(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoin_request_needs_no_restart_and_is_followed_by_a_backfill() {
    waits_and_rejoins(true).await;
}

async fn waits_and_rejoins(by_request: bool) {
    let volume = tempfile::tempdir().unwrap();
    let (keys, signed, oldest) = inherited_by(4, if by_request { 2 } else { 1 }, volume.path());
    let (all, control) = (addresses(4), process::admin());
    let start = |n, storage| start_member(n, volume.path(), &all, &control, storage);
    let status = async |n: usize| {
        let body = http(all[n].clients, "GET /v1/status", b"").await.1;
        serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default()
    };
    let pruning: Vec<Process> = (0..3).map(|n| start(n, UNGUARDED_LIMIT)).collect();
    for process in &pruning {
        process.ready().await;
    }
    // With a record of today the snapshot is old enough to be served.
    assert_eq!(http(all[0].clients, "POST /v1/payloads?wait=20000", b"today").await.0, 200);
    for n in 0..3 {
        soon("pruning", async || (status(n).await["first"] == 257).then_some(())).await;
    }

    let archive = start(3, "");
    let waiting = soon("the request for an operator", async || {
        tokio::net::TcpStream::connect(all[3].clients).await.ok()?;
        let status = status(3).await;
        status["waitingFor"].as_str()?.contains("before 257").then_some(status)
    })
    .await;
    assert_eq!((&waiting["ready"], &waiting["first"]), (&false.into(), &1.into()), "{waiting}");
    assert!(waiting["waitingFor"].as_str().unwrap().contains("storage.max_replay"), "{waiting}");
    let read = format!("GET /v1/payloads/{}", oldest.id(signed.genesis.chain_id()));
    assert_eq!(http(all[3].clients, &read, b"").await.0, 503);
    let stale_read = format!("{read}?stale=true");
    assert_eq!(http(all[3].clients, &stale_read, b"").await, (200, oldest.data));

    if by_request {
        let (client, sequence) =
            (ControlClient::new(&control).unwrap(), waiting["sequence"].as_u64().unwrap());
        client.rejoin(all[3].control, keys[3].public_key(), sequence).await.unwrap();
        archive.ready().await;
        let is_complete = |it: serde_json::Value| {
            it["first"] == 257 && it["backfill"].is_null() && it["missingRecords"] == 256
        };
        return soon("the backfill", async || is_complete(status(3).await).then_some(())).await;
    }
    drop(archive);
    let allowed = start(3, "max_replay = 1");
    allowed.ready().await;
    soon("the snapshot", async || (status(3).await["first"] == 385).then_some(())).await;
}

/// Two peers have pruned, and the one with the oldest records is down at first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_node_votes_first_and_backfills_from_the_last_copy_after_a_kill() {
    let volume = tempfile::tempdir().unwrap();
    let (keys, signed, oldest) = inherited_by(3, 2, volume.path());
    let (all, control) = (addresses(4), process::admin());
    let start = |n, storage| start_member(n, volume.path(), &all, &control, storage);
    let client = ControlClient::new(&control).unwrap();
    let report = async |n: usize| Some(client.report(all[n].control).await.ok()?.1);
    let post =
        async |n: usize| http(all[n].clients, "POST /v1/payloads?wait=20000", b"new").await.0;
    let (archive, pruning) = (start(0, ""), [1, 2].map(|n| start(n, UNGUARDED_LIMIT)));
    for process in pruning.iter().chain([&archive]) {
        process.ready().await;
    }
    assert_eq!(post(0).await, 200);
    for n in [1, 2] {
        soon("pruning", async || report(n).await.filter(|it| it.status.first == 257)).await;
    }
    drop(archive);

    let (empty, address, key) = (start(3, ""), all[3].control, keys[3].public_key());
    soon("the genesis", async || client.put_genesis(address, key, &signed).await.ok()).await;
    empty.ready().await;
    assert_eq!(post(3).await, 200, "the quorum needs its vote");
    let waits = async || report(3).await?.backfill.filter(|it| it.remaining_records == 256);
    assert_eq!(soon("the records of the pruned peers", waits).await.copied_records, 128);
    assert!(client.rejoin(address, key, 1).await.is_err(), "it is at another sequence");
    drop(empty);

    let restarted = start(3, "");
    restarted.ready().await;
    assert!(waits().await.is_some());
    let _archive = start(0, "");
    let complete =
        soon("the backfill", async || report(3).await.filter(|it| it.backfill.is_none()));
    assert_eq!(complete.await.status.first, 1);
    let id = oldest.id(signed.genesis.chain_id()).to_string();
    assert_eq!(
        http(all[3].clients, &format!("GET /v1/payloads/{id}"), b"").await,
        (200, oldest.data)
    );
    soon("a search of the oldest record", async || {
        let page = http(all[3].clients, "GET /v1/entries?topic=orders&from=1&to=1", b"").await.1;
        String::from_utf8_lossy(&page).contains(&id).then_some(())
    })
    .await;
}
