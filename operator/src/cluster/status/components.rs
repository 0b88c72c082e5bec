//! Adds the status of the components to that of the chain, at the end of a reconcile.
//!
//! Components are the parts of a cluster around the validators: backups, credentials, and the
//! archiver, which uploads each new record to the backup destination (a bucket). Their checks do
//! not run in every reconcile. [`CheckResults`] keeps each result in memory until its check is due
//! again.
//!
//! A standby is a cluster without a chain that waits to be restored from a replica of another
//! cluster's bucket. A successor is a chain that was restored from this cluster's backups, and the
//! fence makes the gateways refuse writes once there is one.
//!
//! The functions share these arguments. `cluster` has the spec and the previous status. `snapshot`
//! has what this reconcile has read, and in `due` which checks it ran. `outcome` has the findings
//! and errors of the components' plan and writes. `status` is the new status, which already has the
//! chain's part.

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
    spec::{Cluster, never_fires},
    text::shorten,
};
use anyhow::{Result, ensure};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::jiff::Timestamp;

/// The reason while the search for an earlier ledger has no result.
const CHECKING: &str = "Checking";

/// The results of the last checks, which remain valid until the next ones are due.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckResults {
    /// The health of the backups.
    pub(crate) health: Option<Health>,
    /// Whether the check of the backups has to be retried.
    pub(crate) failed: bool,
    /// The condition PruningBlocked.
    pub(crate) pruning: Option<Finding>,
    /// The state of continuous archiving, if the spec enables it.
    pub(crate) lag: Option<Lag>,
    /// Why existing objects lack inherited metadata.
    pub(crate) metadata_error: Option<String>,
    rejections: Rejections,
    /// The digest of the Secrets of the last archiver that has reported a sequence.
    archiver_inputs: Option<String>,
    /// Whether that digest is current, so that the bucket has the current client list, the record
    /// of who may call the API. Hibernation waits for that before it stops the pods.
    pub(crate) has_current_archiver: bool,
    /// Whether all gateways that report refuse writes.
    is_fenced: bool,
    /// Why the fence would not notice a successor.
    search_problem: Option<Finding>,
    /// Whether the chain has a successor, and its pods are not stopped. A metric exports it.
    pub(crate) is_superseded: bool,
    /// On a standby, for the metrics: when the replica's newest record was archived, in Unix
    /// seconds or 0 if it has none, and the age in seconds that it may reach.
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
        // This reads the condition RecoveryFileCurrent, which the call above has just set.
        safeguards::note_key(cluster, outcome, status);
    }

    update_archiving(cluster, snapshot, outcome, last, status);
    update_backups(cluster, snapshot, outcome, last, status);

    if due.metadata {
        last.metadata_error = outcome.error(Component::Metadata);
    }

    // A request that the API server rejects for good stalls the cluster. A rejection that the
    // chain's part has put in the condition Admitted takes precedence there.
    last.rejections.update(cluster, snapshot, outcome);
    if let Some(rejection) = last.rejections.first() {
        super::escalation::stall(cluster, status, &rejection.message, now);
        if find(&status.conditions, condition::ADMITTED).is_none() {
            admission::report(status, &cluster.status.conditions, Some(rejection.clone()), now);
        }
    }
}

/// Updates `status.archive` and the archiver's conditions, from a new check or from the last one.
fn update_archiving(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    let due = &snapshot.due;
    let now = snapshot.now;

    // With continuous archiving off, `assess` clears the last result.
    if due.archive || cluster.continuous().is_none() {
        last.lag = archive::assess(cluster, snapshot, outcome, last.lag.as_ref());
        confirm_current_archiver(outcome, last);
    }

    let findings = last.lag.as_ref().map(Lag::findings).unwrap_or_default();
    for (kind, finding) in
        [condition::ARCHIVING, condition::WITNESSED, condition::HISTORY].into_iter().zip(findings)
    {
        let finding = finding.map(|(value, reason, message)| (*value, *reason, shorten(message)));
        set(status, kind, finding, now);
    }
    if let Some(lag) = &last.lag {
        status.archive = Some(lag.status.clone());
    } else if due.archive
        && outcome.error(Component::Archiver).or(outcome.error(Component::History)).is_none()
    {
        // Archiving is off, and its pods were removed without an error. Only now does the bucket's
        // name leave the status, because that name makes the next reconcile retry the removal. The
        // list of destinations stays, because a later archiver may have to copy their records.
        status.archive = status.archive.take().and_then(destinations::remembered);
    }
}

