//! Restores a backup into nodes that have no chain yet.
//!
//! This program verifies the backup, and each node verifies it once more: no node believes the
//! bucket, this program or another node. An interrupted restore continues at the progress of each
//! node.
//!
//! A restore may leave out old records. `latest` starts after the newest records that have no
//! intact copy, and says so. If a restore leaves out an erasure order, it starts after the entries
//! that only this order hides, so that the nodes do not publish them again.
//!
//! Every restore starts with [`run_preflight`], which finds every such loss before it decides.
//! [`cretoai_archive_rules::restore`] and [`cretoai_archive_rules::preflight`] have the rules.

mod earlier;
mod holes;
mod preflight;
mod proof;
mod request;
mod source;
mod start;
mod tails;
mod unverified;
mod verdict;

pub use cretoai_archive_rules::preflight::{Form, Intent};
pub use preflight::{Delivered, Outcome, Preflight, run_preflight};
#[doc(hidden)]
pub use proof::Proved;
pub use request::{End, Request};
pub use verdict::{Approval, Warning};

use crate::{
    BackupError,
    commands::expire::epoch_ends,
    erasure::Orders,
    format::{content::Content, point::Point},
    inventory::timeline_orders,
    listing::Paging,
    replay::{
        check::{Check, Verified, expect},
        forks::LATEST,
        point::Mark,
        timeline::{Retained, TimelineView},
    },
    repository::Repository,
    trust::Trust,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{Blocks, Lineage};
use cretoai_archive_rules::{preflight::Concern, restore::Start};
use cretoai_control::{
    archive::{ArchiveClient, RestorePlan, Restored, SEGMENT},
    client::ControlError,
};
use cretoai_types::{CheckpointCertificate, Hash, encode};
use futures::{StreamExt, future::try_join_all};
use source::Source;
use start::Trimmed;
use std::pin::pin;
use tracing::{info, warn};

/// This many headers fit into a request with any number of validators.
const EPOCH_ENDS_PER_REQUEST: usize = 128;

/// A node without a chain that accepts an archive. Each [`Restored`] that it returns is its
/// progress.
#[async_trait]
pub trait RestoreSink: Send + Sync {
    /// Sends the encoded [`Lineage`].
    async fn put_lineage(&self, lineage: Bytes) -> Result<Restored, ControlError>;
    /// Announces the records that follow.
    async fn plan_restore(&self, plan: &RestorePlan) -> Result<Restored, ControlError>;
    /// Sends the next records as frames.
    async fn put_records(&self, records: Bytes) -> Result<Restored, ControlError>;
    /// Sends the next records as segment blocks.
    async fn put_blocks(&self, blocks: Bytes) -> Result<Restored, ControlError>;
    /// Sends the encoded tail, after all records.
    async fn put_tail(&self, _tail: Bytes) -> Result<(), ControlError> {
        Ok(())
    }
    /// Sends the encoded headers of records that end epochs.
    #[doc(hidden)]
    async fn put_epoch_ends(&self, _headers: Bytes) -> Result<(), ControlError> {
        Ok(())
    }
}

#[async_trait]
impl RestoreSink for ArchiveClient {
    async fn put_lineage(&self, lineage: Bytes) -> Result<Restored, ControlError> {
        Self::put_lineage(self, lineage).await
    }

    async fn plan_restore(&self, plan: &RestorePlan) -> Result<Restored, ControlError> {
        Self::plan_restore(self, plan).await
    }

    async fn put_records(&self, records: Bytes) -> Result<Restored, ControlError> {
        Self::put_records(self, records).await
    }

    async fn put_blocks(&self, blocks: Bytes) -> Result<Restored, ControlError> {
        Self::put_blocks(self, blocks).await
    }

    async fn put_tail(&self, tail: Bytes) -> Result<(), ControlError> {
        Self::put_tail(self, tail).await
    }

    async fn put_epoch_ends(&self, headers: Bytes) -> Result<(), ControlError> {
        Self::put_epoch_ends(self, headers).await
    }
}

/// A node, and the last record that it has.
struct Target<'a> {
    client: &'a dyn RestoreSink,
    sequence: u64,
}

