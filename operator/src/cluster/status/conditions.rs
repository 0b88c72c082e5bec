//! The conditions, each with its reason and a message that names the next step.

use super::{
    cut,
    domains::failure_domains,
    hibernation,
    quorum::{quorum, takes_part},
    reason::{Finding, Reason, condition, truth},
    spec, time,
};
use crate::{
    api::{creation_failure, is_lasting},
    cluster::{
        apply::StepError,
        identity::RefusalReason,
        members::{MemberState, RollCall},
        plan::{Plan, Restore, Stage},
        preflight::Preflight,
        validate::Cluster,
    },
    names::CLUSTER,
    resources::{self, GATEWAY_API, MONITORING_API, Unready},
};
use cretoai_crds::{
    CretoClusterStatus,
    conditions::{REFUSAL, rule},
};
use cretoai_roster::budget::Denial;
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::{SignedDuration, Timestamp},
};
use std::sync::Arc;

/// No message is longer: `kubectl describe` should stay readable.
const MAX_MESSAGE: usize = 2000;

/// A quorum that took part so short a while ago is not called unknown because nodes did not answer
/// one look.
const QUORUM_STAYS: SignedDuration = SignedDuration::from_secs(15);

/// A payload has its outcome within a second. After 45 s it expires, which is one, too.
const STALLED_MS: u64 = 60_000;

/// The lead of chain time from which payloads begin to expire early.
const TIME_AHEAD_MS: u64 = 15_000;

/// A change that waits for nothing but larger volumes stalls after this time: some providers never
/// let them grow.
const VOLUMES_GROW: SignedDuration = SignedDuration::from_hours(1);

/// Nodes that are not all attested so long after the newest pod was made hardly will be by
/// themselves. A Deployment gives its pods as much time.
const BIRTH: SignedDuration = SignedDuration::from_mins(10);

