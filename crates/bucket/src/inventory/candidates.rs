//! Gathers the objects that may hold the ledger's records, from all chains of its lineage.
//!
//! The newest backup is the first choice. Older backups and increments are read only for the
//! records that it lacks, because it starts late or one of its objects has a fault. Each source
//! gets the next rank, which is the order of preference.

use super::{Cause, Chain, Span};
use crate::{
    BackupError,
    format::{manifest::owner, view::ManifestView},
    listing::{Listed, Listing, Paging},
    replay::{map::Candidate, span::Location},
    repository::Repository,
};
use cretoai_control::archiver::Cutoff;
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A backup that names spans.
#[derive(Clone)]
pub(crate) struct SourceBackup {
    pub(crate) directory: Arc<Repository>,
    pub(crate) id: String,
}

/// The spans of the newest backup, and those of other sources for the records that it lacks.
#[derive(Default)]
pub(super) struct Candidates {
    /// The candidates, without the newest backup's spans after `lacking`, which have no rival.
    pub(super) all: Vec<Candidate>,
    /// The source of each rank, if it is an older backup.
    pub(super) backups: Vec<Option<SourceBackup>>,
    /// The objects of the newest backup that are not intact, even if other copies are.
    pub(super) damaged: Vec<String>,
    /// The last sequence before a cutoff that matches a backup's chain hash.
    pub(super) cutoff: u64,
    /// The cutoff that `cutoff` comes from, if it is an ancestor's.
    pub(super) inherited: Option<Cutoff>,
    /// Whether a backup of this cluster is known to have lost its manifest.
    pub(super) has_lost_manifest: bool,
    /// The first sequence of any backup of this cluster and chain, even one that is not verified.
    pub(super) first_named: Option<u64>,
    /// Whether the directory of an ancestor chain has a backup.
    pub(super) has_ancestor: bool,
    /// The sequence before the start of the newest backup.
    before_head: u64,
    /// The last sequence that the newest backup cannot supply.
    pub(super) lacking: u64,
    /// The first sequence and the path of each span, to skip those that backups share.
    seen: BTreeSet<(u64, Option<Path>)>,
}

impl Candidates {
    /// Gathers the candidates for the ledger up to `head`. It reads other manifests only if `head`
    /// lacks a record.
    pub(super) async fn gather(
        chains: &[Chain],
        head: &mut ManifestView,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        let own = &chains[0].directory;
        let ancestors = chains[1..].iter().map(|chain| chain.directory.narrowed_ancestor());
        let ancestors = Vec::from_iter(ancestors);

        let before_head = head.first() - 1;
        let mut candidates = Self { before_head, lacking: before_head, ..Self::default() };
        candidates.note_cutoff(own, head, None).await?;
        candidates.backups.push(None);

        // Find the faults of the newest backup, which has rank 0.
        let mut listing = own.objects().listing().await?;
        listing.load_suspects(head).await?;
        let mut faults = BTreeMap::new();
        for span in Span::of_manifest(own, head) {
            if let Some(fault) = listed_fault(&listing, &span).await? {
                candidates.lacking = span.last;
                candidates.damaged.extend(span.path().map(String::from));
                faults.insert(span.first, fault);
            }
        }
        if faults.values().any(|fault| *fault == Cause::Missing)
            && let Err(error) = Box::pin(own.markers().mark_incomplete(head)).await
        {
            tracing::debug!(%error, "cannot mark the backup as incomplete");
        }

        for span in Span::of_manifest(own, head).filter(|span| span.last <= candidates.lacking) {
            let fault = faults.remove(&span.first);
            candidates.all.push(Candidate { span: Span { fault, ..span }, rank: 0 });
        }

        // Add the other sources of each chain, newest first, unless what is lacking has expired.
        for (depth, chain) in chains.iter().enumerate() {
            if candidates.lacking <= candidates.cutoff {
                break;
            }
            if depth > 0 {
                // Every later chain may have marked this one's objects.
                let mut later = std::mem::take(&mut listing.unreadable);
                listing = ancestors[depth - 1].objects().listing().await?;
                listing.unreadable.retain(|_, _| crate::guard!(RestoredChainKeepsMarks));
                listing.unreadable.append(&mut later);
            }

            let cluster = (depth == 0).then_some(owner(&head.cluster));
            let count = candidates.add_backups(chain, &listing, cluster, paging).await?;
            candidates.has_ancestor |= depth > 0 && count > 0;
            // A chain's increments start after its genesis.
            if chains.get(depth + 1).is_none_or(|parent| parent.end < candidates.lacking) {
                candidates.add_increments(chain, &listing).await?;
            }
        }
        Ok(candidates)
    }

    /// Notes the cutoff of `directory`, if it matches `manifest`.
    ///
    /// An ancestor that ends at `ancestor_end` may still run, so its cutoff excuses only its own
    /// records, and none that the newest backup has.
    async fn note_cutoff(
        &mut self,
        directory: &Repository,
        manifest: &mut ManifestView,
        ancestor_end: Option<u64>,
    ) -> Result<(), BackupError> {
        let cutoff = directory.cutoffs().newest(&manifest.cluster).await?;
        let sequence = directory.cutoffs().expired_up_to(cutoff.as_ref(), manifest).await?;

        let limit = ancestor_end.map_or(u64::MAX, |end| end.min(self.before_head));
        if ancestor_end.is_some() && self.cutoff < sequence && sequence <= limit {
            self.inherited = cutoff;
        }
        self.cutoff = self.cutoff.max(sequence.min(limit));
        Ok(())
    }

