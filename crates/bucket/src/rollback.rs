//! Detects a restore that rolls a cluster back, such as one from a manifest left in Git.
//!
//! The geneses decide which chain continues which, by the rules of
//! [`cretoai_archive_rules::descent`].

mod relatives;

pub use relatives::Relatives;

use crate::{
    BackupError,
    history::LATEST,
    increment::IncrementName,
    manifest::{Summary, owner},
    repository::{INCREMENTS, Paging, Repository},
    timeline::TimelineView,
    verify::decode_lineage,
};
use cretoai_archive_rules::{
    descent::{self, Restore},
    map::tail::reach,
};
use cretoai_types::Hash;
use jiff::Timestamp;
use std::{fmt, ops::RangeInclusive};

/// Describes the newest backup of `cluster` in `repositories` that counts, and was made after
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
        let backups = repository.backups_with(Paging::Lazy).await?;
        for (backup, _) in repository.counted(&backups).await? {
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

/// Returns the sequence up to which increments continue `backup` without a gap, and the time at
/// which that record was archived. It judges by a listing, and so needs no key.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn archived_end(
    repository: &Repository,
    backup: &Summary,
) -> Result<(u64, Timestamp), BackupError> {
    let listed = repository.list(INCREMENTS).await?.into_iter().filter_map(|(name, found)| {
        let name = IncrementName::parse(&name, found.size)?;
        let time = Timestamp::from_millisecond(found.last_modified.timestamp_millis()).ok()?;
        Some((name.first, name.last, time))
    });
    let mut increments = Vec::from_iter(listed);
    increments.sort_unstable();
    let end = reach(backup.sequence, increments.iter().map(|(first, last, _)| *first..=*last));
    let newest = increments.iter().find(|(_, last, _)| *last == end && end > backup.sequence);
    Ok((end, newest.map_or(backup.made_at, |(.., time)| *time)))
}

/// A chain that continues another one.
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

/// The end of a chain in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChainEnd {
    /// The chain.
    pub chain_id: Hash,
    /// Its last sequence.
    pub sequence: u64,
    /// The time of that record. If it cannot be read, this is the time of its backup.
    pub time: Timestamp,
}

/// Chains of one cluster that have each gone on by themselves, so that a person has to choose.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    /// The end of each.
    pub ends: Vec<ChainEnd>,
}

impl Fork {
    /// Whether `chain` is one of them.
    #[must_use]
    pub fn involves(&self, chain: Hash) -> bool {
        self.ends.iter().any(|end| end.chain_id == chain)
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends = self.ends.iter().map(|ChainEnd { chain_id, sequence, time }| {
            format!("chain {chain_id} ends with record {sequence} of {time}")
        });
        write!(f, "the ledger has forked: {}", Vec::from_iter(ends).join(", and "))
    }
}

/// The records of an ancestor after the point from which it was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Abandoned {
    /// The ancestor.
    pub chain_id: Hash,
    /// Its records that the restored chain lacks.
    pub records: RangeInclusive<u64>,
}

impl fmt::Display for Abandoned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (chain_id, first, last) = (self.chain_id, self.records.start(), self.records.end());
        write!(
            f,
            "records {first} to {last} of chain {chain_id} are left out; they stay in the bucket"
        )
    }
}

/// The chain that continues a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Descent {
    /// A chain that no other one continues. With a fork, it is only one of the choices.
    pub newest: Hash,
    /// What it leaves out of its ancestors.
    pub abandoned: Vec<Abandoned>,
    /// Set if other chains compete with it.
    pub fork: Option<Fork>,
}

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

/// A chain, as its newest verified backup shows it.
struct BackedUp<'a> {
    chain_id: Hash,
    repository: &'a Repository,
    summary: Summary,
    /// `None` if its certificates are lost, or need another key.
    origins: Option<Origins>,
}

/// What the geneses of a chain and its ancestors say.
struct Origins {
    restores: Vec<Restore<Hash>>,
    /// The start of the chain, in Unix milliseconds.
    created_ms: u64,
    /// The name in its genesis.
    name: String,
    /// Whether they were encrypted, and the last genesis is that of the directory's chain.
    is_authentic: bool,
    /// Whether the ID of the directory's chain commits to all of them, so that no other backup of
    /// it can name other ancestors.
    is_complete: bool,
}

