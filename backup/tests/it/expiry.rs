//! Expiry of the oldest records. Record N of a [`Chain`] has the time 1000 + N milliseconds.

use crate::{
    KEEP_ONE, bucket,
    chain::Chain,
    clock::with_jump,
    continuous::{Cluster, restored},
    expired_trash::age,
    faulty_store::FaultyStore,
    mock::Mock,
    reader::{chain_of, encrypted},
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive_rules::status::AGE_UNCONFIRMED;
use cretoai_backup::{
    archiver::{AgeSettings, Archiver, LiveSource},
    jobs,
    reader::{Reader, summarize},
};
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{
        create::{Subject, create},
        delete::delete_backup,
        expire::{ancestors::remove_expired_ancestors, epoch_ends, withdrawal::withdraw_cutoff},
        extract::extract_view,
        prune::{Request, Tracked, prune, prune_at},
        trash::lose_object,
        verify::{mark_verified, verify},
    },
    format::key::BackupKey,
    inventory::{Inventory, accept_loss},
    listing::Paging,
    replay::timeline::TimelineView,
    repository::Repository,
};
use cretoai_control::{
    archiver::{CUTOFF_TOPIC, Cutoff, PruningStatus, SetWatermark, Watermark},
    client::ControlError,
};
use cretoai_http_api::ReadBackend;
use cretoai_trash::{EmptyNow, Settings as ExpirySettings};
use cretoai_verify::extract::Scope;
use jiff::{Timestamp, civil::date};
use object_store::{ObjectStoreExt, memory::InMemory};
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;

/// Keeps the records from 9 on, and the object with 7 and 8 before them.
const MAX_AGE: Duration = Duration::from_millis(3);
const LAG: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Node {
    chain: Arc<Mutex<Chain>>,
    watermark: Arc<Mutex<Option<Watermark>>>,
    is_byzantine: bool,
}

#[async_trait]
impl LiveSource for Node {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.chain.lock().await.live_lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        self.chain.lock().await.increment(after, epoch).await
    }

    async fn set_watermark(
        &self,
        it: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        self.watermark.lock().await.clone_from(&it.watermark);
        Ok(None)
    }

    async fn log_cutoff(&self, cutoff: &Cutoff) -> Result<bool, ControlError> {
        let mut chain = self.chain.lock().await;
        chain.topic = Some(CUTOFF_TOPIC.parse().unwrap());
        chain.append(1, &if self.is_byzantine { b"{}".to_vec() } else { cutoff.to_json() });
        Ok(true)
    }
}

/// Twelve records of two epochs, in a merged backup.
struct World<M = Mock> {
    mock: M,
    repository: Repository,
    node: Node,
}

impl World {
    async fn new() -> Self {
        let mock = Mock::start("access-key").await;
        mock.state().has_long_pages = true;
        Self::in_bucket(&bucket("chains", &mock.url), mock).await
    }
}

impl World<()> {
    /// The same in memory, with two more records three days later.
    async fn of_three_days() -> Self {
        let world = Self::of(crate::in_memory(&Chain::new()), ()).await;
        world.grow_after(3).await;
        world
    }

    async fn grow_after(&self, days: u64) {
        self.node.chain.lock().await.start_ms += days * 86_400_000;
        self.node.chain.lock().await.grow(2, 0);
        self.archiver().with_age(age(None)).merge().await.unwrap();
    }
}

impl<M: Sync> World<M> {
    async fn in_bucket(bucket: &Bucket, mock: M) -> Self {
        Self::of(bucket.repository(Chain::new().id).unwrap(), mock).await
    }

    async fn of(repository: Repository, mock: M) -> Self {
        let mut chain = Chain::raised();
        chain.rotate(2).grow(2, 0).grow(2, 0).grow(2, 0).grow(2, 0).grow(2, 0);
        let node =
            Node { chain: Arc::new(chain.into()), watermark: Arc::default(), is_byzantine: false };
        let world = Self { mock, repository, node };
        world.archiver().merge().await.unwrap();
        world
    }

    fn archiver(&self) -> Archiver {
        let nodes = Cluster::default();
        nodes.set(0, self.node.clone());
        let chain_id = self.node.chain.try_lock().unwrap().id;
        Archiver::new(self.repository.clone(), nodes, (chain_id, "prod"), LAG)
    }

    async fn expire(&self) -> anyhow::Result<()> {
        let archiver = self.archiver();
        archiver.expire(MAX_AGE, Timestamp::from_millisecond(1012)?).await?;
        Ok(archiver.merge().await?)
    }

