//! Derives the condition BackupHealthy and `status.lastBackup` from a cluster's CretoBackups,
//! without any I/O, when a reconcile checks the backups.
//!
//! A backup is verified once it has been read back from its destination, a bucket, and checked.
//!
//! Invariant: health counts from the newest verified backup of the present chain in the present
//! destination, whatever kept a later one from being created. Before the first one is due, it is
//! Unknown.
//!
//! A CronJob creates a CretoBackup on schedule, which goes from Pending through Running and
//! Verifying to Completed, or ends as Failed. A backup cannot be verified at the moment for which
//! it is scheduled, so it is late only after a grace period, whose length depends on why it is
//! missing. The end of that period is the deadline.

use super::rereads;
use crate::cluster::backups::{
    FAILED, RUNNING, VERIFYING, created_at, is_foreign, is_unfinished, newest_verified, phase,
};
use cretoai_crds::{Backup, CretoBackup, LastBackup, conditions::Rejection};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// How long after its scheduled time a backup may be missing for no known cause. It covers the hour
/// that a change to winter time adds.
const GRACE: SignedDuration = SignedDuration::from_mins(90);
/// How long a backup may be missing for a known cause. It lets a transient cause clear.
const GRACE_WITH_CAUSE: SignedDuration = SignedDuration::from_mins(5);
/// How long a backup may be missing while it is making progress.
const GRACE_IN_PROGRESS: SignedDuration = SignedDuration::from_hours(6);

/// The first scheduled backup after the newest verified one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextBackup {
    /// When the backup is scheduled.
    pub at: Timestamp,
    /// What keeps the schedule from creating a CretoBackup, if that is known.
    pub cause: Option<String>,
}

/// The health of a cluster's backups.
#[derive(Clone, Debug, PartialEq)]
pub struct Health {
    /// The newest verified backup.
    pub last: Option<LastBackup>,
    /// The status, reason and message of the condition, or `None` for a cluster without backups.
    pub finding: Option<(&'static str, &'static str, String)>,
    /// The time after which the next backup is late, if there is a schedule.
    pub deadline: Option<Timestamp>,
}

impl Health {
    /// Returns true if the condition is False.
    #[must_use]
    pub fn is_unhealthy(&self) -> bool {
        self.finding.as_ref().is_some_and(|(status, ..)| *status == "False")
    }

    /// Marks this health as failed, because something that backups need is unavailable, such as a
    /// schedule that the API server rejects. `problems` has a message for each such thing.
    #[must_use]
    pub fn without(self, problems: &[String]) -> Self {
        let message = format!("cannot reconcile the backup resources: {}", problems.join("; "));
        Self { finding: Some(("False", "ReconcileFailed", message)), ..self }
    }

    /// Returns this health after a failure to read the backups. It stays valid until its deadline,
    /// and becomes a failure after that, because nothing shows that the next backup was made.
    #[must_use]
    pub fn unobserved(self, error: &str, now: Timestamp) -> Self {
        if self.deadline.is_some_and(|deadline| now > deadline) {
            return self.without(&[error.to_owned()]);
        }
        self
    }
}

/// Returns the time after which the backup that is `due` is late, and why it is not verified yet.
///
/// `unfinished` is the oldest CretoBackup that has neither completed nor failed.
fn lateness(due: &NextBackup, unfinished: Option<&CretoBackup>) -> (Timestamp, String) {
    let status = unfinished.and_then(|backup| backup.status.as_ref());
    let name = unfinished.and_then(|backup| backup.metadata.name.as_deref());
    let message = status.and_then(|status| status.message.as_deref());
    let blocked = status.and_then(|status| status.blocked_since.as_ref());
    let phase = unfinished.map(phase).unwrap_or_default();

    // `name` is set if a backup is unfinished. The cases are: it is blocked, it is at work, the
    // schedule cannot create one for a known cause, it has not started, and there is none.
    let (from, grace, cause) = match (name, blocked, &due.cause) {
        (Some(name), Some(since), _) => {
            let cause = format!("backup {name} is blocked: {}", message.unwrap_or_default());
            (due.at.max(since.0), GRACE_WITH_CAUSE, cause)
        }
        (Some(name), ..) if phase == RUNNING || phase == VERIFYING => {
            (due.at, GRACE_IN_PROGRESS, format!("backup {name} is still {phase}"))
        }
        (.., Some(cause)) => (due.at, GRACE_WITH_CAUSE, cause.clone()),
        (Some(name), ..) => (due.at, GRACE, format!("backup {name} has not started")),
        (None, ..) => {
            let cause = "no CretoBackup exists for it; check the Events of the CronJob, and that \
                kube-controller-manager runs";
            (due.at, GRACE, cause.to_owned())
        }
    };

    // A cause that keeps clearing and returning does not extend the longest grace.
    let after = |time: Timestamp, grace| time.checked_add(grace).unwrap_or(Timestamp::MAX);
    (after(from, grace).min(after(due.at, GRACE_IN_PROGRESS)), cause)
}

