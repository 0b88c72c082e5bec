//! Which object holds which records.
//!
//! The newest verified backup is extended backwards by older ones, also of the chains that this one
//! continues. Invariant: the spans are consecutive, and each starts at the chain hash of the last.

use crate::{
    BackupError,
    content::Content,
    cutoff::expired,
    history::{LATEST, select},
    increment::IncrementName,
    key::BackupKey,
    manifest::{Manifest, Object, Segment},
    repository::Repository,
    timeline::Timeline,
    verify::Check,
};
use cretoai_archive::{ChainProof, Era, Lineage};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Hash, encode};
use std::{fmt, sync::Arc};

/// The records that are read from one object. It may hold more.
#[derive(Clone)]
pub(super) struct Span {
    source: Arc<Repository>,
    increment: Option<Box<IncrementName>>,
    pub(super) first: u64,
    /// The chain hash before the first record.
    pub(super) previous: Hash,
    pub(super) segment: Segment,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Segment { object, last, .. } = self.segment;
        write!(f, "object {} (records {} to {last})", object.name(), self.first)
    }
}

impl Span {
    /// Identifies the content and its place in one history.
    pub(super) fn id(&self) -> Hash {
        let Segment { object, last, chain_hash, .. } = self.segment;
        Hash::of_bytes(&encode(&(object.hash, self.first, last, self.previous, chain_hash)))
    }

    /// The key of its summary. Manifests are not authenticated, so calling an object unencrypted
    /// must not make an unencrypted summary acceptable.
    pub(super) fn key(&self) -> Result<Option<&BackupKey>, BackupError> {
        let object = self.segment.object;
        self.source.key_of(&Object { key: object.key.or(self.source.key_id()), ..object })
    }

    pub(super) async fn download(&self) -> Result<Content, BackupError> {
        Ok(match &self.increment {
            Some(name) => Content::of_blocks(self.source.increment(name).await?.1.blocks.into()),
            None => Content::of(&self.segment, self.source.get(&self.segment.object).await?),
        })
    }
}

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
    /// The records that the objects hold.
    pub range: CatalogRange,
    /// The verified certificates of the chain and its ancestors.
    pub lineage: Lineage,
    pub(super) spans: Vec<Span>,
    eras: Vec<Era>,
    /// The chain hash before the first record.
    previous: Hash,
}

impl Catalog {
    /// Reads the manifests of the verified backups.
    ///
    /// # Errors
    /// The bucket failed, or has no verified backup that can be read.
    pub async fn open(repository: &Repository) -> Result<Self, BackupError> {
        let (id, _) = select(repository, &repository.backups().await?).await?;
        let Timeline { manifest, lineage, .. } =
            Timeline::open_buffered(repository, &id, 0).await?;
        // The gateway vouches for the end in the manifest, so the certificates must lead there.
        Check::begin(&id, &manifest, &lineage)?;
        let Manifest { chain_id, sequence: last, chain_hash, .. } = manifest;
        let eras = lineage.verify(chain_id, &MlDsa87);
        let eras =
            eras.map_err(|why| BackupError::Refused { object: format!("backup {id}"), why })?;
        let first = last.saturating_add(1);
        let range = CatalogRange { chain_id, first, last, chain_hash, expired: false };
        let mut catalog = Self { range, lineage, spans: Vec::new(), eras, previous: chain_hash };
        catalog.prepend(repository, &manifest, &[]).await?;

        let geneses = catalog.lineage.0.iter().rev().map(|chain| &chain.genesis.genesis);
        let origins = geneses.filter_map(|it| Some((it.origin.as_ref()?.chain_id, it.opening().0)));
        let chains: Vec<(Hash, u64)> = [(chain_id, last)].into_iter().chain(origins).collect();
        for (chain, end) in chains {
            // The records of an older chain after the restore point were discarded.
            if catalog.range.first - 1 <= end {
                catalog.extend(&repository.of_chain(chain), chain != chain_id).await?;
            }
        }
        Ok(catalog)
    }

