//! Work that meets a listing which takes minutes, or keeps failing.

use crate::{chain::Chain, continuous::Cluster, faulty_store::FaultyStore, reader::chain_of};
use cretoai_backup::archiver::Archiver;
use cretoai_bucket::{clock::Clock, commands::watermark::Permit};
use jiff::Timestamp;
use object_store::{ObjectStoreExt, path::Path};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

fn directory(chain: &Chain, name: &str) -> Path {
    format!("{}/{name}", chain.id).into()
}

#[tokio::test(start_paused = true)]
async fn slow_listing_gives_a_permit_unless_an_object_is_lost_now() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(2));
    let repository = store.process(&chain);
    let id = chain.verified_backup(&repository, "prod").await;
    let manifest = repository.backups().view(&id).await.unwrap();
    store.faults().slow_listing = Some(directory(&chain, "objects"));
    let (path, aside) = (store.path_of(&chain, &id, 1).await, "aside".into());
    store.rename(&path, &aside).await.unwrap();
    assert!(Permit::of_backup(&repository, &id, &manifest).await.unwrap_err().is_lost());

    store.rename(&aside, &path).await.unwrap();
    let permit = Permit::of_backup(&repository, &id, &manifest).await.unwrap();
    assert_eq!(permit.watermark(None).unwrap().sequence, 2);
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(permit.watermark(None), None);
}

/// A wall clock that advances with Tokio's paused one.
#[derive(Debug)]
struct PausedClock(Timestamp, Instant);

impl Clock for PausedClock {
    fn now(&self) -> Timestamp {
        self.0 + self.1.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn failed_scrub_is_reported_and_repeated_only_after_an_hour() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(1));
    let clock = Arc::new(PausedClock(Timestamp::now(), Instant::now()));
    let (repository, cursors) =
        (store.process(&chain).with_clock(clock), directory(&chain, "scrub"));
    // The archiver then takes an inventory every 25 minutes.
    let max_lag = Duration::from_mins(5);
    let archiver = Archiver::new(repository, Cluster::of(&chain), (chain.id, "prod"), max_lag);
    store.faults().unlistable = Some(cursors.clone());
    let mut run = Box::pin(archiver.run());
    timeout(Duration::from_mins(80), &mut run).await.unwrap_err();
    assert_eq!((store.take_requests(&cursors), archiver.status().error.is_some()), (1, true));
    store.faults().unlistable = None;
    timeout(Duration::from_mins(25), &mut run).await.unwrap_err();
    assert_eq!((store.take_requests(&cursors), archiver.status().error), (1, None));
}
