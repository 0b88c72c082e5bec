//! The reconcile function of the CretoCluster controller.
//!
//! A reconcile has three parts:
//!
//! 1. The chain, which is the validator pods and the ledger that they run. Each round observes the
//!    objects and the nodes, plans steps, and applies them.
//! 2. The components around the chain, such as credentials, the archiver and backups.
//! 3. The status, and an Event for each change in it.
//!
//! A cluster that has nothing to do skips all three while it stays idle.
//!
//! The genesis is the signed document that starts a chain and names its first validators. A
//! reconfiguration is a signed change of the validators or admins. Neither can be undone, so the
//! CretoCluster is read again before such a step.
//!
//! The nodes are the StatefulSet's pods, and the validators are the nodes that vote. A validator
//! participates while it votes on the newest records. A cluster hibernates if the spec has stopped
//! all its pods. A plan consists of steps, and of an assessment, from which the status is derived.
//!
//! The operator keeps two things in memory for each cluster. `context.states` has the backoffs, the
//! idle period and the newest status, and `context.checks` has the last results of the components'
//! periodic checks. On either, `.of(uid, closure)` takes a lock, calls the closure with that
//! cluster's entry, and returns the closure's result. It creates a missing entry, and each call
//! keeps the entry from expiring.

pub(crate) mod checks;
pub(crate) mod components;
pub(crate) mod idle;
mod read;
mod report;
mod rounds;
pub(crate) mod state;
mod steps;

use self::{
    idle::IdlePeriod,
    read::{Fetched, fetch, validate},
    report::{publish, write_status},
    rounds::{Round, reconcile_chain},
};
use crate::{
    chain_identity::TerminalReason,
    cluster::{
        apply::Notice,
        context::{Context, ReconcileError, catch_panic},
        status::{self, Reason, condition},
    },
    failure::Failure,
    health::ReconcileOutcome,
    spec::Cluster,
    subresource::apply_status,
};
use cretoai_crds::{CretoCluster, CretoClusterStatus, safeguards::BackupEncryption};
use k8s_openapi::{api::core::v1::ObjectReference, jiff::Timestamp};
use kube::{
    Api, Client, Resource,
    api::{ApiResource, DynamicObject, ObjectMeta},
    runtime::controller::Action,
};
use std::{sync::Arc, time::Duration};
use tracing::{info, warn};

/// Requeue interval for a cluster that is invalid, hibernated or being deleted. Even such a cluster
/// is requeued, because the operator's `/health` fails if no reconcile runs for long.
const SLOW_REQUEUE: Duration = Duration::from_secs(60);

/// Reconciles one CretoCluster, once a worker is free, and records the outcome for `/health`.
///
/// # Errors
/// Fails if a request to the API server fails, or if the reconcile times out or panics. The status
/// reports a failed observation, if it can be written.
pub async fn reconcile<K>(cached: Arc<K>, context: Arc<Context>) -> Result<Action, ReconcileError>
where
    K: Resource<DynamicType = ()>,
{
    let timer = context.metrics.seconds.start_timer();
    // The cached object only identifies the cluster: it may be stale, or even unreadable.
    let cluster_ref = ClusterRef::of(cached.meta());
    // The access alone, with an empty closure, keeps the results of the component checks from
    // expiring while the cluster is idle.
    context.checks.of(&cluster_ref.uid, |_| ());

    let attempt = async {
        let version = cached.meta().resource_version.as_deref();
        if can_skip_reconcile(&context, &cluster_ref, version).await {
            return Ok(Reconciled {
                action: Action::requeue(context.settings.timing.poll_idle),
                is_complete: true,
            });
        }

        // The semaphore is closed once the operator stops.
        let Ok(_worker) = context.workers.acquire().await else {
            return Ok(Reconciled {
                action: Action::requeue(context.settings.timing.reconcile),
                is_complete: false,
            });
        };
        // The future is boxed, because hundreds of reconciles may wait for a worker.
        let work = Box::pin(reconcile_cluster(&cluster_ref, &context));
        tokio::time::timeout(context.reconcile_timeout, work)
            .await
            .unwrap_or(Err(ReconcileError::Timeout))
    };

    let result = catch_panic(attempt).await;
    timer.observe_duration();

    let outcome = match &result {
        Ok(done) if done.is_complete => ReconcileOutcome::Ok,
        Ok(_) => ReconcileOutcome::Incomplete,
        Err(_) => ReconcileOutcome::Error,
    };
    context.health.reconcile_ended(outcome, context.clock.now());
    result.map(|done| done.action)
}

