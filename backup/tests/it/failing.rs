//! Objects whose reads keep failing while the rest of the bucket works.
#![expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]

use crate::{
    KEEP_ONE,
    chain::Chain,
    continuous::{Cluster, restored},
    erasure::order,
    faulty_store::FaultyStore,
    reader::chain_of,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::{archiver::LiveSource, jobs::check};
use cretoai_bucket::{
    commands::{
        delete::delete_backup,
        prune::prune_at,
        restore::restore,
        trash::discard,
        verify::{verify, verify_within},
    },
    inventory::{Inventory, accept_loss},
    repository::Repository,
};
use cretoai_control::{
    archiver::{PruningStatus, SetWatermark},
    client::ControlError,
};
use cretoai_erasure::Verb;
use cretoai_trash::Consent;
use jiff::{SignedDuration, Timestamp};
use object_store::{ObjectStoreExt, path::Path};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

/// A verified backup of four objects with one record each, and the path of the second.
async fn backed_up() -> (Arc<FaultyStore>, Chain, String, Path) {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(4));
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    let path = store.path_of(&chain, &id, 2).await;
    (store, chain, id, path)
}

/// A node that remembers up to which record it may prune.
struct Watched(Chain, Arc<Mutex<Option<u64>>>);

#[async_trait]
impl LiveSource for Watched {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.0.live_lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        self.0.increment(after, epoch).await
    }

    async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        *self.1.lock().unwrap() = request.watermark.as_ref().map(|watermark| watermark.sequence);
        Ok(Some(PruningStatus::default()))
    }
}

/// A node during whose second response another program writes `mark`.
struct Marking {
    node: Watched,
    store: Arc<FaultyStore>,
    mark: Path,
    requests: AtomicUsize,
}

#[async_trait]
impl LiveSource for Marking {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.node.live_lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        if self.requests.fetch_add(1, Ordering::Relaxed) == 1 {
            self.store.intact.put(&self.mark, "2025-01-01T00:00:00Z".into()).await.unwrap();
        }
        self.node.increment(after, epoch).await
    }

    async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        self.node.set_watermark(request).await
    }
}

#[tokio::test]
async fn mark_that_follows_the_reopening_of_a_backup_withholds_the_watermark() {
    let (store, chain, id, path) = backed_up().await;
    let (nodes, watermark) = (Cluster::of(&chain), Arc::default());
    nodes.set(0, Watched(chain.clone(), Arc::clone(&watermark)));
    let repository = store.process(&chain);
    let archiver = nodes.archiver(&repository);
    archiver.round().await.unwrap();
    assert_eq!(*watermark.lock().unwrap(), Some(4));

    // The archiver's process misses an object once, so its next round reopens the intact backup.
    let object = repository.backups().manifest(&id).await.unwrap().segments[1].object;
    let stored = store.intact.get(&path).await.unwrap().bytes().await.unwrap();
    store.intact.delete(&path).await.unwrap();
    repository.blobs().get(&object).await.unwrap_err();
    store.intact.put(&path, stored.into()).await.unwrap();

    // That round asks each node for its checkpoint before the reopening, and again after it.
    let mark = format!("{0}/unreadable/failing-{0}.objects.{1}", chain.id, object.name());
    let marking = Marking {
        node: Watched(chain.clone(), Arc::clone(&watermark)),
        store: Arc::clone(&store),
        mark: Path::parse(mark).unwrap(),
        requests: AtomicUsize::new(0),
    };
    nodes.set(0, marking);
    archiver.round().await.unwrap();

    assert_eq!(repository.marks().failing_objects().await.unwrap(), [path.to_string()]);
    assert_eq!(*watermark.lock().unwrap(), None);
}

#[tokio::test]
async fn failing_object_withholds_the_watermark_until_a_merge_has_replaced_it() {
    let (store, chain, id, path) = backed_up().await;
    let (nodes, watermark) = (Cluster::of(&chain), Arc::default());
    nodes.set(0, Watched(chain.clone(), Arc::clone(&watermark)));
    let archiver = nodes.archiver(&store.process(&chain));
    archiver.round().await.unwrap();
    assert_eq!(*watermark.lock().unwrap(), Some(4));

    store.faults().failing.insert(path);
    verify(&store.process(&chain), &id, None).await.unwrap_err();
    archiver.round().await.unwrap();
    assert_eq!(*watermark.lock().unwrap(), None);

    archiver.merge().await.unwrap();
    archiver.round().await.unwrap();
    assert_eq!(*watermark.lock().unwrap(), Some(4));
    assert_eq!(restored(&store.process(&chain)).await, (4, 4));
    assert_eq!(store.paths(&chain, "unreadable").await, []);
}

