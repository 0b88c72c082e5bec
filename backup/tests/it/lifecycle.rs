//! Buckets that expire, archive or lock objects, and the cost of verifying an old chain.

use crate::{bucket, chain::Chain, mock::Mock};
use cretoai_bucket::{
    BackupError,
    commands::{
        delete::delete_backup,
        trash::lose_object,
        verify::{mark_verified, verify, verify_with, verify_within},
    },
    inventory::Inventory,
    replay::reread::Reread,
    repository::Repository,
};
use cretoai_trash::EmptyNow;
use jiff::SignedDuration;

/// So long that no object is due for re-reading.
const NEVER: SignedDuration = SignedDuration::from_secs(1 << 50);

/// A chain with a verified backup, and the name of that backup's first segment.
async fn backed_up(records: u64) -> (Mock, Chain, Repository, String) {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let id = chain.grow(records, 0).verified_backup(&repository, "prod").await;
    let first = repository.backups().manifest(&id).await.unwrap().segments[0].object.name();
    (mock, chain, repository, first)
}

#[tokio::test]
async fn expired_segment_is_named_and_uploaded_again() {
    let (_mock, chain, repository, first) = backed_up(6).await;
    lose_object(&repository, &first).await.unwrap();
    let made = chain.backup(&repository, "prod").await.unwrap();
    assert!(made.warnings[0].contains(&first), "{made:?}");
    verify(&repository, &made.id, None).await.unwrap();
    assert_eq!(chain.backup(&repository, "prod").await.unwrap().warnings, [""; 0]);
}

#[tokio::test]
async fn expired_segment_that_the_node_pruned_is_named_in_the_error() {
    let (_mock, mut chain, repository, first) = backed_up(6).await;
    lose_object(&repository, &first).await.unwrap();
    chain.first = 5;
    let error = chain.backup(&repository, "prod").await.unwrap_err();
    assert!(matches!(&error, BackupError::Irreplaceable(why) if why.contains(&first)), "{error}");
}

#[tokio::test]
async fn archived_objects_fail_verification_and_are_uploaded_again() {
    let (mock, chain, repository, first) = backed_up(6).await;
    let old = repository.backups().list().await.unwrap().remove(0).id;
    let keys = mock.state().objects.keys().cloned().collect::<Vec<_>>();
    mock.state().archived.extend(keys.into_iter().filter(|key| key.contains("/objects/")));
    let error = verify(&repository, &old, None).await.unwrap_err();
    assert!(matches!(error, BackupError::Archived(_)), "{error}");
    assert!(!repository.backups().list().await.unwrap()[0].verified);
    let made = chain.backup(&repository, "prod").await.unwrap();
    assert!(made.warnings[0].contains(&first), "{made:?}");
    verify(&repository, &made.id, None).await.unwrap();
}

#[tokio::test]
async fn restored_object_closes_its_hole_in_a_bucket_that_refuses_deletes() {
    let (mock, chain, repository, first) = backed_up(6).await;
    mock.state().refuses_deletes = true;
    mock.state().archived.insert(format!("some/team a/{}/objects/{first}", chain.id));
    let inventory = Inventory::open(&repository).await.unwrap();
    inventory.replay_all().await.unwrap();
    assert_eq!(Inventory::open(&repository).await.unwrap().holes().len(), 1);
    mock.state().archived.clear();
    Inventory::open(&repository).await.unwrap().maintain().await.unwrap();
    assert_eq!(Inventory::open(&repository).await.unwrap().holes(), []);
}

#[tokio::test]
async fn server_that_requires_checksums_and_hides_missing_objects_takes_backups() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    mock.state().requires_md5 = true;
    mock.state().hides_missing = true;
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let id = chain.grow(3, 0).backup(&repository, "prod").await.unwrap().id;
    assert_eq!(verify(&repository, &id, None).await.unwrap().payloads, 3);
}

#[tokio::test]
async fn lock_that_cannot_be_extended_is_a_warning() {
    let (mock, chain, repository, _) = backed_up(3).await;
    mock.state().locks_manifests = true;
    let made = chain.backup(&repository, "prod").await.unwrap();
    assert!(made.warnings[0].contains("s3:PutObjectRetention"), "{made:?}");
}

#[tokio::test]
async fn lock_is_extended_after_four_slow_downs_for_each_object() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let bucket = cretoai_bucket::backend::bucket::Bucket {
        retry: cretoai_bucket::backend::bucket::RETRY,
        ..crate::bucket("chains", &mock.url)
    };
    mock.state().locks_manifests = true;
    // The backup has one segment and its certificates.
    mock.state().slow_locks = Some(2 * 4);
    let repository = bucket.repository(chain.id).unwrap();
    let made = chain.grow(1, 0).backup(&repository, "prod").await.unwrap();
    assert_eq!((made.warnings, mock.state().slow_locks), (Vec::new(), Some(0)));
}

