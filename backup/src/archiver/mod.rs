//! Continuous archiving: uploads newly certified records as increments, and merges them into a
//! backup from time to time.
//!
//! All state is in the bucket, so an archiver may restart or run twice. Nodes are not trusted: a
//! record is uploaded only after it was replayed up to a quorum's certificate. Invariant: the lag
//! resets only when the bucket reaches the checkpoints of a majority of the nodes.

mod age;
mod anchoring;
mod announce;
mod expiry;
mod inventory;
mod live;
mod merge;
mod overdue;
mod receive;
pub mod serve;
mod successors;
mod summaries;
mod trash;
pub mod watermark;

use crate::{
    BackupError,
    cutoff::expired_segments,
    history::{LATEST, claimed_hash},
    manifest::{MERGED, Summary},
    objections::note_annotated_holds,
    repository::{Paging, Repository, TrashWatch},
    take_back::take_back,
    timeline::TimelineView,
};
pub use age::AgeSettings;
use cretoai_archive_rules::status::{self, DEGRADED_PREFIX};
use cretoai_bucket::{age::AgeLog, inventory::Inventory, oldest::OldestWatch, watermark::Permit};
use cretoai_control::{
    archiver::{ArchiveIdentity, ArchiverStatus, PruningStatus, WatermarkSource},
    client::ControlError,
};
use cretoai_types::Hash;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
pub use live::{Addresses, LiveSource, Nodes};
use live::{Frozen, fetch_certified, head};
use merge::{PruneWarning, SWEEP_INTERVAL};
#[doc(hidden)]
pub use overdue::OldestRecord;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tracing::{info, warn};

/// Increments are merged once there are this many, or they have this many bytes.
const MERGE_COUNT: usize = 180;
const MERGE_BYTES: u64 = 128 << 20;
/// The age at which a backup is renewed even on an idle chain, which extends its Object Locks.
const MERGE_AGE: SignedDuration = SignedDuration::from_hours(24);
/// The least interval between merges that the size of the increments does not call for.
const MERGE_INTERVAL: Duration = Duration::from_secs(60);
/// Rounds within the permitted lag. One may fail without exceeding it.
const ROUNDS: u32 = 3;
/// Rounds between two checks that the bucket still has the objects behind the watermark.
const AUDIT_ROUNDS: u32 = 30;
/// The bounds of the timeout for a node's response.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// The backoff after a failed merge. It doubles with each failure, at most `DOUBLINGS` times.
const MERGE_BACKOFF: Duration = Duration::from_secs(10);
const DOUBLINGS: u32 = 6;
/// Consecutive failed merges after which the archive is degraded.
const MERGE_FAILURES: u32 = 3;

#[derive(Default)]
struct State {
    sequence: Option<u64>,
    complete_at: Option<Instant>,
    error: Option<String>,
    merge_error: Option<String>,
    merge_failures: u32,
    /// The merges since a backup last served as the base.
    merges_without_base: u32,
    inventory: inventory::Findings,
    reception: receive::Reception,
    /// The oldest record that a node claims to have.
    nodes_first: Option<u64>,
    /// Names a node that the last merge gave up for its rate.
    slow_node: Option<String>,
    needs_merge: bool,
    /// Whether increments cannot continue the timeline.
    is_stuck: bool,
    merged_at: Option<Instant>,
    /// The verified backup that the timeline starts with.
    base: Option<Summary>,
    /// The evidence for its watermark.
    permit: Option<Permit>,
    /// The archive that has this backup.
    identity: Option<ArchiveIdentity>,
    /// Says why nodes refuse the watermark.
    refusal: Option<String>,
    /// The end of the newest backup, even if that is damaged.
    recorded_end: u64,
    /// Consecutive rounds in which most nodes lacked the end of the archive.
    rounds_behind: u32,
    /// Rounds since the last audit.
    rounds_cached: u32,
    audited_at: Option<Instant>,
    /// The evidence of a rollback. It stands until a round succeeds.
    rollback: Option<String>,
    lock_warning: Option<String>,
    prune_warning: Option<PruneWarning>,
    /// Names the old entries that have to stay in the trash.
    trash_warning: Option<String>,
    /// Whether the nodes prune only archived records, as of their last responses to a watermark.
    requires_archived: bool,
    age: age::Age,
    expired: trash::Expired,
    oldest: overdue::Oldest,
    expiry_warning: Option<String>,
    loss_warning: Option<String>,
    scrub_warning: Option<String>,
    /// Whether `base` starts before the cutoff.
    has_expired_segments: bool,
    /// Whether only the catalog says that `base` is verified.
    lacks_marker: bool,
    /// The name after which the next audit lists objects.
    audited: String,
    /// The last time that pruning included superseded backups and old increments.
    swept_at: Option<Instant>,
    /// The client list, until it is in the bucket.
    client_list: Option<String>,
    /// The backups with the hold annotation, until the bucket has their markers.
    annotated_holds: Option<Vec<String>>,
    /// The timeline as of the last round.
    timeline: Option<TimelineView>,
    /// The chains that have taken this one's place, once the bucket was searched.
    successors: Option<Vec<crate::rollback::Successor>>,
    /// Why the last search for them failed.
    search_error: Option<String>,
    /// The nodes that failed since they last delivered records. They are tried last.
    failed: BTreeSet<String>,
}