/// Returns the clients of nodes as sinks.
#[must_use]
pub fn sinks(nodes: Vec<ArchiveClient>) -> Vec<Box<dyn RestoreSink>> {
    nodes.into_iter().map(|node| Box::new(node) as Box<dyn RestoreSink>).collect()
}

/// Brings the backup `id` into all `nodes`, whole or up to the last checkpoint before `point`. With
/// `expected`, the backup must end at that chain hash. Returns what the nodes have then.
///
/// # Errors
/// [`BackupError`]. The same call continues the restore.
pub async fn restore(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    point: Option<Point>,
    nodes: Vec<ArchiveClient>,
) -> Result<Verified, BackupError> {
    let request = Request { id: id.to_owned(), chain_hash: expected, point, ..Request::default() };
    let open = || std::future::ready(Ok(repository.clone()));
    let outcome = Box::pin(run_preflight(open, &request, |_| ())).await?;
    outcome.contents?.restore(nodes).await
}

/// Selects and verifies the records of a timeline without a preflight, so that a test can observe
/// those steps alone.
///
/// # Errors
/// [`BackupError`].
#[cfg(feature = "mutants")]
pub async fn replay_selection(
    repository: &Repository,
    timeline: TimelineView,
    point: Option<Point>,
    retained: Retained,
) -> Result<Verified, BackupError> {
    let selection = Selection::select(repository, timeline, point, retained).await?;
    let (restored, late_start) = execute(selection, &[]).await?;
    Ok(Verified { warning: late_start.map(|late| late.message), ..restored })
}

/// Returns the timeline that a restore of `id` reads. With `expected`, it must end at that chain
/// hash. A restore loads the pages that it needs.
///
/// # Errors
/// Those of [`TimelineView::load`].
pub async fn open_view(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    paging: Paging,
) -> Result<TimelineView, BackupError> {
    // Naming the chain hash selects one history.
    let trust = repository.trust();
    let trust = Trust { confirmed: expected.or(trust.confirmed), ..trust };
    let timeline =
        TimelineView::load_across_gaps(&repository.clone().with_trust(trust), id, paging).await?;
    expect(&timeline.id, &timeline.manifest, expected)?;
    Ok(timeline)
}

/// Sends the selected records to the nodes. Also returns the warning of a late start.
async fn execute(
    selection: Selection,
    nodes: &[Box<dyn RestoreSink>],
) -> Result<(Verified, Option<Warning>), BackupError> {
    let Selection { source, mark, checkpoint, first, own_first, retained, checked } = selection;
    let repository = &source.repository.clone();
    let end = checkpoint.state.sequence.0;

    let mut orders = timeline_orders(repository, &source.timeline, first).await?;
    orders.ends.insert(source.timeline.manifest.chain_id, end);
    // A refusal must come before the nodes are bound to this end.
    last_hidden(&orders, first, end)?;

    let lineage = source.timeline.lineage.clone().up_to(checkpoint);
    let mut targets = try_join_all(nodes.iter().map(|node| begin(&**node, &lineage))).await?;
    let progress = targets.iter().map(|target| target.sequence);
    let start = Start::new(source.timeline.manifest.first(), first, progress);
    let hidden = last_hidden(&orders, start.exposed, end)?;
    let first = start.after(hidden).map_err(|hidden| {
        BackupError::Settings(format!(
            "the restore cannot be resumed, because a node may already have record {hidden}, of \
             which a later order hides an entry; give the nodes empty volumes"
        ))
    })?;

    let scope = PlanScope { retained, end, hides_entries: orders.has_kept_hide(first) };
    // A resumed restore may need other records than those that the preflight has read.
    let trimmed = match checked.filter(|checked| checked.records == (first..=end)) {
        Some(checked) => *checked,
        None => {
            let mut trimmed = Trimmed::new(source, first..=end, hidden).await?;
            // A volume that is too small is refused before anything is read.
            if trimmed.source.timeline.is_latest && !start.is_resumed {
                plan_all(&mut targets, &trimmed.source.timeline, scope).await?;
            }
            trimmed.read(own_first).await?;
            trimmed
        }
    };

    let late = trimmed.late_start().await?;
    let late =
        late.map(|(cause, text)| Warning::new(Concern::<Hash>::LateStart(cause).code(), text));

    let Trimmed { source, payloads, .. } = trimmed;
    plan_all(&mut targets, &source.timeline, scope).await?;
    Box::pin(send_epoch_ends(&source, nodes)).await?;
    let check = send(&source, end, targets).await?;

    let Some(Mark { checkpoint, payloads: up_to_mark, time }) = mark else {
        return Ok((check.finish()?, late));
    };
    let after_mark = payloads.saturating_sub(up_to_mark);
    let restored = Verified {
        sequence: end,
        chain_hash: checkpoint.state.chain_hash.to_string(),
        payloads: source.timeline.manifest.payloads().saturating_sub(after_mark),
        time,
        ..check.progress()
    };
    Ok((restored, late))
}

