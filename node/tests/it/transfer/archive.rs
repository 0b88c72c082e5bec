use super::{RECORDS, Volumes};
use crate::{
    cluster::{Addresses, CLUSTER, addresses, http, until},
    process::{Process, admin, start, start_member},
};
use bytes::Bytes;
use cretoai_archive::{Block, Blocks, Frame, Frames, Increment, Lineage, Replay};
use cretoai_control::{
    api::decode_base64,
    archive::{ArchiveClient, ArchiveInfo, RestorePlan},
    client::{ControlClient, ControlError},
    keys::{MlDsa87, SecretKey},
};
use cretoai_store_harness::open;
use cretoai_types::{
    AdminPolicy, Genesis, GenesisMember, Hash, Origin, Receipt, Sequence, SignedGenesis, Snapshot,
    decode,
};
use std::{fmt::Debug, sync::Arc};

/// The status, code and message of a refused request.
fn refusal<T: Debug>(result: Result<T, ControlError>) -> (u16, String, String) {
    match result {
        Err(ControlError::Refused { status, code, message, .. }) => {
            (status.as_u16(), code, message)
        }
        other => panic!("{other:?}"),
    }
}

fn key(seed: u8) -> (SecretKey, Hash) {
    let key = SecretKey::from_seed(&[seed; 32]).unwrap();
    let fingerprint = key.public_key().fingerprint();
    (key, fingerprint)
}

/// Opens a node's archive, and returns its reader.
async fn reader(node: Addresses) -> ArchiveClient {
    let (control, (key, reader)) = (ArchiveClient::unpinned(admin(), node.control), key(7));
    until("the archive", async || control.open(reader).await.ok()).await;
    ArchiveClient::unpinned(key, node.control)
}

fn replay_blocks(replay: &mut Replay, bytes: &[u8]) {
    for block in Blocks::new(bytes) {
        replay.take_block(&block.unwrap()).unwrap();
    }
    assert_eq!(replay.certified(), Some(replay.sequence()));
}

/// The blocks of the records `first..=last`.
fn range(bytes: &[u8], first: u64, last: u64) -> Bytes {
    let overlaps = |block: &Block| block.info().first.0 <= last && first <= block.info().last.0;
    let blocks = Blocks::new(bytes).map(Result::unwrap).filter(overlaps);
    let clipped = blocks.map(|block| block.clip(Sequence(first), Sequence(last)).unwrap());
    clipped.flat_map(|block| block.as_bytes().to_vec()).collect()
}

/// A node without a chain, and the writer of its restore.
struct Target {
    own: Addresses,
    process: Option<Process>,
    volume: tempfile::TempDir,
    writer: ArchiveClient,
}

impl Target {
    fn new(own: Addresses) -> Self {
        let writer = ArchiveClient::unpinned(key(8).0, own.control);
        Self { own, process: None, volume: tempfile::tempdir().unwrap(), writer }
    }

    /// Kills and starts the node, and lets the writer in.
    async fn restart(&mut self, chain_id: Hash) {
        self.process = None;
        self.process = Some(start(self.volume.path(), self.own, &admin(), 0));
        let control = ArchiveClient::unpinned(admin(), self.own.control);
        until("the restore", async || control.open_restore(key(8).1, chain_id).await.ok()).await;
    }

