//! The memory of how the backups of each cluster are.

use super::{health::Health, lag::Lag};
use crate::metrics::Metrics;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// A cluster that nobody asked about for so long is gone.
const FORGET: Duration = Duration::from_secs(600);

/// Status, reason and message of a condition.
pub(super) type Finding = (&'static str, &'static str, String);

/// Settings of a cluster, by the action that records a change of them.
pub(super) type Settings = BTreeMap<&'static str, serde_json::Value>;

/// The last look at the backups of each cluster. An operator that forgot it looks again.
#[derive(Debug, Default)]
pub struct Board(Mutex<HashMap<String, Seen>>);

/// The newest observation of the backups of one cluster.
#[derive(Debug)]
pub(super) struct Seen {
    /// Namespace and name.
    pub(super) cluster: [String; 2],
    pub(super) generation: i64,
    pub(super) looked: Option<Instant>,
    /// Whether something was not done then, so that it has to be tried again.
    pub(super) failed: bool,
    /// Whether the first backup was due then.
    pub(super) first_due: bool,
    asked: Instant,
    pub(super) health: Option<Health>,
    /// The condition PruningBlocked.
    pub(super) pruning: Option<Finding>,
    /// Continuous archiving, with the time and the generation of its last check.
    pub(super) lag: Option<(Lag, Instant, i64)>,
    /// The settings that `creto.admin` has, while the access record is on.
    pub(super) recorded: Settings,
}

impl Board {
    pub(super) fn of<T>(&self, uid: &str, change: impl FnOnce(&mut Seen) -> T) -> T {
        let mut board = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let seen = board.entry(uid.to_owned()).or_insert_with(|| Seen {
            cluster: Default::default(),
            generation: -1,
            looked: None,
            failed: false,
            first_due: false,
            asked: now,
            health: None,
            pruning: None,
            lag: None,
            recorded: Settings::new(),
        });
        seen.asked = now;
        change(seen)
    }

    /// The cluster is still there, although a pass may not look at its backups.
    pub fn stays(&self, uid: &str) {
        self.of(uid, |_| ());
    }

    /// The next pass over the cluster looks at its backups.
    pub fn news(&self, uid: &str) {
        self.of(uid, |seen| seen.looked = None);
    }

    /// Updates the metrics of backups.
    pub fn count(&self, metrics: &Metrics) {
        let mut board = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        board.retain(|_, seen| seen.asked.elapsed() < FORGET);
        let ill = board.values().filter(|seen| seen.health.as_ref().is_some_and(Health::is_ill));
        metrics.backups_unhealthy.set(i64::try_from(ill.count()).unwrap_or(i64::MAX));
        metrics.backup_verified.reset();
        metrics.backup_max_age.reset();
        // A deleted cluster lingers here, and its successor of the same name overwrites it.
        let mut clusters: Vec<&Seen> = board.values().collect();
        clusters.sort_by_key(|seen| seen.asked);
        metrics.archived_until.reset();
        metrics.archive_max_lag.reset();
        metrics.archive_degraded.reset();
        metrics.anchors_unwitnessed.reset();
        metrics.history_unavailable.reset();
        for Seen { cluster, health, lag, .. } in clusters {
            if let Some((lag, ..)) = lag
                && let Some((until, max_lag)) = lag.metrics()
            {
                metrics.archive_degraded.with_label_values(cluster).set(lag.is_degraded().into());
                metrics
                    .anchors_unwitnessed
                    .with_label_values(cluster)
                    .set(lag.is_unwitnessed().into());
                metrics
                    .history_unavailable
                    .with_label_values(cluster)
                    .set(lag.is_history_unavailable().into());
                metrics.archived_until.with_label_values(cluster).set(until);
                metrics.archive_max_lag.with_label_values(cluster).set(max_lag);
            }
            let Some(health) = health.as_ref().filter(|it| it.finding.is_some()) else { continue };
            let verified = health.last.as_ref().map_or(0, |backup| backup.time.0.as_second());
            metrics.backup_verified.with_label_values(cluster).set(verified);
            if let Some(deadline) = health.deadline {
                metrics
                    .backup_max_age
                    .with_label_values(cluster)
                    .set(deadline.as_second() - verified);
            }
        }
    }
}
