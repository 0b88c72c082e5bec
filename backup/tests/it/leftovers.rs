//! Operations that meet what an earlier run, or another process, has left behind.

use crate::{
    KEEP_ONE,
    chain::Chain,
    continuous::{Cluster, restored, started},
    erasure::Sink,
    faulty_store::FaultyStore,
    in_memory,
    reader::{Served, chain_of, encrypted},
};
use cretoai_archive::Increment;
use cretoai_backup::{archiver::LiveSource, jobs};
use cretoai_bucket::{
    commands::{
        copy::copy,
        delete::delete_backup,
        prune::prune_at,
        repair::replicate::replicate,
        restore::{Request, RestoreSink, run_preflight},
        trash::lose_object,
        verify::{verify_with, verify_within},
    },
    inventory::{Inventory, accept_loss},
    listing::Paging,
    replay::{
        check::Verified,
        reread::Reread,
        timeline::{Retained, TimelineView},
    },
    repository::Repository,
};
use jiff::{SignedDuration, Timestamp};
use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
use std::{sync::Arc, time::Duration};

/// A verified backup of objects with one record each.
async fn backed_up(objects: u64) -> (Arc<FaultyStore>, Chain, String) {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(objects));
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    (store, chain, id)
}

/// Overwrites an object with as many zeros, so that no listing shows the damage.
async fn blank(store: &FaultyStore, path: &Path) {
    let size = store.head(path).await.unwrap().size;
    store.put(path, vec![0; size as usize].into()).await.unwrap();
}

async fn prune_after(repository: &Repository, now: Timestamp) {
    assert_eq!(prune_at(repository, KEEP_ONE, None, <_>::default(), now).await.failure, None);
}

/// Restores into a node that has the records up to `progress`.
async fn resume(repository: &Repository, retained: Retained, progress: u64) -> Verified {
    let request = Request { id: "latest".into(), retained, ..Request::default() };
    let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await;
    let node: Box<dyn RestoreSink> = Box::new(Sink(progress));
    outcome.unwrap().approved().unwrap().1.deliver(&[node]).await.unwrap().restored
}

#[tokio::test]
async fn resumed_restore_continues_the_nodes_although_retention_now_starts_later() {
    let (store, chain, _) = backed_up(4).await;
    let (repository, retained) =
        (store.process(&chain), Retained { max_age: None, max_size: Some(1) });
    for (progress, first) in [(0, 4), (1, 2)] {
        assert_eq!(resume(&repository, retained, progress).await.first, Some(first));
    }
}

#[tokio::test]
async fn copy_takes_an_increment_within_which_the_backup_ends() {
    let (store, mut chain, _) = backed_up(2).await;
    let (source, destination) = (store.process(&chain), in_memory(&chain));
    let behind = chain.clone().grow(1, 0).clone();
    Cluster::of(chain.grow(3, 0)).archiver(&source).round().await.unwrap();
    behind.verified_backup(&source, "prod").await;
    copy(&source, &destination).await.unwrap();
    assert_eq!(restored(&destination).await, (5, 5));
}