/// The steps that failed, in one sentence.
fn told(errors: &[Arc<StepError>]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// The findings of a pass. `after` is its status without its conditions.
pub(super) fn findings(
    cluster: &Cluster,
    plan: &Plan,
    errors: &[Arc<StepError>],
    after: &CretoClusterStatus,
    now: Timestamp,
) -> Vec<Finding> {
    let quorum = steady(quorum(plan), &cluster.status, now);
    let ready = ready(plan, &quorum);
    let paused = Finding {
        kind: condition::PAUSED,
        status: truth(cluster.spec.paused),
        reason: if cluster.spec.paused { Reason::PausedBySpec } else { Reason::Running },
        message: if cluster.spec.paused {
            "spec.paused is true: the operator only reports status, and backups are suspended"
                .to_string()
        } else {
            "reconciliation is active".to_string()
        },
    };
    let suspicion = suspicion(plan, &after.suspected);
    let progressing = progressing(cluster, plan, errors);
    let stalls = match progressing.reason {
        Reason::VolumesTooSmall => {
            after.ungrown_since.as_ref().is_some_and(|since| lasts(since, VOLUMES_GROW, now))
        }
        Reason::Attesting => is_birth_late(cluster, plan, now),
        _ => false,
    };
    let progressing = if stalls { Finding { status: "False", ..progressing } } else { progressing };
    let degraded = degraded(plan, errors, &suspicion, &progressing);
    let [reconciling, stalled] = for_tools(&progressing);
    let preflight = plan.preflight.as_ref().map(|found| Finding {
        kind: condition::PREFLIGHT,
        status: truth(found.passed()),
        reason: match found {
            // This one can stop the chain, so it comes first.
            Preflight { lost: true, .. } => Reason::DatagramsLost,
            Preflight { slow: true, .. } => Reason::DiskSlow,
            Preflight { off: true, .. } => Reason::ClockOff,
            _ => Reason::AsExpected,
        },
        message: found.message.clone(),
    });
    let findings = [
        ready,
        quorum,
        progressing,
        degraded,
        keys(cluster, plan, errors),
        suspicion,
        paused,
        reconciling,
        stalled,
        failure_domains(cluster, plan),
        hibernation::finding(cluster, plan),
        spec::warning(cluster, plan, after),
    ];
    let findings = findings.into_iter().chain(optional(cluster, plan)).chain(preflight);
    findings.filter_map(|finding| hibernation::adjust(cluster, plan, errors, finding)).collect()
}

/// The conditions about optional objects. Each has the objects' API, the reason if the objects are
/// not as the spec asks, and the message if the spec asks for none.
const OPTIONAL: [(&str, &str, Reason, &str); 2] = [
    (
        condition::MONITORED,
        MONITORING_API,
        Reason::MonitoringUnavailable,
        "spec.monitoring is off; the operator's Helm chart can enable monitoring for all clusters",
    ),
    (condition::ROUTED, GATEWAY_API, Reason::RouteUnavailable, "spec.api.service.route is not set"),
];

/// Whether the optional objects that the spec asks for do their work. A chain is well without them.
fn optional(cluster: &Cluster, plan: &Plan) -> [Finding; 2] {
    OPTIONAL.map(|(kind, api, unavailable, unasked)| {
        let objects = resources::optional(cluster).into_iter();
        let asked: Vec<String> = objects
            .filter(|(key, asked)| *asked && key.kind.optional_api() == Some(api))
            .map(|(key, _)| key.to_string())
            .collect();
        let (status, reason, message) = match plan.unavailable.get(api) {
            _ if asked.is_empty() => ("False", Reason::NotAsked, unasked.to_string()),
            Some(why) => ("False", unavailable, why.clone()),
            None => ("True", Reason::AsExpected, asked.join(" and ")),
        };
        Finding { kind, status, reason, message }
    })
}

/// Whether the chain takes payloads: it decides, not all disks are nearly full, and clients have a
/// way in.
fn ready(plan: &Plan, quorum: &Finding) -> Finding {
    let roll = &plan.roll;
    let decides = quorum.status == "True";
    if let Some(message) = stalled(plan).filter(|_| decides) {
        let (kind, reason) = (condition::READY, Reason::ConsensusStalled);
        return Finding { kind, status: "False", reason, message };
    }
    let closed = plan.unready.as_ref().filter(|it| it.is_closed && decides);
    let (status, reason, message) = match (storage_low(plan), closed) {
        (Some(low), _) if roll.participating() >= roll.quorum.q && !takes_payloads(roll) => {
            ("False", Reason::StorageLow, low)
        }
        (_, Some(gateway)) => ("False", Reason::GatewayNotReady, gateway.why.clone()),
        _ => (quorum.status, quorum.reason, quorum.message.clone()),
    };
    Finding { kind: condition::READY, status, reason, message }
}

/// How long payloads have waited although the validators hear each other, if that is too long.
fn stalled(plan: &Plan) -> Option<String> {
    let roll = &plan.roll;
    let is_connected = roll.participating() >= roll.quorum.q && roll.ready() >= roll.quorum.w;
    (is_connected && plan.waiting_ms >= STALLED_MS).then(|| {
        format!(
            "a quorum is available, but payloads have waited for {} min, and nothing is finalized; \
            save the logs with `kubectl creto report`, then restart one pod after the other with \
            `kubectl creto restart`",
            plan.waiting_ms / 60_000
        )
    })
}

/// Whether a node takes payloads.
fn takes_payloads(roll: &RollCall) -> bool {
    roll.members.iter().any(|member| member.account.as_ref().is_some_and(|account| account.ready))
}

/// The nodes whose disks are nearly full, if there are any, with the fix.
fn storage_low(plan: &Plan) -> Option<String> {
    let low = plan.roll.members.iter().filter(|member| {
        let account = member.account.as_ref();
        account.is_some_and(|account| account.storage_low)
    });
    let names: Vec<&str> = low.map(|member| member.name.as_str()).collect();
    // They may have been asked to grow already.
    let fix = ungrown(plan).unwrap_or_else(|| "raise spec.storage.size".to_string());
    (!names.is_empty()).then(|| {
        format!(
            "little space is left on the disks of {}: they reject payloads, and stop once they are \
            full; {fix}, or make a backup and then let nodes keep less (spec.storage.records)",
            names.join(", ")
        )
    })
}

/// The volumes that are smaller than they should be, if there are any.
fn ungrown(plan: &Plan) -> Option<String> {
    let first = plan.ungrown.first()?;
    Some(format!(
        "the volumes of {} have not been expanded to the requested size yet, and `kubectl describe \
         pvc {first}` says why",
        plan.ungrown.join(", ")
    ))
}

/// A quorum that took part a moment ago stays, although too few nodes answered this one look.
fn steady(quorum: Finding, before: &CretoClusterStatus, now: Timestamp) -> Finding {
    let took_part = has(&before.conditions, condition::QUORUM, "True");
    let fresh = |Time(time): &Time| now.duration_since(*time) < QUORUM_STAYS;
    let recent = before.agreed_at.as_ref().is_some_and(fresh);
    if quorum.reason != Reason::NodesUnreachable || !took_part || !recent {
        return quorum;
    }
    Finding {
        status: "True",
        reason: Reason::QuorumParticipates,
        message: format!(
            "a quorum was available a moment ago, but not all nodes responded this time: {}",
            quorum.message
        ),
        ..quorum
    }
}

/// Whether something has been so since a time that is so long ago.
fn lasts(since: &Time, limit: SignedDuration, now: Timestamp) -> bool {
    now.duration_since(since.0) >= limit
}

/// Whether a birth has waited for its nodes for too long. It waits anew for the next generation of
/// the spec, and for new pods, which a corrected template or a raised quota brings.
fn is_birth_late(cluster: &Cluster, plan: &Plan, now: Timestamp) -> bool {
    // A restore that runs may take days, and so may the other owners.
    if matches!(plan.restore, Some(Restore::Starting | Restore::Running))
        || cluster.spec.owners().is_some()
    {
        return false;
    }
    let pods = plan.roll.members.iter().filter_map(|member| member.pod.as_ref()?.made_ms);
    let newest = pods.max().and_then(time);
    let before = find(&cluster.status.conditions, condition::PROGRESSING).filter(|before| {
        before.reason == Reason::Attesting.as_str()
            && before.observed_generation == Some(cluster.generation)
    });
    let was_late = before.is_some_and(|before| {
        before.status == "False" || lasts(&before.last_transition_time, BIRTH, now)
    });
    was_late && newest.is_none_or(|newest| lasts(&newest, BIRTH, now))
}

/// The condition Progressing in the words of kstatus.
pub(super) fn for_tools(progressing: &Finding) -> [Finding; 2] {
    let at_work = progressing.status == "True";
    let fine = matches!(
        progressing.reason,
        Reason::Settled | Reason::ProtocolPending | Reason::PausedBySpec | Reason::WaitingForWindow
    );
    [(condition::RECONCILING, at_work), (condition::STALLED, !at_work && !fine)].map(
        |(kind, holds)| Finding {
            kind,
            status: truth(holds),
            reason: progressing.reason,
            message: progressing.message.clone(),
        },
    )
}

fn progressing(cluster: &Cluster, plan: &Plan, errors: &[Arc<StepError>]) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::PROGRESSING, status, reason, message };
    if cluster.spec.paused {
        return finding(
            "False",
            Reason::PausedBySpec,
            "spec.paused is true; set it to false to resume".to_string(),
        );
    }
    if !errors.is_empty() {
        let message = format!("retrying: {}", told(errors));
        return finding(truth(plan.retries), Reason::ReconcileFailed, message);
    }
    if let Some(why) = plan.pods_refused.as_ref().filter(|why| is_lasting(why))
        && plan.refusal().is_none()
        && !plan.unseen
        && plan.hibernation.is_none()
    {
        return finding("False", Reason::PodsRefused, creation_failure("pods", why));
    }
    match &plan.stage {
        Stage::Refused(refusal) => {
            finding("False", Reason::Refused(refusal.reason), refusal.message.clone())
        }
        Stage::Departing(what) => finding("True", Reason::WaitingForDeletion, what.clone()),
        Stage::Unborn(waits) => {
            let earlier = cluster.earlier_ledger().filter(|found| found.status == "True");
            if let Some(found) = earlier.filter(|_| cluster.awaits_destination()) {
                return finding("False", Reason::WaitingForRestore, found.message.clone());
            }
            match restore_failure(cluster, plan, waits) {
                Some(why) => finding("False", Reason::RestoreFailed, why),
                None if waits.contains(REFUSAL) => {
                    finding("False", Reason::ReconcileFailed, waits.clone())
                }
                None => finding("True", Reason::Attesting, waits.clone()),
            }
        }
        Stage::Born => {
            if let Some(advice) = &plan.unbound_claim {
                return finding("False", Reason::VolumeUnbound, advice.clone());
            }
            let (status, reason, message) = changes(plan).unwrap_or_else(|| rollout(plan));
            let is_idle = matches!(reason, Reason::Settled | Reason::WaitingForWindow);
            // A rollout goes on beside a bad affinity, but must not hide it.
            let fault = cluster.placement_fault.clone().filter(|_| is_idle || status == "True");
            let fault = fault.or_else(|| spec::schedule_fault(cluster).filter(|_| is_idle));
            if let Some(fault) = fault {
                return finding("False", Reason::Refused(RefusalReason::InvalidSpec), fault);
            }
            match (&plan.membership.asked, &plan.membership.protocol) {
                (Some(asked), _) if is_idle => {
                    finding("True", Reason::SignatureAsked, asked.clone())
                }
                (None, Some(offer)) if reason == Reason::Settled => {
                    finding("False", Reason::ProtocolPending, offer.clone())
                }
                _ => finding(status, reason, message),
            }
        }
    }
}

