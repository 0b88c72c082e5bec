//! Reconciles one CretoCluster: observe, plan, apply, status. The chain comes first, then the
//! components.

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

/// Requeue interval for a cluster that is invalid, hibernated or being deleted. `/health` fails
/// without any reconcile.
const SLOW_REQUEUE: Duration = Duration::from_secs(60);
/// A reconcile repeats at once while steps open the way to further steps, at most this often.
const MAX_ROUNDS: usize = 6;
/// The most characters that the API server takes as the note of an Event.
const MAX_NOTE: usize = 1000;

/// The entry point of the controller.
///
/// # Errors
/// If the API server does not answer; the status says so if it can be written.
pub async fn reconcile<K>(cached: Arc<K>, context: Arc<Context>) -> Result<Action, ReconcileError>
where
    K: Resource<DynamicType = ()>,
{
    let timer = context.metrics.seconds.start_timer();
    // Only where to look: the cache may be behind, and may not even be able to read it.
    let cluster_ref = ClusterRef::of(cached.meta());
    context.checks.of(&cluster_ref.uid, |_| ());
    let attempt = async {
        if can_skip_reconcile(&context, &cluster_ref, cached.meta().resource_version.as_deref())
            .await
        {
            return Ok(Done {
                action: Action::requeue(context.settings.timing.poll_idle),
                is_complete: true,
            });
        }
        // The semaphore is closed once the operator stops.
        let Ok(_worker) = context.workers.acquire().await else {
            return Ok(Done {
                action: Action::requeue(context.settings.timing.reconcile),
                is_complete: false,
            });
        };
        // In a box, because hundreds may wait for a worker.
        let work = Box::pin(reconcile_cluster(&cluster_ref, &context));
        tokio::time::timeout(context.reconcile_timeout, work)
            .await
            .unwrap_or(Err(ReconcileError::Timeout))
    };
    let result = catch_panic(attempt).await;
    timer.observe_duration();
    let end = match &result {
        Ok(done) if done.is_complete => ReconcileOutcome::Ok,
        Ok(_) => ReconcileOutcome::Incomplete,
        Err(_) => ReconcileOutcome::Error,
    };
    context.health.reconcile_ended(end, context.clock.now());
    result.map(|done| done.action)
}

/// Whether the cluster, whose newest known version this is, is still idle.
async fn can_skip_reconcile(
    context: &Context,
    cluster_ref: &ClusterRef,
    version: Option<&str>,
) -> bool {
    let idle = context.states.of(&cluster_ref.uid, |state| state.idle.clone());
    let idle = idle.filter(|idle| idle.holds(version, context.changes.count(cluster_ref)));
    let Some(idle) = idle else { return false };
    let stays = idle.polled_nodes.are_unchanged().await;
    if stays {
        context.states.of(&cluster_ref.uid, |state| state.record_contact(context.clock.now()));
    }
    stays
}

/// Requeues a cluster whose reconcile failed.
pub fn on_error<K>(cluster: Arc<K>, error: &ReconcileError, context: Arc<Context>) -> Action
where
    K: Resource<DynamicType = ()>,
{
    let cluster_ref = ClusterRef::of(cluster.meta());
    warn!(cluster = cluster_ref.name, namespace = cluster_ref.namespace, %error, "reconcile failed");
    Action::requeue(context.settings.timing.reconcile)
}

/// Where a CretoCluster is.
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

/// A CretoCluster as the API server has it now.
enum Found {
    /// It is gone, or going.
    Gone,
    /// Its fields are not of the form that this operator knows; the sentence says which.
    Unreadable { metadata: Box<ObjectMeta>, status: Box<CretoClusterStatus>, why: String },
    /// It is there.
    Here(Box<CretoCluster>),
}

async fn find(client: &Client, cluster_ref: &ClusterRef) -> Result<Found, kube::Error> {
    let Some(object) = cluster_ref.api(client).get_opt(&cluster_ref.name).await? else {
        return Ok(Found::Gone);
    };
    if object.metadata.deletion_timestamp.is_some() {
        return Ok(Found::Gone);
    }
    let metadata = Box::new(object.metadata.clone());
    let value = serde_json::to_value(object).map_err(kube::Error::SerdeError)?;
    let status = value.get("status").cloned().unwrap_or_default();
    match serde_path_to_error::deserialize::<_, CretoCluster>(value) {
        Ok(resource) => Ok(Found::Here(Box::new(resource))),
        Err(error) => {
            let why = format!(
                "{}: {}; correct this field, or install an operator that knows it; nothing is \
                changed until then",
                error.path(),
                error.inner()
            );
            let status = Box::new(serde_json::from_value(status).unwrap_or_default());
            Ok(Found::Unreadable { metadata, status, why })
        }
    }
}

