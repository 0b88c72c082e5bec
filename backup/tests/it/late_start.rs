//! Backups and restores that start after a hole leave out no more than they must, and say so.

use crate::{bucket, chain::Chain, continuous::restored, in_memory, mock::Mock, reader::chain_of};
use cretoai_backup::archiver::LiveSource;
use cretoai_bucket::{
    BackupError,
    commands::{restore::restore, trash::lose_object, verify::verify},
    format::point::Point,
    inventory::Inventory,
    repository::Repository,
};
use cretoai_types::decode;
use jiff::Timestamp;

/// A backup that has lost records 5 to 8 of 10, and a node that has them from `first` on.
async fn with_hole(first: u64) -> (Chain, Repository) {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    let id = chain
        .grow(2, 0)
        .grow(2, 0)
        .grow(4, 0)
        .grow(2, 0)
        .verified_backup(&repository, "prod")
        .await;
    let lost = repository.backups().manifest(&id).await.unwrap().segments[2];
    lose_object(&repository, &lost.object.name()).await.unwrap();
    chain.grow(1, 0).first = first;
    (chain, repository)
}

#[tokio::test]
async fn first_backup_after_a_loss_takes_all_that_the_node_has_of_it() {
    let (chain, repository) = with_hole(7).await;
    assert_eq!(chain.backup(&repository, "prod").await.unwrap().first, 7);
}

#[tokio::test]
async fn restore_of_a_backup_that_starts_late_has_a_warning() {
    let (chain, repository) = with_hole(9).await;
    for id in [&chain.verified_backup(&repository, "prod").await, "latest"] {
        let restored = restore(&repository, id, None, None, Vec::new()).await.unwrap();
        assert!(restored.warning.unwrap().contains("starts at record 9"));
    }
}

#[tokio::test]
async fn point_before_the_newest_backup_is_looked_for_in_an_older_one() {
    let (chain, repository) = with_hole(9).await;
    chain.verified_backup(&repository, "prod").await;
    let to = |point| restore(&repository, "latest", None, Some(point), Vec::new());
    for point in [Point::Sequence(3), Point::Time(Timestamp::from_millisecond(1_003).unwrap())] {
        assert_eq!(to(point).await.unwrap().sequence, 2);
    }
    let refused = to(Point::Sequence(8)).await;
    assert!(matches!(refused, Err(BackupError::Unreadable { sequence: 4, .. })), "{refused:?}");
}

/// Returns where a restore to `point` ends. One backup has the first two records of `chain`, an
/// increment has the further ones of `continued`, and the newest backup starts at record 8.
async fn end_before_hole(mut chain: Chain, continued: &Chain, point: Point) -> Option<u64> {
    let repository = in_memory(&chain);
    Chain::raised().grow(2, 0).verified_backup(&repository, "prod").await;
    chain.grow(5, 0).first = 8;
    chain.verified_backup(&repository, "prod").await;
    let increment = decode(&LiveSource::increment(continued, 2, 0).await.unwrap()).unwrap();
    repository.increments().write((3, 5), Timestamp::now(), &increment).await.unwrap();
    match restore(&repository, "latest", None, Some(point), Vec::new()).await {
        Err(BackupError::Outside { .. }) => None,
        restored => Some(restored.unwrap().sequence),
    }
}

#[tokio::test]
async fn point_in_a_hole_is_reached_by_the_increments_of_the_backup_before_it() {
    let mut chain = Chain::raised();
    chain.grow(2, 0).grow(3, 0);
    let time = Point::Time(Timestamp::from_millisecond(1_006).unwrap());
    for (point, end) in [(Point::Sequence(5), Some(5)), (time, Some(5)), (Point::Sequence(7), None)]
    {
        assert_eq!(end_before_hole(chain.clone(), &chain, point).await, end, "{point:?}");
    }
}

#[tokio::test]
async fn increment_that_retired_keys_have_signed_does_not_lead_into_a_hole() {
    let mut chain = Chain::raised();
    let mut forged = chain.grow(2, 0).clone();
    chain.rotate(2);
    assert_eq!(end_before_hole(chain, forged.grow(3, 7), Point::Sequence(5)).await, None);
}

#[tokio::test]
async fn other_backup_supplies_the_end_of_a_lost_object() {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    chain.grow(4, 0).grow(1, 0).first = 3;
    chain.verified_backup(&repository, "prod").await;
    chain.grow(1, 0).grow(1, 0).first = 1;
    let whole = chain.verified_backup(&repository, "prod").await;
    let lost = repository.backups().manifest(&whole).await.unwrap().segments[0];
    lose_object(&repository, &lost.object.name()).await.unwrap();
    for (point, payloads) in [(None, 5), (Some(Point::Sequence(6)), 4)] {
        let restored = restore(&repository, "latest", None, point, Vec::new()).await.unwrap();
        assert_eq!((restored.first, restored.payloads), (Some(3), payloads));
        assert!(restored.warning.unwrap().contains("starts at record 3"));
    }
}

#[tokio::test]
async fn latest_takes_the_records_before_its_backup_from_another_one() {
    // The later start is between two objects of the earlier backup, or within one.
    for (first, is_damaged) in [(3, false), (4, false), (4, true)] {
        let mut chain = Chain::raised();
        let repository = in_memory(&chain);
        chain.grow(2, 0).grow(2, 0).grow(1, 0);
        let mut pruned = chain.clone();
        pruned.grow(2, 0).first = first;
        pruned.verified_backup(&repository, "prod").await;
        let whole = chain.grow(1, 0).verified_backup(&repository, "prod").await;
        if is_damaged {
            let lost = repository.backups().manifest(&whole).await.unwrap().segments.pop().unwrap();
            lose_object(&repository, &lost.object.name()).await.unwrap();
            verify(&repository, &whole, None).await.unwrap_err();
        }
        for (point, end) in
            [(None, 7), (Some(Point::Sequence(5)), 5), (Some(Point::Sequence(2)), 2)]
        {
            let restored = restore(&repository, "latest", None, point, Vec::new()).await.unwrap();
            assert_eq!((restored.first, restored.sequence, restored.payloads), (None, end, end));
        }
    }
}

#[tokio::test]
async fn archived_object_of_another_backup_makes_latest_start_after_it() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let mut pruned = chain.clone();
    pruned.grow(2, 0).first = 3;
    pruned.verified_backup(&repository, "prod").await;
    let whole = chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let oldest = repository.backups().manifest(&whole).await.unwrap().segments[0].object.name();
    mock.state().archived.insert(format!("some/team a/{}/objects/{oldest}", chain.id));
    assert_eq!(restored(&repository).await, (5, 4));
}

#[tokio::test]
async fn unverified_backup_shows_the_start_of_a_bucket_that_records_none() {
    let mut chain = chain_of(3);
    let repository = in_memory(&chain);
    let id = chain.backup(&repository, "prod").await.unwrap().id;
    let lost = repository.backups().manifest(&id).await.unwrap().segments[0];
    lose_object(&repository, &lost.object.name()).await.unwrap();
    chain.first = 2;
    chain.verified_backup(&repository, "prod").await;
    let problem = Inventory::open(&repository).await.unwrap().problem();
    assert!(problem.unwrap().contains("records 1 to 1"));
}