/// The archiver of one chain.
pub struct Archiver {
    repository: Repository,
    nodes: Box<dyn Nodes>,
    chain_id: Hash,
    cluster: String,
    max_lag: Duration,
    /// Whether expiry also covers the chains that this one continues.
    expires_ancestors: bool,
    state: Mutex<State>,
    /// Held during a round.
    round: tokio::sync::Mutex<()>,
    needs_merge: Notify,
    merged: Notify,
    needs_inventory: Notify,
    needs_trash_check: Notify,
    trash_watch: tokio::sync::Mutex<TrashWatch>,
    oldest_watch: tokio::sync::Mutex<OldestWatch>,
    age_log: tokio::sync::Mutex<AgeLog>,
}

/// A node that responded, and its newest checkpoint as it claims.
type Head = (String, Arc<dyn LiveSource>, u64, Option<Hash>);

impl Archiver {
    /// An archiver that keeps `repository` at most `max_lag` behind `nodes`.
    #[must_use]
    pub fn new(
        repository: Repository,
        nodes: impl Nodes + 'static,
        (chain_id, cluster): (Hash, &str),
        max_lag: Duration,
    ) -> Self {
        Self {
            repository: repository.without_superseded().with_manifest_cache(),
            nodes: Box::new(nodes),
            chain_id,
            cluster: format!("{cluster}{MERGED}"),
            max_lag,
            expires_ancestors: false,
            state: Mutex::default(),
            round: tokio::sync::Mutex::default(),
            needs_merge: Notify::new(),
            merged: Notify::new(),
            needs_inventory: Notify::new(),
            needs_trash_check: Notify::new(),
            trash_watch: tokio::sync::Mutex::default(),
            oldest_watch: tokio::sync::Mutex::default(),
            age_log: tokio::sync::Mutex::default(),
        }
    }

    /// Has the first round store a client list.
    #[must_use]
    pub fn with_client_list(self, list: Option<String>) -> Self {
        self.state().client_list = list;
        self
    }

