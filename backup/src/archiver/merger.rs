//! Merges the increments into a verified backup, and removes what that replaces.

use super::{
    age::AgeReviewer,
    context::Context,
    live::Frozen,
    overdue::OverdueMonitor,
    pool::{Head, Heads, NodePool, too_few},
    scrubber::Scrubber,
    trash::TrashMonitor,
    uploader::{Uploader, needs_merge},
};
use cretoai_bucket::{
    BackupError,
    commands::{
        create::{Outcome, Subject, create_with_outcome},
        delete::delete_backup,
        locks::extend_locks_of,
        prune::{self, Pruned, Request, Retention, Tracked},
        repair::replicate::replicate,
        verify::{mark_verified, verify_with},
    },
    format::manifest::Summary,
    inventory::Inventory,
    replay::reread::Reread,
};
use futures::future::join_all;
use jiff::SignedDuration;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};
use tracing::warn;

/// The interval between two sweeps. A sweep is a pruning that includes superseded backups and old
/// increments, and empties the trash.
const SWEEP_INTERVAL: Duration = Duration::from_hours(24);
/// The age at which a backup is renewed even on an idle chain, which extends its Object Locks.
const MERGE_AGE: SignedDuration = SignedDuration::from_hours(24);
/// The least interval between merges that the size of the increments does not call for.
const MERGE_INTERVAL: Duration = Duration::from_secs(60);
/// The backoff after a failed merge. It doubles with each failure, at most `DOUBLINGS` times.
const MERGE_BACKOFF: Duration = Duration::from_secs(10);
const DOUBLINGS: u32 = 6;
/// The number of consecutive failed merges after which the archive is degraded.
const MERGE_FAILURES: u32 = 3;

/// The reason why pruning has left objects in the bucket.
#[derive(Clone)]
pub(super) enum PruneWarning {
    /// An object may be the last copy of its records, which degrades the archive.
    LastCopy(String),
    /// The bucket failed, or refused a delete.
    Failed(String),
}

/// The results of a round that may call for a merge.
pub(super) struct RoundOutcome {
    /// The verified backup that the timeline starts with, unless the round has failed.
    pub(super) base: Option<Summary>,
    /// Whether increments cannot continue the timeline.
    pub(super) is_stuck: bool,
    /// Whether nodes accept the watermark, and wait for a later one in order to prune.
    pub(super) blocks_pruning: bool,
    /// Whether the nodes seem to have been rolled back. No merge is scheduled then.
    pub(super) is_rollback: bool,
}

#[derive(Default)]
pub(super) struct MergerState {
    /// Whether the last round has requested a merge that has not succeeded yet.
    is_needed: bool,
    /// Whether increments cannot continue the timeline.
    is_stuck: bool,
    /// Whether the nodes prune only archived records, as of their last responses to a watermark.
    pub(super) requires_archived: bool,
    /// The end of the last merge that has succeeded.
    merged_at: Option<Instant>,
    /// The last time that pruning included superseded backups and old increments.
    swept_at: Option<Instant>,
    /// The number of merges that have failed in a row.
    failures: u32,
    pub(super) error: Option<String>,
    /// Names a node that the last merge gave up because it was too slow.
    pub(super) slow_node: Option<String>,
    /// The reason why the Object Locks of the last merged backup were not extended.
    pub(super) lock_warning: Option<String>,
    pub(super) prune_warning: Option<PruneWarning>,
    /// Names the old entries that have to stay in the trash.
    pub(super) trash_warning: Option<String>,
}

impl MergerState {
    pub(super) const fn keeps_failing(&self) -> bool {
        self.failures >= MERGE_FAILURES
    }

    /// Records the error of a merge, or its success. Returns the number of failures before it.
    fn record_result(&mut self, error: Option<String>) -> u32 {
        let earlier = self.failures;
        self.failures = if error.is_some() { earlier.saturating_add(1) } else { 0 };
        self.error = error;
        earlier
    }

    fn is_sweep_due(&self) -> bool {
        self.swept_at.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL)
    }
}

/// Decides when to merge, makes the backup, and prunes.
pub(super) struct Merger {
    pub(super) context: Arc<Context>,
    pub(super) pool: Arc<NodePool>,
    pub(super) uploader: Arc<Uploader>,
    pub(super) scrubber: Arc<Scrubber>,
    pub(super) age: Arc<AgeReviewer>,
    pub(super) trash: Arc<TrashMonitor>,
    pub(super) overdue: Arc<OverdueMonitor>,
    pub(super) state: Mutex<MergerState>,
    /// A round signals this when a merge is needed.
    pub(super) needed: Notify,
    /// This is signaled after each merge that has succeeded.
    pub(super) merged: Notify,
}

