//! The merged filters of summaries, and the repair of both.

use crate::{
    chain::Chain,
    mock::Mock,
    reader::{Served, chain_of, encrypted, summaries},
};
use bytes::Bytes;
use cretoai_backup::reader::summarize;
use cretoai_bucket::{backend::bucket::Bucket, format::key::BackupKey, repository::Repository};
use cretoai_test_support::paths;
use futures::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt, memory::InMemory, path::Path};
use std::{
    path::PathBuf,
    process::Output,
    sync::Arc,
    time::{Duration, Instant},
};

async fn list(store: &InMemory, prefix: &str) -> Vec<Path> {
    store.list(Some(&prefix.into())).map_ok(|found| found.location).try_collect().await.unwrap()
}

async fn read(store: &InMemory, path: &Path) -> Bytes {
    store.get(path).await.unwrap().bytes().await.unwrap()
}

async fn filters(store: &InMemory, chain: &Chain) -> Vec<Path> {
    list(store, &format!("{}/filters", chain.id)).await
}

/// Returns the first and the last sequence of each filter, as `FIRST-LAST`.
async fn ranges(store: &InMemory, chain: &Chain) -> Vec<String> {
    let range = |path: &Path| Vec::from_iter(path.filename().unwrap().split('-').take(2)).join("-");
    filters(store, chain).await.iter().map(range).collect()
}

/// Counts the requests of a cold reader, its start included, for three kinds of lookup. With `cli`,
/// that program repeats each one.
async fn check_requests(objects: u64, latency: Duration, cli: Option<PathBuf>) {
    let (store, chain) = (Arc::default(), chain_of(objects));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    assert_eq!(summarize(&repository).await.unwrap() as u64, objects);
    let oldest = Served::start(&repository).await.search("to=1").await.remove(0).id;

    let mock = Mock::start("access-key").await;
    for path in list(&store, "").await {
        let content = read(&store, &path).await;
        mock.state().objects.insert(path.into(), content);
    }
    mock.state().has_long_pages = true;
    mock.state().latency = latency;
    let (prefix, encryption_key) = (String::new(), Some("7".repeat(64)));
    let bucket = Bucket { prefix, encryption_key, ..crate::bucket("chains", &mock.url) };
    let cold = async || {
        mock.state().requests = 0;
        (Served::start(&bucket.repository(chain.id).unwrap()).await, Instant::now())
    };
    let report = |lookup: &str, started: Instant| {
        let requests = mock.state().requests;
        println!("{lookup}: {requests} requests, {:.1?}", started.elapsed());
        assert!(requests <= 300, "{lookup}: {requests} requests");
    };
    for lookup in ["an unknown id", "the oldest id", "a rare subject"] {
        let (reader, started) = cold().await;
        match lookup {
            "an unknown id" => {
                assert_eq!(reader.code(&format!("payloads/{}", chain.id)).await, "unknown_payload");
            }
            "the oldest id" => {
                assert_eq!(reader.get(&format!("entries/{oldest}")).await.body, "event 1");
            }
            _ => assert_eq!(reader.sequences("subject=user/3&order=desc").await, [3]),
        }
        report(lookup, started);
    }
    let Some(cli) = cli else { return };
    for (arguments, is_found, expected) in [
        (format!("get {}", chain.id), false, "has no payload"),
        (format!("get {oldest}"), true, "event 1"),
        ("search --subject=user/3".to_owned(), true, "event 3"),
        ("search --subject=user/3 --newest-first".to_owned(), true, "event 3"),
    ] {
        let (reader, started) = cold().await;
        let mut command = tokio::process::Command::new(&cli);
        command.env_clear().env("CRETO_SERVER", reader.proxy().await).args(arguments.split(' '));
        let Output { status, stdout, stderr } = command.output().await.expect("a built CLI");
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert!(status.success() == is_found && printed.contains(expected), "{printed}");
        report(&format!("cretoai {arguments}"), started);
    }
}

