//! Writes an extract from a bucket alone, also for records that the nodes have pruned.

use crate::{
    BackupError, cutoff::expired, repository::Repository, timeline::Timeline, verify::Check,
};
use cretoai_archive::Taken;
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
    /// What it proves, for people.
    pub summary: String,
}

/// Passes a replay to a writer, which needs each record before its payloads.
struct Feed<'a> {
    writer: Writer<'a, File>,
    payloads: Vec<(Hash, Payload, Outcome)>,
}

impl Feed<'_> {
    fn take(&mut self, taken: Taken) -> io::Result<()> {
        if let Some(placed) = taken.vertex {
            let payloads = placed.vertex.payloads().zip(placed.outcomes);
            self.payloads.extend(payloads.map(|((id, it), outcome)| (id, it.clone(), outcome)));
        }
        if let Some(placed) = taken.unsigned {
            let payloads = placed.payload_ids.into_iter().zip(placed.vertex.payloads);
            let payloads = payloads.zip(placed.outcomes);
            self.payloads.extend(payloads.map(|((id, payload), outcome)| (id, payload, outcome)));
        }
        if let Some(finished) = taken.finished {
            self.writer.record(finished.domain, &finished.record)?;
            for (id, payload, outcome) in self.payloads.drain(..) {
                self.writer.payload(id, &payload, outcome)?;
            }
        }
        taken.checkpoint.map_or(Ok(()), |certificate| self.writer.certificate(&certificate))
    }
}

/// Writes the payloads of `scope` with their proof into a file that must not exist. Only the
/// segments around the period are read.
///
/// # Errors
/// [`BackupError`]; then there is no file.
pub async fn extract(
    repository: &Repository,
    timeline: &Timeline,
    scope: Scope,
    path: &Path,
) -> Result<Extracted, BackupError> {
    extract_with_margin(repository, timeline, (scope, 0), path).await
}

/// As [`extract()`], with the records of so many milliseconds after the period.
///
/// # Errors
/// As [`extract()`].
pub async fn extract_with_margin(
    repository: &Repository,
    timeline: &Timeline,
    (mut scope, margin_ms): (Scope, u64),
    path: &Path,
) -> Result<Extracted, BackupError> {
    // If chain time is ahead, the entries of a future period are yet to come.
    let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    scope.until_ms.take_if(|until| *until > now_ms);
    let failed = |source| BackupError::File { path: path.display().to_string(), source };
    if path.exists() {
        return Err(failed(io::ErrorKind::AlreadyExists.into()));
    }
    let Timeline { id, manifest, lineage, .. } = timeline;
    // The proof begins with a record before the period.
    let before = timeline.count_before(repository, scope.since_ms).await?;
    let (index, since_ms) = (before.saturating_sub(1), scope.since_ms);
    let chains: Vec<_> = lineage.0.iter().map(|it| (&it.genesis.genesis, &it.epochs[..])).collect();
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let spool = tempfile::tempfile_in(directory).map_err(failed)?;
    let mut feed = Feed {
        writer: Writer::new(scope, &chains, spool).with_margin(margin_ms),
        payloads: Vec::new(),
    };
    let mut check = Check::begin(id, manifest, lineage)?.skip(index);
    let mut contents = pin!(timeline.contents(repository, index));
    let mut lacks_start = before == 0 && manifest.start.is_some();
    while !feed.writer.is_complete()
        && let Some((segment, content)) = contents.try_next().await?
    {
        if std::mem::take(&mut lacks_start)
            && let Some(first) = content.proposals().next().filter(|it| it.time_ms >= since_ms)
        {
            if let Ok(Some(cutoff)) = repository.cutoff(&manifest.cluster).await
                && expired(Some(&cutoff), manifest.start, &manifest.segments) > 0
            {
                return Err(BackupError::Expired(Box::new(cutoff)));
            }
            let time = i64::try_from(first.time_ms).ok();
            let time = time.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            return Err(BackupError::Settings(format!(
                "backup {id} starts at sequence {}, so it cannot prove the whole period; set \
                 --since after {}, or name an older backup",
                first.sequence,
                time.unwrap_or_default()
            )));
        }
        let mut fed = Ok(());
        check.visit(&segment, &content, |taken| {
            if fed.is_ok() && !feed.writer.is_complete() {
                fed = feed.take(taken);
            }
        })?;
        fed.map_err(failed)?;
    }
    if !feed.writer.is_complete() {
        timeline.check_complete()?;
        check.finish()?;
        if let Some(last) = lineage.0.last().and_then(|chain| chain.checkpoint.as_ref()) {
            feed.writer.certificate(last).map_err(failed)?;
        }
    }
    let part = NamedTempFile::new_in(directory).map_err(failed)?;
    let mut output = BufWriter::new(part.as_file());
    let chain_id = feed.writer.finish(false, &mut output).map_err(failed)?.chain_id;
    output.flush().and_then(|()| part.as_file().sync_all()).map_err(failed)?;
    drop(output);
    let invalid = |why: String| failed(io::Error::other(why));
    let genesis =
        chains.iter().map(|chain| chain.0).find(|it: &&Genesis| it.chain_id() == chain_id);
    let genesis = genesis.ok_or_else(|| invalid(format!("chain {chain_id} is unknown")))?;
    let input = BufReader::new(part.reopen().map_err(failed)?);
    let summary = Options::default().verify_extract(path, input, genesis, |_| Ok(()));
    let summary = summary.map_err(|error| invalid(error.to_string()))?.to_string();
    part.persist_noclobber(path).map_err(|error| failed(error.error))?;
    Ok(Extracted { chain_id, summary })
}