/// Records whether an archiver that has read the current Secrets has reported a sequence, the
/// number of its last uploaded record. That proves that the bucket has the current list of clients,
/// because the list is one of those Secrets, and an archiver stores it before any record.
///
/// It assumes that `last.lag` is from this reconcile, and so counts only pods with those Secrets.
fn confirm_current_archiver(outcome: &Outcome<'_>, last: &mut CheckResults) {
    // The digest of the Secrets is unknown after a failed read, which confirms nothing.
    let inputs = &outcome.assessment.archiver_inputs;
    if inputs.is_none() {
        return;
    }

    if last.lag.as_ref().is_some_and(|lag| lag.is_reported) {
        last.archiver_inputs.clone_from(inputs);
    }
    last.has_current_archiver = last.archiver_inputs == *inputs;
}

/// Updates `status.lastBackup`, BackupHealthy and PruningBlocked, from a new check or the last one.
fn update_backups(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    let due = &snapshot.due;
    let now = snapshot.now;

    if due.backups {
        match backup_health(cluster, snapshot, outcome) {
            Ok(health) => {
                // Nodes delete old records only up to the watermark, which the operator sends to
                // tell them how far verified backups reach.
                last.pruning = pruning::finding(
                    cluster,
                    outcome.error(Component::Watermark),
                    &outcome.applied.pruning,
                );
                last.failed = health.is_unhealthy();
                last.health = Some(health);
            }
            Err(error) => {
                // After a transient error, the last result holds until the next backup is late.
                let expire = |health: Health| health.unobserved(&error.to_string(), now);
                last.failed = true;
                last.health = last.health.take().map(expire);
            }
        }
    }
    if let Some(health) = last.health.clone() {
        // Backups also count as unhealthy while no person has saved their generated key.
        let finding = safeguards::with_unsaved_key(health.finding, status);
        set(status, condition::BACKUP, finding, now);
        set(status, condition::PRUNING, last.pruning.clone(), now);
        status.last_backup = health.last;
    }
}

/// Returns the health of the backups. An error that no retry fixes makes them unhealthy.
///
/// Fails after a transient error, which says nothing about the backups.
fn backup_health(cluster: &Cluster, snapshot: &Snapshot, outcome: &Outcome<'_>) -> Result<Health> {
    let mut problems = Vec::new();
    for error in outcome.errors(Component::Schedule) {
        let is_permanent =
            error.is::<PermanentError>() || Failure::of_error(error).reason.is_some();
        // An error that follows a permanent one counts as its consequence: after a rejected Role,
        // the RoleBinding fails with NotFound.
        ensure!(is_permanent || !problems.is_empty(), "{error:#}");
        problems.push(error.to_string());
    }
    // The key ring is the Secret with every backup key that was ever used.
    problems.extend(outcome.error(Component::KeyRing));
    problems
        .extend(snapshot.backups()?.iter().filter_map(rejection).map(|rejected| rejected.message));

    let spec = cluster.spec.backup.as_ref();
    let schedule_text = spec.and_then(|spec| spec.schedule.as_deref());
    let is_active = spec.is_some_and(|spec| !spec.suspend);
    // The API server accepts a schedule that never fires.
    if let Some(text) = schedule_text
        && is_active
        && never_fires(text)
    {
        problems.push(format!("the time of spec.backup.schedule {text:?} never comes; correct it"));
    }

    // A standby has no chain to back up.
    if cluster.is_standby() && problems.is_empty() {
        return Ok(Health { last: None, finding: None, deadline: None });
    }

    let cron_job = schedule_text.and(snapshot.object(&schedule::key(cluster))?);
    let health = missed_backup::assess(
        cluster,
        cron_job,
        &snapshot.schedule,
        snapshot.backups()?,
        snapshot.now,
    );
    // `without` turns the condition False, and names the problems in its message.
    Ok(if problems.is_empty() { health } else { health.without(&problems) })
}