/// The result of a reconcile that did not fail.
struct Done {
    action: Action,
    /// Whether all that was to do was done.
    is_complete: bool,
}

async fn reconcile_cluster(
    cluster_ref: &ClusterRef,
    context: &Context,
) -> Result<Done, ReconcileError> {
    // Count the changes before reading anything. This reconcile may miss whatever changes from now on.
    let change_count = context.changes.count(cluster_ref);
    let resource = match find(&context.client, cluster_ref).await? {
        Found::Gone => {
            context.states.forget(&cluster_ref.uid);
            return Ok(Done { action: Action::requeue(SLOW_REQUEUE), is_complete: true });
        }
        Found::Unreadable { metadata, status, why } => {
            return report_invalid_spec(
                context,
                &ClusterRef::of(&metadata),
                metadata.generation,
                &status,
                &why,
            )
            .await;
        }
        Found::Here(resource) => resource,
    };
    let cluster_ref = &ClusterRef::of(&resource.metadata);
    let previous = resource.status.clone().unwrap_or_default();
    let cluster = match validate(&context.client, &resource).await? {
        Ok(cluster) => cluster,
        Err(invalid) => {
            let (generation, why) = (resource.metadata.generation, invalid.to_string());
            return report_invalid_spec(context, cluster_ref, generation, &previous, &why).await;
        }
    };
    context.states.of(&cluster_ref.uid, |state| {
        state.generation(cluster.generation);
        state.hibernating = cluster.hibernates().then(|| cluster.names.clone());
    });
    let mut outcome = reconcile_chain(context, cluster_ref, cluster).await;
    if outcome.as_ref().is_ok_and(|round| round.plan.assessment.is_discarded) {
        return forget_chain(context, cluster_ref, &previous).await;
    }
    let now = context.clock.now();
    let (mut status, mut done) = match &outcome {
        Ok(round) => (
            status::derive(&round.cluster, &round.plan.assessment, &round.applied, now),
            Done {
                action: round.next(&context.settings.timing),
                is_complete: round.applied.errors.is_empty(),
            },
        ),
        Err(error) => {
            let Failure { message, reason } = Failure::of_request(error);
            let message = format!(
                "the operator cannot read its objects from the API server: {message}; retrying"
            );
            let mut known = previous.clone();
            context.states.of(&cluster_ref.uid, |state| state.refresh_times(&mut known));
            let status =
                status::after_failed_observation(&known, &Failure { message, reason }, now);
            (
                status,
                Done {
                    action: Action::requeue(context.settings.timing.reconcile),
                    is_complete: false,
                },
            )
        }
    };
    let notices = match &outcome {
        Ok(round) => {
            let notices = components::reconcile(context, &round.cluster, &mut status, now).await;
            status::escalate(&mut status, &round.cluster.status, now);
            notices
        }
        Err(_) => Vec::new(),
    };
    let has_saved_key = outcome.as_ref().is_ok_and(|round| {
        let backups = status.safeguards.as_ref().and_then(|safeguards| safeguards.backups);
        round.cluster.key_is_pending && backups == Some(BackupEncryption::Encrypted)
    });
    if has_saved_key {
        // The next reconcile resolves the spec with that key, and lets the writers in.
        done.action = Action::requeue(Duration::ZERO);
    }
    let assessment = outcome.as_ref().ok().map(|round| &round.plan.assessment);
    let told = context.states.of(&cluster_ref.uid, |state| state.last_published(&previous));
    let changes = status::transitions(&cluster_ref.uid, &told, &status, assessment);
    for notice in notices.into_iter().chain(changes) {
        publish(context, cluster_ref, notice).await;
    }
    let stands = write_status(context, cluster_ref, &previous, &status).await?;
    let polled_nodes = outcome.as_mut().ok().and_then(|round| round.polled_nodes.take());
    let idle = polled_nodes
        .filter(|_| {
            stands
                && status::is_healthy_and_settled(&status)
                && !status::awaits_credentials(&status)
        })
        .filter(|_| !status::components::is_searching(&status))
        .map(|polled_nodes| {
            Arc::new(IdlePeriod::begin(
                polled_nodes,
                resource.metadata.resource_version.clone(),
                change_count,
            ))
        });
    context.states.of(&cluster_ref.uid, |state| state.idle = idle);
    outcome.map(|_| done).map_err(ReconcileError::from)
}