#[tokio::test]
async fn lookup_does_not_read_every_summary() {
    check_requests(400, Duration::ZERO, None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, which needs the built CLI"]
async fn requests_among_twenty_thousand_objects() {
    let cli = PathBuf::from(paths::program("cretoai-backup")).with_file_name("cretoai");
    check_requests(20_000, Duration::from_millis(100), Some(cli)).await;
}

#[tokio::test]
async fn filter_grows_in_steps_without_the_last_object_and_follows_a_new_key() {
    let (store, mut chain) = (Arc::default(), chain_of(0));
    let repository = encrypted(&store, &chain);
    for (objects, expected) in
        [(16, vec![]), (1, vec!["1-16"]), (15, vec!["1-16"]), (1, vec!["1-32"])]
    {
        (0..objects).for_each(|_| _ = chain.grow(1, 0));
        chain.verified_backup(&repository, "prod").await;
        summarize(&repository).await.unwrap();
        assert_eq!(ranges(&store, &chain).await, expected);
    }
    let [old, new] = ["7", "8"].map(|digit| BackupKey::read(&digit.repeat(64)).unwrap());
    let suffix = format!(".{}", new.id());
    let repository = Repository::new(store.clone(), "bucket", "", chain.id, Some(new));
    let repository = repository.with_old_keys(vec![old]);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let filters = filters(&store, &chain).await;
    assert!(filters.iter().any(|filter| filter.as_ref().ends_with(&suffix)), "{filters:?}");
}

#[tokio::test]
async fn new_key_reencrypts_the_summaries_without_reading_their_objects() {
    let (mock, chain) = (Mock::start("access-key").await, chain_of(6));
    let [old, new] = ["7", "8"].map(|digit| digit.repeat(64));
    let with_key = |key: &String| {
        let bucket =
            Bucket { encryption_key: Some(key.clone()), ..crate::bucket("chains", &mock.url) };
        bucket.repository(chain.id).unwrap()
    };
    chain.verified_backup(&with_key(&old), "prod").await;
    summarize(&with_key(&old)).await.unwrap();
    let repository = with_key(&new).with_old_keys(vec![BackupKey::read(&old).unwrap()]);
    chain.verified_backup(&repository, "prod").await;
    let manifest =
        repository.backups().manifest(crate::ids(&repository).await.last().unwrap()).await.unwrap();
    let archived = |segment: &cretoai_bucket::format::manifest::Segment| {
        format!("some/team a/{}/objects/{}", chain.id, segment.object.name())
    };
    mock.state().archived.extend(manifest.segments.iter().map(archived));
    assert_eq!(summarize(&repository).await.unwrap(), 6, "no object can be read");
    mock.state().archived.clear();
    assert_eq!(Served::start(&with_key(&new)).await.sequences("subject=user/3").await, [3]);
    assert_eq!(summarize(&with_key(&new)).await.unwrap(), 0);
}

#[tokio::test]
async fn damaged_filters_and_summaries_hide_nothing_and_are_rewritten() {
    let (store, chain) = (Arc::default(), chain_of(20));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let damages: [fn(Vec<u8>) -> Vec<u8>; 3] =
        [|_| Vec::new(), |bytes| bytes[..bytes.len() / 2].to_vec(), |bytes| vec![0; bytes.len()]];
    for damage in damages {
        let summary = summaries(&store, &chain).await.remove(0);
        for path in [filters(&store, &chain).await.remove(0), summary] {
            let intact = read(&store, &path).await;
            let damaged = damage(intact.to_vec());
            store.put(&path, damaged.clone().into()).await.unwrap();
            let reader = Served::start(&repository).await;
            for sequence in 1..=20 {
                assert_eq!(reader.sequences(&format!("subject=user/{sequence}")).await, [sequence]);
            }
            summarize(&repository).await.unwrap();
            let rewritten = read(&store, &path).await;
            assert!(rewritten != damaged && rewritten.len() == intact.len(), "{path}");
        }
    }
    assert_eq!(summarize(&repository).await.unwrap(), 0);
}

#[tokio::test]
async fn summary_that_cannot_be_rewritten_stops_no_filter() {
    let (mock, chain) = (Mock::start("access-key").await, chain_of(20));
    let repository = crate::bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let id = crate::ids(&repository).await.remove(0);
    let second = repository.backups().manifest(&id).await.unwrap().segments[1].object.name();
    {
        let mut state = mock.state();
        state.immutable = Some((403, "RetentionPolicyNotMet"));
        state.objects.retain(|key, _| !key.contains("/filters/"));
        let is_damaged = |key: &String| key.contains("/summaries/") && key.ends_with(&second);
        state.objects.iter_mut().find(|(key, _)| is_damaged(key)).unwrap().1.clear();
    }
    assert_eq!(summarize(&repository).await.unwrap(), 0);
    assert!(mock.state().objects.keys().any(|key| key.contains("/filters/3-19-")));
}

#[tokio::test]
async fn filter_of_other_records_is_not_used_under_any_name() {
    let (store, chain) = (Arc::default(), chain_of(17));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let (elsewhere, mut fork) = (Arc::default(), chain_of(0));
    (0..17).for_each(|_| _ = fork.grow(1, 0));
    fork.verified_backup(&encrypted(&elsewhere, &fork), "prod").await;
    summarize(&encrypted(&elsewhere, &fork)).await.unwrap();
    let (own, foreign) = (filters(&store, &chain).await, filters(&elsewhere, &fork).await);
    for path in [&own[0], &foreign[0]] {
        store.put(path, read(&elsewhere, &foreign[0]).await.into()).await.unwrap();
    }
    assert_eq!(Served::start(&repository).await.sequences("subject=user/3").await, [3]);
}
