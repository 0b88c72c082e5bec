//! A bucket that holds the real chain and a fork signed with old keys.

use crate::{KEEP_ONE, chain::Chain, ids, in_memory};
use cretoai_bucket::{
    BackupError,
    commands::{
        file,
        prune::prune,
        restore::restore,
        verify::{mark_verified, verify},
    },
    replay::forks::resolve,
    repository::Repository,
    trust::Trust,
};

struct Forked {
    repository: Repository,
    real: Chain,
    real_id: String,
    fork: Chain,
    /// Newer than the real backup.
    fork_id: String,
}

/// Both histories share two records. Then `real` and `fork` continue them.
async fn forked(real: fn(&mut Chain) -> &mut Chain, fork: fn(&mut Chain) -> &mut Chain) -> Forked {
    let mut base = Chain::new();
    base.grow(2, 0);
    let (real, fork) = (real(&mut base.clone()).clone(), fork(&mut base).clone());
    let repository = in_memory(&real);
    let real_id = real.verified_backup(&repository, "prod").await;
    let fork_id = fork.backup(&repository, "prod").await.unwrap().id;
    Forked { repository, real, real_id, fork, fork_id }
}

async fn longer_forks() -> [Forked; 4] {
    [
        // The fork continues an epoch that has ended.
        forked(|real| real.rotate(2), |fork| fork.grow(9, 7)).await,
        // It ends the epoch with other validators, and has more epochs.
        forked(|real| real.rotate(2), |fork| fork.rotate(3).rotate(4).grow(3, 7)).await,
        // It announces the real validators after other records, and ends their epoch with their
        // key.
        forked(|real| real.rotate(2), |fork| fork.grow(1, 7).rotate(2).grow(3, 7)).await,
        // The real backup is from before the epoch ended.
        forked(|real| real.grow(1, 0), |fork| fork.grow(9, 7)).await,
    ]
}

#[tokio::test]
async fn longer_fork_is_neither_verified_nor_restored() {
    for Forked { repository, real_id, fork_id, .. } in longer_forks().await {
        let error = verify(&repository, &fork_id, None).await.unwrap_err();
        assert!(matches!(&error, BackupError::Conflict { other, .. } if *other == real_id));
        let error = restore(&repository, &fork_id, None, None, Vec::new()).await.unwrap_err();
        assert!(matches!(error, BackupError::Conflict { .. }), "{error}");
        assert_eq!(resolve(&repository, "latest").await.unwrap(), real_id);
    }
}

#[tokio::test]
async fn fork_of_the_same_length_is_not_verified() {
    let same = forked(|real| real.grow(2, 0), |fork| fork.grow(2, 7)).await;
    let error = verify(&same.repository, &same.fork_id, None).await.unwrap_err();
    assert!(matches!(error, BackupError::Conflict { other, .. } if other == same.real_id));
}

#[tokio::test]
async fn fork_marked_verified_by_an_older_release_prunes_nothing() {
    for Forked { repository, fork_id, .. } in longer_forks().await {
        mark_verified(&repository, &fork_id).await.unwrap();
        for verified in [Some(fork_id.as_str()), None] {
            let pruned = prune(&repository, KEEP_ONE, verified, &[]).await;
            assert!(pruned.failure.unwrap().contains("conflict"));
            assert_eq!(ids(&repository).await.len(), 2);
        }
    }
}

#[tokio::test]
async fn fork_does_not_displace_a_real_backup_that_was_never_verified() {
    let mut real = Chain::new();
    let mut fork = real.grow(2, 0).clone();
    let repository = in_memory(&real);
    let real_id = real.grow(1, 0).backup(&repository, "prod").await.unwrap().id;
    let fork_id = fork.grow(9, 7).verified_backup(&repository, "prod").await;
    let pruned = prune(&repository, KEEP_ONE, Some(&fork_id), &[]).await;
    assert!(pruned.failure.unwrap().contains(&real_id));
    assert_eq!(ids(&repository).await, [real_id, fork_id]);
}

