//! Extracts from a bucket alone.

use crate::{bucket, chain::Chain, continuous::Cluster, mock::Mock, retention::command};
use cretoai_verify::{Options, TrustFile};
use std::{fs::File, io::BufReader, os::unix::fs::MetadataExt, path::Path};

/// The number of payloads in an extract that verifies against the chain's genesis.
fn verified_payloads(path: &Path, chain: &Chain) -> usize {
    let (input, mut count) = (BufReader::new(File::open(path).unwrap()), 0);
    let visit = |_: _| {
        count += 1;
        Ok(())
    };
    Options::default().verify_extract(path, input, chain.genesis(), visit).unwrap();
    count
}

#[tokio::test]
async fn extract_spans_formats_epochs_and_increments_and_verifies() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.topic = Some("audit".parse().unwrap());
    chain.start_ms = 1_767_225_600_000;
    chain.grow(6, 0).verified_backup(&repository, "prod").await;
    (chain.is_raised, chain.topic) = (true, Some("other".parse().unwrap()));
    chain.rotate(2).topic = Some("audit".parse().unwrap());
    chain.grow(2, 0).verified_backup(&repository, "prod").await;
    Cluster::of(chain.grow(2, 0)).archiver(&repository).round().await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    // Record n is n milliseconds into 2026; records 7 and 8 are of the other topic.
    let time = |flag: &str, record: u8| format!("--{flag}=2026-01-01T00:00:00.{record:03}Z");
    for (number, (period, payloads)) in [
        (vec![], 10),
        (vec![time("since", 4)], 7),
        (vec![time("since", 5), time("until", 10)], 3),
        (vec![time("until", 3)], 2),
    ]
    .into_iter()
    .enumerate()
    {
        let path = directory.path().join(number.to_string());
        let mut arguments = vec!["extract", "--topic=audit", "--file", path.to_str().unwrap()];
        arguments.extend(period.iter().map(String::as_str));
        command(&mock, &chain, &arguments).await.unwrap();
        assert_eq!(verified_payloads(&path, &chain), payloads, "{period:?}");
        assert!(command(&mock, &chain, &arguments).await.unwrap_err().contains("exists"));
        let dates = std::fs::read(TrustFile::timed_path(&path)).unwrap();
        let dates = TrustFile::decode(&dates, chain.genesis(), None).unwrap();
        assert_eq!(dates.undated_ends().count(), 0, "{period:?}");
    }
}

#[tokio::test]
async fn period_before_the_start_of_the_backup_is_refused() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.topic = Some("audit".parse().unwrap());
    chain.grow(6, 0).first = 3;
    chain.verified_backup(&repository, "prod").await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.extract");
    let arguments = ["extract", "--topic=audit", "--file", path.to_str().unwrap()];
    let error = command(&mock, &chain, &arguments).await.unwrap_err();
    assert!(error.contains("starts at sequence 3") && !path.exists(), "{error}");
    let since = ["--since=1970-01-01T00:00:01.004Z"];
    command(&mock, &chain, &[&arguments[..], &since].concat()).await.unwrap();
    assert_eq!(verified_payloads(&path, &chain), 3);
}

#[tokio::test]
async fn extract_needs_the_end_of_its_period_and_saves_private_files_beside_it() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    chain.start_ms = 1_767_225_600_000;
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(4, 0).verified_backup(&repository, "prod").await;
    let mut chain = chain.restored();
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(4, 0).verified_backup(&repository, "prod").await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.extract");
    let arguments = ["extract", "--topic=audit", "--file", path.to_str().unwrap()];

    for until in ["--until=2026-02-01", "--until=2999-01-01"] {
        let error = command(&mock, &chain, &[&arguments[..], &[until]].concat()).await.unwrap_err();
        assert!(error.contains("nothing proves its end"), "{error}");
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

    command(&mock, &chain, &arguments).await.unwrap();
    let genesis = cretoai_verify::read_genesis(&path.with_added_extension("genesis")).unwrap();
    assert_eq!(genesis.chain_id(), chain.id);
    let files = directory.path().read_dir().unwrap();
    let modes: Vec<_> = files.map(|file| file.unwrap().metadata().unwrap().mode() & 0o77).collect();
    assert_eq!(modes, [0; 3]);

    std::fs::remove_file(&path).unwrap();
    std::fs::remove_file(TrustFile::timed_path(&path)).unwrap();
    std::fs::create_dir(TrustFile::timed_path(&path)).unwrap();
    let error = command(&mock, &chain, &arguments).await.unwrap_err();
    assert!(error.contains("the dates of its epochs could not be saved"), "{error}");
}

#[tokio::test]
async fn empty_period_of_ages_and_end_before_2000_are_refused() {
    let (mock, chain) = (Mock::start("access-key").await, Chain::new());
    for (period, why) in [
        (["--since", "-1h", "--until", "-2h"], "must be after --since"),
        (["--since", "0", "--until", "1999-12-31"], "before the year 2000"),
    ] {
        let arguments = [["extract", "--topic=audit", "--file", "unused"], period].concat();
        let error = command(&mock, &chain, &arguments).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn bundle_has_each_topic_and_the_restored_genesis_and_needs_a_closed_period() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    chain.topic = Some("audit".parse().unwrap());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(4, 0).verified_backup(&repository, "prod").await;
    let mut chain = chain.restored();
    chain.topic = Some("audit".parse().unwrap());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(4, 0).verified_backup(&repository, "prod").await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.zip");
    let bundle = async |until: &str| {
        let scope = ["bundle", "--topic=other", "--topic=audit", "--since=0", until];
        command(&mock, &chain, &[&scope[..], &["--file", path.to_str().unwrap()]].concat()).await
    };
    assert!(bundle("--until=2020-01-01").await.unwrap_err().contains("nothing proves its end"));
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    let until = "--until=1970-01-01T00:00:01.007Z";
    let result: serde_json::Value = bundle(until).await.unwrap().parse().unwrap();
    assert_eq!(result["topics"][1]["revealedTopics"][0], "audit");
    assert!(bundle(until).await.unwrap_err().contains("exists"));
    let mut archive = zip::ZipArchive::new(File::open(&path).unwrap()).unwrap();
    assert_eq!(archive.len(), 3);
    archive.extract(directory.path()).unwrap();
    let member = |name: &str| directory.path().join(name);
    assert_eq!(cretoai_verify::read_genesis(&member("1.genesis")).unwrap().chain_id(), chain.id);
    let payloads = ["1.extract", "2.extract"].map(|name| verified_payloads(&member(name), &chain));
    assert_eq!(payloads, [6, 0]);
}