#[tokio::test]
async fn failing_object_is_named_and_kept_until_it_reads_again() {
    let (store, mut chain, id, path) = backed_up().await;
    store.faults().failing.insert(path.clone());
    let holes = check(&store.process(&chain), false).await.unwrap().checked.holes;
    assert_eq!(Vec::from_iter(holes.iter().map(|hole| hole.first..=hole.last)), [2..=2]);
    assert_eq!(store.process(&chain).marks().failing_objects().await.unwrap(), [path.to_string()]);
    let late = restore(&store.process(&chain), "latest", None, None, Vec::new()).await.unwrap();
    assert_eq!((late.first, late.sequence, late.warning.is_some()), (Some(3), 4, true));

    // Release 0.5 reads a mark that starts with a chain ID, and any in `damaged`, as a loss.
    assert!(verify(&store.process(&chain), &id, None).await.unwrap_err().is_failing());
    let marks = store.paths(&chain, "unreadable").await;
    assert!(matches!(&marks[..], [mark] if mark.filename().unwrap().starts_with("failing-")));
    assert_eq!(store.paths(&chain, "damaged").await, []);

    chain.grow(1, 0).first = 4;
    chain.verified_backup(&store.process(&chain), "prod").await;
    accept_loss(&store.process(&chain), 2..=2).await.unwrap();
    let later = Timestamp::now() + SignedDuration::from_hours(72);
    prune_at(&store.process(&chain), KEEP_ONE, None, <_>::default(), later).await;
    store.faults().failing.clear();
    assert_eq!(check(&store.process(&chain), false).await.unwrap().checked.holes, []);
    assert_eq!(restored(&store.process(&chain)).await, (5, 5));
}

#[tokio::test]
async fn failure_mark_of_release_0_6_is_read() {
    let (store, chain, _, path) = backed_up().await;
    let (directory, object) = path.as_ref().rsplit_once("/objects/").unwrap();
    let mark = format!("{directory}/unreadable/failing-{}.objects.{object}", chain.id);
    store.put(&Path::parse(mark).unwrap(), "2025-01-01T00:00:00Z".into()).await.unwrap();
    assert_eq!(store.process(&chain).marks().failing_objects().await.unwrap(), [path.to_string()]);
}

#[tokio::test]
async fn failing_copy_of_a_manifest_or_of_certificates_stops_nothing() {
    for directory in ["backups", "catalog", "objects", "replicas", "verified"] {
        let (store, mut chain, id, _) = backed_up().await;
        let lineage = store.process(&chain).backups().manifest(&id).await.unwrap().lineage.name();
        let mut paths = store.paths(&chain, directory).await;
        paths.retain(|path| directory != "objects" || path.filename() == Some(&lineage));
        store.faults().failing.extend(paths);

        let report = check(&store.process(&chain), false).await.unwrap();
        assert!(report.problems.is_empty(), "{directory}: {:?}", report.problems);
        assert_eq!(restored(&store.process(&chain)).await, (4, 4), "{directory}");
        chain.grow(1, 0);
        chain.verified_backup(&store.process(&chain), "prod").await;
        verify(&store.process(&chain), &id, None).await.unwrap();
        assert_eq!(store.faults().failing.len(), 0, "{directory} is written again");
    }
}

#[tokio::test]
async fn failing_order_of_an_ancestor_does_not_stop_the_first_backup_after_a_restore() {
    let (store, mut old) = (Arc::<FaultyStore>::default(), chain_of(3));
    let mut new = old.restored();
    new.raise();
    order(old.raise(), Verb::Hide, 2);
    old.verified_backup(&store.process(&old), "prod").await;
    let mut copies = store.paths(&old, "erasures").await;
    copies.retain(|path| path.filename() != Some("present"));
    store.faults().failing.extend(copies);
    new.verified_backup(&store.process(&new), "prod").await;
}

#[tokio::test]
async fn listing_that_is_not_found_is_an_outage_and_no_loss() {
    let (store, chain, _, _) = backed_up().await;
    store.faults().listings_not_found = true;
    let Err(error) = store.process(&chain).backups().list().await else { unreachable!() };
    assert!(error.is_outage(), "{error}");
}