    /// Starts a chain that continues the restored one.
    async fn bootstrap(&self, chain_id: Hash) -> Genesis {
        let control = ArchiveClient::unpinned(admin(), self.own.control);
        let restored = control.restored().await.unwrap();
        let checkpoint = decode(&decode_base64(&restored.checkpoint.unwrap()).unwrap()).unwrap();
        let client = ControlClient::new(&admin()).unwrap();
        let (key, attested) = client.attest(self.own.control, &[1; 32], CLUSTER).await.unwrap();
        let proof = attested.possession_signature().unwrap();
        let member = GenesisMember { name: attested.pod_name, key: key.clone(), proof };
        let admins = AdminPolicy::one(admin().public_key().clone());
        let mut genesis = Genesis::new(CLUSTER, admins, vec![member], restored.time_ms);
        genesis.origin = Some(Origin { chain_id, checkpoint, time_ms: restored.time_ms });
        let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
        client.put_genesis(self.own.control, &key, &signed).await.unwrap();
        self.process.as_ref().unwrap().ready().await;
        genesis
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_2_serves_blocks_and_increments_without_a_frozen_copy() {
    let (volumes, all) = (Volumes::new(2), addresses(4));
    let chain_id = volumes.genesis.chain_id();
    let sealed = std::fs::read(volumes.seal(0)).unwrap();
    let start = |n| start_member(n, volumes.directory.path(), &all, &admin(), "");
    let _running: Vec<Process> = (0..3).map(start).collect();
    let reader = reader(all[0]).await;
    let info = ArchiveInfo { blocks: true, first: 1, end: RECORDS, requires_archived: true };
    assert_eq!(reader.info().await.unwrap(), info);
    assert!(!volumes.database(0).with_extension("frozen").exists());
    let (status, code, message) = refusal(reader.records(1).await);
    assert_eq!((status, code.as_str(), message.contains("upgrade")), (409, "blocks_only", true));
    let snapshot: Snapshot = decode(&reader.snapshot().await.unwrap().unwrap()).unwrap();
    snapshot.verify(chain_id, &volumes.genesis.validators(), &MlDsa87).unwrap();

    // The archiver has its own key, which opens nothing else.
    let (key, fingerprint) = key(9);
    let node = volumes.keys[0].public_key().fingerprint();
    let control = ArchiveClient::new(admin(), all[0].control, node);
    let archiver = ArchiveClient::unpinned(key, all[0].control);
    assert!(archiver.live_lineage().await.is_err());
    control.admit_archiver(fingerprint).await.unwrap();
    assert_eq!(refusal(archiver.blocks(1).await).0, 403);
    assert_eq!(refusal(archiver.admit_archiver(fingerprint).await).0, 403);
    assert_eq!(refusal(reader.increment(0, 0).await).0, 403);
    let lineage: Lineage = decode(&archiver.live_lineage().await.unwrap()).unwrap();
    assert_eq!(archiver.live_snapshot().await.unwrap(), reader.snapshot().await.unwrap());
    let mut live = Replay::begin(&lineage, chain_id, Arc::new(MlDsa87)).unwrap();
    let increment = async |after| -> Increment {
        decode(&archiver.increment(after, lineage.next_epoch().0).await.unwrap()).unwrap()
    };
    assert!(increment(RECORDS).await.blocks.is_empty());
    assert!(increment(u64::MAX).await.blocks.is_empty());

    // The chain grows while the archive is open. An increment spans the segment and the tail.
    until("a new payload", async || {
        let posted = http(all[0].clients, "POST /v1/payloads?wait=20000", b"new").await;
        (posted.0 == 200).then_some(())
    })
    .await;
    let cutoff = cretoai_control::archiver::Cutoff {
        chain_id: chain_id.to_string(),
        cluster: "prod".into(),
        sequence: 1,
        chain_hash: String::new(),
        before_ms: 0,
        max_age_seconds: 1,
    };
    archiver.log_cutoff(&cutoff).await.unwrap();
    let logged =
        http(all[0].clients, &format!("GET /v1/records?from={RECORDS}&topic=creto.expiry"), b"")
            .await;
    assert!(String::from_utf8_lossy(logged.1.as_ref()).contains("executed"), "{logged:?}");
    // Only the control key logs administrative events, and a repeated request adds no entry.
    let events = cretoai_control::admin::AdminEvents {
        key: [7; 16],
        valid_until_ms: cretoai_control::clock::unix_ms() + 50_000,
        events: vec![serde_json::from_str(r#"{"action":"setHolds"}"#).unwrap()],
    };
    assert_eq!(refusal(archiver.log_admin_events(&events).await).0, 403);
    for node in &all[..2] {
        let client = ArchiveClient::unpinned(admin(), node.control);
        until("the event", async || client.log_admin_events(&events).await.ok()).await;
    }
    let search = "GET /v1/entries?topic=creto.admin&sender=creto.operator&action=setHolds";
    let entries = until("its entry", async || {
        let page = http(all[1].clients, search, b"").await.1;
        let page: serde_json::Value = serde_json::from_slice(page.as_ref()).ok()?;
        Some(page["entries"].as_array()?.len()).filter(|count| *count > 0)
    })
    .await;
    assert_eq!(entries, 1);
    let grown = until("its certificate", async || {
        Some(increment(0).await).filter(|it| it.checkpoint != lineage.0[0].checkpoint)
    })
    .await;
    live.extend(&grown).unwrap();
    replay_blocks(&mut live, &grown.blocks);
    assert_eq!((live.finish(), live.payloads() > RECORDS), (Ok(()), true));

    let blocks = reader.blocks(1).await.unwrap();
    assert!(sealed.starts_with(&blocks[..blocks.len().min(10_000)]), "blocks are copied");
    let lineage: Lineage = decode(&reader.lineage().await.unwrap()).unwrap();
    let mut replay = Replay::begin(&lineage, chain_id, Arc::new(MlDsa87)).unwrap();
    replay_blocks(&mut replay, &blocks);
    assert_eq!((replay.finish(), replay.payloads()), (Ok(()), RECORDS));
    assert_eq!(control.progress().await.unwrap().sequence, RECORDS);
    control.dismiss_archiver().await.unwrap();
    assert!(archiver.live_lineage().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_from_blocks_checks_its_size_starts_late_and_resumes() {
    let (volumes, all) = (Volumes::new(2), addresses(5));
    let chain_id = volumes.genesis.chain_id();
    let source = start_member(0, volumes.directory.path(), &all[..4], &admin(), "");
    let reader = reader(all[0]).await;
    let (lineage, blocks) = (reader.lineage().await.unwrap(), reader.blocks(1).await.unwrap());
    drop(source);

    let mut target = Target::new(all[4]);
    target.restart(chain_id).await;
    let writer = target.writer.clone();
    let plan = RestorePlan {
        first: 40,
        bytes: 1 << 20,
        payloads: RECORDS,
        sealed: true,
        hides_entries: true,
    };
    let begin = async |plan: RestorePlan| {
        writer.put_lineage(lineage.clone()).await.unwrap();
        writer.plan_restore(&plan).await.map(|restored| restored.sequence)
    };
    let (status, code, message) = refusal(begin(RestorePlan { bytes: 1 << 60, ..plan }).await);
    assert_eq!((status, code.as_str()), (507, "no_space"));
    assert!(message.contains(&((1_u64 << 40) + 1).to_string()), "{message}");
    assert_eq!(refusal(begin(RestorePlan { first: RECORDS + 1, ..plan }).await).0, 409);
    begin(RestorePlan { sealed: false, ..plan }).await.unwrap();
    assert!(refusal(writer.put_blocks(range(&blocks, 40, 64)).await).2.contains("sealed"));
    begin(plan).await.unwrap();
    assert!(refusal(writer.put_blocks(range(&blocks, 41, 64)).await).2.contains("record 40"));

    // Records that no certificate covers are not kept, and neither is their start.
    assert_eq!(begin(RestorePlan { first: 45, ..plan }).await.unwrap(), 44);
    assert_eq!(writer.put_blocks(range(&blocks, 45, 50)).await.unwrap().sequence, 50);
    assert_eq!(begin(plan).await.unwrap(), 39);
    for (first, last) in [(40, 50), (51, 64), (65, 100)] {
        assert_eq!(writer.put_blocks(range(&blocks, first, last)).await.unwrap().sequence, last);
    }
    target.restart(chain_id).await;
    for first in [1, 66] {
        assert!(refusal(begin(RestorePlan { first, ..plan }).await).2.contains("empty volume"));
    }
    assert_eq!(begin(RestorePlan { first: 30, ..plan }).await.unwrap(), 64);
    assert_eq!(begin(plan).await.unwrap(), 64);
    let restored = writer.put_blocks(range(&blocks, 65, RECORDS)).await.unwrap();
    assert_eq!((restored.sequence, restored.checkpoint.is_some()), (RECORDS, true));

    let genesis = target.bootstrap(chain_id).await;
    let clients = target.own.clients;
    for sequence in [40, RECORDS] {
        volumes.until_served(target.own, sequence).await;
        let request = format!("GET /v1/receipts/{}", volumes.id(sequence));
        let receipt = Receipt::decode(&http(clients, &request, b"").await.1).unwrap();
        receipt.verify(&volumes.genesis, &MlDsa87).unwrap();
    }
    let (status, body) = http(clients, "GET /v1/records?from=39", b"").await;
    assert_eq!((status, String::from_utf8(body).unwrap().contains("pruned")), (404, true));
    assert_eq!(http(clients, "POST /v1/payloads?wait=20000", b"new").await.0, 200);

    // The new chain is at protocol 1, but its store has segments, and it starts late.
    let reader = self::reader(target.own).await;
    let info = reader.info().await.unwrap();
    assert_eq!((genesis.protocol, info.blocks, info.first), (1, true, 40));
    assert_eq!(refusal(reader.blocks(39).await).1, "pruned");
    let lineage: Lineage = decode(&reader.lineage().await.unwrap()).unwrap();
    let again = reader.blocks(40).await.unwrap();
    let previous = Blocks::new(&again[..]).next().unwrap().unwrap().info().previous;
    let replay = Replay::begin(&lineage, genesis.chain_id(), Arc::new(MlDsa87)).unwrap();
    let mut replay = replay.after(Sequence(39), previous, 0);
    replay_blocks(&mut replay, &again);
    assert_eq!((replay.finish(), replay.payloads()), (Ok(()), RECORDS - 39 + 1));
    target.process = None;
    let storage = open(&target.volume.path().join("node-0/db"));
    assert_eq!(
        storage.verifier().verify(&genesis, |_, _| {}).unwrap().faults,
        Vec::<String>::new()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_1_serves_signed_frames_that_restore_without_segments() {
    let (volumes, all) = (Volumes::new(1), addresses(5));
    let chain_id = volumes.genesis.chain_id();
    let _source = start_member(0, volumes.directory.path(), &all[..4], &admin(), "");
    let reader = reader(all[0]).await;
    assert!(!reader.info().await.unwrap().blocks);
    let (lineage, frames) = (reader.lineage().await.unwrap(), reader.records(1).await.unwrap());
    let signed = Frames::of(&frames).filter(|frame| matches!(frame, Ok(Frame::Vertex(_))));
    assert_eq!(signed.count() as u64, RECORDS);

    for (first, sealed) in [(1, false), (70, false), (1, true)] {
        let mut target = Target::new(all[4]);
        target.restart(chain_id).await;
        target.writer.put_lineage(lineage.clone()).await.unwrap();
        let plan = RestorePlan { first, bytes: 0, payloads: 0, sealed, hides_entries: false };
        target.writer.plan_restore(&plan).await.unwrap();
        target.writer.put_records(reader.records(first).await.unwrap()).await.unwrap();
        let genesis = target.bootstrap(chain_id).await;
        volumes.until_served(target.own, first).await;
        target.process = None;
        let storage = open(&target.volume.path().join("node-0/db"));
        assert_eq!(
            (storage.chain().is_compact().unwrap(), storage.chain().first().unwrap().0),
            (sealed, first)
        );
        assert_eq!(
            storage.verifier().verify(&genesis, |_, _| {}).unwrap().faults,
            Vec::<String>::new()
        );
    }
}