#[tokio::test]
async fn pin_selects_the_real_chain() {
    let Forked { repository, real, real_id, fork, fork_id } =
        forked(|real| real.rotate(2), |fork| fork.grow(9, 7)).await;
    mark_verified(&repository, &fork_id).await.unwrap();
    let error = verify(&repository, &real_id, None).await.unwrap_err();
    assert!(matches!(error, BackupError::Conflict { .. }), "{error}");
    let pinned = repository.with_trust(Trust { pin: Some(real.pin()), confirmed: None });
    verify(&pinned, &real_id, None).await.unwrap();
    assert_eq!(resolve(&pinned, "latest").await.unwrap(), real_id);
    let directory = tempfile::tempdir().unwrap();
    for (id, is_real) in [(&real_id, true), (&fork_id, false)] {
        let path = directory.path().join(format!("{id}.tar.zst"));
        file::export(&pinned.clone().with_trust(Trust::default()), id, &path).await.unwrap();
        assert_eq!(file::verify_pinned(&path, real.id, Some(real.pin())).is_ok(), is_real);
    }
    let signed_by = real.backup(&pinned, "prod").await.unwrap().signed_by;
    assert_eq!(signed_by, Some(real.pin().to_string()));
    let mut other_validators = fork.clone();
    other_validators.rotate(3);
    for error in [
        verify(&pinned, &fork_id, None).await.unwrap_err(),
        restore(&pinned, &fork_id, Some(fork.hash), None, Vec::new()).await.unwrap_err(),
        fork.backup(&pinned, "prod").await.unwrap_err(),
        other_validators.backup(&pinned, "prod").await.unwrap_err(),
    ] {
        assert!(matches!(error, BackupError::Pin { .. }), "{error}");
    }
}

#[tokio::test]
async fn confirmed_backup_prunes_its_own_history_and_keeps_the_fork() {
    for Forked { repository, mut real, real_id, fork_id, .. } in longer_forks().await {
        mark_verified(&repository, &fork_id).await.unwrap();
        restore(&repository, &real_id, Some(real.hash), None, Vec::new()).await.unwrap();
        let trust = Trust { pin: None, confirmed: Some(real.grow(20, 0).hash) };
        let confirmed = repository.with_trust(trust);
        let next = real.verified_backup(&confirmed, "prod").await;
        assert_eq!(resolve(&confirmed, "latest").await.unwrap(), next);
        let pruned = prune(&confirmed, KEEP_ONE, Some(&next), &[]).await;
        assert_eq!((pruned.backups, pruned.failure), (vec![real_id], None));
        assert!(pruned.warning.unwrap().contains(&fork_id));
    }
}

#[tokio::test]
async fn node_that_pruned_continues_the_real_backup_and_not_a_longer_fork() {
    let Forked { repository, mut real, fork_id, .. } =
        forked(|real| real.rotate(2), |fork| fork.grow(9, 7)).await;
    mark_verified(&repository, &fork_id).await.unwrap();
    real.grow(20, 0).first = 5;
    let confirmed = repository.with_trust(Trust { pin: None, confirmed: Some(real.hash) });
    real.verified_backup(&confirmed, "prod").await;
}

#[tokio::test]
async fn backups_of_one_history_do_not_conflict_across_epochs() {
    let mut chain = Chain::new();
    let repository = in_memory(&chain);
    let first = chain.grow(3, 0).verified_backup(&repository, "prod").await;
    let lagging = chain.rotate(2).clone();
    let longest = chain.rotate(3).verified_backup(&repository, "prod").await;
    let newest = lagging.verified_backup(&repository, "prod").await;
    verify(&repository, &first, None).await.unwrap();
    let pruned = prune(&repository, KEEP_ONE, None, &[]).await;
    assert_eq!((pruned.failure, pruned.warning), (None, None));
    assert_eq!(resolve(&repository, "latest").await.unwrap(), longest);
    assert_eq!(ids(&repository).await, [longest, newest]);
}

/// Returns a restored chain without a record of its own, and the bucket with its first backup. The
/// old records fill an object of their own, which no later backup rewrites.
async fn idle_after_a_restore() -> (Chain, Repository, String) {
    let chain = Chain::raised().grow(2, 0).restored();
    let repository = in_memory(&chain);
    let id = chain.verified_backup(&repository, "prod").await;
    (chain, repository, id)
}

#[tokio::test]
async fn backup_at_the_start_of_a_restored_chain_is_no_fork_of_later_ones() {
    let (mut chain, repository, first) = idle_after_a_restore().await;
    let later = chain.grow(2, 1).backup(&repository, "prod").await.unwrap().id;
    let first = repository.backups().manifest(&first).await.unwrap();
    assert_eq!(repository.backups().manifest(&later).await.unwrap().segments[0], first.segments[0]);

    verify(&repository, &later, None).await.unwrap();
    let pruned = prune(&repository, KEEP_ONE, Some(&later), &[]).await;
    assert_eq!(pruned.failure, None);
    assert_eq!(ids(&repository).await, [later.as_str()]);
    restore(&repository, &later, None, None, Vec::new()).await.unwrap();
}

#[tokio::test]
async fn backup_of_an_idle_restored_chain_keeps_the_records_that_its_node_has_pruned() {
    let (mut chain, repository, first) = idle_after_a_restore().await;
    chain.first = repository.backups().manifest(&first).await.unwrap().sequence + 1;
    let second = chain.backup(&repository, "prod").await.unwrap();
    assert_eq!(second.first, 1);
    verify(&repository, &second.id, None).await.unwrap();
}
