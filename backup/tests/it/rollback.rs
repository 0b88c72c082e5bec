//! A restore manifest that is applied again after the restored cluster has lived on.

use crate::{bucket, chain::Chain, mock::Mock, retention::command};
use cretoai_backup::{
    bucket::Bucket,
    key::BackupKey,
    manifest::Manifest,
    repository::Repository,
    rollback::{later_chains, successors},
};
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use object_store::memory::InMemory;
use std::sync::Arc;

#[tokio::test]
async fn restore_is_refused_if_the_cluster_had_a_later_chain_since_the_request() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let open = |chain| bucket("chains", &mock.url).repository(chain).unwrap();
    let (repository, later_chain) = (open(chain.id), Hash([7; 32]));
    let id = chain.grow(2, 0).verified_backup(&repository, "apps/prod").await;
    let (made_at, cluster) = (Timestamp::now(), "apps/prod (continuous)".to_owned());
    let restored = repository.manifest(&id).await.unwrap();
    let later = Manifest { chain_id: later_chain, made_at, cluster, ..restored };
    let later = open(later_chain).publish(&later).await.unwrap();
    open(later_chain).mark_verified(&later).await.unwrap();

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

    let with_key = later_chains(&[open(&lost, None), encrypted], lost.id).await.unwrap();
    assert_eq!((with_key.successors[0].chain_id, with_key.unreadable), (restored.id, vec![]));
    let other_key = [open(&lost, None), open(&restored, Some("22"))];
    assert_eq!(successors(&other_key, lost.id).await.unwrap(), []);
    assert_eq!(later_chains(&other_key, lost.id).await.unwrap().unreadable, [restored.id]);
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
