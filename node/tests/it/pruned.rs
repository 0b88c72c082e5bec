//! Stores that do not hold the whole chain: a node begins at a snapshot, and retention deletes what
//! is old.

use crate::{
    cluster::{addresses, http, until as soon},
    http::now_ms,
    process::{self, Process, start_member},
    store::{Cluster, admin, genesis, key_of, payload},
};
use cretoai_consensus::{Message, engine::Role};
use cretoai_control::{client::ControlClient, keys::SecretKey};
use cretoai_node::storage::{Receipted, Retention};
use cretoai_types::{
    Change, Epoch, Genesis, Hash, Height, NodeId, Payload, Sequence, SignedGenesis, Topic,
};
use std::{path::Path, time::Duration};

fn topic() -> Topic {
    Topic::new("orders").unwrap()
}

/// A payload that is valid until so many seconds after the beginning.
pub(crate) fn until(seconds: u64, n: u32) -> Payload {
    let payload = payload(n, 200);
    let valid_until_ms = payload.valid_until_ms + (seconds - 40) * 1_000;
    Payload { valid_until_ms, topic: Some(topic()), ..payload }
}

fn newest(n: u32) -> Payload {
    until(150, 10_000 + n)
}

/// Three of four nodes decide payloads, some more after 35 s, and 80 after another 70 s: longer
/// than executed payloads are remembered. The fourth node has been down from the beginning.
fn old_chain(first: u32, more: u32) -> Cluster {
    grown(Cluster::new(4), first, more)
}

/// The same on top of the chain that a cluster has.
pub(crate) fn grown(mut cluster: Cluster, first: u32, more: u32) -> Cluster {
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    for (validator, seed) in cluster.validators.iter().zip(1_u8..) {
        validator.storage.put_genesis(&signed, key_of(&[seed; 32]).fingerprint()).unwrap();
    }
    cluster.validators[3].down = true;
    decide(&mut cluster, (0..first).map(|n| until(40, n)));
    cluster.at += Duration::from_secs(35);
    decide(&mut cluster, (first..first + more).map(|n| until(80, n)));
    cluster.at += Duration::from_secs(70);
    decide(&mut cluster, (0..80).map(newest));
    cluster
}

/// One sequence for each payload.
pub(crate) fn decide(cluster: &mut Cluster, payloads: impl Iterator<Item = Payload>) {
    for (i, payload) in payloads.enumerate() {
        let before = cluster.validators[0].engine.executed();
        cluster.submit(i % 3, &payload);
        cluster.run_until("a decision", |c| c.all_at_least(before.next()));
    }
}

fn base(cluster: &Cluster, i: usize) -> Option<Sequence> {
    cluster.validators[i].storage.base().unwrap().map(|base| base.sequence)
}

#[test]
fn a_node_begins_at_a_snapshot_and_goes_on_as_a_validator() {
    let mut cluster = old_chain(40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    let begins = base(&cluster, 3).unwrap();
    assert_eq!(begins, Sequence(64));
    let chain_id = cluster.genesis.chain_id();
    let storage = &cluster.validators[3].storage;
    // The records that it keeps are equal to those of the others.
    for sequence in (begins.0 + 1..=target.0).map(Sequence) {
        let theirs = cluster.validators[0].storage.finalized(sequence).unwrap();
        assert_eq!(storage.finalized(sequence).unwrap(), theirs, "{sequence}");
        for (author, tip) in theirs.iter().flat_map(|record| record.places()) {
            assert_eq!(storage.ordered(author, tip.height).unwrap(), Some(sequence));
            let vertex = storage.ordered_vertex(chain_id, author, tip.height).unwrap().unwrap();
            assert_eq!((vertex.sequence, vertex.id), (sequence, tip.id));
            // Its payloads are those of the record, with their positions there.
            let record = storage.decided(chain_id, sequence, None).unwrap().unwrap();
            let stored = storage.vertex(author, tip).unwrap().unwrap();
            assert_eq!(vertex.outcomes.len(), stored.payloads.len());
            for (leaf, payload) in vertex.outcomes.iter().zip(&stored.payloads) {
                assert_eq!(leaf.payload, payload.id(chain_id));
                assert_eq!(record.outcomes[leaf.index as usize], *leaf);
            }
        }
    }
    let receipt = storage.receipt(&cluster.genesis, &newest(1).id(chain_id)).unwrap();
    assert!(matches!(receipt, Receipted::Ready(_)), "{receipt:?}");
    // And of the rest it says that it does not.
    let first = begins.next();
    assert_eq!((storage.first().unwrap(), storage.pruned()), (first, Some(first)));
    assert_eq!(cluster.validators[0].storage.pruned(), None);
    assert_eq!(storage.location(&until(40, 1).id(chain_id)).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1)).unwrap(), Some(begins));
    assert_eq!(storage.ordered_vertex(chain_id, NodeId(0), Height(1)).unwrap(), None);
    assert_eq!(storage.ordered(NodeId(0), Height(1_000_000)).unwrap(), None);
    let answer = storage.records(Epoch(0), Sequence(1)).unwrap();
    assert_eq!(answer, Some(Message::Begins { first }));
    // A restart gives all of it back, and it votes: with another one down it is needed.
    cluster.restart(3);
    cluster.run_until("it may sign", |c| c.validators[3].engine.role() == Role::Validator);
    cluster.validators[1].down = true;
    let before = cluster.validators[0].engine.executed();
    cluster.submit(0, &newest(100));
    cluster.run_until("a decision with its vote", |c| c.all_at_least(before.next()));
    let state = |i: usize| cluster.validators[i].engine.state().clone();
    assert_eq!(state(3), state(0));
}

