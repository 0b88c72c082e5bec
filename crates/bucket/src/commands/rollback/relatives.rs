//! Follows the other chains below a bucket's prefix that share records with one chain.
//!
//! A restored chain inherits the records of its parent, and its admins can hide entries in them.
//! Their orders are stored in the restored chain's directory, so a program that is given the
//! parent's ID would publish those entries again. [`Relatives::apply_orders`] prevents that:
//!
//! 1. An order of a relative applies to the records that both chains have.
//! 2. The orders of a copy do not apply, because a rehearsal must not act on the original. A copy
//!    has another cluster name or none, and a chain that ran at its start has recorded more since.
//! 3. A chain of the same cluster that has orders, but whose genesis cannot be read, is an error,
//!    unless a person has abandoned it.
//! 4. If the credentials cannot list the prefix or a chain, results carry a warning. A person may
//!    name the chains instead, and a refusal to read one of those is an error.
//!
//! For example, B continues record 100 of A, and hides an entry of record 7. A later restore C
//! rolls back to record 90 of A. The readers of both A and C withhold that entry.

use super::{
    Family, Successor,
    family::{BackedUp, Origins},
};
use crate::{
    BackupError,
    erasure::Orders,
    format::{Directory, key::OLD_KEYS},
    inventory::timeline_orders,
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
    repository::Repository,
    stores::BlindSpot,
};
use cretoai_archive_rules::{
    descent::{Relation, Restore},
    preflight::Other,
};
use cretoai_types::Hash;
use std::collections::BTreeMap;
use tracing::warn;

/// The chains that a scan could not read, or the error of its listing.
pub(crate) type Scan = Result<Vec<(Hash, BackupError)>, BackupError>;

/// The point at which a relative leaves this chain's history.
#[derive(Debug, PartialEq, Eq)]
struct Branch {
    /// The last chain that both descend from.
    parent: Hash,
    /// The last record that both have.
    shared: u64,
    /// The start of the first chain that is the relative's alone, in Unix milliseconds.
    started_ms: u64,
    /// That chain, and those that lead from it to the relative.
    chains: Vec<Hash>,
    /// The parent, and the chains from it to this one that had started by `started_ms`. One that
    /// started later is a rollback, so its records do not show that the relative is a copy.
    originals: Vec<Hash>,
}

impl Branch {
    /// Finds where the chain `other` leaves the history of the chain `own`. Each comes with the
    /// restores that have led to it. Returns `None` for an unrelated chain, and for an ancestor.
    fn of(
        (own, ours): (Hash, &[Restore<Hash>]),
        (other, theirs): (Hash, &[Restore<Hash>]),
    ) -> Option<Self> {
        let own_end = |chain: Hash| match ours.iter().find(|restore| restore.parent == chain) {
            Some(restore) => Some(restore.sequence),
            None => (chain == own).then_some(u64::MAX),
        };
        if own_end(other).is_some() {
            return None;
        }

        let index = theirs.iter().rposition(|restore| own_end(restore.parent).is_some())?;
        let (Restore { parent, sequence, time_ms }, later) = theirs[index..].split_first()?;
        let children = ours.iter().skip(1).map(|restore| restore.parent).chain([own]);
        let since_parent =
            ours.iter().zip(children).skip_while(|(restore, _)| restore.parent != *parent);
        let earlier = since_parent.filter(|(restore, _)| restore.time_ms <= *time_ms);

        Some(Self {
            originals: [*parent].into_iter().chain(earlier.map(|(_, child)| child)).collect(),
            parent: *parent,
            shared: own_end(*parent)?.min(*sequence),
            started_ms: *time_ms,
            chains: later.iter().map(|restore| restore.parent).chain([other]).collect(),
        })
    }
}

/// Follows the other chains below a prefix for one chain. A genesis never changes, so each is read
/// only once.
pub struct Relatives {
    repository: Repository,
    chain_id: Hash,
    family: Family,
    /// The chains that a person has declared to have no record in common with this one.
    unrelated: Vec<Hash>,
    /// The orders of each relative, with the names of the objects that they were read from.
    orders: BTreeMap<Hash, (Vec<String>, Orders)>,
    /// The chains that a person has named, for credentials that cannot list the prefix.
    related: Vec<Hash>,
    /// The chains in which the last scan has found no backup that counts.
    unverified: Vec<Hash>,
}

