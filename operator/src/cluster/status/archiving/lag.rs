//! Derives `status.archive` and the condition ContinuousArchiving from the archiver's reports,
//! without any I/O.
//!
//! The archiver uploads each new record to the backup destination, a bucket. Records are numbered
//! by their sequence. The lag is the time since `archivedUntil`, the last moment for which the
//! archive is known to have every final record. It keeps growing while no archiver reports.
//!
//! Invariant: the lag shrinks only through a report about the present chain and destination, and
//! only if the archive has the sequence that the validators had reached by then.

use super::anchors;
use crate::{cluster::Finding, spec::Cluster};
use cretoai_archive_rules::status::{DEGRADED_PREFIX, RECEIVING_HISTORY, ROLLBACK};
use cretoai_control::archiver::ArchiverStatus;
use cretoai_crds::{ArchiveStatus, Continuous, OldestRecordStatus, TrashStatus};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};
use serde::Deserialize;
use std::ops::Deref;

/// The response of an archiver. It dereferences to its `status`, which has the chain's ID, the last
/// archived sequence, the archiver's own idea of its lag, and its last error.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    status: ArchiverStatus,
    /// The codes of the problems that degrade the archive.
    #[serde(default)]
    problems: Vec<String>,
    /// The records that have expired, that is, exceeded their age limit in the bucket, and that
    /// only its trash directory still has.
    trash: Option<TrashStatus>,
    #[serde(rename = "oldestRecord")]
    oldest_record: Option<OldestRecordStatus>,
    #[serde(rename = "firstExpiry")]
    first_expiry: Option<Time>,
}

impl Deref for Report {
    type Target = ArchiverStatus;

    fn deref(&self) -> &ArchiverStatus {
        &self.status
    }
}

/// What one check of the archiver's pods found.
#[derive(Debug, Default)]
pub(crate) struct ArchiverObservation {
    /// The reports of the pods that write to the present destination.
    pub(crate) reports: Vec<Report>,
    /// The reason why a pod does not run or cannot read from the validators.
    pub(crate) cause: Option<String>,
    /// A remark for the message of the condition that does not make it False.
    pub(crate) note: Option<String>,
    /// Whether a pod has copied the records of the oldest earlier destination into the present one.
    pub(crate) has_history: bool,
    /// The pods' reports about anchors, the hashes of the chain that witnesses cosign.
    pub(crate) anchors: Vec<anchors::Report>,
    /// The condition HistoryAvailable.
    pub(crate) history: Option<Finding>,
}

/// The state of a cluster's continuous archiving.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Lag {
    pub(crate) status: ArchiveStatus,
    /// Whether an archiver has reported a sequence in this check.
    pub(crate) is_reported: bool,
    /// A sequence that the validators had reached and the archive lacked, and when the operator
    /// first saw it.
    pending: Option<(i64, Timestamp)>,
    /// The permitted lag in seconds, unless no archiver is meant to run.
    limit: Option<i64>,
    /// The condition ContinuousArchiving.
    finding: Finding,
    /// The condition HistoryAvailable, if the spec enables the history reader, a pod that serves
    /// old records from the bucket.
    history: Option<Finding>,
    /// The condition Witnessed, if the spec enables anchoring.
    witnessed: Option<Finding>,
}

