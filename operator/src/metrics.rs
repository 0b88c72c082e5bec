//! The operator's own Prometheus metrics.
//!
//! Every label value comes from a fixed list or names an existing CretoCluster, which bounds the
//! number of series.
//!
//! Most gauges are about what a cluster keeps in its *destination*, the bucket for its backups:
//!
//! - Scheduled backups count once they are *verified*, that is, read back and checked.
//! - The *archive* is all that the bucket holds of the ledger. A pod adds each new record to it
//!   once the record is *certified* (signed by enough nodes), and merges these small uploads later.
//! - Records *expire* when they are removed from the bucket for their age.
//! - An *anchor* is a hash of the ledger's history, which *witnesses*, outside servers, cosign.
//! - The *history reader* serves old records from the bucket.
//! - A cluster is *superseded* if another one was restored from its backups and has taken over.
//! - A *standby* is a cluster without a ledger that watches a bucket, and waits for a restore.
//!
//! The reconciles set the values. This module only declares them.

use cretoai_serve::logging;
use prometheus::{
    Encoder, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, TextEncoder,
};

/// All metrics of the operator. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    /// Reconciles, by result: `ok`, `incomplete` or `error`.
    pub passes: IntCounterVec,
    /// The duration of a reconcile.
    pub seconds: Histogram,
    /// Applied steps, the single actions that a reconcile plans, by kind and result.
    pub steps: IntCounterVec,
    /// Whether this process leads.
    pub leader: IntGauge,
    /// The Unix time at which the last successful reconcile ended.
    pub last_success: IntGauge,
    /// CretoClusters, as the API server counts them.
    pub clusters: IntGauge,
    /// Errors of watches.
    pub watch_errors: IntCounter,
    /// CretoClusters whose backups fail or are late.
    pub backups_unhealthy: IntGauge,
    /// The time of each cluster's newest verified backup.
    pub backup_verified: IntGaugeVec,
    /// The age at which each cluster's newest verified backup is overdue.
    pub backup_max_age: IntGaugeVec,
    /// The time before which all certified records of each cluster are archived.
    pub archived_until: IntGaugeVec,
    /// The permitted age of [`Self::archived_until`].
    pub archive_max_lag: IntGaugeVec,
    /// 1 for each cluster whose archive has a gap, or whose merges keep failing.
    pub archive_degraded: IntGaugeVec,
    /// The time at which each cluster's first records expire, while that is announced, or 0.
    pub first_expiry: IntGaugeVec,
    /// Whether the condition Witnessed is False, by cluster.
    pub anchors_unwitnessed: IntGaugeVec,
    /// Whether the condition HistoryAvailable is False, by cluster.
    pub history_unavailable: IntGaugeVec,
    /// Whether a running cluster has the condition Superseded.
    pub superseded: IntGaugeVec,
    /// The time at which the newest record in each standby's destination was archived.
    pub standby_archived: IntGaugeVec,
    /// The permitted age of [`Self::standby_archived`].
    pub standby_max_age: IntGaugeVec,
    /// CretoClusters with a problem that only a person can resolve.
    pub clusters_stuck: IntGauge,
    /// 1 for each CretoCluster that hibernates: its pods are stopped, and its volumes stay.
    pub hibernated: IntGaugeVec,
    log_lines_dropped: IntCounter,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// If two have the same name, which the tests rule out.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let metrics = Self {
            passes: IntCounterVec::new(
                Opts::new("creto_operator_reconcile_total", "Reconciliations by result"),
                &["result"],
            )?,
            seconds: Histogram::with_opts(
                HistogramOpts::new(
                    "creto_operator_reconcile_seconds",
                    "Duration of a reconciliation",
                )
                .buckets(vec![0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0]),
            )?,
            steps: IntCounterVec::new(
                Opts::new("creto_operator_steps_total", "Steps done, by kind and result"),
                &["step", "result"],
            )?,
            leader: IntGauge::new("creto_operator_leader", "1 if this process holds the lease")?,
            last_success: IntGauge::new(
                "creto_operator_last_success_timestamp_seconds",
                "Time of the last successful reconciliation",
            )?,
            clusters: IntGauge::new("creto_operator_clusters", "CretoClusters in the API server")?,
            watch_errors: IntCounter::new(
                "creto_operator_watch_errors_total",
                "Errors of watches on the API server",
            )?,
            backups_unhealthy: IntGauge::new(
                "creto_operator_backups_unhealthy",
                "CretoClusters whose newest backup failed, is late or was not verified",
            )?,
            backup_verified: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_last_verified_backup_timestamp_seconds",
                    "Start time of the newest verified backup in the present destination, or 0",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            archived_until: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_archived_until_timestamp_seconds",
                    "Time before which all certified records are in the present destination, or 0",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            archive_max_lag: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_archive_max_lag_seconds",
                    "The value of spec.backup.continuous.maxLagSeconds",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            archive_degraded: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_archive_degraded",
                    "1 if the archive has a problem, such as a gap or an unconfirmed age",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            first_expiry: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_first_expiry_timestamp_seconds",
                    "Time at which the ledger's first records expire, from a week before, or 0",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            anchors_unwitnessed: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_anchors_unwitnessed",
                    "1 if a witness has not cosigned a recent anchor",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            history_unavailable: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_history_unavailable",
                    "1 if the spec asks for a history reader, and none is ready",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            backup_max_age: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_backup_max_age_seconds",
                    "Age of the newest verified backup at which the next scheduled one is overdue",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            superseded: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_cluster_superseded",
                    "1 if a restored chain continues that of a CretoCluster which still runs",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            standby_archived: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_standby_archived_timestamp_seconds",
                    "Time at which the newest record in a standby's destination was archived, or 0",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            standby_max_age: IntGaugeVec::new(
                Opts::new(
                    "creto_operator_standby_max_age_seconds",
                    "The value of spec.backup.standby.maxAgeSeconds",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            clusters_stuck: IntGauge::new(
                "creto_operator_clusters_stuck",
                "CretoClusters with which the operator cannot proceed without intervention",
            )?,
            hibernated: IntGaugeVec::new(
                Opts::new("creto_operator_cluster_hibernated", "1 if the CretoCluster hibernates"),
                &["cluster_namespace", "cluster_name"],
            )?,
            log_lines_dropped: IntCounter::new(
                "creto_operator_log_lines_dropped_total",
                "Lines of the log that were dropped because they could not be written",
            )?,
            registry,
        };

        metrics.registry.register(Box::new(metrics.passes.clone()))?;
        metrics.registry.register(Box::new(metrics.seconds.clone()))?;
        metrics.registry.register(Box::new(metrics.steps.clone()))?;
        metrics.registry.register(Box::new(metrics.leader.clone()))?;
        metrics.registry.register(Box::new(metrics.last_success.clone()))?;
        metrics.registry.register(Box::new(metrics.clusters.clone()))?;
        metrics.registry.register(Box::new(metrics.watch_errors.clone()))?;
        metrics.registry.register(Box::new(metrics.backups_unhealthy.clone()))?;
        metrics.registry.register(Box::new(metrics.backup_verified.clone()))?;
        metrics.registry.register(Box::new(metrics.archived_until.clone()))?;
        metrics.registry.register(Box::new(metrics.archive_max_lag.clone()))?;
        metrics.registry.register(Box::new(metrics.archive_degraded.clone()))?;
        metrics.registry.register(Box::new(metrics.first_expiry.clone()))?;
        metrics.registry.register(Box::new(metrics.anchors_unwitnessed.clone()))?;
        metrics.registry.register(Box::new(metrics.history_unavailable.clone()))?;
        metrics.registry.register(Box::new(metrics.backup_max_age.clone()))?;
        metrics.registry.register(Box::new(metrics.superseded.clone()))?;
        metrics.registry.register(Box::new(metrics.standby_archived.clone()))?;
        metrics.registry.register(Box::new(metrics.standby_max_age.clone()))?;
        metrics.registry.register(Box::new(metrics.clusters_stuck.clone()))?;
        metrics.registry.register(Box::new(metrics.log_lines_dropped.clone()))?;
        metrics.registry.register(Box::new(metrics.hibernated.clone()))?;
        #[cfg(target_os = "linux")]
        metrics
            .registry
            .register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        Ok(metrics)
    }

    /// Encodes the metrics in the Prometheus text format.
    ///
    /// # Errors
    /// If the encoding fails.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        // The logger keeps its own total, so the counter catches up with it at each scrape.
        let counted = self.log_lines_dropped.get();
        self.log_lines_dropped.inc_by(logging::dropped().saturating_sub(counted));

        let mut bytes = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn scrape_includes_process_metrics() {
        let text = super::Metrics::new().unwrap().text().unwrap();
        for name in ["process_resident_memory_bytes", "process_cpu_seconds_total"] {
            assert!(text.contains(name), "{name} is not in {text}");
        }
    }
}
