//! Decides which checks of a cluster's components are due in a reconcile.
//!
//! The components are the objects around the ledger's nodes, and a check observes one group of them
//! and corrects it. There are three groups, each with its own interval: the credentials of the
//! gateway (the HTTP API), the archiver that uploads each new record to a bucket, and the backups.
//! The results of the last checks are kept for the status and the metrics. They are in memory only,
//! so an operator that has restarted runs all checks at once.

use crate::{
    cluster::{
        plan::components::{admin_record, ledger_search, schedule::is_first_backup_due},
        snapshot::{DueChecks, RecordedSettings},
        status::{
            archiving::backups::Health, awaits_credentials, components::CheckResults, credentials,
        },
    },
    metrics::Metrics,
    spec::Cluster,
    timing::Timing,
};
use cretoai_crds::CretoClusterStatus;
use serde_json::Value;
use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// An entry is dropped after this long without a reconcile, because its cluster is gone.
const EXPIRY: Duration = Duration::from_secs(600);

/// The interval at which the labels and annotations of `spec.inheritedMetadata` are restored, if
/// somebody has removed them.
const METADATA_INTERVAL: Duration = Duration::from_secs(600);

/// The interval of a check that runs once, and again only after an edit or if it is urgent.
const NEVER: Duration = Duration::MAX;

/// The last checks of all clusters, by UID.
#[derive(Debug, Default)]
pub(crate) struct Checks(Mutex<HashMap<String, LastChecks>>);

/// The last checks of one cluster.
#[derive(Debug, Default)]
pub(crate) struct LastChecks {
    /// The namespace and name of the cluster, which label its metrics.
    pub(crate) cluster: [String; 2],
    /// The generation of the spec in the last reconcile.
    pub(crate) generation: i64,
    /// Whether the generated backup key was pending in the last reconcile. It is pending, and not
    /// used, until a person has saved a copy. That changes the effective spec without a new
    /// generation, so it counts as an edit.
    key_was_pending: bool,
    /// When the entry was last accessed. The other `_at` fields say when each check last began.
    used_at: Option<Instant>,
    pub(crate) credentials_at: Option<Instant>,
    /// The inputs of the last check of the credentials. They are parts of the spec and of the
    /// status. A change makes the next check due at once.
    pub(crate) credentials_inputs: Value,
    pub(crate) archive_at: Option<Instant>,
    pub(crate) backups_at: Option<Instant>,
    metadata_at: Option<Instant>,
    was_first_backup_due: bool,
    pub(crate) results: CheckResults,
    /// The settings last written to the topic `creto.admin`, while the access record is enabled.
    /// That topic is the ledger's own log of its administration, and `spec.api.accessRecord`
    /// switches it on.
    pub(crate) recorded: RecordedSettings,
}

impl LastChecks {
    /// Returns the checks that are due, and restarts their intervals. `chain` is the status that
    /// this reconcile has derived so far.
    ///
    /// A check is due if it has never run, its interval has passed, or the spec was edited.
    pub(super) fn start(
        &mut self,
        cluster: &Cluster,
        chain: &CretoClusterStatus,
        timing: &Timing,
    ) -> DueChecks {
        let spec = &cluster.spec;
        let polls_backups = self.polls_backups(cluster);
        let lag = &self.results.lag;
        let is_edited =
            self.generation != cluster.generation || self.key_was_pending != cluster.key_is_pending;
        self.generation = cluster.generation;
        self.key_was_pending = cluster.key_is_pending;

        let start_if_due = |last: &mut Option<Instant>, interval: Duration, is_urgent: bool| {
            let is_due =
                is_edited || is_urgent || last.is_none_or(|last| last.elapsed() >= interval);
            if is_due {
                *last = Some(Instant::now());
            }
            is_due
        };

        // The credentials are checked in every reconcile until the gateways confirm that they have
        // loaded them.
        let is_urgent = awaits_credentials(chain)
            || self.credentials_inputs != credentials::inputs(cluster, chain);
        let credentials =
            start_if_due(&mut self.credentials_at, timing.check_credentials, is_urgent);

        // The archiver uploads each new record to a bucket. `lag` is the result of its last check.
        let archive_status =
            lag.as_ref().map(|lag| &lag.status).or(cluster.status.archive.as_ref());
        let archive = if cluster.continuous().is_some() {
            let is_steady = lag.as_ref().is_some_and(|lag| lag.is_healthy()) && !spec.hibernate;
            let interval =
                if is_steady { timing.poll_healthy_archiver } else { timing.poll_archiver };
            let is_first_check = lag.is_none();
            start_if_due(&mut self.archive_at, interval, is_first_check)
        } else {
            // Archiving is off. The status names its bucket (`place`) until the archiver is gone,
            // so a name means that the removal has yet to succeed.
            !spec.paused && archive_status.is_some_and(|archive| !archive.place.is_empty())
        };

        let interval = if polls_backups { timing.check_backups } else { NEVER };
        // A new ledger's first backup does not wait for the interval. The check runs once when that
        // backup becomes due, and once when it no longer is.
        let is_first = is_first_backup_due(cluster);
        let is_urgent = self.was_first_backup_due != is_first;
        self.was_first_backup_due = is_first;
        self.cluster = [cluster.names.namespace.clone(), cluster.names.cluster.clone()];
        let backups = start_if_due(&mut self.backups_at, interval, is_urgent);

        // Inherited labels and annotations are checked only together with the backups.
        let interval = if spec.inherited_metadata.is_empty() { NEVER } else { METADATA_INTERVAL };
        let has_failed = self.results.metadata_error.is_some();
        let metadata =
            backups && !spec.paused && start_if_due(&mut self.metadata_at, interval, has_failed);

        DueChecks {
            credentials,
            archive,
            backups,
            metadata,
            // The search of the bucket for an earlier ledger has no interval. It is due while its
            // Job has to run or to be deleted.
            ledger_search: ledger_search::is_due(cluster, chain),
            destinations: archive_status
                .map(|archive| archive.destinations.clone())
                .unwrap_or_default(),
            recorded: self.recorded.clone(),
        }
    }