/// Why the restore failed. A failure stands while the Job is retried, until a node has records or
/// the spec changes.
fn restore_failure(cluster: &Cluster, plan: &Plan, waits: &str) -> Option<String> {
    match plan.restore? {
        Restore::Failed => Some(format!("{waits}; check spec.bootstrap.recovery")),
        Restore::Running => None,
        Restore::Starting | Restore::Hindered => {
            let before = find(&cluster.status.conditions, condition::PROGRESSING)?;
            let stands = before.reason == Reason::RestoreFailed.as_str()
                && before.observed_generation == Some(cluster.generation);
            stands.then(|| before.message.clone())
        }
    }
}

/// The progress of a change of the validators and of a rollout, if there is one.
fn changes(plan: &Plan) -> Option<(&'static str, Reason, String)> {
    let told = &plan.membership.progress;
    if told.is_empty() {
        return None;
    }
    let pods = match rollout(plan) {
        (_, Reason::Settled, _) => String::new(),
        (_, _, pods) => format!("; {pods}"),
    };
    let (status, reason) = if plan.membership.blocked {
        ("False", Reason::ValidatorsBlocked)
    } else {
        ("True", Reason::ValidatorsChanging)
    };
    Some((status, reason, format!("{told}{pods}")))
}

/// How far the pods of a living chain are.
fn rollout(plan: &Plan) -> (&'static str, Reason, String) {
    if let Some(waits) = &plan.control_key_waits {
        return ("True", Reason::WaitingForDeletion, waits.clone());
    }
    if let Some(taken) = &plan.taken {
        return ("False", Reason::Refused(taken.reason), taken.message.clone());
    }
    if let Some(held) = &plan.image_held {
        return ("False", Reason::ImageTooOld, held.clone());
    }
    if plan.unseen {
        let message = "waiting until the StatefulSet controller has seen the newest template";
        return ("True", Reason::RollingOut, message.to_string());
    }
    let older = || format!("{} still run an older template", plan.outdated.join(", "));
    let waits = plan.rollout_waits.as_ref();
    match waits {
        Some(denial) if denial.stalls() => {
            return ("False", Reason::RolloutStalled, format!("{}; {denial}", older()));
        }
        Some(denial @ Denial::VolumeGoes(_)) => {
            return ("False", Reason::VolumeDeleted, format!("{}; {denial}", older()));
        }
        Some(denial) if denial.blocks() => {
            return ("False", Reason::RolloutBlocked, format!("{}; {denial}", older()));
        }
        _ => {}
    }
    if !plan.outdated.is_empty() && plan.window_waits.is_none() {
        let denial = waits.map(ToString::to_string).or_else(|| plan.eviction_waits.clone());
        let waits = denial.map(|denial| format!("; {denial}")).unwrap_or_default();
        return ("True", Reason::RollingOut, format!("{}{waits}", older()));
    }
    if !plan.returning.is_empty() {
        let names = plan.returning.join(", ");
        let seconds = plan.min_ready_ms / 1000;
        let mut message = format!("waiting for {names} to participate for at least {seconds} s");
        if plan.returning_restarted {
            let minutes = cretoai_roster::budget::LEAST_AFTER_RESTART_MS / 60_000;
            message += &format!(", or {minutes} min after a restart of the container");
        }
        return ("True", Reason::RollingOut, message);
    }
    if !plan.behind.is_empty() {
        let message = format!(
            "{} still run older settings; nodes reload a change within two minutes, and their logs \
            say why if they do not",
            plan.behind.join(", ")
        );
        return ("True", Reason::RollingOut, message);
    }
    let (service, gateway) = (plan.service_waits.as_deref(), plan.unready.as_ref());
    let waits = [service, gateway.map(|gateway| gateway.why.as_str())];
    let waits: Vec<&str> = waits.into_iter().flatten().collect();
    if !waits.is_empty() {
        let (status, reason) = match gateway {
            Some(Unready { stalls: true, .. }) => ("False", Reason::GatewayNotReady),
            _ => ("True", Reason::RollingOut),
        };
        return (status, reason, waits.join("; "));
    }
    if !plan.going.is_empty() {
        let message = format!(
            "waiting until {} is deleted, to recreate it; if it stays, whoever set its finalizers \
            has to remove them",
            plan.going.join(", ")
        );
        return ("True", Reason::WaitingForDeletion, message);
    }
    if let Some(waits) = ungrown(plan) {
        return ("True", Reason::VolumesTooSmall, waits);
    }
    if let Some(window) = &plan.window_waits {
        return ("False", Reason::WaitingForWindow, format!("{}; {window}", older()));
    }
    let absent = plan.roll.absent();
    let message = if absent.is_empty() {
        "all pods run the newest template and are participating".to_string()
    } else {
        format!("all pods run the newest template; missing: {}", absent.join(", "))
    };
    ("False", Reason::Settled, message)
}

