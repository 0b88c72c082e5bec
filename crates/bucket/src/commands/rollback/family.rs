//! Reads the chains below a prefix into one value, and relates them to each other.

use super::{Abandoned, ChainEnd, Descent, Fork, Successor};
use crate::{
    BackupError,
    format::manifest::{Summary, owner},
    listing::Paging,
    replay::{forks::LATEST, lineage::decode_lineage, timeline::TimelineView},
    repository::Repository,
};
use cretoai_archive_rules::{
    descent::{self, Evidence, Relation, Restore},
    preflight::Other,
};
use cretoai_types::Hash;
use jiff::Timestamp;
use std::{collections::BTreeMap, fmt};

/// The newest backup that one cluster has made of one chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NewestBackup {
    pub(crate) made_at: Timestamp,
    sequence: u64,
    id: String,
    location: String,
}

impl fmt::Display for NewestBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { made_at, sequence, id, location } = self;
        write!(f, "backup {id} in {location}, made at {made_at}, up to sequence {sequence}")
    }
}

/// A chain, as its verified backups show it.
pub(super) struct BackedUp {
    chain_id: Hash,
    repository: Repository,
    /// The newest backup.
    summary: Summary,
    /// The newest backup of each cluster. Several owners may share a chain.
    pub(super) newest: BTreeMap<String, NewestBackup>,
    /// The chain's ancestry, or `None` if its certificates are lost or need another key.
    pub(super) origins: Option<Origins>,
}

impl BackedUp {
    /// Reads the backups of a chain. Returns `None` if it has no backup that counts.
    pub(super) async fn read(
        chain_id: Hash,
        directory: &Repository,
    ) -> Result<Option<Self>, BackupError> {
        let repository = directory.with_superseded().narrowed();
        let backups = repository.backups().list_with(Paging::Lazy).await?;
        let mut counted = repository.backups().counted(&backups).await?;
        counted.sort_by(|(one, _), (other, _)| other.id.cmp(&one.id));

        let mut newest_summary = None;
        let mut newest = BTreeMap::new();
        let mut origins = None;
        for (backup, _) in counted {
            let Ok(summary) = backup.manifest else { continue };
            if origins.is_none() {
                origins = Box::pin(Origins::read(chain_id, &repository, &backup.id)).await?;
            }

            let Summary { made_at, sequence, .. } = &summary;
            let location = repository.dir().location();
            let candidate =
                NewestBackup { made_at: *made_at, sequence: *sequence, id: backup.id, location };
            newest.entry(owner(&summary.cluster).to_owned()).or_insert(candidate);
            newest_summary.get_or_insert(summary);
        }

        if newest_summary.is_none() {
            repository.backups().check_none_failing(&backups).await?;
        }
        Ok(newest_summary.map(|summary| Self { chain_id, repository, summary, newest, origins }))
    }

    pub(super) fn cluster(&self) -> &str {
        owner(&self.summary.cluster)
    }

    pub(super) fn restores(&self) -> &[Restore<Hash>] {
        self.origins.as_ref().map_or(&[], |origins| &origins.restores)
    }

    fn continues(&self, ancestor: Hash) -> bool {
        self.restores().iter().any(|restore| restore.parent == ancestor)
    }

