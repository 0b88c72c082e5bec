//! Derives the condition ConfigWarning: mistakes and risks in a spec that the API server accepts.
//!
//! A warning does not stop the reconcile. Several concern a restore (`spec.bootstrap`), which
//! starts a new chain from a backup of an old one. The old chain's last records, its tail, may have
//! to be resubmitted afterwards. An invalid schedule is detected here too, but reported in
//! Progressing.
//!
//! The tail exists because a restore continues from a checkpoint that enough validators have
//! signed, and a chain that has lost its quorum may have finalized records after its last one.

use super::{
    find,
    reason::{Finding, Reason, condition},
};
use crate::{
    cluster::{
        apply::ApplyResult,
        plan::{Assessment, WarningKind},
    },
    resources, schedule,
    spec::Cluster,
};
use cretoai_crds::CretoClusterStatus;

/// Returns a message about the first backup or maintenance schedule that is invalid or never fires.
pub(super) fn schedule_fault(cluster: &Cluster) -> Option<String> {
    let backup = cluster.spec.backup.iter().filter(|backup| !backup.suspend);
    let backup =
        backup.filter_map(|backup| Some(("spec.backup.schedule", backup.schedule.as_ref()?)));
    let windows = cluster.spec.maintenance_windows.iter();
    let windows = windows.map(|window| ("spec.maintenanceWindows[].schedule", &window.schedule));
    backup.chain(windows).find_map(|(field, text)| schedule::fault(field, text))
}

/// Separates the reminder of a tail from the restore's own warning in one message. That warning is
/// stored only in the condition, and has to outlast the reminder.
const AFTER_REMINDER: &str = "; the restore also warns: ";

/// Returns a reminder that names the records of the tail, if a node reports that they have yet to
/// be resubmitted.
fn tail_reminder(cluster: &Cluster, assessment: &Assessment) -> Option<String> {
    let tail = assessment.storage.iter().find_map(|storage| storage.pending_tail)?;
    Some(format!(
        "the ledger lacks the events of the old chain's final records {} to {}; write them with \
         `kubectl creto resubmit {} -n {}`",
        tail.first, tail.last, cluster.names.cluster, cluster.names.namespace
    ))
}

/// Returns the warning about what the restore has left out.
///
/// Only the restore's Job reports it, so later reconciles read it back from the previous condition,
/// until `spec.bootstrap` is removed.
fn restore_warning(cluster: &Cluster, assessment: &Assessment) -> Option<(Reason, String)> {
    cluster.spec.bootstrap.as_ref()?;
    let Some(warning) = &assessment.restore_warning else {
        let before = cluster.condition(condition::CONFIG_WARNING)?;
        // These are the reasons that a restore gives. With any other, it had no warning.
        let mut reasons = [
            Reason::RolledBack,
            Reason::ShortRestore,
            Reason::DestinationUnwritable,
            Reason::DestinationUntested,
        ]
        .into_iter();
        // The previous message may begin with a reminder of the tail, which is cut off here.
        let own_message = before.message.rsplit(AFTER_REMINDER).next()?;
        let reason = reasons.find(|reason| reason.as_str() == before.reason)?;
        return Some((reason, own_message.to_owned()));
    };

    // The restore may have lost records, failed a test write to the backup bucket, left the older
    // records in the bucket on request, or made no test write.
    let reason = match warning.kind {
        WarningKind::RolledBack => Reason::RolledBack,
        WarningKind::Unwritable => Reason::DestinationUnwritable,
        WarningKind::Short => Reason::ShortRestore,
        WarningKind::Untested => Reason::DestinationUntested,
    };
    Some((reason, warning.message.clone()))
}

/// Returns warnings about failover settings that do not do what they seem to.
///
/// The fence stops writes once a chain restored from this one exists. A standby waits in a second
/// region for such a restore. An anchor is a hash of the chain in a log that witnesses cosign.
fn failover_warnings(cluster: &Cluster, status: &CretoClusterStatus) -> Vec<(Reason, String)> {
    let mut warnings = Vec::new();
    let Some(backup) = &cluster.spec.backup else { return warnings };

    if cluster.fences() && cluster.encryption_secrets().is_empty() {
        let message = "spec.backup.continuous.fence never closes without a backup key, because any \
                       writer of the bucket could claim a successor; set spec.backup.generateKey";
        warnings.push((Reason::FenceWithoutKey, message.to_owned()));
    }

    // The manifest of a standby keeps the field after its failover.
    if backup.standby.is_some() && status.bootstrapped && status.restored.is_none() {
        let message = "spec.backup.standby has no effect, because this cluster has a chain; remove \
                       it, or switch over and then create the cluster anew";
        warnings.push((Reason::StandbyIgnored, message.to_owned()));
    }

    // `origin` is the name of a log. Without one of its own, the standby would continue the old
    // chain's log, of which its replica of the bucket may lack the end.
    if cluster.is_standby() && backup.anchoring().is_some_and(|log| log.origin.is_none()) {
        let message = "a failover would take over the other region's witnessed log, which ends if \
                       the replica lacks one anchor; set spec.backup.continuous.anchoring.origin";
        warnings.push((Reason::OriginShared, message.to_owned()));
    }
    warnings
}

