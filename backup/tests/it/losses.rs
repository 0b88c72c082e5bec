//! The losses that the preflight of a restore finds, and the unverified backups that avert one.

use crate::{
    bucket, chain::Chain, continuous::Cluster, erasure::order, in_memory, mock::Mock,
    reader::chain_of, retention::command,
};
use cretoai_backup::jobs::audit;
use cretoai_bucket::{
    commands::{
        restore::{Preflight, Request, run_preflight},
        trash::lose_object,
    },
    format::point::Point,
    repository::Repository,
};
use cretoai_erasure::Verb;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{cell::RefCell, time::Duration};

fn open(mock: &Mock, chain: &Chain) -> Repository {
    bucket("chains", &mock.url).repository(chain.id).unwrap()
}

fn latest() -> Request {
    Request { id: "latest".into(), reads_records: true, ..Request::default() }
}

/// Returns the restore, and the codes of the decision's warnings.
async fn check(repository: &Repository, request: &Request) -> (Preflight, Vec<&'static str>) {
    let outcome = run_preflight(async || Ok(repository.clone()), request, |_| ()).await;
    let (approval, found) = outcome.unwrap().approved().unwrap();
    (found, approval.warnings.iter().map(|warning| warning.code).collect())
}

#[tokio::test]
async fn latest_takes_a_longer_unverified_backup_with_its_tail_or_its_increments() {
    for has_verified in [false, true] {
        let mut chain = Chain::raised();
        let repository = in_memory(&chain);
        if has_verified {
            chain.grow(2, 0).verified_backup(&repository, "prod").await;
        }
        chain.grow(if has_verified { 4 } else { 6 }, 0);
        let id = chain.survivor(3).backup(&repository, "prod").await.unwrap().id;
        let by_hash = Request { chain_hash: Some(chain.hash), ..latest() };
        for request in [latest(), by_hash, Request { newest: Some(1 << 20), ..latest() }] {
            let (found, codes) = check(&repository, &request).await;
            assert_eq!((&found.timeline.id, codes), (&id, vec![]));
            assert_eq!(found.tail.as_ref().unwrap().records.last, 9);
            let restored = found.restore(Vec::new()).await.unwrap();
            assert_eq!((restored.sequence, restored.payloads, restored.warning), (6, 6, None));
        }
    }

    // A replica has the increment that follows a backup, but not yet the marker of that backup.
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = open(&mock, &chain);
    chain.grow(2, 0).verified_backup(&repository, "prod").await;
    let id = chain.grow(4, 0).verified_backup(&repository, "prod").await;
    Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    mock.state().objects.retain(|path, _| !path.ends_with(&id));
    let (found, codes) = check(&open(&mock, &chain), &latest()).await;
    assert_eq!((found.records, codes), (1..=7, vec![]));
}

#[tokio::test]
async fn longer_backup_that_does_not_verify_is_named_and_not_taken() {
    for is_fork in [false, true] {
        let mut chain = Chain::raised();
        let (repository, mut fork) = (in_memory(&chain), chain.clone());
        let longer = if is_fork { fork.grow(6, 7) } else { fork.grow(2, 0).grow(4, 0) };
        let id = longer.backup(&repository, "prod").await.unwrap().id;
        if !is_fork {
            let last = repository.backups().manifest(&id).await.unwrap().segments.pop().unwrap();
            lose_object(&repository, &last.object.name()).await.unwrap();
        }
        let verified = chain.grow(2, 0).verified_backup(&repository, "prod").await;
        let outcome = run_preflight(async || Ok(repository.clone()), &latest(), |_| ()).await;
        let (approval, found) = outcome.unwrap().approved().unwrap();
        assert_eq!((found.timeline.id, found.records), (verified, 1..=2));
        let [warning] = &approval.warnings[..] else { panic!("{:?}", approval.warnings) };
        assert!(warning.code == "unverified_records" && warning.message.contains(&id));
    }
}

