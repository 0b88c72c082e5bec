//! The final records that a backup without a quorum stores after its checkpoint.

use crate::{
    KEEP_ONE, bucket, chain::Chain, erasure::order, in_memory, mock::Mock, retention::command,
};
use cretoai_backup::jobs::{check, copy};
use cretoai_bucket::{
    backend::bucket::Bucket,
    commands::{
        prune::prune,
        repair::replicate::replicate,
        restore::{Request, run_preflight},
    },
    format::{key::BackupKey, point::Point, tail::TailRecords},
    inventory::Inventory,
    repository::Repository,
};
use cretoai_erasure::Verb;

/// Returns the first, the last proved and the last executed record of the tail, and the warnings.
async fn found(
    repository: &Repository,
    id: &str,
    point: Option<Point>,
) -> Option<([u64; 3], Vec<&'static str>)> {
    let request = Request { id: id.into(), point, ..Request::default() };
    let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await;
    let (_, found) = outcome.unwrap().approved().unwrap();
    let codes = found.tail_warnings("").iter().map(|warning| warning.code).collect();
    let TailRecords { first, last, executed } = found.tail?.records;
    Some(([first, last, executed], codes))
}

#[tokio::test]
async fn restore_takes_the_longest_proved_tail_and_names_the_rest() {
    let mut chain = Chain::raised();
    let (repository, mut longer) = (in_memory(&chain), chain.grow(2, 0).survivor(5));
    longer.tail.as_mut().unwrap().records[4].certificate = None;
    let created = longer.backup(&repository, "prod").await.unwrap();
    assert_eq!((created.sequence, created.warnings.len()), (2, 2));
    assert_eq!(created.tail, Some(TailRecords { first: 3, last: 6, executed: 7 }));
    let id = chain.survivor(2).verified_backup(&repository, "prod").await;
    let codes = vec!["tail_pending", "tail_unproved"];
    assert_eq!(found(&repository, &id, None).await, Some(([3, 6, 7], codes.clone())));
    assert_eq!(found(&repository, &id, Some(Point::Sequence(2))).await, None);

    // Another survivor has a later checkpoint. The tail outlasts its own backup, and a move.
    let id = chain.grow(1, 0).verified_backup(&repository, "prod").await;
    assert!(!prune(&repository, KEEP_ONE, Some(&id), &[]).await.backups.is_empty());
    let moved = in_memory(&chain);
    copy(&repository, &moved).await.unwrap();
    assert_eq!(found(&moved, "latest", None).await, Some(([4, 6, 7], codes)));

    chain.grow(4, 0).verified_backup(&moved, "prod").await;
    assert_eq!(found(&moved, "latest", None).await, None, "the quorum has returned");
}

#[tokio::test]
async fn damaged_tail_is_named_and_not_exported() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(2, 0).survivor(3).verified_backup(&repository, "prod").await;
    let directory = tempfile::tempdir().unwrap();
    for (damaged, last, code) in [("/tails/3", 5, "tail_pending"), ("/tails/", 2, "tail_unproved")]
    {
        for (_, content) in mock.state().objects.iter_mut().filter(|it| it.0.contains(damaged)) {
            content.truncate(9);
        }
        assert_eq!(found(&repository, "latest", None).await, Some(([3, last, 5], vec![code])));
        let file = directory.path().join(code);
        let exported = command(&mock, &chain, &["export-tail", file.to_str().unwrap()]).await;
        assert_eq!((exported.is_ok(), file.exists()), (last == 5, last == 5), "{exported:?}");
    }
}

#[tokio::test]
async fn tail_is_withheld_if_a_later_order_may_hide_its_events() {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    let id = chain.grow(2, 0).survivor(3).verified_backup(&repository, "prod").await;
    order(chain.grow(3, 0).raise(), Verb::Hide, 4).verified_backup(&repository, "prod").await;
    assert_eq!(found(&repository, &id, None).await, Some(([3, 5, 5], vec!["tail_withheld"])));
}

