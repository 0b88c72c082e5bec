//! A restore manifest that is applied again after the restored cluster has lived on.

use crate::{bucket, chain::Chain, continuous::Cluster, mock::Mock, retention::command};
use cretoai_bucket::{
    backend::bucket::Bucket,
    commands::{
        rollback::{Descent, Family},
        verify::mark_verified,
    },
    format::{key::BackupKey, manifest::Manifest},
    repository::Repository,
};
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use object_store::memory::InMemory;
use std::sync::Arc;

async fn successors(chains: &[(Hash, Repository)], chain_id: Hash) -> Vec<Hash> {
    let family = Family::read(chains).await.unwrap();
    family.successors(chain_id).iter().map(|successor| successor.chain_id).collect()
}

async fn descend(chains: &[(Hash, Repository)]) -> Descent {
    let chain_ids = Vec::from_iter(chains.iter().map(|(chain_id, _)| *chain_id));
    Family::read(chains).await.unwrap().descend(&chain_ids).await.unwrap().unwrap()
}

#[tokio::test]
async fn restore_is_refused_if_the_cluster_had_a_later_chain_since_the_request() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let open = |chain| bucket("chains", &mock.url).repository(chain).unwrap();
    let (repository, later_chain) = (open(chain.id), Hash([7; 32]));
    let id = chain.grow(2, 0).verified_backup(&repository, "apps/prod").await;
    let (made_at, cluster) = (Timestamp::now(), "apps/prod (continuous)".to_owned());
    let restored = repository.backups().manifest(&id).await.unwrap();
    let later = Manifest { chain_id: later_chain, made_at, cluster, ..restored };
    let later = open(later_chain).manifests().publish(&later).await.unwrap();
    mark_verified(&open(later_chain), &later).await.unwrap();

    let writer = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&writer, [8; 32]).unwrap();
    // This listener closes each connection, so a restore that passes the check fails there.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = format!("--node={}={}", listener.local_addr().unwrap(), Hash::ZERO);
    let _closes = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let writer = format!("--writer={}", writer.path().display());
    let at = |offset| format!("--requested-at={}", made_at + SignedDuration::from_secs(offset));
    for (arguments, is_refused) in [
        (&["latest", "--cluster=apps/prod"][..], true),
        (&[&id, "--cluster=apps/prod"], false),
        (&[&id, "--cluster=apps/prod", &at(-1)], true),
        (&[&id, "--cluster=apps/prod", &at(1)], false),
        (&[&id, "--cluster=apps/other"], false),
    ] {
        let arguments = [&["restore", &node, &writer], arguments].concat();
        let error = command(&mock, &chain, &arguments).await.unwrap_err();
        let expected = if is_refused { later.as_str() } else { "the node:" };
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}

#[tokio::test]
async fn only_geneses_prove_that_a_later_chain_continues_this_one() {
    let store = Arc::new(InMemory::new());
    let open = |chain: &Chain, key: Option<&str>| {
        let key = key.map(|byte| BackupKey::read(&byte.repeat(32)).unwrap());
        (chain.id, Repository::new(store.clone(), "bucket", "", chain.id, key))
    };
    let mut lost = Chain::new();
    let (_, plain) = open(&lost, None);
    lost.grow(2, 0).verified_backup(&plain, "apps/prod").await;
    let mut restored = lost.restored();
    let encrypted = open(&restored, Some("11"));
    restored.grow(1, 0).verified_backup(&encrypted.1, "apps/prod").await;

    assert_eq!(successors(&[open(&lost, None), encrypted], lost.id).await, [restored.id]);
    let other_key = [open(&lost, None), open(&restored, Some("22"))];
    assert_eq!(successors(&other_key, lost.id).await, []);
}

#[tokio::test]
async fn ledgers_lists_the_chains_of_one_cluster_without_their_key() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let encrypted = Bucket { encryption_key: Some("11".repeat(32)), ..bucket("chains", &mock.url) };
    let repository = encrypted.repository(chain.id).unwrap();
    chain.grow(2, 0).verified_backup(&repository, "apps/prod (continuous)").await;
    let except = format!("--except={}", chain.id);
    for (arguments, expected) in [
        (&["--cluster=apps/prod"][..], Some(chain.id.to_string())),
        (&["--cluster=apps/prod", &except], None),
        (&["--cluster=apps/other"], None),
    ] {
        let result = command(&mock, &chain, &[&["ledgers"], arguments].concat()).await.unwrap();
        let result: serde_json::Value = serde_json::from_str(&result).unwrap();
        assert_eq!(result["ledgers"][0]["chainId"].as_str(), expected.as_deref(), "{arguments:?}");
    }
}

