//! The functions of earlier releases, as views of a [`Family`]. No program of this one calls them.

use super::{Descent, Family, Fork, Successor, family::BackedUp};
use crate::{BackupError, repository::Repository};
use cretoai_archive_rules::descent::Relation;
use cretoai_types::Hash;
use jiff::Timestamp;

/// The chains that a restore of one chain would leave out, each kind oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaterChains {
    /// Those whose geneses show that they continue it. One with another cluster name is a copy, and
    /// counts only if it has a newer backup.
    pub successors: Vec<Successor>,
    /// Those of the same cluster name with newer backups, whose geneses show that they do not.
    pub unrelated: Vec<Hash>,
    /// Those of the same cluster name that may continue it, but whose geneses are lost or need
    /// another key.
    pub unreadable: Vec<Hash>,
    /// The chains that it continues. One that has returned and made a backup is also `unrelated`.
    pub ancestors: Vec<Hash>,
    /// Set if it forms a fork with its successors of the same cluster name, or those do.
    pub fork: Option<Fork>,
}

/// Describes the newest backup of `cluster` in `repositories` that counts, and was made after
/// `restored_at`. The bucket is not trusted, so a person can overrule this.
///
/// # Errors
/// [`BackupError::Bucket`].
#[deprecated(note = "it reads all chains again; use `Family`")]
pub async fn newer_backup(
    repositories: &[Repository],
    cluster: &str,
    restored_at: Timestamp,
) -> Result<Option<String>, BackupError> {
    let mut newer = Vec::new();
    for repository in repositories {
        let chain = BackedUp::read(repository.chain_id()?, repository).await?;
        newer.extend(chain.and_then(|mut chain| chain.newest.remove(cluster)));
    }
    let newest = newer.into_iter().max().filter(|backup| backup.made_at > restored_at);
    Ok(newest.map(|backup| backup.to_string()))
}

/// See [`Family::descend`].
///
/// # Errors
/// [`BackupError::Bucket`].
#[deprecated(note = "it reads all chains again; use `Family`")]
pub async fn descend(repositories: &[(Hash, Repository)]) -> Result<Option<Descent>, BackupError> {
    let chain_ids = Vec::from_iter(repositories.iter().map(|(chain_id, _)| *chain_id));
    Family::read(repositories).await?.descend(&chain_ids).await
}

/// See [`Family::ancestors`].
///
/// # Errors
/// [`BackupError::Bucket`].
#[deprecated(note = "it reads all chains again; use `Family`")]
pub async fn ancestors(repositories: &[(Hash, Repository)]) -> Result<Vec<Hash>, BackupError> {
    Ok(Family::read(repositories).await?.ancestors())
}

/// See [`Family::successors`].
///
/// # Errors
/// [`BackupError::Bucket`].
#[deprecated(note = "it reads all chains again; use `Family`")]
pub async fn successors(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<Vec<Successor>, BackupError> {
    Ok(Family::read(repositories).await?.successors(chain))
}

/// Groups the chains among `repositories` by their relation to `chain`.
///
/// # Errors
/// [`BackupError::Bucket`].
#[deprecated(note = "it reads all chains again; use `Family`")]
pub async fn later_chains(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<LaterChains, BackupError> {
    let family = Family::read(repositories).await?;
    let fork = family.descend_with(chain, Relation::Successor).await?.and_then(|it| it.fork);
    let restores = family.chains.get(&chain).into_iter().flat_map(BackedUp::restores);
    let ancestors = restores.map(|restore| restore.parent).collect();
    let (mut unrelated, mut unreadable) = (Vec::new(), Vec::new());
    for other in family.relations(chain) {
        if other.relation == Relation::Unreadable {
            unreadable.push(other.id);
        } else if other.is_namesake && other.is_newer && !other.continues_ledger() {
            unrelated.push(other.id);
        }
    }
    Ok(LaterChains { successors: family.successors(chain), unrelated, unreadable, ancestors, fork })
}
