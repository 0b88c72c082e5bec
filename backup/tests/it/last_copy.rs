//! Rollbacks, changed keys and expiring locks do not cost the bucket its records.

use crate::{
    KEEP_ONE, bucket,
    chain::Chain,
    continuous::{Cluster, restored, started},
    ids, in_memory,
    mock::Mock,
};
use cretoai_bucket::{
    BackupError,
    commands::{
        create::{Subject, create},
        prune::prune,
        restore::restore,
        trash::lose_object,
        verify::{mark_verified, verify},
    },
    format::key::BackupKey,
    replay::forks::resolve,
    repository::Repository,
    trust::Trust,
};
use jiff::{SignedDuration, Timestamp};
use object_store::memory::InMemory;
use std::{sync::Arc, time::Duration};

/// Opens one bucket with a key ring. The first key encrypts.
pub fn keyed_bucket() -> impl Fn(&[u8]) -> Repository {
    let store = Arc::new(InMemory::new());
    move |ring| {
        let mut keys = ring.iter().map(|key| BackupKey::read(&format!("{key:064}")).unwrap());
        Repository::new(store.clone(), "bucket", "", Chain::new().id, keys.next())
            .with_old_keys(keys.collect())
    }
}

#[tokio::test]
async fn rollback_is_named_whether_the_fork_is_shorter_equal_or_longer() {
    for length in [1, 3, 5] {
        let repository = in_memory(&Chain::new());
        let (mut chain, nodes, archiver) = started(&repository).await;
        let mut fork = chain.clone();
        nodes.serve(chain.grow(3, 0));
        archiver.round().await.unwrap();
        nodes.serve(fork.grow(length, 7));
        for archiver in [&archiver, &nodes.archiver(&repository)] {
            for _ in 0..3 {
                archiver.round().await.unwrap_err();
            }
            let error = archiver.status().error.unwrap();
            assert!(error.starts_with("degraded: rollback"), "{length}: {error}");
            assert_eq!(archiver.status_and_problems().1, ["rollback"]);
        }
        nodes.serve(&chain);
        assert!(archiver.round().await.unwrap());
        assert_eq!(archiver.status().error, None);

        let id = fork.backup(&repository, "prod").await.unwrap().id;
        let confirmed =
            repository.clone().with_trust(Trust { pin: None, confirmed: Some(fork.hash) });
        let error = verify(&confirmed, &id, None).await.unwrap_err();
        assert!(matches!(error, BackupError::Diverged(_)), "{length}: {error}");
        // Release 0.2 verifies such a backup.
        mark_verified(&repository, &id).await.unwrap();
        prune(&repository, KEEP_ONE, Some(&id), &[]).await;
        assert_eq!(repository.increments().list_with_key(None).await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn running_archiver_notices_a_removed_object() {
    let repository = in_memory(&Chain::new());
    let (_chain, _nodes, archiver) = started(&repository).await;
    let name = repository.blobs().list().await.unwrap().into_keys().next().unwrap();
    lose_object(&repository, &name).await.unwrap();
    for _ in 0..31 {
        archiver.round().await.unwrap();
    }
    assert_eq!(archiver.status().sequence, None);
}

#[tokio::test]
async fn new_key_takes_over_history_that_the_nodes_have_pruned() {
    let ring = keyed_bucket();
    let (mut chain, nodes, archiver) = started(&ring(&[1])).await;
    chain.grow(2, 0).first = 3;
    nodes.serve(&chain);
    archiver.round().await.unwrap();
    nodes.serve(chain.grow(2, 0));
    let archiver = nodes.archiver(&ring(&[2, 1]));
    assert!(archiver.round().await.unwrap());
    assert_eq!(restored(&ring(&[2, 1])).await, (6, 6));
    archiver.merge().await.unwrap();
    assert_eq!(restored(&ring(&[2])).await, (6, 6));
    crate::prune_increments(&ring(&[2, 1])).await;
    assert_eq!(ring(&[2, 1]).increments().list_readable().await.unwrap(), []);
}

#[tokio::test]
async fn latest_names_the_key_of_later_records() {
    let ring = keyed_bucket();
    let (old, new) = (ring(&[1]), ring(&[2]));
    let (mut chain, nodes, archiver) = started(&old).await;
    chain.verified_backup(&new, "prod").await;
    nodes.serve(chain.grow(2, 0));
    archiver.round().await.unwrap();
    let error = restore(&new, "latest", None, None, Vec::new()).await.unwrap_err().to_string();
    assert!(error.contains(&old.keys().current_id().unwrap().to_string()), "{error}");
    archiver.merge().await.unwrap();
    assert!(matches!(
        resolve(&new, "latest").await,
        Err(BackupError::Unreadable { sequence: 2, .. })
    ));
}

#[tokio::test]
async fn history_under_a_missing_key_is_kept_and_degrades_the_archive() {
    let ring = keyed_bucket();
    let (mut chain, nodes, _) = started(&ring(&[1])).await;
    chain.grow(2, 0).first = 3;
    nodes.serve(&chain);
    let archiver = nodes.archiver(&ring(&[2]));
    archiver.merge().await.unwrap();
    archiver.round().await.unwrap();
    let error = archiver.status().error.unwrap();
    assert!(error.starts_with("degraded: records before 3 are encrypted"), "{error}");
    prune(&ring(&[]), KEEP_ONE, None, &[]).await;
    assert_eq!(ids(&ring(&[])).await.len(), 2);
}

#[tokio::test]
async fn backup_that_lost_an_object_displaces_nothing() {
    let (mut chain, repository) = (Chain::raised(), in_memory(&Chain::new()));
    chain.grow(2, 0).verified_backup(&repository, "prod").await;
    let id = chain.grow(2, 0).verified_backup(&repository, "prod").await;
    let last = repository.backups().manifest(&id).await.unwrap().segments.pop().unwrap();
    lose_object(&repository, &last.object.name()).await.unwrap();
    assert!(prune(&repository, KEEP_ONE, None, &[]).await.failure.is_some());
    assert_eq!(ids(&repository).await.len(), 2);
}

#[tokio::test]
async fn idle_archiver_extends_locks_after_a_day_and_reports_a_refusal() {
    let (mut chain, mock) = (Chain::raised(), Mock::start("access-key").await);
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let opened_at = Timestamp::now() - SignedDuration::from_hours(25);
    let subject =
        Subject { chain_id: chain.id, cluster: "prod".into(), node: "a".into(), opened_at };
    let id = create(chain.grow(2, 0), &repository, subject).await.unwrap().id;
    verify(&repository, &id, None).await.unwrap();
    mock.state().locks_manifests = true;
    let archiver = Cluster::of(&chain).archiver(&repository);
    let refused = async {
        while !archiver.status().error.is_some_and(|it| it.contains("PutObjectRetention")) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = archiver.run() => unreachable!(),
        result = tokio::time::timeout(Duration::from_secs(60), refused) => result.unwrap(),
    }
}

#[tokio::test]
async fn refused_deletes_are_reported_and_add_no_requests() {
    let mock = Mock::start("access-key").await;
    let repository = bucket("chains", &mock.url).repository(Chain::new().id).unwrap();
    let (mut chain, nodes, archiver) = started(&repository).await;
    mock.state().refuses_deletes = true;
    let (mut rounds, mut cycles) = (Vec::new(), Vec::new());
    for _ in 0..7 {
        mock.state().requests = 0;
        for round in 0..6 {
            nodes.serve(chain.grow(1, 0));
            // Short pages would show a round that lists old increments.
            mock.state().has_long_pages = round != 2;
            let before = mock.state().requests;
            assert!(archiver.round().await.unwrap());
            rounds.extend((round == 2).then(|| mock.state().requests - before));
        }
        archiver.merge().await.unwrap();
        cycles.push(mock.state().requests);
    }
    assert_eq!(rounds, [rounds[0]; 7]);
    assert!(cycles[6] <= cycles[2], "{cycles:?}");
    assert!(archiver.status().error.unwrap().contains("retention policy refuses deletes"));
    assert_eq!((ids(&repository).await.len(), restored(&repository).await), (8, (44, 44)));

    mock.state().refuses_deletes = false;
    nodes.archiver(&repository).merge().await.unwrap();
    assert_eq!((ids(&repository).await.len(), restored(&repository).await), (1, (44, 44)));
    let is_left = |key: &String| key.contains("/superseded/") || key.contains("/continuous/");
    assert!(!mock.state().objects.keys().any(is_left));
}

#[tokio::test]
async fn rounds_take_the_same_requests_with_more_objects_and_still_notice_a_loss() {
    let mock = Mock::start("access-key").await;
    mock.state().has_long_pages = true;
    let repository = bucket("chains", &mock.url).repository(Chain::new().id).unwrap();
    let (_chain, _nodes, archiver) = started(&repository).await;
    archiver.round().await.unwrap();
    let own = mock.state().objects.keys().find(|it| it.contains("/objects/")).unwrap().clone();
    let audit = async || {
        mock.state().requests = 0;
        for _ in 0..31 {
            archiver.round().await.unwrap();
        }
        mock.state().requests
    };
    let few = audit().await;
    let directory = own.rsplit_once('/').unwrap().0;
    mock.state().objects.extend((0..1500).map(|n| (format!("{directory}/{n:064}"), "".into())));
    mock.state().objects.remove(&own);
    assert_eq!(audit().await, few);
    audit().await;
    assert_eq!(archiver.status().sequence, None);
}

#[tokio::test]
async fn older_client_list_does_not_stand_in_for_an_unreadable_one() {
    let ring = keyed_bucket();
    assert_eq!(ring(&[1]).documents().client_list().await.unwrap(), None);
    ring(&[2]).documents().write_client_list("10 after the revocation").await.unwrap();
    ring(&[1]).documents().write_client_list("9 before").await.unwrap();
    assert!(ring(&[2, 1]).documents().client_list().await.unwrap().unwrap().starts_with("10 "));
    assert!(matches!(ring(&[1]).documents().client_list().await, Err(BackupError::Key { .. })));
}
