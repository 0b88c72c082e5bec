//! Continuous archiving from nodes that lag, fail or serve a fork.

use crate::{KEEP_ONE, bucket, chain::Chain, ids, in_memory, mock::Mock, prune_increments};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::archiver::{Archiver, LiveSource, Nodes};
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{
        prune::prune,
        restore::{open_view, replay_selection, restore},
    },
    format::point::Point,
    replay::timeline::Retained,
    repository::Repository,
};
use cretoai_control::client::ControlError;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

struct Down;

#[async_trait]
impl LiveSource for Down {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        Err(ControlError::Http { address: ([127, 0, 0, 1], 9000).into(), reason: "down".into() })
    }

    async fn increment(&self, _: u64, _: u64) -> Result<Bytes, ControlError> {
        self.live_lineage().await
    }
}

/// Four nodes.
#[derive(Clone, Default)]
pub struct Cluster(Arc<Mutex<BTreeMap<String, Arc<dyn LiveSource>>>>);

#[async_trait]
impl Nodes for Cluster {
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>> {
        self.0.lock().unwrap().clone()
    }
}

impl Cluster {
    pub fn of(chain: &Chain) -> Self {
        let cluster = Self::default();
        cluster.serve(chain);
        cluster
    }

    pub fn serve(&self, chain: &Chain) {
        (0..4).for_each(|node| self.set(node, chain.clone()));
    }

    pub fn set(&self, node: u8, source: impl LiveSource + 'static) {
        self.0.lock().unwrap().insert(node.to_string(), Arc::new(source));
    }

    pub fn archiver(&self, to: &Repository) -> Archiver {
        Archiver::new(to.clone(), self.clone(), (Chain::new().id, "prod"), Duration::from_secs(1))
    }
}

/// The last sequence and the payloads of a restore of `latest`.
pub async fn restored(repository: &Repository) -> (u64, u64) {
    let restored = restore(repository, "latest", None, None, Vec::new()).await.unwrap();
    (restored.sequence, restored.payloads)
}

/// An archiver whose first backup has two records.
pub async fn started(repository: &Repository) -> (Chain, Cluster, Archiver) {
    let mut chain = Chain::raised();
    let nodes = Cluster::of(chain.grow(2, 0));
    let archiver = nodes.archiver(repository);
    assert!(!archiver.round().await.unwrap());
    assert_eq!(archiver.status().lag_seconds, None);
    archiver.merge().await.unwrap();
    (chain, nodes, archiver)
}

#[tokio::test]
async fn increments_cross_epochs_restore_to_any_checkpoint_and_are_merged() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    nodes.serve(chain.grow(3, 0).rotate(2).grow(2, 0));
    assert!(archiver.round().await.unwrap());
    assert_eq!((archiver.status().sequence, restored(&repository).await), (Some(9), (9, 9)));
    for (wanted, sequence) in [(5, 5), (6, 6), (8, 7), (9, 9)] {
        let point = Some(Point::Sequence(wanted));
        let part = restore(&repository, "latest", None, point, Vec::new()).await.unwrap();
        assert_eq!(part.sequence, sequence);
    }
    let count = repository.increments().list_with_key(None).await.unwrap().len();
    assert!(archiver.round().await.unwrap());
    assert_eq!(
        repository.increments().list_with_key(None).await.unwrap().len(),
        count,
        "an idle chain"
    );

    archiver.merge().await.unwrap();
    prune_increments(&repository).await;
    assert_eq!(repository.increments().list_with_key(None).await.unwrap(), []);
    assert_eq!((ids(&repository).await.len(), restored(&repository).await), (1, (9, 9)));
}

#[tokio::test]
async fn two_archivers_and_a_scheduled_backup_overlap_without_harm() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, first) = started(&repository).await;
    let second = nodes.archiver(&repository);
    second.round().await.unwrap();
    nodes.serve(chain.grow(2, 0));
    first.round().await.unwrap();
    // The scheduled backup ends inside the next increments.
    let scheduled = chain.clone().grow(1, 0).verified_backup(&repository, "prod").await;
    nodes.serve(chain.grow(3, 0));
    assert!(first.round().await.unwrap() && second.round().await.unwrap());
    assert_eq!(prune(&repository, KEEP_ONE, Some(&scheduled), &[]).await.failure, None);
    prune_increments(&repository).await;
    assert!(
        repository
            .increments()
            .list_with_key(None)
            .await
            .unwrap()
            .iter()
            .all(|name| name.last == 7)
    );
    assert_eq!(restored(&repository).await, (7, 7));
    first.merge().await.unwrap();
    nodes.serve(chain.grow(1, 0));
    assert!(second.round().await.unwrap());
    assert_eq!(restored(&repository).await, (8, 8));
    assert!(ids(&repository).await.contains(&scheduled));
}