/// Joins the descriptions of losses, as [`Verified::warning`] has them.
fn joined(losses: impl IntoIterator<Item = String>) -> Option<String> {
    losses.into_iter().reduce(|all, next| format!("{all}; {next}"))
}

/// The records that a restore is to send.
struct Selection {
    source: Source,
    /// The point that was found, unless the whole timeline is restored.
    mark: Option<Mark>,
    /// The certificate of the last record.
    checkpoint: CheckpointCertificate,
    /// The first record that retention keeps.
    first: u64,
    /// The first record of the backup that was opened. Earlier ones are from other backups.
    own_first: u64,
    retained: Retained,
    /// The source as the preflight has left it, if that has read the records.
    checked: Option<Box<Trimmed>>,
}

impl Selection {
    /// Selects the records of `timeline`. If a page of `latest` is lost, it opens `latest` again
    /// with all pages loaded, which may give another backup.
    async fn select(
        repository: &Repository,
        timeline: TimelineView,
        point: Option<Point>,
        retained: Retained,
    ) -> Result<Self, BackupError> {
        let has_fallback = timeline.is_latest && !timeline.manifest.pages.is_empty();
        let expected = timeline.is_confirmed.then_some(timeline.manifest.chain_hash);
        let select = |timeline| Box::pin(Self::new(repository, timeline, point, retained));
        match select(timeline).await {
            // A lost page makes `latest` another backup, and a refusal must name a valid point.
            Err(error)
                if has_fallback
                    && (error.is_unreadable()
                        || matches!(
                            error,
                            BackupError::Unreadable { .. } | BackupError::Gap { .. }
                        )) =>
            {
                let timeline =
                    Box::pin(open_view(repository, LATEST, expected, Paging::Eager)).await?;
                select(timeline).await
            }
            selection => selection,
        }
    }

