//! A store under a size limit, the archiver and an S3 server, in seeded orders of outages, restarts
//! and key changes. `make suite NAME=last-copy` runs 200 seeds.
//!
//! The chain is decided once. Copies of its store at three lengths serve the archiver, which thus
//! lags behind the store that prunes.

use super::S3;
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::archiver::{Archiver, LiveSource, Nodes};
use cretoai_bucket::{
    backend::bucket::Bucket, commands::restore::restore, format::key::BackupKey,
    repository::Repository,
};
use cretoai_control::{
    archiver::{PruningStatus, SetWatermark},
    client::ControlError,
};
use cretoai_node::{backup::export::Archive, metrics::Metrics};
use cretoai_store::{Retention, Sealing, Storage, Watermark};
use cretoai_store_harness::{Cluster, WALL, genesis, open, put_genesis, until};
use cretoai_types::{Epoch, Genesis, Sequence, encode};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

const LIMIT: Retention = Retention { age_ms: None, bytes: Some(1) };

fn copy(from: &Path) -> TempDir {
    let to = tempfile::tempdir().unwrap();
    assert!(
        Command::new("cp")
            .arg("-r")
            .arg(from)
            .arg(to.path().join("db"))
            .status()
            .unwrap()
            .success()
    );
    to
}

fn archive(storage: Arc<Storage>) -> Archive {
    Archive::new(storage, Arc::new(Metrics::new().unwrap()), 0)
}

/// Copies of a growing store. Retention may delete 512 of the last one.
fn stages(genesis: &Genesis) -> Vec<TempDir> {
    let mut cluster = Cluster::on(genesis.clone(), vec![[1; 32]], |it| put_genesis(it, genesis));
    let mut stages = Vec::new();
    for (numbers, valid, pause) in [
        (1..130, 40, 0),
        (130..330, 40, 0),
        (330..513, 40, 35),
        (513..580, 80, 70),
        (580..582, 150, 0),
    ] {
        for n in numbers {
            cluster.submit(0, &until(valid, n));
            cluster.run_until("a decision", |it| it.all_at_least(Sequence(n.into())));
        }
        cluster.at += Duration::from_secs(pause);
        if pause == 0 {
            cluster.validators[0].storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
            cluster.restart_after(0, |path| stages.push(copy(path)));
        }
    }
    stages
}

struct State {
    storage: Option<Arc<Storage>>,
    stage: usize,
}

#[derive(Clone)]
struct Node {
    genesis: Genesis,
    stages: Arc<[Archive]>,
    state: Arc<Mutex<State>>,
}

impl Node {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn storage(&self) -> Arc<Storage> {
        self.state().storage.clone().unwrap()
    }

    fn restart(&self, volume: &TempDir) {
        self.state().storage = None;
        self.state().storage = Some(Arc::new(open(&volume.path().join("db"))));
    }

    /// Prunes what is allowed, and returns the last sequence that is gone.
    fn prune(&self) -> u64 {
        let storage = self.storage();
        while storage.pruner().prune_guarded(LIMIT, u64::MAX, true).unwrap() {}
        let pruned = storage.chain().first().unwrap().0 - 1;
        assert_eq!(storage.archive_guard().is_pruning_blocked(), pruned < 512);
        pruned
    }
}

#[async_trait]
impl Nodes for Node {
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>> {
        [("node".to_owned(), Arc::new(self.clone()) as _)].into()
    }
}

#[async_trait]
impl LiveSource for Node {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        Ok(encode(&self.stages[self.state().stage].archiver().lineage().unwrap()).into())
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        let first = self.storage().chain().first().unwrap();
        if after + 1 < first.0 {
            return Err(ControlError::Refused {
                address: ([127, 0, 0, 1], 9000).into(),
                status: 404.try_into().unwrap(),
                code: "pruned".into(),
                message: String::new(),
            });
        }
        let source = self.stages[self.state().stage].archiver();
        let mut increment = source.increment(&self.genesis, Sequence(after), Epoch(epoch)).unwrap();
        increment.first = first;
        Ok(encode(&increment).into())
    }

    async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        let identity = request.watermark.as_ref().and_then(|it| it.archive.as_ref());
        let watermark = request.watermark.as_ref().map(|it| Watermark {
            first: Sequence(it.first),
            last: Sequence(it.sequence),
            chain_hash: it.chain_hash.parse().unwrap(),
        });
        Ok(Some(
            archive(self.storage())
                .archiver()
                .set_watermark_of(identity, request.source, watermark)
                .unwrap(),
        ))
    }
}