    /// Reads the chain's last record, which may be in an increment.
    pub(super) async fn end(&self) -> Result<ChainEnd, BackupError> {
        let chain_id = self.chain_id;
        let repository = &self.repository;
        let mut end =
            ChainEnd { chain_id, sequence: self.summary.sequence, time: self.summary.made_at };

        let read = async {
            let timeline =
                TimelineView::load_with(repository, LATEST, 0, true, Paging::Lazy).await?;
            end.sequence = timeline.manifest.sequence;
            end.time = timeline.manifest.made_at;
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

/// What the geneses of a chain and its ancestors say.
pub(super) struct Origins {
    /// The restores that have led to the chain, oldest first.
    pub(super) restores: Vec<Restore<Hash>>,
    /// The start of the chain, in Unix milliseconds.
    created_ms: u64,
    /// The name in its genesis.
    pub(super) name: String,
    /// Whether the geneses were encrypted, and the last one is that of the directory's chain.
    pub(super) is_authentic: bool,
    /// Whether the ID of the directory's chain commits to all of them, so that no other backup of
    /// it can name other ancestors.
    pub(super) is_complete: bool,
}

impl Origins {
    /// Reads the geneses from the certificates of the backup `id`. Returns `None` if those are
    /// lost, or need another key.
    pub(super) async fn read(
        chain_id: Hash,
        repository: &Repository,
        id: &str,
    ) -> Result<Option<Self>, BackupError> {
        let read = async {
            let manifest = repository.backups().view_with(id, Paging::Lazy).await?;
            // The manifest of another chain may be forged, so a failed read marks nothing.
            let encoded = repository.blobs().get_unmarked(&manifest.lineage).await?;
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

        // Each genesis must name the one before it, from the first chain to the directory's.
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

/// The chains below a prefix that have a backup.
#[derive(Default)]
pub struct Family {
    pub(super) chains: BTreeMap<Hash, BackedUp>,
    /// The chains that a person has given up.
    pub(super) abandoned: Vec<Hash>,
}

impl Family {
    /// Reads these chains.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn read(repositories: &[(Hash, Repository)]) -> Result<Self, BackupError> {
        let mut family = Self::default();
        for (chain_id, repository) in repositories {
            let chain = BackedUp::read(*chain_id, repository).await?;
            family.chains.extend(chain.map(|chain| (*chain_id, chain)));
        }
        Ok(family)
    }

    /// Returns the chains so that each follows its ancestors, and otherwise the chains with older
    /// backups.
    fn in_order(&self) -> Vec<&BackedUp> {
        let mut chains = Vec::from_iter(self.chains.values());
        chains.sort_by_key(|chain| (chain.restores().len(), chain.summary.made_at));
        chains
    }

    /// Relates all other chains to `chain_id`, oldest first.
    pub(crate) fn relations(&self, chain_id: Hash) -> Vec<Other<Hash>> {
        let own = self.chains.get(&chain_id);
        let created_ms = own.and_then(|own| Some(own.origins.as_ref()?.created_ms));
        let others = self.in_order().into_iter().filter(|other| other.chain_id != chain_id);

        let related = others.map(|other| {
            let id = other.chain_id;
            let made_at = other.summary.made_at;
            let is_namesake = own.is_some_and(|own| own.cluster() == other.cluster());
            let is_newer = own.is_none_or(|own| made_at > own.summary.made_at);
            let made_ms = made_at.as_millisecond().unsigned_abs();
            let relation = Relation::of(Evidence {
                is_ancestor: own.is_some_and(|own| own.continues(id)),
                is_abandoned: self.abandoned.contains(&id),
                continues: other.origins.is_some().then(|| other.continues(chain_id)),
                is_namesake,
                is_recent: is_newer || created_ms.is_some_and(|created_ms| made_ms > created_ms),
            });
            Other {
                id,
                relation,
                is_namesake,
                is_newer,
                is_after_request: false,
                is_after_backup: false,
            }
        });
        related.collect()
    }

    /// Returns the chains in which the ledger of `chain_id` has gone on, oldest first.
    #[must_use]
    pub fn successors(&self, chain_id: Hash) -> Vec<Successor> {
        let later = self.relations(chain_id).into_iter().filter(Other::continues_ledger);
        let successors =
            later.filter_map(|other| self.chains.get(&other.id)).map(|chain| Successor {
                chain_id: chain.chain_id,
                cluster: chain.cluster().to_owned(),
                is_authentic: chain.origins.as_ref().is_some_and(|origins| origins.is_authentic),
            });
        successors.collect()
    }

    /// Returns the chains that any of these continues, as far as the key ring reads their geneses.
    #[must_use]
    pub fn ancestors(&self) -> Vec<Hash> {
        let restores = self.in_order().into_iter().flat_map(BackedUp::restores);
        restores.map(|restore| restore.parent).collect()
    }

    /// Returns the first chain of a chain's ledger, unless its geneses cannot be read.
    pub(crate) fn root(&self, chain_id: Hash) -> Option<Hash> {
        let origins = self.chains.get(&chain_id)?.origins.as_ref()?;
        Some(origins.restores.first().map_or(chain_id, |restore| restore.parent))
    }

    /// Returns the cluster name of a chain, which may be empty.
    pub(crate) fn cluster(&self, chain_id: Hash) -> &str {
        self.chains.get(&chain_id).map_or("", BackedUp::cluster)
    }

    pub(crate) fn newest_backup(&self, chain_id: Hash, cluster: &str) -> Option<&NewestBackup> {
        self.chains.get(&chain_id)?.newest.get(cluster)
    }

    /// Decides which of these chains of one cluster continues its ledger. Returns `None` if none of
    /// them has a backup.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn descend(&self, chain_ids: &[Hash]) -> Result<Option<Descent>, BackupError> {
        let mut chains = self.in_order();
        chains.retain(|chain| chain_ids.contains(&chain.chain_id));
        if let [only] = chains[..] {
            return Ok(Some(Descent { newest: only.chain_id, abandoned: Vec::new(), fork: None }));
        }

        let mut facts = Vec::new();
        let mut ends = Vec::new();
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
        let abandoned = decided
            .abandoned
            .into_iter()
            .map(|(chain_id, records)| Abandoned { chain_id, records });
        Ok(Some(Descent {
            newest,
            abandoned: abandoned.collect(),
            fork: (ends.len() > 1).then_some(Fork { ends }),
        }))
    }

    /// Decides which chain continues the ledger, among `chain_id` and the chains that have this
    /// `relation` to it.
    pub(crate) async fn descend_with(
        &self,
        chain_id: Hash,
        relation: Relation,
    ) -> Result<Option<Descent>, BackupError> {
        let related =
            self.relations(chain_id).into_iter().filter(|other| other.relation == relation);
        let chain_ids = Vec::from_iter(related.map(|other| other.id).chain([chain_id]));
        self.descend(&chain_ids).await
    }
}