#[tokio::test]
async fn one_faulty_node_is_bypassed_and_a_minority_does_not_reset_the_lag() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    let mut old_keys = chain.clone();
    nodes.serve(chain.rotate(2));
    archiver.round().await.unwrap();
    for expected in 5..=7 {
        let lagging = chain.clone();
        nodes.serve(chain.grow(1, 0));
        match expected {
            5 => nodes.set(0, Down),
            6 => nodes.set(0, lagging),
            _ => nodes.set(0, old_keys.grow(50, 7).clone()),
        }
        assert!(archiver.round().await.unwrap());
        assert_eq!(restored(&repository).await, (expected, expected));
    }
    nodes.serve(chain.grow(1, 0));
    (0..2).for_each(|node| nodes.set(node, Down));
    let restarted = nodes.archiver(&repository);
    restarted.round().await.unwrap_err();
    let status = restarted.status();
    assert_eq!((status.sequence, status.lag_seconds), (Some(8), None));
    assert!(status.error.unwrap().contains("2 of 4"));
}

#[tokio::test]
async fn increments_signed_with_old_keys_fail_the_restore() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    let forked = Cluster::of(chain.clone().grow(50, 7));
    archiver.round().await.unwrap();
    forked.archiver(&repository).round().await.unwrap();
    nodes.serve(chain.rotate(2));
    archiver.round().await.unwrap();
    let error = restore(&repository, "latest", None, None, Vec::new()).await.unwrap_err();
    assert!(matches!(error, BackupError::Conflict { .. }), "{error}");
}

#[tokio::test]
async fn lost_increment_makes_latest_start_late_until_the_archiver_writes_it_again() {
    let mock = Mock::start("access-key").await;
    let bucket = Bucket { encryption_key: Some("5e".repeat(32)), ..bucket("chains", &mock.url) };
    let repository = bucket.repository(Chain::new().id).unwrap();
    let (mut chain, nodes, archiver) = started(&repository).await;
    nodes.serve(chain.grow(1, 0).grow(1, 0).grow(1, 0));
    archiver.round().await.unwrap();
    let lost = repository.increments().list_with_key(repository.keys().current_id()).await.unwrap()
        [1]
    .to_string();
    mock.state().objects.retain(|key, _| !key.ends_with(&lost));
    let to = async |point| restore(&repository, "latest", None, point, Vec::new()).await;
    let late = to(None).await.unwrap();
    assert_eq!((late.first, late.sequence, late.warning.is_some()), (Some(5), 5, true));
    let inside = to(Some(Point::Sequence(4))).await;
    assert!(matches!(inside, Err(BackupError::Unreadable { sequence: 3, .. })), "{inside:?}");
    assert_eq!(to(Some(Point::Sequence(3))).await.unwrap().sequence, 3);
    archiver.round().await.unwrap();
    assert_eq!(restored(&repository).await, (5, 5));

    // An idle chain does not hide that the bucket was emptied.
    mock.state().objects.clear();
    assert!(!archiver.round().await.unwrap());
    assert_eq!(archiver.status().lag_seconds, None);
}

#[tokio::test]
async fn running_archiver_starts_a_new_backup_when_the_nodes_pruned_past_the_archive() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    chain.grow(4, 0).grow(2, 0).first = 6;
    nodes.serve(&chain);
    let caught_up = async {
        while archiver.status().sequence != Some(8) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = archiver.run() => unreachable!(),
        result = tokio::time::timeout(Duration::from_secs(60), caught_up) => result.unwrap(),
    }
    assert_eq!((restored(&repository).await, ids(&repository).await.len()), ((8, 3), 2));
    let error = archiver.status().error.unwrap();
    assert!(error.starts_with("degraded: ") && error.contains("sequences 2 and 6"), "{error}");
}

#[tokio::test]
async fn merge_skips_a_lagging_node_and_an_open_restore_survives_it() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    let lagging = chain.clone();
    nodes.serve(chain.grow(3, 0));
    assert!(archiver.round().await.unwrap());
    let timeline = open_view(&repository, "latest", None, cretoai_bucket::listing::Paging::Eager)
        .await
        .unwrap();
    nodes.serve(&lagging);
    let error = archiver.merge().await.unwrap_err().to_string();
    assert!(error.contains("has not reached sequence 5"), "{error}");
    nodes.set(3, chain.clone());
    archiver.merge().await.unwrap();
    prune_increments(&repository).await;
    assert_eq!(repository.increments().list_with_key(None).await.unwrap(), []);
    let restore = replay_selection(&repository, timeline, None, Retained::default());
    assert_eq!(restore.await.unwrap().sequence, 5);
}
