//! The part of the status that is about the components.

use super::{
    admission::{self, Rejections},
    archiving::{
        archive,
        backups::{Health, rejection},
        lag::Lag,
        missed_backup, pruning, successors,
    },
    condition, credentials, find,
    outcome::Outcome,
    safeguards, set,
};
use crate::{
    cluster::{
        Finding, destinations,
        plan::components::{
            Component, PermanentError,
            ledger_search::{self, Phase},
        },
        snapshot::Snapshot,
    },
    failure::Failure,
    resources::backup::schedule,
    spec::{Cluster, never_comes},
    text::shorten,
};
use anyhow::{Result, ensure};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::jiff::Timestamp;

const CHECKING: &str = "Checking";

/// The results of the last checks, which stand until the next ones are due.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckResults {
    pub(crate) health: Option<Health>,
    /// Whether the check of the backups has to be retried.
    pub(crate) failed: bool,
    pub(crate) pruning: Option<Finding>,
    pub(crate) lag: Option<Lag>,
    /// Why existing objects lack inherited metadata.
    pub(crate) metadata_error: Option<String>,
    rejections: Rejections,
    /// The digest of the Secrets of the last archiver that has reported a sequence.
    archiver_inputs: Option<String>,
    /// Whether that digest is current, so that the bucket has the current client list.
    pub(crate) has_current_archiver: bool,
    /// Whether all gateways that report refuse writes.
    is_fenced: bool,
    /// Why the fence would not notice a successor.
    search_problem: Option<Finding>,
    /// Whether a chain that is not stopped has a successor.
    pub(crate) is_superseded: bool,
    /// On a standby: when the replica's newest record was archived, in Unix seconds or 0, and the
    /// age that it may reach.
    pub(crate) replica: Option<(i64, i64)>,
}

/// Updates `last` with the checks that were due, and completes `status`.
pub(crate) fn derive(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    let due = &snapshot.due;
    let now = snapshot.now;
    earlier_ledger(cluster, outcome, status, now);
    standby(cluster, outcome, last, status);
    superseded(cluster, snapshot, last, status);
    if due.credentials {
        credentials::derive(cluster, snapshot, outcome, status);
        safeguards::note_key(cluster, outcome, status);
    }
    if due.archive || cluster.continuous().is_none() {
        last.lag = archive::assess(cluster, snapshot, outcome, last.lag.as_ref());
        // Only pods with these inputs count, and an archiver stores the list before any record.
        let inputs = &outcome.assessment.archiver_inputs;
        // The inputs are unknown after a failed read of a Secret, which confirms nothing.
        if inputs.is_some() {
            if last.lag.as_ref().is_some_and(|lag| lag.is_reported) {
                last.archiver_inputs.clone_from(inputs);
            }
            last.has_current_archiver = last.archiver_inputs == *inputs;
        }
    }
    let findings = last.lag.as_ref().map(Lag::findings).unwrap_or_default();
    for (kind, finding) in
        [condition::ARCHIVING, condition::WITNESSED, condition::HISTORY].into_iter().zip(findings)
    {
        set(status, kind, finding.map(|(value, reason, why)| (*value, *reason, shorten(why))), now);
    }
    if let Some(lag) = &last.lag {
        status.archive = Some(lag.status.clone());
    } else if due.archive
        && outcome.error(Component::Archiver).or(outcome.error(Component::History)).is_none()
    {
        // The place stays until the archiver is gone, so that a failure is retried.
        status.archive = status.archive.take().and_then(destinations::remembered);
    }
    if due.backups {
        match backup_health(cluster, snapshot, outcome) {
            Ok(health) => {
                last.pruning = pruning::finding(
                    cluster,
                    outcome.error(Component::Watermark),
                    &outcome.applied.pruning,
                );
                (last.failed, last.health) = (health.is_unhealthy(), Some(health));
            }
            Err(error) => {
                let expire = |health: Health| health.unobserved(&error.to_string(), now);
                (last.failed, last.health) = (true, last.health.take().map(expire));
            }
        }
    }
    if let Some(health) = last.health.clone() {
        let finding = safeguards::with_unsaved_key(health.finding, status);
        set(status, condition::BACKUP, finding, now);
        set(status, condition::PRUNING, last.pruning.clone(), now);
        status.last_backup = health.last;
    }
    if due.metadata {
        last.metadata_error = outcome.error(Component::Metadata);
    }
    last.rejections.update(cluster, snapshot, outcome);
    if let Some(rejection) = last.rejections.first() {
        super::escalation::stall(cluster, status, &rejection.message, now);
        if find(&status.conditions, condition::ADMITTED).is_none() {
            admission::report(status, &cluster.status.conditions, Some(rejection.clone()), now);
        }
    }
}

