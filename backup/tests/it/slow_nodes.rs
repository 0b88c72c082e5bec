//! One slow or Byzantine node neither delays nor shortens a backup. The clock is paused.

use crate::{
    chain::Chain,
    continuous::{restored, started},
    in_memory,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::archiver::LiveSource;
use cretoai_control::client::ControlError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Responds at once with its head, and after a delay with records.
struct Slow(Chain, Duration);

#[async_trait]
impl LiveSource for Slow {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.0.live_lineage().await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        if after < u64::from(u32::MAX) {
            sleep(self.1).await;
        }
        self.0.increment(after, epoch).await
    }
}

#[tokio::test(start_paused = true)]
async fn merge_gives_up_a_slow_node_once_and_names_it() {
    // The second node is never silent for long, but delivers little.
    for delay in [Duration::from_hours(1), Duration::from_secs(20)] {
        let repository = in_memory(&Chain::new());
        let (mut chain, nodes, archiver) = started(&repository).await;
        archiver.round().await.unwrap();
        for (round, limit) in [(1, 31), (2, 1)] {
            for _ in 0..20 {
                chain.grow(1, 0);
            }
            // Only the slow node has the oldest records, which the bucket does not need.
            let mut pruned = chain.clone();
            pruned.first = 2;
            nodes.serve(&pruned);
            nodes.set(0, Slow(chain.clone(), delay));
            let started = Instant::now();
            archiver.merge().await.unwrap();
            assert!(started.elapsed() < Duration::from_secs(limit), "{:?}", started.elapsed());
            let is_named = archiver.status().error.is_some_and(|text| text.contains("slow node 0"));
            assert_eq!(is_named, round == 1);
            archiver.round().await.unwrap();
            assert_eq!(restored(&repository).await, (2 + 20 * round, 2 + 20 * round));
        }
    }
}

#[tokio::test]
async fn node_that_denies_having_records_does_not_shorten_later_backups() {
    let (mut chain, repository) = (Chain::raised(), in_memory(&Chain::new()));
    chain.grow(2, 0).grow(2, 0).verified_backup(&repository, "prod").await;
    chain.grow(2, 0).grow(2, 0).first = 8;
    chain.verified_backup(&repository, "prod").await;
    // The honest nodes have pruned a part of what the first backup has.
    chain.grow(2, 0).first = 4;
    chain.verified_backup(&repository, "prod").await;
    assert_eq!(restored(&repository).await, (10, 10));
}