impl Lag {
    /// Returns the state after a check of the archiver that writes to `location`.
    ///
    /// `before` is the previous state. After a restart of the operator there is none, and
    /// `status.archive` takes its role.
    pub(crate) fn new(
        cluster: &Cluster,
        (spec, location): (&Continuous, String),
        before: Option<&Self>,
        observed: ArchiverObservation,
        now: Timestamp,
    ) -> Self {
        // Nothing that is known about another destination or another chain counts.
        let previous = before.map(|before| &before.status).or(cluster.status.archive.as_ref());
        let previous = previous.filter(|previous| previous.place == location).cloned();
        let mut status =
            previous.unwrap_or(ArchiveStatus { place: location, ..ArchiveStatus::default() });
        let mut reports = observed.reports;
        reports.retain(|report| cluster.status.chain_id.as_ref() == Some(&report.chain_id));
        // Several pods may report while one replaces another. The least lag counts, and an unknown
        // lag sorts last.
        let best = reports.iter().min_by_key(|report| report.lag_seconds.unwrap_or(u32::MAX));

        let mut pending = before.and_then(|before| before.pending);
        if let Some(report) = best {
            update_archived_until(&mut status, &mut pending, report, cluster.status.sequence, now);
        }
        let until = status.archived_until.as_ref().map(|time| time.0.as_second());
        status.lag_seconds = until.map(|until| now.as_second() - until);

        let limit = i64::from(spec.max_lag_seconds);
        let cause = best.and_then(|report| report.error.clone()).or(observed.cause);

        // No archiver is meant to run while hibernation has stopped all pods, or before there is a
        // chain.
        let is_stopped = cluster.hibernates() || cluster.status.chain_id.is_none();
        status.problems = match best {
            Some(report) if !is_stopped => report.problems.clone(),
            _ => Vec::new(),
        };
        // These facts about expired records stay true while no archiver reports, so they are kept.
        if let Some(report) = best {
            status.trash.clone_from(&report.trash);
            status.oldest_record.clone_from(&report.oldest_record);
            status.first_expiry.clone_from(&report.first_expiry);
        }

        let state = describe(&status, observed.note);
        let finding = if is_stopped {
            ("Unknown", "NotRunning", format!("no chain runs; {state}"))
        } else {
            running_finding(&status, best, cause, limit, state)
        };

        let witnessed =
            spec.anchoring.as_ref().map(|_| anchors::evaluate(&observed.anchors, is_stopped, now));
        Self {
            status,
            is_reported: reports.iter().any(|report| report.sequence.is_some()),
            pending,
            history: observed.history,
            witnessed,
            limit: (!is_stopped).then_some(limit),
            finding,
        }
    }

    /// Reports that the earlier destination at `location` is still needed, because its history has
    /// not been copied yet.
    ///
    /// The condition becomes False with the reason ReceivingHistory, unless one of two problems
    /// takes precedence. After a rollback, when most validators lack an archived record, nothing is
    /// changed. If the archive lags, the condition keeps its status and reason, and only gains the
    /// message.
    pub(crate) fn await_history(&mut self, location: &str) {
        let is_current =
            self.status.lag_seconds.zip(self.limit).is_some_and(|(lag, max)| lag <= max);
        let (status, reason, message) = &mut self.finding;
        let problems = &mut self.status.problems;
        if problems.iter().any(|code| code == ROLLBACK) {
            return;
        }

        if is_current && problems.iter().all(|code| code != RECEIVING_HISTORY) {
            problems.push(RECEIVING_HISTORY.to_owned());
        }

        // The message of a degraded archive begins with this prefix, so it moves to the new front.
        let prefix = if problems.is_empty() { "" } else { DEGRADED_PREFIX };
        *message = format!(
            "{prefix}do not retire {location} until its history is copied; to give that up, \
             list it in spec.backup.abandonedDestinations; {}",
            message.trim_start_matches(DEGRADED_PREFIX)
        );
        if is_current {
            *status = "False";
            *reason = "ReceivingHistory";
        }
    }

    /// Returns true if ContinuousArchiving is True.
    pub(crate) fn is_healthy(&self) -> bool {
        self.finding.0 == "True"
    }

    /// Returns true if the archive has a problem, such as missing records or merges that keep
    /// failing.
    pub(crate) fn is_degraded(&self) -> bool {
        !self.status.problems.is_empty()
    }

    /// Returns `archivedUntil` in Unix seconds and the permitted lag, while an archiver should run.
    /// The time is 0 if nothing is archived yet.
    pub(crate) fn metrics(&self) -> Option<(i64, i64)> {
        let until = self.status.archived_until.as_ref().map_or(0, |time| time.0.as_second());
        Some((until, self.limit?))
    }

