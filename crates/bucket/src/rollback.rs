//! Detects a restore that rolls a cluster back, such as one from a manifest left in Git.

use crate::{BackupError, manifest::owner, repository::Repository, verify::lineage};
use cretoai_types::Hash;
use jiff::Timestamp;

/// Describes the newest verified backup of `cluster` in `repositories` that was made after
/// `restored_at`. The bucket is not trusted, so a person can overrule this.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn newer_backup(
    repositories: &[Repository],
    cluster: &str,
    restored_at: Timestamp,
) -> Result<Option<String>, BackupError> {
    let mut newer = Vec::new();
    for repository in repositories {
        for backup in repository.backups().await?.into_iter().filter(|backup| backup.verified) {
            let Ok(summary) = backup.manifest else { continue };
            if owner(&summary.cluster) == cluster && summary.made_at > restored_at {
                newer.push((summary.made_at, summary.sequence, backup.id, repository.location()));
            }
        }
    }
    Ok(newer.into_iter().max().map(|(time, sequence, id, location)| {
        format!("backup {id} in {location}, made at {time}, up to sequence {sequence}")
    }))
}

/// A chain whose backups are newer than those of the chain that it was restored from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its ID.
    pub chain_id: Hash,
    /// Its cluster, as `NAMESPACE/NAME`.
    pub cluster: String,
    /// Whether a holder of the backup key wrote its genesis. Anybody who can write to the bucket
    /// can add an unencrypted successor.
    pub is_authentic: bool,
}

/// The successors of `chain` among `repositories`, by the time of their newest backup. A chain that
/// cannot be read counts if it has the same cluster name.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn successors(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<Vec<Successor>, BackupError> {
    let mut newest = Vec::new();
    for (chain_id, repository) in repositories {
        let mut verified = repository.backups().await?.into_iter().rev().filter(|it| it.verified);
        newest.extend(
            verified.find_map(|it| Some((it.id, it.manifest.ok()?, *chain_id, repository))),
        );
    }
    newest.sort_by_key(|(_, summary, ..)| summary.made_at);
    let own = newest.iter().find(|it| it.2 == chain).map(|it| &it.1);
    let mut found = Vec::new();
    for (id, summary, chain_id, repository) in &newest {
        if own.is_some_and(|own| summary.made_at <= own.made_at) {
            continue;
        }
        let (chain_id, cluster) = (*chain_id, owner(&summary.cluster).to_owned());
        let (follows, is_authentic) =
            match lineage(repository, id, &repository.manifest(id).await?).await {
                Ok(lineage) => {
                    let ids: Vec<Hash> =
                        lineage.0.iter().map(|it| it.genesis.genesis.chain_id()).collect();
                    (ids.contains(&chain), summary.key.is_some() && ids.last() == Some(&chain_id))
                }
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                    (own.is_some_and(|own| owner(&own.cluster) == cluster), false)
                }
                Err(error) => return Err(error),
            };
        found.extend(follows.then_some(Successor { chain_id, cluster, is_authentic }));
    }
    Ok(found)
}