/// Fails after a transient error, which says nothing about the backups.
fn backup_health(cluster: &Cluster, snapshot: &Snapshot, outcome: &Outcome<'_>) -> Result<Health> {
    let mut refusals = Vec::new();
    for error in outcome.errors(Component::Schedule) {
        // After a refused Role, its RoleBinding fails with NotFound.
        let is_lasting = error.is::<PermanentError>() || Failure::of_error(error).reason.is_some();
        ensure!(is_lasting || !refusals.is_empty(), "{error:#}");
        refusals.push(error.to_string());
    }
    refusals.extend(outcome.error(Component::KeyRing));
    refusals.extend(snapshot.backups()?.iter().filter_map(rejection).map(|it| it.message));
    let spec = cluster.spec.backup.as_ref();
    let text = spec.and_then(|spec| spec.schedule.as_deref());
    // The API server accepts such a schedule.
    if let Some(text) =
        text.filter(|text| spec.is_some_and(|spec| !spec.suspend) && never_comes(text))
    {
        refusals.push(format!("the time of spec.backup.schedule {text:?} never comes; correct it"));
    }
    if cluster.is_standby() && refusals.is_empty() {
        return Ok(Health { last: None, finding: None, deadline: None });
    }
    let cron_job = text.and(snapshot.object(&schedule::key(cluster))?);
    let health = missed_backup::assess(
        cluster,
        cron_job,
        &snapshot.schedule,
        snapshot.backups()?,
        snapshot.now,
    );
    Ok(if refusals.is_empty() { health } else { health.without(&refusals) })
}

fn earlier_ledger(
    cluster: &Cluster,
    outcome: &Outcome<'_>,
    status: &mut CretoClusterStatus,
    now: Timestamp,
) {
    let finding = match (ledger_search::phase(cluster, status), &cluster.spec.backup) {
        (Phase::Suspended, _) => return,
        (Phase::NotNeeded, _) | (_, None) => None,
        (Phase::Done, Some(backup)) => Some(ledger_search::clear(backup)),
        (phase, Some(backup)) => {
            let error = outcome.error(Component::LedgerSearch);
            let result = error
                .map(|why| ledger_search::failed(backup, &why))
                .or(outcome.assessment.search_result.clone());
            let has_last = cluster.earlier_ledger().is_some();
            if result.is_none() && has_last && phase == Phase::Searching {
                // The last result stands while the search is repeated.
                return;
            }
            let why = format!("searching {} for an earlier ledger", backup.destination.location());
            result.or(Some(("Unknown", CHECKING, why)))
        }
    };
    set(status, condition::EARLIER_LEDGER, finding, now);
}

/// Updates `status.standby`. The last result stands while a search runs or fails.
fn standby(
    cluster: &Cluster,
    outcome: &Outcome<'_>,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    let spec = cluster.spec.backup.as_ref().and_then(|backup| backup.standby.as_ref());
    let spec = spec.filter(|_| cluster.is_standby() && !status.bootstrapped);
    let replica = outcome.assessment.replica.clone().or(status.standby.take()).unwrap_or_default();
    let archived_at = replica.archived_at.as_ref().map_or(0, |time| time.0.as_second());
    last.replica = spec.map(|spec| (archived_at, spec.max_age_seconds.into()));
    status.standby = spec.map(|_| replica);
}

/// Updates `status.successors` and the condition Superseded. Both stand while no archiver reports.
fn superseded(
    cluster: &Cluster,
    snapshot: &Snapshot,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    if cluster.continuous().is_none() || status.chain_id != cluster.status.chain_id {
        status.successors.clear();
    } else if let Some(reported) = successors::reported(cluster, snapshot, &status.successors) {
        status.successors = reported;
    }
    if snapshot.due.credentials {
        last.is_fenced = snapshot.gateways.are_fenced();
    }
    let finding = successors::finding(cluster, &status.successors, last.is_fenced);
    last.is_superseded = finding.is_some() && !cluster.hibernates();
    if !cluster.fences() || !status.bootstrapped || cluster.hibernates() {
        last.search_problem = None;
    } else if snapshot.due.archive {
        last.search_problem = successors::unknown(cluster, snapshot);
    }
    let problem = last.search_problem.as_ref();
    let problem = problem.map(|(value, reason, why)| (*value, *reason, shorten(why)));
    set(status, condition::SUPERSEDED, finding.or(problem), snapshot.now);
}

/// Whether a search has no result yet.
#[must_use]
pub fn is_searching(status: &CretoClusterStatus) -> bool {
    find(&status.conditions, condition::EARLIER_LEDGER)
        .is_some_and(|found| found.reason == CHECKING)
}
