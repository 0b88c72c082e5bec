//! The bucket knows what it must hold: holes, their repair, and the history of ancestor chains.

use crate::{
    KEEP_ONE,
    chain::Chain,
    continuous::{Cluster, restored},
    ids,
    mock::Mock,
    reader::{Served, chain_of, encrypted, summaries},
    retention::command,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::{
    archiver::{Archiver, LiveSource},
    reader::summarize,
};
use cretoai_bucket::{
    backend::bucket::Bucket,
    commands::{
        copy::copy,
        prune::{Tracked, prune_at},
        repair::{rebuild::rebuild, reread::reread_older},
        trash::lose_object,
        verify::{verify, verify_within},
    },
    format::{Directory, key::BackupKey},
    inventory::{Cause, Inventory, accept_loss},
    replay::reread::Reread,
    repository::Repository,
};
use cretoai_control::{
    archiver::{PruningStatus, SetWatermark},
    client::ControlError,
};
use cretoai_types::Hash;
use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use object_store::{
    ObjectStore, ObjectStoreExt,
    memory::InMemory,
    path::Path,
    throttle::{ThrottleConfig, ThrottledStore},
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};

/// Six objects of one record each in the archiver's only backup. The nodes have pruned five.
struct World {
    store: Arc<InMemory>,
    chain: Chain,
    repository: Repository,
    objects: Vec<Path>,
}

impl World {
    async fn new() -> Self {
        let (store, mut chain) = (Arc::<InMemory>::default(), chain_of(6));
        let repository = encrypted(&store, &chain);
        let archiver = archiver(&chain, &repository);
        archiver.merge().await.unwrap();
        archiver.round().await.unwrap();
        summarize(&repository).await.unwrap();
        let manifest = repository.backups().manifest(&ids(&repository).await[0]).await.unwrap();
        let names = manifest.segments.iter().map(|segment| segment.object.name());
        let objects = names.map(|name| format!("{}/objects/{name}", chain.id).into()).collect();
        chain.first = 6;
        Self { store, chain, repository, objects }
    }

    async fn take(&self, path: &Path) -> Bytes {
        let bytes = self.store.get(path).await.unwrap().bytes().await.unwrap();
        self.store.delete(path).await.unwrap();
        bytes
    }

    async fn manifest_path(&self) -> Path {
        format!("{}/backups/{}.json", self.chain.id, ids(&self.repository).await[0]).into()
    }

    /// Merges with a new archiver, and returns the error in its status.
    async fn merge(&self) -> Option<String> {
        // Backup IDs are ordered by their millisecond.
        tokio::time::sleep(Duration::from_millis(2)).await;
        let archiver = archiver(&self.chain, &self.repository);
        archiver.merge().await.unwrap();
        assert!(archiver.round().await.unwrap());
        archiver.status().error
    }

    /// Restores the chain. The new one's backups start after the old one's records.
    async fn restore(&mut self) {
        self.chain = self.chain.restored();
        self.chain.grow(1, 9).first = 7;
        self.repository = encrypted(&self.store, &self.chain);
        assert_eq!(self.merge().await, None);
    }
}

fn archiver(chain: &Chain, repository: &Repository) -> Archiver {
    let lag = Duration::from_secs(1);
    Archiver::new(repository.clone(), Cluster::of(chain), (chain.id, "prod"), lag)
}

async fn holes(repository: &Repository) -> Vec<(u64, u64, Cause)> {
    let holes = Inventory::open(repository).await.unwrap().holes();
    holes.into_iter().map(|hole| (hole.first, hole.last, hole.cause)).collect()
}

#[track_caller]
fn assert_degraded(error: Option<String>, words: &str) {
    let error = error.expect("the status is healthy");
    assert!(error.starts_with("degraded: ") && error.contains(words), "{error}");
}

#[tokio::test]
async fn missing_object_is_a_hole_of_its_own_records_until_it_returns() {
    let world = World::new().await;
    let bytes = world.take(&world.objects[2]).await;
    assert_degraded(world.merge().await, "records 3 to 3 is missing");
    let reader = Served::start(&world.repository).await;
    assert!(reader.problem().await.contains("records 3 to 3"));
    assert_eq!(reader.code("records/3").await, "history_missing");
    assert_eq!(
        (reader.sequences("to=2").await, reader.sequences("from=4").await),
        (vec![1, 2], vec![4, 5, 6])
    );
    let page: Value = reader.get("entries").await.json().unwrap();
    assert_eq!(page["entries"].as_array().unwrap().len(), 2, "a page ends before the hole");

    world.store.put(&world.objects[2], bytes.into()).await.unwrap();
    assert_eq!(Served::start(&world.repository).await.sequences("").await, [1, 2, 3, 4, 5, 6]);
    assert_eq!(world.merge().await, None);
    assert_eq!(
        (restored(&world.repository).await, ids(&world.repository).await.len()),
        ((6, 6), 1)
    );
}

#[tokio::test]
async fn verification_that_finds_damage_hides_no_intact_record() {
    let world = World::new().await;
    let first = Served::start(&world.repository).await.search("to=1").await.remove(0);
    let bytes = world.take(&world.objects[2]).await;
    world.store.put(&world.objects[2], vec![0; bytes.len()].into()).await.unwrap();
    verify(&world.repository, &ids(&world.repository).await[0], None).await.unwrap_err();
    for is_merged in [false, true] {
        if is_merged {
            assert_degraded(world.merge().await, "records 3 to 3 is damaged");
        }
        let reader = Served::start(&world.repository).await;
        assert_eq!(reader.get(&format!("entries/{}", first.id)).await.body, "event 1");
        assert_eq!(reader.code("records/3").await, "history_damaged");
    }
    world.store.put(&world.objects[2], bytes.into()).await.unwrap();
    assert_eq!(world.merge().await, None);
    assert_eq!(restored(&world.repository).await, (6, 6));
}

#[tokio::test]
async fn manifest_without_an_intact_copy_is_a_hole_until_it_is_rebuilt() {
    for is_damaged in [false, true] {
        let world = World::new().await;
        let path = world.manifest_path().await;
        world.take(&path).await;
        let catalog = format!("{}/catalog", world.chain.id).into();
        world
            .take(&world.store.list(Some(&catalog)).try_next().await.unwrap().unwrap().location)
            .await;
        if is_damaged {
            world.store.put(&path, "{}".into()).await.unwrap();
        }
        assert_degraded(world.merge().await, "records 1 to 5");
        let reader = Served::start(&world.repository).await;
        assert_eq!(reader.code("records/1").await, "history_missing");
        assert_eq!(reader.code(&format!("payloads/{}", world.chain.id)).await, "history_missing");
        let tomorrow = Timestamp::now() + Duration::from_hours(25);
        let pruned = prune_at(&world.repository, KEEP_ONE, None, Tracked::default(), tomorrow);
        assert_eq!(pruned.await.objects, 0);

        let rebuilt = rebuild(&world.repository, world.chain.id, None).await.unwrap();
        assert_eq!((rebuilt.first, rebuilt.payloads), (None, 6));
        assert_eq!(world.merge().await, None);
        assert_eq!(Served::start(&world.repository).await.sequences("").await, [1, 2, 3, 4, 5, 6]);
    }
}

#[tokio::test]
async fn hole_heals_from_a_node_that_has_its_records() {
    let mut world = World::new().await;
    world.take(&world.objects[2]).await;
    assert_degraded(world.merge().await, "records 3 to 3");
    world.chain.first = 3;
    let archiver = archiver(&world.chain, &world.repository);
    let healed = async {
        while !holes(&world.repository).await.is_empty() || archiver.status().error.is_some() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = archiver.run() => unreachable!(),
        result = tokio::time::timeout(Duration::from_secs(60), healed) => result.unwrap(),
    }
    assert_eq!(world.merge().await, None);
    assert_eq!(restored(&world.repository).await, (6, 6));
}

#[tokio::test]
async fn accepted_loss_is_healthy_and_named_and_needs_the_backup_key() {
    let world = World::new().await;
    let repository = &world.repository;
    world.take(&world.objects[2]).await;
    world.merge().await;
    for records in [2..=3, 3..=4, 5..=5] {
        let error = accept_loss(repository, records).await.unwrap_err().to_string();
        assert!(error.ends_with("has: 3-3"), "{error}");
    }
    let forged = format!(r#"{{"chainId":"{}","first":3,"last":3,"acceptedMs":1}}"#, world.chain.id);
    let keyless = Repository::new(world.store.clone(), "bucket", "", world.chain.id, None);
    keyless
        .documents()
        .replace(Directory::Losses, 3, &serde_json::from_str::<Value>(&forged).unwrap(), &[])
        .await
        .unwrap();
    assert_degraded(world.merge().await, "records 3 to 3");

    accept_loss(repository, 3..=3).await.unwrap();
    assert_eq!(world.merge().await, None);
    let reader = Served::start(repository).await;
    assert_eq!(
        (reader.code("records/3").await, reader.problem().await),
        ("records_lost".into(), String::new())
    );
    assert_eq!(reader.sequences("to=2").await, [1, 2]);
    world.take(&world.objects[1]).await;
    assert_degraded(world.merge().await, "records 2 to 2");
}

#[tokio::test]
async fn time_inside_a_hole_is_an_error_and_other_times_resolve() {
    let world = World::new().await;
    world.take(&world.objects[2]).await;
    let name = world.objects[2].filename().unwrap();
    for path in summaries(&world.store, &world.chain).await {
        if path.as_ref().ends_with(name) {
            world.store.delete(&path).await.unwrap();
        }
    }
    // Record n has the time 1000 + n milliseconds.
    let reader = Served::start(&world.repository).await;
    for (time, sequence) in [(1001, 1), (1002, 2), (1005, 5), (1006, 6)] {
        let page: Value =
            reader.get(&format!("records?from=1&time={time}&limit=1")).await.json().unwrap();
        assert_eq!(page["records"][0]["sequence"], sequence, "{time}");
    }
    assert_eq!(reader.code("records?from=1&time=1003&limit=1").await, "history_missing");
}

#[tokio::test]
async fn empty_summary_blocks_no_lookup() {
    let world = World::new().await;
    let first = Served::start(&world.repository).await.search("to=1").await.remove(0);
    for path in summaries(&world.store, &world.chain).await {
        world.store.put(&path, "".into()).await.unwrap();
    }
    let reader = Served::start(&world.repository).await;
    assert_eq!(reader.get(&format!("entries/{}", first.id)).await.body, "event 1");
}

#[tokio::test]
async fn ancestors_records_are_watched_and_reread_after_a_restore() {
    let mut world = World::new().await;
    world.restore().await;
    let bytes = world.take(&world.objects[1]).await;
    assert_degraded(world.merge().await, "records 2 to 2 is missing");
    world.store.put(&world.objects[1], vec![0; bytes.len()].into()).await.unwrap();
    let inventory = Inventory::open(&world.repository).await.unwrap();
    assert_eq!(inventory.holes(), [], "a listing does not show the damage");
    reread_older(inventory, Reread::default()).await.unwrap();
    assert_degraded(world.merge().await, "records 2 to 2 is damaged");
    world.store.put(&world.objects[1], bytes.into()).await.unwrap();
    assert_eq!(world.merge().await, None);

    let directory = world.objects[0].parts().next().unwrap().as_ref().to_owned();
    for object in world.store.list(Some(&directory.into())).try_collect::<Vec<_>>().await.unwrap() {
        world.store.delete(&object.location).await.unwrap();
    }
    assert_degraded(world.merge().await, "records 1 to 6");
}

#[tokio::test]
async fn new_key_copies_the_ancestors_records_and_deletes_none() {
    let mut world = World::new().await;
    world.restore().await;
    let key = |digit: &str| BackupKey::read(&digit.repeat(64)).unwrap();
    let rotated =
        Repository::new(world.store.clone(), "bucket", "", world.chain.id, Some(key("8")));
    world.repository = rotated.clone().with_old_keys(vec![key("7")]);
    assert_eq!(world.merge().await, None);
    assert_eq!((restored(&rotated).await, holes(&rotated).await), ((7, 7), vec![]));
    for path in &world.objects {
        world.store.head(path).await.unwrap();
    }
}

#[tokio::test]
async fn interrupted_key_change_reads_no_object_again_that_it_has_copied() {
    let mock = Mock::start("access-key").await;
    let keyed = |digit: &str| {
        let bucket = crate::bucket("chains", &mock.url);
        let bucket = Bucket { encryption_key: Some(digit.repeat(64)), ..bucket };
        bucket.repository(Chain::new().id).unwrap()
    };
    let mut chain = chain_of(20);
    chain.verified_backup(&keyed("7"), "prod").await;
    chain.first = 20;
    let ring = keyed("8").with_old_keys(vec![BackupKey::read(&"7".repeat(64)).unwrap()]);
    (mock.state().object_reads, mock.state().writes_left) = (0, Some(12));
    chain.backup(&ring, "prod").await.unwrap_err();
    mock.state().writes_left = None;
    let id = chain.backup(&ring, "prod").await.unwrap().id;
    // Certificates and the copies that were under way are read again.
    assert!(mock.state().object_reads <= 20 + 8, "{}", mock.state().object_reads);
    assert_eq!(verify(&keyed("8"), &id, None).await.unwrap().payloads, 20);
}

#[tokio::test(start_paused = true)]
async fn killed_verification_of_a_key_change_resumes_and_still_finds_a_missing_object() {
    for is_lost in [false, true] {
        let (store, mut chain) = (Arc::<InMemory>::default(), Chain::raised());
        // Records that do not compress outweigh the manifests and certificates.
        let noise = (0..1_000_u16).flat_map(|nth| Hash::of_bytes(&nth.to_le_bytes()).0);
        let noise = Vec::from_iter(noise);
        for _ in 0..40 {
            chain.append(1, &noise);
        }
        chain.verified_backup(&encrypted(&store, &chain), "prod").await;
        chain.first = 40;
        let key = |digit: &str| BackupKey::read(&digit.repeat(64)).unwrap();
        let ring = |get_seconds| {
            let wait_get_per_call = Duration::from_secs(get_seconds);
            let config = ThrottleConfig { wait_get_per_call, ..ThrottleConfig::default() };
            let store = Arc::new(ThrottledStore::new(Arc::clone(&store), config));
            Repository::new(store, "bucket", "", chain.id, Some(key("8")))
                .with_old_keys(vec![key("7")])
        };
        let (created, week) =
            (chain.backup(&ring(0), "prod").await.unwrap(), SignedDuration::from_hours(168));
        // Two objects are read at a time, so all would take 400 s.
        let slow = ring(20);
        let verification = verify_within(&slow, &created.id, None, week);
        tokio::time::timeout(Duration::from_secs(500), verification).await.unwrap_err();

        let restarted = ring(0);
        let id = chain.backup(&restarted, "prod").await.unwrap().id;
        if is_lost {
            let oldest = restarted.backups().manifest(&id).await.unwrap().segments[0].object;
            lose_object(&restarted, &oldest.name()).await.unwrap();
            assert!(verify_within(&restarted, &id, None, week).await.unwrap_err().is_lost());
        } else {
            let verifier = ring(0);
            assert_eq!(verify_within(&verifier, &id, None, week).await.unwrap().payloads, 40);
            for read in [restarted.dir().bytes_read(), verifier.dir().bytes_read()] {
                assert!(read < created.size / 2, "{read} of {}", created.size);
            }
        }
        assert_eq!(restarted.documents().list(Directory::Verifying).await.unwrap(), []);
    }
}

/// A node that prunes only archived records.
struct Guarded(Chain);

#[async_trait]
impl LiveSource for Guarded {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.0.live_lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        self.0.increment(after, epoch).await
    }

    async fn set_watermark(&self, _: &SetWatermark) -> Result<Option<PruningStatus>, ControlError> {
        Ok(Some(PruningStatus { required: true, ..PruningStatus::default() }))
    }
}

#[tokio::test]
async fn new_destination_is_degraded_until_it_has_received_the_history() {
    let mut world = World::new().await;
    world.restore().await;
    let old = world.repository.clone();
    world.repository = encrypted(&Arc::default(), &world.chain);
    let nodes = Cluster::default();
    nodes.set(0, Guarded(world.chain.grow(1, 8).clone()));
    let lag = Duration::from_secs(1);
    let archiver = Archiver::new(world.repository.clone(), nodes, (world.chain.id, "prod"), lag);
    assert!(!archiver.round().await.unwrap());
    assert_degraded(world.merge().await, "keep any earlier destination");

    assert!(copy(&old, &world.repository).await.unwrap().objects > 6);
    assert_eq!(copy(&old, &world.repository).await.unwrap().objects, 0);
    assert_eq!(world.merge().await, None);
    assert_eq!(Served::start(&world.repository).await.sequences("").await, Vec::from_iter(1..=8));
}

#[tokio::test]
async fn chain_that_was_pruned_before_its_first_backup_says_where_its_archive_starts() {
    let mut world = World::new().await;
    world.repository = encrypted(&Arc::default(), &world.chain);
    let notice = world.merge().await.unwrap();
    assert!(notice.starts_with("the archive starts at record 6"), "{notice}");
    assert_eq!(Served::start(&world.repository).await.code("records/5").await, "pruned");
}

#[tokio::test]
async fn increments_bridge_the_records_between_two_backups() {
    let mut world = World::new().await;
    archiver(world.chain.grow(1, 1).grow(1, 2), &world.repository).round().await.unwrap();
    world.chain.grow(1, 3).first = 9;
    assert_eq!(world.merge().await, None);
    assert_eq!(restored(&world.repository).await, (9, 9));
}

#[tokio::test]
async fn merge_reads_only_its_own_manifest() {
    let (chain, repository) = (chain_of(60), crate::in_memory(&Chain::new()));
    let archiver = archiver(&chain, &repository);
    let mut bytes = Vec::new();
    for scheduled in [1, 6] {
        for _ in 0..scheduled {
            chain.verified_backup(&repository, "prod").await;
        }
        archiver.merge().await.unwrap();
        archiver.round().await.unwrap();
        let before = repository.dir().bytes_read();
        archiver.merge().await.unwrap();
        bytes.push(repository.dir().bytes_read() - before);
    }
    let id = ids(&repository).await.remove(0);
    let manifest = repository.backups().manifest(&id).await.unwrap().encode().len() as u64;
    let certificates = repository.backups().manifest(&id).await.unwrap().lineage.stored;
    // Verification and pruning each compare the certificates of the six further backups.
    // A few bytes vary between runs, such as the digits of a time.
    let limit = 2 * 6 * certificates + 100;
    assert!(bytes[1] <= bytes[0] + limit, "{bytes:?}, limit {limit}, each manifest {manifest}");
}

#[tokio::test]
async fn check_fails_with_the_range_and_verify_reports_it() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(4));
    let repository = crate::bucket("chains", &mock.url).repository(chain.id).unwrap();
    let id = chain.verified_backup(&repository, "prod").await;
    let report: Value =
        serde_json::from_str(&command(&mock, &chain, &["check"]).await.unwrap()).unwrap();
    assert_eq!((&report["first"], &report["objects"]), (&1.into(), &4.into()));
    let name = repository.backups().manifest(&id).await.unwrap().segments[1].object.name();
    let path = format!("some/team a/{}/objects/{name}", chain.id);
    mock.state().objects.entry(path).and_modify(|bytes| *bytes = vec![0; bytes.len()].into());
    command(&mock, &chain, &["check", "--quick"]).await.unwrap();
    let error = command(&mock, &chain, &["check"]).await.unwrap_err();
    assert!(error.contains("records 2 to 2") && error.contains(&name), "{error}");

    chain.grow(1, 0).first = 4;
    let id = chain.backup(&repository, "prod").await.unwrap().id;
    assert!(command(&mock, &chain, &["verify", &id]).await.unwrap().contains("missingRecords"));
    command(&mock, &chain, &["accept-loss", "2-2"]).await.unwrap();
    assert!(!command(&mock, &chain, &["verify", &id]).await.unwrap().contains("missingRecords"));
    command(&mock, &chain, &["check"]).await.unwrap();
}

#[tokio::test]
async fn object_that_appears_after_a_403_is_read() {
    let (mock, chain) = (crate::mock::Mock::start("access-key").await, Chain::new());
    let repository = crate::bucket("chains", &mock.url).repository(chain.id).unwrap();
    let (object, _) = repository.blobs().write("content".into()).await.unwrap();
    mock.state().early_reads = 1;
    assert_eq!(repository.blobs().get(&object).await.unwrap(), "content");
    mock.state().early_reads = 2;
    assert!(!repository.blobs().get(&object).await.unwrap_err().is_lost());
}
