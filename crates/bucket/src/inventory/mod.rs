//! The records that a bucket must hold, and the objects that hold them.
//!
//! The newest backup names the end of the ledger, and its certificates name the chains that it
//! continues. The start is recorded in the bucket. Invariant: the spans of an [`Inventory`] cover
//! every sequence in between that has not expired, so records without a readable object show as a
//! [`Hole`] and never as a later start.
//!
//! An inventory is taken in three steps:
//!
//! 1. `candidates` gathers the objects that may hold the records.
//! 2. `duty` finds the first record that the bucket must hold, and the accepted losses.
//! 3. `walk` chooses one object for each record.

pub(crate) mod candidates;
mod check;
mod duty;
pub(crate) mod erasures;
mod hole;
mod join;
mod period;
mod replay;
pub(crate) mod stored_tails;
mod tail;
mod walk;

pub use crate::replay::span::{Cause, Span, eras_from};
pub use check::{Checked, NeededKey};
pub(crate) use duty::has_accepted_loss;
pub use duty::{accept_loss, accept_loss_with};
pub use erasures::forget_order;
pub(crate) use erasures::{attach_orders, backup_orders, timeline_orders};
pub use hole::Hole;
pub use stored_tails::CheckedTails;
pub use tail::Tail;

use crate::{
    BackupError,
    format::{
        DOCUMENTS, Directory,
        content::Content,
        manifest::{Object, Position, Segment, owner},
        view::{ManifestView, Part},
    },
    listing::Paging,
    replay::{check::Check, forks::select, timeline::TimelineView},
    repository::Repository,
};
use candidates::{Candidates, SourceBackup};
use cretoai_archive::{Era, Lineage};
use cretoai_control::{archiver::ArchiveIdentity, keys::MlDsa87};
use cretoai_types::Hash;
use duty::Duty;
use object_store::path::Path;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The directories whose names decide an inventory, apart from those of backups and objects.
pub const MARKER_DIRECTORIES: [Directory; 4] =
    [Directory::Cutoffs, Directory::Inventory, Directory::Losses, Directory::Unreadable];

/// A chain of the lineage.
pub(crate) struct Chain {
    /// The chain's directory in the bucket.
    pub(crate) directory: Arc<Repository>,
    /// The last sequence that belongs to the ledger. A restore discarded any later ones.
    pub(crate) end: u64,
}

/// The ledger in a bucket, from its start or cutoff to the end of one backup.
pub struct Inventory {
    /// The ID of that backup, if [`Self::open`] has chosen it.
    pub(crate) id: Option<String>,
    /// The manifest of that backup.
    pub head: ManifestView,
    /// The verified certificates of the chain and its ancestors.
    pub lineage: Lineage,
    /// The epochs of the chain and its ancestors, each with its validators.
    pub eras: Vec<Era>,
    /// Consecutive spans, oldest first.
    pub spans: Vec<Span>,
    /// The ranges of the spans that have a fault.
    pub(crate) holes: Vec<Hole>,
    /// Whether the records before the first span have expired.
    pub is_expired: bool,
    /// The chain, and then its ancestors, newest first.
    pub(crate) chains: Vec<Chain>,
    /// The start of the ledger, its cutoff and its accepted losses.
    duty: Duty,
    /// The older backups that name spans.
    pub(crate) older: Vec<SourceBackup>,
    /// The paths of the objects that a rebuild may use, although no verified backup names them.
    orphans: BTreeSet<Path>,
    /// The paths of the objects of `head` that are not intact.
    damaged: Vec<String>,
    /// Whether a backup that counts and may have more records than `head` could not be read.
    is_fallback: bool,
    /// The times of the cluster's verified backups that no archiver wrote, in Unix milliseconds.
    pub(crate) scheduled_ms: Vec<i64>,
    /// The end of the last listing or pass of reads, as the repository's uptime.
    pub(crate) observed_at: Duration,
    pub(crate) paging: Paging,
}

impl Inventory {
    /// Takes the inventory up to the verified backup with the most records.
    ///
    /// # Errors
    /// The bucket failed, or has no backup whose certificates can be read.
    pub async fn open(repository: &Repository) -> Result<Self, BackupError> {
        Self::open_with(repository, Paging::Eager).await
    }