impl Merger {
    pub(super) fn state(&self) -> MutexGuard<'_, MergerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Merges whenever a round has asked for it, until it is dropped.
    pub(super) async fn run(&self) {
        loop {
            self.needed.notified().await;
            if !self.state().is_needed {
                continue;
            }

            let error = self.merge().await.err().map(|error| format!("merging: {error}"));
            self.uploader.state().merges_without_base += u32::from(error.is_none());
            // This happens if the bucket refuses to overwrite damaged certificates.
            let is_futile = self.uploader.state().merges_without_base > MERGE_FAILURES;
            let error = error.or(is_futile.then(|| "merges leave no intact backup".into()));

            let failures = self.state().record_result(error.clone());
            match error {
                None => self.merged.notify_one(),
                Some(error) => {
                    warn!(error, "retrying");
                    let factor = 2_u32.pow(failures.min(DOUBLINGS));
                    tokio::time::sleep(MERGE_BACKOFF.min(self.context.max_lag) * factor).await;
                }
            }
        }
    }

    /// Decides after a round whether a merge is needed, and wakes [`Self::run`] if so.
    pub(super) fn schedule(&self, round: RoundOutcome) {
        let is_outdated =
            round.base.is_some_and(|base| self.is_outdated(&base, round.blocks_pruning));
        let mends_archive = self.scrubber.state().findings.needs_merge();
        let has_many_increments = self.uploader.state().timeline.as_ref().is_some_and(needs_merge);

        let mut state = self.state();
        let is_due = is_outdated && state.merged_at.is_none_or(|at| at.elapsed() >= MERGE_INTERVAL);
        state.is_stuck = round.is_stuck;
        state.is_needed = !round.is_rollback
            && (round.is_stuck || is_due || mends_archive || has_many_increments);
        if state.is_needed {
            self.needed.notify_one();
        } else {
            state.error = None;
            state.failures = 0;
        }
    }

    /// Returns whether `base` should be replaced, however few increments follow it.
    fn is_outdated(&self, base: &Summary, blocks_pruning: bool) -> bool {
        let repository = &self.context.repository;
        let now = repository.now();
        let end = self.uploader.state().sequence;

        // The new manifest then names the order, and the summaries follow.
        let has_order =
            end.is_some_and(|end| repository.orders().has_order_in(base.sequence + 1..=end));
        // Only a merge deletes expired records, and scheduled backups may keep the base young.
        let has_expired_trash = self.trash.state().is_due(now);
        let has_overdue = self.overdue.state().needs_sweep();
        let needs_sweep = (has_expired_trash || has_overdue) && self.state().is_sweep_due();

        base.key != repository.keys().current_id()
            || needs_sweep
            || self.uploader.state().is_base_defective
            || has_order
            || now.duration_since(base.made_at) >= MERGE_AGE
            || (blocks_pruning && end > Some(base.sequence))
    }

    /// Makes a backup of full-size segments, verifies it, and removes the previous merged backup
    /// and the increments that were merged at least an hour ago.
    pub(super) async fn merge(&self) -> Result<(), BackupError> {
        let repository = &self.context.repository;
        let opened_at = repository.now();
        let epoch = self
            .uploader
            .state()
            .timeline
            .as_ref()
            .map_or(0, |timeline| timeline.lineage.next_epoch().0);
        let target = self.merge_target();
        let repair = self.scrubber.state().findings.repair;

        // Find the nodes that have reached the target.
        let Heads { responded, count, mut error } = self.pool.heads(epoch).await;
        let mut sources = Vec::new();
        let requires_archived = self.state().requires_archived;
        let opened = responded.iter().map(|Head { name, node, .. }| async move {
            (name, Frozen::open(name, &**node, self.pool.timeout, requires_archived).await)
        });
        for (name, source) in join_all(opened).await {
            match source {
                // Its backup would leave the increments in place, and the merge would repeat.
                Ok(source) if source.end() < target => {
                    let reason = format!("{name} has not reached sequence {target}");
                    error = Some(BackupError::Settings(reason));
                }
                Ok(source) => sources.push((name, source)),
                Err(failure) => error = Some(failure),
            }
        }
        sources.sort_by_cached_key(|(name, source)| self.merge_order(name, source.first));

        // The first node that delivers a backup ends the merge.
        let mut slow_node = None;
        for (name, source) in sources {
            let subject = Subject {
                chain_id: self.context.chain_id,
                cluster: self.context.cluster.clone(),
                node: name.clone(),
                opened_at,
            };
            let outcome = create_with_outcome(&source, repository, subject).await;
            let Outcome { created, mut lock_warning, .. } = match outcome {
                Err(failure) if is_node_failure(&failure) => {
                    warn!(node = name, error = %failure, "merging from another node");
                    self.pool.note_failure(name);
                    if matches!(failure, BackupError::SlowNode { .. }) {
                        slow_node = Some(failure.to_string());
                    }
                    error = Some(failure);
                    continue;
                }
                outcome => outcome?,
            };
            let id = created.id;

            // Scheduled backups or the scrub re-read old objects. A limit of zero leaves the
            // cursor.
            let reread = Reread { period: SignedDuration::from_hours(1), limit: Some(0) };
            if !cretoai_bucket::guard!(MergeVerifies) {
                mark_verified(repository, &id).await?;
            } else if let Err(failure) = verify_with(repository, &id, None, reread, None).await {
                // The first backup that conflicts stays as evidence; retries add no more.
                let is_retry = self.state().failures > 0;
                if is_retry
                    && matches!(failure, BackupError::Conflict { .. } | BackupError::Diverged(_))
                    && let Err(error) = delete_backup(repository, &id).await
                {
                    warn!(%error, "the unverified backup was not removed");
                }
                return Err(failure);
            }

            // The first backup decides where the archive starts, so that is recorded at once.
            if self.uploader.state().base.is_none() {
                self.scrubber.take_inventory().await;
            }

            let prune_warning = self.prune(&id).await;
            // Only the first merge of a day extends the locks by itself.
            if lock_warning.is_none() && self.state().lock_warning.is_some() {
                lock_warning = extend_locks_of(repository, &id).await.err();
            }

            self.uploader.state().timeline = None;
            self.scrubber.state().findings.attempted = repair;
            let mut state = self.state();
            state.is_needed = false;
            state.is_stuck = false;
            state.lock_warning = lock_warning;
            state.prune_warning = prune_warning;
            state.slow_node = slow_node;
            state.merged_at = Some(Instant::now());
            return Ok(());
        }

        Err(too_few(0, count, error))
    }

