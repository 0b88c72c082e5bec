//! Backups of synthetic chains, in memory, on a mock server and on real object stores.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod anchors;
mod blocks;
mod catalog;
mod chain;
mod clock;
mod continuous;
mod destinations;
mod directory;
mod drill;
mod empty_trash;
mod encryption;
mod erasure;
mod expired_trash;
mod expiry;
mod extracts;
mod failing;
mod failover;
mod faulty_store;
mod filters;
mod forks;
mod identity;
mod idle_reader;
mod inventory;
mod last_copy;
mod late_start;
mod leftovers;
mod lifecycle;
mod losses;
mod mock;
mod network;
mod old_replica;
mod orphans;
mod preflight;
mod process;
mod proxy;
mod reader;
mod repair;
mod retention;
mod rollback;
mod segments;
#[cfg(feature = "external-tools")]
mod servers;
mod slow_bucket;
mod slow_nodes;
mod sparse;
mod standby;
mod tails;
mod trash;

use chain::Chain;
use cretoai_bucket::{
    backend::bucket::{Bucket, PATIENCE},
    commands::{
        prune::{Retention, prune, prune_at},
        restore::restore,
        trash::lose_object,
        verify::verify,
    },
    replay::forks::resolve,
    repository::Repository,
};
use cretoai_test_support::paths;
use cretoai_trash::EmptyNow;
use object_store::memory::InMemory;
use std::{sync::Arc, time::Duration};

const KEEP_ONE: Retention = Retention { count: Some(1), max_age: None };

fn in_memory(chain: &Chain) -> Repository {
    Repository::new(Arc::new(InMemory::new()), "bucket", "", chain.id, None)
}

fn bucket(name: &str, endpoint: &str) -> Bucket {
    Bucket {
        bucket: name.into(),
        prefix: "some/team a".into(),
        endpoint: Some(endpoint.into()),
        region: "us-east-1".into(),
        ca: None,
        virtual_hosted: false,
        kms_key: None,
        access_key_id: "access-key".into(),
        secret_access_key: "secret-key".into(),
        session_token: None,
        encryption_key: None,
        retry: Duration::from_secs(5),
        patience: PATIENCE,
    }
}

/// Prunes at a time when the merged increments have waited long enough. All backups stay.
async fn prune_increments(repository: &Repository) {
    let (all, now) =
        (Retention { count: None, max_age: None }, repository.now() + Duration::from_mins(61));
    assert_eq!(prune_at(repository, all, None, <_>::default(), now).await.failure, None);
}

async fn ids(repository: &Repository) -> Vec<String> {
    repository.backups().list().await.unwrap().into_iter().map(|backup| backup.id).collect()
}

/// Runs the binary with only these variables. Returns its output, or its error.
async fn run(arguments: &[&str], variables: &[(&str, &str)]) -> Result<String, String> {
    let output = tokio::process::Command::new(paths::program("cretoai-backup"))
        .args(arguments)
        .env_clear()
        .envs(variables.iter().copied())
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Creates, verifies, holds, prunes and reads back backups of a new [`Chain`].
async fn exercise(repository: &Repository) {
    let mut chain = Chain::new();
    let mut made = Vec::new();
    for _ in 0..3 {
        made.push(chain.grow(3, 0).verified_backup(repository, "prod").await);
    }
    let manifest = repository.backups().manifest(&made[2]).await.unwrap();
    assert_eq!(
        repository.manifests().publish(&manifest).await.unwrap(),
        made[2],
        "a repeated write"
    );
    repository.backups().hold(&made[0]).await.unwrap();
    let pruned = prune(repository, KEEP_ONE, Some(&made[2]), &[]).await;
    assert_eq!((pruned.backups, pruned.failure), (vec![made.remove(1)], None));
    assert_eq!(ids(repository).await, made);
    let emptied = cretoai_bucket::commands::trash::empty_trash(
        &repository.clone().emptying_now(EmptyNow::from_command_line()),
        Default::default(),
    )
    .await
    .unwrap();
    assert!(emptied.deleted >= 2 && emptied.kept.is_empty(), "both manifests: {emptied:?}");
    let latest = resolve(repository, "latest").await.unwrap();
    let restored = restore(repository, &latest, None, None, Vec::new()).await.unwrap();
    assert_eq!((restored.sequence, restored.payloads), (9, 9));

    let lost = manifest.segments[1].object.name();
    lose_object(repository, &lost).await.unwrap();
    let error = verify(repository, &latest, None).await.unwrap_err();
    assert!(error.is_lost() && error.to_string().contains(&lost), "{error}");
    chain.verified_backup(repository, "prod").await;

    chain.is_raised = true;
    chain.grow(2, 0).verified_backup(repository, "prod").await;
    let nodes = continuous::Cluster::of(chain.grow(2, 0));
    assert!(nodes.archiver(repository).round().await.unwrap());
    assert_eq!(continuous::restored(repository).await, (13, 13));
}
