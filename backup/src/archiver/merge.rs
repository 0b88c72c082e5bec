//! Merges the increments into a verified backup, and removes what that replaces.

use super::{Archiver, Frozen, Inventory, needs_merge, too_few};
use crate::{
    BackupError,
    create::{Outcome, Subject, create_with_outcome},
    prune::{self, Pruned, Request, Retention, Tracked},
    verify::{Reread, verify_with},
};
use futures::future::join_all;
use jiff::SignedDuration;
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;

pub(super) const SWEEP_INTERVAL: Duration = Duration::from_hours(24);

/// The reason why pruning has left objects in the bucket.
#[derive(Clone)]
pub(super) enum PruneWarning {
    /// One may be the last copy of its records, which degrades the archive.
    LastCopy(String),
    /// The bucket failed, or refused a delete.
    Failed(String),
}

impl Archiver {
    /// The sequence that a merge must reach to be of use.
    fn merge_target(&self) -> u64 {
        let state = self.state();
        state.timeline.as_ref().map_or(state.recorded_end, |timeline| {
            // Increments cannot continue the timeline, so the backup has to end after it.
            let is_stuck = state.is_stuck && state.base.is_some() && !needs_merge(timeline);
            timeline.manifest.sequence.saturating_add(u64::from(is_stuck))
        })
    }

    /// Orders the sources of a merge by their first record, as far as it matters.
    ///
    /// That record is a node's own claim. It counts if the node could mend a hole, or cannot
    /// continue the bucket's backup. Among the others, those that have failed go last.
    fn merge_order(&self, name: &str, first: u64) -> (u64, bool) {
        let state = self.state();
        let next = state.base.as_ref().map_or(0, |base| base.sequence.saturating_add(1));
        let ordinary = state.inventory.lacking.saturating_add(1);
        let first = if first <= next { first.min(ordinary) } else { first };
        (first, state.failed.contains(name))
    }

    /// Makes a backup of full-size segments, verifies it, and removes the previous merged backup
    /// and the increments that were merged at least an hour ago.
    ///
    /// # Errors
    /// The bucket failed, or no node delivered a valid archive.
    pub async fn merge(&self) -> Result<(), BackupError> {
        let (opened_at, repository) = (self.repository.now(), &self.repository);
        let epoch = self.state().timeline.as_ref().map_or(0, |it| it.lineage.next_epoch().0);
        let (target, repair) = (self.merge_target(), self.state().inventory.repair);
        let (heads, count, mut error) = self.heads(epoch).await;
        let (mut sources, requires_archived) = (Vec::new(), self.state().requires_archived);
        let opened = heads.iter().map(|(name, node, ..)| async move {
            (name, Frozen::open(name, &**node, self.timeout(), requires_archived).await)
        });
        for (name, source) in join_all(opened).await {
            match source {
                // Its backup would leave the increments in place, and the merge would repeat.
                Ok(source) if source.end() < target => {
                    let why = format!("{name} has not reached sequence {target}");
                    error = Some(BackupError::Settings(why));
                }
                Ok(source) => sources.push((name, source)),
                Err(failure) => error = Some(failure),
            }
        }
        sources.sort_by_cached_key(|(name, source)| self.merge_order(name, source.first));
        let mut slow_node = None;
        for (name, source) in sources {
            let (chain_id, cluster) = (self.chain_id, self.cluster.clone());
            let subject = Subject { chain_id, cluster, node: name.clone(), opened_at };
            let outcome = create_with_outcome(&source, repository, subject).await;
            let Outcome { created, mut lock_warning, .. } = match outcome {
                Err(failure) if is_of_node(&failure) => {
                    warn!(node = name, error = %failure, "merging from another node");
                    self.state().failed.insert(name.clone());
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
                repository.mark_verified(&id).await?;
            } else if let Err(failure) = verify_with(repository, &id, None, reread, None).await {
                // The first backup that conflicts stays as evidence; retries add no more.
                let is_retry = self.state().merge_failures > 0;
                if is_retry
                    && matches!(failure, BackupError::Conflict { .. } | BackupError::Diverged(_))
                    && let Err(error) = repository.withdraw(&id).await
                {
                    warn!(%error, "the unverified backup was not removed");
                }
                return Err(failure);
            }
            // The first backup decides where the archive starts, so that is recorded at once.
            if self.state().base.is_none() {
                self.take_inventory().await;
            }
            let prune_warning = self.prune(&id).await;
            // Only the first merge of a day extends the locks by itself.
            if lock_warning.is_none() && self.state().lock_warning.is_some() {
                lock_warning = repository.extend_locks_of(&id).await.err();
            }
            let mut state = self.state();
            (state.timeline, state.needs_merge, state.is_stuck) = (None, false, false);
            (state.lock_warning, state.prune_warning) = (lock_warning, prune_warning);
            (state.slow_node, state.inventory.attempted) = (slow_node, repair);
            state.merged_at = Some(Instant::now());
            return Ok(());
        }
        Err(too_few(0, count, error))
    }

    /// Removes what the merged backup `id` replaces, and returns the reason if that fails. What the
    /// bucket refused to delete earlier is tried again once a day, when the trash is emptied too.
    async fn prune(&self, id: &str) -> Option<PruneWarning> {
        if let Err(error) = self.ensure_age_reviewed().await {
            warn!(%error, "expired records stay in the trash, because the age in force is unknown");
        }
        let sweeps = self.state().swept_at.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL);
        let mut repository = self.repository.clone();
        if sweeps {
            (repository, self.state().swept_at) =
                (repository.with_superseded(), Some(Instant::now()));
        }
        if sweeps
            && let Err(error) =
                async { Inventory::open_sparse(&self.repository).await?.replicate().await }.await
        {
            warn!(%error, "cannot repair the second copies of older manifests and documents");
        }
        let retention = Retention { count: Some(1), max_age: None };
        let (tracked, expiry) = (Tracked::default(), self.expiry_settings());
        let request = Request { retention, verified: Some(id), tracked, expiry };
        let outcome = prune::run(&repository, request, repository.now()).await;
        if sweeps {
            let mut state = self.state();
            state.trash_warning = outcome.trash.warning();
            state.oldest.note_sweep();
        }
        let Pruned { failure, warning, .. } = outcome.pruned;
        failure.iter().for_each(|error| warn!(error, "merged increments were not removed"));
        // Another archiver's increments may overlap the new backup, but not the one before.
        let merged = self.state().base.as_ref().filter(|_| failure.is_some()).map(|it| it.sequence);
        self.repository.skip_increments_before(merged.unwrap_or(0));
        // While the bucket refuses deletes, only the sweep looks at the objects.
        let earlier = self.state().prune_warning.clone().filter(|_| !sweeps && failure.is_some());
        let earlier = earlier.filter(|warning| matches!(warning, PruneWarning::LastCopy(_)));
        let last_copy = warning.filter(|_| outcome.keeps_last_copy).map(PruneWarning::LastCopy);
        last_copy.or(earlier).or(failure.map(PruneWarning::Failed))
    }
}

const fn is_of_node(error: &BackupError) -> bool {
    matches!(error, BackupError::Node(_) | BackupError::Archive(_) | BackupError::SlowNode { .. })
}
