//! Plans a Job that searches the backup destination for other ledgers of this cluster, and derives
//! the condition EarlierLedger from its result. A recreated cluster can thus wait for a restore,
//! instead of starting an empty chain. It is one of a reconcile's components.
//!
//! The destination is the bucket for backups. A ledger is a chain with the chains that it was
//! restored from, and the bucket describes each backup in a manifest. A successor is a chain that
//! was restored from this one. An abandoned chain is one that the spec gives up, and the search
//! skips it. A standby is a cluster without a chain, which watches a replicated bucket until a
//! restore.
//!
//! The Job is created, its result becomes the condition, and it is deleted. If it found nothing,
//! the search is done. Otherwise it is repeated at an interval. A `Finding` is the condition's
//! status, reason and message.
//!
//! Invariant: the condition is False only after a Job has listed this destination. An unreadable
//! bucket or result never counts as empty.

use super::{Component, Planner, Write, standby};
use crate::{
    cluster::{Finding, snapshot::require},
    job::Run,
    resources::{
        Key, Kind,
        backup::jobs::{JobBuilder, LOCATION, SEARCHES},
    },
    spec::Cluster,
};
use anyhow::{Result, ensure};
use cretoai_crds::{Backup, CretoClusterStatus, Destination, conditions::kind::EARLIER_LEDGER};
use k8s_openapi::{api::batch::v1::Job, jiff::SignedDuration};
use kube::ResourceExt;
use serde::Deserialize;

const FAILED: &str = "CheckFailed";
const RESULT_GONE: &str = "the result of its Job is gone";

/// The result of `cretoai-backup ledgers`.
#[derive(Deserialize)]
struct SearchOutput {
    ledgers: Vec<Ledger>,
    /// How many more ledgers there are than `ledgers` lists.
    omitted: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ledger {
    chain_id: String,
    sequence: Option<u64>,
    #[serde(rename = "madeAt")]
    created_at: Option<String>,
}

/// Returns the finding for a destination without another ledger. The message names all inputs of
/// the search, so an equal message needs no new search.
pub(crate) fn clear(backup: &Backup) -> Finding {
    let abandoned: Vec<String> =
        backup.abandoned_chains.iter().map(|chain| format!("{chain:.12}")).collect();
    let except = match abandoned.as_slice() {
        [] => String::new(),
        chains => format!(", except the abandoned chains {}", chains.join(", ")),
    };
    let location = backup.destination.location();
    ("False", "NoneFound", format!("{location} had no other ledger of this cluster{except}"))
}

/// Returns the finding for a search that has no result.
pub(crate) fn failed(backup: &Backup, reason: &str) -> Finding {
    let location = backup.destination.location();
    let message = format!("cannot search {location} for an earlier ledger: {}", reason.trim_end());
    ("Unknown", FAILED, message)
}

/// Turns the JSON `result` of a successful Job into the condition.
fn evaluate(
    cluster: &Cluster,
    backup: &Backup,
    status: &CretoClusterStatus,
    result: &str,
) -> Finding {
    let Ok(SearchOutput { mut ledgers, omitted }) = serde_json::from_str(result) else {
        return failed(backup, RESULT_GONE);
    };
    if ledgers.is_empty() {
        return clear(backup);
    }

    // The condition Superseded reports the successors, so they are left out here. One is
    // `authentic` if a holder of the backup key wrote it.
    ledgers.retain(|ledger| {
        !status.successors.iter().any(|next| next.authentic && next.chain_id == ledger.chain_id)
    });
    if ledgers.is_empty() && omitted == 0 {
        let location = backup.destination.location();
        return ("True", "Continued", format!("{location} has a chain that continues this one"));
    }

    let chains = ledgers.iter().map(|Ledger { chain_id, sequence, created_at, .. }| {
        let newest = sequence.zip(created_at.as_ref());
        match newest {
            Some((sequence, time)) => format!("{chain_id} (up to sequence {sequence}, at {time})"),
            None => format!("{chain_id} (no readable manifest)"),
        }
    });
    let more = (omitted > 0).then(|| format!("{omitted} more"));
    // Beside a running chain, the other one may also be a successor that no archiver has reported.
    let article = if status.bootstrapped { "another" } else { "an earlier" };
    let message = format!(
        "{} has {article} ledger of this cluster; continue it with `kubectl creto restore \
         --recovery-file {}.recovery.age`, or give it up by listing its chains in \
         spec.backup.abandonedChains: {}",
        backup.destination.location(),
        cluster.names.cluster,
        chains.chain(more).collect::<Vec<_>>().join(", ")
    );

    // `LedgerFound` makes the cluster Degraded, and `OlderLedger` is only a warning. An upgrade
    // must not degrade a cluster that has long been running beside another ledger. Such a cluster
    // has no `bootstrap_version`, because its genesis (the chain's first document) is too old to
    // record it.
    let is_new = status.bootstrap_version.is_some();
    let reason = if is_new || !status.bootstrapped { "LedgerFound" } else { "OlderLedger" };
    ("True", reason, message)
}

fn is_owned(job: &Job, cluster: &Cluster) -> bool {
    job.owner_references().iter().any(|owner| owner.uid == cluster.uid)
}

/// The state of the search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The cluster is paused or hibernates, so the last result stands.
    Suspended,
    /// No search applies to this cluster, so a Job that is left is deleted.
    NotNeeded,
    /// This destination has been found to hold no other ledger.
    Done,
    /// The search waits until the nodes' version is known.
    VersionUnknown,
    /// A Job is to run, or its result is to be read.
    Searching,
}

