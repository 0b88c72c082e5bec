//! The second part of a cluster's reconcile, after the chain: the components around the validators.
//!
//! These are the credentials of clients, the key ring, the archiver that copies the ledger to a
//! bucket, the history reader that serves it from there, and the backup schedule. They go through
//! an observe, plan, apply and status sequence of their own.

use crate::{
    cluster::{
        apply::components::{apply, write_secrets},
        context::Context,
        notice::Notice,
        observe::components::observe,
        plan::components::{Component, Plan, plan},
        status::{components::derive, credentials, outcome::Outcome},
    },
    spec::Cluster,
};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::jiff::Timestamp;

/// The maximum number of rounds that write Secrets. It exceeds the longest chain of dependent
/// Secrets: the seed, the client list, a client, the list again, and its copy.
const MAX_SECRET_ROUNDS: usize = 8;

/// Runs the checks that are due, and adds the components to `status`, which already describes the
/// chain. Returns the Events to publish.
pub(crate) async fn reconcile(
    context: &Context,
    cluster: &Cluster,
    status: &mut CretoClusterStatus,
    now: Timestamp,
) -> Vec<Notice> {
    let Context { client, connector, settings, checks, clock, .. } = context;
    let due = checks.of(&cluster.uid, |last| last.start(cluster, status, &settings.timing));
    let mut snapshot = observe(client, connector.as_ref(), cluster, settings, due, now).await;

    // Secrets depend on each other, so the plan is repeated until it has none left to write.
    let mut planned = plan(cluster, settings, status, &snapshot);
    let mut notices = Vec::new();
    for _ in 0..MAX_SECRET_ROUNDS {
        if planned.secrets.is_empty() {
            break;
        }
        planned.notices.retain(|notice| !notices.contains(notice));
        notices.extend(planned.notices);
        write_secrets(client, cluster, &mut snapshot, planned.secrets).await;
        planned = plan(cluster, settings, status, &snapshot);
    }

    let Plan { assessment, writes, .. } = planned;
    let applied = apply(client, connector.as_ref(), clock, cluster, &snapshot, writes).await;

    let outcome = Outcome { assessment: &assessment, applied: &applied };
    checks.of(&cluster.uid, |last| {
        derive(cluster, &snapshot, &outcome, &mut last.results, status);
        last.credentials_inputs = credentials::inputs(cluster, status);
        // Changes of settings are logged in the ledger's topic `creto.admin`. The settings count as
        // logged only if that write has succeeded.
        if outcome.error(Component::AdminRecord).is_none()
            && let Some(recorded) = &assessment.recorded
        {
            last.recorded.clone_from(recorded);
        }
    });

    if applied.changed_schedule {
        // The next backup is due by the new schedule.
        checks.invalidate_backups(&cluster.uid);
        context.changes.record(&cluster.names.namespace, &cluster.names.cluster);
    }
    notices.extend(applied.notices);
    notices
}