    /// Returns true if Witnessed is False.
    pub(crate) fn is_unwitnessed(&self) -> bool {
        self.witnessed.as_ref().is_some_and(|finding| finding.0 == "False")
    }

    /// Returns true if HistoryAvailable is False.
    pub(crate) fn is_history_unavailable(&self) -> bool {
        self.history.as_ref().is_some_and(|finding| finding.0 == "False")
    }

    /// Returns ContinuousArchiving, Witnessed and HistoryAvailable, in that order.
    pub(in crate::cluster::status) fn findings(&self) -> [Option<&Finding>; 3] {
        [Some(&self.finding), self.witnessed.as_ref(), self.history.as_ref()]
    }
}

/// Updates the archived sequence and `archivedUntil` from `report`, if it has these figures.
///
/// The archiver's own lag is not enough. While the archive lacks a sequence that the validators
/// have reached, the lag counts at least from when the operator first saw that. `pending` carries
/// that sequence and time from check to check. `chain_sequence` is the validators' newest one.
///
/// For example, the validators are at 100 at 12:00, and the archive stays at 90. Then
/// `archivedUntil` does not pass 12:00, even if the archiver goes on reporting a lag of zero.
fn update_archived_until(
    status: &mut ArchiveStatus,
    pending: &mut Option<(i64, Timestamp)>,
    report: &Report,
    chain_sequence: Option<i64>,
    now: Timestamp,
) {
    let Some((sequence, lag)) = report.sequence.zip(report.lag_seconds) else { return };
    let sequence = i64::try_from(sequence).unwrap_or(i64::MAX);

    // `pending` stays until the archive has its sequence. Then the validators' newest sequence
    // takes its place, if the archive lacks that one.
    let reached = chain_sequence.map(|reached| (reached, now));
    let unarchived = [*pending, reached]
        .into_iter()
        .flatten()
        .find(|(final_sequence, _)| *final_sequence > sequence);
    *pending = unarchived;

    let reported_until = now.checked_sub(SignedDuration::from_secs(lag.into())).unwrap_or(now);
    let until = unarchived.map_or(reported_until, |(_, first_seen)| reported_until.min(first_seen));
    status.sequence = Some(sequence);
    status.archived_until = Timestamp::from_second(until.as_second()).ok().map(Time);
}

/// Returns the part of the condition's message that says how far the archive reaches.
fn describe(status: &ArchiveStatus, note: Option<String>) -> String {
    let state = match (status.sequence, &status.archived_until) {
        (Some(sequence), Some(until)) => {
            format!("records are archived up to sequence {sequence}, as of {}", until.0)
        }
        _ => format!("nothing is archived in {} yet", status.place),
    };
    let state = note.map_or(state.clone(), |note| format!("{state}; {note}"));

    match &status.first_expiry {
        Some(time) => format!("{state}; the first records expire from {} on", time.0),
        None => state,
    }
}

