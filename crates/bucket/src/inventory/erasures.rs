//! Gathers the erasure orders of a lineage, and derives lost ones again from their records.
//!
//! An erasure order hides entries of earlier records. It is itself in a record of the ledger, so a
//! replay of that record recovers an order whose own object is lost.

use super::Inventory;
use crate::{
    BackupError,
    erasure::{OrderFinder, Orders},
    format::{order::OrderName, view::ManifestView},
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_types::Hash;
use std::collections::BTreeSet;
use tracing::warn;

impl Inventory {
    /// Returns the orders of the ledger. Its newest manifest names all that older ones do.
    pub async fn orders(&self) -> Result<Orders, BackupError> {
        let named = self.head.erasures.iter().copied().collect();
        let listed = directories(&self.lineage);
        Box::pin(gather(self.repository(), &self.lineage, named, &listed, self.first())).await
    }

    /// Returns the sequences of the lost orders that may hide a record of the ledger.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn lost_orders(&self) -> Result<Vec<u64>, BackupError> {
        Ok(self.orders().await?.lost_from(self.first()).map(|name| name.sequence).collect())
    }

    /// Gives each erasure order two copies in the chain's directory under the current key. Returns
    /// the description of an order that is lost, if any is.
    ///
    /// # Errors
    /// The bucket failed, or refuses writes.
    pub async fn maintain_orders(&self) -> Result<Option<String>, BackupError> {
        let orders = self.orders().await?;
        self.repository().orders().store().await?;
        Ok(orders.check(self.first()).err().map(|error| error.to_string()))
    }
}

/// Stores the orders of a new backup's lineage, and names them in its manifest.
pub(crate) async fn attach_orders(
    repository: &Repository,
    manifest: &mut ManifestView,
    lineage: &Lineage,
) -> Result<(), BackupError> {
    let orders = Box::pin(lineage_orders(repository, lineage, manifest.first())).await?;
    manifest.erasures = orders.readable.iter().map(OrderName::of).chain(orders.lost).collect();
    repository.orders().store().await
}

/// Returns the orders for a timeline's records from `first` on, including the orders after its end.
/// If the bucket cannot be listed, they are those that the manifest names.
pub(crate) async fn timeline_orders(
    repository: &Repository,
    timeline: &TimelineView,
    first: u64,
) -> Result<Orders, BackupError> {
    if timeline.is_listed {
        return Box::pin(lineage_orders(repository, &timeline.lineage, first)).await;
    }
    unlisted_orders(repository, &timeline.manifest, &timeline.lineage).await
}

/// Returns the orders for the records of one backup, including the orders after its end. If the
/// bucket cannot be listed, they are those that the manifest names.
pub(crate) async fn backup_orders(
    repository: &Repository,
    manifest: &ManifestView,
    lineage: &Lineage,
) -> Result<Orders, BackupError> {
    match Box::pin(lineage_orders(repository, lineage, manifest.first())).await {
        Err(error) if error.is_forbidden() => unlisted_orders(repository, manifest, lineage).await,
        orders => orders,
    }
}

/// Gives up the lost erasure orders of a record, and returns their names. They then have no effect
/// on what is read from the bucket.
///
/// # Errors
/// [`BackupError::Settings`] if no such order is lost, and the bucket's errors.
pub async fn forget_order(
    repository: &Repository,
    sequence: u64,
) -> Result<Vec<OrderName>, BackupError> {
    let inventory = Inventory::open(repository).await?;
    let mut lost = lineage_orders(repository, &inventory.lineage, 1).await?.lost;
    lost.retain(|name| name.sequence == sequence);
    if lost.is_empty() {
        return Err(BackupError::Settings(format!(
            "record {sequence} has no lost erasure order; `cretoai-backup repair` names those \
             that are lost, and `erase show` reverses any other"
        )));
    }

    lost.iter().for_each(|name| repository.orders().remember_forgotten(*name));
    repository.orders().store().await?;
    Ok(lost)
}

