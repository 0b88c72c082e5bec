//! The steps of the runbook ChainTimeAhead, on a chain whose newest records are dated tomorrow.

use super::{Chain, S3, restore::Empty};
use crate::{
    cluster::{addresses, http, start, try_http, until},
    http::now_ms,
};
use cretoai_bucket::{
    commands::{restore::restore, verify::verify},
    format::point::Point,
};
use cretoai_control::{api::NodeStatus, keys::SecretKey};
use cretoai_store_harness::{Cluster, admin, genesis, payload};
use cretoai_types::{Genesis, Parameters, Payload, Sequence, SignedGenesis};
use std::time::{Duration, SystemTime};

/// A chain with four correct records and four misdated ones.
fn misdated() -> Chain {
    let volume = tempfile::tempdir().unwrap();
    let secret = SecretKey::create(volume.path().join("node-0/keys/identity.key")).unwrap();
    let (began, seeds) = (now_ms() - 600_000, vec![*secret.seed()]);
    let parameters = Parameters { checkpoint_interval: 4, ..Parameters::default() };
    let genesis = Genesis { parameters, ..genesis(&seeds, began) };
    let (id, key) = (genesis.chain_id(), secret.public_key().clone());
    let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
    let mut cluster = Cluster::on(genesis, seeds, |storage| {
        storage.signer().put_genesis(&signed, key.fingerprint()).unwrap()
    });
    for n in 1..=8 {
        cluster.at += Duration::from_hours(if n == 5 { 24 } else { 0 });
        let valid_until_ms = began + cluster.at.as_millis() as u64 + 30_000;
        cluster.submit(0, &Payload { valid_until_ms, ..payload(n, 20) });
        cluster.run_until("a decision", |it| it.all_at_least(Sequence(n.into())));
    }
    cluster.validators.clear();
    std::fs::rename(cluster.folder.path().join("0"), volume.path().join("node-0/db")).unwrap();
    let all = addresses(1);
    let node = start(0, volume.path(), &all, &SecretKey::from_seed(&[42; 32]).unwrap());
    Chain { own: all[0], key, id, genesis: signed, node, volume }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_to_the_present_corrects_chain_time_and_the_backup_keeps_the_rest() {
    let (s3, old) = (S3::start().await, misdated());
    until("the status to name the runbook", async || {
        let (_, body) = try_http(old.own.clients, "GET /v1/status", b"").await?;
        String::from_utf8_lossy(&body).contains("ChainTimeAhead").then_some(())
    })
    .await;

    let present = Point::Time((SystemTime::now() - Duration::from_secs(1)).try_into().unwrap());
    let repository = s3.repository(old.id);
    let backup = old.backup(1, &repository).await.unwrap();
    assert_eq!(verify(&repository, &backup.id, None).await.unwrap().payloads, 8);
    old.node.stop().await;
    let empty = Empty::start().await;
    empty.open(old.id).await;
    let restored =
        restore(&repository, &backup.id, None, Some(present), vec![empty.writer.clone()]);
    assert_eq!(restored.await.unwrap().payloads, 4);

    let new = empty.continues(old.id).await;
    new.grow(1).await;
    let (_, body) = http(new.own.clients, "GET /v1/status", b"").await;
    assert!(serde_json::from_slice::<NodeStatus>(&body).unwrap().time_ms <= now_ms() + 1_000);
    new.node.stop().await;
}