impl Relatives {
    /// Follows the relatives of `chain_id`, whose directory is `repository`.
    #[must_use]
    pub fn new(repository: &Repository, chain_id: Hash, unrelated: &[Hash]) -> Self {
        Self {
            repository: repository.clone(),
            chain_id,
            family: Family::default(),
            unrelated: unrelated.to_vec(),
            orders: BTreeMap::new(),
            related: Vec::new(),
            unverified: Vec::new(),
        }
    }

    /// Goes on without the orders of these chains if their geneses cannot be read. The orders of
    /// one that is known to be a relative still apply.
    #[must_use]
    pub fn with_abandoned(self, abandoned: &[Hash]) -> Self {
        Self { family: Family { abandoned: abandoned.to_vec(), ..self.family }, ..self }
    }

    /// Follows these chains if the prefix cannot be listed. Their orders must be readable.
    #[must_use]
    pub fn with_related(self, related: &[Hash]) -> Self {
        Self { related: related.to_vec(), ..self }
    }

    /// Returns the chains of the last scan.
    pub(crate) const fn family(&self) -> &Family {
        &self.family
    }

    fn own_restores(&self) -> &[Restore<Hash>] {
        self.family.chains.get(&self.chain_id).map_or(&[], BackedUp::restores)
    }

    fn is_ancestor(&self, chain_id: Hash) -> bool {
        self.own_restores().iter().any(|restore| restore.parent == chain_id)
    }

    fn branch(&self, chain_id: Hash, origins: &Origins) -> Option<Branch> {
        Branch::of((self.chain_id, self.own_restores()), (chain_id, &origins.restores))
    }

    /// Returns true if reading a chain again could not tell more, so that a scan may skip it.
    fn is_settled(&self, chain_id: Hash, chain: &BackedUp) -> bool {
        match &chain.origins {
            Some(origins) => {
                origins.is_authentic
                    || self.repository.keys().current_id().is_none()
                    || (origins.is_complete && self.branch(chain_id, origins).is_none())
            }
            None => {
                self.is_ancestor(chain_id)
                    || self
                        .family
                        .chains
                        .get(&self.chain_id)
                        .is_some_and(|own| own.cluster() != chain.cluster())
            }
        }
    }

    /// Reads the chains that are not settled, and returns those that failed. A chain that is
    /// alone below its prefix is read only if the caller `needs_own`.
    pub(crate) async fn scan(&mut self, needs_own: bool) -> Scan {
        let mut listed = match self.repository.dir().all_chains().await {
            Err(error) if error.is_forbidden() && !self.related.is_empty() => {
                Vec::from_iter(self.related.iter().copied().chain([self.chain_id]))
            }
            listed => listed?,
        };
        listed.retain(|chain_id| !self.unrelated.contains(chain_id));

        self.family.chains.retain(|chain_id, _| listed.contains(chain_id));
        self.unverified.clear();
        if !needs_own && listed.iter().all(|chain_id| *chain_id == self.chain_id) {
            return Ok(Vec::new());
        }

        let mut failed = Vec::new();
        for chain_id in listed {
            let known = self.family.chains.get(&chain_id);
            if known.is_some_and(|chain| self.is_settled(chain_id, chain)) {
                continue;
            }
            match BackedUp::read(chain_id, &self.repository.of_chain(chain_id)).await {
                Ok(Some(chain)) => drop(self.family.chains.insert(chain_id, chain)),
                Ok(None) => self.unverified.push(chain_id),
                Err(error) => failed.push((chain_id, error)),
            }
        }

        failed.retain(|(chain_id, _)| !self.is_ancestor(*chain_id));
        Ok(failed)
    }

    /// Returns the chains of the last scan that say that they continue this one, but have only
    /// unverified backups. Nothing has proved that claim, so it may only cause a warning.
    pub(crate) async fn unverified_successors(&self) -> Result<Vec<Hash>, BackupError> {
        let mut successors = Vec::new();
        for &chain_id in self.unverified.iter().filter(|other| **other != self.chain_id) {
            if self.is_ancestor(chain_id) || self.family.abandoned.contains(&chain_id) {
                continue;
            }

            let directory = self.repository.of_chain(chain_id).narrowed();
            let backups = directory.backups().list_with(Paging::Lazy).await?;
            let Some(backup) = backups.iter().rfind(|backup| backup.manifest.is_ok()) else {
                continue;
            };

            let origins = Box::pin(Origins::read(chain_id, &directory, &backup.id)).await?;
            let restores = origins.map(|origins| origins.restores).unwrap_or_default();
            if restores.iter().any(|restore| restore.parent == self.chain_id) {
                successors.push(chain_id);
            }
        }
        Ok(successors)
    }