impl<'a> BackedUp<'a> {
    async fn read(chain_id: Hash, repository: &'a Repository) -> Result<Option<Self>, BackupError> {
        let backups = repository.backups_with(Paging::Lazy).await?;
        let mut counted = repository.counted(&backups).await?;
        counted.sort_by(|(one, _), (other, _)| other.id.cmp(&one.id));
        let mut newest = None;
        for (backup, _) in counted {
            let Ok(summary) = backup.manifest else { continue };
            let chain = newest.get_or_insert(Self { chain_id, repository, summary, origins: None });
            chain.origins = Box::pin(Origins::read(chain_id, repository, &backup.id)).await?;
            if chain.origins.is_some() {
                break;
            }
        }
        if newest.is_none() {
            repository.check_none_failing(&backups).await?;
        }
        Ok(newest)
    }

    fn cluster(&self) -> &str {
        owner(&self.summary.cluster)
    }

    fn restores(&self) -> &[Restore<Hash>] {
        self.origins.as_ref().map_or(&[], |origins| &origins.restores)
    }

    fn continues(&self, ancestor: Hash) -> bool {
        self.restores().iter().any(|restore| restore.parent == ancestor)
    }

    /// Reads its last record, which may be in an increment.
    async fn end(&self) -> Result<ChainEnd, BackupError> {
        let (chain_id, repository) = (self.chain_id, self.repository);
        let mut end =
            ChainEnd { chain_id, sequence: self.summary.sequence, time: self.summary.made_at };
        let read = async {
            let timeline =
                TimelineView::load_with(repository, LATEST, 0, true, Paging::Lazy).await?;
            (end.sequence, end.time) = (timeline.manifest.sequence, timeline.manifest.made_at);
            end.time = timeline.end_time(repository).await?;
            Ok::<_, BackupError>(())
        };
        match Box::pin(read).await {
            Err(error) if error.is_outage() => return Err(error),
            // No record is later than its backup, so this errs towards a fork.
            Err(error) => tracing::warn!(%error, %chain_id, "dating a chain's end by its backup"),
            Ok(()) => {}
        }
        Ok(end)
    }
}

impl Origins {
    async fn read(
        chain_id: Hash,
        repository: &Repository,
        id: &str,
    ) -> Result<Option<Self>, BackupError> {
        let read = async {
            let manifest = repository.view_with(id, Paging::Lazy).await?;
            // The manifest of another chain may be forged, so a failed read marks nothing.
            let encoded = repository.get_unmarked(&manifest.lineage).await?;
            let lineage = decode_lineage(id, &manifest.lineage, &encoded)?;
            Ok::<_, BackupError>((lineage, manifest.lineage.key.is_some()))
        };
        let (lineage, is_encrypted) = match read.await {
            Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                return Ok(None);
            }
            lineage => lineage?,
        };
        let geneses = lineage.0.iter().map(|chain| &chain.genesis.genesis);
        let restores = geneses.clone().filter_map(|genesis| {
            let origin = genesis.origin.as_ref()?;
            Some(Restore {
                parent: origin.chain_id,
                sequence: origin.sequence().0,
                time_ms: genesis.created_ms,
            })
        });
        let parents = geneses.clone().map(|genesis| Some(genesis.origin.as_ref()?.chain_id));
        let ids = geneses.clone().map(|genesis| Some(genesis.chain_id()));
        let is_complete = parents.chain([Some(chain_id)]).eq([None].into_iter().chain(ids));
        Ok(geneses.clone().next_back().map(|own| Self {
            is_complete,
            restores: restores.collect(),
            created_ms: own.created_ms,
            name: own.chain_name.clone(),
            is_authentic: is_encrypted && own.chain_id() == chain_id,
        }))
    }
}

