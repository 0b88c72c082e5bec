//! Describes how often backup verifications re-read the whole archive, for the condition
//! BackupHealthy.
//!
//! Besides its own backup, each verification re-reads a share of the older objects in the bucket,
//! so that all are read within a period (`rereadWithinDays`). The share is capped
//! (`rereadLimitMb`). An archive outgrows the two defaults at 448 GiB, which is no fault: the limit
//! then stretches the period. Only a period that the user has set can be overdue.
//!
//! A verification is the Job that reads a new backup back from the bucket, and the archive is all
//! that the bucket holds. The defaults are 7 days and 64 GiB, so with daily backups 7 times 64 GiB
//! are read in time.

use crate::{
    resources::backup::jobs::{REREAD_DAYS, REREAD_LIMIT_MB},
    schedule,
};
use cretoai_control::forecast;
use cretoai_crds::{Backup, CretoBackupStatus};
use k8s_openapi::jiff::Timestamp;

/// The number of intervals of a cron schedule that are averaged. 35 runs are whole weeks, both of a
/// daily schedule and of one for working days.
const SAMPLED_RUNS: u32 = 35;
const DAY_SECONDS: u64 = 86_400;
const MIB: i64 = 1 << 20;

/// Returns a message if the user has set a period, and a verification has left `unread` bytes
/// overdue.
pub(crate) fn overdue(spec: &Backup, unread: Option<i64>) -> Option<String> {
    let (Some(unread), Some(_)) = (unread, spec.reread_within_days) else { return None };
    let unread = forecast::size(unread.unsigned_abs());
    Some(format!(
        "{unread} of older objects were not re-read within spec.backup.rereadWithinDays; raise \
         that or rereadLimitMb"
    ))
}

/// Returns a message with the period in which the limit lets all objects be read, if that exceeds
/// the default.
pub(in crate::cluster::status) fn stretched(
    spec: &Backup,
    status: &CretoBackupStatus,
) -> Option<String> {
    // A period that the user has set is not stretched, but reported by `overdue`.
    if spec.reread_within_days.is_some() {
        return None;
    }

    // If the verification left nothing unread, the default period holds.
    let unread = status.reread_overdue_bytes?;
    let limit = i64::from(spec.reread_limit_mb.unwrap_or(REREAD_LIMIT_MB)).max(1) * MIB;
    // The size of a backup leaves out the records that only earlier chains have, from which this
    // one was restored. But the archive has at least what was left unread, plus the `limit` that
    // was read.
    let size = status.size_bytes.unwrap_or_default().max(unread.saturating_add(limit));
    // So many verifications read everything once.
    let runs = size.unsigned_abs().div_ceil(limit.unsigned_abs());

    // This is only the time from which the schedule is sampled, so any default will do.
    let since = status.verified_at.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    let period = match spec.schedule.as_deref().and_then(|text| interval_seconds(text, since)) {
        Some(seconds) => {
            let days = runs.saturating_mul(seconds).div_ceil(DAY_SECONDS);
            format!("{} days", days.max(REREAD_DAYS.unsigned_abs().into()))
        }
        None => format!("{runs} backups"),
    };
    Some(format!(
        "older objects are re-read every {period}, because spec.backup.rereadLimitMb allows {} for \
         each backup",
        forecast::size(limit.unsigned_abs())
    ))
}

/// Returns the average seconds between two runs of a schedule, which is either `@every` with an
/// interval, or a cron expression whose runs after `since` are sampled.
fn interval_seconds(text: &str, since: Timestamp) -> Option<u64> {
    if let Some(interval) = schedule::interval(text) {
        return Some(interval.as_secs().unsigned_abs());
    }
    let first = schedule::next(text, since)?;
    let last = (0..SAMPLED_RUNS).try_fold(first, |time, _| schedule::next(text, time))?;
    Some(last.duration_since(first).as_secs().unsigned_abs() / u64::from(SAMPLED_RUNS))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn period_follows_from_the_size_the_limit_and_the_schedule() {
        let status = CretoBackupStatus {
            size_bytes: Some(6400 << 30),
            reread_overdue_bytes: Some(1 << 30),
            ..CretoBackupStatus::default()
        };
        for (schedule, limit, period) in [
            (Some("0 2 * * *"), None, "100 days"),
            (Some("0 2 * * 1-5"), None, "140 days"),
            (Some("@every 12h"), Some(32_768), "100 days"),
            (None, None, "100 backups"),
        ] {
            let spec = json!({ "destination": {}, "schedule": schedule, "rereadLimitMb": limit });
            let message = stretched(&serde_json::from_value(spec).unwrap(), &status).unwrap();
            assert!(message.contains(&format!("every {period},")), "{message}");
        }
    }
}
