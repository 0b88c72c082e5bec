//! Adjusts conditions for the safeguards, and records in `status.safeguards` when the backup key is
//! saved.
//!
//! Safeguards are the safe defaults of a cluster, such as encrypted backups. A new ledger refuses
//! writes until a person has saved its generated backup key in a recovery file, outside Kubernetes.
//! An upgrade may keep unsafe settings, which are undecided until the spec states them.
//!
//! A generated key passes these steps:
//!
//! 1. It is pending: no backup uses it, and a new ledger's gateway (the pods that serve clients)
//!    refuses writes. Ready is False with the reason KeyNotSaved.
//! 2. A person saves a recovery file, which the condition RecoveryFileCurrent then shows.
//! 3. `note_key` records in the status that backups are encrypted. From the next reconcile on, the
//!    key is in use, and the gateway's pods are replaced by ones that accept writes.

use super::{
    find,
    outcome::Outcome,
    reason::{Finding, Reason, condition},
};
use crate::{cluster::plan::Assessment, spec::Cluster};
use cretoai_crds::{CretoClusterStatus, conditions::KEY_NOT_SAVED, safeguards::BackupEncryption};

/// Returns `ready`, the finding for the condition Ready, unless the ledger could accept writes and
/// refuses them for an unsaved key.
///
/// Once the key is saved, Ready stays False until the gateway's pods have been replaced.
pub(super) fn hold_ready(cluster: &Cluster, assessment: &Assessment, ready: Finding) -> Finding {
    let was_held =
        cluster.condition(condition::READY).is_some_and(|before| before.reason == KEY_NOT_SAVED);
    // After the key is saved, the gateway's template still refuses writes at first. Then it is
    // updated, and its new pods are not ready yet, which `unready` says.
    let is_releasing =
        assessment.gateway_holds_writes || (was_held && assessment.unready.is_some());
    let message = if cluster.holds_writes() {
        let command = cluster.save_command();
        format!("run `{command}`: writes are refused until the backup key is saved")
    } else if is_releasing {
        "the backup key is saved, and the gateway restarts to accept writes".to_owned()
    } else {
        return ready;
    };

    // Any other cause of unreadiness comes first, except a gateway that is still starting: the
    // command that saves the key needs no gateway, so a person can run it meanwhile.
    let is_starting = ready.reason == Reason::GatewayNotReady && cluster.holds_writes();
    if ready.status != "True" && !is_starting {
        return ready;
    }
    Finding { status: "False", reason: Reason::KeyNotSaved, message, ..ready }
}

/// Returns `degraded`, unless that is False and an upgrade has left settings to decide.
pub(super) fn report_undecided(cluster: &Cluster, degraded: Finding) -> Finding {
    let undecided = &cluster.safeguards.undecided;
    if degraded.status == "True" || undecided.is_empty() {
        return degraded;
    }

    let advice = Vec::from_iter(undecided.iter().map(|setting| setting.advice()));
    let message = format!("the upgrade has kept unsafe settings; {}", advice.join("; "));
    Finding { status: "True", reason: Reason::Undecided, message, ..degraded }
}

/// Records which backup key is in use, and enables encryption with a pending key once it is saved.
/// A generated key is pending, and not used, while no recovery file has it.
pub(super) fn note_key(cluster: &Cluster, outcome: &Outcome<'_>, status: &mut CretoClusterStatus) {
    let recovery_file = find(&status.conditions, condition::RECOVERY_FILE);
    // An outdated recovery file may still have the key. Only a result for this generation of the
    // spec counts, and Unknown means that the check has failed.
    let is_saved = recovery_file.is_some_and(|found| {
        found.observed_generation == Some(cluster.generation)
            && found.status != "Unknown"
            && found.reason != KEY_NOT_SAVED
    });
    // The status has safeguards only once the chain exists.
    let Some(safeguards) = &mut status.safeguards else {
        return;
    };

    if cluster.key_is_pending && is_saved {
        safeguards.backups = Some(BackupEncryption::Encrypted);
    }
    if safeguards.backups != Some(BackupEncryption::Encrypted) {
        safeguards.backup_key_id = None;
    } else if let Some(id) = &outcome.assessment.key_in_use {
        safeguards.backup_key_id = Some(id.clone());
    }
}

/// Returns `backups`, the finding for BackupHealthy, but makes it False while the key is unsaved.
/// Backups are of no use while the loss of the namespace would take their key with it. A finding
/// that is already False keeps its reason.
pub(super) fn with_unsaved_key(
    backups: Option<crate::cluster::Finding>,
    status: &CretoClusterStatus,
) -> Option<crate::cluster::Finding> {
    let has_failed = backups.as_ref().is_some_and(|(value, ..)| *value == "False");
    let unsaved = find(&status.conditions, condition::RECOVERY_FILE)
        .filter(|found| found.status == "False" && found.reason == KEY_NOT_SAVED);
    match unsaved {
        Some(unsaved) if status.bootstrapped && !has_failed => {
            Some(("False", KEY_NOT_SAVED, unsaved.message.clone()))
        }
        _ => backups,
    }
}
