//! Backups at protocol 2: segment blocks, and a start after the first record.

use crate::{KEEP_ONE, chain::Chain, ids, in_memory};
use cretoai_bucket::{
    BackupError,
    commands::{
        file,
        prune::prune,
        restore::restore,
        trash::lose_object,
        verify::{verify, verify_with},
    },
    format::{manifest::Manifest, point::Point},
    listing::Paging,
    replay::{
        reread::Reread,
        timeline::{Retained, TimelineView},
    },
};
use jiff::SignedDuration;
use serde_json::Value;

/// A chain at protocol 2 whose backup has `count` segments of two records.
fn raised(count: usize) -> Chain {
    let mut chain = Chain::raised();
    for _ in 0..count {
        chain.grow(2, 0);
    }
    chain
}

#[tokio::test]
async fn manifest_at_protocol_1_has_only_the_fields_of_version_1() {
    let mut chain = Chain::new();
    let repository = in_memory(&chain);
    let id = chain.grow(3, 0).verified_backup(&repository, "prod").await;
    let encoded = repository.backups().manifest(&id).await.unwrap().encode();
    let manifest: Value = serde_json::from_slice(&encoded).unwrap();
    let keys = |object: &Value| {
        let mut keys: Vec<_> = object.as_object().unwrap().keys().cloned().collect();
        keys.sort();
        keys.join(" ")
    };
    let expected = "chainHash chainId cluster lineage madeAt node segments sequence version";
    assert_eq!((keys(&manifest), &manifest["version"]), (expected.to_owned(), &1.into()));
    assert_eq!(keys(&manifest["segments"][0]), "bytes chainHash hash last payloads stored");
}

#[tokio::test]
async fn bucket_of_protocol_1_continues_with_blocks_after_the_raise() {
    let mut chain = Chain::new();
    let repository = in_memory(&chain);
    let old = chain.grow(6, 0).verified_backup(&repository, "prod").await;
    chain.is_raised = true;
    let new = chain.rotate(2).grow(4, 1).verified_backup(&repository, "prod").await;
    let before: Manifest = repository.backups().manifest(&old).await.unwrap();
    let after = repository.backups().manifest(&new).await.unwrap();
    assert_eq!((after.version, &after.segments[..2]), (2, &before.segments[..2]));
    assert!(after.segments[2..].iter().all(|segment| segment.blocks));
    for (point, sequence) in [(None, 12), (Some(Point::Sequence(11)), 8)] {
        let restored = restore(&repository, &new, None, point, Vec::new()).await.unwrap();
        assert_eq!((restored.sequence, restored.payloads), (sequence, sequence));
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup.tar.zst");
    file::export(&repository, &new, &path).await.unwrap();
    assert_eq!(file::verify(&path, chain.id).unwrap().payloads, 12);
    assert_eq!(file::import(&in_memory(&chain), &path).await.unwrap(), new);
    assert_eq!(prune(&repository, KEEP_ONE, Some(&new), &[]).await.backups, [old]);
}

#[tokio::test]
async fn pruned_chain_makes_a_backup_that_displaces_none_with_older_records() {
    let mut chain = raised(2);
    let repository = in_memory(&chain);
    let old = chain.verified_backup(&repository, "prod").await;
    chain.grow(4, 0).grow(2, 0).first = 8;
    let made = chain.backup(&repository, "prod").await.unwrap();
    assert_eq!((made.first, made.payloads), (8, 3));
    assert!(made.warnings[0].contains("starts at sequence 8"), "{made:?}");
    verify(&repository, &made.id, None).await.unwrap();
    chain.grow(2, 0).first = 10;
    let next = chain.verified_backup(&repository, "prod").await;
    let restored = restore(&repository, "latest", None, None, Vec::new()).await.unwrap();
    assert_eq!((restored.sequence, restored.payloads), (12, 5));
    prune(&repository, KEEP_ONE, Some(&next), &[]).await;
    assert_eq!(ids(&repository).await, [old, next]);

    // A node with all records makes the backup whole again.
    chain.first = 1;
    assert_eq!(chain.backup(&repository, "prod").await.unwrap().payloads, 12);
}

#[tokio::test]
async fn pruned_chain_at_protocol_1_is_told_to_raise_the_protocol() {
    let mut chain = Chain::new();
    chain.grow(4, 0).first = 3;
    let error = chain.backup(&in_memory(&chain), "prod").await.unwrap_err();
    assert!(matches!(error, BackupError::Pruned(3)), "{error}");
}

#[tokio::test]
async fn expired_segment_that_no_node_has_is_named_and_the_later_ones_are_kept() {
    let mut chain = raised(5);
    let repository = in_memory(&chain);
    let old = chain.verified_backup(&repository, "prod").await;
    let lost = repository.backups().manifest(&old).await.unwrap().segments[1].object.name();
    lose_object(&repository, &lost).await.unwrap();
    chain.grow(2, 0).first = 9;
    let made = chain.backup(&repository, "prod").await.unwrap();
    assert!(made.warnings[0].contains(&lost), "{made:?}");
    assert_eq!((made.first, verify(&repository, &made.id, None).await.unwrap().payloads), (5, 8));
}

#[tokio::test]
async fn restore_starts_at_the_segments_that_retention_keeps() {
    let chain = raised(6);
    let repository = in_memory(&chain);
    let id = chain.verified_backup(&repository, "prod").await;
    let whole = TimelineView::load(&repository, &id, Paging::Eager).await.unwrap();
    // Record n has the time 1000 + n milliseconds.
    let age = |ms| Retained { max_age: Some(SignedDuration::from_millis(ms)), max_size: None };
    let size = |bytes| Retained { max_age: None, max_size: Some(bytes) };
    let half = whole.manifest.restore_size() * 7 / 12;
    for (retained, first) in
        [(age(5), 7), (age(0), 11), (age(99), 1), (size(half), 7), (size(1), 11)]
    {
        let mut timeline = whole.clone();
        timeline.retain(&repository, retained, 12).await.unwrap();
        assert_eq!(timeline.manifest.first(), first, "{retained:?}");
    }
}

#[tokio::test]
async fn verification_that_hits_its_byte_limit_says_so_until_it_has_caught_up() {
    let mut chain = raised(6);
    let repository = in_memory(&chain);
    chain.verified_backup(&repository, "prod").await;
    // The backups date from about a minute ago, so every object is due.
    let period = SignedDuration::from_secs(30);
    for (limit, is_overdue) in [(Some(0), true), (Some(1), true), (None, false)] {
        let id = chain.grow(2, 0).backup(&repository, "prod").await.unwrap().id;
        let verified =
            verify_with(&repository, &id, None, Reread { period, limit }, None).await.unwrap();
        assert_eq!(verified.reread_overdue.is_some(), is_overdue, "{limit:?}");
    }
}
