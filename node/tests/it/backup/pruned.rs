//! Backups of a chain whose nodes have deleted old records, or never had them.

use super::{Created, S3, create, subject, verify};
use crate::{
    cluster::{addresses, http, until},
    process::{Process, admin, start_member},
    pruned::inherited,
    restored::joined_later,
};
use cretoai_control::{
    archive::ArchiveClient,
    archiver::{ArchiveIdentity, SetWatermark, Watermark, WatermarkSource},
    keys::SecretKey,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_go_on_after_the_nodes_deleted_the_records_of_the_last_one() {
    let volume = tempfile::tempdir().unwrap();
    let (keys, signed, _) = inherited(volume.path());
    let (s3, all) = (S3::start().await, addresses(4));
    let chain_id = signed.genesis.chain_id();
    let repository = s3.repository(chain_id);
    let start = async |storage: &str| {
        let start = |n| start_member(n, volume.path(), &all, &admin(), storage);
        let running: Vec<Process> = (0..3).map(start).collect();
        for process in &running {
            process.ready().await;
        }
        running
    };
    let backup = async |seed: u8| -> Created {
        let (own, node) = (all[0].control, keys[0].public_key().fingerprint());
        let reader = SecretKey::from_seed(&[seed; 32]).unwrap();
        let archive = ArchiveClient::new(admin(), own, node);
        archive.open(reader.public_key().fingerprint()).await.unwrap();
        let reader = ArchiveClient::new(reader, own, node);
        let created = create(&reader, &repository, subject(chain_id)).await;
        archive.close().await.unwrap();
        created.unwrap()
    };

    let running = start("").await;
    let first = backup(1).await;
    drop(running);
    // The guard is the default.
    let guarded = "retention_mb = 1";
    let running = start(guarded).await;
    // With a record of today a snapshot is old enough for the records before it to go.
    let posted = http(all[0].clients, "POST /v1/payloads?wait=20000", b"today").await;
    assert_eq!(posted.0, 200);
    let confirm = async |watermark| {
        let request = SetWatermark { source: WatermarkSource::Backup, watermark };
        ArchiveClient::unpinned(admin(), all[0].control).set_watermark(&request).await.unwrap()
    };
    until("blocked pruning", async || confirm(None).await.blocked.then_some(())).await;
    let real = Watermark {
        first: 1,
        sequence: first.sequence,
        chain_hash: first.chain_hash,
        archive: None,
    };
    let fork = Watermark { chain_hash: chain_id.to_string(), ..real.clone() };
    let late = Watermark { first: 2, ..real.clone() };
    let ahead = Watermark { sequence: u64::MAX, ..real.clone() };
    for wrong in [fork, late, ahead] {
        let status = confirm(Some(wrong)).await;
        assert_eq!((status.archived, status.blocked), (None, true));
    }
    let [old, new] = ["a", "b"].map(|digit| digit.repeat(16));
    let of = |ids: &[&String]| {
        let ids = ids.iter().copied().cloned().collect();
        Some(Watermark {
            archive: Some(ArchiveIdentity { ids, replaces_others: false }),
            ..real.clone()
        })
    };
    confirm(of(&[&old])).await;
    until("a shorter chain", async || {
        let status = http(all[0].clients, "GET /v1/status", b"").await.1;
        let status: serde_json::Value = serde_json::from_slice(&status).unwrap();
        (status["first"].as_u64()? > 1).then_some(())
    })
    .await;

    let second = backup(2).await;
    assert_eq!(second.payloads, first.payloads + 1);
    let proven = verify(&repository, &second.id, None).await.unwrap();
    assert_eq!(proven.payloads, second.payloads);

    // The node remembers its archive across a restart.
    drop(running);
    let _running = start(guarded).await;
    until("the guard", async || confirm(None).await.required.then_some(())).await;
    let (sequence, chain_hash) = (second.sequence, &second.chain_hash);
    let newest = |it| Watermark { sequence, chain_hash: chain_hash.clone(), ..it };
    let refused = confirm(of(&[&new]).map(newest)).await;
    assert_eq!((refused.archived, refused.awaited_archives), (None, [old.clone()].into()));
    assert_eq!(
        confirm(Some(newest(real.clone()))).await.archived,
        Some(sequence),
        "it names no archive"
    );
    assert_eq!(confirm(of(&[&old, &new]).map(newest)).await.archived, Some(sequence));
    assert_eq!(confirm(of(&[&old]).map(newest)).await.awaited_archives, [new.clone()].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_validator_that_joined_a_restored_chain_can_be_read() {
    let volume = tempfile::tempdir().unwrap();
    let (keys, signed) = joined_later(volume.path());
    let (s3, all) = (S3::start().await, addresses(4));
    let chain_id = signed.genesis.chain_id();
    let repository = s3.repository(chain_id);
    let backup = async |n: usize| -> Created {
        let _process = start_member(n, volume.path(), &all, &admin(), "");
        let node = keys[n].public_key().fingerprint();
        let archive = ArchiveClient::new(admin(), all[n].control, node);
        let reader = admin().public_key().fingerprint();
        until("the archive", async || archive.open(reader).await.ok()).await;
        create(&archive, &repository, subject(chain_id)).await.unwrap()
    };
    let first = backup(3).await;
    let second = backup(0).await;
    assert_eq!(second.payloads, first.payloads + 1);
    let proven = verify(&repository, &second.id, None).await.unwrap();
    assert_eq!(proven.payloads, second.payloads);
}
