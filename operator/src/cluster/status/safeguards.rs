//! Adjusts conditions for the safeguards, and records in `status.safeguards` when the backup key is
//! saved.
//!
//! Safeguards are the safe defaults of a cluster, such as encrypted backups. A new ledger refuses
//! writes until a person has saved its generated backup key in a recovery file, outside Kubernetes.
//! An upgrade may keep unsafe settings, which are undecided until the spec states them.

use super::{
    find,
    outcome::Outcome,
    reason::{Finding, Reason, condition},
};
use crate::{cluster::plan::Assessment, spec::Cluster};
use cretoai_crds::{CretoClusterStatus, conditions::KEY_NOT_SAVED, safeguards::BackupEncryption};

/// Returns `ready`, unless the ledger has a quorum and refuses writes for an unsaved key.
///
/// Once the key is saved, that lasts until the gateway's pods have been replaced.
pub(super) fn hold_ready(cluster: &Cluster, assessment: &Assessment, ready: Finding) -> Finding {
    let was_held =
        cluster.condition(condition::READY).is_some_and(|before| before.reason == KEY_NOT_SAVED);
    // After the key is saved, the gateway's template still refuses writes, and then its new pods
    // are not ready yet.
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

/// Returns the finding for BackupHealthy. Backups are of no use while the loss of the namespace
/// would take their key with it, but one that has failed comes first.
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
