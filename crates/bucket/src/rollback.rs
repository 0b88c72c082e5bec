//! Detects a restore that rolls a cluster back, such as one from a manifest left in Git.

use crate::{
    BackupError,
    manifest::owner,
    repository::{Paging, Repository},
    verify::lineage,
};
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
        for backup in repository
            .backups_with(Paging::Lazy)
            .await?
            .into_iter()
            .filter(|backup| backup.verified)
        {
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

/// The chains whose newest verified backup is newer than that of one chain, each kind oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaterChains {
    /// Those whose geneses show that they continue it.
    pub successors: Vec<Successor>,
    /// Those of the same cluster name whose geneses show that they do not.
    pub unrelated: Vec<Hash>,
    /// Those of the same cluster name whose geneses are lost, or need another key.
    pub unreadable: Vec<Hash>,
}

/// The chains among `repositories` whose geneses show that they continue `chain`, by the time of
/// their newest backup.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn successors(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<Vec<Successor>, BackupError> {
    Ok(later_chains(repositories, chain).await?.successors)
}

/// Classifies the chains among `repositories` that have newer backups than `chain`.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn later_chains(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<LaterChains, BackupError> {
    let mut newest = Vec::new();
    for (chain_id, repository) in repositories {
        let mut verified =
            repository.backups_with(Paging::Lazy).await?.into_iter().rev().filter(|it| it.verified);
        newest.extend(
            verified.find_map(|it| Some((it.id, it.manifest.ok()?, *chain_id, repository))),
        );
    }
    newest.sort_by_key(|(_, summary, ..)| summary.made_at);
    let own = newest.iter().find(|it| it.2 == chain).map(|it| &it.1);
    let mut later = LaterChains::default();
    for (id, summary, chain_id, repository) in &newest {
        if own.is_some_and(|own| summary.made_at <= own.made_at) {
            continue;
        }
        let (chain_id, cluster) = (*chain_id, owner(&summary.cluster).to_owned());
        let namesake = own.filter(|own| owner(&own.cluster) == cluster).map(|_| chain_id);
        let manifest = repository.manifest_with(id, Paging::Lazy).await?;
        let ids: Vec<Hash> = match lineage(repository, id, &manifest).await {
            Ok(lineage) => lineage.0.iter().map(|part| part.genesis.genesis.chain_id()).collect(),
            Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                later.unreadable.extend(namesake);
                continue;
            }
            Err(error) => return Err(error),
        };
        if ids.contains(&chain) {
            let is_authentic = summary.key.is_some() && ids.last() == Some(&chain_id);
            later.successors.push(Successor { chain_id, cluster, is_authentic });
        } else {
            later.unrelated.extend(namesake);
        }
    }
    Ok(later)
}