/// Returns warnings about settings that may open the gateway, which serves clients, to strangers.
fn gateway_warnings(cluster: &Cluster, assessment: &Assessment) -> Vec<(Reason, String)> {
    let mut warnings = Vec::new();
    let before = find(&cluster.status.conditions, condition::CONFIG_WARNING);

    // `gateway_warnings` counts the OIDC entries that admit every customer of a shared issuer.
    // While no gateway reports, it is `None`, and the previous warning is kept.
    let was_shared = before.is_some_and(|before| before.reason == Reason::SharedIssuer.as_str());
    if assessment.gateway_warnings.map_or(was_shared, |count| count > 0) {
        let message = "an [[oidc]] entry in spec.api.tokens admits every customer of a shared \
                       issuer; the gateway's log names it; require a claim that identifies you, or \
                       set allow_any_subject = true";
        warnings.push((Reason::SharedIssuer, message.to_owned()));
    }

    if cluster.spec.api.iter().any(|api| resources::lacks_load_balancer_class(&api.service)) {
        let message = format!(
            "spec.api.service requests an internal AWS load balancer without loadBalancerClass; \
             a new one is internal, but one that Service {} already had may be \
             public; check it, and set loadBalancerClass",
            cluster.names.api()
        );
        warnings.push((Reason::LoadBalancerClassMissing, message));
    }
    warnings
}

/// Returns the condition ConfigWarning. `status` is the new status without its conditions.
///
/// The restore's warning hides all others but the reminder of a tail. Otherwise the message joins
/// all warnings, and the first gives the reason.
pub(super) fn warning(
    cluster: &Cluster,
    assessment: &Assessment,
    applied: &ApplyResult,
    status: &CretoClusterStatus,
) -> Finding {
    let mut warnings = Vec::new();
    let reminder = tail_reminder(cluster, assessment);

    // A verified backup proves that the destination is writable.
    let is_disproved = |reason: &Reason| {
        matches!(reason, Reason::DestinationUntested) && status.last_backup.is_some()
    };
    if let Some((reason, restore_message)) = restore_warning(cluster, assessment)
        && !is_disproved(&reason)
    {
        let prefix = reminder.map(|text| text + AFTER_REMINDER).unwrap_or_default();
        let message = prefix + &restore_message;
        return Finding { kind: condition::CONFIG_WARNING, status: "True", reason, message };
    }

    warnings.extend(reminder.map(|message| (Reason::TailPending, message)));
    // A second operator reconciles this cluster, or the user's manifest does not own the spec's
    // fields, so that removing one from it has no effect.
    warnings.extend(applied.operator_conflict.clone().map(|note| (Reason::OperatorConflict, note)));
    warnings.extend(cluster.ownership_fault.clone().map(|fault| (Reason::SpecNotOwned, fault)));
    warnings.extend(assessment.missing_class.as_ref().map(|class| {
        let message = format!(
            "StorageClass {class:?} does not exist, so no volume is provisioned for a new or \
             replaced validator; create it, or correct spec.storage.storageClassName"
        );
        (Reason::StorageClassMissing, message)
    }));

    warnings.extend(gateway_warnings(cluster, assessment));

    if cluster.spec.bootstrap.is_some()
        && let Some(restored) = &status.restored
    {
        let message = format!(
            "the chain was restored to sequence {} ({}), without any later payload; remove \
             spec.bootstrap, from the manifest too, or it restores that point again if the volumes \
             are lost",
            restored.sequence, restored.time.0
        );
        warnings.push((Reason::BootstrapLeft, message));
    }

    warnings.extend(failover_warnings(cluster, status));
    // Owners are organizations that share a chain. The warning ends once the spec states
    // `spec.api`, if only to disable it. That shows only in `portable_spec`, because `cluster.spec`
    // has no `api` for a disabled gateway either.
    if cluster.spec.owners().is_some() && cluster.portable_spec.api.is_none() {
        let message = "a chain of several owners has no gateway, so every pod of this namespace may \
                       read and write it, in the clear; set spec.api.disabled to true to accept that";
        warnings.push((Reason::OpenAccess, message.to_owned()));
    }

    let kind = condition::CONFIG_WARNING;
    let Some(reason) = warnings.first().map(|(reason, _)| *reason) else {
        let message = "no warnings".to_owned();
        return Finding { kind, status: "False", reason: Reason::AsExpected, message };
    };
    let messages: Vec<String> = warnings.into_iter().map(|(_, message)| message).collect();
    Finding { kind, status: "True", reason, message: messages.join("; ") }
}