/// Reads the chains that have a backup. Each follows its ancestors, and otherwise the chains with
/// older backups.
async fn backed_up(repositories: &[(Hash, Repository)]) -> Result<Vec<BackedUp<'_>>, BackupError> {
    let mut chains = Vec::new();
    for (chain_id, repository) in repositories {
        chains.extend(BackedUp::read(*chain_id, repository).await?);
    }
    chains.sort_by_key(|chain| (chain.restores().len(), chain.summary.made_at));
    Ok(chains)
}

async fn descent_of(chains: Vec<&BackedUp<'_>>) -> Result<Option<Descent>, BackupError> {
    if let [only] = chains[..] {
        return Ok(Some(Descent { newest: only.chain_id, abandoned: Vec::new(), fork: None }));
    }
    let (mut facts, mut ends) = (Vec::new(), Vec::new());
    for chain in chains {
        let end = chain.end().await?;
        facts.push(descent::Chain {
            id: chain.chain_id,
            restores: chain.restores().to_vec(),
            sequence: end.sequence,
            time_ms: end.time.as_millisecond().max(0).unsigned_abs(),
        });
        ends.push(end);
    }
    let Some(decided) = descent::decide(&facts) else { return Ok(None) };
    let newest = decided.newest.id;
    ends.retain(|end| {
        end.chain_id == newest || decided.rivals.iter().any(|rival| rival.id == end.chain_id)
    });
    let abandoned =
        decided.abandoned.into_iter().map(|(chain_id, records)| Abandoned { chain_id, records });
    Ok(Some(Descent {
        newest,
        abandoned: abandoned.collect(),
        fork: (ends.len() > 1).then_some(Fork { ends }),
    }))
}

/// Decides which of these chains of one cluster continues its ledger. Returns `None` if none of
/// them has a backup.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn descend(repositories: &[(Hash, Repository)]) -> Result<Option<Descent>, BackupError> {
    let chains = backed_up(repositories).await?;
    descent_of(chains.iter().collect()).await
}

/// Returns the chains that any of these continues, as far as the key ring reads their geneses.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn ancestors(repositories: &[(Hash, Repository)]) -> Result<Vec<Hash>, BackupError> {
    let chains = backed_up(repositories).await?;
    Ok(chains.iter().flat_map(BackedUp::restores).map(|restore| restore.parent).collect())
}

/// The [`LaterChains::successors`] of `chain` among `repositories`.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn successors(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<Vec<Successor>, BackupError> {
    Ok(later_chains(repositories, chain).await?.successors)
}

/// Classifies the chains among `repositories` by their relation to `chain`.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn later_chains(
    repositories: &[(Hash, Repository)],
    chain: Hash,
) -> Result<LaterChains, BackupError> {
    let chains = backed_up(repositories).await?;
    let own = chains.iter().find(|other| other.chain_id == chain);
    let (mut later, mut family) = (LaterChains::default(), Vec::from_iter(own));
    later.ancestors.extend(own.iter().flat_map(|own| own.restores()).map(|restore| restore.parent));
    let created_ms = own.and_then(|own| own.origins.as_ref()).map(|origins| origins.created_ms);
    for other in chains.iter().filter(|other| other.chain_id != chain) {
        let (chain_id, made_at) = (other.chain_id, other.summary.made_at);
        let is_namesake = own.is_some_and(|own| own.cluster() == other.cluster());
        let is_newer = own.is_none_or(|own| made_at > own.summary.made_at);
        match &other.origins {
            Some(origins) if other.continues(chain) && (is_namesake || is_newer) => {
                let is_authentic = origins.is_authentic;
                let cluster = other.cluster().to_owned();
                later.successors.push(Successor { chain_id, cluster, is_authentic });
                family.extend(is_namesake.then_some(other));
            }
            None if is_namesake && !later.ancestors.contains(&chain_id) => {
                // No backup of a successor is older than the chain that it continues.
                let made_ms = made_at.as_millisecond().unsigned_abs();
                if is_newer || created_ms.is_some_and(|created_ms| made_ms > created_ms) {
                    later.unreadable.push(chain_id);
                }
            }
            _ if is_namesake && is_newer => later.unrelated.push(chain_id),
            _ => {}
        }
    }
    later.fork = descent_of(family).await?.and_then(|descent| descent.fork);
    Ok(later)
}
