//! Uploads newly certified records as increments.
//!
//! Nodes are not trusted: a record is uploaded only after it was replayed up to a quorum's
//! certificate. Invariant: the lag resets only when the bucket reaches the checkpoints of a
//! majority of the nodes.

use super::{
    context::{Context, ROUNDS},
    live::{LiveSource, MAX_TIMEOUT, fetch_certified},
    pool::{Head, Heads, NodePool, too_few},
    scrubber::Scrubber,
    trash::TrashMonitor,
};
use crate::take_back::take_back;
use cretoai_bucket::{
    BackupError,
    commands::{create::check_encryption, holds::note_annotated_holds, watermark::Permit},
    format::manifest::Summary,
    inventory::Inventory,
    listing::Paging,
    replay::{
        forks::{LATEST, claimed_hash},
        timeline::TimelineView,
    },
    stores::expired_segments,
};
use cretoai_control::client::ControlError;
use jiff::Timestamp;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use tracing::{info, warn};

/// Increments are merged once there are this many, or they have this many bytes.
const MERGE_COUNT: usize = 180;
const MERGE_BYTES: u64 = 128 << 20;
/// The number of rounds between two audits, which check that the bucket still has the objects
/// behind the watermark.
const AUDIT_ROUNDS: u32 = 30;

/// The verified backup that the timeline starts with.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) summary: Summary,
    /// The evidence for its watermark.
    pub(super) permit: Permit,
}

#[derive(Default)]
pub(super) struct UploaderState {
    /// The timeline as of the last round.
    pub(super) timeline: Option<TimelineView>,
    /// The backup that the timeline starts with. Without it, the next round opens the newest backup
    /// again.
    pub(super) base: Option<Base>,
    /// Whether the base starts before the cutoff, or only the catalog says that it is verified.
    pub(super) is_base_defective: bool,
    /// The last archived record.
    pub(super) sequence: Option<u64>,
    /// The start of the last round that has reached the checkpoints of most nodes.
    pub(super) complete_at: Option<Instant>,
    /// The end of the newest backup, even if that is damaged.
    pub(super) recorded_end: u64,
    /// The number of merges since a backup last served as the base.
    pub(super) merges_without_base: u32,
    /// The client list, until it is in the bucket.
    pub(super) client_list: Option<String>,
    /// The backups with the hold annotation, until the bucket has their markers.
    pub(super) annotated_holds: Option<Vec<String>>,
    /// The number of consecutive rounds in which most nodes lacked the end of the archive.
    rounds_behind: u32,
    /// The number of rounds since the last audit.
    rounds_cached: u32,
    audited_at: Option<Instant>,
    /// The name after which the next audit lists objects.
    audited: String,
}

/// Keeps the timeline of the bucket, and extends it by increments.
pub(super) struct Uploader {
    context: Arc<Context>,
    pool: Arc<NodePool>,
    scrubber: Arc<Scrubber>,
    trash: Arc<TrashMonitor>,
    state: Mutex<UploaderState>,
}