#[tokio::test]
async fn records_of_a_node_that_supplies_no_tail_are_named_by_the_restore() {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    let created = chain.grow(2, 0).backup(&repository, "prod").await.unwrap();
    let id = created.naming_records_up_to(5, &repository).await.unwrap().id;
    assert_eq!(found(&repository, &id, None).await, Some(([3, 2, 5], vec!["tail_unproved"])));
}

#[tokio::test]
async fn second_restore_inherits_a_tail_and_restore_to_a_point_names_it() {
    let mut chain = Chain::raised();
    let old = in_memory(&chain);
    let mut survivor = chain.grow(2, 0).clone();
    survivor.topic = Some(cretoai_erasure::TOPIC.parse().unwrap());
    survivor.survivor(3).verified_backup(&old, "prod").await;
    let mut restored = chain.restored();
    let new = old.of_chain(restored.id);
    restored.grow(2, 0).verified_backup(&new, "prod").await;
    for (repository, point, code) in [
        (old, Some(Point::Sequence(2)), "tail_orders"),
        (new.clone(), Some(Point::Sequence(4)), "tail_of_ancestor"),
        (new, None, "tail_inherited"),
    ] {
        let request = Request { id: "latest".into(), point, ..Request::default() };
        let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await;
        let warnings = outcome.unwrap().contents.unwrap().tail_warnings("");
        assert_eq!(Vec::from_iter(warnings.iter().map(|warning| warning.code)), [code]);
    }
}

#[tokio::test]
async fn check_rewrites_a_damaged_copy_of_a_tail_and_fails_without_an_intact_one() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(2, 0).survivor(3).verified_backup(&repository, "prod").await;
    for (damaged, passes) in [("/tails/3", true), ("/tails/copy-", true), ("/tails/", false)] {
        for (_, content) in mock.state().objects.iter_mut().filter(|it| it.0.contains(damaged)) {
            content.truncate(9);
        }
        let checked = command(&mock, &chain, &["check"]).await;
        assert_eq!(checked.is_ok(), passes, "{damaged}: {checked:?}");
    }
    chain.survivor(3).verified_backup(&repository, "prod").await;
    let report = command(&mock, &chain, &["check"]).await.unwrap();
    assert_eq!(serde_json::from_str::<serde_json::Value>(&report).unwrap()["tail"]["last"], 5);
}

#[tokio::test]
async fn tail_of_an_ancestor_needs_its_old_key_only_until_it_is_copied() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let open = |chain_id, key: &str| {
        let keyed = Bucket { encryption_key: Some(key.repeat(64)), ..bucket("chains", &mock.url) };
        keyed.repository(chain_id).unwrap()
    };
    let old = open(chain.id, "7");
    chain.grow(2, 0).survivor(3).verified_backup(&old, "prod").await;
    let (mut new, old_key) = (chain.restored(), BackupKey::read(&"7".repeat(64)).unwrap());
    let ring = open(new.id, "8").with_old_keys(vec![old_key]);
    new.grow(2, 0).verified_backup(&ring, "prod").await;
    let inventory = Inventory::open(&ring).await.unwrap();
    for needs_old_key in [true, false] {
        let keys = inventory.needed_keys_with_tails().await.unwrap();
        assert_eq!(
            keys.iter().any(|needed| Some(needed.key) == old.keys().current_id()),
            needs_old_key
        );
        let report = check(&open(new.id, "8"), false).await.unwrap();
        assert_eq!((report.warning.is_some(), report.problems), (needs_old_key, vec![]));
        let request = Request { id: "latest".into(), ..Request::default() };
        let outcome = run_preflight(async || Ok(open(new.id, "8")), &request, |_| ()).await;
        let code = outcome.unwrap().contents.unwrap().tail_warnings("")[0].code;
        assert_eq!(code, if needs_old_key { "tail_damaged" } else { "tail_inherited" });
        replicate(&inventory).await.unwrap();
    }
}
