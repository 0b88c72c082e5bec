//! `cretoai-backup ledgers` and `restore` beside a replica. The simulator draws many more replicas.

use crate::{bucket, chain::Chain, continuous::Cluster, mock::Mock, run};
use cretoai_bucket::{backend::bucket::Bucket, repository::Repository};
use serde_json::{Value, json};

const KEY: &str = "1111111111111111111111111111111111111111111111111111111111111111";
const WITH_KEY: &[(&str, &str)] = &[("CRETO_BACKUP_KEY", KEY)];

fn open(mock: &Mock, chain: &Chain) -> Repository {
    let keyed = Bucket { encryption_key: Some(KEY.into()), ..bucket("chains", &mock.url) };
    keyed.repository(chain.id).unwrap()
}

async fn command(mock: &Mock, line: &str, more: &[(&str, &str)]) -> Result<String, String> {
    let variables = [
        ("CRETO_BACKUP_BUCKET", "chains"),
        ("CRETO_BACKUP_PREFIX", "some/team a"),
        ("CRETO_BACKUP_ENDPOINT", &mock.url),
        ("AWS_ACCESS_KEY_ID", "access-key"),
        ("AWS_SECRET_ACCESS_KEY", "secret-key"),
    ];
    run(&Vec::from_iter(line.split_whitespace()), &[&variables, more].concat()).await
}

/// Asserts what a standby reports, with and without the key, and that it writes nothing. The mock
/// dates all objects long ago, so none is on its way.
async fn assert_reports(mock: &Mock, flags: &str, (chain, sequence): (&Chain, u64), codes: Value) {
    let (before, line) = (mock.state().objects.clone(), format!("ledgers --cluster=prod {flags}"));
    for key in [WITH_KEY, &[]] {
        let result: Value =
            serde_json::from_str(&command(mock, &line, key).await.unwrap()).unwrap();
        let found = ["chainId", "sequence", "warningCodes"].map(|field| &result["restore"][field]);
        assert_eq!(json!(found), json!([chain.id.to_string(), sequence, codes]), "{result:#}");
        assert_eq!(result["restore"]["unchecked"].is_string(), key.is_empty());
        let unchecked = result["restore"]["unchecked"].to_string();
        assert_eq!(unchecked.contains("a fork that only increments show"), key.is_empty());
        let is_ready = command(mock, &format!("{line} --check"), key).await.is_ok();
        assert_eq!(is_ready, codes == json!([]));
    }
    assert!(mock.state().objects == before);
}

/// Three backups of two records each, and an increment with record 7. Also returns the name of the
/// object with records 3 and 4.
async fn archived() -> (Mock, Chain, String) {
    let (mock, mut chain, mut id) =
        (Mock::start("access-key").await, Chain::raised(), String::new());
    mock.state().has_long_pages = true;
    let repository = open(&mock, &chain);
    for _ in 0..3 {
        id = chain.grow(2, 0).verified_backup(&repository, "prod").await;
    }
    Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    (mock, chain, repository.backups().manifest(&id).await.unwrap().segments[1].object.name())
}

#[tokio::test]
async fn standby_names_an_object_that_the_replication_has_left_out() {
    let (mock, chain, object) = archived().await;
    mock.state().objects.retain(|path, _| !path.ends_with(&object));
    assert_reports(&mock, "", (&chain, 2), json!(["missing_records"])).await;
}

#[tokio::test]
async fn standby_names_the_records_whose_deletes_have_overtaken_their_merge() {
    let (mock, mut chain, _) = archived().await;
    let repository = open(&mock, &chain);
    let id = chain.verified_backup(&repository, "prod").await;
    let merged =
        repository.backups().manifest(&id).await.unwrap().segments.pop().unwrap().object.name();
    mock.state().objects.retain(|path, _| !path.contains("/continuous/"));
    Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    mock.state().objects.retain(|path, _| !path.ends_with(&merged));
    assert_reports(&mock, "", (&chain, 6), json!(["missing_records"])).await;
}

#[tokio::test]
async fn increments_still_count_while_the_object_of_their_merge_is_missing() {
    let (mock, mut chain, _) = archived().await;
    let repository = open(&mock, &chain);
    // An object ends at a certificate. Without that of record 7, the merge stores 7 and 8 together.
    let id = chain.drop_certificate().grow(1, 0).verified_backup(&repository, "prod").await;
    let segments = repository.backups().manifest(&id).await.unwrap().segments;
    assert_eq!(Vec::from_iter(segments.iter().map(|segment| segment.last)), [2, 4, 6, 8]);
    let merged = segments[3].object.name();
    mock.state().objects.retain(|path, _| !path.ends_with(&merged));
    let result = command(&mock, "ledgers --cluster=prod", WITH_KEY).await.unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&result).unwrap()["restore"]["sequence"],
        7,
        "{result}"
    );
}

#[tokio::test]
async fn mark_counts_only_if_its_object_still_fails_a_read() {
    let (mock, chain, object) = archived().await;
    let directory = format!("some/team a/{}", chain.id);
    let mark = format!("{directory}/unreadable/failing-{}.objects.{object}", chain.id);
    mock.state().objects.insert(mark, "2025-01-01T00:00:00Z".into());
    assert_reports(&mock, "", (&chain, 7), json!([])).await;
    mock.state().archived.insert(format!("{directory}/objects/{object}"));
    assert!(command(&mock, "ledgers --cluster=prod --check", WITH_KEY).await.is_err());
}

