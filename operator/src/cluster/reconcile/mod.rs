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
pub(crate) mod state;

use self::{
    idle::{IdlePeriod, PolledNodes},
    state::{ClusterState, without_times},
};
use crate::{
    chain_identity::TerminalReason,
    clock::to_ms,
    cluster::{
        apply::{self, ApplyResult, Notice, StepError},
        context::{Context, ReconcileError, catch_panic},
        observe::{self, Observation, observe},
        plan::{Assessment, Plan, Stage, Step, plan, restore},
        status::{self, Reason, condition},
    },
    failure::Failure,
    health::ReconcileOutcome,
    spec::{Cluster, SpecError},
    subresource::apply_status,
    timing::Timing,
};
use cretoai_crds::{CretoCluster, CretoClusterStatus, safeguards::BackupEncryption};
use k8s_openapi::{api::core::v1::ObjectReference, jiff::Timestamp};
use kube::{
    Api, Client, Resource,
    api::{ApiResource, DynamicObject, ObjectMeta},
    runtime::{
        controller::Action,
        events::{Event, EventType, Recorder},
    },
};

use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tracing::{debug, info, warn};

/// Requeue interval for a cluster that is invalid, hibernated or being deleted. Even such a cluster
/// is requeued, because the operator's `/health` fails if no reconcile runs for long.
const SLOW_REQUEUE: Duration = Duration::from_secs(60);
/// The maximum number of rounds in one reconcile. A round follows at once if the steps of the
/// previous one may have enabled further steps.
const MAX_ROUNDS: usize = 6;
/// The maximum number of characters that the API server accepts in the note of an Event.
const MAX_NOTE_CHARS: usize = 1000;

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

/// The result of reading a CretoCluster from the API server.
enum Fetched {
    /// The object does not exist, or is being deleted.
    Gone,
    /// The object does not deserialize. `message` names the offending field.
    Unreadable { metadata: Box<ObjectMeta>, status: Box<CretoClusterStatus>, message: String },
    /// The object exists and is readable.
    Present(Box<CretoCluster>),
}