    async fn latest(&self) -> TimelineView {
        TimelineView::load(&self.repository, "latest", Paging::Eager).await.unwrap()
    }

    async fn oldest_object(&self) -> cretoai_bucket::format::manifest::Object {
        self.repository.backups().manifest(&self.latest().await.id).await.unwrap().segments[0]
            .object
    }

    async fn scheduled_backup(&self) -> String {
        self.node.chain.lock().await.verified_backup(&self.repository, "prod").await
    }
}

#[tokio::test]
async fn expiry_is_logged_shrinks_the_bucket_and_is_named_by_extracts() {
    let mock = Mock::start("access-key").await;
    mock.state().has_long_pages = true;
    check_expiry(&bucket("chains", &mock.url)).await;
}

pub async fn check_expiry(bucket: &Bucket) {
    let world = World::in_bucket(bucket, ()).await;
    let (repository, scheduled) = (&world.repository, world.scheduled_backup().await);
    let oldest = world.oldest_object().await;
    world.expire().await.unwrap();
    assert_eq!(restored(repository).await, (13, 7));
    repository.blobs().get(&oldest).await.expect("a backup within its retention stays whole");
    // The node still has all records, and must not bring them back.
    let next = world.scheduled_backup().await;
    // An object stays for a day after it was written.
    let tomorrow = Timestamp::now() + Duration::from_hours(25);
    let pruned = prune_at(repository, KEEP_ONE, Some(&next), Tracked::default(), tomorrow).await;
    assert_eq!(pruned.backups, [scheduled]);
    assert!(repository.blobs().get(&oldest).await.unwrap_err().is_lost());

    let archiver = world.archiver();
    assert!(archiver.round().await.unwrap());
    assert_eq!(archiver.status().error, None);
    assert_eq!(world.node.watermark.lock().await.as_ref().unwrap().first, 1);

    let (timeline, directory) = (world.latest().await, tempfile::tempdir().unwrap());
    let since = async |since_ms| {
        let scope = Scope { topic: CUTOFF_TOPIC.parse().unwrap(), since_ms, until_ms: None };
        extract_view(repository, &timeline, (scope, 0), &directory.path().join("extract")).await
    };
    let Err(BackupError::Expired(cutoff)) = since(1005).await else { panic!("not expired") };
    assert_eq!((cutoff.sequence, cutoff.before_ms), (6, 1009));
    assert!(since(1009).await.unwrap().summary.contains(": 1, "));

    // A backup with a new key reports the cutoff, and moves it to that key.
    let chain = world.node.chain.lock().await.clone();
    let new_key = bucket.encryption_key.as_ref().map(|_| "6f".repeat(32));
    let rotated =
        Bucket { encryption_key: new_key, ..bucket.clone() }.repository(chain.id).unwrap();
    let ring = bucket.encryption_key.iter().map(|key| BackupKey::read(key).unwrap()).collect();
    let created = chain.backup(&rotated.clone().with_old_keys(ring), "prod").await.unwrap();
    assert_eq!((created.first, created.expired), (7, Some(6)));
    assert_eq!(rotated.cutoffs().newest("prod").await.unwrap(), Some(*cutoff));
}