/// Returns true if this reconcile can be skipped. `version` is the cached resource version.
///
/// That is the case if the last one had nothing to do, no watch has reported a change since, and
/// the nodes still report the same status. An idle cluster thus costs the API server no request.
async fn can_skip_reconcile(
    context: &Context,
    cluster_ref: &ClusterRef,
    version: Option<&str>,
) -> bool {
    let idle = context.states.of(&cluster_ref.uid, |state| state.idle.clone());
    let idle = idle.filter(|idle| idle.is_current(version, context.changes.count(cluster_ref)));
    let Some(idle) = idle else { return false };

    // A node can fail without a change of any object, so the nodes are polled even now.
    let unchanged = idle.polled_nodes.are_unchanged().await;
    if unchanged {
        context.states.of(&cluster_ref.uid, |state| state.record_contact(context.clock.now()));
    }
    unchanged
}

/// Requeues a cluster whose reconcile failed.
pub fn on_error<K>(cluster: Arc<K>, error: &ReconcileError, context: Arc<Context>) -> Action
where
    K: Resource<DynamicType = ()>,
{
    let cluster_ref = ClusterRef::of(cluster.meta());
    warn!(
        cluster = cluster_ref.name,
        namespace = cluster_ref.namespace,
        %error,
        "reconcile failed"
    );
    Action::requeue(context.settings.timing.reconcile)
}

/// Identifies one CretoCluster, and the version of it that was read.
#[derive(Clone, Debug)]
struct ClusterRef {
    namespace: String,
    name: String,
    uid: String,
    resource_version: Option<String>,
}

impl ClusterRef {
    fn of(metadata: &ObjectMeta) -> Self {
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: metadata.resource_version.clone(),
        }
    }

    fn metadata(&self) -> ObjectMeta {
        ObjectMeta {
            namespace: Some(self.namespace.clone()),
            name: Some(self.name.clone()),
            uid: Some(self.uid.clone()),
            resource_version: self.resource_version.clone(),
            ..ObjectMeta::default()
        }
    }

    /// Returns an untyped API, which can also read an object that does not deserialize.
    fn api(&self, client: &Client) -> Api<DynamicObject> {
        let resource = ApiResource::erase::<CretoCluster>(&());
        Api::namespaced_with(client.clone(), &self.namespace, &resource)
    }

    fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(CretoCluster::api_version(&()).into_owned()),
            kind: Some(CretoCluster::kind(&()).into_owned()),
            name: Some(self.name.clone()),
            namespace: Some(self.namespace.clone()),
            uid: Some(self.uid.clone()),
            ..ObjectReference::default()
        }
    }
}

/// The result of a reconcile that did not fail.
struct Reconciled {
    action: Action,
    /// Whether the reconcile ran, and none of its steps failed.
    is_complete: bool,
}