    /// Finds the checkpoint at which the restore ends, and the first record that retention keeps.
    async fn new(
        repository: &Repository,
        mut timeline: TimelineView,
        point: Option<Point>,
        retained: Retained,
    ) -> Result<Self, BackupError> {
        let own_first = timeline.manifest.first();
        if timeline.is_latest && own_first > 1 {
            let end = match point {
                None => timeline.manifest.sequence,
                Some(Point::Sequence(sequence)) => sequence,
                Some(Point::Time(_)) => own_first,
            };
            // Otherwise retention would drop the earlier records again.
            if timeline.count_expired(repository, retained, end).await? == 0 {
                Box::pin(earlier::prepend_earlier(repository, &mut timeline)).await?;
            }
        }

        // Locating may switch to another backup, which knows nothing of later records.
        let completeness = timeline.check_complete();
        let mut source = Source::new(repository, timeline);
        let mark = match point {
            Some(point) => Some(source.locate_across_holes(point).await?),
            None if source.timeline.is_latest => {
                // This fails with the sequence to pass if the newest object is lost.
                source.locate(Point::Sequence(source.timeline.manifest.sequence)).await?;
                None
            }
            None => None,
        };

        let last = last_checkpoint(&source.timeline.id, &source.timeline.lineage)?;
        match &mark {
            Some(mark) => source.check_linked(&mark.checkpoint).await?,
            None if crate::guard!(RestoreRefusesGap, completeness.is_err()) => completeness?,
            None => {}
        }

        let checkpoint = mark.as_ref().map_or(last, |mark| mark.checkpoint.clone());
        let expired = source
            .timeline
            .count_expired(repository, retained, checkpoint.state.sequence.0)
            .await?;
        Ok(Self {
            first: source.sequence_before(expired).saturating_add(1),
            source,
            mark,
            checkpoint,
            own_first,
            retained,
            checked: None,
        })
    }

    /// Returns a copy of the source that starts with the first selected record after `hidden`.
    async fn trimmed(&self, hidden: Option<u64>) -> Result<Trimmed, BackupError> {
        let first = hidden.map_or(self.first, |hidden| hidden.saturating_add(1));
        let source = Source::new(&self.source.repository, self.source.timeline.clone());
        Trimmed::new(source, first..=self.checkpoint.state.sequence.0, hidden).await
    }
}

/// Returns the last record from `first` on with an entry that the restored nodes would reveal,
/// because the restore leaves out its erasure order. Fails if no record up to `end` would remain
/// after it.
fn last_hidden(orders: &Orders, first: u64, end: u64) -> Result<Option<u64>, BackupError> {
    let hidden =
        orders.last_hidden_by_discarded(first)?.filter(|_| crate::guard!(RestoreWithholdsHidden));
    if hidden >= Some(end) {
        return Err(BackupError::EndHidden(end));
    }
    Ok(hidden)
}

/// The values that the plans of all nodes share.
#[derive(Clone, Copy)]
struct PlanScope {
    retained: Retained,
    end: u64,
    hides_entries: bool,
}

/// Sends every node its plan, concurrently.
async fn plan_all(
    targets: &mut [Target<'_>],
    timeline: &TimelineView,
    scope: PlanScope,
) -> Result<(), BackupError> {
    try_join_all(targets.iter_mut().map(|target| plan(target, timeline, scope))).await?;
    Ok(())
}

/// Returns the certificate at the end of a backup. It refuses a backup without one, which no chain
/// can continue: the nodes would take all of it, and their operator would wait for its checkpoint
/// for ever.
fn last_checkpoint(id: &str, lineage: &Lineage) -> Result<CheckpointCertificate, BackupError> {
    let newest = lineage.0.last();
    if let Some(checkpoint) = newest.and_then(|chain| chain.checkpoint.clone()) {
        return Ok(checkpoint);
    }

    let fix = match newest.and_then(|chain| chain.genesis.genesis.origin.as_ref()) {
        Some(origin) => format!(
            "restore the one with which that chain began, of chain {} up to sequence {}",
            origin.chain_id,
            origin.sequence()
        ),
        None => "begin a chain without spec.bootstrap; if the old one took any events, first save \
                 them from a surviving node with `cretoai search --stale`"
            .to_owned(),
    };
    Err(BackupError::Early { id: id.to_owned(), fix })
}

/// Sends the nodes the last records of the epochs that end before the restored records.
async fn send_epoch_ends(
    Source { repository, timeline, .. }: &Source,
    nodes: &[Box<dyn RestoreSink>],
) -> Result<(), BackupError> {
    // No record depends on them, so the restore goes on, and a history reader can serve them later.
    let headers = epoch_ends::read_skipped(repository, timeline).await;
    let headers = headers.inspect_err(|error| warn!(%error, "the nodes lack the dates of epochs"));
    for batch in headers.iter().flat_map(|headers| headers.chunks(EPOCH_ENDS_PER_REQUEST)) {
        let batch = Bytes::from(encode(&batch));
        try_join_all(nodes.iter().map(|node| node.put_epoch_ends(batch.clone()))).await?;
    }
    Ok(())
}

/// Sends each node the records up to `end` that it lacks. Returns the replay of those records.
async fn send<'a>(
    source: &'a Source,
    end: u64,
    mut targets: Vec<Target<'_>>,
) -> Result<Check<'a>, BackupError> {
    let manifest = &source.timeline.manifest;
    let min_progress = targets.iter().map(|target| target.sequence).min().unwrap_or_default();
    // The segment with the end is always read, because the result names its time.
    let skipped = manifest.count_through(min_progress).min(manifest.index_of(end));

    let mut check = source.check_from(skipped)?;
    let mut batch = Vec::new();
    let mut contents = pin!(source.read_all(skipped..manifest.parts.len()));
    let mut batched = 0;

    while let Some((_, read)) = contents.next().await {
        let (segment, content) = read?;
        check.take(&segment, &content, drop)?;

        let last = segment.last.min(end);
        if content.blocks {
            // Each request becomes a file on the node, so small objects are sent together.
            batch.extend_from_slice(&content.bytes);
            batched = last;
        }

        let is_full = batch.len() >= SEGMENT && ends_with_certificate(&content);
        if !batch.is_empty() && (is_full || last == end || !content.blocks) {
            let batch = Content::of_blocks(std::mem::take(&mut batch).into());
            deliver(&mut targets, batched, &batch).await?;
        }
        if !content.blocks {
            deliver(&mut targets, last, &content).await?;
        }
        if last == end {
            break;
        }
    }
    Ok(check)
}

