//! Reconciles the chain in rounds. Each one observes the objects and the nodes, plans steps, and
//! applies them.

use super::{ClusterRef, SLOW_REQUEUE, idle::PolledNodes, read::reload, steps::apply_steps};
use crate::{
    clock::to_ms,
    cluster::{
        apply::{self, ApplyResult},
        context::Context,
        observe::{self, Observation, observe},
        plan::{Assessment, Plan, Stage, Step, plan, restore},
    },
    spec::Cluster,
    timing::Timing,
};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use std::time::Instant;

/// The maximum number of rounds in one reconcile. A round follows at once if the steps of the
/// previous one may have enabled further steps.
const MAX_ROUNDS: usize = 6;

/// The result of the last round of a reconcile.
pub(super) struct Round {
    pub(super) cluster: Cluster,
    pub(super) plan: Plan,
    pub(super) applied: ApplyResult,
    /// The nodes and their statuses. They are absent unless there was nothing to do at all, so
    /// their presence is also the chain's permission to begin an idle period.
    pub(super) polled_nodes: Option<PolledNodes>,
}

impl Round {
    /// Returns when to requeue: sooner while the cluster changes, or a validator does not
    /// participate.
    pub(super) fn requeue_action(&self, timing: &Timing) -> Action {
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
pub(super) async fn reconcile_chain(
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