    /// Adds the backups that are verified, and then those that were found damaged, newest first.
    /// Returns their number. In a running chain's directory, `cluster` names the owner.
    async fn add_backups(
        &mut self,
        chain: &Chain,
        listing: &Listing<'_>,
        cluster: Option<&str>,
        paging: Paging,
    ) -> Result<usize, BackupError> {
        let directory = &chain.directory;
        let backups = listing.lister.backups.list_with(paging).await?;
        self.has_lost_manifest |= backups.iter().any(|backup| backup.manifest.is_err())
            || !listing.lister.backups.markers_without_manifest().await?.is_empty();

        let summaries = backups.iter().flat_map(|backup| &backup.manifest);
        let own = summaries.filter(|summary| cluster == Some(owner(&summary.cluster)));
        self.first_named = own.map(|summary| summary.first).chain(self.first_named).min();

        let backups = directory.backups().counted(&backups).await?;
        let mut clusters = BTreeSet::new();
        for (Listed { id, manifest, .. }, _) in backups.iter().rev() {
            let Ok(summary) = manifest else { continue };
            // Other owners who share the bucket have keys and archives of their own.
            let is_own = cluster.is_none_or(|cluster| cluster == owner(&summary.cluster));
            // An ancestor's backup without such records may show that they have expired.
            let is_useless = summary.first > self.lacking && cluster.is_some();
            if is_useless || !(is_own || directory.keys().decrypts(summary.key)) {
                continue;
            }

            let mut manifest = match directory.backups().view_with(id, paging).await {
                // Pruning has removed it since the listing, because another backup contains it.
                Err(BackupError::Missing(_)) => continue,
                manifest => manifest?,
            };
            listing.load_suspects(&mut manifest).await?;
            directory.pages().load_records(&mut manifest, chain.end..=chain.end).await?;
            if is_own && clusters.insert((owner(&summary.cluster), summary.first)) {
                let ancestor_end = cluster.is_none().then_some(chain.end);
                self.note_cutoff(directory, &mut manifest, ancestor_end).await?;
            }

            let backup = SourceBackup { directory: Arc::clone(directory), id: id.clone() };
            let spans = Span::of_manifest(directory, &manifest).collect();
            self.add(spans, chain.end, listing, Some(backup)).await?;
        }
        Ok(backups.len())
    }

    /// Adds the increments of a chain that the key ring decrypts, as one source.
    async fn add_increments(
        &mut self,
        chain: &Chain,
        listing: &Listing<'_>,
    ) -> Result<(), BackupError> {
        // If a narrowed view leaves a hole, the inventory is taken again with all increments.
        let first = listing.lister.backups.first_increment_after(u64::MAX);
        let mut names = chain.directory.increments().list_from(first).await?;
        names.retain(|name| chain.directory.keys().decrypts(name.object.key));

        let spans = names.into_iter().filter(|name| name.first > 0).map(|name| {
            Span::new(&chain.directory, Location::Increment(Box::new(name)), name.first, name.last)
        });
        self.add(spans.collect(), chain.end, listing, None).await
    }

    /// Adds the spans of one source under the next rank. It skips those that are not needed or were
    /// added before, and cuts the others at `end`, the last sequence of their chain.
    async fn add(
        &mut self,
        spans: Vec<Span>,
        end: u64,
        listing: &Listing<'_>,
        backup: Option<SourceBackup>,
    ) -> Result<(), BackupError> {
        let rank = self.backups.len();
        self.backups.push(backup);

        for mut span in spans {
            if span.first > self.lacking.min(end) || !self.seen.insert((span.first, span.path())) {
                continue;
            }
            if span.last > end {
                // The chain hash there is that of the genesis which continues this chain.
                (span.last, span.payloads) = (end, None);
            }
            span.fault = listed_fault(listing, &span).await?;
            self.all.push(Candidate { span, rank });
        }
        Ok(())
    }

    /// Adds spans that were read from objects which no manifest names.
    pub(super) fn add_unnamed(&mut self, spans: Vec<Span>) {
        let rank = self.backups.len();
        self.backups.push(None);
        self.all.extend(spans.into_iter().map(|span| Candidate { span, rank }));
    }
}

/// Returns the reason why a span cannot be read, as far as the listing of its directory shows.
async fn listed_fault(listing: &Listing<'_>, span: &Span) -> Result<Option<Cause>, BackupError> {
    let Some((object, path)) = span.object().zip(span.path()) else { return Ok(span.fault) };
    let is_unreadable = match span.place {
        Location::Increment(_) => listing.unreadable.contains_key(&path),
        _ => match listing.fault(&object).await? {
            Some(BackupError::Missing(_)) => {
                return Ok(crate::guard!(InventoryNamesMissing).then_some(Cause::Missing));
            }
            fault => fault.is_some(),
        },
    };

    let lacking_key = object.key.filter(|_| !span.source.keys().decrypts(object.key));
    Ok(lacking_key.map(Cause::Encrypted).or(is_unreadable.then_some(Cause::Unreadable)))
}
