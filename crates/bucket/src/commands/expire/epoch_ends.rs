//! Finds the headers of the records that end epochs.
//!
//! An epoch's certificate names the chain hash of its last record, but not the time. Only that
//! record's header proves when the epoch's keys were retired, so it must outlive the record: each
//! [cutoff](crate::stores::CutoffStore) keeps the headers before it. A header is checked against the
//! certificate, so it may come from anywhere.

use crate::{
    BackupError,
    format::{content::Content, view::Part},
    inventory::Inventory,
    listing::Paging,
    replay::{span::Span, timeline::TimelineView},
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_types::{CheckpointState, Epoch, Hash};
use cretoai_verify::{TrustFile, anchor::RecordHeader};
use tracing::warn;

/// The objects in which a record is sought if the timeline's backup names an unreadable one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// Only the object that the backup names is tried.
    Named,
    /// The objects of all backups are tried, which takes a listing of all objects.
    Any,
}

/// Reads single records. A rotation of all keys ends several epochs within one object.
struct Objects<'a> {
    repository: &'a Repository,
    timeline: &'a TimelineView,
    copies: Copies,
    inventory: Option<Inventory>,
    /// The object that was read last.
    last: Option<Content>,
}

/// Returns the unverified headers that the cutoffs of a chain and of its ancestors keep.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn kept(
    repository: &Repository,
    lineage: &Lineage,
) -> Result<Vec<RecordHeader>, BackupError> {
    let mut headers = repository.cutoffs().kept_epoch_ends().await?;
    for origin in lineage.0.iter().filter_map(|chain| chain.genesis.genesis.origin.as_ref()) {
        match repository.of_chain(origin.chain_id).cutoffs().kept_epoch_ends().await {
            // A restored cluster may lack permissions in its ancestors' directories.
            Err(error) if error.is_forbidden() => {}
            inherited => headers.extend(inherited?),
        }
    }
    Ok(headers)
}

/// Returns the headers of the epochs that end with the record `last` or earlier, as far as the
/// bucket has them.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn read_through(
    repository: &Repository,
    timeline: &TimelineView,
    last: u64,
) -> Result<Vec<RecordHeader>, BackupError> {
    let mut ends = timeline.lineage.epoch_ends();
    ends.retain(|(_, end)| end.sequence.0 <= last);
    read(repository, timeline, &ends, Copies::Any).await
}

/// Returns the headers of the epochs that end before the first record of a restore's timeline.
pub(crate) async fn read_skipped(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<Vec<RecordHeader>, BackupError> {
    let mut ends = timeline.lineage.epoch_ends();
    ends.retain(|(_, end)| end.sequence.0 < timeline.manifest.first());
    read(repository, timeline, &ends, Copies::Named).await
}

/// Returns the epochs of the chain `chain_id`, with the times at which `epoch` began and ended as
/// far as the bucket has them.
///
/// # Errors
/// The bucket failed, or the timeline lacks that chain.
pub async fn timed_trust_file(
    repository: &Repository,
    timeline: &TimelineView,
    chain_id: Hash,
    epoch: Epoch,
) -> Result<TrustFile, BackupError> {
    let mut chains = timeline.lineage.0.iter();
    let chain = chains.find(|chain| chain.genesis.genesis.chain_id() == chain_id);
    let chain =
        chain.ok_or_else(|| BackupError::Settings(format!("chain {chain_id} is unknown")))?;
    let trust = TrustFile::from_steps(chain.epochs.clone(), &chain.genesis.genesis, None);
    let mut trust = trust.map_err(|error| BackupError::Archive(error.to_string()))?;

    let mut ends = timeline.lineage.epoch_ends();
    ends.retain(|(id, end)| *id == chain_id && (end.epoch == epoch || end.epoch.next() == epoch));
    trust.add_times(read(repository, timeline, &ends, Copies::Any).await?);
    Ok(trust)
}

/// Returns the headers of those `ends` that a cutoff keeps or an object has.
async fn read(
    repository: &Repository,
    timeline: &TimelineView,
    ends: &[(Hash, &CheckpointState)],
    copies: Copies,
) -> Result<Vec<RecordHeader>, BackupError> {
    if ends.is_empty() {
        return Ok(Vec::new());
    }

    let kept = kept(repository, &timeline.lineage).await?;
    let mut objects = Objects { repository, timeline, copies, inventory: None, last: None };
    let mut headers = Vec::new();
    for (chain_id, end) in ends {
        let is_last = |header: &RecordHeader| header.leads_to(*chain_id, end);
        if let Some(header) = kept.iter().find(|header| is_last(header)) {
            headers.push(header.clone());
            continue;
        }

        match Box::pin(objects.header(end)).await {
            Err(error) if error.is_unreadable() => {
                warn!(%error, epoch = end.epoch.0, "cannot read the last record of an epoch");
            }
            header => headers.extend(header?.filter(is_last)),
        }
    }
    Ok(headers)
}

impl Objects<'_> {
    /// Returns the header of the record with which an epoch ends, if an object has it.
    async fn header(&mut self, end: &CheckpointState) -> Result<Option<RecordHeader>, BackupError> {
        let sequence = end.sequence.0;
        let mut record = self.last.as_ref().and_then(|content| content.record(sequence));
        if record.is_none() {
            self.last = self.download(sequence).await?;
            record = self.last.as_ref().and_then(|content| content.record(sequence));
        }
        Ok(record.map(|record| RecordHeader::of(end.epoch, &record)))
    }

    /// Reads the object that the timeline names, or its backup if a restore has cut the timeline.
    async fn download_named(&self, sequence: u64) -> Result<Option<Content>, BackupError> {
        let repository = self.repository;
        let timeline = self.timeline;
        if sequence >= timeline.manifest.first() {
            let segment = repository.pages().segment_at(&timeline.manifest, sequence).await?;
            let Some(part) = segment.map(Part::Object) else { return Ok(None) };
            let index = timeline.manifest.index_of(sequence);
            return Ok(Some(timeline.content(repository, index, &part).await?.1));
        }

        let backup = repository.backups().view_with(&timeline.id, Paging::Lazy).await?;
        if sequence < backup.first() {
            return Ok(None);
        }
        let Some(segment) = repository.pages().segment_at(&backup, sequence).await? else {
            return Ok(None);
        };
        Ok(Some(Content::of(&segment, repository.blobs().get_unmarked(&segment.object).await?)))
    }

    /// Reads an object that has the record `sequence`. If the timeline names none, or `copies`
    /// allows replacing an unreadable one, the inventory supplies it.
    async fn download(&mut self, sequence: u64) -> Result<Option<Content>, BackupError> {
        match Box::pin(self.download_named(sequence)).await {
            Ok(None) => {}
            Err(error) if error.is_unreadable() && self.copies == Copies::Any => {}
            named => return named,
        }

        let inventory = match &mut self.inventory {
            Some(inventory) => inventory,
            empty => empty.insert(Inventory::open_sparse(self.repository).await?),
        };
        let has_record = |span: &&Span| (span.first..=span.last).contains(&sequence);
        let span = inventory.spans.iter().find(has_record).filter(|span| span.fault.is_none());
        let Some(span) = span else { return Ok(None) };
        match span.load().await?.iter().find(has_record) {
            Some(object) => object.download().await.map(Some),
            None => Ok(None),
        }
    }
}