    /// Prepends the backups of one chain for as long as they adjoin.
    async fn extend(&mut self, source: &Repository, is_ancestor: bool) -> Result<(), BackupError> {
        while self.range.first > 1 && !self.range.expired {
            let (first, backups) = (self.range.first, source.backups().await?);
            let verified = backups.iter().filter(|backup| backup.verified);
            let readable = verified.filter_map(|it| Some((&it.id, it.manifest.as_ref().ok()?)));
            let best = readable
                .filter(|(_, it)| it.first < first)
                .max_by_key(|(_, it)| (it.sequence >= first - 1, source.decrypts(it.key)));
            match best {
                Some((id, backup)) if backup.sequence >= first - 1 => {
                    self.prepend(source, &source.manifest(id).await?, &[]).await?;
                }
                // Nothing merges the last increments of a chain that was restored.
                Some(_) if is_ancestor => {
                    let timeline = Timeline::open_buffered(source, LATEST, 0).await?;
                    if timeline.manifest.sequence >= first - 1 {
                        self.prepend(source, &timeline.manifest, &timeline.increments).await?;
                    }
                }
                _ => {}
            }
            if self.range.first == first {
                break;
            }
        }
        Ok(())
    }

    /// Prepends the unexpired records of a backup that precede the first span.
    async fn prepend(
        &mut self,
        source: &Repository,
        manifest: &Manifest,
        increments: &[IncrementName],
    ) -> Result<(), BackupError> {
        let cutoff = source.cutoff(&manifest.cluster).await?;
        let cutoff = expired(cutoff.as_ref(), manifest.start, &manifest.segments);
        let (source, mut spans) = (Arc::new(source.clone()), Vec::new());
        for (index, segment) in manifest.segments.iter().enumerate().rev() {
            let start = manifest.before(index);
            let (before, previous) =
                start.map_or((0, Hash::ZERO), |it| (it.sequence, it.chain_hash));
            let last = self.range.first - 1;
            if before >= last || last <= cutoff {
                continue;
            }
            // The first record of a restored chain names the chain id instead of this hash.
            let ended = self.era(last).filter(|era| era.end.0 == last);
            let chain_hash = ended.map_or(self.previous, |era| era.chain_hash);
            spans.push(Span {
                source: Arc::clone(&source),
                increment: increments
                    .iter()
                    .find(|it| it.object == segment.object)
                    .copied()
                    .map(Box::new),
                first: before + 1,
                previous,
                segment: Segment { last, chain_hash, ..*segment },
            });
            (self.range.first, self.previous) = (before + 1, previous);
        }
        self.range.expired = (1..=cutoff).contains(&(self.range.first - 1));
        self.spans.splice(..0, spans.into_iter().rev());
        Ok(())
    }

    /// The spans that have records from `first` to `last`.
    pub(super) fn overlapping(&self, first: u64, last: u64) -> &[Span] {
        let rest = &self.spans[self.spans.partition_point(|span| span.segment.last < first)..];
        &rest[..rest.partition_point(|span| span.first.max(first) <= last)]
    }

    /// The eras from the one that decided `sequence` on.
    pub(super) fn eras_from(&self, sequence: u64) -> &[Era] {
        &self.eras[self.eras.partition_point(|era| era.end.0 < sequence)..]
    }

    pub(super) fn era(&self, sequence: u64) -> Option<&Era> {
        self.eras_from(sequence).first()
    }

    /// Returns the certificates of the chain or one of its ancestors.
    #[must_use]
    pub fn chain(&self, id: Hash) -> Option<&ChainProof> {
        self.lineage.0.iter().find(|chain| chain.genesis.genesis.chain_id() == id)
    }

    /// The certificate of an era that ends at `sequence`. Objects may leave it out.
    pub(super) fn boundary(&self, sequence: u64) -> Option<&CheckpointCertificate> {
        let domain = self.era(sequence).filter(|era| era.end.0 == sequence)?.domain;
        let chain = self.chain(domain.chain_id)?;
        let end = chain.epochs.get(domain.epoch.0 as usize).map(|step| &step.certificate);
        end.or(chain.checkpoint.as_ref())
    }
}