/// Returns the orders that any object or manifest of a lineage names, for the records from `first`
/// on.
async fn lineage_orders(
    repository: &Repository,
    lineage: &Lineage,
    first: u64,
) -> Result<Orders, BackupError> {
    let mut named = BTreeSet::new();
    let mut listed = Vec::new();
    for chain_id in directories(lineage) {
        let is_ancestor = !repository.dir().is_of_chain(&chain_id.to_string());
        let mut directory = repository.of_chain(chain_id);
        if is_ancestor {
            // The newest manifest names all orders that the older ones do.
            directory = directory.narrowed_ancestor();
        }

        let note_orders = |manifest: ManifestView, _| named.extend(manifest.erasures);
        match directory.backups().visit(Paging::Lazy, note_orders).await {
            Ok(_) => listed.push(chain_id),
            // Credentials may be limited to the running chain's directory.
            Err(error) if error.is_forbidden() && is_ancestor => {
                directory.orders().check_none().await?;
            }
            Err(error) => return Err(error),
        }
    }
    gather(repository, lineage, named, &listed, first).await
}

/// Returns the orders that a manifest names. Fails if a marker says that there may be others.
async fn unlisted_orders(
    repository: &Repository,
    manifest: &ManifestView,
    lineage: &Lineage,
) -> Result<Orders, BackupError> {
    for chain_id in directories(lineage) {
        repository.of_chain(chain_id).orders().check_none().await?;
    }
    let named = manifest.erasures.iter().copied().collect();
    repository.orders().read(lineage, &named, &[]).await
}

/// Reads the orders that are `named` or stored in `directories`, and derives the lost ones that may
/// hide a record from `first` on.
async fn gather(
    repository: &Repository,
    lineage: &Lineage,
    named: BTreeSet<OrderName>,
    directories: &[Hash],
    first: u64,
) -> Result<Orders, BackupError> {
    let mut orders = repository.orders().read(lineage, &named, directories).await?;
    for chain_id in directories {
        let lost: BTreeSet<u64> = orders.lost_from(first).map(|name| name.sequence).collect();
        if lost.is_empty() {
            break;
        }

        let is_own = repository.dir().is_of_chain(&chain_id.to_string());
        let directory = if is_own { repository.clone() } else { repository.of_chain(*chain_id) };
        match Box::pin(derive(&directory, &lost)).await {
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => warn!(%error, "cannot derive an erasure order from its record"),
            Ok(()) => {}
        }
        orders = repository.orders().read(lineage, &named, directories).await?;
    }
    Ok(orders)
}

/// Replays these records of one chain, so that the process knows their orders.
async fn derive(directory: &Repository, sequences: &BTreeSet<u64>) -> Result<(), BackupError> {
    let inventory = Inventory::open(directory).await?;
    for span in &inventory.spans {
        if sequences.range(span.first..).next().is_none_or(|next| *next > span.last) {
            continue;
        }

        let content = match span.download().await {
            Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                continue;
            }
            content => content?,
        };

        let mut finder = OrderFinder::default();
        span.replay(&inventory.eras, &content, |step| finder.visit(&step))
            .map_err(|fault| span.error(fault))?;
        directory.orders().remember(finder.orders(&inventory.lineage));
    }

    // Later records are in increments, and loading the timeline replays those.
    if sequences.last() > Some(&inventory.last()) {
        TimelineView::load_across_gaps(directory, LATEST, Paging::Eager).await?;
    }
    Ok(())
}

/// Returns the chains whose directories may have orders of a lineage.
fn directories(lineage: &Lineage) -> Vec<Hash> {
    let geneses = lineage.0.iter().map(|chain| &chain.genesis.genesis);
    let own = geneses.clone().next_back().map(|genesis| genesis.chain_id());
    let ancestors = geneses.filter_map(|genesis| Some(genesis.origin.as_ref()?.chain_id));
    own.into_iter().chain(ancestors.filter(|_| crate::guard!(AncestorOrdersApply))).collect()
}
