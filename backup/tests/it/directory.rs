//! A directory as a bucket.

use crate::{bucket, chain::Chain, exercise};
use cretoai_backup::bucket::Bucket;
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