    /// Has the first round note in the bucket that exactly these backups have the hold annotation.
    #[must_use]
    pub fn with_annotated_holds(self, ids: Vec<String>) -> Self {
        // The operator withholds the age while a backup is held.
        self.state().age.settings.is_paused |= !ids.is_empty();
        self.state().annotated_holds = Some(ids);
        self
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current progress.
    #[must_use]
    pub fn status(&self) -> ArchiverStatus {
        self.status_and_problems().0
    }

    /// As [`Self::status`], with the codes of the problems that degrade the archive.
    #[must_use]
    pub fn status_and_problems(&self) -> (ArchiverStatus, Vec<&'static str>) {
        let state = self.state();
        let seconds = |at: Instant| u32::try_from(at.elapsed().as_secs()).unwrap_or(u32::MAX);
        let prune_warning = state.prune_warning.clone();
        let prune_warning =
            prune_warning.map(|(PruneWarning::LastCopy(text) | PruneWarning::Failed(text))| text);
        let unconfirmed_age = state.age.unconfirmed();
        let dispute = state.expired.dispute();
        let (overdue, is_stuck) = (state.oldest.notice(), state.oldest.is_stuck());
        let (stuck, overdue) = if is_stuck { (overdue, None) } else { (None, overdue) };
        let blindness = state.age.settings.max_age_days.and_then(|_| state.oldest.failure());
        let errors = [
            &state.rollback,
            &state.reception.pending,
            &state.inventory.problem,
            &state.refusal,
            &unconfirmed_age,
            &dispute,
            &stuck,
            &state.error,
            &state.merge_error,
            &state.inventory.error,
            &blindness,
            &state.lock_warning,
            &prune_warning,
            &state.expiry_warning,
            &state.loss_warning,
            &state.scrub_warning,
            &state.slow_node,
            &state.inventory.notice,
            &state.trash_warning,
            &overdue,
        ];
        let mut errors: Vec<&str> = errors.into_iter().flatten().map(String::as_str).collect();
        errors.dedup();
        let keeps_last_copy = matches!(state.prune_warning, Some(PruneWarning::LastCopy(_)));
        let problems = [
            (status::ROLLBACK, state.rollback.is_some()),
            (status::RECEIVING_HISTORY, state.reception.pending.is_some()),
            (status::RECORDS_MISSING, state.inventory.problem.is_some()),
            (status::WATERMARK_REFUSED, state.refusal.is_some()),
            (status::MERGES_FAILING, state.merge_failures >= MERGE_FAILURES),
            (status::INVENTORY_FAILING, state.inventory.keeps_failing() || blindness.is_some()),
            (status::UNNAMED_LAST_COPY, keeps_last_copy),
            (status::CUTOFF_DISPUTED, dispute.is_some()),
            (status::AGE_UNCONFIRMED, unconfirmed_age.is_some()),
            (status::EXPIRY_OVERDUE, is_stuck),
        ];
        let problems: Vec<_> =
            problems.into_iter().filter_map(|(code, holds)| holds.then_some(code)).collect();
        let prefix = if problems.is_empty() { "" } else { DEGRADED_PREFIX };
        let status = ArchiverStatus {
            chain_id: self.chain_id.to_string(),
            sequence: state.sequence,
            key: self.repository.key_id().map(String::from),
            history_received: state.reception.is_complete,
            lag_seconds: state.complete_at.map(seconds),
            error: (!errors.is_empty()).then(|| format!("{prefix}{}", errors.join("; "))),
        };
        (status, problems)
    }

    /// Archives until it is dropped. Failures are retried, and show in [`Self::status`].
    pub async fn run(&self) {
        let rounds = async {
            let mut ticks = interval((self.max_lag / ROUNDS).max(Duration::from_millis(1)));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    // Here and in the join, a fixed order keeps simulated runs reproducible.
                    biased;
                    _ = ticks.tick() => {}
                    () = self.merged.notified() => {}
                }
                // The bucket's own retries take minutes, and the status should not be silent.
                let mut round = std::pin::pin!(self.round());
                let result = match timeout(self.max_lag, &mut round).await {
                    Ok(result) => result,
                    Err(_) => {
                        self.state().error = Some("the bucket is slow or unreachable".into());
                        round.await
                    }
                };
                if let Err(error) = result {
                    warn!(%error, "archiving failed; retrying");
                }
            }
        };
        let merges = async {
            loop {
                self.needs_merge.notified().await;
                if !self.state().needs_merge {
                    continue;
                }
                let error = self.merge().await.err().map(|error| format!("merging: {error}"));
                self.state().merges_without_base += u32::from(error.is_none());
                // This happens if the bucket refuses to overwrite damaged certificates.
                let is_futile = self.state().merges_without_base > MERGE_FAILURES;
                let error = error.or(is_futile.then(|| "merges leave no intact backup".into()));
                let failures = self.state().merge_failures;
                self.state().merge_error.clone_from(&error);
                self.state().merge_failures =
                    if error.is_some() { failures.saturating_add(1) } else { 0 };
                match error {
                    None => self.merged.notify_one(),
                    Some(error) => {
                        warn!(error, "retrying");
                        let factor = 2_u32.pow(failures.min(DOUBLINGS));
                        tokio::time::sleep(MERGE_BACKOFF.min(self.max_lag) * factor).await;
                    }
                }
            }
        };
        tokio::join!(biased; rounds, merges, self.run_inventory(), self.run_trash_watch());
    }

    /// Uploads what the nodes have certified since the last round. Returns whether it could; if
    /// not, the bucket needs a [`Self::merge`] first.
    ///
    /// # Errors
    /// The bucket failed, or too few nodes responded.
    pub async fn round(&self) -> Result<bool, BackupError> {
        let _round = self.round.lock().await;
        let mut result = self.try_round().await;
        if cretoai_bucket::guard!(WatermarkChecksDamage, result.is_ok()) {
            result = self.reopen_if_damaged().await.and_then(|is_open| Ok(is_open && result?));
        }
        // Whatever keeps a round from reading the bucket may also have destroyed the backup.
        let has_failed = cretoai_bucket::guard!(WatermarkNeedsRound, result.is_err());
        let base = self.state().base.clone().filter(|_| !has_failed);
        let identity = self.state().identity.clone();
        let permit = self.state().permit.clone().filter(|_| base.is_some());
        let source = WatermarkSource::Archiver;
        let nodes = watermark::send(&*self.nodes, source, permit.as_ref(), identity).await;
        let is_blocked = 3 * nodes.values().flatten().filter(|it| it.blocked).count() > nodes.len();
        let required = nodes.values().flatten().filter(|node| node.required).count();
        let requires_archived = 3 * required > nodes.len();
        if base.is_none() && result.is_ok() && requires_archived {
            result = self.repository.require_whole_ledger().await.and(result);
        }
        let mut state = self.state();
        state.refusal = PruningStatus::refusal(nodes.values().flatten());
        // A node that has not responded counts as it did before.
        let silent = nodes.len() - nodes.values().flatten().count();
        let may_require = nodes.is_empty() || 3 * (required + silent) > nodes.len();
        state.requires_archived = requires_archived || (state.requires_archived && may_require);
        state.error = result.as_ref().err().map(ToString::to_string);
        match &result {
            Err(error @ BackupError::Diverged(_)) => state.rollback = Some(error.to_string()),
            Ok(true) => state.rollback = None,
            _ => {}
        }
        let is_due = base.is_some_and(|base| {
            // The new manifest then names the order, and the summaries follow.
            let has_order = state
                .sequence
                .is_some_and(|end| self.repository.has_order_in(base.sequence + 1..=end));
            // Only a merge deletes expired records, and scheduled backups may keep the base young.
            let needs_sweep = (state.expired.is_due(self.repository.now())
                || state.oldest.needs_sweep())
                && state.swept_at.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL);
            base.key != self.repository.key_id()
                || needs_sweep
                || state.has_expired_segments
                || state.lacks_marker
                || has_order
                || self.repository.now().duration_since(base.made_at) >= MERGE_AGE
                || (is_blocked && state.refusal.is_none() && state.sequence > Some(base.sequence))
        });
        let is_due = is_due && state.merged_at.is_none_or(|at| at.elapsed() >= MERGE_INTERVAL);
        state.is_stuck = matches!(result, Ok(false));
        state.needs_merge = state.rollback.is_none()
            && (state.is_stuck
                || is_due
                || state.inventory.needs_merge()
                || state.timeline.as_ref().is_some_and(needs_merge));
        if state.needs_merge {
            self.needs_merge.notify_one();
        } else {
            (state.merge_error, state.merge_failures) = (None, 0);
        }
        result
    }

    async fn try_round(&self) -> Result<bool, BackupError> {
        let list = self.state().client_list.clone();
        if let Some(list) = list {
            self.repository.put_client_list(&list).await?;
            self.state().client_list = None;
        }
        let holds = self.state().annotated_holds.clone();
        if let Some(ids) = holds {
            note_annotated_holds(&self.repository, &self.cluster, &ids, true).await?;
            self.state().annotated_holds = None;
        }
        let Some(mut timeline) = self.timeline().await? else { return Ok(false) };
        let (started, time) = (Instant::now(), self.repository.now());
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

        // Another task may mark an object while this round goes on, after its new permit was made.
        let is_open = Box::pin(self.try_round()).await?;
        self.renew_permit().await?;
        Ok(is_open)
    }

    /// Lists the marks again. If they show damage, it drops the base and returns false.
    async fn renew_permit(&self) -> Result<bool, BackupError> {
        let cached = self.state().timeline.clone();
        let cached = cached.filter(|_| self.state().base.is_some());
        let permit = self.state().permit.clone();
        let Some((cached, permit)) = cached.zip(permit) else { return Ok(true) };

        let Some(renewed) = permit.renewed(&self.repository, &cached.manifest).await? else {
            self.state().base = None;
            return Ok(false);
        };
        self.state().permit = Some(renewed);
        Ok(true)
    }

    /// The timeline in the bucket. The cached one counts only while all its parts are there.
    async fn timeline(&self) -> Result<Option<TimelineView>, BackupError> {
        let (repository, cached) = (&self.repository, self.state().timeline.clone());
        self.state().rounds_cached += 1;
        // A process that was stopped has counted no rounds meanwhile.
        let is_recent =
            self.state().audited_at.is_some_and(|at| at.elapsed() < self.max_lag * AUDIT_ROUNDS);
        let is_fresh = is_recent && self.state().rounds_cached <= AUDIT_ROUNDS;
        if let Some(cached) = cached.filter(|_| self.state().base.is_some()) {
            // Under a retention policy merged increments stay, so the listing skips them.
            let listed = match cached.increments.iter().map(|name| name.first).min() {
                Some(first) => repository.increments_from(first).await?,
                None => Vec::new(),
            };
            if cached.increments.iter().all(|name| listed.contains(name))
                && repository.reread_cursor(&cached.id).await?.is_some()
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
        (state.sequence, state.complete_at) = (None, None);
        Ok(None)
    }

    /// Checks that no lifecycle rule or person has removed an object of a backup. Consecutive calls
    /// cover all objects, one page of the listing each.
    async fn audit(&self, id: &str) -> Result<(), BackupError> {
        let (base, after) = (self.repository.view(id).await?, self.state().audited.clone());
        let audited = self.repository.check_listed_after(&base, &after).await?;
        let mut state = self.state();
        (state.audited, state.rounds_cached) = (audited, 0);
        state.audited_at = Some(Instant::now());
        Ok(())
    }

    async fn open(&self) -> Result<TimelineView, BackupError> {
        let timeline = TimelineView::load(&self.repository, LATEST, Paging::Sparse).await?;
        let mut manifest = self.repository.view(&timeline.id).await?;
        self.state().recorded_end = manifest.sequence;
        self.repository.check_encryption(&self.cluster, &timeline.lineage).await?;
        self.repository.store_orders().await?;
        let permit = Box::pin(Permit::of_backup(&self.repository, &timeline.id, &manifest)).await?;
        self.state().identity = Some(self.repository.identity_for(&manifest, false).await?);
        let (base, cutoff) = (manifest.summary(), self.repository.cutoff(&self.cluster).await?);
        let expired = self.repository.expired_up_to(cutoff.as_ref(), &mut manifest).await?;
        let has_expired_segments = expired_segments(&manifest, expired) > 0;
        let lacks_marker = self.repository.reread_cursor(&timeline.id).await?.is_none();
        let inventory =
            Inventory::up_to(&self.repository, manifest, timeline.lineage.clone(), Paging::Sparse);
        self.take_inventory_briefly(Box::pin(inventory)).await;
        let mut state = self.state();
        (state.base, state.rounds_cached) = (Some(base), 0);
        state.permit = Some(permit);
        state.audited_at = Some(Instant::now());
        state.has_expired_segments = has_expired_segments;
        state.expired.has_ancestors = timeline.lineage.0.len() > 1;
        state.expired.has_cutoff |= cutoff.is_some();
        self.needs_trash_check.notify_one();
        (state.lacks_marker, state.merges_without_base) = (lacks_marker, 0);
        Ok(timeline)
    }

    fn timeout(&self) -> Duration {
        (self.max_lag / (2 * ROUNDS)).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// The nodes that respond, best first; the number of all nodes; and one node's error.
    async fn heads(&self, epoch: u64) -> (Vec<Head>, usize, Option<BackupError>) {
        let nodes = self.nodes.resolve().await;
        let count = nodes.len();
        let heads = nodes.into_iter().map(|(name, node)| async move {
            let (first, sequence, hash) = head(&name, &*node, epoch, self.timeout()).await?;
            Ok((first, (name, node, sequence, hash)))
        });
        let (heads, errors): (Vec<_>, Vec<_>) =
            join_all(heads).await.into_iter().partition(Result::is_ok);
        let (firsts, mut heads): (Vec<u64>, Vec<Head>) = heads.into_iter().flatten().unzip();
        let mut state = self.state();
        state.nodes_first = firsts.into_iter().min();
        state.failed.retain(|name| heads.iter().any(|head| head.0 == *name));
        heads.sort_by_key(|(name, _, sequence, _)| {
            (state.failed.contains(name), u64::MAX - sequence)
        });
        (heads, count, errors.into_iter().find_map(Result::err))
    }

    async fn catch_up(
        &self,
        timeline: &mut TimelineView,
        time: Timestamp,
    ) -> Result<bool, BackupError> {
        let (heads, count, mut error) = self.heads(timeline.lineage.next_epoch().0).await;
        // A majority claims no more than this, so one node cannot prolong the round.
        let mut claims: Vec<u64> = heads.iter().map(|head| head.2).collect();
        claims.sort_unstable();
        let target = claims.get(count / 2).or(claims.last()).copied().unwrap_or_default();
        let (end, end_hash) = (timeline.manifest.sequence, timeline.manifest.chain_hash);
        // A restored chain starts without a checkpoint of its own.
        let behind = heads.iter().filter(|head| head.2.max(timeline.opening()) < end).count();
        let forks =
            heads.iter().filter(|head| head.2 == end && head.3.is_some_and(|it| it != end_hash));
        let mut forks = forks.count();
        let mut needs_backup = false;
        for (name, node, sequence, _) in &heads {
            if *sequence <= timeline.manifest.sequence {
                continue;
            }
            match self.copy(timeline, (name, &**node), target.min(*sequence), time).await {
                Ok(false) => {
                    warn!(node = name, "too many records between two certificates");
                    needs_backup = true;
                    self.state().failed.insert(name.clone());
                }
                Ok(true) => {
                    self.state().failed.remove(name);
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
                    forks += usize::from(matches!(
                        failure,
                        BackupError::Conflict { .. } | BackupError::Diverged(_)
                    ));
                    warn!(node = name, error = %failure, "trying another node");
                    needs_backup |= matches!(
                        &failure,
                        BackupError::Node(ControlError::Refused { code, .. }) if code == "pruned"
                    );
                    self.state().failed.insert(name.clone());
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
        let why = format!("{} of {count} nodes lack the archived record {end}", behind + forks);
        if 2 * forks > count || state.rounds_behind >= ROUNDS {
            return Err(BackupError::Diverged(why));
        }
        Err(BackupError::Settings(why))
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
            let (after, epoch) = (timeline.manifest.sequence, first_epoch_to_fetch(timeline));
            let Some(increment) = fetch_certified(name, node, after, epoch, MAX_TIMEOUT).await?
            else {
                return Ok(false);
            };
            if claimed_hash(&increment, after).is_some_and(|it| it != timeline.manifest.chain_hash)
                && after > timeline.opening()
            {
                return Err(BackupError::Diverged(format!("{name} has another record {after}")));
            }
            let Some(extension) = timeline.verify(&self.repository, name, &increment)? else {
                return Err(BackupError::Archive(format!("{name} sent no record after {after}")));
            };
            let last = extension.1.sequence;
            let time = if last >= sequence { time } else { Timestamp::UNIX_EPOCH };
            let stored = self.repository.put_increment((after + 1, last), time, &increment).await?;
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

fn needs_merge(timeline: &TimelineView) -> bool {
    let bytes: u64 = timeline.increments.iter().map(|name| name.object.bytes).sum();
    timeline.increments.len() >= MERGE_COUNT || bytes >= MERGE_BYTES
}

fn too_few(reached: usize, count: usize, error: Option<BackupError>) -> BackupError {
    if count == 0 {
        let why = "no validator has an address; check that the validators run, and --node";
        return BackupError::Settings(why.to_owned());
    }
    let why = error.map_or_else(|| "no address resolves".to_owned(), |error| error.to_string());
    BackupError::Settings(format!("only {reached} of {count} nodes could be read: {why}"))
}
