//! Pruning deletes an object that no manifest names only if its records are elsewhere.

use crate::{KEEP_ONE, chain::Chain, in_memory, last_copy::keyed_bucket, reader::chain_of};
use cretoai_bucket::{
    commands::{
        delete::delete_backup,
        prune::{Pruned, Tracked, prune_at},
        trash::lose_object,
        verify::verify,
    },
    format::manifest::{Manifest, Object},
    repository::Repository,
};
use cretoai_control::archiver::Cutoff;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;

async fn prune_in_two_days(repository: &Repository) -> Pruned {
    let now = Timestamp::now() + SignedDuration::from_hours(48);
    let pruned = prune_at(repository, KEEP_ONE, None, Tracked::default(), now).await;
    assert_eq!(pruned.failure, None);
    pruned
}

/// Makes a verified backup, and removes its manifest.
async fn lost_backup(chain: &Chain, repository: &Repository) -> Manifest {
    let id = chain.verified_backup(repository, "prod").await;
    let manifest = repository.backups().manifest(&id).await.unwrap();
    delete_backup(repository, &id).await.unwrap();
    manifest
}

async fn assert_objects_remain(repository: &Repository, manifest: &Manifest) {
    for object in manifest.objects() {
        repository.blobs().get(object).await.unwrap();
    }
}

#[tokio::test]
async fn lost_manifest_does_not_cost_the_records_that_the_nodes_have_pruned() {
    let (ring, mut chain) = (keyed_bucket(), Chain::raised());
    let lost = lost_backup(chain.grow(2, 0).grow(2, 0), &ring(&[1])).await;
    chain.grow(2, 0).first = 5;
    chain.verified_backup(&ring(&[1]), "prod").await;
    for keys in [&[1][..], &[2], &[]] {
        let warning = prune_in_two_days(&ring(keys)).await.warning;
        assert_objects_remain(&ring(&[1]), &lost).await;
        assert!(warning.unwrap().starts_with("kept object"), "{keys:?}");
    }
}

#[tokio::test]
async fn lost_manifest_verifies_again_once_it_is_recovered() {
    let (mut chain, repository) = (Chain::new(), in_memory(&Chain::new()));
    let lost = lost_backup(chain.grow(5, 0), &repository).await;
    assert_eq!(prune_in_two_days(&repository).await.objects, 0);
    verify(&repository, &repository.manifests().publish(&lost).await.unwrap(), None).await.unwrap();
}

#[tokio::test]
async fn backup_of_a_lagging_node_does_not_replace_later_records() {
    let (mut chain, repository) = (Chain::raised(), in_memory(&Chain::new()));
    let lagging = chain.grow(2, 0).clone();
    let lost = lost_backup(chain.grow(2, 0), &repository).await;
    lagging.verified_backup(&repository, "prod").await;
    prune_in_two_days(&repository).await;
    assert_objects_remain(&repository, &lost).await;
}

#[tokio::test]
async fn orphans_are_deleted_only_while_their_replacements_are_present() {
    // The chain was pruned before its first backup, and the second backup has another key.
    let (ring, mut chain) = (keyed_bucket(), Chain::raised());
    chain.grow(2, 0).grow(2, 0).first = 3;
    let (lost, repository) = (lost_backup(&chain, &ring(&[1])).await, ring(&[2, 1]));
    let id = chain.grow(2, 0).verified_backup(&repository, "prod").await;
    let current = repository.backups().manifest(&id).await.unwrap();
    let replacement = current.segments[0].object;
    let content = repository.blobs().get(&replacement).await.unwrap();
    lose_object(&repository, &replacement.name()).await.unwrap();
    prune_in_two_days(&repository).await;
    assert_objects_remain(&repository, &lost).await;

    repository.blobs().write(content).await.unwrap();
    assert_eq!(prune_in_two_days(&repository).await.warning, None);
    let left: BTreeSet<String> = repository.blobs().list().await.unwrap().into_keys().collect();
    assert_eq!(left, current.objects().map(Object::name).collect());
}

#[tokio::test]
async fn orphans_expire_only_once_they_have_for_every_owner() {
    let (mut chain, repository) = (chain_of(6), in_memory(&Chain::new()));
    let lost = lost_backup(&chain, &repository).await;
    chain.first = 5;
    for owner in ["alice", "bob"] {
        chain.verified_backup(&repository, owner).await;
    }
    for (owner, sequence, is_kept) in [("alice", 4, true), ("bob", 2, true), ("bob", 4, false)] {
        let cutoff = Cutoff {
            chain_id: chain.id.to_string(),
            cluster: owner.into(),
            sequence,
            chain_hash: lost.segments[sequence as usize - 1].chain_hash.to_string(),
            before_ms: 0,
            max_age_seconds: 1,
        };
        repository.cutoffs().store(&cutoff, Vec::new()).await.unwrap();
        prune_in_two_days(&repository).await;
        let third = repository.blobs().get(&lost.segments[2].object).await;
        assert_eq!(third.is_ok(), is_kept, "after the cutoff of {owner} at {sequence}");
    }
}