    /// Returns true if the check of the backups has to be repeated at an interval. Otherwise
    /// nothing that it covers changes without an edit of the spec.
    ///
    /// That check also covers inherited metadata, the pruning of old records, and the log of
    /// changed settings in the topic `creto.admin`.
    fn polls_backups(&self, cluster: &Cluster) -> bool {
        let spec = &cluster.spec;
        let CheckResults { health, failed, metadata_error, .. } = &self.results;

        let uses_backups = spec.backup.is_some()
            || spec.bootstrap.is_some()
            || health.as_ref().is_some_and(|health| health.last.is_some());
        let needs_retry = *failed || metadata_error.is_some();
        let inherits_metadata = !spec.inherited_metadata.is_empty();
        let logs_settings = admin_record::is_enabled(cluster) || !self.recorded.is_empty();

        uses_backups
            || needs_retry
            || inherits_metadata
            || cluster.limits_records()
            || logs_settings
    }
}

impl Checks {
    /// Accesses the entry of a cluster, which keeps it from expiring.
    pub(crate) fn of<T>(&self, uid: &str, access: impl FnOnce(&mut LastChecks) -> T) -> T {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = entries.entry(uid.to_owned()).or_default();
        last.used_at = Some(Instant::now());
        access(last)
    }

    /// Makes the next reconcile check the backups.
    pub(crate) fn invalidate_backups(&self, uid: &str) {
        self.of(uid, |last| last.backups_at = None);
    }

    /// Drops expired entries, and sets the metrics of backups, archives and standby clusters. A
    /// standby has no ledger yet: it watches a replica of another cluster's bucket, and waits for a
    /// restore.
    pub fn count(&self, metrics: &Metrics) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, last| last.used_at.is_some_and(|at| at.elapsed() < EXPIRY));

        let unhealthy = entries
            .values()
            .filter(|last| last.results.health.as_ref().is_some_and(Health::is_unhealthy));
        metrics.backups_unhealthy.set(i64::try_from(unhealthy.count()).unwrap_or(i64::MAX));

        // The gauges are rebuilt from scratch, so that those of deleted clusters disappear.
        metrics.backup_verified.reset();
        metrics.backup_max_age.reset();
        metrics.archived_until.reset();
        metrics.archive_max_lag.reset();
        metrics.archive_degraded.reset();
        metrics.first_expiry.reset();
        metrics.anchors_unwitnessed.reset();
        metrics.history_unavailable.reset();
        metrics.superseded.reset();
        metrics.standby_archived.reset();
        metrics.standby_max_age.reset();

        // A deleted cluster lingers here. Sorting lets its successor of the same name overwrite it.
        let mut clusters: Vec<&LastChecks> = entries.values().collect();
        clusters.sort_by_key(|last| last.used_at);
        for LastChecks { cluster, results, .. } in clusters {
            let CheckResults { health, lag, is_superseded, replica, .. } = results;
            // `lag` is present if the cluster has an archiver. A ledger is superseded once another
            // one that was restored from it has taken its place.
            if lag.is_some() {
                metrics.superseded.with_label_values(cluster).set((*is_superseded).into());
            }
            if let Some((archived_at, max_age)) = *replica {
                metrics.standby_archived.with_label_values(cluster).set(archived_at);
                metrics.standby_max_age.with_label_values(cluster).set(max_age);
            }

            if let Some(lag) = lag
                && let Some((until, max_lag)) = lag.metrics()
            {
                metrics.archive_degraded.with_label_values(cluster).set(lag.is_degraded().into());
                // When the first records will expire from the bucket, or 0 if no such time is
                // known.
                let first_expiry = lag.status.first_expiry.as_ref();
                let first_expiry = first_expiry.map_or(0, |time| time.0.as_second());
                metrics.first_expiry.with_label_values(cluster).set(first_expiry);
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

            // Only a cluster with a condition about its backups gets these gauges. `verified` is 0
            // without a verified backup. `deadline` is when the next one is overdue.
            let Some(health) = health.as_ref().filter(|health| health.finding.is_some()) else {
                continue;
            };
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
