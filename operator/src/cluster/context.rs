//! The common needs of all passes, and their common end.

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

/// How long one pass may take.
pub const RECONCILE_TIMEOUT: Duration = Duration::from_secs(90);
/// The API server's words when an applied object has a field that its definition lacks. Their code
/// is that of a fault of the server.
const UNKNOWN_FIELD: &str = "field not declared in schema";
/// The number of concurrent full reconciles. Each spends most of its time waiting.
pub(crate) const WORKERS: u32 = 32;

/// The common needs of all passes.
pub struct Context {
    /// The API server.
    pub client: Client,
    /// The operator's own settings.
    pub settings: Settings,
    /// The way to the nodes.
    pub connector: Arc<dyn Connector>,
    /// The wall clock.
    pub clock: Clock,
    /// The operator's identity in Events.
    pub reporter: Reporter,
    /// Events about objects, counted.
    pub(crate) recorder: Recorder,
    /// Metrics.
    pub metrics: Metrics,
    /// The state that the probes ask for.
    pub health: Health,
    /// The last checks of the components of each cluster.
    pub(crate) checks: Checks,
    /// Memories that pace writes and retries.
    pub(crate) states: ClusterStates,
    /// The number of watch events of each cluster.
    pub(crate) changes: ChangeCounters,
    /// Limits the concurrent full reconciles of CretoClusters, in the order of their arrival.
    pub(crate) workers: Semaphore,
    /// How long one pass over a CretoCluster may take.
    pub(crate) reconcile_timeout: Duration,
}

impl Context {
    /// A context for `client`.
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

/// Why a pass failed as a whole.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The API server did not answer, or said no.
    #[error("API server error: {0}")]
    Api(#[from] kube::Error),
    /// The status has a field that the API server does not know.
    #[error(
        "the CustomResourceDefinitions are older than this operator, so that no status is written \
         ({0}); upgrade them: `helm upgrade creto-crds` with the chart of the operator's release"
    )]
    OldDefinitions(String),
    /// It did not come to an end.
    #[error("reconcile timed out after {} s", RECONCILE_TIMEOUT.as_secs())]
    Timeout,
    /// It panicked.
    #[error("reconcile panicked; see the log above and report it")]
    Panicked,
}

impl ReconcileError {
    /// Why the API server did not take a status.
    pub(crate) fn of_status(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(refusal) if refusal.message.contains(UNKNOWN_FIELD) => {
                Self::OldDefinitions(refusal.message)
            }
            error => error.into(),
        }
    }
}

/// Runs a pass. A panic in it ends that pass alone. The library would end the whole process, and an
/// object that no pass survives would keep the operator from all others.
///
/// # Errors
/// Those of the pass, and [`ReconcileError::Panicked`].
pub(crate) async fn catch_panic<T>(
    pass: impl Future<Output = Result<T, ReconcileError>>,
) -> Result<T, ReconcileError> {
    AssertUnwindSafe(pass).catch_unwind().await.unwrap_or(Err(ReconcileError::Panicked))
}
