//! Four processes at protocol 2 are archived continuously to SeaweedFS, and lose their volumes
//! under load.

use super::{S3, create, restore::Empty, subject, verify};
use crate::{
    cluster::{http, try_http, until},
    host,
    init::{Process, command, init, run},
};
use cretoai_backup::archiver::{Addresses, Archiver};
use cretoai_bucket::{
    commands::restore::{Request, restore, run_preflight},
    replay::timeline::Retained,
};
use cretoai_control::{
    archive::ArchiveClient,
    keys::{MlDsa87, SecretKey},
};
use cretoai_node::cli::init::read_genesis;
use cretoai_types::Receipt;
use serde_json::Value;
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// A payload that a node called final.
struct Final {
    id: String,
    data: Vec<u8>,
    sequence: u64,
    at: Instant,
}

/// Without a bound, the load starves the archiver on a slow host.
const MAX_IN_FLIGHT: usize = 20;

/// Submits 100 payloads a second, if the host keeps up, until it is dropped.
async fn load(to: SocketAddr, finals: Arc<Mutex<Vec<Final>>>) {
    let (mut ticks, mut requests) =
        (tokio::time::interval(Duration::from_millis(10)), JoinSet::new());
    for number in 0..u64::MAX {
        ticks.tick().await;
        if requests.len() == MAX_IN_FLIGHT {
            requests.join_next().await;
        }
        let finals = Arc::clone(&finals);
        requests.spawn(async move {
            let data = format!("payload {number}").into_bytes();
            if let Some((200, body)) = try_http(to, "POST /v1/payloads?wait=20000", &data).await {
                let body: Value = serde_json::from_slice(&body).unwrap();
                let (id, sequence) =
                    (body["id"].as_str().unwrap().into(), body["sequence"].as_u64());
                let at = Instant::now();
                finals.lock().unwrap().push(Final { id, data, sequence: sequence.unwrap(), at });
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chain_that_loses_all_volumes_under_load_is_restored_up_to_the_reported_sequence() {
    let volumes = tempfile::tempdir().unwrap();
    let directory = volumes.path().join("chain");
    let hosts = [1, 2, 3, 4].map(|node| host(29, node));
    assert!(init(&directory, &["--protocol=1", "--host", &hosts.join(",")]).status.success());
    let mut nodes: Vec<Process> = (0..4).map(|node| run(&directory, node)).collect();
    let s3 = S3::start().await;
    let raised = command().args(["protocol", "2", "--dir"]).arg(&directory).output().unwrap();
    assert!(raised.status.success(), "{raised:?}");
    let genesis = read_genesis(&directory).unwrap().unwrap().genesis;
    let (chain_id, repository) = (genesis.chain_id(), s3.repository(genesis.chain_id()));
    let control = SecretKey::load(directory.join("control/control.key")).unwrap();
    let ports = hosts.each_ref().map(|host| format!("{host}:9000"));
    let key = SecretKey::from_seed(&[5; 32]).unwrap();
    let client = |port: &String| ArchiveClient::unpinned(control.clone(), port.parse().unwrap());
    for port in &ports {
        client(port).admit_archiver(key.public_key().fingerprint()).await.unwrap();
    }
    let archiver = || {
        let nodes = Addresses { hosts: ports.to_vec(), key: key.clone() };
        Archiver::new(repository.clone(), nodes, (chain_id, "ns/prod"), Duration::from_secs(3))
    };
    let finals = Arc::<Mutex<Vec<Final>>>::default();
    let api = format!("{}:8080", hosts[0]).parse().unwrap();
    let load = tokio::spawn(load(api, Arc::clone(&finals)));
    // Runs an archiver until it has 100 more payloads than are final now.
    let archive = async |archiver: Archiver| {
        let count = finals.lock().unwrap().len() + 100;
        let reached = until("the archive", async || {
            let wanted = finals.lock().unwrap().get(count)?.sequence;
            archiver.status().sequence.filter(|sequence| *sequence >= wanted)
        });
        tokio::select! {
            () = archiver.run() => unreachable!(),
            sequence = reached => sequence,
        }
    };

    archive(archiver()).await;
    let node = client(&ports[1]);
    node.open(control.public_key().fingerprint()).await.unwrap();
    let scheduled = create(&node, &repository, subject(chain_id)).await.unwrap();
    verify(&repository, &scheduled.id, None).await.unwrap();
    assert_eq!(repository.backups().manifest(&scheduled.id).await.unwrap().version, 2);
    until("a merged backup with a snapshot", async || {
        archiver().merge().await.unwrap();
        let merged = repository.backups().list().await.unwrap().pop().unwrap().id;
        assert_ne!(merged, scheduled.id);
        repository.backups().manifest(&merged).await.unwrap().snapshot
    })
    .await;
    // The archiver restarts and runs twice, and a validator is down.
    drop(nodes.pop());
    tokio::join!(archive(archiver()), archive(archiver()));
    let reported = archive(archiver()).await;
    drop(nodes);
    let lost = Instant::now();
    load.abort();
    drop(volumes);

    let (whole, newest, resumed) = tokio::join!(Empty::start(), Empty::start(), Empty::start());
    tokio::join!(whole.open(chain_id), newest.open(chain_id), resumed.open(chain_id));
    let writer = || vec![whole.writer.clone()];
    let restored = restore(&repository, "latest", None, None, writer()).await.unwrap();
    assert!(restored.sequence >= reported && restored.sequence > scheduled.sequence);
    // A repeated restore sends nothing.
    assert_eq!(restore(&repository, "latest", None, None, writer()).await.unwrap(), restored);
    let retaining = async |node: &Empty, id: &str, size: u64| {
        let retained = Retained { max_age: None, max_size: Some(size) };
        let request = Request { id: id.to_owned(), retained, ..Request::default() };
        let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await;
        outcome.unwrap().contents.unwrap().restore(vec![node.writer.clone()]).await.unwrap()
    };
    let part = retaining(&newest, "latest", 1).await;
    assert!(part.sequence == restored.sequence && part.payloads < restored.payloads);
    // A restore resumes although its start has moved to the first record, or past the node's last.
    assert_eq!(retaining(&newest, "latest", u64::MAX).await.sequence, restored.sequence);
    assert!(Some(retaining(&resumed, &scheduled.id, 1).await.sequence + 1) < part.first);
    assert_eq!(retaining(&resumed, "latest", 1).await.sequence, restored.sequence);
    let resumed = resumed.continues(chain_id).await;
    resumed.grow(1).await;
    resumed.node.stop().await;

    let (whole, newest) = tokio::join!(whole.continues(chain_id), newest.continues(chain_id));
    tokio::join!(whole.grow(1), newest.grow(1));
    let finals = std::mem::take(&mut *finals.lock().unwrap());
    let (kept, missing): (Vec<_>, Vec<_>) =
        finals.into_iter().partition(|it| it.sequence <= restored.sequence);
    let loss = missing.iter().map(|it| lost.saturating_duration_since(it.at)).max();
    println!("{} payloads restored; {} missing, from the last {loss:?}", kept.len(), missing.len());
    for Final { id, data, .. } in &kept {
        let read = http(whole.own.clients, &format!("GET /v1/payloads/{id}"), b"").await;
        assert_eq!((read.0, &read.1), (200, data));
        let receipt = http(whole.own.clients, &format!("GET /v1/receipts/{id}"), b"").await.1;
        Receipt::decode(&receipt).unwrap().verify(&genesis, &MlDsa87).unwrap();
    }
    let by_sequence = |it: &&Final| it.sequence;
    for (payload, status) in
        [(kept.iter().min_by_key(by_sequence), 404), (kept.iter().max_by_key(by_sequence), 200)]
    {
        let line = format!("GET /v1/payloads/{}", payload.unwrap().id);
        assert_eq!(http(newest.own.clients, &line, b"").await.0, status);
    }
    // A chain that lacks its start still makes a backup.
    let repository = s3.repository(newest.id);
    let late = newest.backup(1, &repository).await.unwrap();
    assert!(late.first > 1, "{late:?}");
    assert_eq!(verify(&repository, &late.id, None).await.unwrap().payloads, part.payloads + 1);
    tokio::join!(whole.node.stop(), newest.node.stop());
}