/// Returns ContinuousArchiving while the chain runs. `best` is the report with the least lag, and
/// is absent if no archiver has responded. `cause` is an error of the archiver or of its pod, and
/// `state` is the text that says how far the archive reaches.
///
/// An error with a problem code makes the condition False at once. Any other error does so only if
/// the lag exceeds `limit`, in seconds, or is unknown.
fn running_finding(
    status: &ArchiveStatus,
    best: Option<&Report>,
    cause: Option<String>,
    limit: i64,
    state: String,
) -> Finding {
    match (status.lag_seconds, cause) {
        (_, Some(cause)) if !status.problems.is_empty() => {
            ("False", "ArchivingFailed", format!("{cause}; {state}"))
        }
        (Some(lag), Some(cause)) if lag <= limit => {
            ("True", "Archiving", format!("{state}; {cause}"))
        }
        (Some(lag), None) if lag <= limit => ("True", "Archiving", state),
        (_, Some(cause)) if best.is_some() => {
            ("False", "ArchivingFailed", format!("{cause}; {state}"))
        }
        (_, Some(cause)) => ("False", "ArchiverUnavailable", format!("{cause}; {state}")),
        (None, None) => ("Unknown", "Starting", state),
        (Some(_), None) if best.is_some() => ("False", "ArchiveLagging", state),
        (Some(_), None) => {
            ("False", "ArchiverUnavailable", format!("no archiver pod runs; {state}"))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    /// A cluster, and what the operator remembers about its archive.
    struct World {
        cluster: Cluster,
        location: &'static str,
        lag: Option<Lag>,
    }

    impl World {
        /// Sequence 9 is final and archived at second 1000.
        fn healthy() -> Self {
            let mut cluster = crate::testing::cluster(json!({ "replicas": 4 }));
            cluster.status.chain_id = Some("c1".into());
            cluster.status.sequence = Some(9);
            let mut world = Self { cluster, location: "s3://first", lag: None };
            assert_eq!(world.check(1000, vec![report(9, 5)]), ("True", "Archiving"));
            world
        }

        fn check(&mut self, second: i64, reports: Vec<ArchiverStatus>) -> (&str, &str) {
            self.check_json(second, json!(reports))
        }

        fn check_json(&mut self, second: i64, reports: serde_json::Value) -> (&str, &str) {
            let reports = serde_json::from_value(reports).unwrap();
            let spec = (&Continuous::default(), self.location.to_owned());
            let observed = ArchiverObservation { reports, ..ArchiverObservation::default() };
            let now = Timestamp::from_second(second).unwrap();

            let lag = Lag::new(&self.cluster, spec, self.lag.as_ref(), observed, now);
            self.cluster.status.archive = Some(lag.status.clone());
            let (status, reason, _) = &self.lag.insert(lag).finding;
            (status, reason)
        }
    }

    fn report(sequence: u64, lag: u32) -> ArchiverStatus {
        let sequence = Some(sequence);
        let lag_seconds = Some(lag);
        ArchiverStatus { chain_id: "c1".into(), sequence, lag_seconds, ..Default::default() }
    }

    #[test]
    fn idle_chain_is_healthy_only_while_an_archiver_reports() {
        let mut world = World::healthy();
        assert_eq!(world.check(9000, vec![report(9, 5)]).0, "True");
        assert_eq!(world.check(9055, vec![]).0, "True");
        // The operator restarts, too.
        world.lag = None;
        assert_eq!(world.check(9056, vec![]), ("False", "ArchiverUnavailable"));
        assert_eq!(world.lag.unwrap().metrics(), Some((8995, 60)));
    }

    #[test]
    fn report_that_lacks_a_final_sequence_does_not_reset_the_lag() {
        let mut world = World::healthy();
        world.cluster.status.sequence = Some(20);
        assert_eq!(world.check(1030, vec![report(9, 0)]).0, "True");
        world.cluster.status.sequence = Some(30);
        assert_eq!(world.check(1091, vec![report(9, 0)]), ("False", "ArchiveLagging"));
        assert_eq!(world.check(1100, vec![report(20, 0)]).0, "True");
    }

    #[test]
    fn degraded_archiver_is_unhealthy_within_the_lag() {
        let mut world = World::healthy();
        let failing = |error: &str| ArchiverStatus { error: Some(error.into()), ..report(9, 5) };
        assert_eq!(world.check(1010, vec![failing("merging: 503")]).0, "True");
        assert!(world.lag.as_ref().unwrap().finding.2.ends_with("merging: 503"));
        assert!(!world.lag.as_ref().unwrap().is_degraded());

        let mut degraded = json!(failing("degraded: merging: 503"));
        degraded["problems"] = json!(["merges_failing"]);
        assert_eq!(world.check_json(1020, json!([degraded])), ("False", "ArchivingFailed"));
        assert!(world.lag.unwrap().is_degraded());
    }

    #[test]
    fn codes_decide_whatever_the_message_says() {
        for (error, problems, condition) in [
            ("the nodes went back", &[ROLLBACK][..], ("False", "ArchivingFailed")),
            ("of a later release", &["new_code"], ("False", "ArchivingFailed")),
            ("degraded: rollback", &[], ("True", "Archiving")),
        ] {
            let mut world = World::healthy();
            let mut response = json!(report(9, 5));
            response["error"] = json!(error);
            response["problems"] = json!(problems);
            assert_eq!(world.check_json(1010, json!([response])), condition);
            let mut lag = world.lag.unwrap();
            assert_eq!(lag.status.problems, problems);
            lag.await_history("s3://old");
            assert_eq!(lag.finding.1 == "ReceivingHistory", problems != [ROLLBACK]);
        }
    }

    #[test]
    fn records_in_the_trash_are_shown_until_an_archiver_reports_none() {
        let mut world = World::healthy();
        let mut response = json!(report(9, 5));
        let trash = json!({ "records": 274, "since": "2026-01-01T00:00:00Z", "keptBy": "hold" });
        response["trash"] = trash.clone();
        for (reports, expected) in [
            (json!([response]), trash.clone()),
            (json!([]), trash),
            (json!([report(9, 5)]), json!(null)),
        ] {
            assert_eq!(world.check_json(1010, reports).0, "True");
            assert_eq!(json!(world.lag.as_ref().unwrap().status.trash), expected);
        }
    }

    #[test]
    fn overdue_record_is_shown_and_degrades_only_as_a_problem() {
        let mut world = World::healthy();
        let mut response = json!(report(9, 5));
        let oldest = json!({ "time": "2026-01-01T00:00:00Z", "keptBy": "notRemoved" });
        response["oldestRecord"] = oldest.clone();
        for (problems, is_degraded) in [(json!([]), false), (json!(["expiry_overdue"]), true)] {
            response["problems"] = problems;
            response["error"] = json!("records are overdue");
            world.check_json(1010, json!([response]));
            let lag = world.lag.as_ref().unwrap();
            assert_eq!(json!(lag.status.oldest_record), oldest);
            assert_eq!(lag.is_degraded(), is_degraded);
        }
    }

    #[test]
    fn first_expiry_is_announced_and_degrades_nothing() {
        let mut world = World::healthy();
        let mut response = json!(report(9, 5));
        response["firstExpiry"] = json!("2027-02-01T00:00:00Z");

        assert_eq!(world.check_json(1010, json!([response])), ("True", "Archiving"));
        let lag = world.lag.unwrap();
        assert_eq!(json!(lag.status.first_expiry), response["firstExpiry"]);
        assert!(lag.finding.2.ends_with("expire from 2027-02-01T00:00:00Z on"));
    }

    #[test]
    fn changed_destination_starts_with_nothing_archived() {
        let mut world = World::healthy();
        world.location = "s3://second";
        assert_eq!(world.check(1001, vec![]), ("Unknown", "Starting"));
        assert_eq!(world.lag.unwrap().metrics(), Some((0, 60)));
    }

    #[test]
    fn current_archive_is_degraded_and_names_the_earlier_destination_until_it_is_copied() {
        let World { lag, .. } = World::healthy();
        let mut lag = lag.unwrap();
        lag.await_history("s3://old");
        assert_eq!((lag.finding.0, lag.finding.1), ("False", "ReceivingHistory"));
        assert!(lag.is_degraded() && lag.finding.2.contains("do not retire s3://old"));
    }

    #[test]
    fn failing_archiver_names_its_error_and_another_chain_does_not_count() {
        let mut world = World::healthy();
        let foreign = ArchiverStatus { chain_id: "c2".into(), ..report(99, 0) };
        let failing = ArchiverStatus { error: Some("403 Forbidden".into()), ..report(9, 61) };
        assert_eq!(world.check(1056, vec![foreign, failing]), ("False", "ArchivingFailed"));
        assert!(world.lag.unwrap().finding.2.starts_with("403 Forbidden"));
    }
}