/// Clears the status and all that is cached of a chain whose restore is to take its place.
///
/// The safeguards stay, because the clients and the bucket do.
async fn forget_chain(
    context: &Context,
    cluster_ref: &ClusterRef,
    previous: &CretoClusterStatus,
) -> Result<Done, ReconcileError> {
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
    Ok(Done { action: Action::requeue(Duration::ZERO), is_complete: true })
}

/// Reports an invalid spec in the status, and does nothing else.
async fn report_invalid_spec(
    context: &Context,
    cluster_ref: &ClusterRef,
    generation: Option<i64>,
    previous: &CretoClusterStatus,
    why: &str,
) -> Result<Done, ReconcileError> {
    let reason = Reason::Refused(TerminalReason::InvalidSpec);
    let generation = generation.unwrap_or_default();
    let status = status::without_view(previous, generation, reason, why, context.clock.now());
    let told = context.states.of(&cluster_ref.uid, |state| state.last_published(previous));
    let known = status::find(&told.conditions, condition::DEGRADED)
        .is_some_and(|old| old.reason == reason.as_str() && old.message == why);
    if !known {
        warn!(
            cluster = cluster_ref.name,
            namespace = cluster_ref.namespace,
            why,
            "cannot act on the spec"
        );
        let notice = Notice {
            reason: TerminalReason::InvalidSpec.as_str(),
            action: "Refuse",
            note: why.to_string(),
            warning: true,
            related: None,
        };
        publish(context, cluster_ref, notice).await;
    }
    write_status(context, cluster_ref, previous, &status).await?;
    Ok(Done { action: Action::requeue(SLOW_REQUEUE), is_complete: true })
}

/// The result of the last round of a reconcile.
struct Round {
    cluster: Cluster,
    plan: Plan,
    applied: ApplyResult,
    /// The nodes' answers, if there was nothing to do at all.
    polled_nodes: Option<PolledNodes>,
}

impl Round {
    /// When to requeue.
    fn next(&self, timing: &Timing) -> Action {
        let Plan { assessment, steps } = &self.plan;
        let is_changing = !self.applied.errors.is_empty()
            || !steps.is_empty()
            || (assessment.stage != Stage::Bootstrapped && !assessment.is_standby_ready);
        match &assessment.stage {
            Stage::Refused(_) => Action::requeue(timing.reconcile),
            _ if !is_changing && assessment.hibernation == Some(0) => Action::requeue(SLOW_REQUEUE),
            _ if !is_changing && assessment.is_standby_ready => Action::requeue(timing.reconcile),
            _ if is_changing
                || assessment.participation.participating() < assessment.participation.quorum.n =>
            {
                Action::requeue(timing.reconcile_changing)
            }
            _ => Action::requeue(timing.reconcile),
        }
    }
}

/// Observes, plans and applies, again while steps open the way to further steps. Each round reads
/// the CretoCluster anew: it may have been changed or paused meanwhile.
async fn reconcile_chain(
    context: &Context,
    cluster_ref: &ClusterRef,
    mut cluster: Cluster,
) -> Result<Round, kube::Error> {
    let (mut round, mut earlier) = (0, None);
    loop {
        round += 1;
        context.states.of(&cluster_ref.uid, |state| state.refresh_times(&mut cluster.status));
        let known = context.states.epoch(&cluster_ref.uid);
        let (connector, clock) = (context.connector.as_ref(), &context.clock);
        let mut seen = observe(&context.client, connector, clock, cluster, &known).await?;
        seen.view.reconfiguration_failed = context
            .states
            .of(&cluster_ref.uid, |state| state.reconfiguration_failed(Instant::now()));
        seen.view.awaits_client_list = seen.view.cluster.spec.backup.is_some()
            && !context.checks.of(&cluster_ref.uid, |last| last.results.has_current_archiver);
        let plan = plan_round(context, &seen, earlier.take()).await;
        let applied = apply_steps(context, cluster_ref, &seen, &plan).await?;
        let opens_the_way = plan.steps.iter().any(|step| !step.ends_reconcile())
            && !plan.steps.iter().any(|step| matches!(step, Step::Reconfigure(_)));
        let idle = round == 1 && plan.steps.is_empty() && plan.assessment.unavailable.is_empty();
        let polled_nodes = if idle { PolledNodes::of(&seen) } else { None };
        cluster = seen.view.cluster;
        if opens_the_way
            && applied.errors.is_empty()
            && round < MAX_ROUNDS
            && let Some(newest) = newest(context, cluster_ref).await?
        {
            (cluster, earlier) = (newest, Some(plan.assessment));
            continue;
        }
        return Ok(Round { cluster, plan, applied, polled_nodes });
    }
}