/// Runs a full reconcile: the chain, then the components, then the status.
async fn reconcile_cluster(
    cluster_ref: &ClusterRef,
    context: &Context,
) -> Result<Reconciled, ReconcileError> {
    // Count the changes before reading anything: this reconcile may miss any later one.
    let change_count = context.changes.count(cluster_ref);
    let resource = match fetch(&context.client, cluster_ref).await? {
        Fetched::Gone => {
            context.states.forget(&cluster_ref.uid);
            return Ok(Reconciled { action: Action::requeue(SLOW_REQUEUE), is_complete: true });
        }
        Fetched::Unreadable { metadata, status, message } => {
            return report_invalid_spec(
                context,
                &ClusterRef::of(&metadata),
                metadata.generation,
                &status,
                &message,
            )
            .await;
        }
        Fetched::Present(resource) => resource,
    };

    let cluster_ref = &ClusterRef::of(&resource.metadata);
    let previous = resource.status.clone().unwrap_or_default();
    let cluster = match validate(&context.client, &resource).await? {
        Ok(cluster) => cluster,
        Err(invalid) => {
            let generation = resource.metadata.generation;
            let message = invalid.to_string();
            return report_invalid_spec(context, cluster_ref, generation, &previous, &message)
                .await;
        }
    };
    context.states.of(&cluster_ref.uid, |state| {
        state.set_generation(cluster.generation);
        state.hibernating = cluster.hibernates().then(|| cluster.names.clone());
    });

    let mut outcome = reconcile_chain(context, cluster_ref, cluster).await;
    // A person may ask to replace a chain that has lost its quorum by a restore. The old chain is
    // discarded once all its parts are deleted, and the cluster then starts over.
    if outcome.as_ref().is_ok_and(|round| round.plan.assessment.is_discarded) {
        return forget_chain(context, cluster_ref, &previous).await;
    }

    let now = context.clock.now();
    let (mut status, mut done) = chain_status(context, cluster_ref, &outcome, &previous, now);

    // The components add their conditions, and `escalate` repeats problems in Ready and Degraded.
    let notices = match &outcome {
        Ok(round) => {
            let notices = components::reconcile(context, &round.cluster, &mut status, now).await;
            status::escalate(&mut status, &round.cluster.status, now);
            notices
        }
        Err(_) => Vec::new(),
    };

    if outcome.as_ref().is_ok_and(|round| has_just_saved_key(&round.cluster, &status)) {
        // A new ledger refuses writes until its backup key is saved, and this reconcile has still
        // planned for an unsaved key. The next one admits the writers, so it runs at once.
        done.action = Action::requeue(Duration::ZERO);
    }

    let assessment = outcome.as_ref().ok().map(|round| &round.plan.assessment);
    // `previous` is the status that the API server stores, and `published` the last one whose
    // changes got their Events. They differ after a failed status write, because Events go out
    // before the write. Comparing with `previous` would then publish the same Events again.
    let published = context.states.of(&cluster_ref.uid, |state| state.last_published(&previous));
    let changes = status::transitions(&cluster_ref.uid, &published, &status, assessment);
    for notice in notices.into_iter().chain(changes) {
        publish(context, cluster_ref, notice).await;
    }
    let is_status_unchanged = write_status(context, cluster_ref, &previous, &status).await?;

    // `polled_nodes` is present only if the chain had nothing to do. Later reconciles may then be
    // skipped, unless the status gives them work.
    let polled_nodes = outcome.as_mut().ok().and_then(|round| round.polled_nodes.take());
    let idle = match polled_nodes {
        Some(polled_nodes) if is_status_unchanged && allows_idling(&status) => {
            let version = resource.metadata.resource_version.clone();
            Some(Arc::new(IdlePeriod::begin(polled_nodes, version, change_count)))
        }
        _ => None,
    };
    context.states.of(&cluster_ref.uid, |state| state.idle = idle);

    outcome.map(|_| done).map_err(ReconcileError::from)
}

/// Returns the chain's part of the new status, and when to requeue.
///
/// After a failed read from the API server, that is the `previous` status with the error added.
fn chain_status(
    context: &Context,
    cluster_ref: &ClusterRef,
    outcome: &Result<Round, kube::Error>,
    previous: &CretoClusterStatus,
    now: Timestamp,
) -> (CretoClusterStatus, Reconciled) {
    match outcome {
        Ok(round) => {
            let status =
                status::derive(&round.cluster, &round.plan.assessment, &round.applied, now);
            let done = Reconciled {
                action: round.requeue_action(&context.settings.timing),
                is_complete: round.applied.errors.is_empty(),
            };
            (status, done)
        }
        Err(error) => {
            let Failure { message, reason } = Failure::of_request(error);
            let message = format!(
                "the operator cannot read its objects from the API server: {message}; retrying"
            );
            let mut last_status = previous.clone();
            context.states.of(&cluster_ref.uid, |state| state.refresh_times(&mut last_status));
            let status =
                status::after_failed_observation(&last_status, &Failure { message, reason }, now);
            let done = Reconciled {
                action: Action::requeue(context.settings.timing.reconcile),
                is_complete: false,
            };
            (status, done)
        }
    }
}