fn suspicion(plan: &Plan, suspected: &[String]) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::BYZANTINE, status, reason, message };
    let quorum = plan.roll.quorum;
    if suspected.is_empty() {
        return finding(
            "False",
            Reason::AsExpected,
            "the chain holds no proof of a violation".to_string(),
        );
    }
    let beyond = if suspected.len() > quorum.f {
        format!("; these are more than the {} that the chain tolerates: stop the clients", quorum.f)
    } else {
        String::new()
    };
    let message = format!(
        "{} violated the protocol, and the chain holds the proof, as {} nodes report{beyond}; keep \
        GET /v1/evidence of another node, and look at image, host and volume of the pod",
        suspected.join(", "),
        quorum.w
    );
    finding("True", Reason::MemberSuspected, message)
}

fn degraded(
    plan: &Plan,
    errors: &[Arc<StepError>],
    suspicion: &Finding,
    progressing: &Finding,
) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::DEGRADED, status, reason, message };
    let roll = &plan.roll;
    if let Stage::Refused(refusal) = &plan.stage {
        return finding("True", Reason::Refused(refusal.reason), refusal.message.clone());
    }
    if let Some(sequence) = roll.agreement.divided_at {
        return finding(
            "True",
            Reason::ChainDivided,
            format!("validators report conflicting chain hashes at sequence {sequence}"),
        );
    }
    if !roll.agreement.dissenters.is_empty() {
        let message = format!(
            "{} reports another chain hash than {} others; keep its volume as evidence",
            roll.dissenters().join(", "),
            roll.quorum.w
        );
        return finding("True", Reason::MemberDissents, message);
    }
    if let Some(why) = stalled(plan) {
        return finding("True", Reason::ConsensusStalled, why);
    }
    if plan.time_ahead_ms > TIME_AHEAD_MS {
        let message = format!(
            "chain time is up to {} min ahead of the validators' clocks, so new records are \
             misdated; see docs/runbooks/ChainTimeAhead.md",
            plan.time_ahead_ms.div_ceil(60_000)
        );
        return finding("True", Reason::ChainTimeAhead, message);
    }
    if let Some(lost) = plan.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return finding("True", Reason::Refused(lost.reason), lost.message.clone());
    }
    if let Some(taken) = &plan.taken {
        return finding("True", Reason::Refused(taken.reason), taken.message.clone());
    }
    if let Some(advice) = &plan.deleted_claims {
        return finding("True", Reason::VolumeDeleted, advice.clone());
    }
    if let Some(advice) = &plan.unbound_claim {
        return finding("True", Reason::VolumeUnbound, advice.clone());
    }
    if let Some((_, reason, message)) = changes(plan).filter(|_| plan.membership.blocked) {
        return finding("True", reason, message);
    }
    if plan.rollout_waits.as_ref().is_some_and(|denial| denial.stalls() || denial.blocks()) {
        let (_, reason, message) = rollout(plan);
        return finding("True", reason, message);
    }
    if let Some(why) = &plan.pods_refused {
        return finding("True", Reason::PodsRefused, creation_failure("pods", why));
    }
    let gateway = plan.unready.as_ref().filter(|gateway| gateway.stalls || gateway.is_closed);
    // Without a quorum the gateway has nothing to follow, and is not the cause.
    let decides = plan.stage == Stage::Born && roll.participating() >= roll.quorum.q;
    if let Some(Unready { why, .. }) = gateway.filter(|_| decides) {
        return finding("True", Reason::GatewayNotReady, why.clone());
    }
    let absent = roll.absent();
    if plan.stage == Stage::Born && !absent.is_empty() {
        return finding("True", Reason::MembersAbsent, takes_part(roll, &absent));
    }
    if let Some(low) = storage_low(plan) {
        return finding("True", Reason::StorageLow, low);
    }
    if suspicion.status == "True" {
        return finding("True", suspicion.reason, suspicion.message.clone());
    }
    if !plan.foreign_pods.is_empty() {
        let message = format!(
            "these pods have the nodes' labels but are not nodes of this cluster: {}; delete them, \
             or remove their label {CLUSTER}",
            plan.foreign_pods.join(", ")
        );
        return finding("True", Reason::ForeignPods, message);
    }
    if let Some(fault) = &plan.clock_fault {
        return finding("True", Reason::OperatorClockOff, fault.clone());
    }
    let may_stall = matches!(
        progressing.reason,
        Reason::VolumesTooSmall
            | Reason::Attesting
            | Reason::RestoreFailed
            | Reason::WaitingForRestore
            | Reason::ImageTooOld
            | Reason::Refused(RefusalReason::InvalidSpec)
    );
    if may_stall && progressing.status == "False" {
        return finding("True", progressing.reason, progressing.message.clone());
    }
    if !errors.is_empty() {
        return finding("True", Reason::ReconcileFailed, told(errors));
    }
    let message = match &plan.stage {
        Stage::Born => "all members are participating, and every step succeeded",
        _ => "no step failed; the chain is not bootstrapped yet",
    };
    finding("False", Reason::AsExpected, message.to_string())
}