/// A chain with 2 records, and one that has continued it. Both are backed up.
async fn failed_over(mock: &Mock) -> (Chain, Chain, [(Hash, Repository); 2]) {
    let open =
        |chain: &Chain| (chain.id, bucket("chains", &mock.url).repository(chain.id).unwrap());
    let mut old = Chain::raised();
    let mut new = old.grow(2, 0).restored();
    let chains = [open(&old), open(&new)];
    old.verified_backup(&chains[0].1, "apps/prod").await;
    new.grow(1, 1).verified_backup(&chains[1].1, "apps/prod").await;
    (old, new, chains)
}

#[tokio::test]
async fn successor_wins_although_the_old_chain_has_returned_and_made_a_backup() {
    let mock = Mock::start("access-key").await;
    let (mut old, new, chains) = failed_over(&mock).await;
    // These records are older than the restore, which did not find them in the bucket.
    old.start_ms = 0;
    old.grow(2, 0).verified_backup(&chains[0].1, "apps/prod").await;
    let listed = command(&mock, &old, &["ledgers", "--cluster=apps/prod"]).await.unwrap();
    let listed = &serde_json::from_str::<serde_json::Value>(&listed).unwrap()["ledgers"];
    assert_eq!(
        (&listed[0]["chainId"], &listed[1]["continued"]),
        (&serde_json::json!(new.id.to_string()), &serde_json::json!(true))
    );
    assert_eq!(successors(&chains, old.id).await, [new.id]);
    let descent = descend(&chains).await;
    assert_eq!((descent.newest, descent.fork), (new.id, None));
    let abandoned = descent.abandoned.into_iter().map(|left| (left.chain_id, left.records));
    assert_eq!(Vec::from_iter(abandoned), [(old.id, 3..=4)]);

    let writer = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&writer, [8; 32]).unwrap();
    // This listener closes each connection, so a restore that passes the check fails there.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = format!("--node={}={}", listener.local_addr().unwrap(), Hash::ZERO);
    let _closes = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let writer = format!("--writer={}", writer.path().display());
    let now = format!("--requested-at={}", Timestamp::now());
    let successors_backup = crate::ids(&chains[1].1).await.remove(0);
    for (chain, flags, is_refused) in
        [(&old, &[][..], true), (&old, &[&*now], false), (&new, &[], false)]
    {
        let arguments =
            [&["restore", "latest", "--cluster=apps/prod", &node, &writer], flags].concat();
        let error = command(&mock, chain, &arguments).await.unwrap_err();
        let expected = if is_refused { successors_backup.as_str() } else { "the node:" };
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}

#[tokio::test]
async fn old_chain_with_records_after_the_start_of_its_successor_is_a_fork() {
    let mock = Mock::start("access-key").await;
    let (mut old, new, chains) = failed_over(&mock).await;
    // Its archiver uploads them, and no backup follows.
    Cluster::of(old.grow(3, 0)).archiver(&chains[0].1).round().await.unwrap();
    let fork = descend(&chains).await.fork.unwrap();
    let ends = Vec::from_iter(fork.ends.iter().map(|end| (end.chain_id, end.sequence)));
    assert_eq!(ends, [(old.id, 5), (new.id, 3)]);
    assert_eq!(successors(&chains, old.id).await, [new.id]);
    assert_eq!(successors(&chains, new.id).await, []);
}

#[tokio::test]
async fn two_successors_compete_and_an_old_copy_under_another_name_does_not() {
    let mock = Mock::start("access-key").await;
    let (mut old, new, chains) = failed_over(&mock).await;
    let mut chains = chains.to_vec();
    old.start_ms = 0;
    for cluster in ["apps/prod", "drill/prod"] {
        let mut other = old.grow(1, 0).restored();
        let repository = bucket("chains", &mock.url).repository(other.id).unwrap();
        other.grow(1, 2).verified_backup(&repository, cluster).await;
        chains.push((other.id, repository));
    }
    old.verified_backup(&chains[0].1, "apps/prod").await;
    let competing = [new.id, chains[2].0];
    assert_eq!(successors(&chains, old.id).await, competing);
    let fork = descend(&chains[..3]).await.fork.unwrap();
    assert_eq!(Vec::from_iter(fork.ends.iter().map(|end| end.chain_id)), competing);
}