/// Reads the CretoCluster from the API server, bypassing the cache.
async fn fetch(client: &Client, cluster_ref: &ClusterRef) -> Result<Fetched, kube::Error> {
    let Some(object) = cluster_ref.api(client).get_opt(&cluster_ref.name).await? else {
        return Ok(Fetched::Gone);
    };
    if object.metadata.deletion_timestamp.is_some() {
        return Ok(Fetched::Gone);
    }

    let metadata = Box::new(object.metadata.clone());
    let value = serde_json::to_value(object).map_err(kube::Error::SerdeError)?;
    let status = value.get("status").cloned().unwrap_or_default();
    match serde_path_to_error::deserialize::<_, CretoCluster>(value) {
        Ok(resource) => Ok(Fetched::Present(Box::new(resource))),
        Err(error) => {
            let message = format!(
                "{}: {}; correct this field, or install an operator that knows it; nothing is \
                changed until then",
                error.path(),
                error.inner()
            );
            let status = Box::new(serde_json::from_value(status).unwrap_or_default());
            Ok(Fetched::Unreadable { metadata, status, message })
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

/// The result of the last round of a reconcile.
struct Round {
    cluster: Cluster,
    plan: Plan,
    applied: ApplyResult,
    /// The nodes and their statuses. They are absent unless there was nothing to do at all, so
    /// their presence is also the chain's permission to begin an idle period.
    polled_nodes: Option<PolledNodes>,
}

impl Round {
    /// Returns when to requeue: sooner while the cluster changes, or a validator does not
    /// participate.
    fn requeue_action(&self, timing: &Timing) -> Action {
        let Plan { assessment, steps } = &self.plan;
        // A ready standby has no chain on purpose: it waits for a restore.
        let is_bootstrap_unfinished =
            assessment.stage != Stage::Bootstrapped && !assessment.is_standby_ready;
        let is_changing =
            !self.applied.errors.is_empty() || !steps.is_empty() || is_bootstrap_unfinished;
        // `hibernation` counts the pods that have yet to stop.
        let is_hibernated = assessment.hibernation == Some(0);
        let participation = &assessment.participation;

        match &assessment.stage {
            // The operator refuses to act until a person decides, so haste would not help.
            Stage::Refused(_) => Action::requeue(timing.reconcile),
            _ if is_changing => Action::requeue(timing.reconcile_changing),
            // In these two states no validator is meant to participate.
            _ if is_hibernated => Action::requeue(SLOW_REQUEUE),
            _ if assessment.is_standby_ready => Action::requeue(timing.reconcile),
            _ if participation.participating() < participation.quorum.n => {
                Action::requeue(timing.reconcile_changing)
            }
            _ => Action::requeue(timing.reconcile),
        }
    }
}

/// Observes, plans and applies, and repeats that while the steps may enable further steps.
///
/// Each round reads the CretoCluster again, because it may have been edited or paused meanwhile.
async fn reconcile_chain(
    context: &Context,
    cluster_ref: &ClusterRef,
    mut cluster: Cluster,
) -> Result<Round, kube::Error> {
    let mut round = 0;
    let mut earlier = None;
    loop {
        round += 1;
        // The stored status may lack newer timestamps, which were not worth a write.
        context.states.of(&cluster_ref.uid, |state| state.refresh_times(&mut cluster.status));
        // An epoch is the period in which one set of validators runs the chain.
        let known_epoch = context.states.epoch(&cluster_ref.uid);
        let connector = context.connector.as_ref();
        let clock = &context.clock;
        let mut observation =
            observe(&context.client, connector, clock, cluster, &known_epoch).await?;

        // The plan also needs two facts that only the operator's memory has. One is whether a
        // failed reconfiguration waits for its retry. The other is whether the archiver has yet to
        // upload the current list of the gateway's clients, for which hibernation waits.
        observation.view.reconfiguration_failed = context
            .states
            .of(&cluster_ref.uid, |state| state.reconfiguration_failed(Instant::now()));
        observation.view.awaits_client_list = observation.view.cluster.spec.backup.is_some()
            && !context.checks.of(&cluster_ref.uid, |last| last.results.has_current_archiver);

        let plan = plan_round(context, &observation, earlier.take()).await;
        let applied = apply_steps(context, cluster_ref, &observation, &plan).await?;

        // Some steps, such as replacing a pod, call for no further round. A reconfiguration forbids
        // one, whatever else the plan has: `apply_steps` restarts no node after it, but knows only
        // its own round, so a further round could restart one.
        let enables_more_steps = plan.steps.iter().any(|step| !step.ends_reconcile())
            && !plan.steps.iter().any(|step| matches!(step, Step::Reconfigure(_)));
        // A later round means that an earlier one had steps. `unavailable` lists optional objects,
        // such as those for monitoring, that the spec asks for and that do not work yet.
        let is_idle = round == 1 && plan.steps.is_empty() && plan.assessment.unavailable.is_empty();
        let polled_nodes = if is_idle { PolledNodes::of(&observation) } else { None };
        cluster = observation.view.cluster;

        if enables_more_steps
            && applied.errors.is_empty()
            && round < MAX_ROUNDS
            && let Some(newest) = reload(context, cluster_ref).await?
        {
            cluster = newest;
            earlier = Some(plan.assessment);
            continue;
        }
        return Ok(Round { cluster, plan, applied, polled_nodes });
    }
}

/// Returns the final plan of one round. `earlier` is the assessment of the previous round of this
/// reconcile.
///
/// A pending restore is advanced here, because the genesis has to wait for it.
async fn plan_round(
    context: &Context,
    observation: &Observation,
    earlier: Option<Assessment>,
) -> Plan {
    // The nodes may take seconds to respond, and no report may be newer than the plan.
    let now = context.clock.now();
    let plan = plan(&observation.view, &context.settings, to_ms(now));
    let plan = match restore::pending(&observation.view.cluster, &plan) {
        Some(recovery) => {
            let restored = reconcile_restore(context, observation, recovery, now).await;
            // Holds back the genesis unless the restore is complete.
            restore::gate_genesis(plan, restored)
        }
        None => plan,
    };

    match earlier {
        // `after` keeps the findings that only a round before the genesis can make: the nodes'
        // measurements of disks, clocks and network, and a warning of the restore.
        Some(earlier) => Plan { assessment: plan.assessment.after(earlier), steps: plan.steps },
        None => plan,
    }
}

/// Advances the restore that has to precede the genesis. Returns its result once it is complete.
///
/// A Job writes the backup into the nodes' volumes, over many reconciles. Until it is done, the
/// error says what the restore waits for.
async fn reconcile_restore(
    context: &Context,
    observation: &Observation,
    recovery: &cretoai_crds::Recovery,
    now: Timestamp,
) -> Result<restore::Complete, restore::RestoreWait> {
    let target = restore::target(&observation.view, recovery)?;
    let connector = context.connector.as_ref();
    let observed = observe::restore::observe(&context.client, connector, observation, now).await?;
    let (steps, result) =
        restore::plan(&observation.view.cluster, &context.settings, &target, &observed);
    for step in steps {
        apply::restore::apply(&context.client, connector, observation, &observed, step).await?;
    }
    result
}

/// Reads the CretoCluster again. Returns `None` if it is gone, was recreated, or is now invalid.
async fn reload(
    context: &Context,
    cluster_ref: &ClusterRef,
) -> Result<Option<Cluster>, kube::Error> {
    let Fetched::Present(resource) = fetch(&context.client, cluster_ref).await? else {
        return Ok(None);
    };
    let cluster = validate(&context.client, &resource).await?;
    Ok(cluster.ok().filter(|cluster| cluster.uid == cluster_ref.uid))
}

/// Validates `resource`. The outer error is a failed request, and the inner one an invalid spec.
///
/// A new CretoCluster may adopt the chain that a deleted one has left behind. It is then bound by
/// the safeguards of that chain, which are protections such as backup encryption.
async fn validate(
    client: &Client,
    resource: &CretoCluster,
) -> Result<Result<Cluster, SpecError>, kube::Error> {
    let status = resource.status.as_ref();
    let has_own_chain_or_safeguards =
        status.is_some_and(|status| status.bootstrapped || status.safeguards.is_some());
    if has_own_chain_or_safeguards {
        return Ok(Cluster::new(resource));
    }

    let mut adopter = resource.clone();
    adopter.status.get_or_insert_default().safeguards =
        observe::retained_safeguards(client, resource).await?;
    // The safeguards enter the status only once the chain is adopted, because a person may still
    // delete that chain.
    Ok(Cluster::new(&adopter).map(|mut cluster| {
        cluster.status.safeguards = None;
        cluster
    }))
}

/// Returns true if a step cannot be undone, so that the spec has to be read again before it.
const fn is_irreversible(step: &Step) -> bool {
    matches!(
        step,
        Step::CreateGenesis(_)
            | Step::SignGenesis(_)
            | Step::KeepGenesis(_)
            // Where several owners (organizations) share the chain, these two hand this owner's
            // signature to the others. It cannot be taken back, and whoever has enough signatures
            // can submit the reconfiguration.
            | Step::RequestSignatures(_)
            | Step::SignReconfiguration(_)
            // With `goes`, the object will be deleted together with the CretoCluster.
            | Step::SetRetention { goes: true, .. }
            | Step::ExpandVolume { .. }
            | Step::ReplacePod { .. }
            | Step::Reconfigure(_)
    )
}

/// Reads the CretoCluster again. Returns true if it is gone or invalid, or asks for something else
/// than `planned_for`, the version from which the steps were planned.
async fn has_spec_changed(
    context: &Context,
    cluster_ref: &ClusterRef,
    planned_for: &Cluster,
) -> Result<bool, kube::Error> {
    let newest = reload(context, cluster_ref).await?;
    // The protocol version is requested by an annotation, which does not change the generation.
    let desired = |cluster: &Cluster| (cluster.generation, cluster.protocol);
    Ok(newest.is_none_or(|newest| desired(&newest) != desired(planned_for)))
}

/// Applies the steps of a plan in order.
///
/// A step that fails is retried with a backoff, and its error is part of the result. The remaining
/// steps are dropped if the CretoCluster turns out to have changed.
async fn apply_steps(
    context: &Context,
    cluster_ref: &ClusterRef,
    observation: &Observation,
    plan: &Plan,
) -> Result<ApplyResult, kube::Error> {
    let cluster = cluster_ref.name.as_str();
    let namespace = cluster_ref.namespace.as_str();
    let mut errors = Vec::new();
    let mut prerequisite_failed = false;
    let mut has_reconfigured = false;
    let mut eviction_waits = None;

    for step in &plan.steps {
        // No node is restarted while an object that its pod is created from or guarded by cannot be
        // applied. Nor is one restarted after a reconfiguration in the same reconcile: that changes
        // who votes, and the plan judged by the old validators that the node can be spared. No
        // other step is held back.
        if step.restarts_a_node() && (prerequisite_failed || has_reconfigured) {
            continue;
        }

        // A step whose backoff lasts is not tried, and counts as failed with its last error.
        let subject = step.subject();
        let backoff_error = context
            .states
            .of(&cluster_ref.uid, |state| state.backoff_error(&subject, Instant::now()));
        if let Some(error) = backoff_error {
            prerequisite_failed |= step.precedes_replacement();
            errors.push(error);
            continue;
        }

        has_reconfigured |= matches!(step, Step::Reconfigure(_));
        if is_irreversible(step)
            && has_spec_changed(context, cluster_ref, &observation.view.cluster).await?
        {
            info!(cluster, namespace, %step, "the CretoCluster changed; observing again");
            break;
        }

        let result = apply::apply(&context.client, observation, step).await;
        let outcome = if result.is_ok() { "ok" } else { "error" };
        context.metrics.steps.with_label_values(&[step.name(), outcome]).inc();

        match result {
            Ok(notice) => {
                if matches!(step, Step::AdmitLearners { .. }) {
                    // This repeats in every reconcile until the learners, which are nodes that
                    // follow the chain without a vote, have joined.
                    debug!(cluster, namespace, %step, "done");
                } else {
                    info!(cluster, namespace, %step, "done");
                }
                context.states.of(&cluster_ref.uid, |state| state.record_success(&subject));
                // The Event is published at once, because the rest of the reconcile may fail.
                if let Some(notice) = notice {
                    publish_step_notice(context, cluster_ref, notice).await;
                }
            }
            // The PodDisruptionBudget forbids an eviction for now. That is a wait, not a failure.
            Err(error @ StepError::Fenced { .. }) => {
                info!(cluster, namespace, %step, %error, "waits");
                eviction_waits = Some(error.to_string());
            }
            Err(error) => {
                prerequisite_failed |= step.precedes_replacement();
                let error = Arc::new(error);
                let is_new_error = context.states.of(&cluster_ref.uid, |state| {
                    state.record_failure(&subject, Arc::clone(&error), Instant::now())
                });
                if is_new_error {
                    warn!(cluster, namespace, %step, %error, "step failed; retrying");
                }
                errors.push(error);
            }
        }
    }

    // `retries` is a flag for the status, not a count, and failed steps are retried either way.
    // While it is true, the status shows the errors as a change in progress. It turns false once a
    // step has been failing for a minute, and the change then counts as stalled.
    let (retries, operator_conflict) = context.states.of(&cluster_ref.uid, |state| {
        let now = Instant::now();
        let is_stuck =
            plan.steps.iter().any(|step| state.has_failed_for_long(&step.subject(), now));
        (!is_stuck, state.conflict())
    });
    Ok(ApplyResult { errors, retries, eviction_waits, operator_conflict })
}

/// Publishes the Event of a step. If the step has reverted another operator's write, that is also
/// remembered, so that the status can report a conflict that repeats.
async fn publish_step_notice(context: &Context, cluster_ref: &ClusterRef, notice: Notice) {
    if notice.reason == Reason::OperatorConflict.as_str() {
        context.states.of(&cluster_ref.uid, |state| state.record_conflict(&notice.note));
    }
    publish(context, cluster_ref, notice).await;
}

/// Publishes an Event for the CretoCluster. A failure is only logged.
async fn publish(context: &Context, cluster_ref: &ClusterRef, notice: Notice) {
    let event = Event {
        type_: if notice.warning { EventType::Warning } else { EventType::Normal },
        reason: notice.reason.into(),
        action: notice.action.into(),
        note: Some(notice.note.chars().take(MAX_NOTE_CHARS).collect()),
        secondary: notice.related.clone(),
    };

    // The recorder counts events that differ only in their note as one and keeps the first note.
    // That suits a repeated edit of one object. All other Events are rare, and their newest note
    // matters, so each gets a fresh recorder.
    let recorder = if event.secondary.is_some() {
        context.recorder.clone()
    } else {
        Recorder::new(context.client.clone(), context.reporter.clone())
    };
    if let Err(error) = recorder.publish(&event, &cluster_ref.reference()).await {
        warn!(reason = notice.reason, %error, "the Event was not written");
    }
}

/// Writes the status if it has changed. Returns true if there was nothing to write.
///
/// Values that move all the time, such as sequence numbers, are written at most once per
/// `status_write` interval. Timestamps alone cause no write: they are kept in memory, and written
/// with the next change.
async fn write_status(
    context: &Context,
    cluster_ref: &ClusterRef,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
) -> Result<bool, ReconcileError> {
    let is_unchanged = without_times(before) == without_times(after);
    let is_stale = context.states.of(&cluster_ref.uid, |state| {
        state.record_derived(after, is_unchanged);
        state.is_status_older_than(context.settings.timing.status_write)
    });

    if is_unchanged {
        return Ok(true);
    }
    // Only values that move all the time differ, and the last write is recent.
    if !is_stale && status::without_noise(before) == status::without_noise(after) {
        return Ok(false);
    }

    // Outdated CRDs reject every write, so only the first of a series of failures gets an Event.
    let is_first_attempt = context.states.of(&cluster_ref.uid, ClusterState::begin_status_write);
    match apply_status::<CretoCluster>(&context.client, &cluster_ref.metadata(), after).await {
        Ok(_) => {
            context.states.of(&cluster_ref.uid, ClusterState::finish_status_write);
            Ok(false)
        }
        Err(error) => {
            let error = ReconcileError::of_status(error);
            if is_first_attempt && matches!(error, ReconcileError::OutdatedCrds(_)) {
                let notice = Notice {
                    reason: "DefinitionsOutdated",
                    action: "Report",
                    note: error.to_string(),
                    warning: true,
                    related: None,
                };
                publish(context, cluster_ref, notice).await;
            }
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests;
