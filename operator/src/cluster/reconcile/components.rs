//! The second part of a cluster's reconcile, after the chain: the components around the validators.
//!
//! The chain is the ledger, and the validators are the pods that replicate it. The components are
//! the credentials of clients, the key ring that keeps earlier backup keys, the archiver that
//! copies the ledger to a bucket, the history reader that serves it from there, and the backup
//! schedule. They go through an observe, plan, apply and status sequence of their own.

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
/// Secrets: the seed from which tokens are derived, the client list that records the issued tokens,
/// a client's own Secret, the list again, and its copy.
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
    // Each group of components is checked at an interval. `last` holds the times and the results of
    // the last checks, and `start` restarts the intervals of those that are due.
    let due = checks.of(&cluster.uid, |last| last.start(cluster, status, &settings.timing));
    let mut snapshot = observe(client, connector.as_ref(), cluster, settings, due, now).await;

    // Secrets depend on each other, and nothing is derived from a value before it is stored. So the
    // plan is repeated until it has no Secret left to write. `write_secrets` puts each result into
    // `snapshot`, from which the next round plans.
    let mut planned = plan(cluster, settings, status, &snapshot);
    let mut notices = Vec::new();
    for _ in 0..MAX_SECRET_ROUNDS {
        if planned.secrets.is_empty() {
            break;
        }
        // Several rounds may plan the same Event.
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
        // The next reconcile checks the credentials at once if these inputs have changed by then.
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
        // The status was derived from the old schedule, and the next backup is due by the new one.
        // So the backups are checked again, and a change is counted, which keeps the next reconcile
        // from being skipped as idle.
        checks.invalidate_backups(&cluster.uid);
        context.changes.record(&cluster.names.namespace, &cluster.names.cluster);
    }
    notices.extend(applied.notices);
    notices
}