fn keys(cluster: &Cluster, plan: &Plan, errors: &[Arc<StepError>]) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::KEYS, status, reason, message };
    match &plan.stage {
        Stage::Refused(refusal) if refusal.reason.concerns_keys() => {
            return finding("False", Reason::Refused(refusal.reason), refusal.message.clone());
        }
        Stage::Refused(refusal) => {
            return finding("Unknown", Reason::Refused(refusal.reason), refusal.message.clone());
        }
        Stage::Departing(what) => {
            return finding("Unknown", Reason::WaitingForDeletion, what.clone());
        }
        Stage::Unborn(waits) => {
            return finding(
                "Unknown",
                Reason::NotBorn,
                format!("keys are being generated and attested: {waits}"),
            );
        }
        Stage::Born => {}
    }
    if let Some(lost) = plan.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return finding("False", Reason::Refused(lost.reason), lost.message.clone());
    }
    // The chain only knows the new admin key once the present one has signed the exchange.
    let unreplaced = |error: &&Arc<StepError>| matches!(***error, StepError::FormerAdmin { .. });
    if let Some(error) = errors.iter().find(unreplaced) {
        let reason = Reason::Refused(RefusalReason::AdminKeyWrong);
        return finding("False", reason, error.to_string());
    }
    let is_listed = |name: &str| cluster.external.iter().any(|one| one.name == name);
    let strangers = plan.roll.members.iter().filter(|one| !one.is_ours() && !is_listed(&one.name));
    let strangers: Vec<&str> = strangers.map(|member| member.name.as_str()).collect();
    if cluster.spec.owners().is_none() && !strangers.is_empty() {
        let message = format!(
            "{} is a validator, and neither a pod of this CretoCluster nor in \
            spec.members.external; the operator removes it. Unless you have just removed it there, \
            somebody else signs with the admin key: replace the key (spec.keys.admin.replaces)",
            strangers.join(", ")
        );
        return finding("False", Reason::MemberUnknown, message);
    }
    let foreign: Vec<String> = plan
        .roll
        .members
        .iter()
        .filter(|member| member.state == MemberState::Foreign)
        .map(|member| {
            format!("{} ({})", member.name, member.message.as_deref().unwrap_or_default())
        })
        .collect();
    if !foreign.is_empty() {
        let message = format!(
            "not the validators that the genesis names: {}; if a volume was lost or exchanged, \
            restore the original",
            foreign.join(", ")
        );
        return finding("False", Reason::MemberForeign, message);
    }
    if plan.identity.as_ref().is_some_and(|identity| identity.admins_unproven) {
        let message = "whether the admin key is the chain's is known once a node responds that has \
            reached the chain's newest epoch";
        return finding("Unknown", Reason::NodesUnreachable, message.to_string());
    }
    if let Some(next) = plan.identity.as_ref().and_then(|identity| identity.next_admin) {
        let message = format!(
            "admin key {next} is to replace the chain's present one, which stays valid until the \
            chain has decided the change"
        );
        return finding("Unknown", Reason::AdminKeyChanging, message);
    }
    finding(
        "True",
        Reason::Valid,
        "the admin key is the chain's, and every node that responds proved the key that the chain \
        names"
            .to_string(),
    )
}

