//! A directory as a bucket.

use crate::{bucket, chain::Chain, exercise};
use cretoai_bucket::backend::bucket::Bucket;
use futures::TryStreamExt;

fn directory(url: &str) -> Bucket {
    Bucket { endpoint: None, ..bucket(url, "") }
}

#[tokio::test]
async fn directory_serves_as_a_bucket_and_lists_in_order() {
    let root = tempfile::Builder::new().prefix("my backups").tempdir().unwrap();
    let bucket = directory(&format!("file://{}", root.path().display()));
    exercise(&bucket.repository(Chain::new().id).unwrap()).await;
    let listed = bucket.open().unwrap().list(None).map_ok(|object| object.location);
    let listed: Vec<_> = listed.try_collect().await.unwrap();
    assert!(listed.len() > 10 && listed.is_sorted(), "{listed:?}");
}

#[test]
fn missing_or_relative_directory_is_refused_and_not_created() {
    let root = tempfile::tempdir().unwrap();
    let unmounted = root.path().join("unmounted");
    let missing = format!("file://{}", unmounted.display());
    for (url, fix) in [(missing.as_str(), "mount it"), ("file://backups", "file:///")] {
        let error = directory(url).open().unwrap_err().to_string();
        assert!(error.contains(fix), "{error}");
    }
    assert!(!unmounted.exists());
}

#[tokio::test]
async fn vanished_directory_is_an_outage_until_it_returns() {
    let root = tempfile::tempdir().unwrap();
    let (mount_point, disk) = (root.path().join("mnt"), root.path().join("disk"));
    std::fs::create_dir(&mount_point).unwrap();
    let bucket = directory(&format!("file://{}", mount_point.display()));
    let repository = bucket.repository(Chain::new().id).unwrap();
    let (mut chain, nodes, archiver) = crate::continuous::started(&repository).await;
    std::fs::rename(&mount_point, &disk).unwrap();
    std::fs::create_dir(&mount_point).unwrap();
    nodes.serve(chain.grow(1, 0));
    for error in [archiver.round().await.unwrap_err(), archiver.merge().await.unwrap_err()] {
        assert!(error.to_string().contains("has vanished"), "{error}");
    }
    // This succeeds only if nothing was written there.
    std::fs::rename(&disk, &mount_point).unwrap();
    assert!(archiver.round().await.unwrap());
}
