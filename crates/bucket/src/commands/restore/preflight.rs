//! Checks what a restore would deliver, before any node is bound to it.
//!
//! A replica of a bucket receives objects late and in any order, so what it lacks may still arrive.
//! [`run_preflight`] therefore repeats its checks for a while. The command, the plugin, a drill, a
//! standby and the simulator all call it, so that they announce and refuse the same things.

use super::{
    Approval, Request, RestoreSink, Selection, Warning, execute,
    holes::holes,
    joined, last_hidden, open_view,
    proof::{Proved, prove},
    sinks,
    start::Trimmed,
    tails::{AncestorTail, ancestor_tails},
    unverified::{Unverified, end_of_second_copies},
    verdict::Findings,
};
use crate::{
    BackupError,
    commands::rollback::Relatives,
    format::point::Point,
    inventory::timeline_orders,
    listing::Paging,
    replay::{check::Verified, forks::LATEST, timeline::TimelineView},
    repository::Repository,
    stores::FoundTail,
};
use cretoai_archive_rules::{
    preflight::LateStart,
    restore::{Observation, Plan, plan},
};
use cretoai_control::archive::ArchiveClient;
use futures::future::try_join_all;
use std::{ops::RangeInclusive, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause between two checks of a bucket that lacks something.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A checked restore: the records that it would deliver, and those that it would leave out.
pub struct Preflight {
    /// The directory of the chain.
    pub repository: Repository,
    /// The timeline of the requested backup.
    pub timeline: TimelineView,
    /// The records that the nodes would get.
    pub records: RangeInclusive<u64>,
    /// The records that the restore needs and the bucket lacks, oldest first.
    pub missing: Vec<RangeInclusive<u64>>,
    /// The final records between the last restored one and the requested point.
    pub omitted: Option<RangeInclusive<u64>>,
    /// Whether `latest` is a backup that has no marker yet, and that this check has verified.
    pub is_newly_verified: bool,
    /// The final records after the restored ones, which a chain without a quorum has left.
    pub tail: Option<FoundTail>,
    /// Whether an order in the bucket may hide events of the tail, or their resubmitted copies.
    /// The nodes then do not get the tail.
    pub may_hide_tail: bool,
    /// Describes the records of a tail that a backup announces, and that the bucket does not list.
    missing_tail: Option<String>,
    /// The warnings about tails that the nodes do not get.
    tail_notes: Vec<Warning>,
    /// The tails that earlier restores have left, oldest first.
    ancestor_tails: Vec<AncestorTail>,
    /// The last record with an entry that the nodes would not know to hide, unless an earlier
    /// restore has already left out the order. The restore only warns of that.
    pub(super) hidden: Option<u64>,
    /// The cause and the description of a start that is later than the request implies.
    pub(super) late_start: Option<(LateStart, String)>,
    /// Describes the later records that the bucket shows, and that no backup proves.
    pub(super) unverified: Option<String>,
    /// The reason why the search for holes has failed, so that `missing` may be incomplete.
    pub(super) search_error: Option<String>,
    selection: Selection,
    /// The selection without the records before its start, until they are read.
    trimmed: Option<Trimmed>,
}

/// The state of the nodes after a restore.
#[non_exhaustive]
pub struct Delivered {
    /// The records that the nodes have.
    pub restored: Verified,
    /// Set if the nodes have not got the tail of an earlier restore, because they start too late.
    pub warning: Option<Warning>,
    /// Set if the nodes start late. Unless the preflight has read the records, it may not have
    /// known that.
    pub late_start: Option<Warning>,
}

impl Preflight {
    /// Selects the records for `request`, and finds all that the restore would leave out: holes,
    /// hidden entries, tails and unverified records. It decides nothing about those losses.
    async fn read(mut repository: Repository, request: &Request) -> Result<Self, Failure> {
        Box::pin(ignore_stale_marks(&repository)).await;
        let (timeline, mut selection, mut unverified) = select(&mut repository, request).await?;
        let is_newly_verified = unverified.taken.is_some();
        let head = unverified.taken.take();

        let selected = &selection.source.timeline;
        let first = selection.first;
        let last = selection.checkpoint.state.sequence.0;
        let chain_id = selected.manifest.chain_id;
        if let Some(end) = request.end.filter(|end| end.chain_id == chain_id && end.sequence > last)
        {
            let error = BackupError::Settings(format!(
                "the bucket is complete only up to sequence {last}, and the chain ended with {}; \
                 give a replica time to catch up with --wait, or accept the loss without --end",
                end.sequence
            ));
            return Err(Failure { error, may_be_lag: true });
        }

        let needed = if request.needs_whole_history() { 1 } else { first };
        let mut orders = timeline_orders(&repository, selected, needed).await?;
        orders.ends.insert(chain_id, last);
        if request.needs_whole_history() {
            // A history reader serves nothing while one order is lost.
            orders.check(needed)?;
        }
        let hidden = last_hidden(&orders, first, last)?;

        // After a lost page, the selection is an older backup, whose increments may have gaps.
        let read = if crate::guard!(PreflightFindsSelectedGaps) { selected } else { &timeline };
        let head = head.filter(|_| read.id == timeline.id);
        let (holes, search_error) = match Box::pin(holes(&repository, read, head)).await {
            Ok(holes) => (holes, None),
            Err(error) if request.needs_whole_history() => return Err(Failure::of_search(error)),
            // Credentials may allow reading alone, and the delivery reads all that it needs.
            Err(error) => (Vec::new(), Some(error.to_string())),
        };

        let wants_all =
            timeline.is_latest && request.point.is_none() && request.chain_hash.is_none();
        let origins =
            selected.lineage.0.iter().filter_map(|chain| chain.genesis.genesis.origin.as_ref());
        let ancestors = Vec::from_iter(origins.map(|origin| origin.chain_id));
        let Plan { records, missing, unaccepted } = plan(Observation {
            records: first..=last,
            needed,
            is_latest: timeline.is_latest,
            holes,
            hidden,
            hidden_earlier: orders.kept_or_recorded_by(&ancestors).last_hidden_by_discarded(1)?,
            last_order: orders.last_recorded_by(chain_id).filter(|_| wants_all),
        });

        let trimmed = selection.trimmed(hidden).await?;
        let late_start = trimmed.late_start().await?;
        let hidden = unaccepted;
        let may_hide_tail = orders.may_hide_tail(last, last);

        // The records after a tail show whether it has been resubmitted, so the nodes need them.
        let is_deliverable = |checkpoint: u64| {
            request.point.is_none()
                && first <= checkpoint + 1
                && !orders.may_hide_tail(checkpoint, last)
        };
        let (ancestor_tails, mut tail_notes) =
            Box::pin(ancestor_tails(&repository, selected, is_deliverable)).await?;

        let mut tail = None;
        let whole = if request.point.is_some() { &timeline } else { selected };
        if let Some(chain) = whole.lineage.0.last().filter(|_| whole.is_listed) {
            tail = repository.tails().find(chain, wants_all).await?;
        }

        let stored = tail.as_ref().map_or(last, |tail| tail.stored);
        let announced = selected.manifest.announced_tail().max(unverified.announced_tail(last));
        let expects_tail = whole.is_listed && request.point.is_none();
        let missing_tail = announced.filter(|end| expects_tail && *end > stored).map(|end| {
            format!(
                "a backup has stored the final records {} to {end} in a tail that the bucket \
                 lacks; give a replica time with --wait, or back up a node that has them",
                stored + 1
            )
        });
        tail_notes.extend(missing_tail.clone().map(|text| Warning::new("tail_missing", text)));

        let is_left_out = may_hide_tail || request.point.is_some();
        if is_left_out && tail.as_ref().is_some_and(|tail| tail.has_orders) {
            let message = "the tail that is left out has erasure orders, so the entries that they \
                           hide are served until you hide them again";
            tail_notes.push(Warning::new("tail_orders", message.to_owned()));
        }

        // Find the records that exist after the restored ones.
        let mut later = None;
        let mut omitted = None;
        if let Some(point) = request.point {
            let tail = tail.as_ref();
            omitted = Some(last + 1..=last_record_at(point, &mut selection, tail).await?);
        } else if selected.is_latest {
            let mut known = tail.as_ref().map_or(0, |tail| tail.newest_checkpoint);
            if !request.wait.is_zero() {
                known = known.max(end_of_second_copies(&repository).await?);
            }
            later = unverified.describe(&repository, last, known).await?;
        }

        // A restore to a point leaves the later records out on purpose.
        let tail = tail.filter(|_| request.point.is_none());
        Ok(Self {
            repository,
            timeline,
            records,
            missing,
            omitted: omitted.filter(|records| !records.is_empty()),
            is_newly_verified,
            tail,
            may_hide_tail,
            missing_tail,
            tail_notes,
            ancestor_tails,
            hidden,
            late_start,
            unverified: later,
            search_error,
            selection,
            trimmed: Some(trimmed),
        })
    }

    /// Reads the selected records, so that damage which no listing shows moves the start now.
    async fn read_records(mut self) -> Result<Self, BackupError> {
        let Some(mut trimmed) = self.trimmed.take() else { return Ok(self) };
        trimmed.read(self.selection.own_first).await?;
        self.late_start = trimmed.late_start().await?;
        let first = trimmed.first();
        self.records = first..=*self.records.end();

        for ancestor in self.ancestor_tails.iter_mut().filter(|tail| first > tail.records.first) {
            ancestor.encoded = None;
        }
        self.selection.checked = Some(Box::new(trimmed));
        Ok(self)
    }

    /// Describes what the bucket lacks, and may still receive.
    fn describe_missing(&self, request: &Request) -> Option<String> {
        // A chain hash selects the end, so later records are of no interest.
        let later = self.unverified.clone().filter(|_| request.chain_hash.is_none());
        self.missing_warning().or(later).or_else(|| self.missing_tail.clone())
    }

    /// Says how many backups were not searched for a fork, unless a chain hash rules one out.
    #[must_use]
    pub fn uncompared_note(&self) -> Option<String> {
        let count = self.repository.backups().omitted_backups();
        (count > 0 && !self.timeline.is_confirmed).then(|| {
            format!(
                "{count} older backups were not compared with this one; `cretoai-backup check \
                 --quick` seeks a fork in all of them"
            )
        })
    }

    /// Delivers the restore to `nodes` through their clients, and returns the records that they
    /// have.
    ///
    /// # Errors
    /// Those of [`Self::deliver`].
    pub async fn restore(self, nodes: Vec<ArchiveClient>) -> Result<Verified, BackupError> {
        Ok(self.deliver(&sinks(nodes)).await?.restored)
    }

    /// Verifies the records from `first` to the end of the backup, and reads no older object.
    /// `on_progress` gets the last verified sequence after each object. The result starts later
    /// than `first` if the bucket lacks one of those records.
    ///
    /// # Errors
    /// The bucket cannot be read, or a record does not verify.
    #[doc(hidden)]
    pub async fn prove(self, first: u64, on_progress: impl Fn(u64)) -> Result<Proved, BackupError> {
        Box::pin(prove(self.selection, self.tail, first, on_progress)).await
    }

    /// Sends the records that were selected to the nodes, and then the tails.
    ///
    /// # Errors
    /// [`BackupError`]. The same request continues the restore.
    pub async fn deliver(self, nodes: &[Box<dyn RestoreSink>]) -> Result<Delivered, BackupError> {
        let tail = self.tail.and_then(|tail| tail.encoded).filter(|_| !self.may_hide_tail);
        drop(self.trimmed);
        let (mut restored, late_start) = Box::pin(execute(self.selection, nodes)).await?;
        let late = late_start.clone().map(|late| late.message);
        let losses = [late, self.unverified, self.repository.orders().unseen_warning()];
        restored.warning = joined(losses.into_iter().flatten());

        let mut warning = None;
        let first = restored.first.unwrap_or(1);
        let mut tails = Vec::from_iter(tail);
        for ancestor in self.ancestor_tails {
            match ancestor.encoded.clone() {
                // A hole has made the nodes start later than the preflight expected.
                Some(_) if first > ancestor.records.first => warning = Some(ancestor.withheld()),
                encoded => tails.extend(encoded),
            }
        }
        for tail in tails {
            try_join_all(nodes.iter().map(|node| node.put_tail(tail.clone()))).await?;
        }
        Ok(Delivered { restored, warning, late_start })
    }

    /// Returns true if the bucket has final records after the restored ones, which can be
    /// resubmitted.
    #[doc(hidden)]
    #[must_use]
    pub fn has_tail(&self) -> bool {
        self.tail.as_ref().is_some_and(|tail| tail.encoded.is_some())
    }

    /// Returns warnings about the final records after the restored ones. `command` is the one that
    /// resubmits them.
    #[must_use]
    pub fn tail_warnings(&self, command: &str) -> Vec<Warning> {
        let ancestors = self.ancestor_tails.iter().map(|tail| tail.warning(command));
        let notes = self.tail_notes.iter().cloned().chain(ancestors);
        let Some(FoundTail { records, encoded, has_orders, .. }) = &self.tail else {
            return notes.collect();
        };

        let lacks = format!(
            "the restore ends before the final records {} to {}",
            records.first, records.last
        );
        let proved = encoded.as_ref().map(|_| {
            if self.may_hide_tail {
                let message = format!(
                    "{lacks}, and a later erasure order may hide their events; to write them all \
                     the same, run `cretoai-backup export-tail`, and `{command} --tail FILE`"
                );
                return Warning::new("tail_withheld", message);
            }
            let orders = if *has_orders { " and repeats their erasure orders" } else { "" };
            let message =
                format!("{lacks}; once the chain runs, `{command}` writes their events{orders}");
            Warning::new("tail_pending", message)
        });
        let unproved = records.unproved_warning().map(|text| Warning::new("tail_unproved", text));
        proved.into_iter().chain(unproved).chain(notes).collect()
    }

    /// Names the missing records, and the last sequence before them.
    #[must_use]
    pub fn missing_warning(&self) -> Option<String> {
        let (oldest, others) = self.missing.split_first()?;
        let more = match others.last() {
            Some(newest) => format!(" and more up to {}", newest.end()),
            None => String::new(),
        };
        Some(format!(
            "the bucket lacks records {} to {}{more}, so it is complete only up to sequence {}",
            oldest.start(),
            oldest.end(),
            oldest.start() - 1
        ))
    }
}

/// Ignores the marks on objects that have become readable again. If that cannot be checked, the
/// marks stay: credentials for a restore may not allow the listing.
async fn ignore_stale_marks(directory: &Repository) {
    if let Err(error) = directory.blobs().ignore_stale_marks().await {
        tracing::debug!(%error, "cannot read the marked objects");
    }
}

/// Opens the requested backup, and selects its records. A narrowed `repository` is widened unless
/// the backups that it omits could not change the result.
async fn select(
    repository: &mut Repository,
    request: &Request,
) -> Result<(TimelineView, Selection, Unverified), Failure> {
    let select = async |repository: &Repository| {
        let expected = request.chain_hash;
        let mut unverified = Unverified::default();
        let mut timeline = open_view(repository, &request.id, expected, Paging::Lazy).await;
        if request.id == LATEST {
            timeline = Box::pin(unverified.prefer_longer(repository, timeline, expected)).await;
        }
        let mut timeline = timeline.map_err(Failure::of_search)?;

        // The selection already seeks copies of lost objects, which an ancestor may have.
        for ancestor in timeline.lineage.0.iter().rev().skip(1) {
            let directory = repository.of_chain(ancestor.genesis.genesis.chain_id());
            Box::pin(ignore_stale_marks(&directory)).await;
        }

        timeline.newest_object = request.keeps_newest_object.then(Default::default);
        let selection =
            Selection::select(repository, timeline.clone(), request.point, request.limits());
        Ok::<_, Failure>((timeline, selection.await?, unverified))
    };

    let selected = Box::pin(select(repository)).await;
    let reached = match &selected {
        Ok((timeline, ..)) if !timeline.is_latest => u64::MAX,
        // A backup that ends at the confirmed chain hash would be preferred to a longer one.
        Ok((timeline, ..)) if repository.trust().confirmed.is_some() && !timeline.is_confirmed => 0,
        Ok((_, selection, _)) => selection.source.timeline.manifest.sequence,
        Err(Failure { error: BackupError::Gap { sequence, .. }, .. }) => *sequence,
        Err(_) => 0,
    };
    if repository.backups().omitted_up_to().is_none_or(|omitted| omitted <= reached) {
        return selected;
    }

    drop(selected);
    *repository = repository.widened();
    Box::pin(select(repository)).await
}

/// Returns the last final record up to `point`, which may be one of the `tail`.
async fn last_record_at(
    point: Point,
    Selection { source, checkpoint, .. }: &mut Selection,
    tail: Option<&FoundTail>,
) -> Result<u64, BackupError> {
    let time_ms = match point {
        Point::Sequence(sequence) => return Ok(sequence),
        Point::Time(time) => u64::try_from(time.as_millisecond()).unwrap_or(0),
    };
    let last = source.last_until(checkpoint.state.sequence.0, time_ms).await?;
    Ok(tail.and_then(|tail| tail.last_until(time_ms)).map_or(last, |in_tail| in_tail.max(last)))
}

/// The error of one attempt at a preflight.
struct Failure {
    error: BackupError,
    /// Whether an object that has yet to reach a replica can be the cause.
    may_be_lag: bool,
}

impl Failure {
    /// Returns the failure of a search for backups. That reports a directory without any as a
    /// mistake in the settings, although a replica may still get its first one.
    fn of_search(error: BackupError) -> Self {
        let is_empty = matches!(error, BackupError::Settings(_));
        let failure = Self::from(error);
        Self { may_be_lag: failure.may_be_lag || is_empty, ..failure }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        let may_be_lag = matches!(
            error,
            BackupError::Missing(_)
                | BackupError::Gap { .. }
                | BackupError::Unreadable { .. }
                | BackupError::Outside { .. }
                | BackupError::OrderLost(_)
        );
        Self { error, may_be_lag }
    }
}

/// The result of [`run_preflight`].
#[non_exhaustive]
pub struct Outcome {
    /// The approval with its warnings, or the refusal.
    pub decision: Result<Approval, BackupError>,
    /// The records that the restore would deliver. If this is an error, the decision covers only
    /// the other chains.
    pub contents: Result<Preflight, BackupError>,
}

impl Outcome {
    /// Returns the restore, if it may go on.
    ///
    /// # Errors
    /// The refusal, or else the reason why the backup cannot be read.
    pub fn approved(self) -> Result<(Approval, Preflight), BackupError> {
        Ok((self.decision?, self.contents?))
    }
}

/// Finds out what `request` would restore, and decides whether it may.
///
/// While the bucket lacks something, it passes a description to `on_wait` and tries again, for at
/// most [`Request::wait`]. `open` must return a repository with empty caches.
///
/// # Errors
/// Those of `open`.
pub async fn run_preflight(
    open: impl AsyncFn() -> Result<Repository, BackupError>,
    request: &Request,
    on_wait: impl Fn(&str),
) -> Result<Outcome, BackupError> {
    let started = Instant::now();
    let mut last_reported = String::new();
    loop {
        let repository = open().await?.with_trash().await?.narrowed();
        let chain_id = repository.dir().chain_id()?;
        let mut relatives = Relatives::new(&repository, chain_id, &request.unrelated)
            .with_abandoned(&request.abandoned)
            .with_related(&request.related);

        let mut findings = Box::pin(Findings::read(&mut relatives, chain_id, request)).await;
        let result = Box::pin(Preflight::read(repository, request)).await;

        let missing = match &result {
            Ok(preflight) => preflight.describe_missing(request),
            Err(failure) => failure.may_be_lag.then(|| failure.error.to_string()),
        };
        let time_left = request.wait.saturating_sub(started.elapsed());
        let Some(missing) = missing.filter(|_| !time_left.is_zero()) else {
            let mut contents = result.map_err(|failure| failure.error);
            let mut decision = findings.judge(relatives.family(), contents.as_ref().ok(), request);
            // The read is costly, and what it finds can never lift a refusal.
            if request.reads_records && decision.is_ok() {
                contents = Box::pin(async { contents?.read_records().await }).await;
                decision = findings.judge(relatives.family(), contents.as_ref().ok(), request);
            }
            return Ok(Outcome { decision, contents });
        };

        if missing != last_reported {
            on_wait(&missing);
            last_reported = missing;
        }
        sleep(time_left.min(POLL_INTERVAL)).await;
    }
}
