//! The last step of a CretoBackup's reconcile: derives its status from the plan and its outcome.
//!
//! The status has a phase for people, and conditions that say the same to tools that use kstatus.
//!
//! The phases are Pending, Running (a Job uploads the chain from a node), Verifying (a second Job
//! checks the upload), and then Completed or Failed. The two Jobs are one attempt, and a failed
//! attempt is followed by another, which is Running again.
//!
//! A halt is a reason why the backup does not proceed:
//!
//! - `Waiting`: no Job can start.
//! - `Queued`: another backup of the cluster runs first.
//! - `Blocked`: the backup has started, and something holds it up.
//! - `Failed`: it has failed for good.
//!
//! The first two turn into `Failed` here after `MAX_WAIT`, which is six hours.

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
    text::{shorten, span},
};
use cretoai_control::forecast;
use cretoai_crds::{
    BackupSummary, CretoBackup, CretoBackupStatus, Destination, conditions::Rejection,
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};

/// A plan, and what came of applying it.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) plan: Plan,
    /// The source node of an upload that has just started.
    pub(super) started: Option<String>,
    /// How far a running upload is.
    pub(super) progress: Option<String>,
    /// Why the step failed.
    pub(super) failure: Option<Failure>,
}

/// Returns the new status. A backup that has waited for longer than [`MAX_WAIT`] fails here.
pub(super) fn derive(backup: &CretoBackup, outcome: Outcome, now: Timestamp) -> CretoBackupStatus {
    let Outcome { plan, started, progress, failure } = outcome;
    // A rejection is a request that the API server refuses for a lasting reason, such as a quota.
    let rejection = failure.as_ref().map_or(plan.rejection, Failure::rejection);
    let mut status = backup.status.clone().unwrap_or_default();
    status.message = progress;
    status.chain_id = plan.chain_id.or(status.chain_id);
    if let Some(attempts) = plan.attempts {
        record_attempts(&mut status, attempts, [plan.unpruned, plan.reread_overdue], now);
    }

    if started.is_some() {
        status.phase = Some(RUNNING.into());
        status.node = started;
        status.started_at.get_or_insert(Time(now));
        // A new attempt begins. The status must not go on naming the backup of an earlier one,
        // which was not verified.
        status.id = None;
        status.uploaded_at = None;
        status.place = None;
        status.destination = None;
    }

    // The time counts from the creation of the CretoBackup or from the last progress, whichever is
    // later. A failed step counts as waiting, so it too fails the backup once the time is up.
    let since = plan.waiting_since.max(created_at(backup));
    let has_timed_out = since.is_some_and(|since| now.duration_since(since) > MAX_WAIT);
    let halt = failure.map(|failure| Halt::Waiting(failure.message)).or(plan.halt);
    let halt = halt.map(|halt| match halt {
        Halt::Waiting(reason) | Halt::Queued(reason) if has_timed_out => {
            Halt::Failed(format!("waited {} hours: {reason}", MAX_WAIT.as_hours()))
        }
        other => other,
    });

    // Waiting for its turn is normal, so a queued backup does not count as blocked.
    let is_blocked = matches!(halt, Some(Halt::Waiting(_) | Halt::Blocked(_)));
    if is_blocked {
        status.blocked_since.get_or_insert(Time(now));
    } else {
        status.blocked_since = None;
    }
    match halt {
        Some(Halt::Failed(reason)) => {
            status.phase = Some(FAILED.into());
            status.message = Some(reason);
        }
        Some(Halt::Waiting(reason) | Halt::Queued(reason) | Halt::Blocked(reason)) => {
            status.phase.get_or_insert_with(|| PENDING.into());
            status.message = Some(reason);
        }
        None => {}
    }

    // A rejection is reported only while it holds the backup up.
    let rejection = if is_blocked { rejection } else { None };
    set_conditions(&mut status, rejection, backup.metadata.generation, now);
    status
}

/// Records the state of the attempts. `unpruned` and `overdue` are notes for a completed backup.
///
/// `unpruned` says why outdated backups were left in the bucket, and `overdue` warns that older
/// objects there were not read again in time. `created` and `checked` are the results that the
/// upload Job and the verification Job printed.
fn record_attempts(
    status: &mut CretoBackupStatus,
    attempts: Attempts,
    [unpruned, overdue]: [Option<String>; 2],
    now: Timestamp,
) {
    status.failures = progress::failures(&attempts.uploads);
    match attempts.next {
        // An attempt is due, or none is left. `derive` records the start or the failure.
        Next::Upload { .. } | Next::Fail(_) => {}
        // The upload Job is running.
        Next::Uploads { node } => {
            status.phase = Some(RUNNING.into());
            status.node = Some(node);
        }
        // The upload has succeeded, and its verification is about to start or is running.
        Next::Verify { node, created, .. } | Next::Verifies { node, created } => {
            record_upload(status, node, &created, attempts.destination, now)
        }
        Next::Complete { node, created, checked } => {
            record_upload(status, node, &created, attempts.destination, now);
            let unpruned_note = unpruned
                .map(|reason| format!("the backup is verified; outdated ones stay {reason}"));
            status.phase = Some(COMPLETED.into());
            status.verified_at = Some(Time(now));
            status.reread_overdue_bytes = checked.reread_overdue;
            status.missing_records.clone_from(&checked.missing_records);
            // The archive is all that the bucket holds of the ledger. A node remembers the IDs of
            // the archive on which it relies when it deletes old records. A complete archive may
            // take the place of any other.
            status.archive_complete =
                checked.archive.as_ref().map(|archive| archive.replaces_others);
            status.archive_ids =
                checked.archive.into_iter().flat_map(|archive| archive.ids).collect();

            let notes = checked.missing_records.into_iter().chain(created.warnings);
            let notes = notes.chain(checked.pruned.failure().or(unpruned_note));
            let notes = notes.chain(overdue);
            let notes = notes.reduce(|all, next| format!("{all}; {next}"));
            status.message = notes.as_deref().map(shorten);
        }
    }
}

/// Records a finished upload, and moves the backup to the phase Verifying.
fn record_upload(
    status: &mut CretoBackupStatus,
    node: String,
    created: &CreateOutput,
    destination: Destination,
    now: Timestamp,
) {
    // Every later reconcile comes here again, and keeps the time of the first.
    let end = status.uploaded_at.get_or_insert(Time(now)).0;
    let start = status.started_at.as_ref().map_or(end, |time| time.0);

    status.phase = Some(VERIFYING.into());
    status.node = Some(node);
    status.id = Some(created.id.clone());
    status.place = Some(destination.location());
    status.destination = Some(destination);
    status.sequence = Some(created.sequence);
    status.first_sequence = created.first;
    status.key_id.clone_from(&created.key);
    status.expired_sequence = created.expired;
    status.chain_hash = Some(created.chain_hash.clone());
    status.payloads = Some(created.payloads);
    status.size_bytes = Some(created.size);
    status.restore_bytes = created.restore_size;
    status.new_bytes = Some(created.new_data);
    status.summary = Some(BackupSummary {
        size: forecast::size(created.size.unsigned_abs()),
        new_data: forecast::size(created.new_data.unsigned_abs()),
        duration: span(end.duration_since(start).as_secs()),
    });
}

/// Sets the conditions from the phase, and adds `Admitted=False` for a `rejection` by the API
/// server.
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
