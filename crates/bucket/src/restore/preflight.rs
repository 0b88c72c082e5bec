//! Checks what a restore would deliver, before any node is bound to it.
//!
//! A replica of a bucket receives objects late and in any order, so what it lacks may still arrive.
//! [`preflight`] therefore repeats its checks for a while. The restore command and the kubectl
//! plugin both call it, so that they announce and refuse the same things.

use super::{Selection, execute, last_hidden, open_view, sinks};
use crate::{
    BackupError,
    inventory::{Inventory, timeline_orders},
    point::Point,
    repository::{Paging, Repository},
    timeline::{Retained, TimelineView},
    verify::Verified,
};
use cretoai_archive_rules::restore::{Observation, Plan, plan};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::Hash;
use std::{fmt, ops::RangeInclusive, str::FromStr, time::Duration};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// The pause between two checks of a bucket that lacks something.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The last record of a chain that has stopped, written as `CHAIN:SEQUENCE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The chain.
    pub chain_id: Hash,
    /// Its last sequence.
    pub sequence: u64,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.chain_id, self.sequence)
    }
}

impl FromStr for End {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let end = text.trim().split_once(':').and_then(|(chain_id, sequence)| {
            Some(Self { chain_id: chain_id.parse().ok()?, sequence: sequence.parse().ok()? })
        });
        end.ok_or("an end is a chain ID, a colon and a sequence, as in status.chainEnd")
    }
}

/// What a person asks of a restore.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The backup ID, or `latest`.
    pub id: String,
    /// The chain hash at which the backup must end.
    pub chain_hash: Option<Hash>,
    /// The point up to which it is restored.
    pub point: Option<Point>,
    /// The retention of the nodes.
    pub retained: Retained,
    /// Makes it a short restore: the nodes get about this many bytes of the newest records, and a
    /// history reader serves the others.
    pub newest: Option<u64>,
    /// The bucket must end exactly here, and lack no record.
    pub end: Option<End>,
    /// How long to wait for what the bucket lacks.
    pub wait: Duration,
    /// Accepts that the nodes start after an entry whose erasure order the restore leaves out.
    pub starts_after_hidden: bool,
}

impl Request {
    /// Returns the limits on the records that the nodes get.
    #[must_use]
    pub fn limits(&self) -> Retained {
        let max_size = self.retained.max_size.into_iter().chain(self.newest).min();
        Retained { max_size, ..self.retained }
    }

    /// Whether the restore depends on the whole history, and not only on what the nodes get.
    #[must_use]
    pub const fn needs_whole_history(&self) -> bool {
        self.newest.is_some() || self.end.is_some()
    }

    /// Returns the warning for a short restore whose nodes start at the record `first`.
    #[must_use]
    pub fn only_copy_warning(&self, first: u64) -> Option<String> {
        (self.newest.is_some() && first > 1).then(|| {
            format!(
                "the nodes start at record {first}, so the bucket has the only copy of the older \
                 records; only a history reader serves them"
            )
        })
    }
}

/// What a restore would deliver.
pub struct Preflight {
    /// The directory of the chain.
    pub repository: Repository,
    /// The timeline of the requested backup.
    pub timeline: TimelineView,
    /// The records that the nodes would get.
    pub records: RangeInclusive<u64>,
    /// The records that the restore needs and the bucket lacks, oldest first.
    pub missing: Vec<RangeInclusive<u64>>,
    /// The last record with an entry that the nodes would not know to hide, unless an earlier
    /// restore has already left out the order. The restore only warns of that.
    hidden: Option<u64>,
    selection: Selection,
}

