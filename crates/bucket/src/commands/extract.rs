//! Writes an extract from a bucket alone, also for records that the nodes have pruned. An extract
//! is a file with the payloads of one topic and period, and the proof that they are complete.
//!
//! The file gets its name only after it has been verified.

use crate::{
    BackupError,
    erasure::Orders,
    inventory::{Inventory, timeline_orders},
    listing::Paging,
    readahead::read_ahead,
    replay::{check::Check, lineage::read_lineage, timeline::TimelineView},
    repository::Repository,
};
use cretoai_archive::Taken;
use cretoai_erasure::Masks;
use cretoai_ledger::erasure_at;
use cretoai_types::{Genesis, Hash, Outcome, Payload};
use cretoai_verify::{
    Options,
    extract::{Scope, Writer},
};
use futures::TryStreamExt;
use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::Path,
    pin::pin,
};
use tempfile::NamedTempFile;

/// An extract that was written and verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extracted {
    /// The chain whose genesis verifies it. A period before a restore belongs to the older chain.
    pub chain_id: Hash,
    /// A sentence for people that says what the extract proves.
    pub summary: String,
}

/// Passes a replay to a writer, which needs each record before its payloads.
struct Feed<'a> {
    writer: Writer<'a, File>,
    orders: Orders,
    masks: Masks,
    /// The payloads of the current record, which wait until that record is complete.
    payloads: Vec<(Hash, Payload, Outcome)>,
    /// The result of the last write. The first failure ends the feed.
    written: io::Result<()>,
}

impl Feed<'_> {
    /// Passes the records between `since_ms` and the start of the backup `id`. They are in older
    /// backups, or in those of the chains that this one continues.
    async fn take_older(
        &mut self,
        repository: &Repository,
        id: &str,
        since_ms: u64,
    ) -> Result<(), BackupError> {
        let manifest = repository.backups().view_with(id, Paging::Eager).await?;
        let lineage = read_lineage(repository, id, &manifest.lineage).await?;
        let inventory = &Inventory::up_to(repository, manifest, lineage, Paging::Eager).await?;
        let spans = inventory.spans_since(since_ms).await?;

        let reads = (0..spans.len()).map(|index| async move {
            let span = &spans[index];
            if span.fault.is_some() {
                return Err(BackupError::Settings(inventory.describe_hole(span)));
            }
            Ok((span, span.download().await?))
        });
        let mut contents = pin!(read_ahead(reads, |read: &Result<_, _>| {
            read.as_ref().is_err_and(BackupError::is_unreadable)
        }));

        while self.needs_records()
            && let Some((span, content)) = contents.try_next().await?
        {
            let replayed = span.replay(&inventory.eras, &content, |step| self.take(step));
            replayed.map_err(|reason| span.error(reason))?;
        }
        Ok(())
    }

    fn needs_records(&self) -> bool {
        self.written.is_ok() && !self.writer.is_complete()
    }

    /// Passes one step of the replay to the writer, unless that is complete or has failed.
    fn take(&mut self, step: Taken) {
        if self.needs_records() {
            self.written = self.write(step);
        }
    }

    fn write(&mut self, step: Taken) -> io::Result<()> {
        if let Some(placed) = step.vertex {
            let payloads = placed.vertex.payloads().zip(placed.outcomes);
            self.payloads
                .extend(payloads.map(|((id, payload), outcome)| (id, payload.clone(), outcome)));
        }
        if let Some(placed) = step.unsigned {
            let payloads = placed.payload_ids.into_iter().zip(placed.vertex.payloads);
            let payloads = payloads.zip(placed.outcomes);
            self.payloads.extend(payloads.map(|((id, payload), outcome)| (id, payload, outcome)));
        }

        if let Some(finished) = step.finished {
            let sequence = finished.record.proposal.sequence.0;
            self.orders.check(sequence).map_err(io::Error::other)?;
            self.writer.record(finished.domain, &finished.record)?;
            for ((id, payload, outcome), index) in self.payloads.drain(..).zip(0..) {
                match erasure_at(&self.masks, payload.topic.as_ref(), (sequence, index)) {
                    Some(erasure) => self.writer.erased(id, payload.topic, outcome, erasure)?,
                    None => self.writer.payload(id, &payload, outcome)?,
                }
            }
        }

        step.checkpoint.map_or(Ok(()), |certificate| self.writer.certificate(&certificate))
    }
}