    /// Returns the chains of `cluster` that continue this one, or may do so. Without a cluster
    /// name, none is authentic, because nothing tells it from a copy.
    ///
    /// # Errors
    /// The bucket failed or refused a read, so that an empty result could be wrong.
    pub async fn successors(&mut self, cluster: &str) -> Result<Vec<Successor>, BackupError> {
        let failed = self.scan(false).await?;
        let others = self.family.relations(self.chain_id).into_iter();
        let successors =
            Vec::from_iter(others.filter_map(|Other { id: chain_id, relation, .. }| {
                let chain =
                    self.family.chains.get(&chain_id).filter(|chain| chain.cluster() == cluster)?;
                let is_authentic = match (relation, &chain.origins) {
                    // This chain may have no backup under the name `cluster` yet.
                    (Relation::Successor | Relation::Copy, Some(origins)) => {
                        // Manifests are not authenticated, so a writer of the bucket could relabel
                        // a copy. The operator also puts NAMESPACE/NAME into the genesis.
                        let is_relabelled = origins.name.contains('/') && origins.name != cluster;
                        origins.is_authentic && !is_relabelled && !cluster.is_empty()
                    }
                    (Relation::Unreadable, _) if !cluster.is_empty() => false,
                    _ => return None,
                };
                Some(Successor { chain_id, cluster: cluster.to_owned(), is_authentic })
            }));

        match failed.into_iter().next() {
            Some((_, error)) if !successors.iter().any(|next| next.is_authentic) => Err(error),
            _ => Ok(successors),
        }
    }

    /// Makes the repository and its clones obey the erasure orders of the relatives. Returns the
    /// names of those orders, which change whenever the orders do.
    ///
    /// # Errors
    /// The orders of a chain that may be a relative cannot be read.
    pub async fn apply_orders(&mut self) -> Result<Vec<String>, BackupError> {
        let scan = self.scan(false).await;
        self.apply_orders_after(scan).await
    }

    /// Applies the relatives' erasure orders as [`Self::apply_orders`] does, with the result of a
    /// scan that the caller has just made.
    pub(crate) async fn apply_orders_after(
        &mut self,
        scan: Scan,
    ) -> Result<Vec<String>, BackupError> {
        let failed = match scan {
            Err(error) if error.is_forbidden() => {
                self.repository.orders().set_blind_spot(BlindSpot::LaterChains, Some(&error));
                return Ok(Vec::new());
            }
            failed => failed?,
        };

        let mut access_error = None;
        for (chain_id, error) in failed {
            if error.is_forbidden() && self.related.contains(&chain_id) {
                return Err(error);
            } else if error.is_forbidden() {
                // Credentials may be limited to the chain's own directory, so this is no error.
                access_error = Some(error);
            } else if self.family.chains.contains_key(&chain_id) {
                // What an earlier scan has read still stands.
                warn!(%error, %chain_id, "cannot read a chain again");
            } else if chain_id == self.chain_id
                || !self.order_names(chain_id, &[chain_id]).await?.is_empty()
            {
                return Err(error);
            }
        }
        self.repository.orders().set_blind_spot(BlindSpot::LaterChains, access_error.as_ref());

        if let Some(chain_id) = self.first_unreadable().await? {
            return Err(BackupError::outage(
                "reading",
                format!("the erasure orders of chain {chain_id}"),
                format!(
                    "it has the same cluster name and cannot be read, so it may hide entries of \
                     this chain; add its key to {OLD_KEYS}, or give it up with --abandoned-chain \
                     (spec.backup.abandonedChains)"
                ),
            ));
        }

        let branches =
            Vec::from_iter(self.family.chains.iter().filter_map(|(&chain_id, chain)| {
                Some((chain_id, self.branch(chain_id, chain.origins.as_ref()?)?))
            }));
        let mut all = Orders::default();
        let mut all_names = Vec::new();
        for (chain_id, branch) in branches {
            let names = self.order_names(chain_id, &branch.chains).await?;
            if names.is_empty() || self.is_copy(chain_id, &branch).await? {
                continue;
            }

            let orders = match self.orders.remove(&chain_id) {
                Some((known, orders)) if known == names && orders.lost.is_empty() => orders,
                _ => Box::pin(self.read_orders(chain_id, &branch)).await?,
            };
            all.extend(&orders);
            all_names.extend_from_slice(&names);
            self.orders.insert(chain_id, (names, orders));
        }

        self.repository.orders().set_of_relatives(all);
        Ok(all_names)
    }