fn ends_with_certificate(content: &Content) -> bool {
    let last = Blocks::new(&*content.bytes).map_while(Result::ok).last();
    last.is_some_and(|block| block.info().certified)
}

/// Sends a node the certificates, and returns it with the progress that it reports.
async fn begin<'a>(
    client: &'a dyn RestoreSink,
    lineage: &Lineage,
) -> Result<Target<'a>, BackupError> {
    let sequence = client.put_lineage(encode(lineage).into()).await?.sequence;
    Ok(Target { client, sequence })
}

/// Sends a node the plan. The node refuses one that does not fit its volume or its records.
async fn plan(
    target: &mut Target<'_>,
    timeline: &TimelineView,
    PlanScope { retained, end, hides_entries }: PlanScope,
) -> Result<(), BackupError> {
    let manifest = &timeline.manifest;
    let count = |sequence| manifest.count_through(sequence);
    let (bytes, payloads) = manifest.volume(count(target.sequence.min(end))..count(end));
    let mut first = manifest.first();
    let sealed = manifest.has_blocks();
    if retained != Retained::default() {
        // After a merge, retention may keep the first segment although the node started later.
        first = first.max(target.sequence.saturating_add(1).min(end));
    }

    let plan = RestorePlan { first, bytes, payloads, sealed, hides_entries };
    target.sequence = target.client.plan_restore(&plan).await?.sequence;
    Ok(())
}

/// Sends each node the part of `content` up to `last` that it lacks.
async fn deliver(
    targets: &mut [Target<'_>],
    last: u64,
    content: &Content,
) -> Result<(), BackupError> {
    let behind = targets.iter_mut().filter(|target| target.sequence < last);
    let delivered = behind.map(|target| async move {
        let part = content.clip(target.sequence + 1..=last);
        let part = part.map_err(|fault| BackupError::Archive(fault.to_string()))?;
        let restored = if part.blocks {
            target.client.put_blocks(part.bytes).await?
        } else {
            target.client.put_records(part.bytes).await?
        };
        target.sequence = restored.sequence;
        Ok::<_, BackupError>(())
    });

    try_join_all(delivered).await?;
    info!(sequence = last, "restored");
    Ok(())
}