/// Returns the last readable segment with a record before `since_ms`, with which a proof begins.
async fn segment_before(
    repository: &Repository,
    timeline: &TimelineView,
    since_ms: u64,
) -> Result<Option<usize>, BackupError> {
    let before = timeline.count_before(repository, since_ms).await?;
    for index in before..timeline.manifest.parts.len() {
        match timeline.start_ms(repository, index).await {
            Ok(Some(start_ms)) if start_ms < since_ms => return Ok(Some(index)),
            Ok(_) => break,
            Err(error) if error.is_unreadable() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(before.checked_sub(1))
}

/// Writes the payloads of `scope` with their proof into a file that must not exist. The records
/// reach `margin_ms` past the period, and only the objects around it are read. Records before the
/// timeline come from the inventory. All pages of the timeline must be loaded.
///
/// # Errors
/// [`BackupError`]; then there is no file.
pub async fn extract_view(
    repository: &Repository,
    timeline: &TimelineView,
    (mut scope, margin_ms): (Scope, u64),
    path: &Path,
) -> Result<Extracted, BackupError> {
    // If chain time is ahead, the entries of a future period are yet to come.
    let now_ms = repository.now().as_millisecond().unsigned_abs();
    scope.until_ms = cretoai_verify::extract::Bounds::passed(scope.until_ms, now_ms);
    let file_error = |source| BackupError::File { path: path.display().to_string(), source };
    if path.exists() {
        return Err(file_error(io::ErrorKind::AlreadyExists.into()));
    }

    let TimelineView { id, manifest, lineage, .. } = timeline;
    let since_ms = scope.since_ms;
    let start = segment_before(repository, timeline, since_ms).await?;
    let index = start.unwrap_or(0);

    let chains: Vec<_> =
        lineage.0.iter().map(|chain| (&chain.genesis.genesis, &chain.epochs[..])).collect();
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let spool = tempfile::tempfile_in(directory).map_err(file_error)?;
    let orders = timeline_orders(repository, timeline, 1).await?;
    let mut feed = Feed {
        masks: orders.masks(),
        orders,
        writer: Writer::new(scope, &chains, spool).with_margin(margin_ms),
        payloads: Vec::new(),
        written: Ok(()),
    };

    if start.is_none() && manifest.start.is_some() && !manifest.parts.is_empty() {
        feed.take_older(repository, id, since_ms).await?;
    }
    let mut check = Check::of(id, manifest, lineage)?.skip(index);
    let mut contents = pin!(timeline.contents(repository, index));
    while feed.needs_records()
        && let Some((segment, content)) = contents.try_next().await?
    {
        check.visit(&segment, &content, |step| feed.take(step))?;
    }
    feed.written.map_err(|error| error.downcast().unwrap_or_else(file_error))?;

    if !feed.writer.is_complete() {
        timeline.check_complete()?;
        check.finish()?;
        if let Some(last) = lineage.0.last().and_then(|chain| chain.checkpoint.as_ref()) {
            feed.writer.certificate(last).map_err(file_error)?;
        }
    }

    let temporary = NamedTempFile::new_in(directory).map_err(file_error)?;
    let mut output = BufWriter::new(temporary.as_file());
    let chain_id = feed.writer.finish(false, &mut output).map_err(file_error)?.chain_id;
    output.flush().and_then(|()| temporary.as_file().sync_all()).map_err(file_error)?;
    drop(output);

    // The file is verified as its reader will verify it, before it gets its name.
    let invalid = |reason: String| file_error(io::Error::other(reason));
    let genesis = chains
        .iter()
        .map(|chain| chain.0)
        .find(|genesis: &&Genesis| genesis.chain_id() == chain_id);
    let genesis = genesis.ok_or_else(|| invalid(format!("chain {chain_id} is unknown")))?;
    let input = BufReader::new(temporary.reopen().map_err(file_error)?);
    let summary =
        Options::default().allowing_erased().verify_extract(path, input, genesis, |_| Ok(()));
    let summary = summary.map_err(|error| invalid(error.to_string()))?.to_string();

    temporary.persist_noclobber(path).map_err(|error| file_error(error.error))?;
    Ok(Extracted { chain_id, summary })
}