/// Plans one round, after the `earlier` one of the same reconcile. The plan is final.
async fn plan_round(context: &Context, seen: &Observation, earlier: Option<Assessment>) -> Plan {
    // The nodes may take seconds to respond, and no report may be newer than the plan.
    let now = context.clock.now();
    let plan = plan(&seen.view, &context.settings, to_ms(now));
    let plan = match restore::pending(&seen.view.cluster, &plan) {
        Some(recovery) => {
            restore::gate_genesis(plan, reconcile_restore(context, seen, recovery, now).await)
        }
        None => plan,
    };
    match earlier {
        Some(earlier) => Plan { assessment: plan.assessment.after(earlier), steps: plan.steps },
        None => plan,
    }
}

/// Advances the restore that has to precede the genesis. Returns its result once it is complete.
async fn reconcile_restore(
    context: &Context,
    seen: &Observation,
    recovery: &cretoai_crds::Recovery,
    now: Timestamp,
) -> Result<restore::Complete, restore::RestoreWait> {
    let target = restore::target(&seen.view, recovery)?;
    let connector = context.connector.as_ref();
    let observed = observe::restore::observe(&context.client, connector, seen, now).await?;
    let (steps, result) = restore::plan(&seen.view.cluster, &context.settings, &target, &observed);
    for step in steps {
        apply::restore::apply(&context.client, connector, seen, &observed, step).await?;
    }
    result
}

/// The CretoCluster as it is now, if it is still this one and still valid.
async fn newest(
    context: &Context,
    cluster_ref: &ClusterRef,
) -> Result<Option<Cluster>, kube::Error> {
    let Found::Here(resource) = find(&context.client, cluster_ref).await? else { return Ok(None) };
    let cluster = validate(&context.client, &resource).await?;
    Ok(cluster.ok().filter(|cluster| cluster.uid == cluster_ref.uid))
}

/// Validates `resource`. A new one that adopts a retained chain is bound by that chain's safeguards.
async fn validate(
    client: &Client,
    resource: &CretoCluster,
) -> Result<Result<Cluster, SpecError>, kube::Error> {
    let status = resource.status.as_ref();
    if status.is_some_and(|status| status.bootstrapped || status.safeguards.is_some()) {
        return Ok(Cluster::new(resource));
    }

    let mut adopter = resource.clone();
    adopter.status.get_or_insert_default().safeguards =
        observe::retained_safeguards(client, resource).await?;
    // They enter the status only with the chain, which a person may still delete.
    Ok(Cluster::new(&adopter).map(|mut cluster| {
        cluster.status.safeguards = None;
        cluster
    }))
}

/// Whether a step cannot be taken back, so that it needs the newest spec.
const fn is_irreversible(step: &Step) -> bool {
    matches!(
        step,
        Step::CreateGenesis(_)
            | Step::SignGenesis(_)
            | Step::KeepGenesis(_)
            | Step::RequestSignatures(_)
            | Step::SignReconfiguration(_)
            | Step::SetRetention { goes: true, .. }
            | Step::ExpandVolume { .. }
            | Step::ReplacePod { .. }
            | Step::Reconfigure(_)
    )
}