/// A proxy that cuts all connections once clients have used up a budget of writes.
async fn proxy(server: SocketAddr, budget: Arc<AtomicI64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let (budget, mut server) =
                (Arc::clone(&budget), TcpStream::connect(server).await.unwrap());
            client.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            tokio::spawn(async move {
                let ((mut requests, mut to_client), (mut responses, mut to_server)) =
                    (client.split(), server.split());
                let forward = async {
                    let mut buffer = vec![0; 1 << 20];
                    while let Ok(length @ 1..) = requests.read(&mut buffer).await
                        && budget.fetch_sub(1, Relaxed) > 0
                        && to_server.write_all(&buffer[..length]).await.is_ok()
                    {
                    }
                };
                tokio::select! {
                    () = forward => {}
                    _ = tokio::io::copy(&mut responses, &mut to_client) => {}
                }
            });
        }
    });
    url
}

/// The last sequence of a restore of `latest`, which has to start at the first record.
async fn restorable(repository: &Repository) -> u64 {
    if !repository.backups().list().await.unwrap().iter().any(|backup| backup.verified) {
        return 0;
    }
    let restored = restore(repository, "latest", None, None, Vec::new()).await.unwrap();
    assert_eq!((restored.first, restored.payloads), (None, restored.sequence));
    restored.sequence
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_record_stays_on_the_node_or_readable_in_the_bucket_explored() {
    let genesis = Genesis { protocol: 2, ..genesis(&[[1; 32]], WALL) };
    let (chain_id, directories) = (genesis.chain_id(), stages(&genesis));
    let whole = copy(&directories[2].path().join("db"));
    let stages =
        directories.iter().map(|it| archive(Arc::new(open(&it.path().join("db"))))).collect();
    let node =
        Node { genesis, stages, state: Arc::new(Mutex::new(State { storage: None, stage: 0 })) };
    let (s3, budget) = (S3::start().await, Arc::new(AtomicI64::default()));
    let endpoint = Some(proxy(s3.address, Arc::clone(&budget)).await);
    let flaky = Bucket { endpoint, retry: Duration::ZERO, ..s3.bucket() };
    for seed in cretoai_test_support::seeds(1, 4) {
        println!("seed {seed}");
        let ring = |bucket: Bucket, oldest: u8, key: u8| {
            let old = (oldest..key).map(|key| BackupKey::read(&format!("{key:064}")).unwrap());
            let bucket = Bucket {
                prefix: format!("{seed}"),
                encryption_key: Some(format!("{key:064}")),
                ..bucket
            };
            bucket.repository(chain_id).unwrap().with_old_keys(old.collect())
        };
        let start = |bucket, key| {
            Archiver::new(
                ring(bucket, 0, key),
                node.clone(),
                (chain_id, "prod"),
                Duration::from_secs(600),
            )
        };
        let (mut random, volume) = (StdRng::seed_from_u64(seed), copy(&whole.path().join("db")));
        let (mut key, mut pruned, mut archiver) = (0, 0, start(flaky.clone(), 0));
        node.state().stage = 0;
        node.restart(&volume);
        for _ in 0..16 {
            let is_up = random.random_bool(0.7);
            budget.store(if is_up { i64::MAX } else { random.random_range(0..40) }, Relaxed);
            let mut claimed = 0;
            match random.random_range(0..10) {
                0 => node.restart(&volume),
                1 => {
                    key += 1;
                    archiver = start(flaky.clone(), key);
                }
                2 | 3 => {
                    let mut state = node.state();
                    state.stage = (state.stage + 1).min(2);
                }
                4 | 5 => drop(archiver.merge().await),
                _ => match archiver.round().await {
                    Ok(true) => claimed = archiver.status().sequence.unwrap(),
                    Ok(false) => drop(archiver.merge().await),
                    Err(_) => assert!(archiver.status().error.is_some()),
                },
            }
            let before = std::mem::replace(&mut pruned, node.prune());
            if claimed > 0 || pruned > before {
                assert!(restorable(&ring(s3.bucket(), 0, key)).await >= claimed.max(pruned));
            }
        }
        // With the bucket back, pruning catches up and the newest key alone reads everything.
        node.state().stage = 2;
        let archiver = start(s3.bucket(), key);
        archiver.merge().await.unwrap();
        assert!(archiver.round().await.unwrap());
        assert_eq!((node.prune(), archiver.status().error), (512, None));
        assert!(restorable(&ring(s3.bucket(), key, key)).await >= 576);
        node.state().storage = None;
    }
}
