//! Restores from a replica that lags, and the chains that continue a chain.
#![expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]

use crate::{
    bucket, chain::Chain, continuous::Cluster, erasure::order, mock::Mock, reader::chain_of,
    retention::command,
};
use cretoai_backup::reader::Reader;
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{
        restore::{End, Preflight, Request, run_preflight},
        rollback::Relatives,
        trash::lose_object,
        verify::mark_verified,
    },
    format::{manifest::Manifest, point::Point},
    repository::Repository,
};
use cretoai_erasure::Verb;
use cretoai_http_api::ReadBackend;
use cretoai_types::Sequence;
use cretoai_verify::extract::{Cursor, Scope};
use std::{cell::RefCell, time::Duration};

/// The repository of a new process, which has no cache.
fn open(mock: &Mock, chain: &Chain) -> Repository {
    bucket("chains", &mock.url).repository(chain.id).unwrap()
}

fn open_with_key(mock: &Mock, chain: &Chain, digit: &str) -> Repository {
    let keyed = Bucket { encryption_key: Some(digit.repeat(64)), ..bucket("chains", &mock.url) };
    keyed.repository(chain.id).unwrap()
}

fn latest() -> Request {
    Request { id: "latest".into(), ..Request::default() }
}

/// Checks a restore as the command does.
async fn check(mock: &Mock, chain: &Chain, request: &Request) -> Result<Preflight, BackupError> {
    let outcome = run_preflight(async || Ok(open(mock, chain)), request, |_| ()).await?;
    Ok(outcome.approved()?.1)
}

/// A backup with records 1 to 4 in two objects, and an increment for each of 5, 6 and 7.
async fn archived() -> (Mock, Chain) {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = open(&mock, &chain);
    chain.grow(2, 0).grow(2, 0).verified_backup(&repository, "prod").await;
    for _ in 0..3 {
        Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    }
    (mock, chain)
}

#[tokio::test]
async fn demanded_end_is_restored_whole_or_not_at_all_whichever_object_is_late() {
    let (mock, chain) = archived().await;
    let end = |sequence| Request { end: Some(End { chain_id: chain.id, sequence }), ..latest() };
    let (complete, mut refused) = (mock.state().objects.clone(), 0);
    for late in complete.keys() {
        mock.state().objects = complete.clone();
        mock.state().objects.remove(late);
        let Ok(found) = check(&mock, &chain, &end(7)).await else {
            refused += 1;
            continue;
        };
        let restored = found.restore(Vec::new()).await.unwrap();
        assert_eq!((restored.first, restored.sequence, restored.payloads), (None, 7, 7), "{late}");
    }
    assert!(refused >= 5, "each object with records is needed");
    mock.state().objects = complete;
    assert!(check(&mock, &chain, &end(7)).await.is_ok());
    assert!(check(&mock, &chain, &end(6)).await.is_err(), "the chain has gone on");
}

#[tokio::test]
async fn restore_names_the_last_complete_sequence_or_waits_for_a_late_increment() {
    let (mock, chain) = archived().await;
    let repository = open(&mock, &chain);
    let name = repository.increments().list_with_key(None).await.unwrap()[1].to_string();
    let path = mock.state().objects.keys().find(|path| path.ends_with(&name)).cloned().unwrap();
    let late = RefCell::new(mock.state().objects.remove_entry(&path));
    let found = check(&mock, &chain, &latest()).await.unwrap();
    assert_eq!((found.missing, found.records), (vec![6..=6], 7..=7));

    let patient = Request { wait: Duration::from_secs(60), ..latest() };
    let deliver = |_: &str| mock.state().objects.extend(late.take());
    let outcome = run_preflight(async || Ok(open(&mock, &chain)), &patient, deliver).await;
    let (_, found) = outcome.unwrap().approved().unwrap();
    assert_eq!((found.missing, found.records), (vec![], 1..=7));
}