#[test]
fn the_lane_of_a_validator_that_left_is_pruned_with_its_records() {
    let (mut cluster, left) = (Cluster::new(5), NodeId(4));
    cluster.validators[3].down = true;
    cluster.submit(4, &until(40, 5_000));
    cluster.run_until("a vertex of the fifth", |c| {
        c.validators[0].storage.ordered(left, Height(1)).unwrap().is_some()
    });
    cluster.order(Change::Remove { id: left });
    cluster.run_until("the next epoch", |c| {
        c.validators[..3].iter().all(|validator| validator.engine.epoch() == Epoch(1))
    });
    cluster.validators[4].down = true;
    let mut cluster = grown(cluster, 40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));

    let (begins, storage) = (base(&cluster, 3), &cluster.validators[3].storage);
    assert!(begins.is_some());
    let end = storage.epoch_certificate(Epoch(0)).unwrap().unwrap().state.tips[4].height;
    for height in [Height(1), end] {
        assert_eq!(storage.ordered(left, height).unwrap(), begins, "{height:?}");
    }
    assert_eq!(storage.ordered(left, end.next()).unwrap(), None, "it never was");
    assert_eq!(storage.ordered(NodeId(5), Height(1)).unwrap(), None, "nor was this validator");
}

#[test]
fn retention_deletes_old_records_and_leaves_what_a_joining_node_needs() {
    let mut cluster = old_chain(590, 60);
    let chain_id = cluster.genesis.chain_id();
    let oldest = until(40, 0).id(chain_id);
    let all = Retention { age_ms: Some(86_400_000), bytes: Some(1 << 40) };
    let storage = &cluster.validators[0].storage;
    assert!(!storage.prune(all).unwrap());
    assert!(storage.proof(Sequence(64)).unwrap().is_some());
    let found = storage.location(&oldest).unwrap().unwrap();
    let minute = Retention { age_ms: Some(60_000), bytes: None };
    for i in [0, 2] {
        let storage = &cluster.validators[i].storage;
        let prune = || std::iter::from_fn(|| storage.prune(minute).unwrap().then_some(())).count();
        let batches = std::thread::scope(|scope| {
            let pruning = scope.spawn(prune);
            // Whoever asks meanwhile is told that the first vertex was ordered.
            while !pruning.is_finished() {
                assert!(storage.ordered(NodeId(0), Height(1)).unwrap().is_some());
            }
            pruning.join().unwrap()
        });
        assert_eq!(batches, 2, "of 256 records each, as far as a snapshot covers them");
    }
    assert_eq!(base(&cluster, 0), Some(Sequence(512)));
    assert_eq!(cluster.validators[0].storage.pruned(), Some(Sequence(513)));
    // A limit of the size takes no more than is needed. A start writes everything into tables.
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    storage.wait_for_compactions().unwrap();
    let bytes = storage.sizes().tables - 1;
    let smaller = Retention { age_ms: None, bytes: Some(bytes) };
    assert!(storage.prune(smaller).unwrap() && !storage.prune(smaller).unwrap());
    assert!(storage.sizes().tables <= bytes);
    assert_eq!(base(&cluster, 1), Some(Sequence(256)));
    let storage = &cluster.validators[0].storage;
    assert_eq!(storage.finalized(Sequence(512)).unwrap(), None);
    assert!(storage.finalized(Sequence(513)).unwrap().is_some());
    for sequence in [64, 512] {
        assert_eq!(storage.proof(Sequence(sequence)).unwrap(), None, "a certificate stayed");
    }
    assert_eq!(storage.location(&oldest).unwrap(), None);
    // A reader that found the payload before it was deleted takes nothing for damage.
    let told = storage.payload(&found).unwrap_err();
    assert!(!told.is_damage() && storage.damage().is_none(), "{told}");
    assert!(storage.first_of(&topic(), Sequence(1)).unwrap() > Some(Sequence(512)));
    assert!(storage.lane(NodeId(0), Height(0), Height(9)).unwrap().next().is_none());
    let kept = storage.receipt(&cluster.genesis, &newest(70).id(chain_id)).unwrap();
    assert!(matches!(kept, Receipted::Ready(_)), "{kept:?}");
    // It starts again on what is left, and a new node joins though nobody has the beginning.
    cluster.restart(0);
    assert_eq!(cluster.validators[0].storage.pruned(), Some(Sequence(513)));
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    assert!(base(&cluster, 3) >= Some(Sequence(512)));
    let hash = |i: usize| -> Hash { cluster.validators[i].engine.chain_hash() };
    assert_eq!(hash(3), hash(0));
}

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
        validator.storage.put_genesis(&signed, owner).unwrap();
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
    let mut running: Vec<Process> = (0..3).map(|n| start(n, "retention_mb = 1")).collect();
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
    let pruning: Vec<Process> = (0..3).map(|n| start(n, "retention_mb = 1")).collect();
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
    assert_eq!(http(all[3].clients, &read, b"").await, (200, oldest.data));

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

#[test]
fn retention_needs_the_local_clock_but_no_checkpoint_on_the_interval() {
    let mut cluster = Cluster::new(4);
    cluster.drops = |it| matches!(it, Message::Checkpoint(it) if it.state.sequence.0 % 64 == 0);
    // The pause after 200 records moves the voting window.
    let cluster = grown(cluster, 200, 70);
    let (storage, age_ms) = (&cluster.validators[0].storage, 60_000);
    let retention = Retention { age_ms: Some(age_ms), ..Retention::default() };
    assert!(!storage.prune_at(retention, crate::store::WALL + age_ms).unwrap());
    assert!(storage.prune_at(retention, crate::store::WALL + 2 * age_ms).unwrap());
    assert_eq!(storage.pruned(), Some(Sequence(257)));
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
    let (archive, pruning) = (start(0, ""), [1, 2].map(|n| start(n, "retention_mb = 1")));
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