#[tokio::test]
async fn restore_waits_for_a_backup_whichever_of_its_objects_arrives_first() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let source = open(&mock, &chain);
    chain.grow(2, 0).verified_backup(&source, "prod").await;
    let before = mock.state().objects.clone();
    chain.grow(4, 0).survivor(3).verified_backup(&open(&mock, &chain), "prod").await;
    let complete = mock.state().objects.clone();
    // The note of what a verification has read is for watermarks, and no part of the backup.
    let new = Vec::from_iter(
        complete.iter().filter(|(path, _)| !before.contains_key(*path) && !path.contains("/read/")),
    );
    assert!(new.len() >= 7, "records, certificates, tail, manifest, marker and copies");
    let restores = new.into_iter().map(async |(path, content)| {
        let replica = Mock::start("access-key").await;
        replica.state().objects = before.clone();
        replica.state().objects.insert(path.clone(), content.clone());
        let has_waited = RefCell::new(false);
        let deliver = |_: &str| {
            has_waited.replace(true);
            replica.state().objects.clone_from(&complete);
        };
        let patient = Request { wait: Duration::from_secs(60), ..latest() };
        let outcome = run_preflight(async || Ok(open(&replica, &chain)), &patient, deliver).await;
        let (approval, found) = outcome.unwrap().approved().unwrap();
        let result = (has_waited.take(), found.records, approval.warnings);
        assert_eq!(result, (true, 1..=6, vec![]), "{path}");
    });
    futures::future::join_all(restores).await;
}

#[tokio::test]
async fn restore_names_a_tail_that_has_not_arrived_and_waits_for_it() {
    // The newer backup of a second survivor has a shorter tail, which has arrived.
    let restores = [None, Some(1)].map(async |shorter| {
        let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
        let source = open(&mock, &chain);
        let id = chain.grow(2, 0).survivor(3).verified_backup(&source, "prod").await;
        if let Some(records) = shorter {
            chain.survivor(records).verified_backup(&source, "prod").await;
        }
        let complete = mock.state().objects.clone();
        let is_late = |path: &str| path.contains("/tails/") && path.contains("3-5-5-");
        mock.state().objects.retain(|path, _| !is_late(path));
        let codes = |found: &Preflight| {
            Vec::from_iter(found.tail_warnings("").iter().map(|warning| warning.code))
        };
        for request in [latest(), Request { id, ..latest() }] {
            let (found, _) = check(&open(&mock, &chain), &request).await;
            assert_eq!(codes(&found).last(), Some(&"tail_missing"), "{}", request.id);
        }
        let report = async || audit(&open(&mock, &chain), false, None).await.unwrap().report;
        if shorter.is_none() {
            assert!(report().await.problems.concat().contains("records 3 to 5"));
        }
        let deliver = |_: &str| mock.state().objects.clone_from(&complete);
        let patient = Request { wait: Duration::from_secs(60), ..latest() };
        let outcome = run_preflight(async || Ok(open(&mock, &chain)), &patient, deliver).await;
        let (_, found) = outcome.unwrap().approved().unwrap();
        assert_eq!(codes(&found), ["tail_pending"]);
        assert_eq!(found.tail.unwrap().records.last, 5);
        let report = report().await;
        assert_eq!((report.problems.len(), report.warning), (0, None));
    });
    futures::future::join_all(restores).await;
}

#[tokio::test]
async fn restore_names_a_successor_that_has_only_an_unverified_backup() {
    let (mock, mut old) = (Mock::start("access-key").await, Chain::raised());
    let directory = open(&mock, &old);
    old.grow(2, 0).verified_backup(&directory, "prod").await;
    let mut stranger = Chain::bootstrap(7);
    let directory = open(&mock, &stranger);
    stranger.grow(2, 0).backup(&directory, "prod").await.unwrap();
    assert_eq!(check(&open(&mock, &old), &latest()).await.1, [""; 0]);

    let mut new = old.restored();
    let directory = open(&mock, &new);
    new.grow(2, 0).backup(&directory, "prod").await.unwrap();
    assert_eq!(check(&open(&mock, &old), &latest()).await.1, ["unverified_successor"]);
    assert_eq!(check(&directory, &latest()).await.1, [""; 0]);
}