#[tokio::test]
async fn pruned_replica_still_has_every_record() {
    let (mock, chain, _) = archived().await;
    command(&mock, &format!("prune --keep=1 --chain-id={}", chain.id), WITH_KEY).await.unwrap();
    assert_eq!(open(&mock, &chain).backups().list().await.unwrap().len(), 1);
    assert_reports(&mock, "", (&chain, 7), json!([])).await;
}

#[tokio::test]
async fn standby_names_the_successor_although_the_old_chain_was_archived_last() {
    let (mock, mut old, _) = archived().await;
    let mut new = old.restored();
    new.grow(1, 1);
    new.verified_backup(&open(&mock, &new), "prod").await;
    assert_reports(&mock, "", (&new, 8), json!([])).await;
    old.start_ms += 86_400_000;
    old.grow(5, 0);
    old.verified_backup(&open(&mock, &old), "prod").await;
    assert_reports(&mock, "", (&new, 8), json!(["fork"])).await;
    assert_reports(&mock, &format!("--except={}", old.id), (&new, 8), json!([])).await;
}

#[tokio::test]
async fn restore_names_the_cause_if_its_destination_takes_no_write() {
    let ((mock, chain, _), other) = (archived().await, Mock::start("other-key").await);
    let before = mock.state().objects.clone();
    // The restore warns before it turns to its node, for which this test has only a mock bucket.
    let directory = tempfile::tempdir().unwrap();
    let writer = directory.path().join("writer");
    std::fs::write(&writer, [7; 32]).unwrap();
    let node = other.url.trim_start_matches("http://");
    let line = format!(
        "restore latest --chain-id={0} --node={node}={0} --writer={1}",
        chain.id,
        writer.display()
    );
    let same = [WITH_KEY[0], ("CRETO_RESTORE_TEST_WRITE", "true")];
    let elsewhere = [
        same[0],
        same[1],
        ("CRETO_TO_CRETO_BACKUP_BUCKET", "chains"),
        ("CRETO_TO_CRETO_BACKUP_ENDPOINT", &other.url),
        ("CRETO_TO_AWS_ACCESS_KEY_ID", "other-key"),
        ("CRETO_TO_AWS_SECRET_ACCESS_KEY", "secret-key"),
    ];
    for (variables, is_source_replica, warns) in [
        (&same[..], true, true),
        (&same, false, false),
        (WITH_KEY, true, false),
        (&elsewhere, true, false),
        (&elsewhere, false, true),
    ] {
        mock.state().is_replication_target = is_source_replica;
        other.state().is_replication_target = !is_source_replica;
        let log = command(&mock, &line, variables).await.unwrap_err();
        let found = ["destination_unwritable", "replication rule"].map(|text| log.contains(text));
        assert!(found == [warns; 2] && !log.contains("already exists"), "{log}");
    }
    let untested = [WITH_KEY[0], ("CRETO_RESTORE_UNTESTED", "of the account")];
    let log = command(&mock, &line, &untested).await.unwrap_err();
    assert!(log.contains("no write to the destination was tested, because of the"), "{log}");
    assert!(mock.state().objects == before && other.state().objects.is_empty());
}

#[tokio::test]
async fn long_trash_is_listed_only_if_something_is_missing() {
    let ((mock, chain, object), mut costs) = (archived().await, Vec::new());
    let directory = format!("some/team a/{}", chain.id);
    for count in [1_500_u32, 3_500] {
        for number in 0..count {
            let entry = format!("{directory}/trash/cutoffs.old.{number:016x}");
            mock.state().objects.insert(entry, "outdated".into());
        }
        let before = mock.state().listings;
        command(&mock, "ledgers --cluster=prod --check", WITH_KEY).await.unwrap();
        costs.push(mock.state().listings - before);
    }
    assert_eq!(costs[0], costs[1]);
    let bytes = mock.state().objects.remove(&format!("{directory}/objects/{object}")).unwrap();
    mock.state().objects.insert(format!("{directory}/trash/objects.{object}.{:016x}", 1), bytes);
    assert_reports(&mock, "", (&chain, 7), json!([])).await;
}

#[tokio::test]
async fn check_of_a_replica_believes_no_stale_mark_and_changes_none() {
    let (mock, chain, object) = archived().await;
    let directory = format!("some/team a/{}", chain.id);
    let mark = format!("{directory}/unreadable/failing-{}.objects.{object}", chain.id);
    mock.state().objects.insert(mark, "2025-01-01T00:00:00Z".into());
    for is_intact in [true, false] {
        if !is_intact {
            let path = format!("{directory}/objects/{object}");
            mock.state()
                .objects
                .entry(path)
                .and_modify(|bytes| *bytes = vec![0; bytes.len()].into());
        }
        let before = mock.state().objects.clone();
        for flag in ["--quick", "--read-only"] {
            let line = format!("check {flag} --chain-id={}", chain.id);
            let result = command(&mock, &line, WITH_KEY).await;
            assert_eq!(result.is_ok(), is_intact, "{flag}: {result:?}");
            assert!(mock.state().objects == before, "{flag}");
        }
    }
}
