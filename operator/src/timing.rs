//! The intervals that decide how soon the operator acts, with presets for production and for tests.
//!
//! Timeouts are not among them, because a test on a busy host needs those at their full length.
//!
//! A validator is one of the pods that vote on a cluster's ledger, whose records are numbered by
//! their sequence. The archiver is the pod that uploads new records to the backup bucket.

use cretoai_roster::budget::LEAST_MS;
use std::time::Duration;

/// The operator's waits and polling intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// A validator must be ready for this many milliseconds before the operator disrupts another
    /// one, as by a restart.
    pub min_ready_ms: u64,
    /// The reconcile interval of a cluster that is starting, changing or missing a validator.
    pub reconcile_changing: Duration,
    /// The reconcile interval of a settled cluster (one that is not starting, changing or missing a
    /// validator), and the delay after a failed reconcile.
    pub reconcile: Duration,
    /// The interval at which an idle cluster's nodes are polled. A cluster is idle if its last
    /// reconcile had nothing to do, and the poll then replaces the reconcile. Watches report
    /// changes of pods sooner.
    pub poll_idle: Duration,
    /// The minimum interval between status writes that only advance sequence numbers. It is shorter
    /// than [`Self::reconcile`], so that every periodic reconcile may write.
    pub status_write: Duration,
    /// The interval at which unchanged credentials and certificates are checked.
    pub check_credentials: Duration,
    /// The interval at which a healthy archiver is polled.
    pub poll_healthy_archiver: Duration,
    /// The interval at which an archiver is polled that lags, fails, or drains: uploads the last
    /// records before the cluster stops its pods.
    pub poll_archiver: Duration,
    /// The reconcile interval of an unfinished CretoBackup.
    pub reconcile_backup: Duration,
    /// The interval at which a cluster's backup schedule is checked, and its pruning limit: up to
    /// which record the nodes may delete old ones, because a backup has them.
    pub check_backups: Duration,
}

impl Timing {
    /// The default values.
    pub const PRODUCTION: Self = Self {
        min_ready_ms: LEAST_MS,
        reconcile_changing: Duration::from_secs(2),
        reconcile: Duration::from_secs(5),
        poll_idle: Duration::from_secs(10),
        status_write: Duration::from_millis(4500),
        check_credentials: Duration::from_secs(15),
        poll_healthy_archiver: Duration::from_secs(20),
        poll_archiver: Duration::from_secs(5),
        reconcile_backup: Duration::from_secs(10),
        check_backups: Duration::from_secs(60),
    };

    /// The values of `make test-all`. Shorter intervals would take CPU time from the nodes.
    pub const TEST: Self = Self {
        min_ready_ms: 5_000,
        reconcile_changing: Duration::from_secs(1),
        reconcile: Duration::from_secs(3),
        poll_idle: Duration::from_secs(3),
        status_write: Duration::from_millis(2500),
        check_credentials: Duration::from_secs(5),
        poll_healthy_archiver: Duration::from_secs(5),
        poll_archiver: Duration::from_secs(2),
        reconcile_backup: Duration::from_secs(2),
        check_backups: Duration::from_secs(10),
    };
}
