//! The context that the controllers pass to every reconcile, and the errors that end a reconcile.
//!
//! A CretoCluster runs a replicated ledger. Its nodes are the ledger's own server pods, not
//! Kubernetes Nodes. Its components are the objects around them, such as credentials and backups.

use crate::{
    clock::Clock,
    cluster::reconcile::{checks::Checks, idle::ChangeCounters, state::ClusterStates},
    health::Health,
    metrics::Metrics,
    nodes::Connector,
    spec::Settings,
};
use futures::FutureExt;
use kube::{
    Client,
    runtime::events::{Recorder, Reporter},
};
use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// How long one reconcile may take.
pub const RECONCILE_TIMEOUT: Duration = Duration::from_secs(90);
/// The API server's message when an applied object has a field that its CRD lacks. The message is
/// matched because the status code is that of a generic server error.
const UNKNOWN_FIELD: &str = "field not declared in schema";
/// The number of concurrent full reconciles. Each spends most of its time waiting. A reconcile that
/// is skipped because its cluster is idle does not count.
pub(crate) const WORKERS: u32 = 32;

/// The clients, settings and in-memory state that all reconciles share.
pub struct Context {
    /// The client of the API server.
    pub client: Client,
    /// The operator's own settings.
    pub settings: Settings,
    /// Opens connections to the nodes.
    pub connector: Arc<dyn Connector>,
    /// The wall clock.
    pub clock: Clock,
    /// The operator's identity in Events.
    pub reporter: Reporter,
    /// Publishes Events, and counts repeated ones.
    pub(crate) recorder: Recorder,
    /// The operator's metrics.
    pub metrics: Metrics,
    /// The state that the operator's probes report.
    pub health: Health,
    /// When the components of each cluster were last checked, and with what result. They are
    /// checked at intervals, not in every reconcile.
    pub(crate) checks: Checks,
    /// The in-memory state of each cluster, which paces writes and retries.
    pub(crate) states: ClusterStates,
    /// The number of watch events of each cluster. An unchanged number is one of the conditions for
    /// skipping the reconcile of an idle cluster.
    pub(crate) changes: ChangeCounters,
    /// Limits the concurrent full reconciles of CretoClusters, in the order of their arrival.
    pub(crate) workers: Semaphore,
    /// How long one reconcile of a CretoCluster may take. It starts as `RECONCILE_TIMEOUT`, and
    /// does not include the wait for a worker.
    pub(crate) reconcile_timeout: Duration,
}

impl Context {
    /// Creates a context with the system clock and no in-memory state.
    #[must_use]
    pub fn new(
        client: Client,
        settings: Settings,
        connector: Arc<dyn Connector>,
        reporter: Reporter,
        metrics: Metrics,
        health: Health,
    ) -> Self {
        let recorder = Recorder::new(client.clone(), reporter.clone());
        Self {
            client,
            settings,
            connector,
            clock: Clock::system(),
            reporter,
            recorder,
            metrics,
            health,
            checks: Checks::default(),
            states: ClusterStates::default(),
            changes: ChangeCounters::default(),
            workers: Semaphore::new(WORKERS as usize),
            reconcile_timeout: RECONCILE_TIMEOUT,
        }
    }
}

/// Why a reconcile failed as a whole.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// A request to the API server failed.
    #[error("API server error: {0}")]
    Api(#[from] kube::Error),
    /// The status has a field that the API server does not know.
    #[error(
        "the CustomResourceDefinitions are older than this operator, so that no status is written \
         ({0}); upgrade them: `helm upgrade creto-crds` with the chart of the operator's release"
    )]
    OutdatedCrds(String),
    /// The reconcile exceeded [`RECONCILE_TIMEOUT`].
    #[error("reconcile timed out after {} s", RECONCILE_TIMEOUT.as_secs())]
    Timeout,
    /// The reconcile panicked.
    #[error("reconcile panicked; see the log above and report it")]
    Panicked,
}

impl ReconcileError {
    /// Classifies the error of a status write, to recognize outdated CRDs.
    pub(crate) fn of_status(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.message.contains(UNKNOWN_FIELD) => {
                Self::OutdatedCrds(status.message)
            }
            error => error.into(),
        }
    }
}

/// Runs a reconcile, and turns a panic into an error.
///
/// Otherwise a panic would end the whole process, and one object that always causes it would keep
/// the operator from reconciling all others.
///
/// # Errors
/// Those of the reconcile, and [`ReconcileError::Panicked`].
pub(crate) async fn catch_panic<T>(
    reconcile: impl Future<Output = Result<T, ReconcileError>>,
) -> Result<T, ReconcileError> {
    AssertUnwindSafe(reconcile).catch_unwind().await.unwrap_or(Err(ReconcileError::Panicked))
}
