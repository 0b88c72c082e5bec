//! Operations that meet what an earlier run, or another process, has left behind.

use crate::{
    KEEP_ONE,
    chain::Chain,
    continuous::{Cluster, restored},
    erasure::OldNode,
    faulty_store::FaultyStore,
    in_memory,
    reader::chain_of,
};
use cretoai_backup::{
    inventory::{Inventory, copy},
    prune::prune_at,
    repository::{Paging, Repository},
    restore::{open_view, restore_view},
    timeline::Retained,
    verify::verify_within,
};
use jiff::{SignedDuration, Timestamp};
use object_store::{ObjectStoreExt, path::Path};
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

#[tokio::test]
async fn resumed_restore_continues_the_nodes_although_retention_now_starts_later() {
    let (store, chain, _) = backed_up(4).await;
    let (repository, retained) =
        (store.process(&chain), Retained { max_age: None, max_size: Some(1) });
    for (progress, first) in [(0, 4), (1, 2)] {
        let timeline = open_view(&repository, "latest", None, Paging::Sparse).await.unwrap();
        let node = Box::new(OldNode(progress));
        let result = restore_view(&repository, timeline, None, retained, vec![node]).await;
        assert_eq!(result.unwrap().first, Some(first));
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
    let object = store.process(&chain).manifest(&id).await.unwrap().segments[1].object;
    let holes = async || Inventory::open(&store.process(&chain)).await.unwrap().holes().len();
    blank(&store, &store.path_of(&chain, &id, 2).await).await;
    for _ in 0..2 {
        store.process(&chain).get(&object).await.unwrap_err();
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
    let (object, _) = repository.put("unused".into(), false).await.unwrap();
    let day_later = Timestamp::now() + SignedDuration::from_secs(24 * 3600 + 1);
    repository.check_listed(&repository.view(&id).await.unwrap()).await.unwrap();
    // The store's times are whole seconds of the real clock. The listing expires by the paused one.
    std::thread::sleep(Duration::from_secs(1));
    store.process(&chain).put("unused".into(), true).await.unwrap();
    prune_after(&repository, day_later).await;
    repository.get(&object).await.unwrap();
}

#[tokio::test]
async fn damaged_resume_marker_keeps_unused_objects_until_it_expires() {
    let (store, chain, _) = backed_up(1).await;
    let repository = store.process(&chain);
    let (object, _) = repository.put("unused".into(), false).await.unwrap();
    store.put(&format!("{}/unfinished/note", chain.id).into(), "damaged".into()).await.unwrap();
    for (days, is_kept) in [(5, true), (7, false)] {
        prune_after(&repository, Timestamp::now() + SignedDuration::from_hours(24 * days)).await;
        assert_eq!(repository.get(&object).await.is_ok(), is_kept, "after {days} days");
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
        inventory.replicate().await.unwrap();
        assert_eq!(content().await, intact);
    }
}