#[tokio::test]
async fn short_restore_names_older_holes_and_needs_every_erasure_order() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    let repository = open(&mock, &chain);
    order(chain.raise(), Verb::Hide, 2).grow(2, 0).grow(2, 0);
    let id = chain.verified_backup(&repository, "prod").await;
    let short = Request { newest: Some(1), ..latest() };
    let found = check(&mock, &chain, &short).await.unwrap();
    assert_eq!((found.records, found.missing), (9..=10, vec![]));

    let segments = repository.backups().manifest(&id).await.unwrap().segments;
    let with_order = segments.iter().find(|segment| segment.last == 6).unwrap();
    lose_object(&repository, &with_order.object.name()).await.unwrap();
    assert_eq!(check(&mock, &chain, &short).await.unwrap().missing, [6..=6]);
    mock.state().objects.retain(|path, _| !path.contains("/erasures/"));
    assert!(matches!(check(&mock, &chain, &short).await, Err(BackupError::OrderLost(6))));
}

#[tokio::test]
async fn restore_to_before_an_order_drops_older_records_only_on_request() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    order(chain.raise(), Verb::Hide, 2);
    chain.verified_backup(&open(&mock, &chain), "prod").await;
    let to = |sequence| Request { point: Some(Point::Sequence(sequence)), ..latest() };
    assert!(matches!(check(&mock, &chain, &to(5)).await, Err(BackupError::Settings(_))));
    for (request, records) in
        [(Request { starts_after_hidden: true, ..to(5) }, 3..=5), (to(1), 1..=1), (latest(), 1..=6)]
    {
        assert_eq!(check(&mock, &chain, &request).await.unwrap().records, records);
    }
}

#[tokio::test]
async fn restore_waits_for_a_first_backup_but_not_for_a_point_that_leaves_no_record() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    let waits = async |chain: &Chain, point| {
        let request = Request { wait: Duration::from_secs(2), point, ..latest() };
        let (open, has_waited) = (async || Ok(open(&mock, chain)), RefCell::new(false));
        let outcome = run_preflight(open, &request, |_| _ = has_waited.replace(true)).await;
        assert!(outcome.and_then(|outcome| outcome.contents).is_err());
        has_waited.take()
    };
    assert!(waits(&chain, None).await);
    order(chain.raise(), Verb::Hide, 2);
    chain.verified_backup(&open(&mock, &chain), "prod").await;
    assert!(!waits(&chain, Some(Point::Sequence(2))).await);
}

async fn reader_of(repository: Repository, chain: &Chain) -> std::sync::Arc<Reader> {
    let reader = Reader::new(repository.clone(), 8 << 20);
    reader.obey(Relatives::new(&repository, chain.id, &[])).await;
    reader
}

/// Whether a reader serves the content of the event in record 2, unless it serves nothing.
async fn serves_second_event(reader: &std::sync::Arc<Reader>) -> Option<bool> {
    reader.refresh().await;
    let scope = Scope { topic: "audit".parse().unwrap(), since_ms: 0, until_ms: None };
    let cursor = Cursor { sequence: Sequence(2), frames: 0, last: Sequence(2) };
    let page = reader.backend().extract_page(scope, cursor).await.ok()?;
    Some(String::from_utf8_lossy(&page.bytes).contains("event 2"))
}