#[tokio::test]
async fn each_late_start_is_part_of_the_decision() {
    // The damaged object keeps its size, so no listing shows it.
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let source = open(&mock, &chain);
    let id = chain.grow(2, 0).grow(2, 0).verified_backup(&source, "prod").await;
    let oldest = source.backups().manifest(&id).await.unwrap().segments[0].object.name();
    for (_, content) in mock.state().objects.iter_mut().filter(|(path, _)| path.ends_with(&oldest))
    {
        *content = vec![0; content.len()].into();
    }
    let (found, codes) = check(&open(&mock, &chain), &latest()).await;
    assert_eq!((found.records.clone(), codes), (3..=4, vec!["start_after_hole"]));
    assert_eq!(found.restore(Vec::new()).await.unwrap().first, Some(3));

    let mut chain = chain_of(3);
    let repository = in_memory(&chain);
    order(chain.raise(), Verb::Hide, 2).verified_backup(&repository, "prod").await;
    let point = Some(Point::Sequence(5));
    let (found, codes) =
        check(&repository, &Request { point, starts_after_hidden: true, ..latest() }).await;
    assert_eq!((found.records, codes), (3..=5, vec!["start_after_hidden"]));

    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    chain.grow(2, 0).grow(2, 0).first = 3;
    chain.verified_backup(&repository, "prod").await;
    let (found, codes) = check(&repository, &latest()).await;
    assert_eq!((found.records, codes), (3..=4, vec!["late_start"]));
}

#[tokio::test]
async fn restore_to_a_point_names_the_final_records_before_it_that_it_leaves_out() {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    chain.grow(2, 0).grow(4, 0).survivor(3).verified_backup(&repository, "prod").await;
    let at = |record: i64| Point::Time(Timestamp::from_millisecond(1_000 + record).unwrap());
    for (point, end, omitted) in [
        (at(2), 2, None),
        (at(5), 2, Some(3..=5)),
        (Point::Sequence(4), 2, Some(3..=4)),
        (at(6), 6, None),
        (at(8), 6, Some(7..=8)),
        (at(500), 6, Some(7..=9)),
    ] {
        let (found, codes) = check(&repository, &Request { point: Some(point), ..latest() }).await;
        assert_eq!(codes, Vec::from_iter(omitted.iter().map(|_| "omitted_records")), "{point}");
        assert_eq!((*found.records.end(), found.omitted), (end, omitted), "{point}");
    }
}

#[tokio::test]
async fn restore_that_cannot_list_says_that_it_has_not_sought_holes_and_goes_on() {
    let (mock, chain) = (Mock::start("access-key").await, chain_of(3));
    let id = chain.verified_backup(&open(&mock, &chain), "prod").await;
    let lost = open(&mock, &chain).backups().manifest(&id).await.unwrap().segments[1].object.name();
    let request = Request { id, ..latest() };
    assert_eq!(check(&open(&mock, &chain), &request).await.1, [""; 0]);

    mock.state().unlistable = Some(chain.id.to_string());
    let (found, codes) = check(&open(&mock, &chain), &request).await;
    assert!(codes.contains(&"unchecked_records"), "{codes:?}");
    assert_eq!(found.restore(Vec::new()).await.unwrap().sequence, 3);

    mock.state().objects.retain(|path, _| !path.ends_with(&lost));
    let (found, codes) = check(&open(&mock, &chain), &request).await;
    assert!(codes.contains(&"unchecked_records"), "{codes:?}");
    let error = found.restore(Vec::new()).await.unwrap_err();
    assert!(error.to_string().contains(&lost), "{error}");
}

#[tokio::test]
async fn dry_run_needs_no_node_and_writes_nothing() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let id = chain.grow(2, 0).survivor(3).backup(&open(&mock, &chain), "prod").await.unwrap().id;
    let before = mock.state().objects.clone();
    let arguments = ["restore", "latest", "--dry-run", "--test-write=true"];
    let result: Value =
        serde_json::from_str(&command(&mock, &chain, &arguments).await.unwrap()).unwrap();
    let fields = ["dryRun", "id", "sequence", "warningCodes"].map(|name| result[name].clone());
    assert_eq!(fields, [json!(true), json!(id), json!(2), json!(["tail_pending"])]);
    assert_eq!(mock.state().objects, before);
}
