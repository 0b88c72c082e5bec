//! Derives `status.storage` and the conditions about the validators' volumes from their reports.
//!
//! `status.storage` is the forecast for the volume that fills first. The conditions say whether
//! volumes fill soon, whether search lacks space, and whether validators still backfill, that is,
//! copy older records from their peers.
//!
//! Validators are the nodes that store the ledger and vote on it. Its records are numbered by their
//! sequence, from 1 on.

use crate::{cluster::plan::WARNING_DAYS, spec::Cluster};
use cretoai_control::report::StorageStatus as Reported;
use cretoai_crds::{MemberStatus, StorageStatus};

/// Returns `status.storage` for the validators' reports, or `None` if they have no figures.
///
/// A figure stays as in `previous` until it is a tenth off, so that new measurements do not cause
/// writes.
pub(super) fn summarise(
    reports: &[Reported],
    previous: Option<&StorageStatus>,
) -> Option<StorageStatus> {
    // The volume that is full first is described. If none will be full, the fastest growing one is.
    let filling = reports.iter().filter(|report| report.days_until_full.is_some());
    let first = filling.min_by_key(|report| report.days_until_full);
    let first =
        first.or_else(|| reports.iter().max_by_key(|report| report.growth_bytes_per_day))?;

    let previous = previous.cloned().unwrap_or_default();
    // A node may be converting its stored records into segment files. The slowest one is shown.
    let conversions = reports.iter().filter_map(|report| report.conversion);
    let status = StorageStatus {
        growth_bytes_per_day: damped(first.growth_bytes_per_day, previous.growth_bytes_per_day),
        days_until_full: damped(first.days_until_full, previous.days_until_full),
        conversion_percent: conversions.map(|conversion| conversion.percent().into()).min(),
    };
    (status != StorageStatus::default()).then_some(status)
}

/// The status, reason and message of a condition.
type Finding = (&'static str, &'static str, String);

/// Returns the condition SearchAvailable. It is present only while it is False.
pub(super) fn search(reports: &[Reported]) -> Option<Finding> {
    let paused = reports.iter().filter(|report| report.search_paused).count();
    let message = format!(
        "{paused} of {} nodes lack the free space to build their search index; raise \
         spec.storage.size, or lower spec.storage.records",
        reports.len()
    );
    (paused > 0).then_some(("False", "NoSpaceForIndex", message))
}

/// Returns the condition HistoryComplete, whether every validator has the older records that it
/// should have. It is absent until a validator has reported.
pub(super) fn history(members: &[MemberStatus]) -> Option<Finding> {
    let has_report = members.iter().any(|member| member.sequence.is_some());
    if !has_report {
        return None;
    }

    let progress =
        |member: &MemberStatus| Some(format!("{} ({}%)", member.name, member.backfill_percent?));
    let copying: Vec<String> = members.iter().filter_map(progress).collect();

    // A node that is still joining may be empty, and has yet to report whether it will copy. It has
    // no chain yet (Waiting), follows it without a vote (Learner), or has another key than the
    // chain expects (Foreign).
    let is_joining =
        |member: &&MemberStatus| ["Waiting", "Learner", "Foreign"].contains(&&*member.role);

    Some(if !copying.is_empty() {
        ("False", "Backfilling", format!("copying older records: {}", copying.join(", ")))
    } else if let Some(member) = members.iter().find(is_joining) {
        ("Unknown", "Joining", format!("{} has not joined yet", member.name))
    } else if let Some(missing) = missing_records(members) {
        ("False", "RecordsMissing", missing)
    } else {
        ("True", "AsExpected", "no validator is copying older records".to_owned())
    })
}

/// Names the validators whose backfill gave up on records that they should have. Such a node
/// reports its history as truncated.
///
/// They should reach back as far as any validator that has not given up, or to sequence 1 if all
/// have. Older records are absent on purpose: they were pruned, or left out by a restore.
fn missing_records(members: &[MemberStatus]) -> Option<String> {
    let is_truncated = |member: &&MemberStatus| member.history_truncated == Some(true);
    let expected_first = members
        .iter()
        .filter(|member| !is_truncated(member))
        .filter_map(|member| member.first_sequence)
        .min()
        .unwrap_or(1);

    let describe = |member: &MemberStatus| {
        let first = member.first_sequence.filter(|first| *first > expected_first)?;
        Some(format!("{} (before {first})", member.name))
    };
    let missing: Vec<String> = members.iter().filter(is_truncated).filter_map(describe).collect();
    (!missing.is_empty())
        .then(|| format!("no peer supplied older records to {}", missing.join(", ")))
}

