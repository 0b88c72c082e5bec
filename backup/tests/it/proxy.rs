//! `cretoai-backup proxy`, through which the plugin reads a bucket with a pod's credentials.

use crate::{bucket, chain::Chain, mock::Mock};
use cretoai_bucket::{backend::bucket::Bucket, commands::drill::drill, repository::Repository};
use cretoai_test_support::paths;
use cretoai_types::Hash;
use futures::TryStreamExt;
use object_store::{Error, ObjectStoreExt};
use std::time::Duration;

#[tokio::test]
async fn proxy_serves_reads_below_its_prefix_to_the_holder_of_the_token() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let direct = Bucket { encryption_key: Some("11".repeat(32)), ..bucket("chains", &mock.url) };
    let repository = direct.repository(chain.id).unwrap();
    chain.grow(3, 0).verified_backup(&repository, "prod").await;
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let _proxy = tokio::process::Command::new(paths::program("cretoai-backup"))
        .args(["proxy", "--bucket=chains", "--prefix", &direct.prefix, "--endpoint", &mock.url])
        .args([format!("--port={port}"), format!("--token-hash={}", Hash::of_bytes(b"token"))])
        .env_clear()
        .envs([("AWS_ACCESS_KEY_ID", "access-key"), ("AWS_SECRET_ACCESS_KEY", "secret-key")])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let through = |token: &str| Bucket {
        endpoint: Some(format!("http://127.0.0.1:{port}")),
        access_key_id: token.into(),
        retry: Duration::from_secs(60),
        ..direct.clone()
    };
    let (proxied, scratch) =
        (through("token").repository(chain.id).unwrap(), tempfile::tempdir().unwrap());
    let drilled =
        drill(&proxied, "audit".parse().unwrap(), &scratch.path().join("a")).await.unwrap();
    assert_eq!((drilled.checked.sequence, drilled.problems), (3, vec![]));
    let (store, prefix) = proxied.dir().store_and_prefix();
    assert_eq!(Repository::chains(&*store, "", &direct.prefix).await.unwrap(), [chain.id]);

    let directory = prefix.join("a b");
    let path = directory.clone().join("name");
    assert!(matches!(store.head(&path).await, Err(Error::NotFound { .. })));
    repository.dir().store_and_prefix().0.put(&path, "content".into()).await.unwrap();
    assert_eq!(store.head(&path).await.unwrap().size, 7);
    assert_eq!(store.get_range(&path, 3..99).await.unwrap(), "tent");
    for refused in [
        store.delete(&path).await,
        store.get(&"other/name".into()).await.map(drop),
        through("guess").open().unwrap().get(&path).await.map(drop),
    ] {
        assert!(matches!(refused, Err(Error::PermissionDenied { .. })), "{refused:?}");
    }
    let key = mock.state().objects.keys().find(|key| key.ends_with("/name")).cloned().unwrap();
    mock.state().objects.extend((0..1200).map(|number| (format!("{key}{number}"), "a".into())));
    mock.state().has_long_pages = true;
    assert_eq!(store.list(Some(&directory)).try_collect::<Vec<_>>().await.unwrap().len(), 1201);
}