#[tokio::test]
async fn incremental_verification_reads_the_same_for_a_short_and_a_long_chain() {
    let mut reads = Vec::new();
    for records in [4, 60] {
        let (mock, mut chain, repository, _) = backed_up(records).await;
        let id = chain.grow(4, 0).backup(&repository, "prod").await.unwrap().id;
        mock.state().object_reads = 0;
        let verified = verify_within(&repository, &id, None, NEVER).await.unwrap();
        reads.push(mock.state().object_reads);
        assert_eq!(verified, verify(&repository, &id, None).await.unwrap());
    }
    assert_eq!(reads, [6, 6], "certificates four times, and the two new segments");
}

#[tokio::test]
async fn backup_reads_verified_segments_back_only_after_a_verification_found_damage() {
    let mut reads = Vec::new();
    for records in [6, 24] {
        let (mock, mut chain, repository, first) = backed_up(records).await;
        // This one is never verified.
        chain.grow(6, 0).backup(&repository, "prod").await.unwrap();
        mock.state().object_reads = 0;
        let id = chain.backup(&repository, "prod").await.unwrap().id;
        reads.push(mock.state().object_reads);

        let key = format!("some/team a/{}/objects/{first}", chain.id);
        mock.state().objects.insert(key, vec![0; 8].into());
        verify(&repository, &id, None).await.unwrap_err();
        let made = chain.backup(&repository, "prod").await.unwrap();
        assert!(made.warnings[0].contains(&first), "{made:?}");
        verify(&repository, &made.id, None).await.unwrap();

        delete_backup(&repository, &id).await.unwrap();
        cretoai_bucket::commands::trash::empty_trash(
            &repository.emptying_now(EmptyNow::from_command_line()),
            Default::default(),
        )
        .await
        .unwrap();
        assert!(mock.state().objects.keys().all(|key| !key.contains(&id)));
    }
    assert_eq!(reads[0], reads[1]);
}

#[tokio::test]
async fn incremental_verification_finds_missing_at_once_and_damaged_within_the_period() {
    let (mock, mut chain, repository, first) = backed_up(8).await;
    let id = chain.grow(2, 0).backup(&repository, "prod").await.unwrap().id;
    let key = format!("some/team a/{}/objects/{first}", chain.id);
    let size = mock.state().objects.remove(&key).unwrap().len();
    let error = verify_within(&repository, &id, None, NEVER).await.unwrap_err();
    assert!(matches!(error, BackupError::Missing(_)), "{error}");
    mock.state().objects.insert(key, vec![0; size].into());
    // The backups date from about a minute ago.
    let elapsed = SignedDuration::from_secs(30);
    let error = verify_within(&repository, &id, None, elapsed).await.unwrap_err();
    assert!(matches!(error, BackupError::Damaged { .. }), "{error}");
}

#[tokio::test]
async fn forged_backup_that_the_bucket_calls_verified_is_no_base_for_a_verification() {
    let (_mock, mut chain, repository, _) = backed_up(8).await;
    let trusted = repository.backups().list().await.unwrap().remove(0).id;
    let mut forged = repository.backups().manifest(&trusted).await.unwrap();
    forged.segments[0].object = repository.blobs().write("no records".into()).await.unwrap().0;
    forged.made_at += SignedDuration::from_millis(1);
    mark_verified(&repository, &repository.manifests().publish(&forged).await.unwrap())
        .await
        .unwrap();
    let id = chain.grow(2, 0).backup(&repository, "prod").await.unwrap().id;
    let reread = Reread { period: NEVER, limit: None };
    for base in [&trusted, "none"] {
        let error = verify_with(&repository, &id, None, reread, Some(base)).await.unwrap_err();
        assert!(error.to_string().contains(&forged.segments[0].object.name()), "{error}");
    }
}

#[tokio::test]
async fn store_that_forbids_overwrites_takes_backups_of_an_idle_chain() {
    for refusal in [(409, "BlobImmutableDueToPolicy"), (403, "RetentionPolicyNotMet")] {
        let (mock, chain, repository, _) = backed_up(3).await;
        mock.state().immutable = Some(refusal);
        let id = chain.verified_backup(&repository, "prod").await;
        assert_eq!(verify(&repository, &id, None).await.unwrap().payloads, 3);
    }
}
