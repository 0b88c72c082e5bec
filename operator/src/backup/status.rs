//! `CretoBackup.status`: a phase for people, and conditions that say the same for kstatus.

use super::{
    plan::{Attempts, Halt, MAX_WAIT, Plan},
    progress::{self, CreateOutput, Next},
};
use crate::{
    cluster::{
        backups::{COMPLETED, FAILED, PENDING, RUNNING, VERIFYING, created_at},
        status::{condition, condition_status, since},
    },
    failure::Failure,
    text::{bytes, shorten, span},
};
use cretoai_crds::{
    BackupSummary, CretoBackup, CretoBackupStatus, Destination, conditions::Rejection,
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};

/// A plan after its step.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) plan: Plan,
    /// The source node of an upload that has just started.
    pub(super) started: Option<String>,
    /// How far a running upload is.
    pub(super) progress: Option<String>,
    /// Why the step was not taken.
    pub(super) failure: Option<Failure>,
}

pub(super) fn derive(backup: &CretoBackup, outcome: Outcome, now: Timestamp) -> CretoBackupStatus {
    let Outcome { plan, started, progress, failure } = outcome;
    let rejection = failure.as_ref().map_or(plan.rejection, Failure::rejection);
    let mut status = backup.status.clone().unwrap_or_default();
    (status.message, status.chain_id) = (progress, plan.chain_id.or(status.chain_id));
    if let Some(attempts) = plan.attempts {
        record(&mut status, attempts, [plan.unpruned, plan.reread_overdue], now);
    }
    if started.is_some() {
        (status.phase, status.node) = (Some(RUNNING.into()), started);
        status.started_at.get_or_insert(Time(now));
        // The backup of an earlier attempt was not verified.
        (status.id, status.uploaded_at, status.place, status.destination) =
            (None, None, None, None);
    }
    let since = plan.waiting_since.max(created_at(backup));
    let has_timed_out = since.is_some_and(|since| now.duration_since(since) > MAX_WAIT);
    let halt = failure.map(|failure| Halt::Waiting(failure.message)).or(plan.halt);
    let halt = halt.map(|halt| match halt {
        Halt::Waiting(why) | Halt::Queued(why) if has_timed_out => {
            Halt::Failed(format!("waited {} hours: {why}", MAX_WAIT.as_hours()))
        }
        other => other,
    });
    let is_blocked = matches!(halt, Some(Halt::Waiting(_) | Halt::Blocked(_)));
    status.blocked_since = status.blocked_since.or(Some(Time(now))).filter(|_| is_blocked);
    match halt {
        Some(Halt::Failed(why)) => {
            (status.phase, status.message) = (Some(FAILED.into()), Some(why))
        }
        Some(Halt::Waiting(why) | Halt::Queued(why) | Halt::Blocked(why)) => {
            status.phase.get_or_insert_with(|| PENDING.into());
            status.message = Some(why);
        }
        None => {}
    }
    set_conditions(&mut status, rejection.filter(|_| is_blocked), backup.metadata.generation, now);
    status
}

fn record(
    status: &mut CretoBackupStatus,
    attempts: Attempts,
    [unpruned, overdue]: [Option<String>; 2],
    now: Timestamp,
) {
    status.failures = progress::failures(&attempts.uploads);
    match attempts.next {
        Next::Upload { .. } | Next::Fail(_) => {}
        Next::Uploads { node } => (status.phase, status.node) = (Some(RUNNING.into()), Some(node)),
        Next::Verify { node, created, .. } | Next::Verifies { node, created } => {
            uploaded(status, node, &created, attempts.destination, now)
        }
        Next::Complete { node, created, checked } => {
            uploaded(status, node, &created, attempts.destination, now);
            let kept =
                unpruned.map(|why| format!("the backup is verified; outdated ones stay {why}"));
            status.phase = Some(COMPLETED.into());
            status.verified_at = Some(Time(now));
            status.reread_overdue_bytes = checked.reread_overdue;
            status.missing_records.clone_from(&checked.missing_records);
            status.archive_complete =
                checked.archive.as_ref().map(|archive| archive.replaces_others);
            status.archive_ids =
                checked.archive.into_iter().flat_map(|archive| archive.ids).collect();
            let notes = checked.missing_records.into_iter().chain(created.warnings);
            let notes = notes.chain(checked.pruned.failure().or(kept));
            let notes = notes.chain(overdue);
            let notes = notes.reduce(|all, next| format!("{all}; {next}"));
            status.message = notes.as_deref().map(shorten);
        }
    }
}

fn uploaded(
    status: &mut CretoBackupStatus,
    node: String,
    created: &CreateOutput,
    to: Destination,
    now: Timestamp,
) {
    let end = status.uploaded_at.get_or_insert(Time(now)).0;
    let start = status.started_at.as_ref().map_or(end, |time| time.0);
    status.phase = Some(VERIFYING.into());
    status.node = Some(node);
    status.id = Some(created.id.clone());
    (status.place, status.destination) = (Some(to.location()), Some(to));
    status.sequence = Some(created.sequence);
    (status.first_sequence, status.key_id) = (created.first, created.key.clone());
    status.expired_sequence = created.expired;
    status.chain_hash = Some(created.chain_hash.clone());
    status.payloads = Some(created.payloads);
    status.size_bytes = Some(created.size);
    status.restore_bytes = created.restore_size;
    status.new_bytes = Some(created.new_data);
    status.summary = Some(BackupSummary {
        size: bytes(created.size),
        new_data: bytes(created.new_data),
        duration: span(end.duration_since(start).as_secs()),
    });
}

fn set_conditions(
    status: &mut CretoBackupStatus,
    rejection: Option<Rejection>,
    generation: Option<i64>,
    now: Timestamp,
) {
    let phase = status.phase.as_deref().unwrap_or(PENDING);
    let message = status.message.as_deref().unwrap_or(match phase {
        COMPLETED => "the backup is verified",
        VERIFYING => "the backup is being verified",
        _ => "the backup is being made",
    });
    let conditions = [
        (condition::READY, phase == COMPLETED),
        (condition::RECONCILING, phase != COMPLETED && phase != FAILED),
        (condition::STALLED, phase == FAILED),
    ]
    .map(|(kind, holds)| Condition {
        type_: kind.into(),
        status: condition_status(holds).into(),
        reason: phase.into(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: since(&status.conditions, kind, condition_status(holds), now),
    });
    let admitted = rejection.map(|rejection| Condition {
        type_: condition::ADMITTED.into(),
        status: "False".into(),
        reason: rejection.reason.as_str().into(),
        message: rejection.message,
        observed_generation: generation,
        last_transition_time: since(&status.conditions, condition::ADMITTED, "False", now),
    });
    status.conditions = conditions.into_iter().chain(admitted).collect();
    status.observed_generation = generation;
}
