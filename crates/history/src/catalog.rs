//! Turns the bucket's inventory into the map that a reader uses: the object that holds each record,
//! and the certificates that prove them.

use crate::{filter_pages::ListedFilter, spans::Spans};
use cretoai_archive::{ChainProof, Era, Lineage};
use cretoai_bucket::{
    BackupError,
    format::Directory,
    inventory::{Hole, Inventory, eras_from},
    repository::Repository,
};
use cretoai_erasure::Masks;
use cretoai_types::{CheckpointCertificate, Hash};
use std::sync::Arc;

pub(crate) use cretoai_bucket::inventory::Span;

/// The records that a [`Catalog`] covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogRange {
    /// The newest chain.
    pub chain_id: Hash,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The chain hash after the last record.
    pub chain_hash: Hash,
    /// Whether the records before the first have expired.
    pub expired: bool,
}

/// An immutable map from sequences to the objects that hold them.
pub struct Catalog {
    /// The records that the bucket must hold.
    pub range: CatalogRange,
    /// The verified certificates of the chain and its ancestors.
    pub lineage: Lineage,
    /// The parts of the range that cannot be read.
    pub holes: Vec<Hole>,
    /// Describes the holes that nobody has accepted.
    pub problem: Option<String>,
    /// The hidden positions, also by orders after the range.
    pub masks: Arc<Masks>,
    pub(crate) spans: Spans,
    pub(crate) eras: Arc<[Era]>,
    /// The merged filters in the bucket, in ascending order.
    pub(crate) filters: Vec<ListedFilter>,
}

impl Catalog {
    /// Takes the inventory of the bucket.
    ///
    /// # Errors
    /// The bucket failed, has no verified backup that can be read, or has lost an erasure order.
    pub async fn open(repository: &Repository) -> Result<Self, BackupError> {
        Self::open_in(&repository.assuming_verified(true)).await
    }

    /// Takes the inventory through `repository` as it is, without changing what that assumes.
    pub(crate) async fn open_in(repository: &Repository) -> Result<Self, BackupError> {
        let inventory = Inventory::open_sparse(repository).await?;
        let mut holes = inventory.holes();
        let problem = inventory.problem();

        let orders = inventory.orders().await?;
        orders.check(inventory.first())?;
        let masks = Arc::new(orders.masks());

        let Inventory { head, lineage, eras, mut spans, is_expired, .. } = inventory;
        // An accepted loss of the oldest records is a later start.
        let lost = spans.iter().take_while(|span| span.is_accepted).count();
        spans.drain(..lost);
        let first = spans.first().map_or(head.sequence.saturating_add(1), |span| span.first);
        holes.retain(|hole| hole.first >= first);

        let chain_id = head.chain_id;
        let last = head.sequence;
        let chain_hash = head.chain_hash;
        let expired = is_expired && lost == 0;
        let range = CatalogRange { chain_id, first, last, chain_hash, expired };

        let spans = Spans::new(spans, Arc::clone(&masks));
        let listed = repository.dir().list(Directory::Filters).await?;
        let filters = ListedFilter::among(repository, listed);
        Ok(Self { range, lineage, holes, problem, masks, spans, eras: eras.into(), filters })
    }

    /// Returns true if a hole starts at `sequence`. A result page ends there, so that the records
    /// before it are delivered.
    pub(crate) fn starts_hole(&self, sequence: u64) -> bool {
        self.holes.iter().any(|hole| hole.first == sequence)
    }

    pub(crate) fn era(&self, sequence: u64) -> Option<&Era> {
        eras_from(&self.eras, sequence).first()
    }

    /// Returns the certificates of the chain or one of its ancestors.
    #[must_use]
    pub fn chain(&self, id: Hash) -> Option<&ChainProof> {
        self.lineage.0.iter().find(|chain| chain.genesis.genesis.chain_id() == id)
    }

    /// Returns the certificate of an era that ends at `sequence`. Objects may leave it out.
    pub(crate) fn boundary(&self, sequence: u64) -> Option<&CheckpointCertificate> {
        let domain = self.era(sequence).filter(|era| era.end.0 == sequence)?.domain;
        let chain = self.chain(domain.chain_id)?;
        let end = chain.epochs.get(domain.epoch.0 as usize).map(|step| &step.certificate);
        end.or(chain.checkpoint.as_ref())
    }
}