/// Decides whether to search. A restored cluster, and one without backups, needs no search.
pub(crate) fn phase(cluster: &Cluster, chain: &CretoClusterStatus) -> Phase {
    if cluster.spec.paused || cluster.refuses_clients() {
        return Phase::Suspended;
    }

    let is_restored = cluster.spec.bootstrap.is_some() || chain.restored.is_some();
    let applies = !is_restored && (chain.bootstrapped || cluster.waits_for_restore());
    let Some(backup) = cluster.spec.backup.as_ref().filter(|_| applies) else {
        return Phase::NotNeeded;
    };

    // The message names the inputs of the search, so an equal one means that this very destination
    // was found clear. A standby keeps searching, to follow the replicated bucket.
    let (_, _, clear_message) = clear(backup);
    let was_clear =
        cluster.condition(EARLIER_LEDGER).is_some_and(|last| last.message == clear_message);
    if was_clear && !cluster.is_standby() {
        return Phase::Done;
    }
    // The Job runs the nodes' image, so its release has to be known.
    match crate::version::of_nodes(chain) {
        Some(_) => Phase::Searching,
        None if chain.bootstrapped => Phase::NotNeeded,
        None => Phase::VersionUnknown,
    }
}

/// Returns true if there is a Job to run, or one to delete.
pub(crate) fn is_due(cluster: &Cluster, chain: &CretoClusterStatus) -> bool {
    match phase(cluster, chain) {
        Phase::NotNeeded => cluster.condition(EARLIER_LEDGER).is_some(),
        phase => phase == Phase::Searching,
    }
}

/// Creates, replaces or deletes the search Job, and records its finding.
pub(super) fn plan(planner: &mut Planner<'_>, chain: &CretoClusterStatus) -> Result<()> {
    let Planner { cluster, settings, snapshot, .. } = *planner;
    let name = cluster.names.ledger_search();
    let live = require(snapshot.search.as_ref())?;
    let delete = |job: &Job| Write::DeleteJob(Box::new(job.clone()));
    let is_searching = phase(cluster, chain) == Phase::Searching;
    let Some(backup) = cluster.spec.backup.as_ref().filter(|_| is_searching) else {
        if let Some(live) = live.as_ref().filter(|live| is_owned(&live.job, cluster)) {
            planner.write(Component::Cleanup, delete(&live.job));
        }
        return Ok(());
    };

    // Manifests are not encrypted, and the key may have been lost with the namespace.
    let destination = Destination { encryption_secret: None, ..backup.destination.clone() };
    let chain_id = chain.chain_id.as_deref().unwrap_or_default();
    let builder =
        JobBuilder { name: &name, ..JobBuilder::new(cluster, settings, &destination, chain_id) };
    // The Job skips this cluster's own chain and the abandoned ones.
    let desired = builder.ledgers(chain.chain_id.iter().chain(&backup.abandoned_chains));
    let Some(live) = live else {
        planner.write(Component::LedgerSearch, Write::CreateJob(Box::new(desired)));
        return Ok(());
    };

    ensure!(live.annotation(SEARCHES).is_some(), "Job {name} has another owner; delete it");
    if live.job.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    // `SEARCHES` records the Job's image and arguments, and `LOCATION` its destination. A Job for
    // other inputs, or of an earlier CretoCluster, is deleted, and a later reconcile creates the
    // next.
    let differs = |key| live.annotation(key) != desired.annotations().get(key);
    if !is_owned(&live.job, cluster)
        || differs(SEARCHES)
        || differs(LOCATION)
        || live.is_outdated(&builder.revision())
    {
        planner.write(Component::LedgerSearch, delete(&live.job));
        return Ok(());
    }

    // A blocker is what keeps an active Job from running. Without one, there is no result yet.
    let finding = match (&live.run, &live.blocker) {
        (Run::Succeeded(result), _) if cluster.is_standby() => {
            let (replica, finding) = standby::evaluate(backup, result)
                .unwrap_or_else(|| (None, failed(backup, RESULT_GONE)));
            planner.plan.assessment.replica = replica;
            finding
        }
        (Run::Succeeded(result), _) => evaluate(cluster, backup, chain, result),
        (Run::Failed(reason), _) => failed(backup, reason),
        (Run::Active, Some(blocker)) => failed(backup, &blocker.message),
        (Run::Active, None) => return Ok(()),
    };

    // Deleting a finished Job makes a later reconcile search again. That happens sooner after a
    // failure, and sooner while the start of the chain waits for the result.
    let has_failed = finding.1 == FAILED;
    let is_clear = finding.0 == "False";
    let interval = match (chain.bootstrapped, has_failed) {
        (false, true) => SignedDuration::from_secs(30),
        (false, false) | (true, true) => SignedDuration::from_mins(5),
        (true, false) => SignedDuration::from_hours(1),
    };
    let is_stale = live.finished_at.is_some_and(|at| snapshot.now.duration_since(at) > interval);
    // After a clear result the search is `Done` and is not planned again, so its Job goes now. A
    // Job that stays is suspended if only injected sidecars keep it active.
    if is_stale || is_clear {
        planner.write(Component::LedgerSearch, delete(&live.job));
    } else if let Some(patch) = live.stop_sidecars() {
        planner.write(Component::Cleanup, Write::Patch(Key { kind: Kind::Job, name }, patch));
    }
    planner.plan.assessment.search_result = Some(finding);
    Ok(())
}