/// Returns why the API server rejects an object of this backup, while the backup waits for it.
pub(in crate::cluster::status) fn rejection(backup: &CretoBackup) -> Option<Rejection> {
    let Rejection { reason, message } = Rejection::reported(&backup.status.as_ref()?.conditions)?;
    let message = format!("backup {}: {message}", backup.metadata.name.as_ref()?);
    is_unfinished(backup).then_some(Rejection { reason, message })
}

/// Returns the health of the `backups` of a cluster with the chain `chain_id`. `due` is the next
/// scheduled backup, if there is one. Without a `spec`, the cluster has no backups to rate.
#[must_use]
pub fn evaluate(
    spec: Option<&Backup>,
    chain_id: Option<&str>,
    backups: &[CretoBackup],
    due: Option<&NextBackup>,
    now: Timestamp,
) -> Health {
    let last = newest_verified(spec, chain_id, backups);
    let Some(spec) = spec else { return Health { last, finding: None, deadline: None } };
    // Backups of an earlier chain with the same name are foreign, and do not count.
    let ours = || backups.iter().filter(|backup| !is_foreign(backup, chain_id));

    // A failure counts only until a later backup is verified.
    let failed =
        ours().filter(|backup| phase(backup) == FAILED).max_by_key(|backup| created_at(backup));
    let failed =
        failed.filter(|failed| created_at(failed) > last.as_ref().map(|backup| backup.time.0));

    let unfinished = ours().filter(|backup| is_unfinished(backup));
    let unfinished = unfinished.min_by_key(|backup| created_at(backup));
    let lateness = due.map(|due| (due.at, lateness(due, unfinished)));
    let deadline = lateness.as_ref().map(|(_, (deadline, _))| *deadline);

    let last_verified_note = last.as_ref().map_or_else(
        || format!("{} has no verified backup", spec.destination.location()),
        |backup| format!("the newest verified backup is {} from {}", backup.name, backup.time.0),
    );

    // The newest verification also reports on older objects in the bucket. Each verification reads
    // a share of them again, to notice damage. It says whether that re-read is overdue, and whether
    // records are missing.
    let last_name = last.as_ref().map(|last| &last.name);
    let newest = ours().find(|backup| backup.metadata.name.as_ref() == last_name);
    let newest = newest.and_then(|backup| backup.status.as_ref());
    let overdue = newest.and_then(|status| rereads::overdue(spec, status.reread_overdue_bytes));
    let missing = newest.and_then(|status| status.missing_records.as_ref());

    // The first problem that applies is reported.
    let finding = if let Some(failed) = failed {
        let name = failed.metadata.name.as_deref().unwrap_or_default();
        let status = failed.status.as_ref();
        let cause =
            status.and_then(|status| status.message.as_deref()).unwrap_or("no reason given");
        ("False", "BackupFailed", format!("backup {name} failed: {cause}; {last_verified_note}"))
    } else if let Some((at, (_, cause))) = lateness.filter(|(_, (deadline, _))| now > *deadline) {
        // The cause comes first: the status column truncates.
        (
            "False",
            "BackupLate",
            format!("{cause}; a backup was due by {at}, and {last_verified_note}"),
        )
    } else if let Some(cause) = missing {
        ("False", "RecordsMissing", format!("{cause}; {last_verified_note}"))
    } else if let Some(cause) = overdue {
        ("False", "RereadOverdue", format!("{cause}; {last_verified_note}"))
    } else if let Some(LastBackup { name, sequence, .. }) = &last {
        // The message notes if the archive has grown so large that re-reads take longer than usual.
        let period = newest.and_then(|status| rereads::stretched(spec, status));
        let period = period.map(|period| format!("; {period}")).unwrap_or_default();
        let message = format!("backup {name} is verified up to sequence {sequence}{period}");
        ("True", "BackupVerified", message)
    } else if let Some(LastBackup { name, .. }) = newest_verified(None, chain_id, backups) {
        // Without a spec, `newest_verified` accepts a backup in any destination.
        let cause = format!(
            "{last_verified_note}, and {name} is in an earlier destination; create a backup"
        );
        ("False", "DestinationChanged", cause)
    } else if spec.schedule.is_none() || spec.suspend {
        let message = "no backup exists and no schedule is active; create a CretoBackup, or set \
            spec.backup.suspend to false";
        ("Unknown", "NoSchedule", message.to_owned())
    } else {
        ("Unknown", "NotDueYet", "the first backup is not due yet, or is in progress".to_owned())
    };
    Health { last, finding: Some(finding), deadline }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_crds::{CretoBackupSpec, CretoBackupStatus};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

    const CHAIN: Option<&str> = Some("c1");

    fn spec(schedule: Option<&str>) -> Backup {
        let destination = serde_json::json!({ "s3": { "bucket": "chain" } });
        let spec = serde_json::json!({ "schedule": schedule, "destination": destination });
        serde_json::from_value(spec).unwrap()
    }

    fn due(hour: i64) -> NextBackup {
        NextBackup { at: at(hour), cause: None }
    }

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3600).unwrap()
    }

    fn backup(hour: i64, phase: &str) -> CretoBackup {
        let verified = phase == "Completed";
        CretoBackup {
            metadata: ObjectMeta {
                name: Some(format!("b{hour}")),
                creation_timestamp: Some(Time(at(hour))),
                ..ObjectMeta::default()
            },
            spec: CretoBackupSpec { cluster: "prod".into() },
            status: Some(CretoBackupStatus {
                phase: Some(phase.into()),
                id: Some(format!("id{hour}")),
                chain_id: CHAIN.map(Into::into),
                sequence: Some(hour),
                verified_at: verified.then(|| Time(at(hour + 1))),
                message: Some("the bucket is full".into()),
                ..CretoBackupStatus::default()
            }),
        }
    }

    fn reason(health: &Health) -> (&'static str, &'static str) {
        health.finding.as_ref().map(|(status, reason, _)| (*status, *reason)).unwrap()
    }

    #[test]
    fn refusal_counts_only_while_its_backup_is_unfinished() {
        for (phase, counts) in [("Pending", true), ("Running", true), ("Failed", false)] {
            let mut backup = backup(2, phase);
            assert_eq!(rejection(&backup), None);
            let admitted = serde_json::json!([{
                "type": "Admitted", "status": "False", "reason": "QuotaExceeded", "message": "",
                "lastTransitionTime": Time(at(2)),
            }]);
            backup.status.as_mut().unwrap().conditions = serde_json::from_value(admitted).unwrap();
            assert_eq!(rejection(&backup).is_some(), counts, "{phase}");
        }
    }

    #[test]
    fn only_a_verified_backup_is_healthy() {
        let nightly = spec(Some("0 2 * * *"));
        let evaluate = |backups: &[CretoBackup], hour: Option<i64>, now: i64| {
            super::evaluate(Some(&nightly), CHAIN, backups, hour.map(due).as_ref(), at(now))
        };
        assert_eq!(reason(&evaluate(&[], None, 1)), ("Unknown", "NotDueYet"));
        assert_eq!(
            reason(&evaluate(&[backup(2, "Running")], Some(2), 3)),
            ("Unknown", "NotDueYet")
        );

        let good = evaluate(&[backup(2, "Completed")], Some(26), 25);
        assert_eq!(reason(&good), ("True", "BackupVerified"));
        assert_eq!(good.last.unwrap().name, "b2");
        // In the bucket, and never verified.
        assert_eq!(
            reason(&evaluate(&[backup(2, "Verifying")], Some(2), 9)),
            ("False", "BackupLate")
        );
    }

    #[test]
    fn a_night_without_a_backup_is_told_and_the_last_good_one_is_named() {
        let nightly = spec(Some("0 2 * * *"));
        let old = backup(2, "Completed");
        let late =
            evaluate(Some(&nightly), CHAIN, std::slice::from_ref(&old), Some(&due(26)), at(33));
        assert_eq!(reason(&late), ("False", "BackupLate"));
        assert!(late.is_unhealthy() && late.finding.unwrap().2.contains("b2"));

        let failed = evaluate(
            Some(&nightly),
            CHAIN,
            &[backup(26, "Failed"), old.clone()],
            Some(&due(26)),
            at(27),
        );
        assert_eq!(reason(&failed), ("False", "BackupFailed"));
        assert!(failed.finding.unwrap().2.contains("the bucket is full"));

        // A later one makes up for it.
        let recovered = [backup(26, "Failed"), old, backup(27, "Completed")];
        assert_eq!(
            reason(&evaluate(Some(&nightly), CHAIN, &recovered, Some(&due(50)), at(33))),
            ("True", "BackupVerified")
        );
    }

    #[test]
    fn backup_in_an_earlier_destination_does_not_count() {
        let mut old = [backup(2, "Completed")];
        for (location, expected) in [
            ("s3://chain", ("True", "BackupVerified")),
            ("s3://old", ("False", "DestinationChanged")),
        ] {
            old[0].status.as_mut().unwrap().place = Some(location.into());
            let health = evaluate(Some(&spec(None)), CHAIN, &old, None, at(3));
            assert_eq!((reason(&health), health.last.is_some()), (expected, expected.0 == "True"));
        }
    }

    #[test]
    fn health_that_cannot_be_refreshed_expires_at_its_deadline() {
        let backups = [backup(2, "Completed")];
        let good = evaluate(Some(&spec(Some("0 2 * * *"))), CHAIN, &backups, Some(&due(26)), at(3));
        assert!(!good.clone().unobserved("timeout", at(27)).is_unhealthy());
        assert!(good.unobserved("timeout", at(28)).is_unhealthy());
    }

    #[test]
    fn verified_backup_after_a_hole_is_unhealthy_until_a_later_one_finds_none() {
        let mut backups = vec![backup(2, "Completed")];
        backups[0].status.as_mut().unwrap().missing_records = Some("records 3 to 5".into());
        let health = evaluate(Some(&spec(None)), CHAIN, &backups, None, at(4));
        assert_eq!(reason(&health), ("False", "RecordsMissing"));

        backups.push(backup(5, "Completed"));
        assert!(!evaluate(Some(&spec(None)), CHAIN, &backups, None, at(7)).is_unhealthy());
    }

    #[test]
    fn reread_limit_that_prevents_the_users_period_is_unhealthy_until_a_backup_catches_up() {
        let mut backups = vec![backup(2, "Completed")];
        backups[0].status.as_mut().unwrap().reread_overdue_bytes = Some(3 << 30);
        assert!(!evaluate(Some(&spec(None)), CHAIN, &backups, None, at(4)).is_unhealthy());

        let weekly = Backup { reread_within_days: Some(7), ..spec(None) };
        let health = evaluate(Some(&weekly), CHAIN, &backups, None, at(4));
        assert_eq!(reason(&health), ("False", "RereadOverdue"));
        assert!(health.finding.unwrap().2.contains("3.0 GiB"));

        backups.push(backup(3, "Completed"));
        assert!(!evaluate(Some(&weekly), CHAIN, &backups, None, at(4)).is_unhealthy());
    }

    #[test]
    fn without_a_schedule_nothing_is_late() {
        assert_eq!(evaluate(None, CHAIN, &[], None, at(1)).finding, None);
        let by_hand = evaluate(Some(&spec(None)), CHAIN, &[], None, at(1));
        assert_eq!(reason(&by_hand), ("Unknown", "NoSchedule"));
        assert!(!by_hand.is_unhealthy());
    }

    #[test]
    fn backups_of_a_deleted_chain_are_none_of_the_next_one() {
        let by_hand = spec(None);
        let old = [backup(2, "Completed"), backup(3, "Failed")];
        // The next chain of the same name, before its bootstrap and after it.
        for chain in [None, Some("c2")] {
            let health = evaluate(Some(&by_hand), chain, &old, None, at(4));
            assert_eq!((reason(&health), health.last), (("Unknown", "NoSchedule"), None));
        }

        // The same chain was adopted by a cluster of the same name.
        assert!(evaluate(Some(&by_hand), CHAIN, &old, None, at(4)).last.is_some());
    }
}