impl Preflight {
    async fn run(repository: Repository, request: &Request) -> Result<Self, Failure> {
        let timeline = open_view(&repository, &request.id, request.chain_hash, Paging::Lazy).await;
        let timeline = timeline.map_err(Failure::of_search)?;
        let selection =
            Selection::select(&repository, timeline.clone(), request.point, request.limits())
                .await?;
        let selected = &selection.source.timeline;
        let (first, last) = (selection.first, selection.checkpoint.state.sequence.0);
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
        let holes = match Box::pin(holes(&repository, &timeline)).await {
            // Credentials for a restore may allow reading alone.
            Err(error) if !request.needs_whole_history() => {
                warn!(%error, "cannot list the history, so only the restore can find a hole");
                Vec::new()
            }
            holes => holes.map_err(Failure::of_search)?,
        };
        let wants_all =
            timeline.is_latest && request.point.is_none() && request.chain_hash.is_none();
        let origins = selected.lineage.0.iter().filter_map(|it| it.genesis.genesis.origin.as_ref());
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
        Ok(Self { repository, timeline, records, missing, hidden: unaccepted, selection })
    }

    /// Sends the records that were selected to the nodes.
    ///
    /// # Errors
    /// [`BackupError`]. The same request continues the restore.
    pub async fn restore(self, nodes: Vec<ArchiveClient>) -> Result<Verified, BackupError> {
        execute(self.selection, sinks(nodes)).await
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

    /// Refuses a restore that would lose something that `request` has not given up.
    ///
    /// # Errors
    /// [`BackupError::Settings`], with the choices.
    pub fn check(&self, request: &Request) -> Result<(), BackupError> {
        let refuse = |why: String| Err(BackupError::Settings(why));
        let found =
            End { chain_id: self.timeline.manifest.chain_id, sequence: *self.records.end() };
        if let Some(end) = request.end {
            if end != found {
                return refuse(format!(
                    "the bucket ends at {found}, and not at {end}; if the chain has run since, \
                     stop it and pass its new end"
                ));
            }
            if let Some(missing) = self.missing_warning() {
                return refuse(format!(
                    "{missing}; give a replica time to catch up with --wait, run `cretoai-backup \
                     repair`, or accept the loss without --end"
                ));
            }
        }
        match self.hidden {
            Some(hidden) if !request.starts_after_hidden => refuse(format!(
                "this restore leaves out the erasure order for an entry of record {hidden}, so \
                     the nodes would publish it again. Restore a chain and a point that have the \
                     order, or a point before the hidden entries. Or pass --start-after-hidden \
                     (spec.bootstrap.recovery.startAfterHidden): the nodes then get only records \
                     {} to {}, and only a history reader serves the older ones",
                self.records.start(),
                self.records.end()
            )),
            _ => Ok(()),
        }
    }
}

/// Lists the ledger's holes up to the timeline's end, each with whether its loss was accepted.
async fn holes(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<Vec<(RangeInclusive<u64>, bool)>, BackupError> {
    let inventory = Inventory::open_sparse(repository).await?;
    let holes = inventory.holes().into_iter().chain(inventory.gaps_of(timeline));
    Ok(holes.map(|hole| (hole.first..=hole.last, hole.accepted)).collect())
}

/// Why one attempt has failed.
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

/// Finds out what `request` would restore. While the bucket lacks something, it tells `on_wait` and
/// tries again, for at most [`Request::wait`]. `open` must return a repository with empty caches.
/// The caller then has to [`Preflight::check`] the result.
///
/// # Errors
/// Those of the last attempt.
pub async fn preflight(
    open: impl AsyncFn() -> Result<Repository, BackupError>,
    request: &Request,
    on_wait: impl Fn(&str),
) -> Result<Preflight, BackupError> {
    let (started, mut told) = (Instant::now(), String::new());
    loop {
        let result = Box::pin(Preflight::run(open().await?, request)).await;
        let lack = match &result {
            Ok(preflight) => preflight.missing_warning(),
            Err(failure) => failure.may_be_lag.then(|| failure.error.to_string()),
        };
        let left = request.wait.saturating_sub(started.elapsed());
        let Some(lack) = lack.filter(|_| !left.is_zero()) else {
            return result.map_err(|failure| failure.error);
        };
        if lack != told {
            on_wait(&lack);
            told = lack;
        }
        sleep(left.min(POLL_INTERVAL)).await;
    }
}