#[tokio::test]
async fn outage_and_single_failure_leave_no_mark() {
    let (store, chain, id, _) = backed_up().await;
    let repository = store.process(&chain);
    let object = repository.backups().manifest(&id).await.unwrap().segments[1].object;
    store.faults().outage = usize::MAX;
    assert!(repository.blobs().get(&object).await.unwrap_err().is_outage());
    store.faults().outage = 1;
    repository.blobs().get(&object).await.unwrap();
    assert_eq!(Inventory::open(&repository).await.unwrap().holes(), []);
}

#[tokio::test]
async fn failing_or_damaged_orphan_stays_until_it_is_discarded() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(2));
    let repository = store.process(&chain);
    let mut orphans = Vec::new();
    for content in ["failing", "damaged"] {
        let (object, _) = repository.blobs().write(content.into()).await.unwrap();
        orphans.push(Path::from(format!("{}/objects/{}", chain.id, object.name())));
    }
    store.intact.put(&orphans[1], "other bytes".into()).await.unwrap();
    store.faults().failing.insert(orphans[0].clone());
    chain.verified_backup(&repository, "prod").await;
    let later = Timestamp::now() + SignedDuration::from_hours(72);
    let pruned = prune_at(&repository, KEEP_ONE, None, <_>::default(), later).await;
    assert_eq!((pruned.objects, pruned.failure, pruned.warning.is_some()), (0, None, true));
    discard(&repository, orphans[0].as_ref(), &Consent::default()).await.unwrap_err();
    for (orphan, is_unchecked) in orphans.iter().zip([true, false]) {
        store.intact.head(orphan).await.unwrap();
        let consent = Consent { records: None, is_unchecked };
        discard(&repository, orphan.as_ref(), &consent).await.unwrap();
        store.intact.head(orphan).await.unwrap_err();
    }
}

#[tokio::test]
async fn check_does_not_pass_if_an_unreadable_backup_is_replaced_while_it_runs() {
    let (store, mut chain, _, old_object) = backed_up().await;
    chain.grow(1, 0);
    let replaced = chain.verified_backup(&store.process(&chain), "prod").await;
    store.intact.delete(&store.path_of(&chain, &replaced, 5).await).await.unwrap();

    // The next backup starts after the lost record, and takes the place of the one that named it.
    let later = Arc::new(store.intact.fork());
    let repository = Repository::new(later.clone(), "bucket", "", chain.id, None);
    chain.grow(1, 0).first = 6;
    chain.verified_backup(&repository, "prod").await;
    delete_backup(&repository, &replaced).await.unwrap();

    for path in
        [store.paths(&chain, "backups").await, store.paths(&chain, "catalog").await].concat()
    {
        if path.as_ref().contains(&replaced) {
            store.intact.put(&path, "damaged".into()).await.unwrap();
        }
    }
    store.faults().changes_with = Some((old_object, later.fork()));
    let raced = check(&store.process(&chain), false).await.unwrap();
    assert_eq!(
        (raced.checked.sequence, raced.checked.holes.len(), raced.problems.len()),
        (4, 0, 1)
    );
    let repeated = check(&store.process(&chain), false).await.unwrap();
    assert_eq!(Vec::from_iter(repeated.checked.holes.iter().map(|hole| hole.first)), [5]);
}

#[tokio::test]
async fn verification_fails_if_an_old_object_is_marked_while_it_runs() {
    let (store, mut chain, base, old_object) = backed_up().await;
    chain.grow(1, 0);
    let id = chain.verified_backup(&store.process(&chain), "prod").await;

    // Another program meets the damage while this one reads the only new object.
    let later = Arc::new(store.intact.fork());
    later.put(&old_object, "damaged".into()).await.unwrap();
    let other = Repository::new(later.clone(), "bucket", "", chain.id, None);
    verify(&other, &base, None).await.unwrap_err();
    let new_object = store.path_of(&chain, &id, 5).await;
    store.faults().changes_with = Some((new_object, later.fork()));

    let (repository, period) = (store.process(&chain), SignedDuration::from_hours(720));
    assert!(verify_within(&repository, &id, None, period).await.unwrap_err().is_lost());
    assert!(store.paths(&chain, "verified").await.is_empty());
}

#[tokio::test]
async fn failing_manifest_is_no_outage_if_only_records_can_be_read() {
    let (store, chain, id, _) = backed_up().await;
    for directory in ["verified", "identity", "backups", "catalog", "replicas"] {
        let paths = store.paths(&chain, directory).await;
        store.faults().failing.extend(paths);
    }
    assert!(store.process(&chain).backups().view(&id).await.unwrap_err().is_failing());
}