pub(super) fn conditions(
    before: &[Condition],
    findings: Vec<Finding>,
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = findings
        .into_iter()
        .map(|finding| Condition {
            type_: finding.kind.to_string(),
            status: finding.status.to_string(),
            reason: finding.reason.as_str().to_string(),
            message: cut(&finding.message, MAX_MESSAGE),
            observed_generation: Some(generation),
            last_transition_time: since(before, finding.kind, finding.status, now),
        })
        .collect();
    // One that no operator keeps up to date any more would stay as it is for ever.
    let known = |old: &&Condition| rule(&old.type_).is_some();
    let kept: Vec<Condition> = before
        .iter()
        .filter(known)
        .filter(|old| conditions.iter().all(|new| new.type_ != old.type_))
        .cloned()
        .collect();
    conditions.extend(kept);
    conditions
}

/// Since when the condition `kind` has had this status: now, if it had another one before.
#[must_use]
pub fn since(before: &[Condition], kind: &str, status: &str, now: Timestamp) -> Time {
    let old = find(before, kind).filter(|old| old.status == status);
    old.map_or(Time(now), |old| old.last_transition_time.clone())
}

/// Whether the condition `kind` is there with this status.
#[must_use]
pub fn has(conditions: &[Condition], kind: &str, status: &str) -> bool {
    find(conditions, kind).is_some_and(|condition| condition.status == status)
}

/// The condition `kind`.
#[must_use]
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// The sentence that people read first: what is wrong, else what goes on, else that all is well.
pub(super) fn sentence(conditions: &[Condition]) -> String {
    let is = |kind: &str, status: &str| {
        find(conditions, kind).filter(|condition| condition.status == status)
    };
    let paused = is(condition::PAUSED, "True");
    let unready = is(condition::READY, "False").or_else(|| is(condition::READY, "Unknown"));
    // A pause hides no lost quorum, and says why nothing is repaired.
    if let (Some(paused), Some(unready)) = (paused, unready) {
        return cut(&format!("{}; {}", paused.message, unready.message), 300);
    }
    let told = paused
        .or(unready)
        .or_else(|| is(condition::KEYS, "False"))
        .or_else(|| is(condition::DEGRADED, "True"))
        .or_else(|| is(condition::PROGRESSING, "True"))
        .or_else(|| is(condition::CONFIG_WARNING, "True"))
        .or_else(|| find(conditions, condition::READY));
    told.map(|condition| cut(&condition.message, 300)).unwrap_or_default()
}