/// Returns true if this reconcile has found that a person has saved the generated backup key.
///
/// Unless the user supplies a key to encrypt backups, the operator generates one into a Secret. The
/// backups would be unreadable if that Secret were lost. So the key is pending, and not used, until
/// a person has saved a copy outside of Kubernetes with `kubectl creto recovery-file`.
///
/// `cluster` dates from before the components ran, when the key was still pending. If the new
/// `status` records encrypted backups, the components have found the key saved since then.
fn has_just_saved_key(cluster: &Cluster, status: &CretoClusterStatus) -> bool {
    let backups = status.safeguards.as_ref().and_then(|safeguards| safeguards.backups);
    cluster.key_is_pending && backups == Some(BackupEncryption::Encrypted)
}

/// Returns true if `status` shows nothing for later reconciles to follow up, so that they may be
/// skipped. The cluster has to be healthy, with no change under way (settled). It must also not
/// wait for the gateways (the HTTP API) to confirm new credentials, or for the Job that searches
/// the bucket for an earlier ledger. A skipped reconcile would not see either of these finish.
fn allows_idling(status: &CretoClusterStatus) -> bool {
    status::is_healthy_and_settled(status)
        && !status::awaits_credentials(status)
        && !status::components::is_searching(status)
}

/// Clears the status and the in-memory state of a chain that a restore is about to replace.
///
/// `status.safeguards`, which records protections such as backup encryption, is kept, because the
/// clients and the bucket remain too.
async fn forget_chain(
    context: &Context,
    cluster_ref: &ClusterRef,
    previous: &CretoClusterStatus,
) -> Result<Reconciled, ReconcileError> {
    context.states.forget(&cluster_ref.uid);
    context.checks.of(&cluster_ref.uid, |last| *last = checks::LastChecks::default());

    let safeguards = previous.safeguards.clone();
    let status = CretoClusterStatus { safeguards, ..CretoClusterStatus::default() };
    let written =
        apply_status::<CretoCluster>(&context.client, &cluster_ref.metadata(), &status).await;
    written.map_err(ReconcileError::of_status)?;
    info!(
        cluster = cluster_ref.name,
        namespace = cluster_ref.namespace,
        "the replaced chain is gone"
    );
    Ok(Reconciled { action: Action::requeue(Duration::ZERO), is_complete: true })
}

/// Reports an invalid spec in the status, and does nothing else.
async fn report_invalid_spec(
    context: &Context,
    cluster_ref: &ClusterRef,
    generation: Option<i64>,
    previous: &CretoClusterStatus,
    message: &str,
) -> Result<Reconciled, ReconcileError> {
    let reason = Reason::Refused(TerminalReason::InvalidSpec);
    let generation = generation.unwrap_or_default();
    let status =
        status::for_invalid_spec(previous, generation, reason, message, context.clock.now());

    // Unlike `previous`, this includes a report whose Event went out but whose status write failed.
    let published = context.states.of(&cluster_ref.uid, |state| state.last_published(previous));
    let is_reported = status::find(&published.conditions, condition::DEGRADED)
        .is_some_and(|old| old.reason == reason.as_str() && old.message == message);
    if !is_reported {
        warn!(
            cluster = cluster_ref.name,
            namespace = cluster_ref.namespace,
            why = message,
            "cannot act on the spec"
        );
        let notice = Notice {
            reason: TerminalReason::InvalidSpec.as_str(),
            action: "Refuse",
            note: message.to_string(),
            warning: true,
            related: None,
        };
        publish(context, cluster_ref, notice).await;
    }

    write_status(context, cluster_ref, previous, &status).await?;
    Ok(Reconciled { action: Action::requeue(SLOW_REQUEUE), is_complete: true })
}

#[cfg(test)]
mod tests;