/// Takes the steps of a plan.
async fn apply_steps(
    context: &Context,
    cluster_ref: &ClusterRef,
    seen: &Observation,
    plan: &Plan,
) -> Result<ApplyResult, kube::Error> {
    let (cluster, namespace) = (cluster_ref.name.as_str(), cluster_ref.namespace.as_str());
    let mut errors = Vec::new();
    let (mut unprepared, mut ordered, mut fenced) = (false, false, None);
    for step in &plan.steps {
        // No node has to start again while what its pod is made from or guarded by fails, or after
        // a reconfiguration in the same reconcile. Nothing else blocks.
        if step.restarts_a_node() && (unprepared || ordered) {
            continue;
        }
        let subject = step.subject();
        let waits =
            context.states.of(&cluster_ref.uid, |state| state.waits(&subject, Instant::now()));
        if let Some(error) = waits {
            unprepared |= step.precedes_replacement();
            errors.push(error);
            continue;
        }
        ordered |= matches!(step, Step::Reconfigure(_));
        if is_irreversible(step) {
            let newest = newest(context, cluster_ref).await?;
            let desired = |cluster: &Cluster| (cluster.generation, cluster.protocol);
            if newest.is_none_or(|newest| desired(&newest) != desired(&seen.view.cluster)) {
                info!(cluster, namespace, %step, "the CretoCluster changed; observing again");
                break;
            }
        }
        let result = apply::apply(&context.client, seen, step).await;
        let word = if result.is_ok() { "ok" } else { "error" };
        context.metrics.steps.with_label_values(&[step.name(), word]).inc();
        match result {
            Ok(notice) => {
                if matches!(step, Step::AdmitLearners { .. }) {
                    // In every reconcile until they join.
                    debug!(cluster, namespace, %step, "done");
                } else {
                    info!(cluster, namespace, %step, "done");
                }
                context.states.of(&cluster_ref.uid, |state| state.succeeded(&subject));
                // At once, because the rest of the reconcile may fail.
                if let Some(notice) = notice {
                    if notice.reason == Reason::OperatorConflict.as_str() {
                        context
                            .states
                            .of(&cluster_ref.uid, |state| state.record_conflict(&notice.note));
                    }
                    publish(context, cluster_ref, notice).await;
                }
            }
            Err(error @ StepError::Fenced { .. }) => {
                info!(cluster, namespace, %step, %error, "waits");
                fenced = Some(error.to_string());
            }
            Err(error) => {
                unprepared |= step.precedes_replacement();
                let error = Arc::new(error);
                let news = context.states.of(&cluster_ref.uid, |state| {
                    state.failed(&subject, Arc::clone(&error), Instant::now())
                });
                if news {
                    warn!(cluster, namespace, %step, %error, "step failed; retrying");
                }
                errors.push(error);
            }
        }
    }
    let (retries, operator_conflict) = context.states.of(&cluster_ref.uid, |state| {
        let now = Instant::now();
        (
            !plan.steps.iter().any(|step| state.has_failed_for_long(&step.subject(), now)),
            state.conflict(),
        )
    });
    Ok(ApplyResult { errors, retries, eviction_waits: fenced, operator_conflict })
}

async fn publish(context: &Context, cluster_ref: &ClusterRef, notice: Notice) {
    let event = Event {
        type_: if notice.warning { EventType::Warning } else { EventType::Normal },
        reason: notice.reason.into(),
        action: notice.action.into(),
        note: Some(notice.note.chars().take(MAX_NOTE).collect()),
        secondary: notice.related.clone(),
    };
    // The recorder counts events that differ only in their note as one and keeps the first note.
    // That suits an edit of one object that is made again and again; everything else happens
    // seldom, and its newest note counts.
    let recorder = if event.secondary.is_some() {
        context.recorder.clone()
    } else {
        Recorder::new(context.client.clone(), context.reporter.clone())
    };
    if let Err(error) = recorder.publish(&event, &cluster_ref.reference()).await {
        warn!(reason = notice.reason, %error, "the Event was not written");
    }
}

/// Writes the status if there is news, or if the sequences that it shows have aged. Times alone are
/// no news: they are remembered, and written with what is. Says whether there was nothing to write.
async fn write_status(
    context: &Context,
    cluster_ref: &ClusterRef,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
) -> Result<bool, ReconcileError> {
    let same = without_times(before) == without_times(after);
    let aged = context.states.of(&cluster_ref.uid, |state| {
        state.derived(after, same);
        state.is_status_older_than(context.settings.timing.status_write)
    });
    if same {
        return Ok(true);
    }
    if !aged && status::without_noise(before) == status::without_noise(after) {
        return Ok(false);
    }
    let is_news = context.states.of(&cluster_ref.uid, ClusterState::writes);
    match apply_status::<CretoCluster>(&context.client, &cluster_ref.metadata(), after).await {
        Ok(_) => {
            context.states.of(&cluster_ref.uid, ClusterState::wrote);
            Ok(false)
        }
        Err(error) => {
            let error = ReconcileError::of_status(error);
            if is_news && matches!(error, ReconcileError::OldDefinitions(_)) {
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