    /// Returns the sequence that a merge must reach to be of use.
    fn merge_target(&self) -> u64 {
        let is_stuck = self.state().is_stuck;
        let uploads = self.uploader.state();
        uploads.timeline.as_ref().map_or(uploads.recorded_end, |timeline| {
            // Increments cannot continue the timeline, so the backup has to end after it.
            let is_stuck = is_stuck && uploads.base.is_some() && !needs_merge(timeline);
            timeline.manifest.sequence.saturating_add(u64::from(is_stuck))
        })
    }

    /// Returns the key by which the nodes are sorted as sources of a merge.
    ///
    /// `first` is the oldest record that the node claims to have. It counts only if the node could
    /// mend a hole, or cannot continue the bucket's backup. Among the others, those that have
    /// failed go last.
    fn merge_order(&self, name: &str, first: u64) -> (u64, bool) {
        let base_end = self.uploader.state().base.as_ref().map(|base| base.summary.sequence);
        let next = base_end.map_or(0, |end| end.saturating_add(1));
        let ordinary = self.scrubber.state().findings.lacking.saturating_add(1);
        let first = if first <= next { first.min(ordinary) } else { first };
        (first, self.pool.has_failed(name))
    }

    /// Removes what the merged backup `id` replaces, and returns the reason if that fails.
    ///
    /// Once a day this is a sweep, which also retries the deletes that the bucket has refused,
    /// repairs the second copies of manifests and documents, and empties the trash.
    async fn prune(&self, id: &str) -> Option<PruneWarning> {
        if let Err(error) = self.age.ensure_reviewed().await {
            warn!(%error, "expired records stay in the trash, because the age in force is unknown");
        }

        let sweeps = self.state().is_sweep_due();
        let mut repository = self.context.repository.clone();
        if sweeps {
            repository = repository.with_superseded();
            self.state().swept_at = Some(Instant::now());

            let replication =
                async { replicate(&Inventory::open_sparse(&self.context.repository).await?).await };
            if let Err(error) = replication.await {
                warn!(%error, "cannot repair the second copies of older manifests and documents");
            }
        }

        let request = Request {
            retention: Retention { count: Some(1), max_age: None },
            verified: Some(id),
            tracked: Tracked::default(),
            expiry: self.age.expiry_settings(),
        };
        let outcome = prune::run(&repository, request, repository.now()).await;
        if sweeps {
            self.state().trash_warning = outcome.trash.warning();
            self.overdue.state().note_sweep();
        }

        let Pruned { failure, warning, .. } = outcome.pruned;
        failure.iter().for_each(|error| warn!(error, "merged increments were not removed"));
        // Another archiver's increments may overlap the new backup, but not the one before.
        let merged = self.uploader.state().base.as_ref().map(|base| base.summary.sequence);
        let merged = merged.filter(|_| failure.is_some());
        self.context.repository.backups().skip_increments_before(merged.unwrap_or(0));

        // While the bucket refuses deletes, only the sweep looks at the objects.
        let earlier = self.state().prune_warning.clone().filter(|_| !sweeps && failure.is_some());
        let earlier = earlier.filter(|warning| matches!(warning, PruneWarning::LastCopy(_)));
        let last_copy = warning.filter(|_| outcome.keeps_last_copy).map(PruneWarning::LastCopy);
        last_copy.or(earlier).or(failure.map(PruneWarning::Failed))
    }
}

/// Returns whether the node has caused an error, so that another one may succeed.
const fn is_node_failure(error: &BackupError) -> bool {
    matches!(error, BackupError::Node(_) | BackupError::Archive(_) | BackupError::SlowNode { .. })
}