#[tokio::test]
async fn order_of_a_successor_applies_to_its_ancestor_and_that_of_a_copy_does_not() {
    for (cluster, original_goes_on, is_hidden) in
        [("prod", true, true), ("renamed", false, true), ("copy", true, false)]
    {
        let (mock, mut old) = (Mock::start("access-key").await, chain_of(3));
        let mut new = old.restored();
        // The successor starts at 1,000 ms.
        if original_goes_on {
            old.grow(1, 0);
        }
        let id = old.verified_backup(&open(&mock, &old), "prod").await;
        let reader = reader_of(open(&mock, &old), &old).await;
        assert_eq!(serves_second_event(&reader).await, Some(true));

        // Record 4 of the successor is another one than that of its ancestor.
        order(new.raise(), Verb::Hide, 4);
        order(&mut new, Verb::Hide, 2);
        new.verified_backup(&open(&mock, &new), cluster).await;
        assert_eq!(serves_second_event(&reader).await, Some(!is_hidden), "{cluster}");
        assert_eq!(check(&mock, &old, &latest()).await.is_err(), is_hidden, "{cluster}");
        let willing = Request { starts_after_hidden: true, ..latest() };
        let records = if is_hidden { 3 } else { 1 }..=if original_goes_on { 4 } else { 3 };
        assert_eq!(check(&mock, &old, &willing).await.unwrap().records, records);

        let directory = tempfile::tempdir().unwrap();
        let [extract, bundle, export] = ["extract", "zip", "tar.zst"]
            .map(|name| format!("{}/audit.{name}", directory.path().display()));
        command(&mock, &old, &["extract", "--topic=audit", "--file", &extract]).await.unwrap();
        let content = String::from_utf8_lossy(&std::fs::read(extract).unwrap()).into_owned();
        assert_eq!((content.contains("event 2"), content.contains("event 3")), (!is_hidden, true));
        assert_eq!(command(&mock, &old, &["export", &id, &export]).await.is_err(), is_hidden);
        if original_goes_on {
            let period = ["--since=1970-01-01", "--until=1970-01-01T00:00:01.003Z"];
            let arguments = ["bundle", "--topic=audit", "--no-anchors", "--file", &bundle];
            command(&mock, &old, &[&arguments[..], &period].concat()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn unreadable_namesake_with_orders_withholds_content_unless_it_is_declared_unrelated() {
    let (mock, old) = (Mock::start("access-key").await, chain_of(3));
    let (mut new, repository) = (old.restored(), open_with_key(&mock, &old, "1"));
    old.verified_backup(&repository, "prod").await;
    new.raise();
    new.verified_backup(&open_with_key(&mock, &new, "2"), "prod").await;
    let reader = reader_of(repository.clone(), &old).await;
    assert_eq!(serves_second_event(&reader).await, Some(true));
    order(&mut new, Verb::Hide, 2);
    new.verified_backup(&open_with_key(&mock, &new, "2"), "prod").await;
    assert_eq!(serves_second_event(&reader).await, None);
    Relatives::new(&repository, old.id, &[new.id]).apply_orders().await.unwrap();

    let relatives = |repository| Relatives::new(repository, old.id, &[]);
    assert_eq!(relatives(&repository).find_unreadable().await.unwrap(), Some(new.id));
    let mut abandoning = relatives(&repository).with_abandoned(&[new.id]);
    assert_eq!(abandoning.find_unreadable().await.unwrap(), None);
    assert!(abandoning.apply_orders().await.unwrap().is_empty());
    let with_key = open_with_key(&mock, &old, "2");
    let orders = relatives(&with_key).with_abandoned(&[new.id]).apply_orders().await.unwrap();
    assert!(!orders.is_empty(), "an abandoned chain's readable orders still apply");
}

/// Whether the orders of any other chain apply to `chain`.
async fn obeys_another(mock: &Mock, chain: &Chain) -> bool {
    let mut relatives = Relatives::new(&open(mock, chain), chain.id, &[]);
    !relatives.apply_orders().await.unwrap().is_empty()
}

#[tokio::test]
async fn copy_of_a_dead_ancestor_does_not_act_on_the_chain_that_was_running() {
    let (mock, dead) = (Mock::start("access-key").await, chain_of(3));
    let [mut running, mut copy, mut rollback] =
        [1_000, 1_500, 1_800].map(|at| dead.restored_at(at));
    order(copy.raise(), Verb::Hide, 2);
    copy.verified_backup(&open(&mock, &copy), "rehearsal").await;
    for chain in [&mut running, &mut rollback] {
        chain.start_ms = 2_000;
        chain.grow(1, 0);
        chain.verified_backup(&open(&mock, chain), "prod").await;
    }
    assert!(!obeys_another(&mock, &running).await, "the ancestor has no backup");
    dead.verified_backup(&open(&mock, &dead), "prod").await;
    assert!(!obeys_another(&mock, &running).await);
    // For a chain that started later, the other one may be a successor under a new name.
    assert!(obeys_another(&mock, &rollback).await);
}

#[tokio::test]
async fn unnamed_chain_is_a_copy_once_its_original_has_gone_on() {
    let (mock, mut old) = (Mock::start("access-key").await, chain_of(3));
    let mut new = old.restored();
    old.verified_backup(&open(&mock, &old), "").await;
    order(new.raise(), Verb::Hide, 2);
    new.verified_backup(&open(&mock, &new), "").await;
    assert!(obeys_another(&mock, &old).await);
    old.grow(1, 0);
    old.verified_backup(&open(&mock, &old), "").await;
    assert!(!obeys_another(&mock, &old).await);
}

/// Backs up a chain under the key "1", and its successor under `key`.
async fn succeeded(cluster: &str, key: &str) -> (Mock, Relatives, Chain) {
    let (mock, old) = (Mock::start("access-key").await, chain_of(1));
    let (mut new, repository) = (old.restored(), open_with_key(&mock, &old, "1"));
    old.verified_backup(&repository, cluster).await;
    new.grow(1, 0);
    new.verified_backup(&open_with_key(&mock, &new, key), cluster).await;
    (mock, Relatives::new(&repository, old.id, &[]), new)
}

async fn assert_only_claimed(cluster: &str, key: &str) {
    let (_mock, mut relatives, new) = succeeded(cluster, key).await;
    let found = relatives.successors(cluster).await.unwrap();
    let found = Vec::from_iter(found.iter().map(|next| (next.chain_id, next.is_authentic)));
    assert_eq!(found, [(new.id, false)]);
}

#[tokio::test]
async fn successor_under_a_new_key_is_reported_but_not_authentic() {
    assert_only_claimed("prod", "2").await;
}

#[tokio::test]
async fn unnamed_successor_is_reported_but_not_authentic() {
    assert_only_claimed("", "1").await;
}

#[tokio::test]
async fn forbidden_directory_fails_the_search_for_successors_but_no_reader() {
    let (mock, mut relatives, new) = succeeded("prod", "1").await;
    mock.state().unlistable = Some(new.id.to_string());
    assert!(relatives.successors("prod").await.unwrap_err().is_forbidden());
    relatives.apply_orders().await.unwrap();
    mock.state().unlistable = None;
    assert!(relatives.successors("prod").await.unwrap()[0].is_authentic);
}

#[tokio::test]
async fn credentials_that_cannot_list_the_prefix_must_name_the_successor() {
    let (mock, old) = (Mock::start("access-key").await, chain_of(3));
    let mut new = old.restored();
    old.verified_backup(&open(&mock, &old), "prod").await;
    order(new.raise(), Verb::Hide, 2);
    new.verified_backup(&open(&mock, &new), "prod").await;
    let directory = tempfile::tempdir().unwrap();
    // Returns whether the extract has the hidden event, and whether the result has a warning.
    let extract = async |flags: &[&str]| {
        let file = directory.path().join("audit.extract");
        let arguments = ["extract", "--topic=audit", "--file", file.to_str().unwrap()];
        let result = command(&mock, &old, &[&arguments[..], flags].concat()).await.ok()?;
        let content = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
        std::fs::remove_file(file).unwrap();
        let result: serde_json::Value = serde_json::from_str(&result).unwrap();
        Some((content.contains("event 2"), result["warning"].is_string()))
    };
    let related = format!("--related-chain={}", new.id);
    assert_eq!(extract(&[]).await, Some((false, false)));
    mock.state().unlistable = Some("delimiter".into());
    assert_eq!(extract(&[]).await, None);
    assert_eq!(extract(&[&related]).await, Some((false, false)));
    let found = check(&mock, &old, &latest()).await.unwrap();
    assert!(found.restore(Vec::new()).await.unwrap().warning.is_some());
    mock.state().unlistable = Some(new.id.to_string());
    assert_eq!((extract(&[]).await, extract(&[&related]).await), (None, None));
}

#[tokio::test]
async fn unencrypted_neighbour_is_read_only_once() {
    let (mock, own) = (Mock::start("access-key").await, chain_of(1));
    let (mut neighbour, repository) = (Chain::bootstrap(999), open_with_key(&mock, &own, "1"));
    own.verified_backup(&repository, "prod").await;
    neighbour.grow(1, 0);
    neighbour.verified_backup(&open(&mock, &neighbour), "other").await;
    let mut relatives = Relatives::new(&repository, own.id, &[]);
    relatives.apply_orders().await.unwrap();
    mock.state().requests = 0;
    relatives.apply_orders().await.unwrap();
    assert_eq!(mock.state().requests, 1, "only the prefix is listed");
}

#[tokio::test]
async fn order_that_an_earlier_restore_left_out_refuses_no_later_one() {
    let (mock, mut old) = (Mock::start("access-key").await, chain_of(3));
    let mut new = old.raise().restored();
    order(&mut old, Verb::Hide, 2);
    old.verified_backup(&open(&mock, &old), "prod").await;
    order(new.raise(), Verb::Hide, 3);
    new.verified_backup(&open(&mock, &new), "prod").await;
    assert_eq!(check(&mock, &new, &latest()).await.unwrap().records, 3..=8);
    let before_own_order = Request { point: Some(Point::Sequence(7)), ..latest() };
    assert!(matches!(check(&mock, &new, &before_own_order).await, Err(BackupError::Settings(_))));
}

#[tokio::test]
async fn restore_waits_for_the_record_of_an_order_that_arrived_first() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    let repository = open(&mock, &chain);
    chain.raise().verified_backup(&repository, "prod").await;
    Cluster::of(order(&mut chain, Verb::Hide, 2)).archiver(&repository).round().await.unwrap();
    let name = repository.increments().list_with_key(None).await.unwrap()[0].to_string();
    let complete = mock.state().objects.clone();
    mock.state().objects.retain(|path, _| !path.ends_with(&name));
    let short = Request { newest: Some(1 << 20), ..latest() };
    assert!(matches!(check(&mock, &chain, &short).await, Err(BackupError::Settings(_))));
    let willing = Request { starts_after_hidden: true, ..short };
    assert_eq!(check(&mock, &chain, &willing).await.unwrap().missing, [6..=6]);

    let patient = Request { wait: Duration::from_secs(60), ..latest() };
    let deliver = |_: &str| mock.state().objects.clone_from(&complete);
    let outcome = run_preflight(async || Ok(open(&mock, &chain)), &patient, deliver).await;
    let (_, found) = outcome.unwrap().approved().unwrap();
    assert_eq!((found.missing, found.records), (vec![], 1..=6));
}

#[tokio::test]
async fn only_an_encrypted_successor_of_the_same_cluster_is_authentic() {
    let (mock, mut old) = (Mock::start("access-key").await, Chain::raised());
    let repository = open_with_key(&mock, &old, "1");
    let mut relatives = Relatives::new(&repository, old.id, &[]);
    assert_eq!(relatives.successors("apps/prod").await.unwrap(), []);
    let [mut real, mut copy, mut forged] = [(); 3].map(|()| old.grow(1, 0).restored());
    let plain = open(&mock, &forged);
    let id = forged.grow(1, 0).verified_backup(&plain, "apps/prod").await;
    old.verified_backup(&repository, "apps/prod").await;
    real.grow(1, 0);
    real.verified_backup(&open_with_key(&mock, &real, "1"), "apps/prod").await;
    copy.grow(1, 0);
    copy.verified_backup(&open_with_key(&mock, &copy, "1"), "drill/prod").await;

    // The forger's newest manifest claims the key, but names certificates that do not exist.
    let mut claim = Manifest {
        made_at: jiff::Timestamp::now(),
        ..plain.backups().manifest(&id).await.unwrap()
    };
    claim.lineage.key = repository.keys().current_id();
    claim
        .segments
        .iter_mut()
        .for_each(|segment| segment.object.key = repository.keys().current_id());
    mark_verified(&plain, &plain.manifests().publish(&claim).await.unwrap()).await.unwrap();

    let mut found = relatives.successors("apps/prod").await.unwrap();
    found.sort_by_key(|successor| successor.is_authentic);
    let found = Vec::from_iter(found.iter().map(|next| (next.chain_id, next.is_authentic)));
    assert_eq!(found, [(forged.id, false), (real.id, true)]);
}