    /// Returns a chain that makes [`Self::apply_orders`] fail until a person adds its key or
    /// abandons it.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn find_unreadable(&mut self) -> Result<Option<Hash>, BackupError> {
        self.scan(false).await?;
        self.first_unreadable().await
    }

    /// Returns the first chain of the last scan that has this chain's cluster name and erasure
    /// orders, but no readable genesis. That is rule 3 of the module.
    pub(crate) async fn first_unreadable(&self) -> Result<Option<Hash>, BackupError> {
        for Other { id: chain_id, relation, .. } in self.family.relations(self.chain_id) {
            // Several ledgers without a name may share a prefix, each with its own key.
            if relation == Relation::Unreadable
                && !self.family.cluster(chain_id).is_empty()
                && !self.order_names(chain_id, &[chain_id]).await?.is_empty()
            {
                return Ok(Some(chain_id));
            }
        }
        Ok(None)
    }

    /// Lists the orders in the directory of `chain_id` that one of `chains` has recorded.
    async fn order_names(
        &self,
        chain_id: Hash,
        chains: &[Hash],
    ) -> Result<Vec<String>, BackupError> {
        let chains = Vec::from_iter(chains.iter().map(Hash::to_string));
        let listed = self.repository.of_chain(chain_id).dir().list(Directory::Erasures).await?;
        let names = listed.into_iter().map(|(name, _)| name);
        Ok(names.filter(|name| chains.iter().any(|chain| name.contains(chain))).collect())
    }

    /// Returns true if a relative is a copy, whose orders do not apply. That is rule 2 of the
    /// module: it has another cluster name or none, and a chain that ran at its start has recorded
    /// more since.
    async fn is_copy(&self, chain_id: Hash, branch: &Branch) -> Result<bool, BackupError> {
        let cluster = |id: Hash| self.family.chains.get(&id).map(BackedUp::cluster);
        let is_namesake = |id: Hash| {
            cluster(id).is_some_and(|name| !name.is_empty()) && cluster(id) == cluster(chain_id)
        };
        if is_namesake(self.chain_id) || is_namesake(branch.parent) {
            return Ok(false);
        }

        for &original in branch.originals.iter().rev() {
            let directory = self.repository.of_chain(original);
            let end = match BackedUp::read(original, &directory).await {
                Ok(Some(original)) => original.end().await?,
                Err(error) if !error.is_forbidden() => return Err(error),
                // Without evidence of a copy, the orders apply.
                Ok(None) | Err(_) => continue,
            };
            let end_ms = end.time.as_millisecond().unsigned_abs();
            if end.sequence > branch.shared && end_ms > branch.started_ms {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads a branch's orders. They count as discarded by a restore to the last shared record.
    async fn read_orders(&self, chain_id: Hash, branch: &Branch) -> Result<Orders, BackupError> {
        let directory = self.repository.of_chain(chain_id);
        let timeline = TimelineView::load_with(&directory, LATEST, 0, true, Paging::Lazy).await?;
        let mut orders = timeline_orders(&directory, &timeline, 1).await?;

        orders.readable.retain(|(chain, _)| branch.chains.contains(chain));
        orders.lost.retain(|name| branch.chains.contains(&name.chain_id));
        orders.ends = branch.chains.iter().map(|chain| (*chain, branch.shared)).collect();
        Ok(orders)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn branch_shares_the_records_before_either_chain_left_their_parent() {
        let [a, b, c, d, stranger] = [1, 2, 3, 4, 5].map(|byte| Hash([byte; 32]));
        let restore = |parent, sequence| Restore { parent, sequence, time_ms: sequence };
        // B continues A, and C continues B. D rolls back to an earlier record of A.
        let restores = |chain| match chain {
            _ if chain == b => vec![restore(a, 100)],
            _ if chain == c => vec![restore(a, 100), restore(b, 150)],
            _ if chain == d => vec![restore(a, 90)],
            _ => Vec::new(),
        };
        let branch = |own, other| {
            let found = Branch::of((own, &restores(own)), (other, &restores(other)));
            found.map(|branch| (branch.parent, branch.shared, branch.chains))
        };

        assert_eq!(branch(a, c), Some((a, 100, vec![b, c])));
        assert_eq!(branch(b, c), Some((b, 150, vec![c])));
        assert_eq!(branch(d, c), Some((a, 90, vec![b, c])));
        assert_eq!(branch(c, d), Some((a, 90, vec![d])));
        assert_eq!([branch(c, a), branch(c, b), branch(c, stranger)], [None, None, None]);
    }
}