    /// Takes the inventory with one span for each intact page, which it does not load.
    ///
    /// It names the same holes as [`Self::open`], and serves to report and maintain the archive,
    /// but not to replay, copy or expire records.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub async fn open_sparse(repository: &Repository) -> Result<Self, BackupError> {
        Self::open_with(repository, Paging::Sparse).await
    }

    /// Takes the inventory of an earlier destination, from which the history is to be copied.
    ///
    /// # Errors
    /// Those of [`Self::open`]. If the chain has no backup there, the error says how to copy those
    /// of its ancestor.
    pub async fn open_source(repository: &Repository) -> Result<Self, BackupError> {
        Self::open(repository).await.map_err(|error| match error {
            BackupError::Settings(reason) => BackupError::Settings(format!(
                "{reason}; if this chain was restored and never backed up there, run \
                 `cretoai-backup copy` with its ancestor's --chain-id, and abandon that destination"
            )),
            other => other,
        })
    }

    /// Takes the inventory up to a backup, which need not be published yet. Unless `paging` is
    /// eager, it has the limits of [`Self::open_sparse`].
    ///
    /// # Errors
    /// The bucket failed, or the certificates are invalid.
    pub async fn up_to(
        repository: &Repository,
        head: ManifestView,
        lineage: Lineage,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        Self::with_spans(repository, head, lineage, Vec::new(), paging).await
    }

    /// Takes the inventory, and tries once more if an object turns out to be unreadable.
    async fn open_with(repository: &Repository, paging: Paging) -> Result<Self, BackupError> {
        match Box::pin(Self::open_once(repository, paging)).await {
            // A merge may have replaced the newest backup meanwhile, or one of its pages is lost.
            Err(error) if error.is_unreadable() => {
                Box::pin(Self::open_once(repository, paging)).await
            }
            opened => opened,
        }
    }

    async fn open_once(repository: &Repository, paging: Paging) -> Result<Self, BackupError> {
        let backups = repository.backups().list_with(paging).await?;
        let (id, chosen) = select(repository, &backups).await?;
        let is_fallback =
            repository.backups().counted(&backups).await?.iter().any(|(backup, _)| {
                match &backup.manifest {
                    Ok(other) => other.sequence > chosen.sequence,
                    Err(_) => backup.id > id,
                }
            });

        let verified =
            backups.iter().filter(|backup| backup.verified).flat_map(|backup| &backup.manifest);
        let scheduled = verified.filter(|summary| summary.cluster == owner(&chosen.cluster));
        let scheduled_ms = scheduled.map(|summary| summary.made_at.as_millisecond()).collect();
        drop(backups);

        let TimelineView { manifest, lineage, .. } =
            TimelineView::load(repository, &id, paging).await?;
        // The gateway vouches for the end in the manifest, so the certificates must lead there.
        Check::of(&id, &manifest, &lineage)?;

        Ok(Self {
            id: Some(id),
            is_fallback,
            scheduled_ms,
            ..Self::with_spans(repository, manifest, lineage, Vec::new(), paging).await?
        })
    }

    /// Takes the inventory up to `head`. The spans in `unnamed` serve for records that no backup
    /// has.
    ///
    /// The repository may leave out older backups and increments. If a hole remains that one of
    /// those could fill, the inventory is taken again with a wider view.
    pub(crate) async fn with_spans(
        repository: &Repository,
        head: ManifestView,
        lineage: Lineage,
        unnamed: Vec<Span>,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        let first_pass = Self::take(repository, head, lineage, unnamed.clone(), paging, false);
        let mut inventory = Box::pin(first_pass).await?;

        // The newest backups start after an accepted loss, so only omitted ones name the records
        // before it. If 500 to 510 are lost, one backup that reaches 499 usually has all of those.
        let pairs = inventory.holes.windows(2).filter(|pair| !pair[0].accepted && pair[1].accepted);
        let sought = Vec::from_iter(pairs.map(|pair| pair[0].last));
        if !sought.is_empty()
            && inventory.chains.iter().any(|chain| chain.directory.backups().omits_backups())
        {
            let view = repository.seeking(sought);
            let Self { head, lineage, .. } = inventory;
            let second_pass = Self::take(&view, head, lineage, unnamed.clone(), paging, false);
            inventory = Box::pin(second_pass).await?;
        }

        let hides_backups =
            inventory.chains.iter().any(|chain| chain.directory.backups().hides_backups());
        let oldest = inventory.holes.iter().find(|hole| !hole.accepted);
        let may_have_copy = |hole: &Hole| {
            let parent = inventory.chains.get(1);
            let is_inherited = parent.is_some_and(|parent| hole.first <= parent.end);
            (hides_backups && !repository.backups().omits_only_before(hole.first))
                || hole.first <= repository.backups().first_increment()
                || (is_inherited && repository.dir().shows_trash())
        };
        if !oldest.is_some_and(may_have_copy) {
            return Ok(inventory);
        }

        // A superseded backup or a merged increment has the last copy if the backup that replaced
        // it has lost an object since.
        let Self { head, lineage, .. } = inventory;
        Box::pin(Self::take(repository, head, lineage, unnamed, paging, true)).await
    }

    /// Takes the inventory with one view of the bucket. With `with_superseded`, that view includes
    /// superseded backups and merged increments.
    async fn take(
        repository: &Repository,
        mut head: ManifestView,
        lineage: Lineage,
        unnamed: Vec<Span>,
        paging: Paging,
        with_superseded: bool,
    ) -> Result<Self, BackupError> {
        let eras =
            lineage.verify(head.chain_id, &MlDsa87).map_err(|error| BackupError::Refused {
                object: format!("the certificates of chain {}", head.chain_id),
                why: error,
            })?;

        let geneses = lineage.0.iter().rev().map(|chain| &chain.genesis.genesis);
        let view = |directory: Repository| {
            Arc::new(if with_superseded { directory.with_superseded() } else { directory })
        };
        let ancestors = geneses.filter_map(|genesis| {
            let directory = view(repository.of_chain(genesis.origin.as_ref()?.chain_id));
            Some(Chain { directory, end: genesis.opening().0 })
        });
        let own = Chain { directory: view(repository.clone()), end: head.sequence };
        let mut chains: Vec<Chain> = [own].into_iter().chain(ancestors).collect();

        if with_superseded && repository.dir().shows_trash() {
            // A view of the trash shows the manifests of one chain, so each ancestor needs its own.
            for ancestor in &mut chains[1..] {
                let live = ancestor.directory.without_trash();
                ancestor.directory = Arc::new(Box::pin(live.with_trash()).await?);
            }
        }

        repository.pages().load_if(&mut head, |_| paging == Paging::Eager).await?;
        let mut candidates = Candidates::gather(&chains, &mut head, paging).await?;
        let orphans = unnamed.iter().filter_map(Span::path).collect();
        candidates.add_unnamed(unnamed);
        let duty = Duty::load(&chains, &head, &candidates).await?;
        let damaged = std::mem::take(&mut candidates.damaged);
        let (spans, older) = walk::select(candidates, &head, &eras, &duty).await?;
        let holes = Hole::among(&spans);

        let mut inventory = Self {
            id: None,
            head,
            lineage,
            eras,
            spans,
            holes,
            is_expired: false,
            chains,
            duty,
            older,
            orphans,
            damaged,
            is_fallback: false,
            scheduled_ms: Vec::new(),
            observed_at: repository.dir().uptime(),
            paging,
        };
        inventory.is_expired = (1..=inventory.duty.expired).contains(&(inventory.first() - 1));
        Ok(inventory)
    }

    /// Returns the directory of the newest chain.
    pub(crate) fn repository(&self) -> &Repository {
        &self.chains[0].directory
    }

    /// Returns the first sequence that the bucket must hold.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.spans.first().map_or(self.head.sequence.saturating_add(1), |span| span.first)
    }

    /// Returns the last sequence of the newest backup.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.head.sequence
    }

    /// Returns whether the records before [`Self::first`] have expired. If not, they were pruned
    /// before the first backup.
    #[must_use]
    pub const fn starts_at_cutoff(&self) -> bool {
        self.is_expired
    }

    /// Returns the IDs of the chain and its ancestors, oldest first.
    #[must_use]
    pub fn chain_ids(&self) -> Vec<Hash> {
        self.lineage.0.iter().map(|chain| chain.genesis.genesis.chain_id()).collect()
    }

    /// Returns the ranges that cannot be read, oldest first, including accepted losses.
    #[must_use]
    pub fn holes(&self) -> Vec<Hole> {
        self.holes.clone()
    }

    /// Describes the oldest hole that nobody has accepted, and counts the others.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let mut open = self.holes.iter().filter(|hole| !hole.accepted);
        let hole = open.next()?;
        let parent = self.lineage.0.last().and_then(|chain| chain.genesis.genesis.origin.as_ref());
        let is_unknown = self.duty.lacks_ancestor && hole.cause == Cause::NoBackup;
        // The ancestor's cutoff is in its own directory, so expiry looks like a loss here.
        let oldest = match parent.filter(|parent| is_unknown && hole.last <= parent.sequence().0) {
            Some(parent) => format!(
                "no backup here has records {} to {}, which may have expired before the restore; \
                 keep any earlier destination until the archiver or `cretoai-backup copy \
                 --chain-id {}` has copied it, or run `cretoai-backup repair`",
                hole.first, hole.last, parent.chain_id
            ),
            None => hole.to_string(),
        };

        Some(match open.count() {
            0 => oldest,
            more => format!("{oldest} (and {more} more)"),
        })
    }

    /// Returns whether the record `sequence` is known to be outside the chain's own directory: it
    /// precedes the archive, an ancestor supplies it, or its loss was accepted.
    pub(crate) fn explains_absence(&self, sequence: u64) -> bool {
        let span = self.spans.iter().find(|span| (span.first..=span.last).contains(&sequence));
        span.map_or(sequence < self.first(), |span| {
            let is_inherited = !span.source.dir().is_of_chain(&self.head.chain_id.to_string());
            span.is_accepted || (is_inherited && span.fault.is_none())
        })
    }

    /// Returns the identity of the archive, for a watermark.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn identity(&self) -> Result<ArchiveIdentity, BackupError> {
        let is_complete = self.problem().is_none() && (self.first() == 1 || self.is_expired);
        self.repository().identity().for_watermark(&self.head, is_complete).await
    }

    /// Describes the records that no new backup can take over, and that still need an old key.
    #[must_use]
    pub fn old_key_notice(&self) -> Option<String> {
        let hole = self.spans.iter().rposition(|span| span.fault.is_some())?;
        let current = self.repository().keys().current_id();
        let mut readable = self.spans[..hole].iter().filter(|span| span.fault.is_none());
        let span = readable.rfind(|span| span.key_id().is_some_and(|id| Some(id) != current))?;
        let (last, key) = (span.last, span.key_id()?);
        Some(format!("records up to {last} lie before a hole, and still need key {key}"))
    }

    /// Returns the paths of all that the ledger needs apart from the newest backup: older records,
    /// the backups that name them, cutoffs, client lists, erasure orders and accepted losses.
    pub(crate) async fn other_paths(&self) -> Result<Vec<Path>, BackupError> {
        let mut paths = self.metadata_paths().await?;
        paths.extend(self.older_spans().filter_map(Span::path));
        for directory in [Directory::Identity, Directory::Erasures] {
            let listed = self.repository().dir().list(directory).await?;
            paths.extend(listed.into_iter().map(|(_, stored)| stored.location));
        }

        for SourceBackup { directory, id } in &self.older {
            let manifest = directory.backups().view_with(id, Paging::Eager).await?;
            paths.extend(manifest.pages.iter().flat_map(|page| directory.pages().paths(page)));

            let mut names = vec![id.clone()];
            names.extend(manifest.certificates().iter().map(Object::name));
            for object in manifest.certificates() {
                if directory.blobs().stat(&object).await?.is_some() {
                    paths.push(directory.blobs().path(&object.name()));
                }
            }

            for kind in [
                Directory::Backups,
                Directory::Catalog,
                Directory::Verified,
                Directory::Damaged,
                Directory::Replicas,
            ] {
                let listed = directory.dir().list(kind).await?.into_iter();
                let own =
                    listed.filter(|(listed, _)| names.iter().any(|name| listed.contains(name)));
                paths.extend(own.map(|(_, stored)| stored.location));
            }
        }
        Ok(paths)
    }

    /// Returns the paths of the documents, the tails and the start markers of all chains.
    pub(crate) async fn metadata_paths(&self) -> Result<Vec<Path>, BackupError> {
        let mut paths = Vec::new();
        for Chain { directory, .. } in &self.chains {
            for name in DOCUMENTS.into_iter().chain([Directory::Inventory, Directory::Tails]) {
                let listed = directory.dir().list(name).await?;
                paths.extend(listed.into_iter().map(|(_, stored)| stored.location));
            }
        }
        Ok(paths)
    }

    /// Returns all published backups that name spans, the newest one last.
    pub(crate) fn backups(&self) -> Vec<SourceBackup> {
        let directory = Arc::clone(&self.chains[0].directory);
        let head = self.id.clone().map(|id| SourceBackup { directory, id });
        self.older.iter().cloned().chain(head).collect()
    }

    /// Reads the records from `first` to the end of `part`, in its format, from whichever
    /// objects have them. Returns `None` if some have no such copy. The content is not verified
    /// yet.
    pub(crate) async fn read(
        &self,
        first: u64,
        part: &Part,
    ) -> Result<Option<(Segment, Content)>, BackupError> {
        let end = part.end();
        let blocks = part.has_blocks();
        let rest = &self.spans[self.spans.partition_point(|span| span.last < first)..];
        let spans = &rest[..rest.partition_point(|span| span.first <= end.sequence)];
        let is_usable = |span: &Span| span.fault.is_none() && span.blocks == blocks;
        if first < self.first() || end.sequence > self.last() || !spans.iter().all(is_usable) {
            return Ok(None);
        }

        let mut bytes = Vec::new();
        for span in spans {
            let records = span.first.max(first)..=span.last.min(end.sequence);
            let part = span.download().await?.clip(records).map_err(|fault| span.error(fault))?;
            bytes.extend_from_slice(&part.bytes);
        }

        let Some(object) = spans.last().and_then(Span::object) else { return Ok(None) };
        let Position { sequence: last, chain_hash, payloads } = end;
        let segment = Segment { object, last, chain_hash, payloads, blocks };
        Ok(Some((segment, Content::of(&segment, bytes.into()))))
    }

    /// Returns the readable spans before the start of the newest backup.
    pub(crate) fn older_spans(&self) -> impl Iterator<Item = &Span> {
        let older = self.spans.iter().take_while(|span| span.last < self.head.first());
        older.filter(|span| span.fault.is_none())
    }
}