#[tokio::test(start_paused = true)]
async fn running_archiver_without_the_age_is_degraded_before_anything_reaches_the_trash() {
    let world = World::of(crate::in_memory(&Chain::new()), ()).await;
    world.scheduled_backup().await;
    world.expire().await.unwrap();
    for (days, problems) in [(Some(1), &[][..]), (None, &["cutoff_disputed"])] {
        let archiver = world.archiver().with_age(age(days));
        tokio::time::timeout(LAG, archiver.run()).await.unwrap_err();
        assert_eq!(archiver.status_and_problems().1, problems);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_reader_notices_a_withdrawn_cutoff_within_minutes() {
    let world = World::of(crate::in_memory(&Chain::new()), ()).await;
    world.scheduled_backup().await;
    world.expire().await.unwrap();
    let reader = Reader::new(world.repository.clone(), 0);
    let backend = reader.backend();
    tokio::spawn(async move { reader.follow().await });
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(backend.first().unwrap().0, 7);
    withdraw_cutoff(&world.repository, "prod").await.unwrap();
    tokio::time::sleep(Duration::from_mins(3)).await;
    assert_eq!(backend.first().unwrap().0, 1);
}

#[tokio::test]
async fn one_clock_that_is_ahead_expires_nothing() {
    let archiver = World::new().await.archiver();
    let local_is_ahead = archiver.expire(Duration::from_millis(20), Timestamp::MAX).await;
    let chain_is_ahead = archiver.expire(MAX_AGE, Timestamp::from_second(1).unwrap()).await;
    assert_eq!((local_is_ahead.unwrap(), chain_is_ahead.unwrap()), (None, None));
}

#[tokio::test]
async fn hold_missing_log_entry_or_shared_prefix_blocks_expiry() {
    let mut world = World::new().await;
    let id = world.latest().await.id;
    world.repository.backups().hold(&id).await.unwrap();
    assert!(world.expire().await.unwrap_err().to_string().contains("is held"));
    world.repository.markers().release(&id).await.unwrap();
    world.node.is_byzantine = true;
    assert!(world.expire().await.unwrap_err().to_string().contains("did not log"));
    world.node.chain.lock().await.verified_backup(&world.repository, "other").await;
    assert!(world.expire().await.unwrap_err().to_string().contains("its own prefix"));
    assert_eq!(world.repository.cutoffs().newest("prod").await.unwrap(), None);
}

#[tokio::test]
async fn cutoff_of_another_history_drops_no_record() {
    let world = World::new().await;
    world.expire().await.unwrap();
    world.mock.state().objects.retain(|key, _| key.contains("/cutoffs/"));
    *world.node.chain.lock().await = Chain::raised().grow(6, 7).grow(2, 7).clone();
    world.archiver().merge().await.unwrap();
    assert_eq!(restored(&world.repository).await, (8, 8));
    let range = crate::reader::Served::start(&world.repository).await.range().await;
    assert_eq!((range.first, range.expired), (1, false));
}

#[tokio::test]
async fn cutoff_counts_only_for_its_cluster_and_under_its_key() {
    let world = World::new().await;
    world.expire().await.unwrap();
    assert_eq!(world.repository.cutoffs().newest("other").await.unwrap(), None);
    let keyed =
        Bucket { encryption_key: Some("5e".repeat(32)), ..bucket("chains", &world.mock.url) };
    assert_eq!(
        keyed.repository(Chain::new().id).unwrap().cutoffs().newest("prod").await.unwrap(),
        None
    );
}

/// An unencrypted archive whose records 1 to 6 are only in the trash. Also returns it as `copy`
/// opens it, with the key of the destination.
async fn expired_without_a_key() -> (World<()>, Repository) {
    let store = Arc::new(InMemory::new());
    let chain = Chain::new();
    let world = World::of(Repository::new(store.clone(), "bucket", "", chain.id, None), ()).await;
    let oldest = world.oldest_object().await.name();
    world.expire().await.unwrap();

    let newest = world.latest().await.id;
    let tomorrow = Timestamp::now() + Duration::from_hours(25);
    prune_at(&world.repository, KEEP_ONE, Some(&newest), Tracked::default(), tomorrow).await;
    assert!(!world.repository.blobs().list().await.unwrap().contains_key(&oldest));
    (world, encrypted(&store, &chain))
}

#[tokio::test]
async fn records_that_expired_without_a_key_stay_expired_in_an_encrypted_copy() {
    let (world, source) = expired_without_a_key().await;
    let destination = encrypted(&Arc::default(), &Chain::new());
    let copied = jobs::copy(&source, &destination).await.unwrap();
    assert_eq!((copied.first, copied.holes), (7, vec![]));
    assert_eq!(jobs::copy(&source, &destination).await.unwrap().objects, 0, "a repeated copy");

    let inventory = Inventory::open(&destination).await.unwrap();
    let start = (inventory.first(), inventory.starts_at_cutoff(), inventory.holes());
    assert_eq!(start, (7, true, vec![]));
    let cutoff = world.repository.cutoffs().newest("prod").await.unwrap();
    assert_eq!(destination.cutoffs().newest("prod").await.unwrap(), cutoff);
    assert_eq!(epoch_ends::kept(&destination, inventory.lineage()).await.unwrap().len(), 1);
}

#[tokio::test]
async fn unencrypted_cutoff_gives_up_no_record_that_the_destination_has_backed_up() {
    let (world, source) = expired_without_a_key().await;
    let mut chain = world.node.chain.lock().await.clone();
    for (first_on_nodes, expired, first) in [(1, None, 1), (5, Some(4), 5), (9, Some(6), 7)] {
        let destination = encrypted(&Arc::default(), &chain);
        chain.first = first_on_nodes;
        chain.verified_backup(&destination, "prod").await;
        jobs::copy(&source, &destination).await.unwrap();

        let cutoff = destination.cutoffs().newest("prod").await.unwrap();
        assert_eq!(cutoff.map(|cutoff| cutoff.sequence), expired, "from {first_on_nodes} on");
        let inventory = Inventory::open(&destination).await.unwrap();
        assert_eq!((inventory.first(), inventory.holes()), (first, vec![]));
    }
}

#[tokio::test]
async fn unencrypted_cutoff_is_not_copied_while_a_manifest_of_the_destination_is_failing() {
    let (world, source) = expired_without_a_key().await;
    let mut chain = world.node.chain.lock().await.clone();
    let store = Arc::<FaultyStore>::default();
    let chain_id = chain.id;
    let destination = || {
        let key = BackupKey::read(&"7".repeat(64)).unwrap();
        Repository::new(store.clone(), "bucket", "", chain_id, Some(key))
    };

    // Only the older backup has the records that the cutoff would give up.
    let older = chain.verified_backup(&destination(), "prod").await;
    let paths = store.paths(&chain, "").await;
    chain.first = 9;
    chain.grow(2, 0).verified_backup(&destination(), "prod").await;
    store.faults().failing.extend(paths.into_iter().filter(|path| path.as_ref().contains(&older)));

    jobs::copy(&source, &destination()).await.unwrap_err();
    assert_eq!(destination().cutoffs().newest("prod").await.unwrap(), None);
}

#[tokio::test]
async fn copy_ignores_an_unencrypted_cutoff_in_a_source_with_an_encrypted_backup() {
    for is_newest_encrypted in [true, false] {
        let store = Arc::new(InMemory::new());
        let mut chain = chain_of(3);
        let source = encrypted(&store, &chain);
        let keyless = Repository::new(store.clone(), "bucket", "", chain.id, None);
        let cutoff = Cutoff {
            chain_id: chain.id.to_string(),
            cluster: "prod".into(),
            sequence: 3,
            chain_hash: chain.hash.to_string(),
            before_ms: 1005,
            max_age_seconds: 1,
        };
        chain.grow(2, 0).verified_backup(&source, "prod").await;
        if !is_newest_encrypted {
            let writer = keyless.clone().with_plaintext_allowed(true);
            chain.grow(1, 0).verified_backup(&writer, "prod").await;
        }
        keyless.cutoffs().store(&cutoff, Vec::new()).await.unwrap();

        let destination = encrypted(&Arc::default(), &chain);
        assert_eq!(jobs::copy(&source, &destination).await.unwrap().first, 1);
        assert_eq!(destination.cutoffs().newest("prod").await.unwrap(), None);
    }
}

#[tokio::test]
async fn kill_after_any_write_leaves_latest_restorable() {
    let world = World::new().await;
    let (chain, objects) =
        (world.node.chain.lock().await.clone(), world.mock.state().objects.clone());
    for writes in 1.. {
        *world.node.chain.lock().await = chain.clone();
        world.mock.state().objects = objects.clone();
        world.mock.state().writes_left = Some(writes);
        let result = world.expire().await;
        let was_killed = world.mock.state().writes_left.take() == Some(0);
        assert!([(13, 13), (13, 7)].contains(&restored(&world.repository).await), "{writes}");
        world.expire().await.unwrap();
        assert_eq!(world.latest().await.manifest.first(), 7, "{writes}");
        if !was_killed {
            return result.unwrap();
        }
    }
}

#[tokio::test]
async fn reader_starts_at_the_cutoff_and_summaries_go_with_their_objects() {
    let world = World::new().await;
    let repository = &world.repository;
    world.scheduled_backup().await;
    let oldest = world.oldest_object().await.name();
    let copies = || world.mock.state().objects.keys().filter(|it| it.ends_with(&oldest)).count();
    summarize(repository).await.unwrap();
    world.expire().await.unwrap();
    let range = crate::reader::Served::start(repository).await.range().await;
    assert_eq!((range.first, range.expired, copies()), (7, true, 2));
    prune(repository, KEEP_ONE, Some(&world.scheduled_backup().await), &[]).await;
    summarize(repository).await.unwrap();
    assert_eq!(copies(), 0);
}

#[tokio::test(start_paused = true)]
async fn wait_before_an_expiry_adds_up_across_restarts_and_starts_over_for_another_age() {
    let world = World::of_three_days().await;
    let (delay, life) = (Duration::from_hours(6), Duration::from_mins(100));
    // Each life saves 90 of its 100 minutes, and the first has another age.
    for (nth, days) in [2, 1, 1, 1, 1].into_iter().enumerate() {
        let archiver = world.archiver().with_age(age(Some(days)));
        archiver.check_trash().await.unwrap();
        tokio::time::timeout(life, archiver.run_expiry(delay)).await.unwrap_err();
        assert_eq!(
            world.repository.cutoffs().newest("prod").await.unwrap().is_some(),
            nth == 4,
            "{nth}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn record_expires_only_if_it_is_old_both_before_and_after_the_wait() {
    let [early, late] = [12, 72].map(|hours| Timestamp::UNIX_EPOCH + Duration::from_hours(hours));
    let delay = Duration::from_hours(2);
    for (before, after, expires) in [(early, late, false), (late, early, false), (late, late, true)]
    {
        let mut world = World::of_three_days().await;
        world.repository = with_jump(&world.repository, before, after);
        let confirmed_before =
            Some(if after == late { date(1970, 1, 3) } else { date(1970, 1, 1) });
        let archiver = world.archiver().with_age(AgeSettings { confirmed_before, ..age(Some(1)) });

        let life = delay + Duration::from_mins(1);
        tokio::time::timeout(life, archiver.run_expiry(delay)).await.unwrap_err();
        let cutoff = world.repository.cutoffs().newest("prod").await.unwrap();
        assert_eq!(cutoff.is_some(), expires, "from {before} to {after}");
    }
}

/// Runs an archiver through one expiry, and returns its problems.
async fn problems_with(world: &World<impl Sync>, settings: AgeSettings) -> Vec<&'static str> {
    let archiver = world.archiver().with_age(settings);
    archiver.round().await.unwrap();
    let delay = Duration::from_hours(1);
    tokio::time::timeout(3 * delay / 2, archiver.run_expiry(delay)).await.unwrap_err();
    let (status, problems) = archiver.status_and_problems();
    assert!(!status.error.as_ref().is_some_and(|error| error.contains("failed")), "{status:?}");
    problems
}

#[tokio::test(start_paused = true)]
async fn status_names_a_confirmation_that_does_not_fit_the_age() {
    let world = World::of_three_days().await;
    let settings = AgeSettings { confirmed_before: Some(date(1999, 1, 1)), ..unconfirmed(30) };
    let archiver = world.archiver().with_age(settings);
    archiver.round().await.unwrap();

    let error = archiver.status().error.unwrap();
    assert!(error.contains("1999-01-01 is no confirmation of it"), "{error}");
}

fn unconfirmed(days: u64) -> AgeSettings {
    AgeSettings { max_age_days: Some(days), ..AgeSettings::default() }
}

#[tokio::test(start_paused = true)]
async fn age_in_force_survives_a_pause_and_a_restore_under_another_name_but_not_its_removal() {
    let world = World::of_three_days().await;
    assert_eq!(problems_with(&world, unconfirmed(30)).await, [AGE_UNCONFIRMED]);
    problems_with(&world, age(Some(30))).await;
    problems_with(&world, AgeSettings { is_paused: true, ..AgeSettings::default() }).await;
    world.archiver().with_annotated_holds(vec!["id".into()]).round().await.unwrap();
    assert_eq!(problems_with(&world, unconfirmed(30)).await, [""; 0]);

    let mut restored = world.node.chain.lock().await.restored();
    let directory = world.repository.of_chain(restored.id);
    restored.grow(1, 1).verified_backup(&directory, "copy").await;
    for (days, problems) in [(3, &[AGE_UNCONFIRMED][..]), (30, &[])] {
        let archiver =
            Archiver::new(directory.clone(), Cluster::of(&restored), (restored.id, "copy"), LAG);
        let archiver = archiver.with_age(unconfirmed(days));
        archiver.round().await.unwrap();
        assert_eq!(archiver.status_and_problems().1, problems, "{days} days");
    }

    problems_with(&world, AgeSettings::default()).await;
    assert_eq!(problems_with(&world, unconfirmed(30)).await, [AGE_UNCONFIRMED]);
}

/// An archive without a log of ages, and its cutoff. That has an age of two days, and was computed
/// `days_ago`. The records go on for four more days.
async fn cutoff_without_a_log(days_ago: u64) -> (World<()>, Cutoff) {
    let world = World::of(crate::in_memory(&Chain::new()), ()).await;
    let today = Timestamp::now().as_second().unsigned_abs() / 86_400;
    world.grow_after(today - days_ago).await;

    let archiver = world.archiver().with_age(age(None));
    let cutoff = archiver.expire(Duration::from_hours(48), Timestamp::MAX).await.unwrap().unwrap();
    archiver.merge().await.unwrap();
    world.grow_after(1).await;
    world.grow_after(3).await;
    (world, cutoff)
}

#[tokio::test(start_paused = true)]
async fn archive_without_a_log_takes_no_age_from_an_old_cutoff() {
    let (world, old) = cutoff_without_a_log(30).await;
    for days in [1, 2] {
        assert_eq!(problems_with(&world, unconfirmed(days)).await, [AGE_UNCONFIRMED]);
        let cutoff = world.repository.cutoffs().newest("prod").await.unwrap();
        assert_eq!(cutoff.as_ref(), Some(&old), "{days} days");
    }
}

#[tokio::test(start_paused = true)]
async fn archive_without_a_log_has_the_age_of_its_recent_cutoff_and_goes_on_expiring_by_it() {
    let (world, end) = cutoff_without_a_log(5).await;
    assert_eq!(problems_with(&world, unconfirmed(1)).await, [AGE_UNCONFIRMED]);
    let cutoff = world.repository.cutoffs().newest("prod").await.unwrap().unwrap();
    assert!(cutoff.sequence > end.sequence);
    assert_eq!(cutoff.max_age_seconds, end.max_age_seconds);
    assert_eq!(problems_with(&world, unconfirmed(2)).await, [""; 0]);
}

/// A new destination with records 3 to 8 of the third day and two of the sixth. Its clock shows the
/// noon after the former for an hour, and then the seventh day. Also returns the earlier
/// destination, which has records 1 and 2 of day 0.
async fn moved_world() -> (World<()>, Repository) {
    let mut chain = Chain::raised();
    let earlier = crate::in_memory(&chain);
    chain.grow(2, 0).verified_backup(&earlier, "prod").await;
    chain.first = 3;
    chain.start_ms += 3 * 86_400_000;
    chain.grow(2, 0).grow(2, 0).grow(2, 0);

    let repository = crate::in_memory(&chain);
    let node =
        Node { chain: Arc::new(chain.into()), watermark: Arc::default(), is_byzantine: false };
    let mut world = World { mock: (), repository, node };
    world.grow_after(3).await;

    let [before, after] =
        [84, 168].map(|hours| Timestamp::UNIX_EPOCH + Duration::from_hours(hours));
    world.repository = with_jump(&world.repository, before, after);
    (world, earlier)
}

fn needs_confirmation(archiver: &Archiver) -> bool {
    archiver.status_and_problems().1.contains(&AGE_UNCONFIRMED)
}

#[tokio::test(start_paused = true)]
async fn new_age_stores_no_cutoff_over_a_history_that_has_not_arrived() {
    for sign in [None, Some("a stuck copy"), Some("a hole")] {
        let (world, earlier) = moved_world().await;
        let archiver = world.archiver().with_age(unconfirmed(1));
        if sign == Some("a stuck copy") {
            drop(archiver.receive_from(Ok(earlier), Duration::ZERO));
        } else if sign == Some("a hole") {
            let history = Inventory::open(&earlier).await.unwrap();
            history.record_start_in(&world.repository).await.unwrap();
        }
        archiver.check_trash().await.unwrap();
        assert_eq!(needs_confirmation(&archiver), sign.is_some(), "{sign:?}");

        // The records are old before and after the second wait.
        let delay = Duration::from_hours(2);
        tokio::time::timeout(5 * delay / 2, archiver.run_expiry(delay)).await.unwrap_err();
        let cutoff = world.repository.cutoffs().newest("prod").await.unwrap();
        assert_eq!(cutoff.is_some(), sign.is_none(), "{sign:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_age_takes_effect_once_the_loss_of_the_older_records_is_accepted() {
    let (world, earlier) = moved_world().await;
    let history = Inventory::open(&earlier).await.unwrap();
    history.record_start_in(&world.repository).await.unwrap();
    let archiver = world.archiver().with_age(unconfirmed(1));
    archiver.take_inventory().await;
    assert!(needs_confirmation(&archiver));

    accept_loss(&world.repository, 1..=2).await.unwrap();
    archiver.take_inventory().await;
    assert!(!needs_confirmation(&archiver));
}

/// A chain that continues ten records in objects of two. The restore discarded two more, and the
/// ancestor's only backup is from the time of its last record. Returns that one's directory too.
async fn restored_world() -> (World<Arc<InMemory>>, Chain, Repository) {
    let store = Arc::new(InMemory::new());
    let directory = |chain: &Chain| Repository::new(store.clone(), "bucket", "", chain.id, None);
    let mut ancestor = Chain::raised();
    let mut chain = ancestor.grow(2, 0).grow(2, 0).grow(2, 0).grow(2, 0).grow(2, 0).restored();
    chain.grow(2, 1).first = 11;
    let (old, opened_at) = (directory(&ancestor), Timestamp::from_millisecond(1012).unwrap());
    let subject =
        Subject { chain_id: ancestor.id, cluster: "prod".into(), node: "a".into(), opened_at };
    let id = create(ancestor.grow(2, 0), &old, subject).await.unwrap().id;
    verify(&old, &id, None).await.unwrap();
    summarize(&old).await.unwrap();
    let repository = directory(&chain);
    let node =
        Node { chain: Arc::new(chain.into()), watermark: Arc::default(), is_byzantine: false };
    let world = World { mock: store, repository, node };
    world.archiver().merge().await.unwrap();
    (world, ancestor, old)
}

/// The last sequence of each object that a chain's first backup still has.
async fn remaining(directory: &Repository) -> Vec<u64> {
    let manifest = directory.backups().manifest(&crate::ids(directory).await[0]).await.unwrap();
    let listed = directory.blobs().list().await.unwrap();
    let present = manifest.segments.iter().filter(|one| listed.contains_key(&one.object.name()));
    present.map(|segment| segment.last).collect()
}

#[tokio::test]
async fn ancestors_objects_expire_only_on_request_and_discarded_records_go_last() {
    let (world, ancestor, old) = restored_world().await;
    let expire = async |is_requested| {
        let archiver = world.archiver().with_ancestor_expiry(is_requested);
        archiver.expire(MAX_AGE, Timestamp::MAX).await.unwrap();
        archiver.merge().await.unwrap();
        let inventory = Inventory::open(&world.repository).await.unwrap();
        assert_eq!(inventory.holes(), []);
        (inventory.first(), inventory.starts_at_cutoff(), remaining(&old).await)
    };
    assert_eq!(expire(false).await, (1, false, vec![2, 4, 6, 8, 10, 12]));
    assert_eq!(expire(true).await, (7, true, vec![8, 10, 12]));
    assert_eq!(crate::reader::summaries(&world.mock, &ancestor).await.len(), 3);
    let scope = Scope { topic: CUTOFF_TOPIC.parse().unwrap(), since_ms: 0, until_ms: None };
    let directory = tempfile::tempdir().unwrap();
    let (timeline, path) = (world.latest().await, directory.path().join("extract"));
    let refused = extract_view(&world.repository, &timeline, (scope.clone(), 0), &path).await;
    assert!(matches!(refused, Err(BackupError::Expired(_))), "{refused:?}");
    extract_view(&world.repository, &timeline, (Scope { since_ms: 1009, ..scope }, 0), &path)
        .await
        .unwrap();

    world.node.chain.lock().await.grow(2, 1).grow(2, 1).grow(2, 1);
    world.archiver().merge().await.unwrap();
    assert_eq!(expire(false).await, (14, true, vec![8, 10, 12]));
    assert_eq!(expire(true).await.2, [0; 0]);
}

/// The ancestor's archiver stopped after an object was pruned, and before it removed the summary.
#[tokio::test]
async fn summary_that_has_outlived_an_ancestors_object_expires_too() {
    let (world, ancestor, old) = restored_world().await;
    let archiver = world.archiver().with_ancestor_expiry(true);
    let before_ms = archiver.expire(MAX_AGE, Timestamp::MAX).await.unwrap().unwrap().before_ms;
    let kept = crate::reader::summaries(&world.mock, &ancestor).await;
    let pruned =
        old.backups().manifest(&crate::ids(&old).await[0]).await.unwrap().segments[0].object;
    let orphan = format!("{}/summaries/span-{}", ancestor.id, pruned.name());
    world.mock.put(&orphan.into(), "the words of its events".into()).await.unwrap();
    assert_eq!(crate::reader::summaries(&world.mock, &ancestor).await.len(), kept.len() + 1);

    let inventory = Inventory::open(&world.repository).await.unwrap();
    remove_expired_ancestors(&inventory, before_ms).await.unwrap();
    assert_eq!(crate::reader::summaries(&world.mock, &ancestor).await, kept);
}

#[tokio::test]
async fn ancestors_object_in_use_stays_although_a_manifest_names_it_for_expired_records() {
    let (world, _, old) = restored_world().await;
    let archiver = world.archiver().with_ancestor_expiry(true);
    let cutoff = archiver.expire(MAX_AGE, Timestamp::MAX).await.unwrap().unwrap();
    let mut wrong = old.backups().manifest(&crate::ids(&old).await[0]).await.unwrap();
    wrong.segments[0].object = wrong.segments[4].object;
    wrong.made_at += Duration::from_millis(1);
    mark_verified(&old, &old.manifests().publish(&wrong).await.unwrap()).await.unwrap();
    let inventory = Inventory::open(&world.repository).await.unwrap();
    remove_expired_ancestors(&inventory, cutoff.before_ms).await.unwrap();
    assert_eq!(remaining(&old).await, [8, 10, 12]);
}

#[tokio::test]
async fn hold_hole_running_original_or_clone_keeps_an_ancestors_objects() {
    for obstacle in ["is held", "is missing", "several clusters", "may still run", "recent backup"]
    {
        let (world, mut ancestor, old) = restored_world().await;
        let id = crate::ids(&old).await.remove(0);
        match obstacle {
            "is held" => old.backups().hold(&id).await.unwrap(),
            "is missing" => {
                let object = old.backups().manifest(&id).await.unwrap().segments[4].object;
                lose_object(&old, &object.name()).await.unwrap();
            }
            "several clusters" => drop(ancestor.verified_backup(&old, "other").await),
            "may still run" => drop(ancestor.verified_backup(&old, "prod").await),
            _ => {
                let mut clone = ancestor.grow(1, 0).restored();
                let directory = old.of_chain(clone.id);
                clone.grow(1, 2).verified_backup(&directory, "clone").await;
            }
        }
        let archiver = world.archiver().with_ancestor_expiry(true);
        let error = archiver.expire(MAX_AGE, Timestamp::MAX).await.unwrap_err();
        assert!(format!("{error:#}").contains(obstacle), "{error:#}");
        assert_eq!(world.repository.cutoffs().newest("prod").await.unwrap(), None);
        assert_eq!(remaining(&old).await[..3], [2, 4, 6]);
    }
}

#[tokio::test]
async fn restored_chain_inherits_the_cutoff_and_a_clone_keeps_its_own_records() {
    let store = Arc::new(InMemory::new());
    let directory = |chain: &Chain| Repository::new(store.clone(), "bucket", "", chain.id, None);
    let world = World::of(directory(&Chain::new()), ()).await;
    world.scheduled_backup().await;
    let mut clone = Chain::raised().rotate(2).grow(2, 0).restored();
    clone.grow(2, 1).first = 3;
    clone.verified_backup(&directory(&clone), "clone").await;
    world.expire().await.unwrap();
    let inventory = Inventory::open(&directory(&clone)).await.unwrap();
    assert_eq!((inventory.first(), inventory.last(), inventory.holes()), (3, 6, vec![]));

    delete_backup(&world.repository, &crate::ids(&world.repository).await[0]).await.unwrap();
    let mut restored = world.node.chain.lock().await.restored();
    restored.grow(1, 1).first = 7;
    restored.verified_backup(&directory(&restored), "prod").await;
    for is_ancestor_gone in [false, true] {
        let inventory = Inventory::open(&directory(&restored)).await.unwrap();
        let inventory = inventory.maintain().await.unwrap();
        let start = (inventory.first(), inventory.starts_at_cutoff(), inventory.holes());
        assert_eq!(start, (7, true, vec![]), "{is_ancestor_gone}");
        for id in crate::ids(&world.repository).await {
            delete_backup(&world.repository, &id).await.unwrap();
        }
    }
}

#[tokio::test]
async fn tail_stays_until_its_last_record_expires() {
    let world = World::new().await;
    for records in [2, 3] {
        let survivor = Chain::raised().rotate(2).grow(2, 0).survivor(records);
        survivor.backup(&world.repository, "prod").await.unwrap();
    }
    let copies = |name| world.mock.state().objects.keys().filter(|it| it.contains(name)).count();
    assert_eq!(["5-6-6-", "5-7-7-"].map(copies), [2, 2]);
    world.expire().await.unwrap();
    let emptying = world.repository.clone().emptying_now(EmptyNow::from_command_line());
    let expiry = ExpirySettings { max_age_days: Some(1), ..ExpirySettings::default() };
    let request =
        Request { retention: KEEP_ONE, verified: None, tracked: Tracked::default(), expiry };
    cretoai_bucket::commands::prune::run(&emptying, request, Timestamp::now()).await;
    assert_eq!(["5-6-6-", "5-7-7-"].map(copies), [0, 2]);
}