/// Returns the condition VolumesFilling, once a node has a forecast.
pub(super) fn filling(cluster: &Cluster, reports: &[Reported]) -> Option<Finding> {
    let has_forecast = reports.iter().any(|report| report.growth_bytes_per_day.is_some());
    if !has_forecast {
        return None;
    }

    let days = reports.iter().filter_map(|report| report.days_until_full).min();
    let Some(days) = days.filter(|days| *days <= WARNING_DAYS) else {
        return Some((
            "False",
            "AsExpected",
            format!("no volume fills within {WARNING_DAYS} days"),
        ));
    };

    let fix = match &cluster.spec.storage.auto_expand {
        Some(auto) => format!(
            "volumes grow up to spec.storage.autoExpand.maxSize, {}, if their StorageClass \
             allows it",
            auto.max_size
        ),
        None => "raise spec.storage.size, or set spec.storage.autoExpand or records".to_owned(),
    };
    Some(("True", "VolumeFullSoon", format!("a volume is full in {days} days; {fix}")))
}

/// Returns `old` if it is within a tenth of `new`, and `new` otherwise.
fn damped(new: Option<u64>, old: Option<i64>) -> Option<i64> {
    let new = i64::try_from(new?).unwrap_or(i64::MAX);
    Some(old.filter(|old| old.abs_diff(new) <= new.unsigned_abs() / 10).unwrap_or(new))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_control::report::Conversion;

    fn report(growth: Option<u64>, days: Option<u64>) -> Reported {
        Reported { growth_bytes_per_day: growth, days_until_full: days, ..Reported::default() }
    }

    fn figures(reports: &[Reported], previous: Option<&StorageStatus>) -> [Option<i64>; 2] {
        let status = summarise(reports, previous).unwrap();
        [status.growth_bytes_per_day, status.days_until_full]
    }

    #[test]
    fn history_condition_names_the_backfilling_validators() {
        let complete = MemberStatus { sequence: Some(9), ..MemberStatus::default() };
        let copying =
            MemberStatus { name: "prod-2".into(), backfill_percent: Some(7), ..complete.clone() };
        let members = [MemberStatus::default(), complete, copying];

        assert_eq!(history(&members[..1]), None);
        assert_eq!(history(&members[..2]).unwrap().0, "True");
        let learner = MemberStatus { role: "Learner".into(), ..members[1].clone() };
        assert_eq!(history(&[learner]).unwrap().0, "Unknown");
        let (status, _, message) = history(&members).unwrap();
        assert!(status == "False" && message.ends_with(": prod-2 (7%)"), "{message}");
    }

    #[test]
    fn history_is_incomplete_if_a_backfill_gave_up_records_that_were_not_pruned() {
        let member = |first: i64, history_truncated: Option<bool>| MemberStatus {
            sequence: Some(900),
            first_sequence: Some(first),
            history_truncated,
            ..MemberStatus::default()
        };
        let beside = |other: MemberStatus| history(&[member(257, Some(true)), other]).unwrap().1;

        assert_eq!(beside(member(257, None)), "AsExpected");
        assert_eq!(beside(member(1, None)), "RecordsMissing");
        assert_eq!(beside(member(257, Some(true))), "RecordsMissing");
    }

    #[test]
    fn volume_that_is_full_first_counts_and_unknown_figures_are_absent() {
        let unknown = report(None, None);
        let reports = [report(Some(900), Some(80)), unknown, report(Some(800), Some(40))];
        assert_eq!(figures(&reports, None), [Some(800), Some(40)]);
        assert_eq!(figures(&[report(Some(0), None), unknown], None), [Some(0), None]);
        let previous = summarise(&reports, None);
        assert_eq!(summarise(&[unknown], previous.as_ref()), None);
    }

    #[test]
    fn small_changes_leave_the_status_unchanged() {
        let before = summarise(&[report(Some(1_000), Some(100))], None);
        assert_eq!(summarise(&[report(Some(1_050), Some(95))], before.as_ref()), before);
        let changed = figures(&[report(Some(1_200), Some(83))], before.as_ref());
        assert_eq!(changed, [Some(1_200), Some(83)]);
    }

    #[test]
    fn conversion_is_that_of_the_slowest_validator() {
        let converting = |sealed_records, remaining_records| Reported {
            conversion: Some(Conversion { sealed_records, remaining_records }),
            ..Reported::default()
        };
        let status = summarise(&[converting(9, 1), Reported::default(), converting(1, 3)], None);

        assert_eq!(status.unwrap().conversion_percent, Some(25));
    }
}