impl Uploader {
    pub(super) fn new(
        context: Arc<Context>,
        pool: Arc<NodePool>,
        scrubber: Arc<Scrubber>,
        trash: Arc<TrashMonitor>,
    ) -> Self {
        Self { context, pool, scrubber, trash, state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, UploaderState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uploads what the nodes have certified. Returns false if the bucket needs a merge first.
    pub(super) async fn upload(&self) -> Result<bool, BackupError> {
        let is_open = self.try_upload().await?;
        if !cretoai_bucket::guard!(WatermarkChecksDamage) {
            return Ok(is_open);
        }
        Ok(self.reopen_if_damaged().await? && is_open)
    }

    /// Drops the base, and with it the watermark, if that backup is not intact. An inventory does
    /// not show that, because it may follow another backup.
    pub(super) async fn check_base(&self) {
        let id = self.state().timeline.as_ref().map(|timeline| timeline.id.clone());
        let Some(id) = id else { return };

        let repository = &self.context.repository;
        let checked = async {
            let manifest = repository.backups().view(&id).await?;
            repository.objects().check_listed(&manifest).await
        };
        if let Err(error) = checked.await {
            info!(%error, "opening the newest backup again");
            self.state().base = None;
        }
    }

    /// Stores a pending client list and pending holds, and then the new records. Returns false if
    /// the bucket needs a merge first.
    async fn try_upload(&self) -> Result<bool, BackupError> {
        let list = self.state().client_list.clone();
        if let Some(list) = list {
            self.context.repository.documents().write_client_list(&list).await?;
            self.state().client_list = None;
        }

        let holds = self.state().annotated_holds.clone();
        if let Some(ids) = holds {
            note_annotated_holds(&self.context.repository, &self.context.cluster, &ids, true)
                .await?;
            self.state().annotated_holds = None;
        }

        let Some(mut timeline) = self.timeline().await? else { return Ok(false) };
        let started = Instant::now();
        let time = self.context.repository.now();
        let result = self.catch_up(&mut timeline, time).await;

        let mut state = self.state();
        state.sequence = Some(timeline.manifest.sequence);
        if matches!(result, Ok(true)) {
            state.complete_at = Some(started);
        }
        state.timeline = Some(timeline);
        result
    }

    /// Makes sure that the watermark rests on no object that any program has found lost meanwhile.
    /// Returns whether there still is a timeline.
    async fn reopen_if_damaged(&self) -> Result<bool, BackupError> {
        if self.renew_permit().await? {
            return Ok(true);
        }

        let is_open = Box::pin(self.try_upload()).await?;

        // Another task may have marked an object during that upload, after the new permit was made.
        if cretoai_bucket::guard!(ReopeningChecksMarks) {
            self.renew_permit().await?;
        }
        Ok(is_open)
    }

    /// Lists the marks of damaged objects again, and renews the permit for the watermark. If they
    /// show damage to the base, it drops the base and returns false.
    async fn renew_permit(&self) -> Result<bool, BackupError> {
        let timeline = self.state().timeline.clone();
        let base = self.state().base.clone();
        let Some((timeline, base)) = timeline.zip(base) else { return Ok(true) };

        let Some(renewed) =
            base.permit.renewed(&self.context.repository, &timeline.manifest).await?
        else {
            self.state().base = None;
            return Ok(false);
        };
        if let Some(base) = &mut self.state().base {
            base.permit = renewed;
        }
        Ok(true)
    }

    /// Returns the timeline in the bucket, or `None` if no backup can serve as its base.
    ///
    /// The cached timeline counts only while the bucket still has all its parts.
    async fn timeline(&self) -> Result<Option<TimelineView>, BackupError> {
        let repository = &self.context.repository;
        let cached = self.state().timeline.clone();
        self.state().rounds_cached += 1;

        // A process that was stopped has counted no rounds meanwhile.
        let max_audit_age = self.context.max_lag * AUDIT_ROUNDS;
        let is_recent = self.state().audited_at.is_some_and(|at| at.elapsed() < max_audit_age);
        let is_fresh = is_recent && self.state().rounds_cached <= AUDIT_ROUNDS;
        if let Some(cached) = cached.filter(|_| self.state().base.is_some()) {
            // Under a retention policy merged increments stay, so the listing skips them.
            let listed = match cached.increments.iter().map(|name| name.first).min() {
                Some(first) => repository.increments().list_from(first).await?,
                None => Vec::new(),
            };
            if cached.increments.iter().all(|name| listed.contains(name))
                && repository.markers().reread_cursor(&cached.id).await?.is_some()
                && (is_fresh || self.audit(&cached.id).await.is_ok())
            {
                return Ok(Some(cached));
            }
        }

        self.state().base = None;
        let mut opened = Box::pin(self.open()).await;
        if opened.as_ref().is_err_and(|error| !error.is_outage()) && take_back(repository).await {
            opened = Box::pin(self.open()).await;
        }
        match opened {
            Ok(timeline) => return Ok(Some(timeline)),
            // No verified backup is there, or none that the key ring decrypts.
            Err(BackupError::Settings(_) | BackupError::Key { .. }) => {}
            Err(error) if error.is_unreadable() => warn!(%error, "the newest backup is broken"),
            Err(error) => return Err(error),
        }

        let mut state = self.state();
        state.sequence = None;
        state.complete_at = None;
        Ok(None)
    }

    /// Checks that no lifecycle rule or person has removed an object of a backup. Consecutive calls
    /// cover all objects, one page of the listing each.
    async fn audit(&self, id: &str) -> Result<(), BackupError> {
        let repository = &self.context.repository;
        let base = repository.backups().view(id).await?;
        let after = self.state().audited.clone();
        let audited = repository.objects().check_listed_after(&base, &after).await?;

        let mut state = self.state();
        state.audited = audited;
        state.rounds_cached = 0;
        state.audited_at = Some(Instant::now());
        Ok(())
    }

    /// Loads the newest verified backup with its increments, and makes that backup the base.
    async fn open(&self) -> Result<TimelineView, BackupError> {
        let repository = &self.context.repository;
        let timeline = TimelineView::load(repository, LATEST, Paging::Sparse).await?;
        let mut manifest = repository.backups().view(&timeline.id).await?;
        self.state().recorded_end = manifest.sequence;

        check_encryption(repository, &self.context.cluster, &timeline.lineage).await?;
        repository.orders().store().await?;

        let permit = Box::pin(Permit::of_backup(repository, &timeline.id, &manifest)).await?;
        let identity = repository.identity().for_watermark(&manifest, false).await?;
        self.scrubber.state().identity = Some(identity);

        let summary = manifest.summary();
        let cutoff = repository.cutoffs().newest(&self.context.cluster).await?;
        let expired = repository.cutoffs().expired_up_to(cutoff.as_ref(), &mut manifest).await?;
        let has_expired_segments = expired_segments(&manifest, expired) > 0;
        let lacks_marker = repository.markers().reread_cursor(&timeline.id).await?.is_none();

        let inventory =
            Inventory::up_to(repository, manifest, timeline.lineage.clone(), Paging::Sparse);
        self.scrubber.take_inventory_briefly(Box::pin(inventory)).await;

        self.trash.note_opened(timeline.lineage.0.len() > 1, cutoff.is_some());

        let mut state = self.state();
        state.base = Some(Base { summary, permit });
        state.is_base_defective = has_expired_segments || lacks_marker;
        state.rounds_cached = 0;
        state.audited_at = Some(Instant::now());
        state.merges_without_base = 0;
        Ok(timeline)
    }

    /// Extends `timeline` from one node after the other, until it has the checkpoints of a
    /// majority.
    ///
    /// Returns false if only a merge can get there, because a node has pruned the next records or
    /// they are too large for an increment. Fails if too few nodes can be read, or most lack the
    /// archive's end.
    async fn catch_up(
        &self,
        timeline: &mut TimelineView,
        time: Timestamp,
    ) -> Result<bool, BackupError> {
        let Heads { responded: heads, count, mut error } =
            self.pool.heads(timeline.lineage.next_epoch().0).await;

        // A majority claims no more than this, so one node cannot prolong the round.
        let mut claims: Vec<u64> = heads.iter().map(|head| head.sequence).collect();
        claims.sort_unstable();
        let target = claims.get(count / 2).or(claims.last()).copied().unwrap_or_default();

        let end = timeline.manifest.sequence;
        let end_hash = timeline.manifest.chain_hash;
        // A restored chain starts without a checkpoint of its own.
        let behind =
            heads.iter().filter(|head| head.sequence.max(timeline.opening()) < end).count();
        let forks = heads.iter().filter(|head| {
            head.sequence == end && head.chain_hash.is_some_and(|hash| hash != end_hash)
        });
        let mut forks = forks.count();

        let mut needs_backup = false;
        for Head { name, node, sequence, .. } in &heads {
            if *sequence <= timeline.manifest.sequence {
                continue;
            }

            match self.copy(timeline, (name, &**node), target.min(*sequence), time).await {
                Ok(false) => {
                    warn!(node = name, "too many records between two certificates");
                    needs_backup = true;
                    self.pool.note_failure(name);
                }
                Ok(true) => {
                    self.pool.note_delivery(name);
                    if timeline.manifest.sequence >= target {
                        break;
                    }
                }
                Err(
                    failure @ (BackupError::Node(_)
                    | BackupError::Archive(_)
                    | BackupError::Conflict { .. }
                    | BackupError::Diverged(_)),
                ) => {
                    let is_fork =
                        matches!(failure, BackupError::Conflict { .. } | BackupError::Diverged(_));
                    forks += usize::from(is_fork);
                    warn!(node = name, error = %failure, "trying another node");
                    needs_backup |= matches!(
                        &failure,
                        BackupError::Node(ControlError::Refused { code, .. }) if code == "pruned"
                    );
                    self.pool.note_failure(name);
                    error = Some(failure);
                }
                Err(failure) => return Err(failure),
            }
        }

        self.check_rollback(end, behind, forks, count)?;
        match claims.partition_point(|claim| *claim <= timeline.manifest.sequence) {
            reached if 2 * reached > count => Ok(true),
            _ if needs_backup => Ok(false),
            reached => Err(too_few(reached, count, error)),
        }
    }

    /// Fails if most of `count` nodes lack the archive's `end`. Nodes that are only `behind` it get
    /// a few rounds to catch up before that is called a rollback.
    fn check_rollback(
        &self,
        end: u64,
        behind: usize,
        forks: usize,
        count: usize,
    ) -> Result<(), BackupError> {
        let mut state = self.state();
        if 2 * (behind + forks) <= count {
            state.rounds_behind = 0;
            return Ok(());
        }

        state.rounds_behind = state.rounds_behind.saturating_add(1);
        let reason = format!("{} of {count} nodes lack the archived record {end}", behind + forks);
        if 2 * forks > count || state.rounds_behind >= ROUNDS {
            return Err(BackupError::Diverged(reason));
        }
        Err(BackupError::Settings(reason))
    }

    /// Copies one node's new records, up to at least `sequence`. Returns false if the records up
    /// to the next certificate are too large for an increment.
    async fn copy(
        &self,
        timeline: &mut TimelineView,
        (name, node): (&str, &dyn LiveSource),
        sequence: u64,
        time: Timestamp,
    ) -> Result<bool, BackupError> {
        loop {
            let after = timeline.manifest.sequence;
            let epoch = first_epoch_to_fetch(timeline);
            let Some(increment) = fetch_certified(name, node, after, epoch, MAX_TIMEOUT).await?
            else {
                return Ok(false);
            };

            if claimed_hash(&increment, after)
                .is_some_and(|hash| hash != timeline.manifest.chain_hash)
                && after > timeline.opening()
            {
                return Err(BackupError::Diverged(format!("{name} has another record {after}")));
            }
            let Some(extension) = timeline.verify(&self.context.repository, name, &increment)?
            else {
                return Err(BackupError::Archive(format!("{name} sent no record after {after}")));
            };

            let last = extension.1.sequence;
            let time = if last >= sequence { time } else { Timestamp::UNIX_EPOCH };
            let repository = &self.context.repository;
            let stored = repository.increments().write((after + 1, last), time, &increment).await?;
            info!(sequence = last, node = name, "archived");
            timeline.push(stored, time, extension);
            if last >= sequence {
                return Ok(true);
            }
        }
    }
}

/// Returns the first epoch whose end the next increment carries. Only that end names the next
/// validators, so each goes into two increments. The loss of one would otherwise cost all later
/// increments too, because nothing could verify them.
fn first_epoch_to_fetch(timeline: &TimelineView) -> u64 {
    let last = timeline.increments.last().filter(|_| cretoai_bucket::guard!(EpochEndIsStoredTwice));
    let repeated = timeline.lineage.0.last().zip(last).and_then(|(chain, last)| {
        let mut ends = chain.epochs.iter().map(|step| &step.certificate.state);
        ends.find(|end| end.sequence.0 + 1 >= last.first)
    });
    repeated.map_or_else(|| timeline.lineage.next_epoch(), |end| end.epoch).0
}

/// Returns whether the increments of a timeline are numerous or large enough for a merge.
pub(super) fn needs_merge(timeline: &TimelineView) -> bool {
    let bytes: u64 = timeline.increments.iter().map(|name| name.object.bytes).sum();
    timeline.increments.len() >= MERGE_COUNT || bytes >= MERGE_BYTES
}
