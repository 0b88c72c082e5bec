//! The cost of a replica that has kept every manifest and every entry of the trash.

use crate::{chain::Chain, faulty_store::FaultyStore, reader::chain_of};
use cretoai_bucket::{
    commands::{
        restore::{Request, run_preflight},
        trash::lose_object,
    },
    format::manifest::Manifest,
    inventory::accept_loss,
    repository::Repository,
};
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, path::Path};
use std::{sync::Arc, time::Duration};

#[derive(Default)]
struct Replica(Arc<FaultyStore>);

impl Replica {
    fn open(&self, chain: &Chain) -> Repository {
        Repository::new(self.0.clone(), "bucket", "", chain.id, None)
    }

    async fn back_up(&self, chain: &Chain) -> Manifest {
        let repository = self.open(chain);
        repository
            .backups()
            .manifest(&chain.verified_backup(&repository, "prod").await)
            .await
            .unwrap()
    }

    /// Stores a verified backup again under `count` later IDs.
    async fn repeat(&self, backup: &Manifest, count: u64) {
        let id = backup.id();
        let mut listed: Vec<ObjectMeta> = self.0.list(None).try_collect().await.unwrap();
        listed.retain(|found| found.location.as_ref().contains(&id));
        listed.retain(|found| !found.location.as_ref().contains("/trash/"));
        assert!(!listed.is_empty());
        for seconds in 1..=count {
            let made_at = backup.made_at + Duration::from_secs(seconds);
            let later = Manifest { made_at, ..backup.clone() };
            let (later_id, encoded) = (later.id(), later.encode());
            for found in &listed {
                let path = Path::from(found.location.as_ref().replace(&id, &later_id));
                self.0.put(&path, encoded.clone().into()).await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn accepted_loss_does_not_make_a_restore_read_every_manifest() {
    let (replica, mut chain) = (Replica::default(), chain_of(1));
    replica.back_up(&chain).await;
    // Only this backup names record 2, and it is neither the oldest nor among the longest.
    let lost = replica.back_up(chain.grow(1, 0).grow(1, 0)).await.segments[2].object;
    lose_object(&replica.open(&chain), &lost.name()).await.unwrap();
    chain.grow(1, 0).first = 4;
    let newest = replica.back_up(&chain).await;
    accept_loss(&replica.open(&chain), 3..=3).await.unwrap();
    // A replica without deletes keeps the marker that the loss has removed.
    let middle = crate::ids(&replica.open(&chain)).await.remove(1);
    let marker = Path::from(format!("{}/verified/{middle}", chain.id));
    replica.0.put(&marker, newest.made_at.to_string().into()).await.unwrap();
    let request = Request { id: "latest".into(), newest: Some(1 << 20), ..Request::default() };
    let mut costs = Vec::new();
    for count in [40, 140] {
        replica.repeat(&newest, count).await;
        let repository = replica.open(&chain);
        let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await;
        let found = outcome.unwrap().contents.unwrap();
        assert_eq!((found.missing_warning(), found.records), (None, 4..=4));
        costs.push(repository.dir().bytes_read());
    }
    assert!(costs[1] < costs[0] + 10 * newest.encode().len() as u64, "{costs:?}");
}

#[tokio::test]
async fn ancestors_trash_is_emptied_in_batches_without_reading_every_manifest() {
    let (replica, old) = (Replica::default(), chain_of(1));
    let mut new = old.restored();
    let backup = replica.back_up(&old).await;
    replica.back_up(new.grow(1, 0)).await;
    let name = format!("{}.json", backup.id());
    let original = Path::from(format!("{}/backups/{name}", old.id));
    for nonce in 0..2_001_u32 {
        let entry = Path::from(format!("{}/trash/backups.{name}.{nonce:016x}", old.id));
        replica.0.copy(&original, &entry).await.unwrap();
    }
    replica.0.faults().trash_age = Duration::from_hours(8 * 24);
    let mut costs = Vec::new();
    for count in [0, 1_000] {
        replica.repeat(&backup, count).await;
        let repository = replica.open(&new);
        assert_eq!(
            cretoai_bucket::commands::trash::empty_trash(&repository, Default::default())
                .await
                .unwrap()
                .deleted,
            1_000
        );
        costs.push(repository.dir().bytes_read());
    }
    assert!(costs[1] < costs[0] + 100 * backup.encode().len() as u64, "{costs:?}");
}