#[tokio::test]
async fn cancelled_mark_counts_again_after_new_damage() {
    let (store, chain, id) = backed_up(3).await;
    let object = store.process(&chain).backups().manifest(&id).await.unwrap().segments[1].object;
    let holes = async || Inventory::open(&store.process(&chain)).await.unwrap().holes().len();
    blank(&store, &store.path_of(&chain, &id, 2).await).await;
    for _ in 0..2 {
        store.process(&chain).blobs().get(&object).await.unwrap_err();
        assert_eq!(holes().await, 1);
        let mark = store.paths(&chain, "unreadable").await.remove(0);
        store.put(&format!("{mark}.repaired").into(), "".into()).await.unwrap();
        assert_eq!(holes().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn prune_keeps_an_unused_object_that_was_written_again_since_its_listing() {
    let (store, chain, id) = backed_up(10).await;
    let repository = store.process(&chain).scaled_down();
    let (object, _) = repository.blobs().write("unused".into()).await.unwrap();
    let day_later = Timestamp::now() + SignedDuration::from_secs(24 * 3600 + 1);
    repository
        .objects()
        .check_listed(&repository.backups().view(&id).await.unwrap())
        .await
        .unwrap();
    // The store's times are whole seconds of the real clock. The listing expires by the paused one.
    std::thread::sleep(Duration::from_secs(1));
    lose_object(&store.process(&chain), &object.name()).await.unwrap();
    store.process(&chain).blobs().write("unused".into()).await.unwrap();
    prune_after(&repository, day_later).await;
    repository.blobs().get(&object).await.unwrap();
}

#[tokio::test]
async fn damaged_resume_marker_keeps_unused_objects_until_it_expires() {
    let (store, chain, _) = backed_up(1).await;
    let repository = store.process(&chain);
    let (object, _) = repository.blobs().write("unused".into()).await.unwrap();
    store.put(&format!("{}/unfinished/note", chain.id).into(), "damaged".into()).await.unwrap();
    for (days, is_kept) in [(5, true), (7, false)] {
        prune_after(&repository, Timestamp::now() + SignedDuration::from_hours(24 * days)).await;
        assert_eq!(repository.blobs().get(&object).await.is_ok(), is_kept, "after {days} days");
    }
}

#[tokio::test]
async fn verification_rereads_what_an_earlier_one_has_left_overdue() {
    let (store, mut chain, id) = backed_up(3).await;
    let period = SignedDuration::from_hours(24 * 365);
    let cursor = (Timestamp::now() - 2 * period).to_string();
    store.put(&store.paths(&chain, "verified").await[0], cursor.into()).await.unwrap();
    chain.grow(1, 0);
    let next = chain.backup(&store.process(&chain), "prod").await.unwrap().id;
    blank(&store, &store.path_of(&chain, &id, 1).await).await;
    let verified = verify_within(&store.process(&chain), &next, None, period).await;
    assert!(verified.unwrap_err().is_lost());
}

#[tokio::test]
async fn either_copy_of_a_cached_page_is_rewritten() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(22));
    let repository = store.process(chain.raise()).scaled_down();
    chain.verified_backup(&repository, "prod").await;
    let (inventory, pages) =
        (Inventory::open(&repository).await.unwrap(), store.paths(&chain, "pages").await);
    for path in [&pages[0], &pages[pages.len() - 1]] {
        let content = async || store.get(path).await.unwrap().bytes().await.unwrap();
        let intact = content().await;
        blank(&store, path).await;
        replicate(&inventory).await.unwrap();
        assert_eq!(content().await, intact);
    }
}

#[tokio::test]
async fn replacement_of_a_lost_object_is_read_although_a_verified_backup_names_it() {
    let (store, mut chain, id) = backed_up(3).await;
    let path = store.path_of(&chain, &id, 2).await;
    store.delete(&path).await.unwrap();
    store.faults().bad_write = Some(path);
    let no_rereads = Reread { period: SignedDuration::from_hours(168), limit: Some(0) };
    let mut back_up = async || {
        let uploader = store.process(&chain);
        let id = chain.grow(1, 0).backup(&uploader, "prod").await.unwrap().id;
        verify_with(&store.process(&chain), &id, None, no_rereads, None).await
    };
    assert!(back_up().await.unwrap_err().is_lost());
    back_up().await.unwrap();
    assert_eq!(restored(&store.process(&chain)).await, (5, 5));
}

#[tokio::test]
async fn object_that_an_interrupted_run_has_replaced_is_read_by_the_next_verification() {
    let (store, mut chain, id) = backed_up(3).await;
    // No mark tells of this write, and a listing shows the recorded size.
    blank(&store, &store.path_of(&chain, &id, 2).await).await;
    let uploader = store.process(&chain);
    let id = chain.grow(1, 0).backup(&uploader, "prod").await.unwrap().id;
    let no_rereads = Reread { period: SignedDuration::from_hours(168), limit: Some(0) };
    let verified = verify_with(&store.process(&chain), &id, None, no_rereads, None).await;
    assert!(verified.unwrap_err().is_lost());
}

#[tokio::test]
async fn verification_replays_from_the_first_rewritten_object_if_there_are_more_than_256() {
    let (store, mut chain, base) = backed_up(260).await;
    let uploader = store.process(&chain);
    let id = chain.grow(1, 0).backup(&uploader, "prod").await.unwrap().id;
    let segments = uploader.backups().manifest(&base).await.unwrap().segments;
    let names = segments.iter().map(|segment| segment.object.name());
    let paths =
        Vec::from_iter(names.map(|name| Path::from(format!("{}/objects/{name}", chain.id))));
    let no_rereads = Reread { period: SignedDuration::from_hours(168), limit: Some(0) };
    for (rewritten, is_replayed) in [(256, false), (257, true)] {
        // The first and the third object stay as they are.
        for path in [&paths[1]].into_iter().chain(&paths[3..]).take(rewritten) {
            let bytes = store.get(path).await.unwrap().bytes().await.unwrap();
            store.put(path, bytes.into()).await.unwrap();
        }
        store.faults().requests.clear();
        verify_with(&store.process(&chain), &id, None, no_rereads, None).await.unwrap();
        let is_read = [0, 1, 2].map(|index| store.faults().requests.contains(&paths[index]));
        assert_eq!(is_read, [false, true, is_replayed], "{rewritten} objects");
    }
}

#[tokio::test]
async fn copy_marks_an_object_that_the_destination_has_stored_wrongly() {
    let (store, chain, id) = backed_up(3).await;
    let target = Arc::<FaultyStore>::default();
    target.faults().bad_write = Some(store.path_of(&chain, &id, 2).await);
    copy(&store.process(&chain), &target.process(&chain)).await.unwrap_err();
    assert_eq!(target.paths(&chain, "unreadable").await.len(), 1);
}

#[tokio::test]
async fn superseded_backup_supplies_what_its_successor_has_lost() {
    let (store, chain) = (Arc::new(InMemory::new()), chain_of(3));
    let plain = Repository::new(store.clone(), "bucket", "", chain.id, None);
    let (old, repository) =
        (chain.verified_backup(&plain, "prod").await, encrypted(&store, &chain));
    let new = chain.verified_backup(&repository, "prod").await;
    store.put(&format!("{}/superseded/{old}", chain.id).into(), "".into()).await.unwrap();
    let lost = repository.backups().manifest(&new).await.unwrap().segments[1].object;
    lose_object(&repository, &lost.name()).await.unwrap();
    Served::start(&repository).await.get("records/2").await.success().unwrap();

    let mut successor = chain.restored();
    successor.grow(1, 1).first = 4;
    let directory = encrypted(&store, &successor);
    successor.verified_backup(&directory, "prod").await;
    for view in [repository.without_superseded(), directory] {
        let inventory = Inventory::open(&view).await.unwrap();
        assert_eq!((inventory.first(), inventory.holes()), (1, vec![]));
    }
}

#[tokio::test]
async fn backup_rewrites_a_marked_object_although_it_is_recent() {
    let (store, chain, id) = backed_up(3).await;
    let repository = store.process(&chain);
    let object = repository.backups().manifest(&id).await.unwrap().segments[1].object;
    blank(&store, &store.path_of(&chain, &id, 2).await).await;
    repository.blobs().get(&object).await.unwrap_err();
    chain.backup(&repository, "prod").await.unwrap();
    repository.blobs().get(&object).await.unwrap();
}

#[tokio::test]
async fn verification_takes_back_what_a_prune_has_removed_during_the_upload() {
    let (store, mut chain, _) = backed_up(2).await;
    let repository = store.process(&chain);
    let id = chain.grow(1, 0).backup(&repository, "prod").await.unwrap().id;
    let object = repository.backups().manifest(&id).await.unwrap().segments[2].object;
    repository.blobs().remove(&object.name()).await.unwrap();
    jobs::verify(&repository, &id, <_>::default(), || Ok(None::<Cluster>)).await.unwrap();
    repository.blobs().get(&object).await.unwrap();
}

#[tokio::test]
async fn prune_keeps_an_unused_object_that_a_backup_has_taken_over_meanwhile() {
    for is_published in [false, true] {
        let (store, mut chain) = (Arc::<FaultyStore>::default(), Chain::new());
        let repository = store.process(&chain);
        let short = chain.grow(1, 0).verified_backup(&repository, "prod").await;
        chain.grow(1, 0).verified_backup(&repository, "prod").await;
        let (path, published) = (store.path_of(&chain, &short, 1).await, store.intact.fork());
        delete_backup(&repository, &short).await.unwrap();
        store.faults().changes_with = is_published.then(|| (path.clone(), published));
        prune_after(&repository, Timestamp::now() + SignedDuration::from_hours(48)).await;
        assert_eq!(store.intact.head(&path).await.is_ok(), is_published);
    }
}

#[tokio::test(start_paused = true)]
async fn prune_keeps_an_increment_until_it_can_compare_it() {
    let store = Arc::<FaultyStore>::default();
    let repository = store.process(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    nodes.serve(chain.grow(2, 0));
    archiver.round().await.unwrap();
    chain.verified_backup(&repository, "prod").await;
    let increments = store.paths(&chain, "continuous").await;
    assert_eq!(increments.len(), 1);
    for failing in [increments, Vec::new()] {
        store.faults().failing = failing.iter().cloned().collect();
        crate::prune_increments(&store.process(&chain)).await;
        assert_eq!(store.paths(&chain, "continuous").await, failing);
    }
}

#[tokio::test]
async fn loss_that_an_ancestor_has_accepted_ends_at_the_restore_point() {
    let (store, mut ancestor, _) = backed_up(4).await;
    let mut chain = ancestor.restored();
    let old = store.process(&ancestor);
    let id = ancestor.grow(1, 0).grow(1, 0).verified_backup(&old, "prod").await;
    for record in [4, 5] {
        store.delete(&store.path_of(&ancestor, &id, record).await).await.unwrap();
    }
    accept_loss(&old, 4..=5).await.unwrap();

    chain.grow(1, 1).grow(1, 1).first = 5;
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    store.delete(&store.path_of(&chain, &id, 5).await).await.unwrap();
    let holes = Inventory::open(&store.process(&chain)).await.unwrap().holes();
    let holes = Vec::from_iter(holes.iter().map(|hole| (hole.first, hole.last, hole.accepted)));
    assert_eq!(holes, [(4, 4, true), (5, 5, false)]);
}

#[tokio::test]
async fn timeline_crosses_a_lost_increment_but_not_an_invalid_one() {
    let (store, mut chain, _) = backed_up(2).await;
    let (repository, now) = (store.process(&chain), Timestamp::now());
    let increment = async |chain: &Chain, after| -> Increment {
        cretoai_types::decode(&chain.increment(after, 0).await.unwrap()).unwrap()
    };
    let blocks = increment(chain.clone().grow(1, 7), 2).await.blocks;
    let invalid = Increment { blocks, ..increment(chain.grow(1, 0), 2).await };
    let end = async || {
        let timeline = TimelineView::load_across_gaps(&repository, "latest", Paging::Eager);
        timeline.await.unwrap().manifest.sequence
    };
    repository
        .increments()
        .write((4, 4), now, &increment(chain.grow(1, 0), 3).await)
        .await
        .unwrap();
    assert_eq!(end().await, 4);
    repository.increments().write((3, 3), now, &invalid).await.unwrap();
    assert_eq!(end().await, 2);
}

#[tokio::test]
async fn repeated_restore_names_its_time_although_the_nodes_have_all_records() {
    let (store, chain, _) = backed_up(4).await;
    let restored = resume(&store.process(&chain), Retained::default(), 4).await;
    assert_eq!(restored.time, Timestamp::from_millisecond(1_004).ok());
}
