//! An archiver receives the history of an earlier destination.

use crate::{
    chain::Chain,
    continuous::{Cluster, restored},
    expired_trash::age,
    ids,
    reader::{TIMEOUT, chain_of, encrypted, summaries},
};
use cretoai_backup::{
    archiver::{AgeSettings, Archiver},
    jobs,
};
use cretoai_bucket::{
    commands::{
        copy::{copy, copy_settled_anchor_logs},
        delete::delete_backup,
        trash::lose_object,
        verify::verify_with,
    },
    format::key::BackupKey,
    inventory::{Inventory, accept_loss},
    replay::reread::Reread,
    repository::Repository,
};
use cretoai_control::archiver::ArchiverStatus;
use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, memory::InMemory, path::Path};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Six records in an encrypted destination, of which the nodes have pruned five.
async fn earlier() -> (Arc<InMemory>, Chain, Repository) {
    let (store, mut chain) = (Arc::default(), chain_of(6));
    let old = encrypted(&store, &chain);
    chain.verified_backup(&old, "prod").await;
    chain.first = 6;
    (store, chain, old)
}

/// Runs a new archiver until it has the history of `old`, or has failed to copy it.
async fn receive(chain: &Chain, old: &Repository, new: &Repository) -> ArchiverStatus {
    let lag = Duration::from_secs(1);
    let archiver = Archiver::new(new.clone(), Cluster::of(chain), (chain.id, "prod"), lag);
    let archiver = archiver.with_age(age(None));
    let reception = archiver.receive_from(Ok(old.clone()), Duration::ZERO);
    let error = || archiver.status().error.unwrap_or_default();
    assert!(error().starts_with("degraded: keep the earlier destination"), "{}", error());
    let failure = async {
        while !error().contains("copying its history failed") {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let ended = async {
        tokio::select! {
            () = archiver.run() => unreachable!(),
            () = reception => {}
            () = failure => {}
        }
    };
    timeout(Duration::from_secs(60), ended).await.unwrap();
    archiver.status()
}

#[track_caller]
fn assert_kept(status: ArchiverStatus, words: &str) {
    let error = status.error.unwrap_or_default();
    assert!(!status.history_received && error.starts_with("degraded: keep"), "{error}");
    assert!(error.contains(words), "{error}");
}

#[tokio::test]
async fn received_history_is_summarized_without_waiting_for_a_merge() {
    let ((_, mut chain, old), store) = (earlier().await, Arc::default());
    let new = encrypted(&store, chain.grow(1, 7));
    let archiver = Cluster::of(&chain).archiver(&new);
    archiver.merge().await.unwrap();
    assert!(archiver.round().await.unwrap());
    let await_summaries = async |count| {
        while summaries(&store, &chain).await.len() < count {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let received = async {
        await_summaries(1).await;
        archiver.receive_from(Ok(old), Duration::ZERO).await;
        await_summaries(6).await;
    };
    tokio::select! {
        () = archiver.run_summaries() => unreachable!(),
        result = timeout(TIMEOUT, received) => result.unwrap(),
    }
}

#[tokio::test]
async fn history_arrives_once_and_a_restart_brings_back_nothing_that_was_pruned() {
    let (_, mut chain, old) = earlier().await;
    let new = encrypted(&Arc::default(), chain.grow(1, 7));
    let status = receive(&chain, &old, &new).await;
    assert_eq!((status.history_received, status.error), (true, None));
    let inventory = Inventory::open(&new).await.unwrap();
    assert_eq!((inventory.first(), inventory.holes()), (1, vec![]));

    Cluster::of(&chain).archiver(&new).merge().await.unwrap();
    assert_eq!(restored(&new).await, (7, 7));
    let copied = ids(&old).await.remove(0);
    delete_backup(&new, &copied).await.unwrap();
    assert!(receive(&chain, &old, &new).await.history_received);
    assert!(!ids(&new).await.contains(&copied));
}

#[tokio::test]
async fn age_in_force_reaches_a_destination_that_needs_no_record_of_the_earlier_one() {
    let chain = chain_of(6);
    let [old, new] = [(); 2].map(|()| encrypted(&Arc::default(), &chain));
    let problems_of = async |repository: &Repository, settings| {
        let archiver = Cluster::of(&chain).archiver(repository).with_age(settings);
        archiver.round().await.unwrap();
        archiver.status_and_problems().1
    };
    for repository in [&old, &new] {
        chain.verified_backup(repository, "prod").await;
    }
    assert_eq!(problems_of(&old, age(Some(30))).await, [""; 0]);

    let unconfirmed = AgeSettings { confirmed_before: None, ..age(Some(30)) };
    assert_eq!(problems_of(&new, unconfirmed).await, ["age_unconfirmed"]);
    assert!(receive(&chain, &old, &new).await.history_received);
    assert_eq!(problems_of(&new, unconfirmed).await, [""; 0]);
}

#[tokio::test]
async fn age_that_gives_up_no_record_takes_effect_once_the_history_has_arrived() {
    let mut chain = Chain::raised();
    chain.start_ms = (Timestamp::now() - Duration::from_hours(1)).as_millisecond().unsigned_abs();
    let [old, new] = [(); 2].map(|()| encrypted(&Arc::default(), &chain));
    chain.grow(2, 0).verified_backup(&old, "prod").await;
    chain.grow(2, 0).first = 3;

    let settings = AgeSettings { max_age_days: Some(30), ..AgeSettings::default() };
    let archiver = Cluster::of(&chain).archiver(&new).with_age(settings);
    let reception = archiver.receive_from(Ok(old), Duration::ZERO);
    archiver.merge().await.unwrap();
    assert!(archiver.round().await.unwrap());
    assert!(archiver.status_and_problems().1.contains(&"age_unconfirmed"));

    timeout(TIMEOUT, reception).await.unwrap();
    assert_eq!(archiver.status_and_problems().1, [""; 0]);
}

#[tokio::test]
async fn destination_with_a_hole_is_kept_until_that_is_repaired_or_accepted() {
    for is_repaired in [true, false] {
        let (store, chain, old) = earlier().await;
        let name =
            old.backups().manifest(&ids(&old).await[0]).await.unwrap().segments[2].object.name();
        let path = Path::from(format!("{}/objects/{name}", chain.id));
        store.rename(&path, &"aside".into()).await.unwrap();
        let new = encrypted(&Arc::default(), &chain);
        assert_kept(receive(&chain, &old, &new).await, "records 3 to 3 is missing");
        if is_repaired {
            store.rename(&"aside".into(), &path).await.unwrap();
        } else {
            accept_loss(&new, 3..=3).await.unwrap();
        }
        assert!(receive(&chain, &old, &new).await.history_received, "{is_repaired}");
        let holes = Inventory::open(&new).await.unwrap().holes();
        assert_eq!(holes.len(), usize::from(!is_repaired));
    }
}

#[tokio::test]
async fn history_from_before_a_rollback_is_kept_and_not_copied() {
    for records in [1, 2, 3] {
        let (_, _, old) = earlier().await;
        let mut rolled_back = chain_of(4);
        let new = encrypted(&Arc::default(), rolled_back.grow(records, 9));
        assert_kept(receive(&rolled_back, &old, &new).await, "lack its record 6");
        assert!(!ids(&new).await.contains(&ids(&old).await[0]));
    }
}

#[tokio::test]
async fn archiver_encrypts_the_history_of_an_unencrypted_destination() {
    let mut chain = chain_of(6);
    let (old, new) = (crate::in_memory(&chain), encrypted(&Arc::default(), &chain));
    chain.verified_backup(&old, "prod").await;
    chain.first = 6;

    assert!(receive(&chain, &old, &new).await.history_received);
    assert!(new.blobs().list().await.unwrap().keys().all(|name| name.contains('.')));
    assert_eq!(Inventory::open(&new).await.unwrap().holes(), []);
}

#[tokio::test]
async fn copy_writes_nothing_unencrypted_of_any_chain_to_a_destination_with_a_key() {
    let mut ancestor = chain_of(12);
    let source = crate::in_memory(ancestor.raise()).scaled_down();
    let held = ancestor.survivor(2).verified_backup(&source, "prod").await;
    source.backups().hold(&held).await.unwrap();
    let mut chain = ancestor.restored();
    chain.grow(1, 0).first = 14;
    let source = source.of_chain(chain.id);
    chain.verified_backup(&source, "prod").await;
    source.documents().write_client_list("1 mac\n{}").await.unwrap();
    Cluster::of(chain.grow(1, 0)).archiver(&source).round().await.unwrap();

    let store = Arc::<InMemory>::default();
    let open = || encrypted(&store, &chain).scaled_down();
    assert!(copy(&source, &open()).await.unwrap().objects > 14);
    assert_eq!(copy(&source, &open()).await.unwrap().objects, 0, "a repeated copy");

    let key = open().keys().current_id().unwrap().to_string();
    let listed: Vec<ObjectMeta> = store.list(None).try_collect().await.unwrap();
    for directory in ["objects", "replicas", "continuous", "tails", "clients"] {
        let paths = listed.iter().map(|found| found.location.as_ref());
        let paths = Vec::from_iter(paths.filter(|path| path.split('/').nth(1) == Some(directory)));
        assert!(!paths.is_empty(), "{directory}");
        assert!(paths.iter().all(|path| path.ends_with(&key)), "{paths:?}");
    }

    let report = jobs::check(&open(), false).await.unwrap();
    assert_eq!((report.checked.first, report.problems), (1, vec![]));
    assert_eq!(restored(&open()).await, restored(&source).await);
    let earlier = open().of_chain(ancestor.id);
    assert_eq!(Vec::from_iter(earlier.markers().held().await.unwrap()), ids(&earlier).await);
    assert_eq!(open().documents().client_list().await.unwrap().unwrap(), "1 mac\n{}");
}

#[tokio::test]
async fn loss_that_was_accepted_without_a_key_stays_accepted_in_an_encrypted_copy() {
    let store = Arc::new(InMemory::new());
    let chain = chain_of(6);
    let keyless = Repository::new(store.clone(), "bucket", "", chain.id, None);
    let id = chain.verified_backup(&keyless, "prod").await;
    let lost = keyless.backups().manifest(&id).await.unwrap().segments[2].object;
    lose_object(&keyless, &lost.name()).await.unwrap();
    accept_loss(&keyless, 3..=3).await.unwrap();

    // The command opens its source with the key of the destination.
    let destination = encrypted(&Arc::default(), &chain);
    jobs::copy(&encrypted(&store, &chain), &destination).await.unwrap();
    let holes = Inventory::open(&destination).await.unwrap().holes();
    let holes = Vec::from_iter(holes.iter().map(|hole| (hole.first, hole.last, hole.accepted)));
    assert_eq!(holes, [(3, 3, true)]);
}

#[tokio::test]
async fn verification_reads_a_tools_copy_although_that_has_kept_the_times() {
    let (store, mut chain, old) = earlier().await;
    let name = old.backups().manifest(&ids(&old).await[0]).await.unwrap().segments[2].object.name();
    let path = Path::from(format!("{}/objects/{name}", chain.id));
    let size = store.head(&path).await.unwrap().size as usize;
    store.put(&path, vec![0; size].into()).await.unwrap();
    // Writing the manifest again hides the later time of that object.
    let manifest = Path::from(format!("{}/backups/{}.json", chain.id, ids(&old).await[0]));
    store.copy(&manifest, &manifest).await.unwrap();
    let id = chain.grow(1, 0).backup(&old, "prod").await.unwrap().id;

    let reread = Reread { period: SignedDuration::from_hours(1), limit: Some(0) };
    let key = BackupKey::read(&"7".repeat(64)).unwrap();
    let moved = Repository::new(Arc::new(store.fork()), "moved", "", chain.id, Some(key));
    assert!(verify_with(&moved, &id, None, reread, None).await.unwrap_err().is_lost());
    verify_with(&old, &id, None, reread, None).await.expect("the same place relies on its reads");
}

#[tokio::test(start_paused = true)]
async fn anchor_log_is_copied_only_after_its_last_writer_has_stopped() {
    let ((store, chain, old), target) = (earlier().await, Arc::default());
    let leaf = |index: u8| Path::from(format!("anchors/{}/leaves/{index}", chain.id));
    let (new, interval) = (encrypted(&target, &chain), Duration::from_secs(60));
    store.put(&leaf(0), "leaf".into()).await.unwrap();
    let writer = async {
        for index in 1..5 {
            sleep(interval).await;
            store.put(&leaf(index), "leaf".into()).await.unwrap();
        }
    };
    let old = Inventory::open(&old).await.unwrap();
    tokio::join!(copy_settled_anchor_logs(&old, &new, 2 * interval), writer).0.unwrap();
    target.head(&leaf(4)).await.unwrap();
}