/// Updates the condition that says whether the backup destination holds an earlier ledger of this
/// cluster. A Job searches for one, so that a recreated cluster can wait for a restore instead of
/// starting an empty chain.
///
/// The search is in one of these phases:
///
/// - `Suspended`: the cluster is paused or refuses clients, so the condition stays as it is.
/// - `NotNeeded`: the cluster was restored, for example, so the condition is removed.
/// - `Done`: this destination was found to hold no other ledger.
/// - `VersionUnknown` or `Searching`: the Job has yet to start, runs, or has just given a result.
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
                .map(|error| ledger_search::failed(backup, &error))
                .or(outcome.assessment.search_result.clone());
            let has_last_result = cluster.earlier_ledger().is_some();
            if result.is_none() && has_last_result && phase == Phase::Searching {
                // The last result is kept while the search is repeated.
                return;
            }
            let message =
                format!("searching {} for an earlier ledger", backup.destination.location());
            result.or(Some(("Unknown", CHECKING, message)))
        }
    };
    set(status, condition::EARLIER_LEDGER, finding, now);
}

/// Updates `status.standby`. The last result is kept while a search of the replica runs or fails.
fn standby(
    cluster: &Cluster,
    outcome: &Outcome<'_>,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    let spec = cluster.spec.backup.as_ref().and_then(|backup| backup.standby.as_ref());
    // After a failover the spec may keep the field, but the cluster has a chain.
    let is_waiting = cluster.is_standby() && !status.bootstrapped;
    let spec = if is_waiting { spec } else { None };
    let replica = outcome.assessment.replica.clone().or(status.standby.take()).unwrap_or_default();
    let archived_at = replica.archived_at.as_ref().map_or(0, |time| time.0.as_second());

    last.replica = spec.map(|spec| (archived_at, spec.max_age_seconds.into()));
    status.standby = spec.map(|_| replica);
}

/// Updates `status.successors` and the condition Superseded. Both are kept while no archiver
/// reports.
fn superseded(
    cluster: &Cluster,
    snapshot: &Snapshot,
    last: &mut CheckResults,
    status: &mut CretoClusterStatus,
) {
    // Only an archiver searches for successors, and those of another chain do not count.
    let has_chain_changed = status.chain_id != cluster.status.chain_id;
    if cluster.continuous().is_none() || has_chain_changed {
        status.successors.clear();
    } else if let Some(reported) = successors::reported(cluster, snapshot, &status.successors) {
        status.successors = reported;
    }

    if snapshot.due.credentials {
        last.is_fenced = snapshot.gateways.are_fenced();
    }
    let finding = successors::finding(cluster, &status.successors, last.is_fenced);
    last.is_superseded = finding.is_some() && !cluster.hibernates();

    // A search that fails matters only if there is a fence, and a running chain for it to stop.
    let needs_search = cluster.fences() && status.bootstrapped && !cluster.hibernates();
    if !needs_search {
        last.search_problem = None;
    } else if snapshot.due.archive {
        last.search_problem = successors::unknown(cluster, snapshot);
    }

    let problem = last.search_problem.as_ref();
    let problem = problem.map(|(value, reason, message)| (*value, *reason, shorten(message)));
    set(status, condition::SUPERSEDED, finding.or(problem), snapshot.now);
}

/// Returns true if the search for an earlier ledger has no result yet.
#[must_use]
pub fn is_searching(status: &CretoClusterStatus) -> bool {
    find(&status.conditions, condition::EARLIER_LEDGER)
        .is_some_and(|found| found.reason == CHECKING)
}
